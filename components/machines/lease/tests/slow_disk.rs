//! When a store counts its own disk as slow (P12).

use std::time::Duration;

use lease::{Life, Neighbours, Timing};

#[test]
fn only_two_recent_slow_writes_make_a_disk_slow() {
    let timing = Timing { tick: Duration::from_millis(50), election_ticks: 10 };
    let neighbours = Neighbours::new(Life(1), timing);
    let after = |ms| {
        neighbours.note_log_write(Duration::from_millis(ms));
        neighbours.grace_ticks()
    };
    assert_eq!([60_000, 200, 1010, 610].map(after), [0, 0, 0, 4 * 12]);
    (0..600).for_each(|_| _ = neighbours.tick());
    assert_eq!(neighbours.grace_ticks(), 0);
}
