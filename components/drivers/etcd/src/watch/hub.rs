//! The state that the watch streams of one etcd gateway share with the readers that supply their events.
//!
//! The gateway reads a few key ranges, called *spans*. Each span has a *reader*, which is a change feed (a watch of the
//! crate `txn`), and a *ring*, which buffers the recent events. A ring has all events above the revision `floor`, up to
//! its *mark*: the reader's resolved ts, as a revision. A background task, the *keeper*, chooses the spans.
//!
//! Each stream registers its *watched range*, which encloses the keys of all its watchers. It has a *position*: the
//! revision up to which it has taken events. A stream without work sleeps here until an event concerns it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use futures::channel::oneshot;
use parking_lot::Mutex;
use rights::{Denial, Share, Shares};
use txn::watch::{WatchError, WatchHandle};
use types::frozen_words::held;
use types::{KeyRange, planted};

use super::check::Checks;
use super::fetch::Queue;
use super::keeper::keep;
use super::pages::Pages;
use super::ring::{self, Piece};
use super::spans::{Feed, NewSpan, Span, SpanId, Spans};
use crate::context::Context;
use crate::revision;

/// The shared state of all watches of one gateway.
pub struct Hub {
    pub context: Arc<Context>,
    /// The cache of events that are older than the rings.
    pub pages: Pages,
    /// The watchers that wait for such older events.
    pub queue: Mutex<Queue>,
    pub checks: Arc<Checks>,
    /// Counts the watches of each user against `etcd.max-watchers`.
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
    /// The keeper's wake-up: when this sender is dropped, the keeper looks at the watched ranges again.
    wake_up: Option<oneshot::Sender<()>>,
    /// The highest mark of any ring at the last time when a reader got an event below a resolved ts that it had already
    /// reported. A watcher that has begun at or before this revision may have missed that late event.
    broken: i64,
    /// Whether the gateway has stopped, so that no further stream will come.
    is_closed: bool,
}

/// What the hub knows of one stream.
#[derive(Default)]
struct Place {
    /// The stream's watched range. One span must cover all of it, because the watchers of a stream share one position.
    watched_range: Option<KeyRange>,
    /// The span that the stream has last read.
    span: Option<SpanId>,
    /// Whether a reader has opened or ended since the stream last woke. The stream must then choose its span again
    /// before it sleeps.
    is_outdated: bool,
    sleeper: Option<Sleeper>,
}

/// A sleeping stream, which has taken all events in the ring of its span.
struct Sleeper {
    span: Option<SpanId>,
    /// Only events in this range wake the stream. With `None`, each rise of the resolved ts wakes it.
    keys: Option<KeyRange>,
    /// `None` once the stream is woken.
    waker: Option<Waker>,
    /// No event up to this revision concerns the stream.
    position: i64,
}

/// What follows the position of a stream.
pub enum Next {
    /// The next events, from a ring.
    Events(Piece),
    /// No ring has the events between the position and this revision. The watchers must fetch them from the stores.
    Gap(i64),
}

/// A stream's registration at the hub. Dropping it removes the stream.
pub struct Subscription {
    hub: Arc<Hub>,
    id: u64,
}

/// A watch counts as one more watch for each KiB in its key and range end. So the limit on the number of watches also
/// limits their memory.
const KEY_BYTES_PER_WATCH: usize = 1024;

/// One watch's share of the gateway's limit on watches. Dropping the permit frees the share.
pub struct Permit {
    hub: Arc<Hub>,
    _share: Share,
}

/// The methods that the streams and the health report call.
impl Hub {
    pub fn new(context: Arc<Context>) -> Arc<Self> {
        let (queue, state) = Default::default();
        let watchers = Shares::new(held::ETCD_WATCHES, context.config.max_watchers);
        let pages = Pages::new(Arc::clone(&context));
        Arc::new(Self { pages, checks: Checks::new(Arc::clone(&context)), context, queue, watchers, state })
    }

    /// Registers a stream, and starts the keeper unless it runs already.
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

