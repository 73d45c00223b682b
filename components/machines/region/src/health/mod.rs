//! What a leader knows about its members beyond raft's progress: which members answer, lag, have a full disk, or are
//! damaged.
//!
//! All of it comes from one leadership. So a new leader counts no member as healthy before that member has answered.

mod bookings;
mod damage;
mod disks;
mod entry_space;

use std::collections::{BTreeMap, BTreeSet};

use types::{LogIndex, Peer, PeerId, PeerRole};

pub(crate) use self::bookings::Booking;
use self::disks::FullDisk;
pub(crate) use self::disks::grows;
pub(crate) use self::entry_space::EntrySpace;
use crate::core::Core;

/// How far the members were behind at the last measurement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lag {
    /// The members that lack entries.
    pub(crate) members: u32,
    /// The entries that they lack, added up.
    pub(crate) entries: u64,
    /// Whether a voter is among them.
    pub(crate) has_voter: bool,
    /// The index that all members should have had.
    due: LogIndex,
}

/// The health of a leader's members.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// Ticks since each member's last answer.
    silent_ticks: BTreeMap<PeerId, u32>,
    lag: Lag,
    /// Ticks since the lag was measured, and the end of the leader's log at that moment.
    lag_ticks: u32,
    lag_index: LogIndex,
    full_disks: BTreeMap<PeerId, FullDisk>,
    damaged: BTreeSet<PeerId>,
    /// Ticks until the next snapshot may be built, after a build has failed.
    failed_build_pause: u32,
}

impl Health {
    /// A member answered.
    pub(crate) fn note_answer(&mut self, member: PeerId) {
        self.silent_ticks.insert(member, 0);
    }

    /// A member's state is missing, so the member helps no quorum (D10).
    pub(crate) fn note_fenced(&mut self, member: PeerId) {
        self.silent_ticks.remove(&member);
    }

    /// One tick passed.
    pub(crate) fn tick_silence(&mut self) {
        self.silent_ticks.values_mut().for_each(|ticks| *ticks = ticks.saturating_add(1));
    }

    /// Ticks since a member's last answer; `None` if it has not answered yet.
    pub(crate) fn silent_ticks(&self, member: PeerId) -> Option<u32> {
        self.silent_ticks.get(&member).copied()
    }

    /// Whether a member has answered within two election timeouts.
    pub(crate) fn is_healthy(&self, core: &Core, member: PeerId) -> bool {
        self.has_answered_within(core, member, core.election_timeouts(2))
    }

    /// Whether a member has answered within so many ticks.
    pub(crate) fn has_answered_within(&self, core: &Core, member: PeerId, ticks: u32) -> bool {
        let has_answered = self.silent_ticks(member).is_some_and(|silent| silent <= ticks);
        // A sleeping leader counts no ticks, but its store does.
        let is_away = || core.descriptor().peer(member).is_some_and(|peer| core.silence_of(peer.store_id).is_some());
        member == core.peer().id || has_answered && !is_away()
    }

    /// The member that should lead next, among those that fit: healthy, and the least behind.
    pub(crate) fn best_successor(&self, core: &Core, fit: impl Fn(&Peer) -> bool) -> Option<PeerId> {
        let others = core.descriptor().peers.iter().filter(|peer| peer.id != core.peer().id);
        let candidates = others.filter(|peer| fit(peer) && self.is_healthy(core, peer.id) && core.may_succeed(peer.id));
        // The smaller id among equals.
        candidates.max_by_key(|peer| (core.matched(peer.id), std::cmp::Reverse(peer.id))).map(|peer| peer.id)
    }

    pub(crate) fn lag(&self) -> Lag {
        self.lag
    }

    /// Whether a member still lacks entries that it lacked at the last measurement.
    fn lags(&self, core: &Core, member: PeerId) -> bool {
        core.matched(member) < self.lag.due
    }

    /// One tick passed. Once in an election timeout, a leader compares its members' logs with its own log as of the
    /// measurement before. So entries that are on their way at this moment are no lag.
    pub(crate) fn tick_lag(&mut self, core: &Core) {
        self.lag_ticks += 1;
        if self.lag_ticks >= core.config().election_ticks {
            self.measure_lag(core, self.lag_index);
        }
    }

    /// Counts the members that lack entries up to an index.
    pub(crate) fn measure_lag(&mut self, core: &Core, due: LogIndex) {
        (self.lag, self.lag_ticks, self.lag_index) = (Lag { due, ..Lag::default() }, 0, core.last_index());
        assert!(due <= self.lag_index, "a leader's log shrank from {due} to {}", self.lag_index);
        for member in core.descriptor().peers.iter().filter(|member| member.id != core.peer().id) {
            let missing = due.get().saturating_sub(core.matched(member.id).get());
            self.lag.members += u32::from(missing > 0);
            self.lag.entries += missing;
            self.lag.has_voter |= missing > 0 && member.role != PeerRole::Learner;
        }
    }
}
