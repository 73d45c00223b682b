//! The table of regions: by id, by key and by store.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use types::{Instant, KeyRange, RegionDescriptor, RegionId, Term};

use super::hot::HotRegions;
use super::info::RegionInfo;
use super::rates::Rates;
use super::records::Records;
use super::report::{RegionLoad, RegionReport};
use super::stale_routes::{StaleRoute, StaleRoutes};
use super::store_index::StoreIndex;

/// Why the table refuses a report. Nothing has changed then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportError {
    /// No leader can have sent it; the reason.
    Invalid(&'static str),
    /// The table knows a newer state.
    Stale {
        /// The region that is newer: the same one, or one that overlaps it.
        holder: RegionId,
        /// The term, conf_ver or version.
        what: &'static str,
        /// The number in the report.
        reported: u64,
        /// The number in the table.
        known: u64,
    },
    /// Another peer has reported as the leader of this term.
    TwoLeaders(Term),
}

/// How many regions are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionCounts {
    /// All of them.
    pub known: usize,
    /// Those whose leader has reported.
    pub with_leader: usize,
}

/// Where a client is sent with a key.
#[derive(Clone, Copy, Debug)]
pub enum Route<'a> {
    /// To the region that claims it.
    Region(&'a RegionInfo),
    /// To the last region that had the key, because no region claims it at the moment.
    Stale(&'a StaleRoute),
}

impl<'a> Route<'a> {
    /// The region, or the part of it that no other region claims.
    pub fn info(self) -> &'a RegionInfo {
        match self {
            Self::Region(info) => info,
            Self::Stale(stale_route) => &stale_route.part,
        }
    }
}

/// A descriptor, ordered by its first key. It costs the index one pointer, and no copy of the key.
#[derive(Clone, Debug)]
struct ByStart(Arc<RegionDescriptor>);

impl Borrow<[u8]> for ByStart {
    fn borrow(&self) -> &[u8] {
        &self.0.range.start
    }
}

impl Ord for ByStart {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.range.start.cmp(&other.0.range.start)
    }
}

impl PartialOrd for ByStart {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByStart {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByStart {}

/// Regions that share no key.
#[derive(Clone, Debug, Default)]
pub struct RegionTable {
    by_id: Records,
    by_key: BTreeSet<ByStart>,
    by_store: StoreIndex,
    hot: HotRegions,
    stale_routes: StaleRoutes,
    with_leader: usize,
    system: Option<RegionInfo>,
}

/// Changes.
impl RegionTable {
    /// An empty table that keeps at most so many stale routes.
    pub fn with_stale_routes(most: usize) -> Self {
        Self { stale_routes: StaleRoutes::new(most), ..Self::default() }
    }

    /// Adds a region that no leader has reported, so that clients have a route before the first report.
    ///
    /// # Panics
    /// When a leader has reported to this table, or the table has a region with the same id or first key.
    pub fn seed(&mut self, region: RegionDescriptor) {
        assert_eq!(self.with_leader, 0, "a table is seeded before the first report");
        self.insert(RegionInfo::unreported(region));
    }

    /// Takes the report of a leader. Removes the older regions that share a key with it, and returns their ids.
    ///
    /// # Errors
    /// [`ReportError`].
    pub fn report(&mut self, mut report: RegionReport, now: Instant) -> Result<Vec<RegionId>, ReportError> {
        if let Some(reason) = report.defect() {
            return Err(ReportError::Invalid(reason));
        }
        self.check_term(&report)?;
        report.retain_members();
        let id = report.id();
        let has_same_keys =
            |known: &&mut RegionInfo| known.heard.is_some() && known.descriptor().range == report.descriptor.range;
        let removed = if report.is_system() {
            self.check_epoch(&report.descriptor)?;
            self.system = Some(RegionInfo { report, heard: Some(now), split: now });
            Vec::new()
        } else if let Some(known) = self.by_id.get_mut(id).filter(has_same_keys) {
            if known.report.descriptor == report.descriptor {
                // The index by key points to the old descriptor. So the old one stays, and its equal is freed.
                report.descriptor = Arc::clone(&known.report.descriptor);
            } else {
                check_epoch(&report.descriptor, known.descriptor())?;
                compact(&mut report.descriptor, known.descriptor().range.clone());
                self.by_key.replace(ByStart(Arc::clone(&report.descriptor)));
            }
            report.load = report.load.or(known.report.load);
            self.by_store.update(&known.report, &report);
            self.hot.report(&report, now);
            // Only now, because the hot regions must count each sample once.
            report.sample = report.sample.or(known.report.sample);
            (known.report, known.heard) = (report, Some(now));
            Vec::new()
        } else {
            self.replace(report, now)?
        };
        Ok(removed)
    }

