//! Where the streams of an etcd gateway meet the readers of its spans.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use futures::channel::oneshot;
use parking_lot::Mutex;
use rights::{Denial, Share, Shares};
use txn::watch::{WatchError, WatchHandle};
use types::{KeyRange, planted};

use super::check::Checks;
use super::fetch::Queue;
use super::keeper::keep;
use super::pages::Pages;
use super::ring::{self, Piece};
use super::spans::{Feed, NewSpan, Span, SpanId, Spans};
use crate::context::Context;
use crate::revision;

pub struct Hub {
    pub context: Arc<Context>,
    pub pages: Pages,
    pub queue: Mutex<Queue>,
    pub checks: Arc<Checks>,
    pub watchers: Shares,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The streams that have or had a watch.
    streams: BTreeMap<u64, Place>,
    last_stream: u64,
    spans: Spans,
    has_keeper: bool,
    /// The keeper looks at the wishes when this is dropped.
    bell: Option<oneshot::Sender<()>>,
    /// The largest mark when a version has last come below a mark. A watcher that has begun by then may lack that
    /// version.
    broken: i64,
    /// No further stream will come.
    is_closed: bool,
}

#[derive(Default)]
struct Place {
    /// One span must have all these keys, because the watchers of a stream share one position.
    wish: Option<KeyRange>,
    /// The span that the stream has last read.
    span: Option<SpanId>,
    /// Whether a reader has opened or ended since the stream has woken.
    is_outdated: bool,
    sleeper: Option<Sleeper>,
}

/// A stream that has seen all of its span's ring.
struct Sleeper {
    span: Option<SpanId>,
    /// Only events in this range wake the stream. `None` if each new mark does.
    keys: Option<KeyRange>,
    /// `None` once the stream is woken.
    waker: Option<Waker>,
    /// No event up to this revision concerns the stream.
    position: i64,
}

/// What follows the position of a stream.
pub enum Next {
    Events(Piece),
    /// No ring has the events up to this revision.
    Gap(i64),
}

/// A stream's place at the hub.
pub struct Subscription {
    hub: Arc<Hub>,
    id: u64,
}

/// A watch counts once more for each so many bytes of its keys. So the bound of the watches bounds their memory too.
const KEY_BYTES_PER_WATCH: usize = 1024;

/// A part of the watches that a front may have.
pub struct Permit {
    hub: Arc<Hub>,
    _share: Share,
}

/// For the streams, and for health.
impl Hub {
    pub fn new(context: Arc<Context>) -> Arc<Self> {
        let (queue, state) = Default::default();
        let watchers = Shares::new("etcd watches", context.config.max_watchers);
        let pages = Pages::new(Arc::clone(&context));
        Arc::new(Self { pages, checks: Checks::new(Arc::clone(&context)), context, queue, watchers, state })
    }

    /// Starts the keeper, unless it runs.
    pub fn subscribe(self: &Arc<Self>) -> Subscription {
        let mut state = self.state.lock();
        state.last_stream += 1;
        let id = state.last_stream;
        state.streams.insert(id, Place::default());
        if !state.has_keeper {
            state.has_keeper = true;
            self.context.host().spawn(keep(Arc::clone(self)));
        }
        Subscription { hub: Arc::clone(self), id }
    }

