//! Counts the reads and writes of each region, and lists the regions that had any. So no reader of the counts walks
//! over all regions.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::time::Duration;

use apply::Written;
use parking_lot::{Mutex, RwLock};
use types::seed::Seed;
use types::{Instant, KeyRange, RegionId};

use super::effort::EffortMeter;
use super::ends::EndBound;
use super::samples::{SampledKeys, Samples};
use super::served::{RequestKind, Served, ServedRequests};

/// What passed through a region on this store since the store was opened.
///
/// What is written counts on every member, as it is applied; requests and reads count where they are made, and only
/// from about the time on when the store began to lead the region. The counts begin again at zero when the region
/// leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionFlow {
    /// Keys that were put, deleted or swapped; a delete-range counts as one.
    pub written_keys: u64,
    /// Bytes of these keys and their values.
    pub written_bytes: u64,
    /// Keys that were read.
    pub read_keys: u64,
    /// Bytes of these keys and their values.
    pub read_bytes: u64,
    /// Requests that wrote or read.
    pub requests: u64,
}

impl RegionFlow {
    /// What came since an earlier moment.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            written_keys: self.written_keys.saturating_sub(earlier.written_keys),
            written_bytes: self.written_bytes.saturating_sub(earlier.written_bytes),
            read_keys: self.read_keys.saturating_sub(earlier.read_keys),
            read_bytes: self.read_bytes.saturating_sub(earlier.read_bytes),
            requests: self.requests.saturating_sub(earlier.requests),
        }
    }
}

/// About how much a region holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionSize {
    /// Bytes, as they lie on disk.
    pub bytes: u64,
    /// Keys.
    pub keys: u64,
}

/// How long a split may take before another one is begun: the region's epoch lets only one of them through.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A reader of the counters. Each reader has its own list of regions with news.
#[derive(Clone, Copy)]
pub(crate) enum Reader {
    SplitChecker,
    StoreReports,
    RegionReports,
}

const READERS: usize = 3;

type News = [Mutex<BTreeSet<RegionId>>; READERS];

/// A count of deleted keys.
#[derive(Default)]
pub(crate) struct Deletes {
    keys: AtomicU64,
    /// `keys` when a count last found too many living keys for a compaction.
    counted_at: AtomicU64,
}

impl Deletes {
    pub(crate) fn get(&self) -> u64 {
        self.keys.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, keys: u64) {
        self.keys.fetch_add(keys, Ordering::Relaxed);
    }

    /// Whether the deleted keys have grown by a quarter since the last count of the living keys. So the cost of all
    /// counts stays in proportion to the deletes.
    pub(crate) fn is_worth_counting(&self) -> bool {
        let counted_at = self.counted_at.load(Ordering::Relaxed);
        self.get() > counted_at.saturating_add(counted_at / 4)
    }

    pub(crate) fn note_counted(&self, deleted_keys: u64) {
        self.counted_at.store(deleted_keys, Ordering::Relaxed);
    }

    fn forget(&self) {
        self.keys.store(0, Ordering::Relaxed);
        self.note_counted(0);
    }
}

/// The counters of one region. Approximate values are enough for their readers, so they need no memory ordering.
pub(crate) struct Counters {
    region: RegionId,
    news: Arc<News>,
    /// Whether each reader's list has the region.
    is_listed: [AtomicBool; READERS],
    served: ServedRequests,
    written_keys: AtomicU64,
    written_bytes: AtomicU64,
    read_keys: AtomicU64,
    read_bytes: AtomicU64,
    requests: AtomicU64,
    /// Keys that were deleted and may still take space on this store's disk.
    pub(crate) deleted_keys: Deletes,
    /// Those of them that lay in `default`, where a layer keeps its long values.
    pub(crate) deleted_values: Deletes,
    has_new_deletes: AtomicBool,
    pub(crate) ends: EndBound,
    pub(crate) effort: EffortMeter,
    samples: Mutex<Samples>,
    size: Mutex<Option<RegionSize>>,
    /// The part of the size that lies in `default`.
    value_bytes: AtomicU64,
    /// Since when a split that the store began is under way.
    splitting: Mutex<Option<Instant>>,
    /// Whether a split that the store began has ended since this was asked last.
    ended: AtomicBool,
}

