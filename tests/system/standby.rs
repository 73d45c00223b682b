//! A standby cluster with real processes (M8 to M17), and the commands of `docs/standby.md`.

use std::time::Duration;

use bytes::Bytes;
use rights::{Change, Key, Right};
use serde_json::{Value, json};
use tokio::time::sleep;
use txn::Transaction;

use crate::etcd::calls::{Endpoint, base64, with_prefix};
use crate::etcd::{Fronts, await_health};
use crate::rights::{ADMIN, Guarded, STORE, prefix, transactional};
use crate::support::program::Program;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

const PAGE: &str = include_str!("../../docs/standby.md");

/// The JSON in a command's output. The line of its error comes through another pipe, and may stand anywhere.
pub fn parsed(said: &str) -> Value {
    let said: String = said.split_inclusive('\n').filter(|line| !line.starts_with("raftyard: ")).collect();
    let answer = said.find('{').and_then(|at| serde_json::Deserializer::from_str(&said[at..]).into_iter().next());
    answer.and_then(Result::ok).unwrap_or_else(|| panic!("no JSON in: {said}"))
}

/// Waits until a command's output has a text, whether the command succeeds or not.
pub async fn says(cluster: &Cluster, words: &[&str], text: &str) {
    until(text, async || {
        let (Ok(said) | Err(said)) = cluster.ctl(words);
        if said.contains(text) { Ok(()) } else { Err(said) }
    })
    .await;
}

async fn pairs(port: &Endpoint) -> Value {
    port.call("kv/range", with_prefix("app/")).await["kvs"].take()
}

#[test]
fn the_page_sets_a_standby_up_and_changes_its_role() {
    run(async {
        let (east, west) =
            tokio::join!(Fronts::single(ClusterShape::default()), Fronts::single(ClusterShape::default()));
        let blocks =
            Vec::from_iter(PAGE.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("sh\n")));
        let [create, replicate, drill, failover, fail_back] = blocks[..] else { panic!("the page has other blocks") };
        let start = |line: &str| {
            let line = line.split('#').next().unwrap().replace("EAST:20160", &east.cluster.endpoints()[0]);
            let line = line.replace("WEST:20160", &west.cluster.endpoints()[0]);
            Program::start(&Vec::from_iter(line.split_whitespace().skip(1)), "")
        };
        let follow = |block: &str| {
            String::from_iter(block.lines().map(|line| {
                let (status, said) = start(line).end();
                assert!(status.success(), "{line}\n{said}");
                said
            }))
        };
        east.at(0).call("lease/grant", json!({ "ID": 7, "TTL": 600 })).await;
        east.at(0).call("kv/put", json!({ "key": base64("app/leased"), "lease": 7 })).await;
        let old_revision = east.at(0).put("app/plain", "first").await;
        let refusal = east.cluster.ctl(&["standby", "create", &west.cluster.endpoints()[0]]).unwrap_err();
        assert!(refusal.contains("has keys: give --replace"), "{refusal}");

        follow(create);
        says(&west.cluster, &["health"], "full sync has not ended").await;
        assert!(west.cluster.ctl(&["export"]).unwrap_err().contains("may have a part of a transaction"));
        assert!(west.cluster.ctl(&["standby", "failover"]).unwrap_err().contains("--partial"));
        let _replicators = [start(replicate), start(&replicate.replace("WEST", "EAST"))];
        east.at(0).put("app/plain", "second").await;
        says(&west.cluster, &["--etcd", "kv", "get", "app/plain"], "second").await;
        says(&west.cluster, &["health"], "This cluster is a standby, and takes no writes").await;
        says(&east.cluster, &["health"], "The standby, cluster").await;
        assert!(west.cluster.ctl(&["kv", "put", "a", "b"]).unwrap_err().contains("RY-TXN-024"));
        let refusal = west.at(0).call("kv/put", json!({ "key": base64("a") })).await;
        assert!(refusal["code"] == 14 && refusal["error"].as_str().unwrap().contains("is a standby"), "{refusal}");
        assert!(west.at(0).health().await.is_err());
        assert_eq!(west.cluster.metric(0, "raftyard_pd_is_standby").await, 1.0);

        let before = pairs(&east.at(0)).await;
        follow(drill);
        await_health(&east.addresses[0]).await;
        assert_eq!(pairs(&east.at(0)).await, before);
        let last = east.at(0).put("app/plain", "third").await;
        says(&west.cluster, &["--etcd", "kv", "get", "app/plain"], "third").await;
        west.cluster.ctl(&["standby", "verify"]).unwrap();

        let before = pairs(&east.at(0)).await;
        let said = follow(failover);
        assert!(said.contains("Later writes are lost"), "{said}");
        let checkpoint = said.split("up to the checkpoint ").nth(1).unwrap().split_whitespace().next().unwrap();
        await_health(&west.addresses[0]).await;
        assert_eq!(pairs(&west.at(0)).await, before);
        let old_read = west.at(0).call("kv/range", json!({ "key": base64("a"), "revision": old_revision })).await;
        assert!(old_read["error"].as_str().unwrap().contains("compacted"), "{old_read}");
        assert!(west.at(0).put("app/plain", "fourth").await > last);
        west.at(0).call("lease/revoke", json!({ "ID": 7 })).await;
        assert_eq!(west.at(0).pairs("app/").await.len(), 1);

        east.cluster.ctl(&["kv", "put", "lost-key", "at the old primary"]).unwrap();
        let [fence, list, copy] = Vec::from_iter(fail_back.lines())[..] else { panic!("the page has other lines") };
        follow(fence);
        start(&list.replace("CHECKPOINT", checkpoint)).wait_for("lost-key");
        follow(copy);
        says(&east.cluster, &["--etcd", "kv", "get", "app/plain"], "fourth").await;
        says(&east.cluster, &["standby", "verify", "--json"], "\"differences\": 0").await;
        assert!(east.cluster.ctl(&["kv", "get", "lost-key"]).unwrap_err().contains("there is no key"));
    });
}

