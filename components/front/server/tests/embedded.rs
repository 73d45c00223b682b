//! Embedded members, each with a network of its own, as in different processes.

use std::collections::BTreeMap;
use std::time::Duration;

use embed::{Config, Error, Network, ScanOptions, Store, WriteBatch};
use store::StoreConfig;
use tempfile::TempDir;
use testkit::ports::{free_port, when_free};
use testkit::wait::until;
use transport::{TcpNetwork, TcpOptions};
use types::{ClusterId, ColumnFamily, KeyRange, RequestError, StoreId};

use crate::certificates::Authority;

const ONE: StoreId = StoreId(1);
const TWO: StoreId = StoreId(2);
const THREE: StoreId = StoreId(3);
const FOUR: StoreId = StoreId(4);

/// A cluster of up to nine members. Each has its own address on the loopback interface, with the same port.
struct Members {
    port: u16,
    stores: BTreeMap<StoreId, Store>,
    /// Last, because a store that still runs would write its files again.
    data: TempDir,
}

impl Members {
    fn new() -> Self {
        Self { data: TempDir::new().unwrap(), port: free_port(), stores: BTreeMap::new() }
    }

    fn address(&self, id: StoreId) -> String {
        format!("127.0.0.{id}:{}", self.port)
    }

    /// Opens a member of a cluster of these.
    fn try_open(&self, id: StoreId, all: &[StoreId], change: fn(Config) -> Config) -> Result<Store, Error> {
        let members = all.iter().map(|member| (*member, self.address(*member)));
        let options = TcpOptions { listen: when_free(self.address(id)), ..Default::default() };
        let network = TcpNetwork::start(members, options).unwrap();
        let quick = StoreConfig { tick: Duration::from_millis(10), ..StoreConfig::default() };
        let config = Config::new(id, self.data.path().join(id.to_string()), network).members(all.iter().copied());
        Store::open(change(config.timeout(Duration::from_secs(5)).store_config(quick)))
    }

    fn open(&mut self, id: StoreId, all: &[StoreId], change: fn(Config) -> Config) {
        let store = self.try_open(id, all, change).unwrap();
        self.stores.insert(id, store);
    }

    /// Three members, all of them new.
    fn start(change: fn(Config) -> Config) -> Self {
        let mut members = Self::new();
        for id in [ONE, TWO, THREE] {
            members.open(id, &[ONE, TWO, THREE], change);
        }
        members
    }

    fn put(&self, id: StoreId, key: &str, value: &str) {
        until("a write", || self.stores[&id].put(key.to_owned(), value.to_owned()).wait());
    }

    fn get(&self, id: StoreId, key: &str) -> Option<String> {
        let value = until("a read", || self.stores[&id].get(key.to_owned()).wait());
        value.map(|value| String::from_utf8(value.to_vec()).unwrap())
    }
}

#[test]
fn a_batch_above_the_largest_frame_is_refused_as_too_large_at_every_member() {
    let members = Members::start(|config| config.first_start(true));
    let value = bytes::Bytes::from(vec![0; 1 << 20]);
    for (id, store) in &members.stores {
        members.put(*id, "a", "1");
        let put = |batch: WriteBatch, key: u8| batch.put(ColumnFamily::Default, vec![key], value.clone());
        let refused = store.batch((1..=70).fold(WriteBatch::new(), put)).wait();
        assert!(matches!(refused, Err(Error::Refused(RequestError::EntryTooLarge { .. }))), "{refused:?}");
    }
}

#[test]
fn every_operation_reaches_the_leader_from_every_member() {
    let members = Members::start(|config| config.first_start(true).split_keys(["m"]));
    for (number, (id, store)) in members.stores.iter().enumerate() {
        let (low, high) = (format!("a{number}"), format!("z{number}"));
        members.put(*id, &low, "1");
        members.put(*id, &high, "2");
        let swap = until("a swap", || store.compare_and_swap(low.clone(), Some("1".into()), None).wait());
        assert!(swap.swapped && swap.previous.as_deref() == Some(b"1"));
        let batch = || {
            let batch = WriteBatch::new().put(ColumnFamily::Lock, format!("b{number}"), "l");
            store.batch(batch.put(ColumnFamily::Default, format!("b{number}"), "d")).wait()
        };
        until("a batch", batch);
        let scan = store.scan(KeyRange::all(), ScanOptions { reverse: true, ..Default::default() });
        let pairs = scan.wait().unwrap();
        assert_eq!(pairs.len(), 2 * (number + 1), "{pairs:?}");
        assert_eq!(pairs[0].0, high);
        store.split([format!("s{number}")]).wait().unwrap();
    }
    let apart = members.stores[&ONE].batch(WriteBatch::new().put(ColumnFamily::Default, "a", "1").put(
        ColumnFamily::Default,
        "z",
        "1",
    ));
    assert!(matches!(apart.wait(), Err(Error::AcrossRegions { .. })));
    members.stores[&TWO].delete_range(ColumnFamily::Default, KeyRange::new("b", "z1")).wait().unwrap();
    assert_eq!([members.get(THREE, "z0"), members.get(THREE, "z1")], [None, Some("2".to_owned())]);
    // A moment of a region can be held in its leader's process alone; the others say so.
    let mut refused = Vec::new();
    for store in members.stores.values() {
        refused.extend(store.snapshot("a").wait().err());
    }
    assert_eq!(refused.len(), 2);
    assert!(refused.iter().all(|error| matches!(error, Error::Refused(RequestError::Invalid { .. }))), "{refused:?}");
}

