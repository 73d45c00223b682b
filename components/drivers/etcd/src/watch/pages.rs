//! Reads old events from the stores, for watchers that are behind the gateway's buffers of recent events.
//!
//! A *page* has all events of one key range between two revisions. It is stored as a `Ring`, whose `floor` and `mark`
//! are these revisions. A *reader* is the change feed (a watch of the crate `txn`) that delivers the events. A few
//! worker tasks, called *lanes*, read pages at the same time.
//!
//! The pages lie in a cache, where watchers share them. A stream has only a weak reference to its page, so a client
//! that stops reading pins no memory.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use txn::watch::{ByteWatch, Limits, Start, WatchError, WatchOptions};
use types::{Instant, KeyRange};

use super::ring::{Assembly, Ring};
use crate::context::Context;
use crate::turns::Turns;
use crate::{records, revision};

/// The most pages that a gateway reads at a time. Each read gets an equal share of `Config::ring_bytes`.
pub const LANES: usize = 8;
/// A revision is *large* if it exceeds both this size and the memory share of a lane. Only one lane at a time reads
/// large revisions.
const LARGE_BYTES: usize = 1 << 20;
/// The most pages in the cache.
const MAX_PAGES: usize = 1024;
/// How long a page stays in the cache.
const MAX_AGE: Duration = Duration::from_secs(30);
/// This number of new readers within `MAX_AGE` is a burst, as when all clients resume after a restart. The gateway then
/// reads one page of all keys, which may serve the remaining watchers.
const CROWD: usize = 16;
/// The most time for that page of all keys. It needs a scan of all keys, which takes too long in a large cluster.
const CROWD_TIMEOUT: Duration = Duration::from_secs(1);

/// Which events a watcher needs: its key range, and whether with previous values.
#[derive(Clone, PartialEq, Eq)]
pub struct Subject {
    pub keys: KeyRange,
    pub has_previous: bool,
}

/// The result of a request for a page.
pub enum Fetched {
    /// A page with the next events of the watcher. If the page has left the cache, the watcher asks again.
    Events(Weak<Ring>),
    /// The watcher must be cancelled, and can resume only at this revision. Either the history begins there, or the
    /// revision before it is too large to deliver.
    Compacted(i64),
}

struct Page {
    subject: Subject,
    ring: Arc<Ring>,
    /// The reader, stopped at the end of this page. The next page goes on with it, because a new reader would scan the
    /// range again.
    reader: Option<Reader>,
    read_at: Instant,
}

struct Reader {
    watch: ByteWatch,
    assembly: Assembly,
    bytes: usize,
}

impl Page {
    fn bytes(&self) -> usize {
        let KeyRange { start, end } = &self.subject.keys;
        start.len() + end.len() + self.ring.bytes + self.reader.as_ref().map_or(0, |reader| reader.bytes)
    }
}

/// Counts the readers that were opened recently, to detect a burst.
#[derive(Default)]
struct Crowd {
    readers: usize,
    /// The lowest revision from which one of these readers has started.
    oldest: i64,
    /// Whether the page of all keys was already tried for this burst.
    is_served: bool,
    /// When the count begins anew.
    ends: Instant,
}

pub struct Pages {
    context: Arc<Context>,
    /// The cached pages, the newest first.
    cache: Mutex<VecDeque<Page>>,
    /// The queue of the lanes that have met a large revision.
    large: Turns<()>,
    crowd: Mutex<Crowd>,
    /// The other lanes wait in this queue while one reads the page of all keys for a burst.
    entrance: Turns<()>,
}

