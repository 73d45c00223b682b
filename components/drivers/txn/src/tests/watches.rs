//! Tests of watches: the order of changes, resolved timestamps (*marks*), cursors, blocking locks, and GC of the
//! history.
//!
//! A *round* is the set of requests that moves a watch to its next mark. A store answers a poll for its *cover*, the
//! ranges under its leader leases; the rest is read from the regions with `Changes`. A watch catches up either by a
//! *window*, which is a scan in key order, or by a *plan*, which lists the versions before their values are read.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use mvcc::Request;
use proto::kvrpcpb::{CommitRequest, Mutation, Op, PrewriteRequest};
use types::seed::Rng;
use types::{ClusterId, KeyRange, SafePoints, Timestamp};

use super::polled::PolledStores;
use super::world::{Fate, SECOND, World};
use crate::watch::{
    Batch, ByteWatch, Change, Cursor, Hold, Limits, Order, Spare, Stall, Start, WatchError, WatchOptions,
};
use crate::{GcConfig, Protocol};

const CLUSTER: ClusterId = ClusterId(7);
/// Limits with which each batch has one change, and each round two.
const TINY: Limits = Limits { batch_bytes: 1, catch_up_bytes: 300 };

fn options() -> WatchOptions {
    WatchOptions::default()
}

/// Formats changes like `a=1 b`, where `b` is a delete.
fn text(changes: &[Change]) -> String {
    let show = |Change { key, value, .. }: &Change| match value {
        Some(value) => format!("{}={}", key.escape_ascii(), value.escape_ascii()),
        None => key.escape_ascii().to_string(),
    };
    changes.iter().map(show).collect::<Vec<_>>().join(" ")
}

impl World {
    fn try_watch(&mut self, range: KeyRange, start: Start, options: WatchOptions) -> Result<ByteWatch, WatchError> {
        let client = self.client.clone();
        self.run(client.watch(CLUSTER, range, start, options))
    }

    fn watch(&mut self, start: Start, options: WatchOptions) -> ByteWatch {
        self.try_watch(KeyRange::all(), start, options).unwrap()
    }

    fn present(&mut self) -> Timestamp {
        let client = self.client.clone();
        self.run(client.timestamp()).unwrap()
    }

    fn batch(&mut self, watch: &mut ByteWatch) -> Batch {
        self.run(watch.next()).unwrap().unwrap()
    }

    /// Reads batches until the resolved ts has reached the present, and returns them.
    fn batches(&mut self, watch: &mut ByteWatch) -> Vec<Batch> {
        let now = self.present();
        watch.handle().want(now);
        let mut batches = vec![self.batch(watch)];
        while batches.last().unwrap().resolved.is_none_or(|mark| mark < now) {
            assert!(self.present().since(now) < 60 * SECOND, "the watch does not reach the present");
            batches.push(self.batch(watch));
        }
        batches
    }

    fn changes(&mut self, watch: &mut ByteWatch) -> Vec<Change> {
        self.batches(watch).into_iter().flat_map(|batch| batch.changes).collect()
    }

    fn failure(&mut self, watch: &mut ByteWatch) -> WatchError {
        let error = (0..100).find_map(|_| self.run(watch.next()).unwrap().err()).unwrap();
        assert!(self.run(watch.next()).is_none());
        error
    }

    fn delete(&mut self, key: &'static str) -> Timestamp {
        let txn = self.begin(Protocol::OnePhase);
        txn.delete(key);
        self.run(txn.commit()).unwrap()
    }

    /// Prewrites keys for a client that does nothing more by itself. The first key is the primary.
    fn prewrite(&mut self, keys: &[&str], ttl: Duration, may_be_pushed: bool) -> Timestamp {
        let start = self.present();
        self.prewrite_at(start, keys, ttl, may_be_pushed)
    }

    fn prewrite_at(&mut self, start: Timestamp, keys: &[&str], ttl: Duration, may_be_pushed: bool) -> Timestamp {
        for key in keys {
            let mutation =
                Mutation { op: Op::Put.into(), key: key.to_string().into(), value: "v".into(), ..Default::default() };
            let request = PrewriteRequest {
                mutations: vec![mutation],
                primary_lock: keys[0].to_owned().into(),
                start_version: start.0,
                lock_ttl: ttl.as_millis() as u64,
                min_commit_ts: if may_be_pushed { start.0 + 1 } else { 0 },
                ..Default::default()
            };
            self.serve(key, request);
        }
        start
    }

    fn commit_key(&mut self, key: &'static str, start: Timestamp, commit: Timestamp) {
        let keys = vec![key.into()];
        self.serve(key, CommitRequest { keys, start_version: start.0, commit_version: commit.0, ..Default::default() });
    }

    /// Moves both safe points, at the oracle and at the store.
    fn end_history(&mut self, at: Timestamp) {
        let points = SafePoints { gc: at, txn: at, ..SafePoints::default() };
        *self.shared.safe_points.lock() = points;
        self.mvcc.learn(points);
    }
}

