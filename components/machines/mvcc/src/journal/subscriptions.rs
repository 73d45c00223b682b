//! The watched ranges of a store, the requests that wait for their changes, and the alarm for late versions (W8 to
//! W10).
//!
//! A version is *late* if it is applied at or below a resolved ts that the store has already told a reader. Only a
//! faulty client can cause that. The watch has then missed a change, and must end.
//!
//! A *row* is one encoded user key. The *cover* is the set of ranges under a valid leader lease, and each of its states
//! has a number. The *journal* is the store's in-memory list of the new versions in the watched ranges. A range's
//! *since* is the timestamp above which the journal lists all its versions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use bytes::Bytes;
use futures::channel::oneshot;
use types::{Instant, KeyRange, KeySet, Timestamp};

use super::cover::NumberedCover;
use super::index::Listed;
use crate::key::within;
use crate::pending::add_waiter;

/// The most subscriptions of a store. Beyond this number, the least recently used one ends.
pub(super) const MAX_SUBSCRIPTIONS: usize = 4096;

/// One watched range. All readers of the same range share it.
pub(crate) struct Subscription {
    range: KeyRange,
    used: Instant,
    /// An upper bound for the commit timestamps of the range's versions in the journal, and for the first *since* of
    /// each part of the range. A reader that has reached this timestamp has nothing new to read.
    pub(crate) newest: Timestamp,
    /// The largest resolved ts that an answer has told a reader, and the number of the cover for which it holds.
    promise: (Timestamp, u64),
    /// The last late version of the range, with the value that the store's counter `alarms` had after it.
    pub(crate) late: Option<(u64, Listed)>,
    /// The mean size of the changes in the last answer that reached its size limit; zero before the first one.
    pub(crate) change_bytes: Arc<AtomicUsize>,
    awaits_news: Vec<(Timestamp, oneshot::Sender<Timestamp>)>,
    awaits_change: Vec<oneshot::Sender<()>>,
}

impl Subscription {
    /// Returns a receiver that completes when a lock of the range changes, or when the journal loses or regains a part
    /// of the range. The receiver completes with an error, because its sender is dropped.
    pub(crate) fn change(&mut self) -> oneshot::Receiver<()> {
        add_waiter(&mut self.awaits_change)
    }

    /// Notes that an answer has promised `resolved` for the keys that have been in the cover since the state
    /// `cover_number`.
    pub(crate) fn promise(&mut self, resolved: Timestamp, cover_number: u64) {
        self.promise = self.promise.max((resolved, cover_number));
    }

    fn raise(&mut self, to: Timestamp, due_news: &mut DueNews) {
        self.newest = self.newest.max(to);
        let due = self.awaits_news.extract_if(.., |(after, _)| *after < self.newest);
        due_news.extend(due.map(|(_, waiter)| (waiter, self.newest)));
    }
}

/// The requests whose wait for news is over, each with the timestamp that it gets.
type DueNews = Vec<(oneshot::Sender<Timestamp>, Timestamp)>;

#[derive(Default)]
pub(crate) struct Subscriptions {
    all: BTreeMap<(Bytes, Bytes), Subscription>,
    /// The largest `newest` of any subscription so far. A new subscription begins with this value.
    newest: Timestamp,
    /// The number of alarms for late versions so far.
    pub(crate) alarms: u64,
    due_news: DueNews,
}

impl Subscriptions {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn get(&mut self, range: &KeyRange) -> &mut Subscription {
        self.all.get_mut(&(range.start.clone(), range.end.clone())).expect("each request subscribes its range first")
    }

    /// Returns a receiver that gets the range's [`newest`](Subscription::newest) once that lies above `after`.
    pub(super) fn news(&mut self, range: &KeyRange, after: Timestamp) -> oneshot::Receiver<Timestamp> {
        let (sender, receiver) = oneshot::channel();
        let own = self.get(range);
        if own.newest > after {
            let _ = sender.send(own.newest);
        } else {
            own.awaits_news.retain(|(_, waiter)| !waiter.is_canceled());
            own.awaits_news.push((after, sender));
        }
        receiver
    }

