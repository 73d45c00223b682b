//! etcd's snapshot files (M1 to M7), and the commands of `docs/moving.md`.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::StreamExt;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::ports::free_address;

use super::calls::{Endpoint, Wire, base64, number, with_prefix};
use super::{Fronts, PORT, RealEtcd, await_health, is_missing};
use crate::support::process::this_version;
use crate::support::program::Program;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

const PAGE: &str = include_str!("../../../docs/moving.md");
/// In the files of [`large_file`].
const KEYS: usize = 6400;

fn blocks(language: &str) -> Vec<&'static str> {
    PAGE.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language)).collect()
}

/// Runs a block of the page, with addresses for its names.
fn follow(block: &str, directory: &Path, names: &[(&str, &str)]) -> String {
    // In etcd 3.4, etcdctl has the commands of etcdutl.
    let start = "export ETCDCTL_API=3; command -v etcdutl || etcdutl() { etcdctl \"$@\"; }";
    let text = names.iter().fold(block.to_owned(), |text, (name, address)| text.replace(name, address));
    let path = format!("{}:{}", this_version().parent().unwrap().display(), env::var("PATH").unwrap());
    let mut shell = Command::new("/bin/sh");
    shell.env("PATH", path).current_dir(directory).arg("-ec").arg(format!("{start}\n{text}"));
    let (status, said) = Program::run(shell, "").end();
    assert!(status.success(), "{text}\n{said}");
    said
}

async fn without_port() -> Cluster {
    Cluster::start(
        ClusterShape { stores: 1, split_keys: Vec::new(), ..ClusterShape::default() }.transactional().hosted(),
    )
    .await
}

/// All stored pairs.
fn exported(cluster: &Cluster) -> Vec<String> {
    cluster.ctl(&["export"]).unwrap().lines().filter(|line| line.starts_with('{')).map(str::to_owned).collect()
}

async fn succeeds(port: &Endpoint, path: &str, request: Value) -> Value {
    let answer = port.call(path, request).await;
    assert!(answer["error"].is_null(), "{path}: {answer}");
    answer
}

async fn all_pairs(port: &Endpoint) -> Value {
    succeeds(port, "kv/range", json!({ "key": base64("\0"), "range_end": base64("\0") })).await["kvs"].take()
}

/// A lock with a waiter, versions, a delete, a large pair, and a user with a role.
async fn fill(port: &Endpoint) {
    for lease in [9, 1, -5] {
        succeeds(port, "lease/grant", json!({ "ID": lease, "TTL": 600 })).await;
        succeeds(port, "kv/put", json!({ "key": base64(format!("lock/{lease}")), "lease": lease })).await;
    }
    for key in ["app/a", "app/a", "app/gone", "app/a"] {
        port.put(key, "value").await;
    }
    port.put(&"k".repeat(8000), &"v".repeat(1 << 20)).await;
    succeeds(port, "kv/deleterange", json!({ "key": base64("app/gone") })).await;
    let permission = json!({ "permType": "READ", "key": base64("app/"), "range_end": base64("app0") });
    for (path, request) in [
        ("auth/user/add", json!({ "name": "root", "password": "of root" })),
        ("auth/user/add", json!({ "name": "shop", "password": "of shop" })),
        ("auth/role/add", json!({ "name": "root" })),
        ("auth/role/add", json!({ "name": "reader" })),
        ("auth/role/grant", json!({ "name": "reader", "perm": permission })),
        ("auth/user/grant", json!({ "user": "root", "role": "root" })),
        ("auth/user/grant", json!({ "user": "shop", "role": "reader" })),
    ] {
        succeeds(port, path, request).await;
    }
}

/// Checks the users of [`fill`], and that a lease still has its key.
async fn check_users_and_revoke(address: &str, password_of_shop: &str, lease: i64) {
    succeeds(&Endpoint::new(address, Wire::Json), "auth/enable", json!({})).await;
    let shop = Endpoint::logged_in(address, "shop", password_of_shop).await;
    assert_eq!(shop.pairs("app/a").await.len(), 1);
    assert_eq!(shop.call("kv/range", with_prefix("lock/")).await["code"], 7);
    let root = Endpoint::logged_in(address, "root", "of root").await;
    assert_eq!(number(&succeeds(&root, "lease/timetolive", json!({ "ID": lease })).await["grantedTTL"]), 600);
    succeeds(&root, "lease/revoke", json!({ "ID": lease })).await;
    assert_eq!(root.pairs(&format!("lock/{lease}")).await, [Value::Null; 0]);
    succeeds(&root, "auth/disable", json!({})).await;
}

