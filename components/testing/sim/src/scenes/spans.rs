//! Scenes of etcd's watches: spans that grow, shrink and wait (E6, E18), and watches that open at once (E19).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use etcd::{Config, Error, Front, SpanBounds};
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use mvcc::Request;
use parking_lot::Mutex;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    CampaignRequest, CompactionRequest, LeaseGrantRequest, PutRequest, WatchCancelRequest, WatchCreateRequest,
    WatchProgressRequest, WatchRequest, WatchResponse,
};
use proto::kvrpcpb::{BatchRollbackRequest, PrewriteRequest};
use types::{KeyRange, StoreId};

use super::actors::{Mishap, Tap};
use super::feeds::lasting;
use super::requests::prewrite;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::check::txn::TxnEvent;
use crate::fronts;
use crate::observation::Event;
use crate::observation::etcd::{EtcdEvent, VALUE_BYTES};
use crate::setup::shape::CLUSTER;

const SECOND: Duration = Duration::from_secs(1);

/// Gives the clients' keys that begin with `a`, `b` and `c` a region each, and starts a front.
fn open(stage: &mut StagedCluster<'_>, spans: SpanBounds) -> Played<(Front, Tap)> {
    stage.open()?;
    ["etcd/k/b", "etcd/k/c", "etcd/k/d"].into_iter().try_for_each(|border| stage.split(border))?;
    let (front, tap) = start_front(stage, 1, spans);
    ["a", "b", "c"].into_iter().try_for_each(|key| put(stage, &front, key).map(drop))?;
    Ok((front, tap))
}

fn start_front(stage: &StagedCluster<'_>, store: u64, spans: SpanBounds) -> (Front, Tap) {
    let (client, tap) = stage.tapped_client();
    let store = StoreId(store);
    let config = Config {
        cluster: CLUSTER,
        store,
        max_request_bytes: 1 << 20,
        max_txn_operations: 8,
        max_watchers: 200,
        ring_bytes: 1 << 20,
        history_period: 60 * SECOND,
        spans,
        ..Config::default()
    };
    (fronts::start_front(&client, config), tap)
}

fn value(number: u64) -> Bytes {
    format!("{number:0VALUE_BYTES$}").into()
}

/// Gives the revision.
async fn write(front: Front, key: &'static str, number: u64) -> Result<i64, Error> {
    let request = PutRequest { key: key.into(), value: value(number), ..Default::default() };
    Ok(front.put(request, &|_| Ok(())).await?.header.unwrap_or_default().revision)
}

fn put(stage: &mut StagedCluster<'_>, front: &Front, key: &'static str) -> Played<i64> {
    let number = stage.simulation.world.recorder.number_request();
    stage.run("a put", Box::pin(write(front.clone(), key, number)))
}

/// The ranges of clients' keys that the front has polled since the last call, and how often it has scanned such keys.
fn reads(tap: &Tap) -> (Vec<KeyRange>, usize) {
    let (mut polled, mut scans) = (Vec::new(), 0);
    for request in tap.take_sent() {
        match request {
            Request::Poll(poll) => polled.push(KeyRange::new(poll.start_key, poll.end_key)),
            Request::Changes(changes) => scans += usize::from(changes.start_key.starts_with(b"etcd/k/")),
            _ => {}
        }
    }
    polled.retain(|range| range.start.starts_with(b"etcd/k/"));
    polled.sort_by_key(|range| (range.start.clone(), range.end.clone()));
    polled.dedup();
    (polled, scans)
}

/// A stream that requires a leader. A task reads it, and the checker `etcd` sees its answers.
struct Stream {
    number: u64,
    requests: UnboundedSender<WatchRequest>,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    /// The watch with the id 1 comes first.
    asked: Vec<WatchCreateRequest>,
    answers: Vec<WatchResponse>,
    error: Option<Error>,
}

impl Stream {
    fn new(stage: &mut StagedCluster<'_>, front: &Front) -> Played<Self> {
        let recorder = stage.simulation.world.recorder.clone();
        let number = recorder.number_request();
        let (requests, received) = unbounded();
        let mut stream = front.watch(received.boxed(), true);
        let seen = Arc::<Mutex<Seen>>::default();
        let shared = Arc::clone(&seen);
        stage.spawn(Box::pin(async move {
            let error = loop {
                let answers = match stream.next(&mut |_| true).await {
                    Ok(answers) => answers,
                    Err(error) => break error,
                };
                let mut seen = shared.lock();
                for answer in answers {
                    let event = EtcdEvent::of_answer(number, &seen.asked, answer.clone());
                    event.into_iter().for_each(|event| recorder.observe(StoreId(0), Event::Txn(TxnEvent::Etcd(event))));
                    seen.answers.push(answer);
                }
            };
            shared.lock().error = Some(error);
        }))?;
        Ok(Self { number, requests, seen })
    }

