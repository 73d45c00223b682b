//! What placement tells people about repairs that cannot proceed.

use std::time::Duration;

use placement::{Obstacle, PlacementConfig, StoreLoad, Unfit};

use crate::common::{Bench, GIB, region};

fn bench() -> Bench {
    let mut bench = Bench::new(PlacementConfig::default(), 4);
    bench.set(region(1, &[1, 2, 3]));
    bench
}

#[test]
fn a_lost_store_that_cannot_be_replaced_says_why() {
    let mut bench = bench();
    let full = StoreLoad { capacity_bytes: 40 * GIB, available_bytes: 6 * GIB, ..StoreLoad::default() };
    bench.stores.insert(4.into(), full);
    bench.stores.remove(&3.into());
    bench.hear_stores();
    assert_eq!([1, 4].map(|store| bench.placement.is_low_on_space(store.into())), [false, true]);
    assert_eq!(bench.placement.replacement(bench.now, 3.into()), None, "the store may come back");
    bench.pass(Duration::from_secs(1800));
    bench.hear_stores();
    bench.down(1, 3, 1800);
    bench.hear(1);
    let obstacle = bench.placement.replacement(bench.now, 3.into()).unwrap().main_obstacle().unwrap();
    assert_eq!(obstacle, Obstacle::NoStore(Unfit::LowOnSpace));
    assert!(obstacle.needs_people() && !Obstacle::NoStore(Unfit::Limited).needs_people());
}

#[test]
fn a_store_that_was_given_up_is_lost_while_regions_name_it() {
    let mut bench = bench();
    for (store, regions) in [(3_u64, Some(1)), (4, None)] {
        bench.placement.forget_store(bench.now, store.into());
        assert_eq!(bench.placement.replacement(bench.now, store.into()).map(|drain| drain.regions), regions);
    }
}

#[test]
fn a_new_try_does_not_hide_that_an_operator_stands_still() {
    let mut bench = bench();
    bench.leave(1, &[]);
    let mut operators = Vec::new();
    for _ in 0..8 {
        bench.hear_stores();
        bench.hear(1);
        operators.push(bench.placement.operator(1.into()).unwrap().id());
    }
    assert_ne!(operators[0], operators[7], "the first one has timed out");
    let standstill = bench.placement.standstill(bench.now, bench.placement.operator(1.into()).unwrap());
    assert!(standstill >= Duration::from_secs(70), "{standstill:?}");
}