#[test]
fn changes_come_in_the_order_of_commits_with_their_previous_values() {
    let mut world = World::new(&["m"]);
    world.put(&["a", "zz"], "0");
    let mut watch = world.try_watch(KeyRange::new("a", "zz"), Start::Now, options().previous(true)).unwrap();
    world.put(&["z"], "1");
    world.put(&["a", "z", "zz"], "2");
    let deleted = world.delete("a");
    let locking = world.begin(Protocol::TwoPhase);
    world.run(locking.get_for_update("a")).unwrap();
    world.run(locking.commit()).unwrap();
    world.put(&["a"], "3");

    let changes = world.changes(&mut watch);
    assert_eq!(text(&changes), "z=1 a=2 z=2 a a=3");
    let previous = changes.iter().map(|change| change.previous.as_ref().map(|previous| previous.value[0]));
    assert_eq!(Vec::from_iter(previous), [None, Some(b'0'), Some(b'1'), Some(b'2'), None]);
    assert_eq!((changes[3].commit, changes[3].previous.as_ref().unwrap().commit), (deleted, changes[1].commit));
    assert_eq!((changes[1].start, changes[1].commit), (changes[2].start, changes[2].commit));
}

/// Makes random puts and deletes while faults are injected. Returns them in the order of their commits.
fn write_at_random(world: &mut World, rng: &mut Rng, count: usize) -> Vec<(Timestamp, Bytes, Option<Bytes>)> {
    let mut written = Vec::new();
    for _ in 0..count {
        let txn = world.begin([Protocol::OnePhase, Protocol::Async, Protocol::TwoPhase][rng.below(3) as usize]);
        let mut writes = BTreeMap::new();
        for _ in 0..=rng.below(4) {
            // Long values lie in another column family.
            let value = (!rng.one_in(4))
                .then(|| Bytes::from(vec![b'a' + rng.below(26) as u8; [0, 1, 300][rng.below(3) as usize]]));
            writes.insert(Bytes::from(vec![b'a' + rng.below(8) as u8]), value);
        }
        for (key, value) in writes.clone() {
            value.map_or_else(|| txn.delete(key.clone()), |value| txn.put(key.clone(), value));
        }
        let commit = world.run(txn.commit()).unwrap();
        written.extend(writes.into_iter().map(|(key, value)| (commit, key, value)));
        match rng.below(8) {
            // The locks of the secondaries stay.
            0 => world.shared.forget_new_tasks(),
            1 => world.shared.elect("d"),
            _ => {}
        }
        world.pass(Duration::from_millis(10));
    }
    written
}

/// The consumer keeps a copy of the data, and often goes on with a new watch from its last cursor. It must get each
/// change exactly once (W13).
#[test]
fn a_copy_equals_the_history_at_each_mark_however_often_the_watch_resumes() {
    for seed in 0..24 {
        let rng = &mut Rng::new(seed);
        let mut world = World::new(&["c", "f"]);
        let order = [Order::Commit, Order::Key, Order::Cheapest][seed as usize % 3];
        let limits = Limits { batch_bytes: 1 << rng.below(12), catch_up_bytes: 1 << (6 + rng.below(7)) };
        let options = options().order(order).limits(limits).slow(rng.one_in(5));
        let stores = rng.one_in(2).then(|| PolledStores::new(&world, &[("", 1), ("c", 2), ("f", 1)]));
        let mut history = write_at_random(&mut world, rng, 5);
        let mut watch = world.watch(Start::Snapshot, options.clone());
        let mut copy = BTreeMap::new();
        let mut seen = Vec::new();
        let mut mark = Timestamp::ZERO;
        let start = watch.start();
        for _ in 0..3 {
            history.extend(write_at_random(&mut world, rng, 6));
            history.sort();
            let now = world.present();
            while mark < now {
                if let Some(stores) = stores.as_ref().filter(|_| rng.one_in(4)) {
                    stores.lead(["", "c", "f"][rng.below(3) as usize], rng.below(3));
                    stores.0.lock().is_behind = rng.one_in(3);
                }
                let batch = world.batch(&mut watch);
                for Change { commit, key, value, .. } in batch.changes {
                    assert_eq!(batch.is_snapshot, commit <= start, "seed {seed}");
                    copy.insert(key.clone(), value.clone());
                    seen.extend((!batch.is_snapshot).then_some((commit, key, value)));
                }
                if let Some(resolved) = batch.resolved {
                    assert!(resolved >= mark, "seed {seed}");
                    mark = resolved;
                    let done = history.iter().filter(|(commit, ..)| *commit <= mark);
                    let mut data =
                        BTreeMap::from_iter(done.clone().map(|(_, key, value)| (key.clone(), value.clone())));
                    [&mut data, &mut copy].into_iter().for_each(|pairs| pairs.retain(|_, value| value.is_some()));
                    assert_eq!(copy, data, "seed {seed}");
                    assert!(order != Order::Commit || seen.is_sorted(), "seed {seed}");
                    seen.sort();
                    assert!(seen.iter().eq(done.filter(|(commit, ..)| *commit > start)), "seed {seed}");
                }
                if batch.stall.is_none() && rng.one_in(3) {
                    let cursor = Cursor::from_bytes(&batch.cursor.to_bytes()).unwrap();
                    watch = world.watch(Start::Resume(cursor), options.clone());
                }
            }
        }
    }
}