    /// Notes that the gateway has stopped. The keeper and the readers then end with the last stream.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
    }

    /// Counts a new watch against the limits of the gateway and of its user.
    pub fn permit(self: &Arc<Self>, user: Option<&Arc<str>>, key_bytes: usize) -> Result<Permit, Denial> {
        let share = self.watchers.take(user, 1 + key_bytes / KEY_BYTES_PER_WATCH)?;
        self.context.metrics.watchers.inc();
        Ok(Permit { hub: Arc::clone(self), _share: share })
    }

    /// Returns the start revision and the resolved revision of the oldest running reader that covers these keys.
    /// Returns `None` until such a reader is open.
    pub fn reach(&self, keys: &KeyRange) -> Option<(i64, i64)> {
        let state = self.state.lock();
        let running = state.spans.feeds(keys).filter(|(_, span, _)| span.is_running());
        running.map(|(_, _, feed)| (feed.start, feed.ring.mark)).min()
    }

    /// Returns the revision at or before which a watcher may have missed an event that arrived late (W8), or 0.
    pub fn broken(&self) -> i64 {
        self.state.lock().broken
    }

    /// Returns the next revisions above `after`, if a ring that covers these keys has them.
    pub fn read(&self, keys: &KeyRange, after: i64) -> Option<Piece> {
        self.state.lock().spans.next(keys, after)?.1.ring.read(after).filter(|piece| piece.mark > after)
    }

    /// Asks the readers of these keys to advance their resolved ts to `revision` now, even if no key changes. The
    /// revision must come from a timestamp that the TSO has given, because the readers keep polling the stores until
    /// they reach it.
    pub fn want(&self, keys: &KeyRange, revision: i64) {
        let state = self.state.lock();
        let feeds = state.spans.all.values().filter(|span| span.keys.overlaps(keys)).flat_map(|span| &span.feed);
        feeds.for_each(|feed| feed.handle.want(revision::timestamp(revision)));
    }

    /// Returns how long all readers that cover these keys have waited for a region or the coordinator.
    pub fn silence(&self, keys: &KeyRange) -> Duration {
        let state = self.state.lock();
        let heard = state.spans.all.values().filter(|span| span.has(keys)).map(|span| span.heard).max();
        heard.map_or(Duration::ZERO, |heard| self.context.host().now().since(heard))
    }

    /// Returns how long the resolved ts of the slowest span has stood still, and the cause if it is known. The time is
    /// zero without a span.
    pub fn delay(&self) -> (Duration, Option<String>) {
        let state = self.state.lock();
        let slowest = state.spans.all.values().filter(|span| span.is_current()).min_by_key(|span| span.risen);
        let Some(Span { feed, risen, failure, .. }) = slowest else { return (Duration::ZERO, None) };
        let stall = feed.as_ref().and_then(|feed| feed.handle.status().stall);
        let cause = stall.map(|stall| stall.to_string()).or_else(|| failure.as_ref().map(WatchError::to_string));
        (self.context.host().now().since(*risen), cause)
    }
}

/// The methods that the keeper and the readers call.
impl Hub {
    /// Returns the ranges to keep reading, and the watched ranges that none of them covers. `wake_up` is dropped, which
    /// wakes the caller, when another uncovered range is watched.
    ///
    /// With `shrinks`, all watched ranges count as uncovered, and replace the spans that enclose them. A span that
    /// nobody watches stays for `SpanBounds::period`, for the next waiter of an etcd lock, or for a client that
    /// reconnects.
    pub fn survey(&self, shrinks: bool, wake_up: oneshot::Sender<()>) -> (Vec<KeyRange>, Vec<KeyRange>) {
        let now = self.context.host().now();
        let state = &mut *self.state.lock();
        state.wake_up = Some(wake_up);
        let mut open = Vec::<KeyRange>::new();
        for watched_range in state.streams.values().filter_map(|place| place.watched_range.as_ref()) {
            let is_served = state.spans.serve(watched_range, now);
            if !is_served || shrinks {
                open.push(watched_range.clone());
            }
        }
        let mut staying = state.spans.used(now, self.context.config.spans.period);
        staying.retain(|keys| !shrinks || !open.iter().any(|watched_range| keys.encloses(watched_range)));
        (staying, open)
    }

