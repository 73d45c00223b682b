//! What a cluster of real processes tells of itself: over HTTP, by `raftyard ctl`, and to a browser.

use std::io;
use std::process::Command;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support;
use crate::support::program::run;
use crate::support::program::terminal::Terminal;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http};

#[test]
fn a_cluster_tells_what_is_wrong_with_it() {
    support::run(async {
        let split_keys = vec!["d".to_owned(), "m".to_owned()];
        let mut cluster = Cluster::start(ClusterShape { split_keys, ..ClusterShape::default() }).await;
        a_well_cluster_has_no_grave_problem(&cluster).await;
        foreign_pages_are_refused(&cluster).await;
        the_page_makes_no_markup_of_text(&cluster).await;
        fewer_copies_are_asked_for_on_a_terminal(&cluster);
        a_setting_that_replicas_break_is_warned_of(&cluster).await;
        missing_replicas_are_told(&mut cluster).await;
        lost_quorums_are_told(&mut cluster).await;
        stores_tell_without_the_placement_driver(&mut cluster).await;
        cluster.assert_no_panic();
    });
}

async fn overview(address: &str) -> Result<Value, String> {
    http::json(address, "/overview").await
}

/// The kinds of the critical problems, but for a full disk: that is the machine's.
fn critical(overview: &Value) -> Vec<&str> {
    let problems = overview["problems"].as_array().unwrap().iter().filter(|problem| problem["grave"] == true);
    problems.map(|problem| problem["kind"].as_str().unwrap()).filter(|kind| *kind != "disk-full").collect()
}

async fn a_well_cluster_has_no_grave_problem(cluster: &Cluster) {
    for address in [&cluster.stores[0].status_address, &cluster.coordinator.status_address] {
        until("the cluster is healthy", async || {
            let seen = overview(address).await?;
            if critical(&seen).is_empty() { Ok(()) } else { Err(format!("{}", seen["problems"])) }
        })
        .await;
        let seen = overview(address).await.unwrap();
        assert_eq!((seen["stores"].as_array().unwrap().len(), &seen["region_count"]), (3, &3.into()), "{seen}");
        assert!(seen["regions"].as_array().unwrap().iter().all(|region| region["leader"].is_u64()), "{seen}");
        let from_m = http::json(address, "/overview?from=6D&limit=5").await.unwrap();
        assert_eq!(from_m["regions"].as_array().unwrap().len(), 1, "{from_m}");
        let second = http::json(address, "/overview?to=6D&offset=1").await.unwrap();
        assert!(second["regions_selected"] == 2 && second["regions"][0]["start_key"] == "64", "{second}");
        for wrong in ["/overview?from=6", "/overview?to=x", "/overview?sort=age", "/heat?by=age"] {
            assert_eq!(http::get(address, wrong).await.unwrap().0, 400, "{wrong}");
        }
        until("all stores tell their traffic", async || {
            let traffic = http::json(address, "/traffic/stores").await?;
            if traffic["stores"][2]["points"].is_array() { Ok(()) } else { Err(traffic.to_string()) }
        })
        .await;
    }
}

/// The status of an answer to a request with more headers.
async fn status(address: &str, request: &str, host: &str, headers: &str) -> io::Result<String> {
    let mut socket = TcpStream::connect(address).await?;
    let request =
        format!("{request} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}Content-Length: 0\r\n\r\n");
    socket.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await?;
    Ok(answer.split(' ').nth(1).unwrap().to_owned()
        + if answer.contains("a browser may not ask") { " name" } else { "" })
}

async fn foreign_pages_are_refused(cluster: &Cluster) {
    let (store, pd) = (&cluster.stores[0].status_address, &cluster.coordinator.address);
    // Commands that change nothing: there is no such region.
    for (address, query, command) in [
        (store, "GET /status", "POST /regions/999999/consistency-check"),
        (pd, "GET /pd/api/v1/stores", "DELETE /pd/api/v1/operators/999999"),
    ] {
        let own = format!("Origin: http://{address}\r\nSec-Fetch-Site: same-origin\r\n");
        let foreign = "Origin: http://evil.example\r\nSec-Fetch-Site: cross-site\r\n";
        let language = "Accept-Language: en\r\n";
        assert_eq!(status(address, query, "any.name", "").await.unwrap(), "200");
        assert_eq!(status(address, command, "any.name", "").await.unwrap(), "404", "a program sends commands");
        assert_eq!(status(address, command, address, &own).await.unwrap(), "404", "the port's own page does");
        assert_eq!(status(address, command, address, foreign).await.unwrap(), "403");
        assert_eq!(status(address, query, "evil.example", language).await.unwrap(), "403 name");
    }
}

/// `make page` tests the page in a browser.
async fn the_page_makes_no_markup_of_text(cluster: &Cluster) {
    let (_, html) = http::get(&cluster.stores[0].status_address, "/").await.unwrap();
    for careless in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "{nonce}"] {
        assert!(!html.contains(careless), "{careless}");
    }
}

fn ctl(cluster: &Cluster, words: &[&str]) -> String {
    run(&[&["ctl", "--pd", &cluster.coordinator.address], words].concat(), "").1
}