#[test]
fn every_member_reads_its_own_replica_and_sees_the_last_write() {
    let members = Members::start(|config| config.first_start(true).split_keys(["m"]));
    for (round, store) in members.stores.values().cycle().take(30).enumerate() {
        let value = round.to_string();
        members.put(ONE, "a", &value);
        // No other process could give this snapshot.
        let snapshot = until("a snapshot", || store.replica().snapshot("a").wait());
        assert_eq!(snapshot.get(ColumnFamily::Default, "a").unwrap().unwrap(), value);
        members.put(TWO, "z", &value);
        assert_eq!(until("a read", || store.replica().get("z").wait()).unwrap(), value);
        let pairs = until("a scan", || store.replica().scan(KeyRange::all(), ScanOptions::default()).wait());
        assert_eq!(pairs, ["a", "z"].map(|key| (key.into(), value.clone().into())));
    }
}

#[test]
fn a_cluster_begins_when_all_members_are_there_and_goes_on_with_most() {
    let all = [ONE, TWO, THREE];
    let mut members = Members::new();
    members.open(ONE, &all, |config| config.first_start(true));
    members.open(TWO, &all, |config| config.first_start(true).timeout(Duration::from_millis(300)));
    let why = members.stores[&TWO].put("a", "1").wait().unwrap_err().to_string();
    assert!(why.contains("a new cluster begins when all of its members are there; missing: 3"), "{why}");
    members.open(THREE, &all, |config| config.first_start(true));
    members.put(TWO, "a", "1");
    for id in all {
        drop(members.stores.remove(&id));
        let other = members.stores.keys().next().copied().unwrap();
        members.put(other, "a", &format!("without {id}"));
        members.open(id, &all, |config| config);
        assert_eq!(members.get(id, "a"), Some(format!("without {id}")));
    }
    members.stores.clear();
    for id in [TWO, THREE] {
        members.open(id, &all, |config| config);
    }
    assert_eq!(members.get(TWO, "a"), Some("without 3".to_owned()));
}

#[test]
fn a_lost_disk_is_refused_and_another_member_takes_its_place() {
    let mut members = Members::start(|config| config.first_start(true).split_keys(["m"]));
    for number in 0..200 {
        members.put(ONE, &format!("{}{number}", if number % 2 == 0 { "a" } else { "z" }), &"v".repeat(1000));
    }
    drop(members.stores.remove(&THREE));
    std::fs::remove_dir_all(members.data.path().join("3")).unwrap();
    let refused = members.try_open(THREE, &[ONE, TWO, THREE], |config| config.first_start(true));
    assert!(matches!(refused, Err(Error::OtherDisk { store: 3, .. })), "{:?}", refused.err());
    members.put(ONE, "a0", "without 3");

    members.open(FOUR, &[ONE, TWO, FOUR], |config| config.joins(true));
    until("the replacement", || members.stores[&TWO].replace(THREE, FOUR).wait());
    let hosts = |store: &Store| {
        let regions = store.regions();
        regions.iter().flat_map(|view| view.descriptor.peers.iter().map(|peer| peer.store_id)).collect::<Vec<_>>()
    };
    until("the new member's regions", || {
        let hosts = hosts(&members.stores[&FOUR]);
        if hosts.len() == 6 && !hosts.contains(&THREE) { Ok(()) } else { Err(format!("{hosts:?}")) }
    });
    // The new member counts: it and one other are most of the members.
    drop(members.stores.remove(&ONE));
    members.put(FOUR, "z1", "by 4");
    assert_eq!(members.get(FOUR, "a0"), Some("without 3".to_owned()));
    assert_eq!(members.get(TWO, "z199"), Some("v".repeat(1000)));
    // Its disk is remembered like that of any other.
    drop(members.stores.remove(&FOUR));
    members.open(ONE, &[ONE, TWO, THREE], |config| config);
    std::fs::remove_dir_all(members.data.path().join("4")).unwrap();
    let refused = members.try_open(FOUR, &[ONE, TWO, FOUR], |config| config.joins(true));
    assert!(matches!(refused, Err(Error::OtherDisk { store: 4, .. })), "{:?}", refused.err());
}

