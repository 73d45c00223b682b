//! The system region's members (C4), and the repairs of a cluster that is being founded.

use std::sync::Arc;
use std::time::Duration;

use placement::{
    AdminRequest, LEAST_LEADERSHIP, LabelConstraint, LabelOp, Placement, PlacementConfig, PlacementError, RETURN_DELAY,
    RegionReport, Rule, Rules, SplitPolicy,
};
use types::{KeyRange, RegionId, StoreId};

use crate::common::{Bench, line, region};

const SYSTEM: u64 = 9;
const OWN: &[(&str, &str)] = &[("exclusive", "coordinator")];

fn with_range(mut report: RegionReport, range: KeyRange) -> RegionReport {
    Arc::make_mut(&mut report.descriptor).range = range;
    report
}

/// Limits under which no other region could move.
fn strict() -> PlacementConfig {
    PlacementConfig { replica_schedule_limit: 0, leader_schedule_limit: 0, store_limit: 1, ..Default::default() }
}

/// The system region has not reported yet.
fn hosted(config: PlacementConfig, stores: u64, voters: &[u64]) -> Bench {
    let mut bench = Bench::new(config, stores);
    bench.placement.set_hosted(false);
    bench.regions.insert(RegionId(SYSTEM), with_range(region(SYSTEM, voters), KeyRange::system()));
    bench
}

/// A new coordinator begins. All stores report at once, and count regions that never report.
fn succeed(bench: &mut Bench) {
    let stores: Vec<_> = bench.placement.cluster().stores().cloned().collect();
    let (rules, evicted) = (bench.placement.rules().clone(), bench.placement.evicted().clone());
    bench.placement = Placement::new(bench.placement.config().clone(), bench.now);
    bench.placement.set_hosted(false);
    bench.placement.set_rules(rules);
    bench.placement.set_evicted(evicted);
    for store in stores {
        bench.placement.set_store(bench.now, store.id, &store.labels, store.is_leaving);
    }
    bench.stores.values_mut().for_each(|load| load.region_count = 1000);
    bench.stores.clone().into_iter().for_each(|(store, load)| bench.hear_store(store, load));
    assert!(!bench.placement.is_prepared());
}

/// The system region obeys until it rests, and each transfer ends its coordinator. Returns the number of transfers.
fn settle(bench: &mut Bench) -> usize {
    let mut transfers = 0;
    for _ in 0..100 {
        let Some(command) = bench.hear(SYSTEM) else { return transfers };
        let leader = bench.region_mut(SYSTEM).leader;
        bench.obey(&command);
        assert!(bench.members(SYSTEM).contains(&leader.store_id.to_string()), "the leader has lost its vote");
        if bench.region_mut(SYSTEM).leader != leader {
            transfers += 1;
            succeed(bench);
            bench.pass(LEAST_LEADERSHIP);
        }
    }
    panic!("the system region never rests: {:?}", bench.members(SYSTEM));
}

#[test]
fn it_gets_as_many_voters_as_there_are_stores_without_limits_or_other_reports() {
    for (stores, max_replicas, voters) in [(1, 3, 1), (2, 3, 2), (6, 1, 3), (6, 5, 5)] {
        let mut bench = hosted(PlacementConfig { max_replicas, ..strict() }, stores, &[1]);
        succeed(&mut bench);
        assert_eq!((settle(&mut bench), bench.members(SYSTEM).len()), (0, voters));
        assert_eq!((bench.placement.system_voters(), bench.placement.unplaced().len()), (voters, 0));
    }
}

#[test]
fn it_is_in_no_route_and_no_score() {
    let mut bench = hosted(strict(), 3, &[1]);
    bench.set(with_range(region(1, &[1, 2, 3]), KeyRange::all()));
    let scores = |bench: &Bench| format!("{:?}", [1, 2].map(|store| bench.placement.scores(StoreId(store))));
    let before = scores(&bench);
    assert_eq!(line(&bench.hear(SYSTEM).unwrap()), "learner 2");
    assert_eq!(scores(&bench), before);
    let table = bench.placement.table();
    assert_eq!((table.counts().known, table.region_at(&[2]).unwrap().descriptor().id), (1, RegionId(1)));
    assert!(table.is_complete() && table.region(RegionId(SYSTEM)).is_some());
}

#[test]
fn a_store_that_has_not_reported_gets_no_voter() {
    let mut bench = hosted(strict(), 1, &[1]);
    bench.add_store(2, &[]);
    assert_eq!(bench.hear(SYSTEM), None);
    bench.hear_stores();
    assert_eq!(bench.pushed.iter().map(line).collect::<Vec<_>>(), ["learner 2"]);
}

#[test]
fn a_voter_is_replaced_after_a_minute() {
    let mut bench = hosted(strict(), 4, &[1, 2, 3]);
    bench.down(SYSTEM, 3, 59);
    assert_eq!(bench.hear(SYSTEM), None);
    bench.down(SYSTEM, 3, 60);
    settle(&mut bench);
    assert_eq!(bench.members(SYSTEM), ["1", "2", "4"]);

    // The coordinator's own silence counts too.
    bench.stores.remove(&StoreId(2));
    (0..5).for_each(|_| bench.hear_stores());
    assert_eq!(bench.hear(SYSTEM), None);
    bench.hear_stores();
    settle(&mut bench);
    assert_eq!(bench.members(SYSTEM), ["1", "3", "4"]);
}

