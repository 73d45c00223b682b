//! Large values in blob files: when they begin, what they save, how they are measured, and how their space returns
//! (D20).

use std::ops::Range;
use std::path::Path;

use engine::conformance::sample::{batch, get, noise, range};
use engine::split::split_keys;
use engine::{BlobObstacle, Family, IterRange, StateEngine, StateRead};
use engine_rocks::{RocksStateEngine, StateEngineConfig};
use tempfile::TempDir;
use testkit::wait::until;
use types::{ColumnFamily, KeyRange};

use crate::common::{blob_files, blob_state_config, logger, open_state, small_state_config};

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 4096;
const DATA: Family = Family::User(ColumnFamily::Default);

fn open(directory: &Path) -> RocksStateEngine {
    RocksStateEngine::open(directory, &blob_state_config(), logger()).unwrap()
}

/// Scattered, so that each file has keys from everywhere.
fn key(prefix: &str, number: u64) -> String {
    format!("{prefix}{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn fill(state: &dyn StateEngine, prefix: &str, numbers: Range<u64>, bytes: usize) {
    numbers.for_each(|number| batch(state, |batch| batch.put(DATA, key(prefix, number), noise(number, bytes))));
    state.flush().unwrap();
}

#[test]
fn blobs_begin_only_with_the_format_which_then_stays() {
    let directory = TempDir::new().unwrap();
    let fill_with = |config: StateEngineConfig, prefix, bytes| {
        let state = RocksStateEngine::open(directory.path(), &config, logger()).unwrap();
        let before = state.statistics().blob_bytes;
        fill(&state, prefix, 0..1, bytes);
        let after = state.statistics();
        // A compaction may move the older values too.
        (after.format_version, after.blob_bytes >= before + bytes as u64)
    };
    assert_eq!(fill_with(small_state_config(), "a", VALUE_BYTES), (1, false));
    assert_eq!(fill_with(blob_state_config(), "b", VALUE_BYTES - 1), (2, false));
    assert_eq!(fill_with(small_state_config(), "c", VALUE_BYTES), (2, true));
    assert_eq!(fill_with(StateEngineConfig { min_blob_bytes: 0, ..blob_state_config() }, "d", VALUE_BYTES), (2, false));
    let state = open_state(directory.path());
    for prefix in ["a", "c", "d"] {
        assert_eq!(get(&state, DATA, key(prefix, 0)), Some(noise(0, VALUE_BYTES)));
    }
}

#[test]
fn an_inserted_value_is_written_once() {
    const VALUES: u64 = 3_000;
    let directory = TempDir::new().unwrap();
    let state = open(directory.path());
    for first in (0..VALUES).step_by(200) {
        fill(&state, "", first..first + 200, VALUE_BYTES);
        state.adapt();
    }
    state.compact(&KeyRange::all());
    let user_bytes = VALUES * VALUE_BYTES as u64;
    let statistics = state.statistics();
    assert!(statistics.flushed_bytes + statistics.compacted_bytes < user_bytes / 10 * 11, "{statistics:?}");
    assert!(statistics.flushed_bytes > user_bytes && statistics.disk_bytes > user_bytes, "{statistics:?}");

    get(&state, DATA, key("", 7));
    let first = state.statistics();
    get(&state, DATA, key("", 7));
    assert_eq!(state.statistics().cache_misses, first.cache_misses, "the blob is in the cache");
    assert!(first.cache_misses > statistics.cache_misses);
}

#[test]
fn the_space_of_a_deleted_range_returns() {
    let directory = TempDir::new().unwrap();
    let state = open(directory.path());
    fill(&state, "", 0..2_000, VALUE_BYTES);
    let full = state.statistics().disk_bytes;
    batch(&state, |batch| batch.delete_range(DATA, range("", "c")));
    state.compact(&range("", "c"));
    assert!(state.statistics().blob_garbage_bytes > full / 2, "each file has live blobs too");
    let before = state.compaction_bytes();
    state.adapt();
    assert!(state.compaction_bytes() > before, "the collection needs space (D18)");
    until("the space", || {
        state.adapt();
        (state.statistics().disk_bytes < full / 3).then_some(())
    });
    drop(state);
    // The manifest still names the deleted files.
    let state = open(directory.path());
    for number in 0..2_000 {
        let key = key("", number);
        assert_eq!(get(&state, DATA, &key), (*key >= *"c").then(|| noise(number, VALUE_BYTES)));
    }

    batch(&state, |batch| batch.delete_range(DATA, KeyRange::all()));
    state.compact(&KeyRange::all());
    until("the last file", || blob_files(directory.path()).is_empty().then_some(()));
}

#[test]
fn files_that_an_iterator_keeps_count_as_garbage() {
    let directory = TempDir::new().unwrap();
    let config = StateEngineConfig { memtable_bytes: MIB, max_memtable_bytes: 0, ..blob_state_config() };
    let state = RocksStateEngine::open(directory.path(), &config, logger()).unwrap();
    fill(&state, "", 0..600, VALUE_BYTES);
    let obstacle = || {
        state.adapt();
        state.blob_garbage().map(|garbage| garbage.obstacle)
    };
    assert!(state.has_blobs() && obstacle().is_none());
    let iter = state.iter(DATA, IterRange::default()).unwrap();
    batch(&state, |batch| batch.delete_range(DATA, KeyRange::all()));
    state.compact(&KeyRange::all());
    assert_eq!(obstacle(), Some(Some(BlobObstacle::Pinned)));
    drop(iter);
    until("the end of the garbage", || obstacle().is_none());
}

#[test]
fn an_engine_at_rest_ends_its_collection() {
    let directory = TempDir::new().unwrap();
    let state = open(directory.path());
    let is_collecting = || {
        let files = directory.path().read_dir().unwrap().map(|file| file.unwrap().path());
        let newest = files.filter(|path| path.to_string_lossy().contains("OPTIONS-")).max().unwrap();
        std::fs::read_to_string(newest).unwrap().contains("enable_blob_garbage_collection=true")
    };
    fill(&state, "", 0..100, VALUE_BYTES);
    batch(&state, |batch| batch.delete_range(DATA, range("", "c")));
    state.compact(&KeyRange::all());
    state.adapt();
    assert!(is_collecting());
    state.rest();
    assert!(!is_collecting());
}

#[test]
fn each_range_has_the_size_of_its_own_blobs() {
    let directory = TempDir::new().unwrap();
    let config = StateEngineConfig { block_bytes: 1024, ..blob_state_config() };
    let state = RocksStateEngine::open(directory.path(), &config, logger()).unwrap();
    fill(&state, "a", 0..10_000, 200);
    fill(&state, "b", 0..2_000, VALUE_BYTES);
    fill(&state, "c", 0..16, MIB as usize / 4);
    fill(&state, "d", 0..5_000, 200);
    batch(&state, |batch| (0..100).for_each(|number| batch.put(DATA, key("e", number), vec![7; 10 * VALUE_BYTES])));
    state.compact(&KeyRange::all());
    let bytes = |range: &KeyRange| state.approximate_bytes(range).unwrap();
    for (start, end, expected) in [("a", "b", 2 * MIB), ("b", "c", 8 * MIB), ("c", "d", 4 * MIB)] {
        let found = bytes(&range(start, end));
        assert!((expected / 8 * 7..expected / 8 * 9).contains(&found), "{found} bytes from {start:?} to {end:?}");
    }
    let all = bytes(&KeyRange::all());
    assert!((11 * MIB..19 * MIB).contains(&all), "{all} of 15 MiB: a few samples stand for blobs of mixed sizes");
    assert!(bytes(&range("e", "")) < MIB / 8, "values count as compressed");

    let cuts = split_keys(&state, &range("c", "d"), MIB, usize::MAX).unwrap();
    assert!((2..=4).contains(&cuts.len()), "all of these pointers lie in one block: {cuts:?}");
}

/// The bytes that this thread has read from files.
fn read_bytes() -> u64 {
    std::fs::read_to_string("/proc/thread-self/io").unwrap().split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[test]
fn values_of_unequal_sizes_are_weighed_and_listed_without_a_read_of_each() {
    for period in [2, 20] {
        let directory = TempDir::new().unwrap();
        let state = open(directory.path());
        let size = |number: u64| if number % period == 1 { MIB / 2 } else { 5000 * (number % 3) };
        let count = 64 * period;
        batch(&state, |batch| {
            (0..count).for_each(|number| batch.put(DATA, format!("{number:04}"), noise(number, size(number) as usize)))
        });
        state.flush().unwrap();
        let all: u64 = (0..count).map(size).sum();

        let before = read_bytes();
        let snapshot = state.snapshot();
        let mut keys = snapshot.iter(DATA, IterRange { key_only: true, ..IterRange::default() }).unwrap();
        assert!(keys.seek_to_first().unwrap() && (1..count).all(|_| keys.next().unwrap()));
        assert!(read_bytes() - before < MIB / 2);
        let found = state.approximate_bytes(&KeyRange::all()).unwrap();
        assert!(found.abs_diff(all) < all / 10, "{found} of {all}");
        assert!(read_bytes() - before < all / 3, "{} bytes are read", read_bytes() - before);
    }
}

#[test]
fn a_range_delete_counts_with_the_blobs_that_it_hides() {
    let directory = TempDir::new().unwrap();
    let state = open(directory.path());
    fill(&state, "a", 0..90, VALUE_BYTES);
    fill(&state, "b", 0..10, VALUE_BYTES);
    state.compact(&KeyRange::all());
    batch(&state, |batch| batch.delete_range(DATA, range("a", "b")));
    state.flush().unwrap();
    let deleted = state.approximate_deletions(&KeyRange::all()).unwrap();
    assert!((85..95).contains(&deleted), "{deleted}");
}

#[test]
fn a_header_that_compresses_does_not_hide_its_value() {
    let directory = TempDir::new().unwrap();
    let state = open(directory.path());
    let value = |number| [&[b'h'; 35_000][..], &noise(number, MIB as usize)[..]].concat();
    batch(&state, |batch| (0..8).for_each(|number| batch.put(DATA, format!("{number}"), value(number))));
    state.flush().unwrap();
    let found = state.approximate_bytes(&KeyRange::all()).unwrap();
    assert!((7 * MIB..9 * MIB).contains(&found), "{found}");
}
