//! Processes with an etcd front and its clients: writers, readers of pages, callers of etcd's mutex, candidates,
//! owners of leased keys, and a slow watcher. Callers give up at times.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd::{Config, Cursor, Error, Front, SpanBounds, WatchStream};
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::future::{join, join_all};
use futures::{FutureExt, StreamExt};
use layer::unless;
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    CampaignRequest, CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, ProclaimRequest, PutRequest, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, WatchResponse,
};
use types::{KeyRange, StoreId, level, successor};

use super::clients::TxnClients;
use super::user::User;
use crate::check::txn::TxnEvent;
use crate::fronts::{ANY_MEMORY, start_front};
use crate::node::txn::mix::Job;
use crate::observation::etcd::{EtcdEvent, VALUE_BYTES};
use crate::setup::shape::CLUSTER;

const WORKER: &str = "etcd client";
const PROCESSES: u64 = 3;
const KEYS: u64 = 6;
/// The names of the election, and of the lock of the service Lock.
const ELECTION: &str = "leader";
const MUTEX: &str = "mutex";
/// About the time of a transaction.
const MOMENT: Duration = Duration::from_millis(20);

pub(super) fn add_to(clients: &mut TxnClients) {
    for place in 1..=PROCESSES {
        clients.add_worker(WORKER, Arc::new(move |user| work(user, place).boxed()));
    }
}

/// Stops all fronts, and then does the work of `raftyard ctl etcd reset`.
pub(super) fn reset_port(clients: &mut TxnClients) {
    clients.stop(WORKER);
    clients.start_immune(|user| async move {
        let reset = || async {
            etcd::reset(&user.client, level::NEWEST).await?;
            etcd::delete_leased_keys(&user.client).await
        };
        while user.call("reset the etcd port", reset()).await.is_err() {
            user.rest(10 * MOMENT).await;
        }
    });
}

async fn work(user: Arc<User>, place: u64) {
    if !user.port.shared.state.lock().is_working {
        return;
    }
    let store = StoreId(place);
    // Such a front runs only transactions, beside the groups of the other fronts.
    user.port.health.lock().meets_old_stores = place == PROCESSES || user.one_in(4);
    let config = Config {
        cluster: CLUSTER,
        store,
        url: String::new(),
        max_request_bytes: 1 << 20,
        max_txn_operations: 8,
        max_watchers: 12,
        has_local_reads: false,
        checks_role: false,
        history_period: user.mix().gc.look_period(),
        // For a few events, for some dozen, or for all.
        ring_bytes: user.pick(&[1 << 10, 16 << 10, 1 << 20]),
        // Stores learn the level at different times.
        level: Arc::new(if user.one_in(6) { 0 } else { level::NEWEST }.into()),
        spans: SpanBounds { most: user.pick(&[1, 2, 4]), period: user.pick(&[5, 20, 500]) * MOMENT },
    };
    let front = start_front(&user.client, config);
    let client = &Client { user, front, place };
    // Errors are part of a disturbed run.
    let task = |kind: u64| async move {
        while client.is_working() {
            let (name, call) = match kind {
                0 if client.user.one_in(3) => ("campaign", client.campaign().boxed()),
                0 => ("lock", client.lock().boxed()),
                1 => ("list", client.list().boxed()),
                2 if client.user.one_in(2) => ("burst", client.burst().boxed()),
                4 => ("session", client.session().boxed()),
                _ => ("change", client.change().boxed()),
            };
            client.user.or_give_up(client.user.call(name, call).boxed()).await;
            client.user.rest(client.user.mix().rest.max(MOMENT)).await;
        }
    };
    let watcher = async {
        let mut starts = Vec::new();
        while client.is_working() {
            let _ = client.user.call("watch", client.watch(&mut starts)).await;
            client.user.rest(MOMENT).await;
        }
    };
    join(join_all((0..5).map(task)), watcher).await;
    // After the faults the mutex must serve, whatever its callers have dropped.
    while client.user.call("lock", client.lock()).await.is_err() {
        client.user.rest(10 * MOMENT).await;
    }
    // A long revoke ends its lease before it deletes the keys, so only a key that stays is a fault.
    while client.user.call("check the leased keys", client.check_leased_keys()).await.is_err() {
        client.user.rest(50 * MOMENT).await;
    }
}

struct Client {
    user: Arc<User>,
    front: Front,
    place: u64,
}

fn operations<const N: usize>(requests: [Request; N]) -> Vec<RequestOp> {
    requests.map(|request| RequestOp { request: Some(request) }).to_vec()
}

fn prefix(text: &str) -> RangeRequest {
    let KeyRange { start, end } = KeyRange::prefix(text);
    RangeRequest { key: start, range_end: end, ..Default::default() }
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}