    /// Sends a request, and waits for an answer of its kind.
    fn ask(&self, stage: &mut StagedCluster<'_>, request: RequestUnion, fits: fn(&WatchResponse) -> bool) -> Played {
        let before = self.seen.lock().answers.len();
        drop(self.requests.unbounded_send(WatchRequest { request_union: Some(request) }));
        stage.simulation.clients.run_transactions(&mut stage.simulation.world)?;
        stage.until("a stream answers", |_| self.seen.lock().answers[before..].iter().any(fits))
    }

    /// Gives the id of the new watch.
    fn watch(&self, stage: &mut StagedCluster<'_>, keys: KeyRange, start_revision: i64) -> Played<i64> {
        let watch_id = self.seen.lock().asked.len() as i64 + 1;
        let KeyRange { start: key, end: range_end } = keys;
        let request =
            WatchCreateRequest { key, range_end, start_revision, watch_id, prev_kv: true, ..Default::default() };
        self.seen.lock().asked.push(request.clone());
        stage.tell(TxnEvent::Etcd(EtcdEvent::Asks { stream: self.number, id: watch_id, start: start_revision }));
        self.ask(stage, RequestUnion::CreateRequest(request), |answer| answer.created).map(|()| watch_id)
    }

    fn cancel(&self, stage: &mut StagedCluster<'_>, watch_id: i64) -> Played {
        stage.tell(TxnEvent::Etcd(EtcdEvent::Cancels { stream: self.number, id: watch_id }));
        self.ask(stage, RequestUnion::CancelRequest(WatchCancelRequest { watch_id }), |answer| answer.canceled)
    }

    /// The checker then demands all events up to the present.
    fn reach(&self, stage: &mut StagedCluster<'_>) -> Played {
        self.ask(stage, RequestUnion::ProgressRequest(WatchProgressRequest {}), |answer| answer.watch_id < 0)
    }

    fn events(&self) -> usize {
        self.seen.lock().answers.iter().map(|answer| answer.events.len()).sum()
    }
}

/// One watch stays while a wider one comes and goes, under puts without a pause.
pub(super) fn a_span_grows_and_shrinks_under_writes(stage: &mut StagedCluster<'_>) -> Played {
    let (front, tap) = open(stage, SpanBounds { period: SECOND / 5, ..SpanBounds::default() })?;
    let stream = Stream::new(stage, &front)?;
    stream.watch(stage, KeyRange::prefix("a"), 0)?;
    for _ in 0..3 {
        let is_writing = Arc::new(AtomicBool::new(true));
        let old = put(stage, &front, "c")?;
        let writers = ["a/1", "a/2", "a/3", "c"].map(|key| {
            let (front, is_writing) = (front.clone(), Arc::clone(&is_writing));
            let recorder = stage.simulation.world.recorder.clone();
            stage.spawn(Box::pin(async move {
                while is_writing.load(Ordering::Relaxed) {
                    drop(write(front.clone(), key, recorder.number_request()).await);
                }
            }))
        });
        stage.pass(MOMENT)?;
        let wide = stream.watch(stage, KeyRange::new("a", "d"), old)?;
        stream.reach(stage)?;
        is_writing.store(false, Ordering::Relaxed);
        writers.into_iter().try_for_each(|writer| stage.wait(writer?))?;
        stream.cancel(stage, wide)?;
        stage.pass(2 * SECOND)?;
        tap.take_sent();
        put(stage, &front, "a")?;
        stream.reach(stage)?;
        let read = reads(&tap);
        require(read == (vec![KeyRange::new("etcd/k/", "etcd/k/b")], 0), "a span must shrink to its region", read)?;
    }
    Ok(())
}

