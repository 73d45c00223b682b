//! Schedulers, evictions and rules over HTTP: under this project's paths, and as `pd-ctl` asks.

use proto::metapb;
use proto::pdpb::*;
use serde_json::{Value, json};

use super::common::{Port, put_store, report, store};
use super::http::{call, get, raw};
use super::operators::{leader_on, reported, sync};

async fn status(port: &Port, method: &str, path: &str, body: Value) -> u16 {
    call(port, method, path, &body.to_string()).await.0
}

/// The names of the paused schedulers, each with the rest of its pause.
async fn pauses(port: &Port) -> Value {
    let balance = get(port, "/balance").await;
    let paused = balance["schedulers"].as_array().unwrap().iter().filter(|scheduler| scheduler["is_paused"] == true);
    paused.map(|scheduler| json!([scheduler["name"], scheduler["pause_left_seconds"]])).collect()
}

async fn evicted(port: &Port) -> Vec<u64> {
    let balance = get(port, "/balance").await;
    let evicted = balance["stores"].as_array().unwrap().iter().filter(|store| store["is_evicted"] == true);
    evicted.map(|store| store["id"].as_u64().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_have_their_scores() {
    let port = Port::laid_out().await;
    let (_client, _stream, _) = reported(&port).await;
    let balance = get(&port, "/balance").await;
    let (first, empty) = (&balance["stores"][0], &balance["stores"][3]);
    assert_eq!(
        (&first["leaders"], &first["scores"]["leaders"], &first["slowness"]),
        (&json!(3), &json!(3.0), &json!("normal"))
    );
    assert!(first["scores"]["fill"].as_f64() > Some(0.0) && empty["scores"]["fill"] == 0.0, "{balance}");
    let status = &get(&port, "/store/1").await["status"];
    assert_eq!((&status["leader_score"], &status["region_score"]), (&json!(3.0), &first["scores"]["fill"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn schedulers_are_paused_and_resumed() {
    let port = Port::laid_out().await;
    assert_eq!(status(&port, "POST", "/balance/pauses/fill", json!({})).await, 200);
    assert_eq!(status(&port, "POST", "/schedulers/balance-hot-region-scheduler", json!({ "delay": 90 })).await, 200);
    assert_eq!(pauses(&port).await, json!([["load", 90], ["fill", null]]));
    assert_eq!(
        get(&port, "/schedulers?status=paused").await,
        json!(["balance-hot-region-scheduler", "balance-region-scheduler"])
    );
    assert_eq!(status(&port, "POST", "/schedulers/balance-region-scheduler", json!({ "delay": 0 })).await, 200);
    for (path, body, expected) in [
        ("/balance/pauses/full", json!({}), 400),
        ("/balance/pauses/fill", json!({ "seconds": 0 }), 400),
        ("/balance/pauses/all", json!({ "seconds": u64::MAX }), 400),
        ("/balance/pauses/fill", json!({ "minutes": 5 }), 422),
        ("/schedulers/balance-region-scheduler", json!({ "delay": -1 }), 422),
    ] {
        assert_eq!(status(&port, "POST", path, body).await, expected, "{path}");
    }
    assert_eq!(pauses(&port).await, json!([["load", 90]]));
    assert_eq!(status(&port, "POST", "/balance/pauses/all", json!({ "seconds": 5 })).await, 200);
    assert_eq!(pauses(&port).await.as_array().unwrap().len(), 5);
    assert_eq!(call(&port, "DELETE", "/balance/pauses/all", "").await.0, 200);
    assert_eq!(pauses(&port).await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_are_evicted_under_both_names() {
    const EVICT: &str = "evict-leader-scheduler";
    let port = Port::laid_out().await;
    let (_client, _stream, _) = reported(&port).await;
    let is_listed = async || get(&port, "/schedulers").await.as_array().unwrap().contains(&json!(EVICT));
    let config = |rest: &str| format!("/scheduler-config/{EVICT}/{rest}");
    assert!(!is_listed().await);
    assert_eq!(call(&port, "GET", &config("list"), "").await.0, 404);
    assert_eq!(status(&port, "POST", "/schedulers", json!({ "name": EVICT, "store_id": 1 })).await, 200);
    assert_eq!(status(&port, "POST", &config("config"), json!({ "name": EVICT, "store_id": 2 })).await, 200);
    assert_eq!(call(&port, "POST", "/balance/evictions/3", "").await.0, 200);
    assert!(is_listed().await);
    assert_eq!(evicted(&port).await, [1, 2, 3]);
    assert_eq!(call(&port, "POST", "/balance/evictions/16", "").await.0, 409, "no store would be left to lead");
    assert_eq!(call(&port, "POST", "/balance/evictions/99", "").await.0, 404);

    assert_eq!(call(&port, "DELETE", &config("delete/1"), "").await.0, 200);
    assert_eq!(call(&port, "DELETE", &config("delete/1"), "").await.0, 404);
    assert_eq!(call(&port, "DELETE", &format!("/schedulers/{EVICT}-2"), "").await.0, 200);
    let all_keys = json!([{ "start-key": "", "end-key": "" }]);
    assert_eq!(get(&port, &config("list")).await, json!({ "store-id-ranges": { "3": all_keys } }));
    assert_eq!(call(&port, "DELETE", "/balance/evictions/3", "").await.0, 200);
    assert!(!is_listed().await);

    for store in [1, 2] {
        assert_eq!(call(&port, "POST", &format!("/balance/evictions/{store}"), "").await.0, 200);
    }
    assert_eq!(call(&port, "DELETE", &format!("/schedulers/{EVICT}"), "").await.0, 200);
    assert!(evicted(&port).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_are_set_shown_and_removed() {
    let port = Port::laid_out().await;
    let (_client, _stream, _) = reported(&port).await;
    let late = json!({
        "id": "a", "start_key": "71", "end_key": "", "replicas": 3,
        "label_constraints": [{ "key": "disk", "op": "notIn", "values": ["hdd"] }],
        "leader_constraints": [{ "key": "far", "op": "notExists" }],
    });
    let early = json!({ "id": "b", "end_key": "68", "replicas": 1 });
    assert_eq!(status(&port, "POST", "/balance/rules", json!([late, early])).await, 200);
    let rules = get(&port, "/balance/rules").await;
    assert_eq!((&rules[0]["id"], &rules[1]), (&json!("b"), &late), "by key");
    assert_eq!(get(&port, "/balance").await["rules"], rules);
    let middle = |field: &str, value: Value| {
        let mut rule = json!({ "id": "c", "start_key": "68", "end_key": "71", "replicas": 3 });
        rule[field] = value;
        json!([rule]).to_string()
    };
    for body in [
        middle("label_constraint", json!([])),
        middle("start_key", json!("h")),
        middle("end_key", json!("72")),
        middle("replicas", json!(0)),
        middle("replicas", json!(5)),
        middle("label_constraints", json!([{ "key": "disk", "op": "exists" }])),
        middle("label_constraints", json!([{ "key": "disk", "op": "notIn", "values": ["hdd "] }])),
        "[]".to_owned(),
    ] {
        let (status, why) = call(&port, "POST", "/balance/rules", &body).await;
        assert!((400..500).contains(&status) && why.is_string(), "{body}: {status} {why}");
    }
    assert_eq!(get(&port, "/balance/rules").await, rules);
    assert_eq!(call(&port, "DELETE", "/balance/rules/%62", "").await.0, 200);
    assert_eq!(call(&port, "DELETE", "/balance/rules/b", "").await.0, 404);
    assert_eq!(get(&port, "/balance/rules").await, json!([late]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_no_store_fits_any_more_is_counted() {
    let port = Port::laid_out().await;
    let (mut client, mut stream, regions) = reported(&port).await;
    let on_hdd = |id| {
        let labels = vec![metapb::StoreLabel { key: "disk".to_owned(), value: "hdd".to_owned() }];
        metapb::Store { labels, ..store(id) }
    };
    let rule = json!({ "id": "a", "start_key": "71", "replicas": 3, "label_constraints": [{ "key": "disk", "op": "notExists" }] });
    assert_eq!(status(&port, "POST", "/balance/rules", json!([rule])).await, 200);
    for (relabelled, expected) in [(16, 0), (3, 1)] {
        put_store(&mut client, on_hdd(relabelled)).await.unwrap();
        stream.say(report(&regions[2], leader_on(&regions[2], 1), 6)).await;
        sync(&mut stream).await;
        assert_eq!(get(&port, "/balance").await["unfit_regions"], expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hot_regions_are_shown_by_store() {
    let port = Port::laid_out().await;
    let (_client, mut stream, regions) = reported(&port).await;
    assert_eq!(get(&port, "/hotspot/regions/read").await, json!({ "as_leader": {}, "as_peer": {} }));
    let hot = RegionHeartbeatRequest {
        interval: Some(TimeInterval { start_timestamp: 1000, end_timestamp: 1010 }),
        query_stats: Some(QueryStats { get: 50_000, put: 20_000, ..Default::default() }),
        bytes_written: 700,
        ..report(&regions[1], leader_on(&regions[1], 1), 6)
    };
    stream.say(hot).await;
    sync(&mut stream).await;
    let stores = |hot: &Value| hot.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    let (read, written) = (get(&port, "/hotspot/regions/read").await, get(&port, "/hotspot/regions/write").await);
    assert_eq!(stores(&read["as_peer"]), ["1"]);
    assert_eq!(stores(&written["as_leader"]), ["1"]);
    assert_eq!(stores(&written["as_peer"]), ["1", "2", "3"]);
    let peer = &written["as_peer"]["2"]["statistics"][0];
    assert_eq!(
        (&peer["region_id"], &peer["flow_bytes"], &peer["is_leader"]),
        (&json!(regions[1].id), &json!(70), &json!(false))
    );
    let reads = &read["as_leader"]["1"]["total_flow_query"];
    assert!(reads.as_u64() > peer["flow_query"].as_u64(), "{read} {written}");
    assert_eq!(stores(&get(&port, "/hotspot/regions/write?store_id=2&store_id=3&").await["as_peer"]), ["2", "3"]);
    let rates = get(&port, "/hotspot/stores").await;
    assert_eq!((&rates["query-read-rate"]["1"], &rates["query-read-rate"]["2"]), (reads, &json!(0)));
    assert_eq!(call(&port, "GET", "/hotspot/regions/read?store_id=x", "").await.0, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_heat_of_a_region_ends_at_its_borders() {
    let port = Port::laid_out().await;
    let (_client, mut stream, regions) = reported(&port).await;
    // The other parts of this split have not reported yet.
    let mut part = regions[2].clone();
    (part.start_key, part.end_key) = ("r".into(), "s".into());
    part.region_epoch.as_mut().unwrap().version += 2;
    let hot = RegionHeartbeatRequest {
        interval: Some(TimeInterval { start_timestamp: 1000, end_timestamp: 1010 }),
        query_stats: Some(QueryStats { get: 500, put: 200, ..Default::default() }),
        ..report(&part, leader_on(&part, 1), 6)
    };
    stream.say(hot).await;
    // A report without rates leaves no hole in the map.
    stream.say(report(&part, leader_on(&part, 1), 6)).await;
    sync(&mut stream).await;
    let heat = get(&port, "/heat").await;
    let figures = |band: &Value| json!([band["start_key"], band["regions"], band["reads"], band["writes"]]);
    assert_eq!(
        heat["bands"].as_array().unwrap().iter().map(figures).collect::<Value>(),
        json!([["", 1, 0, 0], ["68", 1, 0, 0], ["71", 0, 0, 0], ["72", 1, 50, 20], ["73", 0, 0, 0]])
    );
    assert_eq!(get(&port, "/region/key/r").await["writes_per_second"], 20);
    port.depose();
    assert_eq!(call(&port, "GET", "/heat", "").await.0, 503);

    let port = Port::of_kind(types::ClusterKind::TXN).await;
    assert_eq!(get(&port, "/heat").await["bands"][1]["start_key"], "80", "keys are plain");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_left_to_pd_server_says_so() {
    let port = Port::laid_out().await;
    let ranges = json!({ "name": "evict-leader-scheduler", "store_id": 1, "ranges": ["a", "b"] });
    for (method, path, body) in [
        ("POST", "/schedulers", json!({ "name": "shuffle-leader-scheduler" })),
        ("POST", "/schedulers", json!({ "name": "balance-leader-scheduler" })),
        ("POST", "/schedulers", ranges),
        ("POST", "/schedulers/label-scheduler", json!({ "delay": 5 })),
        ("DELETE", "/schedulers/balance-region-scheduler", json!({})),
        ("GET", "/schedulers?status=paused&timestamp=true", json!({})),
        ("GET", "/schedulers/diagnostic/balance-region-scheduler", json!({})),
        ("GET", "/scheduler-config/balance-leader-scheduler/list", json!({})),
        ("POST", "/scheduler-config/evict-leader-scheduler/config", json!({ "batch": 5 })),
        ("GET", "/config/rules", json!({})),
        ("POST", "/config/rules/batch", json!([])),
        ("GET", "/config/placement-rule/pd", json!({})),
        ("POST", "/store/1/weight", json!({ "leader": 2, "region": 2 })),
        ("GET", "/hotspot/buckets", json!({})),
    ] {
        let (status, why) = call(&port, method, path, &body.to_string()).await;
        assert!(status == 501 && why.as_str().unwrap().ends_with('.'), "{method} {path}: {status} {why}");
    }
    assert!(evicted(&port).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_page_changes_nothing() {
    let port = Port::laid_out().await;
    for (method, path) in [
        ("POST", "/balance/evictions/1"),
        ("POST", "/balance/pauses/all"),
        ("POST", "/balance/rules"),
        ("DELETE", "/balance/rules/a"),
        ("POST", "/schedulers"),
    ] {
        let request =
            format!("{method} /pd/api/v1{path} HTTP/1.1\r\nHost: localhost\r\nOrigin: http://other.example\r\n\r\n");
        assert!(raw(&port, request.as_bytes()).await.starts_with(b"HTTP/1.1 403"), "{method} {path}");
    }
    assert!(evicted(&port).await.is_empty());
}
