//! Tests the rebuild of a coordinator from what its stores know, after the loss of its disk. The stores keep the
//! *bounds* of the given ids and timestamps, which the answers to their heartbeats tell them.

use std::time::Duration;

use engine::HeartbeatAnswer;
use placement::RegionReport;
use proto::pdpb::StoreStats;
use types::{
    Bounds, ClusterId, ClusterKind, InstanceId, KeyRange, Peer, RegionDescriptor, RegionEpoch, StoreId, StoreState,
    Term,
};

use super::bench::{Bench, config, description};
use crate::rebuild::{RebuildError, Rebuilt, StoreSurvey};
use crate::{Change, CoordinatorError, LayoutAnswer, Request, StoreAnswer, StoreDescription};

const OWN_ADDRESS: &str = "127.0.0.1:2379";

fn recover(surveys: Vec<StoreSurvey>, unix_ms: u64, incomplete: bool) -> Result<Rebuilt, RebuildError> {
    crate::rebuild::rebuild(surveys, OWN_ADDRESS, unix_ms, incomplete)
}

/// The number of ids in one block. The coordinator gives ids of a new block only when the bound that the connected
/// stores have stored lies in the block before.
const BLOCK: u64 = 1_000_000;
const NOW_MS: u64 = 1_700_000_000_000;

fn region(id: u64, range: (&'static str, &'static str), version: u64, stores: &[u64]) -> RegionDescriptor {
    RegionDescriptor {
        id: id.into(),
        range: KeyRange::new(range.0, range.1),
        epoch: RegionEpoch { conf_ver: 1, version },
        peers: stores.iter().map(|store| Peer::voter((id * 10 + store).into(), StoreId(*store))).collect(),
    }
}

fn told(ids: u64, timestamps_ms: u64) -> Option<HeartbeatAnswer> {
    Some(HeartbeatAnswer { bounds: Bounds { ids, timestamps_ms }, state: StoreState::Up })
}

/// Returns the reports of three stores with two regions each, which were told `ids` as the bound of the ids.
fn surveys(ids: u64) -> Vec<StoreSurvey> {
    let regions = vec![region(20, ("", "m"), 2, &[1, 2, 3]), region(21, ("m", ""), 2, &[1, 2, 3])];
    let survey = |store: u64| StoreSurvey {
        cluster: ClusterId(77),
        kind: ClusterKind::Raw,
        description: description(store),
        instance: Some(InstanceId(10 + store)),
        told: told(ids, NOW_MS - 5),
        largest_id: 213,
        regions: regions.clone(),
        others: (1..=3).filter(|other| *other != store).map(description).collect(),
    };
    (1..=3).map(survey).collect()
}

/// Returns a coordinator that has loaded the rebuilt records.
fn serving(recovery: &Rebuilt) -> Bench {
    let mut bench = Bench::fresh(config());
    bench.durable.extend(recovery.records.iter().cloned());
    bench.elect();
    bench.settle();
    assert_eq!(bench.failed, None);
    bench
}

fn next_id(bench: &mut Bench) -> Result<u64, CoordinatorError> {
    bench.ask(|reply| Change::AllocateIds { count: 1, reply }).map(|batch| batch.last)
}

fn heartbeat(bench: &mut Bench, store: u64, known: Option<u64>) -> StoreAnswer {
    let known = known.map(|ids| Bounds { ids, timestamps_ms: 0 });
    let stats = StoreStats { store_id: store, known_bounds: known.map(Into::into), ..StoreStats::default() };
    bench.ask(|reply| Request::StoreHeartbeat { stats: Box::new(stats), reply }).unwrap()
}

