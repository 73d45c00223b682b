//! The system region in its stores: its birth, its records, its moves, and its neighbours (C1 to C3, C5).

use std::sync::Arc;

use bytes::Bytes;
use engine::memory::{CrashPoint, Fault, FaultPoint, MemDisk};
use engine::{Family, StateBatch, meta};
use store::{Engines, Records, StoreError, StoreHandle, StoreState};
use types::request::Unanswered;
use types::system::{MAX_RECORDS_BYTES, record_bytes};
use types::{
    ColumnFamily, CommandOutput, KeyRange, MemberChange, Peer, PeerId, RegionDescriptor, RegionEpoch, RegionId,
    RequestError, RequestHeader, Responder, StoreId, Term, WriteResult,
};

use crate::support::moves::{config, inspect, lead, taken};
use crate::support::{Answer, Cluster, pairs};

const SYSTEM: RegionId = RegionId(50);
const STEPS: [FaultPoint; 4] =
    [FaultPoint::StateWrite, FaultPoint::StateFlush, FaultPoint::LogWrite, FaultPoint::LogSync];

/// The region at its birth: peer 51 on store 1, and so on.
fn descriptor(voters: u64) -> RegionDescriptor {
    let peers = (1..=voters).map(|store| Peer::voter(PeerId(50 + store), StoreId(store))).collect();
    RegionDescriptor { id: SYSTEM, range: KeyRange::system(), epoch: RegionEpoch::INITIAL, peers }
}

fn records(pairs: &[(&'static str, &'static str)]) -> Records {
    pairs.iter().map(|(key, value)| (Bytes::from(*key), Bytes::from(*value))).collect()
}

fn first() -> Records {
    records(&[("a", "first"), ("b", "first")])
}

fn create(cluster: &Cluster, at: usize, voters: u64) {
    cluster.handle(at).create_system_peer(descriptor(voters), first()).unwrap();
}

/// Three stores with a region of users, a fourth without, and a system region that the first store leads.
fn hosted(voters: u64) -> Cluster {
    let mut config = config();
    config.region.max_log_bytes = 500;
    let mut cluster = Cluster::with_spare(3, 1, 1, config);
    (0..voters as usize).for_each(|at| create(&cluster, at, voters));
    cluster.elect_all();
    elect(&mut cluster);
    lead(&mut cluster, SYSTEM, 0);
    cluster
}

fn elect(cluster: &mut Cluster) -> usize {
    cluster.tick_until("a leader of the system region", |cluster| cluster.leader(SYSTEM).is_some());
    cluster.leader(SYSTEM).unwrap()
}

fn ask<T: Unanswered + Send + 'static>(
    store: &StoreHandle,
    call: impl FnOnce(&StoreHandle, Responder<T>),
) -> Answer<T> {
    let answer = Answer::default();
    let slot = Arc::clone(&answer);
    call(store, Responder::new(move |result| *slot.lock().unwrap() = Some(result)));
    answer
}

fn wait<T>(cluster: &mut Cluster, answer: &Answer<T>) -> T {
    cluster.settle();
    cluster.tick_until("an answer", |_| answer.lock().unwrap().is_some());
    taken(answer)
}

fn read(cluster: &mut Cluster, at: usize) -> Result<(Term, Records), RequestError> {
    let answer = ask(&cluster.handle(at), StoreHandle::read_records);
    wait(cluster, &answer)
}

fn write_in(cluster: &mut Cluster, at: usize, term: Term, key: &'static str, value: Option<Bytes>) -> WriteResult {
    let answer = ask(&cluster.handle(at), |store, done| store.write_records(term, vec![(key.into(), value)], done));
    wait(cluster, &answer)
}

fn write(cluster: &mut Cluster, key: &'static str, value: Option<&'static str>) {
    let leader = elect(cluster);
    let term = cluster.handle(leader).system_region().unwrap().term;
    assert_eq!(write_in(cluster, leader, term, key, value.map(Bytes::from)), Ok(CommandOutput::Written));
}

