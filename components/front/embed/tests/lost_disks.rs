//! A member that has lost its disk does not vote again under its old id (D14), although its program says at every start
//! that it is the first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use embed::request::{RegionRequest, RegionResponder};
use embed::{Config, Error, LocalNetwork, Member, Network, Sealed, Store};
use parking_lot::Mutex;
use region::RegionMessage;
use store::{StoreConfig, StoreHandle};
use tempfile::TempDir;
use testkit::wait::until;
use types::{ErrorCode, RequestHeader, StoreId};

use crate::support::{MEMBERS, Members};

const ONE: StoreId = StoreId(1);
const TWO: StoreId = StoreId(2);
const THREE: StoreId = StoreId(3);
/// How long an operation is tried: several times as long as an election takes with [`quick`] ticks.
const SHORT: Duration = Duration::from_millis(500);

fn quick(config: Config) -> Config {
    config.timeout(SHORT).store_config(StoreConfig { tick: Duration::from_millis(10), ..StoreConfig::default() })
}

/// Members that have had a disk each, and are stopped. `early` is everywhere; `late` was acknowledged while store 3 was
/// away.
fn with_a_late_write() -> Members {
    let mut members = Members::start(quick);
    put(&members.stores[0], "early");
    until("the write at store 3", || {
        let third = &members.stores[2];
        let applied = third.handle().engines().state.get(engine::Family::User(types::ColumnFamily::Default), b"early");
        applied.unwrap()
    });
    drop(members.stores.pop());
    put(&members.stores[0], "late");
    members.stores.clear();
    members
}

/// Writes, however long the elections before it take.
fn put(store: &Store, key: &str) {
    until("a write", || store.put(key.to_owned(), "1").wait().ok());
}

fn get(store: &Store, key: &str) -> bool {
    until("a read", || store.get(key.to_owned()).wait().ok()).is_some()
}

/// A store gives no answer, for as long as several elections take.
fn is_silent(store: &Store) -> bool {
    (0..4).all(|_| matches!(store.get("late").wait(), Err(Error::TimedOut { .. })))
}

fn lose_disk(members: &Members, id: StoreId) {
    std::fs::remove_dir_all(members.data.path().join(id.to_string())).unwrap();
}

fn is_refused<T>(result: &Result<T, Error>, id: StoreId) -> bool {
    matches!(result, Err(Error::OtherDisk { store, .. }) if *store == id.0)
}

#[test]
fn no_acknowledged_write_is_gone_when_the_empty_disk_comes_first() {
    let members = with_a_late_write();
    lose_disk(&members, ONE);
    let first = members.open(ONE, true).unwrap();
    let third = members.open(THREE, true).unwrap();
    assert!(is_silent(&third), "served without the member that has the write");
    // It hears why it cannot do anything, at once and for each operation.
    assert!(is_refused(&first.get("early").wait(), ONE));
    assert!(is_refused(&first.put("early", "2").wait(), ONE));
    assert!(is_refused(&first.snapshot("early").wait(), ONE));

    let second = members.open(TWO, true).unwrap();
    for store in [&second, &third] {
        assert!(get(store, "late") && get(store, "early"));
    }
    assert!(is_refused(&first.get("late").wait(), ONE));
    // Refused once, it is refused by each member and at each start.
    drop((first, third));
    assert!(is_refused(&members.open(ONE, false), ONE));
}

#[test]
fn a_program_is_told_that_its_open_store_is_refused() {
    let members = with_a_late_write();
    lose_disk(&members, ONE);
    let (tell, told) = std::sync::mpsc::channel();
    let config = Config::new(ONE, members.data.path().join("1"), members.network.clone()).members(MEMBERS);
    let config = quick(config).first_start(true).on_failure(move |failure| tell.send(failure.clone()).unwrap());
    let first = Store::open(config).unwrap();
    assert!(told.try_recv().is_err() && first.failure().is_none());
    let _third = members.open(THREE, true).unwrap();
    let failure = told.recv_timeout(Duration::from_secs(60)).unwrap();
    assert_eq!(failure.code(), ErrorCode("RY-EMBED-006"));
    assert_eq!(first.failure(), Some(failure));
    drop(members.open(TWO, true).unwrap());
    assert!(told.try_recv().is_err(), "told twice");
}

