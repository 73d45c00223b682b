//! The procedures of `docs/failures.md` and `docs/log-backups.md`, while the etcd port, a lease, two watchers and a
//! follower are on. The chaos test `everything` has the full disk and the broken link.

use std::fs;
use std::process::Command;
use std::time::Duration;

use futures::StreamExt;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::disaster::{Failed, heal};
use crate::etcd::calls::{Answers, base64, revision, with_prefix};
use crate::etcd::{Fronts, await_health};
use crate::support::noise::noise;
use crate::support::process::{Process, this_version};
use crate::support::program::Program;
use crate::support::wait::until;
use crate::support::watcher::Watcher;
use crate::support::{Cluster, ClusterShape, run};

/// A cluster in use. etcd's clients are at its first store.
struct Site {
    fronts: Fronts,
    client: txn::Client,
    folder: String,
    follower: Program,
    watcher: Watcher,
    events: Answers,
    _directory: TempDir,
}

impl Site {
    async fn start(stores: usize) -> Self {
        let fronts = Fronts::start(ClusterShape { stores, ..ClusterShape::default() }, &["/app/m"]).await;
        let (cluster, port, directory) = (&fronts.cluster, fronts.at(0), tempfile::tempdir().unwrap());
        let folder = directory.path().join("orders").display().to_string();
        let follow = ["backup", "follow", &folder, "--keep", "7d", "--every", "300ms"];
        let mut follower = cluster.start_ctl(&cluster.endpoints(), &follow);
        follower.wait_for("saved up to");
        let client = client::layer::transactions(cluster.pd().await);
        let mut watcher = Watcher::start("copy", &cluster.endpoints());
        watcher.catch_up(&client).await;
        let lease = port.call("lease/grant", json!({ "TTL": "600" })).await["ID"].clone();
        port.call("kv/put", json!({ "key": base64("/app/leader"), "lease": lease })).await;
        let mut events = port.stream("watch", &[json!({ "create_request": with_prefix("/app/") })]).await;
        assert_eq!(events.next().await.unwrap()["created"], true);
        Self { fronts, client, folder, follower, watcher, events, _directory: directory }
    }

    fn ctl(&self, words: &[&str]) -> Result<String, String> {
        self.fronts.cluster.ctl(words)
    }

    /// A new key reaches both watchers and the backup, and the lease lives. Gives a time that the backup has.
    async fn check_all_goes_on(&mut self, key: &str) -> String {
        self.fronts.at(0).insist(key, "good").await;
        while !self.events.next().await.expect("the watch goes on").to_string().contains(&base64(key)) {}
        self.watcher.catch_up(&self.client).await;
        assert_eq!(self.fronts.at(0).pairs("/app/leader").await.len(), 1);
        let time = self.saved().await;
        self.ctl(&["backup", "verify", &self.folder, "--against-cluster"]).unwrap();
        time
    }

    /// Waits until the backup has the present, and gives that time.
    async fn saved(&self) -> String {
        let now = until("a timestamp", async || self.client.timestamp().await.map_err(|error| error.to_string())).await;
        let now = now.plus(Duration::from_millis(1));
        until("the backup reaches the present", async || {
            let said = self.ctl(&["--json", "backup", "list", &self.folder])?;
            let listed: Value = serde_json::from_str(&said).map_err(|_| said.clone())?;
            let last = listed["generations"].as_array().unwrap().last().unwrap();
            if last["span"]["to_timestamp"].as_u64() > Some(now.get()) { Ok(()) } else { Err(said) }
        })
        .await;
        jiff::Timestamp::from_millisecond(now.physical_ms() as i64).unwrap().to_string()
    }
}

/// Restores with the steps of `docs/etcd.md`, after a try without them.
async fn restore_port(fronts: Fronts, words: &[&str]) -> Fronts {
    let words = [&["backup", "restore", "--replace"], words].concat();
    let refusal = fronts.cluster.ctl(&words).unwrap_err();
    assert!(refusal.contains("without --etcd-addr"), "{refusal}");
    let cluster = fronts.turn_off().await;
    cluster.ctl(&words).unwrap();
    Fronts::turn_on(cluster).await
}

