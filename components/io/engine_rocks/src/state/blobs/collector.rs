//! Decides when RocksDB collects the garbage in blob files, and in how many files (D20).
//!
//! While it collects, RocksDB moves the live blobs of the oldest files into new files, also when the oldest files have
//! no garbage. So the collection runs only while there is much garbage, and inserts alone never start it. Scattered
//! keys free no old file before all tables are rewritten. Until then the moved blobs take their space twice.

use std::sync::atomic::{AtomicU64, Ordering};

use engine::{BlobGarbage, BlobObstacle};
use parking_lot::Mutex;
use rocksdb::{DB, properties};
use slog::{Logger, info, warn};

use super::super::family;
use super::{BlobFiles, FAMILY, disk_bytes, file_bytes};
use crate::config::StateEngineConfig;
use crate::gauges::{family_property, free_bytes};

/// The collection begins when one in so many bytes of the family's files is garbage, and ends below the second share.
const GARBAGE_SHARES: (u64, u64) = (4, 5);

/// The same while the disk is low on space.
const HURRIED_GARBAGE_SHARES: (u64, u64) = (32, 64);

/// One in so many files is collected at a time. Fewer would rewrite the tables more often.
const FILE_SHARE: u64 = 8;

/// These files may take one in so many of the disk's free bytes.
const FREE_SHARE: u64 = 4;

/// What a decision rests on.
#[derive(Clone, Copy, Debug)]
struct Situation {
    blobs: BlobFiles,
    table_bytes: u64,
    /// How many full blob files the disk has space for.
    free_files: u64,
    /// How many full blob files would hold the bytes that only iterators keep on disk.
    pinned_files: u64,
    is_low_on_space: bool,
    is_collecting: bool,
}

impl Situation {
    fn is_much(self, garbage_bytes: u64) -> bool {
        let (begin, end) = if self.is_low_on_space { HURRIED_GARBAGE_SHARES } else { GARBAGE_SHARES };
        let share = if self.is_collecting { end } else { begin };
        garbage_bytes > (self.blobs.bytes + self.table_bytes) / share
    }

    /// How many of the oldest files to collect.
    fn files_to_collect(self) -> u64 {
        if !self.is_much(self.blobs.garbage_bytes) {
            return 0;
        }
        // An iterator keeps all files of its moment, so a collection beside it only takes space. A write that finds
        // none fails the store.
        let fitting = (self.free_files / FREE_SHARE).max(1).min(self.free_files).saturating_sub(self.pinned_files);
        (self.blobs.count / FILE_SHARE).max(1).min(fitting)
    }

    /// The garbage with the pinned files, if that is much.
    fn garbage(self, file_bytes: u64, disk_bytes: u64) -> Option<BlobGarbage> {
        let bytes = self.blobs.garbage_bytes + self.pinned_files * file_bytes;
        let obstacle = if self.pinned_files > 0 { BlobObstacle::Pinned } else { BlobObstacle::NoSpace };
        let obstacle = (self.files_to_collect() == 0).then_some(obstacle);
        self.is_much(bytes).then_some(BlobGarbage { bytes, disk_bytes, obstacle })
    }
}

#[derive(Debug, Default)]
pub(in crate::state) struct Collector {
    /// The share of the files that RocksDB collects, from the oldest on. Zero while it collects none.
    cutoff: Mutex<f64>,
    /// Beside the lock, because a check of the disk must not wait for a change of options.
    backlog_bytes: AtomicU64,
    garbage: Mutex<Option<BlobGarbage>>,
}

impl Collector {
    /// What the collection may write before it deletes anything (D18).
    pub(in crate::state) fn backlog_bytes(&self) -> u64 {
        self.backlog_bytes.load(Ordering::Relaxed)
    }

    /// The garbage as of the last decision, if there is much of it.
    pub(in crate::state) fn garbage(&self) -> Option<BlobGarbage> {
        *self.garbage.lock()
    }

