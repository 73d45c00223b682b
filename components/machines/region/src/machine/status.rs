//! What the driver may ask a machine between two steps. No function here changes the machine.

use std::sync::Arc;

use engine::DiskUsage;
use types::{Generation, LogIndex, Peer, PeerRole, ReadyNumber, RegionDescriptor};

use super::Region;
use crate::contract::{Condition, Dropped, MemberStatus, Pace, RegionStatus, Waits};
use crate::health::Lag;

impl Region {
    /// The region as this peer knows it; without members while the peer is uninitialized.
    pub fn descriptor(&self) -> &Arc<RegionDescriptor> {
        self.core.descriptor()
    }

    /// This store's peer.
    pub fn peer(&self) -> Peer {
        self.core.peer()
    }

    /// This `RawNode`'s number.
    pub fn generation(&self) -> Generation {
        self.core.generation()
    }

    /// Whether the peer knows its region's range and members.
    pub fn is_initialized(&self) -> bool {
        self.core.is_initialized()
    }

    /// Whether the peer's state is missing. Such a peer only asks for a snapshot (D10).
    pub fn is_fenced(&self) -> bool {
        self.election.is_fenced()
    }

    /// Whether the machine has ended, with an [`ApplySnapshot`](crate::ApplySnapshot), a [`Destroy`](crate::Destroy) or
    /// a [`Yielded`](crate::Yielded).
    pub fn has_ended(&self) -> bool {
        self.members.has_ended()
    }

    /// The newest entry that was handed to apply, or was applied before the start.
    pub fn handed_out(&self) -> LogIndex {
        self.log.handed_out()
    }

    /// The newest entry that apply has and may not have applied yet. `None` for a removed peer, whose further entries
    /// apply does not execute.
    pub fn unfinished_apply(&self) -> Option<LogIndex> {
        (!self.core.is_removed() && self.core.apply_state().applied < self.handed_out()).then(|| self.handed_out())
    }

    /// The newest [`Persist`](crate::Persist) that is not known to be durable.
    pub fn unfinished_persist(&self) -> Option<ReadyNumber> {
        self.log.unfinished_write()
    }

    /// Whether raft holds entries that are in no [`Persist`](crate::Persist) yet.
    pub fn has_unstable_entries(&self) -> bool {
        !self.core.raft().raft_log.unstable_entries().is_empty()
    }

    /// Messages that were dropped since the start, by reason.
    pub fn dropped_messages(&self) -> &Dropped {
        self.core.dropped()
    }

    /// Bytes of entries in memory.
    pub fn cached_bytes(&self) -> u64 {
        self.core.storage().cached_bytes()
    }

    /// The level of the store's disk usage, as the store told it last.
    pub fn disk_usage(&self) -> DiskUsage {
        self.core.disk_usage()
    }

    /// Whether the store cannot read all of this replica, as the store told it last.
    pub fn is_damaged(&self) -> bool {
        self.core.is_damaged()
    }

    /// The approximate free space for data on the store's disk, as the store told it last.
    pub fn free_disk(&self) -> u64 {
        self.log.free_bytes()
    }

    /// The region's share of the log engine's memory, as the store told it last.
    pub fn log_share(&self) -> u64 {
        self.log.share_bytes()
    }

    /// The region's status.
    pub fn status(&self) -> RegionStatus {
        let core = &self.core;
        let members: &[Peer] = if core.leads() { &core.descriptor().peers } else { &[] };
        RegionStatus {
            descriptor: (**core.descriptor()).clone(),
            peer: core.peer(),
            role: core.role(),
            term: core.term(),
            leader: core.known_leader(),
            committed: core.committed(),
            apply_state: core.apply_state(),
            last_index: core.last_index(),
            fenced: self.is_fenced(),
            quarantined: self.consistency.is_quarantined(),
            makes_way: self.leader.as_ref().is_some_and(|leader| leader.health.whole_successor(core).is_some()),
            freeze: self.range.freeze(),
            log_bytes: self.log.bytes(),
            members: members.iter().map(|member| self.member_status(*member)).collect(),
        }
    }

    fn member_status(&self, peer: Peer) -> MemberStatus {
        let core = &self.core;
        let health = self.leader.as_ref().map(|leader| &leader.health);
        // Not raft's `recent_active`: each check for a quorum clears it for all members.
        let answered =
            health.is_some_and(|health| health.has_answered_within(core, peer.id, core.election_timeouts(1)));
        // A sleeping leader counts no ticks, but its store does.
        let silent_ticks = health.and_then(|health| health.silent_ticks(peer.id)).max(core.silence_of(peer.store_id));
        let itself = peer.id == core.peer().id;
        MemberStatus {
            peer,
            matched: core.matched(peer.id),
            active: answered || itself,
            silent_ticks: if itself { Some(0) } else { silent_ticks },
        }
    }

    /// The region's condition, for metrics.
    pub fn condition(&self) -> Condition {
        let Lag { members, entries, .. } = self.lag();
        Condition {
            is_leaderless: self.members.is_leaderless(&self.core),
            lagging_members: members,
            missing_entries: entries,
        }
    }

    /// What the peer waits for.
    pub fn waits(&self) -> Waits {
        let core = &self.core;
        let leads = self.leader.is_some();
        let state = core.apply_state();
        let has_writes = state.applied < core.last_index()
            || self.leader.as_ref().is_some_and(|leader| leader.requests.has_writes());
        let votes = core.has_own_peer() && core.peer().role != PeerRole::Learner;
        // An idle follower defers apply on purpose (Q6).
        let is_waiting = leads && has_writes || votes && (self.is_fenced() || has_writes && self.pace() > Pace::Idle);
        Waits {
            leads,
            is_frozen: self.range.is_frozen(),
            is_diverged: self.recovery.is_diverged(),
            is_new_in_term: state.applied_term < core.term(),
            applied_so_far: is_waiting.then_some(state.applied),
            has_lagging_voter: self.lag().has_voter,
        }
    }

    fn lag(&self) -> Lag {
        self.leader.as_ref().map(|leader| leader.health.lag()).unwrap_or_default()
    }
}
