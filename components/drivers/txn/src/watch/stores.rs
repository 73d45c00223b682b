//! What a watch knows about the stores that have a replica of its range: which stores there are, whether they answer,
//! and their *covers*. A store's cover is the set of ranges for which it holds a valid leader lease.
//!
//! A watch sends two kinds of requests to a store. `News` is a long poll that returns when the range has a new version,
//! and only tells that version's timestamp. `Poll` returns the changes within the store's cover. Both *subscribe* the
//! range: the store then records the range's commits in its *journal*, a list in memory. A *round* is the set of
//! requests that moves the watch to its next resolved ts.
//!
//! A `planted!` hook switches on a deliberate bug for mutation tests. All hooks are off in production.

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

/// The longest time for which a `News` request waits at the store.
const NEWS_WAIT: Duration = Duration::from_secs(1);
/// Idle watches time their requests to multiples of this interval, so that the requests can be batched.
const COMMON_STEP_NANOS: u64 = 50_000_000;
/// The timeout of a request to a store, including the wait for news.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time for which the opening of a watch waits for its subscriptions. If a store is subscribed later, its
/// journal lacks the first commits. That only costs one scan of the store's part of the range.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_millis(200);
/// How often each store is asked for its list of the stores that have the range. A new follower is thus found and
/// subscribed, and has a journal before it becomes the leader.
const LISTING_PERIOD: Duration = Duration::from_secs(30);
/// The pause before the next `News` to a store that has failed.
const DOWN_PAUSE: Duration = Duration::from_millis(250);
/// A store that has failed for this long is forgotten.
const MAX_DOWN: Duration = Duration::from_secs(60);

/// The outcome of a `News` request: the store, whether the request was for its list of stores, and the answer, if any.
type Heard = (StoreId, bool, Option<NewsResponse>);

/// A poll in flight. Its result is `None` if the store has failed.
pub(super) type Flying = BoxFuture<'static, Option<PollResponse>>;

/// What one watch knows of the stores.
pub(super) struct Stores {
    cluster: ClusterSession,
    range: KeyRange,
    stores: BTreeMap<StoreId, Store>,
    /// The largest timestamp of a new version that any store has reported.
    news: Timestamp,
    /// Whether the polls of the last round have left gaps, which were read region by region. Any store may then lead a
    /// part of the range.
    has_gaps: bool,
    /// The store that alone has answered for the whole range in the last round, if it supports polls that wait for
    /// news. Its poll then replaces the `News` request.
    sole: Option<StoreId>,
    /// Until this moment, an abandoned poll may still be waiting at the store `sole`, and no further waiting poll is
    /// sent. The watch abandons such a poll whenever its consumer requests a resolved ts, so these polls could pile up.
    poll_waits_until: Instant,
    /// Carries the outcomes of `News` requests. The channel has at most one for each store, so it needs no bound.
    sender: mpsc::UnboundedSender<Heard>,
    heard: mpsc::UnboundedReceiver<Heard>,
}

#[derive(Default)]
struct Store {
    /// The store's cover within the watched range.
    cover: Arc<KeySet>,
    /// Identifies that state of the cover. The next poll sends the token, and gets only the cover's changes since then.
    token: Bytes,
    /// Whether the store has answered for some keys in the last round. Other stores get only enough requests to stay
    /// subscribed.
    is_leading: bool,
    /// Whether a `News` request to the store is in flight.
    is_asked: bool,
    next_question: Instant,
    next_listing: Instant,
    /// Since when all `News` requests to the store have failed. Such a store is not polled, so no round waits for it.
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

    /// Subscribes the range at the stores that can be found quickly. Their journals are then complete from any
    /// timestamp that is taken afterwards.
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

    /// Returns whether no known store answers, so that the watch gets no news.
    pub(super) fn is_blind(&self) -> bool {
        self.stores.values().all(|store| store.down_since.is_some())
    }

    /// Returns the largest timestamp of a new version that the stores have reported so far. Also sends the `News`
    /// requests that are due, for versions above `done`.
    pub(super) fn news(&mut self, done: Timestamp) -> Timestamp {
        while self.hear().now_or_never().is_some() {}
        let now = self.cluster.host().now();
        let has_gaps = self.has_gaps;
        let is_divided = self.sole().is_none();
        self.ask(done, |store| has_gaps || store.is_leading && is_divided || store.needs_listing(now));
        self.news
    }