async fn check_keys(fronts: &Fronts, keys: &[&str]) {
    let found = Vec::from_iter(fronts.at(0).pairs("/app/").await.iter().map(|pair| pair["key"].clone()));
    assert_eq!(found, Vec::from_iter(keys.iter().map(base64)));
}

async fn await_problem(cluster: &Cluster, words: &str) {
    until("health names the problem", async || match cluster.ctl(&["health"]) {
        Err(said) if said.contains(words) => Ok(()),
        Ok(said) | Err(said) => Err(said),
    })
    .await;
}

#[test]
fn mistakes_are_undone_and_a_new_cluster_gets_the_backup() {
    run(async {
        let mut site = Site::start(1).await;
        let folder = site.folder.clone();
        site.ctl(&["put", "invoices/1", "good"]).unwrap();
        let good = site.check_all_goes_on("/app/a").await;
        site.ctl(&["put", "invoices/1", "bad"]).unwrap();
        site.ctl(&["backup", "restore", &folder, "--at", &good, "--prefix", "invoices/", "--replace"]).unwrap();
        assert!(site.ctl(&["get", "invoices/1"]).unwrap().contains("good"));
        site.check_all_goes_on("/app/z").await;
        let said = site.ctl(&["backup", "create", &format!("{folder}-app"), "--prefix", "/app/"]).unwrap();
        assert!(said.contains("etcd/k/"), "{said}");

        let copy = restore_port(Fronts::single(ClusterShape::default()).await, &[&folder]).await;
        check_keys(&copy, &["/app/a", "/app/z"]).await;
        let refusal = copy.cluster.ctl(&["backup", "follow", &folder, "--once"]).unwrap_err();
        assert!(refusal.contains("cluster"), "{refusal}");

        site.fronts = restore_port(site.fronts, &[&folder, "--at", &good, "--prefix", "etcd/k//app/"]).await;
        check_keys(&site.fronts, &["/app/a"]).await;
        site.saved().await;
        site.ctl(&["backup", "verify", &folder, "--against-cluster"]).unwrap();
        site.watcher.finish(&site.client).await;
    });
}

/// E9
#[test]
fn a_part_of_the_port_leaves_no_leased_key_and_no_old_revision() {
    run(async {
        let mut site = Site::start(1).await;
        let good = site.check_all_goes_on("/app/a").await;
        let port = site.fronts.at(0);
        let lease = port.call("lease/grant", json!({ "TTL": "600" })).await["ID"].clone();
        let old = revision(&port.call("kv/put", json!({ "key": base64("/app/b"), "lease": lease })).await);
        // The range has the records of the leases, and not their keys.
        let fronts = restore_port(site.fronts, &[&site.folder, "--at", &good, "--from", "etcd/k/z"]).await;
        check_keys(&fronts, &["/app/a"]).await;

        let new = Fronts::single(ClusterShape::default()).await;
        for (revision, is_refused) in [(old, true), (1, false)] {
            let answer = new.at(0).call("kv/range", json!({ "key": base64("k"), "revision": revision })).await;
            assert_eq!(answer.to_string().contains("has been compacted"), is_refused, "{answer}");
        }
        let file = format!("{}.jsonl", site.folder);
        fronts.cluster.ctl(&["export", &file]).unwrap();
        assert!(new.cluster.ctl(&["import", &file]).unwrap_err().contains("nothing was written"));
    });
}

/// E9: a recovery can lose the record alone, while other fronts serve the leases.
#[test]
fn a_start_without_the_record_of_the_owner_ends_no_lease() {
    run(async {
        let Site { fronts, client, .. } = Site::start(1).await;
        let lose = |txn: txn::Transaction| async move {
            txn.delete(etcd::OWNER);
            Ok::<_, txn::Error>(())
        };
        client.transact(lose).await.unwrap();
        check_keys(&Fronts::turn_on(fronts.cluster).await, &["/app/leader"]).await;
    });
}

