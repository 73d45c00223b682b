//! Iterators over one column family.

use std::mem::ManuallyDrop;

use engine::{IterRange, Result, StateIterator};
use rocksdb::ColumnFamily;

use super::kept::{Keeper, Kind};
use super::options;
use super::raw::{Move, RawIterator};
use crate::perf::{self, Counter};

/// The iterator of a column family that the database lacks.
pub(super) struct NoKeys;

impl StateIterator for NoKeys {
    fn seek_to_first(&mut self) -> Result<bool> {
        Ok(false)
    }

    fn seek_to_last(&mut self) -> Result<bool> {
        Ok(false)
    }

    fn seek(&mut self, _: &[u8]) -> Result<bool> {
        Ok(false)
    }

    fn seek_for_prev(&mut self, _: &[u8]) -> Result<bool> {
        Ok(false)
    }

    fn next(&mut self) -> Result<bool> {
        Ok(false)
    }

    fn prev(&mut self) -> Result<bool> {
        Ok(false)
    }

    fn key(&self) -> &[u8] {
        &[]
    }

    fn value(&self) -> &[u8] {
        &[]
    }
}

/// RocksDB's iterator behind the engine's trait.
pub(super) struct RocksIterator<'a> {
    key_only: bool,
    /// Taken by `drop` alone.
    iter: ManuallyDrop<RawIterator<'a>>,
    /// The keeper that has given `iter`.
    keeper: Option<(&'a Keeper, Kind)>,
}

impl Drop for RocksIterator<'_> {
    fn drop(&mut self) {
        // SAFETY: the field is not used again.
        let iter = unsafe { ManuallyDrop::take(&mut self.iter) };
        if let Some((keeper, kind)) = self.keeper.filter(|_| !iter.has_failed()) {
            // SAFETY: `kept` has taken the iterator from this keeper.
            unsafe { keeper.keep(kind, iter) };
        }
    }
}

impl<'a> RocksIterator<'a> {
    pub(super) fn new(key_only: bool, iter: RawIterator<'a>) -> Self {
        Self { key_only, iter: ManuallyDrop::new(iter), keeper: None }
    }

    /// An iterator for one row, which goes back to its keeper.
    pub(super) fn kept(keeper: &'a Keeper, kind: Kind, family: &ColumnFamily, wanted: IterRange) -> Self {
        let key_only = wanted.key_only;
        Self { key_only, iter: ManuallyDrop::new(keeper.take(kind, family, wanted)), keeper: Some((keeper, kind)) }
    }

    /// Moves backwards. A move over [many dead entries](options::MEMTABLE_DEAD_ENTRIES) of memtables is repeated
    /// forwards, so that RocksDB sees them, and flushes the memtable.
    fn go_back(&mut self, to: Move<'_>) -> Result<bool> {
        let (is_placed, steps_in_memtables) = perf::count(Counter::StepsBackInMemtables, || self.iter.go(to));
        if steps_in_memtables < u64::from(options::MEMTABLE_DEAD_ENTRIES) {
            return is_placed;
        }
        // The backward move has its result already, so the forward moves may fail.
        if !is_placed? {
            let _ = self.iter.go(Move::First);
            return Ok(false);
        }
        let key = self.key().to_vec();
        let _ = self.iter.go(Move::Next);
        self.iter.go(Move::AtOrAfter(&key))
    }
}

impl StateIterator for RocksIterator<'_> {
    fn seek_to_first(&mut self) -> Result<bool> {
        self.iter.go(Move::First)
    }

    fn seek_to_last(&mut self) -> Result<bool> {
        self.go_back(Move::Last)
    }

    fn seek(&mut self, key: &[u8]) -> Result<bool> {
        self.iter.go(Move::AtOrAfter(key))
    }

    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool> {
        self.go_back(Move::AtOrBefore(key))
    }

    fn next(&mut self) -> Result<bool> {
        self.iter.go(Move::Next)
    }

    fn prev(&mut self) -> Result<bool> {
        self.go_back(Move::Previous)
    }

    fn key(&self) -> &[u8] {
        self.iter.key()
    }

    fn value(&self) -> &[u8] {
        if self.key_only { &[] } else { self.iter.value() }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::{EngineError, Family, IterRange, StateBatch, StateEngine, StateRead};
    use slog::{Discard, Logger, o};
    use types::ColumnFamily;

    use super::super::RocksStateEngine;
    use crate::config::StateEngineConfig;

    #[test]
    fn a_move_gives_up_behind_as_many_dead_keys_as_it_may_pass() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        let engine = RocksStateEngine::open(&path, &StateEngineConfig::default(), Logger::root(Discard, o!())).unwrap();
        let mut batch = StateBatch::default();
        (0..1000).for_each(|number| batch.delete(ColumnFamily::Default, format!("dead{number:04}")));
        batch.put(ColumnFamily::Default, "living", "value");
        engine.write(&batch).unwrap();
        for is_flushed in [false, true] {
            let seek = |max_dead| {
                let range = IterRange { max_dead, ..IterRange::default() };
                engine.iter(Family::User(ColumnFamily::Default), range).unwrap().seek_to_first()
            };
            assert!(matches!(seek(900), Err(EngineError::Unfinished)), "flushed: {is_flushed}");
            assert!(seek(1000).unwrap() && seek(0).unwrap());
            engine.flush().unwrap();
        }
    }
}