    /// Removes a region without leaving a route for its keys.
    pub(crate) fn forget(&mut self, region: RegionId) {
        self.remove(region);
        self.hot.forget(region);
    }

    /// Takes a region's first report, or one with another range.
    fn replace(&mut self, mut report: RegionReport, now: Instant) -> Result<Vec<RegionId>, ReportError> {
        let shared = self.with_shared_keys(&report.descriptor.range);
        compact(&mut report.descriptor, shared);
        let descriptor = Arc::clone(&report.descriptor);
        let RegionDescriptor { id, range, epoch, .. } = &*descriptor;
        // All checks stand before the first change, so a refused report leaves the table as it was.
        self.check_epoch(&descriptor)?;
        let mut removed = Vec::new();
        for other in self.overlapping(range).map(RegionInfo::descriptor).filter(|other| other.id != *id) {
            check_not_older(other.id, "version", epoch.version, other.epoch.version)?;
            removed.push(other.id);
        }

        let before = self.remove(*id);
        let mut others: Vec<RegionInfo> = Vec::new();
        for other in &removed {
            others.extend(self.remove(*other));
        }
        removed.iter().for_each(|other| self.forget(*other));
        // A region that has just absorbed others has not measured their load yet.
        let absorbed = others.iter().filter(|other| range.encloses(&other.descriptor().range));
        let own = report.load.or(before.as_ref().and_then(|before| before.report.load));
        report.load = absorbed.fold(own, |load, other| RegionLoad::sum(load, other.report.load));
        let unsplit =
            before.as_ref().filter(|before| before.heard.is_some() && range.encloses(&before.descriptor().range));
        // The sample in the report of a split is about the keys of all parts.
        let has_split = unsplit.is_none() && before.as_ref().is_some_and(|before| before.heard.is_some());
        if has_split {
            self.hot.forget(*id)
        } else {
            self.hot.report(&report, now)
        }
        self.insert(RegionInfo { report, heard: Some(now), split: unsplit.map_or(now, |before| before.split) });

        // The claim comes first: it frees places among the stale routes, whose number is bounded.
        self.stale_routes.claim(range);
        before.iter().chain(&others).for_each(|had| self.stale_routes.keep(had, &had.descriptor().range, range));
        Ok(removed)
    }

    /// An equal range, whose borders use the memory of the neighbours' borders.
    fn with_shared_keys(&self, range: &KeyRange) -> KeyRange {
        let left = self.last_start(Bound::Excluded(&range.start)).map(|left| &left.range.end);
        let right = self.by_key.get(&range.end[..]).map(|right| &right.0.range.start);
        let start = left.filter(|key| **key == range.start).map_or_else(|| shareable(&range.start), Bytes::clone);
        KeyRange { start, end: right.map_or_else(|| shareable(&range.end), Bytes::clone) }
    }

    fn insert(&mut self, info: RegionInfo) {
        debug_assert!(self.overlapping(&info.descriptor().range).next().is_none(), "regions share no key");
        let is_new = self.by_key.insert(ByStart(Arc::clone(&info.report.descriptor)));
        assert!(is_new, "a region with the same first key was removed before");
        if let Some(report) = info.reported() {
            self.by_store.add(report);
            self.with_leader += 1;
        }
        self.by_id.insert(info);
    }

