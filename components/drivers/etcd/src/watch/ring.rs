//! The *ring*: a buffer in memory with all events of a key range between two revisions.
//!
//! The events come from a *reader*, which is a change feed (a watch of the crate `txn`). A *mark* is the reader's
//! resolved ts, as a revision: all events up to the mark have arrived. This file also converts the reader's batches
//! into etcd's events.

use std::collections::VecDeque;
use std::sync::Arc;

use proto::etcdserverpb::event::EventType;
use proto::etcdserverpb::{Event, KeyValue};
use txn::Versioned;
use txn::watch::{Batch, Change, WatchError};

use crate::{records, revision};

/// The most revisions that one read of a ring returns.
const READ_COMMITS: usize = 256;

/// All events of one revision, each with the previous value of its key.
pub struct Commit {
    pub revision: i64,
    /// The events. The list is empty if the revision has exceeded the size limit of its [`Assembly`].
    pub events: Vec<Event>,
    pub bytes: usize,
}

/// A buffer with exactly the revisions above `floor`, up to and including `mark`.
pub struct Ring {
    pub floor: i64,
    pub mark: i64,
    pub bytes: usize,
    commits: VecDeque<Arc<Commit>>,
}

/// A run of revisions in ascending order. No revision is missing between its start and `mark`.
#[derive(Default)]
pub struct Piece {
    pub commits: Vec<Arc<Commit>>,
    pub mark: i64,
}

impl Ring {
    pub fn new(floor: i64) -> Self {
        Self { floor, mark: floor, bytes: 0, commits: VecDeque::new() }
    }

    /// Checks that the revisions of a piece ascend, and lie above the ring's mark (E6). Any other revision has come too
    /// late, because watchers may have passed it already.
    pub fn check(&self, piece: &Piece) -> Result<(), WatchError> {
        let mut last = self.mark;
        for commit in &piece.commits {
            // A revision has fewer logical bits than a timestamp, so the last revision of a millisecond stands for many
            // timestamps (E2). A resolved ts may lie among them, so more events of that revision may follow.
            let follows = commit.revision > last || commit.revision == last && revision::is_shared(last);
            if !follows {
                let first = commit.events.first().map(key).unwrap_or_default();
                return Err(WatchError::LateVersion {
                    key: first.to_vec().into(),
                    commit: revision::timestamp(commit.revision),
                });
            }
            last = commit.revision;
        }
        Ok(())
    }

    /// Appends a piece, and advances the mark. If the piece fails the [check](Self::check), the ring stays unchanged.
    pub fn push(&mut self, piece: Piece) -> Result<(), WatchError> {
        self.check(&piece)?;
        // The reader has already checked that no change lies above the resolved ts of its batch.
        assert!(piece.commits.last().is_none_or(|last| last.revision <= piece.mark), "E6: a piece ends at its mark");
        self.bytes += piece.commits.iter().map(|commit| commit.bytes).sum::<usize>();
        self.commits.extend(piece.commits);
        self.mark = self.mark.max(piece.mark);
        Ok(())
    }

    /// Drops the oldest revisions until the rest fits.
    pub fn trim(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes {
            let Some(oldest) = self.commits.pop_front() else { break };
            self.bytes -= oldest.bytes;
            // `planted!` switches on a deliberate bug for mutation tests. It is always false in production.
            if !types::planted!("ring-keeps-floor") {
                self.floor = oldest.revision;
            }
        }
    }

    /// Returns the next revisions above `after`, or `None` if the ring does not reach back so far.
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

/// Assembles whole revisions from a reader's batches, which may end in the middle of a revision.
pub struct Assembly {
    open: Option<Commit>,
    /// The size limit of a revision. A larger one loses all its events, but keeps its size in `bytes`. So a ring drops
    /// it at once, and each watcher fetches its own part of that revision from the stores.
    max_bytes: usize,
    keeps_previous: bool,
}

impl Assembly {
    pub fn new(max_bytes: usize, keeps_previous: bool) -> Self {
        Self { open: None, max_bytes, keeps_previous }
    }

    /// Returns the revision whose last event may not have arrived yet.
    pub fn open(&self) -> Option<&Commit> {
        self.open.as_ref()
    }

    /// Consumes a batch, and returns the revisions that are now complete.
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

/// Converts a change into an event. Returns `None` for the delete of an absent key, for which etcd has no event.
///
/// The key and the values are copied, because a slice would keep a store's whole response in memory.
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

/// Returns the key of an event.
pub fn key(event: &Event) -> &[u8] {
    event.kv.as_ref().map_or(&[], |pair| &pair.key)
}

/// Estimates the memory of an event, in bytes.
pub fn weight(event: &Event) -> usize {
    event.kv.iter().chain(&event.prev_kv).map(records::weight).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(revisions: &[i64], mark: i64) -> Piece {
        let commits = revisions.iter().map(|&revision| Arc::new(Commit { revision, events: Vec::new(), bytes: 1 }));
        Piece { commits: commits.collect(), mark }
    }

    #[test]
    fn revisions_rise_and_lie_above_the_mark() {
        let mut ring = Ring::new(10);
        for revisions in [[10, 11], [12, 11], [11, 11]] {
            assert!(matches!(ring.push(piece(&revisions, 20)), Err(WatchError::LateVersion { .. })));
        }
        assert_eq!((ring.mark, ring.bytes), (10, 0));
        assert_eq!(ring.push(piece(&[11, 12], 20)), Ok(()));
        // A batch that ends in the middle of a revision has no resolved ts, and gives an empty piece.
        assert_eq!(ring.push(Piece::default()), Ok(()));
    }

    #[test]
    fn a_shared_revision_may_go_on_behind_a_mark() {
        assert_eq!(Ring::new(4095).push(piece(&[4095, 4096], 4096)), Ok(()));
    }
}