impl Client {
    fn is_working(&self) -> bool {
        self.user.port.shared.state.lock().is_working
    }

    fn tell(&self, event: EtcdEvent) {
        self.user.port.observe(TxnEvent::Etcd(event));
    }

    fn number(&self) -> u64 {
        self.user.port.shared.recorder.number_request()
    }

    fn key(&self) -> Bytes {
        format!("key/{}", self.user.within(1, KEYS)).into()
    }

    fn value(&self) -> Bytes {
        format!("{:0VALUE_BYTES$}", self.user.number(Job::Blind)).into()
    }

    fn put(&self, key: Bytes, lease: i64) -> Request {
        Request::RequestPut(PutRequest { key, value: self.value(), lease, prev_kv: true, ..Default::default() })
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Error> {
        let call = self.number();
        self.tell(EtcdEvent::Calls(call));
        let response = self.front.txn(request.clone(), ANY_MEMORY).await?;
        self.tell(EtcdEvent::Answered(call, Arc::new((request, response.clone()))));
        Ok(response)
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        let call = self.number();
        self.tell(EtcdEvent::Calls(call));
        let is_streamed = request.sort_order() == SortOrder::None && call.is_multiple_of(2);
        let response = if is_streamed {
            self.stream(request.clone()).await?
        } else {
            self.front.range(request.clone(), ANY_MEMORY).await?
        };
        let asked = TxnRequest { success: operations([Request::RequestRange(request)]), ..Default::default() };
        let responses = vec![ResponseOp { response: Some(Response::ResponseRange(response.clone())) }];
        let told = TxnResponse { header: response.header, succeeded: true, responses };
        self.tell(EtcdEvent::Answered(call, Arc::new((asked, told))));
        Ok(response)
    }

    /// Reads a RangeStream to its end, and merges its pieces.
    async fn stream(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        let mut merged = RangeResponse::default();
        let mut next = Some(Cursor::new(request));
        while let Some(cursor) = next {
            let step = self.front.range_stream(cursor, ANY_MEMORY).await?;
            for piece in step.pieces.into_iter().filter_map(|piece| piece.range_response) {
                merged = RangeResponse { kvs: [merged.kvs, piece.kvs].concat(), ..piece };
            }
            next = step.next;
        }
        Ok(merged)
    }

    /// Reads a key. If it is unchanged, writes it or other keys.
    async fn change(&self) -> Result<(), Error> {
        let read = RangeRequest { key: self.key(), ..Default::default() };
        let found = self.range(read.clone()).await?.kvs.first().map_or(0, |pair| pair.mod_revision);
        let target_union = Some(TargetUnion::ModRevision(found));
        let unchanged =
            Compare { key: read.key.clone(), target: CompareTarget::Mod.into(), target_union, ..Default::default() };
        let delete = |key, range_end| Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: true });
        let success = match self.user.within(0, 7) {
            0 => operations([delete(self.key(), Bytes::new())]),
            1 => operations([delete(self.key(), self.key()), Request::RequestRange(prefix("key/"))]),
            2 => operations([self.put(self.key(), 0), self.put(self.key(), 0)]),
            3 | 4 => operations([self.put(self.key(), 0)]),
            _ => operations([self.put(read.key.clone(), 0)]),
        };
        let failure = operations([Request::RequestRange(read)]);
        self.txn(TxnRequest { compare: vec![unchanged], success, failure }).await.map(drop)
    }

    /// Puts some keys at once, while reads follow each other. A read that overtakes two commits would give both one
    /// timestamp (E1).
    async fn burst(&self) -> Result<(), Error> {
        let put = |number: u64| {
            let success = operations([self.put(format!("burst/{}/{number}", self.place).into(), 0)]);
            self.txn(TxnRequest { success, ..Default::default() })
        };
        let read = |_| async move {
            self.user.rest(MOMENT / 4).await;
            self.range(prefix("none")).await
        };
        let (puts, _) = join(join_all((0..4).map(put)), join_all((0..4u8).map(read))).await;
        puts.into_iter().try_for_each(|put| put.map(drop))
    }

    /// Lists all keys in pages, as kube-apiserver does.
    async fn list(&self) -> Result<(), Error> {
        let mut request = RangeRequest { limit: 2, ..prefix("key/") };
        loop {
            let page = self.range(request.clone()).await?;
            let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
            request.key = successor(&last.key);
            request.revision = if request.revision == 0 { revision(page.header) } else { request.revision };
        }
    }

    /// Fails if a key names a lease that does not exist. Such a key would stay for ever, and block its lock.
    async fn check_leased_keys(&self) -> Result<(), Error> {
        let all =
            RangeRequest { key: vec![0].into(), range_end: vec![0].into(), keys_only: true, ..Default::default() };
        let pairs = self.front.range(all, ANY_MEMORY).await?.kvs;
        for pair in pairs.iter().filter(|pair| pair.lease != 0) {
            let request = LeaseTimeToLiveRequest { id: pair.lease, keys: false };
            if self.front.time_to_live(request, ANY_MEMORY).await?.ttl < 0 {
                return Err(Error::Invalid(format!("{:?} has outlived its lease", pair.key)));
            }
        }
        Ok(())
    }

    /// Joins the queue of etcd's mutex, and asks for its owner in the same Txn. At times the lease is left to expire.
    async fn lock(&self) -> Result<(), Error> {
        let id = self.front.grant(LeaseGrantRequest { ttl: 2, id: 0 }, None).await?.id;
        let key = Bytes::from(format!("lock/{}", self.place));
        let is_new = Compare { key: key.clone(), target: CompareTarget::Create.into(), ..Default::default() };
        let (sort_order, sort_target) = (SortOrder::Ascend.into(), SortTarget::Create.into());
        let owner = Request::RequestRange(RangeRequest { limit: 1, sort_order, sort_target, ..prefix("lock/") });
        let success = operations([self.put(key, id), owner.clone()]);
        self.txn(TxnRequest { compare: vec![is_new], success, failure: operations([owner]) }).await?;
        self.user.rest(10 * MOMENT).await;
        if self.user.one_in(8) { Ok(()) } else { self.front.revoke(LeaseRevokeRequest { id }).await.map(drop) }
    }

    /// Campaigns, observes and renews while the lease is revoked. The key must lead at the revision of each answer.
    async fn campaign(&self) -> Result<(), Error> {
        let id = self.front.grant(LeaseGrantRequest { ttl: 2, id: 0 }, None).await?.id;
        let value = self.value();
        let leads = |key: Bytes, header| self.tell(EtcdEvent::Leads { key, revision: revision(header) });
        let lead = async {
            let candidate =
                self.front.enlist(CampaignRequest { name: ELECTION.into(), lease: id, value }, None).await?;
            self.user.rest(5 * MOMENT).await;
            let won = candidate.win().await?;
            let key = won.leader.unwrap_or_default().key;
            leads(key.clone(), won.header);
            loop {
                let renewed = self.front.keep_alive(LeaseKeepAliveRequest { id }).await?;
                if renewed.ttl == 0 {
                    return Ok::<(), Error>(());
                }
                leads(key.clone(), renewed.header);
                self.user.rest(MOMENT).await;
            }
        };
        let observe = async {
            let mut leaders = self.front.observe(ELECTION.as_bytes());
            while let Some(Ok(shown)) = leaders.next().await {
                leads(shown.kv.unwrap_or_default().key, shown.header);
            }
        };
        let revoke = async {
            self.user.rest(20 * MOMENT).await;
            let revoked = self.front.revoke(LeaseRevokeRequest { id }).await;
            self.user.rest(5 * MOMENT).await;
            revoked
        };
        let others = join(lead, observe).then(|_| std::future::pending::<()>());
        unless(others, revoke).await.transpose().map(drop)
    }

    /// Gives keys to a lease until it has ended. It is revoked meanwhile, or at times left to expire. The other clients
    /// write these keys too, and so leave stale entries.
    async fn session(&self) -> Result<(), Error> {
        let id = self.front.grant(LeaseGrantRequest { ttl: 2, id: 0 }, None).await?.id;
        let attach = async {
            while self.is_working() && self.attach(id).await.is_ok() {
                self.user.rest(self.user.pick(&[MOMENT, 20 * MOMENT])).await;
            }
        };
        let revoke = async {
            self.user.rest(50 * MOMENT).await;
            if self.user.one_in(4) { Ok(()) } else { self.front.revoke(LeaseRevokeRequest { id }).await.map(drop) }
        };
        let own = async { while self.is_working() && self.own(id).await.is_ok() && self.user.one_in(2) {} };
        join(revoke, join(attach, own)).await.0
    }

    async fn attach(&self, lease: i64) -> Result<(), Error> {
        let key = self.key();
        let is_new = Compare { key: key.clone(), target: CompareTarget::Create.into(), ..Default::default() };
        let (compare, success) = match self.user.within(0, 3) {
            0 => (vec![is_new], operations([self.put(key, lease)])),
            1 => (Vec::new(), operations([self.put(key, lease), self.put(format!("own/{lease}").into(), lease)])),
            _ => (Vec::new(), operations([self.put(key, lease)])),
        };
        self.txn(TxnRequest { compare, success, failure: Vec::new() }).await.map(drop)
    }

    /// Waits for the lock. Then unlocks it, or proclaims a value and resigns. The key must lead at each answer.
    async fn own(&self, lease: i64) -> Result<(), Error> {
        let request = CampaignRequest { name: MUTEX.into(), lease, value: self.value() };
        let won = self.user.call("win", self.front.enlist(request, None).await?.win()).await?;
        let key = won.leader.clone().unwrap_or_default().key;
        self.tell(EtcdEvent::Leads { key: key.clone(), revision: revision(won.header) });
        if self.user.one_in(2) {
            return self.front.unlock(key).await.map(drop);
        }
        let told = self.front.proclaim(ProclaimRequest { leader: won.leader.clone(), value: self.value() }).await?;
        self.tell(EtcdEvent::Leads { key, revision: revision(told.header) });
        self.front.resign(won.leader).await.map(drop)
    }

    /// One stream. It gets watches that begin now or a while ago, gives some up, asks for progress, and is read with
    /// pauses. So its span grows and shrinks.
    async fn watch(&self, starts: &mut Vec<i64>) -> Result<(), Error> {
        starts.push(revision(self.range(prefix("none")).await?.header));
        let (sender, requests) = unbounded();
        let answers = self.front.watch(requests.boxed(), self.user.one_in(2));
        let (unread, asked, live) = Default::default();
        let mut stream = Stream { number: self.number(), sender, answers, unread, asked, live, progress: 0 };
        while self.is_working() && !self.user.one_in(100) {
            match self.user.within(0, 9) {
                0 | 1 if stream.live.len() < 6 => {
                    let keys = if self.user.one_in(3) {
                        RangeRequest { key: self.key(), ..Default::default() }
                    } else {
                        prefix(self.user.pick(&["key/", "lock/"]))
                    };
                    let start_revision = match self.user.within(0, 2) {
                        0 => 0,
                        1 => self.user.pick(starts) + 1,
                        _ => self.user.pick(&starts[starts.len().saturating_sub(2)..]) + 1,
                    };
                    let (key, range_end) = (keys.key, keys.range_end);
                    let watch_id = stream.asked.len() as i64 + 1;
                    let request = WatchCreateRequest {
                        key,
                        range_end,
                        start_revision,
                        watch_id,
                        prev_kv: true,
                        progress_notify: true,
                        ..Default::default()
                    };
                    stream.asked.push(request.clone());
                    stream.live.push(watch_id);
                    self.tell(EtcdEvent::Asks { stream: stream.number, id: watch_id, start: start_revision });
                    stream.send(RequestUnion::CreateRequest(request));
                    stream.ask_progress();
                }
                2 | 3 => stream.ask_progress(),
                4 => self.user.rest(30 * MOMENT).await,
                5 => starts.push(revision(self.range(prefix("none")).await?.header)),
                6 if self.user.one_in(20) => {
                    let revision = self.user.pick(starts);
                    if self.front.compact(CompactionRequest { revision, ..Default::default() }).await.is_ok() {
                        self.tell(EtcdEvent::Compacted(revision));
                    }
                }
                // The first watch stays.
                7 if stream.live.len() > 1 && self.user.one_in(2) => {
                    for watch_id in stream.live.split_off(self.user.pick(&[1, stream.live.len() - 1])) {
                        self.tell(EtcdEvent::Cancels { stream: stream.number, id: watch_id });
                        stream.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
                    }
                }
                _ => {}
            }
            let host = self.user.client.host();
            let until = host.now() + 5 * MOMENT;
            while let Some(read) = host.before(until, self.read(&mut stream)).await {
                read?;
            }
        }
        // After the faults each watch reaches the present.
        if !self.is_working() {
            stream.progress = 0;
            stream.ask_progress();
            while stream.progress > 0 {
                self.read(&mut stream).await?;
            }
        }
        Ok(())
    }

    async fn read(&self, stream: &mut Stream) -> Result<(), Error> {
        if stream.unread.is_empty() {
            stream.unread = stream.answers.next(&mut |_| true).await?;
        }
        let response = stream.unread.pop_front().expect("a stream with memory gives an answer");
        stream.progress = stream.progress.saturating_sub(u64::from(response.watch_id < 0 && !response.created));
        EtcdEvent::of_answer(stream.number, &stream.asked, response).into_iter().for_each(|event| self.tell(event));
        Ok(())
    }
}

struct Stream {
    number: u64,
    sender: UnboundedSender<WatchRequest>,
    answers: WatchStream,
    unread: VecDeque<WatchResponse>,
    /// The watch with the id 1 comes first.
    asked: Vec<WatchCreateRequest>,
    /// The ids of the watches that the client has not given up.
    live: Vec<i64>,
    /// The progress requests without an answer.
    progress: u64,
}

impl Stream {
    fn send(&self, request: RequestUnion) {
        self.sender
            .unbounded_send(WatchRequest { request_union: Some(request) })
            .expect("the answers hold the receiver");
    }

    fn ask_progress(&mut self) {
        self.progress += 1;
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
    }
}
