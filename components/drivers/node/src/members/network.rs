//! How the members of a static cluster reach each other.

use std::sync::Arc;

use bytes::Bytes;
use engine::StoreIdent;
use region::RegionMessage;
use store::{Outbox, ReadResponder, Shipment, Signal, SnapshotCarrier, StoreHandle};
use types::{RequestError, RequestHeader, Responder, StoreId};

use super::member::Member;
use super::sealed::Sealed;
use crate::serve::request::{RegionRequest, RegionResponder};

/// Gets the answer to a question of [`Network::ask`].
pub type AskResponder = Responder<Result<Bytes, RequestError>>;

/// Connects a store with the other members.
///
/// Everything that members send each other is [`Sealed`], and opens only where its sender was
/// [introduced](super::member::introduce).
pub trait Network: Send + Sync + 'static {
    /// Takes a store in, when it has been opened, and introduces it. What others send to it is handed to it from now
    /// on, unless it [is refused](Member::is_refused): then it is not taken in. May block.
    fn join(&self, member: Member);

    /// Lets a store go, before it stops. Another disk may have joined under its id meanwhile, and stays.
    fn leave(&self, store: &StoreHandle);

    /// Takes a raft message to a store. Must not block. False when it was dropped: raft sends again.
    fn send(&self, to: StoreId, message: Sealed<RegionMessage>) -> bool;

    /// Pushes out what was sent; called once a round.
    fn flush(&self) {}

    /// Takes a liveness heartbeat or its response to [`StoreHandle::receive_signal`] of a store, at once. Must not
    /// block, and may lose the signal. Returns whether the network carries signals to this store at all. Without
    /// signals each read asks a quorum, and no region sleeps.
    fn signal(&self, _: StoreId, _: Sealed<Signal>) -> bool {
        false
    }

    /// Takes a snapshot to a store that the log cannot help any more. Must not block: it is driven elsewhere. One that
    /// is dropped did not arrive; networks that drop all of them leave such members behind.
    fn carry(&self, _: StoreId, _: Sealed<Shipment>) {}

    /// Carries a request to another store, at most once, and its answer back. The answer is `Undetermined` when the
    /// connection broke after a write, and `ServerIsBusy` when the store could not be reached at all.
    fn call(&self, to: StoreId, request: Sealed<(RequestHeader, RegionRequest)>, responder: RegionResponder);

    /// Reads a snapshot of a region that another store leads. Only networks within a process can; the others answer
    /// `Invalid`.
    fn snapshot(&self, to: StoreId, _: Sealed<RequestHeader>, responder: ReadResponder) {
        let reason = format!("a snapshot can be taken only at the region's leader, which is on store {to}");
        responder.respond(Err(RequestError::Invalid { reason }));
    }

    /// Carries a question about the cluster to [`Member::answer`] of another member, at most once, and its answer back.
    /// Must not block. Fails like [`call`](Self::call). A member asks before it [takes part](Member::takes_part), too.
    ///
    /// Returns whether the network carries questions at all, also before a member has joined. `replicas` needs them.
    fn ask(&self, _: StoreId, _: Sealed<Bytes>, _: AskResponder) -> bool {
        false
    }

    /// Where the others reach this member, which is about to join. The membership list tells them, by
    /// [`Member::address_of`]. `None` in a network without addresses.
    fn own_address(&self, _: StoreId) -> Option<String> {
        None
    }
}

/// Where a store's raft messages and snapshots leave it: sealed, into its network.
pub(crate) struct SealingOutbox {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) from: StoreIdent,
}

impl Outbox for SealingOutbox {
    fn send(&self, message: RegionMessage) -> bool {
        self.network.send(message.to.store_id, Sealed::new(self.from, message))
    }

    fn signal(&self, signal: Signal) -> bool {
        self.network.signal(signal.to, Sealed::new(self.from, signal))
    }

    fn flush(&self) {
        self.network.flush();
    }
}

impl SnapshotCarrier for SealingOutbox {
    fn carry(&self, shipment: Shipment) {
        self.network.carry(shipment.to, Sealed::new(self.from, shipment));
    }
}
