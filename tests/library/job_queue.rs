//! The job queue of the guide, with 16 workers at three simulated members.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use raftyard::testing::{Cluster, Node, Profile, Scenario};
use raftyard::{Consumer, StoreId, Table, TxnError};

use crate::jobs::{finish, submit, take, work};

const READY: Table<u64, String> = Table::json("ready");
const DONE: Table<u64, String> = Table::json("done");
const SECOND: Duration = Duration::from_secs(1);

type Queues = Rc<RefCell<Vec<Consumer<u64, String>>>>;

fn play(seed: u64, story: impl FnOnce(&mut Cluster<'_, '_>) -> Result<(), String>) {
    Scenario::new(seed).transactions().leases("leases/").run(story).unwrap_or_else(|failure| panic!("{failure}"));
}

/// A worker that fails begins again with a new lease.
fn start_workers(cluster: &Cluster<'_, '_>) -> Queues {
    let queues = Queues::default();
    let started = Rc::clone(&queues);
    cluster.everywhere(move |node| {
        let queue = node.store().consumer(READY).unwrap();
        started.borrow_mut().push(queue.clone());
        let worker = move |node: Node, queue: Consumer<u64, String>| async move {
            while work(node.store().database(), queue.clone()).await.is_err() {
                node.sleep(SECOND / 10).await;
            }
        };
        for _ in (1..=16).filter(|number| number % 3 == node.id().0 % 3) {
            node.spawn(worker(node.clone(), queue.clone()));
        }
        async {}
    });
    queues
}

fn submit_jobs(cluster: &mut Cluster<'_, '_>, jobs: u64, pause: Duration) -> Result<(), String> {
    cluster.on(StoreId(1), |node| async move {
        for _ in 0..jobs {
            node.store().transact(|txn| submit(txn, "tea")).await?;
            node.sleep(pause).await;
        }
        Ok::<_, TxnError>(())
    })
}

/// Waits until the jobs from 1 to `last` have their results, and the queue is empty.
fn await_results(cluster: &mut Cluster<'_, '_>, last: u64) -> Result<(), String> {
    cluster.on(cluster.living()[0], |node| async move {
        let expected = BTreeMap::from_iter((1..=last).map(|id| (id, "TEA".to_owned())));
        while BTreeMap::from_iter(node.store().kv().range(DONE).all().await?) != expected {
            node.sleep(SECOND / 2).await;
        }
        assert_eq!(node.store().kv().range(READY).first().await?, None);
        Ok::<_, TxnError>(())
    })
}

#[test]
fn a_job_costs_at_most_one_and_a_half_runs_of_take() {
    for is_backlog in [true, false] {
        play(1, |cluster| {
            cluster.serve()?;
            submit_jobs(cluster, if is_backlog { 60 } else { 0 }, Duration::ZERO)?;
            let queues = start_workers(cluster);
            submit_jobs(cluster, if is_backlog { 0 } else { 60 }, SECOND / 5)?;
            await_results(cluster, 60)?;
            let runs = || queues.borrow().iter().map(Consumer::runs).sum::<u64>();
            cluster.run_for(2 * SECOND)?;
            let before = runs();
            println!("backlog {is_backlog}: {before} runs for 60 jobs");
            cluster.run_for(10 * SECOND)?;
            assert!((60..=90).contains(&before) && runs() == before, "{before} runs, and then {}", runs());
            Ok(())
        });
    }
}

#[test]
fn the_job_of_a_late_worker_goes_to_another_one() {
    play(2, |cluster| {
        submit_jobs(cluster, 1, Duration::ZERO)?;
        let lease = cluster.on(StoreId(2), |node| async move {
            let lease = node.store().lease(5 * SECOND).await?;
            take(&node.store().consumer(READY)?, &lease).await.map(|_| lease)
        })?;
        start_workers(cluster);
        await_results(cluster, 1)?;
        let late = cluster
            .on(StoreId(2), |node| async move { node.store().transact(|txn| finish(txn, 1, "late", &lease)).await });
        assert!(late.unwrap_err().contains("has ended"));
        Ok(())
    });
}

#[test]
fn no_job_is_lost_under_faults() {
    play(3, |cluster| {
        let is_over = Rc::new(Cell::new(false));
        let stop = Rc::clone(&is_over);
        start_workers(cluster);
        cluster.everywhere(move |node| {
            let stop = Rc::clone(&stop);
            async move {
                while !stop.get() {
                    // After an unknown outcome the last id tells which jobs exist.
                    let _ = node.store().transact(|txn| submit(txn, "tea")).await;
                    node.sleep(SECOND / 2).await;
                }
            }
        });
        cluster.run_for(3 * SECOND)?;
        cluster.disturb(Profile::Everything, 20_000)?;
        is_over.set(true);
        cluster.heal();
        cluster.serve()?;
        cluster.run_for(15 * SECOND)?;
        let last = cluster
            .on(cluster.living()[0], |node| async move { node.store().transact(|txn| submit(txn, "tea")).await })?;
        assert!(last > 5, "{last}");
        await_results(cluster, last)
    });
}
