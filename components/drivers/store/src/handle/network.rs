//! What comes from other stores: messages, liveness heartbeats and snapshots.

use bytes::Bytes;
use lease::Signal;
use raft_proto::eraftpb::MessageType;
use region::{Input, LeaseInput, Note, RegionMessage, StoreInput};
use snapshot::{Received, Reception, Refusal, Transfer, TransferStatus};
use types::StoreId;

use super::StoreHandle;
use crate::env::{StoreState, metrics};
use crate::peer::Undelivered;

impl StoreHandle {
    /// Takes a message that came from another store; dropped when its mailbox is full, too many bytes wait, or its
    /// region is not here.
    pub fn receive(&self, message: RegionMessage) {
        let message = Box::new(message);
        let metrics = &self.parts.env.metrics;
        let kind = metrics::message_type(&message);
        metrics.messages_received[kind].inc();
        let here = message.to.store_id == self.parts.env.ident.store;
        // A snapshot's message comes with its data, and is judged before that: see `offer_snapshot`.
        let bare_snapshot = message.note.is_none() && message.raft.get_msg_type() == MessageType::MsgSnapshot;
        // A store that replays its logs, stops or hangs wants no leadership (B7). Its other pollers would still say
        // yes.
        let unwanted =
            message.is_pre_transfer() && (self.state() != StoreState::Serving || self.parts.liveness.hangs());
        // A connection may be older than the ban, and a request to absorb older than the recovery fence (U3, U4).
        let is_barred = self.is_banned(message.from.store_id)
            || matches!(&message.note, Some(Note::Absorb(source)) if self.parts.lifecycle.recovery_fences().cover(&source.descriptor));
        let is_delivered = if !here || bare_snapshot || unwanted || is_barred { false } else { self.deliver(message) };
        if !is_delivered {
            metrics.messages_dropped[kind].inc();
        }
    }

    /// Puts a message into its region's mailbox, or has the peer made that it is for. False when it is dropped.
    fn deliver(&self, message: Box<RegionMessage>) -> bool {
        if let Some(Note::AskIndex { number }) = message.note {
            // The lease must be valid after the question has arrived (V6).
            let asked = LeaseInput::IndexAsked { from: message.from, number, at: self.parts.env.clock.uptime() };
            return self.parts.router.send(message.region, Input::Lease(asked));
        }
        match self.parts.router.deliver(message) {
            Ok(()) => true,
            Err(Undelivered::NoPeer(message)) => self.parts.lifecycle.receive(message),
            Err(Undelivered::Dropped) => false,
        }
    }

    /// Takes a liveness heartbeat or a response from another store. The response to a heartbeat leaves within this
    /// call.
    pub fn receive_signal(&self, signal: Signal) {
        if !self.is_banned(signal.from) {
            self.parts.liveness.receive(signal);
        }
    }

    /// Judges a snapshot that another store offers, by its head: raft's message and its manifest. What it gives takes
    /// the data in.
    ///
    /// # Errors
    /// What to answer the sender when it is not wanted, or not now.
    pub fn offer_snapshot(
        &self,
        from: StoreId,
        message: &RegionMessage,
        manifest: Bytes,
    ) -> Result<Reception, Refusal> {
        self.parts.lifecycle.offer_snapshot(from, message, manifest)
    }

    /// Takes a snapshot whose data is there and verified: its message goes to its peer, which decides about it. Until
    /// it is applied the transfer counts as in flight.
    pub fn snapshot_received(&self, message: RegionMessage, received: Received, transfer: Transfer) {
        self.parts.snapshots.arrive(message, received, transfer);
    }

    /// The snapshots in flight, in the order in which they began.
    pub fn snapshots(&self) -> Vec<TransferStatus> {
        self.parts.snapshots.list()
    }

    /// Notes that nothing can be delivered to a store just now.
    pub fn unreachable(&self, store: StoreId) {
        // A sleeping region has nothing on its way.
        for view in self.parts.liveness.awake().into_iter().filter_map(|region| self.region(region)) {
            if let Some(peer) = view.descriptor.peer_on(store) {
                // A full mailbox has more urgent news, and raft finds out by itself.
                self.parts.router.send(view.descriptor.id, Input::Store(StoreInput::Unreachable { peer: peer.id }));
            }
        }
    }
}
