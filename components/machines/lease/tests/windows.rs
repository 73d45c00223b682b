//! The order in which catch-ups get their bytes (H8).

use std::sync::Arc;

use lease::{SendPermit, Urgency, Windows};
use types::{RegionId, StoreId};

const STORE: StoreId = StoreId(3);

fn windows() -> Arc<Windows> {
    let windows = Arc::<Windows>::default();
    windows.set_default_bytes(100);
    windows
}

fn ask(windows: &Arc<Windows>, region: u64, bytes: u64) -> SendPermit {
    windows.ask(STORE, RegionId(region), bytes, Urgency::Usual)
}

#[test]
fn permits_are_granted_in_order_and_a_small_one_does_not_overtake() {
    let windows = windows();
    let mut first = ask(&windows, 1, 80);
    let waiting = [ask(&windows, 2, 500), ask(&windows, 3, 10), ask(&windows, 4, 10)];
    assert!(first.is_granted() && !waiting.iter().any(SendPermit::is_granted));
    assert!(windows.ask(StoreId(4), RegionId(5), 80, Urgency::Usual).is_granted(), "each store has its window");
    first.resize(5);
    assert_eq!(windows.take_granted(), []);
    drop(first);
    assert_eq!(windows.take_granted(), [RegionId(2)], "the largest entry fits into an empty window");
    let [large, given_up, _last] = waiting;
    drop((given_up, large));
    assert_eq!(windows.take_granted(), [RegionId(4)]);
}

#[test]
fn a_region_without_a_quorum_goes_first() {
    let windows = windows();
    let first = ask(&windows, 1, 100);
    let _usual = ask(&windows, 2, 100);
    let mut hurried = ask(&windows, 3, 100);
    let urgent = windows.ask(STORE, RegionId(4), 100, Urgency::Quorum);
    hurried.set_urgency(Urgency::Quorum);
    drop((first, hurried, urgent));
    assert_eq!(windows.take_granted(), [3, 4, 2].map(RegionId));
}

#[test]
fn the_receiver_decides_the_size() {
    let windows = windows();
    let _permits = [ask(&windows, 1, 100), ask(&windows, 2, 100)];
    windows.set_bytes(STORE, 200);
    assert_eq!((windows.bytes(STORE), windows.take_granted()), (200, vec![RegionId(2)]));
    windows.set_bytes(STORE, 0);
    assert_eq!(windows.bytes(STORE), 100);
}
