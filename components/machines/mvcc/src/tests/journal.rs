//! Tests the store's side of watches: the resolved ts, the journal of new versions and locks, and `Poll` (W2 to W11).
//!
//! The *floor* is the largest closed timestamp of the store, and the *pending set* has the prewrites whose commit
//! timestamp is computed but not applied. The tests drive three things by hand: the *tap* (the observer of apply), the
//! *cover* (the ranges under a valid leader lease), and the read workers. A watched range has *begun* when the journal
//! is complete for it above some timestamp, its *since*.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Weak;

use engine::{Family, StateBatch, StateEngine, StateOp, StateRead};
use layer::{Cover, CoverChanges, Layer, Local, Step, Tap, Turn, Wire, WireError};
use observe::metrics::txn::JournalPart;
use parking_lot::Mutex;
use proto::kvrpcpb::{self, ResolveLockRequest};
use proto::txn::{ChangesRequest, PollRequest, PollResponse, Pushed};
use types::Instant;

use super::steps::Slice;
use super::*;
use crate::{CommandProgress, JournalBounds, Poll, Polled, Request, Subscribed, Upkeep, Visit, key};

type Job = Box<dyn FnOnce() + Send>;
type Content = BTreeMap<(ColumnFamily, Bytes), Bytes>;

const VISIT: Visit = Visit { now: Instant::ORIGIN, seed: 7 };

/// A store with two regions, whose border is the key `m`.
struct Store {
    state: Arc<dyn StateEngine>,
    tap: Mutex<Option<Weak<dyn Tap>>>,
    /// The data as of the last change that has passed the tap.
    tapped: Mutex<Content>,
    cover: Arc<Mutex<CoverChanges>>,
    jobs: Mutex<VecDeque<Job>>,
    /// The most keys of a job that runs in the thread of its request.
    max_inline_keys: Mutex<usize>,
    /// A job that runs right after the next snapshot is taken.
    after_snapshot: Mutex<Option<Job>>,
}

struct Changed(Arc<Mutex<CoverChanges>>);

impl Cover for Changed {
    fn advance(&mut self) -> CoverChanges {
        std::mem::take(&mut self.0.lock())
    }
}

impl Local for Store {
    fn tap(&self, tap: Weak<dyn Tap>) {
        *self.tap.lock() = Some(tap);
    }

    fn cover(&self) -> Box<dyn Cover> {
        Box::new(Changed(Arc::clone(&self.cover)))
    }

    fn snapshot(&self) -> Option<Arc<dyn StateRead>> {
        let data = self.state.snapshot();
        let job = self.after_snapshot.lock().take();
        job.into_iter().for_each(|job| job());
        Some(data)
    }

    fn run(&self, _: bool, job: Job) {
        self.jobs.lock().push_back(job);
    }

    fn run_here(&self, keys: usize, job: Job) {
        if keys <= *self.max_inline_keys.lock() { job() } else { self.run(false, job) }
    }

    fn region_at(&self, key: &[u8]) -> Option<KeyRange> {
        [left(), right()].into_iter().find(|range| range.contains(key))
    }

    fn stores_in(&self, _: &KeyRange) -> Vec<StoreId> {
        vec![StoreId(1)]
    }
}

impl Store {
    fn listener(&self) -> Option<Arc<dyn Tap>> {
        self.tap.lock().as_ref()?.upgrade()
    }

    /// Returns the changes of the data since the last call.
    fn untapped(&self) -> Vec<StateOp> {
        let mut content = Content::new();
        for family in [ColumnFamily::Lock, ColumnFamily::Write] {
            let mut keys = self.state.iter(family.into(), IterRange::new(KeyRange::all())).unwrap();
            let mut is_on_key = keys.seek_to_first().unwrap();
            while is_on_key {
                content.insert((family, keys.key().to_vec().into()), keys.value().to_vec().into());
                is_on_key = keys.next().unwrap();
            }
        }
        let old = std::mem::replace(&mut *self.tapped.lock(), content.clone());
        let gone = old.keys().filter(|key| !content.contains_key(key));
        let deletes = gone.map(|(family, key)| StateOp::Delete(Family::User(*family), key.clone()));
        let new = content.iter().filter(|(key, value)| old.get(key) != Some(value));
        deletes
            .chain(new.map(|((family, key), value)| StateOp::Put(Family::User(*family), key.clone(), value.clone())))
            .collect()
    }

