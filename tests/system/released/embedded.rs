//! Data of programs that embed the store.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftyard::{
    ClusterId, ColumnFamily, Config, Error, KeyRange, LocalNetwork, ScanOptions, Store, StoreId, TcpNetwork, TcpOptions,
};
use testkit::wait::until;

use super::archive::unpack;

type Pairs = BTreeMap<Bytes, Bytes>;

const MEMBERS: [u64; 3] = [1, 2, 3];

/// Opens a member as the program of that time did: it said at every start that it was the first.
fn open(data: &Path, network: &Arc<LocalNetwork>, id: u64) -> Result<Store, Error> {
    Store::open(config(data, network, id))
}

fn config(data: &Path, network: &Arc<LocalNetwork>, id: u64) -> Config {
    let config = Config::new(StoreId(id), data.join(id.to_string()), network.clone());
    config.cluster(ClusterId(7)).members(MEMBERS.map(StoreId)).split_keys(["g", "p"]).first_start(true)
}

fn see_a_key_expire(store: &Store) {
    until("TTL is on", || store.raw().put_for("mortal", "value", Duration::from_millis(100)).wait());
    until("the key is gone", || store.raw().get("mortal").wait().is_ok_and(|value| value.is_none()));
}

fn open_all(data: &Path) -> [Store; 3] {
    let network = Arc::new(LocalNetwork::new());
    MEMBERS.map(|id| open(data, &network, id).unwrap())
}

/// What the program wrote into family `default`.
fn written() -> Pairs {
    let value = |number: u64| (0..number % 300).map(|byte| ((byte * number) % 251) as u8).collect::<Bytes>();
    let key = |number: u64| Bytes::from(format!("{}/{number:06}", ["a", "h", "q", "z"][(number % 4) as usize]));
    let mut pairs: Pairs = (0..5000).map(|number| (key(number), value(number))).collect();
    // Deleted again.
    pairs.retain(|key, _| !key.starts_with(b"z/") && key != "h/000001");
    pairs.extend([("b/1", "one"), ("s", "first"), ("after", "split")].map(|(key, value)| (key.into(), value.into())));
    pairs
}

fn all(store: &Store, family: ColumnFamily) -> Pairs {
    let options = ScanOptions { family, limit: usize::MAX, ..ScanOptions::default() };
    store.scan(KeyRange::all(), options).wait().unwrap().into_iter().collect()
}

fn check(stores: &[Store], expected: &Pairs) {
    for store in stores {
        assert!(all(store, ColumnFamily::Default) == *expected, "a key is missing, or one has another value");
        assert_eq!(all(store, ColumnFamily::Write), Pairs::from([("b/2".into(), "two".into())]));
        assert_eq!(all(store, ColumnFamily::Lock), Pairs::from([("b/3".into(), "three".into())]));
    }
}

fn starts(store: &Store) -> Vec<Bytes> {
    store.regions().into_iter().map(|view| view.descriptor.range.start.clone()).collect()
}

#[test]
fn a_program_goes_on_with_its_data() {
    let data = unpack("format-1/embedded");
    let mut expected = written();
    let stores = open_all(data.path());
    check(&stores, &expected);
    assert_eq!(starts(&stores[0]), ["", "c", "g", "p", "t"]);

    for number in 0..500 {
        let (key, value) = (format!("{}/new", ["a", "d", "h", "q", "z"][number % 5]), number.to_string());
        stores[number % 3].put(key.clone(), value.clone()).wait().unwrap();
        expected.insert(key.into(), value.into());
    }
    stores[1].delete("s").wait().unwrap();
    expected.remove("s".as_bytes());
    let swap = stores[2].compare_and_swap("after", Some("split".into()), Some("upgrade".into())).wait().unwrap();
    assert!(swap.swapped);
    expected.insert("after".into(), "upgrade".into());
    // Ids for new regions go on above those that were given.
    stores[0].split(["m"]).wait().unwrap();
    check(&stores, &expected);
    drop(stores);

    let stores = open_all(data.path());
    check(&stores, &expected);
    assert_eq!(starts(&stores[0]), ["", "c", "g", "m", "p", "t"]);
    stores.into_iter().for_each(|store| store.close(&mut |_| {}).unwrap());
    check(&open_all(data.path()), &expected);

    let network = Arc::new(LocalNetwork::new());
    let stores = MEMBERS.map(|id| Store::open(config(data.path(), &network, id).expiry()).unwrap());
    see_a_key_expire(&stores[0]);
    check(&stores, &expected);
}

