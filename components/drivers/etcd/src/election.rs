//! etcd's services Lock and Election (E12).
//!
//! Each caller puts the key `name/lease`. These keys form a queue, and the key with the oldest create revision wins.
//! The recipes in etcd's client libraries use the same keys, so their callers and the callers of these services exclude
//! each other.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::stream::{self, BoxStream, StreamExt};
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::event::EventType;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    CampaignRequest, CampaignResponse, Compare, DeleteRangeRequest, Event, HeaderResponse, KeyValue, LeaderKey,
    LeaderResponse, LeaseGrantRequest, ProclaimRequest, PutRequest, RangeRequest, ResponseHeader, TxnResponse,
    WatchCreateRequest, WatchRequest,
};
use types::planted;
use types::range::copied;

use crate::error::Error;
use crate::front::Front;
use crate::view::Budget;
use crate::watch::WatchStream;
use crate::write;

/// The TTL in seconds of the lease that is granted to a caller who has none.
const DEFAULT_TTL_S: i64 = 60;
/// The pause after the cluster has not answered.
const PAUSE: Duration = Duration::from_millis(250);
/// The requests of this file need no memory budget, because each response has at most two pairs.
const NO_BUDGET: Budget<'static> = &|_| Ok(());

/// A caller of Lock or Campaign whose key is in the queue. Dropping the candidate before it has won deletes the key.
pub struct Candidate {
    front: Front,
    own: LeaderKey,
    /// The revision of this call's put. If the client repeats the call, the new call puts the key again. The key's mod
    /// revision then differs, and this call no longer deletes it.
    put_at: i64,
    /// The header of the Txn in which the key was the oldest one. Programs take its revision as a fencing token.
    won: Option<ResponseHeader>,
    /// Whether the key stays when the candidate is dropped.
    keeps_key: bool,
    counted: Arc<()>,
}

impl Front {
    /// Puts the caller's key into the queue, which is the first step of `Lock.Lock` and `Election.Campaign`. If the
    /// request has no lease, one is granted to the user `owner`.
    pub async fn enlist(&self, request: CampaignRequest, owner: Option<String>) -> Result<Candidate, Error> {
        let (sender, enlisted) = oneshot::channel();
        let front = self.clone();
        // The put runs in its own task, so that the key is deleted even if the caller leaves during the put.
        self.context.host().spawn(async move { drop(sender.send(Candidate::new(front, request, owner).await)) });
        enlisted.await.unwrap_or(Err(Error::Timeout))
    }

    /// Waits until each candidate has won, or its key is deleted. A server calls this before it stops, because an
    /// abandoned key would block the lock.
    pub async fn settle(&self) {
        while Arc::strong_count(&self.context.candidates) > 1 {
            self.context.host().sleep(PAUSE).await;
        }
    }

    /// `Lock.Unlock`.
    pub async fn unlock(&self, key: Bytes) -> Result<HeaderResponse, Error> {
        Ok(HeaderResponse { header: self.run(None, [delete(&key)]).await?.header })
    }

    /// `Election.Proclaim`.
    pub async fn proclaim(&self, ProclaimRequest { leader, value }: ProclaimRequest) -> Result<HeaderResponse, Error> {
        let leader = leader.ok_or(Error::LeaderMissing)?;
        let put = PutRequest { value, ..put(&leader) };
        let TxnResponse { header, succeeded, .. } = self.run(Some(exists(&leader)), [Request::RequestPut(put)]).await?;
        if succeeded { Ok(HeaderResponse { header }) } else { Err(Error::NotElected) }
    }

    /// `Election.Resign`.
    pub async fn resign(&self, leader: Option<LeaderKey>) -> Result<HeaderResponse, Error> {
        let leader = leader.ok_or(Error::LeaderMissing)?;
        Ok(HeaderResponse { header: self.run(Some(exists(&leader)), [delete(&leader.key)]).await?.header })
    }

    /// `Election.Leader`.
    pub async fn leader(&self, name: Bytes, budget: Budget<'_>) -> Result<LeaderResponse, Error> {
        let mut oldest = self.range(queue(&name, SortOrder::Ascend), budget).await?;
        Ok(LeaderResponse { header: oldest.header, kv: Some(oldest.kvs.pop().ok_or(Error::NoneElected)?) })
    }

