//! Tests of consumers, which hand the keys of a range to workers as a job queue (T36). No key may be forgotten, and few
//! *looks* (scans for a free key) may find nothing.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use layer::{Executor, unless};
use proto::kvrpcpb::{Mutation, Op, PessimisticLockRequest};
use types::ClusterId;

use super::leases::outage;
use super::world::{SECOND, World};
use crate::{Consumer, Error, Protocol, Transaction};

/// Returns the consumer of a new process.
fn consumer(world: &World) -> Consumer {
    world.shared.client().consumer(ClusterId(1), .."x")
}

async fn put(txn: Transaction, key: String) -> Result<(), Error> {
    txn.put(key, "");
    Ok(())
}

async fn pop(consumer: &Consumer) -> Result<Bytes, Error> {
    let pop = consumer.take(async |txn, key, _| {
        txn.delete(&key);
        Ok(key)
    });
    pop.await
}

/// Lets a caller wait for `time`, and checks that it gets no key.
fn idle(world: &mut World, consumer: &Consumer, time: Duration) {
    assert_eq!(world.run(unless(world.client.host().sleep(time), pop(consumer))), None);
}

#[test]
fn sixteen_workers_of_three_processes_seldom_find_nothing() {
    for pause in [Duration::ZERO, SECOND / 50, SECOND / 3] {
        let mut world = World::new(&["3"]);
        let client = world.client.clone();
        let consumers = [(); 3].map(|()| consumer(&world));
        let taken = RefCell::new(Vec::new());
        let work = async |at: usize| {
            loop {
                let key = pop(&consumers[at % 3]).await.unwrap();
                taken.borrow_mut().push(key);
            }
        };
        let submit = async {
            for job in 10..70 {
                client.transact(|txn| put(txn, job.to_string())).await.unwrap();
                client.host().sleep(pause).await;
            }
            client.host().sleep(SECOND / 2).await;
        };
        world.run(unless(submit, join_all((0..16).map(work))));
        let mut taken = taken.take();
        taken.sort();
        assert_eq!(taken, Vec::from_iter((10..70).map(|job| job.to_string())));
        let runs: u64 = consumers.iter().map(Consumer::runs).sum();
        assert!(runs <= 90, "{runs} runs with a pause of {pause:?}");
    }
}

#[test]
fn an_empty_range_gets_one_look() {
    let mut world = World::new(&[]);
    let consumer = consumer(&world);
    idle(&mut world, &consumer, 20 * SECOND);
    world.put(&["a"], "1");
    assert_eq!(world.run(pop(&consumer)), Ok("a".into()));
    idle(&mut world, &consumer, 20 * SECOND);
    assert_eq!(consumer.runs(), 2);
}

#[test]
fn a_key_comes_after_the_rollback_of_its_holder() {
    let mut world = World::new(&[]);
    world.put(&["a"], "1");
    let holder = world.begin(Protocol::OnePhase);
    world.run(holder.get_for_update("a")).unwrap();
    let consumer = consumer(&world);
    idle(&mut world, &consumer, 5 * SECOND);
    world.run(holder.rollback());
    let freed = world.shared.now();
    assert_eq!(world.run(pop(&consumer)), Ok("a".into()));
    assert!(world.shared.now().since(freed) < 2 * SECOND);
}

#[test]
fn a_key_comes_after_the_death_of_its_holder() {
    let mut world = World::new(&[]);
    world.put(&["a"], "1");
    let start_version = world.begin(Protocol::OnePhase).start_ts().unwrap().get();
    let lock = PessimisticLockRequest {
        mutations: vec![Mutation { op: Op::PessimisticLock as i32, key: "a".into(), ..Default::default() }],
        primary_lock: "a".into(),
        start_version,
        for_update_ts: start_version,
        lock_ttl: 3000,
        ..Default::default()
    };
    world.serve("a", lock);
    let consumer = consumer(&world);
    idle(&mut world, &consumer, 2 * SECOND);
    assert_eq!(world.run(pop(&consumer)), Ok("a".into()));
}

#[test]
fn a_key_comes_again_after_an_error_or_a_dropped_future_of_a_clone() {
    let mut world = World::new(&[]);
    let consumer = consumer(&world);
    idle(&mut world, &consumer, SECOND);
    world.put(&["a"], "1");
    let refusal = Error::aborted("no tea");
    assert_eq!(world.run(consumer.take(async |_, _, _| Err::<(), _>(refusal.clone()))), Err(refusal));
    let stuck = consumer.take(|_, _, _| std::future::pending::<Result<(), Error>>());
    assert_eq!(world.run(unless(world.client.host().sleep(2 * SECOND), stuck)), None);
    assert_eq!(world.run(pop(&consumer)), Ok("a".into()));
}

#[test]
fn a_conflict_runs_the_closure_again_without_a_wait() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let consumer = consumer(&world);
    idle(&mut world, &consumer, SECOND);
    world.put(&["a"], "1");
    let began = world.shared.now();
    let runs = Cell::new(0);
    let take = consumer.take(async |txn, key, _| {
        txn.get("y").await?;
        if runs.replace(runs.get() + 1) == 0 {
            client.transact(|other| put(other, "y".to_owned())).await?;
        }
        txn.delete(key);
        Ok(())
    });
    world.run(take).unwrap();
    assert!(world.shared.now().since(began) < SECOND / 2);
    assert_eq!((runs.get(), world.data().as_str()), (2, "y="));
}

#[test]
fn the_wait_outlasts_an_outage_and_an_empty_range_is_refused() {
    let mut world = World::new(&[]);
    world.put(&["a"], "1");
    let consumer = consumer(&world);
    outage(&world);
    idle(&mut world, &consumer, 30 * SECOND);
    let error = world.run(pop(&world.client.consumer(ClusterId(1), "b".."a"))).unwrap_err();
    assert!(error.to_string().contains("has no key"), "{error}");
}

#[test]
fn bad_jobs_stop_no_good_one_and_come_ever_more_seldom() {
    // The cases have workers that rest after an error, and a worker that cancels hanging jobs.
    for (bad, rest, hangs) in
        [(1, Duration::ZERO, false), (3, 70 * SECOND, false), (200, SECOND / 100, false), (2, Duration::ZERO, true)]
    {
        let mut world = World::new(&[]);
        let client = world.client.clone();
        world.write(|txn| (0..bad).for_each(|job| txn.put(format!("a{job}"), "bad"))).unwrap();
        world.put(&["b1", "b2", "b3", "b4"], "good");
        let consumer = consumer(&world);
        let (done, failures) = (Cell::new(0), Cell::new(0));
        let take = async || {
            let take = consumer.take(async |txn, key, job| {
                if job == "good" {
                    txn.delete(key);
                    return Ok(());
                }
                failures.set(failures.get() + 1);
                if hangs { std::future::pending().await } else { Err(Error::aborted("a bad job")) }
            });
            match unless(client.host().sleep(2 * SECOND), take).await {
                Some(Ok(())) => done.set(done.get() + 1),
                _ => client.host().sleep(rest).await,
            }
        };
        while done.get() < 4 {
            world.run(take());
            assert!(failures.get() <= bad + 4, "{bad} bad jobs, and {} done", done.get());
        }
        let end = world.shared.now() + 30 * SECOND;
        while bad == 1 && world.shared.now() < end {
            world.run(take());
        }
        assert!(bad > 1 || (5..=7).contains(&failures.get()), "{failures:?}");
    }
}