#[test]
fn the_cluster_is_the_one_that_it_was() {
    let mut leaving = surveys(1000);
    leaving[2].told.as_mut().unwrap().state = StoreState::Offline;
    leaving[0].description.labels.insert("zone".to_owned(), "a".to_owned());
    let recovery = recover(leaving, NOW_MS, false).unwrap();
    assert_eq!((recovery.roll.found.len(), recovery.roll.missing.len()), (3, 0));
    let mut bench = serving(&recovery);
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!((view.cluster_id(), view.replicas(), view.is_bootstrapped()), (ClusterId(77), 3, true));
    let first = view.store(StoreId(1)).unwrap().record;
    assert_eq!((first.instance, first.description.labels["zone"].as_str()), (Some(InstanceId(11)), "a"));
    assert!(view.store(StoreId(3)).unwrap().record.is_leaving() && first.state == StoreState::Up);
    assert_eq!(view.route_at(b"x").unwrap().descriptor().id.0, 21, "before any leader has reported");
    assert_eq!((view.kind(), view.safe_points()), (ClusterKind::Raw, types::SafePoints::default()));

    // Restarted stores keep their identity. Neither they nor a new store get the first regions a second time.
    bench.put_store(description(1)).unwrap();
    bench.confirm(1, 11).unwrap();
    assert_eq!(bench.get_layout(1, 11), Err(CoordinatorError::StoreBootstrapped { store: StoreId(1) }));
    assert!(matches!(bench.confirm(1, 99), Err(CoordinatorError::InstanceMismatch { .. })));
    let fresh = next_id(&mut bench).unwrap();
    bench.put_store(StoreDescription { id: StoreId(fresh), ..description(4) }).unwrap();
    assert_eq!(bench.get_layout(fresh, 5), Ok(LayoutAnswer::Ready { regions: Vec::new() }));

    // Each heartbeat of a leader is newer than the rebuilt routes.
    let split = region(20, ("", "c"), 3, &[1, 2, 3]);
    let leader = split.peers[0];
    let report = RegionReport { descriptor: split.into(), leader, term: Term(6), ..RegionReport::default() };
    bench.ask(|reply| Request::RegionHeartbeat { report: Box::new(report), reply }).unwrap();
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!(view.region_at(b"a").unwrap().leader(), Some(leader));
}

/// Since the stores last stored a bound, the lost coordinator may have begun one more block of ids, but not two.
#[test]
fn ids_go_on_above_all_that_can_have_been_given() {
    for known in [0, 5, BLOCK - 1, BLOCK, 7 * BLOCK + 3] {
        let mut lost = serving(&recover(surveys(known), NOW_MS, false).unwrap());
        // From here on, this coordinator plays the one that will be lost. Its stores learn its present bound.
        let commands: Vec<StoreAnswer> = (1..=3).map(|store| heartbeat(&mut lost, store, Some(0))).collect();
        let kept = commands[0].bounds.ids;
        (1..=3).for_each(|store| drop(heartbeat(&mut lost, store, Some(kept))));
        // The stores keep no newer bound from here on, but they stay connected.
        let mut last = 0;
        let refused = loop {
            match lost.ask(|reply| Change::AllocateIds { count: 100_000, reply }) {
                Ok(batch) => last = batch.last,
                Err(error) => break error,
            }
        };
        assert!(matches!(refused, CoordinatorError::Busy { .. }) && last > kept, "{refused}: {last}, {kept} kept");
        let mut next = serving(&recover(surveys(kept), NOW_MS, false).unwrap());
        assert!(next_id(&mut next).unwrap() > last, "{kept} were known, {last} was given");

        // A store that reports no newer bound blocks new ids only while it is connected.
        (1..=2).for_each(|store| drop(heartbeat(&mut lost, store, Some(last))));
        assert!(lost.ask(|reply| Change::AllocateIds { count: 100_000, reply }).is_err());
        lost.pass(Duration::from_secs(21));
        (1..=2).for_each(|store| drop(heartbeat(&mut lost, store, Some(last))));
        assert!(lost.ask(|reply| Change::AllocateIds { count: 100_000, reply }).is_ok());
    }
}

