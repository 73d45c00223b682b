//! Backup, restore, import and export, for `raftyard ctl` and for embedded stores.
//!
//! The program that asks moves the data between a [`ClusterAccess`] and a [`Folder`], so stores need no credentials. A
//! backup is a manifest and chunks of sorted pairs, and a follower adds segments with the later changes.
//! `docs/internals/format.md` has their bytes, and `docs/internals/design/backup.md` the rules K1 to K23.
//!
//! Invariants:
//! - A backup exists when its manifest does. The manifest is written last, after all chunks were read back (K4).
//! - No byte of a backup is used before it is checked, and no text of a backup becomes a path (K5).
//! - A write with an unknown outcome is repeated only when it can no longer take effect (K8).
//! - The cluster keeps each change until a segment has it (K14).
//! - Memory has a bound: a few chunks, one set of changes, and the manifests. Only the records of leases add to it
//!   (X15, K19, K20).
//!
//! This crate must never open a file or a socket, read a clock or start a thread.
//!
//! Reading order: `buffers`, `chunk`, `frame`, `manifest`, `segment`, `lineage`, `generation`, `users`,
//! `reader`; then `cluster`, `source`, `create`, `notes`, `chain`, `follow`; then `loader`, `replay`, `sort`, `leased`,
//! `restore`; then `transfer` and `text`.

mod buffers;
mod chain;
mod chunk;
mod cluster;
mod create;
mod error;
mod folder;
mod follow;
mod following;
mod frame;
mod generation;
mod leased;
mod lineage;
mod loader;
mod manifest;
mod meter;
mod notes;
mod reader;
mod record;
mod replay;
mod restore;
mod segment;
mod sort;
mod source;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;
mod text;
mod transfer;
mod users;

pub use buffers::Buffers;
pub use chunk::WORKERS;
pub use cluster::{Batch, ClusterAccess, Failure, Pair, Regions, Served};
pub use create::{BackupOptions, DEFAULT_RATE, Run, create};
pub use error::BackupError;
pub use folder::{Folder, MemoryFolder, Stored, Work};
pub use follow::follow;
pub use following::{FollowEvent, FollowOptions, OnEvent};
pub use frame::ENCRYPTED_FILE;
pub use generation::{Generation, list};
pub use leased::IsLeased;
pub use manifest::{Contents, Header, manifest_share};
pub use meter::{MIN_RATE, OnProgress, Progress, Stage};
pub use reader::Backup;
pub use record::{Record, Row};
pub use replay::pairs_at;
pub use restore::{RestoreOptions, compare, restore, restore_after};
pub use sort::Scratch;
pub use text::{FAILED_EXPORT, Notation, Records, TextOptions, json_member};
pub use transfer::{ExportOptions, export, import};
