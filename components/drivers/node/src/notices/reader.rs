//! The reader of a watch of raw keys (W17). It polls each store that leads a part of its range, and reads the keys that
//! they name.
//!
//! Invariants:
//! - A value is read after its notice, and only when the caller wants the next item. So no value is older than one that
//!   came before, or than a scan that the caller has made for an earlier rescan.
//! - The reader never waits in silence for a part of the range without a leader: it ends with an error at its timeout.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, ready, select};
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use layer::{BoxFuture, LOCATE_TIMEOUT, Reply};
use prost::Message;
use proto::kvrpcpb;
use proto::txn::{NoticeAnswer, NoticePoll};
use types::frozen_words::HAS_NO_LAYER;
use types::limits::MAX_KEY_BYTES;
use types::{ColumnFamily, Instant, KeyRange, KeySet, RequestError, StoreId};

use crate::error::Error;
use crate::route::Feed;

/// A store answers within a second, also without news.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two searches for the leader of a key.
const SEARCH_PAUSE: Duration = Duration::from_millis(50);
/// A store that leads nothing is polled so many times more. It may win an election, and then needs no rescan.
const IDLE_POLLS: u32 = 5;
/// One read of values has at most so many keys, and aims at so many bytes.
const MAX_READ_KEYS: usize = 512;
const READ_BYTES: usize = 1 << 20;

/// What a watch of raw keys tells.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// A key was put or deleted, or has expired. Several writes may give one notice, and a value may come twice.
    Changed {
        /// The key.
        key: Bytes,
        /// Its value at a moment after the write; `None` if it has none.
        value: Option<Bytes>,
    },
    /// Any key of this range may have changed. Forget your copy of the range, and scan it before you take the next
    /// notice.
    Rescan(KeyRange),
}

/// The cluster, as a reader sees it.
pub trait Source: Send + Sync + 'static {
    /// This moment by a monotonic clock.
    fn now(&self) -> Instant;
    /// Completes after this time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()>;
    /// The store that leads a key, as far as that is known within [`LOCATE_TIMEOUT`]. An error ends the watch.
    fn leader(&self, key: Bytes) -> BoxFuture<'_, Result<Option<StoreId>, Error>>;
    /// Takes a poll to [`poll_notices`](store::StoreHandle::poll_notices) of a store.
    fn poll(&self, store: StoreId, poll: Bytes) -> Reply<Bytes>;
    /// The values of keys, linearizably, in the order of the keys.
    fn values(&self, family: ColumnFamily, keys: Vec<Bytes>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, Error>>;
}

/// The notices for a range. They end with an error when a key has had no leader for `timeout`.
pub fn watch(
    source: Arc<dyn Source>,
    family: ColumnFamily,
    range: KeyRange,
    timeout: Duration,
) -> Feed<Result<Notice, Error>> {
    if range.is_empty() || range.start.len().max(range.end.len()) > MAX_KEY_BYTES + 1 {
        let reason =
            format!("the range of a watch must end behind its start, and have keys of at most {MAX_KEY_BYTES} bytes");
        return Feed::new(stream::once(ready(Err(Error::Refused(RequestError::Invalid { reason })))));
    }
    let reader = Reader {
        source,
        family,
        gap: Some(Gap::at(range.start.clone())),
        range,
        timeout,
        stores: BTreeMap::new(),
        events: FuturesUnordered::new(),
        is_searching: false,
        has_begun: false,
        rescans: KeySet::default(),
        keys: BTreeSet::new(),
        read_keys: 1,
        ready: VecDeque::new(),
    };
    Feed::new(stream::try_unfold(reader, |mut reader| async move { Ok(Some((reader.next().await?, reader))) }))
}

struct Reader {
    source: Arc<dyn Source>,
    family: ColumnFamily,
    range: KeyRange,
    timeout: Duration,
    /// Each has one poll among the events.
    stores: BTreeMap<StoreId, Polled>,
    events: FuturesUnordered<BoxFuture<'static, Event>>,
    gap: Option<Gap>,
    is_searching: bool,
    /// Whether the first rescan is due or given. It waits until the stores tell of the whole range.
    has_begun: bool,
    rescans: KeySet,
    /// The keys that wait for their values.
    keys: BTreeSet<Bytes>,
    read_keys: usize,
    ready: VecDeque<Notice>,
}

#[derive(Default)]
struct Polled {
    led: KeySet,
    idle_polls: u32,
}

/// A key that no polled store leads.
struct Gap {
    key: Bytes,
    /// Only the time of searches counts, because the caller may pause for any time.
    waited: Duration,
    /// Why the last poll has failed.
    cause: Option<String>,
}

enum Event {
    Answer(StoreId, Result<NoticeAnswer, RequestError>),
    /// The leader of the gap, and the time that the search took.
    Search(Result<Option<StoreId>, Error>, Duration),
}

impl Gap {
    fn at(key: Bytes) -> Self {
        Self { key, waited: Duration::ZERO, cause: None }
    }
}

impl Reader {
    async fn next(&mut self) -> Result<Notice, Error> {
        loop {
            if let Some(notice) = self.ready.pop_front() {
                return Ok(notice);
            }
            if !self.rescans.is_empty() {
                self.ready.extend(std::mem::take(&mut self.rescans).ranges().map(Notice::Rescan));
            } else if !self.keys.is_empty() {
                self.read_values().await?;
            } else {
                self.search();
                match self.events.next().await.expect("a range has a gap, or a store that is polled") {
                    Event::Answer(store, Ok(answer)) => self.take(store, answer),
                    Event::Answer(store, Err(error)) => self.lose(store, &error),
                    Event::Search(leader, took) => self.follow(leader?, took)?,
                }
            }
        }
    }

