//! The time that stores agree on, beside wrong clocks and late responses (X5).

use std::time::Duration;

use lease::{Clocks, Reading, TOLERANCE_MS, Time};
use types::seed::Rng;
use types::{StoreId, Uptime};

const NOON: u64 = 1_800_000_000_000;
const YEAR: u64 = 365 * 86_400_000;
const LIFETIME: Duration = Duration::from_secs(1);

fn reading(uptime_ms: u64, wall_ms: u64) -> Reading {
    Reading { uptime: Uptime(uptime_ms * 1_000_000), wall_ms }
}

/// The clocks after responses without delay.
fn heard(own: u64, others: &[u64]) -> Clocks {
    let mut clocks = Clocks::new(LIFETIME);
    (2..).zip(others).for_each(|(store, wall)| clocks.hear(StoreId(store), *wall, Uptime(0), reading(0, own)));
    clocks.update(reading(0, own), true);
    clocks
}

#[test]
fn one_wrong_clock_of_three_changes_nothing_and_one_of_two_keeps_keys_longer() {
    let time = |own, others: &[u64]| heard(own, others).time(reading(0, own)).map(|t| (t.now_ms, t.start_ms));
    for wrong in [NOON + YEAR, NOON - YEAR, 0, u64::MAX] {
        assert_eq!(time(wrong, &[NOON, NOON]), Some((NOON, NOON)));
        assert_eq!(time(NOON, &[wrong, NOON]), Some((NOON, NOON)));
        assert_eq!(time(NOON, &[wrong]), Some((NOON.min(wrong), NOON.max(wrong))));
        assert_eq!(time(wrong, &[]), None);
    }
}

#[test]
fn only_a_store_without_neighbours_believes_its_clock_alone() {
    let mut clocks = heard(NOON, &[NOON]);
    let later = reading(1001, NOON + 1001);
    clocks.update(later, true);
    assert_eq!(clocks.time(later), None);
    clocks.update(later, false);
    assert_eq!(clocks.time(later), Some(Time { now_ms: NOON + 1001, start_ms: NOON + 1001 }));
}

#[test]
fn a_jump_of_one_own_clock_brings_no_key_nearer_to_its_end() {
    let clocks = heard(NOON, &[NOON, NOON]);
    assert_eq!(clocks.time(reading(0, NOON + YEAR)), None);
    assert_eq!(clocks.time(reading(YEAR, NOON)), None);
    for jumped in [reading(900, NOON), reading(0, NOON + 900), reading(0, NOON - 900)] {
        assert!(clocks.time(jumped).is_some_and(|time| time.now_ms == NOON && time.start_ms >= NOON));
    }
}

#[test]
fn late_responses_and_one_wrong_clock_end_no_key_early() {
    let mut rng = Rng::new(1);
    for _ in 0..2000 {
        let mut clocks = Clocks::new(LIFETIME);
        let stores = 2 + rng.below(4);
        let wrong = rng.below(stores);
        let error = rng.below(2 * YEAR) >> rng.below(36);
        let wrong_noon = if rng.one_in(2) { NOON + error } else { NOON - error };
        let wall = |store, at| at + if store == wrong { wrong_noon } else { NOON };
        let now = reading(10_000, wall(0, 10_000));
        for store in 1..stores {
            let sent = 10_000 - (rng.below(10_000) >> rng.below(8));
            let answered = sent + rng.below(10_001 - sent);
            clocks.hear(StoreId(store), wall(store, answered), Uptime(sent * 1_000_000), now);
        }
        clocks.update(now, true);
        let Some(time) = clocks.time(now) else { continue };
        assert!(
            time.now_ms <= NOON + 10_000 + TOLERANCE_MS && time.start_ms + TOLERANCE_MS >= NOON + 10_000,
            "{clocks:?}"
        );
    }
}
