//! Which readies are not durable yet, and which messages wait for them (D1).

use std::collections::VecDeque;

use engine::{Entry, HardState};
use raft::eraftpb::Message;
use types::{Capacities, LogIndex, PeerId, ReadyNumber, Term, prefetch};

use crate::contract::{entries_bytes, is_snapshot};
use crate::core::must_record_commit;

/// After so many bytes of entries a write records the commit index, however few the entries are (D1).
const UNRECORDED_BYTES: u64 = 256 << 10;

/// What a ready must do before its messages may leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Demand {
    /// It must be written.
    pub(super) write: bool,
    /// Until it is durable nothing leaves, not even a leader's appends.
    pub(super) barrier: bool,
}

/// The messages of one ready. They stay in raft's own list, because a message is large to move.
#[derive(Debug)]
struct Held {
    until: ReadyNumber,
    messages: Vec<Message>,
}

/// The readies on their way to the log engine.
#[derive(Debug)]
pub(super) struct Persists {
    outstanding: VecDeque<ReadyNumber>,
    newest: ReadyNumber,
    barrier: Option<ReadyNumber>,
    held: VecDeque<Held>,
    held_messages: usize,
    term: Term,
    vote: PeerId,
    /// The commit index of the newest write, and the bytes of the entries that have come since it changed.
    commit: LogIndex,
    unrecorded_bytes: u64,
    /// Entries above the commit index for which [`must_record_commit`] holds, ascending.
    to_record: VecDeque<LogIndex>,
    most_outstanding: usize,
    most_held: usize,
}

impl Persists {
    /// Nothing on its way; this is what the log engine holds.
    pub(super) fn new(HardState { term, vote, commit }: HardState, capacities: &Capacities) -> Self {
        Self {
            most_outstanding: capacities.unwritten_readies,
            most_held: capacities.held_messages,
            outstanding: VecDeque::new(),
            newest: ReadyNumber(0),
            barrier: None,
            held: VecDeque::new(),
            held_messages: 0,
            term,
            vote,
            commit,
            unrecorded_bytes: 0,
            to_record: VecDeque::new(),
        }
    }

    /// Takes note of entries that join the log, and replace everything from the first one's index on.
    pub(super) fn note_entries(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        while self.to_record.back().is_some_and(|index| index.0 >= first.index) {
            self.to_record.pop_back();
        }
        self.to_record.extend(entries.iter().filter(|e| must_record_commit(e)).map(|e| LogIndex(e.index)));
        self.unrecorded_bytes += entries_bytes(entries);
    }

    /// Whether this hard state must be durable before any message leaves.
    pub(super) fn needs_barrier(&self, term: Term, vote: PeerId, commit: LogIndex) -> bool {
        (term, vote) != (self.term, self.vote) || self.to_record.front().is_some_and(|index| *index <= commit)
    }

    /// What a ready demands that leaves raft with this hard state. `has_entries` says whether the ready has any; they
    /// must have been [noted](Self::note_entries).
    pub(super) fn demand(&mut self, term: Term, vote: PeerId, commit: LogIndex, has_entries: bool) -> Demand {
        let barrier = self.needs_barrier(term, vote, commit);
        (self.term, self.vote) = (term, vote);
        while self.to_record.front().is_some_and(|index| *index <= commit) {
            self.to_record.pop_front();
        }
        Demand { write: barrier || has_entries, barrier }
    }

    /// The commit index for a write: raft's own if that is at least `least_step` entries ahead, and otherwise the one
    /// of the last write. The log engine then needs no record for the hard state (D1).
    pub(super) fn record_commit(&mut self, commit: LogIndex, least_step: u64) -> LogIndex {
        if commit.0 >= self.commit.0 + least_step || commit > self.commit && self.unrecorded_bytes >= UNRECORDED_BYTES {
            self.commit = commit;
            self.unrecorded_bytes = 0;
        }
        self.commit
    }

    /// Takes a ready in. Returns whether it is complete at once: nothing of it must be written, and nothing before it
    /// is on its way.
    pub(super) fn begin(&mut self, number: ReadyNumber, demand: Demand) -> bool {
        assert!(number > self.newest, "ready {number} came after ready {}", self.newest);
        assert!(demand.write || !demand.barrier, "ready {number} has a barrier that no write would lift");
        self.newest = number;
        if demand.write {
            assert!(self.has_capacity(), "ready {number} is one write too many (D19)");
            self.outstanding.push_back(number);
        }
        if demand.barrier {
            self.barrier = Some(number);
        }
        self.outstanding.is_empty()
    }

    /// Holds messages that may leave before their ready is durable, if a barrier stands; else gives them back.
    pub(super) fn pass_early(&mut self, messages: Vec<Message>) -> Vec<Message> {
        match self.barrier {
            Some(until) => self.hold(until, messages),
            None => messages,
        }
    }