    /// Lets the written changes pass the tap.
    fn pass_tap(&self) {
        let changes = self.untapped();
        self.listener().inspect(|tap| tap.written(&changes));
    }

    /// Runs the waiting jobs, the newest first, until `result` is ready, and returns that result.
    fn first<T>(&self, mut result: oneshot::Receiver<T>) -> T {
        loop {
            if let Some(result) = result.try_recv().unwrap() {
                return result;
            }
            let job = self.jobs.lock().pop_back().unwrap();
            job();
        }
    }

    fn work(&self) {
        std::iter::from_fn(|| self.jobs.lock().pop_front()).for_each(|job| job());
    }
}

fn left() -> KeyRange {
    KeyRange::new("", key::encode(b"m"))
}

fn right() -> KeyRange {
    KeyRange::new(key::encode(b"m"), "")
}

fn all_rows() -> KeyRange {
    key::encode_range(b"", b"")
}

struct Watched {
    region: Region,
    mvcc: Mvcc,
    store: Arc<Store>,
    token: Bytes,
}

impl Watched {
    /// Returns a store that leads all keys, and has no subscription.
    fn idle(bounds: JournalBounds) -> Self {
        let region = Region::new();
        let mvcc = region.sandbox.layer().clone();
        let store = Arc::new(Store {
            state: Arc::clone(region.sandbox.state()),
            tap: Mutex::default(),
            tapped: Mutex::default(),
            cover: Arc::new(Mutex::new(CoverChanges { left: Vec::new(), joined: vec![left(), right()] })),
            jobs: Mutex::default(),
            max_inline_keys: Mutex::new(usize::MAX),
            after_snapshot: Mutex::default(),
        });
        mvcc.attach(store.clone());
        mvcc.set_journal_bounds(bounds);
        Self { region, mvcc, store, token: Bytes::new() }
    }

    /// Returns a store whose journal is complete for all keys above the timestamp 10.
    fn with_bounds(bounds: JournalBounds) -> Self {
        let watched = Self::idle(bounds);
        assert!(!watched.subscribe(all_rows()));
        watched.begin(10);
        watched
    }

    fn new() -> Self {
        Self::with_bounds(JournalBounds::default())
    }

    /// Subscribes the rows, and returns whether they have begun.
    fn subscribe(&self, rows: KeyRange) -> bool {
        matches!(self.store.first(self.mvcc.subscribe(rows, VISIT)), Subscribed::Ready(_))
    }

    fn begin(&self, since: u64) {
        while matches!(self.store.first(self.mvcc.scan_journal()), Upkeep::Begin) {
            self.store.first(self.mvcc.begin_journal(Timestamp(since)));
        }
    }

    fn expire(&self, seconds: u64) {
        self.store
            .first(self.mvcc.expire_journal(Instant::ORIGIN + Duration::from_secs(seconds), Duration::from_secs(60)));
    }

    fn write(&mut self, key: &str, start_ts: u64, commit_ts: u64) {
        self.region.write(put(key, "1"), start_ts, commit_ts);
        self.store.pass_tap();
    }

    /// Commits one transaction that writes numbered keys.
    fn write_many(&mut self, prefix: &str, numbers: std::ops::Range<usize>, start_ts: u64, commit_ts: u64) {
        let names = Vec::from_iter(numbers.map(|number| format!("{prefix}{number}")));
        let keys = Vec::from_iter(names.iter().map(String::as_str));
        assert_eq!(self.region.call(prewrite(keys.iter().map(|key| put(key, "1")).collect(), start_ts)).errors, []);
        assert_eq!(self.region.commit(&keys, start_ts, commit_ts), None);
        self.store.pass_tap();
    }

    fn lock(&mut self, key: &str, start_ts: u64, min_commit_ts: u64) {
        assert_eq!(
            self.region.call(PrewriteRequest { min_commit_ts, ..prewrite(vec![put(key, "1")], start_ts) }).errors,
            []
        );
        self.store.pass_tap();
    }

    fn step(&self, request: PollRequest, closed: u64) -> Polled {
        let request = PollRequest { token: self.token.clone(), ..request };
        let poll = Poll::new(request, Box::new(|_| Ok(())), VISIT).unwrap();
        match self.store.first(self.mvcc.poll(poll, Timestamp(closed), true)) {
            Polled::NeedsSafePoints(poll) => self.store.first(self.mvcc.poll(poll, Timestamp(closed), true)),
            polled => polled,
        }
    }

