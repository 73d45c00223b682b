//! The index of the *journal*, from which a store answers the polls of watches without a scan of the disk. The index
//! has a list of the new versions and a table of the locks in the watched ranges. It also records for which keys the
//! two are complete (W9, W10).
//!
//! The *tap* is the observer of apply that reports each change. A *row* is one encoded user key. A *part* is a range of
//! keys in the same state. Its *since* is the timestamp above which the list has all its versions. A part *begins* when
//! it gets ready for watches: its locks are scanned, and it gets its first *since*.
//!
//! Invariants:
//! - For a part with a *since*, the table has each lock that has passed the tap and can hold back the resolved ts. The
//!   list has each version above *since* that has passed the tap.
//! - Other parts have no locks in the table, unless they are beginning.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use layer::Local;
use observe::TxnMetrics;
use observe::metrics::txn::JournalPart;
use types::{KeyRange, Timestamp, planted};

use super::bounds::{JournalBounds, entry_bytes, lock_entry_bytes};
use super::queue::region_of;
use super::range_map::RangeMap;
use crate::key::within;
use crate::record::LockHead;

/// A full list drops 1/16 of its bound at once. Each drop must look up the regions of the dropped versions, and a batch
/// shares these look-ups.
const DROPPED_SHARE: usize = 16;
/// The most bytes that one drop frees below the list's bound.
const MAX_DROPPED_BYTES: usize = 128 << 10;
/// The most parts. Beyond this number, a drop of versions raises *since* for all keys, so that the parts merge.
const MAX_PARTS: usize = 16 << 10;

/// What the journal knows about a range of keys. A range begins by passing through `Unknown`, `Scanning`, `Scanned` and
/// `Since`, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Unwatched,
    /// The part's locks did not fit into the table, or could not be read. The part begins anew after a pause.
    Crowded,
    /// The tap is on, and the part waits for the scan of its locks.
    Unknown,
    /// A scan reads the locks. Meanwhile the table also takes the changes from the tap.
    Scanning,
    /// The table has all locks of the part, which now waits for a new timestamp from the TSO.
    Scanned,
    /// The table has all locks of the part, and the list has all its versions above this timestamp.
    Since(Timestamp),
}

impl Part {
    /// Returns whether the journal has all locks of the part, and all its versions above `after`.
    pub(crate) fn reaches(self, after: Timestamp) -> bool {
        matches!(self, Self::Since(since) if since <= after)
    }

    pub(super) fn is_beginning(self) -> bool {
        matches!(self, Self::Unknown | Self::Scanning | Self::Scanned)
    }

    fn raised(self, to: Timestamp) -> Self {
        if let Self::Since(since) = self { Self::Since(since.max(to)) } else { self }
    }
}

/// A version in the list: its commit timestamp and its row.
pub(crate) type Listed = (Timestamp, Bytes);

/// The list of versions, the table of locks, and the state of each key.
pub(crate) struct Index {
    store: Arc<dyn Local>,
    metrics: Arc<TxnMetrics>,
    bounds: JournalBounds,
    parts: RangeMap<Part>,
    versions: BTreeSet<Listed>,
    version_bytes: usize,
    /// An upper bound for the commit timestamps of all dropped versions. A part that is beginning has no *since* that a
    /// drop could raise, so its first *since* must be at least this timestamp.
    pub(super) dropped: Timestamp,
    /// The locks by their rows. `None` stands for a row that was unlocked during the scan of its part. That entry keeps
    /// the scan from adding the older lock, which its snapshot may still have.
    locks: BTreeMap<Bytes, Option<LockHead>>,
    lock_bytes: usize,
    /// Whether some part may be in the state `Unknown`. The journal's background task must then scan that part's locks.
    pub(super) needs_scan: bool,
}

