//! The writes that wait at a leader for room on the members' disks (D18).
//!
//! They keep their order. So small writes cannot keep a large one out, and no write overtakes an earlier one.

use std::collections::VecDeque;

use lease::Turn;
use types::Instant;

use crate::contract::Proposal;

/// A write that waits.
#[derive(Debug)]
pub(crate) struct UnbookedWrite {
    pub(crate) proposal: Box<Proposal>,
    bytes: u64,
    /// The queue's count of ticks when the write came.
    since: u32,
}

/// The waiting writes of one region, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Unbooked {
    writes: VecDeque<UnbookedWrite>,
    bytes: u64,
    ticks: u32,
    /// The region's place among the store's waiting regions. It outlasts a write that has waited in vain.
    turn: Turn,
}

impl Unbooked {
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    pub(super) fn count(&self) -> usize {
        self.writes.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// One tick passed. Returns the region's turn, which ends unless it is [put back](Self::put_back).
    pub(crate) fn tick(&mut self) -> Turn {
        self.ticks = self.ticks.wrapping_add(1);
        std::mem::take(&mut self.turn)
    }

    /// For how many ticks a write has waited.
    pub(crate) fn age_of(&self, write: &UnbookedWrite) -> u32 {
        self.ticks.wrapping_sub(write.since)
    }

    /// Adds a new write.
    pub(crate) fn push(&mut self, proposal: Box<Proposal>, bytes: u64) {
        self.bytes += bytes;
        self.writes.push_back(UnbookedWrite { proposal, bytes, since: self.ticks });
    }

    /// Takes the oldest write out.
    pub(crate) fn pop(&mut self) -> Option<UnbookedWrite> {
        self.writes.pop_front().inspect(|write| self.bytes -= write.bytes)
    }

    /// Takes out the writes whose deadlines lie before a time.
    pub(crate) fn take_late(&mut self, before: Instant) -> VecDeque<UnbookedWrite> {
        let is_late = |write: &UnbookedWrite| write.proposal.deadline.is_some_and(|deadline| deadline < before);
        let (late, waiting): (VecDeque<_>, _) = std::mem::take(&mut self.writes).into_iter().partition(is_late);
        self.writes = waiting;
        self.bytes -= late.iter().map(|write| write.bytes).sum::<u64>();
        late
    }

    /// Lets the write that was taken out last go on waiting.
    pub(crate) fn put_back(&mut self, write: UnbookedWrite, turn: Turn) {
        self.turn = turn;
        self.bytes += write.bytes;
        self.writes.push_front(write);
    }
}
