//! The one change feed that the watches of an etcd gateway share. It runs while the gateway has watches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use txn::watch::{Start, WatchError, WatchHandle, WatchOptions};
use types::{Instant, KeyRange};

use super::fetch::Queue;
use super::pages::Pages;
use super::ring::{self, Assembly, Piece, Ring};
use crate::context::Context;
use crate::records::KEYS;
use crate::revision;

/// The reader goes on so long after the last stream, so that a client that connects again finds its events in the ring.
const LINGER: Duration = Duration::from_secs(30);
/// The pause after the reader has failed.
const PAUSE: Duration = Duration::from_millis(250);
/// How often old pages go, and the fetches of watchers that have left.
const UPKEEP_PERIOD: Duration = Duration::from_secs(1);

pub struct Hub {
    pub context: Arc<Context>,
    pub pages: Pages,
    pub queue: Mutex<Queue>,
    watchers: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The streams that have or had a watch.
    streams: BTreeMap<u64, Option<Sleeper>>,
    last_stream: u64,
    is_running: bool,
    /// `None` until the reader is open.
    reader: Option<(Ring, WatchHandle)>,
    /// When the ring's mark has last risen, or the reader was started.
    risen: Instant,
    /// When the last stream has left.
    left: Instant,
    failure: Option<WatchError>,
    /// The ring's mark when a version has last come below a mark. A watcher that has begun by then may lack that
    /// version.
    broken: i64,
    /// No further stream will come.
    is_closed: bool,
}

/// A stream that has seen all of the ring.
struct Sleeper {
    /// Only events in this range wake the stream. `None` if each new mark does.
    keys: Option<KeyRange>,
    /// `None` once the stream is woken.
    waker: Option<Waker>,
    /// No event up to this revision concerns the stream.
    position: i64,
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
    count: usize,
}

impl Hub {
    pub fn new(context: Arc<Context>) -> Arc<Self> {
        let (queue, watchers, state) = Default::default();
        Arc::new(Self { pages: Pages::new(Arc::clone(&context)), context, queue, watchers, state })
    }

    /// Starts the reader, unless it runs.
    pub fn subscribe(self: &Arc<Self>) -> Subscription {
        let mut state = self.state.lock();
        state.last_stream += 1;
        let id = state.last_stream;
        state.streams.insert(id, None);
        if !state.is_running {
            state.is_running = true;
            state.risen = self.context.host().now();
            self.context.host().spawn(Arc::clone(self).run());
        }
        Subscription { hub: Arc::clone(self), id }
    }