    fn remove(&mut self, region: RegionId) -> Option<RegionInfo> {
        let info = self.by_id.remove(region)?;
        let indexed = self.by_key.take(&info.start()[..]).map(|indexed| indexed.0.id);
        assert_eq!(indexed, Some(region), "the index by key holds each region");
        if let Some(report) = info.reported() {
            self.by_store.remove(report);
            self.with_leader -= 1;
        }
        Some(info)
    }
}

/// Questions.
impl RegionTable {
    /// Refuses a descriptor whose range or members are older than those in the table.
    ///
    /// # Errors
    /// `Stale`.
    pub fn check_epoch(&self, region: &RegionDescriptor) -> Result<(), ReportError> {
        self.region(region.id).map_or(Ok(()), |known| check_epoch(region, known.descriptor()))
    }

    fn check_term(&self, report: &RegionReport) -> Result<(), ReportError> {
        let Some(known) = self.region(report.id()).and_then(RegionInfo::reported) else { return Ok(()) };
        check_not_older(report.id(), "term", report.term.0, known.term.0)?;
        if known.term == report.term && known.leader.id != report.leader.id {
            // A report that is also out of date is refused as such.
            self.check_epoch(&report.descriptor)?;
            return Err(ReportError::TwoLeaders(report.term));
        }
        Ok(())
    }

    /// Whether every key is in a region whose leader has reported. Walks the whole table.
    pub fn is_complete(&self) -> bool {
        let mut ranges = self.by_key.iter().map(|region| &region.0.range);
        // The key at which the next region must begin; `None` behind the last key.
        let next = ranges.try_fold(Some(&[][..]), |next, range| {
            (next == Some(&range.start[..])).then(|| Some(&range.end[..]).filter(|end| !end.is_empty()))
        });
        self.with_leader == self.by_id.len() && next == Some(None)
    }

    /// Whether each region has reported at a moment or later. Walks the table up to the first region that has not.
    pub(crate) fn has_reported_since(&self, moment: Instant) -> bool {
        self.records().all(|info| info.heard >= Some(moment))
    }

    /// The hot regions with their smoothed rates, ordered by id.
    pub fn hot(&self) -> impl ExactSizeIterator<Item = (RegionId, Rates)> {
        self.hot.all()
    }

    /// A region's smoothed rates; `None` unless the region is hot.
    pub fn rates(&self, region: RegionId) -> Option<Rates> {
        self.hot.rates(region)
    }

    /// How many regions the table holds.
    pub fn counts(&self) -> RegionCounts {
        RegionCounts { known: self.by_id.len(), with_leader: self.with_leader }
    }

    /// A region by its id, also the system region.
    pub fn region(&self, id: RegionId) -> Option<&RegionInfo> {
        self.by_id.get(id).or_else(|| self.system().filter(|system| system.descriptor().id == id))
    }

    /// The system region, if it has reported.
    pub fn system(&self) -> Option<&RegionInfo> {
        self.system.as_ref()
    }

    /// The region that holds a key.
    pub fn region_at(&self, key: &[u8]) -> Option<&RegionInfo> {
        self.last_start(Bound::Included(key))
            .filter(|found| found.range.contains(key))
            .map(|found| self.record(found.id))
    }

    /// The region that ends right before a key.
    pub(super) fn region_ending_at(&self, key: &[u8]) -> Option<&RegionInfo> {
        self.last_start(Bound::Excluded(key)).filter(|found| found.range.end == *key).map(|found| self.record(found.id))
    }

    /// All regions, ordered by start key.
    pub fn regions(&self) -> impl Iterator<Item = &RegionInfo> {
        self.by_key.iter().map(|region| self.record(region.0.id))
    }

    /// The regions that share a key with a range, ordered by start key.
    pub fn overlapping<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = &'a RegionInfo> {
        let holder = self.last_start(Bound::Included(&range.start)).filter(|found| found.range.contains(&range.start));
        let first = holder.map_or(&range.start, |holder| &holder.range.start);
        self.by_key
            .range::<[u8], _>((Bound::Included(&first[..]), Bound::Unbounded))
            .take_while(move |found| !range.is_empty() && range.is_below_end(&found.0.range.start))
            .map(|found| self.record(found.0.id))
    }

