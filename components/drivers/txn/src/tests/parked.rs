//! A caller may drop a future at any point, or *park* it: keep it, but stop polling it. These tests check that neither
//! blocks other callers for long (T38).

use std::sync::Arc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join, join_all};
use futures::{FutureExt, StreamExt};
use layer::{Executor, unless};
use mvcc::Request;
use testkit::park::ends_within;
use types::{ClusterId, ErrorKind, KeyRange};

use super::leases::{MOMENT, outage, process};
use super::world::{Fate, SECOND, World};
use crate::watch::{Start, WatchOptions};
use crate::{Database, DatabaseParts, Error, Protocol, TxnOptions};

pub fn database(world: &World) -> Database {
    let leases = process(world);
    let (client, cluster, life_time) = (leases.client().clone(), ClusterId(1), 600 * SECOND);
    let parts = DatabaseParts { client, cluster, life_time, leases: Some(leases), reaper: None, slow_log: None };
    Database::new(Some(Arc::new(parts)), Arc::new(()))
}

/// Stops the first of two futures after one poll, in the next case after two polls, and so on. In each case, the second
/// future must end within `bound`.
fn stop_everywhere(bound: Duration, calls: impl for<'a> Fn(&mut World, &'a Database) -> [LocalBoxFuture<'a, ()>; 2]) {
    for polls in (1..60).chain((60..120).step_by(7)) {
        for is_dropped in [false, true] {
            let mut world = World::new(&["m", "z"]);
            let db = database(&world);
            let [mut stopped, other] = calls(&mut world, &db);
            if world.run(ends_within(polls, stopped.as_mut())) {
                return assert!(polls > 3);
            }
            let _parked = (!is_dropped).then_some(stopped);
            let served = world.run(unless(world.client.host().sleep(bound), other));
            assert!(served.is_some(), "after {polls} polls; dropped: {is_dropped}");
        }
    }
}

#[test]
fn a_parked_commit_lets_its_locks_expire() {
    async fn add(db: &Database, locks_first: bool) {
        let body = db.transact(async |txn| {
            if locks_first {
                txn.get_for_update("a").await?;
            }
            ["a", "b", "c", "n"].into_iter().for_each(|key| txn.add(key, 1));
            Ok(())
        });
        body.await.unwrap();
    }
    for locks_first in [false, true] {
        stop_everywhere(6 * SECOND, |_, db| [(); 2].map(|()| add(db, locks_first).boxed_local()));
    }
}

#[test]
fn a_parked_crowd_stops_no_later_writer() {
    for adds in [false, true] {
        let write = move |db: &Database| if adds { db.add("a", 1) } else { db.put("a", "") }.map(Result::unwrap);
        stop_everywhere(8 * SECOND, |_, db| {
            let crowd = || join_all((0..20).map(|_| write(db))).map(drop).boxed_local();
            [crowd(), crowd()]
        });
    }
}

#[test]
fn a_parked_take_holds_neither_the_lookout_nor_a_job() {
    stop_everywhere(6 * SECOND, |_, db| {
        let queue = db.consumer("a".."b").unwrap();
        // The closure fails, so the job stays in the queue, and the second worker always finds one.
        let take = || queue.take(async |_, _, _| Err::<(), _>(Error::aborted("not now"))).map(|it| _ = it.unwrap_err());
        let (first, second) = (take(), take());
        let submit = db.sleep(MOMENT / 20).then(|_| db.put("a1", ""));
        let first = join(first, submit).map(drop);
        let second = async {
            db.put("a1", "").await.unwrap();
            second.await;
        };
        [first.boxed_local(), second.boxed_local()]
    });
}

#[test]
fn a_worker_that_is_always_polled_late_gets_its_job() {
    let mut world = World::new(&[]);
    let db = database(&world);
    world.put(&["a1"], "");
    let queue = db.consumer("a".."b").unwrap();
    let mut take = queue.take(async |_, _, _| Ok(())).map(Result::unwrap).boxed_local();
    let mut ends = (0..20).map(|_| {
        world.pass(SECOND * 2 / 3);
        world.run(ends_within(1, take.as_mut()))
    });
    assert!(ends.any(|has_ended| has_ended));
}

