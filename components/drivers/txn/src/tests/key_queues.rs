//! Tests of key queues: many transactions of one process want the same key, and wait for it in the
//! client (T37).

use std::cell::Cell;
use std::time::Duration;

use futures::future::{join, join_all};
use layer::{Executor, unless};
use mvcc::Request;

use super::leases::{MOMENT, outage};
use super::world::{SECOND, World};
use crate::{Client, Error, Protocol, Transaction};

const CROWD: usize = 300;

type Body = fn(&Transaction, usize);

async fn write(client: &Client, body: Body, at: usize) -> Result<(), Error> {
    let body = move |txn: Transaction| async move {
        body(&txn, at);
        Ok(())
    };
    client.transact(body).await
}

fn add(txn: &Transaction, _: usize) {
    txn.add("z", 1);
}

fn sum(world: &mut World) -> usize {
    let txn = world.begin(Protocol::OnePhase);
    usize::from_be_bytes(world.run(txn.get("z")).unwrap().unwrap()[..].try_into().unwrap())
}

fn requests(world: &World) -> usize {
    world.count(|sent| matches!(sent, Request::PessimisticLock(_) | Request::Prewrite(_)))
}

#[test]
fn adders_all_commit_with_few_requests_although_the_queue_outlasts_the_timeout() {
    let behind_another_lock: Body = |txn, at| {
        txn.add(at.to_string(), 1);
        txn.add("z", 1);
    };
    for (body, most) in [(add as Body, 5), (behind_another_lock, 14)] {
        let mut world = World::new(&[]);
        let client = world.client.with_timeout(SECOND / 2);
        let results = world.run(join_all((0..CROWD).map(|at| write(&client, body, at))));
        assert_eq!(results.into_iter().find(Result::is_err), None);
        assert!(world.shared.now().0 > SECOND.as_nanos() as u64 / 2);
        assert!(requests(&world) <= most * CROWD, "{}", requests(&world));
        assert_eq!(sum(&mut world), CROWD);
        assert!(client.cluster().key_queues().is_empty());
    }
}

#[test]
fn puts_and_optimistic_increments_all_commit_beside_tasks_that_never_rest() {
    for reads in [false, true] {
        let mut world = World::new(&[]);
        let client = world.client.with_timeout(SECOND / 2);
        let commits = Cell::new(0);
        let increment = async || {
            let body = |txn: Transaction| async move {
                let old = if reads { txn.get("z").await? } else { None };
                txn.put(
                    "z",
                    (old.map_or(0, |old| usize::from_be_bytes(old[..].try_into().unwrap())) + 1).to_be_bytes(),
                );
                Ok::<_, Error>(())
            };
            client.transact(body).await.unwrap();
            commits.set(commits.get() + 1);
        };
        let restless = async |_| {
            while commits.get() < 2 * CROWD {
                increment().await;
            }
        };
        world.run(join_all((0..CROWD).map(restless)));
        assert!(requests(&world) <= 3 * commits.get(), "{} for {}", requests(&world), commits.get());
        assert_eq!(sum(&mut world), if reads { commits.get() } else { 1 });
        assert!(client.cluster().key_queues().is_empty());
    }
}

#[test]
fn transactions_that_only_read_the_key_of_their_conflict_run_again_together() {
    let mut world = World::new(&[]);
    let client = &world.client.clone();
    let reader = |at: usize| {
        client.transact(move |txn: Transaction| async move {
            txn.get("z").await?;
            client.host().sleep(MOMENT).await;
            txn.put(at.to_string(), "");
            Ok::<_, Error>(())
        })
    };
    let writer = async {
        client.host().sleep(MOMENT / 2).await;
        write(client, add, 0).await.unwrap();
    };
    let began = world.shared.now();
    assert!(world.run(join(join_all((0..20).map(reader)), writer)).0.iter().all(Result::is_ok));
    assert!((2 * MOMENT..4 * MOMENT).contains(&world.shared.now().since(began)));
}

#[test]
fn a_queue_that_stands_still_ends_at_the_timeout_with_its_cause() {
    for is_out in [false, true] {
        let mut world = World::new(&[]);
        let client = world.client.with_timeout(2 * SECOND);
        let holder = world.begin(Protocol::OnePhase);
        world.run(holder.get_for_update("z")).unwrap();
        let _outage = is_out.then(|| outage(&world));
        let began = world.shared.now();
        for result in world.run(join_all((0..50).map(|at| write(&client, add, at)))) {
            let error = result.unwrap_err();
            assert!(
                if is_out { matches!(error, Error::Request(_)) } else { matches!(error, Error::Locked { .. }) },
                "{error}"
            );
        }
        assert!(world.shared.now().since(began) < 5 * SECOND);
    }
}

#[test]
fn a_deadlock_behind_a_crowd_is_found() {
    let mut world = World::new(&[]);
    let client = &world.client.clone();
    let cross = |first: String, second: &'static str, pause: Duration| {
        client.transact(move |txn: Transaction| {
            let first = first.clone();
            async move {
                txn.get_for_update(first).await?;
                client.host().sleep(pause).await;
                txn.get_for_update(second).await
            }
        })
    };
    let crowd = join_all((0..100).map(|at| cross(at.to_string(), "z", MOMENT / 4)));
    let cycle = join(cross("z".to_owned(), "a", MOMENT), cross("a".to_owned(), "z", MOMENT / 2));
    let (_, (one, other)) = world.run(join(crowd, cycle));
    assert_eq!((one, other), (Ok(None), Ok(None)));
}

#[test]
fn commits_without_a_caller_leave_the_queue_at_the_timeout() {
    let mut world = World::new(&[]);
    let client = world.client.with_timeout(MOMENT);
    let adders = join_all((0..CROWD).map(|at| write(&client, add, at)));
    assert!(world.run(unless(client.host().sleep(MOMENT / 4), adders)).is_none());
    world.pass(2 * MOMENT);
    assert!(client.cluster().key_queues().is_empty());
}

#[test]
fn slow_closures_that_read_nothing_run_side_by_side_after_a_collision() {
    let mut world = World::new(&[]);
    let client = &world.client.clone();
    // The first five writers commit at the same moment, and conflict. The others arrive one by one, four of them in the
    // time that one closure takes.
    let writer = async |at: u32| {
        client.host().sleep(MOMENT / 4 * at.saturating_sub(4)).await;
        let began = client.host().now();
        let body = |txn: Transaction| async move {
            client.host().sleep(MOMENT).await;
            txn.put("z", "");
            Ok::<_, Error>(())
        };
        client.transact(body).await.unwrap();
        client.host().now().since(began)
    };
    let longest = world.run(join_all((0..60).map(writer))).into_iter().max().unwrap();
    assert!((2 * MOMENT..5 * MOMENT).contains(&longest), "{longest:?}");
}

#[test]
fn a_wait_in_a_queue_that_moves_ends_after_twelve_timeouts() {
    let mut world = World::new(&[]);
    let client = world.client.with_timeout(MOMENT / 5);
    let began = world.shared.now();
    let results = world.run(join_all((0..CROWD).map(|at| write(&client, add, at))));
    let time = world.shared.now().since(began);
    assert!((2 * MOMENT..3 * MOMENT).contains(&time), "{time:?}");
    let failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
    assert!(!failures.is_empty() && failures.iter().all(Error::is_retryable), "{failures:?}");
    assert_eq!(sum(&mut world), CROWD - failures.len());
}
