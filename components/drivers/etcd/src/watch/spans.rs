//! The *spans* of an etcd gateway: the key ranges that it reads for its watches (E18).
//!
//! Each span has a *reader*, which is a change feed (a watch of the crate `txn`), and a *ring*, which buffers the
//! recent events. A ring has all events above the revision `floor`, up to its *mark*: the reader's resolved ts, as a
//! revision.
//!
//! The keys of a span never change. Each gRPC stream has a *watched range*, which encloses the keys of all its
//! watchers. When these ranges change, new spans *replace* the old one, and their readers begin at the present. The old
//! reader goes on until its resolved ts has reached their start, so that the streams can switch without a gap. This is
//! the *hand-over*.
//!
//! Each `planted!` switches on a deliberate bug for mutation tests, and is always false in production.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::channel::oneshot;
use txn::watch::{WatchError, WatchHandle};
use types::{Instant, KeyRange, planted};

use super::ring::Ring;

/// The most time for a hand-over. Without a limit, the old reader could wait for a region that nobody watches any more.
const MAX_HAND_OVER: Duration = Duration::from_secs(3);
/// The most replaced spans that keep their rings.
const MAX_REPLACED: usize = 8;

/// Identifies a span. A younger span has a larger id.
pub type SpanId = u64;

pub struct Span {
    pub keys: KeyRange,
    /// `None` until the reader is open.
    pub feed: Option<Feed>,
    /// When the resolved ts of the ring last rose.
    pub risen: Instant,
    /// When the reader last delivered a batch without waiting for a region or the coordinator.
    pub heard: Instant,
    /// The last error of the reader, until a new reader opens.
    pub failure: Option<WatchError>,
    /// When this span last covered the watched range of a stream.
    used: Instant,
    /// When the span was replaced; `None` while it is current.
    replaced: Option<Instant>,
    /// The reader ends when this is dropped.
    running: Option<oneshot::Sender<()>>,
}

/// An open reader, and the events that it has delivered.
pub struct Feed {
    /// The reader delivers the events above this revision.
    pub start: i64,
    pub ring: Ring,
    pub handle: WatchHandle,
}

/// A span for which the caller must run a reader, until `ended` completes.
pub struct NewSpan {
    pub id: SpanId,
    pub keys: KeyRange,
    pub ended: oneshot::Receiver<()>,
}

/// All spans of a gateway. Those that are not replaced are *current*, and no two current spans share a key.
#[derive(Default)]
pub struct Spans {
    pub all: BTreeMap<SpanId, Span>,
    last_id: SpanId,
}

impl Span {
    pub fn is_current(&self) -> bool {
        self.replaced.is_none()
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Returns whether this span covers all these keys.
    pub fn has(&self, keys: &KeyRange) -> bool {
        self.keys.encloses(keys) || planted!("outsider-joins") && self.keys.overlaps(keys)
    }
}

impl Spans {
    /// Returns the spans that cover all these keys, and whose reader has opened.
    pub fn feeds<'a>(&'a self, keys: &KeyRange) -> impl Iterator<Item = (SpanId, &'a Span, &'a Feed)> {
        self.all
            .iter()
            .filter_map(|(id, span)| if span.has(keys) { Some((*id, span, span.feed.as_ref()?)) } else { None })
    }

    /// Chooses the span from which a stream takes the events above `after`. That is the youngest span that already has
    /// them, or else the youngest one whose reader will deliver them.
    pub fn next(&self, keys: &KeyRange, after: i64) -> Option<(SpanId, &Feed)> {
        let reaching = self
            .feeds(keys)
            .filter(|(_, span, feed)| feed.ring.floor <= after && (after < feed.ring.mark || span.is_running()));
        reaching.max_by_key(|(id, _, feed)| (after < feed.ring.mark, *id)).map(|(id, _, feed)| (id, feed))
    }

    /// Marks the current span that covers a watched range as used. Returns false if there is no such span.
    pub fn serve(&mut self, watched_range: &KeyRange, now: Instant) -> bool {
        let span = self.all.values_mut().find(|span| span.is_current() && span.keys.encloses(watched_range));
        let Some(span) = span else { return false };
        span.used = now;
        true
    }

    /// Returns the ranges of the current spans that were used within the last `period`.
    pub fn used(&self, now: Instant, period: Duration) -> Vec<KeyRange> {
        let used = self.all.values().filter(|span| span.is_current() && now.since(span.used) < period);
        used.map(|span| span.keys.clone()).collect()
    }

    /// Makes these ranges the current spans, and returns the new ones. A span whose range is among them stays, and all
    /// others are replaced. The ranges must be sorted, and share no key.
    pub fn replace(&mut self, mut ranges: Vec<KeyRange>, now: Instant) -> Vec<NewSpan> {
        assert!(ranges.windows(2).all(|pair| !pair[0].overlaps(&pair[1])), "E18: the current spans share no key");
        for span in self.all.values_mut().filter(|span| span.is_current()) {
            match ranges.iter().position(|keys| *keys == span.keys) {
                Some(at) => drop(ranges.remove(at)),
                None => span.replaced = Some(now),
            }
        }
        ranges.into_iter().map(|keys| self.add(keys, now)).collect()
    }

    fn add(&mut self, keys: KeyRange, now: Instant) -> NewSpan {
        let (running, ended) = oneshot::channel();
        let span = Span {
            keys: keys.clone(),
            feed: None,
            risen: now,
            heard: now,
            failure: None,
            used: now,
            replaced: None,
            running: Some(running),
        };
        self.last_id += 1;
        self.all.insert(self.last_id, span);
        NewSpan { id: self.last_id, keys, ended }
    }