/// The coordinator's directory was restored from an old copy, or the coordinator was started again beside its
/// successor.
#[test]
fn a_coordinator_that_stores_have_outlived_gives_nothing_more() {
    let recovery = recover(surveys(0), NOW_MS, false).unwrap();
    for (ids, timestamps_ms) in [(recovery.bounds.ids + BLOCK, 0), (0, NOW_MS * 2)] {
        let mut bench = serving(&recovery);
        next_id(&mut bench).unwrap();
        let known = Some(Bounds { ids, timestamps_ms });
        let stats = StoreStats { store_id: 2, known_bounds: known.map(Into::into), ..StoreStats::default() };
        bench.ask(|reply| Request::StoreHeartbeat { stats: Box::new(stats), reply }).unwrap();
        let refused = next_id(&mut bench).unwrap_err();
        assert!(matches!(refused, CoordinatorError::Failed { .. }) && bench.failed.is_some(), "{refused}");
        assert!(bench.commands.is_empty());
    }
}

#[test]
fn stores_of_earlier_releases_are_not_waited_for() {
    let mut bench = serving(&recover(surveys(0), NOW_MS, false).unwrap());
    heartbeat(&mut bench, 1, None);
    for _ in 0..50 {
        bench.ask(|reply| Change::AllocateIds { count: 100_000, reply }).unwrap();
    }
    heartbeat(&mut bench, 2, Some(0));
    let refused = (0..20).find_map(|_| bench.ask(|reply| Change::AllocateIds { count: 100_000, reply }).err());
    assert!(matches!(refused, Some(CoordinatorError::Busy { .. })), "a store that keeps bounds is");
}

#[test]
fn timestamps_go_on_above_the_clock_and_above_what_was_told() {
    for (clock, told_ms) in [(NOW_MS, NOW_MS - 5), (NOW_MS - 3_600_000, NOW_MS), (0, NOW_MS), (u64::MAX, NOW_MS)] {
        let mut stores = surveys(0);
        stores[1].told = told(0, told_ms);
        let recovery = recover(stores, clock, false).unwrap();
        let mut bench = serving(&recovery);
        bench.at.unix_ms = clock;
        let next = bench.ask(|reply| Request::Timestamps { count: 1, reply }).unwrap();
        let highest = if clock == u64::MAX { told_ms } else { clock.max(told_ms) };
        assert!((highest + 60_000..highest + 70_000).contains(&next.physical_ms()), "{next:?} at {clock}");
    }
}

#[test]
fn without_a_word_from_the_coordinator_the_margin_is_wide() {
    let mut earlier = surveys(5);
    (earlier[1].told, earlier[2].largest_id) = (None, 3 * BLOCK);
    let first = next_id(&mut serving(&recover(earlier, NOW_MS, false).unwrap())).unwrap();
    assert_eq!(first, 1003 * BLOCK + 1);
    let mut two = surveys(5 * BLOCK);
    two.pop();
    let first = next_id(&mut serving(&recover(two, NOW_MS, false).unwrap())).unwrap();
    assert_eq!(first, 1005 * BLOCK + 1, "it is unknown what a store that is away was told");
    let mut last = surveys(5);
    last[0].largest_id = u64::MAX - 5;
    let none_left = next_id(&mut serving(&recover(last, NOW_MS, false).unwrap()));
    assert_eq!(none_left, Err(CoordinatorError::Exhausted { what: "ids" }));
}

