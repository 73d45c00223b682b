//! Three servers after a rebuild and in the middle of one, and a copy of a store.

use std::fs;
use std::path::Path;

use rights::{DENIED, QUOTA_EXCEEDED};
use serde_json::{Value, json};

use super::{Archive, check_keys, check_leases_of_cluster, check_policy, check_sum, log_in, port, read, read_json};
use crate::etcd::calls::{base64, with_prefix};
use crate::rights::{ADMIN, Guarded, STORE};
use crate::support::process::Process;
use crate::support::run;
use crate::support::wait::until;

pub const SERVERS: [&str; 3] = ["cluster/1", "cluster/2", "cluster/3"];

#[test]
fn keys_users_quotas_and_leases_go_on() {
    run(async {
        let archive = Archive::unpack("cluster");
        for server in SERVERS {
            assert!(newest_wal(&archive, server).ends_with(&[0; 4096]), "the WAL of {server} ends in zeros (D21)");
        }
        let mut guarded = archive.start(&SERVERS).await;
        // The last write before those zeros.
        check_keys(&guarded, "motd", &[("motd", "last word")]).await;
        check_sum(&guarded, &archive.text("cluster.sha256")).await;
        check_policy(&guarded, &archive.text("policy.json")).await;
        check_quotas(&guarded).await;

        let rebuilt = read_json(&guarded, &["store", &archive.text("rebuilt-store")]).await;
        assert_eq!(rebuilt["store"]["state_name"], "Tombstone", "{rebuilt}");
        assert_eq!(read(&guarded, &["config", "show", "schedule.enable-rebuild"]).await, "false");

        assert_eq!(port(&guarded, ADMIN).pairs("/").await, archive.pairs("pairs.json"));
        check_etcd_regions(&guarded).await;
        check_passwords(&guarded).await;
        check_leases_of_cluster(&guarded).await;

        // This version's writes now follow the release's in the same files.
        let pairs = port(&guarded, ADMIN).pairs("/").await;
        guarded.cluster.stores.iter_mut().for_each(Process::kill);
        guarded.cluster.stores.iter_mut().for_each(Process::start);
        guarded.cluster.ready().await;
        check_sum(&guarded, &archive.text("cluster.sha256")).await;
        assert_eq!(port(&guarded, ADMIN).pairs("/").await, pairs);
        guarded.cluster.assert_no_panic();
    });
}

fn newest_wal(archive: &Archive, server: &str) -> Vec<u8> {
    let files = fs::read_dir(archive.path(&format!("{server}/log"))).unwrap().map(|entry| entry.unwrap().path());
    let newest = files.filter(|file| file.extension().is_some_and(|extension| extension == "log")).max();
    fs::read(newest.unwrap()).unwrap()
}

/// Leaves the keys as they are.
async fn check_quotas(guarded: &Guarded) {
    let refusal = guarded.ctl("shop", &["kv", "put", "full/more", "value"]).unwrap_err();
    assert!(refusal.contains(QUOTA_EXCEEDED), "{refusal}");
    guarded.ctl("shop", &["kv", "put", "shop/more", "value"]).unwrap();
    guarded.ctl("shop", &["kv", "del", "shop/more"]).unwrap();
    let refusal = guarded.ctl("shop", &["kv", "get", "motd"]).unwrap_err();
    assert!(refusal.contains(DENIED), "{refusal}");
}

/// Tickets exist only for keys outside of the region of their lease (X16).
async fn check_etcd_regions(guarded: &Guarded) {
    let mut regions = Vec::new();
    for key in ["etcd/k//app/0", "etcd/k//service/a", "etcd/k//service/z", "etcd/l/"] {
        regions.push(guarded.cluster.route(&mvcc::key::encode(key.as_bytes())).await.0.descriptor.id);
    }
    regions.dedup();
    assert_eq!(regions.len(), 4, "{regions:?}");
}

/// `long` has a hash of PBKDF2, and the others have bcrypt.
async fn check_passwords(guarded: &Guarded) {
    let long_password = format!("test-long-{}", "0".repeat(70));
    for (user, password, may_read) in [
        ("app", "test-app", true),
        ("chief", "test-chief", true),
        ("long", &long_password, true),
        ("shop", "test-shop", false),
    ] {
        let answer = log_in(guarded, user, password).await.call("kv/range", with_prefix("/app/")).await;
        if may_read {
            assert_eq!(answer["kvs"][0]["key"], base64("/app/0"), "{user}: {answer}");
        } else {
            assert_eq!(answer["error"], "etcdserver: permission denied", "{user}: {answer}");
        }
    }
    let wrong = json!({ "name": "app", "password": "test-shop" });
    assert_eq!(port(guarded, "stranger").call("auth/authenticate", wrong).await["code"], 3);
}

#[test]
fn no_start_takes_the_copy_of_a_store() {
    run(async {
        let archive = Archive::unpack("cluster");
        let mut server = Process::new("copy", "server", archive.0.path());
        server.seeds = vec![server.address.clone()];
        // A service manager tries again.
        for _ in 0..2 {
            server.start();
            let ended = server.end().await;
            assert_eq!(ended.status.code(), Some(2), "{}", ended.log);
            assert!(ended.log.contains("COPY") && ended.log.contains(&archive.text("copy/COPY")), "{}", ended.log);
        }
    });
}

#[test]
fn a_rebuild_ends() {
    run(async {
        let archive = Archive::unpack("rebuilding");
        let damaged_store = archive.text("damaged-store");
        let mut guarded = archive.launch(&["rebuilding/1", "rebuilding/2", "rebuilding/3"]);
        let new_store = guarded.cluster.store_id(1).await.to_string();
        assert_ne!(new_store, damaged_store);
        let old_data = guarded.cluster.stores[1].data_dir.join("damaged");
        assert!(old_data.join(&damaged_store).join("DAMAGED").exists(), "the old data stay until all is copied");
        await_repair(&guarded, &damaged_store, "rebuilding").await;
        assert_eq!(guarded.cluster.stores[1].get("/readyz").await.unwrap().0, 503);

        let allow_copies = async || guarded.ctl(STORE, &["config", "set", "replica-schedule-limit", "64"]);
        until("the coordinator takes the setting", allow_copies).await;
        await_repair(&guarded, &new_store, "rebuilt").await;
        await_removal(&old_data).await;
        guarded.cluster.ready().await;
        let old = read_json(&guarded, &["store", &damaged_store]).await;
        assert_eq!(old["store"]["state_name"], "Tombstone", "{old}");

        // Without the third server, each quorum needs the new store.
        guarded.cluster.stores[2].kill();
        let same_cluster = Archive::unpack("cluster");
        check_sum(&guarded, &same_cluster.text("cluster.sha256")).await;
        check_policy(&guarded, &same_cluster.text("policy.json")).await;
        assert_eq!(port(&guarded, ADMIN).pairs("/").await, same_cluster.pairs("pairs.json"));
        guarded.cluster.assert_no_panic();
    });
}

async fn await_repair(guarded: &Guarded, store: &str, state: &str) {
    until(&format!("the repair is {state}"), async || {
        let shown: Value = read_json(guarded, &["store", store]).await;
        if shown["repair"]["state"] == state { Ok(()) } else { Err(shown.to_string()) }
    })
    .await;
}

async fn await_removal(folder: &Path) {
    until("the old data are deleted", async || if folder.exists() { Err("they stay".to_owned()) } else { Ok(()) })
        .await;
}