/// Two applications watch their own regions at one front. A transaction in one of them takes longer than a stream
/// waits for a leader. At last the front is cut off.
pub(super) fn a_long_lock_holds_one_span(stage: &mut StagedCluster<'_>) -> Played {
    const LOCKED: &str = "etcd/k/a/locked";
    let (front, tap) = open(stage, SpanBounds::default())?;
    let [held, free] = [Stream::new(stage, &front)?, Stream::new(stage, &front)?];
    held.watch(stage, KeyRange::prefix("a"), 0)?;
    free.watch(stage, KeyRange::prefix("b"), 0)?;
    let start_version = stage.timestamp()?;
    let lock = lasting(prewrite(LOCKED, start_version));
    stage.send(PrewriteRequest { min_commit_ts: 0, primary_lock: LOCKED.into(), ..lock })?;
    put(stage, &front, "a")?;
    for count in 1..=8 {
        stage.pass(SECOND)?;
        put(stage, &front, "b")?;
        stage.pass(MOMENT)?;
        let events = [held.events(), free.events()];
        require(events == [0, count], "a lock must hold back the events of its own span, and no others", events)?;
    }
    let error = held.seen.lock().error.clone();
    require(error.is_none(), "a lock must end no stream", error)?;
    stage.send(BatchRollbackRequest { start_version, keys: vec![LOCKED.into()], ..Default::default() })?;
    held.reach(stage)?;

    tap.set(Mishap::HoldsRequests);
    stage.pass(8 * SECOND)?;
    let errors = [held, free].map(|stream| stream.seen.lock().error.clone());
    require(errors.iter().all(|error| *error == Some(Error::NoLeader)), "a cut must end the streams", errors)
}

/// Watches resume while no answer reaches their front. Then another front writes and compacts, and the ring of the
/// first one still has the old events.
pub(super) fn watches_open_at_once(stage: &mut StagedCluster<'_>) -> Played {
    let (front, tap) = open(stage, SpanBounds::default())?;
    let (other, _) = start_front(stage, 2, SpanBounds::default());
    let stream = Stream::new(stage, &front)?;
    stream.watch(stage, KeyRange::prefix("a"), 0)?;
    let old = put(stage, &front, "a")?;
    tap.take_sent();
    for mishap in [Mishap::HoldsRequests, Mishap::HoldsTimestamps] {
        tap.set(mishap);
        (0..50).try_for_each(|number| stream.watch(stage, KeyRange::prefix("a"), old + number % 2).map(drop))?;
    }
    tap.set(Mishap::None);
    stream.reach(stage)?;
    let is_check = |request: &Request| matches!(request, Request::Get(get) if get.key == "etcd/compacted");
    let checks = tap.take_sent().into_iter().filter(is_check).count();
    require(checks < 10, "new watches must share their reads", checks)?;

    let revision = put(stage, &other, "a")?;
    let compacting = other.clone();
    let request = CompactionRequest { revision, ..Default::default() };
    stage.run("a Compact", Box::pin(async move { compacting.compact(request).await }))?;
    stage.tell(TxnEvent::Etcd(EtcdEvent::Compacted(revision)));
    stream.watch(stage, KeyRange::prefix("a"), old)?;
    stream.reach(stage)?;

    let last = put(stage, &other, "a")?;
    stream.watch(stage, KeyRange::prefix("a"), 0)?;
    let created = stream.seen.lock().answers.iter().rfind(|answer| answer.created).and_then(|answer| answer.header);
    require(created.is_some_and(|header| header.revision >= last), "a watch must begin after its call", created)?;
    stream.reach(stage)
}

/// Each caller waits for the one before it, with a stream of its own and for other keys.
pub(super) fn the_waiters_of_a_lock_share_a_span(stage: &mut StagedCluster<'_>) -> Played {
    let (front, tap) = open(stage, SpanBounds::default())?;
    let mut owner = None;
    for turn in 0..6 {
        let value = value(stage.simulation.world.recorder.number_request());
        let caller = front.clone();
        let call = stage.spawn(Box::pin(async move {
            let lease = caller.grant(LeaseGrantRequest { ttl: 600, id: 0 }, None).await?.id;
            caller.enlist(CampaignRequest { name: "b".into(), lease, value }, None).await?.win().await
        }))?;
        stage.pass(2 * SECOND)?;
        if let Some(key) = owner.take() {
            let front = front.clone();
            stage.run("an unlock", Box::pin(async move { front.unlock(key).await }))?;
        }
        let won = stage.wait(call)?.map_err(|error| format!("scene: a lock fails: {error}"))?;
        owner = won.leader.map(|leader| leader.key);
        stage.pass(2 * SECOND)?;
        // The first caller does not wait, and the second one opens the span.
        let read = reads(&tap);
        let is_shared = turn < 2 || read == (vec![KeyRange::new("etcd/k/b", "etcd/k/c")], 0);
        require(is_shared, "a waiter must find the span of its region, and scan nothing", read)?;
    }
    Ok(())
}