/// K17
#[test]
fn a_follower_whose_first_base_keeps_failing_is_reported() {
    run(async {
        let cluster =
            Cluster::start(ClusterShape { stores: 1, ..ClusterShape::default().transactional().hosted() }).await;
        cluster.ctl(&["put", "large", &base64(noise(1, 50_000))]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        // Only small files can be written, as on a disk that is nearly full.
        let mut command = Command::new("sh");
        command.args(["-c", r#"trap '' XFSZ; ulimit -f 16; exec "$0" "$@""#]).arg(this_version());
        command.args(["ctl", "--pd", &cluster.endpoints().join(","), "backup", "follow"]).arg(folder.path());
        let mut follower = Program::run(command, "");
        follower.wait_for("the follower begins again");
        await_problem(&cluster, "A log backup has stopped").await;
    });
}

#[test]
#[ignore = "make test-long runs it"]
fn a_backup_is_reported_until_it_is_stopped_for_good() {
    run(async {
        let Site { fronts, follower, folder, _directory, .. } = Site::start(1).await;
        let cluster = fronts.cluster;
        drop(follower);
        cluster.ctl(&["backup", "follow", &folder, "--once", "--hold", "60s"]).unwrap();
        tokio::time::sleep(Duration::from_secs(65)).await;
        await_problem(&cluster, "log backup").await;
        let listed: Value = serde_json::from_str(&cluster.ctl(&["--json", "hold"]).unwrap()).unwrap();
        let mut names = listed["holds"].as_array().unwrap().iter().map(|hold| hold["name"].as_str().unwrap());
        cluster.ctl(&["hold", "remove", names.find(|name| name.starts_with("backup")).unwrap()]).unwrap();
        cluster.healthy().await;
    });
}

#[test]
#[ignore = "make test-long runs it"]
fn a_disk_is_replaced_and_a_lost_quorum_returns() {
    run(async {
        let mut site = Site::start(3).await;
        let cluster = &mut site.fronts.cluster;
        let id = cluster.store_id(2).await.to_string();
        cluster.stores[2].kill();
        fs::remove_dir_all(&cluster.stores[2].data_dir).unwrap();
        cluster.stores[2].start();
        until("the old store is removed", async || cluster.ctl(&["store", "remove", &id, "--lost"])).await;
        cluster.healthy().await;
        site.check_all_goes_on("/app/a").await;

        let cluster = &mut site.fronts.cluster;
        cluster.stores[1..].iter_mut().for_each(Process::kill);
        await_problem(cluster, "quorum").await;
        cluster.restart(2).await;
        site.check_all_goes_on("/app/z").await;
        site.fronts.cluster.assert_no_panic();
    });
}

#[test]
#[ignore = "make test-long runs it"]
fn the_backup_returns_what_a_recovery_has_lost() {
    run(async {
        let mut site = Site::start(3).await;
        let failed = Failed::at(&site.fronts.cluster, &[0, 1]).await;
        site.fronts.cluster.caught_up().await;
        site.fronts.cluster.stores[2].kill();
        let before = site.check_all_goes_on("/app/missed").await;
        let seen = revision(&site.fronts.at(0).call("kv/range", with_prefix("/app/")).await);
        let cluster = &mut site.fronts.cluster;
        cluster.stores[..2].iter_mut().for_each(Process::kill);
        cluster.stores[2].start();
        until("a plan", async || cluster.ctl(&["recover", "--failed", &failed.0])).await;
        failed.recover(cluster, "all").await;
        cluster.stores.drain(..2);
        heal(cluster, 2).await;
        site.fronts.addresses.drain(..2);
        await_health(&site.fronts.addresses[0]).await;
        check_keys(&site.fronts, &["/app/leader"]).await;

        until("the watcher ends", async || {
            let errors = site.watcher.errors();
            if errors.contains("RY-TXN-007") { Ok(()) } else { Err(errors) }
        })
        .await;
        let mut resume = with_prefix("/app/");
        resume["start_revision"] = seen.to_string().into();
        let mut events = site.fronts.at(0).stream("watch", &[json!({ "create_request": resume })]).await;
        while events.next().await.expect("the watch is cancelled")["canceled"] != true {}

        site.saved().await;
        let refusal = site.ctl(&["backup", "restore", &site.folder, "--prefix", "invoices/"]).unwrap_err();
        assert!(refusal.contains("RY-BACKUP-016") && refusal.contains("--at"), "{refusal}");
        let fronts = restore_port(site.fronts, &[&site.folder, "--at", &before]).await;
        check_keys(&fronts, &["/app/missed"]).await;
        fronts.cluster.assert_no_panic();
    });
}
