//! A cluster of a release is upgraded and gets rights (J5, J8), or has them together with quotas and a standby.
//! Meanwhile client-go works, and judges its history.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rights::{Change, DENIED, Password, Right, Scope, Secret};
use serde_json::json;
use types::level;

use super::etcd_port::token;
use super::outsiders::page;
use super::quotas::noise;
use super::{ADMIN, Guarded, STORE, prefix, raw, transactional};
use crate::client_go::program::Program;
use crate::etcd::calls::Endpoint;
use crate::standby::parsed;
use crate::support::process::this_version;
use crate::support::settings::{release_with_etcd_port, release_with_standby};
use crate::support::wait::until;
use crate::support::{ClusterShape, foreign, program, run, run_within};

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

/// Both sites are upgraded server by server, the standby first. The released replicator works until its site is new.
#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_keeps_rights_quotas_and_its_standby_under_load() {
    let Some(released) = release_with_standby() else { return };
    let Some(client) = Program::build() else { return };
    run_within(Duration::from_secs(600), async {
        let shape = || ClusterShape { split_keys: vec!["account/08".into(), "list/".into()], ..transactional(3) };
        let site = || Guarded::start_placed(shape(), |process, _| process.of_version(&released));
        let (mut east, mut west) = tokio::join!(site(), site());
        east.user_with(USER, &[(Right::ReadWrite, Scope::All)]).await;
        // The engine estimates sizes by blocks, so a single value might count as nothing.
        for number in 0..8 {
            east.ctl(STORE, &["kv", "put", &format!("full/{number}"), &noise(64 << 10)]).unwrap();
        }
        for (prefix, size) in [("full/", "1KiB"), ("list/", "1GiB")] {
            east.ctl(STORE, &["quota", "set", "--prefix", prefix, size]).unwrap();
        }
        east.says(&["kv", "put", "full/next", "v"], rights::QUOTA_EXCEEDED).await;
        tokio::join!(east.enable(), west.enable());
        succeed(standby_command(&released, &west, &east, &["create", east.address(0)]));
        let mut replicator = standby_command(&released, &west, &east, &["replicate"]);
        replicator.wait_for("the replicator follows");

        let mut load = client.command(&east.cluster.endpoints(), "disturbed");
        foreign::secure(&mut load, &east.files(USER));
        let finish = ["upgrade", "finish", "--yes", "--timeout", "50"];
        foreign::under_load(load, async {
            for store in 0..3 {
                restart_as_leader(&mut west, store, &this_version()).await;
                check_sites(&east, &west, &format!("west-{store}")).await;
            }
            replicator = standby_command(&this_version(), &west, &east, &["replicate"]);
            west.ctl(STORE, &finish).unwrap();
            for store in 0..3 {
                restart_as_leader(&mut east, store, &this_version()).await;
                check_sites(&east, &west, &format!("east-{store}")).await;
            }
            east.ctl(STORE, &finish).unwrap();
            check_sites(&east, &west, "finished").await;
        })
        .await;

        let verified = parsed(&succeed(standby_command(&this_version(), &west, &east, &["verify", "--json"])));
        assert!(verified["differences"] == 0 && verified["has_equal_users"] == true, "{verified}");
        let _way_back = standby_command(&this_version(), &east, &west, &["replicate"]);
        succeed(standby_command(&this_version(), &west, &east, &["switchover"]));
        check_sites(&west, &east, "switched").await;
        for site in [&east, &west] {
            assert_eq!(site.admin(STORE).upgrade().await.unwrap().unwrap().level, level::NEWEST);
            assert_eq!(site.logs().lines().find(|line| line.contains("audit: refused") && line.contains(USER)), None);
            site.cluster.assert_no_panic();
        }
    });
}

/// Starts `ctl standby` of a program at one site. Each site has its own certificate authority.
fn standby_command(program: &Path, own: &Guarded, other: &Guarded, words: &[&str]) -> program::Program {
    let (files, source) = (own.files(STORE), other.files(STORE));
    let mut command = Command::new(program);
    command.args(["ctl", "--pd", &own.cluster.endpoints().join(",")]);
    command.arg("--ca-path").arg(files.ca).arg("--cert-path").arg(files.cert).arg("--key-path").arg(files.key);
    command.arg("standby").arg("--source-ca-path").arg(source.ca);
    command.arg("--source-cert-path").arg(source.cert).arg("--source-key-path").arg(source.key);
    command.args(words);
    program::Program::run(command, "")
}

fn succeed(command: program::Program) -> String {
    let (status, said) = command.end();
    assert!(status.success(), "{said}");
    said
}

/// Restarts a server with this program, and makes it the leader of the coordinator.
async fn restart_as_leader(site: &mut Guarded, store: usize, program: &Path) {
    site.cluster.stores[store].stop_in_order().await;
    site.cluster.stores[store].start_as(program).await;
    site.cluster.lead_coordinator(store).await;
    site.cluster.leaders_known().await;
}

/// A new user reaches the standby with its key, both sites refuse a stranger, and the full quota refuses a put.
async fn check_sites(primary: &Guarded, standby: &Guarded, name: &str) {
    let key = format!("stage/{name}");
    primary.user_with(name, &[(Right::ReadWrite, prefix(&key))]).await;
    until("the user writes its key", async || primary.ctl(name, &["kv", "put", &key, "v"])).await;
    until("the user reads its key at the standby", async || standby.ctl(name, &["kv", "get", &key])).await;
    for site in [primary, standby] {
        let said = site.ctl("stranger", &["kv", "get", &key]).unwrap_err();
        assert!(said.contains(DENIED), "{said}");
    }
    until("the quota refuses a put", async || {
        let said = primary.ctl(STORE, &["kv", "put", "full/next", "v"]).expect_err("the quota is full");
        if said.contains(rights::QUOTA_EXCEEDED) { Ok(()) } else { Err(said) }
    })
    .await;
    println!("{name}: the standby follows, and rights and the quota hold");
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
        restart_as_leader(guarded, store, program).await;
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
