//! The streams of snapshots of one process, and their packets.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use region::RegionMessage;
use snapshot::{Answer, Chunk, Delivery, Reception};
use store::{DeliveryResponder, Shipment, SnapshotCarrier};
use types::{InstanceId, Instant, RegionId, StoreId};

use super::cell::{Life, Outgoing};

/// A stream: the life of the process that opened it, and its number there.
pub(crate) type StreamId = (u64, u64);

/// A packet of a stream.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) stream: StreamId,
    /// Its place in its direction of the stream.
    pub(crate) number: u64,
    pub(crate) word: Word,
}

/// What a packet of a stream says.
#[derive(Clone, Debug)]
pub(crate) enum Word {
    /// Who sends, to whom, and what.
    Offer {
        from: StoreId,
        to: StoreId,
        instance: InstanceId,
        message: Arc<RegionMessage>,
        manifest: Bytes,
    },
    Chunk(Chunk),
    Answer(Answer),
    /// The other end no longer knows the stream.
    Reset,
}

impl Word {
    /// Damages it on its way, where it is of many bytes.
    pub(crate) fn garble(&mut self, at: u64) {
        let bytes = match self {
            Self::Chunk(chunk) => &mut chunk.data,
            Self::Offer { manifest, .. } => manifest,
            Self::Answer(_) | Self::Reset => return,
        };
        let mut damaged = bytes.to_vec();
        if let Some(place) = at.checked_rem(damaged.len() as u64) {
            damaged[place as usize] ^= 1 << (at >> 32 & 7);
        }
        *bytes = damaged.into();
    }
}

impl SnapshotCarrier for Life {
    fn carry(&self, shipment: Shipment) {
        self.give(Outgoing::Shipment(Box::new(shipment)));
    }
}

/// A snapshot on its way out.
pub(crate) struct Outbound {
    pub(crate) to: usize,
    pub(crate) message: Arc<RegionMessage>,
    pub(crate) delivery: Delivery,
    pub(crate) outcome: DeliveryResponder,
    /// The number of the stream that is open, or will be.
    pub(crate) stream: u64,
    pub(crate) streams: u32,
    pub(crate) sent: u64,
    pub(crate) heard: u64,
    /// When the other end was heard of last.
    pub(crate) heard_at: Instant,
}

/// A snapshot on its way in.
pub(crate) struct Inbound {
    pub(crate) reception: Reception,
    pub(crate) message: Arc<RegionMessage>,
    pub(crate) waiting: VecDeque<Chunk>,
    pub(crate) sent: u64,
    pub(crate) heard: u64,
    pub(crate) heard_at: Instant,
}

/// The streams of a process.
#[derive(Default)]
pub(crate) struct Streams {
    opened: u64,
    pub(crate) shipments: u64,
    pub(crate) outbound: BTreeMap<u64, Outbound>,
    pub(crate) inbound: BTreeMap<(usize, StreamId), Inbound>,
    /// The newest stream of each process that sends: an offer that comes twice opens none.
    pub(crate) newest: BTreeMap<(usize, u64), u64>,
}

impl Streams {
    /// Whether nothing is on its way.
    pub(crate) fn is_idle(&self) -> bool {
        self.outbound.is_empty() && self.inbound.is_empty()
    }

    /// What a shipment is of, and for whom.
    pub(crate) fn shipped(&self, shipment: u64) -> Option<(RegionId, StoreId)> {
        self.outbound.get(&shipment).map(|outbound| (outbound.message.region, outbound.message.to.store_id))
    }

    pub(crate) fn open(&mut self, shipment: u64) -> Option<&mut Outbound> {
        self.opened += 1;
        let stream = self.opened;
        let outbound = self.outbound.get_mut(&shipment)?;
        (outbound.stream, outbound.sent, outbound.heard) = (stream, 0, 0);
        outbound.streams += 1;
        Some(outbound)
    }
}