impl Counters {
    fn new(region: RegionId, news: Arc<News>, seed: u64) -> Self {
        Self {
            region,
            news,
            is_listed: Default::default(),
            served: ServedRequests::default(),
            written_keys: AtomicU64::default(),
            written_bytes: AtomicU64::default(),
            read_keys: AtomicU64::default(),
            read_bytes: AtomicU64::default(),
            requests: AtomicU64::default(),
            deleted_keys: Deletes::default(),
            deleted_values: Deletes::default(),
            has_new_deletes: AtomicBool::default(),
            ends: EndBound::default(),
            effort: EffortMeter::default(),
            samples: Mutex::new(Samples::new(seed)),
            size: Mutex::new(None),
            value_bytes: AtomicU64::default(),
            splitting: Mutex::new(None),
            ended: AtomicBool::default(),
        }
    }

    pub(crate) fn flow(&self) -> RegionFlow {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        RegionFlow {
            written_keys: read(&self.written_keys),
            written_bytes: read(&self.written_bytes),
            read_keys: read(&self.read_keys),
            read_bytes: read(&self.read_bytes),
            requests: read(&self.requests),
        }
    }

    pub(crate) fn served(&self) -> Served {
        self.served.get()
    }

    /// Puts the region on the readers' lists. Must follow the change that the readers shall see.
    pub(crate) fn announce(&self) {
        // Either this call sees a cleared flag, or the reader sees the change. On x86 the change is such a fence.
        if !cfg!(target_arch = "x86_64") {
            fence(Ordering::SeqCst);
        }
        for (list, is_listed) in self.news.iter().zip(&self.is_listed) {
            if !is_listed.load(Ordering::SeqCst) {
                is_listed.store(true, Ordering::SeqCst);
                list.lock().insert(self.region);
            }
        }
    }

    /// Counts a request that read.
    pub(crate) fn note_read(&self, kind: Option<RequestKind>, range: impl FnOnce() -> KeyRange, keys: u64, bytes: u64) {
        self.read_keys.fetch_add(keys, Ordering::Relaxed);
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.note_request(kind, range);
    }

