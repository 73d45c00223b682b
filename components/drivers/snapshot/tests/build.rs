//! Building snapshots: what is in them, what is left of those that were not finished.

use std::collections::BTreeSet;

use engine::conformance::sample::noise;
use engine::memory::{CrashPoint, Fault, FaultPoint, MemDisk};
use snapshot::{BuildConfig, BuildError, BuildStep, Content, SnapshotSource, SourceError, sweep};
use types::ColumnFamily;

use crate::common::{Host, REGION, small_files};

#[test]
fn steps_do_not_change_what_is_built() {
    let host = Host::memory().with_region().with_data(4, 200, 60);
    let whole = host.build(small_files());
    let mut builder = host.builder(small_files());
    let pieces = loop {
        if let BuildStep::Built(built) = builder.step(1).unwrap() {
            break built;
        }
    };
    assert_eq!(pieces.manifest(), whole.manifest());
    assert_eq!(pieces.manifest_bytes(), whole.manifest_bytes());
}

#[test]
fn a_region_without_keys_and_without_inline_bytes_is_still_inline() {
    let host = Host::memory().with_region();
    assert_eq!(host.build(small_files()).manifest().content, Content::Inline(Vec::new()));
}

#[test]
fn one_key_may_be_larger_than_a_file() {
    let host = Host::memory().with_region();
    host.put(ColumnFamily::Lock, "c", noise(1, 9 << 10));
    host.put(ColumnFamily::Lock, "d", noise(2, 9 << 10));
    let built = host.build(small_files());
    assert_eq!(built.manifest().files().iter().map(|file| file.keys).collect::<Vec<_>>(), [1, 1]);
}

#[test]
fn a_crash_at_any_step_leaves_nothing_after_the_next_start() {
    for torn_tail in [false, true] {
        let mut steps = 0;
        loop {
            let disk = MemDisk::default();
            let host = Host::on(disk.clone()).with_region().with_data(6, 40, 200);
            let mut builder = host.builder(small_files());
            let mut built = None;
            for _ in 0..steps {
                if let BuildStep::Built(done) = builder.step(3000).unwrap() {
                    built = Some(done);
                    break;
                }
            }
            disk.crash_at(CrashPoint { torn_tail, ..CrashPoint::OLDEST });
            let is_over = built.is_some();
            drop((builder, built, host));
            let host = Host::on(disk);
            let swept = sweep(&*host.files, &BTreeSet::new()).unwrap();
            assert_eq!(host.names(), [""; 0]);
            assert_eq!(swept.foreign, [""; 0]);
            assert_eq!(swept.next_number, if swept.removed.is_empty() { 0 } else { 2 });
            if is_over {
                assert!(swept.removed.len() > 3, "a built snapshot is nothing that a start needs");
                break;
            }
            steps += 1;
        }
    }
}

#[test]
fn a_manifest_vouches_for_what_came_before_it() {
    // A crash right behind the last step may take nothing of a snapshot that was built.
    let disk = MemDisk::default();
    let host = Host::on(disk.clone()).with_region().with_data(7, 40, 200);
    let built = host.build(small_files());
    let files: Vec<_> = host.names().into_iter().map(|name| (host.read(&name), name)).collect();
    disk.crash_at(CrashPoint::OLDEST);
    drop((built, host));
    let host = Host::on(disk);
    assert_eq!(host.names().len(), files.len());
    for (bytes, name) in files {
        assert_eq!(host.read(&name), bytes, "{name}");
    }
}

#[test]
fn every_failure_of_the_disk_ends_the_build_and_leaves_nothing() {
    for point in [FaultPoint::FileFinish, FaultPoint::FileWrite, FaultPoint::FileSync, FaultPoint::StateRead] {
        let mut struck = 0;
        for nth in 1.. {
            let host = Host::memory().with_region().with_data(8, 40, 200);
            let mut builder = host.builder(small_files());
            host.memory_disk().inject(point, nth, Fault::DiskFull);
            let outcome = loop {
                match builder.step(3000) {
                    Ok(BuildStep::More) => {}
                    Ok(BuildStep::Built(_)) => break None,
                    Err(error) => break Some(error),
                }
            };
            drop(builder);
            assert_eq!(host.names(), [""; 0]);
            let Some(error) = outcome else { break };
            assert!(error.is_disk_full(), "{error}");
            struck += 1;
        }
        assert!(struck > 0, "{point:?}");
    }
}

#[test]
fn a_real_file_that_shrinks_while_it_is_read_back_is_noticed() {
    let host = Host::memory().with_region().with_data(9, 100, 200);
    let mut builder = host.builder(BuildConfig { max_file_bytes: 1 << 30, inline_bytes: 0 });
    // The first step looks at the size, the second writes all keys of the first family.
    for _ in 0..2 {
        assert!(matches!(builder.step(1 << 30), Ok(BuildStep::More)));
    }
    let [name] = &host.names()[..] else { panic!("one file is there") };
    let bytes = host.read(name);
    host.overwrite(name, &bytes[..bytes.len() - 1]);
    assert!(matches!(builder.step(1 << 30), Err(BuildError::ReadBack { .. })));
}

#[test]
fn only_a_region_that_is_there_has_snapshots() {
    let host = Host::memory();
    let read = || SnapshotSource::read(REGION, host.engine.snapshot());
    assert!(matches!(read(), Err(SourceError::Absent { what: "descriptor", .. })));
}

/// The copy could arrive when the keys are another region's.
#[test]
fn a_frozen_region_has_none() {
    let host = Host::memory().with_region();
    assert!(SnapshotSource::read(REGION, host.engine.snapshot()).is_ok());
    let (target, target_epoch) = (types::RegionId(9), types::RegionEpoch { conf_ver: 1, version: 1 });
    let freeze = types::Freeze { index: types::LogIndex(7), last_term: types::Term(6), target, target_epoch };
    let mut batch = engine::StateBatch::default();
    engine::meta::put_freeze(&mut batch, REGION, Some(&freeze));
    host.engine.write(&batch).unwrap();
    let refused = SnapshotSource::read(REGION, host.engine.snapshot());
    assert!(matches!(refused, Err(SourceError::Frozen { target: types::RegionId(9), .. })));
}

#[test]
#[should_panic(expected = "after its last")]
fn no_step_follows_the_last() {
    let host = Host::memory().with_region();
    let mut builder = host.builder(small_files());
    while let Ok(BuildStep::More) = builder.step(1000) {}
    let _ = builder.step(1000);
}
