//! Tests placement through the coordinator: commands in the answers to heartbeats, stores that leave, and settings that
//! survive a restart.

use std::time::Duration;

use placement::{AdminRequest, CommandKind, Obstacle, PlacementError, RegionCommand, RegionReport, Unfit};
use proto::pdpb::StoreStats;
use types::{
    KeyRange, MemberChange, MemberChangeKind, NewRegionIds, Peer, PeerId, PeerRole, RegionDescriptor, RegionId,
    StoreId, StoreState, Term,
};

use super::bench::{Bench, End, Outcomes, description, reply};
use crate::{Change, CoordinatorError, Record, Request};

/// Returns a cluster with three regions on the stores 1 to 3, and a fourth, empty store with the id 16. All of them
/// have reported.
pub fn bench() -> Bench {
    let mut bench = Bench::serving();
    bench.lay_out();
    let ids = bench.ask(|reply| Change::AllocateIds { count: 1, reply }).unwrap();
    assert_eq!(ids.last, 16);
    bench.put_store(description(16)).unwrap();
    for region in regions(&bench) {
        region_heartbeat(&mut bench, &region, 0, 6).unwrap();
    }
    hear_stores(&mut bench, &[(1, 3), (2, 3), (3, 3), (16, 0)]);
    bench
}

pub fn regions(bench: &Bench) -> Vec<RegionDescriptor> {
    bench.machine.view(bench.at).unwrap().regions().map(|info| info.descriptor().clone()).collect()
}

fn report(region: &RegionDescriptor, leader: usize, term: u64) -> RegionReport {
    RegionReport {
        descriptor: region.clone().into(),
        leader: region.peers[leader],
        term: Term(term),
        ..Default::default()
    }
}

pub fn region_heartbeat(
    bench: &mut Bench,
    region: &RegionDescriptor,
    leader: usize,
    term: u64,
) -> Result<Option<RegionCommand>, CoordinatorError> {
    bench.ask(|reply| Request::RegionHeartbeat { report: Box::new(report(region, leader, term)), reply })
}

pub fn hear_stores(bench: &mut Bench, stores: &[(u64, u32)]) {
    for (store, region_count) in stores {
        let stats = StoreStats {
            store_id: *store,
            region_count: *region_count,
            capacity: 1 << 40,
            available: 1 << 39,
            ..StoreStats::default()
        };
        bench.ask(|reply| Request::StoreHeartbeat { stats: Box::new(stats), reply }).unwrap();
    }
}

pub fn admin_request(bench: &mut Bench, region: RegionId, admin_request: AdminRequest) -> Result<(), CoordinatorError> {
    bench.ask(|reply| Request::Admin { region, admin_request: Box::new(admin_request), reply }).map(drop)
}

pub fn remove(bench: &mut Bench, store: u64) -> Result<StoreState, CoordinatorError> {
    bench.ask(|reply| Change::RemoveStore { store: StoreId(store), reply })
}

pub fn state(bench: &Bench, store: u64) -> StoreState {
    bench.machine.view(bench.at).unwrap().store(StoreId(store)).unwrap().record.state
}

pub fn configure(bench: &mut Bench, settings: &[(&str, &str)]) -> Result<(), CoordinatorError> {
    let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    bench.ask(|reply| Change::Configure { settings, reply })
}

/// Applies a command to the region's descriptor.
fn obey(region: &mut RegionDescriptor, command: &RegionCommand) {
    let CommandKind::ChangePeers(changes) = &command.kind else { panic!("{command:?}") };
    assert_eq!((command.region, command.epoch), (region.id, region.epoch));
    let is_joint = changes.len() > 1;
    region.epoch.conf_ver += changes.len() as u64;
    for MemberChange { kind, peer, store } in changes {
        let known = region.peers.iter_mut().find(|known| known.id == *peer);
        match (kind, known) {
            (MemberChangeKind::Learn, None) => {
                region.peers.push(Peer { id: *peer, store_id: *store, role: PeerRole::Learner })
            }
            (MemberChangeKind::Learn, Some(known)) if is_joint => known.role = PeerRole::DemotingVoter,
            (MemberChangeKind::Learn, Some(known)) => known.role = PeerRole::Learner,
            (MemberChangeKind::Vote, Some(known)) if is_joint => known.role = PeerRole::IncomingVoter,
            (MemberChangeKind::Vote, Some(known)) => known.role = PeerRole::Voter,
            (MemberChangeKind::Remove, _) => region.peers.retain(|known| known.id != *peer),
            (MemberChangeKind::Vote, None) => panic!("{command:?}"),
        }
    }
    if changes.is_empty() {
        for peer in &mut region.peers {
            let (role, moved) = match peer.role {
                PeerRole::IncomingVoter => (PeerRole::Voter, 1),
                PeerRole::DemotingVoter => (PeerRole::Learner, 1),
                role => (role, 0),
            };
            peer.role = role;
            region.epoch.conf_ver += moved;
        }
    }
}

