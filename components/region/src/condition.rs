//! How a region does, as its peer sees the region: for metrics, and for the people who operate the store.

use types::LogIndex;

use crate::effect::Role;
use crate::machine::Region;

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

/// What a leader knows of its members' lag, as of the last look.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    ticks: u32,
    last_index: LogIndex,
    members: u32,
    entries: u64,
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

    pub(crate) fn is_leaderless(&self) -> bool {
        let patience = self.config.election_ticks.saturating_mul(LEADERLESS_TIMEOUTS);
        // A peer with spare ticks counts slowly, but its store does not.
        let is_cut_off = || self.standing.leader.is_none() && self.lacks_stores(patience);
        let is_member = self.is_initialised() && !self.is_removed();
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
        }
        if let Some(leader) = self.leader_mut() {
            leader.lag = lag;
        }
    }
}
