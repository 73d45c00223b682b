//! Snapshots between members of one process.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded, never};
use node::members::Sealed;
use parking_lot::Mutex;
use region::RegionMessage;
use runtime::spawn::{Spawner, ThreadSpawner};
use snapshot::{Answer, Delivery, DeliveryStep, Reception, ReceptionStep, SendError};
use store::{Shipment, StoreHandle};
use types::{Instant, StoreId};

use crate::network::LocalNetwork;

/// Most snapshots of one member that wait for the one before them; more are dropped, and raft asks again.
const MAX_WAITING: usize = 64;

/// Bytes of a snapshot that are looked through at once.
const VERIFY_BYTES: usize = 4 << 20;

/// Longest pause for the sake of the bandwidth; after it the sender checks that both members are still there.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Carry the members' snapshots to each other: each one's own, one after another, on a thread that is started with the
/// first and ends when the member leaves.
#[derive(Default)]
pub(crate) struct SnapshotSenders(Mutex<BTreeMap<StoreId, Sender<Job>>>);

/// A snapshot and the store that it is for.
type Job = (StoreId, Sealed<Shipment>);

impl SnapshotSenders {
    /// Has a snapshot carried. It is dropped when too many wait, and when its sender has left.
    pub(crate) fn send(&self, network: &LocalNetwork, to: StoreId, shipment: Sealed<Shipment>) {
        let from = shipment.from();
        let mut senders = self.0.lock();
        if network.store(from).is_none() {
            return;
        }
        let sender = match senders.entry(from) {
            Entry::Occupied(sender) => sender.into_mut(),
            Entry::Vacant(entry) => {
                let (queue, waiting) = bounded(MAX_WAITING);
                let sender = SnapshotSender { network: network.clone(), from };
                // The thread is not joined: it would wait for itself when it holds the last handle of its store.
                let started = ThreadSpawner.spawn(&format!("carrier-{from}"), Box::new(move || sender.run(&waiting)));
                if started.is_err() {
                    return;
                }
                entry.insert(queue)
            }
        };
        // Raft asks again for one that did not arrive.
        let _ = sender.try_send((to, shipment));
    }

    /// Ends a member's sender.
    pub(crate) fn stop(&self, from: StoreId) {
        self.0.lock().remove(&from);
    }
}

/// Takes snapshots to their receivers.
struct SnapshotSender {
    network: LocalNetwork,
    from: StoreId,
}

/// Why a snapshot did not arrive. Raft asks for another one, so the reason is not kept.
struct Failed;

impl From<SendError> for Failed {
    fn from(_: SendError) -> Self {
        Self
    }
}

impl SnapshotSender {
    fn run(&self, waiting: &Receiver<Job>) {
        for (to, shipment) in waiting {
            let Some((_, shipment)) = self.network.open(to, shipment) else { continue };
            let (message, mut delivery, outcome) = shipment.into_parts();
            let delivered = self.deliver(to, &message, &mut delivery).ok();
            // Its files are gone when its sender hears of the end.
            drop(delivery);
            outcome.respond(delivered);
        }
    }

    /// Both ends, if they are still members.
    fn ends(&self, to: StoreId) -> Result<(StoreHandle, StoreHandle), Failed> {
        Ok((self.network.store(self.from).ok_or(Failed)?, self.network.store(to).ok_or(Failed)?))
    }

    fn deliver(&self, to: StoreId, message: &RegionMessage, delivery: &mut Delivery) -> Result<(), Failed> {
        let (_, receiver) = self.ends(to)?;
        let manifest = delivery.manifest().clone();
        let mut reception = receiver.offer_snapshot(self.from, message, manifest).map_err(|_| Failed)?;
        let result = self.drive(to, message, delivery, &mut reception);
        reception.interrupted(receiver.now());
        result
    }

    fn drive(
        &self,
        to: StoreId,
        message: &RegionMessage,
        delivery: &mut Delivery,
        reception: &mut Reception,
    ) -> Result<(), Failed> {
        delivery.connected();
        delivery.answer(reception.wanted())?;
        loop {
            let (sender, receiver) = self.ends(to)?;
            match delivery.step(sender.now())? {
                DeliveryStep::Delivered => return Ok(()),
                DeliveryStep::WaitUntil(moment) => pause(sender.now(), moment),
                DeliveryStep::Chunk(chunk) => {
                    let taken = reception.take(&chunk, receiver.now()).map_err(|_| Failed)?;
                    pause(receiver.now(), taken.ready_at);
                    taken.answer.map_or(Ok(()), |answer| delivery.answer(answer))?;
                }
                // Every chunk was answered: what is missing now was not sent.
                DeliveryStep::Wait if !reception.has_all() => return Err(Failed),
                DeliveryStep::Wait => {
                    let step = reception.step(VERIFY_BYTES, receiver.now()).map_err(|_| Failed)?;
                    if let ReceptionStep::Received(received, transfer) = step {
                        receiver.snapshot_received(message.clone(), received, transfer);
                        delivery.answer(Answer::Received)?;
                    }
                }
            }
        }
    }
}

/// Waits until a moment, or a while.
fn pause(now: Instant, until: Instant) {
    let wait = until.since(now).min(MAX_PAUSE);
    if !wait.is_zero() {
        // Nothing is ever sent: a pause that can be seen for what it is.
        let _ = never::<()>().recv_timeout(wait);
    }
}