/// Applies commands until the coordinator gives no more, and returns their number. A leader that is told to transfer
/// hands over to the first peer that the command names.
fn obey_all(bench: &mut Bench, region: &mut RegionDescriptor, mut leader: usize, mut term: u64) -> usize {
    for commands in 0..20 {
        let Some(command) = region_heartbeat(bench, region, leader, term).unwrap() else { return commands };
        if let CommandKind::TransferLeader(to) = &command.kind {
            leader = region.peers.iter().position(|peer| peer.id == to[0].id).unwrap();
            term += 1;
            continue;
        }
        let leading = region.peers[leader].id;
        obey(region, &command);
        leader = region.peers.iter().position(|peer| peer.id == leading).unwrap();
    }
    panic!("it never ends: {region:?}");
}

#[test]
fn an_answer_carries_the_order_until_it_is_obeyed() {
    let mut bench = bench();
    let mut region = regions(&bench)[0].clone();
    let other = region.peers[1];
    admin_request(&mut bench, region.id, AdminRequest::TransferLeader { to: other.store_id }).unwrap();
    let first = bench.commands.pop().expect("at once");
    assert_eq!((first.region, first.leader, first.epoch), (region.id, region.peers[0], region.epoch));
    assert_eq!(first.kind, CommandKind::TransferLeader(vec![other]));
    region.epoch.version += 1;
    let again = region_heartbeat(&mut bench, &region, 0, 6).unwrap().expect("again with each heartbeat");
    assert_eq!((again.kind, again.epoch), (first.kind, region.epoch));
    assert_eq!(region_heartbeat(&mut bench, &region, 1, 7), Ok(None), "it is done");
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!((view.placement().operators().len(), view.placement().records().count()), (0, 1));
    assert_eq!(bench.machine.drain_totals().placement.finished, 1);
}

#[test]
fn commands_are_refused_with_placements_reason() {
    let mut bench = bench();
    let unknown = admin_request(&mut bench, RegionId(999), AdminRequest::TransferLeader { to: StoreId(1) });
    assert_eq!(unknown, Err(CoordinatorError::Placement(PlacementError::RegionUnknown { region: RegionId(999) })));
    assert!(unknown.unwrap_err().is_retryable());
    let region = regions(&bench)[0].id;
    let cancelled = bench.ask(|reply| Request::CancelOperator { region, reply });
    assert_eq!(cancelled, Err(CoordinatorError::Placement(PlacementError::NoOperator { region })));
    let to = regions(&bench)[0].peers[1].store_id;
    admin_request(&mut bench, region, AdminRequest::TransferLeader { to }).unwrap();
    bench.ask(|reply| Request::CancelOperator { region, reply }).unwrap();
    let region = regions(&bench)[0].clone();
    assert_eq!(region_heartbeat(&mut bench, &region, 0, 6), Ok(None));
}

#[test]
fn new_peers_get_ids_that_nobody_had() {
    let mut bench = bench();
    let region = regions(&bench)[0].clone();
    let from = region.peers[2].store_id;
    admin_request(&mut bench, region.id, AdminRequest::MovePeer { from, to: StoreId(16) }).unwrap();
    let CommandKind::ChangePeers(changes) = &bench.commands[0].kind else { panic!("{:?}", bench.commands) };
    assert_eq!((changes[0].store, changes[0].peer), (StoreId(16), PeerId(17)));
    let next = bench.ask(|reply| Change::AllocateIds { count: 1, reply }).unwrap();
    assert_eq!(next.last, 18);
    bench.crash(false);
    bench.elect();
    bench.settle();
    let next = bench.ask(|reply| Change::AllocateIds { count: 1, reply }).unwrap();
    assert!(next.last > 1000, "the reserve is lost, not given again");
}