#[test]
fn an_empty_disk_that_comes_last_is_not_opened() {
    let members = with_a_late_write();
    lose_disk(&members, ONE);
    let third = members.open(THREE, true).unwrap();
    let refused = members.open(ONE, true);
    assert!(is_refused(&refused, ONE));
    let why = refused.err().unwrap().to_string();
    assert!(why.contains("store 1 is refused by store 3") && why.contains("put it back"), "{why}");
    let second = members.open(TWO, true).unwrap();
    assert!(get(&third, "late"));
    put(&second, "later");
}

#[test]
fn the_old_disk_may_come_back() {
    let members = with_a_late_write();
    let (home, aside) = (members.data.path().join("1"), members.data.path().join("aside"));
    std::fs::rename(&home, &aside).unwrap();
    let third = members.open(THREE, true).unwrap();
    assert!(is_refused(&members.open(ONE, true), ONE));
    std::fs::remove_dir_all(&home).unwrap();
    std::fs::rename(&aside, &home).unwrap();
    let first = members.open(ONE, true).unwrap();
    assert!(get(&first, "late") && get(&third, "late"));
}

/// Two of three disks are lost: no member serves, and the one that is left refuses both.
#[test]
fn empty_disks_do_not_make_a_majority() {
    let members = with_a_late_write();
    lose_disk(&members, ONE);
    lose_disk(&members, THREE);
    let (first, third) = (members.open(ONE, true).unwrap(), members.open(THREE, true).unwrap());
    assert!(is_silent(&third));
    let second = members.open(TWO, true).unwrap();
    assert!(is_refused(&first.get("late").wait(), ONE));
    assert!(is_refused(&third.get("late").wait(), THREE));
    assert!(is_silent(&second));
}

/// What a new cluster acknowledges before a member has ever come could be lost by the members that it has.
#[test]
fn a_cluster_begins_when_all_members_are_there() {
    let (data, network) = (TempDir::new().unwrap(), Arc::new(LocalNetwork::new()));
    let open = |id: StoreId| {
        let config = Config::new(id, data.path().join(id.to_string()), network.clone()).members(MEMBERS);
        Store::open(quick(config).first_start(true)).unwrap()
    };
    let (first, second) = (open(ONE), open(TWO));
    let why = first.put("fruit", "apple").wait().unwrap_err().to_string();
    assert!(why.contains("a new cluster begins when all of its members are there; missing: 3"), "{why}");
    let third = open(THREE);
    put(&second, "fruit");
    // From now on any majority is enough.
    drop((first, third));
    let third = open(THREE);
    assert!(get(&third, "fruit"));
    drop(second);
    let first = open(ONE);
    assert!(get(&first, "fruit"));
}

#[test]
fn clusters_on_one_network_leave_each_other_alone() {
    let (data, network) = (TempDir::new().unwrap(), Arc::new(LocalNetwork::new()));
    let open = |folder: &str, id: u64, members: &[u64]| {
        let config = Config::new(StoreId(id), data.path().join(folder), network.clone());
        Store::open(quick(config).members(members.iter().copied().map(StoreId)).first_start(true)).unwrap()
    };
    let old = [open("1", 1, &[1, 2]), open("2", 2, &[1, 2])];
    put(&old[0], "a");
    let new = [open("3", 3, &[3, 4]), open("4", 4, &[3, 4])];
    put(&new[1], "b");
    assert!(get(&old[1], "a") && !get(&old[1], "b") && !get(&new[0], "a"));
    // Stores that are alone in their clusters may even have the same id.
    let lone = [open("one", 9, &[9]), open("other", 9, &[9])];
    put(&lone[0], "c");
    assert!(!get(&lone[1], "c"));
}

