//! The stores with a replica of a watch's range: which ones there are, their covers (the ranges under a valid leader
//! lease), and their news.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::{FutureExt, StreamExt};
use layer::BoxFuture;
use mvcc::Command;
use proto::txn::{NewsRequest, NewsResponse, PollRequest, PollResponse};
use types::{Instant, KeyRange, KeySet, StoreId, Timestamp, planted};

use crate::cluster::ClusterSession;
use crate::ranges::from_messages;

/// How long a store waits for news.
const NEWS_WAIT: Duration = Duration::from_secs(1);
/// The distance of the moments at which idle watches make their calls.
const COMMON_STEP_NANOS: u64 = 50_000_000;
/// The timeout of a call to a store, with that wait.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The opening of a watch waits at most so long for its subscriptions. A range that begins later costs one scan.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_millis(200);
/// How often each store is asked for the other stores. A new follower then has a journal before it leads.
const LISTING_PERIOD: Duration = Duration::from_secs(30);
/// The pause after a store has failed, and the time after which such a store is forgotten.
const DOWN_PAUSE: Duration = Duration::from_millis(250);
const MAX_DOWN: Duration = Duration::from_secs(60);

/// A store, whether it was asked for the other stores, and its answer.
type Heard = (StoreId, bool, Option<NewsResponse>);

/// A poll on its way. It gives `None` if the store has failed.
pub(super) type Flying = BoxFuture<'static, Option<PollResponse>>;

/// What one watch knows of the stores.
pub(super) struct Stores {
    cluster: ClusterSession,
    range: KeyRange,
    stores: BTreeMap<StoreId, Store>,
    /// The largest timestamp that a store has named as news.
    news: Timestamp,
    /// Whether the last round has needed `Changes`. Any store may then lead a part of the range.
    has_gaps: bool,
    /// The store that has answered for the whole range in the last round, if its polls can wait. It gets no `News`.
    sole: Option<StoreId>,
    /// Until this moment a poll may still wait whose reader has gone on. Each wish of a consumer would add such a poll.
    poll_waits_until: Instant,
    /// Has at most one answer of each store.
    sender: mpsc::UnboundedSender<Heard>,
    heard: mpsc::UnboundedReceiver<Heard>,
}

#[derive(Default)]
struct Store {
    /// The store's cover within the range, and the token of the answer that it comes from.
    cover: Arc<KeySet>,
    token: Bytes,
    /// Whether the store has answered for some keys in the last round. The other stores are only kept subscribed.
    is_leading: bool,
    /// Whether a `News` is on its way.
    is_asked: bool,
    next_question: Instant,
    next_listing: Instant,
    /// Since when each `News` has failed. Such a store is not polled, so no round waits for it.
    down_since: Option<Instant>,
}

impl Store {
    fn needs_listing(&self, now: Instant) -> bool {
        self.next_listing <= now || self.down_since.is_some()
    }
}

impl Stores {
    pub(super) fn new(cluster: &ClusterSession, range: KeyRange) -> Self {
        let (sender, heard) = mpsc::unbounded();
        Self {
            cluster: cluster.clone(),
            range,
            stores: BTreeMap::new(),
            news: Timestamp::ZERO,
            has_gaps: true,
            sole: None,
            poll_waits_until: Instant::ORIGIN,
            sender,
            heard,
        }
    }

    /// Subscribes the range at the stores that can be found quickly. Their journals then reach back to each later
    /// timestamp.
    pub(super) async fn subscribe(&mut self) {
        let host = self.cluster.host().clone();
        let subscribed = async {
            let Ok((region, _)) = self.cluster.locate(&self.range.start).await else { return };
            self.add(region.peers.iter().map(|peer| peer.store_id));
            let is_new = |store: &Store| store.next_listing == Instant::ORIGIN && store.down_since.is_none();
            while self.stores.values().any(is_new) {
                self.ask(Timestamp::ZERO, is_new);
                self.hear().await;
            }
        };
        host.before(host.now() + SUBSCRIBE_TIMEOUT, subscribed).await;
    }

    pub(super) fn add(&mut self, stores: impl IntoIterator<Item = StoreId>) {
        for store in stores {
            self.stores.entry(store).or_default();
        }
    }

    /// Whether no store can tell of news.
    pub(super) fn is_blind(&self) -> bool {
        self.stores.values().all(|store| store.down_since.is_some())
    }

    /// The largest timestamp at which a store may have a version, as far as the stores have answered. Asks them for
    /// more.
    pub(super) fn news(&mut self, done: Timestamp) -> Timestamp {
        while self.hear().now_or_never().is_some() {}
        let now = self.cluster.host().now();
        let has_gaps = self.has_gaps;
        let is_divided = self.sole().is_none();
        self.ask(done, |store| has_gaps || store.is_leading && is_divided || store.needs_listing(now));
        self.news
    }

    /// Waits until a store may have a version above a timestamp, or until a store fails that should have told of it.
    pub(super) async fn await_news(&mut self, done: Timestamp) {
        let was_blind = self.is_blind();
        let has_lost = |store: &Store| store.is_leading && store.down_since.is_some();
        while self.news(done) <= done && (was_blind || !self.is_blind()) && !self.stores.values().any(has_lost) {
            self.hear().await;
        }
    }

    /// The store whose poll can take the place of `News`.
    pub(super) fn sole(&self) -> Option<StoreId> {
        self.sole.filter(|id| self.is_up(*id) && self.cluster.host().now() >= self.poll_waits_until)
    }

