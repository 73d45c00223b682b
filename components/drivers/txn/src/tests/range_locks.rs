//! Tests of advisory range locks, with which a transaction keeps other writers away so that it does not starve (A1 to
//! A4).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use layer::unless;
use mvcc::Request;
use types::KeyRange;

use super::commands::append;
use super::leases::{MOMENT, begin, process, world};
use super::world::{Fate, SECOND, World};
use crate::range_lock::{Mode, RangeLock};
use crate::{Client, Error, Transaction, TxnOptions};

fn take(world: &mut World, prefix: &str) -> RangeLock {
    let client = world.client.clone();
    world.run(RangeLock::take(client.cluster(), vec![KeyRange::prefix(prefix)], Mode::Exclusive)).unwrap()
}

fn is_refused(world: &mut World, key: &str) -> bool {
    world.write(|txn| txn.put(key, "1")).is_err_and(|error| error.is_conflict())
}

/// Runs a slow transaction that counts the keys with the prefix `k`, and puts that number. Returns how many attempts it
/// took.
async fn count(client: &Client, key: &str, range_locks: bool, time: Duration) -> Result<usize, Error> {
    let runs = &AtomicUsize::new(0);
    let body = |txn: Transaction| async move {
        txn.put(key, txn.scan(KeyRange::prefix("k"), usize::MAX).await?.len().to_string());
        client.host().sleep(time).await;
        Ok(runs.fetch_add(1, Ordering::Relaxed) + 1)
    };
    client.transact_with(TxnOptions { range_locks, ..Default::default() }, body).await
}

#[test]
fn the_second_run_wins_against_busy_writers() {
    for (borders, range_locks) in [(&[][..], true), (&["k2"], true), (&[], false)] {
        let mut world = World::new(borders);
        let leases = process(&world);
        let client = leases.client();
        let write = async |key| {
            loop {
                if append(&leases, key).await.unwrap().is_none() {
                    let put = |txn: Transaction| async move { txn.get_for_update(key).await.map(|_| txn.put(key, "")) };
                    client.transact(put).await.unwrap();
                }
                client.host().sleep(MOMENT / 4).await;
            }
        };
        let runs = world.run(unless(join_all(["k1", "k3"].map(write)), count(client, "a", range_locks, 2 * SECOND)));
        assert_eq!(runs.unwrap().ok(), range_locks.then_some(2), "{borders:?}");
    }
}

#[test]
fn a_queue_that_moves_may_take_longer_than_the_timeout() {
    let mut world = World::new(&["k2"]);
    let client = world.client.with_timeout(2 * SECOND);
    let keys: Vec<String> = (10..40).map(|number| format!("k{number}")).collect();
    let runs = world.run(join_all(keys.iter().map(|key| count(&client, key, true, MOMENT))));
    assert!(runs.iter().all(|runs| matches!(runs, Ok(1 | 2))), "{runs:?}");
    let data = world.data() + " ";
    assert!((0..30).all(|number| data.contains(&format!("={number} "))), "{data}");
}

#[test]
fn a_range_lock_refuses_only_new_writes_in_its_ranges() {
    let (mut world, leases) = world();
    let holder = begin(&mut world, &leases);
    world.run(holder.get_for_update("k1")).unwrap();
    holder.put("k1", "held");
    let lock = take(&mut world, "k");
    assert!(is_refused(&mut world, "k2") && !is_refused(&mut world, "j") && !is_refused(&mut world, "l"));
    let locker = begin(&mut world, &leases);
    assert!(world.run(locker.get_for_update("k2")).unwrap_err().is_conflict());
    world.run(holder.commit()).unwrap();
    assert_eq!(world.data(), "j=1 k1=held l=1");
    drop(lock);
    world.pass(MOMENT);
    assert!(!is_refused(&mut world, "k2"));
}

#[test]
fn a_range_lock_ends_after_a_second_of_silence_and_after_a_minute() {
    let mut world = World::new(&[]);
    let _lock = take(&mut world, "a");
    world.pass(59 * SECOND);
    let _other = take(&mut world, "b");
    assert!(is_refused(&mut world, "a"));
    world.pass(SECOND);
    assert!(!is_refused(&mut world, "a") && is_refused(&mut world, "b"));
    world.rule(|request| if matches!(request, Request::RangeLock(_)) { Fate::Refuse } else { Fate::Serve });
    world.pass(SECOND);
    assert!(!is_refused(&mut world, "b"));
}

#[test]
fn a_command_goes_before_the_owners_that_came_after_it() {
    let (mut world, leases) = world();
    let client = leases.client();
    let first = take(&mut world, "k");
    let later = async {
        client.host().sleep(MOMENT).await;
        let lift = async {
            client.host().sleep(MOMENT).await;
            drop(first);
        };
        let _second = join(RangeLock::take(client.cluster(), vec![KeyRange::prefix("k")], Mode::Exclusive), lift).await;
        client.timestamp().await.unwrap()
    };
    let (done, second_stood_at) = world.run(join(append(&leases, "k"), later));
    assert!(done.unwrap().unwrap().at < second_stood_at);
}

#[test]
fn the_regions_of_an_old_store_go_without_a_range_lock() {
    let mut world = World::new(&["k2"]);
    world.shared.is_released.store(true, Ordering::SeqCst);
    let _lock = take(&mut world, "k");
    assert!(!is_refused(&mut world, "k1"));
    assert!(world.client.has_met_old_store());
}

#[test]
fn the_locks_of_a_large_commit_live_longer() {
    let mut world = World::new(&[]);
    world.write(|txn| (0..7000).for_each(|number| txn.put(format!("k{number}"), ""))).unwrap();
    assert_eq!(world.count(|sent| matches!(sent, Request::Prewrite(it) if (6000..6100).contains(&it.lock_ttl))), 14);
}

#[test]
fn an_owner_that_misses_a_region_frees_the_others() {
    let mut world = World::new(&["k2"]);
    let _lock = take(&mut world, "k");
    *world.shared.absent.lock() = Some(types::RegionId(2));
    world.pass(2 * SECOND);
    assert!(!is_refused(&mut world, "k1"));
}
