//! How the members of a static cluster reach each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use region::RegionMessage;
use store::{ReadResponder, Shipment, Signal, StoreHandle};
use types::{RequestError, RequestHeader, StoreId};

use crate::carrier::Couriers;
use crate::member::{Member, introduce};
use crate::request::{RegionRequest, RegionResponder, execute};
use crate::sealed::Sealed;

/// Connects a store with the other members.
///
/// Everything that members send each other is [`Sealed`], and opens only where its sender was [introduced](introduce).
pub trait Network: Send + Sync + 'static {
    /// Takes a store in, when it has been opened, and introduces it. What others send to it is handed to it from now on,
    /// unless it [is refused](Member::is_refused): then it is not taken in. May block.
    fn join(&self, member: Member);

    /// Lets a store go, before it stops. Another disk may have joined under its id meanwhile, and stays.
    fn leave(&self, store: &StoreHandle);

    /// Takes a raft message to a store. Must not block. False when it was dropped: raft sends again.
    fn send(&self, to: StoreId, message: Sealed<RegionMessage>) -> bool;

    /// Pushes out what was sent; called once a round.
    fn flush(&self) {}

    /// Takes a beat or its answer to [`StoreHandle::receive_signal`] of a store, at once. Must not block, and may lose the
    /// signal. Returns whether the network carries signals to this store at all. Without signals each read asks a quorum, and
    /// no region sleeps.
    fn signal(&self, _: StoreId, _: Sealed<Signal>) -> bool {
        false
    }

    /// Takes a snapshot to a store that the log cannot help any more. Must not block: it is driven elsewhere. One that is
    /// dropped did not arrive; networks that drop all of them leave such members behind.
    fn carry(&self, _: StoreId, _: Sealed<Shipment>) {}

    /// Carries a request to another store and its answer back. The answer is `Undetermined` when the connection broke
    /// behind a write, and `ServerIsBusy` when the store could not be reached at all.
    fn call(&self, to: StoreId, request: Sealed<(RequestHeader, RegionRequest)>, responder: RegionResponder);

    /// Reads a snapshot of a region that another store leads. Only networks within a process can; the others answer
    /// `Invalid`.
    fn snapshot(&self, to: StoreId, _: Sealed<RequestHeader>, responder: ReadResponder) {
        let reason = format!("a snapshot can be taken only at the region's leader, which is on store {to}");
        responder.respond(Err(RequestError::Invalid { reason }));
    }
}

/// Members in one process.
#[derive(Clone, Default)]
pub struct LocalNetwork {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    members: RwLock<BTreeMap<StoreId, Member>>,
    /// Held while somebody comes or goes. Those who meet write to their disks, and nobody who sends may wait for that.
    door: Mutex<()>,
    couriers: Couriers,
}

const UNREACHABLE: RequestError = RequestError::ServerIsBusy { reason: "the leader's store is not reachable" };

impl LocalNetwork {
    /// A network without members yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// The store of a member that is here.
    pub(crate) fn store(&self, id: StoreId) -> Option<StoreHandle> {
        self.inner.members.read().get(&id).map(|member| member.store().clone())
    }

    /// Opens what one member sends to another, at the one that it is for; `None` when one of them is not here, or they have
    /// not met.
    pub(crate) fn open<T>(&self, to: StoreId, sent: Sealed<T>) -> Option<(StoreHandle, T)> {
        let store = {
            let members = self.inner.members.read();
            members.get(&to).filter(|_| members.contains_key(&sent.from()))?.store().clone()
        };
        let content = sent.open(&store)?;
        Some((store, content))
    }
}

impl Network for LocalNetwork {
    fn join(&self, member: Member) {
        let _door = self.inner.door.lock();
        let mut there = self.inner.members.read().clone();
        let before = there.insert(member.id(), member.clone());
        introduce(&there.values().cloned().collect::<Vec<_>>());
        there.retain(|_, member| !member.is_refused());
        if let Some(before) = before.filter(|_| member.is_refused()) {
            there.insert(before.id(), before);
        }
        // Dropped behind the lock: a store that nobody else holds takes its time to close.
        let _before = std::mem::replace(&mut *self.inner.members.write(), there);
    }

    fn leave(&self, store: &StoreHandle) {
        let _door = self.inner.door.lock();
        let ident = store.ident();
        if self.store(ident.store).is_some_and(|there| there.ident() == ident) {
            let _left = self.inner.members.write().remove(&ident.store);
            self.inner.couriers.dismiss(ident.store);
        }
    }

    fn send(&self, to: StoreId, message: Sealed<RegionMessage>) -> bool {
        self.open(to, message).map(|(store, message)| store.receive(message)).is_some()
    }

    fn signal(&self, to: StoreId, signal: Sealed<Signal>) -> bool {
        if let Some((store, signal)) = self.open(to, signal) {
            store.receive_signal(signal);
        }
        true
    }

    fn carry(&self, to: StoreId, shipment: Sealed<Shipment>) {
        self.inner.couriers.send(self, to, shipment);
    }

    fn call(&self, to: StoreId, request: Sealed<(RequestHeader, RegionRequest)>, responder: RegionResponder) {
        match self.open(to, request) {
            Some((store, (header, request))) => execute(&store, header, request, responder),
            None => responder.respond(Err(UNREACHABLE)),
        }
    }

    fn snapshot(&self, to: StoreId, header: Sealed<RequestHeader>, responder: ReadResponder) {
        match self.open(to, header) {
            Some((store, header)) => store.read(header, responder),
            None => responder.respond(Err(UNREACHABLE)),
        }
    }
}
