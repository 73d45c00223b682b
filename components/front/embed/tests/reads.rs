//! Reads of a store that depend on how RocksDB works.

#[path = "../../../drivers/store/tests/support/lone.rs"]
mod lone;

use std::sync::Arc;

use engine::memory::MemDisk;
use engine_rocks::{RocksStateEngine, StateEngineConfig};
use region::Role;
use store::{Engines, StoreConfig};
use types::ColumnFamily;

use self::lone::{lone, read, scan, write};

/// What a queue leaves behind: RocksDB passes over every deleted key.
#[test]
fn a_heap_of_deleted_keys_is_not_waded_through_in_a_blink() {
    let (disk, directory) = (MemDisk::default(), tempfile::tempdir().unwrap());
    let path = directory.path().join("state");
    let state = RocksStateEngine::open(&path, &StateEngineConfig::default(), observe::discard_logger()).unwrap();
    let engines = Engines { state: Arc::new(state), ..Engines::in_memory(&disk).unwrap() };
    let mut config = StoreConfig::default();
    config.reads.max_inline_keys = 0;
    let (store, header) = lone(engines, config);
    let mut stepper = store.into_stepper().unwrap();
    let handle = stepper.handle();
    while handle.regions()[0].role != Role::Leader {
        stepper.tick();
        stepper.run_until_idle();
    }
    let family = ColumnFamily::Default;
    let dead = (0..3000).map(|number| apply::build::delete(family, format!("dead{number:04}")));
    let living = ["a", "living", "more"].map(|key| apply::build::put(family, key, "value"));
    let written = write(&handle, header, dead.chain(living).collect());
    stepper.run_until_idle();
    written.try_recv().unwrap();

    let all = read(&handle, header, scan(10));
    while stepper.waiting_reads() == 0 {
        assert!(stepper.step_raft(0, |_| Some(0)));
    }
    assert!(stepper.step_reads());
    assert!(all.try_recv().is_err() && stepper.waiting_reads() == 1, "it gave its thread back");
    assert!(stepper.step_reads());
    let (pairs, exhausted) = all.try_recv().unwrap().unwrap().found.into_pairs();
    let keys: Vec<&[u8]> = pairs.iter().map(|(key, _)| &key[..]).collect();
    assert_eq!((keys, exhausted), (vec![&b"a"[..], b"living", b"more"], true));
}
