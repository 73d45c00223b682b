//! Tests of how callers share their requests to the TSO (T17), and of the *gate*, which delays requests and answers
//! whose timestamps the TSO has not reached yet (T11). A *question* is one request to the TSO.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{join, join_all};
use layer::Reply;
use mvcc::{Answer, Request};
use proto::kvrpcpb::{
    CheckTxnStatusRequest, CommitRequest, Context, GetRequest, Mutation, Op, PessimisticLockRequest, PrewriteRequest,
    ScanRequest,
};
use types::{RequestError, Responder, Timestamp};

use super::world::{SECOND, World};
use crate::Refusal;

fn read_at(timestamp: Timestamp) -> Request {
    GetRequest { version: timestamp.get(), ..Default::default() }.into()
}

fn questions(world: &World) -> u64 {
    world.shared.timestamp_questions.load(Ordering::SeqCst)
}

#[test]
fn callers_share_a_question_and_get_distinct_timestamps() {
    let mut world = World::new(&[]);
    world.pass(SECOND);
    let client = world.client.clone();
    let before = questions(&world);
    let timestamps = world.run(join_all((0..1500).map(|_| client.timestamp())));
    assert_eq!(timestamps.into_iter().map(Result::unwrap).collect::<BTreeSet<_>>().len(), 1500);
    assert_eq!(questions(&world) - before, 2);
}

#[test]
fn a_caller_does_not_join_a_question_that_has_left() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let other = world.shared.client();
    let late = async {
        client.host().sleep(Duration::from_micros(100)).await;
        let earlier = other.timestamp();
        join(earlier, client.timestamp()).await
    };
    let (_, (earlier, later)) = world.run(join(client.timestamp(), late));
    assert!(earlier.unwrap() < later.unwrap());
}

#[test]
fn given_timestamps_cost_the_gate_few_questions() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let gate = world.tasks.gate().clone();
    assert!(gate.admits(&read_at(Timestamp::MAX)) && !gate.admits(&read_at(Timestamp(1))));
    let mut asked = 0;
    for _ in 0..700 {
        world.pass(Duration::from_millis(37));
        let read = read_at(now(&mut world));
        asked += usize::from(!gate.admits(&read));
        assert_eq!(world.run(gate.admit(&read, client.host().now() + SECOND / 100)), Ok(()));
    }
    // The gate estimates the TSO's time from the last answer. The clock of this test's TSO moves in steps. So the
    // estimate may lag, and cause requests, until one request has come just after a step.
    assert!(asked < 35, "{asked}");
    assert!(!gate.admits(&read_at(now(&mut world).plus(Duration::from_millis(70)))));
}

#[test]
fn an_invented_timestamp_waits_or_is_refused() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let gate = world.tasks.gate().clone();
    let now = world.run(client.timestamp()).unwrap();
    let mut admit = |ahead, wait| world.run(gate.admit(&read_at(now.plus(ahead)), client.host().now() + wait));
    let refusal = admit(60 * SECOND, 100 * SECOND).unwrap_err();
    assert!(refusal.to_string().contains("lies 60 s ahead of the cluster's time"), "{refusal}");
    assert!(matches!(admit(5 * SECOND, SECOND), Err(Refusal::Oracle(_))));
    assert_eq!(admit(5 * SECOND, 10 * SECOND), Ok(()));
    assert!(world.run(client.timestamp()).unwrap() > now.plus(5 * SECOND));
}

#[test]
fn a_stale_read_gets_no_slack() {
    let mut world = World::new(&[]);
    world.pass(SECOND);
    let client = world.client.clone();
    let gate = world.tasks.gate().clone();
    let soon = world.run(client.timestamp()).unwrap().plus(Duration::from_millis(5));
    let context = Some(Context { stale_read: true, ..Default::default() });
    let stale = GetRequest { context, version: soon.get(), ..Default::default() }.into();
    assert!(gate.admits(&read_at(soon)) && !gate.admits(&stale));
    assert_eq!(world.run(gate.admit(&stale, client.host().now() + SECOND)), Ok(()));
    assert!(world.run(client.timestamp()).unwrap() > soon);
}

