//! Data and backups with the records of the etcd port, of TTL, of tables and of leases.

use std::fs;
use std::sync::Arc;

use raftyard::{Config, LocalNetwork, Store, StoreId, Table, TxnError};
use serde_json::Value;
use testkit::wait::until;

use super::archive::unpack_whole;
use super::hosted::{export, hash};
use crate::etcd::Fronts;
use crate::etcd::calls::number;
use crate::expiry;
use crate::support::{Cluster, ClusterShape, run};

fn shape(stores: usize) -> ClusterShape {
    ClusterShape { stores, split_keys: Vec::new(), ..ClusterShape::default() }.hosted()
}

#[test]
fn an_etcd_port_goes_on_and_its_log_backup_is_restored() {
    run(async {
        let (files, data) = (unpack_whole("format-3/etcd"), tempfile::tempdir().unwrap());
        let path = |name: &str| files.path().join(name).display().to_string();
        for id in 1..=3 {
            fs::rename(path(&format!("etcd/{id}")), data.path().join(format!("store-{id}"))).unwrap();
        }
        let written: Vec<Value> = serde_json::from_slice(&fs::read(path("etcd-keys.json")).unwrap()).unwrap();
        let contents =
            |pairs: &[Value]| Vec::from_iter(pairs.iter().map(|pair| [&pair["key"], &pair["value"]].map(Value::clone)));
        let revisions = |pairs: &[Value]| {
            let of = |field: &Value| field.as_i64().unwrap_or_else(|| number(field));
            Vec::from_iter(
                pairs.iter().map(|pair| ["create_revision", "mod_revision", "version"].map(|name| of(&pair[name]))),
            )
        };
        let backup = [&*path("log-backup"), "--key-file", &path("backup.key")];

        let copy = Cluster::start(shape(1)).await;
        copy.ctl(&[&["restore"], &backup[..]].concat()).unwrap();
        assert_eq!(contents(&Fronts::turn_on(copy).await.at(0).pairs("/").await), contents(&written[..59]));

        let cluster = Cluster::resume(shape(3).setting("STATE_ENGINE__FORMAT_VERSION", 2), data).await;
        let fronts = Fronts::turn_on(cluster).await;
        // The last key has a lease of a year, which counts anew after a start.
        let found = fronts.at(0).pairs("/").await;
        assert_eq!((contents(&found), revisions(&found)), (contents(&written), revisions(&written)));
        fronts.at(1).insist("/app/new", "value").await;
        assert_eq!(fronts.at(2).pairs("/app/").await.len(), 60);
        fronts.cluster.assert_no_panic();
    });
}

#[test]
fn keys_keep_their_ends_in_a_store_and_in_its_backup() {
    /// The keys `plain` and `long`, which ends in 2036. The key `short` has ended.
    const EXPORT_HASH: &str = "014f08d35eb710de";
    run(async {
        let data = unpack_whole("format-3/ttl");
        let backup = data.path().join("ttl-backup");
        fs::rename(data.path().join("ttl"), data.path().join("store-1")).unwrap();
        let shape = ClusterShape { api: Some("raw"), ..shape(1) }.setting(expiry::SETTING, true);
        let cluster = Cluster::resume(shape.clone(), data).await;
        assert_eq!(hash(&export(&cluster)), EXPORT_HASH);
        expiry::see_a_key_expire(&cluster).await;

        let copy = Cluster::start(shape).await;
        expiry::await_on(&copy).await;
        copy.ctl(&["restore", backup.to_str().unwrap()]).unwrap();
        assert_eq!(hash(&export(&copy)), EXPORT_HASH);
    });
}

#[test]
fn tables_keep_their_rows_and_leases_go_on() {
    const ORDERS: Table<(String, u64), Vec<String>> = Table::new("orders");
    const SOLD: Table<String, u64> = Table::new("sold");
    let data = unpack_whole("format-3/tables");
    let config = Config::new(StoreId(1), data.path().join("tables"), Arc::new(LocalNetwork::new()));
    let store = Store::open(config.members([StoreId(1)]).transactions().leases("leases/")).unwrap();
    let check = async |txn: raftyard::Transaction| {
        for number in 0..200 {
            assert_eq!(ORDERS.get(&txn, ("ann", number)).await?, Some(vec![format!("item {number}")]));
        }
        assert_eq!(SOLD.get(&txn, "tea").await?, Some(19_900));
        assert!(txn.get("services/7").await?.is_some() && txn.get("sessions/long").await?.is_some());
        Ok::<_, TxnError>(txn.get("sessions/short").await?.is_none())
    };
    until("the short lease expires", || store.transact(check).wait() == Ok(true));
}
