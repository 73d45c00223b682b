//! The trait of the log engine, and its batches.

use bytes::Bytes;
use raft_proto::eraftpb::Entry;
use types::{InstanceId, LogIndex, PeerId, RegionId, StoreId, Term};

use super::{HardState, HeartbeatAnswer, Lifecycle, RegionLogState, StoreIdent};
use crate::error::Result;
use crate::marker::SnapshotMarker;

/// One change of the log engine.
#[derive(Clone, Debug, PartialEq)]
pub enum LogOp {
    /// Replaces the log from the first entry's index on by the entries, and the hard state with them. A region's
    /// records are in ready order, its entries without a gap (D1).
    Append {
        /// The region.
        region: RegionId,
        /// The peer that the log belongs to.
        peer: PeerId,
        /// The entries; may be empty, then only the hard state is written.
        entries: Vec<Entry>,
        /// The newest term and vote, not those of some ready. The commit index may be older (D1). An unchanged hard
        /// state costs no record.
        hard_state: HardState,
    },
    /// Deletes the entries below an index (D5). Has no effect if the log belongs to another peer by now, because
    /// clean-up may come late.
    DeleteTo {
        /// The region.
        region: RegionId,
        /// The peer that the log belongs to.
        peer: PeerId,
        /// The first index that stays.
        end: LogIndex,
    },
    /// Writes the lifecycle record.
    PutLifecycle {
        /// The region.
        region: RegionId,
        /// The record.
        lifecycle: Lifecycle,
    },
    /// Raises the commit floor: a lower bound of the commit index that is kept apart from the hard state, so that
    /// raising it cannot undo a newer vote (D7). Never lowers it.
    RaiseCommitFloor {
        /// The region.
        region: RegionId,
        /// The new floor.
        floor: LogIndex,
    },
    /// Deletes hard state, commit floor and all entries; the lifecycle record stays, with no peer and this next peer
    /// id (D9).
    Remove {
        /// The region.
        region: RegionId,
        /// No peer with a smaller id may be created again.
        next_peer: PeerId,
    },
    /// Adds the marker of a snapshot that is being installed, and replaces an older marker of the region (D10).
    /// `Remove`, `PutLifecycle` and an empty `Append` in the same batch reset the log.
    PutMarker(Box<SnapshotMarker>),
    /// Deletes the marker, after the snapshot's data are durable in S (D10).
    DropMarker {
        /// The region.
        region: RegionId,
    },
    /// Writes the store's identity (D14).
    PutIdent(StoreIdent),
    /// Remembers another store's instance id (D14).
    PutInstance {
        /// The other store.
        store: StoreId,
        /// Its instance at first contact.
        instance: InstanceId,
    },
    /// Replaces the last state from the coordinator.
    PutTold(HeartbeatAnswer),
    /// Replaces the membership list (C7), whose bytes the engine does not interpret. Only after
    /// [`LogEngine::raise_format`].
    PutMembershipList(Bytes),
}

/// Changes of many regions that become visible and durable together.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogBatch {
    /// The changes, in order.
    pub ops: Vec<LogOp>,
}

impl LogBatch {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }
}

/// Whether a write waits for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Durable when the call returns.
    Synced,
    /// Ordered after earlier writes, and durable with the next synced write. For clean-up only.
    Buffered,
}

/// L's records of one region, read at a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionLog {
    /// The region.
    pub region: RegionId,
    /// Its lifecycle record.
    pub lifecycle: Option<Lifecycle>,
    /// Its hard state, with the peer that it belongs to.
    pub state: Option<RegionLogState>,
    /// The commit floor; zero when none was raised.
    pub commit_floor: LogIndex,
    /// First and last index of its entries; `None` when it has no entry.
    pub bounds: Option<(LogIndex, LogIndex)>,
}

/// Counts since the engine was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStatistics {
    /// Bytes appended to the write-ahead log, before compaction.
    pub bytes_written: u64,
    /// Calls that waited for the disk.
    pub syncs: u64,
    /// How long they waited, in microseconds, all together.
    pub sync_micros: u64,
    /// Bytes that the engine holds on disk, about.
    pub disk_bytes: u64,
}

