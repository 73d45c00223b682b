//! Work that needs the timestamp oracle (TSO) or another region. This crate does no IO, so a request queues a task and
//! waits, and the store runs the task.
//!
//! A *command* is a call of a stored procedure: a small built-in transaction that runs at the region's leader. A
//! *group* is a group commit of such calls. The *resolver* is the store's own code for ending a transaction at its
//! primary key.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::{mpsc, oneshot};
use layer::Room;
use proto::deadlock::WaitForEntry;
use proto::txn::CommandRequest;
use types::{RegionDescriptor, RequestError, RequestHeader, Responder, SafePoints, Timestamp};

use crate::message::{Answer, Request};

/// The stream of a layer's tasks. A dropped responder tells the layer that its task has failed, and the layer queues
/// the task again.
pub type TaskQueue = mpsc::Receiver<LayerTask>;

/// Work that the store does for the layer.
#[derive(Debug)]
pub enum LayerTask {
    /// Get a timestamp and the safe points from the TSO. Both requests must be sent after this task was taken from the
    /// queue, because the answer to an earlier request may be too old (T10, T17).
    Sync(Responder<Option<(Timestamp, SafePoints)>>),
    /// End a transaction at its primary key, and report its outcome (T14).
    Resolve(Resolve, Responder<Option<Outcome>>),
    /// Run a command in the next group of its region (N2).
    Command(Box<QueuedCommand>),
    /// Get the commit timestamps of a group from the TSO. The request must be sent after this task was taken from the
    /// queue, so that the timestamps follow real time (N3).
    Timestamps {
        /// The number of consecutive timestamps.
        count: u32,
        /// All timestamps must lie above this one.
        above: Timestamp,
        /// Receives the last of the timestamps, within [`GROUP_ORACLE_TIMEOUT`].
        responder: Responder<Option<Timestamp>>,
    },
    /// Serve `News` or `Poll`, the requests that a watch sends to a whole store (W11).
    Serve(Box<StoreCall>),
    /// Ask a region's leader to close a timestamp, for reads at this follower (V10). Each write that commits at or
    /// below a closed timestamp is present already, as a version or as a lock.
    Close {
        /// The region, as the follower has it.
        region: RegionDescriptor,
        /// The largest timestamp of the waiting reads.
        wanted: Timestamp,
        /// Receives the closed timestamp. It is below `wanted` if the TSO has not reached `wanted` yet.
        responder: Responder<Option<Timestamp>>,
    },
    /// Send a lock wait to the deadlock detector, and withdraw it when the wait ends (T16).
    Detect {
        /// The wait, as an edge of the wait-for graph.
        edge: WaitForEntry,
        /// Receives the cycle that the edge closes. The list is empty if there is no deadlock.
        responder: Responder<Option<Vec<WaitForEntry>>>,
        /// Completes, with an error, when the wait ends.
        ended: oneshot::Receiver<()>,
    },
}

/// How long a group waits for its commit timestamps from the TSO. It keeps its latches meanwhile.
pub const GROUP_ORACLE_TIMEOUT: Duration = Duration::from_secs(1);

/// A command that waits for its group, with the way back to its caller.
#[derive(Debug)]
pub struct QueuedCommand {
    /// What the caller knows of the region.
    pub header: RequestHeader,
    /// How long the caller waits.
    pub timeout: Option<Duration>,
    /// The command.
    pub command: CommandRequest,
    /// Receives the answer.
    pub responder: Responder<Result<Answer, RequestError>>,
}

/// A request that is addressed to the store and not to a region, with the way back to its caller.
pub struct StoreCall {
    /// The request.
    pub request: Request,
    /// Reserves memory for the answer.
    pub room: Room,
    /// Receives the answer.
    pub responder: Responder<Result<Answer, RequestError>>,
}

impl fmt::Debug for StoreCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.request.fmt(f)
    }
}

/// A transaction that the resolver must end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolve {
    /// The transaction's primary key, not encoded.
    pub primary: Bytes,
    /// The transaction's start timestamp.
    pub start_ts: Timestamp,
    /// How the transaction is to be ended.
    pub goal: Goal,
}

/// How the resolver ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The client has given up. Roll the primary key back, even if it has an async commit lock, unless it is committed.
    RollBack,
    /// An async commit lock has expired. Commit the transaction if all its locks exist, and otherwise roll it back. The
    /// primary key is changed first, and its answer is the outcome.
    Decide,
}

/// How a transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The transaction is committed at this timestamp.
    Committed(Timestamp),
    /// The transaction will never commit.
    RolledBack,
}
