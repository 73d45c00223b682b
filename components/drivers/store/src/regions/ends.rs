//! A lower bound of the ends of a region's keys, and the state of the pass that raises it (X6).

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use types::Instant;

/// No key of the region ends before the bound. It begins at 0, which says nothing.
#[derive(Default)]
pub(crate) struct EndBound {
    /// Changes only under the lock.
    earliest_ms: AtomicU64,
    pass: Mutex<Pass>,
    /// Whether a read has the turn to delete several due keys.
    is_turn_taken: AtomicBool,
}

#[derive(Default)]
struct Pass {
    /// The earliest end that was written since the present pass began; `None` without a pass.
    written_ms: Option<u64>,
    /// Since when the region needs a pass.
    due_since: Option<Instant>,
    rests_until: Instant,
}

impl EndBound {
    pub(crate) fn earliest_ms(&self) -> u64 {
        self.earliest_ms.load(Ordering::Acquire)
    }

    /// Must follow each write of an end, and come before its answer.
    pub(crate) fn lower(&self, end_ms: u64) {
        let mut pass = self.pass.lock();
        self.earliest_ms.fetch_min(end_ms, Ordering::AcqRel);
        pass.written_ms = pass.written_ms.map(|written| written.min(end_ms));
    }

    /// The region has got keys that apply has not written.
    pub(crate) fn forget(&self) {
        self.lower(0);
    }

    /// Takes the turn to delete several due keys, unless another read has it.
    pub(crate) fn take_turn(&self) -> bool {
        !self.is_turn_taken.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn end_turn(&self) {
        self.is_turn_taken.store(false, Ordering::Release);
    }

    /// Notes whether the store owes the region a pass. Returns for how long it does.
    pub(crate) fn note_due(&self, is_due: bool, now: Instant) -> Duration {
        let mut pass = self.pass.lock();
        pass.due_since = is_due.then(|| pass.due_since.unwrap_or(now));
        now.since(pass.due_since.unwrap_or(now))
    }

    /// Begins a pass, unless one is under way or the region rests. Must come before the pass reads anything.
    pub(crate) fn begin_pass(&self, now: Instant) -> bool {
        let mut pass = self.pass.lock();
        let may_begin = pass.written_ms.is_none() && pass.rests_until <= now;
        if may_begin {
            pass.written_ms = Some(u64::MAX);
        }
        may_begin
    }

    /// Ends the pass. `left_ms` is the earliest end that a complete pass has left.
    pub(crate) fn end_pass(&self, left_ms: Option<u64>, rests_until: Instant) {
        let mut pass = self.pass.lock();
        pass.rests_until = rests_until;
        if let Some((written_ms, left_ms)) = pass.written_ms.take().zip(left_ms) {
            self.earliest_ms.store(written_ms.min(left_ms), Ordering::Release);
            pass.due_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_pass_raises_the_bound_and_never_above_a_write_beside_it() {
        let bound = EndBound::default();
        assert!(bound.begin_pass(Instant(0)) && !bound.begin_pass(Instant(0)));
        bound.end_pass(None, Instant(5));
        assert!(bound.earliest_ms() == 0 && !bound.begin_pass(Instant(4)));
        assert!(bound.begin_pass(Instant(5)));
        bound.lower(70);
        assert_eq!(bound.earliest_ms(), 0, "reads go on looking during a pass");
        bound.end_pass(Some(90), Instant(5));
        assert_eq!(bound.earliest_ms(), 70);
    }
}
