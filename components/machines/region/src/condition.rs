//! How a region does, as its peer sees the region: for metrics, and for the people who operate the store.

use types::{LogIndex, PeerRole};

use crate::effect::Role;
use crate::machine::Region;
use crate::sleep::Pace;

/// Election timeouts without a leader's word after which a region counts as leaderless. An ordinary election takes one to three.
const LEADERLESS_TIMEOUTS: u32 = 10;

/// How a region does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// Whether the region has had no leader for ten election timeouts: most of its voters do not reach each other.
    pub is_leaderless: bool,
    /// On a leader: members that lack entries which the leader had one election timeout ago.
    pub lagging_members: u32,
    /// The entries that these members lack, added up.
    pub missing_entries: u64,
}

/// What a peer waits for at this moment. Waiting is normal: the store, which has a clock, notices waits that last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// Whether the peer leads.
    pub leads: bool,
    /// Whether the region is frozen for a merge.
    pub is_frozen: bool,
    /// Whether the peer has applied no entry of its present term.
    pub is_new_in_term: bool,
    /// The applied index, while a leader or a voter has writes that are not applied, or lacks its state.
    pub applied_so_far: Option<LogIndex>,
    /// On a leader: whether a voter is among the [lagging members](Condition::lagging_members).
    pub has_lagging_voter: bool,
}

/// What a leader knows of its members' lag, as of the last look.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    ticks: u32,
    last_index: LogIndex,
    members: u32,
    entries: u64,
    has_voter: bool,
}

impl Region {
    /// How the region does.
    pub fn condition(&self) -> Condition {
        let lag = self.leader().map(|leader| &leader.lag);
        Condition {
            is_leaderless: self.is_leaderless(),
            lagging_members: lag.map_or(0, |lag| lag.members),
            missing_entries: lag.map_or(0, |lag| lag.entries),
        }
    }

    /// What the peer waits for.
    pub fn waits(&self) -> Waits {
        let (state, leader) = (self.node.store().apply_state(), self.leader());
        let has_writes = state.applied < self.last_index() || leader.is_some_and(|leader| leader.gathered.count() > 0);
        let votes = self.descriptor.peer(self.peer.id).is_some_and(|peer| peer.role != PeerRole::Learner);
        // A dozing follower puts apply off on purpose (Q6).
        let is_waiting =
            leader.is_some() && has_writes || votes && (self.is_fenced() || has_writes && self.pace() > Pace::Idle);
        Waits {
            leads: leader.is_some(),
            is_frozen: self.freeze.is_some(),
            is_new_in_term: state.applied_term < self.standing.term,
            applied_so_far: is_waiting.then_some(state.applied),
            has_lagging_voter: leader.is_some_and(|leader| leader.lag.has_voter),
        }
    }

    pub(crate) fn is_leaderless(&self) -> bool {
        let patience = self.config.election_ticks.saturating_mul(LEADERLESS_TIMEOUTS);
        // A peer with spare ticks counts slowly, but its store does not.
        let is_cut_off = || self.standing.leader.is_none() && self.lacks_stores(patience);
        let is_member = self.is_initialized() && !self.is_removed();
        is_member && self.standing.role != Role::Leader && (self.leaderless_ticks >= patience || is_cut_off())
    }

    /// One tick passed. Once in an election timeout, a leader compares its members' logs with its own log as of the look before:
    /// entries that are on their way at this moment are no lag.
    pub(crate) fn tick_lag(&mut self) {
        let Some(lag) = self.role.leader_mut().map(|leader| &mut leader.lag) else { return };
        lag.ticks += 1;
        if lag.ticks >= self.config.election_ticks {
            let before = lag.last_index;
            self.measure_lag(before);
        }
    }

    /// Counts the members that lack entries up to an index.
    pub(crate) fn measure_lag(&mut self, before: LogIndex) {
        let mut lag = Lag { last_index: self.last_index(), ..Lag::default() };
        for member in self.descriptor.peers.iter().filter(|member| member.id != self.peer.id) {
            let missing = before.get().saturating_sub(self.matched(member.id).get());
            lag.members += u32::from(missing > 0);
            lag.entries += missing;
            lag.has_voter |= missing > 0 && member.role != PeerRole::Learner;
        }
        if let Some(leader) = self.leader_mut() {
            leader.lag = lag;
        }
    }
}
