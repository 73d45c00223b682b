//! Iterators over one column family.

use std::ptr::NonNull;

use engine::{EngineError, IterRange, Result, StateIterator};
use rocksdb::perf::PerfMetric;
use rocksdb::{DBRawIterator, ErrorKind, ReadOptions};

use super::{options, read_error};
use crate::perf;

/// How an iterator over the range reads.
pub(super) fn read_options(range: &IterRange) -> ReadOptions {
    let mut options = if range.is_one_row { ReadOptions::default() } else { options::total_order() };
    let (start, end) = (&range.range.start, range.range.end_bound());
    if !start.is_empty() {
        options.set_iterate_lower_bound(&start[..]);
    }
    if let Some(end) = end {
        // RocksDB does not say what reversed bounds mean: an empty range begins and ends at one key.
        options.set_iterate_upper_bound(end.max(&start[..]));
    }
    options.fill_cache(!range.skip_cache);
    options.set_max_skippable_internal_keys(range.max_dead);
    options
}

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

/// RocksDB's iterator behind the engine's trait. RocksDB keeps it within its bounds.
pub(super) struct RocksIterator<'a> {
    /// The key on which `iter` stands, because each question to RocksDB costs two calls. Valid only until `iter` moves.
    key: Option<NonNull<[u8]>>,
    iter: DBRawIterator<'a>,
    key_only: bool,
}

// SAFETY: `iter` is `Send`, and `key` points only to memory that `iter` keeps.
unsafe impl Send for RocksIterator<'_> {}

impl<'a> RocksIterator<'a> {
    pub(super) fn new(iter: DBRawIterator<'a>, key_only: bool) -> Self {
        Self { key: None, iter, key_only }
    }

    /// The one place that moves `iter`. RocksDB stops both at an end and at an error; only its status tells which.
    fn go(&mut self, step: impl FnOnce(&mut DBRawIterator<'a>)) -> Result<bool> {
        self.key = None;
        step(&mut self.iter);
        self.key = self.iter.key().map(NonNull::from);
        if self.key.is_some() {
            return Ok(true);
        }
        self.iter.status().map(|()| false).map_err(|error| match error.kind() {
            // Nothing else that is asked for here can leave a read incomplete.
            ErrorKind::Incomplete => EngineError::Unfinished,
            _ => read_error(error),
        })
    }

    /// Moves backwards. A move over [many dead entries](options::MEMTABLE_DEAD_ENTRIES) of memtables is repeated
    /// forwards, so that RocksDB sees them, and flushes the memtable.
    fn go_back(&mut self, step: impl FnOnce(&mut DBRawIterator<'a>)) -> Result<bool> {
        let mut steps_in_memtables = 0;
        let is_placed =
            self.go(|iter| steps_in_memtables = perf::count(PerfMetric::PrevOnMemtableCount, || step(iter)))?;
        if steps_in_memtables < u64::from(options::MEMTABLE_DEAD_ENTRIES) {
            return Ok(is_placed);
        }
        if !is_placed {
            // The backward move has its result already.
            let _ = self.go(DBRawIterator::seek_to_first);
            return Ok(false);
        }
        let key = self.key().to_vec();
        self.go(|iter| {
            iter.next();
            iter.seek(&key);
        })
    }
}

const ON_KEY: &str = "the iterator stands on a key";

impl StateIterator for RocksIterator<'_> {
    fn seek_to_first(&mut self) -> Result<bool> {
        self.go(DBRawIterator::seek_to_first)
    }

    fn seek_to_last(&mut self) -> Result<bool> {
        self.go_back(DBRawIterator::seek_to_last)
    }

    fn seek(&mut self, key: &[u8]) -> Result<bool> {
        self.go(|iter| iter.seek(key))
    }

    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool> {
        self.go_back(|iter| iter.seek_for_prev(key))
    }

    fn next(&mut self) -> Result<bool> {
        assert!(self.key.is_some(), "{ON_KEY}");
        self.go(DBRawIterator::next)
    }

    fn prev(&mut self) -> Result<bool> {
        assert!(self.key.is_some(), "{ON_KEY}");
        self.go_back(DBRawIterator::prev)
    }

    fn key(&self) -> &[u8] {
        // SAFETY: RocksDB keeps the key until the iterator moves. A move needs `&mut self`, and replaces the pointer.
        unsafe { self.key.expect(ON_KEY).as_ref() }
    }

    fn value(&self) -> &[u8] {
        if self.key_only {
            return &[];
        }
        self.iter.value().expect(ON_KEY)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::{Family, StateBatch, StateEngine, StateRead};
    use slog::{Discard, Logger, o};
    use types::ColumnFamily;

    use super::super::RocksStateEngine;
    use super::*;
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