    /// Makes `ranges` the current spans, and returns those that need a reader; see [`Spans::replace`].
    ///
    /// Returns `None` if nothing is left to do, and the keeper must then end. This is decided and recorded while the
    /// state's mutex is held, so a new stream either keeps this keeper alive or starts the next one.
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

    /// Notes that a span's reader has opened, and will deliver the events above `start`.
    pub fn open(&self, id: SpanId, start: i64, handle: WatchHandle) {
        let mut state = self.state.lock();
        state.spans.open(id, start, handle);
        state.wake_all();
    }

    /// Notes that a span's reader has failed. After an event that arrived late, the streams cancel all their watchers.
    pub fn fail(&self, id: SpanId, failure: WatchError) {
        let State { spans, broken, .. } = &mut *self.state.lock();
        if matches!(failure, WatchError::LateVersion { .. }) {
            *broken = spans.all.values().flat_map(|span| &span.feed).map(|feed| feed.ring.mark).fold(*broken, i64::max);
        }
        spans.all.entry(id).and_modify(|span| span.failure = Some(failure));
    }

    /// Appends a reader's batch to the ring of its span, and wakes the streams that it concerns. `is_heard` is false
    /// while the reader waits for a region or the coordinator.
    pub fn publish(&self, id: SpanId, piece: Piece, is_heard: bool) -> Result<(), WatchError> {
        let commits = piece.commits.clone();
        let mut keys: Vec<&[u8]> = commits.iter().flat_map(|commit| &commit.events).map(ring::key).collect();
        keys.sort_unstable();
        // The events of an oversized revision were dropped. Its keys are unknown, so it may concern any stream.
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
                    // No event concerns this stream, so it advances in its sleep. It may already be ahead of this ring,
                    // if it has read from another span before.
                    sleeper.position = sleeper.position.max(mark);
                }
            }
            self.settle(state);
        }
        woken.into_iter().for_each(Waker::wake);
        Ok(())
    }

    /// Ends the readers of replaced spans that are no longer needed, and updates the metric of the rings' memory.
    fn settle(&self, state: &mut State) {
        let has_ended = state.spans.settle(self.context.host().now(), self.context.config.spans.period);
        if has_ended {
            state.wake_all();
        }
        self.context.metrics.ring_bytes.set(state.spans.bytes() as i64);
    }
}

impl State {
    /// Wakes all streams, so that each one chooses its span again.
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

    /// Sets the stream's watched range, and wakes the keeper if no current span covers it.
    pub fn set_watched_range(&self, keys: Option<KeyRange>) {
        let state = &mut *self.hub.state.lock();
        let is_served = keys.as_ref().is_none_or(|keys| state.spans.serve(keys, self.hub.context.host().now()));
        if !is_served {
            state.wake_up = None;
        }
        state.streams.entry(self.id).and_modify(|place| place.watched_range = keys);
    }

    /// Returns what follows `position` for these keys, or `None` if the stream must wait.
    pub fn next(&self, keys: &KeyRange, position: i64) -> Option<Next> {
        self.with_place(|place, spans| {
            let Some((id, feed)) = spans.next(keys, position) else { return gap(spans, keys, position).map(Next::Gap) };
            if feed.ring.mark <= position {
                return None;
            }
            let has_switched = place.span.replace(id).is_some_and(|last| last != id);
            // `planted!` injects a deliberate bug for mutation tests. In production the next line does nothing.
            planted!("switch-repeats-events", position = if has_switched { feed.ring.floor } else { position });
            feed.ring.read(position).map(Next::Events)
        })
    }

    /// Puts the stream to sleep until the next event in `keys`. With `waits_for_mark`, the next rise of the resolved ts
    /// wakes it too. Returns false, and does nothing, if the hub already has work for the stream.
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

    /// Ends the stream's sleep. Returns the revision up to which no event has concerned it, or `None` if it did not
    /// sleep.
    pub fn wake(&self) -> Option<i64> {
        self.with_place(|place, _| {
            place.is_outdated = false;
            Some(place.sleeper.take()?.position)
        })
    }
}

/// Returns the lowest floor above `position` among the rings that cover these keys. The stream can go on from there.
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
