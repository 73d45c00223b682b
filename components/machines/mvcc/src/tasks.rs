//! Work that needs the timestamp oracle (TSO) or another region. A request queues a task and waits; the store runs the
//! task.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::{mpsc, oneshot};
use layer::Room;
use proto::deadlock::WaitForEntry;
use proto::txn::CommandRequest;
use types::{RegionDescriptor, RequestError, RequestHeader, Responder, SafePoints, Timestamp};

use crate::message::{Answer, Request};

/// The stream of a layer's tasks. A dropped responder tells the layer that its task has failed, and the layer asks
/// again.
pub type TaskQueue = mpsc::Receiver<LayerTask>;

/// Work that the store does for the layer.
#[derive(Debug)]
pub enum LayerTask {
    /// Ask the oracle for a timestamp and the safe points. Both questions must leave after this task was taken (T10,
    /// T17).
    Sync(Responder<Option<(Timestamp, SafePoints)>>),
    /// End a transaction at its primary key, and tell its outcome (T14).
    Resolve(Resolve, Responder<Option<Outcome>>),
    /// Run a command in the next group of its region (N2).
    Command(Box<QueuedCommand>),
    /// Ask the oracle for the commit timestamps of a group. The question must leave after this task was taken (N3).
    Timestamps {
        /// How many.
        count: u32,
        /// All must lie above this one.
        above: Timestamp,
        /// Gets the last one, within [`ORACLE_PATIENCE`].
        responder: Responder<Option<Timestamp>>,
    },
    /// Serve `News` or `Poll` (W11).
    Serve(Box<StoreCall>),
    /// Have the leader of a follower's region close the region (V10).
    Close {
        /// The region, as the follower has it.
        region: RegionDescriptor,
        /// The largest timestamp of the reads that wait.
        wanted: Timestamp,
        /// Gets the timestamp at which the region is closed. It is below `wanted` if the oracle has not got so far.
        responder: Responder<Option<Timestamp>>,
    },
    /// Send the edge of a wait to the graph, and withdraw the edge after the wait (T16).
    Detect {
        /// The wait.
        edge: WaitForEntry,
        /// Gets the cycle that the edge closes, which is empty in most cases.
        responder: Responder<Option<Vec<WaitForEntry>>>,
        /// Completes, with an error, when the wait ends.
        ended: oneshot::Receiver<()>,
    },
}

/// How long a group keeps its latches for the oracle.
pub const ORACLE_PATIENCE: Duration = Duration::from_secs(1);

/// A command, and its caller.
#[derive(Debug)]
pub struct QueuedCommand {
    /// What the caller knows of the region.
    pub header: RequestHeader,
    /// How long the caller waits.
    pub timeout: Option<Duration>,
    /// The command.
    pub command: CommandRequest,
    /// Gets the answer.
    pub responder: Responder<Result<Answer, RequestError>>,
}

/// A request that is for the store, and its caller.
pub struct StoreCall {
    /// The request.
    pub request: Request,
    /// The memory for its answer.
    pub room: Room,
    /// Gets the answer.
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
    /// Its primary key, plain.
    pub primary: Bytes,
    /// Its start timestamp.
    pub start_ts: Timestamp,
    /// What is wanted.
    pub goal: Goal,
}

/// How the resolver ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Its client has given up. Roll the primary key back, even with an async lock, unless the key is committed.
    RollBack,
    /// Its async lock has expired. Commit it if all its locks exist, and otherwise roll it back. The primary key comes
    /// first.
    Decide,
}

/// How a transaction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is committed at this timestamp.
    Committed(Timestamp),
    /// It will never commit.
    RolledBack,
}
