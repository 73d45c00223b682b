//! A primary and its standby on full disks, with real processes (M13, M16 to M18).
//!
//! The disks are small file systems in memory. That needs root; without it each test says so and skips.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use crate::etcd::calls::{base64, with_prefix};
use crate::etcd::{Fronts, await_health};
use crate::standby::{parsed, says};
use crate::support::disks::{enter_namespace, free_bytes, mount_small};
use crate::support::noise::noise;
use crate::support::process::{Process, start_spawner};
use crate::support::program::Program;
use crate::support::wait::until;
use crate::support::{ClusterShape, run};

const DISK_BYTES: u64 = 128 << 20;
/// gRPC's code for etcd's "database space exceeded".
const NO_SPACE: u64 = 8;

/// A cluster of one server on a small disk.
struct Site {
    fronts: Fronts,
    disk: PathBuf,
}

impl Site {
    async fn start(disk: PathBuf) -> Self {
        mount_small(&disk, DISK_BYTES);
        let place = |mut process: Process, _| {
            process.data_dir = disk.join("data");
            process
        };
        let shape = ClusterShape { stores: 1, ..ClusterShape::default() }.setting("GC__LIFE_TIME", "2s");
        Self { fronts: Fronts::start_placed(shape, &[], place).await, disk }
    }

    fn ctl(&self, words: &[&str]) -> String {
        self.fronts.cluster.ctl(words).unwrap()
    }

    fn json(&self, command: &str) -> Value {
        let (Ok(said) | Err(said)) = self.fronts.cluster.ctl(&[command, "--json"]);
        parsed(&said)
    }

    fn replicate(&self) -> Program {
        self.fronts.cluster.start_ctl(&self.fronts.cluster.endpoints(), &["standby", "replicate"])
    }

    /// Another program takes the disk, but for 8 MiB. That is less than the store keeps back.
    async fn fill(&self) {
        std::fs::write(self.disk.join("others"), vec![1; free_bytes(&self.disk) - (8 << 20)]).unwrap();
        says(&self.fronts.cluster, &["health"], "is full").await;
    }

    /// Returns whether the put has found space.
    async fn put(&self, key: &str, value: &[u8]) -> bool {
        self.fronts.at(0).call("kv/put", json!({ "key": base64(key), "value": base64(value) })).await["code"]
            != NO_SPACE
    }

    /// Deletes the keys with a prefix, and their history. Returns their number.
    async fn delete(&self, prefix: &str) -> u64 {
        let port = self.fronts.at(0);
        let answer = port.call("kv/deleterange", with_prefix(prefix)).await;
        let number = |text: &Value| text.as_str().unwrap_or_else(|| panic!("{answer}")).parse::<u64>().unwrap();
        sleep(Duration::from_millis(100)).await;
        port.call("kv/compaction", json!({ "revision": number(&answer["header"]["revision"]) + 1 })).await;
        number(&answer["deleted"])
    }