/// A heartbeat cannot wait for a write, so ids are reserved in advance.
#[test]
fn the_reserve_of_ids_never_runs_dry() {
    let mut bench = bench();
    let region = regions(&bench)[0].clone();
    let from = region.peers[2].store_id;
    for _ in 0..3000 {
        admin_request(&mut bench, region.id, AdminRequest::MovePeer { from, to: StoreId(16) }).unwrap();
        bench.ask(|reply| Request::CancelOperator { region: region.id, reply }).unwrap();
    }
    assert!(bench.writes < 50, "{} writes", bench.writes);
}

#[test]
fn a_store_that_leaves_is_emptied_and_then_gone() {
    let mut bench = bench();
    assert_eq!(remove(&mut bench, 3), Ok(StoreState::Offline));
    assert_eq!(remove(&mut bench, 3), Ok(StoreState::Offline), "asked again");
    assert_eq!(state(&bench, 3), StoreState::Offline);
    bench.crash(false);
    bench.elect();
    bench.settle();
    assert_eq!(state(&bench, 3), StoreState::Offline, "it is written down");
    hear_stores(&mut bench, &[(1, 3), (2, 3), (3, 3), (16, 0)]);
    assert_eq!(state(&bench, 3), StoreState::Offline, "no region has reported: it may hold anything");
    let mut all = regions(&bench);
    for region in &all {
        drop(region_heartbeat(&mut bench, region, 0, 6).unwrap());
    }
    hear_stores(&mut bench, &[(1, 3), (2, 3), (3, 3), (16, 0)]);
    for region in &mut all {
        assert!(obey_all(&mut bench, region, 0, 6) > 0);
        let on: Vec<StoreId> = region.peers.iter().map(|peer| peer.store_id).collect();
        assert!(on.len() == 3 && !on.contains(&StoreId(3)) && on.contains(&StoreId(16)), "{region:?}");
    }
    hear_stores(&mut bench, &[(3, 1)]);
    assert_eq!(state(&bench, 3), StoreState::Offline, "it still clears away");
    hear_stores(&mut bench, &[(3, 0)]);
    assert_eq!(state(&bench, 3), StoreState::Tombstone);
    assert_eq!(remove(&mut bench, 3), Err(CoordinatorError::StoreTombstone { store: StoreId(3) }));
}

/// The warning comes once a minute while no replica moves, and never before the store was told to leave.
#[test]
fn a_store_that_cannot_be_emptied_is_told_of() {
    let mut bench = bench();
    let full = |bench: &mut Bench| {
        let stats = StoreStats { store_id: 16, capacity: 1 << 40, available: 1 << 32, ..StoreStats::default() };
        bench.ask(|reply| Request::StoreHeartbeat { stats: Box::new(stats), reply }).unwrap();
        hear_stores(bench, &[(1, 3), (2, 3), (3, 3)]);
    };
    full(&mut bench);
    assert_eq!(bench.stalled, []);
    assert_eq!(remove(&mut bench, 3), Ok(StoreState::Offline));
    // The store's leaders move first. After that, nothing else can move.
    for region in regions(&bench) {
        let leader = region.peers.iter().position(|peer| peer.store_id != StoreId(3)).unwrap();
        region_heartbeat(&mut bench, &region, leader, 7).unwrap();
    }
    full(&mut bench);
    let [(StoreId(3), drain)] = &bench.stalled[..] else { panic!("{:?}", bench.stalled) };
    assert_eq!((drain.regions, drain.moving), (3, 0));
    assert_eq!(drain.main_obstacle(), Some(Obstacle::NoStore(Unfit::LowOnSpace)));
    full(&mut bench);
    assert_eq!(bench.stalled.len(), 1, "not again and again");
    for _ in 0..5 {
        bench.pass(Duration::from_secs(15));
        full(&mut bench);
    }
    assert_eq!(bench.stalled.len(), 2, "but once a minute");
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!(view.drain(&view.store(StoreId(3)).unwrap()).unwrap().waiting.len(), 1);
    assert_eq!(view.drain(&view.store(StoreId(1)).unwrap()), None);
}

