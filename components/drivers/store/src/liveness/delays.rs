//! How long the store's threads wait for the disk.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use region::{MessageType, RegionMessage};

use super::Liveness;
use super::watchdog::{Watchdog, Watched};

/// The newest write of the log has one part in so many of the mean.
const MEAN_WEIGHT: u32 = 16;

/// A longer write counts as so long, so that a single stall does not make a disk slow.
const LONGEST_WRITE: Duration = Duration::from_millis(500);

/// After so long without a write, the mean says nothing about the disk.
const MEAN_LASTS: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Delays {
    raft: Watchdog,
    apply: Watchdog,
    /// Ticks of the longest unfinished round.
    hung_ticks: AtomicU32,
    /// The same without apply.
    raft_ticks: AtomicU32,
    /// The longest finished wait since the last reading, in microseconds.
    longest_wait_us: AtomicU64,
    /// The highest value of `hung_ticks` since the last reading.
    most_hung_ticks: AtomicU32,
    /// The mean of the log's writes, and the store's age in ticks at the last write.
    log_write: Mutex<(Duration, u64)>,
}

impl Delays {
    /// Counts a tick. Returns the ticks of the longest unfinished round of a raft poller or the log writer.
    pub(super) fn tick(&self) -> u32 {
        let raft_ticks = self.raft.tick();
        let hung_ticks = raft_ticks.max(self.apply.tick());
        self.raft_ticks.store(raft_ticks, Ordering::Relaxed);
        self.hung_ticks.store(hung_ticks, Ordering::Relaxed);
        self.most_hung_ticks.fetch_max(hung_ticks, Ordering::Relaxed);
        raft_ticks
    }

    /// Whether a raft poller or the log writer is in a round that has lasted more than so many ticks.
    fn raft_hangs_beyond(&self, ticks: u32) -> bool {
        // The first number needs no lock, but it outlives its round until the next tick. On a slow disk, each round
        // sends its appends in that time.
        self.raft_ticks.load(Ordering::Relaxed) > ticks && self.raft.longest() > ticks
    }
}

impl Liveness {
    /// Watches a raft poller or the log writer. While such a thread hangs, the store sends no liveness heartbeats, and
    /// other stores take its leaderships over (P8).
    pub(crate) fn watch_raft(&self) -> Watched {
        self.delays.raft.watch()
    }

    /// Watches an apply poller. An apply poller that hangs does not stop the liveness heartbeats (P8).
    pub(crate) fn watch_apply(&self) -> Watched {
        self.delays.apply.watch()
    }

    /// How long the oldest unfinished round of a watched thread has lasted, in whole ticks.
    pub(crate) fn hangs_for(&self) -> Duration {
        self.env.config.tick.saturating_mul(self.delays.hung_ticks.load(Ordering::Relaxed))
    }

    /// Whether a watched thread has been in one round for as long as stops the liveness heartbeats (P8).
    pub(crate) fn hangs(&self) -> bool {
        self.delays.hung_ticks.load(Ordering::Relaxed) > self.neighbours.timing().stuck_ticks()
    }

    /// Whether a message must not leave (P8). While the log hangs for long, each client's request would otherwise make
    /// a heartbeat or an append, and each of those would restart the election timers of the followers.
    pub(crate) fn withholds(&self, message: &RegionMessage) -> bool {
        self.delays.raft_hangs_beyond(self.neighbours.timing().mute_ticks())
            && message.note.is_none()
            && matches!(message.raft.get_msg_type(), MessageType::MsgHeartbeat | MessageType::MsgAppend)
    }

    /// A wait for the log or for apply has ended.
    pub(crate) fn note_wait(&self, wait: Duration) {
        self.delays.longest_wait_us.fetch_max(wait.as_micros() as u64, Ordering::Relaxed);
    }

    /// The longest wait for the log or for apply since the last call, unfinished rounds included (B7).
    pub(crate) fn take_longest_wait(&self) -> Duration {
        let finished = Duration::from_micros(self.delays.longest_wait_us.swap(0, Ordering::Relaxed));
        let seen = self.delays.most_hung_ticks.swap(0, Ordering::Relaxed);
        // A tick may be longer than the time between two calls.
        let ticks = seen.max(self.delays.hung_ticks.load(Ordering::Relaxed));
        // The round may have begun right before the first of its ticks.
        finished.max(self.env.config.tick.saturating_mul(ticks.saturating_sub(1)))
    }

    /// A write of the log has ended.
    pub(crate) fn note_log_write(&self, took: Duration) {
        self.note_wait(took);
        self.neighbours.note_log_write(took);
        let mean = (self.log_write_mean() * (MEAN_WEIGHT - 1) + took.min(LONGEST_WRITE)) / MEAN_WEIGHT;
        *self.delays.log_write.lock() = (mean, self.neighbours.age());
    }

    /// A moving mean of the recent writes of the log.
    pub(crate) fn log_write_mean(&self) -> Duration {
        let (mean, at) = *self.delays.log_write.lock();
        let idle_ticks = u32::try_from(self.neighbours.age().saturating_sub(at)).unwrap_or(u32::MAX);
        if self.env.config.tick.saturating_mul(idle_ticks) < MEAN_LASTS { mean } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_round_after_a_long_one_does_not_hang() {
        let delays = Delays::default();
        let poller = delays.raft.watch();
        poller.set_busy(true);
        for ticks in 1..=4 {
            assert_eq!(delays.tick(), ticks);
            assert_eq!(delays.raft_hangs_beyond(3), ticks == 4);
        }
        poller.set_busy(false);
        poller.set_busy(true);
        assert!(!delays.raft_hangs_beyond(3), "no tick has come between the two rounds");
    }
}