fn confirm(cluster: &Cluster, at: usize, term: Term) -> Answer<Result<(), RequestError>> {
    ask(&cluster.handle(at), |store, done| store.confirm_leader(SYSTEM, term, done))
}

/// The records on a store's disk.
fn held(cluster: &Cluster, at: usize) -> Records {
    meta::read_records(&*cluster.handle(at).engines().state, SYSTEM).unwrap()
}

fn change(cluster: &mut Cluster, changes: Vec<MemberChange>) {
    let store = cluster.handle(cluster.leader(SYSTEM).unwrap());
    let epoch = store.system_region().unwrap().descriptor.epoch;
    let answer = ask(&store, |store, done| store.change_members(SYSTEM, epoch, changes, done));
    wait(cluster, &answer).unwrap();
}

fn restart(cluster: &mut Cluster, at: usize, cut: CrashPoint) {
    cluster.kill(at);
    cluster.nodes[at].disk.crash_at(cut);
    cluster.open(at).unwrap();
}

fn assert_no_failure(cluster: &Cluster) {
    assert_eq!(*cluster.failures.lock().unwrap(), []);
}

#[test]
fn records_are_born_written_and_replayed() {
    let mut cluster = hosted(3);
    assert_eq!(read(&mut cluster, 0).unwrap().1, first());
    assert!(matches!(read(&mut cluster, 1), Err(RequestError::NotLeader { .. })));
    assert!(matches!(read(&mut cluster, 3), Err(RequestError::RegionNotFound { .. })));
    write(&mut cluster, "a", None);
    write(&mut cluster, "", Some(""));
    // A repetition must not bring the first records back.
    create(&cluster, 0, 3);
    (0..3).for_each(|at| restart(&mut cluster, at, CrashPoint::OLDEST));
    assert_eq!(held(&cluster, 0), first(), "the crash has undone the writes in S");
    let leader = elect(&mut cluster);
    assert_eq!(read(&mut cluster, leader).unwrap().1, records(&[("", ""), ("b", "first")]));
    assert_eq!(cluster.content(leader), [], "records are no keys of users");
    let raised: Vec<bool> = cluster.nodes.iter().map(|node| node.disk.is_format_raised()).collect();
    assert_eq!(raised, [true, true, true, false]);
    assert_no_failure(&cluster);
}

#[test]
fn a_creation_is_whole_or_is_done_again() {
    for step in STEPS {
        for cut in [CrashPoint::OLDEST, CrashPoint::NEWEST] {
            let mut cluster = Cluster::new(1, 1);
            cluster.nodes[0].disk.inject(step, 1, Fault::Io);
            cluster.handle(0).create_system_peer(descriptor(1), first()).unwrap_err();
            assert_eq!(cluster.handle(0).state(), StoreState::Failed);
            assert!(cluster.nodes[0].disk.is_format_raised(), "{step:?}: the format comes first");
            restart(&mut cluster, 0, cut);
            let is_there = cluster.handle(0).system_region().is_some();
            assert_eq!(held(&cluster, 0), if is_there { first() } else { Vec::new() }, "{step:?} {cut:?}");
            assert!(is_there || matches!(step, FaultPoint::StateWrite | FaultPoint::StateFlush), "{step:?} {cut:?}");
            create(&cluster, 0, 1);
            restart(&mut cluster, 0, CrashPoint::OLDEST);
            elect(&mut cluster);
            assert_eq!(read(&mut cluster, 0).unwrap().1, first(), "{step:?} {cut:?}");
        }
    }
}

