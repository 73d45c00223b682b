//! What a tick does, when a peer needs ticks, and when a leader needs heartbeats (Q1, Q2).

use std::sync::Arc;

use types::{LogIndex, Peer};

use super::{Leader, Region};
use crate::contract::{Effect, Pace, RegionError, Role};

impl Region {
    /// Which ticks the peer wants, as of the end of the last round. Further ticks do no harm.
    pub fn pace(&self) -> Pace {
        self.sleep.pace()
    }

    /// Whether a [`Completion::Applied`](crate::Completion::Applied) without changes may wait for the peer's next
    /// input. This saves a round for each write (Q6). True only if a tick will come, and only the peer's sleep depends
    /// on the applied index.
    pub fn can_defer_applied(&self) -> bool {
        let is_settled = |leader: &Leader| leader.lease.has_read_lease() && !leader.is_changing();
        matches!(self.sleep.pace(), Pace::Idle | Pace::Awake)
            && !self.sleep.is_idle(&self.core)
            && !self.has_task()
            && self.leader.as_deref().map_or_else(|| self.lease.follows_fortified_leader(&self.core), is_settled)
    }

    pub(super) fn on_tick(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        self.count_missed_ticks();
        self.election.tick_restraint();
        self.tick_raft();
        // Before the parts: raft may have campaigned, or stepped down for want of a quorum.
        self.after_raft(effects)?;
        self.requests.tick_follower_reads(&self.core, &self.lease, effects);
        if self.leader.is_none() {
            self.requests.tick_writes(&self.core, effects);
        }
        self.election.tick_transfers(&self.core, effects);
        self.tick_pre_transfer(effects);
        self.tick_merge(effects)?;
        // After `tick_merge`: a merge that has waited for the handover gets all its ticks.
        self.tick_handover(effects)?;
        // Before `settle_held`, which asks for the neighbour's end once in a tick.
        self.log.tick();
        self.settle_held(effects)?;
        self.recovery.tick(&mut self.core);
        self.tick_members(effects)?;
        self.tick_removal(effects)?;
        self.tick_log(effects)?;
        self.tick_disks(effects)?;
        self.tick_unbooked(effects);
        self.tick_damage(effects);
        // After the steps that may begin another transfer, which makes a new term unnecessary (P7).
        self.renew_term();
        self.after_raft(effects)?;
        // Last: the pace follows from the peer's final state (Q1).
        self.pass_ticks(1, effects);
        Ok(())
    }

    fn tick_log(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        leader.health.tick_lag(&self.core);
        leader.laggards.tick(&self.core);
        // Before the compaction, which keeps the log for every snapshot and for every member that catches up.
        leader.log.cancel_useless_snapshots(&mut self.core, effects);
        leader.log.tick_catching_up(&self.core, &self.log, &leader.health);
        if self.range.is_frozen() {
            return Ok(());
        }
        let is_idle = self.sleep.is_idle(&self.core);
        leader.log.compact(&mut self.core, &mut self.log, &leader.health, is_idle)
    }

    /// Counts an election timeout without entries. A peer that is awake by now counts its ticks instead.
    pub(super) fn on_slow_tick(&mut self, effects: &mut Vec<Effect>) {
        if self.sleep.take_slow_tick() {
            self.pass_ticks(self.core.config().election_ticks, effects);
            if self.sleep.pace() == Pace::Awake {
                // The members lack the last commit. With their answers a leader can sleep at its next tick.
                self.sleep.send_heartbeat(&mut self.core);
            }
        }
    }

    /// Counts the ticks that the store has had before this machine's first one (Q5).
    pub(super) fn count_missed_ticks(&mut self) {
        let Some(missed) = self.sleep.take_missed_ticks(&self.core) else { return };
        (0..missed).for_each(|_| self.election.tick_restraint());
        if self.core.role() == Role::Follower && self.core.leader_id().is_none() {
            self.core.raft_mut().election_elapsed = missed as usize;
        }
    }

    /// Gives raft a tick, unless the liveness heartbeats between the stores make the tick unnecessary.
    fn tick_raft(&mut self) {
        // Before the decision: a support may have begun or ended since the last tick (Q3).
        if let Some(leader) = &mut self.leader {
            leader.lease.find_supports(&mut self.core);
        }
        let due = self.sleep.begin_tick(&self.core);
        let is_quiet = self.leader.as_ref().is_some_and(|leader| !self.needs_heartbeats(leader, due));
        self.sleep.set_quiet(is_quiet);
        if is_quiet {
            self.trust_fortifications();
        }
        if is_quiet || self.lease.fortification().is_some() {
            // A follower must not campaign (P5). A leader's next check for a quorum must not come before the first
            // answers.
            self.core.raft_mut().election_elapsed = 0;
        } else if !self.election.is_replaying(&self.core) && self.may_campaign() {
            if self.lease.may_have_forgotten(&self.core) && self.leader.is_none() {
                // Every timeout is longer than this, so the voters keep the order of their campaigns (P6).
                let latest = self.core.config().election_ticks as usize - 1;
                let raft = self.core.raft_mut();
                raft.election_elapsed = raft.election_elapsed.min(latest);
            }
            if self.log.has_backlog(&self.core) {
                self.election.hold_back_campaign(&mut self.core);
            }
            self.election.tick_raft(&mut self.core, self.log.has_barrier());
        }
    }

    /// Lets each member's fortification stand for an answer to a heartbeat.
    fn trust_fortifications(&mut self) {
        let Some(leader) = &mut self.leader else { return };
        let descriptor = Arc::clone(self.core.descriptor());
        let own = self.core.peer().id;
        for member in descriptor.peers.iter().filter(|member| member.id != own) {
            let is_present = leader.lease.is_fortified_by(member.id);
            if is_present {
                leader.health.note_answer(member.id);
            }
            if let Some(progress) = self.core.progress_mut(member.id) {
                progress.recent_active = is_present;
            }
        }
    }