/// Returns a cluster in which store 3 is silent and was told to leave. Its regions have moved to the stores `others`,
/// which have reported.
fn emptied(others: &[(u64, u32)]) -> Bench {
    let mut bench = bench();
    remove(&mut bench, 3).unwrap();
    bench.pass(Duration::from_secs(30));
    hear_stores(&mut bench, others);
    for mut region in regions(&bench) {
        let leader = region.peers.iter().position(|peer| peer.store_id != StoreId(3)).unwrap();
        obey_all(&mut bench, &mut region, leader, 7);
    }
    bench
}

#[test]
fn a_dead_store_that_leaves_is_gone_when_its_regions_are_elsewhere() {
    let others = [(1, 3), (2, 3), (16, 0)];
    let mut bench = emptied(&others);
    assert_eq!(state(&bench, 3), StoreState::Offline);
    hear_stores(&mut bench, &others);
    assert_eq!(state(&bench, 3), StoreState::Tombstone);
}

/// The removal of a store is canceled, and the store looks empty before that cancellation is written.
#[test]
fn a_store_that_is_told_to_stay_is_not_gone_because_it_is_empty() {
    let others = [(1, 3), (2, 3), (16, 0)];
    let mut bench = emptied(&others);
    let kept = Outcomes::default();
    bench.request(Change::RestoreStore { store: StoreId(3), reply: reply(&kept) });
    hear_stores(&mut bench, &others);
    assert_eq!(kept.lock().unwrap()[..], [Ok(())]);
    assert_eq!(state(&bench, 3), StoreState::Up);
}

#[test]
fn a_store_that_leaves_may_stay_after_all() {
    let mut bench = bench();
    remove(&mut bench, 3).unwrap();
    bench.ask(|reply| Change::RestoreStore { store: StoreId(3), reply }).unwrap();
    bench.commands.clear();
    hear_stores(&mut bench, &[(1, 3), (2, 3), (3, 3), (16, 0)]);
    for region in regions(&bench) {
        assert_eq!(region_heartbeat(&mut bench, &region, 0, 6), Ok(None));
    }
    assert_eq!(state(&bench, 3), StoreState::Up);
    let unknown = bench.ask(|reply| Change::RestoreStore { store: StoreId(99), reply });
    assert_eq!(unknown, Err(CoordinatorError::StoreNotFound { store: StoreId(99) }));
}

#[test]
fn an_empty_store_leaves_at_once_and_too_few_are_never_left() {
    let mut bench = bench();
    assert_eq!(remove(&mut bench, 16), Ok(StoreState::Tombstone));
    assert_eq!(remove(&mut bench, 3), Err(CoordinatorError::TooFewStores { store: StoreId(3), up: 3, replicas: 3 }));
    assert_eq!(state(&bench, 3), StoreState::Up);
}

#[test]
fn silent_and_exclusive_stores_are_no_places_for_a_store_that_leaves() {
    let too_few = Err(CoordinatorError::TooFewStores { store: StoreId(3), up: 3, replicas: 3 });
    let mut exclusive = bench();
    let labels = [("exclusive".to_owned(), "coordinator".to_owned())].into();
    exclusive.put_store(crate::StoreDescription { labels, ..description(16) }).unwrap();
    assert_eq!(remove(&mut exclusive, 3), too_few);
    assert_eq!(remove(&mut exclusive, 16), Ok(StoreState::Tombstone));

    let mut silent = bench();
    silent.pass(Duration::from_secs(21));
    hear_stores(&mut silent, &[(1, 3), (2, 3), (3, 3)]);
    assert_eq!(remove(&mut silent, 3), too_few);
}

fn lose(bench: &mut Bench, store: u64) -> Result<(), CoordinatorError> {
    bench.ask(|reply| Change::LoseStore { store: StoreId(store), reply })
}

/// Returns a cluster of three stores, of which only `reporting` have reported in the last 21 seconds.
fn three_stores(reporting: &[(u64, u32)]) -> Bench {
    let mut bench = bench();
    remove(&mut bench, 16).unwrap();
    for region in regions(&bench) {
        let leader = region.peers.iter().position(|peer| peer.store_id == StoreId(1)).unwrap();
        region_heartbeat(&mut bench, &region, leader, 7).unwrap();
    }
    bench.pass(Duration::from_secs(21));
    hear_stores(&mut bench, reporting);
    bench
}

