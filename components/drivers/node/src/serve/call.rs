//! Requests to a region and their responses, as values.

use std::sync::Arc;

use bytes::Bytes;
use layer::slow::Phase;
use proto::log::{Command, command, operation};
use store::{Found, MemoryBudget, Query, ReadAnswer};
use types::{CommandOutput, Instant, RegionDescriptor, RequestHeader, StoreId};

/// A request, the region that it is for, and the client's conditions.
#[derive(Clone, Debug)]
pub struct Call {
    /// What the client knows of the region.
    pub header: RequestHeader,
    /// What the client wants.
    pub request: Request,
    /// When the client stops waiting, by [the store's clock](store::StoreHandle::now). A write or read whose turn comes
    /// later is refused as busy.
    pub deadline: Option<Instant>,
    /// Whether a follower or a learner may serve a read.
    pub replica_read: bool,
    /// The memory for a large answer to a read; `None` when the caller bounds its own memory.
    pub budget: Option<Arc<dyn MemoryBudget>>,
}

impl Call {
    /// A call to the region's leader, without a deadline.
    pub fn new(header: RequestHeader, request: Request) -> Self {
        Self { header, request, deadline: None, replica_read: false, budget: None }
    }
}

/// What a client wants of a region.
#[derive(Clone, Debug)]
pub enum Request {
    /// Apply a command, atomically. The response is [`Response::Written`].
    Write(Command),
    /// Read, linearizably. The response is [`Response::Read`].
    Read(Query),
    /// Change the region, or the store's own data in it.
    Admin(Admin),
    /// Have the store's layer serve a request. The response is [`Response::Layer`].
    Layer {
        /// The request, in the layer's encoding.
        request: Bytes,
        /// Whether the call is upkeep (T6).
        is_background: bool,
    },
}

impl Request {
    /// A raw request's first key, and the phase of the time that the store does not name.
    #[inline]
    pub fn subject(&self) -> Option<(&Bytes, Phase)> {
        let key = match self {
            Self::Write(command) => return Some((first_written(command)?, Phase::Replicate)),
            Self::Read(Query::Get { key, .. } | Query::Ttl { key }) => key,
            Self::Read(Query::MultiGet { keys, .. }) => keys.first()?,
            Self::Read(Query::Scan(scan) | Query::EncodedScan(scan)) => &scan.ranges.first()?.start,
            Self::Read(Query::Checksum { ranges }) => &ranges.first()?.start,
            Self::Read(Query::Export(export)) => &export.start,
            Self::Read(Query::Snapshot) | Self::Admin(_) | Self::Layer { .. } => return None,
        };
        Some((key, Phase::Read))
    }
}

fn first_written(command: &Command) -> Option<&Bytes> {
    let operations = match command.kind.as_ref()? {
        command::Kind::Write(batch) => &batch.operations,
        command::Kind::Guarded(batch) => &batch.operations,
        command::Kind::CompareAndSwap(swap) => return Some(&swap.key),
        command::Kind::Timed(timed) => return first_written(timed.write.as_ref()?),
        command::Kind::Records(_) | command::Kind::Expire(_) => return None,
    };
    Some(match operations.first()?.kind.as_ref()? {
        operation::Kind::Put(put) => &put.key,
        operation::Kind::Delete(delete) => &delete.key,
        operation::Kind::DeleteRange(range) => &range.start,
    })
}

/// A request that touches no user data.
#[derive(Clone, Debug)]
pub enum Admin {
    /// Split the region, with ids that the store gets itself. The response is [`Response::Split`].
    Split {
        /// The split keys, in any order. The region's own borders count as done.
        keys: Vec<Bytes>,
    },
    /// Move the region's peer from one store to another. The response is [`Response::Replaced`].
    Replace {
        /// The store of the old peer.
        from: StoreId,
        /// The store of the new peer.
        to: StoreId,
    },
    /// Compare and swap the [reserved key](types::reserved). The response is [`Response::Written`].
    SwapReserved {
        /// The value that the key must have.
        expected: Option<Bytes>,
        /// The new value.
        value: Bytes,
    },
}

/// The result of a served [`Request`].
#[derive(Clone, Debug)]
pub enum Response {
    /// The output of the applied command.
    Written(CommandOutput),
    /// The data, and the region at the moment of the read.
    Read(ReadAnswer),
    /// The regions after the split, in the order of their keys.
    Split(Vec<RegionDescriptor>),
    /// The region with its new members.
    Replaced(RegionDescriptor),
    /// The layer's answer, in its encoding.
    Layer(Bytes),
}

impl Response {
    /// The data of a read.
    ///
    /// # Panics
    /// When the request was not a read.
    pub fn into_found(self) -> Found {
        match self {
            Self::Read(read) => read.found,
            other => panic!("a read was answered with {other:?}"),
        }
    }
}
