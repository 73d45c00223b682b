//! The interface through which snapshots leave the store.

use region::RegionMessage;
use snapshot::Delivery;
use types::{Responder, StoreId};

/// Told `Some` when a snapshot arrived, `None` when it did not.
pub type DeliveryResponder = Responder<Option<()>>;

/// Carries snapshots to other stores, beside the [`Outbox`](crate::Outbox) that carries messages: on a stream of their
/// own, with flow control.
pub trait SnapshotCarrier: Send + Sync + 'static {
    /// Transfers a snapshot to its receiver. Must not block: the transfer runs elsewhere, and ends with
    /// [`Shipment::end`].
    fn carry(&self, shipment: Shipment);
}

/// An outgoing snapshot: the message for the receiver, and the delivery of the data.
pub struct Shipment {
    /// The receiver's store.
    pub to: StoreId,
    /// Raft's message. The receiver's peer gets it once the data is there and verified.
    pub message: RegionMessage,
    /// The data.
    pub delivery: Delivery,
    /// Gets the result.
    pub(crate) outcome: DeliveryResponder,
}

impl Shipment {
    /// Returns the message, the data and the responder for the result. Dropping the responder means that the snapshot
    /// was not delivered.
    pub fn into_parts(self) -> (RegionMessage, Delivery, DeliveryResponder) {
        (self.message, self.delivery, self.outcome)
    }

    /// Reports the result.
    pub fn end(self, delivered: bool) {
        self.outcome.respond(delivered.then_some(()));
    }
}

/// The carrier of a store without neighbours: nothing arrives.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoCarrier;

impl SnapshotCarrier for NoCarrier {
    fn carry(&self, shipment: Shipment) {
        shipment.end(false);
    }
}