#[test]
fn a_lost_disk_is_replaced_at_its_own_address() {
    let mut bench = three_stores(&[(1, 3), (2, 3)]);
    let id = bench.ask(|reply| Change::AllocateIds { count: 1, reply }).unwrap().last;
    let successor = crate::StoreDescription { id: StoreId(id), ..description(3) };
    for refusal in [bench.put_store(successor.clone()).unwrap_err(), remove(&mut bench, 3).unwrap_err()] {
        assert!(refusal.to_string().contains("`raftyard ctl store remove 3 --lost`"), "{refusal}");
    }
    assert_eq!(lose(&mut bench, 3), Ok(()));
    hear_stores(&mut bench, &[(1, 3), (2, 3)]);
    assert_eq!(bench.put_store(description(3)), Err(CoordinatorError::StoreTombstone { store: StoreId(3) }));
    bench.put_store(successor).unwrap();
    hear_stores(&mut bench, &[(id, 0)]);
    assert_eq!(bench.commands.len(), 3, "the repairs wait for no report of their regions");
    for mut region in regions(&bench) {
        let leader = region.peers.iter().position(|peer| peer.store_id == StoreId(1)).unwrap();
        obey_all(&mut bench, &mut region, leader, 7);
        let mut stores: Vec<u64> = region.peers.iter().map(|peer| peer.store_id.0).collect();
        stores.sort_unstable();
        assert_eq!(stores, [1, 2, id]);
    }
}

#[test]
fn no_store_is_given_up_that_reports_or_that_a_quorum_needs() {
    let store = StoreId(3);
    let mut bench = three_stores(&[(1, 3)]);
    let first = regions(&bench)[0].id;
    assert_eq!(lose(&mut bench, 1), Err(CoordinatorError::StoreNotSilent { store: StoreId(1) }));
    assert_eq!(lose(&mut bench, 3), Err(CoordinatorError::StoreNeeded { store, regions: 3, first }));

    bench.crash(true);
    bench.elect();
    bench.settle();
    assert_eq!(
        lose(&mut bench, 3),
        Err(CoordinatorError::StoreNotSilent { store }),
        "a new leader has not listened yet"
    );
    bench.pass(Duration::from_secs(21));
    hear_stores(&mut bench, &[(1, 3), (2, 3)]);
    assert_eq!(lose(&mut bench, 3), Err(CoordinatorError::RegionsUnheard { store }));
    assert_eq!(state(&bench, 3), StoreState::Up);
}

#[test]
fn repairs_that_find_no_store_are_told_of_once_a_minute() {
    let alive = [(1, 3), (2, 3)];
    let mut bench = three_stores(&alive);
    assert_eq!(bench.unplaced, []);
    lose(&mut bench, 3).unwrap();
    for _ in 0..7 {
        hear_stores(&mut bench, &alive);
        bench.pass(Duration::from_secs(10));
    }
    assert_eq!(bench.unplaced, [(3, Obstacle::NoStore(Unfit::Absent)); 2]);
}

/// A store is not empty while an operator adds a peer there.
#[test]
fn a_store_that_gets_a_peer_is_not_gone_at_once() {
    let mut bench = bench();
    let region = regions(&bench)[0].clone();
    let from = region.peers[2].store_id;
    admin_request(&mut bench, region.id, AdminRequest::MovePeer { from, to: StoreId(16) }).unwrap();
    assert_eq!(remove(&mut bench, 16), Ok(StoreState::Offline));
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!(view.placement().operators().len(), 0, "nothing goes to a store that leaves");
}

#[test]
fn a_leaving_store_shows_in_its_orders_only_when_it_is_written() {
    let mut bench = bench();
    let outcomes = Outcomes::default();
    bench.request(Change::RemoveStore { store: StoreId(3), reply: reply(&outcomes) });
    assert!(outcomes.lock().unwrap().is_empty(), "not before it is durable");
    assert_eq!(state(&bench, 3), StoreState::Up);
    bench.finish(End::Refused);
    assert!(matches!(outcomes.lock().unwrap()[..], [Err(CoordinatorError::NotWritten(_))]));
    assert_eq!(state(&bench, 3), StoreState::Up);
    let view = bench.machine.view(bench.at).unwrap();
    assert!(!view.placement().cluster().store(StoreId(3)).unwrap().is_leaving);
}