    /// Lets the readers end with the last stream.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
    }

    pub fn permit(self: &Arc<Self>, user: Option<&Arc<str>>, key_bytes: usize) -> Result<Permit, Denial> {
        let share = self.watchers.take(user, 1 + key_bytes / KEY_BYTES_PER_WATCH)?;
        self.context.metrics.watchers.inc();
        Ok(Permit { hub: Arc::clone(self), _share: share })
    }

    /// The start and the mark of the oldest reader of these keys; `None` until one is open.
    pub fn reach(&self, keys: &KeyRange) -> Option<(i64, i64)> {
        let state = self.state.lock();
        let running = state.spans.feeds(keys).filter(|(_, span, _)| span.is_running());
        running.map(|(_, _, feed)| (feed.start, feed.ring.mark)).min()
    }

    /// The watchers that have begun at or before this revision may lack an event (W8).
    pub fn broken(&self) -> i64 {
        self.state.lock().broken
    }

    /// The first revisions above `after`, if a ring has them for these keys.
    pub fn read(&self, keys: &KeyRange, after: i64) -> Option<Piece> {
        self.state.lock().spans.next(keys, after)?.1.ring.read(after).filter(|piece| piece.mark > after)
    }

    /// Asks the readers of some keys to reach a revision that the oracle has given, and not to wait for news.
    pub fn want(&self, keys: &KeyRange, revision: i64) {
        let state = self.state.lock();
        let feeds = state.spans.all.values().filter(|span| span.keys.overlaps(keys)).flat_map(|span| &span.feed);
        feeds.for_each(|feed| feed.handle.want(revision::timestamp(revision)));
    }

    /// How long the readers of these keys have waited for a region or the coordinator.
    pub fn silence(&self, keys: &KeyRange) -> Duration {
        let state = self.state.lock();
        let heard = state.spans.all.values().filter(|span| span.has(keys)).map(|span| span.heard).max();
        heard.map_or(Duration::ZERO, |heard| self.context.host().now().since(heard))
    }

    /// How long the slowest span's mark has not risen, and why, as far as that is known. Zero without a span.
    pub fn delay(&self) -> (Duration, Option<String>) {
        let state = self.state.lock();
        let slowest = state.spans.all.values().filter(|span| span.is_current()).min_by_key(|span| span.risen);
        let Some(Span { feed, risen, failure, .. }) = slowest else { return (Duration::ZERO, None) };
        let stall = feed.as_ref().and_then(|feed| feed.handle.status().stall);
        let cause = stall.map(|stall| stall.to_string()).or_else(|| failure.as_ref().map(WatchError::to_string));
        (self.context.host().now().since(*risen), cause)
    }
}

/// For the keeper and the readers.
impl Hub {
    /// The keys of the spans that stay, and the wishes outside of them. A further such wish drops the bell.
    ///
    /// To shrink, the wishes take the place of their spans. A span without a wish lingers, for the next waiter of a
    /// lock or a client that connects again.
    pub fn survey(&self, shrinks: bool, bell: oneshot::Sender<()>) -> (Vec<KeyRange>, Vec<KeyRange>) {
        let now = self.context.host().now();
        let state = &mut *self.state.lock();
        state.bell = Some(bell);
        let mut open = Vec::<KeyRange>::new();
        for wish in state.streams.values().filter_map(|place| place.wish.as_ref()) {
            let is_served = state.spans.serve(wish, now);
            if !is_served || shrinks {
                open.push(wish.clone());
            }
        }
        let mut staying = state.spans.used(now, self.context.config.spans.period);
        staying.retain(|keys| !shrinks || !open.iter().any(|wish| keys.encloses(wish)));
        (staying, open)
    }

    /// See [`Spans::replace`]. `None` ends the keeper. The decision and the end are one step, so a new stream either
    /// keeps this keeper or starts the next one.
    pub fn replace(&self, ranges: Vec<KeyRange>) -> Option<Vec<NewSpan>> {
        let mut state = self.state.lock();
        if state.streams.is_empty() && (state.is_closed || ranges.is_empty()) {
            state.has_keeper = false;
            state.spans.all.clear();
            self.pages.clear();
            self.context.metrics.ring_bytes.set(0);
            self.context.metrics.watch_delay.set(0);
            return None;
        }
        let new = state.spans.replace(ranges, self.context.host().now());
        self.settle(&mut state);
        Some(new)
    }

    pub fn open(&self, id: SpanId, start: i64, handle: WatchHandle) {
        let mut state = self.state.lock();
        state.spans.open(id, start, handle);
        state.wake_all();
    }

    pub fn fail(&self, id: SpanId, failure: WatchError) {
        let State { spans, broken, .. } = &mut *self.state.lock();
        if matches!(failure, WatchError::LateVersion { .. }) {
            *broken = spans.all.values().flat_map(|span| &span.feed).map(|feed| feed.ring.mark).fold(*broken, i64::max);
        }
        spans.all.entry(id).and_modify(|span| span.failure = Some(failure));
    }