impl Pages {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, cache: Mutex::default(), large: Turns::new(), crowd: Mutex::default(), entrance: Turns::new() }
    }

    /// Returns a cached page that has the next events above `after`, if there is one.
    pub fn find(&self, subject: &Subject, after: i64) -> Option<Fetched> {
        let fits = |page: &&Page| {
            (page.ring.floor..page.ring.mark).contains(&after)
                && page.subject.has_previous >= subject.has_previous
                && page.subject.keys.encloses(&subject.keys)
        };
        self.cache.lock().iter().find(fits).map(|page| Fetched::Events(Arc::downgrade(&page.ring)))
    }

    /// Returns a page with the events above `after`: from the cache, or else from the stores. A new page ends when it
    /// is full, or has reached the revision `goal`.
    pub async fn get(&self, subject: &Subject, after: i64, goal: i64) -> Result<Fetched, WatchError> {
        self.serve_crowd(goal).await;
        match self.find(subject, after) {
            Some(found) => Ok(found),
            None => self.read(subject, after, goal).await,
        }
    }

    /// Reads one page of all keys into the cache, once for each burst of new readers.
    async fn serve_crowd(&self, goal: i64) {
        let _turn = self.entrance.wait(()).await;
        let oldest = {
            let mut crowd = self.crowd.lock();
            if crowd.readers < CROWD || std::mem::replace(&mut crowd.is_served, true) {
                return;
            }
            crowd.oldest
        };
        let host = self.context.host();
        let all = Subject { keys: KeyRange::all(), has_previous: true };
        // A failure or a timeout does no harm: each watcher then reads a page of its own range.
        let _ = host.before(host.now() + CROWD_TIMEOUT, Box::pin(self.read(&all, oldest, goal))).await;
    }

    fn count_reader(&self, after: i64) {
        let now = self.context.host().now();
        let mut crowd = self.crowd.lock();
        if now >= crowd.ends {
            *crowd = Crowd { readers: 0, oldest: after, is_served: false, ends: now + MAX_AGE };
        }
        crowd.readers += 1;
        crowd.oldest = crowd.oldest.min(after);
    }

    /// Reads a page from the stores, until it is full or has reached `goal`, and puts it into the cache.
    async fn read(&self, subject: &Subject, after: i64, goal: i64) -> Result<Fetched, WatchError> {
        let max_revision_bytes = self.context.config.max_revision_bytes();
        let Reader { mut watch, mut assembly, .. } = self.reader(subject, after).await?;
        watch.handle().want(revision::timestamp(goal));
        let mut ring = Ring::new(after);
        let mut large_turn = None;
        while ring.mark < goal && 2 * ring.bytes < self.round_bytes() {
            let piece = assembly.take(watch.next().await.expect("a watch ends only after an error")?);
            let commits = piece.commits.iter().map(Arc::as_ref).chain(assembly.open());
            let (bytes, revision) = commits.map(|commit| (commit.bytes, commit.revision)).max().unwrap_or_default();
            if bytes > max_revision_bytes {
                return Ok(Fetched::Compacted(revision + 1));
            }
            if bytes > self.lane_bytes().max(LARGE_BYTES) && large_turn.is_none() {
                large_turn = Some(self.large.wait(()).await);
            }
            ring.push(piece)?;
        }
        let bytes = self.round_bytes() + watch.handle().plan_bytes() + assembly.open().map_or(0, |open| open.bytes);
        let reader = (ring.mark < goal).then_some(Reader { watch, assembly, bytes });
        let ring = Arc::new(ring);
        let fetched = Fetched::Events(Arc::downgrade(&ring));
        self.insert(Page { subject: subject.clone(), ring, reader, read_at: self.context.host().now() });
        Ok(fetched)
    }

    /// Takes the reader of the cached page that ends at `after`, or else opens a new reader.
    async fn reader(&self, subject: &Subject, after: i64) -> Result<Reader, WatchError> {
        let is_before = |page: &&mut Page| page.ring.mark == after && page.subject == *subject && page.reader.is_some();
        let waiting = self.cache.lock().iter_mut().find(is_before).and_then(|page| page.reader.take());
        if let Some(reader) = waiting {
            return Ok(reader);
        }
        let config = &self.context.config;
        let limits = Limits { catch_up_bytes: self.round_bytes(), batch_bytes: self.round_bytes() };
        // This reader stops before it reaches the present. So it has the option `slow`, with which it does not
        // subscribe to new changes at the stores.
        let options =
            WatchOptions { previous: true, slow: true, limits, plan_bytes: self.lane_bytes(), ..Default::default() };
        let start = Start::After(revision::timestamp(after));
        let watch =
            self.context.client().watch(config.cluster, records::stored_range(&subject.keys), start, options).await?;
        self.count_reader(after);
        Ok(Reader { watch, assembly: Assembly::new(config.max_revision_bytes(), subject.has_previous), bytes: 0 })
    }

    fn lane_bytes(&self) -> usize {
        self.context.config.ring_bytes.div_ceil(LANES)
    }

    /// Returns the most bytes that a reader takes from the stores at a time.
    fn round_bytes(&self) -> usize {
        self.lane_bytes().div_ceil(2).min(Limits::default().batch_bytes)
    }

    /// Adds a page to the cache, and keeps the newest pages that fit. One page that exceeds half of the cache may stay
    /// in addition. Otherwise small pages could always evict it before its stream has read it.
    fn insert(&self, page: Page) {
        let max_bytes = self.context.config.ring_bytes;
        let mut cache = self.cache.lock();
        cache.push_front(page);
        cache.truncate(MAX_PAGES);
        let (mut bytes, mut has_large) = (0, false);
        cache.retain(|page| {
            let own = page.bytes();
            if own > max_bytes / 2 {
                return !std::mem::replace(&mut has_large, true);
            }
            bytes += own;
            bytes <= max_bytes
        });
    }

    pub fn expire(&self) {
        let now = self.context.host().now();
        self.cache.lock().retain(|page| now.since(page.read_at) < MAX_AGE);
    }

    pub fn clear(&self) {
        self.cache.lock().clear();
    }
}
