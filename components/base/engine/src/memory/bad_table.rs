//! A table of the state engine that cannot be read (H1).
//!
//! The engine in memory has no tables, so this one is only a range of keys. Each read of such a key fails, whatever is
//! written or ingested there later. Compactions come with some flushes, and fail at damage.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use types::KeyRange;

use super::fault::FaultPoint;
use crate::{DataFile, DataFiles, EngineError, Family, Result};

const NAME: &str = "state/000001.sst";

/// One flush in so many begins a compaction.
const FLUSHES_PER_COMPACTION: u32 = 4;

/// How the reads of a table fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableFault {
    /// A checksum does not match.
    Corruption,
    /// Reads refuse the table, but its checksums match.
    Unverifiable,
    /// The disk gives an error.
    Io,
}

#[derive(Default)]
pub(super) struct BadTable {
    /// Beside the lock, so that a sound disk costs no lock.
    exists: AtomicBool,
    found: Mutex<Option<Bad>>,
    are_compactions_held: AtomicBool,
}

struct Bad {
    keys: KeyRange,
    fault: TableFault,
    flushes: u32,
}

impl Bad {
    fn error(&self) -> EngineError {
        match self.fault {
            TableFault::Corruption | TableFault::Unverifiable => {
                EngineError::Corruption { engine: "state", cause: format!("Corruption: checksum mismatch in {NAME}") }
            }
            TableFault::Io => FaultPoint::StateRead.io(format!("{NAME}: Input/output error")),
        }
    }
}

impl BadTable {
    pub(super) fn set(&self, bad: Option<(KeyRange, TableFault)>) {
        self.exists.store(bad.is_some(), Ordering::Release);
        *self.found.lock() = bad.map(|(keys, fault)| Bad { keys, fault, flushes: 0 });
    }

    pub(super) fn end_io_errors(&self) {
        self.found.lock().take_if(|bad| bad.fault == TableFault::Io);
    }

    /// Fails if the key lies in the table.
    pub(super) fn read(&self, family: Family, key: &[u8]) -> Result<()> {
        if family == Family::Meta || !self.exists.load(Ordering::Acquire) {
            return Ok(());
        }
        self.found.lock().as_ref().filter(|bad| bad.keys.contains(key)).map_or(Ok(()), |bad| Err(bad.error()))
    }

    /// Fails if this flush makes a compaction meet damage.
    pub(super) fn flush(&self) -> Result<()> {
        let mut found = self.found.lock();
        let Some(bad) = found.as_mut().filter(|bad| bad.fault == TableFault::Corruption) else { return Ok(()) };
        bad.flushes += 1;
        let compacts = bad.flushes >= FLUSHES_PER_COMPACTION && !self.are_compactions_held.load(Ordering::Acquire);
        if compacts { Err(bad.error()) } else { Ok(()) }
    }
}

impl DataFiles for BadTable {
    fn list(&self) -> Result<Vec<DataFile>> {
        let file = |bad: &Bad| DataFile { name: NAME.to_owned(), bytes: 1, keys: Some(bad.keys.clone()) };
        Ok(self.found.lock().iter().map(file).collect())
    }

    fn verify(&self, _: &DataFile) -> Result<()> {
        let found = self.found.lock();
        found.as_ref().filter(|bad| bad.fault != TableFault::Unverifiable).map_or(Ok(()), |bad| Err(bad.error()))
    }

    fn hold_compactions(&self, is_held: bool) {
        self.are_compactions_held.store(is_held, Ordering::Release);
    }
}