    fn note_request<K: Borrow<KeyRange>>(&self, kind: Option<RequestKind>, keys: impl FnOnce() -> K) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if let Some(kind) = kind {
            self.served.note(kind);
        }
        self.announce();
        // The sample may miss a request, so no request waits for the lock.
        if let Some(mut samples) = self.samples.try_lock() {
            samples.note(keys);
        }
    }

    /// What the requests since the last call were about.
    pub(crate) fn take_samples(&self) -> SampledKeys {
        self.samples.lock().take()
    }

    /// Counts deleted keys.
    pub(crate) fn note_deleted(&self, keys: u64) {
        if keys > 0 {
            self.deleted_keys.add(keys);
            self.has_new_deletes.store(true, Ordering::SeqCst);
        }
    }

    /// Whether keys were deleted since this was asked last.
    pub(crate) fn take_new_deletes(&self) -> bool {
        self.has_new_deletes.swap(false, Ordering::SeqCst)
    }

    /// What was deleted is about to leave the disk.
    pub(crate) fn forget_deleted(&self) {
        self.deleted_keys.forget();
        self.deleted_values.forget();
    }

    pub(crate) fn size(&self) -> Option<RegionSize> {
        *self.size.lock()
    }

    pub(crate) fn set_size(&self, size: RegionSize) {
        *self.size.lock() = Some(size);
    }

    pub(crate) fn value_bytes(&self) -> u64 {
        self.value_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_value_bytes(&self, bytes: u64) {
        self.value_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether a split that the store began is under way. One whose answer has not come for long counts as ended.
    pub(crate) fn is_splitting(&self, now: Instant) -> bool {
        let since = *self.splitting.lock();
        if since.is_some_and(|since| now.since(since) >= SPLIT_TIMEOUT) {
            self.end_split();
            return false;
        }
        since.is_some()
    }

    pub(crate) fn begin_split(&self, now: Instant) {
        *self.splitting.lock() = Some(now);
    }

    pub(crate) fn end_split(&self) {
        self.ended.store(true, Ordering::Release);
        *self.splitting.lock() = None;
        self.announce();
    }

    /// Whether a split has ended since this was asked last.
    pub(crate) fn take_ended(&self) -> bool {
        self.ended.swap(false, Ordering::AcqRel)
    }
}

/// The counters of all regions that are written here or checked.
pub(crate) struct Flows {
    seed: Seed,
    news: Arc<News>,
    regions: RwLock<BTreeMap<RegionId, Arc<Counters>>>,
}

impl Flows {
    pub(crate) fn new(seed: Seed) -> Self {
        Self { seed, news: Arc::default(), regions: RwLock::default() }
    }

    pub(crate) fn get(&self, region: RegionId) -> Option<Arc<Counters>> {
        self.regions.read().get(&region).cloned()
    }

    /// The counters of a region of this store; new ones where there are none.
    pub(crate) fn open(&self, region: RegionId) -> Arc<Counters> {
        if let Some(counters) = self.get(region) {
            return counters;
        }
        let mut regions = self.regions.write();
        let fresh = || Arc::new(Counters::new(region, Arc::clone(&self.news), self.seed.hash(&[region.0])));
        Arc::clone(regions.entry(region).or_insert_with(fresh))
    }

    /// Forgets a region that has left the store, and tells the split checker.
    pub(crate) fn forget(&self, region: RegionId) {
        if self.regions.write().remove(&region).is_some() {
            self.news[Reader::SplitChecker as usize].lock().insert(region);
        }
        for reader in [Reader::StoreReports, Reader::RegionReports] {
            self.news[reader as usize].lock().remove(&region);
        }
    }

    /// The regions that had traffic, or a change of leader, since this reader asked last.
    pub(crate) fn take_news(&self, reader: Reader) -> BTreeSet<RegionId> {
        let news = std::mem::take(&mut *self.news[reader as usize].lock());
        // Before the reader reads the counts: a later change lists the region again.
        for counters in news.iter().filter_map(|region| self.get(*region)) {
            counters.is_listed[reader as usize].store(false, Ordering::SeqCst);
        }
        fence(Ordering::SeqCst);
        news
    }

    /// A region may have got ends that apply has not written.
    pub(super) fn forget_ends(&self, region: RegionId) {
        if let Some(counters) = self.get(region) {
            counters.ends.forget();
        }
    }

    /// Counts what a round of apply wrote.
    pub(crate) fn wrote(&self, written: BTreeMap<RegionId, Written>) {
        for (region, written) in written {
            let counters = self.open(region);
            counters.written_keys.fetch_add(written.keys, Ordering::Relaxed);
            counters.written_bytes.fetch_add(written.bytes, Ordering::Relaxed);
            counters.deleted_values.add(written.deleted_values);
            counters.note_deleted(written.deleted_keys);
            if let Some(end_ms) = written.earliest_end_ms.filter(|_| !types::planted!("bound-not-lowered")) {
                counters.ends.lower(end_ms);
            }
            counters.announce();
        }
    }

    /// Counts a request that writes. A client may name any region, so a region without counters gets none.
    pub(crate) fn note_write(&self, region: RegionId, kind: Option<RequestKind>, keys: &KeyRange) {
        if let Some(counters) = self.regions.read().get(&region) {
            counters.note_request(kind, || keys);
        }
    }

    /// Counts a request that read.
    pub(crate) fn note_read(&self, region: RegionId, range: &KeyRange, keys: u64, bytes: u64) {
        if let Some(counters) = self.regions.read().get(&region) {
            counters.note_read(None, || range.clone(), keys, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn what_passes_is_counted_by_region() {
        let flows = Flows::new(Seed(1));
        flows.wrote(BTreeMap::from([(
            RegionId(1),
            Written { keys: 2, bytes: 30, deleted_keys: 1, ..Written::default() },
        )]));
        flows.note_write(RegionId(1), None, &KeyRange::new("a", "b"));
        flows.note_read(RegionId(1), &KeyRange::new("c", "d"), 5, 70);
        let counters = flows.get(RegionId(1)).unwrap();
        let expected = RegionFlow { written_keys: 2, written_bytes: 30, read_keys: 5, read_bytes: 70, requests: 2 };
        assert_eq!(counters.flow(), expected);
        assert_eq!(counters.flow().since(RegionFlow { read_keys: 4, ..expected }).read_keys, 1);
        assert_eq!(counters.take_samples().ranges(), [KeyRange::new("a", "b"), KeyRange::new("c", "d")]);
    }

    #[test]
    fn each_reader_hears_of_traffic_once() {
        let flows = Flows::new(Seed(1));
        flows.open(RegionId(1));
        flows.open(RegionId(2));
        for _ in 0..2 {
            flows.note_write(RegionId(2), None, &KeyRange::all());
            for reader in [Reader::SplitChecker, Reader::StoreReports, Reader::RegionReports] {
                assert_eq!(flows.take_news(reader), BTreeSet::from([RegionId(2)]));
                assert!(flows.take_news(reader).is_empty());
            }
        }
    }

    #[test]
    fn a_clients_word_opens_no_counters() {
        let flows = Flows::new(Seed(1));
        flows.note_write(RegionId(9), None, &KeyRange::all());
        flows.note_read(RegionId(9), &KeyRange::all(), 1, 1);
        assert!(flows.get(RegionId(9)).is_none());
        flows.open(RegionId(1));
        flows.open(RegionId(2));
        flows.forget(RegionId(1));
        assert!(flows.get(RegionId(1)).is_none() && flows.get(RegionId(2)).is_some());
    }
}
