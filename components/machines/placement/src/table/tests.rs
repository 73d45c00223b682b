//! The table of regions under reports in any order.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::seed::Rng;
use types::{Instant, KeyRange, Peer, RegionDescriptor, RegionEpoch, RegionId, StoreId, Term};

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

#[test]
fn finds_by_key_and_neighbour() {
    let table = table(&[report(1, "", "b", 1), report(2, "b", "d", 1), report(3, "e", "", 1)]);
    let at = |key: &str| table.region_at(key.as_bytes()).map(|info| info.descriptor().id.0);
    let before = |key: &str| table.route_before(key.as_bytes()).map(|route| route.info().descriptor().id.0);
    assert_eq!((at(""), at("a"), at("b"), at("d"), at("zz")), (Some(1), Some(1), Some(2), None, Some(3)));
    assert_eq!((before("a"), before("c"), before("d"), before("e")), (None, Some(1), None, None));
    assert_eq!(ids(table.overlapping(&KeyRange::new("c", "e"))), [2]);
    assert_eq!(ids(table.overlapping(&KeyRange::new("d", "f"))), [3]);
    assert_eq!(ids(table.overlapping(&KeyRange::all())), [1, 2, 3]);
    assert_eq!(ids(table.overlapping(&KeyRange::new("c", "a"))), [0; 0]);
}

#[test]
fn a_split_replaces_and_a_stale_parent_is_refused() {
    let mut table = table(&[report(1, "", "", 1)]);
    assert_eq!(table.report(report(2, "m", "", 2), Instant::ORIGIN), Ok(vec![RegionId(1)]));
    assert!(!table.is_complete(), "no region has the lower half");
    assert_eq!(ids(table.regions()), [2], "the parent's old range is gone");
    let stale = table.report(report(1, "", "", 1), Instant::ORIGIN);
    assert!(matches!(stale, Err(ReportError::Stale { holder: RegionId(2), what: "version", .. })));
    table.report(report(1, "", "m", 2), Instant::ORIGIN).expect("the parent");
    assert_eq!(ids(table.regions()), [1, 2]);
    assert!(table.is_complete());
}

#[test]
fn what_is_left_of_a_region_is_no_region() {
    let mut table = table(&[report(1, "", "", 1)]);
    table.report(report(2, "", "m", 2), Instant::ORIGIN).expect("the child");
    assert!(table.region_at(b"z").is_none() && table.region(RegionId(1)).is_none() && !table.is_complete());
    assert_eq!(table.counts(), RegionCounts { known: 1, with_leader: 1 });
    assert_eq!(ids(table.regions()), [2]);
    // The leader of the parent may yet report what it was before: that is older than its child.
    assert!(table.report(report(1, "", "", 1), Instant::ORIGIN).is_err());
    assert!(table.route_at(b"z").is_some());
}

#[test]
fn older_terms_and_epochs_are_refused() {
    let known = RegionReport { term: Term(7), ..report(1, "", "m", 3) };
    let mut table = table(std::slice::from_ref(&known));
    let mut reject = |report: RegionReport, expected: &str| match table.report(report, Instant::ORIGIN) {
        Err(ReportError::Stale { what, .. }) => assert_eq!(what, expected),
        other => panic!("{other:?}"),
    };
    reject(RegionReport { term: Term(6), ..known.clone() }, "term");
    reject(RegionReport { term: Term(7), ..report(1, "", "m", 2) }, "version");
    let mut conf = known.clone();
    Arc::make_mut(&mut conf.descriptor).epoch.conf_ver = 0;
    assert!(matches!(table.report(conf, Instant::ORIGIN), Err(ReportError::Invalid(_))));
    let mut other_leader = known;
    Arc::make_mut(&mut other_leader.descriptor).peers.push(Peer::voter(11.into(), 2.into()));
    other_leader.leader = Peer::voter(11.into(), 2.into());
    let two = table.report(other_leader.clone(), Instant::ORIGIN);
    assert_eq!(two, Err(ReportError::TwoLeaders(Term(7))));
    other_leader.term = Term(8);
    assert_eq!(table.report(other_leader, Instant::ORIGIN), Ok(Vec::new()));
}

/// Its old range may belong to another region by now, or to none. The region's own last report counts.
#[test]
fn an_older_version_is_refused_wherever_its_range_lay() {
    let mut table = table(&[report(1, "m", "", 3)]);
    let stale = table.report(report(1, "a", "b", 2), Instant::ORIGIN);
    assert!(matches!(stale, Err(ReportError::Stale { holder: RegionId(1), what: "version", .. })));
}