    /// Begins or ends the collection, or fits it to the files and to the disk.
    pub(in crate::state) fn adapt(&self, db: &DB, is_low_on_space: bool, config: &StateEngineConfig, logger: &Logger) {
        let mut in_use = self.cutoff.lock();
        let blobs = BlobFiles::of(db);
        let is_collecting = *in_use > 0.0;
        let disk_bytes = disk_bytes(db);
        if disk_bytes == 0 && !is_collecting {
            *self.garbage.lock() = None;
            return;
        }
        let free_files = free_bytes(db) / file_bytes(config);
        let pinned_files = disk_bytes.saturating_sub(blobs.bytes) / file_bytes(config);
        let table_bytes = family_property(db, family(db, FAMILY), properties::LIVE_SST_FILES_SIZE);
        let situation = Situation { blobs, table_bytes, free_files, pinned_files, is_low_on_space, is_collecting };
        let wanted = situation.files_to_collect();
        *self.garbage.lock() = situation.garbage(file_bytes(config), disk_bytes);
        self.backlog_bytes.store((wanted * file_bytes(config)).min(blobs.live_bytes()), Ordering::Relaxed);
        let present = (*in_use * blobs.count as f64) as u64;
        // Each change of options writes a file, so up to half fewer files than wanted will do.
        if is_collecting == (wanted > 0) && (wanted.div_ceil(2)..=wanted).contains(&present) {
            return;
        }
        // RocksDB rounds the number of files down.
        let cutoff = if wanted == 0 { 0.0 } else { ((wanted as f64 + 0.5) / blobs.count as f64).min(1.0) };
        set_cutoff(db, cutoff, logger);
        *in_use = cutoff;
        if is_collecting != (wanted > 0) {
            let event = if is_collecting { "ends" } else { "begins" };
            info!(logger, "the collection of blob files {event}"; "bytes" => blobs.bytes, "garbage_bytes" => blobs.garbage_bytes);
        }
    }

    /// Ends the collection. RocksDB would rewrite the oldest files without end.
    pub(in crate::state) fn end(&self, db: &DB, logger: &Logger) {
        let mut in_use = self.cutoff.lock();
        if *in_use > 0.0 {
            set_cutoff(db, 0.0, logger);
            *in_use = 0.0;
            self.backlog_bytes.store(0, Ordering::Relaxed);
        }
    }
}

/// Has RocksDB collect a share of the files. RocksDB keeps changed options when it cannot write their file.
fn set_cutoff(db: &DB, cutoff: f64, logger: &Logger) {
    let options = [
        ("enable_blob_garbage_collection", &*(cutoff > 0.0).to_string()),
        ("blob_garbage_collection_age_cutoff", &cutoff.to_string()),
        // The garbage may lie in younger files, which come only behind the oldest.
        ("blob_garbage_collection_force_threshold", "0"),
    ];
    if let Err(error) = db.set_options_cf(family(db, FAMILY), &options) {
        warn!(logger, "the options for the collection of blob files cannot be saved"; "cause" => %error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALM: Situation = Situation {
        blobs: BlobFiles { count: 80, bytes: 900, garbage_bytes: 0 },
        table_bytes: 100,
        free_files: 1000,
        pinned_files: 0,
        is_low_on_space: false,
        is_collecting: false,
    };

    fn files(garbage_bytes: u64, situation: Situation) -> u64 {
        Situation { blobs: BlobFiles { garbage_bytes, ..situation.blobs }, ..situation }.files_to_collect()
    }

    #[test]
    fn only_much_garbage_is_collected() {
        assert_eq!([0, 250, 251].map(|garbage| files(garbage, CALM)), [0, 0, 10]);
        assert_eq!([200, 201].map(|garbage| files(garbage, Situation { is_collecting: true, ..CALM })), [0, 10]);
        assert_eq!([31, 32].map(|garbage| files(garbage, Situation { is_low_on_space: true, ..CALM })), [0, 10]);
    }

    #[test]
    fn much_garbage_is_told_with_its_obstacle() {
        let told = |garbage_bytes, free_files, pinned_files| {
            let blobs = BlobFiles { garbage_bytes, ..CALM.blobs };
            let garbage = Situation { blobs, free_files, pinned_files, ..CALM }.garbage(10, 0);
            garbage.map(|garbage| (garbage.bytes, garbage.obstacle))
        };
        assert_eq!(told(200, 0, 5), None);
        assert_eq!(told(300, 40, 1), Some((310, None)));
        assert_eq!(told(300, 0, 0), Some((300, Some(BlobObstacle::NoSpace))));
        assert_eq!(told(300, 12, 3), Some((330, Some(BlobObstacle::Pinned))));
        assert_eq!(told(0, 1000, 30), Some((300, Some(BlobObstacle::Pinned))), "all garbage is collected");
    }

    #[test]
    fn the_collected_files_fit_the_free_space() {
        assert_eq!([40, 12, 1, 0].map(|free_files| files(900, Situation { free_files, ..CALM })), [10, 3, 1, 0]);
        let beside = |pinned_files| files(900, Situation { free_files: 12, pinned_files, ..CALM });
        assert_eq!([1, 3, 9].map(beside), [2, 0, 0]);
    }
}
