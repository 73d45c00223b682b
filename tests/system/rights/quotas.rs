//! A full prefix refuses puts at all ports, and nothing else (J21).

use std::time::Duration;

use bytes::Bytes;
use proto::kvrpcpb::{CommitRequest, Context, Mutation, PrewriteRequest};
use proto::tikvpb::tikv_client::TikvClient;
use rights::{QUOTA_EXCEEDED, Right, Scope};
use serde_json::json;
use types::seed::Rng;

use super::database::connect;
use super::etcd_port::passes;
use super::shares::{etcd, two_applications};
use super::{ADMIN, raw, transactional};
use crate::etcd::calls::base64;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

/// Text that no compression halves.
pub(super) fn noise(bytes: usize) -> String {
    let mut rng = Rng::new(1);
    (0..bytes).map(|_| char::from(b'0' + rng.below(64) as u8)).collect()
}

#[test]
fn a_raw_prefix_over_three_stores_closes_survives_a_restart_and_opens_after_deletes() {
    run(async {
        let shape = ClusterShape { split_keys: vec!["shop/3".into(), "shop/6".into()], ..raw(3).hosted() };
        let mut cluster = Cluster::start(shape).await;
        until("the quota is set", async || cluster.ctl(&["quota", "set", "--prefix", "shop/", "1MiB"])).await;
        let client = cluster.raw_client().await;
        let value = Bytes::from(noise(100 << 10));
        for at in 0..9 {
            client.put(format!("shop/{at}"), value.clone()).await.unwrap();
        }
        let says = async |cluster: &Cluster, command: &str, text: &str| {
            until(text, async || {
                let (Ok(said) | Err(said)) = cluster.ctl(&[command]);
                if said.contains(text) { Ok(()) } else { Err(said) }
            })
            .await;
        };
        says(&cluster, "health", "of its quota of 1.00 MiB").await;
        says(&cluster, "du", "nearly full").await;
        client.put("shop/last", Bytes::from(noise(1 << 20))).await.unwrap();
        says(&cluster, "health", "The prefix 'shop/' takes no puts").await;

        cluster.stores.iter_mut().for_each(|store| store.kill());
        cluster.stores.iter_mut().for_each(|store| store.start());
        cluster.ready().await;
        for key in ["shop/", "shop/4", "shop/9"] {
            let said = client.put(key, Bytes::from("v")).await.unwrap_err().to_string();
            assert!(said.contains(QUOTA_EXCEEDED) && said.contains("'shop/' has used its quota of 1.00 MiB"), "{said}");
        }
        client.put("shop0", Bytes::from("v")).await.unwrap();
        assert_eq!(client.get("shop/4").await.unwrap(), Some(value));
        for at in 0..9 {
            client.delete(format!("shop/{at}")).await.unwrap();
        }
        client.delete("shop/last").await.unwrap();
        until("the prefix opens", async || {
            client.put("shop/1", Bytes::from("v")).await.map_err(|error| error.to_string())
        })
        .await;
    });
}

#[test]
fn a_full_prefix_takes_reads_deletes_renewals_and_begun_commits() {
    run(async {
        let guarded = two_applications(transactional(1)).await;
        guarded.grant("shop", Right::ReadWrite, Scope::Leases("shop".to_owned())).await;
        let (client, db) = (etcd(&guarded, "shop"), connect(&guarded, "shop", Some("shop")).await.unwrap());
        let lease = db.lease(Duration::from_secs(600)).await.unwrap();
        passes(&client, "lease/grant", json!({ "ID": 7, "TTL": 600 })).await;
        // An estimate may miss one block of each file.
        for at in 0..20 {
            db.put(format!("shop/{at}"), noise(20 << 10)).await.unwrap();
            client.put(&format!("shop/{at}"), &noise(20 << 10)).await;
        }
        db.put("shop/small", "v").await.unwrap();
        client.put("shop/small", "v").await;

        let region = guarded.cluster.route(b"shop/begun").await.0.descriptor;
        let context =
            Some(Context { region_id: region.id.0, region_epoch: Some(region.epoch.into()), ..Default::default() });
        let now = async || db.client().unwrap().timestamp().await.unwrap().0;
        let key = Bytes::from("shop/begun");
        let start_version = now().await;
        let mut tikv = TikvClient::new(guarded.channel("shop", guarded.address(0)));
        let mutations = vec![Mutation { key: key.clone(), value: "v".into(), ..Default::default() }];
        let primary_lock = key.clone();
        let prewrite = PrewriteRequest {
            context: context.clone(),
            mutations,
            primary_lock,
            start_version,
            lock_ttl: 600_000,
            ..Default::default()
        };
        assert_eq!(tikv.kv_prewrite(prewrite).await.unwrap().into_inner(), Default::default());

        let begun = db.begin(Default::default()).await.unwrap();
        begun.get("shop/small").await.unwrap();
        begun.put("shop/earlier", "v");

        for flags in [&["--prefix", "shop/"][..], &["--etcd", "--prefix", "shop/"]] {
            guarded.ctl(ADMIN, &[&["quota", "set", "16KiB"], flags].concat()).unwrap();
        }
        guarded.says(&["health"], "The prefix 'shop/' takes no puts").await;
        guarded.says(&["health"], "The prefix 'shop/' of the etcd port takes no puts").await;
        let root = connect(&guarded, ADMIN, None).await.unwrap();
        for db in [&db, &root] {
            for error in [db.put("shop/new", "v").await.unwrap_err(), db.add("shop/counter", 1).await.unwrap_err()] {
                assert!(error.to_string().contains(QUOTA_EXCEEDED), "{error}");
            }
        }
        let put = json!({ "key": base64("shop/new") });
        for client in [&client, &etcd(&guarded, ADMIN)] {
            for (path, request) in [
                ("kv/put", put.clone()),
                ("kv/txn", json!({ "success": [{ "request_txn": { "success": [{ "request_put": put }] } }] })),
                ("lock/lock", json!({ "name": base64("shop/lock"), "lease": 7 })),
            ] {
                let answer = client.call(path, request).await;
                assert!(answer["code"] == 8 && answer["error"].as_str().unwrap().contains(QUOTA_EXCEEDED), "{answer}");
            }
        }
        let foreign = etcd(&guarded, "blog").call("kv/put", put).await;
        assert_eq!(foreign["error"], "etcdserver: permission denied");

        begun.commit().await.unwrap();
        let commit_version = now().await;
        let commit =
            CommitRequest { context, start_version, commit_version, keys: vec![key.clone()], ..Default::default() };
        assert!(tikv.kv_commit(commit).await.unwrap().into_inner().error.is_none());
        assert_eq!(db.get(key).await.unwrap().unwrap(), "v");
        db.delete("shop/small").await.unwrap();
        lease.keep_alive().await.unwrap();
        assert_eq!(passes(&client, "kv/deleterange", json!({ "key": base64("shop/small") })).await["deleted"], "1");
        assert_eq!(passes(&client, "lease/keepalive", json!({ "ID": 7 })).await["TTL"], "600");
        assert!(passes(&client, "maintenance/alarm", json!({})).await["alarms"].is_null());
        etcd(&guarded, "blog").put("blog/a", "v").await;
        guarded.ctl("blog", &["kv", "put", "blog/a", "v"]).unwrap();

        guarded.ctl(ADMIN, &["quota", "set", "--prefix", "shop/", "1GiB"]).unwrap();
        db.put("shop/new", "v").await.unwrap();
        guarded.ctl(ADMIN, &["quota", "remove", "--etcd", "--prefix", "shop/"]).unwrap();
        client.put("shop/new", "v").await;
    });
}