#[test]
fn the_page_moves_all_fields_leases_and_passwords_in_and_out() {
    if is_missing("etcd") || is_missing("etcdctl") {
        return;
    }
    run(async {
        let [save, restore, leave, _] = blocks("sh")[..] else { panic!("the page has other blocks") };
        let directory = TempDir::new().unwrap();
        let (real, cluster) = tokio::join!(RealEtcd::start(), without_port());
        let old = Endpoint::new(&real.address, Wire::Json);
        fill(&old).await;
        let last = old.put("last", "write").await;
        let before = all_pairs(&old).await;
        follow(save, directory.path(), &[("OLD:2379", &real.address)]);
        drop(real);
        let said = follow(restore, directory.path(), &[("NEW:20160", &cluster.endpoints()[0])]);
        let has_revision = |line: &&str| line.contains("revision") && line.contains(&format!(" {last}"));
        assert_eq!(said.lines().filter(has_revision).count(), 2, "{said}");

        let fronts = Fronts::turn_on(cluster).await;
        let (address, port) = (&fronts.addresses[0], fronts.at(0));
        assert_eq!(all_pairs(&port).await, before);
        let old_read = port.call("kv/range", json!({ "key": base64("last"), "revision": last })).await;
        assert!(old_read["error"].as_str().unwrap().contains("compacted"), "{old_read}");
        let unchanged = json!({ "key": base64("last"), "target": "MOD", "mod_revision": last });
        let swap = json!({ "compare": [unchanged], "success": [{ "request_put": { "key": base64("last") } }] });
        assert_eq!(port.call("kv/txn", swap.clone()).await["succeeded"], true);
        assert_eq!(port.call("kv/txn", swap).await["succeeded"], Value::Null);
        let swapped = port.pairs("last").await.remove(0);
        assert_eq!([number(&swapped["create_revision"]), number(&swapped["version"])], [last, 2]);
        check_users_and_revoke(address, "of shop", 9).await;
        succeeds(&port, "auth/user/changepw", json!({ "name": "shop", "password": "set here" })).await;

        let last = port.put("last", "here").await;
        let before = all_pairs(&port).await;
        follow(leave, directory.path(), &[("NEW:2479", address)]);
        let real = RealEtcd::start_in(directory).await;
        let back = Endpoint::new(&real.address, Wire::Json);
        assert_eq!(all_pairs(&back).await, before);
        assert!(back.put("last", "back").await > last);
        check_users_and_revoke(&real.address, "set here", -5).await;
    });
}

#[test]
fn etcd_ends_the_leases_of_a_cluster_that_had_no_user_root() {
    if is_missing("etcd") || is_missing("etcdctl") {
        return;
    }
    run(async {
        let directory = TempDir::new().unwrap();
        let fronts = Fronts::single(ClusterShape::default()).await;
        let port = fronts.at(0);
        succeeds(&port, "auth/user/add", json!({ "name": "admin", "password": "p" })).await;
        succeeds(&port, "auth/user/grant", json!({ "user": "admin", "role": "root" })).await;
        fronts.cluster.ctl(&["auth", "enable", "--force"]).unwrap();
        let admin = Endpoint::logged_in(&fronts.addresses[0], "admin", "p").await;
        let has_key = async |port: &Endpoint| !port.pairs("leased").await.is_empty();
        // The lease may end before the snapshot on a busy machine.
        until("the snapshot has the leased key", async || {
            let lease = succeeds(&admin, "lease/grant", json!({ "TTL": 3 })).await["ID"].take();
            admin.call("kv/put", json!({ "key": base64("leased"), "lease": lease })).await;
            save(&admin, &directory, "new.db").await;
            has_key(&admin).await.then_some(()).ok_or(String::new())
        })
        .await;
        follow(blocks("sh")[2].trim().split_once('\n').unwrap().1, directory.path(), &[]);
        let real = RealEtcd::start_in(directory).await;
        let admin = Endpoint::logged_in(&real.address, "admin", "p").await;
        until("the lease ends", async || (!has_key(&admin).await).then_some(()).ok_or(String::new())).await;
    });
}

#[test]
fn the_program_of_the_page_copies_transactional_keys() {
    // This also says whether Go and its modules are there.
    let Some(_client) = crate::client_go::program::Program::build() else { return };
    run(async {
        let (old, new) = tokio::join!(without_port(), without_port());
        for (key, value) in [("00ff", "0a22"), ("61", "62")] {
            old.ctl(&["--hex", "kv", "put", key, value]).unwrap();
        }
        let directory = TempDir::new().unwrap();
        fs::write(directory.path().join("dump.go"), blocks("go")[0]).unwrap();
        for file in ["go.mod", "go.sum"] {
            fs::copy(
                Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/client_go").join(file),
                directory.path().join(file),
            )
            .unwrap();
        }
        let names = [("TIKV-PD:2379", &*old.endpoints()[0]), ("NEW:20160", &*new.endpoints()[0])];
        assert!(follow(blocks("sh")[3], directory.path(), &names).contains("imported 2 pairs"));
        let [old, new] = [&old, &new].map(exported);
        assert_eq!((new.len(), new), (2, old));
    });
}

