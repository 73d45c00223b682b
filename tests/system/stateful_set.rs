//! Three servers with the arguments of the StatefulSet in `etc/kubernetes`, at local addresses, as `raftyard ctl` shows
//! them.

use std::path::Path;

use serde_json::Value;
use testkit::ports::free_port;

use crate::support::program::{Program, run};
use crate::support::{self, http};

const MANIFEST: &str = include_str!("../../etc/kubernetes/raftyard.yml");

/// Starts a pod's container. `addresses` stand for the names of all pods.
fn start_pod(pod: usize, addresses: &[String], volume: &Path) -> Program {
    let (_, rest) = MANIFEST.split_once("args:\n").unwrap();
    let (lines, _) = rest.split_once("env:\n").unwrap();
    let mut text = lines.replace("$(POD)", &format!("raftyard-{pod}")).replace("0.0.0.0:20160", &addresses[pod]);
    for (pod, address) in addresses.iter().enumerate() {
        text = text.replace(&format!("raftyard-{pod}.raftyard.$(NAMESPACE).svc:20160"), address);
    }
    assert!(text.contains("--etcd-addr=0.0.0.0:2479") && MANIFEST.contains("{name: etcd, port: 2479}"));
    text = text.replace("0.0.0.0:20180", "127.0.0.1:0").replace("0.0.0.0:2479", "127.0.0.1:0");
    text = text.replace("/var/lib/raftyard", volume.join(pod.to_string()).to_str().unwrap());
    let arguments: Vec<&str> = text.lines().filter_map(|line| line.trim().strip_prefix("- ")).collect();
    assert!(!text.contains(".svc") && !text.contains("0.0.0.0"), "an address is not local: {arguments:?}");
    Program::start(&arguments, "")
}

/// Runs `raftyard ctl`, and checks its exit status and a part of its output.
fn ctl(pd: &str, command: &str, status: i32, part: &str) -> String {
    let (ended, said) = run(&[vec!["ctl", "--pd", pd], command.split(' ').collect()].concat(), "");
    assert!(ended == Some(status) && said.contains(part), "{command} ended with {ended:?}:\n{said}");
    said
}

/// Repeats `health` until it says this.
fn health_says(pd: &str, part: &str) -> String {
    testkit::wait::until(part, || Some(run(&["ctl", "--pd", pd, "health"], "").1).filter(|said| said.contains(part)))
}

#[test]
fn ctl_founds_the_cluster_and_names_what_its_coordinator_lacks() {
    let volume = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let (first, all) = (&addresses[0], &addresses.join(","));
    ctl(all, "get fruit", 3, &format!("no server answers at {}", addresses.join(", ")));
    ctl(all, "health", 6, &format!("cannot be examined: no server answers at {}", addresses.join(", ")));
    let mut pods = vec![start_pod(0, &addresses, volume.path()), start_pod(1, &addresses, volume.path())];
    // Both, because `init` names only the first seed that is silent.
    for address in &addresses[..2] {
        health_says(address, "run `raftyard ctl init` once");
    }
    ctl(first, "store", 4, "RY-CTL-024");
    ctl(first, "init --timeout 1", 4, &addresses[2]);

    pods.push(start_pod(2, &addresses, volume.path()));
    ctl(first, "init --timeout 120", 0, "is founded, and serves");
    ctl(&addresses[2], "init", 0, "exists already");
    ctl(&addresses[1], "put fruit apple", 0, "is set");
    health_says(all, "the cluster is healthy");

    let hosting = ctl(all, "coordinator --json", 0, "hosted");
    let hosting: Value = serde_json::from_str(&hosting).unwrap();
    let stores = hosting["stores"].as_array().unwrap();
    let id = |pod: usize| &stores.iter().find(|store| store["address"] == *addresses[pod]).unwrap()["id"];
    let regions: Value = serde_json::from_str(&ctl(all, "region --json", 0, "")).unwrap();
    assert!(regions["regions"].as_array().unwrap().iter().all(|region| region["id"] != hosting["region_id"]));
    ctl(all, &format!("coordinator transfer {}", id(2)), 0, &format!("store {} leads the coordinator", id(2)));
    ctl(all, "coordinator transfer 999", 4, "999");

    drop(pods.pop());
    health_says(all, &format!("2 of 3 voters: store {} is out of reach", id(2)));
    // Prometheus must keep the dead store.
    support::run(async {
        let ports: Vec<Value> = stores.iter().map(|store| store["status_address"].clone()).collect();
        assert_eq!(http::json(ports[0].as_str().unwrap(), "/targets").await.unwrap()[0]["targets"], Value::from(ports));
    });
    drop(pods.pop());
    health_says(first, "The coordinator has no leader");
    // The system region is no user region.
    health_says(first, "no-quorum: 16 of 16 regions");
    for command in ["get fruit", "store"] {
        ctl(all, command, 3, "the coordinator has no quorum: 2 of its 3 voters do not answer");
    }
}

/// Under `Parallel` a rolling update deletes pods without a look at lower pods, or at the budget. Only evictions are
/// safe.
#[test]
fn an_upgrade_stops_a_pod_only_within_the_disruption_budget() {
    let settings: Vec<&str> = MANIFEST.lines().map(str::trim).filter(|line| !line.starts_with('#')).collect();
    for needed in ["updateStrategy: {type: OnDelete", "maxUnavailable: 1", "httpGet: {path: \"/readyz?whole\""] {
        assert!(settings.iter().any(|line| line.starts_with(needed)), "{needed}");
    }
    let commands: String = include_str!("../../docs/kubernetes.md").split("```").skip(1).step_by(2).collect();
    assert!(commands.contains("/eviction") && !commands.contains(" delete ") && !commands.contains(" rollout "));
}
