//! Tests of how requests wait for the locks of live transactions, and resolve those of dead ones (T14, T16).

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{join, join_all};
use mvcc::{Answer, Request};
use proto::kvrpcpb::{BatchRollbackRequest, CleanupRequest, Mutation, PrewriteRequest};
use types::{KeyRange, Timestamp};

use super::world::{Fate, SECOND, World, text};
use crate::{Error, Protocol, Transaction};

/// Simulates a client that prewrites some of the keys `a` and `b`, and then dies. `locks` has the keys, and says for
/// each whether its lock is async. `a` is the primary key. Returns the start timestamp.
pub fn die(world: &mut World, locks: &[(&'static str, bool)]) -> Timestamp {
    let start_ts = world.begin(Protocol::Async).start_ts().unwrap();
    for &(key, use_async_commit) in locks {
        let request = PrewriteRequest {
            mutations: vec![Mutation { key: key.into(), value: "1".into(), ..Default::default() }],
            primary_lock: "a".into(),
            start_version: start_ts.get(),
            lock_ttl: 1000,
            use_async_commit,
            secondaries: if key == "a" && use_async_commit { vec!["b".into()] } else { Vec::new() },
            ..Default::default()
        };
        assert!(matches!(world.serve(key, request), Answer::Prewrite(response) if response.errors.is_empty()));
    }
    start_ts
}

#[test]
fn a_reader_ends_a_dead_transaction_by_its_locks() {
    for (locks, data) in [
        (&[("a", true), ("b", true)][..], "a=1 b=1"),
        (&[("a", true)], ""),
        (&[("b", true)], ""),
        (&[("a", true), ("b", false)], ""),
        (&[("a", false), ("b", true)], ""),
        (&[("a", false), ("b", false)], ""),
    ] {
        let mut world = World::new(&["b"]);
        let start_ts = die(&mut world, locks);
        assert_eq!((world.data().as_str(), world.locks()), (data, 0), "{locks:?}");
        assert!(world.begin(Protocol::Async).start_ts().unwrap().since(start_ts) > SECOND);
    }
}

#[test]
fn the_store_resolves_for_clients_that_do_not() {
    let mut world = World::new(&["b"]);
    let start_version = die(&mut world, &[("a", true), ("b", true)]).get();
    world.pass(3 * SECOND);
    let current_ts = world.begin(Protocol::Async).start_ts().unwrap().get();
    let answer = world.serve("a", CleanupRequest { key: "a".into(), start_version, current_ts, ..Default::default() });
    assert!(matches!(answer, Answer::Cleanup(response) if response.commit_version > start_version));
    world.serve("b", BatchRollbackRequest { keys: vec!["b".into()], start_version, ..Default::default() });
    assert_eq!(world.data(), "a=1 b=1");
}

#[test]
fn heartbeats_keep_a_slow_commit_alive_and_readers_pass_it() {
    let mut world = World::new(&["b", "c"]);
    let txn = world.begin(Protocol::TwoPhase);
    let client = world.client.clone();
    ["a", "b", "c"].into_iter().for_each(|key| txn.put(key, "1"));
    let host = client.host().clone();
    let until = client.host().now() + 8 * SECOND;
    world.rule(move |request| match request {
        Request::Prewrite(request) if request.mutations[0].key == "c" && host.now() < until => Fate::Refuse,
        _ => Fate::Serve,
    });
    let read = async {
        client.host().sleep(6 * SECOND).await;
        let snapshot = client.snapshot(client.timestamp().await.unwrap());
        assert_eq!(snapshot.get("b").await, Ok(None));
        assert!(client.host().now() < until);
        snapshot.timestamp()
    };
    let (commit_ts, read_ts) = world.run(join(txn.commit(), read));
    assert!(commit_ts.unwrap() > read_ts);
}

#[test]
fn a_pessimistic_lock_lasts_as_long_as_its_transaction() {
    let mut world = World::new(&["b"]);
    let [holder, waiter, writer] = [(); 3].map(|()| world.begin(Protocol::OnePhase));
    let client = world.client.clone();
    let waiter_ts = waiter.start_ts().unwrap();
    world.run(join(holder.get_for_update("a"), holder.get_for_update("b"))).1.unwrap();
    let look = client.host().sleep(SECOND / 2).then(|()| client.locks(KeyRange::all(), Duration::ZERO, 9));
    let (result, locks) = world.run(join(waiter.get_for_update("b"), look));
    assert_eq!(result, Err(Error::Locked { key: "b".into(), holder: holder.start_ts().unwrap() }));
    assert_eq!(locks.unwrap().into_iter().map(|held| held.waiters).collect::<Vec<_>>(), [vec![], vec![waiter_ts]]);
    // If the prewrite waited here, it could form a cycle that the deadlock detector does not see.
    writer.put("b", "1");
    assert_eq!(world.run(writer.commit()), Err(Error::Conflict { key: "b".into() }));
    drop(holder);
    world.pass(SECOND / 10);
    assert_eq!(world.locks(), 0);
}

#[test]
fn a_lost_pessimistic_lock_is_a_conflict() {
    let mut world = World::new(&[]);
    world.rule(|request| if matches!(request, Request::HeartBeat(_)) { Fate::Refuse } else { Fate::Serve });
    let txn = world.begin(Protocol::OnePhase);
    world.run(txn.get_for_update("a")).unwrap();
    world.pass(4 * SECOND);
    world.put(&["a"], "1");
    txn.put("a", "2");
    assert_eq!(world.run(txn.commit()), Err(Error::Conflict { key: "a".into() }));
}

#[test]
fn a_dropped_request_for_a_lock_ends_the_transaction() {
    let mut world = World::new(&[]);
    let txn = world.begin(Protocol::OnePhase);
    assert_eq!(txn.get_for_update("a").now_or_never(), None);
    txn.put("a", "1");
    assert!(world.run(txn.commit()).unwrap_err().to_string().contains("not awaited"));
}

#[test]
fn one_transaction_of_a_deadlock_fails_at_once() {
    let mut world = World::new(&["b"]);
    let [one, other] = [(); 2].map(|()| world.begin(Protocol::OnePhase));
    world.run(one.get_for_update("a")).unwrap();
    world.run(other.get_for_update("b")).unwrap();
    let before = world.client.host().now();
    let results = world.run(join(one.get_for_update("b"), other.get_for_update("a")));
    assert!(matches!(results, (Ok(None), Err(Error::Deadlock { .. })) | (Err(Error::Deadlock { .. }), Ok(None))));
    assert!(world.client.host().now().since(before) < SECOND / 2);
}

#[test]
fn transact_runs_again_until_no_update_is_lost() {
    /// An application's own error type, which hides that the cause was a conflict.
    #[derive(Debug)]
    struct Wrapped;
    impl From<Error> for Wrapped {
        fn from(_: Error) -> Self {
            Self
        }
    }
    async fn append(txn: Transaction, number: usize) -> Result<(), Wrapped> {
        for key in if number.is_multiple_of(2) { ["a", "b"] } else { ["b", "a"] } {
            let value = if number < 6 { txn.get_for_update(key).await? } else { txn.get(key).await? };
            txn.put(key, Bytes::from([&value.unwrap_or_default()[..], b"x"].concat()));
        }
        Ok(())
    }
    let mut world = World::new(&["b"]);
    let client = world.client.clone();
    let results = world.run(join_all((0..10).map(|number| client.transact(move |txn| append(txn, number)))));
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(world.data(), "a=xxxxxxxxxx b=xxxxxxxxxx");
}

fn numbered(number: usize) -> Bytes {
    format!("k{number:04}").into()
}

/// Returns a world with `keys` expired locks. Each `each` consecutive locks belong to one client that died before its
/// commit. `a` and `z` have values.
fn abandoned(keys: usize, each: usize) -> World {
    let mut world = World::new(&[]);
    world.put(&["a", "z"], "1");
    let keys: Vec<Bytes> = (0..keys).map(numbered).collect();
    for keys in keys.chunks(each) {
        leave_locks(&mut world, keys, 1000);
    }
    world.pass(2 * SECOND);
    world
}

fn leave_locks(world: &mut World, keys: &[Bytes], lock_ttl: u64) {
    let request = PrewriteRequest {
        mutations: keys.iter().map(|key| Mutation { key: key.clone(), ..Default::default() }).collect(),
        primary_lock: keys[0].clone(),
        start_version: world.begin(Protocol::TwoPhase).start_ts().unwrap().get(),
        lock_ttl,
        ..Default::default()
    };
    world.serve("a", request);
}

#[test]
fn the_locks_of_dead_clients_go_at_full_speed() {
    let operations: [fn(&mut World, Transaction, usize); 5] = [
        |world, txn, _| {
            let snapshot = world.client.snapshot(txn.start_ts().unwrap());
            assert_eq!(text(world.run(snapshot.scan_page(KeyRange::all())).unwrap().0), "a=1 z=1");
        },
        |world, txn, _| assert_eq!(text(world.run(txn.scan(KeyRange::new("b", ""), 1)).unwrap()), "z=1"),
        |world, txn, _| assert_eq!(text(world.run(txn.scan_back(KeyRange::new("", "z"), 1)).unwrap()), "a=1"),
        |world, txn, keys| drop(world.run(txn.batch_get((0..keys).map(numbered))).unwrap()),
        |world, txn, keys| {
            (0..keys).for_each(|number| txn.put(numbered(number), "1"));
            world.run(txn.commit()).unwrap();
        },
    ];
    for (number, operation) in operations.into_iter().enumerate() {
        for (keys, each) in [(3000, 3000), (200, 1)] {
            let mut world = abandoned(keys, each);
            // Even the removal of one page of locks takes longer than this timeout.
            let client = world.client.with_timeout(SECOND / 100);
            let txn = world.run(client.begin(Default::default())).unwrap();
            let began = client.host().now();
            operation(&mut world, txn, keys);
            let took = client.host().now().since(began);
            world.pass(SECOND);
            assert!(took < SECOND / 10 && world.locks() == 0, "operation {number} takes {took:?} for {keys} locks");
        }
    }
}

#[test]
fn pessimistic_locks_wait_only_for_the_first_dead_lock() {
    let mut world = abandoned(20, 20);
    let txn = world.begin(Protocol::OnePhase);
    let began = world.client.host().now();
    (0..20).for_each(|number| assert_eq!(world.run(txn.get_for_update(numbered(number))), Ok(None)));
    assert!(world.client.host().now().since(began) < 2 * SECOND);
}

#[test]
fn a_scan_waits_only_for_a_live_lock_before_its_last_pair() {
    let mut world = abandoned(100, 100);
    leave_locks(&mut world, &["zz".into()], 60_000);
    let txn = world.begin(Protocol::OnePhase);
    assert_eq!(text(world.run(txn.scan(KeyRange::all(), 2)).unwrap()), "a=1 z=1");
    assert!(matches!(world.run(txn.scan(KeyRange::all(), 3)), Err(Error::Locked { key, .. }) if key == "zz"));
}

#[test]
fn lists_and_the_resolution_of_old_locks_ask_for_fewer_locks_after_a_refusal() {
    let mut world = abandoned(40, 40);
    world.rule(|request| match request {
        Request::ScanLock(scan) if scan.limit > 1 => Fate::TooLarge,
        _ => Fate::Serve,
    });
    assert_eq!(world.locks(), 40);
    let client = world.client.clone();
    let now = world.run(client.timestamp()).unwrap();
    assert_eq!(world.run(client.collect(now)).unwrap().gc, now);
    assert_eq!(world.locks(), 0);
}
