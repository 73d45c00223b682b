//! A disk that keeps tables takes space as RocksDB does.

use super::*;
use crate::Disk;

/// With memtables of 1 KiB in the state engine, and of 2 KiB in the log engine.
const CAPACITY: u64 = 1 << 20;

/// The most that a compaction below the first levels writes at a time.
const STEP_BYTES: u64 = 12 << 10;

fn open_with_tables() -> (MemDisk, MemLogEngine, MemStateEngine) {
    let disk = MemDisk::default();
    disk.keep_tables(CAPACITY);
    let log = disk.open_log().unwrap();
    let state = disk.open_state().unwrap();
    (disk, log, state)
}

fn key(number: u64) -> String {
    format!("{number:04}")
}

/// Leaves so many values of 100 bytes in the last level.
fn fill(state: &MemStateEngine, count: u64) {
    (0..count).for_each(|number| batch(state, |batch| batch.put(DATA, key(number), vec![0; 100])));
    state.compact(&KeyRange::all());
}

fn leave_free(disk: &MemDisk, bytes: u64) {
    disk.set_foreign_bytes(disk.space().unwrap().available - bytes);
}

#[test]
fn a_delete_takes_space_until_a_compaction() {
    let (disk, _log, state) = open_with_tables();
    fill(&state, 1000);
    let before = disk.used_bytes();
    let range = KeyRange::new("", key(20));
    batch(&state, |batch| (0..20).for_each(|number| batch.delete(DATA, key(number))));
    state.flush().unwrap();
    state.adapt();
    assert_eq!(disk.used_bytes(), before + 20 * 12);
    assert_eq!(state.compaction_bytes(), STEP_BYTES + 20 * 12);
    assert_eq!(state.approximate_bytes(&range).unwrap(), 20 * (112 + 12));
    assert_eq!((state.approximate_keys(&range).unwrap(), state.approximate_deletions(&range).unwrap()), (0, 20));
    state.compact(&range);
    assert_eq!(disk.used_bytes(), before - 20 * 112);
    assert_eq!((state.approximate_bytes(&range).unwrap(), state.compaction_bytes()), (0, STEP_BYTES));
}

#[test]
fn many_deletes_sink_by_themselves_on_a_short_disk() {
    let (disk, _log, state) = open_with_tables();
    fill(&state, 1000);
    let before = disk.used_bytes();
    state.set_low_on_space(true);
    batch(&state, |batch| (0..250).for_each(|number| batch.delete(DATA, key(number))));
    batch(&state, |batch| batch.delete_range(DATA, KeyRange::new(key(750), "")));
    state.flush().unwrap();
    assert!(disk.used_bytes() > before);
    state.adapt();
    assert_eq!(disk.used_bytes(), before - 500 * 112);
}

#[test]
fn a_compaction_writes_its_output_before_it_frees_its_input() {
    let (disk, _log, state) = open_with_tables();
    let empty = disk.used_bytes();
    for _ in 0..4 {
        batch(&state, |batch| batch.put(DATA, key(0), vec![0; 988]));
        state.flush().unwrap();
    }
    assert_eq!((disk.used_bytes() - empty, state.compaction_bytes()), (5000, 4000));
    state.adapt();
    assert_eq!((disk.used_bytes() - empty, state.compaction_bytes()), (1000, 1000));
}

#[test]
fn a_compaction_without_space_stops_the_writes() {
    let (disk, _log, state) = open_with_tables();
    fill(&state, 1000);
    leave_free(&disk, 1000);
    state.compact(&KeyRange::all());
    assert_eq!(state.background_errors(), 1);
    let error = state.write(&crate::StateBatch::default()).unwrap_err();
    assert!(matches!(error, EngineError::DiskFull { operation: "compaction", .. }), "{error}");
    drop(state);
    put_round(&disk.open_state().unwrap(), 1);
}

