//! Snapshots of regions, built from RocksDB and ingested into it.

#[path = "../../../drivers/snapshot/tests/common/mod.rs"]
mod common;
#[path = "../../../drivers/snapshot/tests/every_engine.rs"]
mod every_engine;

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::conformance::sample::scan;
use engine_rocks::{RocksStateEngine, StateEngineConfig};
use snapshot::{BuildStep, Direction, FileName, Part, sweep};
use tempfile::TempDir;
use types::{ColumnFamily, KeyRange};

use self::common::{Host, deliver, ingest, key, recover, sending, small_files};
use crate::common::logger;

fn host() -> Host {
    let directory = TempDir::new().unwrap();
    // Snapshots carry plain values, also from blob files.
    let config = StateEngineConfig { format_version: 2, min_blob_bytes: 64, ..StateEngineConfig::default() };
    let engine = RocksStateEngine::open(&directory.path().join("state"), &config, logger());
    Host::real(Arc::new(engine.unwrap()), directory)
}

#[test]
fn the_files_alone_make_the_region_anew() {
    let (from, to) = (host().with_region().with_data(2, 300, 200), host());
    let built = from.build(small_files());
    ingest(&from, &built, &*to.engine);
    assert_eq!(to.content(), from.content());
    let everything = ColumnFamily::ALL.map(|family| scan(&*to.engine, family.into(), KeyRange::all()).len());
    assert_eq!(everything, [300; 3], "no key of another region came along");
}

#[test]
fn a_snapshot_shows_the_moment_that_it_was_taken_at() {
    let (host, other) = (host().with_region().with_data(3, 100, 100), host());
    let before = host.content();
    let mut builder = host.builder(small_files());
    let mut steps = 0;
    let built = loop {
        host.put(ColumnFamily::Default, "c", format!("written later, at step {steps}"));
        steps += 1;
        if let BuildStep::Built(built) = builder.step(1000).unwrap() {
            break built;
        }
    };
    assert!(steps > 10, "{steps}");
    ingest(&host, &built, &*other.engine);
    assert_eq!(other.content(), before);
}

#[test]
fn a_sweep_removes_what_an_engine_left_behind() {
    let host = host();
    let check = FileName::new(key(Direction::Incoming, 1), Part::Check(ColumnFamily::Write.into(), 0)).to_string();
    std::fs::create_dir(host.files.path(&check)).unwrap();
    std::fs::write(host.files.path(&check).join("file"), "1").unwrap();
    sweep(&*Arc::clone(&host.files), &BTreeSet::new()).unwrap();
    assert_eq!(host.names(), [""; 0]);
}

#[test]
fn the_real_engine_installs_a_kept_snapshot_again_too() {
    let (from, to) = (sending(host, 15), host());
    let mut received = deliver(from.build(small_files()), &to);
    received.keep();
    to.engine.ingest(&received.ingest_files().unwrap()).unwrap();
    drop(received);
    let mut received = recover(&to).unwrap();
    to.install(&mut received);
    assert_eq!(to.content(), from.content());
    received.remove().unwrap();
    assert_eq!(to.names(), [""; 0]);
}
