//! What the transport and a store need of each other.

use std::sync::{Arc, OnceLock};

use region::RegionMessage;
use store::{Outbox, Signal, StoreHandle, WeakStoreHandle};
use transport::{InstanceCheck, InstanceError, Receiver, Transport};
use types::{InstanceId, StoreId};

/// The store behind a transport. The transport is made first, because the store sends through it: what comes before the
/// store is there gets lost, and raft sends it again. The store owns the transport, so this must not own the store.
#[derive(Default)]
pub struct LocalStore(OnceLock<WeakStoreHandle>);

impl LocalStore {
    /// Puts the store into its place; done once.
    pub fn set(&self, store: &StoreHandle) {
        assert!(self.0.set(store.downgrade()).is_ok(), "a transport serves one store");
    }

    /// The store, while it is there.
    pub fn get(&self) -> Option<StoreHandle> {
        self.0.get().and_then(WeakStoreHandle::upgrade)
    }
}

impl Receiver for LocalStore {
    fn receive(&self, message: RegionMessage) {
        if let Some(store) = self.get() {
            store.receive(message);
        }
    }

    fn signal(&self, signal: Signal) {
        if let Some(store) = self.get() {
            store.receive_signal(signal);
        }
    }

    fn unreachable(&self, to: StoreId) {
        if let Some(store) = self.get() {
            store.unreachable(to);
        }
    }
}

impl InstanceCheck for LocalStore {
    fn check(&self, store: StoreId, came: InstanceId) -> Result<(), InstanceError> {
        let unavailable = |cause: String| InstanceError::Unavailable { store, cause };
        let local = self.get().ok_or_else(|| unavailable("this store is starting or stopping".to_owned()))?;
        let known = local.remember_instance(store, came).map_err(|error| unavailable(error.to_string()))?;
        if known == came { Ok(()) } else { Err(InstanceError::Changed { store, known, came }) }
    }
}

/// The transport as the store sees it.
pub struct TransportOutbox(pub Arc<Transport>);

impl Outbox for TransportOutbox {
    fn send(&self, message: RegionMessage) -> bool {
        self.0.send(message)
    }

    fn flush(&self) {
        self.0.flush();
    }

    fn signal(&self, signal: Signal) -> bool {
        self.0.signal(signal)
    }

    fn understands_merges(&self, store: StoreId) -> bool {
        self.0.understands_merges(store)
    }
}