    /// Holds messages until everything taken so far is durable; gives them back if it is.
    pub(super) fn pass_late(&mut self, messages: Vec<Message>) -> Vec<Message> {
        match self.outstanding.back() {
            Some(until) => self.hold(*until, messages),
            None => messages,
        }
    }

    fn hold(&mut self, until: ReadyNumber, mut messages: Vec<Message>) -> Vec<Message> {
        keep_oldest(&mut messages, self.most_held.saturating_sub(self.held_messages));
        if !messages.is_empty() {
            self.held_messages += messages.len();
            self.held.push_back(Held { until, messages });
        }
        Vec::new()
    }

    /// Drops the newest of these messages, as far as they are more than may be held.
    pub(super) fn bound(&self, messages: &mut Vec<Message>) {
        keep_oldest(messages, self.most_held);
    }

    /// Everything up to a ready is durable. Returns the newest ready that is complete now, if any is, and the messages
    /// that may leave.
    pub(super) fn complete(&mut self, durable: ReadyNumber) -> (Option<ReadyNumber>, Vec<Message>) {
        let before = self.outstanding.len();
        while self.outstanding.front().is_some_and(|number| *number <= durable) {
            self.outstanding.pop_front();
        }
        if self.outstanding.len() == before {
            return (None, Vec::new());
        }
        if self.barrier.is_some_and(|number| number <= durable) {
            self.barrier = None;
        }
        // Readies with nothing to write complete with the newest one before them that had.
        let complete = match self.outstanding.front() {
            Some(next) => ReadyNumber(next.0 - 1),
            None => self.newest,
        };
        let mut released = Vec::new();
        // In place, so that the queue keeps its memory for the next write.
        for _ in 0..self.held.len() {
            let Some(held) = self.held.pop_front() else { break };
            if held.until > complete {
                self.held.push_back(held);
            } else if released.is_empty() {
                released = held.messages;
            } else {
                released.extend(held.messages);
            }
        }
        self.held_messages -= released.len();
        let waits = self.barrier.is_some() || !self.held.is_empty();
        assert!(!waits || !self.is_idle(), "messages wait although no write is outstanding (D1)");
        (Some(complete), released)
    }

    /// The newest ready that is on its way.
    pub(super) fn newest_outstanding(&self) -> Option<ReadyNumber> {
        self.outstanding.back().copied()
    }

    /// Whether nothing is on its way.
    pub(super) fn is_idle(&self) -> bool {
        self.outstanding.is_empty()
    }

    pub(super) fn prefetch(&self) {
        prefetch::ends(&self.outstanding);
        self.held.front().into_iter().for_each(prefetch::value);
    }

    pub(super) fn prefetch_messages(&self) {
        self.held.front().into_iter().for_each(|held| prefetch::value(&*held.messages));
    }

    /// Frees the unused memory of the queues.
    pub(super) fn shrink(&mut self) {
        self.outstanding.shrink_to_fit();
        self.held.shrink_to_fit();
    }

    /// Whether another write may begin.
    pub(super) fn has_capacity(&self) -> bool {
        self.outstanding.len() < self.most_outstanding
    }

    /// Whether a ready with a barrier is not durable yet.
    pub(super) fn has_barrier(&self) -> bool {
        self.barrier.is_some()
    }
}

