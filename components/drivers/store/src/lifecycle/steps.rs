//! Changes of S that no raft log can replay. The running store and the restart share this code.

use std::sync::Arc;

use engine::{
    Birth, Disk, Family, HardState, IterRange, Lifecycle, LogOp, SnapshotMarker, StateBatch, StateEngine, StateOp,
    WriterId, meta,
};
use snapshot::Received;
use types::{KeyRange, KeySet, PeerId, RegionDescriptor, Round, Term};

use crate::disk::{flush_fence, read_round};
use crate::env::Engines;
use crate::error::StoreError;

/// A cleared range is worth a compaction if less than one in so many bytes of the disk is free.
const FREE_SHARE: u64 = 3;

/// Writes to S with the lifecycle's own numbers (D3).
pub(crate) struct StateWriter {
    state: Arc<dyn StateEngine>,
    disk: Arc<dyn Disk>,
    written: Round,
}

impl StateWriter {
    /// Continues after the newest batch in the engine.
    pub(crate) fn open(engines: &Engines) -> Result<Self, StoreError> {
        let written = read_round(&*engines.state, WriterId::Lifecycle)?;
        Ok(Self { state: Arc::clone(&engines.state), disk: Arc::clone(&engines.disk), written })
    }

    /// Writes a batch, and returns its round. A cleared range is noted for a compaction if it may hide blobs (D20), or
    /// if the disk needs its space: an engine without writes would keep the old files (D18).
    pub(crate) fn write(&mut self, mut batch: StateBatch) -> Result<Round, StoreError> {
        let round = self.written.next();
        batch.set_round(WriterId::Lifecycle, round);
        let is_short = || self.disk.space().is_some_and(|space| space.available < space.capacity / FREE_SHARE);
        if batch.ops().iter().any(|op| matches!(op, StateOp::DeleteRange(..))) && (self.state.has_blobs() || is_short())
        {
            note_cleared(&mut batch, round);
        }
        self.state.write(&batch)?;
        self.written = round;
        Ok(round)
    }

    /// The newest round.
    pub(super) fn written(&self) -> Round {
        self.written
    }

    /// Waits until all written batches are durable.
    pub(crate) fn flush_fence(&self) -> Result<(), StoreError> {
        flush_fence(&*self.state, &[(WriterId::Lifecycle, self.written)])
    }
}

/// Adds a note for each range that a batch deletes. The notes and the tombstones are durable together (D2).
fn note_cleared(batch: &mut StateBatch, round: Round) {
    let deleted = |op: &StateOp| match op {
        StateOp::DeleteRange(Family::User(_), range) => Some(range.clone()),
        _ => None,
    };
    let keys: KeySet = batch.ops().iter().filter_map(deleted).collect();
    for range in keys.ranges() {
        let cleared = meta::Cleared { round, range };
        batch.put(Family::Meta, cleared.key(), cleared.encode());
    }
}

/// L's records of a peer that is born with its region, and durable in S already (D7).
pub(crate) fn birth_records(descriptor: &RegionDescriptor, peer: PeerId) -> [LogOp; 2] {
    let region = descriptor.id;
    let mut hard_state = HardState::BORN;
    // Stores order the coordinator's leaders by term, so a successor's terms must lie above those of the lost region
    // (U7).
    if descriptor.is_system() {
        hard_state.term = hard_state.term.max(Term(descriptor.epoch.version));
    }
    let lifecycle = Lifecycle { peer: Some(peer), next_peer: PeerId(peer.0 + 1), birth: Birth::Bootstrap };
    [LogOp::PutLifecycle { region, lifecycle }, LogOp::Append { region, peer, entries: Vec::new(), hard_state }]
}

/// Adds range tombstones to a batch. A crash may undo them like any other write (D6).
pub(crate) fn clear(batch: &mut StateBatch, range: &KeyRange) {
    for family in Family::OF_REGIONS {
        batch.delete_range(family, range.clone());
    }
}

/// Adds range tombstones only where the range has keys. The caller has reserved the range, so no key is added
/// meanwhile. An uninitialized peer's range is usually empty: an unnecessary tombstone would need a flush, and RocksDB
/// would then put the ingested files into its first level.
fn clear_keys(state: &dyn StateEngine, batch: &mut StateBatch, range: &KeyRange) -> Result<(), StoreError> {
    for family in Family::OF_REGIONS {
        if holds_keys_of(state, family, range)? {
            batch.delete_range(family, range.clone());
        }
    }
    Ok(())
}