#[test]
fn a_cursor_resumes_inside_a_timestamp_that_two_transactions_share() {
    let mut world = World::new(&["m"]);
    let mut watch = world.watch(Start::Now, options().limits(TINY));
    let starts = [&["a", "n"], &["b", "z"]].map(|keys| world.prewrite(keys, SECOND, true));
    let commit = world.present();
    [("a", 0), ("n", 0), ("b", 1), ("z", 1)]
        .into_iter()
        .for_each(|(key, at)| world.commit_key(key, starts[at], commit));
    let batches = world.batches(&mut watch);
    for (at, rest) in ["b=v n=v z=v", "n=v z=v", "z=v"].into_iter().enumerate() {
        assert_eq!((batches[at].resolved, batches[at].cursor.timestamp()), (None, Timestamp(commit.0 - 1)));
        let mut resumed = world.watch(Start::Resume(batches[at].cursor.clone()), options());
        assert_eq!(text(&world.changes(&mut resumed)), rest);
    }
}

#[test]
fn a_window_reads_its_range_once_and_has_one_mark() {
    for order in [Order::Key, Order::Cheapest] {
        let mut world = World::new(&["m"]);
        let start = world.present();
        ["1", "2", "3"].into_iter().for_each(|value| world.put(&["a", "z"], value));
        let mut watch = world.watch(Start::After(start), options().order(order).limits(TINY));
        let batches = world.batches(&mut watch);
        let window: Vec<&Batch> = batches.iter().filter(|batch| batch.order == Order::Key).collect();
        let end = window.iter().position(|batch| batch.resolved.is_some()).unwrap();
        let changes: Vec<Change> = window[..=end].iter().flat_map(|batch| batch.changes.clone()).collect();
        assert_eq!(text(&changes), "a=1 a=2 a=3 z=1 z=2 z=3");
    }
}

/// `a` is already delivered when the window meets the lock, so the window cannot end earlier, and must wait (W15).
#[test]
fn a_window_waits_at_a_lock() {
    let mut world = World::new(&["m"]);
    let before = world.present();
    let start = world.prewrite(&["z"], 60 * SECOND, false);
    let commit = world.present();
    world.put(&["a"], "1");
    let mut watch = world.watch(Start::After(before), options().order(Order::Key));
    assert_eq!(text(&world.batch(&mut watch).changes), "a=1");
    let stuck = world.batch(&mut watch);
    assert_eq!((stuck.resolved, stuck.stall), (None, Some(Stall::Lock { key: "z".into(), holder: start })));
    world.commit_key("z", start, commit);
    let last = world.batch(&mut watch);
    assert!(text(&last.changes) == "z=v" && last.resolved > Some(commit));
}

/// The client dies after the commit of its primary key `a`, so only the watch resolves the secondaries. The later put
/// of `b` must not overtake them (W4, W7).
#[test]
fn the_secondaries_of_a_dead_client_come_in_their_place() {
    let mut world = World::new(&["m"]);
    let mut watch = world.try_watch(KeyRange::new("b", ""), Start::Now, options()).unwrap();
    let start = world.prewrite(&["a", "x", "y", "z"], 60 * SECOND, true);
    let commit = world.present();
    world.commit_key("a", start, commit);
    world.put(&["b"], "1");
    assert_eq!(text(&world.changes(&mut watch)), "x=v y=v z=v b=1");
    assert_eq!(world.count(|request| matches!(request, Request::ResolveLock(_))), 1);
    assert!(world.present().since(commit) < SECOND / 2);
}

#[test]
fn a_long_transaction_is_pushed_and_a_pessimistic_lock_holds_nothing() {
    let mut world = World::new(&["m"]);
    let mut watch = world.watch(Start::Now, options());
    let locking = world.begin(Protocol::TwoPhase);
    world.run(locking.get_for_update("p")).unwrap();
    world.put(&["b"], "1");
    assert_eq!(text(&world.changes(&mut watch)), "b=1");
    assert_eq!(world.count(|request| matches!(request, Request::CheckTxnStatus(_))), 0);

    let start = world.prewrite(&["a", "z"], 60 * SECOND, true);
    world.put(&["b"], "2");
    assert_eq!(text(&world.changes(&mut watch)), "b=2");
    // Commit at the lowest timestamp that the primary lock allows after the push.
    let client = world.client.clone();
    let commit = world.run(client.locks(KeyRange::all(), Duration::ZERO, 1)).unwrap()[0].lock.min_commit_ts;
    assert!(watch.handle().status().resolved < Some(Timestamp(commit)));
    world.commit_key("a", start, Timestamp(commit));
    assert_eq!(text(&world.changes(&mut watch)), "a=v z=v");
}

/// If a push used the present timestamp, each watch would raise the primary lock's `min_commit_ts` again (W7).
#[test]
fn many_watches_move_a_primary_once() {
    let mut world = World::new(&[]);
    let watches: Vec<ByteWatch> = (0..5).map(|_| world.watch(Start::Now, options())).collect();
    world.prewrite(&["a"], 60 * SECOND, true);
    let before = world.present();
    world.pass(SECOND);
    let client = world.client.clone();
    let mut pushed = Vec::new();
    for mut watch in watches {
        watch.handle().want(before);
        while world.batch(&mut watch).resolved <= Some(before) {}
        pushed.push(world.run(client.locks(KeyRange::all(), Duration::ZERO, 1)).unwrap()[0].lock.min_commit_ts);
    }
    pushed.dedup();
    assert_eq!(pushed.len(), 1);
}