    /// Takes a batch of a span's reader.
    pub fn publish(&self, id: SpanId, piece: Piece, is_heard: bool) -> Result<(), WatchError> {
        let commits = piece.commits.clone();
        let mut keys: Vec<&[u8]> = commits.iter().flat_map(|commit| &commit.events).map(ring::key).collect();
        keys.sort_unstable();
        // A revision that is too large has lost its keys, and may concern each stream.
        let concerns_all = commits.iter().any(|commit| commit.events.is_empty());
        let has_key = |range: &KeyRange| {
            keys.get(keys.partition_point(|key| *key < &range.start[..])).is_some_and(|key| range.is_below_end(key))
        };
        let now = self.context.host().now();
        let mark = piece.mark;
        let mut woken = Vec::new();
        {
            let state = &mut *self.state.lock();
            let Some(Span { feed: Some(Feed { ring, .. }), risen, heard, .. }) = state.spans.all.get_mut(&id) else {
                return Ok(());
            };
            if is_heard {
                *heard = now;
            }
            if mark <= ring.mark {
                return ring.check(&piece);
            }
            ring.push(piece)?;
            *risen = now;
            state.spans.trim(self.context.config.ring_bytes);
            let sleepers = state.streams.values_mut().flat_map(|place| &mut place.sleeper);
            for sleeper in sleepers.filter(|sleeper| sleeper.span == Some(id) && sleeper.waker.is_some()) {
                if concerns_all || sleeper.keys.as_ref().is_none_or(has_key) {
                    woken.extend(sleeper.waker.take());
                } else {
                    // The span before this one may have taken the stream further.
                    sleeper.position = sleeper.position.max(mark);
                }
            }
            self.settle(state);
        }
        woken.into_iter().for_each(Waker::wake);
        Ok(())
    }

    fn settle(&self, state: &mut State) {
        let has_ended = state.spans.settle(self.context.host().now(), self.context.config.spans.period);
        if has_ended {
            state.wake_all();
        }
        self.context.metrics.ring_bytes.set(state.spans.bytes() as i64);
    }
}

impl State {
    /// Each stream must choose its span again.
    fn wake_all(&mut self) {
        for place in self.streams.values_mut() {
            place.is_outdated = true;
            if let Some(sleeper) = &mut place.sleeper
                && let Some(waker) = sleeper.waker.take()
            {
                waker.wake();
            }
        }
    }
}

impl Subscription {
    fn with_place<T>(&self, work: impl FnOnce(&mut Place, &Spans) -> T) -> T {
        let State { streams, spans, .. } = &mut *self.hub.state.lock();
        work(streams.get_mut(&self.id).expect("a subscription has its place"), spans)
    }

    /// Asks for a span with these keys, in the place of the stream's last wish.
    pub fn wish(&self, keys: Option<KeyRange>) {
        let state = &mut *self.hub.state.lock();
        let is_served = keys.as_ref().is_none_or(|keys| state.spans.serve(keys, self.hub.context.host().now()));
        if !is_served {
            state.bell = None;
        }
        state.streams.entry(self.id).and_modify(|place| place.wish = keys);
    }

    /// `None` if the stream must wait.
    pub fn next(&self, keys: &KeyRange, position: i64) -> Option<Next> {
        self.with_place(|place, spans| {
            let Some((id, feed)) = spans.next(keys, position) else { return gap(spans, keys, position).map(Next::Gap) };
            if feed.ring.mark <= position {
                return None;
            }
            let has_switched = place.span.replace(id).is_some_and(|last| last != id);
            planted!("switch-repeats-events", position = if has_switched { feed.ring.floor } else { position });
            feed.ring.read(position).map(Next::Events)
        })
    }

    /// Has the stream woken by the next event in `keys`, or by their next mark. False if the hub has news already.
    pub fn sleep(&self, keys: Option<&KeyRange>, position: i64, waits_for_mark: bool, waker: &Waker) -> bool {
        self.with_place(|place, spans| {
            let next = keys.and_then(|keys| spans.next(keys, position));
            let has_news = match next {
                Some((_, feed)) => feed.ring.mark > position,
                None => keys.is_some_and(|keys| gap(spans, keys, position).is_some()),
            };
            if has_news || place.is_outdated {
                return false;
            }
            let keys = if waits_for_mark { None } else { keys.cloned() };
            place.sleeper = Some(Sleeper { span: next.map(|(id, _)| id), keys, waker: Some(waker.clone()), position });
            true
        })
    }

    /// Ends a sleep. Gives the revision up to which no event has concerned the stream.
    pub fn wake(&self) -> Option<i64> {
        self.with_place(|place, _| {
            place.is_outdated = false;
            Some(place.sleeper.take()?.position)
        })
    }
}

/// The first revision above a position from which a ring has the keys.
fn gap(spans: &Spans, keys: &KeyRange, position: i64) -> Option<i64> {
    spans.feeds(keys).map(|(_, _, feed)| feed.ring.floor).filter(|floor| *floor > position).min()
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.hub.state.lock().streams.remove(&self.id);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.hub.context.metrics.watchers.dec();
    }
}
