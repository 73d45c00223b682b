//! Tests a coordinator that is hosted inside the stores, with its records in the system region: its first records,
//! which stores may join (C8), and the size limit of its records (C1).

use std::time::Duration;

use bytes::Bytes;
use proto::pdpb::StoreStats;
use types::seed::Rng;
use types::system::{MAX_RECORDS_BYTES, record_bytes};
use types::{ClusterKind, InstanceId, KeyRange, Peer, RegionDescriptor, StoreId, StoreState, Timestamp};

use super::bench::{Bench, End, Outcomes, config, description, reply};
use super::operators::{self, region_heartbeat};
use super::scheduling::rule;
use crate::contract::store_info::DISCONNECTED_AFTER;
use crate::records::first_records::{for_founding, for_members};
use crate::{
    Admission, Change, CoordinatorConfig, CoordinatorError, FirstRecords, LayoutAnswer, Member, Record, Request,
    StoreDescription,
};

fn instance(store: u64) -> InstanceId {
    InstanceId(10 + store)
}

fn joiner(store: u64) -> StoreDescription {
    StoreDescription { instance: Some(instance(store)), ..description(store) }
}

fn founded(config: &CoordinatorConfig) -> (FirstRecords, Vec<RegionDescriptor>) {
    for_founding(config, description(1), instance(1), 5).unwrap()
}

fn hosted(first: &FirstRecords, admission: Admission) -> Bench {
    let mut bench = Bench::fresh(config());
    (bench.admission, bench.durable) = (Some(admission), first.records.iter().cloned().collect());
    bench.restart();
    bench
}

fn hear(bench: &mut Bench, store: u64, instance: Option<InstanceId>) -> Result<(), CoordinatorError> {
    let stats = Box::new(StoreStats {
        store_id: store,
        instance: instance.map_or(0, InstanceId::get),
        ..StoreStats::default()
    });
    bench.ask(|reply| Request::StoreHeartbeat { stats, reply }).map(drop)
}

fn timestamp(bench: &mut Bench) -> Result<Timestamp, CoordinatorError> {
    bench.ask(|reply| Request::Timestamps { count: 1, reply })
}

fn next_id(bench: &mut Bench) -> u64 {
    bench.ask(|reply| Change::AllocateIds { count: 1, reply }).unwrap().last
}

fn seal(bench: &mut Bench) -> Result<(), CoordinatorError> {
    bench.ask(|reply| Change::Seal { reply })
}

/// Sends a heartbeat in which the region has voters on the stores 1 to 3.
fn report_copies(bench: &mut Bench, region: &RegionDescriptor) {
    let mut region = region.clone();
    region.peers.extend([2, 3].map(|store| Peer::voter((100 * region.id.0 + store).into(), store.into())));
    region.epoch.conf_ver += 4;
    let term = bench.term.0;
    region_heartbeat(bench, &region, 0, term).unwrap();
    bench.tick();
    bench.settle();
}

#[test]
fn a_hosted_coordinator_founds_no_cluster_and_tries_again_in_its_next_term() {
    let mut bench = Bench::fresh(config());
    bench.admission = Some(Admission::Servers);
    bench.restart();
    assert!(matches!(bench.failed, Some(CoordinatorError::Failed { .. })));
    bench.durable.extend(founded(&config()).0.records);
    bench.elect();
    bench.finish(End::Refused);
    bench.tick();
    bench.settle();
    assert!(timestamp(&mut bench).is_ok());
}

#[test]
fn a_new_cluster_gives_no_route_until_all_regions_have_had_their_voters() {
    let (first, regions) = founded(&config());
    assert_eq!((regions[0].id.0, regions.len(), first.system.id.0), (4, 3, 10));
    let mut bench = hosted(&first, Admission::Servers);
    assert!(next_id(&mut bench) > first.system.peers[0].id.0);
    assert!(bench.view().missing().unwrap().starts_with("1 of 3 stores"));
    (2..=3).for_each(|store| bench.put_store(joiner(store)).unwrap());
    assert_eq!(bench.get_layout(2, 12), Ok(LayoutAnswer::Ready { regions: Vec::new() }));
    regions.iter().for_each(|region| report_copies(&mut bench, region));
    let view = bench.view();
    assert!(view.region_at(b"a").is_some() && view.route_at(b"a").is_none() && view.route_before(b"z").is_none());
    assert!(view.scan_routes(&KeyRange::all(), 0).is_empty());
    assert!(view.query_regions(&[regions[0].id], &[Bytes::new()], &[]).unwrap().regions.is_empty());
    report_copies(&mut bench, &first.system);
    assert!(bench.view().route_at(b"a").is_some() && bench.view().missing().is_none());
    assert_eq!(bench.view().voters(), [1, 2, 3].map(StoreId));

    bench.restart();
    assert!(bench.view().is_ready() && bench.view().route_at(b"a").is_none(), "the first regions route no client");
    let old_term = bench.term.0 - 1;
    let late = region_heartbeat(&mut bench, &first.system, 0, old_term);
    assert!(matches!(late, Err(CoordinatorError::StaleRegion { .. })));
    let alone = founded(&CoordinatorConfig { replicas: 1, ..config() }).0;
    assert!(hosted(&alone, Admission::Closed).view().is_ready());
}

