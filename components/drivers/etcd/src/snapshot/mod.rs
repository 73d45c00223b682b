//! etcd's snapshot file: a front saves one, and a tool restores one. `docs/internals/design/moving.md` has the rules M1
//! to M7, and the file's layout.
//!
//! Invariants:
//! - Nothing of a file is used before all of it is checked. The check's time and memory follow the file's size (M1).
//! - No front serves a part of a restore (M2).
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
