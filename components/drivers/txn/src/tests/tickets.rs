//! Tests of revokes in several transactions, and of the *sweep*, which removes stale entries from a lease's list of
//! keys (X18, X19). The simulator tests the races.
//!
//! An entry is *stale* if its key no longer has the lease. A *ticket* is an entry that is written ahead of its key's
//! put. A *seal* makes the key's region leader refuse the puts with older tickets.

use bytes::Bytes;
use mvcc::{Request, seals};
use observe::{LeaseMetrics, Registry};
use types::{ClusterId, KeyRange, StoreId, etcd_keys};

use super::leases::begin;
use super::world::{Fate, SECOND, World};
use crate::{LeaseId, Leases};

const ID: LeaseId = LeaseId(7);

fn world() -> (World, Leases) {
    let mut world = World::new(&["etcd/l/"]);
    let leases = Leases::new(&world.shared.client(), ClusterId(1), etcd_keys::LEASES.into());
    world.run(leases.grant_to(ID, 3600 * SECOND, &[])).unwrap();
    (world, leases)
}

/// Puts `count` keys, and lists them in the lease with a plain entry, a ticket, or both. With `is_stale`, their values
/// name no lease.
fn list(world: &mut World, leases: &Leases, name: &str, count: usize, [is_plain, has_ticket, is_stale]: [bool; 3]) {
    let txn = begin(world, leases);
    for number in 0..count {
        let key = Bytes::from(format!("etcd/k/{name}{number:03}"));
        if is_plain {
            world.run(txn.put_listed(&key, &[seals::FORMAT, 0, 1, 7], ID)).unwrap();
        }
        if has_ticket {
            txn.put(leases.records().ticket(ID, &key).unwrap(), []);
        }
        txn.put(key, [seals::FORMAT, 0, 1, if is_stale { 0 } else { 7 }]);
    }
    world.run(txn.commit()).unwrap();
}

fn count(world: &mut World, leases: &Leases, prefix: &str) -> usize {
    let txn = begin(world, leases);
    world.run(txn.scan(KeyRange::prefix(prefix), usize::MAX)).unwrap().len()
}

/// Revokes the lease. Returns how many keys each transaction has deleted, without the transactions that deleted none.
fn revoke(world: &mut World, leases: &Leases) -> Vec<usize> {
    let mut deleted = Vec::new();
    let mut is_done = false;
    while !is_done {
        let before = count(world, leases, "etcd/k/");
        let txn = begin(world, leases);
        is_done = world.run(leases.revoke_in(&txn, ID)).unwrap();
        world.run(txn.commit()).unwrap();
        deleted.extend(Some(before - count(world, leases, "etcd/k/")).filter(|count| *count > 0));
    }
    assert_eq!(count(world, leases, "etcd/l/"), 0, "no record stays");
    deleted
}

#[test]
fn neither_stale_nor_double_entries_divide_a_revoke() {
    let (mut world, leases) = world();
    list(&mut world, &leases, "a", 10, [true, true, false]);
    list(&mut world, &leases, "b", 40, [true, false, true]);
    list(&mut world, &leases, "c", 40, [false, true, true]);
    list(&mut world, &leases, "d", 6, [false, true, false]);
    assert_eq!(world.run(leases.keys(ID, 99)).unwrap().len(), 16);
    assert_eq!(revoke(&mut world, &leases), [16]);
}

#[test]
fn the_keys_behind_many_stale_entries_go_when_their_lease_ends() {
    let (mut world, leases) = world();
    list(&mut world, &leases, "a", 200, [false, true, true]);
    list(&mut world, &leases, "b", 3, [false, true, false]);
    let txn = begin(&mut world, &leases);
    assert!(!world.run(leases.revoke_in(&txn, ID)).unwrap(), "stale entries remain");
    world.run(txn.commit()).unwrap();
    assert_eq!(world.run(leases.time_to_live(ID)).unwrap(), None);
    assert_eq!([count(&mut world, &leases, "etcd/k/b"), count(&mut world, &leases, "etcd/l/k/")], [0, 200 - 16]);
    assert!(revoke(&mut world, &leases).is_empty());
}

#[test]
fn keys_before_and_behind_too_many_stale_entries_still_go_in_one_revision() {
    let (mut world, leases) = world();
    list(&mut world, &leases, "a", 2, [false, true, false]);
    list(&mut world, &leases, "b", 300, [false, true, true]);
    list(&mut world, &leases, "c", 3, [false, true, false]);
    assert_eq!(revoke(&mut world, &leases), [5]);
}

