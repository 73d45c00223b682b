//! Tests that GC keeps the old revisions of the etcd gateway's keys, and that the size of this history is bounded
//! (E15).

use bytes::Bytes;
use types::{ClusterId, KeyRange, Timestamp};

use super::world::{SECOND, World};
use crate::watch::{Start, WatchError, WatchOptions};
use crate::{Error, GcConfig};

const KEPT: &str = "etcd/k/a";
const VALUE_BYTES: usize = 1000;

/// Returns a world whose limit for the history is the size of 100 values.
fn world() -> World {
    let config = GcConfig { life_time: SECOND, history_bytes: 100 * VALUE_BYTES as u64, ..GcConfig::default() };
    let mut world = World::with(&["etcd/k/m"], config);
    advance(&mut world, Timestamp::ZERO);
    world
}

fn advance(world: &mut World, to: Timestamp) {
    world.run(world.client.clone().advance_history(to)).unwrap();
}

fn now(world: &mut World) -> Timestamp {
    world.run(world.client.clone().timestamp()).unwrap()
}

fn get(world: &mut World, key: &'static str, at: Timestamp) -> Result<Option<Bytes>, Error> {
    world.run(world.client.snapshot(at).get(key))
}

#[test]
fn only_the_keys_of_the_port_keep_their_versions_until_the_history_point() {
    let mut world = world();
    world.put(&[KEPT, "other"], "1");
    let old = now(&mut world);
    world.write(|txn| [KEPT, "other"].into_iter().for_each(|key| txn.delete(key))).unwrap();
    world.pass(5 * SECOND);
    assert_eq!(world.mvcc.metrics().swept_keys.get(), 2);
    assert!(get(&mut world, "other", old).is_err());
    let client = world.client.clone();
    let watch =
        |prefix| client.watch(ClusterId(1), KeyRange::prefix(prefix), Start::After(old), WatchOptions::default());
    assert!(matches!(world.run(watch("etcd/")), Err(WatchError::HistoryGone { .. })));
    let mut kept = world.run(watch("etcd/k/")).unwrap();
    assert_eq!(world.run(kept.next()).unwrap().unwrap().changes[0].value, None);
    for (prefix, found) in [("etcd/k/", Some(1)), ("etcd/", None)] {
        let (snapshot, range) = (client.snapshot(old), KeyRange::prefix(prefix));
        assert_eq!(world.run(snapshot.scan(range.clone(), 9)).ok().map(|pairs| pairs.len()), found);
        assert_eq!(world.run(snapshot.scan_back(range, 9)).ok().map(|pairs| pairs.len()), found);
    }
    for _ in 0..20 {
        assert_eq!(get(&mut world, KEPT, old), Ok(Some("1".into())));
        world.pass(SECOND / 2);
    }
    assert_eq!(world.tasks.gc_status().trouble, None, "such reads set no barrier");

    let present = now(&mut world);
    advance(&mut world, present);
    world.pass(2 * SECOND);
    assert!(get(&mut world, KEPT, old).is_err());
    assert_eq!(world.mvcc.metrics().swept_keys.get(), 4, "the region is due without a write");
}

/// The limit applies to the store's total: each region alone stays below it here.
#[test]
fn above_the_bound_of_a_store_the_older_half_goes() {
    let mut world = world();
    let mut moments = Vec::new();
    for (rounds, cuts) in [(40, 0), (15, 1)] {
        for _ in 0..rounds {
            world.write(|txn| [KEPT, "etcd/k/z"].into_iter().for_each(|key| txn.put(key, [7; VALUE_BYTES]))).unwrap();
            moments.push(now(&mut world));
            world.pass(SECOND);
        }
        world.pass(5 * SECOND);
        assert_eq!(world.mvcc.metrics().history_cuts.get(), cuts);
    }
    let readable = moments.iter().filter(|at| get(&mut world, KEPT, **at).is_ok()).count();
    assert!((25..35).contains(&readable), "{readable}");
    // Each version is two stored keys: its commit record and its long value.
    assert!(world.mvcc.metrics().swept_keys.get() as usize >= 4 * (moments.len() - readable - 1));
}

#[test]
fn old_versions_go_at_their_age_without_a_compaction() {
    for history_time in [None, Some(20 * SECOND)] {
        let mut world = World::with(&[], GcConfig { life_time: SECOND, history_time, ..GcConfig::default() });
        advance(&mut world, Timestamp::ZERO);
        world.put(&[KEPT], "1");
        let old = now(&mut world);
        world.put(&[KEPT], "2");
        world.pass(18 * SECOND);
        assert_eq!(get(&mut world, KEPT, old), Ok(Some("1".into())));
        world.pass(6 * SECOND);
        assert_eq!(get(&mut world, KEPT, old).is_err(), history_time.is_some());
        let metrics = world.mvcc.metrics();
        assert_eq!((metrics.swept_keys.get(), metrics.history_cuts.get()), (history_time.is_some().into(), 0));
    }
}

#[test]
fn a_nearly_full_disk_ends_the_history_only_if_that_matters() {
    let mut world = world();
    world.put(&[KEPT], "1");
    let old = now(&mut world);
    for (free, is_kept) in [(1 << 30, true), (1 << 19, false)] {
        *world.shared.scarce_bytes.lock() = Some(free);
        world.pass(5 * SECOND);
        assert_eq!(get(&mut world, KEPT, old).is_ok(), is_kept);
    }
}

#[test]
fn small_values_behind_large_ones_count_as_small() {
    let mut world = World::with(&[], GcConfig { life_time: SECOND, ..GcConfig::default() });
    advance(&mut world, Timestamp::ZERO);
    for bytes in [[VALUE_BYTES; 200].as_slice(), &[1 << 20; 21]].concat() {
        world.write(|txn| txn.put(KEPT, vec![7; bytes])).unwrap();
    }
    world.pass(5 * SECOND);
    assert!((20..22).contains(&(world.mvcc.metrics().history_bytes.get() >> 20)));
}