#[test]
fn settings_are_written_before_they_count_and_survive() {
    let mut bench = bench();
    let replicas = |bench: &Bench| bench.machine.view(bench.at).unwrap().replicas();
    let outcomes = Outcomes::default();
    let settings = vec![("replication.max-replicas".to_owned(), "4".to_owned())];
    bench.request(Change::Configure { settings, reply: reply(&outcomes) });
    assert!(replicas(&bench) == 3 && outcomes.lock().unwrap().is_empty());
    bench.settle();
    assert_eq!((replicas(&bench), &outcomes.lock().unwrap()[..]), (4, &[Ok(())][..]));
    configure(&mut bench, &[("replication.location-labels", "zone,host"), ("replication.isolation-level", "zone")])
        .unwrap();
    bench.crash(false);
    bench.elect();
    bench.settle();
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!((view.replicas(), &view.placement().config().isolation_level[..]), (4, "zone"));
    configure(&mut bench, &[("replication.location-labels", "host")]).unwrap();
    bench.crash(false);
    bench.elect();
    bench.settle();
    let view = bench.machine.view(bench.at).unwrap();
    assert_eq!(view.placement().config().isolation_level, "", "it went with its label");
    hear_stores(&mut bench, &[(1, 3), (2, 3), (3, 3), (16, 0)]);
    for mut region in regions(&bench) {
        region_heartbeat(&mut bench, &region, 0, 6).unwrap();
        hear_stores(&mut bench, &[(16, 0)]);
        bench.pass(Duration::from_secs(310));
        hear_stores(&mut bench, &[(1, 3), (2, 3), (3, 3), (16, 0)]);
        obey_all(&mut bench, &mut region, 0, 6);
        assert_eq!(region.peers.len(), 4);
    }
}

#[test]
fn settings_are_taken_all_or_none() {
    let mut bench = bench();
    let wrong = configure(&mut bench, &[("replication.max-replicas", "5"), ("schedule.nonsense", "1")]);
    assert!(matches!(wrong, Err(CoordinatorError::Setting(_))));
    let wrong = configure(&mut bench, &[("replication.max-replicas", "5"), ("schedule.store-limit", "0")]);
    assert!(matches!(wrong, Err(CoordinatorError::Setting(_))));
    assert_eq!(bench.machine.view(bench.at).unwrap().replicas(), 3);
    let before = bench.writes;
    configure(&mut bench, &[("replication.max-replicas", "3")]).unwrap();
    assert_eq!(bench.writes, before, "nothing changed, nothing is written");
}

/// A newer build has written the setting. If the coordinator went on, it would place regions against the settings.
#[test]
fn a_setting_that_is_not_known_stops_it() {
    let mut bench = bench();
    bench.crash(false);
    let unknown = Record::Setting("schedule.of-the-future".to_owned(), "1".to_owned());
    bench.durable.insert(unknown.key(), unknown.encode());
    bench.elect();
    bench.settle();
    assert!(matches!(&bench.failed, Some(CoordinatorError::Failed { cause }) if cause.contains("of-the-future")));
}

fn ask_split(bench: &mut Bench, region: &RegionDescriptor, count: u32) -> Result<Vec<NewRegionIds>, CoordinatorError> {
    let region = Box::new(region.clone());
    bench.ask(|reply| Change::AskSplit { region, count, reply })
}

#[test]
fn a_split_gets_an_id_for_each_region_and_each_peer() {
    let mut bench = bench();
    let region = regions(&bench)[0].clone();
    let ids = ask_split(&mut bench, &region, 2).unwrap();
    let expected =
        |region: u64| NewRegionIds { region: RegionId(region), peers: (1..4).map(|id| PeerId(region + id)).collect() };
    assert_eq!(ids, [expected(17), expected(21)]);
    assert_eq!(ask_split(&mut bench, &region, 1).unwrap(), [expected(25)]);
    let many = ask_split(&mut bench, &region, 1024).unwrap();
    assert_eq!((many.len(), many[1023].peers[2]), (1024, PeerId(28 + 4096)));
}