/// Drops the messages behind the first `count`. Raft waits for the outcome of a snapshot, so such a message stays.
#[inline]
fn keep_oldest(messages: &mut Vec<Message>, count: usize) {
    if messages.len() > count {
        messages.extract_if(count.., |message| !is_snapshot(message)).for_each(drop);
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::EntryType;
    use types::entry::BOUNDARY_CONTEXT;

    use super::*;

    const WRITE: Demand = Demand { write: true, barrier: false };
    const BARRIER: Demand = Demand { write: true, barrier: true };
    const NOTHING: Demand = Demand { write: false, barrier: false };

    fn persists() -> Persists {
        Persists::new(HardState { term: Term(5), vote: PeerId(1), commit: LogIndex(5) }, &Capacities::DEFAULT)
    }

    fn message(to: u64) -> Message {
        Message { to, ..Message::default() }
    }

    fn targets(messages: &[Message]) -> Vec<u64> {
        messages.iter().map(|message| message.to).collect()
    }

    fn conf_change(index: u64) -> Entry {
        let mut entry = Entry { index, ..Entry::default() };
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        entry
    }

    #[test]
    fn only_votes_terms_entries_and_membership_commits_are_written() {
        let mut persists = persists();
        let mut demand =
            |term, vote, commit, entries| persists.demand(Term(term), PeerId(vote), LogIndex(commit), entries);
        assert_eq!(demand(5, 1, 9, false), NOTHING);
        assert_eq!(demand(5, 1, 9, true), WRITE);
        assert_eq!(demand(6, 1, 9, false), BARRIER);
        assert_eq!(demand(6, 2, 9, false), BARRIER);
        assert_eq!(demand(6, 2, 12, false), NOTHING);
    }

    #[test]
    fn a_commit_that_passes_a_membership_entry_or_a_split_is_written_once() {
        let mut persists = persists();
        let split = Entry { index: 10, context: BOUNDARY_CONTEXT.into(), ..Entry::default() };
        persists.note_entries(&[conf_change(7), conf_change(8)]);
        persists.note_entries(&[Entry { index: 8, ..Entry::default() }]);
        assert_eq!(persists.demand(Term(5), PeerId(1), LogIndex(6), false), NOTHING);
        assert_eq!(persists.demand(Term(5), PeerId(1), LogIndex(7), false), BARRIER);
        assert_eq!(persists.demand(Term(5), PeerId(1), LogIndex(9), false), NOTHING);
        persists.note_entries(&[split]);
        assert_eq!(persists.demand(Term(5), PeerId(1), LogIndex(10), false), BARRIER);
    }

    #[test]
    fn a_commit_is_recorded_after_many_entries_or_bytes() {
        let mut persists = persists();
        assert_eq!([6, 8, 9, 12, 13].map(|commit| persists.record_commit(LogIndex(commit), 4).0), [5, 5, 9, 9, 13]);
        persists.note_entries(&[Entry {
            index: 14,
            data: vec![0; UNRECORDED_BYTES as usize].into(),
            ..Entry::default()
        }]);
        assert_eq!([13, 14, 15].map(|commit| persists.record_commit(LogIndex(commit), 4).0), [13, 14, 14]);
    }

    #[test]
    fn a_ready_with_nothing_to_write_completes_with_the_newest_one_before_it() {
        let mut persists = persists();
        assert!(persists.begin(ReadyNumber(1), NOTHING));
        assert!(!persists.begin(ReadyNumber(2), WRITE));
        assert!(!persists.begin(ReadyNumber(3), NOTHING));
        assert!(!persists.begin(ReadyNumber(4), WRITE));
        assert!(!persists.begin(ReadyNumber(5), NOTHING));
        assert_eq!(persists.complete(ReadyNumber(2)).0, Some(ReadyNumber(3)));
        assert_eq!(persists.complete(ReadyNumber(2)).0, None);
        assert_eq!(persists.complete(ReadyNumber(4)).0, Some(ReadyNumber(5)));
        assert!(persists.is_idle());
    }

    #[test]
    fn late_messages_wait_for_all_before_them_and_early_ones_for_a_barrier_alone() {
        let mut persists = persists();
        assert_eq!(targets(&persists.pass_late(vec![message(1)])), [1]);
        persists.begin(ReadyNumber(1), WRITE);
        assert_eq!(targets(&persists.pass_early(vec![message(2)])), [2]);
        assert!(persists.pass_late(vec![message(3)]).is_empty());
        persists.begin(ReadyNumber(2), BARRIER);
        assert!(persists.pass_early(vec![message(4)]).is_empty());
        persists.begin(ReadyNumber(3), WRITE);
        assert!(persists.pass_early(vec![message(5)]).is_empty());
        assert!(persists.pass_late(vec![message(6)]).is_empty());
        assert_eq!(targets(&persists.complete(ReadyNumber(1)).1), [3]);
        assert_eq!(targets(&persists.complete(ReadyNumber(2)).1), [4, 5]);
        assert_eq!(targets(&persists.pass_early(vec![message(7)])), [7]);
        assert_eq!(targets(&persists.complete(ReadyNumber(3)).1), [6]);
    }

    #[test]
    fn held_messages_are_bounded() {
        let mut persists = persists();
        persists.begin(ReadyNumber(1), WRITE);
        for to in 0..Capacities::DEFAULT.held_messages as u64 + 3 {
            assert!(persists.pass_late(vec![message(to); 3]).is_empty());
        }
        assert_eq!(persists.complete(ReadyNumber(1)).1.len(), Capacities::DEFAULT.held_messages);
        persists.begin(ReadyNumber(2), WRITE);
        assert!(persists.pass_late(vec![message(1)]).is_empty());
        assert_eq!(targets(&persists.complete(ReadyNumber(2)).1), [1], "released messages make room");
        let mut unsent = vec![message(1); Capacities::DEFAULT.held_messages + 2];
        persists.bound(&mut unsent);
        assert_eq!(unsent.len(), Capacities::DEFAULT.held_messages);
    }
}