#[test]
fn a_server_joins_with_its_instance() {
    let first = founded(&config()).0;
    let mut bench = hosted(&first, Admission::Servers);
    let is_invalid = |result| matches!(result, Err(CoordinatorError::InvalidStore { .. }));
    assert!(is_invalid(bench.put_store(description(2))), "an earlier release");
    assert!(is_invalid(bench.put_store(joiner(5000))), "an id that was not allocated");
    bench.put_store(joiner(2)).unwrap();
    bench.restart();
    let other_disk = StoreDescription { instance: Some(InstanceId(99)), ..description(2) };
    assert!(matches!(bench.put_store(other_disk), Err(CoordinatorError::InstanceMismatch { .. })));
    assert!(matches!(hear(&mut bench, 2, Some(InstanceId(99))), Err(CoordinatorError::InstanceMismatch { .. })));

    let mut single = hosted(&first, Admission::Closed);
    single.put_store(joiner(1)).unwrap();
    assert!(is_invalid(single.put_store(joiner(2))));
}

/// Returns a coordinator whose system region comes from an unsafe recovery. The terms of such a region begin at its
/// epoch version, which is a multiple of a million.
fn recovered(admission: Admission) -> Bench {
    let mut bench = hosted(&founded(&config()).0, admission);
    bench.term.0 = 2_000_000;
    bench.restart();
    bench
}

#[test]
fn a_recovered_coordinator_takes_no_member_that_it_does_not_know() {
    let returning = |store| StoreDescription { has_joined: true, ..joiner(store) };
    for admission in [Admission::Servers, Admission::Members] {
        let mut bench = recovered(admission);
        assert_eq!(bench.put_store(returning(2)), Err(CoordinatorError::StoreBanned { store: StoreId(2) }));
        bench.put_store(returning(1)).unwrap();
        bench.put_store(joiner(3)).unwrap();
    }

    // A coordinator in a process of its own may have been rebuilt after the loss of its disk, and may lack the records
    // of some stores. So it admits unknown former members, until an unsafe recovery has banned a store.
    let mut bench = Bench::serving();
    bench.lay_out();
    let [early, late] = [0, 0].map(|_| next_id(&mut bench));
    bench.put_store(returning(early)).unwrap();
    assert_eq!(hear(&mut bench, late, None), Err(CoordinatorError::StoreNotFound { store: StoreId(late) }));
    bench.ask(|reply| Change::BanStore { store: StoreId(3), reply }).unwrap();
    assert!(matches!(bench.put_store(returning(late)), Err(CoordinatorError::StoreBanned { .. })));
    for lost in [3, late] {
        assert_eq!(hear(&mut bench, lost, None), Err(CoordinatorError::StoreBanned { store: StoreId(lost) }));
    }
}

#[test]
fn a_recovered_coordinator_goes_on_above_a_later_bound_of_timestamps() {
    let mut bench = recovered(Admission::Servers);
    let timestamps_ms = timestamp(&mut bench).unwrap().physical_ms() + 600_000;
    let known = Some(types::Bounds { ids: 0, timestamps_ms });
    let stats = Box::new(StoreStats { store_id: 1, known_bounds: known.map(Into::into), ..StoreStats::default() });
    bench.ask(|reply| Request::StoreHeartbeat { stats, reply }).unwrap();
    assert!(timestamp(&mut bench).unwrap().physical_ms() >= timestamps_ms);
}

