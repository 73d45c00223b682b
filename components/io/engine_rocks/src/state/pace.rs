//! Slows writes evenly while compactions are behind.
//!
//! RocksDB lets writes run at full speed up to a number of files in level 0, and then nearly stops them. Here each
//! further file makes a byte a little slower, so writes settle at the rate that compactions sustain. The store's bound
//! on unwritten bytes passes the pressure on to the clients.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// Files in level 0 of one column family up to which writes do not wait.
const FREE_FILES: u64 = 10;

/// The wait for a byte with one file more: 250 MB/s.
const FIRST_NANOS: u64 = 4;

/// Files at which RocksDB slows writes too, and at which it stops them.
pub(super) const SLOWDOWN_FILES: i32 = 36;
pub(super) const STOP_FILES: i32 = 48;

/// The files are counted again after so many bytes.
const BYTES_PER_COUNT: u64 = 256 << 10;

/// Shorter waits add up first: a thread cannot sleep that exactly.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// The pace of all writers of an engine.
#[derive(Default)]
pub(super) struct Pace {
    debt: Mutex<Debt>,
    waited_micros: AtomicU64,
}

#[derive(Default)]
struct Debt {
    files: u64,
    bytes_since_count: u64,
    wait: Duration,
}

impl Pace {
    /// Waits before a write of so many bytes.
    #[expect(clippy::disallowed_methods, reason = "the wait is the purpose, and no condition ends it")]
    pub(super) fn wait(&self, bytes: u64, count_files: impl FnOnce() -> u64) {
        // Held during the sleep, so that several writers share one rate.
        let mut debt = self.debt.lock();
        if let Some(wait) = debt.add(bytes, count_files) {
            self.waited_micros.fetch_add(wait.as_micros() as u64, Ordering::Relaxed);
            std::thread::sleep(wait);
        }
    }

    /// The sum of all waits.
    pub(super) fn waited_micros(&self) -> u64 {
        self.waited_micros.load(Ordering::Relaxed)
    }
}

impl Debt {
    fn add(&mut self, bytes: u64, count_files: impl FnOnce() -> u64) -> Option<Duration> {
        self.bytes_since_count += bytes;
        if self.bytes_since_count >= BYTES_PER_COUNT {
            (self.files, self.bytes_since_count) = (count_files().min(SLOWDOWN_FILES as u64), 0);
        }
        let excess = self.files.saturating_sub(FREE_FILES);
        // The square lets a slow disk find its rate too: 16 MB/s at 20 files, and 4 MB/s at 36.
        self.wait += Duration::from_nanos(bytes * FIRST_NANOS * (excess + excess * excess / 16));
        (self.wait >= SHORTEST_WAIT).then(|| std::mem::take(&mut self.wait))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::StateEngine;
    use engine::conformance::sample::batch;
    use slog::{Discard, Logger, o};
    use types::{ColumnFamily, KeyRange};

    use super::super::{RocksStateEngine, family};
    use super::*;
    use crate::config::StateEngineConfig;

    #[test]
    fn small_writes_wait_often_and_briefly() {
        let mut debt = Debt { files: 20, ..Debt::default() };
        let mut waits: Vec<Duration> = Vec::new();
        for _ in 0..16_000 {
            waits.extend(debt.add(1000, || 20));
        }
        assert_eq!(waits, [Duration::from_micros(1024); 1000]);
    }

    #[test]
    fn each_file_slows_writes_a_little_until_a_compaction() {
        let directory = tempfile::tempdir().unwrap();
        let config = StateEngineConfig::default();
        let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
        let written = family(&engine.db, ColumnFamily::Write.into());
        engine.db.set_options_cf(written, &[("disable_auto_compactions", "true")]).unwrap();
        let wait_ms = || {
            let before = engine.statistics().stall_micros;
            batch(&engine, |batch| batch.put(ColumnFamily::Write, "key", vec![0; BYTES_PER_COUNT as usize]));
            engine.flush().unwrap();
            (engine.statistics().stall_micros - before) / 1000
        };
        assert_eq!([(); 15].map(|()| wait_ms()), [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 5]);
        engine.compact(&KeyRange::all());
        assert_eq!(wait_ms(), 0);
    }
}
