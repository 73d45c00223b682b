//! Measures in ticks how long the rounds of threads last.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

/// Watches the rounds of several threads.
#[derive(Default)]
pub(super) struct Watchdog(Mutex<Vec<Watched>>);

/// One thread: zero between two rounds, otherwise one more than the ticks that the round has lasted.
#[derive(Clone, Default)]
pub(crate) struct Watched(Arc<AtomicU32>);

impl Watchdog {
    /// Watches one more thread.
    pub(super) fn watch(&self) -> Watched {
        let watched = Watched::default();
        self.0.lock().push(watched.clone());
        watched
    }

    /// Counts a tick. Returns the ticks of the longest unfinished round.
    pub(super) fn tick(&self) -> u32 {
        let count = |ticks: u32| (ticks > 0).then(|| ticks.saturating_add(1));
        let age = |thread: &Watched| thread.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, count).unwrap_or(0);
        self.0.lock().iter().map(age).max().unwrap_or(0)
    }

    /// The ticks of the longest round that is still unfinished.
    pub(super) fn longest(&self) -> u32 {
        self.0.lock().iter().map(|thread| thread.0.load(Ordering::Relaxed).saturating_sub(1)).max().unwrap_or(0)
    }
}

impl Watched {
    /// Says whether the thread is in a round.
    pub(crate) fn set_busy(&self, is_busy: bool) {
        if is_busy {
            self.0.fetch_max(1, Ordering::Relaxed);
        } else {
            self.0.store(0, Ordering::Relaxed);
        }
    }
}
