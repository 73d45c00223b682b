//! Received and verified snapshots, until their peers take or decline them.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use region::{Input, RegionMessage};
use slog::warn;
use snapshot::{Announced, Offer, Received, Reception, Receptions, Refusal, Transfer};
use types::{Instant, LogIndex, PeerId, RegionId, StoreId};

use super::Snapshots;

/// Identifies a snapshot: its region, its sender and its index.
type Arrival = (RegionId, PeerId, LogIndex);

/// Snapshots on their way in. An arrived snapshot still counts as in flight, which bounds their number.
pub(super) struct Incoming {
    receptions: Receptions,
    arrived: Mutex<BTreeMap<Arrival, (Received, Transfer)>>,
}

impl Incoming {
    pub(super) fn new(receptions: Receptions) -> Self {
        Self { receptions, arrived: Mutex::default() }
    }
}

impl Snapshots {
    /// Begins to receive a snapshot that the lifecycle has accepted, if the limits and the disk allow it.
    pub(crate) fn begin_reception(
        &self,
        from_store: StoreId,
        announced: Announced,
        manifest: Bytes,
    ) -> Result<Reception, Refusal> {
        let offer = Offer { announced, from_store, manifest, free_bytes: self.disk.for_incoming() };
        let reception =
            self.incoming.receptions.offer(&offer, self.env.clock.now()).map_err(|error| error.refusal())?;
        // From now on the snapshot's bytes count as used.
        self.disk.refresh();
        Ok(reception)
    }

    /// Drops the interrupted receptions that have waited too long for their senders.
    pub(crate) fn expire(&self, now: Instant) {
        self.incoming.receptions.expire(now);
    }

    /// Keeps a verified snapshot, and gives its message to the peer.
    pub(crate) fn arrive(&self, message: RegionMessage, received: Received, transfer: Transfer) {
        let region = message.region;
        let from = message.from.id;
        let index = LogIndex(message.raft.get_snapshot().get_metadata().index);
        if !self.may_install(region, received.manifest().file_bytes()) {
            warn!(self.env.logger, "a snapshot is dropped, because the disk has no room for its compaction";
                "region_id" => region.0);
            return self.discards.discard(Some((received, transfer)));
        }
        let replaced = self.incoming.arrived.lock().insert((region, from, index), (received, transfer));
        // Its files are removed without the lock.
        drop(replaced);
        // After the snapshot is kept: a peer that takes the message needs the files at once (D10).
        if !self.router.force_send(region, Input::Message(Box::new(message))) {
            self.decline(region, from, index);
        }
    }

    /// Must follow the installation of a snapshot, whose files may have added much to the backlog of compactions.
    pub(crate) fn note_installed(&self) {
        self.disk.refresh();
    }

    /// Takes an arrived snapshot out for its peer.
    pub(crate) fn take(&self, region: RegionId, from: PeerId, index: LogIndex) -> Option<(Received, Transfer)> {
        self.incoming.arrived.lock().remove(&(region, from, index))
    }

    /// Drops a snapshot that its peer does not want.
    pub(super) fn decline(&self, region: RegionId, from: PeerId, index: LogIndex) {
        self.discards.discard(self.take(region, from, index));
    }

    /// Drops all snapshots that have arrived for a region.
    pub(crate) fn forget(&self, region: RegionId) {
        let mut arrived = self.incoming.arrived.lock();
        let of_region = |(other, ..): &&Arrival| *other == region;
        let keys: Vec<Arrival> = arrived.keys().filter(of_region).copied().collect();
        let mut dropped = Vec::new();
        for key in &keys {
            dropped.extend(arrived.remove(key));
        }
        drop(arrived);
        self.discards.discard(dropped);
    }
}
