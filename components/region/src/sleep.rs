//! When a peer needs ticks, and when a leader needs heartbeats (Q1, Q2).
//!
//! Beats between stores tell a follower that its leader lives, and a leader that its members live. So heartbeats are
//! needed only to bring a member up to date, and ticks only while something waits. Members do not agree on sleep: each peer
//! decides for itself, and a sleeping peer takes every input as usual.

use engine::Room;
use types::{Peer, PlantedBug};

use crate::effect::Effect;
use crate::machine::Region;
use crate::permit::is_quorum;
use crate::role::Leader;

/// Election timeouts for which a region without a leader counts as in use after a request.
const IN_USE_TIMEOUTS: u32 = 10;

/// Which ticks a peer wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pace {
    /// No ticks. The driver must send one when the presence of a member's store, or the room on the disk, changes (Q3).
    Asleep,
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
    /// Ticks for which the region still counts as in use.
    in_use_for: u32,
    /// Ticks for which another peer's campaign still keeps this peer awake.
    courted_for: u32,
    /// Whether the leader has skipped raft's last tick, and so sends no heartbeats.
    is_quiet: bool,
    /// Whether the peer's last message said that the disk is full.
    pub(crate) told_full_disk: bool,
}

impl Region {
    /// Which ticks the peer wants, as of the end of the last round. Further ticks do no harm.
    pub fn pace(&self) -> Pace {
        self.sleep.pace
    }

    /// A client needs the region's leader.
    pub(crate) fn note_demand(&mut self, effects: &mut Vec<Effect>) {
        self.sleep.in_use_for = self.config.election_ticks.saturating_mul(IN_USE_TIMEOUTS);
        self.doubt(false, effects);
    }

    /// Another peer campaigns, perhaps for a client. This peer may be the only one that can win, so it needs ticks too.
    pub(crate) fn note_candidate(&mut self) {
        if self.standing.leader.is_none() {
            self.sleep.courted_for = self.config.election_ticks.saturating_mul(2);
            self.wake();
        }
    }

    /// Makes the peer want the next tick.
    pub(crate) fn wake(&mut self) {
        self.sleep.pace = Pace::Awake;
    }

    /// Whether the members are no quorum without those whose stores have been silent for so many ticks.
    pub(crate) fn lacks_stores(&self, ticks: u32) -> bool {
        let is_there = |_, peer: &Peer| self.silence_of(peer.store_id).is_none_or(|silent| silent < ticks);
        self.is_initialised() && !is_quorum(&self.descriptor.peers, is_there)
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
        self.sleep.is_quiet = self.leader().is_some_and(|leader| !self.needs_heartbeats(leader));
        if self.sleep.is_quiet {
            self.trust_words();
        }
        if self.sleep.is_quiet || self.bond.is_some() {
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

    fn needs_heartbeats(&self, leader: &Leader) -> bool {
        let log = &self.node.raft.raft_log;
        let is_level = |member: &Peer| {
            let Some(progress) = self.node.raft.prs().get(member.id.0) else { return false };
            // While writes come, each append tells the last commit.
            let knows_commit = progress.committed_index >= log.applied || !self.is_idle();
            progress.matched == log.last_index() && knows_commit
                || self.config.planted.has(PlantedBug::SleepsWithMemberBehind)
        };
        let needs_none = |member: &Peer| match leader.lease.support_of(member.id) {
            Some(_) => is_level(member),
            None => member.id == self.peer.id || self.silence_of(member.store_id).is_some(),
        };
        !self.config.sleep
            || log.committed < log.last_index()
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
    fn is_idle(&self) -> bool {
        self.idle_ticks >= self.config.election_ticks
    }

    /// Whether the peer is a member that has its state.
    pub(crate) fn is_sound_member(&self) -> bool {
        self.descriptor.peer(self.peer.id).is_some() && !self.is_fenced()
    }

    /// Whether a peer that does not lead needs a message from its leader, or needs to answer one.
    fn misses_leader(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let lacks_commit = log.committed < log.last_index() && self.idle_ticks / 2 >= self.config.election_ticks;
        !self.follows_bond()
// The store wakes and patrols a follower only for a leader that is among the known members.
|| self.known_leader().is_none() || self.is_contested
            || lacks_commit
            || self.sleep.told_full_disk != (self.room != Room::Ample)
    }

    fn needs_ticks(&self) -> bool {
        let log = &self.node.raft.raft_log;
        !self.is_idle()
            || !self.config.sleep
            || log.applied < log.last_index()
            || self.waiting.count() + self.confirmed.count() + self.follower_reads.count() > 0
            || self.transfer.is_some()
            || self.summons.is_some()
            || self.freeze.is_some()
            || self.ending.is_some()
            || self.restraint.is_silent()
            || !self.is_sound_member()
            || self.leader().map_or_else(|| self.misses_leader(), |leader| self.needs_heartbeats(leader))
    }

    /// The last part of a tick. A peer falls asleep only here, so all other work of a tick has seen its final state.
    pub(crate) fn tick_sleep(&mut self, effects: &mut Vec<Effect>) {
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        self.sleep.in_use_for = self.sleep.in_use_for.saturating_sub(1);
        self.sleep.courted_for = self.sleep.courted_for.saturating_sub(1);
        if self.idle_ticks == self.config.election_ticks {
            self.node.raft.maybe_free_inflight_buffers();
            self.trim_cache(0);
        }
        if self.misses_leader() {
            self.doubt(true, effects);
        } else if self.is_sound_member() {
            self.note_leader();
        }
        if !self.needs_ticks() {
            self.fall_asleep();
        } else if self.sleep.in_use_for == 0 && self.waits_in_vain() {
            self.sleep.pace = Pace::Spare;
        } else {
            self.sleep.pace = Pace::Awake;
        }
    }

    fn fall_asleep(&mut self) {
        (self.sleep.pace, self.sleep.is_quiet) = (Pace::Asleep, self.leader().is_some());
        self.trust_words();
        self.measure_lag(self.last_index());
        // All of these queues are empty, and may have grown in a burst.
        (self.waiting, self.confirmed, self.follower_reads) = Default::default();
        self.persists.shrink();
        self.applies.shrink();
        self.node.raft.raft_log.unstable.entries.shrink_to_fit();
        self.node.raft.maybe_free_inflight_buffers();
        self.trim_cache(0);
    }

    /// Wakes the peer if the inputs of a round have given it a reason.
    pub(crate) fn wake_if_needed(&mut self) {
        let wakes = match self.sleep.pace {
            Pace::Asleep => self.needs_ticks(),
            Pace::Spare => self.sleep.in_use_for > 0 || self.standing.leader.is_some(),
            Pace::Awake => false,
        };
        if wakes {
            self.wake();
        }
    }
}
