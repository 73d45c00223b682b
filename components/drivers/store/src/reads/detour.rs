//! Keeps slow reads from filling the threads of the network, which also carry liveness heartbeats and raft's messages
//! (V8).

use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use types::Instant;

/// A read that takes longer has waited for the disk or passed many deleted keys, or its thread was preempted.
const SLOW_READ: Duration = Duration::from_micros(200);
/// A slow read begins a detour if one of so many reads before it was slow too. A preemption seldom hits two of them.
const RECENT_READS: u32 = 8;
/// A read that takes longer begins a detour by itself.
const STALLED_READ: Duration = Duration::from_millis(20);
/// The longest time for which one slow read sends later reads to the workers.
const LONGEST_DETOUR: Duration = Duration::from_secs(1);
/// So many threads have a detour of their own. Further threads share these.
const THREADS: usize = 64;

/// The detours of the threads that read in one store.
pub(super) struct Detours(Box<[Detour; THREADS]>);

impl Default for Detours {
    fn default() -> Self {
        Self(Box::new(std::array::from_fn(|_| Detour::default())))
    }
}

impl Detours {
    pub(super) fn of_this_thread(&self) -> &Detour {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static PLACE: usize = NEXT.fetch_add(1, Ordering::Relaxed) % THREADS);
        &self.0[PLACE.with(|place| *place)]
    }
}

/// A time in which the workers do the reads of one thread. It lasts twice as long as the read that began it.
///
/// Aligned, so that two threads write to no common cache line.
#[derive(Default)]
#[repr(align(128))]
pub(super) struct Detour {
    end: AtomicU64,
    /// For how many further reads the last slow read is recent.
    recent_for: AtomicU32,
}

impl Detour {
    pub(super) fn is_over(&self, now: Instant) -> bool {
        now.0 >= self.end.load(Ordering::Relaxed)
    }

    pub(super) fn note_read(&self, began: Instant, ended: Instant) {
        let took = ended - began;
        let recent_for = self.recent_for.load(Ordering::Relaxed);
        if took <= SLOW_READ {
            return self.recent_for.store(recent_for.saturating_sub(1), Ordering::Relaxed);
        }
        self.recent_for.store(RECENT_READS, Ordering::Relaxed);
        if recent_for > 0 || took > STALLED_READ {
            self.end.fetch_max((ended + (took * 2).min(LONGEST_DETOUR)).0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::Arc;

    use runtime::spawn::{Spawner, ThreadSpawner};

    use super::*;

    fn at(micros: u64) -> Instant {
        Instant::ORIGIN + Duration::from_micros(micros)
    }

    #[test]
    fn only_slow_reads_close_together_begin_a_detour() {
        for (between, begins) in [(0, true), (RECENT_READS - 1, true), (RECENT_READS, false)] {
            let detour = Detour::default();
            detour.note_read(at(0), at(3000));
            (0..between).for_each(|_| detour.note_read(at(3000), at(3020)));
            assert!(detour.is_over(at(3020)));
            detour.note_read(at(4000), at(5000));
            assert_eq!((!detour.is_over(at(6999)), detour.is_over(at(7000))), (begins, true), "{between}");
        }
    }

    #[test]
    fn a_stalled_read_begins_a_bounded_detour() {
        let detour = Detour::default();
        detour.note_read(at(0), at(60_000_000));
        assert!(!detour.is_over(at(60_999_999)) && detour.is_over(at(61_000_000)));
    }

    #[test]
    fn a_detour_is_for_one_thread() {
        let detours = Arc::new(Detours::default());
        let shared = Arc::clone(&detours);
        let stall = move || shared.of_this_thread().note_read(at(0), at(100_000));
        assert!(ThreadSpawner.spawn("reader", Box::new(stall)).unwrap().join().is_ok());
        assert_eq!(detours.0.iter().filter(|detour| !detour.is_over(at(100_000))).count(), 1);
    }
}
