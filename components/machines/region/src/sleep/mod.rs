//! Hibernation of idle regions, called sleep: the timers behind a peer's [`Pace`] (Q1, Q2, Q5). `machine/ticks.rs` has
//! the list of reasons to stay awake.
//!
//! Liveness heartbeats between stores tell a follower that its leader lives, and a leader that its members live. So
//! raft's heartbeats are needed only to bring a member up to date, and ticks only while something waits. Members do not
//! agree on sleep: each peer decides for itself, and a sleeping peer takes every input as usual.
//!
//! Invariant: only a tick makes the pace slower, and a peer falls asleep only after an election timeout without an
//! entry.

use engine::DiskUsage;
use types::LogIndex;

use crate::contract::Pace;
use crate::core::Core;

/// Election timeouts for which a region without a leader counts as in use after a request.
const IN_USE_TIMEOUTS: u32 = 10;

/// A peer's pace, and the recent events that decide about it.
#[derive(Debug, Default)]
pub(crate) struct Sleep {
    pace: Pace,
    /// Ticks since the log got its last entry. At the pace `Idle`, only whole election timeouts count.
    idle_ticks: u32,
    /// Whether the log has got an entry since the last slow tick.
    has_written: bool,
    /// The end of the log at the last tick.
    ticked_at: LogIndex,
    /// The store's age when this machine started, until the machine has counted the ticks that it missed since.
    joined_at: Option<u64>,
    /// Ticks for which the region still counts as in use.
    in_use_ticks: u32,
    /// Ticks for which another peer's campaign still keeps this peer awake.
    candidate_ticks: u32,
    /// Whether the leader has skipped raft's last tick, and so sends no heartbeats.
    is_quiet: bool,
    /// What the peer's last message said of the disk.
    told_disk: DiskUsage,
}

impl Sleep {
    pub(crate) fn pace(&self) -> Pace {
        self.pace
    }

    /// Makes the peer want the next tick.
    pub(crate) fn wake(&mut self) {
        self.pace = Pace::Awake;
    }

    /// Takes a pace between two ticks.
    pub(crate) fn speed_up(&mut self, pace: Pace) {
        assert!(pace >= self.pace, "only a tick makes the pace slower (Q1)");
        self.pace = pace;
    }

    /// Takes the pace that a tick has chosen. A leader that gets no ticks sends no heartbeats.
    pub(crate) fn settle(&mut self, core: &Core, pace: Pace, leads: bool) {
        assert!(pace > Pace::Asleep || self.is_idle(core), "a peer falls asleep right after a write (Q1)");
        self.pace = pace;
        if pace <= Pace::Idle {
            self.is_quiet = leads;
        }
    }

    /// Counts time.
    pub(crate) fn pass(&mut self, ticks: u32) {
        self.idle_ticks = self.idle_ticks.saturating_add(ticks);
        self.in_use_ticks = self.in_use_ticks.saturating_sub(ticks);
        self.candidate_ticks = self.candidate_ticks.saturating_sub(ticks);
    }

    /// A slow tick has come. Returns whether it stands for an election timeout without entries and without ticks.
    pub(crate) fn take_slow_tick(&mut self) -> bool {
        !std::mem::take(&mut self.has_written) && self.pace == Pace::Idle
    }

    /// The log has got an entry.
    pub(crate) fn note_entry(&mut self) {
        (self.idle_ticks, self.has_written) = (0, true);
    }

    /// Whether the log has had no new entry for an election timeout.
    pub(crate) fn is_idle(&self, core: &Core) -> bool {
        self.idle_ticks >= core.config().election_ticks
    }

    /// A client needs the region's leader.
    pub(crate) fn note_demand(&mut self, core: &Core) {
        self.in_use_ticks = core.election_timeouts(IN_USE_TIMEOUTS);
    }

    /// Whether a client has needed the leader lately.
    pub(crate) fn is_in_use(&self) -> bool {
        self.in_use_ticks > 0
    }

    /// Another peer campaigns, perhaps for a client. This peer may be the only one that can win, so it needs ticks too.
    pub(crate) fn note_candidate(&mut self, core: &Core) {
        if core.leader_id().is_none() {
            self.candidate_ticks = core.election_timeouts(2);
            self.wake();
        }
    }

    /// Whether another peer has campaigned lately.
    pub(crate) fn has_seen_candidate(&self) -> bool {
        self.candidate_ticks > 0
    }

    /// A message of raft leaves, and tells the state of the disk.
    pub(crate) fn note_sent(&mut self, core: &Core) {
        self.told_disk = core.disk_usage();
    }

    /// Whether a follower needs a heartbeat: to learn the commit of old entries, or to answer with the state of its
    /// disk.
    pub(crate) fn needs_heartbeat(&self, core: &Core) -> bool {
        let lacks_commit = core.committed() < core.last_index() && self.idle_ticks / 2 >= core.config().election_ticks;
        lacks_commit || self.told_disk != core.disk_usage()
    }

    /// The machine has joined its store, which has had so many ticks.
    pub(crate) fn join(&mut self, age: u64) {
        self.joined_at = Some(age);
    }

    /// The ticks that the store has had between this machine's start and its first tick, once. So thousands of starting
    /// peers need no ticks for their first election timeout (Q5).
    pub(crate) fn take_missed_ticks(&mut self, core: &Core) -> Option<u64> {
        let joined_at = self.joined_at.take()?;
        // The store's newest tick may be the one that the machine gets now.
        Some((core.neighbours()?.age() - joined_at).saturating_sub(1).min(core.config().election_ticks.into()))
    }

    /// Begins a tick. Returns how far all members should have the log: younger entries are probably still on their way.
    pub(crate) fn begin_tick(&mut self, core: &Core) -> LogIndex {
        let last = core.last_index();
        std::mem::replace(&mut self.ticked_at, last).min(last)
    }

    /// Says whether the peer leads and skips raft's tick.
    pub(crate) fn set_quiet(&mut self, is_quiet: bool) {
        self.is_quiet = is_quiet;
    }

    /// Sends one heartbeat, if the peer leads and sends none by itself.
    pub(crate) fn send_heartbeat(&self, core: &mut Core) {
        if self.is_quiet {
            core.node_mut().ping();
        }
    }
}
