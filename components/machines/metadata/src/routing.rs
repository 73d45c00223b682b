//! Scans of routes for clients, over the table of regions that `placement` keeps. A *route* is a region with its
//! leader, to which a client sends the requests for some keys.

use placement::{RegionInfo, RegionTable};
use types::KeyRange;

use crate::contract::error::CoordinatorError;

/// The most regions that one scan returns. The client continues after the last one.
pub const MAX_SCAN_REGIONS: usize = 16 << 10;

/// The most regions in one page of a long answer. The coordinator builds such an answer page by page, so that a request
/// for timestamps waits for at most one page (C6).
pub const PAGE_REGIONS: usize = 256;

/// The most key ranges in one batch scan.
pub const MAX_SCAN_RANGES: usize = 16 << 10;

/// Returns the routes of several ascending ranges, each route once. Returns at most `limit` routes, or
/// `MAX_SCAN_REGIONS` if `limit` is 0.
///
/// # Errors
/// `Invalid` for ranges that are empty or not ascending. `RangeNotCovered` if `contain_all` is set, and a key before
/// the end of the result was never in a known region.
pub(crate) fn scan_ranges<'a>(
    table: &'a RegionTable,
    ranges: &[KeyRange],
    limit: usize,
    contain_all: bool,
) -> Result<Vec<&'a RegionInfo>, CoordinatorError> {
    check_ranges(ranges)?;
    let limit = clamp_limit(limit);
    let mut found: Vec<&RegionInfo> = Vec::new();
    for range in ranges {
        let mut covered = range.start.clone();
        for info in table.routes(range) {
            let is_found = found.last().is_some_and(|last| last.start() == info.start());
            if !is_found && found.len() == limit {
                return Ok(found);
            }
            if contain_all && *info.start() > covered {
                return Err(CoordinatorError::RangeNotCovered);
            }
            covered = info.descriptor().range.end.clone();
            if !is_found {
                found.push(info);
            }
        }
        let reaches_end = covered.is_empty() && found.last().is_some_and(|last| last.descriptor().range.end.is_empty())
            || !range.is_below_end(&covered);
        if contain_all && !reaches_end && found.len() < limit {
            return Err(CoordinatorError::RangeNotCovered);
        }
    }
    Ok(found)
}

/// Caps a client's limit at `MAX_SCAN_REGIONS`. Zero means that the client sets no limit.
pub(crate) fn clamp_limit(limit: usize) -> usize {
    if limit == 0 { MAX_SCAN_REGIONS } else { limit.min(MAX_SCAN_REGIONS) }
}

