//! Saves and restores etcd's snapshot file, so that users can move between etcd and this cluster in both directions.
//!
//! The file is a database of bbolt, etcd's storage engine, followed by its SHA-256. For example, a user runs
//! `etcdctl snapshot save` against an etcd, and then `raftyard ctl etcd restore FILE`. The keys arrive with their
//! revisions, leases and users. A copy by plain puts would lose the revisions, and with them the order of the waiters
//! of each lock. In the other direction, an etcd gateway answers `etcdctl snapshot save` with such a file.
//!
//! `docs/internals/design/moving.md` has the rules M1 to M7, and the file's layout.
//!
//! Invariants:
//! - No part of a file is used before the whole file is checked. The time and the memory of that check are proportional
//!   to the file's size (M1).
//! - No gateway serves the keys of an unfinished restore (M2).
//!
//! Reading order: `layout`, `writer`, `save`; `reader`, `file`, `restore`.

mod file;
mod layout;
mod reader;
mod restore;
mod save;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;
mod writer;

pub use file::SnapshotFile;
pub use reader::{FileError, Source};
pub use restore::{Restore, RestoreError, give_up};
pub(crate) use save::Saver;