    /// Puts keys until the disk has refused twenty of them.
    async fn fill_with_keys(&self) {
        let mut refusals = 0;
        for number in 0..1000 {
            refusals += u32::from(!self.put(&format!("bulk/{number}"), &noise(number, 1_000_000)).await);
            if refusals == 20 {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
        panic!("the disk does not get full");
    }

    async fn await_space(&self) {
        until("the deleted keys are gone from the disk", async || {
            drop(self.fronts.cluster.ctl(&["compact"]));
            let free = free_bytes(&self.disk) as u64;
            if free > DISK_BYTES / 2 { Ok(()) } else { Err(format!("{free} bytes are free")) }
        })
        .await;
    }
}

/// Starts a primary with the keys `app/0` to `app/2`, its standby, and the replicator.
async fn start_sites(root: &Path) -> (Site, Site, Program) {
    let (east, west) = tokio::join!(Site::start(root.join("east")), Site::start(root.join("west")));
    for key in ["app/0", "app/1", "app/2"] {
        assert!(east.put(key, b"value").await);
    }
    west.ctl(&["standby", "create", &east.fronts.cluster.endpoints()[0]]);
    let replicator = west.replicate();
    says(&west.fronts.cluster, &["health"], "This cluster is a standby, and takes no writes").await;
    (east, west, replicator)
}

fn with_small_disks(test: impl AsyncFnOnce(&Path)) {
    if let Err(error) = enter_namespace() {
        println!("skipped: small disks cannot be mounted here: {error}");
        return;
    }
    start_spawner();
    let root = tempfile::tempdir().unwrap();
    run(test(root.path()));
}

#[test]
fn full_sites_switch_over_in_both_directions() {
    with_small_disks(async |root| {
        let (east, west, _replicator) = start_sites(root).await;
        let _other_replicator = east.replicate();
        tokio::join!(east.fill(), west.fill());
        for (site, key) in [(&west, "app/0"), (&east, "app/1")] {
            site.ctl(&["standby", "switchover"]);
            says(&site.fronts.cluster, &["standby"], "primary").await;
            until("the port serves", async || {
                let answer = site.fronts.at(0).call("kv/range", with_prefix("app/")).await;
                if answer["kvs"].is_array() { Ok(()) } else { Err(answer.to_string()) }
            })
            .await;
            assert_eq!(site.delete(key).await, 1);
        }
        says(&west.fronts.cluster, &["--etcd", "kv", "get", "app/1"], "there is no key").await;
    });
}

#[test]
fn a_full_standby_takes_over_and_a_full_primary_follows_it() {
    with_small_disks(async |root| {
        let (east, west, _replicator) = start_sites(root).await;
        west.fill().await;
        assert!(east.put("lost", b"value").await);
        east.fill().await;
        west.ctl(&["standby", "failover"]);
        west.ctl(&["kv", "del", "anything"]);

        east.ctl(&["standby", "create", &west.fronts.cluster.endpoints()[0], "--replace"]);
        let mut other_replicator = east.replicate();
        // The copies of the etcd port's values differ from the originals, so this full sync needs puts.
        other_replicator.wait_for("the full sync waits");
        says(&east.fronts.cluster, &["--etcd", "kv", "get", "lost"], "there is no key").await;
        for site in [&east, &west] {
            std::fs::remove_file(site.disk.join("others")).unwrap();
        }
        says(&east.fronts.cluster, &["standby", "verify", "--json"], "\"differences\": 0").await;
        await_health(&west.fronts.addresses[0]).await;
        assert_eq!(west.delete("app/").await, 3);
    });
}

#[test]
fn deletes_at_the_primary_free_both_sites() {
    with_small_disks(async |root| {
        let (east, west, mut replicator) = start_sites(root).await;
        // The standby has less space, so it gets full first.
        std::fs::write(west.disk.join("others"), vec![1; 12 << 20]).unwrap();
        east.fill_with_keys().await;
        replicator.wait_for("the disks of this standby are full");
        east.delete("bulk/").await;
        tokio::join!(east.await_space(), west.await_space());
        until("a put passes", async || east.put("after", b"value").await.then_some(()).ok_or(String::new())).await;
        says(&west.fronts.cluster, &["--etcd", "kv", "get", "after"], "value").await;
        west.ctl(&["standby", "verify"]);
    });
}

#[test]
fn the_hold_of_a_stuck_standby_runs_down_and_health_names_its_removal() {
    with_small_disks(async |root| {
        let (east, west, replicator) = start_sites(root).await;
        west.fill().await;
        // This put stays, and is larger than all that the standby could delete.
        assert!(east.put("stays", &noise(0, 10_000)).await);
        east.fill_with_keys().await;
        east.delete("bulk/").await;

        let removal = until("health names the hold", async || {
            let health = east.json("health");
            let mut problems = health["problems"].as_array().unwrap().iter();
            let full = problems.find(|problem| problem["kind"].as_str().unwrap().starts_with("disk-"));
            let remedies = full.ok_or(health.to_string())?["remedies"].as_array().unwrap();
            let place = |act: &str| remedies.iter().position(|remedy| remedy["do"] == act).ok_or(health.to_string());
            assert!(place("run")? < place("delete-keys")? && !health.to_string().contains("A transaction"), "{health}");
            Ok(remedies[place("run")?].clone())
        })
        .await;
        let left = east.json("hold")["holds"][0]["left_seconds"].as_u64().unwrap();
        assert!(left < 24 * 3600 - 4, "the hold has {left} s left");

        assert_eq!(removal["if"], "not-wanted");
        east.ctl(&Vec::from_iter(removal["args"].as_array().unwrap().iter().map(|word| word.as_str().unwrap())));
        let (status, said) = replicator.end();
        assert!(status.code() == Some(4) && said.contains("was removed at the primary"), "{status}: {said}");
        east.await_space().await;
        assert_eq!(east.json("hold")["count"], 0);
    });
}
