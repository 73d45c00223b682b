//! Tests of scans that lock the keys that they return, and skip the keys that others have locked, like SQL's
//! `FOR UPDATE SKIP LOCKED` (T34).

use layer::Executor;
use mvcc::Request;

use super::locks::die;
use super::world::{Fate, SECOND, World, text};
use crate::{Error, Isolation, Protocol, Scan, Transaction, TxnOptions};

/// Locks the first `limit` free pairs in `txn`, and returns them as text.
fn take(world: &mut World, txn: &Transaction, limit: usize) -> String {
    text(world.run(txn.range(.."x").skip_locked().limit(limit).all()).unwrap())
}

#[test]
fn takers_get_different_keys_without_a_wait_and_all_commit() {
    for isolation in [Isolation::Serializable, Isolation::Snapshot] {
        let mut world = World::new(&["b", "c"]);
        world.put(&["a", "b", "c"], "1");
        let client = world.client.clone();
        let began = world.shared.now();
        let takers = [("a", "a=1"), ("b", "b=1"), ("c", "c=1"), ("x", "")].map(|(key, taken)| {
            let txn = world.run(client.begin(TxnOptions { isolation, ..TxnOptions::default() })).unwrap();
            assert_eq!(take(&mut world, &txn, 1), taken);
            txn.delete(key);
            txn
        });
        assert!(world.shared.now().since(began) < SECOND / 10);
        assert_eq!(world.locks(), 3);
        // A new key before all others is no conflict either.
        world.put(&["0"], "new");
        takers.into_iter().for_each(|txn| assert!(world.run(txn.commit()).is_ok()));
        assert_eq!(world.data(), "0=new");
    }
}

#[test]
fn the_keys_and_values_are_the_newest_ones_under_the_own_writes() {
    let mut world = World::new(&["c"]);
    world.put(&["a", "b", "c", "d"], "old");
    let txn = world.begin(Protocol::OnePhase);
    world.put(&["0"], "new");
    txn.delete("c");
    txn.put("e", "own");
    let mut stream = txn.range(..).skip_locked().stream();
    assert_eq!(world.run(stream.next()), Some(Ok(("0".into(), "new".into()))));
    // The scan has already read which keys it will try to lock. It must still see these later writes.
    world.put(&["a"], "new");
    world.write(|other| other.delete("b")).unwrap();
    assert_eq!(text(world.run(futures::TryStreamExt::try_collect(stream)).unwrap()), "a=new d=old e=own");
    assert_eq!(world.locks(), 3);
    assert_eq!(text(world.run(txn.range(..).skip_locked().reverse().limit(2).all()).unwrap()), "e=own d=old");
    world.run(txn.commit()).unwrap();
}

#[test]
fn a_scan_passes_more_than_a_page_of_locks() {
    let mut world = World::new(&[]);
    world.write(|txn| (10..50).for_each(|key| txn.put(key.to_string(), "1"))).unwrap();
    let [holder, txn] = [(); 2].map(|()| world.begin(Protocol::OnePhase));
    take(&mut world, &holder, 39);
    assert_eq!(take(&mut world, &txn, 9), "49=1");
}

#[test]
fn the_first_key_that_is_locked_becomes_the_primary_key_and_stays_alive() {
    let mut world = World::new(&["b", "c"]);
    world.put(&["a", "b", "c"], "1");
    let [holder, txn, late] = [(); 3].map(|()| world.begin(Protocol::OnePhase));
    take(&mut world, &holder, 1);
    assert_eq!(take(&mut world, &txn, 9), "b=1 c=1");
    world.run(holder.rollback());
    world.pass(10 * SECOND);
    assert_eq!(take(&mut world, &late, 9), "a=1");
    world.run(txn.commit()).unwrap();
}

#[test]
fn a_changed_earlier_read_is_still_a_conflict() {
    let mut world = World::new(&[]);
    let txn = world.begin(Protocol::OnePhase);
    world.run(txn.get("y")).unwrap();
    world.put(&["a", "y"], "new");
    assert_eq!(world.run(txn.range(.."x").skip_locked().first()), Err(Error::Conflict { key: "y".into() }));
}

#[test]
fn a_commit_in_progress_is_skipped_unless_it_may_have_returned() {
    let mut world = World::new(&["b"]);
    world.put(&["a", "b", "c"], "old");
    die(&mut world, &[("a", false), ("b", false)]);
    let txn = world.begin(Protocol::OnePhase);
    assert_eq!(take(&mut world, &txn, 9), "c=old");
    world.pass(2 * SECOND);
    assert_eq!(take(&mut world, &txn, 9), "a=old b=old c=old");

    let mut world = World::new(&["b"]);
    die(&mut world, &[("a", true), ("b", true)]);
    let txn = world.begin(Protocol::OnePhase);
    assert_eq!(take(&mut world, &txn, 9), "a=1 b=1");
}

#[test]
fn of_two_takers_of_a_lost_lock_only_one_commits() {
    for is_loser_first in [false, true] {
        let mut world = World::new(&[]);
        world.put(&["a"], "1");
        let [loser, heir] = [(); 2].map(|()| {
            world.shared.elect("a");
            let txn = world.begin(Protocol::OnePhase);
            assert_eq!(take(&mut world, &txn, 1), "a=1");
            txn.delete("a");
            txn
        });
        if !is_loser_first {
            world.run(heir.clone().commit()).unwrap();
        }
        assert_eq!(world.run(loser.commit()), Err(Error::Conflict { key: "a".into() }));
        world.run(heir.commit()).unwrap();
    }
}

#[test]
fn a_request_that_may_still_arrive_ends_the_transaction_only_at_a_skipped_key() {
    for is_held in [false, true] {
        let mut world = World::new(&[]);
        world.put(&["a"], "1");
        let [holder, txn] = [(); 2].map(|()| world.begin(Protocol::OnePhase));
        take(&mut world, &holder, usize::from(is_held));
        let mut fates = [Fate::Delay].into_iter();
        world.rule(move |request| match request {
            Request::PessimisticLock(_) => fates.next().unwrap_or(Fate::Serve),
            _ => Fate::Serve,
        });
        let failure = is_held.then(|| Error::Conflict { key: "a".into() });
        assert_eq!(world.run(txn.range(..).skip_locked().first()).err(), failure);
        assert_eq!(world.run(txn.commit()).err(), failure);
    }
}

#[test]
fn only_a_transaction_locks() {
    let mut world = World::new(&[]);
    let error = world.run(Scan::new(&world.client, ..).skip_locked().first()).unwrap_err();
    assert!(error.to_string().contains("inside of transact"), "{error}");
}