/// Saves by the gateway, and gives the file's path.
async fn save(port: &Endpoint, directory: &TempDir, name: &str) -> String {
    let mut answers = port.stream("maintenance/snapshot", &[json!({})]).await;
    let mut file = Vec::new();
    while file.len() % 512 != 32 {
        let answer = answers.next().await.unwrap();
        file.extend(BASE64_STANDARD.decode(answer["blob"].as_str().unwrap_or_else(|| panic!("{answer}"))).unwrap());
    }
    let path = directory.path().join(name);
    fs::write(&path, file).unwrap();
    path.display().to_string()
}

/// A file in which all keys have its name as their value.
async fn large_file(port: &Endpoint, directory: &TempDir, name: &str) -> String {
    for part in 0..KEYS / 128 {
        let put = |at| json!({ "request_put": { "key": base64(format!("key/{part}/{at}")), "value": base64(name) } });
        succeeds(port, "kv/txn", json!({ "success": Vec::from_iter((0..128).map(put)) })).await;
    }
    save(port, directory, name).await
}

#[test]
fn a_refused_restore_changes_nothing_and_backups_keep_a_restored_one() {
    run(async {
        let directory = TempDir::new().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        let fronts = Fronts::single(ClusterShape::default()).await;
        let port = fronts.at(0);
        fill(&port).await;
        let before = all_pairs(&port).await;
        let file = save(&port, &directory, "own.db").await;
        succeeds(&port, "auth/enable", json!({})).await;
        let root = Endpoint::logged_in(&fronts.addresses[0], "root", "of root").await;
        let guarded = save(&root, &directory, "guarded.db").await;
        succeeds(&root, "auth/disable", json!({})).await;
        port.put("later", "write").await;
        assert!(
            fronts.cluster.ctl(&["etcd", "restore", &file, "--replace"]).unwrap_err().contains("without --etcd-addr")
        );

        let cluster = fronts.turn_off().await;
        let unchanged = exported(&cluster);
        let mut bytes = fs::read(&file).unwrap();
        bytes[20_000] ^= 1;
        fs::write(path("damaged.db"), bytes).unwrap();
        cluster.ctl(&["role", "grant", "reader", "read", "--etcd", "--prefix", "more/"]).unwrap();
        for (words, cause) in [
            (&[&*path("damaged.db"), "--replace"][..], "its SHA-256 is wrong"),
            (&[&*path(""), "--replace"], "it is a directory"),
            (&[&*file, "--skip-users"], "give --replace"),
            (&[&*file, "--replace"], "the role \"reader\" with other grants"),
            (&[&*guarded, "--replace", "--skip-users"], "--without-rights"),
        ] {
            let said = cluster.ctl(&[&["etcd", "restore"], words].concat()).unwrap_err();
            assert!(said.contains(cause), "{words:?}: {said}");
        }
        let restore = ["etcd", "restore", &guarded, "--replace", "--skip-users", "--without-rights"];
        cluster.ctl(&["quota", "set", "--prefix", "etcd/", "1MiB"]).unwrap();
        assert!(cluster.ctl(&restore).unwrap_err().contains("quota remove"));
        cluster.ctl(&["quota", "remove", "--prefix", "etcd/"]).unwrap();
        cluster.ctl(&[&restore[..], &["--dry-run"]].concat()).unwrap();
        assert!(unchanged.len() > 10 && exported(&cluster) == unchanged);

        let follow = || cluster.ctl(&["backup", "follow", &path("log"), "--once"]).unwrap();
        follow();
        assert!(cluster.ctl(&restore).unwrap().contains("are OFF here"));
        follow();
        cluster.ctl(&["backup", "create", &path("full")]).unwrap();
        // Release 0.4 refuses a need that it does not know (M3).
        let has_need = |file: &Path| fs::read_to_string(file).is_ok_and(|text| text.contains("\"revisions\"]"));
        let generation =
            fs::read_dir(path("log")).unwrap().map(|entry| entry.unwrap().path()).find(|entry| entry.is_dir()).unwrap();
        assert!(has_need(Path::new(&path("full/manifest.jsonl"))) && !has_need(&generation.join("manifest.jsonl")));
        assert!(fs::read_dir(generation).unwrap().any(|entry| has_need(&entry.unwrap().path())));
        for backup in ["log", "full"] {
            cluster.ctl(&["backup", "verify", &path(backup)]).unwrap();
        }
        assert_eq!(all_pairs(&Fronts::turn_on(cluster).await.at(0)).await, before);
    });
}

