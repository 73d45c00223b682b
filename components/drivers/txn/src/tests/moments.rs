//! Tests that all reads of a serializable transaction fit one snapshot, also when a pessimistic lock reads a value that
//! is newer than the transaction's start (T24).

use bytes::Bytes;
use futures::FutureExt;
use futures::future::join;
use mvcc::Request;
use parking_lot::Mutex;
use types::KeyRange;

use super::world::{Fate, SECOND, World, text};
use crate::{Error, Isolation, Protocol, Transaction, TxnOptions};

const OLD: Result<Option<Bytes>, Error> = Ok(Some(Bytes::from_static(b"old")));
const NEW: Result<Option<Bytes>, Error> = Ok(Some(Bytes::from_static(b"new")));

/// Returns a transaction that has begun while `a`, `b` and `c` still have their old values.
fn begun() -> (World, Transaction) {
    let mut world = World::new(&["b"]);
    world.put(&["a", "b", "c"], "old");
    let txn = world.begin(Protocol::OnePhase);
    (world, txn)
}

fn validations(world: &World) -> usize {
    world.count(|request| matches!(request, Request::Validate(_)))
}

#[test]
fn a_lock_fails_if_its_value_does_not_fit_an_earlier_read() {
    let reads: [fn(&mut World, &Transaction); 4] = [
        |world, txn| drop(world.run(txn.get("a"))),
        |world, txn| drop(world.run(txn.batch_get(["a"]))),
        |world, txn| drop(world.run(txn.scan(KeyRange::all(), 1))),
        // This read takes a pessimistic lock on `a`. The lock expires below, because its heartbeats are refused.
        |world, txn| drop(world.run(txn.get_for_update("a"))),
    ];
    for read in reads {
        let (mut world, txn) = begun();
        world.rule(|request| if matches!(request, Request::HeartBeat(_)) { Fate::Refuse } else { Fate::Serve });
        read(&mut world, &txn);
        txn.put("a", "own");
        world.pass(4 * SECOND);
        world.put(&["a", "b"], "new");
        assert_eq!(world.run(txn.get_for_update("b")), Err(Error::Conflict { key: "a".into() }));
        world.pass(SECOND / 10);
        assert_eq!(world.locks(), 0);
    }
}

#[test]
fn reads_after_a_lock_show_the_moment_of_the_lock() {
    let (mut world, txn) = begun();
    world.put(&["a", "b", "c"], "new");
    assert_eq!(world.run(txn.get_for_update("b")), NEW);
    world.put(&["a"], "later");
    assert_eq!(world.run(txn.get("a")), NEW);
    assert_eq!(world.run(txn.batch_get(["c"])), NEW.map(|value| vec![value]));
    assert_eq!(text(world.run(txn.scan_back(KeyRange::all(), 9)).unwrap()), "c=new b=new a=new");
    assert_eq!(validations(&world), 0, "a transaction that locks first pays nothing");
}

#[test]
fn a_snapshot_moves_again_and_again_while_the_reads_hold() {
    let (mut world, txn) = begun();
    assert_eq!(world.run(txn.get("a")), OLD);
    for key in ["b", "c"] {
        world.put(&[key], "new");
        assert_eq!(world.run(txn.get_for_update(key)), NEW);
    }
    txn.put("c", "own");
    world.run(txn.commit()).unwrap();
    assert_eq!(world.data(), "a=old b=new c=own");
}

#[test]
fn a_read_beside_a_lock_never_shows_another_moment() {
    let mut outcomes = Vec::new();
    for delay_ms in 0..12 {
        let (mut world, txn) = begun();
        world.run(txn.get("unchanged")).unwrap();
        world.put(&["a", "b"], "new");
        let read = world.client.host().sleep(delay_ms * SECOND / 1000).then(|()| txn.get("a"));
        let (read, locked) = world.run(join(read, txn.get_for_update("b")));
        assert!(locked.is_err() || read == NEW, "after {delay_ms} ms");
        outcomes.push(locked.is_ok());
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false));
}

#[test]
fn a_closure_runs_again_before_it_sees_two_moments() {
    let (mut world, transfer) = begun();
    world.run(transfer.get_for_update("b")).unwrap();
    transfer.put("a", "new");
    transfer.put("b", "new");
    let client = world.client.clone();
    let seen = &Mutex::new(Vec::new());
    let audit = client.transact(|txn| async move {
        let values = [txn.get("a").await?, txn.get_for_update("b").await?];
        seen.lock().push(values.map(Ok));
        Ok::<_, Error>(())
    });
    let commit = client.host().sleep(SECOND / 5).then(|()| transfer.commit());
    assert_eq!(world.run(join(audit, commit)).0, Ok(()));
    assert_eq!(*seen.lock(), [[NEW, NEW]]);
}

#[test]
fn snapshot_isolation_keeps_its_snapshot() {
    let (mut world, _) = begun();
    let client = world.client.clone();
    let txn = world.run(client.begin(TxnOptions { isolation: Isolation::Snapshot, ..Default::default() })).unwrap();
    world.put(&["a", "b"], "new");
    assert_eq!([world.run(txn.get_for_update("b")), world.run(txn.get("a"))], [NEW, OLD]);
}