#[test]
fn who_comes_to_an_old_cluster_says_so() {
    let members = Members::start(|config| config.first_start(true));
    members.put(ONE, "a", "1");
    let quick = |config: Config| config.timeout(Duration::from_millis(300));
    let stranger = members.try_open(FOUR, &[ONE, TWO, FOUR], |config| config.first_start(true));
    assert!(matches!(stranger, Err(Error::OtherDisk { store: 4, .. })), "{:?}", stranger.err());
    let both = members.try_open(FOUR, &[ONE, TWO, FOUR], |config| config.first_start(true).joins(true));
    assert!(matches!(both, Err(Error::Config(_))), "{:?}", both.err());
    std::fs::remove_dir_all(members.data.path().join("4")).unwrap();
    // Without regions it has nothing to serve, and says that.
    let alone = members.try_open(FOUR, &[ONE, TWO, FOUR], |config| config.joins(true)).unwrap();
    drop(alone);
    let again = members.try_open(FOUR, &[ONE, TWO, FOUR], quick).unwrap();
    assert!(matches!(again.get("a").wait(), Err(Error::TimedOut { .. })));
}

#[test]
fn new_members_that_differ_refuse_each_other_and_name_the_difference() {
    type Change = fn(Config) -> Config;
    let all = [ONE, TWO, THREE];
    let cases: [(&[StoreId], Change, &str); 3] = [
        (
            &all,
            |config| config.first_start(true).split_keys(["h"]),
            r#"store 3 was created with "h", store 1 with "m""#,
        ),
        (&[ONE, THREE], |config| config.first_start(true).split_keys(["m"]), "[1, 3], store 1 with [1, 2, 3]"),
        (&all, |config| config.first_start(true).cluster(ClusterId(9)), "store 3 was created with 9, store 1 with 1"),
    ];
    let right: Change = |config| config.first_start(true).split_keys(["m"]);
    let mut members = Members::new();
    for (list, change, named) in cases {
        members.open(ONE, &all, right);
        // On a busy machine the first introduction may come after `open`.
        let said = match members.try_open(THREE, list, change) {
            Ok(store) => until("the refusal", || store.failure()).to_string(),
            Err(error) => error.to_string(),
        };
        assert!(said.contains(named), "{said}");
        until("the refusal of the member that waited", || members.stores[&ONE].failure());
        assert!(matches!(members.stores[&ONE].put("k", "one").wait(), Err(Error::Disagreement { other: 3, .. })));
        members.stores.clear();
        std::fs::remove_dir_all(members.data.path().join("3")).unwrap();
    }
    all.into_iter().for_each(|id| members.open(id, &all, right));
    members.put(THREE, "k", "one");
}

#[test]
fn a_network_is_for_one_member() {
    let members = Members::new();
    let network = TcpNetwork::start([(ONE, "127.0.0.1:1")], TcpOptions::default()).unwrap();
    let open = |id: StoreId, network: std::sync::Arc<dyn Network>| {
        Store::open(Config::new(id, members.data.path().join(id.to_string()), network).first_start(true))
    };
    let first = open(ONE, network.clone()).unwrap();
    let second = open(TWO, network.clone());
    assert!(matches!(&second, Err(Error::Config(why)) if why.contains("that of member 1")), "{:?}", second.err());
    drop(first);
    drop(open(TWO, network).unwrap());
}

#[test]
fn a_refused_certificate_is_named_as_the_cause() {
    let data = TempDir::new().unwrap();
    let files = Authority::new("ours").issue(data.path(), "member", |params| params.subject_alt_names.clear());
    let options = TcpOptions { security: crate::certificates::open(&files), ..Default::default() };
    let network = TcpNetwork::start([(ONE, "127.0.0.1:1")], options).unwrap();
    let refused = Store::open(Config::new(ONE, data.path().join("1"), network).first_start(true)).err();
    let Some(Error::Config(why)) = refused else { panic!("{refused:?}") };
    assert!(why.starts_with(files.cert.to_str().unwrap()) && why.contains("does not name 127.0.0.1"), "{why}");
}
