//! The snapshots that backups read page by page (K1).
//!
//! A snapshot is named by its region and its applied index. That [`Moment`] means the same data on every store and
//! after every restart, so no page can come from another moment than the one that was asked for.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::{Family, IterRange, RegionSnapshot, ends, meta};
use layer::ReadError;
use parking_lot::Mutex;
use proto::backup::{Export, Moment, Page, Pair};
use types::{ColumnFamily, Instant, KeyRange, RequestError, successor};

use super::query::{Found, Scan};

/// Most snapshots that a store keeps. Each one keeps overwritten data on the disk.
const MAX_KEPT: usize = 8;
/// A snapshot ends after this time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// After this time without a request, a snapshot gives its place to a new one. Its reader may have gone to another
/// leader.
const YIELD_AFTER: Duration = Duration::from_secs(5);

/// A page ends with the pair that reaches one of these bounds.
const PAGE_BYTES: usize = 2 << 20;
const PAGE_PAIRS: usize = 16 << 10;

/// The kept snapshots by region and index, each with the time of its last request.
#[derive(Default)]
pub(super) struct Exports(Mutex<BTreeMap<(u64, u64), (RegionSnapshot, Instant)>>);

/// A page that is being read.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenPage {
    at: Moment,
    family: ColumnFamily,
}

impl Exports {
    /// The snapshot and the scan for a page. `present` is the region at this moment. `None` if the wanted moment is
    /// lost.
    pub(super) fn open(
        &self,
        export: Export,
        present: RegionSnapshot,
        now: Instant,
    ) -> Result<Option<(RegionSnapshot, Scan, OpenPage)>, ReadError> {
        let invalid = |reason: String| RequestError::Invalid { reason };
        let family = ColumnFamily::from_number(export.column_family)
            .ok_or_else(|| invalid(format!("column family {} is unknown: use 0, 1 or 2", export.column_family)))?;
        // The index of the grant will not do: the snapshot may be newer.
        let region = present.descriptor.id;
        let state = meta::read_region(&*present.data, region)?.ok_or(RequestError::RegionNotFound { region })?;
        let present_moment = Moment { region_id: region.0, index: state.apply_state.applied.0 };
        let range = KeyRange::new(export.start, export.end);
        // No region has the id 0. Such a moment asks for one page of the present, and for no kept snapshot (X8).
        let is_single = export.at == Some(Moment::default());
        let at = export.at.filter(|_| !is_single).unwrap_or(present_moment);
        let is_present = at == present_moment;
        // Before a snapshot is kept for the caller. A later page comes from the same moment, which has no ends then.
        if !export.with_ends && is_present {
            let own = IterRange::new(range.intersect(&present.descriptor.range));
            if present.data.iter(Family::Expiry, own)?.seek_to_first()? {
                let reason =
                    "keys of this region expire, and this program would not save their ends: use a newer raftyard";
                return Err(invalid(reason.to_owned()).into());
            }
        }
        let snapshot = if is_single { Some(present) } else { self.keep(at, is_present.then_some(present), now)? };
        let Some(snapshot) = snapshot else { return Ok(None) };
        let scan = Scan {
            family,
            ranges: vec![range],
            limit: PAGE_PAIRS,
            max_bytes: PAGE_BYTES,
            reverse: false,
            key_only: false,
            skip_cache: true,
        };
        Ok(Some((snapshot, scan, OpenPage { at, family })))
    }

    /// The kept snapshot of a moment; or else `new`, which is kept from now on.
    fn keep(
        &self,
        at: Moment,
        new: Option<RegionSnapshot>,
        now: Instant,
    ) -> Result<Option<RegionSnapshot>, RequestError> {
        let mut kept = self.0.lock();
        if let Some((snapshot, asked)) = kept.get_mut(&name(at)) {
            *asked = now;
            return Ok(Some(snapshot.clone()));
        }
        let Some(new) = new else { return Ok(None) };
        if kept.len() >= MAX_KEPT {
            let idle = kept.iter().filter(|(_, (_, asked))| now.since(*asked) >= YIELD_AFTER);
            let oldest = idle.min_by_key(|(_, (_, asked))| *asked).map(|(name, _)| *name);
            let reason = "too many backups read this store; let one of them end first";
            kept.remove(&oldest.ok_or(RequestError::ServerIsBusy { reason })?);
        }
        kept.insert(name(at), (new.clone(), now));
        Ok(Some(new))
    }

    /// The page with the result of its scan of `region`.
    pub(super) fn close(&self, page: OpenPage, region: &RegionSnapshot, found: Found) -> Result<Page, ReadError> {
        let OpenPage { at, family } = page;
        let (pairs, exhausted) = found.into_pairs();
        if exhausted && ColumnFamily::ALL.last() == Some(&family) {
            self.0.lock().remove(&name(at));
        }
        let pairs: Vec<Pair> = pairs.into_iter().map(|(key, value)| Pair { key, value }).collect();
        let ends_ms = if family == ColumnFamily::Default { ends_of(region, &pairs)? } else { Vec::new() };
        Ok(Page { at: Some(at), pairs, has_more: !exhausted, ends_ms, ..Page::default() })
    }

    /// Ends the snapshots that no backup reads.
    pub(super) fn expire(&self, now: Instant) {
        self.0.lock().retain(|_, (_, asked)| now.since(*asked) < IDLE_TIMEOUT);
    }
}

/// The end of each of some sorted pairs, and 0 for none. Empty if no pair has an end (X8).
fn ends_of(region: &RegionSnapshot, pairs: &[Pair]) -> engine::Result<Vec<u64>> {
    let mut ends_ms = Vec::new();
    let Some((first, last)) = pairs.first().zip(pairs.last()) else { return Ok(ends_ms) };
    let range =
        IterRange { skip_cache: true, ..IterRange::new(KeyRange::new(first.key.clone(), successor(&last.key))) };
    let mut iter = region.data.iter(Family::Expiry, range)?;
    let mut is_valid = iter.seek_to_first()?;
    while is_valid {
        if let Ok(place) = pairs.binary_search_by(|pair| pair.key[..].cmp(iter.key())) {
            ends_ms.resize(pairs.len(), 0);
            ends_ms[place] = ends::decode(iter.value())?;
        }
        is_valid = iter.next()?;
    }
    Ok(ends_ms)
}

fn name(at: Moment) -> (u64, u64) {
    (at.region_id, at.index)
}
