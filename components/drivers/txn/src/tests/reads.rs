//! Tests that a transaction's reads see its own buffered writes, also across regions and across the pages of a scan.

use std::collections::BTreeMap;

use bytes::Bytes;
use mvcc::Request;
use types::KeyRange;
use types::seed::Rng;

use super::world::{Fate, World, text};
use crate::{Error, Protocol};

#[test]
fn reads_agree_with_a_map() {
    let key = |number: u64| Bytes::from(format!("{number:03}"));
    let mut world = World::new(&["100", "1005", "101", "500"]);
    let mut rng = Rng::new(1);
    let mut model = BTreeMap::new();
    for (round, writes) in [900, 30, 200, 0].into_iter().enumerate() {
        let txn = world.begin(Protocol::OnePhase);
        for _ in 0..writes {
            let (key, value) = (key(rng.below(600)), key(round as u64));
            if rng.one_in(3) {
                txn.delete(key.clone());
                model.remove(&key);
            } else {
                txn.put(key.clone(), value.clone());
                model.insert(key, value);
            }
        }
        for _ in 0..30 {
            let [start, end] = [(); 2].map(|()| if rng.one_in(3) { Bytes::new() } else { key(rng.below(600)) });
            let range = KeyRange::new(start, end);
            let limit = [0, 1, 7, 128, 200, usize::MAX][rng.below(6) as usize];
            let inside = || model.clone().into_iter().filter(|(key, _): &(Bytes, Bytes)| range.contains(key));
            let forward = inside().take(limit).collect();
            let backward = inside().rev().take(limit).collect();
            assert_eq!(world.run(txn.scan(range.clone(), limit)), Ok(forward), "{range} {limit}");
            assert_eq!(world.run(txn.scan_back(range.clone(), limit)), Ok(backward), "{range} {limit}");
            let keys: Vec<Bytes> = (0..20).map(|_| key(rng.below(600))).collect();
            let values: Vec<_> = keys.iter().map(|key| model.get(key).cloned()).collect();
            assert_eq!(world.run(txn.get(keys[0].clone())), Ok(values[0].clone()));
            assert_eq!(world.run(txn.batch_get(keys)), Ok(values));
        }
        world.run(txn.commit()).unwrap();
    }
}

#[test]
fn a_scan_asks_for_shorter_pages_after_a_refusal() {
    let mut world = World::new(&[]);
    world.put(&["a", "b", "c"], "1");
    world.rule(
        |request| if matches!(request, Request::Scan(scan) if scan.limit > 2) { Fate::TooLarge } else { Fate::Serve },
    );
    assert_eq!(world.data(), "a=1 b=1 c=1");
}

#[test]
fn a_snapshot_keeps_its_data_until_its_range_is_destroyed() {
    let mut world = World::new(&["b", "c", "d"]);
    world.put(&["a", "b", "c", "d"], "1");
    let client = world.client.clone();
    let snapshot = client.snapshot(world.run(client.timestamp()).unwrap());
    world.put(&["a", "d"], "2");
    world.run(client.destroy_range(KeyRange::new("a0", "d"))).unwrap();
    assert_eq!(text(world.run(snapshot.scan(KeyRange::all(), 9)).unwrap()), "a=1 d=1");
    assert_eq!(world.data(), "a=2 d=2");
}

#[test]
fn a_write_beyond_a_limit_ends_the_transaction() {
    let mut world = World::new(&[]);
    let txn = world.begin(Protocol::OnePhase);
    txn.put("a", "1");
    txn.put(vec![0; mvcc::MAX_KEY_BYTES + 1], "1");
    let error = Error::aborted("a key of 8193 bytes is larger than the limit of 8192: split it");
    assert_eq!(world.run(txn.get("a")), Err(error.clone()));
    assert_eq!(world.run(txn.commit()), Err(error));
    assert_eq!(world.data(), "");
}

#[test]
fn an_insert_needs_a_new_key() {
    let mut world = World::new(&[]);
    world.put(&["a"], "1");
    for is_locked in [false, true] {
        let txn = world.begin(Protocol::OnePhase);
        if is_locked {
            world.run(txn.get_for_update("a")).unwrap();
        }
        txn.insert("a", "2");
        txn.put("a", "3");
        assert_eq!(world.run(txn.commit()), Err(Error::AlreadyExists { key: "a".into() }));
    }
    let txn = world.begin(Protocol::OnePhase);
    txn.insert("a", "4");
    txn.delete("a");
    txn.insert("b", "4");
    world.run(txn.commit()).unwrap();
    assert_eq!(world.data(), "a=1 b=4");
    let txn = world.begin(Protocol::OnePhase);
    txn.delete("a");
    txn.insert("a", "5");
    world.run(txn.commit()).unwrap();
    assert_eq!(world.data(), "a=5 b=4");
}
