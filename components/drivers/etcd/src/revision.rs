//! Revisions are timestamps in a form that stays below 2⁵³ (E2).

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use layer::Reply;
use txn::Oracle;
use types::{RequestError, SafePoints, Timestamp};

/// The beginning of 2020, in Unix milliseconds.
const EPOCH_MS: u64 = 1_577_836_800_000;
const LOGICAL_BITS: u32 = 12;
/// Stands for itself and for all larger logical parts of its millisecond. No write of a front has it.
const LAST_LOGICAL: u32 = (1 << LOGICAL_BITS) - 1;

const _: () = assert!(txn::LOGICAL_BOUND <= LAST_LOGICAL, "each command needs a revision of its own");

/// A revision of January 2020. No cluster has given a smaller one.
pub const LEAST_REAL: i64 = 1 << 40;

/// The revision of a timestamp. A later timestamp never has a smaller one.
pub fn of(timestamp: Timestamp) -> i64 {
    let Some(elapsed_ms) = timestamp.physical_ms().checked_sub(EPOCH_MS) else { return 0 };
    (elapsed_ms << LOGICAL_BITS | u64::from(timestamp.logical().min(LAST_LOGICAL))) as i64
}

/// The last timestamp of a revision that does not lie in the future.
pub fn timestamp(revision: i64) -> Timestamp {
    let revision = revision.max(0) as u64;
    let logical = revision as u32 & LAST_LOGICAL;
    let logical = if logical == LAST_LOGICAL { Timestamp::MAX_LOGICAL } else { logical };
    Timestamp::from_parts(EPOCH_MS + (revision >> LOGICAL_BITS), logical)
}

/// Whether a revision stands for several timestamps. A mark or a restored version may have such a revision.
pub fn is_shared(revision: i64) -> bool {
    timestamp(revision).logical() == Timestamp::MAX_LOGICAL
}

/// An oracle that gives only timestamps with a revision of their own.
pub struct FittingOracle {
    pub oracle: Arc<dyn Oracle>,
    /// The revision of the newest timestamp that it has given.
    pub newest: Arc<AtomicI64>,
}

impl Oracle for FittingOracle {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        let answer = self.oracle.timestamps(count);
        let newest = Arc::clone(&self.newest);
        Box::pin(async move {
            let last = answer.await?;
            if last.physical_ms() <= EPOCH_MS {
                return Err(RequestError::Invalid {
                    reason: "the coordinator's clock is before 2020: set it".to_owned(),
                });
            }
            // The caller asks again after a pause, and so in a later millisecond.
            if !(count - 1..LAST_LOGICAL).contains(&last.logical()) {
                return Err(RequestError::ServerIsBusy { reason: "this millisecond has no revision left" });
            }
            newest.fetch_max(of(last), Ordering::Relaxed);
            Ok(last)
        })
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        self.oracle.safe_points()
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        self.oracle.advance(to)
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        self.oracle.barrier(name, at, ttl)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::{pending, ready};
    use types::seed::Rng;

    use super::*;

    /// The beginning of 2089.
    const LATE_MS: u64 = 3_755_376_000_000;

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

    struct Fixed(Timestamp);

    impl Oracle for Fixed {
        fn timestamps(&self, _: u32) -> Reply<Timestamp> {
            ready(Ok(self.0)).boxed()
        }

        fn safe_points(&self) -> Reply<SafePoints> {
            pending().boxed()
        }

        fn advance(&self, _: SafePoints) -> Reply<SafePoints> {
            pending().boxed()
        }

        fn barrier(&self, _: Bytes, _: Timestamp, _: Duration) -> Reply<()> {
            pending().boxed()
        }
    }

    #[test]
    fn timestamps_that_would_share_a_revision_are_refused() {
        let is_given = |logical, count| {
            let oracle = Arc::new(Fixed(Timestamp::from_parts(LATE_MS, logical)));
            matches!(FittingOracle { oracle, newest: Arc::default() }.timestamps(count).now_or_never(), Some(Ok(_)))
        };
        assert!(is_given(0, 1) && is_given(4094, 1024));
        assert!(!is_given(4095, 1) && !is_given(70_000, 1) && !is_given(0, 2));
    }
}