#[test]
fn a_new_disk_waits_for_the_holder_of_its_address_and_does_not_bury_it() {
    let mut bench = hosted(&founded(&config()).0, Admission::Servers);
    let at_first = |store| StoreDescription { address: description(1).address, ..joiner(store) };
    assert!(matches!(bench.put_store(at_first(2)), Err(CoordinatorError::AddressInUse { .. })));
    bench.pass(DISCONNECTED_AFTER + Duration::from_secs(1));
    bench.put_store(at_first(2)).unwrap();
    bench.get_layout(2, 12).unwrap();
    bench.confirm(2, 12).unwrap();
    hear(&mut bench, 2, Some(instance(2))).unwrap();
    let third = bench.put_store(at_first(3));
    assert!(matches!(third, Err(CoordinatorError::AddressInUse { holder: StoreId(2), .. })), "{third:?}");
    bench.put_store(joiner(1)).expect("the first disk has returned");
}

#[test]
fn a_new_disk_without_labels_takes_those_of_the_last_store_at_its_address() {
    let mut bench = hosted(&founded(&config()).0, Admission::Servers);
    bench.pass(DISCONNECTED_AFTER + Duration::from_secs(1));
    // Each row has the store, its address, its zone at the start, and the zone that it then has.
    for (store, at, given, kept) in [(1, 1, "a", "a"), (2, 1, "b", "b"), (3, 1, "", "b"), (4, 4, "", "")] {
        let labels =
            |zone: &str| (!zone.is_empty()).then(|| ("zone".to_owned(), zone.to_owned())).into_iter().collect();
        let (address, start_timestamp) = (description(at).address, store.try_into().unwrap());
        bench.put_store(StoreDescription { address, labels: labels(given), start_timestamp, ..joiner(store) }).unwrap();
        assert_eq!(bench.view().store(store.into()).unwrap().record.description.labels, labels(kept), "{store}");
    }
}

#[test]
fn members_choose_their_ids_and_keep_their_instances() {
    let member = |store, is_removed| Member { store: StoreId(store), instance: Some(instance(store)), is_removed };
    let members = [member(1, true), member(2, false), member(3, false), member(4, false), member(5, false)];
    let config = CoordinatorConfig { kind: ClusterKind::TXN, split_keys: Vec::new(), ..config() };
    let first = for_members(&config, &members, 700, 5).unwrap();
    assert_eq!(first.system.peers.iter().map(|peer| peer.store_id.0).collect::<Vec<_>>(), [2, 3, 4]);
    let mut bench = hosted(&first, Admission::Members);
    assert_eq!((first.system.id.0, next_id(&mut bench)), (701, 705));
    let mut put = |store, instance| {
        let store = StoreDescription { id: StoreId(store), instance: Some(instance), ..StoreDescription::default() };
        bench.ask(|reply| Change::PutStore { store: Box::new(store), kind: ClusterKind::TXN, reply })
    };
    assert!(put(90_000, instance(6)).is_ok() && put(90_001, instance(7)).is_ok() && put(2, instance(2)).is_ok());
    assert!(matches!(put(5, instance(8)), Err(CoordinatorError::InstanceMismatch { .. })));
    assert!(matches!(put(1, instance(1)), Err(CoordinatorError::StoreTombstone { .. })));
    assert!(
        for_members(&config, &members[..1], 700, 5).is_err() && for_members(&config, &members, u64::MAX, 5).is_err()
    );
}

#[test]
fn damaged_first_records_are_refused() {
    let first = founded(&config()).0;
    let mut rng = Rng::new(30);
    assert_eq!(FirstRecords::read(first.system.clone(), first.records.clone()).as_ref(), Ok(&first));
    for _ in 0..200 {
        let mut records = first.records.clone();
        let (_, value) = &mut records[rng.below(first.records.len() as u64) as usize];
        let mut damaged = value.to_vec();
        damaged[rng.below(value.len() as u64) as usize] ^= 1 << rng.below(8);
        *value = damaged.into();
        assert!(FirstRecords::read(first.system.clone(), records).is_err());
    }
    let elsewhere = RegionDescriptor { peers: vec![Peer::voter(9.into(), 2.into())], ..first.system.clone() };
    assert!(FirstRecords::read(elsewhere, first.records).is_err());
    assert!(FirstRecords::read(first.system, Vec::new()).is_err());
}