    /// `Election.Observe`. Yields the present leader, and then each new leader or value.
    pub fn observe(&self, name: &[u8]) -> BoxStream<'static, Result<LeaderResponse, Error>> {
        let observer = Observer { front: self.clone(), name: copied(name), events: None, shown: KeyValue::default() };
        stream::try_unfold(observer, async |mut observer| {
            loop {
                match observer.step().await {
                    Ok(Some(response)) => return Ok(Some((response, observer))),
                    Ok(None) => {}
                    Err(error) => observer.front.outlast(error).await?,
                }
            }
        })
        .boxed()
    }

    async fn run<const N: usize>(&self, compare: Option<Compare>, success: [Request; N]) -> Result<TxnResponse, Error> {
        self.txn(write::request(compare, success), NO_BUDGET).await
    }

    /// Pauses after a timeout, so that the caller can try again and outlast an outage. Returns any other error.
    async fn outlast(&self, error: Error) -> Result<(), Error> {
        if error != Error::Timeout {
            return Err(error);
        }
        self.context.host().sleep(PAUSE).await;
        Ok(())
    }
}

impl Candidate {
    async fn new(
        front: Front,
        CampaignRequest { name, mut lease, value }: CampaignRequest,
        owner: Option<String>,
    ) -> Result<Self, Error> {
        let counted = Arc::clone(&front.context.candidates);
        if lease == 0 {
            lease = front.grant(LeaseGrantRequest { ttl: DEFAULT_TTL_S, id: 0 }, owner.as_deref()).await?.id;
        }
        let suffix = format!("/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let key = [&name, suffix.as_bytes()].concat().into();
        let mut own = LeaderKey { name: copied(name), key, rev: 0, lease };
        let put = Request::RequestPut(PutRequest { value, ..put(&own) });
        let oldest = queue(&own.name, SortOrder::Ascend);
        let response = front.run(None, [put, read(only(&own.key)), read(oldest)]).await?;
        own.rev = found(&response, 1).map_or(0, |pair| pair.create_revision);
        let put_at = revision(response.header);
        let is_first = found(&response, 2).is_some_and(|oldest| oldest.key == own.key);
        let won = if is_first { response.header } else { None };
        // If the key is first and existed before this put, an earlier call may hold the lock with that key. So this
        // candidate never deletes the key.
        Ok(Self { keeps_key: is_first && own.rev < put_at, front, own, put_at, won, counted })
    }

    /// Returns the name of the lock or the election.
    pub fn name(&self) -> Bytes {
        self.own.name.clone()
    }

    /// Waits until all older keys have gone.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the caller's key is deleted first.
    pub async fn win(mut self) -> Result<CampaignResponse, Error> {
        while self.won.is_none() {
            match self.step().await {
                Ok(won) => self.won = won,
                Err(error) => self.front.outlast(error).await?,
            }
        }
        self.keeps_key = true;
        // `planted!` switches on a deliberate bug for mutation tests. It is always false in production.
        let header = if planted!("header-after-win") { self.front.header() } else { self.won };
        Ok(CampaignResponse { header, leader: Some(self.own.clone()) })
    }

    /// Returns the header of the Txn in which the key has won. If it has not won, waits for a change of this key or of
    /// its predecessor in the queue, and returns `None`.
    async fn step(&self) -> Result<Option<ResponseHeader>, Error> {
        let Self { front, own, .. } = self;
        let before = RangeRequest { max_create_revision: own.rev - 1, ..queue(&own.name, SortOrder::Descend) };
        let response = front.run(Some(exists(own)), [read(only(&own.key)), read(before)]).await?;
        let stored = found(&response, 0).ok_or(Error::SessionExpired)?;
        if let Some(before) = found(&response, 1) {
            Events::after(front, response.header, vec![only(&before.key), only(&own.key)]).next().await?;
            return Ok(None);
        }
        if stored.mod_revision == self.put_at {
            return Ok(response.header);
        }
        // Another call with the same lease has put the key last, and would delete the key if its caller left. Put the
        // key again: that changes its mod revision, so the other call no longer deletes it.
        let again = Request::RequestPut(PutRequest { ignore_value: true, ..put(own) });
        let response = front.run(Some(exists(own)), [again]).await?;
        Ok(if response.succeeded { response.header } else { None })
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        if self.keeps_key {
            return;
        }
        let front = self.front.clone();
        let counted = Arc::clone(&self.counted);
        let is_own = Compare {
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(self.put_at)),
            ..exists(&self.own)
        };
        self.front.context.host().spawn(async move {
            while let Err(error) = front.run(Some(is_own.clone()), [delete(&is_own.key)]).await
                && front.outlast(error).await.is_ok()
            {}
            drop(counted);
        });
    }
}

