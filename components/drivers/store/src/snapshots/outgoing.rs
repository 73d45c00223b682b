//! Outgoing snapshots, for members that are too far behind for the log: requested, built, sent.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;
use region::{BuildSnapshot, CancelSnapshot, Completion, SendSnapshot};
use snapshot::{BuiltSnapshot, CancelReason, Delivery, Direction, RateLimiter, Transfer};
use types::{Generation, PeerId, RegionId, Responder, StoreId};

use super::Snapshots;
use crate::env::carrier::Shipment;

/// Where a snapshot for a member stands.
enum Flight {
    /// It waits for the builder, or is being built.
    Requested,
    /// It is built.
    Built(Arc<BuiltSnapshot>, Transfer),
    /// It is on its way.
    Sent,
}

struct Outbound {
    generation: Generation,
    store: StoreId,
    flight: Flight,
}

impl Outbound {
    fn waits_for(&self, request: &BuildSnapshot) -> bool {
        self.generation == request.generation && matches!(self.flight, Flight::Requested)
    }
}

/// Snapshots on their way out: one for each member at a time.
pub(super) struct Outgoing {
    limiter: RateLimiter,
    flights: Mutex<BTreeMap<(RegionId, PeerId), Outbound>>,
    requests: Sender<BuildSnapshot>,
    queue: Receiver<BuildSnapshot>,
}

impl Outgoing {
    pub(super) fn new(limiter: RateLimiter) -> Self {
        let (requests, queue) = unbounded();
        Self { limiter, flights: Mutex::default(), requests, queue }
    }

    pub(super) fn queue(&self) -> &Receiver<BuildSnapshot> {
        &self.queue
    }

    /// Whether a request is still open.
    pub(super) fn is_wanted(&self, request: &BuildSnapshot) -> bool {
        self.flights.lock().get(&(request.region, request.to.id)).is_some_and(|entry| entry.waits_for(request))
    }

    /// A request is done, or could not be: forgets it, or keeps what was built until it may leave. False when it is not
    /// wanted any more.
    pub(super) fn built(&self, request: &BuildSnapshot, built: Option<(Arc<BuiltSnapshot>, Transfer)>) -> bool {
        let mut flights = self.flights.lock();
        let Entry::Occupied(mut found) = flights.entry((request.region, request.to.id)) else { return false };
        // Another request may have replaced this one, and is served by itself.
        if !found.get().waits_for(request) {
            return false;
        }
        match built {
            Some((snapshot, transfer)) => found.get_mut().flight = Flight::Built(snapshot, transfer),
            None => drop(found.remove()),
        }
        true
    }
}

impl Snapshots {
    /// A leader wants a snapshot built.
    pub(super) fn request_build(&self, request: BuildSnapshot) {
        let entry = Outbound { generation: request.generation, store: request.to.store_id, flight: Flight::Requested };
        let replaced = self.outgoing.flights.lock().insert((request.region, request.to.id), entry);
        self.discards.discard(replaced);
        // After the entry is there: the worker builds only what is wanted.
        self.outgoing.requests.send(request).expect("the queue's other end lives as long as this one");
    }

    /// A snapshot is no use any more.
    pub(super) fn cancel(&self, cancel: CancelSnapshot) {
        let removed = self.outgoing.flights.lock().remove(&(cancel.region, cancel.to));
        let Some(Outbound { store, flight, .. }) = removed else { return };
        let to_it = |transfer: &snapshot::TransferStatus| {
            transfer.direction == Direction::Outgoing
                && transfer.region == cancel.region
                && transfer.peer_store == store
        };
        self.transfers.cancel(to_it, CancelReason::Requested);
        // After the transfer is cancelled: its end then counts as a cancellation, and not as a failure.
        self.discards.discard(flight);
    }

    /// Hands a snapshot that was built to the carrier.
    pub(super) fn send(self: &Arc<Self>, send: SendSnapshot) {
        let SendSnapshot { generation, message, .. } = send;
        let (region, to) = (message.region, message.to);
        let mut flights = self.outgoing.flights.lock();
        let built = flights.get_mut(&(region, to.id)).filter(|entry| entry.generation == generation);
        let built = built.map(|entry| std::mem::replace(&mut entry.flight, Flight::Sent));
        drop(flights);
        // The carrier may keep the responder for long, which must not keep the engines open.
        let weak = Arc::downgrade(self);
        let outcome = Responder::new(move |delivered: Option<()>| {
            let Some(snapshots) = weak.upgrade() else { return };
            let mut flights = snapshots.outgoing.flights.lock();
            let ours = |entry: &Outbound| entry.generation == generation && matches!(entry.flight, Flight::Sent);
            if flights.get(&(region, to.id)).is_some_and(ours) {
                flights.remove(&(region, to.id));
            }
            drop(flights);
            let sent = Completion::SnapshotSent { to: to.id, delivered: delivered.is_some() };
            snapshots.router.complete(region, generation, sent);
        });
        // After the responder exists: dropping it tells raft that the snapshot was not sent.
        let Some(Flight::Built(snapshot, transfer)) = built else { return };
        let now = self.env.clock.now();
        let (weak, bytes) = (Arc::downgrade(self), snapshot.manifest().file_bytes());
        let mut delivery =
            Delivery::begin(snapshot, transfer, self.outgoing.limiter.clone(), self.env.config.snapshots.send, now);
        delivery.on_wish_for_split(move || {
            if let Some(snapshots) = weak.upgrade() {
                snapshots.split_for_receiver(region, bytes);
            }
        });
        self.env.carrier.carry(Shipment { to: to.store_id, message, delivery, outcome });
    }
}
