//! Who causes the load. `rights::walk` shows who may ask.

use futures::StreamExt;
use futures::future::join_all;
use overview::activity::{Top, TopRow};
use raftyard::{ConnectOptions, connect_with};
use serde_json::{Value, json};

use crate::etcd::Fronts;
use crate::etcd::calls::{Endpoint, Wire, base64, with_prefix};
use crate::support::wait::until;
use crate::support::{ClusterShape, http, run};

/// Checks that the first of two rows has 80 % of their requests, and gives the sum of both.
fn four_to_one(rows: &[TopRow], names: [&str; 2]) -> Result<f64, String> {
    let [large, small] =
        names.map(|name| rows.iter().find(|row| row.name == name).map_or(0.0, |row| row.load.requests));
    let sum = large + small;
    if (0.75..=0.85).contains(&(large / sum)) { Ok(sum) } else { Err(format!("{names:?} in {rows:?}")) }
}

#[test]
fn two_clients_are_told_apart_at_both_ports() {
    run(async {
        let mut fronts = Fronts::start(ClusterShape { stores: 3, ..ClusterShape::default() }, &[]).await;
        let status = fronts.cluster.stores[0].status_address.clone();
        let endpoints = fronts.cluster.endpoints();
        let connect = |name: &str, one_address| {
            let options = ConnectOptions { name: Some(name.to_owned()), one_address, ..Default::default() };
            connect_with(endpoints.clone(), options)
        };
        let refusal = connect("two\nlines", false).await.unwrap_err().to_string();
        assert!(refusal.contains("ConnectOptions::name"), "{refusal}");
        let billing = connect("billing", false).await.unwrap();
        let report = connect("report", true).await.unwrap();
        let [api, cron] = [(1, "api"), (2, "cron")]
            .map(|(store, name)| Endpoint::new(&fronts.addresses[store], Wire::Grpc).showing("raftyard-client", name));
        let senders = [(&billing, "orders/7", &api, "/pods/a"), (&report, "stock/1", &cron, "/jobs/a")];

        until("the shares are told within 5 points", async || {
            let reads = (0..200).map(|number| async move {
                let (db, key, etcd, etcd_key) = senders[usize::from(number % 5 == 0)];
                db.get(key).await.unwrap();
                etcd.call("kv/range", json!({ "key": base64(etcd_key) })).await;
            });
            join_all(reads).await;
            let top: Top = serde_json::from_value(http::json(&status, "/top?cluster=true").await?).unwrap();
            let at_main = four_to_one(&top.clients, ["billing@127.0.0.1", "report@127.0.0.1"])?;
            let at_etcd = four_to_one(&top.clients, ["api@127.0.0.1", "cron@127.0.0.1"])?;
            four_to_one(&top.prefixes, ["orders/", "stock/"])?;
            four_to_one(&top.keys, ["etcd /pods/a", "etcd /jobs/a"])?;
            // The calls between stores for a request of etcd do not count again.
            let is_all = at_main + at_etcd > (0.95 * top.total.requests).max(1000.0);
            if is_all { Ok(()) } else { Err(format!("{top:?}")) }
        })
        .await;

        let said = fronts.cluster.ctl(&["top", "--by", "client"]).unwrap();
        assert!(said.contains("requests in the last ") && said.contains("billing@127.0.0.1"), "{said}");
        let said = fronts.cluster.ctl(&["--json", "top", "--by", "prefix", "--limit", "1"]).unwrap();
        let answer: Value = serde_json::from_str(&said).unwrap();
        assert!(answer["rows"][0]["time_ms"].as_f64() > Some(0.0) && answer["rows"][1].is_null(), "{said}");
        assert_eq!(http::get(&status, "/top?cluster=perhaps").await.unwrap().0, 400);

        fronts.cluster.lead_coordinator(0).await;
        let lost = fronts.cluster.store_id(2).await;
        fronts.cluster.stores[2].kill();
        for command in [&["slow"][..], &["top", "--by", "key"]] {
            let said = fronts.cluster.ctl(command).unwrap_err();
            assert!(said.contains(&format!("without store {lost}: ")), "{said}");
        }
    });
}

#[test]
fn top_names_the_contended_key_failed_compares_and_watchers() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        let db = connect_with(fronts.cluster.endpoints(), ConnectOptions::default()).await.unwrap();
        let etcd = fronts.at(0);
        let watcher = Endpoint::new(&fronts.addresses[0], Wire::Grpc).showing("raftyard-client", "watcher");
        let mut events = watcher.stream("watch", &[json!({ "create_request": with_prefix("/registry/") })]).await;
        events.next().await;
        until("top has the three", async || {
            // The transaction's first key is the order.
            let late = db.begin(Default::default()).await.unwrap();
            late.get("stock/tea").await.unwrap();
            db.put("stock/tea", "1").await.unwrap();
            late.put("orders/1", "tea");
            late.put("stock/tea", "0");
            late.commit().await.unwrap_err();
            let compare = json!({ "key": base64("/registry/leases/a"), "target": "VERSION", "version": 9 });
            etcd.call("kv/txn", json!({ "compare": [compare] })).await;
            etcd.put("/registry/pods/a", &"v".repeat(10_000)).await;
            events.next().await;
            let rows = |words: &[&str]| -> Vec<TopRow> {
                let said = fronts.cluster.ctl(&[&["--json", "top", "--by"], words].concat()).unwrap();
                serde_json::from_value(serde_json::from_str::<Value>(&said).unwrap()["rows"].take()).unwrap()
            };
            let (keys, clients) = (rows(&["key"]), rows(&["client"]));
            let prefixes = rows(&["prefix", "--etcd", "--prefix", "/registry/"]);
            let load = |rows: &[TopRow], name: &str| {
                rows.iter().find(|row| row.name == name).map(|row| row.load).unwrap_or_default()
            };
            assert_eq!(load(&keys, "orders/1").conflicts, 0.0);
            let has_all = load(&keys, "stock/tea").conflicts > 0.0
                && load(&keys, "etcd /registry/leases/a").conflicts > 0.0
                && load(&clients, "watcher@127.0.0.1").bytes >= 10_000.0
                && load(&prefixes, "etcd /registry/pods/").requests > 0.0;
            if has_all { Ok(()) } else { Err(format!("{keys:?} {clients:?} {prefixes:?}")) }
        })
        .await;
    });
}
