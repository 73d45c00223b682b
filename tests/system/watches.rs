//! `raftyard ctl watch` and `raftyard ctl hold`, as people use them. The module `chaos` has watchers under faults.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use bytes::Bytes;
use futures::StreamExt;
use proto::kvrpcpb::{Mutation, PrewriteRequest, ResolveLockRequest};
use serde_json::{Value, json};
use types::RegionDescriptor;

use crate::etcd::Fronts;
use crate::etcd::calls::with_prefix;
use crate::support::process::this_version;
use crate::support::program::Program;
use crate::support::wait::{TIMEOUT, until};
use crate::support::{Cluster, ClusterShape, run};

fn shape() -> ClusterShape {
    ClusterShape { split_keys: vec!["jobs/5".to_owned()], ..ClusterShape::default().transactional().hosted() }
}

/// The changes among the lines, without their commits.
fn changes(said: &str) -> Vec<Value> {
    let change = |line: &str| {
        let mut change: Value = serde_json::from_str(line).unwrap();
        assert!(change.as_object_mut().unwrap().remove("commit").unwrap().is_u64(), "{line}");
        change
    };
    said.lines().filter(|line| line.starts_with(r#"{"key"#)).map(change).collect()
}

/// Starts a watch, and waits until its start is fixed.
async fn begun(cluster: &Cluster, words: &[&str], file: &Path) -> Program {
    let words = [&["watch", "--cursor-file", file.to_str().unwrap()], words].concat();
    let watch = cluster.start_ctl(&cluster.endpoints(), &words);
    until("the cursor file", async || fs::metadata(file).map_err(|error| error.to_string())).await;
    watch
}

fn refusal(cluster: &Cluster, words: &[&str], status: i32) -> String {
    let (ended, said) = cluster.start_ctl(&cluster.endpoints(), words).end();
    assert_eq!(ended.code(), Some(status), "{said}");
    said
}

#[test]
fn a_watch_outlasts_each_server_and_goes_on_from_its_file() {
    run(async {
        let mut cluster = Cluster::start(shape()).await;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cursor");
        let name = file.to_str().unwrap();
        cluster.ctl(&["put", "jobs/0", "old"]).unwrap();
        let mut watch = begun(&cluster, &["--prefix", "jobs/"], &file).await;
        let resume = ["watch", "--prefix", "jobs/", "--once", "--cursor-file", name];
        assert!(refusal(&cluster, &resume, 2).contains("in use by another watch"));
        let client = client::layer::transactions(cluster.pd().await);
        let mut expected = Vec::new();
        for store in 0..cluster.stores.len() {
            cluster.stores[store].kill();
            let key = format!("jobs/{}", 3 * store + 1);
            // A repeat after an unknown outcome must not write a second version.
            let put = |txn: txn::Transaction| {
                let key = key.clone();
                async move {
                    if txn.get(&key).await?.is_none() {
                        txn.put(key, "grün");
                        txn.put("other", "unseen");
                    }
                    Ok::<_, txn::Error>(())
                }
            };
            until("a commit", async || client.transact(put).await.map_err(|error| error.to_string())).await;
            watch.wait_for(&key);
            expected.push(json!({ "key": key, "value": "grün" }));
            cluster.restart(store).await;
        }
        watch.terminate();
        let (status, said) = watch.end();
        assert!(status.success() && changes(&said) == expected, "{status}: {said}");

        cluster.ready().await;
        cluster.ctl(&["delete", "jobs/1"]).unwrap();
        cluster.ctl(&["put", r"jobs/\xff", ""]).unwrap();
        // As an editor of Windows saves it.
        let cursor = fs::read_to_string(&file).unwrap();
        fs::write(&file, format!("\u{feff}{}\r\n", cursor.trim())).unwrap();
        let later = [json!({ "key": "jobs/1", "deleted": true }), json!({ "key_hex": "6A6F62732FFF", "value": "" })];
        assert_eq!(changes(&cluster.ctl(&resume).unwrap()), later);
        // On a slow machine the command says that it waits.
        assert!(changes(&cluster.ctl(&resume).unwrap()).is_empty());

        assert!(
            refusal(&cluster, &["watch", "--cursor-file", name], 2).contains("is for the keys from jobs/ to jobs0")
        );
        for length in [0, cursor.len() - 3] {
            fs::write(&file, &cursor[..length]).unwrap();
            assert!(refusal(&cluster, &resume, 2).contains("has no whole cursor"));
        }
        assert!(refusal(&cluster, &["watch", "--after", "9000000000000000000"], 4).contains("lies in the future"));

        // A full disk has cut the last line. The second run finds a whole one.
        let output = dir.path().join("output");
        fs::write(&output, "{").unwrap();
        for _ in 0..2 {
            let mut command = Command::new(this_version());
            command.args(["ctl", "--pd", &cluster.endpoints().join(",")]);
            command.args(["watch", "--snapshot", "--once", "--to", "jobs/1"]);
            assert!(
                command.stdout(fs::File::options().append(true).open(&output).unwrap()).status().unwrap().success()
            );
        }
        let written = fs::read_to_string(&output).unwrap();
        assert_eq!((changes(&written).len(), written.lines().count()), (2, 3), "{written}");

        // As `| head -1` does in a quiet range.
        let mut command = Command::new(this_version());
        command.args(["ctl", "--pd", &cluster.endpoints().join(","), "watch", "--snapshot", "--to", "jobs/1"]);
        let mut head = command.stdout(Stdio::piped()).spawn().unwrap();
        let first = BufReader::new(head.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        assert_eq!(changes(&first), [json!({ "key": "jobs/0", "value": "old" })]);
        assert!(until("the end", async || head.try_wait().unwrap().ok_or_else(String::new)).await.success());
        head.wait().unwrap();
    });
}

#[test]
fn a_forgotten_hold_keeps_its_cursor_and_shows_in_health() {
    run(async {
        let cluster = Cluster::start(ClusterShape { stores: 1, ..shape() }.setting("GC__LIFE_TIME", "1s")).await;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cursor");
        let watch = ["watch", "--once", "--hold", "team/cache", "--cursor-file", file.to_str().unwrap()];
        // On a slow machine the life time may end before the hold stands.
        until("a watch with a hold", async || cluster.ctl(&watch).inspect_err(|_| drop(fs::remove_file(&file)))).await;
        let held = fs::read(&file).unwrap();
        for value in ["1", "2"] {
            cluster.ctl(&["put", "k", value]).unwrap();
        }
        until("health names the hold", async || {
            let (Ok(said) | Err(said)) = cluster.ctl(&["health"]);
            let is_named = said.contains(r#"note: The hold "team/cache" keeps"#) && !said.contains("last 0 seconds");
            if is_named { Ok(()) } else { Err(said) }
        })
        .await;
        let listed: Value = serde_json::from_str(&cluster.ctl(&["--json", "hold"]).unwrap()).unwrap();
        assert!(listed["holds"][0]["name"] == "team/cache" && listed["holds"][0]["age_seconds"] != 0, "{listed}");
        assert_eq!(changes(&cluster.ctl(&watch).unwrap()).len(), 2);

        cluster.ctl(&["hold", "remove", "team/cache"]).unwrap();
        assert!(refusal(&cluster, &["hold", "remove", "team/cache"], 2).contains("there is no hold"));
        let pd = cluster.pd().await;
        until("the safe point passes the old cursor", async || {
            let point = pd.safe_points().await.map_err(|error| error.to_string())?.txn;
            (Some(point.get()) > listed["holds"][0]["timestamp"].as_u64()).then_some(()).ok_or(point.to_string())
        })
        .await;
        fs::write(&file, held).unwrap();
        assert!(refusal(&cluster, &watch, 4).contains("RY-TXN-007"));
    });
}

#[test]
fn a_raw_cluster_gives_notices_over_the_loss_of_each_server() {
    run(async {
        let shape = ClusterShape { split_keys: vec!["jobs/5".to_owned()], ..ClusterShape::default().hosted() };
        let mut cluster = Cluster::start(shape).await;
        cluster.ctl(&["put", "jobs/0", "old"]).unwrap();
        assert!(refusal(&cluster, &["watch", "--once"], 2).contains("--once needs a transactional cluster"));
        let mut watch = cluster.start_ctl(&cluster.endpoints(), &["watch", "--prefix", "jobs/", "--snapshot"]);
        watch.wait_for(r#"{"key":"jobs/0","value":"old"}"#);
        let client = cluster.raw_client().await;
        for store in 0..cluster.stores.len() {
            cluster.stores[store].kill();
            for key in [format!("other/{store}"), format!("jobs/{}", 3 * store + 1)] {
                until("a put", async || client.put(key.clone(), "new").await.map_err(|error| error.to_string())).await;
            }
            watch.wait_for(&format!(r#"{{"key":"jobs/{}","value":"new"}}"#, 3 * store + 1));
            cluster.restart(store).await;
        }
        watch.terminate();
        let (status, said) = watch.end();
        let first = said.lines().find(|line| line.starts_with('{'));
        assert_eq!(first, Some(r#"{"rescan":true,"from":"jobs/","to":"jobs0"}"#));
        assert!(status.success() && !said.contains("other/"), "{status}: {said}");
    });
}

/// A faulty client commits below a mark. The watcher has missed that event, and must learn of it (W8, E6).
#[test]
fn a_late_version_cancels_the_watchers_of_the_etcd_port() {
    run(async {
        let fronts = Fronts::single(ClusterShape::default()).await;
        let (port, client) = (fronts.at(0), client::layer::transactions(fronts.cluster.pd().await));
        let mut events = port.stream("watch", &[json!({ "create_request": with_prefix("/") })]).await;
        events.next().await.unwrap();
        let start_version = client.timestamp().await.unwrap().get();
        for _ in 0..5 {
            port.put("/seen", "value").await;
            events.next().await.unwrap();
        }
        let key = Bytes::from("etcd/k//late");
        let mutations = vec![Mutation { key: key.clone(), value: "value".into(), ..Default::default() }];
        let lock = PrewriteRequest {
            mutations,
            primary_lock: key.clone(),
            start_version,
            lock_ttl: 60_000,
            ..Default::default()
        };
        let commit = ResolveLockRequest { start_version, commit_version: start_version + 1, ..Default::default() };
        let target = || layer::Target::at(mvcc::key::encode(&key), client.host().now() + TIMEOUT);
        client.host().call(target(), &|_: &RegionDescriptor| Some(lock.clone().into())).await.unwrap();
        client.host().call(target(), &|_: &RegionDescriptor| Some(commit.clone().into())).await.unwrap();
        let answer = events.next().await.unwrap();
        assert!(answer["canceled"] == true && !answer["compact_revision"].is_null(), "{answer}");
    });
}
