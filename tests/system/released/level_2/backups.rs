//! Backups and etcd's snapshots, a backup that goes on, and a restore that is repeated.

use std::fs;

use serde_json::{Value, json};

use super::cluster::SERVERS;
use super::{
    Archive, ETCD_PORT, check_keys, check_lease, check_leases_of_cluster, check_policy, check_sum, export, log_in,
    port, start_without_port, turn_port_on,
};
use crate::etcd::calls::with_prefix;
use crate::rights::{ADMIN, Guarded, STORE};
use crate::support::run;

/// Restores a folder into an empty server, which must then have the keys, users and quotas of the release's backup.
async fn check_restore(archive: &Archive, folder: &str) {
    let mut guarded = start_without_port().await;
    guarded.ctl(STORE, &["restore", &archive.path(folder)]).unwrap();
    check_sum(&guarded, &archive.text("backup.sha256")).await;
    check_policy(&guarded, &archive.text("policy.json")).await;

    turn_port_on(&mut guarded).await;
    // The port of another cluster ends the leases (E9).
    let mut written = archive.pairs("pairs.json");
    written.retain(|pair| pair["lease"].is_null());
    let contents = |pairs: &[Value]| Vec::from_iter(pairs.iter().map(|pair| json!([pair["key"], pair["value"]])));
    let restored = port(&guarded, ADMIN).pairs("/").await;
    assert_eq!(contents(&restored), contents(&written));
    // The values of `/app/2` to `/app/9` carry etcd's revisions. The other keys get new ones.
    assert_eq!(restored[1..9], written[1..9]);
    check_login(&guarded, 9).await;
    guarded.cluster.assert_no_panic();
}

/// Checks that `app` has its password and its role, by the number of its keys.
async fn check_login(guarded: &Guarded, keys: usize) {
    let app = log_in(guarded, "app", "test-app").await;
    assert_eq!(app.pairs("/app/").await.len(), keys);
    assert_eq!(app.call("kv/range", with_prefix("/old/")).await["error"], "etcdserver: permission denied");
}

#[test]
fn a_full_backup_is_restored_with_its_users() {
    run(check_restore(&Archive::unpack("backups"), "backup"));
}

#[test]
fn a_log_backup_is_restored_with_its_users() {
    run(check_restore(&Archive::unpack("backups"), "log-backup"));
}

#[test]
fn an_interrupted_backup_goes_on_at_its_own_time() {
    run(async {
        let archive = Archive::unpack("backups");
        let guarded = Archive::unpack("cluster").start(&SERVERS).await;
        // The sum of the backup lacks this key, which was written after the interruption.
        assert_eq!(export(&guarded, "bulk/5/49").await.len(), 1);
        let first_line = |file: &str| archive.text(file).lines().next().unwrap().parse::<Value>().unwrap();
        let begun = first_line("half/unfinished-000000.jsonl")["backup"].take();

        guarded.ctl(ADMIN, &["backup", "create", &archive.path("half")]).unwrap();
        guarded.cluster.assert_no_panic();
        drop(guarded);
        assert_eq!(first_line("half/manifest.jsonl")["timestamp"], begun["timestamp"]);
        let files = fs::read_dir(archive.path("half")).unwrap().map(|entry| entry.unwrap().file_name());
        let files = Vec::from_iter(files.map(|name| name.into_string().unwrap()));
        for chunk in 0..3 {
            assert!(files.contains(&format!("{}-{chunk:06}.zst", begun["id"].as_str().unwrap())), "{files:?}");
        }
        assert!(!files.iter().any(|name| name.starts_with("unfinished")), "{files:?}");
        check_restore(&archive, "half").await;
    });
}

/// Restores a snapshot file into an empty server with rights on.
async fn restore_snapshot(archive: &Archive, file: &str) -> Guarded {
    let mut guarded = start_without_port().await;
    guarded.enable().await;
    guarded.ctl(ADMIN, &["etcd", "restore", &archive.path(file)]).unwrap();
    turn_port_on(&mut guarded).await;
    guarded
}

#[test]
fn a_snapshot_of_the_port_is_restored_with_its_leases_and_users() {
    run(async {
        let archive = Archive::unpack("backups");
        let guarded = restore_snapshot(&archive, "port.db").await;
        assert_eq!(port(&guarded, ADMIN).pairs("/").await, archive.pairs("pairs.json"));
        check_login(&guarded, 10).await;
        assert_eq!(log_in(&guarded, "chief", "test-chief").await.pairs("/old/").await.len(), 1);
        check_leases_of_cluster(&guarded).await;
        guarded.cluster.assert_no_panic();
    });
}

async fn check_keys_of_etcd(archive: &Archive, guarded: &Guarded) {
    assert_eq!(port(guarded, ADMIN).pairs("/").await, archive.pairs("etcd-pairs.json"));
    check_lease(guarded, 1, &["/old/leased"]).await;
    guarded.cluster.assert_no_panic();
}

#[test]
fn a_snapshot_of_etcd_is_restored() {
    run(async {
        let archive = Archive::unpack("backups");
        check_keys_of_etcd(&archive, &restore_snapshot(&archive, "etcd.db").await).await;
    });
}

#[test]
fn the_port_serves_nothing_until_an_unfinished_restore_is_repeated() {
    run(async {
        let archive = Archive::unpack("backups");
        let mut guarded = archive.start(&["unfinished"]).await;
        guarded.says(&["health"], "repeat `raftyard ctl etcd restore").await;
        let refusal = port(&guarded, ADMIN).call("kv/range", with_prefix("/")).await;
        assert_eq!(refusal["code"], 14, "{refusal}");
        check_keys(&guarded, "motd", &[("motd", "hello")]).await;

        guarded.cluster.stores[0].kill();
        guarded.cluster.stores[0].unset(ETCD_PORT);
        guarded.cluster.restart(0).await;
        // The marker of the killed run stands in for `--replace`.
        guarded.ctl(ADMIN, &["etcd", "restore", &archive.path("etcd.db")]).unwrap();
        turn_port_on(&mut guarded).await;
        check_keys_of_etcd(&archive, &guarded).await;
        check_keys(&guarded, "motd", &[("motd", "hello")]).await;
    });
}
