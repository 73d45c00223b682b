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
    /// The whole disk gives EIO.
    Io,
    /// Only this table gives EIO.
    BadSector,
    /// A compaction reads the table wrongly, a single time. The table is whole.
    WrongRead,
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
            TableFault::Corruption | TableFault::Unverifiable | TableFault::WrongRead => {
                EngineError::Corruption { engine: "state", cause: format!("Corruption: checksum mismatch in {NAME}") }
            }
            TableFault::Io | TableFault::BadSector => FaultPoint::StateRead.io(format!("{NAME}: Input/output error")),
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

    pub(super) fn has_fault(&self, fault: TableFault) -> bool {
        self.found.lock().as_ref().is_some_and(|bad| bad.fault == fault)
    }

    pub(super) fn are_compactions_held(&self) -> bool {
        self.are_compactions_held.load(Ordering::Acquire)
    }

    /// Fails if the key lies in the table.
    pub(super) fn read(&self, family: Family, key: &[u8]) -> Result<()> {
        if family == Family::Meta || !self.exists.load(Ordering::Acquire) {
            return Ok(());
        }
        let is_hit = |bad: &&Bad| bad.fault != TableFault::WrongRead && bad.keys.contains(key);
        self.found.lock().as_ref().filter(is_hit).map_or(Ok(()), |bad| Err(bad.error()))
    }

    /// Fails if this flush makes a compaction meet damage.
    pub(super) fn flush(&self) -> Result<()> {
        let mut found = self.found.lock();
        let is_met = |bad: &&mut Bad| !matches!(bad.fault, TableFault::Unverifiable | TableFault::Io);
        let Some(bad) = found.as_mut().filter(is_met) else { return Ok(()) };
        bad.flushes += 1;
        if bad.flushes < FLUSHES_PER_COMPACTION || self.are_compactions_held() {
            return Ok(());
        }
        let error = bad.error();
        found.take_if(|bad| bad.fault == TableFault::WrongRead);
        Err(error)
    }
}

impl DataFiles for BadTable {
    fn list(&self) -> Result<Vec<DataFile>> {
        let file = |bad: &Bad| DataFile { name: NAME.to_owned(), bytes: 1, keys: Some(bad.keys.clone()) };
        Ok(self.found.lock().iter().map(file).collect())
    }

    fn verify(&self, _: &DataFile) -> Result<()> {
        let found = self.found.lock();
        let is_seen = |bad: &&Bad| !matches!(bad.fault, TableFault::Unverifiable | TableFault::WrongRead);
        found.as_ref().filter(is_seen).map_or(Ok(()), |bad| Err(bad.error()))
    }

    fn hold_compactions(&self, is_held: bool) {
        self.are_compactions_held.store(is_held, Ordering::Release);
    }
}
