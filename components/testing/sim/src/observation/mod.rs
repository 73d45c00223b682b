//! What happens in a simulated cluster, as the checkers see it.

pub mod backup;
pub mod digest;
pub mod etcd;
pub mod key_leases;
pub(crate) mod recorder;
pub(crate) mod trace;
pub mod txn;
pub mod watch;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::memory::{CrashPoint, MemDisk};
use engine::{Durability, Entry, Family, HeartbeatAnswer, LogBatch, RegionLog, SnapshotMarker, StateBatch, StoreIdent};
use lease::PromiseNumber;
use proto::log::Command;
use region::RegionMessage;
use store::RegionView;
use types::{
    ColumnFamily, InstanceId, Instant, KeyRange, LogIndex, RegionDescriptor, RegionId, SafePoints, StoreId, Term,
    Timestamp,
};

use self::txn::TxnEvent;

/// The time of day at which every simulation begins: 2024-01-01 UTC.
pub(crate) const EPOCH_MS: u64 = 1_704_067_200_000;

/// Something that happened, and when.
#[derive(Clone, Debug)]
pub struct Observation {
    /// By the simulation's own clock, which no store sees.
    pub at: Instant,
    /// To whom.
    pub store: StoreId,
    /// What.
    pub event: Event,
}

/// What a disk holds, read past every fault.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DiskContent {
    /// Whose it is; `None` before its bootstrap was complete.
    pub ident: Option<StoreIdent>,
    /// What L holds of every region, ordered by region, with all of its entries.
    pub logs: Vec<(RegionLog, Vec<Entry>)>,
    /// The other stores' lives that L remembers.
    pub instances: Vec<(StoreId, InstanceId)>,
    /// What L remembers of the coordinator's words.
    pub told: Option<HeartbeatAnswer>,
    /// The snapshots that L says are being applied, ordered by region.
    pub markers: Vec<SnapshotMarker>,
    /// All that S holds, ordered by family and key.
    pub pairs: Vec<(Family, Bytes, Bytes)>,
}

impl DiskContent {
    /// What is on a disk now, whether its engines are open or not.
    pub fn of(disk: &MemDisk) -> Self {
        Self {
            ident: disk.peek_ident(),
            logs: disk.peek_log(),
            instances: disk.peek_instances(),
            told: disk.peek_told(),
            markers: disk.peek_markers(),
            pairs: disk.peek_state(),
        }
    }
}

/// What a recovery after a lost quorum means for a store.
#[derive(Clone, Debug)]
pub enum RecoveryEvent {
    /// It is lost for good, although it may run again.
    GivenUp,
    /// It returns after the recovery, and reaches the other failed stores.
    Returned,
    /// It has told a driver that these stores are banned (U3).
    Banned(Vec<StoreId>),
    /// It has told a driver of all its replicas (U5).
    Reported {
        /// The version of its newest recovery fence.
        recovery_fence: u64,
    },
}