#[test]
fn a_founder_has_records_and_membership_list_or_begins_again() {
    let (ident, second) = (Cluster::new(1, 1).ident(0), records(&[("c", "second")]));
    for step in STEPS {
        for cut in [CrashPoint::OLDEST, CrashPoint::NEWEST] {
            let disk = MemDisk::default();
            let engines = Engines::in_memory(&disk).unwrap();
            disk.inject(step, 1, Fault::Io);
            store::bootstrap_system(&engines, ident, &[descriptor(1)], &first(), "old".into()).unwrap_err();
            assert!(disk.is_format_raised(), "{step:?}: the format comes first");
            disk.crash_at(cut);
            let engines = Engines::in_memory(&disk).unwrap();
            let mut expected = [(SYSTEM, first()), (RegionId(60), Vec::new())];
            let membership = if disk.peek_ident().is_some() { "old" } else { "new" };
            if membership == "new" {
                assert_eq!(store::stored_membership_list(&engines).unwrap(), None);
                let other = RegionDescriptor { id: RegionId(60), ..descriptor(1) };
                store::bootstrap_system(&engines, ident, &[other], &second, "new".into()).unwrap();
                expected = [(SYSTEM, Vec::new()), (RegionId(60), second.clone())];
            }
            assert_eq!(store::stored_membership_list(&engines).unwrap(), Some(membership.into()));
            for (region, records) in expected {
                assert_eq!(meta::read_records(&*engines.state, region).unwrap(), records, "{step:?} {cut:?}");
            }
        }
    }
}

#[test]
fn a_membership_list_is_durable_raises_the_format_and_ends_surveys() {
    let mut cluster = Cluster::new(1, 1);
    assert!(store::survey(cluster.handle(0).engines()).is_ok() && !cluster.nodes[0].disk.is_format_raised());
    cluster.handle(0).remember_roster("membership list".into()).unwrap();
    restart(&mut cluster, 0, CrashPoint::OLDEST);
    assert_eq!(store::stored_membership_list(cluster.handle(0).engines()).unwrap(), Some("membership list".into()));
    assert!(cluster.nodes[0].disk.is_format_raised());
    assert!(matches!(store::survey(cluster.handle(0).engines()), Err(StoreError::SystemRegion { .. })));
}

#[test]
fn a_decision_that_cannot_be_is_refused() {
    let cluster = Cluster::new(1, 1);
    let peers = |peers| RegionDescriptor { peers, ..descriptor(1) };
    let large = vec![(Bytes::new(), Bytes::from(vec![0; MAX_RECORDS_BYTES]))];
    for (region, records) in [
        (RegionDescriptor { range: KeyRange::all(), ..descriptor(1) }, first()),
        (RegionDescriptor { id: RegionId(0), ..descriptor(1) }, first()),
        (peers(Vec::new()), first()),
        (peers(vec![Peer::voter(PeerId(u64::MAX), StoreId(1))]), first()),
        (descriptor(1), large),
    ] {
        let refused = cluster.handle(0).create_system_peer(region, records);
        assert!(matches!(refused, Err(StoreError::SystemRegion { .. })), "{refused:?}");
    }
    assert!(cluster.handle(0).state() == StoreState::Serving && !cluster.nodes[0].disk.is_format_raised());
}

/// The first voter campaigns alone, and is lost before the decision reaches the others.
#[test]
fn a_majority_of_the_first_voters_is_enough() {
    let mut cluster = Cluster::new(3, 1);
    create(&cluster, 0, 3);
    (0..60).for_each(|_| cluster.tick());
    cluster.kill(0);
    (1..3).for_each(|at| create(&cluster, at, 3));
    write(&mut cluster, "c", Some("written"));
}

/// The decision never reaches the third voter, and the leader is lost.
#[test]
fn a_voter_without_the_decision_helps_to_elect_and_gets_a_snapshot() {
    let mut cluster = Cluster::new(3, 1);
    cluster.kill(2);
    (0..2).for_each(|at| create(&cluster, at, 3));
    write(&mut cluster, "a", None);
    cluster.kill(cluster.leader(SYSTEM).unwrap());
    cluster.open(2).unwrap();
    write(&mut cluster, "b", Some("written"));
    cluster.tick_until("the records", |cluster| held(cluster, 2) == records(&[("b", "written")]));
    assert!(cluster.nodes[2].disk.is_format_raised());
}