/// Raft logs of all regions of a store.
///
/// A region has one writer at a time. Clean-up is the exception: a batch with only [`LogOp::DeleteTo`] may be written
/// while another thread appends to the same regions. Writers of different regions, and all readers, may run in
/// parallel.
///
/// Everything that an engine holds when it is opened must be durable, also writes that were never synced. A restarted
/// store votes and acknowledges by these records, and another crash must not undo that (D1).
pub trait LogEngine: Send + Sync + 'static {
    /// Writes a batch completely or not at all.
    ///
    /// # Errors
    /// After a failed sync the engine is poisoned: this and every later write fails (D15). `PeerMismatch` when an
    /// `Append` names another peer than the region's state does; nothing is written then.
    fn write(&self, batch: LogBatch, durability: Durability) -> Result<()>;

    /// How far the log is on disk, as a count of writes. It grows with each synced write that changes a record. It
    /// never falls, also across crashes, unless the disk loses synced writes (H3). Does not block.
    fn synced_to(&self) -> u64;

    /// The store's identity; `None` before its bootstrap is complete.
    fn ident(&self) -> Result<Option<StoreIdent>>;

    /// The remembered instance ids of other stores.
    fn instances(&self) -> Result<Vec<(StoreId, InstanceId)>>;

    /// The last state from the coordinator; `None` before the first one.
    fn told(&self) -> Result<Option<HeartbeatAnswer>>;

    /// The membership list; `None` unless the store's cluster has a hosted coordinator.
    fn membership_list(&self) -> Result<Option<Bytes>>;

    /// Makes releases without system regions refuse the store, for ever. Durable when it returns; a repetition does
    /// nothing. It must come before the first write of a membership list or a system peer, to either engine (C1).
    fn raise_format(&self) -> Result<()>;

    /// The markers of unfinished snapshots, ordered by region (D8, D10).
    fn markers(&self) -> Result<Vec<SnapshotMarker>>;

    /// L's records of all regions, ordered by region.
    fn regions(&self) -> Result<Vec<RegionLog>>;

    /// L's records of one region; `None` if there are none.
    fn region(&self, region: RegionId) -> Result<Option<RegionLog>>;

    /// The entries from `low` (included) to `high` (excluded), without a gap. The result ends after the entry with
    /// which it reaches `max_bytes`, and has at least one entry. It is shorter if the log is.
    fn entries(
        &self,
        region: RegionId,
        peer: PeerId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>>;

    /// The term of the entry at an index; `None` when it is not there.
    fn term(&self, region: RegionId, peer: PeerId, index: LogIndex) -> Result<Option<Term>>;

    /// About how many bytes the entries from `low` to `high` (excluded) take.
    fn approximate_bytes(&self, region: RegionId, low: LogIndex, high: LogIndex) -> Result<u64>;

    /// Says whether the disk is nearly full. If so, the engine frees the space of deleted entries soon, and does not
    /// wait for many of them.
    fn set_low_on_space(&self, _: bool) {}

    /// Lets the engine move entries from memory to tables, if this is a cheap moment. The store calls it regularly,
    /// right after it has deleted the entries that it can.
    fn tidy(&self) -> Result<()> {
        Ok(())
    }

    /// How many bytes of entries the engine can keep in memory. Entries that live longer are written a second time.
    fn memtable_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Frees the space of deleted entries, if they are a large part of the engine. Blocks until that is done. An engine
    /// with many writes frees the space by itself.
    fn reclaim(&self) -> Result<()> {
        Ok(())
    }

    /// About how many bytes the compactions that wait may write before they delete anything (D18).
    fn compaction_bytes(&self) -> u64 {
        0
    }

    /// The engine's files, if it has any (H6).
    fn data_files(&self) -> Option<&dyn crate::DataFiles> {
        None
    }

    /// Counts for metrics and benchmarks.
    fn statistics(&self) -> LogStatistics;
}
