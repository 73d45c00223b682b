//! The traits of a store's two engines, and both engines in memory, with crashes and faults.
//!
//! - [`LogEngine`] (L) holds the raft entries, hard states and lifecycle records of all regions. Writes with
//!   [`Durability::Synced`] survive every crash. L is the truth.
//! - [`StateEngine`] (S) holds user data, apply states and region descriptors. A crash may put S back to any earlier
//!   moment since its last flush, the same moment for every key. S is a view of the log and may lag behind it.
//!
//! The engines hide their own keys and file formats. [`meta`] and [`log`] have the records that several crates use;
//! `docs/internals/format.md` describes them byte by byte.
//!
//! This crate must never know RocksDB. `docs/internals/design/durability.md` has the rules `D1` to `D18` that the code
//! cites.
//!
//! Reading order: [`log`] with [`marker`], [`state`], [`disk`], [`damage`] with [`data_files`], [`meta`],
//! [`id_counter`], [`change`], [`split`], [`polling`], then [`memory`], and `conformance` (behind the feature of this
//! name) for what every engine must do.

pub mod change;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod damage;
pub mod data_files;
pub mod disk;
pub mod ends;
pub mod error;
pub mod failpoint;
pub mod id_counter;
pub mod log;
pub mod marker;
#[cfg(feature = "log")]
pub mod memory;
pub mod meta;
pub mod polling;
pub mod split;
pub mod state;

pub use change::{Change, ChangeKind, Child, HashTask};
pub use damage::{Awaits, Damage, DamageKind, MAX_HEALINGS, SectorWatch, Suspicion};
pub use data_files::{DataFile, DataFiles};
pub use disk::{Disk, DiskSpace, DiskUsage, Reserve};
pub use error::{EngineError, Result};
pub use id_counter::{ClosedCounter, IdCounter};
pub use log::{Birth, HardState, HeartbeatAnswer, Invitation, Lifecycle, RegionLogState, StoreIdent};
#[cfg(feature = "log")]
pub use log::{Durability, LogBatch, LogEngine, LogOp, LogStatistics, RegionLog};
pub use marker::SnapshotMarker;
pub use meta::{ApplyState, Gone, WriterId};
#[cfg(feature = "log")]
pub use raft_proto::eraftpb::{Entry, EntryType};
pub use state::{
    BlobGarbage, BlobObstacle, Family, FileReader, IngestFile, IterRange, RegionSnapshot, SavePoint, SstWriter,
    StateBatch, StateEngine, StateIterator, StateOp, StateRead, StateStatistics,
};
