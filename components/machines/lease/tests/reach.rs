//! Which stores count as partly cut off.

use lease::Reach;
use types::StoreId;

/// The verdict of a store that hears the stores from 1 on. They do not hear the listed stores; 0 is the
/// coordinator.
fn judged(lacks: &[&[u64]], has_coordinator: bool) -> Vec<u64> {
    let reach = |lacks: &&[u64]| Reach {
        silent: lacks.iter().copied().filter(|id| *id > 0).map(StoreId).collect(),
        lacks_coordinator: lacks.contains(&0),
        cut_off: Vec::new(),
    };
    let heard = (1..).map(StoreId).zip(lacks.iter().map(reach)).collect();
    Reach::judge(&heard, has_coordinator).into_iter().map(|store| store.0).collect()
}

#[test]
fn only_a_link_that_the_judge_has_counts() {
    assert_eq!(judged(&[&[2], &[1], &[]], true), [1, 2]);
    assert_eq!(judged(&[&[2, 3], &[1], &[1]], true), [1], "one bad store takes the leaders of no other");
    assert!(judged(&[&[9], &[9]], true).is_empty(), "store 9 is down");
    assert_eq!(judged(&[&[0], &[]], true), [1]);
    assert!(judged(&[&[0], &[]], false).is_empty(), "the coordinator may be down");
}