impl Index {
    pub(super) fn new(store: &Arc<dyn Local>, metrics: &Arc<TxnMetrics>, bounds: JournalBounds) -> Self {
        Self {
            store: Arc::clone(store),
            metrics: Arc::clone(metrics),
            bounds,
            parts: RangeMap::new(Part::Unwatched),
            versions: BTreeSet::new(),
            version_bytes: 0,
            dropped: Timestamp::ZERO,
            locks: BTreeMap::new(),
            lock_bytes: 0,
            needs_scan: false,
        }
    }

    pub(crate) fn part(&self, row: &[u8]) -> Part {
        self.parts.get(row)
    }

    /// Returns the parts of a range whose state satisfies `is_wanted`.
    pub(crate) fn select(&self, range: &KeyRange, is_wanted: impl Fn(Part) -> bool) -> Vec<KeyRange> {
        self.parts.select(range, is_wanted)
    }

    /// Returns the versions of all ranges after the position `(after, after_row)`, sorted by commit timestamp and row.
    /// Without a row, the result begins above the timestamp `after`.
    pub(crate) fn versions(&self, after: Timestamp, after_row: Option<Bytes>) -> impl Iterator<Item = &Listed> {
        let start = after_row.map_or_else(|| Included((after.next(), Bytes::new())), |row| Excluded((after, row)));
        self.versions.range((start, Unbounded))
    }

    pub(super) fn lock_count(&self) -> usize {
        self.locks.len()
    }

    /// Returns the locks of a range, sorted by their rows.
    pub(crate) fn locks(&self, range: &KeyRange) -> impl Iterator<Item = (&Bytes, &LockHead)> {
        self.locks.range::<[u8], _>(bounds(range)).filter_map(|(row, head)| Some((row, head.as_ref()?)))
    }

    /// Sets the state `to` for those keys of a range whose state satisfies `is_wanted`, and returns these keys. Their
    /// locks leave the table, unless the new state is `Scanned` or `Since`.
    pub(super) fn shift(&mut self, range: &KeyRange, is_wanted: impl Fn(Part) -> bool, to: Part) -> Vec<KeyRange> {
        let shifted = self.parts.select(range, is_wanted);
        for part in &shifted {
            self.parts.set(part, to);
            let keeps_locks = matches!(to, Part::Scanned | Part::Since(_));
            let rows = self.locks.range::<[u8], _>(bounds(part)).filter(|(_, head)| head.is_none() || !keeps_locks);
            for row in rows.map(|(row, _)| row.clone()).collect::<Vec<_>>() {
                self.remove_lock(&row);
            }
        }
        self.needs_scan |= to == Part::Unknown && !shifted.is_empty();
        shifted
    }

    /// Applies a change of a lock that the tap has reported. `None` means that the row has no lock that can hold back
    /// the resolved ts.
    pub(super) fn set_lock(&mut self, row: Bytes, head: Option<LockHead>) {
        match self.parts.get(&row) {
            Part::Unwatched | Part::Crowded | Part::Unknown => {}
            Part::Scanned | Part::Since(_) if head.is_none() => self.remove_lock(&row),
            Part::Scanning | Part::Scanned | Part::Since(_) => self.insert_lock(row, head),
        }
    }

    /// Adds a lock that the scan has found, unless the tap has reported the row. The tap wins, even if its report is
    /// older than the scan's snapshot, because the tap will also report all later changes.
    pub(super) fn add_scanned_lock(&mut self, row: Bytes, head: LockHead) {
        if self.parts.get(&row) == Part::Scanning && !self.locks.contains_key(&row) {
            self.insert_lock(row, Some(head));
        }
    }

    fn insert_lock(&mut self, row: Bytes, head: Option<LockHead>) {
        self.lock_bytes += lock_entry_bytes(&row, head.as_ref());
        let old = self.locks.insert(row.clone(), head);
        self.lock_bytes -= old.map_or(0, |old| lock_entry_bytes(&row, old.as_ref()));
        if self.lock_bytes > self.bounds.lock_bytes {
            self.metrics.journal_full[JournalPart::Locks].inc();
            self.shift(&region_of(&*self.store, &row), |part| part != Part::Unwatched, Part::Crowded);
        }
    }