    /// Gives a span its new reader and an empty ring. Asks the readers of older, overlapping spans to reach `start`
    /// soon, which completes their hand-over.
    pub fn open(&mut self, id: SpanId, start: i64, handle: WatchHandle) {
        let Some(keys) = self.all.get(&id).map(|span| span.keys.clone()) else { return };
        for (_, older) in self.all.range_mut(..id).filter(|(_, older)| older.keys.overlaps(&keys)) {
            let Some(feed) = &mut older.feed else { continue };
            feed.handle.want(crate::revision::timestamp(start));
            if planted!("reader-switches-early") {
                feed.ring.mark = start;
                older.running = None;
            }
            if planted!("ring-has-one-floor") {
                older.keys = hull(Some(&older.keys), &keys);
            }
        }
        let span = self.all.get_mut(&id).expect("it was found above");
        span.feed = Some(Feed { start, ring: Ring::new(start), handle });
        span.failure = None;
    }

    /// Ends the readers whose hand-over is complete or has timed out, and drops the spans that were replaced a `period`
    /// ago. Returns whether a reader has ended.
    pub fn settle(&mut self, now: Instant, period: Duration) -> bool {
        let mut has_ended = false;
        let replaced = Vec::from_iter(self.all.iter().rev().filter_map(|(id, span)| Some((*id, span.replaced?))));
        for (younger, (id, since)) in replaced.into_iter().enumerate() {
            let is_surplus = younger >= MAX_REPLACED;
            if is_surplus || now.since(since) >= MAX_HAND_OVER || self.has_handed_over(&self.all[&id]) {
                has_ended |= self.all.get_mut(&id).and_then(|span| span.running.take()).is_some();
            }
            if is_surplus || !self.all[&id].is_running() && now.since(since) >= period {
                self.all.remove(&id);
            }
        }
        has_ended
    }

    /// Returns whether a replaced span has reached the start of each current span that overlaps it.
    fn has_handed_over(&self, old: &Span) -> bool {
        let Some(Feed { ring, .. }) = &old.feed else { return true };
        let mut successors = self.all.values().filter(|span| span.is_current() && span.keys.overlaps(&old.keys));
        successors.all(|span| span.feed.as_ref().is_some_and(|feed| feed.start <= ring.mark))
    }

    /// Returns the bytes in all rings.
    pub fn bytes(&self) -> usize {
        self.all.values().filter_map(|span| span.feed.as_ref()).map(|feed| feed.ring.bytes).sum()
    }

    /// Drops old events from the largest ring, so that all rings fit into `max_bytes`. One ring is enough if this is
    /// called after each push: the excess is at most what was pushed, and the largest ring has at least that much.
    pub fn trim(&mut self, max_bytes: usize) {
        let excess = self.bytes().saturating_sub(max_bytes);
        let rings = self.all.values_mut().filter_map(|span| Some(&mut span.feed.as_mut()?.ring));
        if let Some(largest) = rings.max_by_key(|ring| ring.bytes) {
            largest.trim(largest.bytes.saturating_sub(excess));
        }
    }
}

/// Returns the smallest range that encloses both ranges.
pub fn hull(one: Option<&KeyRange>, other: &KeyRange) -> KeyRange {
    let Some(one) = one else { return other.clone() };
    let last = if one.end.is_empty() || !other.is_below_end(&one.end) { one } else { other };
    KeyRange::new((&one.start).min(&other.start).clone(), last.end.clone())
}

/// Merges ranges into at most `most` sorted ranges that share no key. Each given range lies within one of the results.
pub fn cut(mut ranges: Vec<KeyRange>, most: usize) -> Vec<KeyRange> {
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    ranges.dedup_by(|next, last| {
        let overlaps = last.overlaps(next);
        if overlaps {
            *last = hull(Some(last), next);
        }
        overlaps
    });
    // Keep the gaps between the neighbours with the shortest common prefix, and close the others. Keys with a long
    // common prefix are near each other, and often belong to one application.
    let common = |at: &usize| {
        ranges[at - 1].start.iter().zip(&ranges[*at].start).take_while(|(one, other)| one == other).count()
    };
    let mut gaps = Vec::from_iter(1..ranges.len());
    gaps.sort_by_key(common);
    gaps.truncate(most - 1);
    let mut spans = Vec::<KeyRange>::new();
    for (at, range) in ranges.into_iter().enumerate() {
        match spans.last_mut() {
            Some(last) if !gaps.contains(&at) => last.end = range.end,
            _ => spans.push(range),
        }
    }
    spans
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::seed::Rng;

    use super::*;

    #[test]
    fn each_range_lies_in_one_span_and_spans_share_no_key() {
        let mut rng = Rng::new(5);
        for most in (1..5).cycle().take(2000) {
            let mut key = || Bytes::from_iter((0..rng.below(4)).map(|_| rng.below(4) as u8));
            let ranges = Vec::from_iter((0..6).map(|_| KeyRange::new(key(), key())).filter(|range| !range.is_empty()));
            let spans = cut(ranges.clone(), most);
            assert!(spans.len() <= most && spans.windows(2).all(|pair| !pair[0].overlaps(&pair[1])), "{spans:?}");
            assert!(ranges.iter().all(|range| spans.iter().any(|span| span.encloses(range))), "{ranges:?}");
            assert_eq!(cut(spans.clone(), most), spans);
        }
    }

    #[test]
    fn neighbours_stay_apart_until_the_bound_joins_the_nearest() {
        let ranges = vec![KeyRange::new("a", "b/1"), KeyRange::new("b/1", "b/2"), KeyRange::new("b/2", "")];
        assert_eq!(cut(ranges.clone(), 3), ranges);
        assert_eq!(cut(ranges, 2), [KeyRange::new("a", "b/1"), KeyRange::new("b/1", "")]);
    }
}
