//! Converts between timestamps of the TSO and etcd's revisions (E2).
//!
//! A timestamp is near 2⁵⁹, and JavaScript and jq round numbers above 2⁵³. So a revision has the milliseconds since
//! 2020, followed by only 12 bits of the logical part.

use std::time::Duration;

use types::{Band, Timestamp};

/// The beginning of 2020, in Unix milliseconds.
const EPOCH_MS: u64 = 1_577_836_800_000;
const LOGICAL_BITS: u32 = 12;
/// The largest logical part of a revision. It also stands for all larger logical parts in its millisecond, so the
/// gateway never commits at such a timestamp.
const LAST_LOGICAL: u32 = (1 << LOGICAL_BITS) - 1;

const _: () = assert!(txn::LOGICAL_BOUND <= LAST_LOGICAL, "each command needs a revision of its own");
const _: () = assert!(Band::Upper.logical_parts().end == LAST_LOGICAL, "the bands share the revisions' logical parts");

/// A revision of January 2020. No cluster has given a smaller one, so a smaller number from a client is no real
/// revision.
pub const LEAST_REAL: i64 = 1 << 40;

/// Returns the revision of a timestamp. A later timestamp never has a smaller revision.
pub fn of(timestamp: Timestamp) -> i64 {
    let Some(elapsed_ms) = timestamp.physical_ms().checked_sub(EPOCH_MS) else { return 0 };
    (elapsed_ms << LOGICAL_BITS | u64::from(timestamp.logical().min(LAST_LOGICAL))) as i64
}

/// Returns the last timestamp that belongs to a revision. The revision must not lie in the future.
pub fn timestamp(revision: i64) -> Timestamp {
    let revision = revision.max(0) as u64;
    let logical = revision as u32 & LAST_LOGICAL;
    let logical = if logical == LAST_LOGICAL { Timestamp::MAX_LOGICAL } else { logical };
    Timestamp::from_parts(EPOCH_MS + (revision >> LOGICAL_BITS), logical)
}

/// Returns how long the TSO takes from one revision to a later one.
pub fn time_between(earlier: i64, later: i64) -> Duration {
    Duration::from_millis(((later >> LOGICAL_BITS) - (earlier >> LOGICAL_BITS)).max(0) as u64)
}

/// Returns whether a revision stands for several timestamps. A resolved ts or a restored version may have such a
/// revision.
pub fn is_shared(revision: i64) -> bool {
    timestamp(revision).logical() == Timestamp::MAX_LOGICAL
}

/// Returns whether a cluster whose timestamps lie in `band` has not given this revision. A small number such as 1 is no
/// real revision, and lies outside of no band.
pub fn is_outside(revision: i64, band: Band) -> bool {
    revision >= LEAST_REAL && !band.logical_parts().contains(&(revision as u32 & LAST_LOGICAL))
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;

    use super::*;

    /// The beginning of 2089.
    const LATE_MS: u64 = 3_755_376_000_000;

    #[test]
    fn a_cursor_of_the_other_site_lies_outside_the_band() {
        for old in [None, Some(Band::Lower), Some(Band::Upper)] {
            let new = Band::after(old);
            let first_of = |band: Option<Band>| of(Timestamp::from_parts(LATE_MS, band.map_or(0, Band::floor) + 1));
            // A resolved ts may lie 1 below a timestamp, and a client resumes 1 above the revision that it has seen.
            assert!((-1..1000).all(|step| is_outside(first_of(old) + step, new)), "{old:?}");
            assert!((-256..1000).all(|step| !is_outside(first_of(Some(new)) + step, new)), "{old:?}");
            let end_of_millisecond = of(Timestamp::from_parts(LATE_MS, Timestamp::MAX_LOGICAL));
            assert!(is_outside(end_of_millisecond + 1, new) && !is_outside(1, new));
        }
    }

    #[test]
    fn a_revision_covers_exactly_the_timestamps_up_to_its_own() {
        let mut rng = Rng::new(2);
        for _ in 0..10_000 {
            let base_ms = EPOCH_MS + 1 + rng.below(LATE_MS - EPOCH_MS);
            let [one, other] =
                [(); 2].map(|()| Timestamp::from_parts(base_ms + rng.below(2), 4090 + rng.below(10) as u32));
            assert_eq!(other <= timestamp(of(one)), of(other) <= of(one));
            assert_eq!(timestamp(of(one)) == one, one.logical() < LAST_LOGICAL);
            assert!(of(one) < 1 << 53);
        }
    }
}