    /// Takes the news that the changes since the last call have brought. The caller must send them.
    pub(super) fn take_due_news(&mut self) -> DueNews {
        std::mem::take(&mut self.due_news)
    }

    /// Notes a use of a range. Returns whether its subscription is new.
    pub(super) fn touch(&mut self, range: &KeyRange, now: Instant) -> bool {
        let before = self.all.len();
        let subscription = self.all.entry((range.start.clone(), range.end.clone())).or_insert_with(|| Subscription {
            range: range.clone(),
            used: now,
            newest: self.newest,
            promise: (Timestamp::ZERO, 0),
            late: None,
            change_bytes: Arc::default(),
            awaits_news: Vec::new(),
            awaits_change: Vec::new(),
        });
        subscription.used = subscription.used.max(now);
        self.all.len() > before
    }

    /// Ends the least recently used subscription, but never that of `kept`. Returns the keys that no subscription
    /// watches any more.
    pub(super) fn end_oldest(&mut self, kept: &KeyRange) -> KeySet {
        let oldest = self.all.values().filter(|own| own.range != *kept).min_by_key(|own| own.used);
        let range = oldest.map(|own| own.range.clone());
        self.end(|own| Some(&own.range) == range.as_ref())
    }

    /// Ends all subscriptions whose last use satisfies `is_old`. Returns the keys that no subscription watches any
    /// more.
    pub(super) fn end_unused(&mut self, is_old: impl Fn(Instant) -> bool) -> KeySet {
        self.end(|own| is_old(own.used))
    }

    fn end(&mut self, ends: impl Fn(&Subscription) -> bool) -> KeySet {
        let mut free: KeySet = self.all.values().filter(|own| ends(own)).map(|own| own.range.clone()).collect();
        if !free.is_empty() {
            self.all.retain(|_, own| !ends(own));
            self.all.values().for_each(|own| free.remove(&own.range));
        }
        free
    }

    /// Tells the subscriptions of new versions and of the rows whose locks have changed, and wakes their waiting
    /// requests. Both lists must be sorted by row. Returns the number of new alarms for late versions.
    pub(super) fn hear(&mut self, versions: &[Listed], locked: &[Bytes], cover: &NumberedCover) -> u64 {
        let before = self.alarms;
        for own in self.all.values_mut() {
            if !own.awaits_change.is_empty() && !within(locked, &own.range, |row| row).is_empty() {
                own.awaits_change.clear();
            }
            let versions = within(versions, &own.range, |(_, row)| row);
            let Some(newest) = versions.iter().map(|(commit_ts, _)| *commit_ts).max() else { continue };
            let (resolved, number) = own.promise;
            let is_late = |(commit_ts, row): &&Listed| *commit_ts <= resolved && cover.stamp(row).lasts_since(number);
            if let Some(late) = versions.iter().find(is_late) {
                self.alarms += 1;
                own.late = Some((self.alarms, late.clone()));
            }
            self.newest = self.newest.max(newest);
            own.raise(newest, &mut self.due_news);
        }
        self.alarms - before
    }

    /// Wakes the requests that wait on `parts`, whose state in the journal has changed. If the parts have got a
    /// *since*, they may have versions up to it that the journal does not list, so `newest` rises to it.
    pub(super) fn hear_of_parts(&mut self, parts: &[KeyRange], since: Timestamp) {
        if parts.is_empty() {
            return;
        }
        self.newest = self.newest.max(since);
        let parts: KeySet = parts.iter().cloned().collect();
        for own in self.all.values_mut().filter(|own| parts.overlaps(&own.range)) {
            own.awaits_change.clear();
            own.raise(since, &mut self.due_news);
        }
    }
}
