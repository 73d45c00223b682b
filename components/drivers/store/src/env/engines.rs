//! The engines of a store.

use std::sync::Arc;

use engine::disk::make_room;
use engine::memory::MemDisk;
use engine::{Disk, EngineError, LogEngine, StateEngine};
use snapshot::{MemoryFiles, SharedFiles};

/// The two engines of a store, and what they lie on.
#[derive(Clone)]
pub struct Engines {
    /// The log engine (L): raft entries, hard states and lifecycle records.
    pub log: Arc<dyn LogEngine>,
    /// The state engine (S): user data, apply states and descriptors.
    pub state: Arc<dyn StateEngine>,
    /// Where snapshots lie on their way out and in; on the state engine's file system, so that files move by name.
    pub files: SharedFiles,
    /// The disk of all of them. Its reserve is [given up](engine::disk::make_room) before they are opened, if need be.
    pub disk: Arc<dyn Disk>,
}

impl Engines {
    /// Those of a disk in memory, for tests and examples.
    ///
    /// # Errors
    /// The engines', when the disk has failed.
    pub fn in_memory(disk: &MemDisk) -> Result<Self, EngineError> {
        // A disk in memory fails only for lack of space, and this call needs no space.
        let _ = make_room(disk);
        let files = Arc::new(MemoryFiles::open(disk));
        let log = Arc::new(disk.open_log()?);
        let state = Arc::new(disk.open_state()?);
        Ok(Self { log, state, files, disk: Arc::new(disk.clone()) })
    }
}