    fn ask(&mut self, request: PollRequest, closed: u64) -> PollResponse {
        let Polled::Answer(Ok(response)) = self.step(request, closed) else { panic!("the request does not end") };
        self.token = response.token.clone();
        *response
    }

    fn poll(&mut self, after_ts: u64, closed: u64) -> PollResponse {
        self.ask(PollRequest { after_ts, ..PollRequest::default() }, closed)
    }

    /// Evaluates a one-phase commit. The returned closure writes the batch, lets it pass the tap, and ends the request.
    fn evaluate(&mut self, key: &str, start_ts: u64) -> impl FnOnce() + use<> {
        // The leader's first request fetches a timestamp and the safe points, and loads the index of locks.
        self.region.get(key, 1);
        let request = Request::from(one_phase(prewrite(vec![put(key, "1")], start_ts)));
        let mut progress = CommandProgress::default();
        let sandbox = &self.region.sandbox;
        self.mvcc.declare(sandbox.memory(), &request, &mut progress);
        self.mvcc.prepare(sandbox.memory(), &request, &mut progress);
        let data = sandbox.state().snapshot();
        let turn = Turn::new(sandbox.region(), &*data, &Slice::FIRST);
        let Ok(Step::Write(batch, _)) = self.mvcc.evaluate(sandbox.memory(), &request, &mut progress, &turn) else {
            panic!()
        };
        let store = Arc::clone(&self.store);
        move || {
            let mut changes = StateBatch::default();
            for mutation in batch.mutations {
                let layer::Mutation::Put(family, key, value) = mutation else { panic!() };
                changes.put(family, key, value);
            }
            store.state.write(&changes).unwrap();
            store.pass_tap();
            drop(progress);
        }
    }
}