#[test]
fn the_successor_moves_the_coordinators_peer() {
    for (replicas, voters, expected) in [(3, &[1, 2, 3][..], &["4", "5", "6"][..]), (1, &[1], &["4"])] {
        let config = PlacementConfig { max_replicas: replicas, coordinator_replicas: replicas, ..strict() };
        let mut bench = hosted(config, 3, voters);
        (4..=6).for_each(|store| bench.add_store(store, OWN));
        bench.hear_stores();
        assert_eq!(settle(&mut bench), 1);
        assert_eq!(bench.members(SYSTEM), expected);
    }
}

#[test]
fn voters_move_apart_without_a_needless_transfer() {
    let mut bench = hosted(PlacementConfig { location_labels: vec!["zone".into()], ..strict() }, 0, &[1, 2, 3]);
    for (store, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        bench.add_store(store, &[("zone", zone)]);
    }
    bench.hear_stores();
    assert_eq!(settle(&mut bench), 0);
    assert_eq!(bench.members(SYSTEM), ["1", "3", "4"]);
}

#[test]
fn a_coordinator_leads_for_ten_seconds_before_it_leaves_a_slow_store() {
    let mut bench = hosted(strict(), 3, &[1, 2, 3]);
    bench.stores.get_mut(&StoreId(1)).unwrap().is_slow = true;
    succeed(&mut bench);
    assert_eq!(bench.hear(SYSTEM), None);
    bench.pass(LEAST_LEADERSHIP);
    let mut commands = Vec::new();
    bench.placement.tick(bench.now, &mut || None, &mut commands);
    assert_eq!(commands.iter().map(line).collect::<Vec<_>>(), ["transfer to 2 or 3"]);
}

#[test]
fn other_regions_leave_the_coordinators_own_stores() {
    for (is_hosted, expected) in [(false, ["1", "2", "3"]), (true, ["1", "2", "4"])] {
        let mut bench = Bench::new(PlacementConfig::default(), 4);
        if is_hosted {
            bench.placement.set_hosted(false);
        }
        bench.add_store(3, OWN);
        bench.regions.insert(RegionId(1), region(1, &[1, 2, 3]));
        bench.obey_all(1);
        assert_eq!(bench.members(1), expected);
    }
}

#[test]
fn a_silent_store_with_only_a_system_voter_is_not_empty() {
    let mut bench = hosted(strict(), 4, &[1, 2, 4]);
    bench.stores.remove(&StoreId(4));
    bench.leave(4, &[]);
    (0..3).for_each(|_| bench.hear_stores());
    bench.set(with_range(region(1, &[1, 2, 3]), KeyRange::all()));
    assert!(!bench.placement.is_empty(bench.now, StoreId(4)), "the system region has not reported");
    bench.hear(SYSTEM);
    assert!(!bench.placement.is_empty(bench.now, StoreId(4)));
    assert_eq!(bench.placement.drain(bench.now, StoreId(4)).regions, 1);
    assert_eq!(bench.placement.needed_by(bench.now, StoreId(2)), 1);
    settle(&mut bench);
    assert!(bench.placement.is_empty(bench.now, StoreId(4)));
}

#[test]
fn people_move_only_its_other_peers_and_its_leader() {
    let mut bench = hosted(strict(), 4, &[1, 2, 3]);
    bench.hear(SYSTEM);
    for request in [
        AdminRequest::Split { policy: SplitPolicy::Scan },
        AdminRequest::Merge { into: RegionId(1) },
        AdminRequest::Scatter { group: String::new() },
        AdminRequest::RemovePeer { from: StoreId(1) },
        AdminRequest::MovePeer { from: StoreId(1), to: StoreId(4) },
    ] {
        assert!(matches!(bench.admin_request(SYSTEM, &request), Err(PlacementError::System { .. })), "{request:?}");
    }
    bench.admin_request(SYSTEM, &AdminRequest::MovePeer { from: StoreId(2), to: StoreId(4) }).unwrap();
    settle(&mut bench);
    assert_eq!(bench.members(SYSTEM), ["1", "3", "4"]);
    bench.admin_request(SYSTEM, &AdminRequest::TransferLeader { to: StoreId(3) }).unwrap();
    assert_eq!(settle(&mut bench), 1);
}

#[test]
fn a_new_cluster_copies_its_regions_without_limits() {
    let mut bench = hosted(strict(), 3, &[1]);
    succeed(&mut bench);
    bench.placement.set_hosted(true);
    for (id, range) in [(1, KeyRange::new("", "m")), (2, KeyRange::new("m", ""))] {
        bench.regions.insert(RegionId(id), with_range(region(id, &[1]), range));
    }
    for id in [1, 2, SYSTEM] {
        assert!(!bench.placement.is_replicated());
        bench.obey_all(id);
        assert_eq!(bench.members(id), ["1", "2", "3"]);
        bench.pass(Duration::from_millis(1));
    }
    assert!(bench.placement.is_replicated());
}

