//! Tests of how several *reapers*, the tasks that revoke expired leases, share their work. Only the three with a
//! *reaper slot* track expiry (X20), and only one at a time has the *turn* to revoke a lease (X21).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::join_all;
use layer::Executor;
use mvcc::Request;
use observe::{LeaseMetrics, Registry};
use types::StoreId;

use super::leases::{MOMENT, data, process, put, world};
use super::world::{Fate, SECOND, World};
use crate::{Leases, Reaper};

struct Store {
    leases: Leases,
    metrics: LeaseMetrics,
    reaper: Reaper,
}

/// Starts `count` reapers one after the other, so the first three get the slots.
fn stores(world: &mut World, count: usize) -> Vec<Store> {
    let start = |_| {
        let leases = process(world);
        let metrics = LeaseMetrics::new(&Registry::new(), StoreId(1));
        let reaper = leases.start_reaper(metrics.clone(), &observe::discard_logger());
        world.pass(MOMENT / 10);
        Store { leases, metrics, reaper }
    };
    (0..count).map(start).collect()
}

fn slots(stores: &[Store]) -> Vec<i64> {
    stores.iter().map(|store| store.metrics.seat.get()).collect()
}

fn revokes(stores: &[Store]) -> Vec<u64> {
    stores.iter().map(|store| store.metrics.expired.get()).collect()
}

fn prewrites_meet(world: &World, fate: Fate) {
    world.rule(move |request| if matches!(request, Request::Prewrite(_)) { fate } else { Fate::Serve });
}

#[test]
fn further_stores_add_no_work_to_a_grant_or_an_expiry() {
    let requests = |count| {
        let (mut world, leases) = world();
        let stores = stores(&mut world, count);
        world.shared.sent.lock().clear();
        world.run(join_all((0..300).map(|_| leases.grant(3 * SECOND).map(Result::unwrap))));
        world.pass(2 * SECOND + MOMENT);
        assert!(stores.iter().all(|store| store.leases.records().counted.load(Ordering::Relaxed) == 300));
        world.pass(3 * SECOND);
        assert_eq!((world.data().as_str(), revokes(&stores)[0]), ("", 300));
        assert_eq!(slots(&stores), [&[1, 2, 3][..], &vec![0; count - 3]].concat());
        assert_eq!(world.count(|request| matches!(request, Request::Renewal(_))), 300);
        world.count(|request| !matches!(request, Request::Seat(_)))
    };
    let [three, twelve] = [3, 12].map(requests);
    assert!(twelve <= three + three / 50, "{three} and {twelve}");
}

#[test]
fn a_slow_revoke_keeps_its_turn_and_each_holder_reports_it() {
    let (mut world, leases) = world();
    let stores = stores(&mut world, 4);
    world.run(leases.grant(SECOND)).unwrap();
    prewrites_meet(&world, Fate::Refuse);
    world.pass(10 * SECOND);
    assert_eq!(world.count(|request| matches!(request, Request::Scan(_))), 1);
    world.pass(3 * SECOND);
    let is_late = |store: &Store| store.reaper.trouble().is_some_and(|trouble| trouble.contains("should have ended"));
    assert_eq!(Vec::from_iter(stores.iter().map(is_late)), [true, true, true, false]);
    prewrites_meet(&world, Fate::Serve);
    world.pass(5 * SECOND);
    assert!(stores.iter().all(|store| store.reaper.trouble().is_none()));
}

#[test]
fn after_a_failed_revoke_another_reaper_goes_first() {
    let (mut world, leases) = world();
    let stores = stores(&mut world, 2);
    world.run(leases.grant(SECOND)).unwrap();
    prewrites_meet(&world, Fate::Deny);
    world.pass(2 * SECOND);
    prewrites_meet(&world, Fate::Serve);
    world.pass(4 * SECOND);
    assert_eq!(revokes(&stores), [0, 1]);
}

#[test]
fn a_new_holder_counts_from_the_beginning() {
    let (mut world, leases) = world();
    let mut stores = stores(&mut world, 4);
    let lease = world.run(leases.grant(10 * SECOND)).unwrap();
    put(&mut world, "a", "1", &lease);
    world.pass(4 * SECOND);
    stores.drain(..3);
    world.pass(4 * SECOND + MOMENT);
    assert_eq!(slots(&stores), [1]);
    world.pass(7 * SECOND);
    assert_eq!(data(&mut world), "a=1");
    world.pass(3 * SECOND);
    assert_eq!(world.data(), "");
}

#[test]
fn under_a_leader_without_slots_all_count() {
    let (mut world, leases) = world();
    world.rule(|request| if matches!(request, Request::Seat(_)) { Fate::Unknown } else { Fate::Serve });
    let stores = stores(&mut world, 5);
    world.run(leases.grant(SECOND)).unwrap();
    world.pass(SECOND + MOMENT);
    assert!(slots(&stores).iter().all(|slot| *slot > 0) && world.data().is_empty());
    world.rule(|_| Fate::Serve);
    world.pass(3 * SECOND);
    assert_eq!(slots(&stores), [1, 2, 3, 0, 0]);
}

#[test]
fn a_holder_with_a_stuck_watch_lets_another_reaper_try_and_gets_its_slot_back() {
    let (mut world, _) = world();
    let stores = stores(&mut world, 4);
    let end = world.shared.now() + 17 * SECOND;
    let clock = Arc::clone(&world.shared);
    world.rule(
        move |request| {
            if matches!(request, Request::Changes(_)) && clock.now() < end { Fate::Refuse } else { Fate::Serve }
        },
    );
    world.pass(16 * SECOND);
    assert!(slots(&stores).iter().all(|slot| *slot > 0));
    world.pass(6 * SECOND);
    assert_eq!(slots(&stores), [1, 2, 3, 0]);
}