/// Returns a world in which the leader has already fetched its first timestamp, and the store's tasks are idle.
fn quiet_world() -> World {
    let mut world = World::new(&[]);
    world.put(&["z"], "0");
    world.pass(SECOND);
    world
}

fn now(world: &mut World) -> Timestamp {
    let client = world.client.clone();
    world.run(client.timestamp()).unwrap()
}

/// Serves a request as a server does when the gate has admitted it by an estimate that is ahead of the TSO. `write` is
/// the time that the region takes.
fn enter(world: &World, request: impl Into<Request>, write: Duration) -> Reply<Answer> {
    let request = request.into();
    let host = world.client.host().clone();
    let (sender, answer) = oneshot::channel();
    let responder = Responder::new(|result| drop(sender.send(result)));
    let responder = world.tasks.gate().hold(&request, host.now() + SECOND, responder);
    let served = world.shared.serve("a", request);
    host.clone().spawn(async move {
        let result = served.await;
        host.sleep(write).await;
        responder.respond(result);
    });
    answer.map(Result::unwrap).boxed()
}

fn call(world: &mut World, request: impl Into<Request>) -> Answer {
    let answer = enter(world, request, Duration::ZERO);
    world.run(answer).unwrap()
}

fn prewrite(key: &str, start_ts: Timestamp) -> PrewriteRequest {
    PrewriteRequest {
        mutations: vec![Mutation { key: key.to_owned().into(), value: "1".into(), ..Default::default() }],
        primary_lock: key.to_owned().into(),
        start_version: start_ts.get(),
        lock_ttl: 3000,
        ..Default::default()
    }
}

fn one_phase(key: &str, start_ts: Timestamp) -> PrewriteRequest {
    PrewriteRequest { try_one_pc: true, ..prewrite(key, start_ts) }
}

#[test]
fn no_timestamp_from_the_future_hides_an_answered_commit() {
    /// One way to give a store a timestamp from the future. The function returns the prewrite to send afterwards.
    type Way = fn(&mut World, PrewriteRequest, u64) -> PrewriteRequest;
    let ways: [Way; 6] = [
        |world, prewrite, version| {
            call(world, GetRequest { key: "b".into(), version, ..Default::default() });
            prewrite
        },
        |world, prewrite, version| {
            call(world, ScanRequest { limit: 1, version, ..Default::default() });
            prewrite
        },
        |_, prewrite, for_update_ts| PrewriteRequest { for_update_ts, ..prewrite },
        |_, prewrite, min_commit_ts| PrewriteRequest { min_commit_ts, ..prewrite },
        |world, prewrite, current_ts| {
            call(
                world,
                CheckTxnStatusRequest { primary_key: "b".into(), lock_ts: 1, current_ts, ..Default::default() },
            );
            prewrite
        },
        |world, prewrite, min_commit_ts| {
            let (start_version, for_update_ts) = (prewrite.start_version, prewrite.start_version);
            let mutations = vec![Mutation { op: Op::PessimisticLock.into(), key: "a".into(), ..Default::default() }];
            let lock = PessimisticLockRequest { mutations, start_version, for_update_ts, ..Default::default() };
            call(world, PessimisticLockRequest { min_commit_ts, ..lock });
            PrewriteRequest { for_update_ts, ..prewrite }
        },
    ];
    for (number, way) in ways.into_iter().enumerate() {
        for try_one_pc in [true, false] {
            let mut world = quiet_world();
            let start_ts = now(&mut world);
            let future = start_ts.plus(Duration::from_millis(90)).get();
            let request = PrewriteRequest { try_one_pc, use_async_commit: true, ..prewrite("a", start_ts) };
            let request = way(&mut world, request, future);
            let Answer::Prewrite(answer) = call(&mut world, request) else { panic!() };
            let commit_ts = answer.one_pc_commit_ts.max(answer.min_commit_ts);
            assert!(future <= commit_ts && commit_ts <= now(&mut world).get(), "way {number}: {answer:?}");
        }
    }
}