/// The JSON of an answer, which an error may follow.
fn ctl_json(cluster: &Cluster, words: &[&str]) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftyard"));
    let output = command.args(["ctl", "--json", "--pd", &cluster.coordinator.address]).args(words).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn fewer_copies_are_asked_for_on_a_terminal(cluster: &Cluster) {
    let start =
        |words: &[&str]| Terminal::start(&[&["ctl", "--pd", &cluster.coordinator.address], words].concat(), 24, 200);
    let answer = |words: &[&str], keys: &str| {
        let mut terminal = start(words);
        terminal.wait_for("[y/N]");
        terminal.press(keys);
        terminal.end().0
    };
    let replicas = || ctl_json(cluster, &["config"])["replication"]["max-replicas"].as_u64();
    // Three stores cannot hold more than three replicas, so nothing moves.
    assert_eq!(start(&["config", "set", "replication.max-replicas", "5"]).end().0, Some(0));
    assert_eq!((answer(&["config", "set", "replication.max-replicas", "1"], "\n"), replicas()), (Some(4), Some(5)));
    assert_eq!((answer(&["config", "set", "max-replicas", "4"], "y\n"), replicas()), (Some(0), Some(4)));
    assert_eq!(
        (start(&["config", "set", "replication.max-replicas", "3", "--yes"]).end().0, replicas()),
        (Some(0), Some(3))
    );
    assert_eq!(answer(&["operator", "add", "remove-peer", "1", "1"], "n\n"), Some(4));
}

/// Waits until `ctl health`, the list, both pages and the metrics count so many regions in a condition.
async fn all_count(cluster: &Cluster, condition: &str, count: u64) {
    until(&format!("all count {count} regions as {condition}"), async || {
        let (_, metrics) =
            http::get(&cluster.coordinator.status_address, "/metrics").await.map_err(|error| error.to_string())?;
        let gauge = format!("raftyard_health_unwell_regions{{ailment=\"{condition}\"}} ");
        let page = http::json(&cluster.stores[0].status_address, &format!("/overview?only={condition}")).await?;
        let counts = [
            metrics.lines().find_map(|line| line.strip_prefix(&gauge)?.parse().ok()),
            page["unwell_regions"][condition].as_u64(),
            page["regions"].as_array().map(|regions| regions.len() as u64),
            ctl_json(cluster, &["health"])["unwell_regions"][condition].as_u64(),
            ctl_json(cluster, &["region", "--only", condition])["count"].as_u64(),
        ];
        if counts == [Some(count); 5] { Ok(()) } else { Err(format!("{counts:?}")) }
    })
    .await;
}

async fn a_setting_that_replicas_break_is_warned_of(cluster: &Cluster) {
    ctl(cluster, &["config", "set", "location-labels", "zone"]);
    let said = ctl(cluster, &["config", "set", "isolation-level", "zone"]);
    assert!(said.contains("warning: Regions") && said.contains("replication.isolation-level"), "{said}");
    all_count(cluster, "not-isolated", 3).await;
    ctl(cluster, &["config", "set", "isolation-level", ""]);
}

async fn missing_replicas_are_told(cluster: &mut Cluster) {
    all_count(cluster, "lacks-replica", 0).await;
    cluster.stores[1].kill();
    all_count(cluster, "lacks-replica", 3).await;
    let said = ctl(cluster, &["region"]);
    assert!(said.matches("lacks a replica").count() == 3 && !said.contains("catches up"), "{said}");
    until("the killed store is marked", async || {
        let store = ctl_json(cluster, &["store", &cluster.stores[1].address]);
        if store["is_silent"] == true { Ok(()) } else { Err(store.to_string()) }
    })
    .await;
}

async fn lost_quorums_are_told(cluster: &mut Cluster) {
    cluster.stores[2].kill();
    let status_address = &cluster.stores[0].status_address;
    until("the regions are known to have no quorum", async || {
        let seen = overview(status_address).await?;
        let lost = seen["regions"].as_array().unwrap().iter().filter(|region| region["has_quorum"] == false).count();
        // The coordinator misses the stores some seconds later than the regions miss their leaders.
        let silent = critical(&seen).iter().filter(|kind| **kind == "store-silent").count();
        let is_told = lost == 3 && silent == 2 && critical(&seen)[0] == "no-quorum";
        if is_told { Ok(()) } else { Err(format!("{}", seen["problems"])) }
    })
    .await;
    all_count(cluster, "no-quorum", 3).await;
    until("no store leads a region", async || {
        let stores = ctl_json(cluster, &["store"]);
        let leads = stores["stores"].as_array().unwrap().iter().any(|store| store["status"]["leader_count"] != 0);
        if leads { Err(stores.to_string()) } else { Ok(()) }
    })
    .await;
    let pd = &cluster.coordinator.address;
    let (status, said) = run(&["ctl", "--pd", pd, "region"], "");
    assert_eq!((status, said.matches("no quorum").count()), (Some(0), 3), "{said}");
    let (status, said) = run(&["ctl", "--pd", pd, "health"], "");
    assert!(status == Some(6) && said.contains("have no quorum: stores "), "{status:?}: {said}");
    let (status, said) = run(&["ctl", "--pd", pd, "get", "fruit"], "");
    assert!(status == Some(3) && said.contains("has no quorum; see `raftyard ctl health`"), "{status:?}: {said}");
    let (status, said) = run(&["ctl", "--pd", pd, "top"], "");
    assert!(status == Some(0) && said.contains("have no quorum") && said.contains("No answer"), "{status:?}: {said}");
}

async fn stores_tell_without_the_placement_driver(cluster: &mut Cluster) {
    cluster.coordinator.kill();
    let status_address = &cluster.stores[0].status_address;
    until("the coordinator is missed", async || {
        let seen = overview(status_address).await?;
        let is_told = seen["placement_driver"] == false && critical(&seen).contains(&"pd-silent");
        let all = (seen["region_count"].as_u64(), seen["stores"].as_array().map(Vec::len));
        if is_told && all == (Some(3), Some(3)) { Ok(()) } else { Err(format!("{seen}")) }
    })
    .await;
}