#[test]
fn a_lock_that_cannot_be_pushed_is_named_until_it_expires() {
    let mut world = World::new(&[]);
    let mut watch = world.watch(Start::Now, options());
    let holder = world.prewrite(&["k"], 3 * SECOND, false);
    world.put(&["b"], "1");
    let batches = world.batches(&mut watch);
    let stall = Some(Stall::Lock { key: "k".into(), holder });
    assert!(batches.iter().any(|batch| batch.stall == stall && batch.resolved == Some(holder)));
    assert_eq!(text(&batches.last().unwrap().changes), "b=1");
    assert_eq!((watch.handle().status().stall, world.locks()), (None, 0));
    assert!(world.count(|request| matches!(request, Request::CheckTxnStatus(_))) <= 14);
}

/// Each refused status check adds a line to the audit log, so the watch must not repeat it often (J10).
#[test]
fn a_watch_asks_about_no_lock_for_a_minute_after_a_denial() {
    let mut world = World::new(&[]);
    let mut watch = world.watch(Start::Now, options());
    world.prewrite(&["k"], 600 * SECOND, true);
    world.put(&["b"], "1");
    world.rule(|request| if matches!(request, Request::CheckTxnStatus(_)) { Fate::Deny } else { Fate::Serve });
    for _ in 0..10 {
        assert!(world.batch(&mut watch).changes.is_empty());
    }
    assert_eq!(world.count(|request| matches!(request, Request::CheckTxnStatus(_))), 1);
    world.rule(|_| Fate::Serve);
    world.pass(60 * SECOND);
    assert_eq!(text(&world.changes(&mut watch)), "b=1");
}

/// A store pushes transactions on behalf of users who lack the permission to do it themselves (J10).
#[test]
fn a_store_pushes_a_transaction_once_for_all_polls() {
    let mut world = World::new(&[]);
    world.prewrite(&["a", "z"], 60 * SECOND, true);
    world.pass(SECOND);
    let client = world.client.clone();
    let met = [world.run(client.locks(KeyRange::all(), Duration::ZERO, 1)).unwrap()[0].lock.clone()];
    let locks = crate::watch::Locks::of_store(&client);
    let now = world.present();
    let due = locks.take_due(&met, now);
    assert!(locks.take_due(&met, now).is_empty());
    assert!(world.run(locks.resolve(due)));
    assert!(locks.pushed()[0].min_commit_ts >= now.0);
}

/// W12: no mark passes a region that has not answered.
#[test]
fn an_unavailable_region_stops_the_watch_and_is_named() {
    let mut world = World::new(&["m"]);
    let mut watch = world.watch(Start::Now, options().slow(true));
    world.put(&["z"], "1");
    world.put(&["a"], "2");
    world.rule(
        |request| {
            if matches!(request, Request::Changes(it) if it.start_key == "m") { Fate::Refuse } else { Fate::Serve }
        },
    );
    for beat in 0..30 {
        let batch = world.batch(&mut watch);
        assert!(batch.changes.is_empty() && batch.resolved.is_none());
        // Skip the first of the empty batches that come each second: the other region has still answered in that
        // second, so no stall is reported yet.
        assert!(beat == 0 || matches!(batch.stall, Some(Stall::Unavailable { key, .. }) if key == "m"));
    }
    world.rule(|_| Fate::Serve);
    assert_eq!(text(&world.changes(&mut watch)), "z=1 a=2");
}

#[test]
fn a_store_of_the_last_release_stops_a_watch_until_its_timeout() {
    let mut world = World::new(&[]);
    let mut watches = [(); 2].map(|()| world.watch(Start::Now, options()));
    world.put(&["a"], "1");
    world.shared.is_released.store(true, std::sync::atomic::Ordering::SeqCst);
    assert_eq!(world.failure(&mut watches[0]), WatchError::NeedsUpgrade { key: Bytes::new() });
    assert!(world.batch(&mut watches[1]).stall.is_some());
    world.shared.is_released.store(false, std::sync::atomic::Ordering::SeqCst);
    assert_eq!(text(&world.changes(&mut watches[1])), "a=1");
}

/// GC may remove the deletes exactly at the safe point, so a cursor is valid only if it lies after all of them (W14).
#[test]
fn the_history_ends_exactly_at_the_safe_point() {
    let mut world = World::new(&[]);
    let mut watch = world.watch(Start::Now, options().limits(TINY));
    let txn = world.begin(Protocol::OnePhase);
    ["a", "b"].into_iter().for_each(|key| txn.delete(key));
    let oldest = world.run(txn.commit()).unwrap();
    let inside = Start::Resume(world.batch(&mut watch).cursor);
    let starts = [inside, Start::After(Timestamp(oldest.0 - 1))];
    let open = starts.clone().map(|start| [false, true].map(|slow| world.watch(start.clone(), options().slow(slow))));
    world.end_history(oldest);
    for (start, watches) in starts.into_iter().zip(open) {
        assert_eq!(world.try_watch(KeyRange::all(), start, options()).unwrap_err(), WatchError::HistoryGone { oldest });
        for mut watch in watches {
            assert_eq!(world.failure(&mut watch), WatchError::HistoryGone { oldest });
        }
    }
    world.put(&["c"], "1");
    let mut watch = world.watch(Start::After(oldest), options());
    assert_eq!(text(&world.changes(&mut watch)), "c=1");
}