    fn remove_lock(&mut self, row: &[u8]) {
        self.lock_bytes -= self.locks.remove(row).map_or(0, |old| lock_entry_bytes(row, old.as_ref()));
    }

    /// Adds a version that the tap has reported.
    pub(super) fn add_version(&mut self, version: Listed) {
        let bytes = entry_bytes(&version.1);
        let is_new = self.versions.insert(version);
        self.version_bytes += if is_new { bytes } else { 0 };
        if self.version_bytes > self.bounds.journal_bytes {
            self.drop_oldest();
        }
    }

    /// Adds the result of a scan of the disk: all versions of `range` above `after` and up to `resolved`, sorted by
    /// their rows. A part that is complete above `resolved` then becomes complete above `after`, if its versions fit
    /// into the list. So other watches need not repeat the scan (W22).
    pub(super) fn backfill(&mut self, range: &KeyRange, after: Timestamp, resolved: Timestamp, versions: &[Listed]) {
        for part in self.parts.select(range, |part| part.reaches(resolved) && !part.reaches(after)) {
            let versions = within(versions, &part, |(_, row)| row);
            let bytes: usize = versions.iter().map(|(_, row)| entry_bytes(row)).sum();
            if self.version_bytes + bytes <= self.bounds.journal_bytes && self.parts.len() < MAX_PARTS / 2 {
                self.parts.set(&part, Part::Since(after));
                versions.iter().cloned().for_each(|version| self.add_version(version));
            }
        }
        self.report();
    }

    /// Drops the oldest versions to make room in the list. *Since* rises only in the regions of the dropped versions,
    /// so a hot region does not force readers to scan the cold ones (W10).
    fn drop_oldest(&mut self) {
        self.metrics.journal_full[JournalPart::Versions].inc();
        let goal = self.bounds.journal_bytes - (self.bounds.journal_bytes / DROPPED_SHARE).min(MAX_DROPPED_BYTES);
        let mut regions = BTreeMap::<Bytes, (KeyRange, Timestamp)>::new();
        let mut newest = Timestamp::ZERO;
        while self.version_bytes > goal {
            let (commit_ts, row) = self.versions.pop_first().expect("the bytes are those of the versions");
            self.version_bytes -= entry_bytes(&row);
            newest = commit_ts;
            match regions.range_mut::<[u8], _>((Unbounded, Included(&row[..]))).next_back() {
                Some((_, (range, since))) if range.contains(&row) => *since = commit_ts,
                _ => {
                    let range = region_of(&*self.store, &row);
                    // A merge may have replaced a region with the same start meanwhile. The new range then encloses the
                    // old one.
                    regions.insert(range.start.clone(), (range, commit_ts));
                }
            }
        }
        if planted!("drop-keeps-since") {
            return;
        }
        self.dropped = self.dropped.max(newest);
        regions.values().for_each(|(range, since)| self.parts.update(range, |part| part.raised(*since)));
        if self.parts.len() > MAX_PARTS {
            self.forget_up_to(newest);
        }
    }

    /// Drops all versions at or below a timestamp, and raises *since* to it for all keys.
    pub(super) fn forget_up_to(&mut self, timestamp: Timestamp) {
        self.dropped = self.dropped.max(timestamp);
        self.parts.update(&KeyRange::all(), |part| part.raised(timestamp));
        let newer = self.versions.split_off(&(timestamp.next(), Bytes::new()));
        let older = std::mem::replace(&mut self.versions, newer);
        self.version_bytes -= older.iter().map(|(_, row)| entry_bytes(row)).sum::<usize>();
    }

    pub(super) fn report(&self) {
        self.metrics.journal_bytes[JournalPart::Versions].set(self.version_bytes as i64);
        self.metrics.journal_bytes[JournalPart::Locks].set(self.lock_bytes as i64);
    }
}

/// Converts a range, which must not be empty, into bounds for `BTreeMap::range`.
fn bounds(range: &KeyRange) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Included(&range.start), range.end_bound().map_or(Unbounded, Excluded))
}
