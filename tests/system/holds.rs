//! A hold ends when its owner makes no progress, and an operator's removal is final (K14, W14).

use std::path::Path;

use serde_json::Value;

use crate::standby::parsed;
use crate::support::disks::{enter_namespace, free_bytes, mount_small};
use crate::support::process::start_spawner;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

const DAY_SECONDS: u64 = 24 * 3600;

async fn start_cluster() -> Cluster {
    crate::etcd::Fronts::single(ClusterShape::default()).await.cluster
}

/// Waits for a hold that has at most so many seconds left, and returns its name.
async fn await_hold(cluster: &Cluster, most_seconds: u64) -> String {
    until("a hold", async || {
        let listed: Value = parsed(&cluster.ctl(&["--json", "hold"])?);
        let hold = &listed["holds"][0];
        let fits = hold["left_seconds"].as_u64().is_some_and(|left| left <= most_seconds);
        hold["name"].as_str().filter(|_| fits).map(str::to_owned).ok_or(listed.to_string())
    })
    .await
}

#[test]
fn a_running_watch_and_a_running_log_backup_stop_when_their_holds_are_removed() {
    run(async {
        let cluster = start_cluster().await;
        let directory = tempfile::tempdir().unwrap();
        let [file, folder] = ["cursor", "backup"].map(|name| directory.path().join(name).to_str().unwrap().to_owned());
        let watch = ["kv", "watch", "--hold", "cache", "--cursor-file", &file];
        let backup = ["backup", "follow", &folder, "--every", "300ms"];
        for words in [&watch[..], &backup] {
            let owner = cluster.start_ctl(&cluster.endpoints(), words);
            let name = await_hold(&cluster, u64::MAX).await;
            cluster.ctl(&["hold", "remove", &name]).unwrap();
            let (status, said) = owner.end();
            assert!(!status.success() && said.contains("was removed, so its owner stops"), "{status}: {said}");
            assert_eq!(parsed(&cluster.ctl(&["--json", "hold"]).unwrap())["count"], 0);
        }
        // A person may start the backup again.
        cluster.ctl(&["backup", "follow", &folder, "--once"]).unwrap();
    });
}

#[test]
fn the_hold_of_a_log_backup_runs_down_while_its_folder_is_full() {
    remove_the_hold_of_a_stuck_log_backup(|_| {});
}

#[test]
fn a_log_backup_that_cannot_read_its_folder_notices_the_removal_of_its_hold() {
    remove_the_hold_of_a_stuck_log_backup(|folder| {
        std::fs::rename(folder, folder.with_file_name("away")).unwrap();
        std::fs::write(folder, "").unwrap();
    });
}

/// Fills the disk of a log backup. `before_removal` gets the backup's folder.
fn remove_the_hold_of_a_stuck_log_backup(before_removal: fn(&Path)) {
    if let Err(error) = enter_namespace() {
        println!("skipped: small disks cannot be mounted here: {error}");
        return;
    }
    start_spawner();
    run(async {
        let cluster = start_cluster().await;
        let directory = tempfile::tempdir().unwrap();
        let disk = directory.path().join("disk");
        mount_small(&disk, 4 << 20);
        let folder = disk.join("backup");
        let words = ["backup", "follow", folder.to_str().unwrap(), "--every", "300ms"];
        let mut follower = cluster.start_ctl(&cluster.endpoints(), &words);
        follower.wait_for("saved up to");
        drop(std::fs::write(disk.join("others"), vec![1; 2 * free_bytes(&disk)]));
        follower.wait_for("the follower begins again");
        // The follower begins again each two seconds.
        let name = await_hold(&cluster, DAY_SECONDS - 6).await;
        before_removal(&folder);
        cluster.ctl(&["hold", "remove", &name]).unwrap();
        // With this status, the package's service does not start the follower again.
        let (status, said) = follower.end();
        assert!(status.code() == Some(2) && said.contains("was removed"), "{status}: {said}");
    });
}