/// That version did not remember whose disk had voted. A disk that was lost then is no member now.
#[test]
fn a_disk_that_was_lost_before_is_refused() {
    let data = unpack("format-1/embedded");
    std::fs::remove_dir_all(data.path().join("1")).unwrap();
    let network = Arc::new(LocalNetwork::new());
    let [lost, second, third] = MEMBERS.map(|id| open(data.path(), &network, id).unwrap());
    assert!(matches!(lost.get("s").wait(), Err(Error::OtherDisk { store: 1, .. })));
    check(&[second, third], &written());
    drop(lost);
}

/// The program of that time had members in different processes. Its regions have merged, and member 4 has replaced
/// member 3.
#[test]
fn members_go_on_after_merges_and_a_replacement() {
    let (data, port) = (unpack("format-1/members"), testkit::ports::free_port());
    let members = [1, 2, 4].map(StoreId);
    let address = |id: StoreId| format!("127.0.0.{id}:{port}");
    let config = |id: StoreId| {
        let options = TcpOptions { listen: testkit::ports::when_free(address(id)), ..Default::default() };
        let network = TcpNetwork::start(members.map(|id| (id, address(id))), options).unwrap();
        let config = Config::new(id, data.path().join(id.to_string()), network);
        config.members(members).split_keys(["e", "l", "r", "w"])
    };
    let open = |id| Store::open(config(id)).unwrap();
    let check = |stores: &[Store], expected: &Pairs| {
        for store in stores {
            // From each member's own disk.
            let snapshots = starts(store)
                .into_iter()
                .map(|start| until("a snapshot", || store.replica().snapshot(start.clone()).wait()));
            let options = ScanOptions { limit: usize::MAX, ..ScanOptions::default() };
            let found: Pairs =
                snapshots.flat_map(|snapshot| snapshot.scan(KeyRange::all(), options).unwrap()).collect();
            assert!(found == *expected, "{} keys are there of {}, or some differ", found.len(), expected.len());
            assert_eq!(store.handle().hosts(), members.into());
        }
    };
    let key = |number: usize| format!("{}/{number:05}", ["a", "f", "m", "s", "x"][number % 5]);
    let mut expected: Pairs = (0..2000).map(|number| (key(number).into(), number.to_string().into())).collect();
    expected.insert("last".into(), "word".into());
    let stores = members.map(open);
    check(&stores, &expected);
    assert_eq!(starts(&stores[0]), ["", "l"]);

    until("a split", || stores[2].split(["r"]).wait());
    for number in 2000..2030 {
        until("a write", || stores[number % 3].put(key(number), "new").wait());
        expected.insert(key(number).into(), "new".into());
    }
    drop(stores);
    // The member that joined is one of the majority.
    let stores = [members[1], members[2]].map(open);
    stores.iter().for_each(|store| until("the split is applied", || starts(store) == ["", "l", "r"]));
    check(&stores, &expected);
    drop(stores);

    let stores = members.map(|id| Store::open(config(id).expiry()).unwrap());
    see_a_key_expire(&stores[2]);
    stores.iter().for_each(|store| until("the split is applied", || starts(store) == ["", "l", "r"]));
    check(&stores, &expected);
}

#[test]
fn transactions_go_on_with_their_versions() {
    let data = unpack("format-2/transactions");
    let open_all = || {
        let network = Arc::new(LocalNetwork::new());
        let config = |id: u64| Config::new(StoreId(id), data.path().join(id.to_string()), network.clone());
        MEMBERS.map(|id| {
            Store::open(config(id).members(MEMBERS.map(StoreId)).transactions().split_keys(["k/0500"])).unwrap()
        })
    };
    let check = |stores: &[Store], expected: &Pairs| {
        for store in stores {
            let scan = || store.transact(|txn| async move { txn.scan(KeyRange::all(), usize::MAX).await }).wait();
            assert!(Pairs::from_iter(until("a scan", scan)) == *expected, "a key is missing, or one has another value");
        }
    };
    let pair =
        |number: usize| (format!("k/{number:04}").into(), (2 * number).to_string().repeat(number % 200 + 1).into());
    let mut expected: Pairs = (0..1000).filter(|number| number % 10 != 0).map(pair).collect();
    expected.insert("last".into(), "word".into());
    let stores = open_all();
    check(&stores, &expected);

    let change = async |txn: raftyard::Transaction| {
        txn.get_for_update("k/0002").await?;
        txn.put("k/0010", "again");
        txn.delete("k/0999");
        Ok(())
    };
    until("a commit", || stores[0].transact(change).wait());
    expected.insert("k/0010".into(), "again".into());
    expected.remove("k/0999".as_bytes());
    drop(stores);
    check(&open_all(), &expected);
}