#[test]
fn a_move_survives_a_crash_at_each_step_and_the_old_voter_stays_gone() {
    // The new member's store, then the old member's, crashes after so many steps of its lifecycle.
    for (doomed, steps) in (1..=8).map(|steps| (3, steps)).chain((1..=5).map(|steps| (2, steps))) {
        let mut cluster = hosted(3);
        write(&mut cluster, "a", None);
        cluster.doomed = Some((doomed, steps));
        change(
            &mut cluster,
            vec![MemberChange::vote(PeerId(60), StoreId(4)), MemberChange::remove(PeerId(53), StoreId(3))],
        );
        cluster.tick_until("the removal", |cluster| cluster.handle(2).counts().peers == 1);
        assert!(cluster.doomed.is_none(), "store {doomed} has fewer than {steps} steps");
        for _ in 0..2 {
            create(&cluster, 2, 3);
            assert_eq!((cluster.handle(2).system_region().is_some(), held(&cluster, 2)), (false, Vec::new()));
            restart(&mut cluster, 2, CrashPoint::OLDEST);
        }
        // A store that has just started takes no leadership (D8).
        (0..2 * cluster.config.region.election_ticks).for_each(|_| cluster.tick());
        lead(&mut cluster, SYSTEM, 3);
        assert_eq!(read(&mut cluster, 3).unwrap().1, records(&[("b", "first")]), "{doomed} {steps}");
        assert_no_failure(&cluster);
    }
}

#[test]
fn a_snapshot_replaces_all_records_up_to_their_limit() {
    let mut cluster = hosted(3);
    cluster.kill(2);
    write(&mut cluster, "a", None);
    let term = read(&mut cluster, 0).unwrap().0;
    let large = Bytes::from(vec![7; MAX_RECORDS_BYTES - record_bytes(b"b", b"")]);
    write_in(&mut cluster, 0, term, "b", Some(large.clone())).unwrap();
    for _ in 0..40 {
        write(&mut cluster, "c", None);
        cluster.tick();
    }
    cluster.open(2).unwrap();
    cluster.tick_until("a snapshot", |cluster| cluster.network.arrived() > 0);
    assert!(held(&cluster, 2) == [(Bytes::from("b"), large)]);
}

#[test]
fn a_replica_with_other_records_is_found() {
    let mut cluster = hosted(3);
    let is_quarantined = |cluster: &mut Cluster| {
        cluster.handle(0).check_consistency(SYSTEM);
        (0..3).for_each(|_| cluster.tick());
        // The next machine of the peer inherits the finding.
        cluster.handle(2).rebuild(SYSTEM, Responder::new(drop));
        cluster.settle();
        inspect(cluster, 2, SYSTEM).unwrap().quarantined
    };
    assert!(!is_quarantined(&mut cluster));
    let mut batch = StateBatch::default();
    batch.put(Family::Meta, meta::record_key(SYSTEM, b"a"), "other");
    cluster.handle(2).engines().state.write(&batch).unwrap();
    assert!(is_quarantined(&mut cluster));
}

#[test]
fn records_and_snapshots_pass_full_disks() {
    let mut cluster = hosted(2);
    // Other programs leave less than the reserve.
    for node in &mut cluster.nodes {
        node.disk.set_capacity(node.disk.used_bytes() + (1 << 20));
        node.disk.set_compaction_bytes(1 << 20);
        node.stepper.as_mut().unwrap().run_upkeep();
    }
    (0..5).for_each(|_| cluster.tick());
    assert!((0..4).all(|at| cluster.handle(at).disk().is_full));
    let refused = cluster.put(cluster.leader(cluster.regions[0].id).unwrap(), "key", "value");
    assert!(matches!(wait(&mut cluster, &refused), Err(RequestError::DiskFull { .. })));
    write(&mut cluster, "c", Some("written"));
    change(&mut cluster, vec![MemberChange::vote(PeerId(60), StoreId(4))]);
    assert_eq!(held(&cluster, 3), records(&[("a", "first"), ("b", "first"), ("c", "written")]));
    assert_no_failure(&cluster);
}