#[test]
fn a_revoke_of_many_keys_with_tickets_has_bounded_parts() {
    let (mut world, leases) = world();
    list(&mut world, &leases, "a", 5, [false, true, true]);
    list(&mut world, &leases, "b", 40, [false, true, false]);
    assert_eq!(revoke(&mut world, &leases), [16, 16, 8]);
}

/// A store of an earlier release does not know the request `Seal`, so a list without tickets must not need it.
#[test]
fn a_long_list_without_a_ticket_takes_no_seal() {
    let (mut world, leases) = world();
    list(&mut world, &leases, "a", 20, [true, false, false]);
    list(&mut world, &leases, "b", 20, [true, false, true]);
    assert_eq!(revoke(&mut world, &leases), [16, 4]);
    assert_eq!(world.count(|request| matches!(request, Request::Seal(_))), 0);
}

#[test]
fn the_reaper_sweeps_the_old_stale_entries_of_all_pages() {
    let (mut world, leases) = world();
    let metrics = LeaseMetrics::new(&Registry::new(), StoreId(1));
    let _reaper = leases.clone().with_sweep(10 * SECOND).start_reaper(metrics.clone(), &observe::discard_logger());
    list(&mut world, &leases, "a", 300, [false, true, false]);
    list(&mut world, &leases, "b", 3, [true, false, false]);
    list(&mut world, &leases, "c", 200, [true, true, true]);
    world.pass(15 * SECOND);
    list(&mut world, &leases, "young", 2, [false, true, true]);
    world.pass(8 * SECOND);
    assert_eq!(metrics.swept.get(), 400);
    assert_eq!([count(&mut world, &leases, "etcd/l/k/"), count(&mut world, &leases, "etcd/l/o/")], [305, 3]);
    assert_eq!(world.run(leases.keys(ID, 999)).unwrap().len(), 303);
}

#[test]
fn a_pass_of_the_sweep_ends_although_the_lists_grow_faster_than_it_walks() {
    let (mut world, leases) = world();
    let metrics = LeaseMetrics::new(&Registry::new(), StoreId(1));
    list(&mut world, &leases, "a", 1, [false, true, true]);
    list(&mut world, &leases, "b", 1500, [false, true, false]);
    world.pass(2 * SECOND);
    let _reaper = leases.clone().with_sweep(SECOND).start_reaper(metrics.clone(), &observe::discard_logger());
    world.pass(2 * SECOND);
    assert_eq!(metrics.swept.get(), 1, "the first pass has begun");
    // Only the next pass can find this entry.
    list(&mut world, &leases, "a", 1, [false, true, true]);
    for step in 0..60 {
        list(&mut world, &leases, &format!("c{step:02}"), 100, [false, true, false]);
        world.pass(SECOND / 10);
    }
    assert_eq!(metrics.swept.get(), 2);
}

#[test]
fn young_entries_do_not_slow_the_sweep() {
    let (mut world, leases) = world();
    let metrics = LeaseMetrics::new(&Registry::new(), StoreId(1));
    list(&mut world, &leases, "old", 1, [false, true, true]);
    world.pass(10 * SECOND);
    let _reaper = leases.clone().with_sweep(10 * SECOND).start_reaper(metrics.clone(), &observe::discard_logger());
    world.pass(5 * SECOND);
    list(&mut world, &leases, "new", 3000, [false, true, true]);
    world.pass(7 * SECOND);
    assert_eq!(metrics.swept.get(), 1);
}

#[test]
fn the_sweep_passes_a_page_whose_keys_it_cannot_read() {
    let (mut world, leases) = world();
    let metrics = LeaseMetrics::new(&Registry::new(), StoreId(1));
    list(&mut world, &leases, "a", 256, [false, true, true]);
    list(&mut world, &leases, "b", 7, [false, true, true]);
    world.rule(|request| match request {
        Request::BatchGet(get) if get.keys.iter().any(|key| key.starts_with(b"etcd/k/a")) => Fate::Refuse,
        _ => Fate::Serve,
    });
    let _reaper = leases.clone().with_sweep(10 * SECOND).start_reaper(metrics.clone(), &observe::discard_logger());
    world.pass(120 * SECOND);
    assert_eq!(metrics.swept.get(), 7);
}