    /// Lets the reader end with the last stream.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
    }

    /// `None` at the bound.
    pub fn permit(self: &Arc<Self>, key_bytes: usize) -> Option<Permit> {
        let count = 1 + key_bytes / KEY_BYTES_PER_WATCH;
        let before = self.watchers.fetch_add(count, Ordering::Relaxed);
        self.context.metrics.watchers.inc();
        Some(Permit { hub: Arc::clone(self), count }).filter(|_| before + count <= self.context.config.max_watchers)
    }

    /// The revisions between which the ring has all events; `None` until the reader is open.
    pub fn span(&self) -> Option<(i64, i64)> {
        self.state.lock().reader.as_ref().map(|(ring, _)| (ring.floor, ring.mark))
    }

    /// The watchers that have begun at or before this revision may lack an event (W8).
    pub fn broken(&self) -> i64 {
        self.state.lock().broken
    }

    /// See [`Ring::read`].
    pub fn read(&self, after: i64) -> Option<Piece> {
        self.state.lock().reader.as_ref()?.0.read(after)
    }

    /// Asks the reader to reach a revision that the oracle has given, and not to wait for news.
    pub fn want(&self, revision: i64) {
        let handle = self.state.lock().reader.as_ref().map(|(_, handle)| handle.clone());
        handle.into_iter().for_each(|handle| handle.want(revision::timestamp(revision)));
    }

    /// How long the ring's mark has not risen. Zero without a reader.
    pub fn delay(&self) -> Duration {
        let state = self.state.lock();
        if state.is_running { self.context.host().now().since(state.risen) } else { Duration::ZERO }
    }

    /// Why the reader stands still, as far as that is known.
    pub fn obstacle(&self) -> Option<String> {
        let state = self.state.lock();
        let stall = state.reader.as_ref().and_then(|(_, handle)| handle.status().stall);
        stall.map(|stall| stall.to_string()).or_else(|| state.failure.as_ref().map(WatchError::to_string))
    }

    async fn run(self: Arc<Self>) {
        // Each new reader begins at the present. The streams then are behind the ring, and fetch the events in between.
        while let Err(failure) = self.follow().await {
            self.note(failure);
            self.context.host().sleep(PAUSE).await;
            let has_ended = self.end_if_unused();
            if has_ended {
                return;
            }
        }
    }

    fn note(&self, failure: WatchError) {
        let mut state = self.state.lock();
        if let (WatchError::LateVersion { .. }, Some((ring, _))) = (&failure, &state.reader) {
            state.broken = ring.mark;
        }
        state.failure = Some(failure);
    }

    async fn follow(&self) -> Result<(), WatchError> {
        let Context { config, metrics, .. } = &*self.context;
        let options = WatchOptions::default().previous(true);
        let mut watch =
            self.context.client().watch(config.cluster, KeyRange::prefix(KEYS), Start::Now, options).await?;
        {
            let mut state = self.state.lock();
            state.reader = Some((Ring::new(revision::of(watch.start())), watch.handle()));
            state.failure = None;
            state.streams.values_mut().flatten().filter_map(|sleeper| sleeper.waker.take()).for_each(Waker::wake);
        }
        let mut assembly = Assembly::new(config.max_revision_bytes(), true);
        let mut upkeep_due = Instant::ORIGIN;
        loop {
            let batch = watch.next().await.expect("a watch ends only after an error")?;
            self.publish(assembly.take(batch))?;
            let now = self.context.host().now();
            if now >= upkeep_due {
                upkeep_due = now + UPKEEP_PERIOD;
                self.pages.expire();
                self.queue.lock().prune();
            }
            metrics.watch_delay.set(self.delay().as_secs() as i64);
            let has_ended = self.end_if_unused();
            if has_ended {
                return Ok(());
            }
        }
    }

    fn publish(&self, piece: Piece) -> Result<(), WatchError> {
        let commits = piece.commits.clone();
        let mut keys: Vec<&[u8]> = commits.iter().flat_map(|commit| &commit.events).map(ring::key).collect();
        keys.sort_unstable();
        // A revision that is too large has lost its keys, and may concern each stream.
        let concerns_all = commits.iter().any(|commit| commit.events.is_empty());
        let has_key = |range: &KeyRange| {
            keys.get(keys.partition_point(|key| *key < &range.start[..])).is_some_and(|key| range.is_below_end(key))
        };
        let mut woken = Vec::new();
        {
            let State { streams, reader, risen, .. } = &mut *self.state.lock();
            let Some((ring, _)) = reader.as_mut() else { return Ok(()) };
            if piece.mark <= ring.mark {
                return ring.check(&piece);
            }
            ring.push(piece)?;
            ring.trim(self.context.config.ring_bytes);
            *risen = self.context.host().now();
            self.context.metrics.ring_bytes.set(ring.bytes as i64);
            for sleeper in streams.values_mut().flatten().filter(|sleeper| sleeper.waker.is_some()) {
                if concerns_all || sleeper.keys.as_ref().is_none_or(has_key) {
                    woken.extend(sleeper.waker.take());
                } else {
                    sleeper.position = ring.mark;
                }
            }
        }
        woken.into_iter().for_each(Waker::wake);
        Ok(())
    }

    /// The decision and the end are one step, so a new stream either keeps this reader or starts the next one.
    fn end_if_unused(&self) -> bool {
        let mut state = self.state.lock();
        let has_lingered = state.is_closed || self.context.host().now().since(state.left) >= LINGER;
        let is_unused = state.streams.is_empty() && has_lingered;
        if is_unused {
            state.is_running = false;
            state.reader = None;
            self.pages.clear();
            self.context.metrics.ring_bytes.set(0);
            self.context.metrics.watch_delay.set(0);
        }
        is_unused
    }
}

impl Subscription {
    /// Has the stream woken by the next event in `keys`, or by the next mark. False if the ring has passed `position`
    /// already.
    pub fn sleep(&self, position: i64, keys: Option<KeyRange>, waker: &Waker) -> bool {
        let mut state = self.hub.state.lock();
        let is_current = state.reader.as_ref().is_none_or(|(ring, _)| ring.mark <= position);
        if is_current {
            state.streams.insert(self.id, Some(Sleeper { keys, waker: Some(waker.clone()), position }));
        }
        is_current
    }

    /// Ends a sleep. Gives the revision up to which no event has concerned the stream.
    pub fn wake(&self) -> Option<i64> {
        Some(self.hub.state.lock().streams.get_mut(&self.id)?.take()?.position)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.hub.state.lock();
        state.streams.remove(&self.id);
        state.left = self.hub.context.host().now();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.hub.watchers.fetch_sub(self.count, Ordering::Relaxed);
        self.hub.context.metrics.watchers.dec();
    }
}