/// What can happen to a store. The order of observations is the order in which things took effect. What a store writes
/// while it is bootstrapped or opened is observed like everything else.
#[derive(Clone, Debug)]
pub enum Event {
    /// Its disk was made ready for the first time, or again after it was wiped.
    Bootstrapped {
        /// Who it is.
        ident: StoreIdent,
    },
    /// Its engines were opened, and nothing was written since: this is what is on the disk. Whatever recovery does
    /// comes after it.
    Opened {
        /// What both engines hold.
        content: Arc<DiskContent>,
    },
    /// It refused to open.
    RefusedToOpen {
        /// Its words.
        error: String,
        /// Whether the disk was damaged on purpose, so that refusing is right (D15).
        expected: bool,
    },
    /// The process ended without warning, and the disk fell back. `None` for the disk: the process alone was killed,
    /// and its writes are still there.
    Crashed {
        /// What the disk kept.
        disk: Option<CrashPoint>,
    },
    /// It was stopped in order.
    Stopped,
    /// It met a fatal error and stopped itself.
    Failed {
        /// Its words.
        error: String,
        /// Whether a fault of its disk was injected, so that failing is right.
        expected: bool,
    },
    /// Its disk was emptied.
    Wiped,
    /// Its disk has lost synced writes, while it was down.
    WentBack,
    /// Its disk says that a peer has another history than its leader (H4).
    Diverged {
        /// The peer's region.
        region: RegionId,
    },
    /// A batch is in its log engine. A buffered one is not durable before the next synced one.
    LogWritten {
        /// The batch.
        batch: Arc<LogBatch>,
        /// Whether the call waited for the disk.
        durability: Durability,
    },
    /// A write of its log engine failed. A crash may leave the batch behind or not, as if it had been buffered.
    LogWriteFailed {
        /// The batch.
        batch: Arc<LogBatch>,
    },
    /// A batch is visible in its state engine, and not durable.
    StateWritten {
        /// The batch.
        batch: Arc<StateBatch>,
    },
    /// Everything in its state engine became durable, by a flush that was asked for or by the engine's own; one of the
    /// engine's own comes before the batch that had no more room.
    StateFlushed,
    /// Files were taken over by its state engine: these pairs are visible and durable (D6).
    StateIngested {
        /// The pairs.
        pairs: Arc<Vec<(Family, Bytes, Bytes)>>,
    },
    /// One tick of its clock passed.
    Ticked,
    /// It gave a promise to another store, or renewed one.
    Promised {
        /// The promise.
        number: PromiseNumber,
        /// For how long, by its own clock.
        lasts: Duration,
    },
    /// A reader's check of a region's lease passes at this moment.
    LeaseHeld {
        /// The region.
        region: RegionId,
        /// The term of the lease.
        term: Term,
    },
    /// A message left it. Whether it arrives is the network's affair.
    Sent {
        /// The message.
        message: Arc<RegionMessage>,
    },
    /// A message was handed to it, after its sender's life was found to be the right one (D14).
    Received {
        /// The message.
        message: Arc<RegionMessage>,
        /// The life of the disk that sent it.
        instance: InstanceId,
    },
    /// A region's role, leader or term changed.
    RegionChanged {
        /// The region now.
        view: RegionView,
    },
    /// It serves a region no more: its peer there was removed.
    RegionGone {
        /// The region.
        region: RegionId,
    },
    /// It says that a region's replicas differ.
    ReplicasDiffer {
        /// The region.
        region: RegionId,
        /// The index at which they were compared.
        index: LogIndex,
    },
    /// A proposal was answered; the number tells proposals apart.
    Answered {
        /// The proposal's number, as in [`Event::Requested`].
        number: u64,
        /// Whether the answer promises that the proposal took effect.
        applied: bool,
    },
    /// A proposal or read was handed to it. Each is answered: with *unknown* when the store goes away.
    Requested {
        /// The request's number, unique in the run.
        number: u64,
        /// The region that is asked.
        region: RegionId,
        /// What is to be written; `None` for a read.
        command: Option<Arc<Command>>,
    },
    /// Its read of a user's key passes the check of the range guard at this moment.
    KeyRead {
        /// The region, as the client is told.
        region: Arc<RegionDescriptor>,
    },
    /// The coordinator gave ids away, for a split or on its own.
    IdsGiven {
        /// From the first to the last of each batch, both included.
        ids: Vec<(u64, u64)>,
    },
    /// Its coordinator gives an answer.
    Given {
        /// When the request arrived at the process.
        asked: Instant,
        /// The answer.
        given: Given,
    },
    /// The coordinator writes that the store is gone for good.
    Buried,
    /// A step of a recovery.
    Recovery(RecoveryEvent),
    /// A step of a transaction: in this store, or with store 0 at a client.
    Txn(TxnEvent),
    /// A step of the copy of raw keys in this store's process.
    Copy(CopyEvent),
    /// It did a piece of work: what its queues hold now.
    Worked {
        /// Messages and requests that wait for its regions, all together.
        queued: usize,
        /// Bytes of entries in its regions' caches.
        cached_bytes: u64,
    },
}

/// An answer of a coordinator.
#[derive(Clone, Copy, Debug)]
pub enum Given {
    /// A batch of timestamps.
    Timestamps {
        /// The largest one.
        last: Timestamp,
        /// How many.
        count: u32,
    },
    /// A batch of ids.
    Ids {
        /// The largest one.
        last: u64,
        /// How many.
        count: u32,
    },
    /// The safe points.
    SafePoints(SafePoints),
}

/// The time of day by a clock that is right.
pub(crate) fn true_unix_ms(now: Instant) -> u64 {
    EPOCH_MS + now.0 / 1_000_000
}

/// A step of a program that keeps a copy of raw keys.
#[derive(Clone, Debug)]
pub enum CopyEvent {
    /// A new process begins with an empty copy.
    Begins {
        /// The column family of the copy.
        family: ColumnFamily,
        /// Its keys.
        range: KeyRange,
    },
    /// It has scanned a range for a rescan.
    Scanned {
        /// The range.
        range: KeyRange,
        /// Its pairs.
        pairs: Vec<(Bytes, Bytes)>,
    },
    /// It has taken the notice of a key.
    Changed {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Option<Bytes>,
    },
    /// No client has written for long, so the copy must equal the data.
    Settled,
}