    /// Where a client is sent with a key; nowhere when no region ever had it.
    pub fn route_at(&self, key: &[u8]) -> Option<Route<'_>> {
        self.region_at(key).map(Route::Region).or_else(|| self.stale_routes.at(key).map(Route::Stale))
    }

    /// The route that ends where the route of a key begins.
    pub fn route_before(&self, key: &[u8]) -> Option<Route<'_>> {
        let start = self.route_at(key)?.info().start();
        self.region_ending_at(start).map(Route::Region).or_else(|| self.stale_routes.ending_at(start).map(Route::Stale))
    }

    /// The routes for the keys of a range, ordered by start key. A region with unclaimed keys may be there more than
    /// once, with the rest of its range.
    pub fn routes<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = &'a RegionInfo> {
        let mut regions = self.overlapping(range).peekable();
        let mut stale_routes = self.stale_routes.overlapping(range).map(|stale_route| &stale_route.part).peekable();
        std::iter::from_fn(move || match (regions.peek(), stale_routes.peek()) {
            (Some(region), Some(stale_route)) if stale_route.start() < region.start() => stale_routes.next(),
            (None, _) => stale_routes.next(),
            _ => regions.next(),
        })
    }

    /// When a hot region's load was last at [`Rates::WARM`] or above.
    pub(crate) fn last_warm(&self, region: RegionId) -> Option<Instant> {
        self.hot.last_warm(region)
    }

    /// When a region was split last; at the earliest, when its first report came.
    pub(crate) fn last_split(&self, region: RegionId) -> Option<Instant> {
        self.region(region).filter(|info| info.heard.is_some()).map(|info| info.split)
    }

    /// All regions, ordered by id.
    pub(super) fn records(&self) -> impl Iterator<Item = &RegionInfo> {
        self.records_from(RegionId(0))
    }

    /// The regions with this id or a higher one, ordered by id.
    pub(crate) fn records_from(&self, first: RegionId) -> impl Iterator<Item = &RegionInfo> {
        self.by_id.iter_from(first)
    }

    pub(super) fn by_store(&self) -> &StoreIndex {
        &self.by_store
    }

    pub(super) fn hot_regions(&self) -> &HotRegions {
        &self.hot
    }

    fn record(&self, id: RegionId) -> &RegionInfo {
        self.region(id).expect("each region of an index has a record")
    }

    /// The last region whose first key is within a bound.
    fn last_start(&self, bound: Bound<&[u8]>) -> Option<&RegionDescriptor> {
        self.by_key.range::<[u8], _>((Bound::Unbounded, bound)).next_back().map(|found| &*found.0)
    }
}

/// An equal key that several owners can share. A short key lies in one allocation with the count of its owners.
fn shareable(key: &Bytes) -> Bytes {
    let mut short = [0; 40];
    let Some(used) = short.get_mut(..key.len()) else { return key.clone() };
    used.copy_from_slice(key);
    Bytes::from_owner(short).slice(..key.len())
}

/// Prepares a descriptor for its stay in the table: it gets an equal range whose memory is shared, and loses its spare
/// room.
fn compact(descriptor: &mut Arc<RegionDescriptor>, range: KeyRange) {
    // A copy of a descriptor that others share would take more than it saves.
    let Some(descriptor) = Arc::get_mut(descriptor) else { return };
    descriptor.range = range;
    descriptor.peers.shrink_to_fit();
}

fn check_epoch(region: &RegionDescriptor, known: &RegionDescriptor) -> Result<(), ReportError> {
    check_not_older(region.id, "version", region.epoch.version, known.epoch.version)?;
    check_not_older(region.id, "conf_ver", region.epoch.conf_ver, known.epoch.conf_ver)
}

fn check_not_older(holder: RegionId, what: &'static str, reported: u64, known: u64) -> Result<(), ReportError> {
    if reported < known { Err(ReportError::Stale { holder, what, reported, known }) } else { Ok(()) }
}