/// A network that carries everything to where it belongs, and lets no members meet.
#[derive(Default)]
struct Careless(Mutex<BTreeMap<StoreId, Member>>);

impl Careless {
    fn store(&self, id: StoreId) -> Option<StoreHandle> {
        self.0.lock().get(&id).map(|member| member.store().clone())
    }
}

impl Network for Careless {
    fn join(&self, member: Member) {
        self.0.lock().insert(member.id(), member);
    }

    fn leave(&self, store: &StoreHandle) {
        let left = self.0.lock().remove(&store.ident().store);
        drop(left);
    }

    fn send(&self, to: StoreId, message: Sealed<RegionMessage>) -> bool {
        let opened = self.store(to).and_then(|store| Some((message.open(&store)?, store)));
        opened.map(|(message, store)| store.receive(message)).is_some()
    }

    fn call(&self, _: StoreId, _: Sealed<(RequestHeader, RegionRequest)>, _: RegionResponder) {
        panic!("members that have not met elect no leader");
    }
}

#[test]
fn a_network_cannot_forget_to_compare_disks() {
    let (data, network) = (TempDir::new().unwrap(), Arc::new(Careless::default()));
    let open = |id: &StoreId| {
        let config = Config::new(*id, data.path().join(id.to_string()), network.clone()).members(MEMBERS);
        Store::open(quick(config).first_start(true)).unwrap()
    };
    let stores: Vec<Store> = MEMBERS.iter().map(open).collect();
    assert!(stores.iter().all(is_silent));
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir(to).unwrap();
    for file in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(file.file_name());
        match file.file_type().unwrap().is_dir() {
            true => copy(&file.path(), &to),
            false if file.file_name() == "RESERVE" => {}
            false => drop(std::fs::copy(file.path(), to).unwrap()),
        }
    }
}

/// H3: the old copy has the same instance id, so only the position of its log shows what it is.
#[test]
fn a_member_on_an_old_copy_of_its_directory_stops_for_good() {
    let mut members = Members::start(quick);
    put(&members.stores[0], "early");
    drop(members.stores.pop());
    let (directory, old) = (members.data.path().join(THREE.to_string()), members.data.path().join("old"));
    copy(&directory, &old);
    let third = members.open(THREE, false).unwrap();
    let opened_at = third.handle().engines().log.synced_to();
    until("store 1 hears of later writes at store 3", || {
        put(&members.stores[0], "late");
        members.stores[0].handle().position_of(THREE).filter(|heard| heard.synced_to > opened_at)
    });
    drop(third);
    lose_disk(&members, THREE);
    std::fs::rename(old, directory).unwrap();

    let refusal = |members: &Members| members.open(THREE, false).map(drop).unwrap_err().to_string();
    assert!(refusal(&members).contains("has gone back"));
    assert!(get(&members.stores[0], "late"));
    members.stores.clear();
    assert!(refusal(&members).contains("has gone back"), "no other member is needed any more");
}

#[test]
fn a_young_member_without_the_disk_of_one_engine_is_refused_and_has_its_keys_afterwards() {
    let data = TempDir::new().unwrap();
    let (dir, away) = (data.path().join("store"), data.path().join("away"));
    let open = || Store::open(Config::new(ONE, &dir, Arc::new(LocalNetwork::new())).members([ONE]).first_start(true));
    put(&open().unwrap(), "early");
    for name in ["log", "state"] {
        std::fs::rename(dir.join(name), &away).unwrap();
        let error = open().err().unwrap();
        assert_eq!(error.code(), ErrorCode("RY-STORE-010"), "{error}");
        assert!(!dir.join(name).exists());
        std::fs::rename(&away, dir.join(name)).unwrap();
    }
    assert!(get(&open().unwrap(), "early"));
}
