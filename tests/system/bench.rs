//! `raftyard bench` over several regions. `rights/bench.rs` has its other tests.

use std::process::Command;

use serde_json::{Value, json};

use crate::etcd::Fronts;
use crate::support::placement::Placement;
use crate::support::program::Program;
use crate::support::{Cluster, ClusterShape, run};

fn bench(cluster: &Cluster, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftyard"));
    command.args(["bench", "batch", "--keys", "100", "--clients", "2", "--timeout", "100"]);
    command.args(["--pd", &cluster.endpoints().join(",")]).args(words);
    command
}

/// The regions and the leading stores in the report of a run. The run must leave no region behind.
async fn layout(cluster: &Cluster, words: &[&str]) -> Value {
    let before = cluster.routes().await.len();
    let output = bench(cluster, words).args(["--seconds", "1", "--json"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(cluster.routes().await.len(), before);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    json!([report["regions"], report["leading_stores"]])
}

#[test]
fn a_bench_spreads_its_keys_in_all_apis_and_leaves_no_region() {
    run(async {
        let shape = ClusterShape { api: Some("raw"), spare_stores: 1, ..ClusterShape::default() }.hosted();
        let (raw, fronts) = tokio::join!(Cluster::start(shape), Fronts::start(ClusterShape::default(), &[]));
        for cluster in [&raw, &fronts.cluster] {
            Placement::of(cluster).await.pause_schedulers().await;
        }
        let port = &fronts.addresses[0];
        for cluster in [&raw, &fronts.cluster] {
            let spread = layout(cluster, &["--regions", "6"]).await;
            // The coordinator may spare a store, such as a slow one.
            assert!(spread[0] == 6 && spread[1].as_u64() > Some(1), "{spread}");
            println!("regions and leading stores: {spread}");
        }
        assert_eq!(layout(&fronts.cluster, &["--etcd", port]).await, json!([1, 1]));

        let (status, said) = Program::run(bench(&raw, &["--etcd", port, "--regions", "3"]), "").end();
        assert!(status.code() == Some(1) && said.contains("name different clusters"), "{said}");

        let endless = ["--etcd", port, "--regions", "3", "--seconds", "999"];
        let mut killed = Program::run(bench(&fronts.cluster, &endless), "");
        let line = killed.wait_for("--clean");
        killed.wait_for("batch …");
        killed.signal(libc::SIGKILL);
        killed.end();
        let routes = fronts.cluster.routes().await;
        assert!(routes.len() == 5 && routes[2].descriptor.range.start.starts_with(b"etcd/k/"), "{routes:?}");
        let cleaned = Command::new("sh").args(["-c", line.split_once("with: ").unwrap().1]).output().unwrap();
        assert!(cleaned.status.success(), "{cleaned:?}");
        assert_eq!(fronts.cluster.routes().await.len(), 1);
    });
}