    /// Waits until a store reports a version above `done`, or until a store fails that should have reported it.
    pub(super) async fn await_news(&mut self, done: Timestamp) {
        let was_blind = self.is_blind();
        let has_lost = |store: &Store| store.is_leading && store.down_since.is_some();
        while self.news(done) <= done && (was_blind || !self.is_blind()) && !self.stores.values().any(has_lost) {
            self.hear().await;
        }
    }

    /// Returns the store that leads the whole range, if a waiting poll may be sent to it instead of `News`.
    pub(super) fn sole(&self) -> Option<StoreId> {
        self.sole.filter(|id| self.is_up(*id) && self.cluster.host().now() >= self.poll_waits_until)
    }

    pub(super) fn is_up(&self, id: StoreId) -> bool {
        self.stores.get(&id).is_some_and(|store| store.down_since.is_none())
    }

    /// Records that a poll was sent which waits for news until the moment `until`.
    pub(super) fn begin_wait(&mut self, until: Instant) {
        self.poll_waits_until = until;
    }

    /// Records the outcome of a poll that has waited for news. After a failure the watch goes back to `News` requests,
    /// which find out whether the store is down.
    pub(super) fn end_wait(&mut self, answer: Option<&PollResponse>) {
        self.poll_waits_until = Instant::ORIGIN;
        match answer.and_then(|answer| answer.wanted_ts) {
            Some(news_ts) => self.news = self.news.max(Timestamp(news_ts)),
            None => self.sole = None,
        }
    }

    /// Records which stores have answered in a round, and whether their answers have left gaps.
    pub(super) fn note_round(&mut self, has_answered: impl Fn(StoreId) -> bool, has_gaps: bool, sole: Option<StoreId>) {
        self.has_gaps = has_gaps;
        self.sole = sole;
        self.stores.iter_mut().for_each(|(id, store)| store.is_leading = has_answered(*id));
    }

    /// Returns how many stores have led a part of the range in the last round.
    pub(super) fn leading(&self) -> usize {
        self.stores.values().filter(|store| store.is_leading).count()
    }

    /// Returns the stores to poll: all that are up, or only those of them that have led a part of the range in the last
    /// round.
    pub(super) fn to_poll(&self, wants_all: bool) -> Vec<StoreId> {
        let stores =
            self.stores.iter().filter(|(_, store)| store.down_since.is_none() && (wants_all || store.is_leading));
        stores.map(|(id, _)| *id).collect()
    }

    /// Polls a store. Before the next poll of this store, the answer must be passed to [`cover`](Self::cover) or
    /// dropped, because it has only the changes of the cover since the present token.
    pub(super) fn poll(&self, id: StoreId, request: &PollRequest) -> Flying {
        let KeyRange { start: start_key, end: end_key } = self.range.clone();
        let token = self.stores[&id].token.clone();
        self.call(id, PollRequest { start_key, end_key, token, is_held: self.cluster.is_held, ..request.clone() })
    }

    /// Applies an answer's changes to the store's cover, and returns the cover. An unchanged cover stays the same
    /// `Arc`, so callers can compare pointers.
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

    /// Sends `News` to each chosen store that has no such request in flight, and is not pausing after a failure.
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
            // The request runs as a task, because the consumer may leave the watch unpolled for longer than the
            // request's timeout. The send fails only if the watch has ended.
            self.cluster.host().spawn(async move { drop(sender.unbounded_send((id, is_listing, answer.await))) });
        }
    }

    /// Waits for the next outcome of a `News` request, and records it.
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

    /// Sends a request to a store, without retries. A failure only costs time, because the watch then reads the store's
    /// part from the regions.
    fn call<C: Command>(&self, store: StoreId, request: C) -> BoxFuture<'static, Option<C::Response>> {
        let host = self.cluster.host().clone();
        Box::pin(async move { C::response(host.call_store(store, request.into(), host.now() + TIMEOUT).await.ok()?) })
    }
}

/// Rounds `latest` down to a moment that other watches choose too. Their requests then share network frames, and the
/// stores' requests to the TSO.
pub(super) fn common_moment(latest: Instant) -> Instant {
    Instant(latest.0 - latest.0 % COMMON_STEP_NANOS)
}