    pub(super) fn is_up(&self, id: StoreId) -> bool {
        self.stores.get(&id).is_some_and(|store| store.down_since.is_none())
    }

    /// A poll leaves that waits until a moment.
    pub(super) fn begin_wait(&mut self, until: Instant) {
        self.poll_waits_until = until;
    }

    /// Takes the outcome of a poll that has waited. After a failure, `News` finds out whether the store is down.
    pub(super) fn end_wait(&mut self, answer: Option<&PollResponse>) {
        self.poll_waits_until = Instant::ORIGIN;
        match answer.and_then(|answer| answer.wanted_ts) {
            Some(news_ts) => self.news = self.news.max(Timestamp(news_ts)),
            None => self.sole = None,
        }
    }

    /// Takes the outcome of a round.
    pub(super) fn note_round(&mut self, has_answered: impl Fn(StoreId) -> bool, has_gaps: bool, sole: Option<StoreId>) {
        self.has_gaps = has_gaps;
        self.sole = sole;
        self.stores.iter_mut().for_each(|(id, store)| store.is_leading = has_answered(*id));
    }

    /// How many stores have led a part of the range in the last round.
    pub(super) fn leading(&self) -> usize {
        self.stores.values().filter(|store| store.is_leading).count()
    }

    /// The stores that answer: all, or only those that have led a part of the range in the last round.
    pub(super) fn to_poll(&self, wants_all: bool) -> Vec<StoreId> {
        let stores =
            self.stores.iter().filter(|(_, store)| store.down_since.is_none() && (wants_all || store.is_leading));
        stores.map(|(id, _)| *id).collect()
    }

    /// Polls a store. Its answer must go to [`cover`](Self::cover), or be dropped, before the next poll of this store.
    pub(super) fn poll(&self, id: StoreId, request: &PollRequest) -> Flying {
        let KeyRange { start: start_key, end: end_key } = self.range.clone();
        let token = self.stores[&id].token.clone();
        self.call(id, PollRequest { start_key, end_key, token, ..request.clone() })
    }

    /// The store's cover after an answer. It stays the same `Arc` while the cover does not change.
    pub(super) fn cover(&mut self, id: StoreId, answer: &PollResponse) -> Arc<KeySet> {
        let store = self.stores.get_mut(&id).expect("no store is forgotten during a round");
        store.token = answer.token.clone();
        if planted!("cover-not-kept") {
            store.cover = Arc::default();
        }
        from_messages(&answer.cover_changed).for_each(|range| Arc::make_mut(&mut store.cover).remove(&range));
        from_messages(&answer.cover_within).for_each(|range| Arc::make_mut(&mut store.cover).insert(&range));
        Arc::clone(&store.cover)
    }

    /// Sends `News` to each chosen store that has none.
    fn ask(&mut self, done: Timestamp, is_chosen: impl Fn(&Store) -> bool) {
        let now = self.cluster.host().now();
        let is_due = |store: &Store| !store.is_asked && store.next_question <= now && is_chosen(store);
        let due: Vec<StoreId> = self.stores.iter().filter(|(_, store)| is_due(store)).map(|(id, _)| *id).collect();
        for id in due {
            let store = self.stores.get_mut(&id).expect("it was listed above");
            store.is_asked = true;
            let is_listing = store.needs_listing(now);
            let request = NewsRequest {
                start_key: self.range.start.clone(),
                end_key: self.range.end.clone(),
                after_ts: done.max(self.news).0,
                wait_ms: if is_listing { 0 } else { common_moment(now + NEWS_WAIT).since(now).as_millis() as u32 },
            };
            let answer = self.call(id, request);
            let sender = self.sender.clone();
            // A task, because the consumer may rest for longer than the call's timeout. A watch that has ended needs no
            // answer.
            self.cluster.host().spawn(async move { drop(sender.unbounded_send((id, is_listing, answer.await))) });
        }
    }

    /// Takes the next answer to a `News`.
    async fn hear(&mut self) {
        let (id, is_listing, answer) = self.heard.next().await.expect("this value has a sender");
        let now = self.cluster.host().now();
        let store = self.stores.get_mut(&id).expect("a store is forgotten only with its answer");
        store.is_asked = false;
        let Some(NewsResponse { news_ts, stores }) = answer else {
            store.next_question = now + DOWN_PAUSE;
            let down_since = *store.down_since.get_or_insert(now);
            if now.since(down_since) > MAX_DOWN {
                self.stores.remove(&id);
            }
            return;
        };
        store.down_since = None;
        self.news = self.news.max(Timestamp(news_ts));
        if is_listing {
            store.next_listing = now + LISTING_PERIOD;
            if stores.is_empty() {
                self.stores.remove(&id);
            }
            self.add(stores.into_iter().map(StoreId));
        }
    }

    /// One try. A store that fails only costs speed, because `Changes` fills its part.
    fn call<C: Command>(&self, store: StoreId, request: C) -> BoxFuture<'static, Option<C::Response>> {
        let host = self.cluster.host().clone();
        Box::pin(async move { C::response(host.call_store(store, request.into(), host.now() + TIMEOUT).await.ok()?) })
    }
}

/// A moment shortly before `latest` that other watches choose too. Their calls then share frames, and questions to the
/// oracle.
pub(super) fn common_moment(latest: Instant) -> Instant {
    Instant(latest.0 - latest.0 % COMMON_STEP_NANOS)
}
