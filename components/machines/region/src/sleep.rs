//! When a peer needs ticks, and when a leader needs heartbeats (Q1, Q2).
//!
//! Beats between stores tell a follower that its leader lives, and a leader that its members live. So heartbeats are
//! needed only to bring a member up to date, and ticks only while something waits. Members do not agree on sleep: each peer
//! decides for itself, and a sleeping peer takes every input as usual.

use engine::DiskUsage;
use types::{LogIndex, Peer, planted};

use crate::Role;
use crate::effect::Effect;
use crate::machine::Region;
use crate::read_lease::is_quorum;
use crate::role::Leader;

/// Election timeouts for which a region without a leader counts as in use after a request.
const IN_USE_TIMEOUTS: u32 = 10;

/// Which ticks a peer wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pace {
    /// No ticks. The driver must send one when the presence of a member's store, or the room on the disk, changes (Q3).
    Asleep,
    /// One [`Input::SlowTick`](crate::Input::SlowTick) after an election timeout or later: the peer only waits to see whether more writes come.
    Idle,
    /// Ticks as far as the store has time to spare: the peer has no leader, and no client waits for the peer (Q5).
    #[default]
    Spare,
    /// Every tick.
    Awake,
}

/// The state behind a peer's [`Pace`].
#[derive(Debug, Default)]
pub(crate) struct Sleep {
    pace: Pace,
    /// Ticks since the log got its last entry. Of the time in which the peer dozes, only whole election timeouts count.
    idle_ticks: u32,
    /// Whether the log has got an entry since the last slow tick.
    has_written: bool,
    /// The end of the log at the last tick.
    ticked_at: LogIndex,
    /// The store's age when this machine started, until the machine has counted the ticks that it missed since.
    pub(crate) joined_at: Option<u64>,
    /// Ticks for which the region still counts as in use.
    in_use_for: u32,
    /// Ticks for which another peer's campaign still keeps this peer awake.
    courted_for: u32,
    /// Whether the leader has skipped raft's last tick, and so sends no heartbeats.
    is_quiet: bool,
    /// Whether the peer's last message said that the disk is full.
    pub(crate) told_full_disk: bool,
}

impl Sleep {
    /// The log has got an entry.
    pub(crate) fn note_entry(&mut self) {
        (self.idle_ticks, self.has_written) = (0, true);
    }
}

impl Region {
    /// Which ticks the peer wants, as of the end of the last round. Further ticks do no harm.
    pub fn pace(&self) -> Pace {
        self.sleep.pace
    }

    /// Whether a [`Completion::Applied`](crate::Completion::Applied) without changes may wait for the peer's next input. This saves a round
    /// for each write. True only if a tick will come, and nothing but the peer's sleep depends on the applied index.
    pub fn can_defer_applied(&self) -> bool {
        let is_settled = |leader: &Leader| leader.lease.has_read_lease() && !leader.is_changing();
        matches!(self.sleep.pace, Pace::Idle | Pace::Awake)
            && !self.is_idle()
            && !self.has_task()
            && self.leader().map_or_else(|| self.follows_fortified_leader(), is_settled)
    }

    /// A client needs the region's leader.
    pub(crate) fn note_demand(&mut self, effects: &mut Vec<Effect>) {
        self.sleep.in_use_for = self.config.election_ticks.saturating_mul(IN_USE_TIMEOUTS);
        self.doubt(false, effects);
    }

    /// Another peer campaigns, perhaps for a client. This peer may be the only one that can win, so it needs ticks too.
    pub(crate) fn note_candidate(&mut self) {
        self.count_missed_ticks();
        if self.standing.leader.is_none() {
            self.sleep.courted_for = self.config.election_ticks.saturating_mul(2);
            self.wake();
        }
    }

    /// Counts the ticks that the store has had before this machine's first one. So thousands of starting peers need no ticks for
    /// their first election timeout (Q5).
    pub(crate) fn count_missed_ticks(&mut self) {
        let (Some(joined_at), Some(neighbours)) = (self.sleep.joined_at.take(), &self.neighbours) else { return };
        // The store's newest tick may be the one that the machine gets now.
        let missed = (neighbours.age() - joined_at).saturating_sub(1).min(self.config.election_ticks.into());
        (0..missed).for_each(|_| self.restraint.tick());
        if self.standing.role == Role::Follower && self.standing.leader.is_none() {
            self.node.raft.election_elapsed = missed as usize;
        }
    }

