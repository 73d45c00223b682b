//! The processor time that a layer spends on the requests of one region (B12).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// One of so many evaluations is timed, because that costs two system calls. A prime, so that the samples fall on all
/// steps of a request.
const TIMED_EVERY: u32 = 13;

/// Processor time of evaluations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Effort {
    pub(crate) writes: Duration,
    pub(crate) reads: Duration,
}

/// Estimates a region's [`Effort`] from samples.
#[derive(Default)]
pub(crate) struct EffortMeter {
    evaluations: AtomicU64,
    write_nanos: AtomicU64,
    read_nanos: AtomicU64,
}

impl EffortMeter {
    /// Counts an evaluation, and says whether to time it.
    pub(crate) fn is_due(&self) -> bool {
        self.evaluations.fetch_add(1, Ordering::Relaxed).is_multiple_of(TIMED_EVERY.into())
    }

    pub(crate) fn add(&self, sample: Duration, is_write: bool) {
        let nanos = if is_write { &self.write_nanos } else { &self.read_nanos };
        nanos.fetch_add(sample.as_nanos() as u64, Ordering::Relaxed);
    }

    /// The effort since the last call.
    pub(crate) fn take(&self) -> Effort {
        let take = |nanos: &AtomicU64| Duration::from_nanos(nanos.swap(0, Ordering::Relaxed)) * TIMED_EVERY;
        Effort { writes: take(&self.write_nanos), reads: take(&self.read_nanos) }
    }
}