#[test]
fn a_parked_revoke_holds_no_range_lock() {
    stop_everywhere(SECOND, |world, db| {
        let lease = world.run(db.lease(60 * SECOND)).unwrap();
        world.run(db.transact(async |txn| txn.put_leased("a", "", &lease).await)).unwrap();
        // A revoke is a transaction, and `holder` makes its first attempt lose a conflict. After a conflict, a
        // transaction takes advisory locks on the ranges that it has read, so that other writers wait and it cannot
        // starve. So the second attempt of the revoke takes such a range lock.
        let holder = world.begin(Protocol::OnePhase);
        world.run(holder.get_for_update("a")).unwrap();
        holder.put("a", "");
        let host = world.client.host();
        host.spawn(host.sleep(MOMENT / 20).then(|()| holder.commit()).map(drop));
        let revoke = async move { _ = lease.revoke().await.unwrap() };
        let write = async {
            db.sleep(MOMENT).await.unwrap();
            db.put("a", "").await.unwrap();
        };
        [revoke.boxed_local(), write.boxed_local()]
    });
}

#[test]
fn parked_reads_and_watches_stop_no_writer_and_no_keeper() {
    stop_everywhere(10 * SECOND, |world, db| {
        world.put(&["a", "n"], "");
        let lock = world.run(db.lock("one", 2 * SECOND)).unwrap();
        let read = async {
            let gets = futures::stream::iter(["a", "n", "x"]).map(|key| db.get(key)).buffered(2);
            assert_eq!(gets.count().await, 3);
            assert_eq!(db.range(.."x").stream().count().await, 2);
            let mut watch = db.watch(.."x", Start::Snapshot, WatchOptions::default()).await.unwrap();
            watch.next().await.unwrap().unwrap();
            db.election("one").unwrap().observe().changed().await.unwrap();
        };
        let write = async move {
            db.put("a", "").await.unwrap();
            db.sleep(3 * SECOND).await.unwrap();
            assert_eq!((lock.loss(), db.range(.."x").count().await), (None, Ok(2)));
        };
        [read.boxed_local(), write.boxed_local()]
    });
}

#[test]
fn a_request_for_a_lock_that_arrives_after_its_release_takes_none() {
    let mut world = World::new(&[]);
    let txn = world.begin(Protocol::OnePhase);
    world.rule(|request| if matches!(request, Request::PessimisticLock(_)) { Fate::Delay } else { Fate::Serve });
    assert!(world.run(unless(world.client.host().sleep(MOMENT), txn.get_for_update("a"))).is_none());
    drop(txn);
    world.pass(MOMENT);
    let late = world.shared.delayed.lock().remove(0);
    world.serve("a", late);
    assert_eq!(world.locks(), 0);
}

#[test]
fn a_range_lock_that_is_given_up_stops_no_writer() {
    for is_overtaken in [false, true] {
        let mut world = World::new(&[]);
        let client = world.client.clone();
        let runs = || {
            let mut runs = client.runs(TxnOptions::default());
            runs.lock(vec![KeyRange::prefix("k")]);
            runs
        };
        let mut holder = runs();
        world.run(holder.begin()).unwrap();
        world.rule(move |request| match request {
            Request::RangeLock(lock) if is_overtaken && !lock.ranges.is_empty() => Fate::Delay,
            _ => Fate::Serve,
        });
        assert!(world.run(unless(client.host().sleep(MOMENT / 2), runs().begin())).is_none());
        world.pass(MOMENT / 10);
        drop(holder);
        world.pass(MOMENT);
        let late = std::mem::take(&mut *world.shared.delayed.lock());
        assert_eq!(late.is_empty(), !is_overtaken);
        late.into_iter().for_each(|take| drop(world.serve("k", take)));
        assert_eq!(world.write(|txn| txn.put("k", "")), Ok(()), "{is_overtaken}");
    }
}

#[test]
fn a_range_lock_is_lifted_in_the_regions_that_its_owner_has_reached_after_an_outage() {
    let mut world = World::new(&["k2"]);
    let client = world.client.clone();
    let mut runs = client.runs(TxnOptions::default());
    runs.lock(vec![KeyRange::prefix("k")]);
    let is_out = outage(&world);
    let end = client.host().sleep(4 * SECOND).map(|()| is_out.store(false, std::sync::atomic::Ordering::Relaxed));
    world.run(join(runs.begin(), end)).0.unwrap();
    drop(runs);
    world.pass(MOMENT / 10);
    world.put(&["k1", "k3"], "");
}

#[test]
fn a_sleep_follows_the_clock_of_the_database() {
    let mut world = World::new(&[]);
    let began = world.shared.now();
    world.run(database(&world).sleep(3 * SECOND)).unwrap();
    assert_eq!(world.shared.now().since(began), 3 * SECOND);
    let refusal = world.run(Database::new(None, Arc::new(())).sleep(SECOND)).unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::Invalid);
}
