//! `raftyard ctl backup`, `restore`, `import` and `export` against real stores.
//!
//! `make test-long` also restores into five stores. `BACKUP_PLACE` names another place for the folders, such as a
//! prefix in S3.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tokio::task::JoinSet;
use txn::Transaction;
use types::seed::Rng;

use crate::support::ledger::Ledger;
use crate::support::placement::Placement;
use crate::support::settings::{pause, seed, short_or_long};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http, program, run};

/// A prefix in each region of the default shape.
const PREFIXES: [&str; 6] = ["b", "f", "j", "o", "t", "y"];

/// Imports rows of about 1 KB, and gives them as `export` writes them.
fn fill(cluster: &Cluster, directory: &Path) -> Vec<String> {
    let rows = short_or_long(600, 3000);
    let pairs = PREFIXES
        .iter()
        .flat_map(|prefix| (0..rows).map(move |row| (format!("{prefix}-{row:04}"), format!("{row:04}").repeat(250))));
    let (file, pairs) = (directory.join("rows.csv"), pairs.collect::<Vec<_>>());
    fs::write(
        &file,
        pairs.iter().rev().fold("key;value\r\n".to_owned(), |text, (key, value)| text + &format!("{key};{value}\r\n")),
    )
    .unwrap();
    assert!(
        cluster.ctl(&["import", file.to_str().unwrap()]).unwrap().contains(&format!("imported {} pairs", pairs.len()))
    );
    pairs.iter().map(|(key, value)| format!(r#"{{"key":"{key}","value":"{value}"}}"#)).collect()
}

/// Makes a slow backup while regions merge and split and the leader of a region dies. Gives its folder.
async fn disturbed_backup(cluster: &mut Cluster, directory: &Path) -> String {
    let place = std::env::var("BACKUP_PLACE").unwrap_or_else(|_| directory.display().to_string());
    let (folder, placement) =
        (format!("{place}/backup-{}", cluster.pd().await.cluster_id()), Placement::of(cluster).await);
    let backup = cluster.start_ctl(&cluster.endpoints(), &["backup", "create", &folder, "--rate", "1MB"]);
    placement.merge_and_cut(&mut Rng::new(seed()), short_or_long(1, 4)).await;
    let (_, leader) = cluster.leaders().await.pop().unwrap();
    cluster.stores[leader].kill();
    let (status, said) = backup.end();
    assert!(status.success() && said.contains("made and verified"), "{said}");
    println!("{said}");
    folder
}

/// Restores into new clusters, which are open. Gives each of them, with the lines of its export.
async fn restored(folder: &str) -> Vec<(Cluster, Vec<String>)> {
    assert_eq!(program::run(&["ctl", "--pd", "127.0.0.1:0", "backup", "verify", folder], "").0, Some(0));
    let mut clusters = Vec::new();
    for (stores, spare_stores) in [(1, 0), (3, 2)].into_iter().take(short_or_long(1, 2)) {
        let cluster = Cluster::start(
            ClusterShape { stores, spare_stores, split_keys: Vec::new(), ..ClusterShape::default() }.hosted(),
        )
        .await;
        println!("{} stores: {}", stores + spare_stores, cluster.ctl(&["restore", folder]).unwrap());
        let lines =
            cluster.ctl(&["export"]).unwrap().lines().filter(|line| line.starts_with('{')).map(str::to_owned).collect();
        clusters.push((cluster, lines));
    }
    clusters
}

/// The exit status and the words of a command that fails.
fn refusal(cluster: &Cluster, words: &[&str]) -> (i32, String) {
    let (status, said) = cluster.start_ctl(&cluster.endpoints(), words).end();
    (status.code().unwrap(), said)
}

#[test]
fn raw_keys_are_saved_under_load_and_restored_into_other_clusters() {
    run(async {
        let (directory, mut cluster) = (tempfile::tempdir().unwrap(), Cluster::start(ClusterShape::default()).await);
        let rows = fill(&cluster, directory.path());
        let ledger = Ledger::start(&cluster.tikv_client().await, 2, pause());
        let folder = disturbed_backup(&mut cluster, directory.path()).await;
        assert!(ledger.finish().await.counts()[0] > 0);
        assert!(
            matches!(refusal(&cluster, &["backup", "create", &folder]), (4, said) if said.contains("RY-BACKUP-003"))
        );
        drop(cluster);
        for (cluster, lines) in restored(&folder).await {
            assert!(
                lines[..rows.len()] == rows
                    && lines[rows.len()..].iter().all(|line| line.ends_with(r#","cf":"write"}"#))
            );
            cluster.ctl(&["put", "b-0007", "changed"]).unwrap();
            assert!(matches!(refusal(&cluster, &["restore", &folder]), (4, said) if said.contains("RY-BACKUP-008")));
            for flag in ["--prefix", "--from", "--to"] {
                assert_eq!(refusal(&cluster, &["restore", &folder, "--replace", flag, ""]).0, 2);
            }
            assert!(cluster.ctl(&["get", "b-0007"]).unwrap().starts_with("changed"));
            let said = cluster.ctl(&["restore", &folder, "--replace", "--to", "c"]).unwrap();
            assert!(said.contains("the keys are (first) to c"), "{said}");
            assert!(cluster.ctl(&["get", "b-0007"]).unwrap().starts_with("00070007"));

            let file = directory.path().join("bad.jsonl");
            fs::write(&file, "{\"key\":\"new\",\"value\":\"1\"}\n{\"key\":\"other\"}\n").unwrap();
            let (status, said) = refusal(&cluster, &["import", file.to_str().unwrap()]);
            assert!(
                status == 2 && said.contains("line 2: it has no value") && said.contains("nothing was written"),
                "{said}"
            );
            // The key and the value are allowed, but together they do not fit an entry.
            let large = format!("{},{}", "k".repeat(2000), "v".repeat(types::limits::MAX_VALUE_BYTES));
            fs::write(&file, format!("key,value\nnew,1\n{large}\n")).unwrap();
            assert!(
                matches!(refusal(&cluster, &["import", file.to_str().unwrap()]), (2, said) if said.contains("line 3"))
            );
            assert_eq!(refusal(&cluster, &["get", "new"]).0, 5);

            // An export of no keys gives this input.
            assert!(cluster.ctl(&["import", "-"]).unwrap().contains("warning: the input is empty"));
        }
    });
}

#[test]
fn a_killed_backup_goes_on_at_its_first_timestamp() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Cluster::start(ClusterShape::default().transactional().hosted()).await;
        let rows = fill(&cluster, directory.path());
        let path = directory.path().join("backup");
        let folder = path.to_str().unwrap();
        let words = ["backup", "create", folder, "--rate", "1MB", "--workers", "1"];
        let mut first = cluster.start_ctl(&cluster.endpoints(), &words);
        first.wait_for("that takes about");
        let has_barrier = async || {
            let state = http::json(&cluster.endpoints()[0], "/pd/api/v1/gc/safepoint").await.unwrap();
            state.to_string().contains("raftyard-backup-")
        };
        let noted = async || fs::metadata(path.join("unfinished-000002.jsonl")).map_err(|error| error.to_string());
        until("two regions are noted", noted).await;
        first.signal(libc::SIGKILL);
        assert!(!first.end().0.success(), "the kill has come too late");
        assert!(has_barrier().await, "the barrier outlives the kill");
        cluster.ctl(&["put", "y-0007", "later"]).unwrap();

        let (status, said) = refusal(&cluster, &["backup", "create", folder, "--prefix", "b"]);
        assert!(status == 4 && said.contains("of another cluster or range"), "{said}");
        let said = cluster.ctl(&["backup", "create", folder]).unwrap();
        assert!(said.contains("this run finishes it") && said.contains("made and verified"), "{said}");
        assert!(said.contains(" MiB: that takes about"), "the estimate knows of the import: {said}");
        assert!(!path.join("unfinished-000000.jsonl").exists());
        assert!(!has_barrier().await, "no barrier stays");
        drop(cluster);
        for (_, lines) in restored(folder).await {
            assert!(lines == rows);
        }
    });
}

#[test]
fn an_export_that_cannot_begin_writes_the_line_that_an_import_refuses() {
    let is_marked = |words: &[&str]| {
        let (status, said) = program::run(&[&["ctl", "--pd", "127.0.0.1:0"], words].concat(), "");
        assert_ne!(status, Some(0), "{said}");
        said.contains(backup::FAILED_EXPORT)
    };
    for words in [
        &["--timeout", "1", "export"][..],
        &["--timeout", "0", "export"],
        &["export", "--prefx", "a"],
        &["export", "-", "--from", "b", "--to", "a"],
        &["export", "--ca-path", "missing.pem"],
    ] {
        assert!(is_marked(words), "{words:?}");
    }
    assert!(!is_marked(&["get", "export", "--prefx"]) && !is_marked(&["export", "file", "--from", "b", "--to", "a"]));
}

#[test]
fn an_export_that_is_terminated_before_its_first_pair_writes_that_line_too() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let export = program::Program::start(&["ctl", "--pd", &address, "--timeout", "60", "export"], "");
    // The program listens for the signal before it connects.
    let _connection = silent.accept().unwrap();
    export.terminate();
    let (status, said) = export.end();
    assert!(status.code() == Some(143) && said.contains(backup::FAILED_EXPORT), "{status}: {said}");
}

