//! Compaction by hand gives the space of what was deleted back.

use std::os::unix::fs::MetadataExt;

use engine::conformance::sample::{all_entries, append, entry_with, noise, write};
use engine::{Family, LogEngine, LogOp, StateBatch, StateEngine, StateRead};
use engine_rocks::{LogEngineConfig, RocksLogEngine};
use testkit::wait::until;
use types::{ColumnFamily, KeyRange, LogIndex, PeerId, RegionId, Round};

use crate::common::{logger, open_state};

#[test]
fn what_was_deleted_gives_its_room_back() {
    let directory = tempfile::tempdir().unwrap();
    let state = open_state(directory.path());
    let value = noise(1, 1000);
    for number in 0..2000 {
        let mut batch = StateBatch::default();
        batch.put(ColumnFamily::Default, format!("key-{number:04}"), value.clone());
        state.write(&batch).unwrap();
    }
    state.flush().unwrap();
    let full = state.statistics().disk_bytes;
    let mut batch = StateBatch::default();
    (0..1999).for_each(|number| batch.delete(ColumnFamily::Default, format!("key-{number:04}")));
    let writer = engine::WriterId::Apply(0);
    batch.set_round(writer, Round(7));
    state.write(&batch).unwrap();

    state.compact(&KeyRange::new("a", "b"));
    assert!(state.statistics().disk_bytes >= full, "another range's files stay as they are");
    state.compact(&KeyRange::new("key-", ""));
    let left = state.statistics().disk_bytes;
    assert!(left < full / 10, "{left} of {full} bytes are left");
    assert_eq!(state.get(Family::User(ColumnFamily::Default), b"key-1999").unwrap(), Some(value.into()));
    assert_eq!(state.get(Family::User(ColumnFamily::Default), b"key-1998").unwrap(), None);
    // The flush ahead of it was one of all families, that of the rounds included (D2, D3).
    assert_eq!(state.persisted_round(writer).unwrap(), Round(7));
    state.compact(&KeyRange::new("b", "b"));
}

#[test]
fn the_log_engine_gives_back_the_room_of_regions_that_have_left() {
    const LOG_BYTES: u64 = 1 << 20;
    for restarts in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let open = || RocksLogEngine::open(directory.path(), &LogEngineConfig::default(), logger()).unwrap();
        let entries = |region| {
            let data = |index| noise(region * 100 + index, LOG_BYTES as usize / 32);
            (1..=32).map(|index| entry_with(index, 1, data(index))).collect::<Vec<_>>()
        };
        let remove = |region| LogOp::Remove { region: RegionId(region), next_peer: PeerId(2) };
        write(&open(), (1..=10).map(|region| append(region, 1, entries(region))).collect());
        let mut log = open();
        write(&log, vec![remove(10)]);
        log.reclaim().unwrap();
        assert!(log.statistics().disk_bytes > 10 * LOG_BYTES, "a small part is not worth a compaction");
        write(&log, (2..10).map(remove).collect());
        if restarts {
            drop(log);
            log = open();
        }
        log.reclaim().unwrap();
        until("the space", || (log.statistics().disk_bytes < 2 * LOG_BYTES).then_some(()));
        assert_eq!(all_entries(&log, 1, 1), entries(1));
    }
}

#[test]
fn a_memtable_of_the_log_that_may_grow_writes_few_entries_twice() {
    const MIB: u64 = 1 << 20;
    let directory = tempfile::tempdir().unwrap();
    let config = LogEngineConfig { memtable_bytes: MIB, max_memtable_bytes: 64 * MIB, ..LogEngineConfig::default() };
    let open = || RocksLogEngine::open(directory.path(), &config, logger()).unwrap();
    let entry = |index| entry_with(index, 1, noise(index, MIB as usize / 4));
    let log = open();
    for index in 1..=16 {
        write(&log, vec![append(1, 1, vec![entry(index)])]);
        log.tidy().unwrap();
    }
    assert_eq!(log.table_bytes(), 0);
    let taken: u64 =
        directory.path().read_dir().unwrap().map(|file| file.unwrap().metadata().unwrap().blocks() * 512).sum();
    assert!(taken < 32 * MIB, "{taken} bytes: the log takes little space in advance (D18)");
    write(&log, vec![LogOp::DeleteTo { region: RegionId(1), peer: PeerId(1), end: LogIndex(16) }]);
    log.tidy().unwrap();
    until("a table with one entry", || (MIB / 4..MIB / 2).contains(&log.table_bytes()).then_some(()));
    drop(log);
    assert_eq!(all_entries(&open(), 1, 1), [entry(16)]);
}