/// The port shows all keys of one file, and gives that file's name.
async fn served_file(address: &str) -> Value {
    await_health(address).await;
    let pairs = Endpoint::new(address, Wire::Json).pairs("key/").await;
    assert_eq!(pairs.iter().filter(|pair| pair["value"] == pairs[0]["value"]).count(), KEYS);
    pairs[0]["value"].clone()
}

#[test]
fn no_port_serves_a_part_of_a_restore_that_is_paused_killed_or_overtaken() {
    run(async {
        let directory = TempDir::new().unwrap();
        let fronts = Fronts::single(ClusterShape::default()).await;
        let first = large_file(&fronts.at(0), &directory, "first").await;
        let second = large_file(&fronts.at(0), &directory, "second").await;
        let mut cluster = fronts.turn_off().await;
        let pd = cluster.endpoints().join(",");
        let paused_at = |step: u32, file: &str| {
            let mut restore = Program::start(&["ctl", "--pd", &pd, "etcd", "restore", file, "--replace"], "");
            restore.wait_for(&format!("step {step} of 4"));
            restore.signal(libc::SIGSTOP);
            restore
        };
        let address = free_address();
        let restart = async |cluster: &mut Cluster, has_port: bool| {
            let store = &mut cluster.stores[0];
            store.kill();
            if has_port {
                store.set(PORT, &address)
            } else {
                store.unset(PORT)
            }
            cluster.restart(0).await;
        };
        for step in 1..=4 {
            // The first run is killed, or it wakes up in the middle of the second one.
            let older = paused_at(step, &first);
            let newer = paused_at(3, &second);
            older.signal(if step % 2 == 0 { libc::SIGCONT } else { libc::SIGKILL });
            let (status, said) = older.end();
            // The last step is so short that it may end before the pause.
            assert!(step == 4 || !status.success() && (step % 2 == 1 || said.contains("another restore")), "{said}");
            newer.signal(libc::SIGCONT);
            let (status, said) = newer.end();
            assert!(status.success(), "{said}");
        }
        for step in 1..=3 {
            let restore = paused_at(step, &first);
            restart(&mut cluster, true).await;
            until("health names the restore", async || {
                let (Ok(said) | Err(said)) = cluster.ctl(&["health"]);
                if said.contains("repeat `raftyard ctl etcd restore") { Ok(()) } else { Err(said) }
            })
            .await;
            Endpoint::new(&address, Wire::Json).health().await.unwrap_err();
            if step == 2 {
                // The port that waits begins to serve at the restore's end.
                restore.signal(libc::SIGCONT);
                let (status, said) = restore.end();
                assert!(status.success(), "{said}");
                assert_eq!(served_file(&address).await, base64("first"));
            }
            restart(&mut cluster, false).await;
        }
        // The marker of the killed run stands in for --replace.
        cluster.ctl(&["etcd", "restore", &second]).unwrap();
        restart(&mut cluster, true).await;
        assert_eq!(served_file(&address).await, base64("second"));

        restart(&mut cluster, false).await;
        let restore = paused_at(3, &first);
        assert!(cluster.ctl(&["etcd", "give-up"]).unwrap().contains("given up"));
        restore.signal(libc::SIGCONT);
        assert!(restore.end().1.contains("another restore"));
        assert!(cluster.ctl(&["etcd", "give-up"]).unwrap().contains("no restore is unfinished"));
        restart(&mut cluster, true).await;
        assert_eq!(served_file(&address).await, base64("first"));
    });
}

#[test]
fn a_server_saves_one_snapshot_at_a_time_and_each_has_one_moment() {
    run(async {
        let directory = TempDir::new().unwrap();
        let fronts = Fronts::single(ClusterShape::default()).await;
        let port = fronts.at(0);
        // More than the buffers of a connection take.
        for at in 0..40 {
            port.put(&format!("large/{at}"), &"v".repeat(1 << 20)).await;
        }
        let mut unread = port.stream("maintenance/snapshot", &[json!({})]).await;
        let mut answer = unread.next().await.unwrap();
        let second = port.call("maintenance/snapshot", json!({})).await;
        assert!(second["error"].as_str().unwrap().contains("another snapshot"), "{second}");
        // The second scan would find fewer pages than the first one.
        succeeds(&port, "kv/deleterange", json!({ "key": base64("large/9") })).await;
        while answer["blob"].as_str().unwrap().len() != base64([0; 32]).len() {
            answer = unread.next().await.unwrap();
        }
        until("the next snapshot begins", async || {
            let answer = port.call("maintenance/snapshot", json!({})).await;
            if answer["error"].is_null() { Ok(()) } else { Err(answer.to_string()) }
        })
        .await;
        // That call has left after its first answer, which frees the turn.
        fronts.cluster.stores[0].logged(&["an etcd snapshot has failed", "the client has left"]).await;
        save(&port, &directory, "third.db").await;
    });
}
