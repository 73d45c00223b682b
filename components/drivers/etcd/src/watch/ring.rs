//! The events between two revisions, in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use proto::etcdserverpb::event::EventType;
use proto::etcdserverpb::{Event, KeyValue};
use txn::Versioned;
use txn::watch::{Batch, Change};

use crate::{records, revision};

/// The most revisions that one read takes.
const READ_COMMITS: usize = 256;

/// All events of one revision, each with its previous pair.
pub struct Commit {
    pub revision: i64,
    /// Empty if the revision is too large for its [`Assembly`].
    pub events: Vec<Event>,
    pub bytes: usize,
}

/// Has exactly the revisions above `floor`, up to `mark`.
pub struct Ring {
    pub floor: i64,
    pub mark: i64,
    pub bytes: usize,
    commits: VecDeque<Arc<Commit>>,
}

/// Revisions in their order, and how far they reach without a gap.
#[derive(Default)]
pub struct Piece {
    pub commits: Vec<Arc<Commit>>,
    pub mark: i64,
}

impl Ring {
    pub fn new(floor: i64) -> Self {
        Self { floor, mark: floor, bytes: 0, commits: VecDeque::new() }
    }

    pub fn push(&mut self, piece: Piece) {
        self.bytes += piece.commits.iter().map(|commit| commit.bytes).sum::<usize>();
        self.commits.extend(piece.commits);
        self.mark = self.mark.max(piece.mark);
    }

    /// Drops the oldest revisions until the rest fits.
    pub fn trim(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes {
            let Some(oldest) = self.commits.pop_front() else { break };
            self.bytes -= oldest.bytes;
            if !types::planted!("ring-keeps-floor") {
                self.floor = oldest.revision;
            }
        }
    }

    /// The first revisions above `after`; `None` if the ring does not reach back so far.
    pub fn read(&self, after: i64) -> Option<Piece> {
        if after < self.floor {
            return None;
        }
        let first = self.commits.partition_point(|commit| commit.revision <= after);
        let commits = self.commits.range(first..).take(READ_COMMITS).cloned().collect();
        let mark = self.commits.get(first + READ_COMMITS).map_or(self.mark, |next| next.revision - 1);
        Some(Piece { commits, mark })
    }
}

/// Makes whole revisions of a reader's batches. A batch may end inside a revision.
pub struct Assembly {
    open: Option<Commit>,
    /// A larger revision loses all its events, and keeps its size. So a ring drops it at once.
    max_bytes: usize,
    keeps_previous: bool,
}

impl Assembly {
    pub fn new(max_bytes: usize, keeps_previous: bool) -> Self {
        Self { open: None, max_bytes, keeps_previous }
    }

    /// The revision whose end has not come yet.
    pub fn open(&self) -> Option<&Commit> {
        self.open.as_ref()
    }

    pub fn take(&mut self, batch: Batch) -> Piece {
        let mut commits = Vec::new();
        for change in batch.changes {
            let revision = revision::of(change.commit);
            commits.extend(self.open.take_if(|open| open.revision != revision).map(Arc::new));
            let Some(mut event) = event(change) else { continue };
            if !self.keeps_previous {
                event.prev_kv = None;
            }
            let open =
                self.open.get_or_insert_with(|| Commit { revision, events: Vec::new(), bytes: size_of::<Commit>() });
            open.bytes += weight(&event);
            if open.bytes <= self.max_bytes {
                open.events.push(event);
            } else {
                open.events = Vec::new();
            }
        }
        if batch.resolved.is_some() {
            commits.extend(self.open.take().map(Arc::new));
        }
        let mark = batch.resolved.map(revision::of).or(commits.last().map(|last| last.revision)).unwrap_or(0);
        Piece { commits, mark }
    }
}

/// `None` for the delete of an absent key. The event gets its own bytes: a slice would keep a whole answer of a store
/// in memory.
fn event(Change { key, value, commit, previous, .. }: Change) -> Option<Event> {
    let key = types::range::copied(key);
    let pair =
        |value, commit| records::decode(Versioned { key: key.clone(), value: types::range::copied(value), commit });
    let prev_kv = previous.map(|previous| pair(previous.value, previous.commit));
    let (kind, kv) = match value {
        Some(value) => (EventType::Put, pair(value, commit)),
        None => {
            let key = prev_kv.as_ref()?.key.clone();
            (EventType::Delete, KeyValue { key, mod_revision: revision::of(commit), ..KeyValue::default() })
        }
    };
    Some(Event { r#type: kind.into(), kv: Some(kv), prev_kv })
}

/// The key of an event.
pub fn key(event: &Event) -> &[u8] {
    event.kv.as_ref().map_or(&[], |pair| &pair.key)
}

/// About the memory of an event.
pub fn weight(event: &Event) -> usize {
    event.kv.iter().chain(&event.prev_kv).map(records::weight).sum()
}