fn number(text: &[u8]) -> i64 {
    str::from_utf8(text).unwrap().parse().unwrap()
}

async fn transfer(txn: Transaction, from: usize) -> Result<(), txn::Error> {
    for (account, amount) in [(PREFIXES[from], -1), (PREFIXES[(from + 1) % PREFIXES.len()], 1)] {
        let balance = txn.get(account).await?.map_or(0, |balance| number(&balance));
        txn.put(account, Bytes::from((balance + amount).to_string()));
    }
    Ok(())
}

#[test]
fn the_sum_of_a_bank_holds_after_a_restore() {
    run(async {
        let (directory, mut cluster) =
            (tempfile::tempdir().unwrap(), Cluster::start(ClusterShape::default().transactional()).await);
        let (rows, client) = (fill(&cluster, directory.path()), client::layer::transactions(cluster.pd().await));
        for from in 0..PREFIXES.len() {
            client.transact(|txn| transfer(txn, from)).await.unwrap();
        }
        let (mut tellers, is_over) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
        for teller in 0..2 {
            let (client, is_over, mut rng) = (client.clone(), Arc::clone(&is_over), Rng::new(teller));
            tellers.spawn(async move {
                let mut commits = 0;
                while !is_over.load(Ordering::Relaxed) {
                    let from = rng.below(PREFIXES.len() as u64) as usize;
                    commits += u64::from(client.transact(|txn| transfer(txn, from)).await.is_ok());
                    tokio::time::sleep(pause().max(Duration::from_millis(1))).await;
                }
                commits
            });
        }
        let folder = disturbed_backup(&mut cluster, directory.path()).await;
        is_over.store(true, Ordering::Relaxed);
        assert!(tellers.join_all().await.iter().all(|commits| *commits > 0));
        drop(cluster);
        for (_cluster, lines) in restored(&folder).await {
            let (accounts, others): (Vec<_>, Vec<_>) = lines.into_iter().partition(|line| line.len() < 100);
            let balance = |line: &String| number(line.parse::<Value>().unwrap()["value"].as_str().unwrap().as_bytes());
            assert_eq!(
                (accounts.len(), accounts.iter().map(balance).sum::<i64>()),
                (PREFIXES.len(), 0),
                "{accounts:?}"
            );
            assert!(others == rows);
        }
    });
}

#[test]
fn a_follower_waits_for_its_cluster_and_for_the_first_write() {
    run(async {
        let shape = ClusterShape { stores: 1, split_keys: Vec::new(), ..ClusterShape::default() };
        let mut cluster = Cluster::start(shape.hosted()).await;
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().join("backup");
        let folder = folder.to_str().unwrap();
        assert!(cluster.ctl(&["backup", "follow", folder, "--once"]).unwrap_err().contains("no kind yet"));

        let endpoints = cluster.endpoints();
        cluster.stores[0].kill();
        let words = ["backup", "follow", folder, "--every", "300ms", "--allow-range-deletes"];
        let mut follower = cluster.start_ctl(&endpoints, &words);
        follower.wait_for("waiting: ");
        cluster.restart(0).await;
        follower.wait_for("waiting: the cluster has no kind yet");

        let client = client::layer::transactions(cluster.pd().await);
        let put = |txn: Transaction| async move {
            txn.put("first", "1");
            Ok::<_, txn::Error>(())
        };
        until("a commit", async || client.transact(put).await.map_err(|error| error.to_string())).await;
        follower.wait_for("that takes about");
        follower.wait_for("saved up to");
    });
}