    async fn read_values(&mut self) -> Result<(), Error> {
        let keys: Vec<Bytes> = self.keys.iter().take(self.read_keys).cloned().collect();
        let values = match self.source.values(self.family, keys.clone()).await {
            // The answer may have been too large.
            Err(Error::Refused(_)) if keys.len() > 1 => {
                self.read_keys = 1;
                return Ok(());
            }
            values => values?,
        };
        let largest = values.iter().flatten().map(Bytes::len).max().unwrap_or(0);
        self.read_keys = (READ_BYTES / largest.max(1)).clamp(1, MAX_READ_KEYS).min(8 * self.read_keys);
        for (key, value) in keys.into_iter().zip(values) {
            self.keys.remove(&key);
            self.ready.push_back(Notice::Changed { key, value });
        }
        Ok(())
    }

    /// The poll leaves when the reader waits for events next, and so after all notices that are due.
    fn poll(&mut self, store: StoreId, subscription: u64, answers: u64) {
        let KeyRange { start: start_key, end: end_key } = self.range.clone();
        let poll = NoticePoll { column_family: self.family as u32, start_key, end_key, subscription, answers };
        let source = Arc::clone(&self.source);
        let event = async move {
            // The answer counts if both have come during a pause of the caller.
            let answer = match select(source.poll(store, poll.encode_to_vec().into()), source.sleep(POLL_TIMEOUT)).await
            {
                Either::Left((answer, _)) => answer,
                Either::Right(_) => Err(RequestError::ServerIsBusy { reason: "it has not answered in time" }),
            };
            let decode = |bytes| {
                NoticeAnswer::decode(bytes).map_err(|error| RequestError::Invalid { reason: error.to_string() })
            };
            Event::Answer(store, answer.and_then(decode))
        };
        self.events.push(event.boxed());
    }

    fn take(&mut self, store: StoreId, answer: NoticeAnswer) {
        let range = |range: kvrpcpb::KeyRange| KeyRange::new(range.start_key, range.end_key);
        if self.has_begun {
            answer.rescans.into_iter().for_each(|rescan| self.rescans.insert(&range(rescan)));
            self.keys.extend(answer.keys);
        }
        let polled = self.stores.entry(store).or_default();
        if answer.has_led {
            polled.led = answer.led.into_iter().map(range).collect();
        }
        polled.idle_polls = if polled.led.is_empty() { polled.idle_polls + 1 } else { 0 };
        if polled.idle_polls > IDLE_POLLS {
            self.stores.remove(&store);
        } else {
            self.poll(store, answer.subscription, answer.answers);
        }
        if answer.has_led {
            self.find_gap();
        }
    }

    /// The next poll of the store begins anew, with a rescan of all that the store leads.
    fn lose(&mut self, store: StoreId, error: &RequestError) {
        self.stores.remove(&store);
        self.find_gap();
        let cause = match error {
            RequestError::Invalid { reason } if reason.contains(HAS_NO_LAYER) => {
                format!("store {store} is of a release without watches, and needs an upgrade")
            }
            _ => format!("store {store}: {error}"),
        };
        self.gap.iter_mut().for_each(|gap| gap.cause = Some(cause.clone()));
    }

    fn find_gap(&mut self) {
        let mut unled: KeySet = [self.range.clone()].into_iter().collect();
        self.stores.values().flat_map(|polled| polled.led.ranges()).for_each(|range| unled.remove(&range));
        // A gap keeps its key, so that its time counts on while other gaps come and go.
        let lasting = self.gap.take().filter(|gap| unled.ranges().any(|range| range.contains(&gap.key)));
        self.gap = lasting.or_else(|| unled.ranges().next().map(|range| Gap::at(range.start)));
        if self.gap.is_none() && !self.has_begun {
            self.has_begun = true;
            self.rescans.insert(&self.range);
        }
    }

    /// Starts a search for the leader of the gap, unless one runs.
    fn search(&mut self) {
        let Some(gap) = self.gap.as_ref().filter(|_| !self.is_searching) else { return };
        let key = gap.key.clone();
        let is_repeat = !gap.waited.is_zero();
        let source = Arc::clone(&self.source);
        let event = async move {
            if is_repeat {
                source.sleep(SEARCH_PAUSE).await;
            }
            let began = source.now();
            let leader = source.leader(key).await;
            Event::Search(leader, SEARCH_PAUSE + source.now().since(began).min(LOCATE_TIMEOUT))
        };
        self.events.push(event.boxed());
        self.is_searching = true;
    }

    fn follow(&mut self, leader: Option<StoreId>, took: Duration) -> Result<(), Error> {
        self.is_searching = false;
        if let Some(store) = leader.filter(|store| !self.stores.contains_key(store)) {
            self.stores.insert(store, Polled::default());
            self.poll(store, 0, 0);
        }
        let Some(gap) = &mut self.gap else { return Ok(()) };
        gap.waited += took;
        if gap.waited < self.timeout {
            return Ok(());
        }
        let cause = gap.cause.take().map(|cause| format!(" ({cause})")).unwrap_or_default();
        let key = gap.key[..gap.key.len().min(64)].escape_ascii();
        Err(Error::TimedOut { last: format!("no leader tells the watch of the keys from \"{key}\" on{cause}") })
    }
}