/// Whether a range has any key.
pub(crate) fn holds_keys(state: &dyn StateEngine, range: &KeyRange) -> Result<bool, StoreError> {
    for family in Family::OF_REGIONS {
        if holds_keys_of(state, family, range)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn holds_keys_of(state: &dyn StateEngine, family: Family, range: &KeyRange) -> Result<bool, StoreError> {
    let keys = IterRange { key_only: true, ..IterRange::new(range.clone()) };
    Ok(state.iter(family, keys)?.seek_to_first()?)
}

/// Installs a snapshot (D10): clears the ranges of the marker, ingests the files, then writes the region's records and
/// the data without files. After a crash, the restart calls this function again, as long as L has the marker.
pub(crate) fn install(
    writer: &mut StateWriter,
    marker: &SnapshotMarker,
    received: &mut Received,
) -> Result<(), StoreError> {
    // Before the files: a tombstone that is written after an ingest would delete the ingested keys (D10).
    let mut batch = StateBatch::default();
    marker.absorbed.iter().for_each(|(region, _)| meta::delete_region(&mut batch, *region));
    for range in marker.clear.iter().filter(|range| !range.is_system()) {
        clear_keys(&*writer.state, &mut batch, range)?;
    }
    if !batch.is_empty() {
        writer.write(batch)?;
    }
    let files = received.ingest_files()?;
    if !files.is_empty() {
        writer.state.ingest(&files)?;
    }
    // After the files: S must not say that the region is at this index before it has the region's data (D10).
    let mut batch = StateBatch::default();
    let apply_state = engine::ApplyState {
        applied: marker.index,
        applied_term: marker.term,
        truncated: marker.index,
        truncated_term: marker.term,
    };
    meta::put_region(&mut batch, &meta::RegionState { descriptor: marker.descriptor.clone(), apply_state });
    // A region is not frozen when a snapshot of it is built. But this peer may have been frozen, and have missed the
    // thaw.
    meta::put_freeze(&mut batch, marker.region(), None);
    // A leader of an older release sends no list. The list that the store already has stays true.
    if !marker.range_changes.is_empty() {
        meta::put_range_changes(&mut batch, marker.region(), &marker.range_changes);
    }
    received.put_inline(&mut batch);
    writer.write(batch)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::memory::MemDisk;
    use types::ColumnFamily;

    use super::*;

    #[test]
    fn each_cleared_key_is_noted_once() {
        let state = MemDisk::default().open_state().unwrap();
        let mut batch = StateBatch::default();
        for (start, end) in [("a", "m"), ("a", "c"), ("x", "")] {
            clear(&mut batch, &KeyRange::new(start, end));
        }
        batch.delete_range(ColumnFamily::Write, KeyRange::new("p", "q"));
        note_cleared(&mut batch, Round(7));
        state.write(&batch).unwrap();
        let expected = [KeyRange::new("a", "m"), KeyRange::new("p", "q"), KeyRange::new("x", "")]
            .map(|range| meta::Cleared { round: Round(7), range });
        assert_eq!(meta::read_cleared(&state).unwrap(), expected);
    }

    #[test]
    fn a_cleared_range_is_noted_only_if_the_disk_needs_its_space() {
        let disk = MemDisk::default();
        let state = Arc::new(disk.open_state().unwrap());
        let mut writer = StateWriter { state: state.clone(), disk: Arc::new(disk.clone()), written: Round(0) };
        disk.set_capacity(1 << 20);
        let notes = [0, 900 << 10].map(|foreign_bytes| {
            disk.set_foreign_bytes(foreign_bytes);
            let mut batch = StateBatch::default();
            clear(&mut batch, &KeyRange::new("a", "m"));
            writer.write(batch).unwrap();
            meta::read_cleared(&*state).unwrap().len()
        });
        assert_eq!(notes, [0, 1]);
    }

    #[test]
    fn only_families_with_keys_in_the_range_are_cleared() {
        let state = MemDisk::default().open_state().unwrap();
        let mut batch = StateBatch::default();
        batch.put(ColumnFamily::Write, "b", "inside");
        batch.put(ColumnFamily::Default, "x", "outside");
        state.write(&batch).unwrap();
        let range = KeyRange { start: "a".into(), end: "m".into() };
        let mut batch = StateBatch::default();
        clear_keys(&state, &mut batch, &range).unwrap();
        let write = Family::from(ColumnFamily::Write);
        assert!(matches!(batch.ops(), [StateOp::DeleteRange(family, _)] if *family == write), "{:?}", batch.ops());
    }
}
