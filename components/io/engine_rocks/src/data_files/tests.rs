#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;

use engine::conformance::sample::{batch, noise};
use engine::{DataFile, DataFiles, Durability, Family, IngestFile, LogBatch, LogEngine, LogOp, StateEngine, StateRead};
use slog::{Discard, Logger, o};
use types::seed::Rng;
use types::{ColumnFamily, InstanceId, KeyRange, StoreId};

use crate::{Keys, LogEngineConfig, RocksLogEngine, RocksStateEngine, StateEngineConfig};

fn open(data: &Path, holds_compactions: bool) -> RocksStateEngine {
    let config = StateEngineConfig { format_version: 2, holds_compactions, ..StateEngineConfig::default() };
    RocksStateEngine::open_for(Keys::Rows, &data.join("state"), &config, Logger::root(Discard, o!())).unwrap()
}

fn fill(engine: &RocksStateEngine, family: ColumnFamily, value_bytes: usize) {
    batch(engine, |batch| (0..40).for_each(|n| batch.put(family, format!("key-of-row-{n:03}"), noise(n, value_bytes))));
    engine.flush().unwrap();
}

/// Whether the check finds a flipped bit. The file is whole again afterwards.
fn finds_flip(files: &dyn DataFiles, data: &Path, file: &DataFile, bit: u64) -> bool {
    let path = data.join(&file.name);
    let whole = fs::read(&path).unwrap();
    let mut spoiled = whole.clone();
    spoiled[bit as usize / 8] ^= 1 << (bit % 8);
    fs::write(&path, spoiled).unwrap();
    let found = files.verify(file).is_err_and(|error| error.is_damaged_file() && error.cause().contains(&file.name));
    fs::write(&path, whole).unwrap();
    found
}

#[test]
fn each_kind_of_file_passes_and_a_flipped_bit_does_not() {
    let data = tempfile::tempdir().unwrap();
    let engine = open(data.path(), false);
    fill(&engine, ColumnFamily::Default, 5000);
    fill(&engine, ColumnFamily::Write, 10);
    batch(&engine, |batch| batch.delete_range(ColumnFamily::Lock, KeyRange::new("a", "b")));
    batch(&engine, |batch| batch.put(Family::Meta, "a record of the store", ""));
    engine.flush().unwrap();
    let ingested = IngestFile { family: ColumnFamily::Write.into(), path: data.path().join("file") };
    let mut writer = engine.sst_writer(ingested.family, &ingested.path).unwrap();
    writer.put(b"key-of-row-001", b"newer").unwrap();
    writer.finish().unwrap();
    engine.ingest(&[ingested]).unwrap();

    let files = engine.data_files().unwrap();
    let list = files.list().unwrap();
    assert_eq!(list.len(), 6, "pointers, blobs, rows, a range tombstone, records, an ingest: {list:?}");
    assert_eq!(list.iter().filter(|file| file.keys.is_none()).count(), 1);
    assert!(list.iter().any(|file| file.keys == Some(KeyRange::new("key-of-row-000", "key-of-row-039\0"))));
    let mut rng = Rng::new(1);
    for file in &list {
        files.verify(file).unwrap();
        // The ends have the headers, filters, indexes and footers.
        let bits = 8 * file.bytes;
        let places = (0..12).map(|turn| bits - 1 - rng.below([bits, bits.min(8000), 400][turn % 3]));
        for bit in places.chain([0, 99, 160, bits - 1]) {
            assert!(finds_flip(files, data.path(), file, bit), "bit {bit} of {file:?}");
        }
    }
    assert_eq!(files.list().unwrap(), list, "the check changes nothing");
}

#[test]
fn the_tables_of_the_log_are_checked_too() {
    let data = tempfile::tempdir().unwrap();
    let open =
        || RocksLogEngine::open(&data.path().join("log"), &LogEngineConfig::default(), Logger::root(Discard, o!()));
    let ops = vec![LogOp::PutInstance { store: StoreId(2), instance: InstanceId(3) }];
    open().unwrap().write(LogBatch { ops }, Durability::Synced).unwrap();
    let engine = open().unwrap();
    let files = engine.data_files().unwrap();
    let [file] = &files.list().unwrap()[..] else { panic!("a start makes one table") };
    files.verify(file).unwrap();
    assert!(file.keys.is_none() && finds_flip(files, data.path(), file, 9));
}

#[test]
fn a_missing_file_is_damage_only_while_it_is_in_use() {
    let data = tempfile::tempdir().unwrap();
    let engine = open(data.path(), false);
    fill(&engine, ColumnFamily::Write, 10);
    let files = engine.data_files().unwrap();
    let old = files.list().unwrap().remove(0);
    fill(&engine, ColumnFamily::Write, 20);
    engine.compact(&KeyRange::all());
    files.verify(&old).unwrap();
    let new = files.list().unwrap().remove(0);
    fs::remove_file(data.path().join(&new.name)).unwrap();
    assert!(files.verify(&new).unwrap_err().is_damaged_file());
}

#[test]
fn an_engine_with_held_compactions_writes_on_beside_a_damaged_table() {
    let data = tempfile::tempdir().unwrap();
    let engine = open(data.path(), false);
    fill(&engine, ColumnFamily::Write, 1000);
    let path = data.path().join(&engine.data_files().unwrap().list().unwrap()[0].name);
    let mut bytes = fs::read(&path).unwrap();
    bytes[100] ^= 1;
    fs::write(&path, bytes).unwrap();
    assert!(engine.get(ColumnFamily::Write.into(), b"key-of-row-000").unwrap_err().is_damaged_file());

    let write_much = |engine: &RocksStateEngine| {
        (0..8).for_each(|_| fill(engine, ColumnFamily::Write, 10));
        engine.compact(&KeyRange::all());
        fill(engine, ColumnFamily::Write, 10);
        assert!(!engine.is_crowded(), "no compaction will make room for a snapshot");
    };
    engine.data_files().unwrap().hold_compactions(true);
    write_much(&engine);
    drop(engine);
    let engine = open(data.path(), true);
    write_much(&engine);

    engine.data_files().unwrap().hold_compactions(false);
    engine.compact(&KeyRange::all());
    let mut batch = engine::StateBatch::default();
    batch.put(ColumnFamily::Write, "key", "");
    assert!(engine.write(&batch).unwrap_err().is_damaged_file(), "a compaction has met the damage");
}