#[test]
fn a_hold_keeps_the_history_of_a_cursor_and_follows_the_watch() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let collect = |world: &mut World| {
        let now = world.present();
        world.run(client.collect(now)).unwrap().txn
    };
    let hold = Hold::new("jobs/1").lasting(8 * SECOND);
    let mut watch = world.watch(Start::Now, options().hold(hold.clone()));
    assert_eq!(collect(&mut world), watch.start());
    let mut cursor = world.batch(&mut watch).cursor;
    while cursor.timestamp().since(watch.start()) < 20 * SECOND {
        cursor = world.batch(&mut watch).cursor;
    }
    drop(watch);
    world.put(&["a"], "1");
    let behind = cursor.timestamp().since(collect(&mut world));
    assert!((2 * SECOND..7 * SECOND).contains(&behind), "{behind:?}");
    let mut resumed = world.watch(Start::Resume(cursor.clone()), options());
    assert_eq!(text(&world.changes(&mut resumed)), "a=1");

    world.run(client.remove_hold("jobs/1")).unwrap();
    let oldest = collect(&mut world);
    assert_eq!(world.run(client.set_hold(&hold, cursor.timestamp())), Err(WatchError::HistoryGone { oldest }));
    assert!(collect(&mut world) > oldest);
}

#[test]
fn a_watch_sets_an_expired_hold_again_and_ends_at_a_removed_one() {
    let mut world = World::new(&[]);
    let client = world.client.clone();
    let mut watch = world.watch(Start::Now, options().hold(Hold::new("jobs").lasting(8 * SECOND)));
    world.pass(10 * SECOND);
    assert_eq!(world.run(client.has_hold("jobs")), Ok(Some(false)));
    (0..3).for_each(|_| drop(world.batch(&mut watch)));
    assert_eq!(world.run(client.has_hold("jobs")), Ok(Some(true)));

    world.run(client.remove_hold("jobs")).unwrap();
    let error = (0..10).find_map(|_| world.run(watch.next()).unwrap().err());
    assert_eq!(error, Some(WatchError::HoldRemoved { name: "jobs".to_owned() }));
    assert_eq!(world.run(client.has_hold("jobs")), Ok(Some(false)));
}

/// The owner of a hold is stuck, and reads the same changes again and again.
#[test]
fn a_reader_that_relies_on_a_hold_keeps_no_history_itself() {
    for is_held in [false, true] {
        let mut world = World::with(&[], GcConfig { life_time: 4 * SECOND, walks: false, ..GcConfig::default() });
        let client = if is_held { world.client.relying_on_hold() } else { world.client.clone() };
        let start = world.present();
        world.put(&["a"], "1");
        for _ in 0..10 {
            let mut watch = world.run(client.watch(CLUSTER, KeyRange::all(), Start::After(start), options())).unwrap();
            world.batch(&mut watch);
            world.run(client.snapshot(start).get("a")).unwrap();
            world.pass(SECOND);
        }
        let now = world.present();
        assert_eq!(world.run(client.collect(now)).unwrap().txn == now, is_held);
    }
}

#[test]
fn starts_and_holds_without_sense_are_refused() {
    let mut world = World::new(&[]);
    world.pass(SECOND);
    let mut watch = world.watch(Start::Now, options());
    let resume = Start::Resume(world.batch(&mut watch).cursor);
    let client = world.client.clone();
    let foreign = world.run(client.watch(ClusterId(8), KeyRange::all(), resume.clone(), options()));
    assert_eq!(foreign.unwrap_err(), WatchError::OtherCluster { cursor: CLUSTER, cluster: ClusterId(8) });
    let younger = World::new(&[]).try_watch(KeyRange::all(), resume.clone(), options());
    assert!(younger.unwrap_err().to_string().contains("future"));
    for (range, start, hold, words) in [
        (KeyRange::prefix("a"), resume, None, "its own range"),
        (KeyRange::new("b", "a"), Start::Now, None, "has no key"),
        (KeyRange::prefix([1; 9000]), Start::Now, None, "longest key"),
        (KeyRange::all(), Start::After(Timestamp::MAX), None, "largest timestamp"),
        (KeyRange::all(), Start::Now, Some(Hold::new("a b")), "ASCII letters"),
        (KeyRange::all(), Start::Now, Some(Hold::new("")), "ASCII letters"),
        (KeyRange::all(), Start::Now, Some(Hold::new("a").lasting(Duration::MAX)), "30 days"),
    ] {
        let error = world.try_watch(range, start, WatchOptions { hold, ..options() }).unwrap_err();
        assert!(matches!(&error, WatchError::Invalid { reason } if reason.contains(words)), "{error}");
    }
}

#[test]
fn marks_come_each_second_and_on_demand() {
    let mut world = World::new(&[]);
    let mut watch = world.watch(Start::Now, options());
    let marks: Vec<Timestamp> = (0..4).map(|_| world.batch(&mut watch).resolved.unwrap()).collect();
    assert!(marks.windows(2).all(|pair| (SECOND / 4..SECOND).contains(&pair[1].since(pair[0]))), "{marks:?}");

    // The watch is already waiting when the resolved ts is requested.
    assert!(watch.next().now_or_never().is_none());
    let handle = watch.handle();
    let wanted = world.present();
    let asked = world.client.host().now();
    let (batch, reached) = world.run(futures::future::join(watch.next(), handle.reached(wanted)));
    assert!(reached >= Some(wanted) && reached == batch.unwrap().unwrap().resolved);
    assert!(world.client.host().now().since(asked) < Duration::from_millis(20));
    drop(watch);
    assert_eq!(world.run(handle.reached(wanted.plus(SECOND))), None);
}

