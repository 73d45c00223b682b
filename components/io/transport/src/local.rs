//! A store on the transport: what arrives goes to the store, and what the store sends leaves by the transport.

use std::sync::OnceLock;

use bytes::Bytes;
use region::RegionMessage;
use slog::{info, warn};
use snapshot::{Received, Reception, Refusal, RefusalKind, Transfer};
use store::{Outbox, Position, Shipment, Signal, SnapshotCarrier, StoreHandle, WeakStoreHandle};
use types::{ClusterKind, InstanceId, StoreId};

use crate::collaborators::{InstanceCheck, InstanceError, Receiver};
use crate::transport::Transport;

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

    fn kind(&self) -> ClusterKind {
        self.get().map_or(ClusterKind::Open, |store| store.kind())
    }

    fn signal(&self, signal: Signal) {
        if let Some(store) = self.get() {
            store.receive_signal(signal);
        }
    }

    fn offer_snapshot(&self, from: StoreId, message: &RegionMessage, manifest: Bytes) -> Result<Reception, Refusal> {
        self.get().ok_or_else(not_now)?.offer_snapshot(from, message, manifest)
    }

    fn snapshot_received(&self, message: RegionMessage, received: Received, transfer: Transfer) -> Result<(), Refusal> {
        self.get().ok_or_else(not_now)?.snapshot_received(message, received, transfer);
        Ok(())
    }

    fn is_banned(&self, other: StoreId) -> bool {
        self.get().is_some_and(|store| store.is_banned(other))
    }

    fn banned_by(&self, other: StoreId) {
        if let Some(store) = self.get() {
            store.hear_of_ban(other);
        }
    }

    fn position_of(&self, other: StoreId) -> Option<Position> {
        self.get()?.position_of(other)
    }

    fn check_position(&self, by: StoreId, told: &Position) -> bool {
        self.get().is_some_and(|store| store.check_position(by, told))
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
        InstanceError::compare(store, known, came)
    }
}

impl Outbox for Transport {
    fn send(&self, message: RegionMessage) -> bool {
        Transport::send(self, message)
    }

    fn flush(&self) {
        Transport::flush(self);
    }

    fn signal(&self, signal: Signal) -> bool {
        Transport::signal(self, signal)
    }

    fn understands_merges(&self, store: StoreId) -> bool {
        Transport::understands_merges(self, store)
    }
}

impl SnapshotCarrier for Transport {
    fn carry(&self, shipment: Shipment) {
        let to = shipment.to;
        let (message, delivery, outcome) = shipment.into_parts();
        let region = message.region.0;
        let logger = self.logger().clone();
        info!(logger, "a snapshot is sent"; "region_id" => region, "to_store" => to.0);
        self.send_snapshot(to, &message, delivery, move |sent| {
            match &sent {
                Ok(()) => info!(logger, "a snapshot is delivered"; "region_id" => region, "to_store" => to.0),
                Err(error) => warn!(logger, "a snapshot is not delivered";
                    "region_id" => region, "to_store" => to.0, "reason" => %error),
            }
            outcome.respond(sent.ok());
        });
    }
}

fn not_now() -> Refusal {
    Refusal { kind: RefusalKind::Later, reason: "the store is starting or stopping: try again later".to_owned() }
}
