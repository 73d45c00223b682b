//! How far a request has come in one tenure.

use bytes::Bytes;
use futures::channel::oneshot;
use proto::kvrpcpb::{KvPair, LockInfo};
use types::{KeyRange, Timestamp};

use super::pessimistic::Wait;
use super::sweep::Sweep;
use crate::chores::Outcome;

/// What a request keeps between two evaluations. Each command uses a few of the fields.
#[derive(Default)]
pub struct Progress {
    /// Why the request is beyond the limits.
    pub(super) refusal: Option<String>,
    /// The rows of the request's keys, in their order. For a request without keys, the rows of its next batch.
    pub(super) rows: Vec<Bytes>,
    /// The rows that a search has found so far.
    pub(super) found: Vec<Bytes>,
    /// Whether the search has reached the end of the region.
    pub(super) is_exhausted: bool,
    /// How many of the request's keys or ranges are done.
    pub(super) done: usize,
    /// The part of a range that is still to be read; `None` before the first slice.
    pub(super) rest: Option<KeyRange>,
    pub(super) pairs: Vec<KvPair>,
    pub(super) locks: Vec<LockInfo>,
    /// The question to the store's resolver.
    pub(super) resolving: Option<oneshot::Receiver<Outcome>>,
    pub(super) wait: Option<Box<Wait>>,
    pub(super) sweep: Option<Box<Sweep>>,
    /// For a planted bug alone.
    pub(super) early_max_ts: Option<Timestamp>,
}
