//! Damage to the manifests of both engines: a start refuses and changes nothing, or has all data. A power cut is no
//! damage (D15).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use engine::conformance::sample::{append, batch, bounds, entry_with, noise, scan, write};
use engine::{Durability, EngineError, LogBatch, LogEngine, LogOp, Result, StateEngine, WriterId};
use engine_rocks::RocksStateEngine;
use tempfile::TempDir;
use testkit::wait::until;
use types::{ColumnFamily, KeyRange, LogIndex, PeerId, RegionId, Round};

use crate::common::{blob_files, blob_state_config, copy, logger, open_log, open_state, try_open_log, try_open_state};

const SECTOR_BYTES: usize = 512;

fn manifest(directory: &Path) -> PathBuf {
    directory.join(fs::read_to_string(directory.join("CURRENT")).unwrap().trim_end())
}

fn files(directory: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let files = directory.read_dir().unwrap().map(|file| file.unwrap());
    files.map(|file| (file.file_name(), fs::read(file.path()).unwrap())).collect()
}

/// Opens an engine, and counts its entries or keys.
type Count = fn(&Path) -> Result<u64>;

fn count_entries(directory: &Path) -> Result<u64> {
    let log = try_open_log(directory)?;
    let Some((first, last)) = bounds(&log, 1) else { return Ok(0) };
    Ok(log.entries(RegionId(1), PeerId(1), LogIndex(first), LogIndex(last + 1), u64::MAX)?.len() as u64)
}

fn count_keys(directory: &Path) -> Result<u64> {
    RocksStateEngine::check(directory)?;
    let state = try_open_state(directory).expect("the check finds all damage to the manifest");
    Ok(scan(&state, ColumnFamily::Default.into(), KeyRange::all()).len() as u64)
}

/// Opens a copy of a directory after a change. Gives the count, or `None` for a refusal that has changed nothing.
fn open_after(directory: &Path, count: Count, change: impl FnOnce(&Path)) -> Option<u64> {
    let copied = TempDir::new().unwrap();
    copy(directory, copied.path());
    change(copied.path());
    let before = files(copied.path());
    let refused = match count(copied.path()) {
        Ok(found) => return Some(found),
        Err(refused) => refused,
    };
    assert!(matches!(refused, EngineError::Corruption { .. }), "{refused}");
    assert!(refused.to_string().contains("manifest") && refused.to_string().contains("retire this store"), "{refused}");
    assert!(files(copied.path()) == before, "files have changed: {refused}");
    None
}

/// Damages each record of the manifest in every way.
fn no_damage_loses_data(directory: &Path, count: Count, all: u64) {
    let sound = fs::read(manifest(directory)).unwrap();
    let (mut start, mut refusals) = (0, 0);
    while start < sound.len() {
        let end = start + 7 + usize::from(u16::from_le_bytes([sound[start + 4], sound[start + 5]]));
        let (front, rest) = (&sound[..start], sound.len() - start);
        let sector_end = sound.len().min((start + 1).next_multiple_of(SECTOR_BYTES));
        for (kind, damaged) in [
            ("zeros", [front, &vec![0; rest]].concat()),
            ("garbage", [front, &noise(start as u64, rest)].concat()),
            ("a zeroed record", [front, &vec![0; end - start], &sound[end..]].concat()),
            ("a zeroed sector", [front, &vec![0; sector_end - start], &sound[sector_end..]].concat()),
            ("a cut", front.to_vec()),
            ("a cut record", sound[..end - 1].to_vec()),
        ] {
            let found = open_after(directory, count, |copied| fs::write(manifest(copied), damaged).unwrap());
            assert!(found.is_none_or(|found| found == all), "{kind} at byte {start}: {found:?} of {all}");
            refusals += usize::from(found.is_none());
        }
        start = end;
    }
    assert!(refusals > 0);
    assert_eq!(open_after(directory, count, |_| {}), Some(all));
}

fn append_entry(log: &dyn LogEngine, index: u64, bytes: usize) {
    write(log, vec![append(1, 1, vec![entry_with(index, 1, noise(index, bytes))])]);
}

fn put_key(state: &dyn StateEngine, number: u64) {
    batch(state, |batch| {
        // A long key makes a change of several sectors.
        batch.put(ColumnFamily::Default, format!("{number:0400}"), "value");
        batch.set_round(WriterId::Apply(0), Round(number));
    });
}

/// RocksDB flushes by itself, and deletes files of the write-ahead log behind the last note.
#[test]
fn the_log_engine_loses_no_flush() {
    let directory = TempDir::new().unwrap();
    let log = open_log(directory.path());
    (1..=25).for_each(|index| append_entry(&log, index, 100_000));
    let has_one_log = || {
        let names = directory.path().read_dir().unwrap().map(|file| file.unwrap().path());
        names.filter(|path| path.extension().is_some_and(|extension| extension == "log")).count() == 1
    };
    until("the flushes", || has_one_log().then_some(()));
    drop(log);
    no_damage_loses_data(directory.path(), count_entries, 25);
}

#[test]
fn the_log_engine_loses_no_flush_in_front_of_an_empty_log() {
    let directory = TempDir::new().unwrap();
    append_entry(&open_log(directory.path()), 1, 10);
    // A start flushes.
    drop(open_log(directory.path()));
    no_damage_loses_data(directory.path(), count_entries, 1);

    // So does a clean-up on a full disk.
    let log = open_log(directory.path());
    (2..=3).for_each(|index| append_entry(&log, index, 10));
    log.set_low_on_space(true);
    let delete = LogOp::DeleteTo { region: RegionId(1), peer: PeerId(1), end: LogIndex(2) };
    log.write(LogBatch { ops: vec![delete] }, Durability::Buffered).unwrap();
    drop(log);
    no_damage_loses_data(directory.path(), count_entries, 2);
}

