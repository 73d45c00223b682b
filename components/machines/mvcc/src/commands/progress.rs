//! The state that a request keeps between its evaluations at one leader.
//!
//! A request is evaluated again after a wait, after each *slice* of a long read, and after each *part* of a write that
//! needs several raft entries. A *row* is an encoded key.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::channel::oneshot;
use layer::Step;
use proto::kvrpcpb::{KvPair, LockInfo};
use proto::txn::leased_keys;
use types::KeyRange;

use super::at_replica::ReplicaRead;
use super::changes::Page;
use super::gc::GcPass;
use super::group::Group;
use super::pessimistic::Wait;
use super::range_lock::Stage;
use super::scan::GapRole;
use crate::changes::Changes;
use crate::lock_table::{Announced, Load};
use crate::lock_view::LockView;
use crate::pending::PendingGuard;
use crate::tasks::Outcome;

/// The most rows that a request latches at a time, if it may be served part by part (T25).
pub(super) const PART_ROWS: usize = 32 << 10;

/// What a request keeps between two evaluations. Each kind of request uses a few of the fields.
#[derive(Default)]
pub struct CommandProgress {
    /// The error text, if the request is beyond the limits.
    pub(super) refusal: Option<String>,
    /// The rows of the request's keys, in their order. If the request is served in parts, or names no keys, these are
    /// the rows of its next batch.
    pub(super) rows: Vec<Bytes>,
    /// The rows of the parts after the next one.
    pub(super) later: VecDeque<Bytes>,
    /// Whether the primary key was moved to the front of the rows.
    pub(super) is_primary_first: bool,
    /// Whether the primary key has its rollback, or gets it in the present batch.
    pub(super) is_rolled_back: bool,
    /// For a request that names no keys, and searches the region for them: the rows that it has found so far.
    pub(super) found: Vec<Bytes>,
    /// Whether the search has reached the end of the region.
    pub(super) is_exhausted: bool,
    /// How many of the request's keys or ranges are done.
    pub(super) done: usize,
    /// The bytes of the pairs that a scan has found so far.
    pub(super) bytes: usize,
    /// The part of a range that is still to be read; `None` before the first slice.
    pub(super) rest: Option<KeyRange>,
    /// The request's registration with the leader's caches for scans, which each write must keep correct.
    pub(super) gaps: GapRole,
    pub(super) pairs: Vec<KvPair>,
    pub(super) locks: Vec<LockInfo>,
    pub(super) leased: Vec<leased_keys::Key>,
    /// Receives the outcome of a transaction that the store is ending for this request, at the transaction's primary
    /// key.
    pub(super) resolving: Option<oneshot::Receiver<Outcome>>,
    pub(super) wait: Option<Box<Wait>>,
    /// Set if this request must first load the leader's in-memory index of locks from the engine, before its own work.
    pub(super) load: Option<Load>,
    pub(super) view: LockView,
    /// The changes of locks in the batch that is being written. The leader's lock table gets them after the apply.
    pub(super) announced: Announced,
    /// Holds the resolved ts of watches below the commit timestamp of the batch that is being written (W3).
    pub(super) pending: Option<PendingGuard>,
    pub(super) gc: Option<Box<GcPass>>,
    pub(super) at_replica: Option<Box<ReplicaRead>>,
    pub(super) page: Option<Box<Page>>,
    pub(super) group: Option<Box<Group>>,
    pub(super) stage: Stage,
}

impl CommandProgress {
    /// Writes the changes of the present part, and chooses the rows of the next one. `left` has the rows that did not
    /// fit into the batch. The answer is given only after the last part.
    pub(super) fn write_part<R>(&mut self, changes: Changes<'_>, left: Vec<Bytes>, answer: Option<R>) -> Step<R> {
        // Rows that do not fit must be read again. So the next part gets at most twice as many rows as have fitted into
        // this one.
        let count = (2 * (self.rows.len() - left.len())).clamp(1, PART_ROWS);
        left.into_iter().rev().for_each(|row| self.later.push_front(row));
        self.rows = self.later.drain(..count.min(self.later.len())).collect();
        let is_last_part = self.rows.is_empty();
        changes.write(if is_last_part { answer } else { None })
    }
}
