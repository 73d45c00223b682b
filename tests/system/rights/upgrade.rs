//! A cluster of a release is upgraded and gets rights (J5, J8), while client-go works and judges its history.

use std::path::Path;
use std::process::Command;

use rights::{Change, DENIED, Password, Right, Scope, Secret};
use serde_json::json;
use types::level;

use super::etcd_port::token;
use super::outsiders::page;
use super::quotas::noise;
use super::{ADMIN, Guarded, STORE, raw, transactional};
use crate::client_go::program::Program;
use crate::etcd::calls::Endpoint;
use crate::support::process::this_version;
use crate::support::settings::release_with_etcd_port;
use crate::support::wait::until;
use crate::support::{ClusterShape, foreign, run};

const USER: &str = "shop";

#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_gets_rights_under_load() {
    let Some(released) = release_with_etcd_port() else { return };
    let has_rights = Command::new(&released).args(["ctl", "auth", "--help"]).output().unwrap().status.success();
    let Some(client) = Program::build() else { return };
    for (shape, mode) in [(transactional(3), "disturbed"), (raw(3), "raw-disturbed")] {
        let shape = ClusterShape { split_keys: ["account/08", "list/"].map(String::from).to_vec(), ..shape };
        run(async {
            let mut guarded = Guarded::start_placed(shape, |process, _| process.of_version(&released)).await;
            let mut load = client.command(&guarded.cluster.endpoints(), mode);
            foreign::secure(&mut load, &guarded.files(USER));
            foreign::under_load(load, async {
                if has_rights {
                    turn_on_and_upgrade(&mut guarded).await;
                } else {
                    upgrade(&mut guarded, &released).await;
                    turn_on(&mut guarded, &released).await;
                }
            })
            .await;
            let logs = guarded.logs();
            assert_eq!(logs.lines().find(|line| line.contains("audit: refused") && line.contains(USER)), None);
            guarded.cluster.assert_no_panic();
        });
    }
}

/// Rights begin in a mixed cluster, and leaders of both versions change them.
async fn turn_on_and_upgrade(guarded: &mut Guarded) {
    let released_level = guarded.admin(STORE).upgrade().await.unwrap().unwrap().level;
    set_passwords(guarded, "released");
    for store in 0..3 {
        guarded.cluster.stores[store].stop_in_order().await;
        guarded.cluster.stores[store].start_as(&this_version()).await;
        guarded.cluster.lead_coordinator(1).await;
        if store == 0 {
            guarded.user_with(USER, &[(Right::ReadWrite, Scope::All)]).await;
            guarded.enable().await;
            set_passwords(guarded, "mixed");
        }
        check_passwords(guarded, &["released", "mixed"]).await;
        let monitor = format!("eye-{store}");
        guarded.add_user(&monitor, &[rights::MONITOR], None).await;
        for asked in 0..3 {
            assert_eq!(page(guarded, asked, &monitor, "/traffic").await, 200);
            assert_eq!(page(guarded, asked, "stranger", "/traffic").await, 403);
        }
        guarded.cluster.leaders_known().await;
    }
    if released_level < level::QUOTAS {
        check_level_2_is_refused(guarded).await;
    } else {
        check_quota(guarded, "unfinished/").await;
    }
    guarded.ctl(STORE, &["upgrade", "finish", "--yes", "--timeout", "50"]).unwrap();
    set_passwords(guarded, "finished");
    check_passwords(guarded, &["released", "mixed", "finished"]).await;
    let mut users = guarded.admin(STORE).auth().await.unwrap().policy.users;
    users.retain(|_, user| user.password.is_some_and(|password| password.is_bcrypt()));
    let with_bcrypt: &[&str] =
        if released_level < level::ETCD_FILES { &["finished-71"] } else { &["finished-71", "mixed-71", "released-71"] };
    assert_eq!(Vec::from_iter(users.keys()), with_bcrypt);
    check_quota(guarded, "finished/").await;
}