#[test]
fn a_compaction_by_hand_needs_the_space_of_one_step() {
    let (disk, _log, state) = open_with_tables();
    fill(&state, 5000);
    batch(&state, |batch| (0..5000).step_by(10).for_each(|number| batch.delete(DATA, key(number))));
    leave_free(&disk, 20 << 10);
    state.compact(&KeyRange::all());
    assert_eq!(state.background_errors(), 0);
    assert_eq!(state.approximate_bytes(&KeyRange::all()).unwrap(), 4500 * 112);
}

#[test]
fn an_ingest_links_its_file_and_flushes_what_it_covers() {
    let (disk, _log, state) = open_with_tables();
    let empty = disk.used_bytes();
    ingest(&state, Path::new("files"), "first", DATA, &[("key", "value")]);
    assert_eq!((disk.used_bytes() - empty, state.compaction_bytes()), (16, 16));
    batch(&state, |batch| batch.delete_range(DATA, KeyRange::all()));
    ingest(&state, Path::new("files"), "second", DATA, &[("key", "other")]);
    assert_eq!((disk.unflushed_state_batches(), state.compaction_bytes()), (0, 32));
    state.compact(&KeyRange::all());
    assert_eq!(disk.used_bytes() - empty, 16);
}

#[test]
fn the_tables_hold_what_a_crash_has_left() {
    let mut rng = Rng::new(1);
    let (disk, _, mut state) = open_with_tables();
    for _ in 0..3000 {
        let [first, last] = [rng.below(500), rng.below(500)].map(key);
        match rng.below(100) {
            0 => {
                disk.crash(&mut rng);
                state = disk.open_state().unwrap();
            }
            1 => batch(&state, |batch| batch.delete_range(DATA, KeyRange::new(first, last))),
            2 => state.compact(&KeyRange::new(first, last)),
            3 => ingest(&state, Path::new("files"), "file", DATA, &[(&first, &"v".repeat(100))]),
            4..10 => state.adapt(),
            10..30 => batch(&state, |batch| batch.delete(DATA, first)),
            _ => batch(&state, |batch| batch.put(DATA, first, vec![0; 100])),
        }
    }
    state.compact(&KeyRange::all());
    assert_eq!(state.statistics().disk_bytes, disk.peek_state().len() as u64 * 112);
}

#[test]
fn an_entry_outlives_its_deletion() {
    let (disk, log, _state) = open_with_tables();
    let empty = disk.used_bytes();
    (1..=20).for_each(|index| write(&log, vec![append(1, 10, vec![entry_with(index, 5, vec![0; 1000])])]));
    log.tidy().unwrap();
    let full = disk.used_bytes();
    assert!(full >= empty + 20_000, "{full}");
    log.write(delete_to(21), Durability::Buffered).unwrap();
    log.tidy().unwrap();
    assert!(disk.used_bytes() >= full);
    log.reclaim().unwrap();
    assert_eq!(disk.used_bytes(), empty);
}

#[test]
fn the_log_needs_space_for_its_table_beside_its_wal() {
    let (disk, log, _state) = open_with_tables();
    leave_free(&disk, 12_000);
    write(&log, vec![append(1, 10, vec![entry_with(1, 5, vec![0; 10_000])])]);
    let error = try_append(&log, 2, 3, Durability::Synced).unwrap_err();
    assert!(matches!(error, EngineError::DiskFull { engine: "log", operation: "flush", .. }), "{error}");
}

#[test]
fn a_removed_file_that_a_crash_brings_back_takes_no_space_again() {
    let (disk, _log, _state) = open_with_tables();
    let folder = disk.open_folder(Path::new("files"));
    folder.append("file", 0, &[0; 1000]).unwrap();
    folder.sync("file").and_then(|()| folder.sync_names()).unwrap();
    folder.remove("file").unwrap();
    let before = disk.used_bytes();
    disk.crash_at(CrashPoint::OLDEST);
    assert_eq!(disk.open_folder(Path::new("files")).size("file").unwrap(), Some(1000));
    assert_eq!(disk.used_bytes(), before);
}
