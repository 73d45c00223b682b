//! The entries that this peer gave to apply and that are not applied yet.

use std::collections::VecDeque;

use engine::Entry;
use types::{LogIndex, prefetch};

use crate::contract::entry_bytes;

/// Entries on their way through apply, bounded in bytes: as much as one hand-out may hold, plus one that is in work.
#[derive(Debug)]
pub(super) struct Applies {
    handed_out: LogIndex,
    outstanding: VecDeque<(LogIndex, u64)>,
    bytes: u64,
    bound: u64,
    stopped: bool,
    /// The next entry, if its time has not come.
    held: Option<LogIndex>,
    /// Whether the store was asked for what the entry waits for.
    has_asked: bool,
}

impl Applies {
    /// Nothing on its way after the applied index.
    pub(super) fn new(applied: LogIndex, bound: u64) -> Self {
        Self {
            handed_out: applied,
            outstanding: VecDeque::new(),
            bytes: 0,
            bound,
            stopped: false,
            held: None,
            has_asked: false,
        }
    }

    /// The newest entry that was handed out, or was applied at the start.
    pub(super) fn handed_out(&self) -> LogIndex {
        self.handed_out
    }

    /// Whether more may be handed out.
    pub(super) fn has_capacity(&self) -> bool {
        !self.stopped && self.held.is_none() && self.bytes < self.bound
    }

    /// Nothing is handed out from this entry on, which comes next, before it is [released](Self::release).
    pub(super) fn hold(&mut self, index: LogIndex) {
        self.held = Some(index);
        self.has_asked = false;
    }

    /// The entry that is held back.
    pub(super) fn held(&self) -> Option<LogIndex> {
        self.held
    }

    /// The store is to be asked for what the entry waits for. False when it was, since the last tick.
    pub(super) fn may_ask(&mut self) -> bool {
        !std::mem::replace(&mut self.has_asked, true)
    }

    pub(super) fn prefetch(&self) {
        prefetch::ends(&self.outstanding);
    }

    /// Frees the unused memory of the queue.
    pub(super) fn shrink(&mut self) {
        self.outstanding.shrink_to_fit();
    }

    /// One tick passed.
    pub(super) fn tick(&mut self) {
        self.has_asked = false;
    }

    /// The entry that is held back may go.
    pub(super) fn release(&mut self, index: LogIndex) {
        assert_eq!(self.held.take(), Some(index), "another entry is released than the held one");
    }

    /// Nothing is handed out any more: the peer was removed.
    pub(super) fn stop(&mut self) {
        self.stopped = true;
    }

    /// Takes note of entries that are handed out now.
    ///
    /// # Panics
    /// When they do not follow the last ones: the raft crate skips missing entries silently.
    pub(super) fn hand_out(&mut self, entries: &[Entry]) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        assert_eq!(LogIndex(first.index), self.handed_out.next(), "entries to apply leave a gap");
        assert!(!self.stopped, "a removed peer hands entries to apply (D9)");
        assert!(self.held.is_none(), "entries go to apply while a merge waits for its source (D13)");
        self.handed_out = LogIndex(last.index);
        let bytes = entries.iter().map(entry_bytes).sum();
        self.bytes += bytes;
        self.outstanding.push_back((self.handed_out, bytes));
    }

    /// Entries up to an index are applied.
    ///
    /// # Panics
    /// When they were never handed out.
    pub(super) fn applied(&mut self, index: LogIndex) {
        assert!(
            index <= self.handed_out,
            "applied {index}, but only entries up to {} were handed out",
            self.handed_out
        );
        while let Some((last, bytes)) = self.outstanding.front() {
            if *last > index {
                break;
            }
            self.bytes -= bytes;
            self.outstanding.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(range: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
        range.map(|index| Entry { index, ..Entry::default() }).collect()
    }

    #[test]
    fn room_returns_as_entries_are_applied() {
        let mut applies = Applies::new(LogIndex(5), 1);
        applies.hand_out(&entries(6..=8));
        assert!(!applies.has_capacity());
        applies.applied(LogIndex(7));
        assert!(!applies.has_capacity());
        applies.applied(LogIndex(8));
        assert!(applies.has_capacity());
    }

    #[test]
    #[should_panic(expected = "gap")]
    fn a_gap_is_refused() {
        Applies::new(LogIndex(5), 1).hand_out(&entries(7..=7));
    }
}
