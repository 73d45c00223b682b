//! What a standby needs on the day of a failover, with real processes (M11, M19, M20): equal rights, a replicator that
//! outlives a server and a late certificate, advice that makes no second primary, and an upgrade of both sites.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use rights::Right;
use serde_json::{Value, json};
use testkit::ports::free_address;
use tokio::time::sleep;
use types::level;

use crate::etcd::calls::{Endpoint, Wire, base64, revision};
use crate::etcd::{Fronts, await_health};
use crate::rights::{Guarded, STORE, prefix, transactional};
use crate::standby::{parsed, says};
use crate::support::process::this_version;
use crate::support::program::{self, Program};
use crate::support::settings::release_with_standby;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run, run_within};

/// Waits until health has the problem `standby-unfit`, and returns its remedies.
async fn remedies_of_unfit(cluster: &Cluster) -> Value {
    until("the standby is unfit", async || {
        let (Ok(said) | Err(said)) = cluster.ctl(&["health", "--json"]);
        let health = parsed(&said);
        let unfit = health["problems"].as_array().unwrap().iter().find(|problem| problem["kind"] == "standby-unfit");
        unfit.map(|problem| problem["remedies"].clone()).ok_or(said)
    })
    .await
}

/// Returns the remedies in the last line of a program that has failed.
fn remedies_in(said: &str) -> Value {
    let (_, remedies) = said.split_once(" remedies=").unwrap_or_else(|| panic!("no remedies in: {said}"));
    remedies.lines().next().unwrap().parse().unwrap()
}

fn follow(cluster: &Cluster, remedy: &Value) {
    let words = Vec::from_iter(remedy["args"].as_array().unwrap().iter().map(|word| word.as_str().unwrap()));
    cluster.ctl(&words).unwrap();
}

fn replicate(standby: &Cluster) -> Program {
    standby.start_ctl(&standby.endpoints(), &["standby", "replicate"])
}

#[test]
fn rights_that_come_later_are_a_problem_at_both_sites_and_stop_a_failover() {
    run(async {
        let (mut east, west) = tokio::join!(Guarded::start(transactional(1)), Guarded::start(transactional(1)));
        let files = east.files(STORE);
        let [ca, cert, key] = [&files.ca, &files.cert, &files.key].map(|path| path.to_str().unwrap());
        let source = ["standby", "--source-ca-path", ca, "--source-cert-path", cert, "--source-key-path", key];
        west.ctl(STORE, &[&source[..], &["create", east.address(0)]].concat()).unwrap();
        let mut replicator = west.cluster.start_ctl(&west.cluster.endpoints(), &[&source[..], &["replicate"]].concat());
        replicator.wait_for("the replicator follows");
        east.user_with("blog", &[(Right::ReadWrite, prefix("blog/"))]).await;
        east.enable().await;

        let enable = json!({ "do": "run", "args": ["auth", "enable"] });
        assert_eq!(remedies_of_unfit(&west.cluster).await, json!([enable]));
        let at_primary = remedies_of_unfit(&east.cluster).await;
        assert_eq!([&at_primary[0]["do"], &at_primary[0]["args"]], [&json!("run-at"), &enable["args"]]);
        assert_eq!(at_primary[0]["cluster"], west.cluster.pd().await.cluster_id().0);
        east.ctl(STORE, &["kv", "put", "shop/secret", "4711"]).unwrap();
        west.says(&["kv", "get", "shop/secret"], "4711").await;

        let verified = parsed(&west.ctl(STORE, &[&source[..], &["verify", "--json"]].concat()).unwrap());
        assert_eq!(verified["has_equal_rights"], false, "{verified}");

        east.cluster.stores[0].kill();
        drop(replicator);
        let refusal = west.ctl(STORE, &["standby", "failover", "--json"]).unwrap_err();
        assert_eq!(remedies_in(&refusal), json!([enable]));
        follow(&west.cluster, &enable);
        let (Ok(said) | Err(said)) = west.ctl(STORE, &["health", "--json"]);
        assert!(!said.contains("standby-unfit"), "the cure must count without a replicator: {said}");
        west.ctl(STORE, &["standby", "failover"]).unwrap();
        assert!(west.ctl("blog", &["kv", "get", "shop/secret"]).unwrap_err().contains("permission denied"));
        west.ctl("blog", &["kv", "put", "blog/post", "new"]).unwrap();
    });
}

#[test]
fn the_standby_outlives_the_server_whose_address_it_was_given() {
    run(async {
        let (mut east, west) =
            tokio::join!(Cluster::start(transactional(3).hosted()), Cluster::start(transactional(1).hosted()));
        // The first change of the policy needs all stores.
        says(&east, &["quota", "set", "--prefix", "blog/", "1GiB"], "done at all stores").await;
        west.ctl(&["standby", "create", &east.stores[0].address]).unwrap();
        let mut replicator = replicate(&west);
        replicator.wait_for("the replicator follows");
        east.stores[0].kill();
        // The command names the dead store as late, and holds at the others.
        says(&east, &["quota", "set", "--prefix", "shop/", "1GiB"], "the change is made").await;
        says(&west, &["quota", "list"], "shop/").await;
        drop(replicator);
        east.ctl(&["kv", "put", "shop/a", "last"]).unwrap();
        west.ctl(&["standby", "switchover"]).unwrap();
        assert!(west.ctl(&["kv", "get", "shop/a"]).unwrap().contains("last"));
    });
}

