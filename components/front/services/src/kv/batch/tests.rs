//! Tests of the `BatchCommands` stream, over a store that the test steps.

#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Wake, Waker};

use bytes::Bytes;
use engine::StoreIdent;
use engine::memory::MemDisk;
use futures::stream;
use observe::{Registry, ServerMetrics, StoreMetrics};
use proto::kvrpcpb::{Context as RegionContext, RawGetRequest, RawPutRequest};
use region::{RegionMessage, Role};
use runtime::clock::ManualClock;
use store::layout::static_regions;
use store::{Engines, Outbox, RegionView, Stepper, Store, StoreConfig, StoreEnv, StoreError, StoreObserver};
use types::{ClusterId, ClusterKind, InstanceId, StoreId};

use super::*;
use crate::activity::Activity;
use crate::config::KvConfig;
use crate::kv::TikvService;
use crate::kv::moves::{SplitRequests, Splits};

struct Discard;

impl Outbox for Discard {
    fn send(&self, _: RegionMessage) -> bool {
        false
    }

    fn flush(&self) {}
}

impl StoreObserver for Discard {
    fn region_changed(&self, _: &RegionView) {}

    fn store_failed(&self, error: &StoreError) {
        panic!("{error}");
    }
}

/// Returns a store with one region, which works only when the test steps it. So the test sees which requests are in
/// progress.
fn store() -> (Stepper, RegionContext) {
    store_with(StoreConfig::default())
}

