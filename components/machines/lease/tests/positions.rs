//! A process stops only if an earlier process on its disk had come further (H3).

use std::time::Duration;

use lease::{Life, LivenessHeartbeat, Positions, Reach};
use types::{InstanceId, StoreId, Uptime};

const STORE: StoreId = StoreId(3);
const DISK: InstanceId = InstanceId(33);

fn at(second: u64) -> Uptime {
    Uptime::ORIGIN + Duration::from_secs(second)
}

/// A store that has heard these heartbeats, each with its second, process and position.
fn witness(heard: &[(u64, u64, u64)]) -> Positions {
    let witness = Positions::new(InstanceId(11), Life(99), 0, at(0));
    for &(second, life, synced_to) in heard {
        let heartbeat = LivenessHeartbeat {
            life: Life(life),
            sent: at(second),
            hears_you: true,
            needs_you: true,
            questions: Vec::new(),
            reach: Reach::default(),
            synced_to,
            window_bytes: 0,
            room: None,
        };
        witness.note(STORE, &heartbeat, at(second));
    }
    witness
}

/// The verdict in second 100 of a process that has started in a second, at a position.
fn stops(witness: &Positions, (second, life, opened_at): (u64, u64, u64)) -> bool {
    let process = Positions::new(DISK, Life(life), opened_at, at(second));
    witness.of(STORE, DISK, at(100)).is_some_and(|told| process.has_gone_back(&told, at(100)))
}

#[test]
fn a_new_process_stops_only_below_the_last_position() {
    let witness = witness(&[(10, 1, 400), (20, 1, 500), (21, 1, 450)]);
    assert_eq!([499, 500, 501].map(|opened_at| stops(&witness, (30, 2, opened_at))), [true, false, false]);
}

#[test]
fn a_late_heartbeat_of_the_earlier_process_does_not_hide_the_loss() {
    assert!(stops(&witness(&[(10, 1, 400), (40, 1, 500)]), (30, 2, 450)));
}

#[test]
fn a_process_is_not_judged_by_its_own_heartbeats() {
    // Its clock is slower than that of the witness.
    assert!(!stops(&witness(&[(10, 1, 500)]), (15, 1, 100)));
}

#[test]
fn a_copy_stops_neither_the_original_nor_its_next_process() {
    let original = (5, 1, 100);
    assert!(!stops(&witness(&[(10, 1, 500), (20, 2, 900)]), original));
    assert!(!stops(&witness(&[(20, 2, 900)]), original), "a witness that has started meanwhile");
    assert!(!stops(&witness(&[(10, 1, 500), (20, 2, 900), (21, 1, 501)]), (30, 3, 501)));
}

#[test]
fn an_earlier_release_and_another_disk_prove_nothing() {
    assert!(!stops(&witness(&[(10, 1, 500), (20, 2, 0)]), (30, 3, 0)));
    let told = witness(&[(10, 1, 500)]).of(STORE, DISK, at(100)).expect("it was heard");
    assert!(!Positions::new(InstanceId(34), Life(2), 0, at(30)).has_gone_back(&told, at(100)));
}