/// The state of one call of Observe.
struct Observer {
    front: Front,
    name: Bytes,
    /// The watch of the leader's key, or of the whole queue while there is no leader.
    events: Option<Events>,
    /// The last pair that was sent to the client, without its value.
    shown: KeyValue,
}

impl Observer {
    async fn step(&mut self) -> Result<Option<LeaderResponse>, Error> {
        // Find the leader's pair, together with a revision at which it leads.
        let found = if let Some(mut events) = self.events.take() {
            let put = events.next().await?.filter(|event| event.r#type() == EventType::Put).and_then(|put| put.kv);
            // A put of another key is the first key of an empty queue. It leads, so drop the watch of the queue, and
            // let the next step watch that key.
            let is_same = put.as_ref().is_some_and(|put| put.create_revision == self.shown.create_revision);
            self.events = is_same.then_some(events);
            put.map(|put| (put.mod_revision, put))
        } else {
            let all = queue(&self.name, SortOrder::Ascend);
            let mut oldest = self.front.range(all.clone(), NO_BUDGET).await?;
            let watched = oldest.kvs.first().map_or(all, |leader| only(&leader.key));
            self.events = Some(Events::after(&self.front, oldest.header, vec![watched]));
            oldest.kvs.pop().map(|leader| (revision(oldest.header), leader))
        };
        let Some((at, pair)) =
            found.filter(|(_, pair)| (&pair.key, pair.mod_revision) != (&self.shown.key, self.shown.mod_revision))
        else {
            return Ok(None);
        };
        self.shown = KeyValue { value: Bytes::new(), ..pair.clone() };
        Ok(Some(LeaderResponse { header: self.front.context.header(at), kv: Some(pair) }))
    }
}

/// A watch of some keys, which starts right after the revision of a read.
struct Events {
    stream: WatchStream,
    ready: VecDeque<Event>,
}

impl Events {
    fn after(front: &Front, read: Option<ResponseHeader>, ranges: Vec<RangeRequest>) -> Self {
        let requests = ranges.into_iter().map(move |RangeRequest { key, range_end, .. }| {
            let create =
                WatchCreateRequest { key, range_end, start_revision: revision(read) + 1, ..Default::default() };
            WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
        });
        Self { stream: front.watch(stream::iter(requests).boxed(), false), ready: VecDeque::new() }
    }

    /// Waits for the next event. Returns `None` if the history is compacted, and the caller must then read again.
    async fn next(&mut self) -> Result<Option<Event>, Error> {
        while self.ready.is_empty() {
            for answer in self.stream.next(&mut |_| true).await? {
                match (answer.canceled, answer.created) {
                    (true, true) => return Err(Error::TooManyRequests),
                    (true, false) => return Ok(None),
                    (false, _) => self.ready.extend(answer.events),
                }
            }
        }
        Ok(self.ready.pop_front())
    }
}

/// Builds the request for the oldest (ascending) or the youngest (descending) key in the queue of a name.
fn queue(name: &[u8], order: SortOrder) -> RangeRequest {
    RangeRequest {
        key: [name, b"/"].concat().into(),
        range_end: [name, b"0"].concat().into(),
        limit: 1,
        sort_order: order.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}

fn only(key: &Bytes) -> RangeRequest {
    RangeRequest { key: key.clone(), ..Default::default() }
}

fn read(range: RangeRequest) -> Request {
    Request::RequestRange(RangeRequest { keys_only: true, ..range })
}

fn put(own: &LeaderKey) -> PutRequest {
    PutRequest { key: own.key.clone(), lease: own.lease, ..Default::default() }
}

fn delete(key: &Bytes) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest { key: key.clone(), ..Default::default() })
}

fn exists(own: &LeaderKey) -> Compare {
    let target_union = Some(TargetUnion::CreateRevision(own.rev));
    Compare { key: own.key.clone(), target: CompareTarget::Create.into(), target_union, ..Default::default() }
}

/// Returns the first pair that the given operation of a Txn has read.
fn found(response: &TxnResponse, operation: usize) -> Option<&KeyValue> {
    let Some(Response::ResponseRange(range)) = &response.responses.get(operation)?.response else { return None };
    range.kvs.first()
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
