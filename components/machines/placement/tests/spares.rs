//! Whether a store can be drained without the loss of a zone or a label (H5), and the return of replicas to a zone.

use std::sync::Arc;

use placement::{LabelConstraint, LabelOp, PlacementConfig, RegionReport, Rule, Rules, Scheduler};
use types::{KeyRange, Remedy};

use crate::common::{Bench, labels, region};

const DATA: u64 = 1;
const SYSTEM: u64 = 9;

fn with_range(mut report: RegionReport, range: KeyRange) -> RegionReport {
    Arc::make_mut(&mut report.descriptor).range = range;
    report
}

/// The stores from 1 on stand in these zones. One region has all keys, on the first three stores.
fn zones(zones: &[&str], system: &[u64]) -> Bench {
    let config = PlacementConfig { location_labels: vec!["zone".to_owned()], ..PlacementConfig::default() };
    let mut bench = Bench::new(config, 0);
    bench.placement.set_hosted(false);
    (1..).zip(zones).for_each(|(store, zone)| bench.add_store(store, &[("zone", zone)]));
    bench.hear_stores();
    bench.set(with_range(region(DATA, &[1, 2, 3]), KeyRange::all()));
    bench.set(with_range(region(SYSTEM, system), KeyRange::system()));
    bench
}

fn has_spares(bench: &Bench, store: u64) -> bool {
    bench.placement.has_spares(bench.now, store.into())
}

#[test]
fn a_spare_keeps_the_isolation_and_is_fit() {
    let mut bench = zones(&["a", "b", "c", "b", "c"], &[1, 2, 3]);
    assert_eq!([1, 2, 3].map(|store| has_spares(&bench, store)), [false, true, true]);
    bench.placement.set_damaged(bench.now, 4.into(), true);
    bench.stores.remove(&5.into());
    (0..3).for_each(|_| bench.hear_stores());
    assert_eq!([2, 3].map(|store| has_spares(&bench, store)), [false, false]);
}

#[test]
fn two_stores_do_not_count_on_the_same_spare() {
    let mut bench = zones(&["a", "b", "c", "c", "d"], &[1, 2, 3]);
    assert!(has_spares(&bench, 2));
    bench.leave(1, &[("zone", "a")]);
    assert_eq!([2, 3].map(|store| has_spares(&bench, store)), [false, true]);
}

#[test]
fn a_damaged_store_that_leaves_takes_no_spare_of_another_zone() {
    let mut bench = zones(&["a", "b", "c", "a"], &[1, 2, 3]);
    bench.leave(3, &[("zone", "c")]);
    assert!(!has_spares(&bench, 1), "a person's drain takes any store");
    bench.placement.set_in_repair([3.into()].into());
    assert!(has_spares(&bench, 1));
}

#[test]
fn a_spare_keeps_the_label_that_a_rule_wants_for_the_leader() {
    let mut bench = zones(&["a", "b", "c", "d"], &[1, 2, 3]);
    let in_a = LabelConstraint { key: "zone".to_owned(), op: LabelOp::In, values: vec!["a".to_owned()] };
    let (id, range) = ("lead".to_owned(), KeyRange::all());
    let rule = Rule { id, range, replicas: 3, constraints: Vec::new(), leader_constraints: vec![in_a] };
    bench.placement.set_rules(Rules::new(vec![rule]).unwrap());
    assert_eq!([1, 2].map(|store| has_spares(&bench, store)), [false, true]);
}

#[test]
fn the_system_region_keeps_its_zones_and_its_own_stores() {
    let mut bench = zones(&["a", "b", "c", "d"], &[4, 2, 3]);
    assert!(has_spares(&bench, 4));
    bench.add_store(4, &[("zone", "d"), ("exclusive", "coordinator")]);
    assert!(!has_spares(&bench, 4));
    assert!(!has_spares(&zones(&["b", "b", "c", "d"], &[4, 2, 3]), 4));
}

#[test]
fn the_server_that_is_asked_for_is_a_spare() {
    let location_labels = ["zone", "rack", "host"].map(str::to_owned).into();
    let mut bench = Bench::new(PlacementConfig { location_labels, ..PlacementConfig::default() }, 0);
    bench.placement.set_hosted(false);
    for (store, rack, host) in [(1, "r1", "h1"), (2, "r2", "h2"), (3, "r2", "h3")] {
        bench.add_store(store, &[("zone", "a"), ("rack", rack), ("host", host)]);
    }
    bench.hear_stores();
    bench.set(with_range(region(DATA, &[1, 2, 3]), KeyRange::all()));
    bench.set(with_range(region(SYSTEM, &[1, 2, 3]), KeyRange::system()));
    let (labels, new_label) = (labels(&[("zone", "a"), ("rack", "r2")]), Some("host".to_owned()));
    assert_eq!(bench.placement.addition_like(3.into()), Remedy::AddServer { labels, new_label });
    bench.add_store(4, &[("zone", "a"), ("rack", "r2"), ("host", "h4")]);
    bench.hear_stores();
    assert!(has_spares(&bench, 3));
}

#[test]
fn a_new_store_gets_the_replicas_of_a_lost_zone_back_during_a_pause() {
    let mut bench = zones(&["b", "c", "c"], &[1, 2, 3]);
    bench.placement.set_paused(Scheduler::ALL.into());
    bench.add_store(4, &[("zone", "a")]);
    bench.hear_stores();
    for region in [DATA, SYSTEM] {
        bench.obey_all(region);
        let members = bench.members(region);
        assert!(members == ["1", "2", "4"] || members == ["1", "3", "4"], "{members:?}");
    }
}