#[test]
fn peers_that_are_no_members_are_left_out() {
    let mut odd = report(1, "", "", 1);
    let stranger = Peer::voter(99.into(), 9.into());
    let down = |peer| DownPeer { peer, down_seconds: 5 };
    odd.pending_peers = vec![odd.leader, stranger, odd.leader].into();
    odd.down_peers = vec![down(stranger), down(odd.leader), down(odd.leader)].into();
    let known = table(&[odd.clone()]);
    let info = known.region(RegionId(1)).expect("it was reported");
    assert_eq!(
        (&info.report.pending_peers[..], &info.report.down_peers[..]),
        (&[odd.leader][..], &[down(odd.leader)][..])
    );
}

#[test]
fn a_table_is_complete_when_every_key_has_a_leader() {
    let whole = table(&[report(1, "", "b", 1), report(2, "b", "", 1)]);
    assert!(whole.is_complete());
    for gap in [
        vec![],
        vec![report(1, "", "b", 1)],
        vec![report(2, "b", "", 1)],
        vec![report(1, "", "b", 1), report(2, "c", "", 1)],
    ] {
        assert!(!table(&gap).is_complete(), "{gap:?}");
    }
    let mut seeded = RegionTable::default();
    seeded.seed((*report(1, "", "", 1).descriptor).clone());
    assert!(!seeded.is_complete(), "it has no leader");
}

#[test]
fn older_membership_is_refused() {
    let mut newer = report(1, "", "", 1);
    Arc::make_mut(&mut newer.descriptor).epoch.conf_ver = 5;
    let mut table = table(&[newer]);
    let stale = table.report(report(1, "", "", 1), Instant::ORIGIN);
    assert!(matches!(stale, Err(ReportError::Stale { what: "conf_ver", .. })));
}

#[test]
fn impossible_reports_are_refused() {
    let fine = report(1, "a", "b", 1);
    let mut wrong = vec![report(0, "a", "b", 1), report(1, "b", "b", 1), report(1, "a", "b", 0)];
    wrong.push(RegionReport { leader: Peer::voter(9.into(), 1.into()), ..fine.clone() });
    let mut twice = fine.clone();
    Arc::make_mut(&mut twice.descriptor).peers.push(Peer::voter(99.into(), 1.into()));
    wrong.push(twice);
    for report in wrong {
        let refused = RegionTable::default().report(report.clone(), Instant::ORIGIN);
        assert!(matches!(refused, Err(ReportError::Invalid(_))), "{report:?}");
    }
    assert_eq!(RegionTable::default().report(fine, Instant::ORIGIN), Ok(Vec::new()));
}

/// For any reports in any order: no two regions share a key, no version goes back, and a report that
/// was accepted is found under each of its keys.
#[test]
fn random_reports_never_overlap_and_never_go_back() {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let mut table = RegionTable::default();
        let mut had = BTreeSet::new();
        for _ in 0..100 {
            let low = rng.below(10) as u8;
            let high = rng.below(11) as u8;
            let end = if high == 10 { Vec::new() } else { vec![high] };
            let mut next = report(1 + rng.below(6), "", "", 1 + rng.below(8));
            Arc::make_mut(&mut next.descriptor).range = KeyRange::new(vec![low], end);
            next.term = Term(6 + rng.below(3));
            let newest = table.overlapping(&next.descriptor.range).map(|info| info.descriptor().epoch.version).max();
            let accepted = table.report(next.clone(), Instant::ORIGIN).is_ok();
            if accepted && !next.is_system() {
                assert!(newest.is_none_or(|newest| newest <= next.descriptor.epoch.version), "seed {seed}");
                assert_eq!(table.region_at(&[low]).map(|info| info.descriptor().id), Some(next.descriptor.id));
            }
            let regions: Vec<&RegionInfo> = table.regions().collect();
            let led = regions.iter().filter(|info| info.leader().is_some()).count();
            assert_eq!(table.counts(), RegionCounts { known: regions.len(), with_leader: led }, "seed {seed}");
            for key in 0..11 {
                let route = table.route_at(&[key]).map(Route::info);
                assert!(route.is_none_or(|info| info.descriptor().range.contains(&[key])), "seed {seed}");
                assert!(route.is_some() || !had.contains(&key), "seed {seed}: a key is in no region any more");
                had.extend(route.map(|_| key));
            }
            let apart = |pair: &[&RegionInfo]| !pair[0].descriptor().range.overlaps(&pair[1].descriptor().range);
            assert!(regions.windows(2).all(apart), "seed {seed}: {regions:?}");
        }
    }
}

#[test]
fn a_load_lasts_until_the_next_measurement_and_merges_with_its_region() {
    let mut table = RegionTable::default();
    let mut hear = |report: RegionReport, seconds, requests| {
        let id = report.descriptor.id;
        let report = RegionReport { load: RegionLoad::over(seconds, requests, 0), ..report };
        assert!(table.report(report, Instant::ORIGIN).is_ok());
        Some(table.region(id)?.report.load?.requests_per_second)
    };
    assert_eq!(hear(report(1, "", "m", 1), 1, 0), None, "a new leader has measured nothing");
    assert_eq!(hear(report(1, "", "m", 1), 60, 6_000), Some(100));
    assert_eq!(hear(report(1, "", "m", 1), 2, 0), Some(100));
    assert_eq!(hear(report(2, "m", "", 1), 10, 500), Some(50));
    assert_eq!(hear(report(2, "", "", 2), 1, 0), Some(150));
    assert_eq!(hear(report(2, "", "", 2), 60, 0), Some(0));
    assert_eq!(hear(report(3, "", "g", 3), 1, 0), None, "a split's child");
}

