//! The new versions and the locks of the watched ranges, and for which keys they are complete (W9, W10).
//!
//! Invariants:
//! - In a part with a *since*, the table has each lock that has passed the tap and can hold the resolved timestamp. The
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

/// A full list drops this share of its bound at once, so that the dropped versions share the looks for their regions.
const DROPPED_SHARE: usize = 16;
/// But it drops at most so many bytes beyond its excess.
const MAX_DROPPED_BYTES: usize = 128 << 10;
/// With more parts, a dropped version raises *since* for all keys.
const MAX_PARTS: usize = 16 << 10;

/// What the journal knows of some keys. A range begins by passing the states in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Unwatched,
    /// The locks did not fit. The part begins anew after a pause.
    Crowded,
    /// The tap is on, and the part must begin.
    Unknown,
    /// A scan reads the locks. The table follows the tap meanwhile.
    Scanning,
    /// The table is complete, and the part waits for a new timestamp.
    Scanned,
    /// The list is complete above this timestamp.
    Since(Timestamp),
}

impl Part {
    /// Whether the locks are complete, and the versions above a timestamp.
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
    /// No dropped version lies above it. A part that is beginning has no *since* that a drop could raise.
    pub(super) dropped: Timestamp,
    /// `None` for a row that was unlocked during the scan of its part. The scan may still find the older lock.
    locks: BTreeMap<Bytes, Option<LockHead>>,
    lock_bytes: usize,
    /// Whether a part may be `Unknown`.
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

    /// The keys of a range whose state is wanted.
    pub(crate) fn select(&self, range: &KeyRange, is_wanted: impl Fn(Part) -> bool) -> Vec<KeyRange> {
        self.parts.select(range, is_wanted)
    }

    /// The versions of all ranges behind a cursor, by commit timestamp and row. Without a row the cursor is behind its
    /// timestamp.
    pub(crate) fn versions(&self, after: Timestamp, after_row: Option<Bytes>) -> impl Iterator<Item = &Listed> {
        let start = after_row.map_or_else(|| Included((after.next(), Bytes::new())), |row| Excluded((after, row)));
        self.versions.range((start, Unbounded))
    }

    /// The locks of a range.
    pub(crate) fn locks(&self, range: &KeyRange) -> impl Iterator<Item = (&Bytes, &LockHead)> {
        self.locks.range::<[u8], _>(bounds(range)).filter_map(|(row, head)| Some((row, head.as_ref()?)))
    }

    /// Gives another state to those keys of a range whose state is wanted. Returns these keys.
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

    /// Takes a change of a lock from the tap.
    pub(super) fn set_lock(&mut self, row: Bytes, head: Option<LockHead>) {
        match self.parts.get(&row) {
            Part::Unwatched | Part::Crowded | Part::Unknown => {}
            Part::Scanned | Part::Since(_) if head.is_none() => self.remove_lock(&row),
            Part::Scanning | Part::Scanned | Part::Since(_) => self.insert_lock(row, head),
        }
    }

    /// Takes a lock from a scan. The tap wins: if its news are older than the scan's snapshot, it also brings the later
    /// ones.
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

    /// Takes a version from the tap.
    pub(super) fn add_version(&mut self, version: Listed) {
        let bytes = entry_bytes(&version.1);
        let is_new = self.versions.insert(version);
        self.version_bytes += if is_new { bytes } else { 0 };
        if self.version_bytes > self.bounds.journal_bytes {
            self.drop_oldest();
        }
    }

    /// Takes all versions that a range has above `after` and up to `resolved`, sorted by their rows. A part that is
    /// complete from `resolved` on then reaches back to `after`, if its versions find room (W22).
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

    /// Makes room in the list. *Since* rises only in the regions of the dropped versions, so cold regions keep theirs
    /// (W10).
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

/// The bounds of a range that is not empty.
fn bounds(range: &KeyRange) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Included(&range.start), range.end_bound().map_or(Unbounded, Excluded))
}
