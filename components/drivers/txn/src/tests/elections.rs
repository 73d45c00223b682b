//! Tests of distributed locks and elections: the order of the holders, their fencing tokens, and callers that give up
//! (F2 to F4).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{RemoteHandle, join_all};
use layer::Executor;
use mvcc::Request;

use super::leases::{MOMENT, begin, outage, process, reaper, world};
use super::world::{Fate, SECOND, World};
use crate::{Error, LeaseLoss, Lock, Observer};

const TTL: Duration = Duration::from_secs(6);

/// Starts a process that waits for the lock. Dropping the returned handle makes the process give up.
fn contend(world: &mut World) -> RemoteHandle<Lock> {
    let leases = process(world);
    let (task, lock) = async move { leases.lock(b"x", TTL).await.unwrap() }.remote_handle();
    world.client.host().spawn(task);
    world.pass(MOMENT);
    lock
}

#[test]
fn waiters_get_the_lock_in_their_order_and_one_that_gives_up_wakes_no_second_holder() {
    let (mut world, leases) = world();
    let [first, second, mut third, mut fourth] = [(); 4].map(|()| contend(&mut world));
    let first = world.run(first);
    assert!(world.run(leases.try_lock(b"x", TTL)).unwrap().is_none());
    assert!(world.run(leases.try_lock(b"xy", TTL)).unwrap().is_some());
    drop(second);
    world.pass(2 * TTL);
    assert!((&mut third).now_or_never().is_none());

    let token = first.token();
    assert_eq!(world.run(first.release()), Ok(true));
    world.pass(MOMENT);
    let third = third.now_or_never().unwrap();
    assert!(third.token() > token && (&mut fourth).now_or_never().is_none());
    let token = third.token();
    drop(third);
    world.pass(MOMENT);
    assert!(fourth.now_or_never().unwrap().token() > token);
    world.pass(MOMENT);
    assert_eq!(world.data(), "", "no record stays");
}

#[test]
fn of_contenders_that_try_at_once_one_gets_the_lock() {
    let (mut world, _) = world();
    let processes = [(); 5].map(|()| process(&world));
    let locks = world.run(join_all(processes.iter().map(|leases| leases.try_lock(b"x", TTL))));
    assert_eq!(locks.iter().filter(|lock| lock.as_ref().unwrap().is_some()).count(), 1);
}

#[test]
fn a_write_of_a_deposed_holder_is_refused_and_a_deposed_waiter_joins_again() {
    let (mut world, leases) = world();
    let [holder, waiter] = [(); 2].map(|()| contend(&mut world));
    let holder = world.run(holder);
    let paused = begin(&mut world, &leases);
    world.run(paused.guard(&holder)).unwrap();
    paused.put("a", "stale");
    let ids = world.run(leases.list(None, 9)).unwrap();
    ids.iter().rev().for_each(|id| drop(world.run(leases.revoke(*id))));
    assert!(world.run(waiter).token().0 > ids[1].0);
    assert!(world.run(paused.commit()).unwrap_err().is_conflict());
    assert_eq!(world.run(holder.proclaim("late")), Err(Error::LeaseEnded { lease: ids[0] }));
    assert_eq!(world.run(holder.lost()), LeaseLoss::Ended);
    assert_eq!(world.run(holder.release()), Ok(false));
}

#[test]
fn a_future_that_is_dropped_at_any_moment_leaves_no_place() {
    let (mut world, leases) = world();
    let host = leases.client().host();
    let mut taken = 0;
    for millis in 0..16 {
        let lock = world.run(host.before(host.now() + Duration::from_millis(millis), leases.lock(b"x", TTL)));
        taken += usize::from(lock.is_some());
        drop(lock);
        world.pass(MOMENT);
        assert_eq!(world.data(), "", "after {millis} ms");
    }
    assert!((1..12).contains(&taken), "{taken}");
}

#[test]
fn a_join_with_an_unknown_outcome_cannot_arrive_later() {
    let (mut world, leases) = world();
    // Serve the reads of the transaction that joins the lock's queue. Then delay its prewrite, and refuse all further
    // requests, so that its outcome is unknown.
    let mut has_written = false;
    world.rule(move |request| match request {
        Request::Prewrite(_) if !std::mem::replace(&mut has_written, true) => Fate::Delay,
        _ if has_written => Fate::Refuse,
        _ => Fate::Serve,
    });
    assert!(world.run(leases.lock(b"x", TTL)).unwrap_err().is_undetermined());
    world.rule(|_| Fate::Serve);
    world.pass(MOMENT);
    let late = world.shared.delayed.lock().remove(0);
    world.serve("z", late);
    assert_eq!(world.data(), "");
}

#[test]
fn a_holder_and_its_waiter_last_through_an_outage() {
    let (mut world, _) = world();
    let _reaper = reaper(&world);
    let [holder, mut waiter] = [(); 2].map(|()| contend(&mut world));
    let holder = world.run(holder);
    let is_out = outage(&world);
    world.pass(5 * TTL);
    assert_eq!(holder.loss(), Some(LeaseLoss::Unconfirmed));
    is_out.store(false, Ordering::Relaxed);
    world.pass(2 * TTL);
    assert!(holder.loss().is_none() && (&mut waiter).now_or_never().is_none());
    drop(holder);
    assert_eq!(world.run(waiter).loss(), None);
}

#[test]
fn an_observer_follows_the_leader_and_its_value() {
    let (mut world, leases) = world();
    let election = leases.election(b"x").unwrap();
    let mut observer = process(&world).election(b"x").unwrap().observe();
    let shared = Arc::clone(&world.shared);
    let news = |world: &mut World, observer: &mut Observer| {
        let leader = world.run(leases.client().host().before(shared.now() + SECOND, observer.changed()));
        leader.map(|leader| leader.unwrap().map(|leader| (leader.token, leader.value)))
    };
    assert_eq!(news(&mut world, &mut observer), Some(None));
    let (task, ann) = election.campaign("ann", TTL).remote_handle();
    leases.client().host().spawn(task);
    let seen = news(&mut world, &mut observer);
    let ann = world.run(ann).unwrap();
    assert_eq!(seen, Some(Some((ann.token(), "ann".into()))));

    let (task, bob) = election.campaign("bob", TTL).remote_handle();
    leases.client().host().spawn(task);
    assert_eq!(news(&mut world, &mut observer), None, "a candidate is no news");
    world.run(ann.proclaim("ann again")).unwrap();
    assert_eq!(news(&mut world, &mut observer), Some(Some((ann.token(), "ann again".into()))));
    drop(ann);
    let seen = news(&mut world, &mut observer);
    let bob = world.run(bob).unwrap();
    assert_eq!(seen, Some(Some((bob.token(), "bob".into()))));
    assert_eq!(world.run(election.leader()).unwrap().unwrap().token, bob.token());
    drop(bob);
    assert_eq!(news(&mut world, &mut observer), Some(None));
}
