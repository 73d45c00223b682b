//! Routes for keys that no region claims at the moment.
//!
//! The parts of a split report one by one, in any order. The parent may report its smaller range before a child
//! reports, or a child may report after the parent has gone. In between, some keys have no region. Until one reports,
//! clients get the last region that had the key. The store that they ask corrects them with the newer epoch. The answer
//! "no region" would end their request.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use types::{Capacities, KeyRange};

use super::info::RegionInfo;

/// The route to a region that has reported another range since, or was replaced by other regions.
#[derive(Clone, Debug)]
pub struct StaleRoute {
    /// The last region of these keys, with the part of its range that no region claims.
    pub part: RegionInfo,
    /// The region as it was.
    pub whole: RegionInfo,
}

/// Stale routes by their first keys. They share no key with each other, nor with any region.
#[derive(Clone, Debug)]
pub(super) struct StaleRoutes {
    kept: BTreeMap<Bytes, StaleRoute>,
    most: usize,
}

impl Default for StaleRoutes {
    fn default() -> Self {
        Self::new(Capacities::DEFAULT.stale_routes)
    }
}

impl StaleRoutes {
    pub(super) fn new(most: usize) -> Self {
        Self { kept: BTreeMap::new(), most }
    }

    /// A region claims a range.
    pub(super) fn claim(&mut self, range: &KeyRange) {
        let starts: Vec<Bytes> = self.overlapping(range).map(|stale_route| stale_route.part.start().clone()).collect();
        for start in starts {
            let stale_route = self.kept.remove(&start).expect("it was just found");
            self.keep(&stale_route.whole, &stale_route.part.descriptor().range, range);
        }
    }

    /// Keeps a route to a region for the keys of `range` that are outside of `claimed`.
    pub(super) fn keep(&mut self, whole: &RegionInfo, range: &KeyRange, claimed: &KeyRange) {
        for range in outside(range, claimed).into_iter().filter(|range| !range.is_empty()) {
            if self.kept.len() >= self.most {
                return;
            }
            let mut part = whole.clone();
            Arc::make_mut(&mut part.report.descriptor).range = range;
            self.kept.insert(part.start().clone(), StaleRoute { part, whole: whole.clone() });
        }
    }

    /// The route that holds a key.
    pub(super) fn at(&self, key: &[u8]) -> Option<&StaleRoute> {
        let (_, stale_route) = self.kept.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
        Some(stale_route).filter(|stale_route| stale_route.part.descriptor().range.contains(key))
    }

    /// The route that ends right before a key.
    pub(super) fn ending_at(&self, key: &[u8]) -> Option<&StaleRoute> {
        let (_, stale_route) = self.kept.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(key))).next_back()?;
        Some(stale_route).filter(|stale_route| stale_route.part.descriptor().range.end == *key)
    }

    /// The routes that share a key with a range, by their first keys.
    pub(super) fn overlapping<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = &'a StaleRoute> {
        let first = self.at(&range.start).map_or(&range.start, |found| found.part.start());
        let behind = self.kept.range::<[u8], _>((Bound::Included(&first[..]), Bound::Unbounded));
        behind
            .map(|(_, stale_route)| stale_route)
            .take_while(move |found| !range.is_empty() && range.is_below_end(found.part.start()))
    }
}

/// What a range has before and behind another one. Either may be empty.
fn outside(range: &KeyRange, other: &KeyRange) -> [KeyRange; 2] {
    // A range is empty when its end is not behind its start; the one without an end has no part behind it.
    let nothing = || KeyRange { start: Bytes::from_static(b"\0"), end: Bytes::from_static(b"\0") };
    if !range.overlaps(other) {
        return [range.clone(), nothing()];
    }
    let before = if range.start < other.start {
        KeyRange { start: range.start.clone(), end: other.start.clone() }
    } else {
        nothing()
    };
    let behind = if !other.end.is_empty() && range.is_below_end(&other.end) {
        KeyRange { start: other.end.clone(), end: range.end.clone() }
    } else {
        nothing()
    };
    [before, behind]
}

#[cfg(test)]
mod tests {
    use types::RegionDescriptor;

    use super::*;

    fn range(text: &str) -> KeyRange {
        let (start, end) = text.split_once('-').expect("start-end");
        KeyRange::new(start.as_bytes().to_vec(), end.as_bytes().to_vec())
    }

    fn info(text: &str) -> RegionInfo {
        RegionInfo::unreported(RegionDescriptor { id: 1.into(), range: range(text), ..RegionDescriptor::default() })
    }

    fn show(stale_routes: &StaleRoutes) -> String {
        let all = KeyRange::all();
        let ranges = stale_routes.overlapping(&all).map(|stale_route| {
            let range = &stale_route.part.descriptor().range;
            format!("{}-{}", range.start.escape_ascii(), range.end.escape_ascii())
        });
        ranges.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn what_is_left_of_a_range_lies_before_and_behind_what_is_claimed() {
        let cases = [
            ("b-f", "c-d", "b-c d-f"),
            ("b-f", "b-d", "d-f"),
            ("b-f", "d-f", "b-d"),
            ("b-f", "a-g", ""),
            ("b-f", "b-f", ""),
            ("b-f", "f-g", "b-f"),
            ("b-f", "-c", "c-f"),
            ("b-f", "c-", "b-c"),
            ("-", "c-d", "-c d-"),
            ("-", "-d", "d-"),
            ("-", "-", ""),
            ("b-", "c-", "b-c"),
        ];
        for (had, claimed, left) in cases {
            let mut stale_routes = StaleRoutes::default();
            let whole = info(had);
            stale_routes.keep(&whole, &whole.descriptor().range, &range(claimed));
            assert_eq!(show(&stale_routes), left, "{had} without {claimed}");
        }
    }

    #[test]
    fn claims_cut_pieces_off_until_nothing_is_left() {
        let mut stale_routes = StaleRoutes::default();
        stale_routes.keep(&info("b-f"), &range("b-f"), &range("c-d"));
        stale_routes.claim(&range("bb-e"));
        assert_eq!(show(&stale_routes), "b-bb e-f");
        assert_eq!(stale_routes.at(b"ee").map(|found| found.whole.clone()), Some(info("b-f")));
        assert_eq!((stale_routes.at(b"c").is_none(), stale_routes.at(b"f").is_none()), (true, true));
        assert_eq!(stale_routes.ending_at(b"bb").map(|found| found.part.start().clone()), Some("b".into()));
        assert!(stale_routes.ending_at(b"c").is_none() && stale_routes.ending_at(b"").is_none());
        stale_routes.claim(&range("-"));
        assert_eq!(show(&stale_routes), "");
    }

    #[test]
    fn there_is_a_bound() {
        let mut stale_routes = StaleRoutes::default();
        for at in 0..Capacities::DEFAULT.stale_routes + 10 {
            let had = KeyRange::new(format!("{at:08}"), format!("{at:08}x"));
            let whole = info("-");
            stale_routes.keep(&whole, &had, &range("zz-"));
        }
        assert_eq!(stale_routes.kept.len(), Capacities::DEFAULT.stale_routes);
    }
}
