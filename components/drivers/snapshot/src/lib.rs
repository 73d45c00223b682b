//! Snapshots of regions: building them from the state engine, and transferring them to a peer that is too far behind
//! for the log.
//!
//! A snapshot is a [`Manifest`] with a list of sorted files. For a region with very little data, the manifest holds the
//! data itself. Everything here is a machine or a value: each step processes a bounded number of bytes, the caller
//! passes the time, and files are behind [`SnapshotFiles`]. The caller chooses the threads.
//!
//! # Who calls what, in which order
//!
//! **At a start,** before anything else, the store calls [`sweep()`] with the keys that the snapshot markers in L name.
//! This deletes the files that crashes left behind, and returns where [`SnapshotNumbers`] begin. For each marker,
//! [`Recovery::open`] and [`Recovery::step`] return the [`Received`] again, and D10 continues from the clearing. An
//! error there means damaged files: the peer stays fenced and asks for a new snapshot. One [`Transfers`], one
//! [`RateLimiter`] for each direction and one [`Receptions`] live as long as the store.
//!
//! **The leader's store,** when raft asks for a snapshot:
//! 1. [`Transfers::begin`] for an outgoing transfer. If it is refused, raft learns that the snapshot failed, and asks
//!    again.
//! 2. [`SnapshotSource::read`] on a [`StateEngine::snapshot`](engine::StateEngine::snapshot), by a worker. The data
//!    need not be durable in S: they are applied, so they are durable in the logs of a quorum.
//! 3. A worker steps the [`Builder`]. Between two steps it checks [`Transfer::cancelled`] and reports
//!    [`Transfer::progress`]. Dropping the builder cancels it.
//! 4. The [`Delivery`] of the finished snapshot goes to the transport with raft's message: its manifest on each new
//!    stream, then steps and answers. `Delivered` is raft's `SnapshotStatus::Finish`. An error that must not be retried
//!    is `SnapshotStatus::Failure`. Dropping the delivery deletes the files.
//! 5. [`Transfers::cancel`] when the peer steps down, the epoch changes, the log is compacted past the index, or the
//!    receiving peer is removed.
//!
//! **The receiving store,** when a sender offers a snapshot:
//! 1. The region checks raft's message: does the peer need a snapshot at all? Then [`Receptions::offer`], with the
//!    announced size and the free disk space, returns a [`Reception`].
//! 2. [`Reception::wanted`], then [`Reception::take`] for each chunk. After the last chunk, [`Reception::step`] until
//!    [`ReceptionStep::Received`]. [`ReceptionError::refusal`] is the answer to the sender after an error.
//!    [`Reception::interrupted`] follows when the stream ends for any reason. A timer calls [`Receptions::expire`].
//! 3. Now the store may answer [`Answer::Received`], and the region steps raft's message. The steps of D10 follow, with
//!    the [`Received`]:
//!
//! | D10 | here |
//! |---|---|
//! | verify and sync the files | done before `Received` exists |
//! | reserve ranges, drain, fence | |
//! | one synced L batch: marker, hard state, log reset | before it: [`Received::keep`]; the marker holds [`Received::key`] |
//! | clear the ranges | |
//! | ingest | [`Received::ingest_files`], again after each restart, because an engine may take files away |
//! | one S batch: descriptor, apply state | [`Received::put_inline`] adds the data without files; [`Received::manifest`] has descriptor, index and term |
//! | fence, one synced L batch drops the marker | after it: [`Received::remove`], then [`Transfer::finish`] |
//!
//! If the peer's raft does not take the message, dropping the `Received` deletes its files, unless they were kept.
//!
//! # Invariants
//!
//! - A snapshot is one region at one moment. Descriptor, index, term and data come from the same engine snapshot, and
//!   no key outside the region's range is included.
//! - A manifest is written last, after all its files are durable. So a readable manifest guarantees its files, on both
//!   sides.
//! - No way of ending leaves files behind. Files belong to the value that made them, and dropping the value deletes
//!   them, unless they were [kept](Received::keep). The next start deletes the files that a crash leaves behind.
//! - Data from another store are not trusted. Chunks, files, manifests and every key are checked before `Received`
//!   exists, and no received text becomes part of a path.
//! - Everything has a limit: the window limits the data on their way to a receiver, permits limit the transfers of a
//!   store, and a count limits repeated requests.
//!
//! The state engine that writes the files compresses them, block by block, like its last level. The transport does not
//! compress them again. Inline data are too small for compression.
//!
//! This crate must never know RocksDB or gRPC, start a thread, read a clock or draw random numbers.
//!
//! Reading order: `name`, `files`, `manifest`, `source`, `build`; `chunk`, `answer`, `sender`, `receiver`, `content`,
//! `received`; `transfers`, `rate`, `delivery`, `reception`; `sweep`, [`wire`]. `data_disk` is the real disk of a
//! store.

mod answer;
mod build;
mod chunk;
mod content;
mod data_disk;
mod delivery;
mod digest;
mod directory;
mod files;
mod manifest;
mod memory_files;
mod name;
mod numbers;
mod owned;
mod probe;
mod rate;
mod received;
mod receiver;
mod reception;
mod seal;
mod sender;
mod source;
mod sweep;
mod transfers;
pub mod wire;

pub use answer::{Answer, Refusal, RefusalKind};
pub use build::{BuildConfig, BuildError, BuildStep, Builder, BuiltSnapshot};
pub use chunk::{Chunk, MAX_CHUNK_BYTES};
pub use content::ContentError;
pub use data_disk::DataDisk;
pub use delivery::{Delivery, DeliveryStep};
pub use directory::Directory;
pub use files::{FilesError, Listed, SharedFiles, SnapshotFiles};
pub use manifest::{
    Content, FileEntry, InlinePair, MANIFEST_FORMAT_VERSION, MAX_INLINE_BYTES, MAX_MANIFEST_BYTES, Manifest,
    ManifestError, needs_expiry,
};
pub use memory_files::MemoryFiles;
pub use name::{Direction, FileName, ForeignName, Part, SnapshotKey};
pub use numbers::SnapshotNumbers;
pub use rate::RateLimiter;
pub use received::{Received, Recovery};
pub use receiver::{Announced, ReceiveConfig, ReceiveError, ReceiveStep, Receiver};
pub use reception::{Offer, Reception, ReceptionConfig, ReceptionError, ReceptionStep, Receptions, Taken};
pub use sender::{SendConfig, SendError, SendStep, Sender};
pub use source::{SnapshotSource, SourceError};
pub use sweep::{Swept, sweep};
pub use transfers::{CancelReason, Refused, Transfer, TransferLimits, TransferStatus, Transfers, time_limit};