#[test]
fn a_request_for_the_largest_timestamp_hurries_no_round() {
    let mut world = World::new(&[]);
    let mut watch = world.watch(Start::Now, options());
    watch.handle().want(Timestamp::MAX);
    let marks: Vec<Timestamp> = (0..3).map(|_| world.batch(&mut watch).resolved.unwrap()).collect();
    assert!(marks[2].since(marks[0]) >= SECOND / 2, "{marks:?}");
}

#[test]
fn news_without_a_change_keeps_no_mark_back() {
    let mut world = World::new(&[]);
    PolledStores::new(&world, &[("", 1)]);
    let mut watch = world.watch(Start::Now, options());
    world.batch(&mut watch);
    let locking = world.begin(Protocol::OnePhase);
    world.run(locking.get_for_update("a")).unwrap();
    let commit = world.run(locking.commit()).unwrap();
    let host = world.client.host().clone();
    let handle = watch.handle();
    let reaching = async {
        host.sleep(SECOND / 10).await;
        host.before(host.now() + SECOND / 10, handle.reached(commit)).await
    };
    let reading = async { while watch.next().await.is_some() {} };
    assert!(world.run(layer::unless(reading, reaching)).flatten().flatten() >= Some(commit));
}

#[test]
fn a_start_in_the_future_is_awaited() {
    let mut world = World::new(&[]);
    let start = world.present().plus(3 * SECOND);
    let mut watch = world.watch(Start::After(start), options());
    world.put(&["a"], "1");
    let first = world.batch(&mut watch);
    assert!(first.changes.is_empty() && first.resolved > Some(start));
    assert!(world.shared.timestamp_questions.load(std::sync::atomic::Ordering::SeqCst) < 100);
}

/// A *page*, the answer to one `Changes` request, ends after some thousand locks, stored keys or versions of one key.
#[test]
fn pages_end_inside_many_locks_and_many_keys() {
    let mut world = World::new(&[]);
    let mut watch = world.watch(Start::Now, options().slow(true));
    let txn = world.begin(Protocol::TwoPhase);
    (0..9000_u32).for_each(|key| txn.put(key.to_be_bytes(), ""));
    world.run(txn.commit()).unwrap();
    world.shared.forget_new_tasks();
    let keys = world.changes(&mut watch).into_iter().map(|change| change.key);
    assert!(keys.eq((0..9000_u32).map(|key| types::range::copied(key.to_be_bytes()))));
}

/// Puts a key while the watch is waiting, and returns the time until the watch delivers the put. Nobody requests a
/// resolved ts, which would make the watch read sooner.
fn time_to_event(world: &mut World, watch: &mut ByteWatch, key: &'static str) -> Duration {
    let host = world.client.host().clone();
    let txn = world.begin(Protocol::OnePhase);
    txn.put(key, "v");
    let commit = async {
        host.sleep(SECOND / 10).await;
        txn.commit().await.unwrap();
        host.now()
    };
    let event = async {
        while watch.next().await.unwrap().unwrap().changes.is_empty() {}
        host.now()
    };
    let (committed, seen) = world.run(futures::future::join(commit, event));
    seen.since(committed)
}

fn scans(world: &World) -> usize {
    world.count(|request| matches!(request, Request::Changes(_)))
}

/// A new version reaches the consumer through requests to stores alone (W12). A message takes a millisecond here.
#[test]
fn an_event_waits_for_no_timer_and_asks_no_region() {
    let mut world = World::new(&["m"]);
    let stores = PolledStores::new(&world, &[("", 1), ("m", 2)]);
    let mut watch = world.watch(Start::Now, options());
    for (key, leader) in [("a", 2), ("z", 2), ("z", 1), ("z", 3), ("a", 3)] {
        stores.lead("m", leader);
        assert!(time_to_event(&mut world, &mut watch, key) < Duration::from_millis(10));
    }
    assert_eq!(scans(&world), 0);

    // An idle watch asks only the two leaders.
    world.shared.sent.lock().clear();
    let idle = world.present().plus(10 * SECOND);
    while world.batch(&mut watch).resolved < Some(idle) {}
    assert!(world.shared.sent.lock().len() <= 2 * (11 + 15), "{}", world.shared.sent.lock().len());
}

