//! How the members of a static cluster reach each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
pub use node::members::Network;
use node::members::member::introduce;
use node::members::{AskResponder, Member, Sealed};
use node::serve::request::{RegionRequest, RegionResponder, execute};
use parking_lot::{Mutex, RwLock};
use region::RegionMessage;
use store::{ReadResponder, Shipment, Signal, StoreHandle};
use types::{RequestError, RequestHeader, StoreId};

use crate::snapshot_sender::SnapshotSenders;

/// Members in one process.
#[derive(Clone, Default)]
pub struct LocalNetwork {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    members: RwLock<BTreeMap<StoreId, Member>>,
    /// Held while a member joins or leaves. Members that meet write to their disks, and a message must not wait for
    /// that.
    changing: Mutex<()>,
    senders: SnapshotSenders,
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

    /// Opens what one member sends to another, at the one that it is for; `None` when one of them is not here, or they
    /// have not met.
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
        let _changing = self.inner.changing.lock();
        let mut there = self.inner.members.read().clone();
        let before = there.insert(member.id(), member.clone());
        introduce(&there.values().cloned().collect::<Vec<_>>());
        there.retain(|_, member| !member.is_refused());
        if let Some(before) = before.filter(|_| member.is_refused()) {
            there.insert(before.id(), before);
        }
        // Dropped after the lock is released: the last handle of a store takes long to drop.
        let _before = std::mem::replace(&mut *self.inner.members.write(), there);
    }

    fn leave(&self, store: &StoreHandle) {
        let _changing = self.inner.changing.lock();
        let ident = store.ident();
        if self.store(ident.store).is_some_and(|there| there.ident() == ident) {
            let _left = self.inner.members.write().remove(&ident.store);
            self.inner.senders.stop(ident.store);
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
        self.inner.senders.send(self, to, shipment);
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

    fn ask(&self, to: StoreId, question: Sealed<Bytes>, responder: AskResponder) -> bool {
        let member = {
            let members = self.inner.members.read();
            members.get(&to).filter(|_| members.contains_key(&question.from())).cloned()
        };
        match member {
            Some(member) => member.answer(question, responder),
            None => responder.respond(Err(RequestError::ServerIsBusy { reason: "the member is not reachable" })),
        }
        true
    }
}