    /// Makes the peer want the next tick.
    pub(crate) fn wake(&mut self) {
        self.sleep.pace = Pace::Awake;
    }

    /// Whether the members are no quorum without those whose stores have been silent for so many ticks.
    pub(crate) fn lacks_stores(&self, ticks: u32) -> bool {
        let is_there = |_, peer: &Peer| self.silence_of(peer.store_id).is_none_or(|silent| silent < ticks);
        self.is_initialized() && !is_quorum(&self.descriptor.peers, is_there)
    }

    /// Whether the peer has no leader, and no election is likely to succeed.
    fn waits_in_vain(&self) -> bool {
        self.standing.leader.is_none() && self.lacks_stores(0) || self.sleep.courted_for == 0 && self.is_leaderless()
    }

    /// Sends one heartbeat, if the peer leads and sends none by itself.
    pub(crate) fn greet(&mut self) {
        if self.sleep.is_quiet {
            self.node.ping();
        }
    }

    /// Gives raft a tick, unless the beats between the stores make the tick unnecessary.
    pub(crate) fn tick_raft(&mut self) {
        self.review_words();
        // Entries that are younger than a tick are probably still on their way.
        let last = self.last_index();
        let overdue = std::mem::replace(&mut self.sleep.ticked_at, last).min(last);
        self.sleep.is_quiet = self.leader().is_some_and(|leader| !self.needs_heartbeats(leader, overdue));
        if self.sleep.is_quiet {
            self.trust_words();
        }
        if self.sleep.is_quiet || self.fortification.is_some() {
            // Otherwise a leader's next check for a quorum could come before the first answers.
            self.node.raft.election_elapsed = 0;
        } else if !self.is_replaying() && self.may_campaign() {
            if self.may_have_forgotten_word() && self.leader().is_none() {
                // Every timeout is longer than this, so the voters keep the order of their campaigns.
                let raft = &mut self.node.raft;
                raft.election_elapsed = raft.election_elapsed.min(self.config.election_ticks as usize - 1);
            }
            self.hold_back_campaign();
            self.node.tick();
        }
    }

    /// Lets each member's word stand for an answer to a heartbeat.
    fn trust_words(&mut self) {
        let Some(leader) = self.role.leader_mut() else { return };
        for member in self.descriptor.peers.iter().filter(|member| member.id != self.peer.id) {
            let is_there = leader.lease.support_of(member.id).is_some();
            if is_there {
                leader.heard.insert(member.id, 0);
            }
            if let Some(progress) = self.node.raft.mut_prs().get_mut(member.id.0) {
                progress.recent_active = is_there;
            }
        }
    }

    /// Whether a leader needs heartbeats, if all members should have its log up to `due`.
    fn needs_heartbeats(&self, leader: &Leader, due: LogIndex) -> bool {
        let log = &self.node.raft.raft_log;
        let is_level = |member: &Peer| {
            let Some(progress) = self.node.raft.prs().get(member.id.0) else { return false };
            // While writes come, each append tells the last commit.
            let knows_commit = progress.committed_index >= log.applied || !self.is_idle();
            progress.matched >= due.0 && knows_commit || planted!("sleeps-with-member-behind")
        };
        let needs_none = |member: &Peer| match leader.lease.support_of(member.id) {
            Some(_) => is_level(member),
            None => member.id == self.peer.id || self.silence_of(member.store_id).is_some(),
        };
        !self.config.sleep
            || log.committed < due.0
            || leader.reads.count() > 0
            || leader.is_changing()
            || leader.lease.is_forfeited
            || self.transfer.is_some()
            || self.freeze.is_some()
            || self.descriptor.is_joint()
            || self.should_make_way()
            // The news of a member's free space may have got lost.
            || self.is_room_short() && self.sleep.in_use_for > 0
            || !self.has_words()
            || !self.descriptor.peers.iter().all(needs_none)
    }

    /// Whether the log has had no new entry for an election timeout.
    pub(crate) fn is_idle(&self) -> bool {
        self.sleep.idle_ticks >= self.config.election_ticks
    }

    /// Whether the peer is a member that has its state.
    pub(crate) fn is_sound_member(&self) -> bool {
        self.descriptor.peer(self.peer.id).is_some() && !self.is_fenced()
    }