#[test]
fn the_state_engine_loses_no_flush() {
    let directory = TempDir::new().unwrap();
    let state = open_state(directory.path());
    put_key(&state, 1);
    state.flush().unwrap();
    put_key(&state, 2);
    // RocksDB flushes by itself here, and the store learns of the flush from the watermark.
    state.compact(&KeyRange::new(format!("{:0400}", 2), ""));
    assert_eq!(state.persisted_round(WriterId::Apply(0)).unwrap(), Round(2));
    drop(state);
    no_damage_loses_data(directory.path(), count_keys, 2);
}

#[test]
fn the_state_engine_loses_no_compaction() {
    let directory = TempDir::new().unwrap();
    let state = open_state(directory.path());
    put_key(&state, 1);
    state.flush().unwrap();
    let flushed = fs::read(manifest(directory.path())).unwrap();
    state.compact(&KeyRange::all());
    drop(state);
    assert_eq!(open_after(directory.path(), count_keys, |copied| fs::write(manifest(copied), flushed).unwrap()), None);
}

fn flush_blob(state: &dyn StateEngine, number: u64) {
    batch(state, |batch| batch.put(ColumnFamily::Default, format!("{number:0400}"), noise(number, 5000)));
    state.flush().unwrap();
}

#[test]
fn a_database_without_one_of_its_blob_files_is_refused() {
    let directory = TempDir::new().unwrap();
    flush_blob(&RocksStateEngine::open(directory.path(), &blob_state_config(), logger()).unwrap(), 1);
    assert_eq!(open_after(directory.path(), count_keys, |_| {}), Some(1));
    let remove = |copied: &Path| fs::remove_file(&blob_files(copied)[0]).unwrap();
    assert_eq!(open_after(directory.path(), count_keys, remove), None);
}

#[test]
fn a_power_cut_in_a_flush_of_blobs_is_no_damage() {
    let [before, after] = [(); 2].map(|()| TempDir::new().unwrap());
    let state = RocksStateEngine::open(after.path(), &blob_state_config(), logger()).unwrap();
    flush_blob(&state, 1);
    copy(after.path(), before.path());
    flush_blob(&state, 2);
    drop(state);
    // The manifest names a blob file only when the file is on disk. Before that, any part of the file may be there.
    let new = blob_files(after.path()).into_iter().max().unwrap();
    let half =
        |copied: &Path| fs::write(copied.join(new.file_name().unwrap()), &fs::read(&new).unwrap()[..2500]).unwrap();
    assert_eq!(open_after(before.path(), count_keys, half), Some(1));
    half_synced_changes_open(before.path(), after.path(), count_keys, [1, 2]);
}

/// RocksDB would make a new database, and delete the tables.
#[test]
fn a_database_without_its_manifest_is_refused() {
    let (log, state) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    drop((open_log(log.path()), open_state(state.path())));
    let changes: [fn(&Path); 4] = [
        |directory| fs::remove_file(directory.join("CURRENT")).unwrap(),
        |directory| fs::write(directory.join("CURRENT"), [0; 16]).unwrap(),
        |directory| fs::write(directory.join("CURRENT"), [0xff; 16]).unwrap(),
        |directory| fs::remove_file(manifest(directory)).unwrap(),
    ];
    for change in changes {
        assert_eq!(open_after(log.path(), count_entries, change), None);
        assert_eq!(open_after(state.path(), count_keys, change), None);
    }
}

/// The directory is as `before`, with the new files of a flush. Each choice of sectors of the flush's changes is on
/// disk.
fn half_synced_changes_open(before: &Path, after: &Path, count: Count, possible: [u64; 2]) {
    let (synced, whole) = (fs::read(manifest(before)).unwrap().len(), fs::read(manifest(after)).unwrap());
    for (name, bytes) in files(after).into_iter().filter(|(name, _)| !before.join(name).exists()) {
        fs::write(before.join(name), bytes).unwrap();
    }
    let sectors = synced / SECTOR_BYTES..whole.len().div_ceil(SECTOR_BYTES);
    for choice in 0..1 << sectors.len() {
        let mut torn = whole.clone();
        for sector in sectors.clone().filter(|sector| choice >> (sector - sectors.start) & 1 == 1) {
            torn[synced.max(sector * SECTOR_BYTES)..whole.len().min((sector + 1) * SECTOR_BYTES)].fill(0);
        }
        let found = open_after(before, count, |copied| fs::write(manifest(copied), torn).unwrap());
        assert!(found.is_some_and(|found| possible.contains(&found)), "sectors {choice:b} are missing: {found:?}");
    }
}

#[test]
fn a_power_cut_in_a_flush_is_no_damage() {
    let [before, after] = [(); 2].map(|()| TempDir::new().unwrap());
    let state = open_state(after.path());
    put_key(&state, 1);
    state.flush().unwrap();
    copy(after.path(), before.path());
    put_key(&state, 2);
    state.flush().unwrap();
    drop(state);
    half_synced_changes_open(before.path(), after.path(), count_keys, [1, 2]);

    let [before, after] = [(); 2].map(|()| TempDir::new().unwrap());
    let log = open_log(after.path());
    (1..=3).for_each(|index| append_entry(&log, index, 10));
    copy(after.path(), before.path());
    log.set_low_on_space(true);
    log.write(LogBatch { ops: vec![append(2, 1, Vec::new())] }, Durability::Buffered).unwrap();
    drop(log);
    half_synced_changes_open(before.path(), after.path(), count_entries, [3, 3]);
}
