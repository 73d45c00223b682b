//! Clusters that begin, move to other addresses and lose a disk, with no command beyond those of the manual.

use std::fs;
use std::process::Command;

use serde_json::Value;
use testkit::ports::free_address;
use types::KeyRange;

use crate::support::hosted::health;
use crate::support::process::Process;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http, program, run};

/// A key of each region of the default shape.
const KEYS: [&str; 6] = ["a", "e", "i", "n", "s", "x"];

/// Checks that all keys have the value `old`, and writes `new`.
async fn replace(cluster: &Cluster, old: Option<&str>, new: &str) {
    let client = cluster.raw_client().await;
    for key in KEYS {
        assert_eq!(client.get(key).await.unwrap().as_deref(), old.map(str::as_bytes), "{key}");
        client.put(key, new.to_owned()).await.unwrap();
    }
}

async fn waits_for(server: &Process, words: &str) {
    until(&format!("{} says {words:?}", server.name), async || {
        let (_, body) = server.get("/readyz").await?;
        if body.contains(words) { Ok(()) } else { Err(body) }
    })
    .await;
}

async fn refuses(server: &mut Process, flags: &[&str], words: &str) {
    server.start_once_with(flags);
    let ended = server.end().await;
    assert!(!ended.status.success() && ended.log.contains(words), "{}", ended.log);
}

#[test]
fn two_inits_give_one_cluster_that_moves_and_loses_a_disk() {
    run(async {
        let mut cluster = Cluster::launch(ClusterShape::default().hosted(), |process, _| process);
        init_twice(&mut cluster).await;
        replace(&cluster, None, "founded").await;
        only_the_leader_shows_the_coordinators_metrics(&cluster).await;

        let before = cluster.timestamps().await;
        restart_at_new_addresses(&mut cluster).await;
        replace(&cluster, Some("founded"), "moved").await;
        let after = cluster.timestamps().await;
        assert!(before.1 < after.0, "timestamps went back: {before:?}, then {after:?}");

        lose_a_disk(&mut cluster).await;
        // The new disk must hold everything, and vote.
        cluster.stores[1].kill();
        cluster.leaders_known().await;
        replace(&cluster, Some("moved"), "repaired").await;
        cluster.assert_no_panic();
    });
}