const HOME: &[(&str, &str)] = &[("site", "home")];

/// Store 1 leads the voters 1 to 3 of five stores. A rule wants the leaders of a range on the stores `home`.
fn with_home(range: KeyRange, home: &[u64]) -> Bench {
    let mut bench = hosted(strict(), 5, &[1, 2, 3]);
    home.iter().for_each(|store| bench.add_store(*store, HOME));
    let at_home = LabelConstraint { key: "site".to_owned(), op: LabelOp::In, values: vec!["home".to_owned()] };
    let rule =
        Rule { id: "home".to_owned(), range, replicas: 3, constraints: Vec::new(), leader_constraints: vec![at_home] };
    bench.placement.set_rules(Rules::new(vec![rule]).unwrap());
    bench.hear_stores();
    bench
}

/// The transfers until the system region rests, and its leader's store then.
fn settled(bench: &mut Bench) -> (usize, u64) {
    (settle(bench), bench.region_mut(SYSTEM).leader.store_id.0)
}

#[test]
fn only_a_rule_without_borders_moves_the_coordinator() {
    assert_eq!(settled(&mut with_home(KeyRange::all(), &[3])), (1, 3));
    assert_eq!(settled(&mut with_home(KeyRange::new("", "m"), &[3])), (0, 1));
    assert_eq!(settled(&mut with_home(KeyRange::all(), &[1, 3])), (0, 1));
}

#[test]
fn one_voter_moves_to_a_store_that_may_lead_and_stays_there() {
    let mut bench = with_home(KeyRange::all(), &[4, 5]);
    assert_eq!(settled(&mut bench), (1, 4));
    assert_eq!(bench.members(SYSTEM), ["1", "3", "4"]);
    (6..=8).for_each(|store| bench.add_store(store, OWN));
    bench.hear_stores();
    assert_eq!(settled(&mut bench), (0, 4));
    assert_eq!(bench.members(SYSTEM), ["4", "6", "7"]);
}

#[test]
fn the_coordinator_returns_when_clients_use_its_restarted_store_again() {
    let mut bench = with_home(KeyRange::all(), &[3]);
    bench.stores.get_mut(&StoreId(3)).unwrap().since_restart = Some(Duration::ZERO);
    succeed(&mut bench);
    bench.pass(LEAST_LEADERSHIP);
    assert_eq!(settled(&mut bench), (0, 1));
    assert_eq!(bench.placement.misplaced_coordinator(bench.now), Some((StoreId(1), true)));
    bench.stores.get_mut(&StoreId(3)).unwrap().since_restart = Some(2 * RETURN_DELAY);
    (0..4).for_each(|_| bench.hear_stores());
    assert_eq!(settled(&mut bench), (1, 3));
    assert_eq!(bench.placement.misplaced_coordinator(bench.now), None);
}

#[test]
fn an_eviction_and_a_drain_go_before_the_coordinators_rule() {
    let mut bench = with_home(KeyRange::all(), &[1]);
    bench.placement.set_evicted([StoreId(1)].into());
    assert_eq!(settled(&mut bench), (1, 2));
    assert_eq!(bench.placement.misplaced_coordinator(bench.now), Some((StoreId(2), true)));
    bench.placement.set_evicted([].into());
    assert_eq!(settled(&mut bench), (1, 1));

    bench.leave(1, HOME);
    assert_eq!(settled(&mut bench), (1, 2));
    assert_eq!(bench.placement.misplaced_coordinator(bench.now), Some((StoreId(2), false)));
}

#[test]
fn people_cannot_transfer_the_coordinator_against_its_rule() {
    let mut bench = with_home(KeyRange::all(), &[1, 2]);
    bench.hear(SYSTEM);
    let refusal = bench.admin_request(SYSTEM, &AdminRequest::TransferLeader { to: StoreId(3) }).unwrap_err();
    assert!(refusal.to_string().contains("change its leader constraints"), "{refusal}");
    bench.admin_request(SYSTEM, &AdminRequest::TransferLeader { to: StoreId(2) }).unwrap();
    assert_eq!(settled(&mut bench), (1, 2));
}

#[test]
fn questions_for_timestamps_are_load_of_the_coordinators_store() {
    let mut bench = hosted(strict(), 3, &[1, 2, 3]);
    bench.hear(SYSTEM);
    let mut loads_after = |questions: u32| {
        (0..questions).for_each(|_| bench.placement.count_question());
        bench.pass(Duration::from_secs(10));
        bench.placement.tick(bench.now, &mut || None, &mut Vec::new());
        [1, 2].map(|store| bench.placement.scores(StoreId(store)).load as u64)
    };
    assert_eq!([0, 30_000, 0].map(&mut loads_after), [[0, 0], [3000, 0], [2000, 0]]);
    assert_eq!([0; 9].map(&mut loads_after)[8], [0, 0]);
}