    /// Whether a leader needs heartbeats, if all members should have its log up to `due` (Q2).
    fn needs_heartbeats(&self, leader: &Leader, due: LogIndex) -> bool {
        let core = &self.core;
        let is_up_to_date = |member: &Peer| {
            let Some(progress) = core.progress(member.id) else { return false };
            // While writes come, each append tells the last commit.
            let knows_commit = progress.committed_index >= core.raft().raft_log.applied || !self.sleep.is_idle(core);
            progress.matched >= due.0 && knows_commit
        };
        let needs_none = |member: &Peer| {
            if leader.lease.is_fortified_by(member.id) {
                is_up_to_date(member)
            } else {
                member.id == core.peer().id || core.silence_of(member.store_id).is_some()
            }
        };
        !self.may_sleep()
            || core.committed() < due
            || leader.requests.has_reads()
            || !leader.requests.unbooked.is_empty()
            || leader.is_changing()
            || leader.lease.is_forfeited()
            || leader.pre_transfer.is_some()
            || self.election.is_transferring()
            || self.range.is_frozen()
            || core.descriptor().is_joint()
            || leader.health.should_make_way(core)
            // Only its answer shows that a member is whole again (H1).
            || core.is_damaged()
            // The news of a member's free space may have got lost.
            || leader.health.is_any_disk_full(core) && self.sleep.is_in_use()
            || !leader.lease.is_fortified(core)
            || !core.descriptor().peers.iter().all(needs_none)
    }

    /// The system region never sleeps, because every client may need it at once (C1).
    fn may_sleep(&self) -> bool {
        self.core.config().sleep && !self.core.descriptor().is_system()
    }

    /// Whether the peer is a member that has its state.
    pub(super) fn is_sound_member(&self) -> bool {
        self.core.has_own_peer() && !self.election.is_fenced()
    }

    /// Whether a peer that does not lead needs a message from its leader, or needs to answer one.
    fn misses_leader(&self) -> bool {
        !self.lease.follows_fortified_leader(&self.core)
            // The store wakes a follower, and asks for it, only if its leader is among the known members.
            || self.core.known_leader().is_none()
            || self.members.is_contested()
            || self.sleep.needs_heartbeat(&self.core)
    }

    /// Whether the peer does more than replicate and apply writes.
    fn has_task(&self) -> bool {
        self.requests.has_reads()
            || self.election.is_busy(&self.core)
            || self.range.is_frozen()
            || self.members.end_reason().is_some()
            || !self.log.can_apply()
            || !self.is_sound_member()
    }

    /// The ticks that the peer needs if its store has time for them (Q1).
    fn needed_pace(&self) -> Pace {
        let core = &self.core;
        let is_applied = core.raft().raft_log.applied == core.last_index().0;
        let is_idle = self.sleep.is_idle(core);
        let leader_waits = |leader: &Leader| {
            !is_applied
                || self.needs_heartbeats(leader, core.last_index())
                || is_idle && leader.log.has_idle_log(core, &self.log, &leader.health)
        };
        if !self.may_sleep()
            || self.requests.has_writes()
            || self.has_task()
            || self.leader.as_deref().map_or_else(|| self.misses_leader(), leader_waits)
        {
            Pace::Awake
        } else if is_idle && is_applied {
            Pace::Asleep
        } else {
            Pace::Idle
        }
    }

    /// Whether the peer has no leader, and no election is likely to succeed.
    fn waits_in_vain(&self) -> bool {
        self.core.leader_id().is_none() && self.core.lacks_stores(0)
            || !self.sleep.has_seen_candidate() && self.members.is_leaderless(&self.core)
    }

    /// Counts time, and chooses the peer's pace anew. The pace gets slower only here.
    fn pass_ticks(&mut self, ticks: u32, effects: &mut Vec<Effect>) {
        let was_idle = self.sleep.is_idle(&self.core);
        self.sleep.pass(ticks);
        self.age_handover(ticks);
        if self.misses_leader() {
            self.lease.ask_leader_store(&self.core, true, effects);
        } else if self.is_sound_member() {
            // The fortification stands for the leader's heartbeats.
            self.members.note_leader();
        }
        let pace = match self.needed_pace() {
            Pace::Awake if !self.sleep.is_in_use() && !self.core.descriptor().is_system() && self.waits_in_vain() => {
                Pace::Spare
            }
            pace => pace,
        };
        self.sleep.settle(&self.core, pace, self.leader.is_some());
        if pace <= Pace::Idle {
            // No further tick will update what the leader reports about its members.
            self.trust_fortifications();
            if let Some(leader) = &mut self.leader {
                leader.health.measure_lag(&self.core, self.core.last_index());
            }
        }
        if pace == Pace::Asleep {
            self.requests.free_memory();
        }
        if pace == Pace::Asleep || self.sleep.is_idle(&self.core) && !was_idle {
            self.log.free_memory(&mut self.core);
        }
    }

    /// Wakes the peer if the inputs of a round have given it a reason.
    pub(super) fn wake_if_needed(&mut self) {
        let pace = match self.sleep.pace() {
            pace @ (Pace::Asleep | Pace::Idle) => pace.max(self.needed_pace()),
            Pace::Spare if self.sleep.is_in_use() || self.core.leader_id().is_some() => Pace::Awake,
            Pace::Spare | Pace::Awake => return,
        };
        self.sleep.speed_up(pace);
    }
}