/// A store of a release with level 1 would ignore a quota (J21), and knows no bcrypt, standby or restored revision.
async fn check_level_2_is_refused(guarded: &Guarded) {
    let quota = ["quota", "set", "--prefix", "early/", "1KiB"];
    assert!(guarded.ctl(STORE, &quota).unwrap_err().contains("upgrade finish"));
    let early = Change::SetPassword { user: USER.into(), password: Some(Password::at_level(2, "p", Secret([1; 32]))) };
    assert!(guarded.try_change(&early).await.unwrap_err().to_string().contains("upgrade finish"));
    if !guarded.etcd.is_empty() {
        assert!(guarded.ctl(STORE, &["standby", "fence"]).unwrap_err().contains("upgrade finish"));
        assert!(guarded.ctl(STORE, &["etcd", "restore", "any.db"]).unwrap_err().contains("upgrade finish"));
    }
}

/// Fills a new prefix beyond its quota, and sees that it refuses puts.
async fn check_quota(guarded: &Guarded, prefix: &str) {
    let [large, next] = ["large", "next"].map(|name| format!("{prefix}{name}"));
    guarded.ctl(STORE, &["kv", "put", &large, &noise(64 << 10)]).unwrap();
    guarded.ctl(STORE, &["quota", "set", "--prefix", prefix, "1KiB"]).unwrap();
    guarded.says(&["kv", "put", &next, "v"], rights::QUOTA_EXCEEDED).await;
    // The raw load ends with a scan of all keys.
    for key in [&large, &next] {
        guarded.ctl(STORE, &["kv", "del", key]).unwrap();
    }
}

/// Around what bcrypt reads, and the longest one (M6).
const PASSWORD_BYTES: [usize; 3] = [71, 72, 1024];

fn set_passwords(guarded: &Guarded, stage: &str) {
    for bytes in PASSWORD_BYTES {
        let words = ["user", "add", &format!("{stage}-{bytes}"), "--password-stdin"];
        guarded.ctl_with_input(STORE, &words, &"p".repeat(bytes)).unwrap();
    }
}

/// At each etcd port. The last byte counts too.
async fn check_passwords(guarded: &Guarded, stages: &[&str]) {
    for (address, stage) in guarded.etcd.iter().flat_map(|address| stages.iter().map(move |stage| (address, stage))) {
        let port = Endpoint::secured(address, &guarded.security(ADMIN));
        for bytes in PASSWORD_BYTES {
            let name = format!("{stage}-{bytes}");
            token(&port, &name, &"p".repeat(bytes)).await;
            let wrong = json!({ "name": name, "password": "p".repeat(bytes - 1) + "q" });
            assert_eq!(port.call("auth/authenticate", wrong).await["code"], 3, "{name}");
        }
    }
}

/// A server goes back when it is the only new one, and again when all are new.
async fn upgrade(guarded: &mut Guarded, released: &Path) {
    let new = this_version();
    for (store, program) in [(0, &*new), (0, released), (0, &new), (1, &new), (2, &new), (2, released), (2, &new)] {
        guarded.cluster.stores[store].stop_in_order().await;
        guarded.cluster.stores[store].start_as(program).await;
        guarded.cluster.lead_coordinator(store).await;
        guarded.cluster.leaders_known().await;
        let refusal = until("a refusal names the upgrade", async || {
            let said = guarded.ctl(STORE, &["role", "add", "early"]).expect_err("the upgrade is not finished");
            if said.contains("upgrade") { Ok(said) } else { Err(said) }
        })
        .await;
        println!("store {store} runs {}, and leads: {refusal}", program.display());
    }
    guarded.ctl(STORE, &["upgrade", "finish", "--yes", "--timeout", "50"]).unwrap();
}

async fn turn_on(guarded: &mut Guarded, released: &Path) {
    guarded.add_user(ADMIN, &[rights::ROOT], None).await;
    until("a refusal names the client without a user", async || {
        let said = guarded.ctl(ADMIN, &["auth", "enable"]).expect_err("the load would be shut out");
        if said.contains(USER) { Ok(()) } else { Err(said) }
    })
    .await;
    guarded.user_with(USER, &[(Right::ReadWrite, Scope::All)]).await;
    until("rights are turned on", async || guarded.ctl(ADMIN, &["auth", "enable"])).await;
    for store in &mut guarded.cluster.stores {
        store.stop_in_order().await;
        released.clone_into(&mut store.program);
        store.start();
        let ended = store.end().await;
        assert!(!ended.status.success() && ended.log.contains("use a newer build"), "{}", ended.log);
        store.start_as(&this_version()).await;
    }
    guarded.cluster.leaders_known().await;
    let said = guarded.ctl("stranger", &["kv", "get", "account/00"]).unwrap_err();
    assert!(said.contains(DENIED), "{said}");
}