/// Formats the keys and commit timestamps of an answer, as in `a20 b30`.
fn shown(changes: &[proto::txn::Change]) -> String {
    changes
        .iter()
        .map(|change| format!("{}{}", change.key.escape_ascii(), change.commit_ts))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Formats ranges, as in `a-m x-`.
fn listed(ranges: &[kvrpcpb::KeyRange]) -> String {
    ranges
        .iter()
        .map(|range| format!("{}-{}", range.start_key.escape_ascii(), range.end_key.escape_ascii()))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn computed_timestamps_lie_above_the_floor_and_two_phases_keep_a_zero() {
    let mut watched = Watched::new();
    watched.poll(10, 100);
    assert_eq!(watched.region.call(one_phase(prewrite(vec![put("a", "1")], 20))).one_pc_commit_ts, 101);
    assert_eq!(watched.region.call(asynchronous(prewrite(vec![put("b", "1")], 21))).min_commit_ts, 101);
    let late = PrewriteRequest { max_commit_ts: 100, ..one_phase(prewrite(vec![put("c", "1")], 22)) };
    assert_eq!(watched.region.call(late).one_pc_commit_ts, 0, "it falls back");
    // A read with a timestamp ahead of the TSO must not raise the `min_commit_ts` of a two-phase commit's lock.
    watched.region.get("z", 500);
    watched.lock("d", 23, 24);
    let locks = watched.poll(10, 200).locks;
    assert_eq!(
        locks.iter().map(|lock| (lock.lock_version, lock.min_commit_ts)).collect::<Vec<_>>(),
        [(22, 0), (21, 101), (23, 101)]
    );
}

#[test]
fn a_prewrite_that_has_left_before_the_first_watch_holds_it_until_the_tap() {
    let mut watched = Watched::idle(JournalBounds::default());
    let apply = watched.evaluate("b", 89);
    watched.subscribe(all_rows());
    watched.begin(10);
    assert_eq!(watched.poll(90, 100).resolved_ts, 89);
    assert_eq!(
        watched.ask(PollRequest { start_key: bytes("c"), after_ts: 90, ..PollRequest::default() }, 100).resolved_ts,
        100
    );
    let Polled::Held(_, mut ends) =
        watched.step(PollRequest { after_ts: 90, wanted_ts: 95, ..PollRequest::default() }, 100)
    else {
        panic!("the request waits")
    };
    assert_eq!(ends[0].try_recv(), Ok(None));
    apply();
    assert!(ends[0].try_recv().is_err());
    assert_eq!(watched.poll(90, 100).resolved_ts, 100);
}

#[test]
fn a_resolve_takes_the_queue_itself() {
    let mut watched = Watched::new();
    watched.evaluate("a", 89)();
    let response = watched.poll(10, 100);
    assert_eq!((response.resolved_ts, shown(&response.changes)), (100, "a90".to_owned()));
}

#[test]
fn only_prewritten_data_in_the_cover_hold_the_resolved_timestamp() {
    let mut watched = Watched::new();
    assert_eq!(watched.region.call(prewrite(vec![mutation(Op::Lock, "a")], 11)).errors, []);
    watched.lock("x", 20, 0);
    watched.lock("b", 30, 41);
    assert_eq!(watched.poll(10, 100).resolved_ts, 20);
    watched.store.cover.lock().left.push(right());
    let response = watched.poll(10, 100);
    assert_eq!((response.resolved_ts, &response.locks[0].primary_lock), (40, &bytes("b")));
    let pushed = vec![
        Pushed { start_ts: 30, min_commit_ts: 71, primary: None },
        Pushed { start_ts: 5, min_commit_ts: 6, primary: None },
    ];
    assert_eq!(watched.ask(PollRequest { after_ts: 10, pushed, ..PollRequest::default() }, 100).resolved_ts, 70);

    let Polled::Held(_, mut changes) =
        watched.step(PollRequest { after_ts: 10, wanted_ts: 50, ..PollRequest::default() }, 100)
    else {
        panic!("the request waits")
    };
    watched.region.commit(&["b"], 30, 45);
    watched.store.pass_tap();
    assert_eq!(changes[0].try_recv(), Ok(None));
    watched.store.work();
    assert!(changes[0].try_recv().is_err());
    assert_eq!(shown(&watched.poll(10, 100).changes), "b45");
}

#[test]
fn a_reader_gets_the_changes_of_the_cover_since_its_token() {
    let mut watched = Watched::new();
    let cover = |response: &PollResponse| {
        [&response.cover_changed, &response.cover_within, &response.unsure].map(|ranges| listed(ranges))
    };
    assert_eq!(cover(&watched.poll(10, 20)), ["-", "-", ""]);
    assert_eq!(cover(&watched.poll(10, 20)), ["", "", ""]);
    let token = watched.token.clone();
    watched.store.cover.lock().left.push(left());
    assert_eq!(cover(&watched.poll(10, 20)), ["-m", "", ""]);
    watched.token = token;
    assert_eq!(cover(&watched.poll(10, 20)), ["-m", "", ""], "the answer was lost");
    let mut rng = Rng::new(1);
    for length in 0..40 {
        watched.token = (0..length).map(|_| rng.below(256) as u8).collect();
        assert_eq!(cover(&watched.poll(10, 20)), ["-", "m-", ""], "a token of another process");
    }
}

#[test]
fn an_idle_round_over_many_regions_has_few_bytes() {
    let mut watched = Watched::new();
    let row = |number: u32| key::encode(&number.to_be_bytes());
    watched.store.cover.lock().joined =
        (0..10_000).map(|number| KeyRange::new(row(3 * number), row(3 * number + 1))).collect();
    assert_eq!(watched.poll(10, 20).cover_within.len(), 10_000);
    assert!(prost::Message::encoded_len(&watched.poll(20, 30)) < 64);
    watched.store.cover.lock().left.push(KeyRange::new(row(3), row(4)));
    assert!(prost::Message::encoded_len(&watched.poll(30, 40)) < 64);
}

#[test]
fn a_read_lease_that_ends_or_begins_during_a_resolve_is_not_answered() {
    let mut watched = Watched::new();
    watched.write("a", 11, 12);
    watched.write("x", 13, 14);
    watched.poll(10, 20);
    let poll = Poll::new(PollRequest { after_ts: 10, ..PollRequest::default() }, Box::new(|_| Ok(())), VISIT).unwrap();
    watched.store.cover.lock().joined.push(left());
    let Polled::NeedsSafePoints(poll) = watched.store.first(watched.mvcc.poll(poll, Timestamp(20), true)) else {
        panic!()
    };
    let cover = Arc::clone(&watched.store.cover);
    let elect_again = move || *cover.lock() = CoverChanges { left: vec![right()], joined: vec![right()] };
    *watched.store.after_snapshot.lock() = Some(Box::new(elect_again));
    let Polled::Answer(Ok(response)) = watched.store.first(watched.mvcc.poll(poll, Timestamp(20), true)) else {
        panic!()
    };
    assert_eq!([listed(&response.unsure), shown(&response.changes)], ["m-", "a12"]);
    assert_eq!(shown(&watched.poll(10, 20).changes), "a12 x14");
}

#[test]
fn a_range_begins_with_its_locks_also_if_they_change_during_the_scan() {
    let mut watched = Watched::idle(JournalBounds::default());
    watched.lock("a", 20, 0);
    watched.lock("b", 30, 0);
    watched.subscribe(all_rows());
    assert_eq!(listed(&watched.poll(40, 100).behind), "-");
    let store = Arc::clone(&watched.store);
    let unlock = move || {
        let mut batch = StateBatch::default();
        batch.delete(ColumnFamily::Lock, key::encode(b"a"));
        store.state.write(&batch).unwrap();
        store.pass_tap();
        store.work();
    };
    *watched.store.after_snapshot.lock() = Some(Box::new(unlock));
    watched.begin(40);
    assert_eq!(watched.poll(40, 100).resolved_ts, 30);
    assert_eq!(listed(&watched.poll(39, 100).behind), "-");
    assert!(watched.subscribe(key::encode_range(b"c", b"d")), "it lies inside a watched range");
}

#[test]
fn since_lies_above_a_commit_that_is_ahead_of_the_oracle() {
    let mut watched = Watched::idle(JournalBounds::default());
    watched.region.get("a", 500);
    assert_eq!(watched.region.call(one_phase(prewrite(vec![put("a", "1")], 20))).one_pc_commit_ts, 501);
    watched.store.pass_tap();
    watched.subscribe(all_rows());
    watched.begin(30);
    assert_eq!(listed(&watched.poll(30, 600).behind), "-");
}

#[test]
fn replaced_keys_begin_anew() {
    let mut watched = Watched::new();
    watched.region.write(put("x", "1"), 11, 12);
    watched.region.call(prewrite(vec![put("y", "1")], 25));
    watched.store.untapped();
    watched.store.listener().unwrap().replaced(&right());
    assert_eq!(listed(&watched.poll(10, 20).behind), "m-");
    let mut news = watched.store.first(watched.mvcc.news(all_rows(), Timestamp(10), VISIT));
    watched.begin(20);
    assert_eq!(news.try_recv(), Ok(Some(Timestamp(20))));
    assert_eq!(listed(&watched.poll(10, 20).behind), "m-");
    let response = watched.poll(20, 30);
    assert_eq!((response.behind.len(), response.resolved_ts), (0, 25));
}

#[test]
fn news_come_for_a_version_in_the_range() {
    let mut watched = Watched::new();
    let mut news = watched.store.first(watched.mvcc.news(key::encode_range(b"b", b"c"), Timestamp(20), VISIT));
    watched.write("b", 11, 20);
    watched.write("c", 21, 22);
    watched.lock("b", 23, 0);
    watched.store.work();
    assert_eq!(news.try_recv(), Ok(None));
    watched.region.commit(&["b"], 23, 24);
    watched.store.pass_tap();
    watched.store.work();
    assert_eq!(news.try_recv(), Ok(Some(Timestamp(24))));
}

#[test]
fn only_a_short_poll_of_a_quiet_journal_needs_no_worker() {
    let needs_worker = |watched: &Watched, after_ts| {
        watched.store.work();
        let request = PollRequest { after_ts, token: watched.token.clone(), ..PollRequest::default() };
        let poll = Poll::new(request, Box::new(|_| Ok(())), VISIT).unwrap();
        watched.mvcc.poll(poll, Timestamp(100), false).try_recv().unwrap().is_none()
    };
    let mut watched = Watched::new();
    watched.write_many("a", 0..1, 11, 12);
    watched.write_many("b", 0..63, 13, 14);
    assert!(needs_worker(&watched, 14), "the first poll");
    watched.poll(14, 100);
    assert!(!needs_worker(&watched, 12));
    assert!(needs_worker(&watched, 11), "a subscription and 64 versions");
    *watched.store.max_inline_keys.lock() = 63;
    assert!(needs_worker(&watched, 12), "the store's limit counts the versions too");
    *watched.store.max_inline_keys.lock() = usize::MAX;
    (0..63).for_each(|number| watched.lock(&format!("c{number}"), 101 + number, 0));
    assert!(!needs_worker(&watched, 14));
    watched.lock("d", 200, 0);
    assert!(needs_worker(&watched, 14), "a subscription and 64 locks");

    let mut restarted = Watched::new();
    restarted.poll(14, 100);
    assert!(!needs_worker(&restarted, 14));
    restarted.token = Bytes::from([&[1; 8], &restarted.token[8..]].concat());
    assert!(needs_worker(&restarted, 14), "the token of another journal");
}

#[test]
fn a_full_journal_raises_since_only_in_the_hot_region() {
    let mut watched = Watched::with_bounds(JournalBounds { journal_bytes: 500, ..JournalBounds::default() });
    (1..=9).for_each(|number| watched.write("x", 10 * number + 1, 10 * number + 2));
    watched.write("a", 93, 94);
    let response = watched.poll(10, 100);
    assert_eq!([listed(&response.behind), shown(&response.changes)], ["m-", "a94"]);
    assert_eq!(listed(&watched.poll(61, 100).behind), "m-");
    assert_eq!(shown(&watched.poll(62, 100).changes), "x72 x82 x92 a94");
    assert!(watched.mvcc.metrics().journal_bytes[JournalPart::Versions].get() <= 500);
}

#[test]
fn locks_that_find_no_room_are_never_passed() {
    let usual = JournalBounds::default();
    for bounds in [JournalBounds { queue_bytes: 250, ..usual }, JournalBounds { lock_bytes: 250, ..usual }] {
        let mut watched = Watched::with_bounds(bounds);
        [("a", 40), ("x", 30), ("y", 20)].into_iter().for_each(|(key, start_ts)| watched.lock(key, start_ts, 0));
        let response = watched.poll(10, 100);
        assert_eq!((listed(&response.behind), response.resolved_ts), ("m-".to_owned(), 40));
        watched.region.commit(&["x"], 30, 101);
        watched.store.pass_tap();
        watched.expire(1);
        watched.begin(110);
        let response = watched.poll(110, 120);
        assert_eq!((response.behind.len(), response.resolved_ts), (0, 20));
    }
}

#[test]
fn a_full_answer_goes_on_inside_a_commit_timestamp() {
    let mut watched = Watched::new();
    watched.write("a", 11, 12);
    [("c", 13), ("a", 14), ("b", 15)].into_iter().for_each(|(key, start_ts)| watched.write(key, start_ts, 20));
    let mut request = PollRequest { after_ts: 12, max_bytes: 1, previous: true, ..PollRequest::default() };
    for (expected, previous_commit_ts, is_full) in [("a20", 12, true), ("b20", 0, true), ("c20", 0, false)] {
        let PollResponse { changes, full, .. } = watched.ask(request.clone(), 30);
        assert_eq!(
            (&*shown(&changes), changes[0].previous_commit_ts, full.is_some()),
            (expected, previous_commit_ts, is_full)
        );
        request.after_ts = 20;
        request.after_key = full.map(|full| full.key);
    }
    watched.region.learn(20);
    assert_eq!(watched.ask(PollRequest { after_key: Some(bytes("a")), ..request }, 30).oldest_ts, 20);
    assert_eq!(watched.poll(20, 30).oldest_ts, 0);
    assert_eq!(watched.mvcc.take_oldest_used(), Some(Timestamp(12)));
}

#[test]
fn a_version_below_a_resolved_timestamp_raises_the_alarm_only_in_the_cover() {
    let mut watched = Watched::new();
    watched.store.cover.lock().joined.pop();
    watched.lock("a", 20, 91);
    assert_eq!(watched.poll(10, 100).resolved_ts, 90);
    watched.write("x", 30, 40);
    assert_eq!(watched.poll(90, 100).late, None, "a follower lags");
    watched.region.call(ResolveLockRequest { start_version: 20, commit_version: 50, ..Default::default() });
    watched.store.pass_tap();
    assert_eq!(watched.poll(90, 100).late.map(|late| (late.key, late.commit_ts)), Some((bytes("a"), 50)));
    watched.token.clear();
    assert_eq!(watched.poll(10, 100).late, None, "a new reader has missed nothing");
}

#[test]
fn changes_reads_the_rows_of_the_journal_and_of_its_locks() {
    let mut watched = Watched::new();
    watched.write("a", 11, 12);
    watched.lock("c", 13, 0);
    // Neither commit has passed the tap. The journal still has the lock of `c`, but knows nothing of `b`. So only the
    // read from 9, which lies below *since* and scans all rows, finds `b`.
    watched.region.commit(&["c"], 13, 14);
    watched.region.write(put("b", "1"), 15, 16);
    let mut read = |after_ts| {
        shown(
            &watched
                .region
                .call(ChangesRequest { after_ts, at_ts: 20, max_bytes: 1 << 20, ..Default::default() })
                .changes,
        )
    };
    assert_eq!([read(10), read(9)], ["a12 c14", "a12 b16 c14"]);
}

#[test]
fn unused_subscriptions_end_with_the_tap() {
    let watched = Watched::idle(JournalBounds::default());
    let rows = |number: u64| key::encode_range(&number.to_be_bytes(), &(number + 1).to_be_bytes());
    for number in 0..=4096 {
        let visit = Visit { now: Instant::ORIGIN + Duration::from_millis(number), ..VISIT };
        watched.store.first(watched.mvcc.subscribe(rows(number), visit));
    }
    watched.begin(10);
    let metrics = watched.mvcc.metrics();
    assert_eq!(metrics.watched_ranges.get(), 4096);
    let has =
        |number| watched.mvcc.journal().candidates(&rows(number), Timestamp(10), Timestamp(20), 1) == Some(Vec::new());
    assert_eq!([has(0), has(1)], [false, true]);
    watched.expire(64);
    assert_eq!((metrics.watched_ranges.get(), has(1), has(4096)), (97, false, true));
    watched.expire(65);
    assert!(
        watched.store.listener().is_none()
            && matches!(watched.store.first(watched.mvcc.scan_journal()), Upkeep::Sleep(_))
    );
}

#[test]
fn requests_without_sense_are_refused() {
    let usual = PollRequest::default();
    for request in [
        PollRequest { start_key: bytes("b"), end_key: bytes("a"), ..usual.clone() },
        PollRequest { end_key: vec![0; 9000].into(), ..usual.clone() },
        PollRequest { after_ts: MAX, ..usual.clone() },
        PollRequest { pushed: vec![Pushed::default(); 5000], ..usual },
    ] {
        assert!(matches!(Poll::new(request, Box::new(|_| Ok(())), VISIT), Err(RequestError::Invalid { .. })));
    }
}

#[test]
fn the_refusal_of_an_older_store_is_recognised() {
    let released = "the layer cannot decode the message: the kind Some(22) is unknown to this build";
    assert!(WireError::is_unknown_request(&RequestError::Invalid { reason: released.to_owned() }));
    let is_unknown =
        |bytes: &'static [u8]| WireError::is_unknown_request(&Request::decode(bytes.into()).unwrap_err().into());
    assert_eq!([is_unknown(&[250]), is_unknown(&[0xFF, 22])], [true, false]);
}

/// Prewrites, commits, the tap, the workers, the journal's background task and polls take turns at random, in a journal
/// with little memory.
#[test]
fn an_answer_has_exactly_the_versions_of_its_keys() {
    let mut answered = 0;
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let size = 300 << (seed % 4);
        let mut watched =
            Watched::with_bounds(JournalBounds { queue_bytes: 2 * size, journal_bytes: size, lock_bytes: size });
        let mut history = BTreeSet::new();
        let mut open = BTreeMap::new();
        let mut answers = Vec::new();
        for now in 11..200 {
            let key = ["a", "b", "c", "x", "y", "z"][rng.below(6) as usize];
            match (rng.below(8), open.get(key).copied()) {
                (0..4, None) => {
                    watched.lock(key, now, rng.below(2) * (now + 1));
                    open.insert(key, (now, None));
                }
                (0..4, Some((start_ts, None))) => drop(open.insert(key, (start_ts, Some(now)))),
                (0..4, Some((start_ts, Some(commit_ts)))) => {
                    // The commit reaches the tap later.
                    assert_eq!(watched.region.commit(&[key], start_ts, commit_ts), None);
                    history.insert((commit_ts, key));
                    open.remove(key);
                }
                (4, _) => watched.store.work(),
                (5, _) => {
                    watched.expire(1);
                    watched.begin(now);
                }
                _ => {
                    let after = now - rng.below(now - 10);
                    answers.push((after, watched.poll(after, now)));
                }
            }
        }
        history.extend(open.iter().filter_map(|(key, (_, commit_ts))| Some(((*commit_ts)?, *key))));
        for (after, response) in answers {
            let is_behind = |key: &str| {
                response
                    .behind
                    .iter()
                    .any(|range| KeyRange::new(range.start_key.clone(), range.end_key.clone()).contains(key.as_bytes()))
            };
            let wanted = history
                .iter()
                .filter(|(commit_ts, key)| (after + 1..=response.resolved_ts).contains(commit_ts) && !is_behind(key));
            let expected: Vec<_> = wanted.map(|(commit_ts, key)| format!("{key}{commit_ts}")).collect();
            assert_eq!(
                (shown(&response.changes), &response.late),
                (expected.join(" "), &None),
                "seed {seed}, after {after}"
            );
            answered += expected.len();
        }
    }
    assert!(answered > 20, "{answered}");
}

#[test]
fn a_range_begins_above_the_versions_that_were_dropped_during_its_question() {
    let mut watched = Watched::idle(JournalBounds { journal_bytes: 500, ..JournalBounds::default() });
    watched.subscribe(all_rows());
    assert!(matches!(watched.store.first(watched.mvcc.scan_journal()), Upkeep::Begin));
    (1..=9).for_each(|number| watched.write("x", 10 * number + 1, 10 * number + 2));
    watched.store.work();
    watched.store.first(watched.mvcc.begin_journal(Timestamp(10)));
    assert_eq!(listed(&watched.poll(10, 100).behind), "-");
    assert_eq!(shown(&watched.poll(62, 100).changes), "x72 x82 x92");
}

#[test]
fn a_push_holds_only_for_the_locks_of_its_primary() {
    let mut watched = Watched::new();
    ["a", "b"].into_iter().for_each(|key| watched.lock(key, 30, 31));
    let mut resolved = |primaries: &[&str]| {
        let push = |primary: &&str| Pushed { start_ts: 30, min_commit_ts: 71, primary: Some(bytes(primary)) };
        watched
            .ask(PollRequest { after_ts: 10, pushed: primaries.iter().map(push).collect(), ..Default::default() }, 100)
            .resolved_ts
    };
    assert_eq!([resolved(&["a"]), resolved(&["b"]), resolved(&["b", "a"])], [30, 30, 70]);
}

/// A scan of the disk backfills the journal, so that other watches need not repeat the scan (W22).
#[test]
fn a_scan_fills_the_journal_for_its_whole_rows() {
    let mut watched = Watched::idle(JournalBounds::default());
    [("a", 12), ("b", 14), ("b", 16), ("c", 18)].into_iter().for_each(|(key, at)| watched.write(key, at - 1, at));
    watched.subscribe(all_rows());
    watched.begin(20);
    let mut behind_after = |start_key: &str, start_key_done_ts, at_ts, max_bytes| {
        watched.region.call(ChangesRequest {
            start_key: bytes(start_key),
            start_key_done_ts,
            after_ts: 10,
            at_ts,
            max_bytes,
            ..Default::default()
        });
        let answer = watched.poll(10, 30);
        (
            Vec::from_iter(answer.behind.into_iter().map(|range| [range.start_key, range.end_key])),
            shown(&answer.changes),
        )
    };
    let behind = |start, end, changes: &str| (vec![[bytes(start), bytes(end)]], changes.to_owned());
    assert_eq!(behind_after("", 0, 19, 1000), behind("", "", ""), "a gap would stay up to the journal's begin");
    assert_eq!(behind_after("", 0, 25, 1), behind("b", "", "a12"));
    assert_eq!(behind_after("b", 0, 25, 1), behind("b", "", "a12"), "the page ends inside the row");
    assert_eq!(behind_after("b", 14, 25, 1000), behind("b", "b\0", "a12 c18"));
    assert_eq!(behind_after("", 0, 25, 1000), (Vec::new(), "a12 b14 b16 c18".to_owned()));
}

/// The scan's first search of the journal visits too many entries, and is given up. The second search comes in the
/// middle of the scan (W22).
#[test]
fn a_sparse_scan_beside_a_long_journal_has_all_its_changes() {
    let mut watched = Watched::idle(JournalBounds::default());
    watched.write_many("b", 100..700, 1, 2);
    watched.subscribe(all_rows());
    watched.begin(10);
    watched.write_many("x", 0..1100, 11, 12);
    ["a", "b356", "b699"].into_iter().for_each(|key| watched.write(key, 13, 14));
    let request =
        ChangesRequest { end_key: bytes("c"), after_ts: 10, at_ts: 20, max_bytes: 1000, ..Default::default() };
    assert_eq!(shown(&watched.region.call(request).changes), "a14 b35614 b69914");
}
