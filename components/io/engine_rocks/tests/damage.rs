//! Damage to the log engine's write-ahead log: an unfinished end is cut off, anything else stops the store (D15).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use engine::{Durability, EngineError, Entry, HardState, LogBatch, LogEngine, LogOp};
use engine_rocks::{LogEngineConfig, RocksLogEngine};
use slog::Level;
use tempfile::TempDir;
use types::{LogIndex, PeerId, RegionId, Term};

use crate::common::{copy, logger, open_log, try_open_log};

fn entry(index: u64) -> Entry {
    Entry { index, term: 1, data: Bytes::from(vec![index as u8; 1_000]), ..Entry::default() }
}

/// Writes entries 1 to `last`, one batch each, and leaves them in one file of the write-ahead log.
fn write(directory: &Path, last: u64) -> PathBuf {
    let log = open_log(directory);
    (1..=last).for_each(|index| append(&log, entry(index)));
    drop(log);
    only_file(directory)
}

fn append(log: &dyn LogEngine, entry: Entry) {
    let hard_state = HardState { term: Term(1), vote: PeerId(1), commit: LogIndex(entry.index - 1) };
    let op = LogOp::Append { region: RegionId(1), peer: PeerId(1), entries: vec![entry], hard_state };
    log.write(LogBatch { ops: vec![op] }, Durability::Synced).unwrap();
}

fn only_file(directory: &Path) -> PathBuf {
    let files = directory.read_dir().unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|it| it == "log")).collect();
    assert_eq!(files.len(), 1, "{files:?}");
    files.remove(0)
}

fn last_entry(log: &dyn LogEngine) -> u64 {
    let (first, last) = log.region(RegionId(1)).unwrap().unwrap().bounds.unwrap();
    let entries = log.entries(RegionId(1), PeerId(1), first, last.next(), u64::MAX).unwrap();
    assert_eq!(entries, (1..=last.get()).map(entry).collect::<Vec<_>>());
    last.get()
}

fn flip(path: &Path, place: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[place] ^= 0x10;
    std::fs::write(path, bytes).unwrap();
}

/// Each change of the length costs a sync a commit of the file system's journal (D21).
#[test]
fn small_syncs_seldom_make_the_file_longer() {
    let growths = |bytes: usize, is_low_on_space: bool| {
        let directory = TempDir::new().unwrap();
        // With the default memtable, so that the log stays in one file.
        let log = RocksLogEngine::open(directory.path(), &LogEngineConfig::default(), logger()).unwrap();
        log.set_low_on_space(is_low_on_space);
        let wal = only_file(directory.path());
        let lengths = (1..=300).map(|index| {
            append(&log, Entry { data: vec![index as u8; bytes].into(), ..entry(index) });
            std::fs::metadata(&wal).unwrap().len()
        });
        BTreeSet::from_iter(lengths.skip(100)).len()
    };
    assert!(growths(1_000, false) <= 2 && growths(4_000, false) <= 5);
    assert_eq!([growths(20_000, false), growths(1_000, true)], [200, 200], "large syncs; a disk that is low on space");
}

#[test]
fn the_zeros_of_a_killed_process_go_without_a_warning() {
    let [running, killed] = [(); 2].map(|()| TempDir::new().unwrap());
    let log = open_log(running.path());
    (1..=50).for_each(|index| append(&log, entry(index)));
    copy(running.path(), killed.path());
    assert!(std::fs::read(only_file(killed.path())).unwrap().ends_with(&[0; 100_000]));
    let logger = observe::closure_logger(Level::Trace, |_, line| assert!(!line.contains("cut off"), "{line}"));
    assert_eq!(last_entry(&RocksLogEngine::open(killed.path(), &LogEngineConfig::default(), logger).unwrap()), 50);
}

#[test]
fn a_torn_end_is_cut_off() {
    let directory = TempDir::new().unwrap();
    let wal = write(directory.path(), 50);
    let length = std::fs::metadata(&wal).unwrap().len();
    std::fs::OpenOptions::new().write(true).open(&wal).unwrap().set_len(length - 3).unwrap();
    assert_eq!(last_entry(&open_log(directory.path())), 49, "the batch whose end is missing is gone, and no other");
}

/// The file has its full length behind a power cut, and pages of the last write are not there.
#[test]
fn a_gap_in_the_last_write_is_cut_off() {
    for missing in [700..1_000, 0..1_000, 0..100] {
        let directory = TempDir::new().unwrap();
        let wal = write(directory.path(), 50);
        let mut bytes = std::fs::read(&wal).unwrap();
        let last = bytes.len() - 1_000;
        bytes[last + missing.start..last + missing.end].fill(0);
        std::fs::write(&wal, bytes).unwrap();
        assert_eq!(last_entry(&open_log(directory.path())), 49, "{missing:?}");
        assert_eq!(last_entry(&open_log(directory.path())), 49, "{missing:?}, opened again");
    }
}

#[test]
fn a_log_that_is_being_written_is_not_cut() {
    let directory = TempDir::new().unwrap();
    let wal = write(directory.path(), 5);
    let _log = open_log(directory.path());
    let newest = directory.path().read_dir().unwrap().map(|file| file.unwrap().path());
    let newest = newest.filter(|path| path.extension().is_some_and(|it| it == "log")).max().unwrap();
    assert!(newest > wal);
    std::fs::write(&newest, "the beginning of a record").unwrap();
    // The open database deletes its old files meanwhile.
    for _ in 0..100 {
        let refused = try_open_log(directory.path()).map(|_| ()).unwrap_err();
        assert!(matches!(refused, EngineError::Locked { .. }), "{refused}");
    }
    assert_eq!(std::fs::read(&newest).unwrap(), b"the beginning of a record");
}