#[test]
fn full_records_take_no_new_record_and_every_new_bound() {
    let mut bench = hosted(&founded(&config()).0, Admission::Servers);
    let large = |store| StoreDescription { deploy_path: "p".repeat(16_000), ..joiner(store) };
    let name = |number: u32| Bytes::from(format!("{number:0>8}"));
    let set_barrier = |bench: &mut Bench, name| {
        bench.ask(|reply| Change::SetBarrier { name, at: Timestamp(1), ttl: Duration::MAX, reply }).map(drop)
    };
    let is_full = |result: &Result<(), _>| matches!(result, Err(CoordinatorError::RecordsFull { .. }));
    bench.ask(|reply| Change::AllocateIds { count: 500, reply }).unwrap();
    let refused = (2..500).find(|store| is_full(&bench.put_store(large(*store)))).unwrap();
    assert!((0..400).any(|number| is_full(&set_barrier(&mut bench, name(number)))));
    let stored: usize = bench.durable.iter().map(|(key, value)| record_bytes(key, value)).sum();
    assert!((MAX_RECORDS_BYTES - 2048..=MAX_RECORDS_BYTES).contains(&stored), "{stored}");
    assert!(is_full(&bench.ask(|reply| Change::SetRules { rules: vec![rule("orders-of-today", "o", "p", 3)], reply })));

    set_barrier(&mut bench, name(0)).unwrap();
    bench.put_store(large(1)).expect("a known store");
    bench.pass(Duration::from_secs(60));
    timestamp(&mut bench).unwrap();
    bench.ask(|reply| Change::AllocateIds { count: 5000, reply }).unwrap();
    bench.ask(|reply| Change::AdvanceGcSafePoint { target: Timestamp(1), reply }).unwrap();
    assert!(is_full(&bench.put_store(large(refused))));
}

/// Returns the coordinator of [`operators::bench`], which is a process of its own, after all its stores were upgraded.
fn upgraded() -> Bench {
    let mut bench = operators::bench();
    [1, 2, 3, 16].into_iter().for_each(|store| hear(&mut bench, store, Some(instance(store))).unwrap());
    bench
}

#[test]
fn a_seal_needs_all_stores_connected_and_upgraded() {
    let mut bench = upgraded();
    hear(&mut bench, 2, None).unwrap();
    assert!(seal(&mut bench).unwrap_err().to_string().contains("store 2 runs a release"));
    bench.pass(DISCONNECTED_AFTER + Duration::from_secs(1));
    assert!(seal(&mut bench).unwrap_err().to_string().contains("store 1 has not reported"));
    assert!(timestamp(&mut bench).is_ok() && bench.sealed.is_empty());
    let mut hosted = hosted(&founded(&config()).0, Admission::Servers);
    assert!(matches!(seal(&mut hosted), Err(CoordinatorError::CannotMoveIn { .. })));
}

#[test]
fn a_sealed_coordinator_never_serves_and_its_successor_goes_on() {
    for end in [End::Applied, End::AppliedUnknown] {
        let mut bench = upgraded();
        let removed = bench.ask(|reply| Change::RemoveStore { store: StoreId(16), reply });
        assert_eq!(removed, Ok(StoreState::Tombstone));
        let id = next_id(&mut bench);
        bench.request(Change::Seal { reply: reply(&Outcomes::default()) });
        let last = Outcomes::default();
        bench.request(Request::Timestamps { count: 1, reply: reply(&last) });
        bench.finish(end);
        bench.settle();
        assert_eq!(timestamp(&mut bench), Err(CoordinatorError::NotLeader));
        bench.restart();
        assert_eq!(timestamp(&mut bench), Err(CoordinatorError::NotLeader));
        assert!(bench.sealed.len() == 2 && bench.sealed[0] == bench.sealed[1], "each start sends the same records");

        let first = &bench.sealed[0];
        assert_eq!((first.system.peers.len(), first.stores[3].description.address.as_str()), (3, ""));
        let is_region =
            |(key, value): &(Bytes, Bytes)| matches!(Record::decode(key, value), Ok(Record::LayoutRegion(_)));
        assert!(!first.records.iter().any(is_region));
        let mut successor = hosted(first, Admission::Servers);
        assert!(id < first.system.id.0 && first.system.peers[2].id.0 < next_id(&mut successor));
        assert!(timestamp(&mut successor).unwrap() > last.lock().unwrap().pop().unwrap().unwrap());
        assert!(successor.view().is_ready());
    }
}

#[test]
fn no_change_shares_the_write_of_a_seal_behind_it() {
    let mut bench = upgraded();
    let removed = Outcomes::default();
    bench.request(Change::AllocateIds { count: 5000, reply: reply(&Outcomes::default()) });
    bench.request(Change::Seal { reply: reply(&Outcomes::default()) });
    bench.request(Change::RemoveStore { store: StoreId(16), reply: reply(&removed) });
    bench.settle();
    assert_eq!(*removed.lock().unwrap(), [Err(CoordinatorError::NotLeader)]);
    assert!(bench.sealed[0].stores.iter().all(|store| store.is_live()));
}