#[test]
fn a_seed_of_the_primary_is_not_taken_for_its_server() {
    run(async {
        let shape = || transactional(1).hosted();
        let (mut east, west) = tokio::join!(Cluster::start(shape()), Cluster::start(shape()));
        east.stores[0].kill();
        east.stores[0].seeds.push(free_address());
        east.stores[0].start();
        east.ready().await;
        west.ctl(&["standby", "create", &east.stores[0].address]).unwrap();
        assert_eq!(parsed(&west.ctl(&["standby", "--json"]).unwrap())["servers"], json!([east.stores[0].address]));
    });
}

#[test]
fn a_restore_at_the_primary_ends_its_leases_at_a_promoted_standby() {
    run(async {
        let (source, west) =
            tokio::join!(Fronts::single(ClusterShape::default()), Fronts::single(ClusterShape::default()));
        let east = Cluster::start(transactional(1).hosted()).await;
        source.at(0).call("lease/grant", json!({ "ID": 7, "TTL": 600 })).await;
        source.at(0).call("kv/put", json!({ "key": base64("app/lock"), "lease": 7 })).await;
        source.at(0).put("app/plain", "restored").await;
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().to_str().unwrap();
        source.cluster.ctl(&["backup", "create", folder]).unwrap();
        east.ctl(&["backup", "restore", folder]).unwrap();

        west.cluster.ctl(&["standby", "create", &east.endpoints()[0]]).unwrap();
        let mut replicator = replicate(&west.cluster);
        replicator.wait_for("the replicator follows");
        west.cluster.ctl(&["standby", "failover"]).unwrap();
        let pairs = west.at(0).pairs("app/").await;
        assert_eq!(Vec::from_iter(pairs.iter().map(|pair| &pair["key"])), [&json!(base64("app/plain"))]);
    });
}

#[test]
fn a_second_standby_follows_the_new_primary_by_its_remedy() {
    run(async {
        let site = || Cluster::start(transactional(1).hosted());
        let (east, west, north) = tokio::join!(site(), site(), site());
        for standby in [&west, &north] {
            standby.ctl(&["standby", "create", &east.endpoints()[0]]).unwrap();
        }
        let mut replicators = [replicate(&west), replicate(&north)];
        for replicator in &mut replicators {
            replicator.wait_for("the replicator follows");
        }
        west.ctl(&["standby", "switchover"]).unwrap();
        west.ctl(&["kv", "put", "balance", "newer"]).unwrap();

        let [_of_west, of_north] = replicators;
        let (status, said) = of_north.end();
        assert!(status.code() == Some(4) && !said.contains("failover"), "{said}");
        let remedies = remedies_of_unfit(&north).await;
        assert_eq!(remedies_in(&said)[0], remedies[0]);
        follow(&north, &remedies[0]);
        let _replicator = replicate(&north);
        says(&north, &["kv", "get", "balance"], "newer").await;
        assert!(north.ctl(&["kv", "put", "balance", "rival"]).unwrap_err().contains("is a standby"));
    });
}

#[test]
fn an_empty_cluster_at_the_address_of_the_primary_is_never_copied() {
    run(async {
        let site = || Cluster::start(transactional(1).hosted());
        let (mut east, west) = tokio::join!(site(), site());
        east.ctl(&["kv", "put", "a", "the only copy"]).unwrap();
        west.ctl(&["standby", "create", &east.endpoints()[0]]).unwrap();
        let mut replicator = replicate(&west);
        replicator.wait_for("the replicator follows");
        east.stores[0].kill();
        std::fs::remove_dir_all(&east.stores[0].data_dir).unwrap();
        east.stores[0].start();
        east.ctl(&["init", "--timeout", "100"]).unwrap();

        let (status, said) = replicator.end();
        assert!(status.code() == Some(4) && said.contains("is now cluster"), "{said}");
        let remedies = remedies_of_unfit(&west).await;
        assert!(west.ctl(&["standby", "create", "--replace"]).unwrap_err().contains("is now cluster"));
        follow(&west, &remedies[0]);
        assert!(west.ctl(&["kv", "get", "a"]).unwrap().contains("the only copy"));
        west.ctl(&["kv", "put", "a", "new"]).unwrap();
    });
}