/// The index by store is changed step by step. It must say the same as a count over all records.
#[test]
fn the_index_by_store_follows_the_records() {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let mut table = RegionTable::default();
        table.seed((*report(1, "", "", 1).descriptor).clone());
        let mut next = report(1, "", "", 1);
        for term in 1..200 {
            // Every second report repeats the descriptor of the one before.
            if rng.one_in(2) {
                let id = 1 + rng.below(6);
                let low = rng.below(8) as u8;
                let mut stores: Vec<u64> = vec![1];
                for store in 2..=4 {
                    if rng.one_in(2) {
                        stores.push(store);
                    }
                }
                let peers =
                    stores.into_iter().map(|store| Peer::voter((id * 10 + store).into(), store.into())).collect();
                let range = KeyRange::new(vec![low], vec![low + 1 + rng.below(2) as u8]);
                let epoch = RegionEpoch { conf_ver: 1, version: term };
                next.descriptor = Arc::new(RegionDescriptor { id: id.into(), range, epoch, peers });
            }
            let peers = &next.descriptor.peers;
            next.leader = peers[rng.below(peers.len() as u64) as usize];
            let mut pending = Vec::new();
            for peer in peers {
                if rng.one_in(3) {
                    pending.push(*peer);
                }
            }
            next.pending_peers = pending.into_iter().collect();
            (next.term, next.approximate_bytes) = (Term(term), rng.below(100));
            table.report(next.clone(), Instant::ORIGIN).expect("newer than what is known");
            for store in (1..=4).map(StoreId) {
                let reports = table.records().filter_map(RegionInfo::reported);
                let on: Vec<_> = reports.filter_map(|region| Some((region, region.peer_on(store)?.id))).collect();
                let counts = StoreCounts {
                    regions: on.len() as u64,
                    leaders: on.iter().filter(|(region, peer)| region.leader.id == *peer).count() as u64,
                    bytes: on.iter().map(|(region, _)| region.bytes()).sum(),
                    pending_peers: on.iter().filter(|(region, peer)| region.is_pending(*peer)).count() as u64,
                    load: 0,
                };
                assert_eq!(table.by_store().counts(store), counts, "seed {seed}");
                let regions = table.by_store().regions(store).into_iter().flat_map(RegionSet::iter);
                assert!(regions.eq(on.iter().map(|(region, _)| region.id())), "seed {seed}");
            }
        }
    }
}

#[test]
fn neighbours_keep_their_border_once_also_after_a_change_of_members() {
    let mut table = RegionTable::default();
    let mut changed = report(2, "b", "c", 1);
    Arc::make_mut(&mut changed.descriptor).epoch.conf_ver += 1;
    for report in [report(1, "a", "b", 1), report(3, "c", "d", 1), report(2, "b", "c", 1), changed] {
        table.report(report, Instant::ORIGIN).expect("newer than what is known");
    }
    let ranges: Vec<&KeyRange> = table.regions().map(|info| &info.descriptor().range).collect();
    assert!(ranges.windows(2).all(|pair| pair[0].end.as_ptr() == pair[1].start.as_ptr()));
}

/// A search of stores judges the isolation of a whole group by its first store.
#[test]
fn the_stores_of_a_group_are_equally_far_from_the_others() {
    let levels = ["zone", "rack", "host"].map(str::to_owned);
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let mut cluster = ClusterState::new(RegionTable::default());
        for _ in 0..60 {
            let label = |level: &String| (level.clone(), ["", "a", "A", "b", "c"][rng.below(5) as usize].to_owned());
            let labels = levels.iter().map(label).collect();
            cluster.set_store(StoreState::new(StoreId(rng.below(40)), labels, &levels, Instant::ORIGIN));
        }
        cluster.forget_store(StoreId(rng.below(40)));
        let mut others: Vec<&StoreState> = Vec::new();
        for store in cluster.stores() {
            if rng.one_in(15) {
                others.push(store);
            }
        }
        let distances = |store: &StoreState| -> Vec<_> {
            others.iter().map(|other| store.location.differing_level(&other.location)).collect()
        };
        let mut seen = Vec::new();
        for group in cluster.equally_isolated(&others) {
            assert!(group.iter().all(|store| distances(store) == distances(&group[0])), "seed {seed}");
            seen.extend(group.iter().map(|store| store.id));
        }
        seen.sort();
        assert!(cluster.stores().map(|store| store.id).eq(seen), "seed {seed}");
    }
}