#[test]
fn the_system_region_hides_no_neighbour_and_has_none() {
    let mut cluster = hosted(3);
    let (store, users) = (cluster.handle(0), cluster.regions[0].clone());
    let found = [store.region_at(b"\x01"), store.region_at(b"\x02"), store.region_before(b"")];
    assert_eq!(found.map(|view| view.unwrap().descriptor.id), [users.id; 3]);
    assert_eq!((store.regions().len(), store.all_regions().len(), store.counts().regions), (1, 2, 2));
    // Both halves touch the system region's range.
    crate::support::moves::split(&mut cluster, "", &[("\x01", 2000)]);
    let (left, right) = (cluster.region_of("").clone(), cluster.region_of("\x01").clone());
    assert_eq!(store.region_at(b"\x01").unwrap().descriptor.id, right.id);
    for (source, target) in [(&descriptor(3), left.id), (&descriptor(3), right.id), (&left, SYSTEM), (&right, SYSTEM)] {
        let leader = cluster.handle(cluster.leader(source.id).unwrap());
        let merged = ask(&leader, |store, done| store.merge(source.id, source.epoch, target, done));
        assert!(matches!(wait(&mut cluster, &merged), Err(RequestError::Invalid { .. })));
    }
    // This command has no key outside the system region's range.
    let nothing = apply::build::batch(vec![apply::build::delete_range(ColumnFamily::Default, KeyRange::system())]);
    let header = RequestHeader { region_id: SYSTEM, epoch: RegionEpoch::INITIAL, ..RequestHeader::default() };
    for command in [nothing, apply::build::records(Vec::new())] {
        let written = ask(&store, |store, done| store.write(header, command, done));
        assert!(wait(&mut cluster, &written).is_err());
    }
    drop(store);
    cluster.put_all(&pairs(4, "value"));
    cluster.tick_until("the keys on the first store", |cluster| cluster.content(0).len() == 4);
    // A restart clears the keys that no region owns. After the flush, no replay would bring them back.
    cluster.nodes[0].stepper.as_mut().unwrap().flush();
    restart(&mut cluster, 0, CrashPoint::OLDEST);
    assert_eq!((cluster.content(0).len(), held(&cluster, 0)), (4, first()));
    assert_no_failure(&cluster);
}

#[test]
fn only_the_exact_term_writes_and_is_confirmed() {
    for has_leases in [false, true] {
        let mut cluster = hosted(3);
        if has_leases {
            cluster.network.carry_liveness(None);
        }
        (0..20).for_each(|_| cluster.tick());
        let old = read(&mut cluster, 0).unwrap().0;
        lead(&mut cluster, SYSTEM, 1);
        lead(&mut cluster, SYSTEM, 0);
        (0..100).for_each(|_| cluster.tick());
        let term = read(&mut cluster, 0).unwrap().0;
        let stale = RequestError::StaleCommand { region: SYSTEM };
        for other in [old, Term(term.0 - 1), Term(term.0 + 1)] {
            assert_eq!(write_in(&mut cluster, 0, other, "a", None), Err(stale.clone()));
            let confirmed = confirm(&cluster, 0, other);
            assert_eq!(wait(&mut cluster, &confirmed), Err(stale.clone()));
        }
        let confirmed = confirm(&cluster, 0, term);
        assert_eq!(confirmed.lock().unwrap().is_some(), has_leases, "a lease answers within the call");
        assert_eq!(wait(&mut cluster, &confirmed), Ok(()));
        // The other region sleeps under its lease.
        let awake = cluster.nodes[0].metrics.as_ref().unwrap().awake_regions.get();
        assert_eq!(awake, if has_leases { 1 } else { 2 });
        cluster.isolate(0);
        cluster.tick_until("a successor", |cluster| cluster.leader(SYSTEM).is_some_and(|at| at != 0));
        let confirmed = confirm(&cluster, 0, term);
        assert!(wait(&mut cluster, &confirmed).is_err());
    }
}