#[test]
fn a_split_is_refused_when_it_is_stale_or_halted() {
    let mut bench = bench();
    let region = regions(&bench)[0].clone();
    for count in [0, 1025, u32::MAX] {
        assert!(matches!(ask_split(&mut bench, &region, count), Err(CoordinatorError::Count { .. })));
    }
    let mut newer = region.clone();
    newer.epoch.version += 1;
    region_heartbeat(&mut bench, &newer, 0, 6).unwrap();
    assert!(matches!(ask_split(&mut bench, &region, 1), Err(CoordinatorError::StaleRegion { what: "version", .. })));
    let unknown = RegionDescriptor { id: RegionId(999), ..region.clone() };
    assert!(matches!(ask_split(&mut bench, &unknown, 1), Err(CoordinatorError::Placement(_))));
    let empty = RegionDescriptor { peers: Vec::new(), ..newer.clone() };
    assert!(matches!(ask_split(&mut bench, &empty, 1), Err(CoordinatorError::InvalidRegion { .. })));
    configure(&mut bench, &[("schedule.halt-scheduling", "true")]).unwrap();
    assert_eq!(ask_split(&mut bench, &newer, 1), Err(CoordinatorError::SplitHalted));
}

/// The routes stay correct while a region splits and moves at the same time.
#[test]
fn an_operator_outlives_a_split_of_its_region() {
    let mut bench = bench();
    let mut parent = regions(&bench)[0].clone();
    let from = parent.peers[2].store_id;
    admin_request(&mut bench, parent.id, AdminRequest::MovePeer { from, to: StoreId(16) }).unwrap();
    let command = bench.commands.pop().unwrap();
    let mut child = parent.clone();
    child.id = RegionId(500);
    child.peers.iter_mut().for_each(|peer| peer.id = PeerId(peer.id.0 + 500));
    (parent.range, child.range) = (KeyRange::new("c", "h"), KeyRange::new("", "c"));
    parent.epoch.version += 1;
    child.epoch.version += 1;
    region_heartbeat(&mut bench, &child, 0, 6).unwrap();
    assert!(bench.machine.view(bench.at).unwrap().region(parent.id).is_none(), "its old range is the child's");
    let again = region_heartbeat(&mut bench, &parent, 0, 6).unwrap().expect("the move goes on");
    assert_eq!((&again.kind, again.epoch.version), (&command.kind, 2));
    obey(&mut parent, &again);
    assert!(region_heartbeat(&mut bench, &parent, 0, 6).unwrap().is_some());
}

#[test]
fn operators_are_forgotten_with_the_leadership_and_found_again_by_need() {
    let mut bench = bench();
    remove(&mut bench, 3).unwrap();
    let mut region = regions(&bench).into_iter().find(|region| region.peers[0].store_id != StoreId(3)).unwrap();
    hear_stores(&mut bench, &[(1, 3), (2, 3), (3, 3), (16, 0)]);
    let command = region_heartbeat(&mut bench, &region, 0, 6).unwrap().unwrap();
    obey(&mut region, &command);
    let command = region_heartbeat(&mut bench, &region, 0, 6).unwrap().unwrap();
    obey(&mut region, &command);
    assert!(region.peers.iter().any(|peer| peer.role == PeerRole::IncomingVoter), "in the middle of it");
    bench.depose();
    bench.elect();
    bench.settle();
    assert_eq!(bench.machine.view(bench.at).unwrap().placement().operators().len(), 0);
    for other in regions(&bench) {
        if other.id != region.id {
            region_heartbeat(&mut bench, &other, 0, 6).unwrap();
        }
    }
    region_heartbeat(&mut bench, &region, 0, 6).unwrap();
    hear_stores(&mut bench, &[(1, 3), (2, 3), (3, 2), (16, 1)]);
    obey_all(&mut bench, &mut region, 0, 6);
    let mut on: Vec<(StoreId, PeerRole)> = region.peers.iter().map(|peer| (peer.store_id, peer.role)).collect();
    on.sort_by_key(|(store, _)| *store);
    assert_eq!(on, [1, 2, 16].map(|store| (StoreId(store), PeerRole::Voter)));
}