    /// Whether a peer that does not lead needs a message from its leader, or needs to answer one.
    fn misses_leader(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let lacks_commit = log.committed < log.last_index() && self.sleep.idle_ticks / 2 >= self.config.election_ticks;
        !self.follows_fortified_leader()
            // The store wakes and patrols a follower only for a leader that is among the known members.
            || self.known_leader().is_none()
            || self.is_contested
            || lacks_commit
            || self.sleep.told_full_disk != (self.room != DiskUsage::Ample)
    }

    /// Whether the peer does more than replicate and apply writes.
    fn has_task(&self) -> bool {
        self.confirmed.count() + self.follower_reads.count() > 0
            || self.transfer.is_some()
            || self.pending_transfer.is_some()
            || self.freeze.is_some()
            || self.ending.is_some()
            || !self.applies.has_room()
            || self.restraint.is_silent()
            || self.is_replaying()
            || !self.is_sound_member()
    }

    /// The ticks that the peer needs if its store has time for them.
    fn needed_pace(&self) -> Pace {
        let is_applied = self.node.raft.raft_log.applied == self.last_index().0;
        let leader_waits =
            |leader| !is_applied || self.needs_heartbeats(leader, self.last_index()) || self.has_idle_log();
        if !self.config.sleep
            || self.waiting.count() > 0
            || self.has_task()
            || self.leader().map_or_else(|| self.misses_leader(), leader_waits)
        {
            Pace::Awake
        } else if self.is_idle() && is_applied {
            Pace::Asleep
        } else {
            Pace::Idle
        }
    }

    /// Counts the time in which the peer has dozed. A peer that is awake by now counts its ticks instead.
    pub(crate) fn on_slow_tick(&mut self, effects: &mut Vec<Effect>) {
        if !std::mem::take(&mut self.sleep.has_written) && self.sleep.pace == Pace::Idle {
            self.pass_ticks(self.config.election_ticks, effects);
            if self.sleep.pace == Pace::Awake {
                // The members lack the last commit. With their answers a leader can sleep at its next tick.
                self.greet();
            }
        }
    }

    /// Counts time, and chooses the peer's pace anew. The pace gets slower only here. So a tick calls this function last, after
    /// its other work has seen the peer's final state.
    pub(crate) fn pass_ticks(&mut self, ticks: u32, effects: &mut Vec<Effect>) {
        let (was_idle, sleep) = (self.is_idle(), &mut self.sleep);
        sleep.idle_ticks = sleep.idle_ticks.saturating_add(ticks);
        sleep.in_use_for = sleep.in_use_for.saturating_sub(ticks);
        sleep.courted_for = sleep.courted_for.saturating_sub(ticks);
        if self.misses_leader() {
            self.doubt(true, effects);
        } else if self.is_sound_member() {
            self.note_leader();
        }
        self.sleep.pace = match self.needed_pace() {
            Pace::Awake if self.sleep.in_use_for == 0 && self.waits_in_vain() => Pace::Spare,
            pace => pace,
        };
        if self.sleep.pace <= Pace::Idle {
            self.sleep.is_quiet = self.leader().is_some();
            self.trust_words();
            self.measure_lag(self.last_index());
        }
        if self.sleep.pace == Pace::Asleep || self.is_idle() && !was_idle {
            self.free_memory();
        }
    }

    /// Frees the memory that a burst of work has left.
    fn free_memory(&mut self) {
        if self.sleep.pace == Pace::Asleep {
            // A sleeping peer has no request in these queues.
            (self.waiting, self.confirmed, self.follower_reads) = Default::default();
        }
        self.persists.shrink();
        self.applies.shrink();
        self.node.raft.raft_log.unstable.entries.shrink_to_fit();
        self.node.raft.maybe_free_inflight_buffers();
        // A follower may still wait for the commit of its last entries, and would have to read them from the disk.
        let handed_out = self.handed_out();
        self.node.mut_store().evict(0, handed_out);
    }

    /// Wakes the peer if the inputs of a round have given it a reason.
    pub(crate) fn wake_if_needed(&mut self) {
        match self.sleep.pace {
            Pace::Asleep | Pace::Idle => self.sleep.pace = self.sleep.pace.max(self.needed_pace()),
            Pace::Spare if self.sleep.in_use_for > 0 || self.standing.leader.is_some() => self.wake(),
            Pace::Spare | Pace::Awake => {}
        }
    }
}