#[test]
fn a_store_that_was_away_comes_back_as_who_it_was() {
    let mut two = surveys(1000);
    two.remove(2);
    two[0].others.clear();
    two[1].others = vec![StoreDescription { start_timestamp: 5, ..description(3) }];
    let recovery = recover(two.clone(), NOW_MS, false).unwrap();
    assert_eq!(recovery.roll.missing.into_iter().collect::<Vec<_>>(), [(StoreId(3), description(3).address)]);

    two[1].others.clear();
    let recovery = recover(two, NOW_MS, false).unwrap();
    assert_eq!(
        recovery.roll.to_string(),
        "found stores: 1 (127.0.0.1:20161), 2 (127.0.0.1:20162); missing stores: 3 (address unknown)"
    );
    let mut bench = serving(&recovery);
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!(
        view.store(StoreId(3)).unwrap().record.description.address,
        OWN_ADDRESS,
        "no other address is asked for it"
    );
    assert_eq!(view.cluster_version().unwrap().to_string(), "8.5.6", "what is not known of it counts for nothing");
    bench.put_store(description(3)).unwrap();
    // The store had crashed before it could confirm its bootstrap.
    bench.confirm(3, 13).unwrap();
    assert_eq!(bench.get_layout(3, 13), Err(CoordinatorError::StoreBootstrapped { store: StoreId(3) }));
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!(view.store(StoreId(3)).unwrap().record.description, description(3));
}

#[test]
fn contradictions_are_refused() {
    let mut other_cluster = surveys(0);
    other_cluster[2].cluster = ClusterId(78);
    let refused = recover(other_cluster, NOW_MS, true).unwrap_err();
    assert!(matches!(refused, RebuildError::OtherCluster { .. }), "{refused}");
    let mut two_disks = surveys(0);
    two_disks.push(StoreSurvey { instance: Some(InstanceId(99)), ..two_disks[0].clone() });
    let refused = recover(two_disks, NOW_MS, true).unwrap_err();
    assert!(matches!(refused, RebuildError::TwoDisks { store: StoreId(1), .. }), "{refused}");
    let mut asked_twice = surveys(0);
    asked_twice.push(asked_twice[0].clone());
    assert_eq!(recover(asked_twice, NOW_MS, false), recover(surveys(0), NOW_MS, false));
}

#[test]
fn too_little_is_refused_unless_it_shall_do() {
    let mut one = surveys(0);
    one.truncate(1);
    let refused = recover(one.clone(), NOW_MS, false).unwrap_err().to_string();
    for part in [
        "found stores: 1 (",
        "missing stores: 2 (127.0.0.1:20162), 3 (",
        "no majority of 2 regions, such as region 20",
        "--recover-incomplete",
    ] {
        assert!(refused.contains(part), "{part:?} is not in {refused}");
    }
    let mut bench = serving(&recover(one, NOW_MS, true).unwrap());
    assert!(next_id(&mut bench).unwrap() > 1000 * BLOCK);

    for (left, part) in [(0, "from key 6D on"), (1, "right before key 6D")] {
        let mut part_of_the_keys = surveys(0);
        part_of_the_keys.iter_mut().for_each(|survey| survey.regions = vec![survey.regions[left].clone()]);
        let refused = recover(part_of_the_keys.clone(), NOW_MS, false).unwrap_err().to_string();
        assert!(refused.contains(part), "{part:?} is not in {refused}");
        let bench = serving(&recover(part_of_the_keys, NOW_MS, true).unwrap());
        let view = bench.machine.view(bench.at).unwrap();
        assert!(view.route_at(b"").is_some() && view.route_at(b"z").is_some());
    }
    let mut empty = surveys(0);
    empty.iter_mut().for_each(|survey| survey.regions.clear());
    assert_eq!(recover(empty, NOW_MS, true), Err(RebuildError::Nothing));
    assert_eq!(recover(Vec::new(), NOW_MS, true), Err(RebuildError::Nothing));
}

/// Replicas apply the same splits at different times.
#[test]
fn the_replica_that_has_come_furthest_is_believed() {
    let mut stores = surveys(0);
    stores[0].regions = vec![region(21, ("", ""), 1, &[1, 2, 3])];
    let bench = serving(&recover(stores, NOW_MS, false).unwrap());
    let view = bench.machine.view(bench.at).unwrap();
    let routes: Vec<_> = view.regions().map(|info| (info.descriptor().id.0, info.descriptor().range.clone())).collect();
    assert_eq!(routes, [(20, KeyRange::new("", "m")), (21, KeyRange::new("m", ""))]);
}