/// The consumer requests a new resolved ts after each batch, so only the rate limit slows the rounds down (W23).
#[test]
fn only_rounds_of_more_than_three_stores_are_paced() {
    const BORDERS: [&str; 10] = ["", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    for (stores, expected_ms) in [(3, 0..100), (10, 360..500)] {
        let mut world = World::new(&BORDERS[1..stores]);
        PolledStores::new(&world, &Vec::from_iter(BORDERS.into_iter().zip(1..).take(stores)));
        let mut watch = world.watch(Start::Now, options());
        world.batches(&mut watch);
        let began = world.present();
        (0..20).for_each(|_| drop(world.batches(&mut watch)));
        let took = world.present().since(began);
        assert!(expected_ms.contains(&took.as_millis()), "{took:?} for {stores} stores");
    }
}

/// The timeout of polls adapts to the stores' latency (W23).
#[test]
fn a_round_learns_to_wait_for_distant_stores() {
    for second_leader in [1, 2] {
        let mut world = World::new(&["m"]);
        PolledStores::new(&world, &[("", 1), ("m", second_leader)]).0.lock().delay = SECOND / 5;
        let mut watch = world.watch(Start::Now, options());
        for _ in 0..2 {
            world.shared.sent.lock().clear();
            let end = world.present().plus(30 * SECOND);
            while world.batch(&mut watch).resolved < Some(end) {}
        }
        assert_eq!(scans(&world), 0);
    }
}

#[test]
fn an_event_of_a_sole_leader_is_one_call() {
    let mut world = World::new(&[]);
    let stores = PolledStores::new(&world, &[("", 1)]);
    let mut watch = world.watch(Start::Now, options());
    let is_call = |request: &Request| matches!(request, Request::News(_) | Request::Poll(_));
    for leader in [1, 2] {
        stores.lead("", leader);
        (0..2).for_each(|_| assert!(time_to_event(&mut world, &mut watch, "a") < Duration::from_millis(10)));
        let before = world.count(is_call);
        (0..10).for_each(|_| assert!(time_to_event(&mut world, &mut watch, "a") < Duration::from_millis(10)));
        assert!(world.count(is_call) - before <= 12, "{}", world.count(is_call) - before);
    }

    // Each request for a resolved ts makes the watch abandon its waiting poll. The store must not be left with one such
    // poll for each request.
    let is_waiting = |request: &Request| matches!(request, Request::Poll(poll) if poll.wait_ms > 0);
    let before = world.count(is_waiting);
    for _ in 0..20 {
        let host = world.client.host().clone();
        world.run(host.before(host.now() + SECOND / 100, async { while watch.next().await.is_some() {} }));
        world.batches(&mut watch);
    }
    assert!((1..=3).contains(&(world.count(is_waiting) - before)), "{}", world.count(is_waiting) - before);
}

/// `Changes` reads the keys that no cover includes, also while a store is silent (W12). Without leader leases no store
/// has a cover, but the stores still report new versions.
#[test]
fn gaps_between_the_covers_are_filled() {
    let mut world = World::new(&["m"]);
    let stores = PolledStores::new(&world, &[("", 1), ("m", 2)]);
    let mut watch = world.watch(Start::Now, options());
    world.batch(&mut watch);
    stores.0.lock().silent = Some(2);
    assert!(time_to_event(&mut world, &mut watch, "z") < Duration::from_millis(70));
    world.pass(5 * SECOND);
    ["", "m"].into_iter().for_each(|start| stores.lead(start, 0));
    world.batches(&mut watch);
    assert!(time_to_event(&mut world, &mut watch, "z") < Duration::from_millis(15));
}

/// The cached route of the region still leads to the dead store, so only the poll of the new leader can end the round
/// (W12).
#[test]
fn a_new_cover_ends_the_wait_for_a_region() {
    let mut world = World::new(&[]);
    let stores = PolledStores::new(&world, &[("", 0)]);
    let mut watch = world.watch(Start::Now, options());
    world.put(&["a"], "1");
    world.rule(|request| if matches!(request, Request::Changes(_)) { Fate::Refuse } else { Fate::Serve });
    assert!(matches!(world.batch(&mut watch).stall, Some(Stall::Unavailable { .. })));
    stores.lead("", 3);
    assert_eq!(text(&world.batch(&mut watch).changes), "a=1");
}

#[test]
fn a_late_version_ends_the_watch() {
    let mut world = World::new(&[]);
    let stores = PolledStores::new(&world, &[("", 1)]);
    let mut watch = world.watch(Start::Now, options());
    stores.0.lock().late = Some(proto::txn::Position { commit_ts: 5, key: "k".into() });
    assert_eq!(world.failure(&mut watch), WatchError::LateVersion { key: "k".into(), commit: Timestamp(5) });
}

#[test]
fn one_reader_at_a_time_borrows_memory_for_its_catch_up() {
    let mut world = World::new(&[]);
    let start = world.present();
    (0..12).for_each(|_| world.put(&["a"], "v"));
    let options = WatchOptions { limits: TINY, slow: true, spare: Some(Spare::new(0)), ..options() };
    let [mut first, mut second, mut third] = [(); 3].map(|()| world.watch(Start::After(start), options.clone()));
    let rounds = |world: &mut World, watch: &mut ByteWatch, changes: usize| {
        let so_far = |world: &World| {
            world.count(|request| matches!(request, Request::Changes(page) if page.start_key_done_ts == 0 && page.versions.is_empty()))
        };
        let before = so_far(world);
        (0..changes).for_each(|_| assert_eq!(world.batch(watch).changes.len(), 1));
        so_far(world) - before
    };
    assert_eq!(rounds(&mut world, &mut first, 11), 2);
    assert!(rounds(&mut world, &mut second, 12) > 2, "the first reader has the only memory permit");
    world.batches(&mut first);
    world.batches(&mut first);
    assert_eq!(rounds(&mut world, &mut third, 12), 2);
}

/// Watches share a memory budget (`Spare`), which has only one permit here. A watch with a permit may make a large
/// plan, and so needs fewer scans of the range (W18).
#[test]
fn a_reader_waits_for_a_memory_permit_when_its_small_plan_was_slow() {
    let mut world = World::new(&[]);
    let start = world.present();
    (0..12).for_each(|_| world.put(&["a"], "v"));
    let options = WatchOptions { limits: TINY, slow: true, spare: Some(Spare::new(0)), ..options() };
    let [mut borrower, mut waiter] = [(); 2].map(|()| world.watch(Start::After(start), options.clone()));
    assert_eq!(world.batch(&mut borrower).changes.len(), 1);
    let mut refusals = 0..30;
    world.rule(move |request| match request {
        Request::Changes(page) if page.key_only && refusals.next().is_some() => Fate::Refuse,
        _ => Fate::Serve,
    });
    let planned: usize = (0..30).map(|_| world.batch(&mut waiter).changes.len()).sum();
    assert_eq!(planned, 4, "the changes of one small plan");
    drop(borrower);
    let freed = world.present();
    assert_eq!(world.changes(&mut waiter).len(), 8);
    assert!(world.present().since(freed) < 2 * SECOND);
}

/// One plan lists the versions for many rounds (W15).
#[test]
fn a_backlog_of_many_rounds_takes_one_scan_of_its_keys() {
    let mut world = World::new(&["5"]);
    let start = world.present();
    let keys = Vec::from_iter((0..100).map(|number| (number * 37 % 61).to_string()));
    keys.iter().for_each(|key| world.write(|txn| txn.put(key, [7; 1000])).unwrap());
    let mut watch =
        world.watch(Start::After(start), options().limits(Limits { batch_bytes: 1 << 20, catch_up_bytes: 8000 }));
    let mut changes = Vec::new();
    while changes.len() < keys.len() {
        changes.extend(world.batch(&mut watch).changes);
    }
    assert!(changes.iter().map(|change| &change.key).eq(&keys));
    assert!(changes.iter().all(|change| change.value.as_deref() == Some(&[7; 1000])));
    assert_eq!(
        world.count(|request| matches!(request, Request::Changes(page) if page.key_only)),
        2,
        "one for each region"
    );
    assert!(world.count(|request| matches!(request, Request::Changes(page) if page.versions.is_empty())) <= 4);
}

/// A catch-up reads the values that its plan lists, and none twice (W15). A round has room for five changes: more than
/// one small commit, and less than a large one.
#[test]
fn a_backlog_reads_each_value_once() {
    for size in [3, 7] {
        let mut world = World::new(&[]);
        let start = world.present();
        for _ in 0..10 {
            world.write(|txn| (0..size).for_each(|key: usize| txn.put(key.to_string(), [7; 1000]))).unwrap();
        }
        let limits = Limits { batch_bytes: 1 << 20, catch_up_bytes: 8000 };
        let mut watch = world.watch(Start::After(start), options().limits(limits));
        assert_eq!(world.changes(&mut watch).len(), 10 * size);
        let read = world.sum(|sent| if let Request::Changes(page) = sent { page.versions.len() } else { 0 });
        assert_eq!(read, 10 * size);
    }
}

/// The consumer takes longer for one round than GC keeps old versions (W14).
#[test]
fn a_steady_consumer_keeps_its_history_through_a_long_round() {
    let mut world = World::with(&[], crate::GcConfig { life_time: 8 * SECOND, walks: true, ..Default::default() });
    let mut watch = world.watch(Start::Now, options().limits(Limits { batch_bytes: 1, ..Limits::default() }));
    (0..60).for_each(|_| world.put(&["a"], "v"));
    for _ in 0..60 {
        assert_eq!(world.batch(&mut watch).changes.len(), 1);
        world.pass(SECOND);
    }
    world.put(&["b"], "v");
    assert_eq!(text(&world.changes(&mut watch)), "b=v");
}

/// Transactions are told apart by their primary keys, and not only by their start timestamps (T14).
#[test]
fn a_transaction_is_whole_beside_another_one_with_its_start_timestamp() {
    for (other_ttl, is_watched) in [(SECOND / 1000, true), (60 * SECOND, true), (60 * SECOND, false)] {
        let mut world = World::new(&["m"]);
        let mut watch = world.watch(Start::Now, options());
        let start = world.prewrite(&["a"], other_ttl, true);
        world.prewrite_at(start, &["b", "c", "x"], 60 * SECOND, true);
        let commit = world.present();
        world.commit_key("b", start, commit);
        world.pass(SECOND);
        if is_watched {
            assert_eq!(text(&world.changes(&mut watch)), "b=v c=v x=v");
        }
        assert_eq!(world.data(), "b=v c=v x=v");
    }
}

/// The cover of a store of release 0.3 can outlast its leader leases (W12).
#[test]
fn the_cover_of_a_released_store_is_not_believed() {
    let mut world = World::new(&[]);
    let stores = PolledStores::new(&world, &[("", 1)]);
    let mut watch = world.watch(Start::Now, options());
    for is_released in [false, true] {
        stores.0.lock().is_released = is_released;
        world.put(&["a"], "v");
        assert_eq!(text(&world.changes(&mut watch)), "a=v");
        assert_eq!(world.count(|request| matches!(request, Request::Changes(_))) > 0, is_released);
    }
}
