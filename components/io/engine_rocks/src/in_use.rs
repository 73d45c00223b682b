//! Whether another process, or this one, has a database open.

use std::fs::File;
use std::io;
use std::path::Path;

use engine::{EngineError, Result};
use rocksdb::{ColumnFamilyDescriptor, DB, Options};
use rustix::process::{Flock, FlockType, fcntl_getlk};
use slog::{Discard, Logger, o};

use crate::error::Engine;
use crate::options::info_logger;

/// Makes sure that no process has the database open. A process that has it open writes and deletes files at any moment,
/// so the log and the manifest may be read and repaired only behind this check. Their files then never change again:
/// RocksDB begins new files each time it opens a database.
///
/// # Errors
/// `Locked`.
pub(crate) fn refuse(engine: Engine, directory: &Path) -> Result<()> {
    let mut options = Options::default();
    // RocksDB takes its lock, finds a database, gives the lock back and refuses. It would log each refusal as a
    // warning.
    options.set_info_logger(info_logger(Logger::root(Discard, o!())));
    options.set_error_if_exists(true);
    let no_families: [ColumnFamilyDescriptor; 0] = [];
    match DB::open_cf_descriptors(&options, directory, no_families).map_err(|error| engine.open_error(directory, error))
    {
        Err(locked @ EngineError::Locked { .. }) => Err(locked),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Whether another process has a database in this directory open. Changes nothing. Not for a process that has the
/// database open itself: it would lose its own lock, as a process does when it closes any handle of a locked file.
///
/// # Errors
/// When the lock's file cannot be read.
pub fn is_locked(directory: &Path) -> io::Result<bool> {
    match File::open(directory.join("LOCK")) {
        Ok(file) => Ok(fcntl_getlk(&file, &Flock::from(FlockType::WriteLock))?.is_some()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