/// Most regions were under a placement rule with one replica, and that rule is lost.
#[test]
fn no_region_loses_replicas_because_most_regions_have_fewer() {
    let recovered = |most: &[u64], others: &[u64]| {
        let regions =
            [region(20, ("", "h"), 2, most), region(21, ("h", "q"), 2, most), region(22, ("q", ""), 2, others)];
        let mut stores = surveys(0);
        for survey in &mut stores {
            let held = regions.iter().filter(|region| region.peer_on(survey.description.id).is_some());
            survey.regions = held.cloned().collect();
        }
        let recovery = recover(stores, NOW_MS, false).unwrap();
        let bench = serving(&recovery);
        assert_eq!(bench.view().placement().config().halt_scheduling, recovery.is_halted);
        (bench.view().replicas(), recovery.is_halted)
    };
    assert_eq!(recovered(&[1], &[1, 2, 3]), (1, true));
    assert_eq!(recovered(&[1, 2, 3], &[1]), (3, false));
    assert_eq!(recovered(&[1, 2, 3], &[1, 2, 3]), (3, false));
}

#[test]
fn the_kind_is_the_one_that_any_store_has_learned() {
    let of_kinds = |kinds: [ClusterKind; 3]| {
        let surveys = surveys(1000).into_iter().zip(kinds).map(|(survey, kind)| StoreSurvey { kind, ..survey });
        recover(surveys.collect(), NOW_MS, false)
    };
    let open = ClusterKind::Open;
    let raw = ClusterKind::Raw;
    let txn = ClusterKind::TXN;
    assert!(matches!(of_kinds([open, raw, txn]), Err(RebuildError::TwoKinds { .. })));
    for kind in [open, raw, txn] {
        let recovery = of_kinds([open, kind, open]).unwrap();
        let mut bench = Bench::fresh(super::bench::config_of(open));
        bench.durable.extend(recovery.records);
        bench.restart();
        assert_eq!(bench.view().kind(), kind);
        if kind != raw {
            let safe_point = bench.view().safe_points().txn;
            assert_eq!(safe_point.physical_ms(), recovery.bounds.timestamps_ms, "no earlier transaction may read");
            assert!(bench.ask(|reply| Request::Timestamps { count: 1, reply }).unwrap() > safe_point);
        }
    }
}

#[test]
fn timestamps_begin_after_the_starts_of_most_stores_although_the_clock_is_behind() {
    let mut surveys = surveys(0);
    for (survey, hours) in surveys.iter_mut().zip([0, 1, 9000]) {
        survey.description.start_timestamp = (NOW_MS / 1000 + hours * 3600) as i64;
    }
    assert_eq!(recover(surveys, 5, false).unwrap().bounds.timestamps_ms, NOW_MS + 3_600_000 + 60_000);
}

#[test]
fn one_start_with_a_clock_that_was_ahead_does_not_count() {
    let mut surveys = surveys(0);
    surveys.truncate(2);
    for (survey, days) in surveys.iter_mut().zip([-30, 365]) {
        survey.description.start_timestamp = (NOW_MS / 1000) as i64 + days * 86_400;
    }
    assert_eq!(recover(surveys, NOW_MS, false).unwrap().bounds.timestamps_ms, NOW_MS + 60_000);
}

#[test]
fn the_bans_of_the_stores_outlive_the_coordinator() {
    let mut surveys = surveys(0);
    surveys[0].others =
        vec![StoreDescription { id: StoreId(3), instance: Some(InstanceId::BANNED), ..Default::default() }];
    let mut bench = serving(&recover(surveys, NOW_MS, false).unwrap());
    assert_eq!(bench.put_store(description(3)), Err(CoordinatorError::StoreTombstone { store: StoreId(3) }));
}
