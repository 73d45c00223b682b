//! The throttle for the deletes of GC and expiry (D18).
//!
//! A delete first takes space, in the log and as a tombstone. It frees space only after a flush, some seconds later.
//! So on a full disk, deletes at full speed would fill the rest of the disk, and stop the store.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use layer::{Mutation, WriteBatch};
use parking_lot::Mutex;
use types::{Growth, Instant, planted};

/// The deletes of one period take about one in so many bytes of the headroom.
const SHARE_OF_HEADROOM: u64 = 16;
const PERIOD: Duration = Duration::from_secs(1);

/// For so long the throttle stays on after the last news of a full disk.
const HOLD: Duration = Duration::from_secs(5);

/// All regions of a store share one throttle.
pub(crate) struct DeleteThrottle {
    max_bytes: AtomicU64,
    max_request_bytes: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    on_until: Instant,
    period_end: Instant,
    taken_bytes: u64,
}

impl DeleteThrottle {
    pub(crate) fn new() -> Self {
        Self {
            max_bytes: AtomicU64::new(u64::MAX),
            max_request_bytes: AtomicU64::new(u64::MAX),
            state: Mutex::default(),
        }
    }

    /// Takes a new result of [`engine::Reserve::headroom`].
    pub(crate) fn set_headroom(&self, bytes: u64) {
        self.max_bytes.store((bytes / SHARE_OF_HEADROOM).max(1), Ordering::Relaxed);
    }

    /// Takes the bytes that one delete of a transaction may have.
    pub(crate) fn set_max_request_bytes(&self, bytes: u64) {
        self.max_request_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The bytes that both engines can still take, beside the writes that always pass.
    pub(crate) fn max_request_bytes(&self) -> u64 {
        self.max_request_bytes.load(Ordering::Relaxed)
    }

    /// The mark that a batch keeps. A delete that could take the disk's last bytes counts like a put (T8).
    pub(crate) fn growth_of(&self, batch: &WriteBatch) -> Growth {
        let bytes = || batch.mutations.iter().map(Mutation::bytes).sum::<usize>() as u64;
        let is_too_large = batch.growth == Growth::Frees && bytes() > self.max_request_bytes();
        if is_too_large { Growth::Grows } else { batch.growth }
    }

    /// The disk of this store is full, or that of a store with which it shares a region.
    pub(crate) fn note_full_disk(&self, now: Instant) {
        self.state.lock().on_until = now + HOLD;
    }

    /// A batch ends at so many bytes of keys. That holds while the throttle is off too: the leader of a sleeping
    /// region may not know of a follower's full disk.
    pub(crate) fn max_bytes(&self) -> u64 {
        if planted!("deletes-in-large-batches") { u64::MAX } else { self.max_bytes.load(Ordering::Relaxed) }
    }

    /// Counts a batch that may be proposed now. Otherwise gives the time of the next attempt. The first batch of each
    /// period passes, because only deletes free the disk.
    pub(crate) fn admit(&self, bytes: u64, now: Instant) -> Result<(), Instant> {
        let mut state = self.state.lock();
        if now >= state.on_until || planted!("deletes-at-full-speed") {
            return Ok(());
        }
        if now >= state.period_end {
            state.period_end = now + PERIOD;
            state.taken_bytes = 0;
        }
        if state.taken_bytes > 0 && state.taken_bytes.saturating_add(bytes) > self.max_bytes.load(Ordering::Relaxed) {
            return Err(state.period_end);
        }
        state.taken_bytes += bytes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_wait_only_beside_a_full_disk_and_never_for_ever() {
        let at = |second| Instant::ORIGIN + Duration::from_secs(second);
        let throttle = DeleteThrottle::new();
        let three_batches = |second| [40; 3].map(|bytes| throttle.admit(bytes, at(second)));
        throttle.set_headroom(1600);
        assert_eq!(throttle.max_bytes(), 100);
        assert_eq!(three_batches(1), [Ok(()); 3]);
        throttle.note_full_disk(at(1));
        assert_eq!(three_batches(1), [Ok(()), Ok(()), Err(at(2))]);
        throttle.set_headroom(0);
        assert_eq!(three_batches(2), [Ok(()), Err(at(3)), Err(at(3))]);
        assert_eq!(three_batches(6), [Ok(()); 3]);
    }
}