#[test]
fn users_follow_and_a_long_pause_loses_nothing() {
    run(async {
        let shape = || transactional(1).setting("GC__LIFE_TIME", "2s");
        let (east, west) = tokio::join!(Guarded::start(shape()), Guarded::start(shape()));
        east.user_with("shop", &[(Right::ReadWrite, prefix("shop/"))]).await;
        east.change(Change::SetQuota { prefix: Key("shop/".into()), bytes: 1 << 30 }).await;
        east.enable().await;
        let (address, files) = (east.address(0).to_owned(), east.files(ADMIN));
        let [ca, cert, key] = [&files.ca, &files.cert, &files.key].map(|path| path.to_str().unwrap());
        let source = ["standby", "--source-ca-path", ca, "--source-cert-path", cert, "--source-key-path", key];
        let standby = |name: &str, words: &[&str]| west.ctl(name, &[&source, words].concat());

        assert!(standby(STORE, &["create", &address]).unwrap_err().contains("--without-rights"));
        west.add_user("guest", &[], None).await;
        west.enable().await;
        assert!(standby("guest", &["create", &address]).unwrap_err().contains("permission denied"));
        standby(STORE, &["create", &address]).unwrap();
        let replicator = west.cluster.start_ctl(&west.cluster.endpoints(), &[&source[..], &["replicate"]].concat());
        east.ctl("shop", &["kv", "put", "shop/a", "first"]).unwrap();
        east.ctl("shop", &["kv", "put", "shop/gone", "first"]).unwrap();
        until("the user reads its key", async || west.ctl("shop", &["kv", "get", "shop/gone"])).await;
        assert!(!west.ctl(STORE, &["user", "list"]).unwrap().contains("guest"));
        assert!(west.ctl(STORE, &["quota", "list"]).unwrap().contains("shop/"));

        let port = Endpoint::secured(&west.etcd[0], &west.security("shop"));
        until("no denial, which etcdctl would take for good health", async || {
            let answer = port.call("kv/range", json!({ "key": base64("health") })).await;
            if answer["code"] == 14 { Ok(()) } else { Err(answer.to_string()) }
        })
        .await;

        replicator.signal(libc::SIGSTOP);
        east.ctl("shop", &["kv", "put", "shop/a", "second"]).unwrap();
        east.ctl("shop", &["kv", "del", "shop/gone"]).unwrap();
        sleep(Duration::from_secs(8)).await;
        assert!(parsed(&standby(STORE, &["--json"]).unwrap())["lag_seconds"].as_u64().unwrap() >= 7);
        replicator.signal(libc::SIGCONT);
        says(&west.cluster, &["kv", "get", "shop/gone"], "there is no key").await;
        let verified = parsed(&standby(STORE, &["verify", "--json"]).unwrap());
        assert_eq!([&verified["keys"], &verified["has_equal_users"]], [&json!(1), &json!(true)], "{verified}");

        drop(replicator);
        let client = client::layer::transactions(west.cluster.pd().await);
        let plant = |txn: Transaction| async move {
            txn.put(Bytes::from("shop/planted"), "here");
            Ok::<_, txn::Error>(())
        };
        client.under_epoch(client.safe_points().await.unwrap().role.epoch).transact(plant).await.unwrap();
        let said = standby(STORE, &["verify"]).unwrap_err();
        assert!(said.contains("shop/planted") && said.contains("RY-CTL-102"), "{said}");
        standby(STORE, &["switchover"]).unwrap();
        let late = west.try_change(&Change::Copy { saved: Box::default() }).await.unwrap_err().to_string();
        assert!(late.contains("only a standby"), "{late}");
        west.ctl("shop", &["kv", "put", "shop/a", "third"]).unwrap();
        assert!(east.ctl("shop", &["kv", "put", "shop/a", "stale"]).unwrap_err().contains("is a standby"));
    });
}

