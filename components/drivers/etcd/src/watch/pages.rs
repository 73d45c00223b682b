//! Pages of events that are older than the hub's rings, and the cache in which watchers share them.
//!
//! A stream only borrows a page. So a client that stops reading keeps no memory.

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

/// The most pages that a front reads at a time. Each read has this part of the memory.
pub const LANES: usize = 8;
/// A revision above this size and above the memory of a lane is *large*. Only one lane at a time reads such revisions.
const LARGE_BYTES: usize = 1 << 20;
/// The cache has at most so many pages, each for so long.
const MAX_PAGES: usize = 1024;
const MAX_AGE: Duration = Duration::from_secs(30);
/// So many new readers within that age are a *crowd*, as after a restart. One page of all keys may serve the rest.
const CROWD: usize = 16;
/// That page needs a scan of all keys, which a large cluster gives up after this time.
const CROWD_TIMEOUT: Duration = Duration::from_secs(1);

/// The events that a watcher needs.
#[derive(Clone, PartialEq, Eq)]
pub struct Subject {
    pub keys: KeyRange,
    pub has_previous: bool,
}

pub enum Fetched {
    /// The events from the watcher's position on. If they are gone, the watcher fetches again.
    Events(Weak<Ring>),
    /// The watcher can go on only at this revision: the history begins there, or the revision before it is too large.
    Compacted(i64),
}

struct Page {
    subject: Subject,
    ring: Arc<Ring>,
    /// It stands at the page's end. A new reader would scan the range again.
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

/// The readers that were opened lately.
#[derive(Default)]
struct Crowd {
    readers: usize,
    oldest: i64,
    is_served: bool,
    ends: Instant,
}

pub struct Pages {
    context: Arc<Context>,
    /// The newest comes first.
    cache: Mutex<VecDeque<Page>>,
    large: Turns<()>,
    crowd: Mutex<Crowd>,
    /// The other lanes wait here while the page for a crowd is read.
    entrance: Turns<()>,
}

impl Pages {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, cache: Mutex::default(), large: Turns::new(), crowd: Mutex::default(), entrance: Turns::new() }
    }

    /// A page in the cache that has the next events.
    pub fn find(&self, subject: &Subject, after: i64) -> Option<Fetched> {
        let fits = |page: &&Page| {
            (page.ring.floor..page.ring.mark).contains(&after)
                && page.subject.has_previous >= subject.has_previous
                && page.subject.keys.encloses(&subject.keys)
        };
        self.cache.lock().iter().find(fits).map(|page| Fetched::Events(Arc::downgrade(&page.ring)))
    }

    /// A page with the events above a revision: from the cache, or else from the stores.
    pub async fn get(&self, subject: &Subject, after: i64, goal: i64) -> Result<Fetched, WatchError> {
        self.serve_crowd(goal).await;
        match self.find(subject, after) {
            Some(found) => Ok(found),
            None => self.read(subject, after, goal).await,
        }
    }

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
        // Without this page each watcher reads its own.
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

    /// Reads until a page is full, or has reached the goal.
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

    /// The reader of the page before, or else a new one.
    async fn reader(&self, subject: &Subject, after: i64) -> Result<Reader, WatchError> {
        let is_before = |page: &&mut Page| page.ring.mark == after && page.subject == *subject && page.reader.is_some();
        let waiting = self.cache.lock().iter_mut().find(is_before).and_then(|page| page.reader.take());
        if let Some(reader) = waiting {
            return Ok(reader);
        }
        let config = &self.context.config;
        let limits = Limits { catch_up_bytes: self.round_bytes(), batch_bytes: self.round_bytes() };
        // It ends before the present, so a subscription at the stores would be in vain.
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

    fn round_bytes(&self) -> usize {
        self.lane_bytes().div_ceil(2).min(Limits::default().batch_bytes)
    }

    /// Keeps the newest pages that fit. The newest page above half of the cache stays beside them, or small pages
    /// might never let a stream see it.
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
