//! The port's keys in `ctl`.

use serde_json::{Value, json};

use super::Fronts;
use super::calls::base64;
use super::contention::served;
use crate::support::program::Program;
use crate::support::program::terminal::Terminal;
use crate::support::{Cluster, ClusterShape, run};

fn ctl(cluster: &Cluster, words: &str) -> String {
    cluster.ctl(&Vec::from_iter(words.split(' ').chain(["--etcd"]))).unwrap()
}

#[test]
fn one_flag_gives_the_keys_of_the_port_to_ctl() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        let (port, cluster) = (fronts.at(0), &fronts.cluster);
        served(&port, "lease/grant", json!({ "ID": 1, "TTL": 600 })).await;
        served(&port, "kv/put", json!({ "key": base64("/a/1"), "value": base64("one"), "lease": 1 })).await;
        port.put("/b/1", "other").await;
        assert_eq!(ctl(cluster, "kv get /a/1").trim(), "one");
        ctl(cluster, "kv put /a/1 two");
        served(&port, "lease/revoke", json!({ "ID": 1 })).await;
        assert_eq!(port.pairs("/a/").await[0]["version"], "2", "the put has left the lease");
        assert!(ctl(cluster, "split /b").contains("etcd/k//b"));
        cluster.leaders_known().await;
        let region = |key| serde_json::from_str::<Value>(&ctl(cluster, &format!("region key {key} --json"))).unwrap();
        assert_ne!(region("/a/1")["id"], region("/b/1")["id"]);
        assert!(cluster.ctl(&["locks", "--etcd"]).unwrap_err().contains("does not take --etcd"));
        let write = ["ctl", "--pd", &cluster.endpoints().join(","), "kv", "del", "plain"];
        let (_, said) = Terminal::start(&write, 24, 200).end();
        assert!(said.contains("is deleted") && !said.contains("etcd port"), "{said}");

        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().display();
        ctl(cluster, &format!("backup create {dir}/a --prefix /a/"));
        ctl(cluster, &format!("export {dir}/b --prefix /b/"));
        assert!(std::fs::read_to_string(format!("{dir}/b")).unwrap().contains(r#""key":"/b/1","value":"other""#));
        cluster.ctl(&["export", &format!("{dir}/stored")]).unwrap();
        ctl(cluster, "kv delete-range --all");
        assert!(port.pairs("/").await.is_empty());
        let cluster = fronts.turn_off().await;
        ctl(&cluster, &format!("restore {dir}/a"));
        ctl(&cluster, &format!("import {dir}/b"));
        let twice = cluster.ctl(&["import", &format!("{dir}/stored"), "--etcd"]);
        assert!(twice.unwrap_err().contains("leave --etcd out"));
        let large = format!("{dir}/large");
        let lines = [1, 2 << 20].map(|length| format!("{}\n", json!({ "key": "/c", "value": "v".repeat(length) })));
        std::fs::write(&large, lines.concat()).unwrap();
        let refusal = cluster.ctl(&["import", &large, "--etcd"]).unwrap_err();
        assert!(refusal.contains("line 2") && refusal.contains("nothing was written"), "{refusal}");
        assert!(cluster.ctl(&["import", &large, "--etcd", "--api", "raw"]).unwrap_err().contains("leave --api out"));
        assert_eq!(ctl(&cluster, "kv scan").trim(), "/a/1\ttwo\n/b/1\tother");
    });
}

#[test]
fn a_watch_names_the_keys_of_the_port_only_if_its_own_range_is_empty() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        fronts.at(0).put("/app/1", "one").await;
        fronts.cluster.ctl(&["kv", "put", "cash/ann", "10"]).unwrap();
        let pd = fronts.cluster.endpoints().join(",");
        let watch = |prefix| Program::start(&["ctl", "--pd", &pd, "kv", "watch", "--snapshot", "--prefix", prefix], "");
        let mut meant = watch("cash/");
        meant.wait_for("cash/ann");
        watch("/app/").wait_for("the etcd port has keys of its own");
        meant.terminate();
        let (_, said) = meant.end();
        assert!(!said.contains("etcd"), "{said}");
    });
}