fn store_with(config: StoreConfig) -> (Stepper, RegionContext) {
    let disk = MemDisk::default();
    let engines = Engines::in_memory(&disk).unwrap();
    let regions = static_regions(&[StoreId(1)], &[]).unwrap();
    let ident =
        StoreIdent { cluster: ClusterId(7), store: StoreId(1), instance: InstanceId(1), kind: ClusterKind::Raw };
    store::bootstrap(&engines, ident, &regions).unwrap();
    let env = StoreEnv {
        outbox: Arc::new(Discard),
        carrier: Arc::new(store::NoCarrier),
        observer: Arc::new(Discard),
        clock: Arc::new(ManualClock::new()),
        metrics: Arc::new(StoreMetrics::new(&Registry::new(), StoreId(1))),
        logger: observe::discard_logger(),
    };
    let mut stepper = Store::open(config, engines, env).unwrap().into_stepper().unwrap();
    while stepper.handle().regions()[0].role != Role::Leader {
        stepper.tick();
        stepper.run_until_idle();
    }
    let region_epoch = Some(regions[0].epoch.into());
    (stepper, RegionContext { region_id: regions[0].id.0, region_epoch, ..Default::default() })
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

type Messages = stream::BoxStream<'static, Result<BatchCommandsRequest, Status>>;

struct Test {
    stepper: Stepper,
    metrics: Arc<ServerMetrics>,
    wakes: Arc<Wakes>,
    stream: Option<BatchStream<Messages>>,
}

impl Test {
    /// Creates a stream with `bound` as its limit of unsent answers. Each number in `messages` is a message with that
    /// many puts. All arrive at once, and the stream then stays open.
    fn new(bound: usize, messages: &[u64]) -> Self {
        let (stepper, context) = store();
        let mut next_id = 0;
        let messages: Vec<_> = messages
            .iter()
            .map(|puts| {
                let ids = next_id..next_id + puts;
                next_id += puts;
                Ok(message(ids, |id| put(&context, id)))
            })
            .collect();
        let messages = stream::iter(messages).chain(stream::pending()).boxed();
        Self::of(stepper, bound, messages)
    }

    fn of(stepper: Stepper, bound: usize, messages: Messages) -> Self {
        let metrics = Arc::new(ServerMetrics::new(&Registry::new(), StoreId(1)));
        let config = KvConfig { max_unsent_answers: bound, ..KvConfig::default() };
        let store = stepper.handle();
        let splits = Splits::new(store.clone(), SplitRequests::default(), None, observe::discard_logger());
        let activity = Activity::new(0, Arc::new(ManualClock::new()), observe::discard_logger());
        let authorizer = crate::access::Authorizer::new(net::Security::default(), observe::discard_logger());
        let service = TikvService::new(store, splits, None, config, Arc::clone(&metrics), activity, authorizer);
        let stream = Some(service.open_stream(messages, Access::STORE));
        Self { stepper, metrics, wakes: Arc::default(), stream }
    }

    /// Returns the request ids of the next message of answers, or `None` while there is none.
    fn poll(&mut self) -> Option<Vec<u64>> {
        let waker = Waker::from(Arc::clone(&self.wakes));
        match self.stream.as_mut().unwrap().poll_next_unpin(&mut Context::from_waker(&waker)) {
            Poll::Ready(message) => Some(message.unwrap().unwrap().request_ids),
            Poll::Pending => None,
        }
    }

    fn under_way(&self) -> i64 {
        self.metrics.in_flight[RequestType::RawPut].get()
    }

    fn wakes(&self) -> usize {
        self.wakes.0.swap(0, Ordering::SeqCst)
    }
}

fn message(ids: std::ops::Range<u64>, command: impl Fn(u64) -> Command) -> BatchCommandsRequest {
    let requests = ids.clone().map(|id| Request { cmd: Some(command(id)) }).collect();
    BatchCommandsRequest { requests, request_ids: ids.collect(), client_send_time_ns: 0 }
}

fn put(context: &RegionContext, id: u64) -> Command {
    let key = Bytes::from(id.to_string());
    Command::RawPut(RawPutRequest { context: Some(context.clone()), key, ..Default::default() })
}

#[test]
fn requests_that_hang_keep_no_other_from_being_begun() {
    let mut test = Test::new(3, &[5000, 2]);
    while test.under_way() < 5002 {
        let before = test.under_way();
        assert_eq!(test.poll(), None);
        assert!(test.under_way() > before);
        assert_eq!(test.wakes(), usize::from(test.under_way() < 5002), "the stream comes back for what it left");
    }
}

#[test]
fn a_client_that_does_not_read_its_answers_is_not_read() {
    let mut test = Test::new(3, &[2, 2, 2]);
    assert_eq!(test.poll(), None);
    assert_eq!(test.under_way(), 6);
    let inbound = stream::iter([Ok(message(6..8, |_| Command::Empty(Default::default())))]);
    test.stepper.run_until_idle();
    test.stream.as_mut().unwrap().inbound = inbound.chain(stream::pending()).boxed();
    assert_eq!(test.poll(), Some(vec![0, 1, 2, 3, 4, 5]), "nothing was read as long as these were there");
    assert_eq!(test.poll(), Some(vec![6, 7]));
}

#[test]
fn a_stream_reads_on_after_many_requests_without_an_answer() {
    let mut test = Test::new(2, &[1]);
    let stream = test.stream.as_mut().unwrap();
    stream.in_flight = 2;
    (0..2).for_each(|_| stream.inbox.put(None));
    test.poll();
    assert_eq!((test.under_way(), test.wakes()), (0, 1));
    test.poll();
    assert_eq!(test.under_way(), 1);
}

#[test]
fn what_one_round_answers_wakes_the_stream_once_and_leaves_in_one_message() {
    let mut test = Test::new(1000, &[100]);
    assert_eq!(test.poll(), None);
    assert_eq!(test.wakes(), 0);
    test.stepper.run_until_idle();
    assert_eq!(test.wakes(), 1);
    assert_eq!(test.poll().unwrap().len(), 100);
    assert_eq!(test.poll(), None);
    assert_eq!(test.wakes(), 0);
}

#[test]
fn a_broken_stream_lets_its_requests_go() {
    let mut test = Test::new(1000, &[10]);
    assert_eq!(test.poll(), None);
    assert_eq!((test.under_way(), test.metrics.batch_streams.get()), (10, 1));
    test.stream = None;
    test.stepper.run_until_idle();
    assert_eq!((test.under_way(), test.metrics.batch_streams.get()), (0, 0));
}

fn ten_gets(lease_reads: bool) -> Test {
    let mut config = StoreConfig::default();
    config.region.lease_reads = lease_reads;
    let (stepper, context) = store_with(config);
    let get = |id: u64| {
        let key = Bytes::from(id.to_string());
        Command::RawGet(RawGetRequest { context: Some(context.clone()), key, ..Default::default() })
    };
    let messages = stream::iter([Ok(message(0..10, get))]).chain(stream::pending()).boxed();
    Test::of(stepper, 1000, messages)
}

#[test]
fn reads_under_a_lease_need_no_step_of_the_store() {
    assert_eq!(ten_gets(true).poll().unwrap().len(), 10);
}

#[test]
fn reads_without_a_lease_leave_the_stream_to_others() {
    let mut test = ten_gets(false);
    assert_eq!(test.poll(), None);
    while test.stepper.waiting_reads() == 0 {
        assert!(test.stepper.step_raft(0, |_| Some(0)));
    }
    assert_eq!(test.metrics.in_flight[RequestType::RawGet].get(), 10, "the region has confirmed them");
    test.stepper.run_until_idle();
    assert_eq!((test.metrics.in_flight[RequestType::RawGet].get(), test.wakes()), (0, 1));
    assert_eq!(test.poll().unwrap().len(), 10);
}