async fn init_twice(cluster: &mut Cluster) {
    for store in &cluster.stores {
        waits_for(store, "raftyard ctl init").await;
    }
    let seeds = cluster.endpoints();
    for (body, status) in [(r#"{"replicas":0}"#, 400), (r#"{"replica":3}"#, 422)] {
        let answer = http::send(&seeds[0], "POST", "/raftyard/init", body).await.unwrap();
        assert_eq!(answer.0, status, "{body}: {}", answer.1);
    }
    let init = |seed: usize| cluster.start_ctl(&seeds[seed..=seed], &["init", "--json", "--timeout", "100"]);
    let answer = |init: program::Program| {
        let (status, said) = init.end();
        assert!(status.success(), "{said}");
        let json = &said[said.find('{').unwrap()..=said.rfind('}').unwrap()];
        let answer: Value = serde_json::from_str(json).unwrap();
        (answer["cluster_id"].as_u64().unwrap(), answer["founded"] == true)
    };
    let [first, second] = [init(0), init(1)].map(answer);
    assert!(first.0 == second.0 && first.1 != second.1, "the two answers are {first:?} and {second:?}");
    assert_eq!(answer(init(2)), (first.0, false));
    cluster.ready().await;
    cluster.healthy().await;
}

async fn only_the_leader_shows_the_coordinators_metrics(cluster: &Cluster) {
    cluster.lead_coordinator(2).await;
    until("one store shows the coordinator's metrics", async || {
        let mut shown = Vec::new();
        for store in &cluster.stores {
            let leads = http::metric(&store.status_address, "raftyard_hosted_coordinator_leader").await?;
            shown.push((leads > 0.0, http::metric(&store.status_address, "raftyard_health_problems").await.is_ok()));
        }
        if shown == [(false, false), (false, false), (true, true)] { Ok(()) } else { Err(format!("{shown:?}")) }
    })
    .await;
}

async fn restart_at_new_addresses(cluster: &mut Cluster) {
    cluster.stores.iter_mut().for_each(Process::kill);
    let seeds: Vec<String> = cluster.stores.iter().map(|_| free_address()).collect();
    for (store, address) in cluster.stores.iter_mut().zip(&seeds) {
        (store.address, store.status_address, store.seeds) = (address.clone(), free_address(), seeds.clone());
        store.start();
    }
    cluster.ready().await;
    cluster.healthy().await;
}

/// The leader of the coordinator comes back at its address with an empty disk.
async fn lose_a_disk(cluster: &mut Cluster) {
    cluster.lead_coordinator(0).await;
    let old = cluster.store_id(0).await;
    cluster.stores[0].kill();
    let mut lost = Process::new("lost", "server", cluster.stores[0].data_dir.parent().unwrap());
    fs::rename(&cluster.stores[0].data_dir, &lost.data_dir).unwrap();
    cluster.stores[0].start();
    // The empty seed must not found a second cluster.
    let (_, said) = cluster.start_ctl(&cluster.endpoints()[..1], &["init", "--json"]).end();
    assert!(!said.replace(' ', "").contains("\"founded\":true"), "{said}");
    // A rolling restart must not go on: each region has only two replicas.
    waits_for(&cluster.stores[0], &format!("raftyard ctl store remove {old} --lost")).await;
    assert!(cluster.store_id(0).await > old, "a new disk is a new store (C8)");
    until("health names the removal", async || {
        let said = cluster.ctl(&["health"]).unwrap_or_else(|said| said);
        let is_right =
            said.contains(&format!("store remove {old} --lost")) && !said.contains(&format!("Start store {old}"));
        if is_right { Ok(()) } else { Err(said) }
    })
    .await;
    let remove = ["store", "remove", &old.to_string(), "--lost", "--yes"];
    until("the old store is given up", async || cluster.ctl(&remove)).await;
    refuses(&mut lost, &["--join", &cluster.endpoints().join(",")], "RY-SERVER-014").await;
    lost.start_once_with(&["--join", &cluster.endpoints().join(",")]);
    let ended = lost.end().await;
    assert_eq!(ended.status.code(), Some(2), "systemd would start a removed store for ever");
    assert!(ended.log.trim_end().ends_with(r#" remedies=[{"do":"replace-disk"}]"#), "{}", ended.log);
    cluster.stores[0].ready().await;
    let regions = http::json(&cluster.stores[0].status_address, "/regions").await.unwrap();
    assert_eq!(
        regions.as_array().unwrap().len(),
        cluster.pd().await.scan_regions(&KeyRange::all(), 0).await.unwrap().len()
    );
    cluster.healthy().await;
}

#[test]
fn a_single_server_is_a_cluster_until_it_grows() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let mut first = Process::new("first", "server", dir.path()).setting("COORDINATOR__INITIAL_REGIONS", "2");
        let seed = first.address.clone();
        let mut second = Process::new("second", "server", dir.path()).flag("--join", &seed);
        let ctl = |words: &[&str]| match program::run(&[&["ctl", "--pd", &seed], words].concat(), "") {
            (Some(0), said) => Ok(said),
            (_, said) => Err(said),
        };
        first.start_once_with(&["--single"]);
        first.ready().await;
        ctl(&["put", "fruit", "apple"]).unwrap();
        first.kill();
        first.start_once_with(&["--single"]);
        first.ready().await;
        assert!(ctl(&["get", "fruit"]).unwrap().contains("apple"));
        until("the cluster is healthy", async || health(ctl)).await;
        refuses(&mut second, &[], "runs with --single").await;

        assert!(first.stop().await.status.success());
        first.start_once_with(&["--join", &seed]);
        second.start();
        second.ready().await;
        ctl(&["config", "set", "max-replicas", "2"]).unwrap();
        until("both servers hold everything", async || {
            let regions = http::json(&second.status_address, "/regions").await?;
            if regions.as_array().is_some_and(|regions| regions.len() == 2) {
                health(ctl)
            } else {
                Err(regions.to_string())
            }
        })
        .await;
        first.kill();
        refuses(&mut first, &["--single"], "start with --join instead").await;
        [first, second].iter().for_each(Process::assert_no_panic);
    });
}

#[test]
fn seeds_of_two_clusters_and_a_copied_directory_are_refused() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let [mut first, mut second, mut third, mut copy] = ["first", "second", "third", "copy"]
            .map(|name| Process::new(name, "server", dir.path()).setting("COORDINATOR__INITIAL_REGIONS", "1"));
        for server in [&mut first, &mut second] {
            server.start_once_with(&["--single"]);
            server.ready().await;
        }
        third.start_once_with(&["--join", &format!("{},{}", first.address, second.address)]);
        waits_for(&third, "RY-HOSTED-009").await;

        first.pause();
        assert!(Command::new("cp").arg("-r").args([&first.data_dir, &copy.data_dir]).status().unwrap().success());
        first.resume();
        refuses(&mut copy, &["--single"], "RY-HOSTED-012").await;
        first.ready().await;

        // The verdict lasts: the copy does not take the place of an original that is off (H7).
        first.kill();
        copy.start_once_with(&["--single"]);
        let ended = copy.end().await;
        assert_eq!(ended.status.code(), Some(2), "{}", ended.log);
        assert!(ended.log.contains(&format!("{} is a copy", copy.data_dir.display())), "{}", ended.log);
    });
}