#[test]
fn only_a_service_takes_a_missing_certificate_for_a_late_one() {
    let directory = tempfile::tempdir().unwrap();
    let late = directory.path().join("late.pem");
    let (late, folder) = (late.to_str().unwrap(), directory.path().to_str().unwrap());
    let ctl = ["ctl", "--pd", "127.0.0.1:1", "--ca-path", late, "--cert-path", late, "--key-path", late];
    for service in [&["standby", "replicate"][..], &["backup", "follow", folder]] {
        let (status, said) = program::run(&[&ctl, service].concat(), "");
        assert_eq!((status, remedies_in(&said)), (Some(1), json!([{ "do": "restore-files", "path": late }])));
    }
    for command in [&["standby", "verify"][..], &["backup", "follow", folder, "--once"]] {
        assert_eq!(program::run(&[&ctl, command].concat(), "").0, Some(2));
    }
}

/// Runs `raftyard ctl standby` of a released program.
fn released_standby(program: &Path, cluster: &Cluster, words: &[&str]) -> Program {
    let mut command = Command::new(program);
    command.args(["ctl", "--pd", &cluster.endpoints().join(","), "standby"]).args(words);
    Program::run(command, "")
}

/// Puts keys at all servers in turn until `is_done`. Returns the keys whose puts were acknowledged.
async fn put_keys(ports: Vec<Endpoint>, is_done: &AtomicBool) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for (number, port) in ports.iter().cycle().enumerate().take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let key = base64(format!("load/{number}"));
        if revision(&port.call("kv/put", json!({ "key": key })).await) > 0 {
            acknowledged.push(key);
        }
        sleep(Duration::from_millis(10)).await;
    }
    acknowledged
}

async fn upgrade(site: &mut Fronts) {
    for store in 0..site.cluster.stores.len() {
        site.cluster.stores[store].stop_in_order().await;
        site.cluster.stores[store].start_as(&this_version()).await;
        site.cluster.leaders_known().await;
    }
}

/// Both sites are upgraded server by server under load, the standby first. A server can go back until the finish,
/// although a new switchover has asked for a band. The failover afterwards refuses the old primary's revisions.
#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_upgrades_both_sites_under_load() {
    let Some(released) = release_with_standby() else { return };
    run_within(Duration::from_secs(600), async {
        let site = || Fronts::start_placed(ClusterShape::default(), &[], |process, _| process.of_version(&released));
        let (mut east, mut west) = tokio::join!(site(), site());
        assert!(
            released_standby(&released, &west.cluster, &["create", &east.cluster.endpoints()[0]]).end().0.success()
        );
        let mut old_replicator = released_standby(&released, &west.cluster, &["replicate"]);
        old_replicator.wait_for("the replicator follows");

        let ports = Vec::from_iter(east.addresses.iter().map(|address| Endpoint::new(address, Wire::Grpc)));
        static IS_DONE: AtomicBool = AtomicBool::new(false);
        let load = tokio::spawn(put_keys(ports, &IS_DONE));
        upgrade(&mut west).await;
        drop(old_replicator);
        west.cluster.ctl(&["standby", "switchover"]).unwrap();
        east.cluster.ctl(&["standby", "switchover"]).unwrap();
        for program in [released.clone(), this_version()] {
            west.cluster.stores[0].stop_in_order().await;
            west.cluster.stores[0].start_as(&program).await;
            west.cluster.lead_coordinator(0).await;
        }
        let replicator = replicate(&west.cluster);
        let finish = ["upgrade", "finish", "--yes", "--timeout", "50"];
        west.cluster.ctl(&finish).unwrap();
        upgrade(&mut east).await;
        east.cluster.ctl(&finish).unwrap();
        assert_eq!(parsed(&east.cluster.ctl(&["upgrade", "status", "--json"]).unwrap())["level"], level::NEWEST);
        IS_DONE.store(true, Ordering::Relaxed);
        let acknowledged = load.await.unwrap();

        east.at(0).insist("last", "copied").await;
        says(&west.cluster, &["--etcd", "kv", "get", "last"], "copied").await;
        drop(replicator);
        west.cluster.ctl(&["standby", "failover"]).unwrap();
        await_health(&west.addresses[0]).await;
        let copied = west.at(0).pairs("load/").await;
        let copied = BTreeSet::from_iter(copied.iter().map(|pair| pair["key"].as_str().unwrap()));
        assert!(acknowledged.len() > 100 && acknowledged.iter().all(|key| copied.contains(key.as_str())));

        let promoted = west.at(0).put("last", "new").await;
        let late = until("the old primary passes the failover", async || {
            let late = east.at(0).put("last", "lost").await;
            if late > promoted { Ok(late) } else { Err(format!("{late} is below {promoted}")) }
        })
        .await;
        let resume = json!({ "create_request": { "key": base64("last"), "start_revision": late + 1 } });
        let answers = west.at(0).stream("watch", &[resume]).await.take(2).collect::<Vec<_>>().await;
        assert!(answers[1]["canceled"] == true && answers[1]["compact_revision"].is_string(), "{answers:?}");
        east.cluster.assert_no_panic();
        west.cluster.assert_no_panic();
    });
}
