//! What the stores of a [`Service`] have written to their disks.
//!
//! The figures come from RocksDB's statistics, and from the system's count of the `write` calls of RocksDB's threads.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use super::children::Process;
use super::service::Service;
use crate::harness::wait;

/// Compactions have ended when RocksDB's threads have written nothing for so long. Some begin only at a pass of the
/// store's upkeep.
const QUIET: Duration = Duration::from_secs(3);
const LONGEST_COMPACTIONS: Duration = Duration::from_secs(600);

/// Bytes of all stores together, since their start.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    /// The log engines' write-ahead logs.
    pub log: f64,
    /// The log engines' flushes and compactions. Compactions of the state engines count here until their end.
    pub log_tables: f64,
    /// The state engines' flushes.
    pub flushed: f64,
    /// The state engines' compactions.
    pub compacted: f64,
}

impl Written {
    /// Asks the stores.
    ///
    /// # Errors
    /// When a store does not answer.
    pub fn of(service: &Service, runtime: &Runtime) -> Result<Self, String> {
        let metric = |name: &str| service.metric(&format!("raftyard_engine_{name}_bytes_total"), runtime);
        let flushed = metric("state_flushed")?;
        let compacted = metric("state_compacted")?;
        // Both engines share RocksDB's threads: one group flushes, the other one compacts. The parts of a compaction
        // may run on further threads, whose counts end with them.
        let log_flushed = written_by(service.stores(), "rocksdb:high")? - flushed;
        let log_compacted = written_by(service.stores(), "rocksdb:low")? - compacted;
        let log_tables = log_flushed.max(0.0) + log_compacted.max(0.0);
        Ok(Self { log: metric("log_written")?, log_tables, flushed, compacted })
    }

    /// All of it.
    pub fn total(&self) -> f64 {
        self.log + self.log_tables + self.flushed + self.compacted
    }
}

/// Waits until the flushes and compactions of both engines have ended.
///
/// # Errors
/// When they do not end.
pub fn wait_for_compactions(stores: &[Process]) -> Result<(), String> {
    wait_for_quiet(stores, QUIET)
}

/// Waits until RocksDB's threads have written nothing for a time.
///
/// # Errors
/// When that time does not come.
pub fn wait_for_quiet(stores: &[Process], quiet: Duration) -> Result<(), String> {
    let mut bytes = written_by(stores, "rocksdb:")?;
    let mut changed_at = Instant::now();
    wait::until("the end of the compactions", LONGEST_COMPACTIONS, || {
        wait::pause(quiet / 10);
        let now = written_by(stores, "rocksdb:").unwrap_or_default();
        if now != bytes {
            bytes = now;
            changed_at = Instant::now();
        }
        changed_at.elapsed() >= quiet
    })
}

/// The tables and blob files of a store's state engine, with their sizes. A file that a compaction deletes meanwhile is
/// left out.
pub fn state_files(data_directory: &Path) -> BTreeMap<PathBuf, u64> {
    let paths = data_directory.join("state").read_dir().into_iter().flatten().flatten().map(|file| file.path());
    let with_data = paths.filter(|path| path.extension().is_some_and(|end| end == "sst" || end == "blob"));
    with_data.filter_map(|path| Some((path.clone(), path.metadata().ok()?.len()))).collect()
}

/// The most memory that a process has held.
pub fn most_memory_kib(process: &Process) -> Option<f64> {
    number_in(&process_directory(process).join("status"), "VmHWM:")
}

/// The memory of a process that is in RAM now, without the pages of files.
pub fn anonymous_memory_kib(process: &Process) -> Option<f64> {
    number_in(&process_directory(process).join("status"), "RssAnon:")
}

/// The bytes that the threads with a name have written.
fn written_by(stores: &[Process], name: &str) -> Result<f64, &'static str> {
    let threads = stores.iter().flat_map(|store| process_directory(store).join("task").read_dir()).flatten().flatten();
    let named = threads
        .filter(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|found| found.starts_with(name)));
    let bytes = named.filter_map(|thread| number_in(&thread.path().join("io"), "wchar:"));
    bytes.reduce(|sum, bytes| sum + bytes).ok_or("the system does not count the writes of RocksDB's threads")
}

fn process_directory(process: &Process) -> PathBuf {
    format!("/proc/{}", process.for_what().1).into()
}

fn number_in(file: &Path, label: &str) -> Option<f64> {
    fs::read_to_string(file)
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix(label)?.split_whitespace().next()?.parse().ok())
}