#[test]
fn a_second_phase_in_the_future_is_told_when_the_oracle_has_reached_it() {
    for is_asked_by_another in [false, true] {
        let mut world = quiet_world();
        let start_ts = now(&mut world);
        call(&mut world, prewrite("a", start_ts));
        let start_version = start_ts.get();
        let commit_version = start_ts.plus(Duration::from_millis(90)).get();
        let commit = CommitRequest { keys: vec!["a".into()], start_version, commit_version, ..Default::default() };
        if is_asked_by_another {
            world.serve("a", commit);
            let status =
                CheckTxnStatusRequest { primary_key: "a".into(), lock_ts: start_version, ..Default::default() };
            call(&mut world, status);
        } else {
            call(&mut world, commit);
        }
        assert_eq!(world.data(), "a=1 z=0");
    }
}

#[test]
fn commits_share_one_question_that_costs_no_time_and_reads_ask_none() {
    let mut world = quiet_world();
    let host = world.client.host().clone();
    let write = Duration::from_millis(2);
    let starts: Vec<Timestamp> = (0..100).map(|_| now(&mut world)).collect();
    let before = questions(&world);
    let began = host.now();
    call(&mut world, read_at(starts[99]));
    call(&mut world, prewrite("two phases", starts[99]));
    assert_eq!(questions(&world), before);
    let commits = starts.iter().map(|start_ts| enter(&world, one_phase(&start_ts.to_string(), *start_ts), write));
    let commits = join_all(commits);
    assert!(world.run(commits).iter().all(|answer| answer.as_ref().unwrap().newest_timestamp() == starts[99]));
    assert_eq!((questions(&world) - before, host.now().since(began)), (1, write));
}

#[test]
fn a_stream_of_commits_asks_about_once_in_the_time_of_a_write() {
    let mut world = quiet_world();
    let other = world.shared.client();
    let host = world.client.host().clone();
    let write = Duration::from_millis(50);
    let before = questions(&world);
    let began = host.now();
    let mut commits = Vec::new();
    for _ in 0..200 {
        world.pass(Duration::from_millis(1));
        let start_ts = world.run(other.timestamp()).unwrap();
        commits.push(enter(&world, one_phase(&start_ts.to_string(), start_ts), write));
    }
    assert!(world.run(join_all(commits)).iter().all(Result::is_ok));
    let writes = host.now().since(began).div_duration_f64(write).ceil() as u64;
    let asked = questions(&world) - before - 200;
    assert!(asked <= 8 + 2 * writes, "{asked} questions in the time of {writes} writes");
}

#[test]
fn a_commit_that_the_oracle_does_not_reach_in_time_has_an_unknown_outcome() {
    let mut world = quiet_world();
    let start_ts = now(&mut world);
    world.serve("b", read_at(start_ts.plus(5 * SECOND)));
    let answer = enter(&world, one_phase("a", start_ts), Duration::ZERO);
    assert!(matches!(world.run(answer), Err(RequestError::Undetermined { .. })));
}

/// Only timestamps with a small logical part map to distinct etcd revisions (E2).
#[test]
fn timestamps_that_would_share_a_revision_are_refused() {
    let fits = |logical, count| crate::oracle::fits(Timestamp::from_parts(1, logical), count);
    assert!(fits(0, 1) && fits(4094, 1024));
    assert!(!fits(4095, 1) && !fits(70_000, 1) && !fits(0, 2));

    let mut world = World::new(&[]);
    let client = world.client.clone();
    world.run(join_all((0..5000).map(|_| client.timestamp())));
    assert!(world.run(client.stale_snapshot(SECOND)).unwrap().timestamp().logical() > 4095);
    assert!(world.run(client.with_unique_commits().recent_snapshot(SECOND)).unwrap().timestamp().logical() < 4095);
}