#[test]
fn an_unfit_standby_takes_no_switchover_and_no_backup_has_a_part() {
    run(async {
        let destroys = transactional(1).setting("TXN__RANGE_DELETES", "destroy");
        let (east, west) = tokio::join!(Cluster::start(transactional(1).hosted()), Cluster::start(destroys.hosted()));
        let primary = &east.endpoints()[0];
        east.ctl(&["kv", "put", "a", "first"]).unwrap();
        assert!(west.ctl(&["standby", "create", "localhost"]).unwrap_err().contains("RY-CTL-100"));
        assert!(east.ctl(&["standby", "verify"]).unwrap_err().contains("name the other cluster with --pd"));
        west.ctl(&["standby", "create", primary]).unwrap();
        let mut replicator = west.start_ctl(&west.endpoints(), &["standby", "replicate"]);
        replicator.wait_for("the replicator follows");
        assert!(west.ctl(&["standby", "fence"]).unwrap().contains("name that cluster with --pd"));
        let (_, said) = west.start_ctl(&west.endpoints(), &["user", "add", "late"]).end();
        assert!(said.contains("this cluster is a standby"), "{said}");
        assert!(west.ctl(&["standby", "switchover"]).unwrap_err().contains("range deletes at this cluster"));
        east.ctl(&["kv", "put", "a", "second"]).unwrap();

        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().to_str().unwrap();
        let words = ["backup", "follow", folder, "--every", "300ms", "--allow-range-deletes"];
        let mut follower = west.start_ctl(&west.endpoints(), &words);
        follower.wait_for("saved up to");
        drop(replicator);
        west.ctl(&["standby", "create", primary, "--replace"]).unwrap();
        follower.wait_for("has had a part of a transaction");
    });
}
