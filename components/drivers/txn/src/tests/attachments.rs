//! Tests of lease attachments: a lease is attached to one write of a key, so any later put or delete frees the key from
//! the lease (X14).

use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use mvcc::Request;
use types::KeyRange;

use super::leases::{begin, data, put, world};
use super::world::SECOND;
use crate::Error;
use crate::claims::leased;

const ZERO: &str = "\0\0\0\0\0\0\0\0";

#[test]
fn a_key_that_was_deleted_and_inserted_again_stays() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    put(&mut world, "entry", "", &lease);
    world.write(|txn| txn.delete("entry")).unwrap();
    world.write(|txn| txn.insert("entry", "")).unwrap();
    world.run(lease.revoke()).unwrap();
    assert_eq!(world.data(), "entry=");
}

#[test]
fn within_a_transaction_a_put_frees_a_key_and_an_add_does_not() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    let txn = begin(&mut world, &leases);
    for key in ["added", "again", "put", "put and added", "unleased"] {
        world.run(txn.put_leased(key, ZERO, &lease)).unwrap();
    }
    ["again", "put", "put and added"].iter().for_each(|key| txn.put(key, ZERO));
    world.run(txn.put_leased("again", ZERO, &lease)).unwrap();
    world.run(txn.unlease("unleased")).unwrap();
    ["added", "put and added", "unleased"].iter().for_each(|key| txn.add(key, 1));
    world.run(txn.commit()).unwrap();
    assert_eq!(world.run(lease.keys(9)).unwrap(), ["added", "again"]);
}

#[test]
fn adders_keep_the_lease_of_a_counter_and_do_not_conflict() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    ["freed", "hits"].iter().for_each(|key| put(&mut world, key, ZERO, &lease));
    world.put(&["freed"], ZERO);
    let runs = AtomicUsize::new(0);
    let add = |_| {
        leases.client().transact(|txn| {
            runs.fetch_add(1, Ordering::Relaxed);
            ["freed", "hits"].iter().for_each(|key| txn.add(key, 1));
            ready(Ok::<_, Error>(()))
        })
    };
    assert!(world.run(join_all((0..8).map(add))).iter().all(Result::is_ok));
    assert_eq!(runs.into_inner(), 8);
    assert_eq!(world.run(lease.keys(9)).unwrap(), ["hits"]);
}

#[test]
fn a_revoke_wins_at_a_hot_counter() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    put(&mut world, "hits", "\x01\0\0\0\0\0\0\0", &lease);
    for _ in 0..8 {
        let client = leases.client().clone();
        leases.client().host().spawn(async move {
            let add = |txn: crate::Transaction| {
                txn.add("hits", 1);
                ready(Ok::<_, Error>(()))
            };
            loop {
                client.transact(add).await.unwrap();
            }
        });
    }
    world.pass(SECOND / 5);
    assert_eq!(world.run(lease.revoke()), Ok(true));
    let txn = begin(&mut world, &leases);
    assert!(world.run(txn.get("hits")).unwrap().is_none_or(|hits| hits[0] == 0), "the count begins anew");
}

/// A restore or an import writes each key and each record of a lease again, in other transactions. The lease then
/// cannot recognise its own write, and deletes a key only if the value is still the leased one.
#[test]
fn after_a_copy_the_value_decides() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    ["changed", "same"].iter().for_each(|key| put(&mut world, key, "1", &lease));
    let txn = begin(&mut world, &leases);
    for (key, value) in world.run(txn.scan(KeyRange::all(), 99)).unwrap() {
        world.write(|txn| txn.put(key, value)).unwrap();
    }
    world.put(&["changed"], "2");
    world.run(lease.revoke()).unwrap();
    assert_eq!(data(&mut world), "changed=2");
}

#[test]
fn the_keys_of_a_transaction_have_one_lease_for_one_time() {
    let (mut world, leases) = world();
    let first = begin(&mut world, &leases);
    (0..999).for_each(|number| world.run(first.put_for(number.to_string(), "", 60 * SECOND)).unwrap());
    world.run(first.commit()).unwrap();
    let txn = begin(&mut world, &leases);
    world.run(txn.put_for("row", "", 60 * SECOND)).unwrap();
    world.pass(2 * SECOND);
    world.run(txn.put_for("index", "", 60 * SECOND)).unwrap();
    world.run(txn.commit()).unwrap();
    let last = *world.run(leases.list(None, 9)).unwrap().last().unwrap();
    assert!(world.run(leases.keys(last, 2000)).unwrap().ends_with(&["index".into(), "row".into()]));
}

#[test]
fn the_leases_of_many_keys_take_few_reads() {
    let (mut world, leases) = world();
    let lease = world.run(leases.grant(60 * SECOND)).unwrap();
    let keys = ["a", "b", "c", "d"];
    keys.iter().for_each(|key| put(&mut world, key, "1", &lease));
    world.pass(SECOND);
    let snapshot = leases.client().snapshot(world.run(leases.client().timestamp()).unwrap());
    let is_read = |request: &Request| matches!(request, Request::Get(_) | Request::BatchGet(_));
    let before = world.count(is_read);
    assert_eq!(world.run(leased(&snapshot, keys.map(Bytes::from).to_vec())).unwrap().len(), 4);
    assert_eq!(world.count(is_read) - before, 3, "the ownerships, the entries, and the keys in their own region");
}