#[test]
fn a_database_without_its_log_is_refused() {
    let directory = TempDir::new().unwrap();
    let wal = write(directory.path(), 5);
    std::fs::remove_file(wal).unwrap();
    let refused = try_open_log(directory.path()).unwrap_err();
    assert!(matches!(refused, EngineError::Corruption { engine: "log", .. }), "{refused}");
    assert!(refused.to_string().contains("not one file of its write-ahead log"), "{refused}");
}

/// A person frees space by hand, or rotates the log as if people read it.
#[test]
fn an_emptied_or_missing_newest_file_is_refused() {
    let directory = TempDir::new().unwrap();
    let wal = write(directory.path(), 50);
    let sound = std::fs::read(&wal).unwrap();
    for length in [0, sound.len() / 3] {
        std::fs::write(&wal, &sound[..length]).unwrap();
        let refused = try_open_log(directory.path()).unwrap_err();
        assert!(refused.to_string().contains("or more on disk"), "{refused}");
    }
    let mut zeroed = sound.clone();
    zeroed[sound.len() / 3..].fill(0);
    std::fs::write(&wal, zeroed).unwrap();
    let refused = try_open_log(directory.path()).unwrap_err();
    assert!(refused.to_string().contains("or more on disk"), "a file that has kept its length: {refused}");
    std::fs::rename(&wal, wal.with_file_name("000001.log")).unwrap();
    let refused = try_open_log(directory.path()).unwrap_err();
    assert!(refused.to_string().contains("is gone, the newest file"), "{refused}");
    std::fs::remove_file(wal.with_file_name("000001.log")).unwrap();
    std::fs::write(&wal, sound).unwrap();
    assert_eq!(last_entry(&open_log(directory.path())), 50);
}

#[test]
fn the_note_of_an_earlier_release_counts_and_gets_its_new_name() {
    let directory = TempDir::new().unwrap();
    let wal = write(directory.path(), 50);
    let (note, earlier) = (directory.path().join("REACH_WAL"), directory.path().join("LOG_REACH"));
    // Earlier releases noted the length.
    let sound = std::fs::read(&wal).unwrap();
    let mut noted = [&std::fs::read(&note).unwrap()[..9], &(sound.len() as u64).to_be_bytes()].concat();
    noted.extend(crc32fast::hash(&noted).to_be_bytes());
    std::fs::write(&earlier, &noted).unwrap();
    ["REACH_WAL", "REACH_SYNCED"].iter().for_each(|name| std::fs::remove_file(directory.path().join(name)).unwrap());
    std::fs::write(&wal, "").unwrap();
    let refused = try_open_log(directory.path()).unwrap_err();
    assert!(refused.to_string().contains("has 0 bytes, and had"), "{refused}");
    std::fs::write(&wal, sound).unwrap();
    assert_eq!(last_entry(&open_log(directory.path())), 50);
    assert!(!earlier.exists());
    assert_eq!(std::fs::read(&note).unwrap(), noted);
}

#[test]
fn a_bad_byte_in_the_middle_stops_the_store() {
    let directory = TempDir::new().unwrap();
    let wal = write(directory.path(), 200);
    let length = std::fs::metadata(&wal).unwrap().len() as usize;
    assert!(length > 5 * 32_768, "several blocks of the log: {length} bytes");
    flip(&wal, length / 2);
    let refused = try_open_log(directory.path()).unwrap_err();
    assert!(matches!(refused, EngineError::Corruption { engine: "log", .. }), "{refused}");
    assert!(refused.to_string().contains("retire this store"), "{refused}");
}

/// Where the records of a block lie, by the lengths in their headers.
fn records(bytes: &[u8], block: usize) -> Vec<usize> {
    let end = bytes.len().min(block + BLOCK_BYTES);
    let mut places = vec![block];
    loop {
        let place = places[places.len() - 1];
        let next = place + HEADER_BYTES + usize::from(u16::from_le_bytes([bytes[place + 4], bytes[place + 5]]));
        if next + HEADER_BYTES > end {
            return places;
        }
        places.push(next);
    }
}

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;

/// For any bit of checksum, length, type or data, in a full block or in the last one.
#[test]
fn no_bad_bit_loses_a_synced_write_without_a_word() {
    let directory = TempDir::new().unwrap();
    let wal = write(directory.path(), 45);
    let sound = std::fs::read(&wal).unwrap();
    assert!((BLOCK_BYTES..2 * BLOCK_BYTES).contains(&sound.len()), "a full block and a part of one");
    let last_block = records(&sound, BLOCK_BYTES);
    let victims = [records(&sound, 0)[3], last_block[last_block.len() / 2], last_block[last_block.len() - 2]];
    for (place, bit) in
        victims.into_iter().flat_map(|at| (at..at + HEADER_BYTES + 2).flat_map(|at| (0..8).map(move |bit| (at, bit))))
    {
        let copied = TempDir::new().unwrap();
        copy(directory.path(), copied.path());
        let mut bytes = sound.clone();
        bytes[place] ^= 1 << bit;
        std::fs::write(copied.path().join(wal.file_name().unwrap()), bytes).unwrap();
        match try_open_log(copied.path()) {
            Err(EngineError::Corruption { .. }) => {}
            Err(other) => panic!("byte {place} bit {bit}: {other}"),
            Ok(log) => panic!("byte {place} bit {bit}: {} of 45 entries are left, unsaid", last_entry(&log)),
        }
    }
}
