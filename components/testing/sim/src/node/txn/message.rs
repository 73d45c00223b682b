//! What travels between clients, stores and the oracle.

use std::time::Duration;

use bytes::Bytes;
use mvcc::{Answer, Request};
use types::{
    ClusterRole, Peer, RegionDescriptor, RequestError, RequestHeader, RoleChange, SafePoints, StoreId, Timestamp,
};

use crate::node::Endpoint;
use crate::node::cell::{Life, Outgoing};

/// A question or its answer. The number is unique in the run.
#[derive(Clone, Debug)]
pub(crate) enum Message {
    Call(u64, LayerCall),
    RawPut(u64, RequestHeader, Bytes),
    Question(u64, Question),
    Answer(u64, Result<TxnReply, RequestError>),
}

/// A call to a store.
#[derive(Clone, Debug)]
pub(crate) struct LayerCall {
    pub(crate) header: RequestHeader,
    /// How long the caller waits. The two processes share no clock.
    pub(crate) timeout: Option<Duration>,
    pub(super) is_background: bool,
    pub(super) request: Request,
}

impl LayerCall {
    /// Whether a watch asks for changes.
    pub(crate) fn is_poll(&self) -> bool {
        matches!(self.request, Request::Poll(_) | Request::Changes(_))
    }
}

/// A question to the coordinator, or to the oracle of a static cluster.
#[derive(Clone, Debug)]
pub(crate) enum Question {
    Locate { key: Bytes, is_end: bool },
    Timestamps(u32),
    SafePoints,
    Advance(SafePoints),
    AdvanceHistory(Timestamp),
    ChangeRole(RoleChange),
    Barrier { name: Bytes, at: Timestamp, ttl: Duration },
    RenewBarrier { name: Bytes, at: Timestamp, ttl: Duration },
}

/// A good answer.
#[derive(Clone, Debug)]
pub(crate) enum TxnReply {
    Served(Answer),
    Located(RegionDescriptor, Option<Peer>),
    Timestamp(Timestamp),
    SafePoints(SafePoints),
    Role(ClusterRole),
    /// Whether the barrier of a renewal exists, if the oracle can tell.
    Renewed(Option<bool>),
    Done,
}

/// Where a message goes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Address {
    Store(StoreId),
    Oracle,
    /// Where a question came from.
    Caller(Endpoint),
}

/// A message that leaves a process.
pub(crate) struct Envelope {
    pub(crate) to: Address,
    /// So long it waits beside the wire, while later messages pass it.
    pub(crate) delay: Duration,
    pub(crate) message: Message,
}

/// The way back for the answer of a store or of the coordinator.
pub(crate) struct WayBack {
    pub(crate) life: Life,
    pub(crate) to: Endpoint,
    pub(crate) number: u64,
}

impl WayBack {
    pub(crate) fn answer(self, result: Result<TxnReply, RequestError>) {
        let message = Message::Answer(self.number, result);
        let envelope = Envelope { to: Address::Caller(self.to), delay: Duration::ZERO, message };
        self.life.give(Outgoing::Txn(Box::new(envelope)));
    }
}
