//! A lower bound for the log, written to two files beside it from time to time: its newest file, and its synced writes.
//!
//! RocksDB knows the length of the finished files of its log, but not of the newest one. Without this bound, a start
//! could not distinguish a newest file that was removed or emptied from one that was never written. A length would
//! prove nothing, because the file ends in zeros (D21). Only the notes of earlier releases have one.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::Log;
use crate::format::sync_directory;
use crate::reach::{Reach, SyncedWrites};

const FILE: &str = "REACH_WAL";
/// The note's name in directories of earlier releases.
const EARLIER_FILE: &str = "LOG_REACH";
/// This note is never forgotten, because no start cuts a synced write.
const SYNCED_FILE: &str = "REACH_SYNCED";

/// After so many writes that waited for the disk the note is written anew.
const WRITES_BETWEEN: u64 = 1_024;

/// Writes the note, while the log is in use.
#[derive(Default)]
pub(crate) struct ReachNotes {
    writes: AtomicU64,
    in_progress: Mutex<()>,
}

impl ReachNotes {
    /// A write is on disk, and with it the log up to a sequence number.
    pub(crate) fn synced(&self, directory: &Path, synced_to: u64) {
        let writes = self.writes.fetch_add(1, Ordering::Relaxed) + 1;
        if !writes.is_power_of_two() && !writes.is_multiple_of(WRITES_BETWEEN) {
            return;
        }
        if let Some(_alone) = self.in_progress.try_lock() {
            // A full disk or a file that is just replaced: the note before this one still holds.
            let _outcome = note(directory, synced_to);
        }
    }
}

fn note(directory: &Path, synced_to: u64) -> io::Result<()> {
    SyncedWrites { sequence: synced_to }.write(&directory.join(SYNCED_FILE))?;
    let Some((number, path)) = Log::find(directory)?.files.pop() else { return Ok(()) };
    // The file may be new, and must be on disk before a note that names it.
    File::open(path)?.sync_data()?;
    Reach { number, bytes: 0 }.write(&directory.join(FILE))
}

/// Whether the log and the tables, which are complete up to a sequence number, lack writes that were on disk.
pub(super) fn missing_writes(directory: &Path, log: &Log, complete_to: u64) -> Option<String> {
    let synced_to = SyncedWrites::read(&directory.join(SYNCED_FILE))?.sequence;
    let path = log.files.last()?.1.display();
    (complete_to < synced_to)
        .then(|| format!("{path} ends at sequence number {complete_to}, and had {synced_to} or more on disk"))
}

/// What is missing at the end of the log, as far as the note tells. One that a power cut left unreadable tells nothing.
pub(super) fn missing(directory: &Path, log: &Log) -> io::Result<Option<String>> {
    let note = [EARLIER_FILE, FILE].into_iter().find_map(|name| Reach::read(&directory.join(name)));
    let Some(noted) = note else { return Ok(None) };
    let Some((number, path)) = log.files.last() else { return Ok(None) };
    let bytes = fs::metadata(path)?.len();
    Ok(if *number < noted.number {
        Some(format!("{} is gone, the newest file of the write-ahead log", log_file(directory, noted.number)))
    } else if *number == noted.number && bytes < noted.bytes {
        Some(format!("{} has {bytes} bytes, and had {} or more", path.display(), noted.bytes))
    } else {
        None
    })
}

fn log_file(directory: &Path, number: u64) -> String {
    directory.join(format!("{number:06}.log")).display().to_string()
}

/// Gives the note of an earlier release its present name. A crash leaves the note under one of the two names, and both
/// are read.
pub(super) fn migrate(directory: &Path) -> io::Result<()> {
    match fs::rename(directory.join(EARLIER_FILE), directory.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed.and_then(|()| sync_directory(directory)),
    }
}

/// Forgets the note, for good: the log is about to lose an unfinished write, a part of which the note may count.
pub(super) fn forget(directory: &Path) -> io::Result<()> {
    match fs::remove_file(directory.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_directory(directory)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_unreadable_note_tells_nothing() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("000007.log"), "log").unwrap();
        let log = Log::find(directory.path()).unwrap();
        let wrong = Reach { number: 8, bytes: 1 }.encode();
        assert_eq!(missing(directory.path(), &log).unwrap(), None);
        for bytes in [&b""[..], &[0; 21], &wrong[..20]] {
            fs::write(directory.path().join(FILE), bytes).unwrap();
            assert_eq!(missing(directory.path(), &log).unwrap(), None, "{bytes:?}");
        }
        fs::write(directory.path().join(FILE), wrong).unwrap();
        assert!(missing(directory.path(), &log).unwrap().unwrap().contains("000008.log is gone"));
    }
}