fn check_ranges(ranges: &[KeyRange]) -> Result<(), CoordinatorError> {
    let refuse = |reason: String| Err(CoordinatorError::Invalid { reason });
    if ranges.len() > MAX_SCAN_RANGES {
        return refuse(format!("{} key ranges are more than {MAX_SCAN_RANGES}", ranges.len()));
    }
    if let Some(empty) = ranges.iter().find(|range| range.is_empty()) {
        return refuse(format!("key range {empty} holds no key"));
    }
    let ascending = |pair: &[KeyRange]| !pair[0].end.is_empty() && pair[0].end <= pair[1].start;
    if !ranges.windows(2).all(ascending) {
        return refuse("key ranges must be ascending and must not overlap".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use placement::{RegionReport, Route};
    use types::{Instant, Peer, RegionDescriptor, RegionEpoch, RegionId, Term};

    use super::*;

    fn report(id: u64, start: &str, end: &str, version: u64) -> RegionReport {
        let leader = Peer::voter((id * 10).into(), 1.into());
        let range = KeyRange::new(start.as_bytes().to_vec(), end.as_bytes().to_vec());
        let epoch = RegionEpoch { conf_ver: 1, version };
        let descriptor = RegionDescriptor { id: id.into(), range, epoch, peers: vec![leader] };
        RegionReport { descriptor: Arc::new(descriptor), leader, term: Term(6), ..RegionReport::default() }
    }

    fn table(reports: &[RegionReport]) -> RegionTable {
        let mut table = RegionTable::default();
        for report in reports {
            table.report(report.clone(), Instant::ORIGIN).expect("newer than what is known");
        }
        table
    }

    fn ids<'a>(regions: impl IntoIterator<Item = &'a RegionInfo>) -> Vec<u64> {
        regions.into_iter().map(|info| info.descriptor().id.0).collect()
    }

    /// The regions that result from a split report in any order, and each key has a route all the time.
    #[test]
    fn no_key_is_without_a_route_while_a_split_is_reported() {
        // The parent keeps the right part.
        let parts = [report(2, "", "d", 3), report(3, "d", "m", 3), report(1, "m", "", 3)];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut table = table(&[report(1, "", "", 1)]);
            for (nth, part) in order.into_iter().enumerate() {
                table.report(parts[part].clone(), Instant::ORIGIN).expect("newer than what is known");
                for key in ["", "a", "d", "e", "m", "z"] {
                    let route = table.route_at(key.as_bytes()).expect("a route");
                    let owner = parts.iter().position(|part| part.descriptor.range.contains(key.as_bytes()));
                    let is_known = order[..=nth].contains(&owner.expect("one part has it"));
                    assert_eq!(matches!(route, Route::Region(_)), is_known, "{order:?}: {key:?}");
                    let expected = if is_known { parts[owner.unwrap_or(0)].descriptor.id } else { RegionId(1) };
                    assert_eq!(route.info().descriptor().id, expected, "{order:?}: {key:?}");
                    assert!(route.info().descriptor().range.contains(key.as_bytes()));
                    assert!(route.info().leader().is_some());
                }
                // The scanned routes cover all keys, without a gap and without an overlap.
                let routes: Vec<&RegionInfo> = table.routes(&KeyRange::all()).collect();
                assert_eq!(
                    (&routes[0].start()[..], &routes[routes.len() - 1].descriptor().range.end[..]),
                    (&b""[..], &b""[..])
                );
                let adjoin = |pair: &[&RegionInfo]| pair[0].descriptor().range.end == *pair[1].start();
                assert!(routes.windows(2).all(adjoin), "{order:?}: {routes:?}");
                for pair in routes.windows(2) {
                    let before = table.route_before(pair[1].start()).expect("a route before it");
                    assert_eq!(before.info().start(), pair[0].start(), "{order:?}");
                }
                let all = scan_ranges(&table, &[KeyRange::all()], 0, true).expect("every key is covered");
                assert_eq!(all, routes);
            }
            assert!(table.is_complete(), "{order:?}");
            assert_eq!(ids(table.routes(&KeyRange::all())), [2, 3, 1], "nothing is left over");
        }
    }

    #[test]
    fn scans_skip_gaps_or_refuse_them() {
        let table = table(&[report(1, "", "b", 1), report(2, "b", "d", 1), report(3, "e", "", 1)]);
        let scan = |ranges: &[(&str, &str)], limit, all| {
            let range = |(start, end): &(&str, &str)| KeyRange::new(start.as_bytes().to_vec(), end.as_bytes().to_vec());
            scan_ranges(&table, &ranges.iter().map(range).collect::<Vec<_>>(), limit, all).map(ids)
        };
        assert_eq!(scan(&[("", "")], 0, false), Ok(vec![1, 2, 3]));
        assert_eq!(scan(&[("", "")], 2, true), Ok(vec![1, 2]));
        assert_eq!(scan(&[("", "")], 0, true), Err(CoordinatorError::RangeNotCovered));
        assert_eq!(scan(&[("", "d")], 0, true), Ok(vec![1, 2]));
        assert_eq!(scan(&[("", "dd")], 0, true), Err(CoordinatorError::RangeNotCovered));
        assert_eq!(scan(&[("d", "dd")], 0, true), Err(CoordinatorError::RangeNotCovered));
        assert_eq!(scan(&[("f", "")], 0, true), Ok(vec![3]));
        assert_eq!(scan(&[("", "a"), ("aa", "c"), ("f", "g")], 0, true), Ok(vec![1, 2, 3]));
        assert!(matches!(scan(&[("b", "c"), ("a", "b")], 0, false), Err(CoordinatorError::Invalid { .. })));
        assert!(matches!(scan(&[("b", ""), ("c", "d")], 0, false), Err(CoordinatorError::Invalid { .. })));
        assert!(matches!(scan(&[("b", "b")], 0, false), Err(CoordinatorError::Invalid { .. })));
    }
}
