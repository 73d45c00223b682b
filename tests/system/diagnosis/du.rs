//! `ctl du` explains a data directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use overview::usage::{Amount, Usage};

use crate::support::noise::noise;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

/// Prefixes, their keys, and the bytes of each value. Each is more than a tenth of the data, and of data and log.
const LOADS: [(&str, u64, u64); 3] = [("small/", 4000, 200), ("blobs/", 64, 16 << 10), ("gone/", 1000, 1 << 10)];
const DIGITS: u64 = 4;

fn shape(api: &'static str, stores: usize) -> ClusterShape {
    let split_keys = vec!["small/2".to_owned()];
    ClusterShape { stores, api: Some(api), split_keys, ..ClusterShape::default() }
        .setting("STATE_ENGINE__FORMAT_VERSION", 2)
}

/// Leaves all values in files, and the keys of `gone/` deleted.
async fn fill(cluster: &Cluster) {
    let mut lines = "key,value\n".to_owned();
    for (prefix, keys, length) in LOADS {
        for number in 0..keys {
            let key = format!("{prefix}{number:04}");
            let value = noise((length << 32) | number, length as usize);
            let [key, value] = [key.as_bytes(), &value[..]].map(types::range::HexKey);
            lines += &format!("{key},{value}\n");
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("pairs.csv");
    std::fs::write(&file, lines).unwrap();
    cluster.ctl(&["--hex", "import", file.to_str().unwrap()]).unwrap();
    assert_eq!(du(cluster, &["--exact"]).await.locks, 0);
    cluster.ctl(&["compact"]).unwrap();
    cluster.ctl(&["kv", "delete-range", "--prefix", "gone/"]).unwrap();
    assert_eq!(du(cluster, &["--exact"]).await.locks, 0);
}

/// A warning makes the output invalid JSON.
async fn du(cluster: &Cluster, words: &[&str]) -> Usage {
    until("du has no warning", async || {
        let said = cluster.ctl(&[&["du", "--json"][..], words].concat())?;
        serde_json::from_str::<Usage>(&said).map_err(|_| said)
    })
    .await
}

fn amount(usage: &Usage, prefix: &str) -> Amount {
    usage.prefixes.iter().find(|row| row.prefix.0 == prefix).unwrap_or_else(|| panic!("{prefix}: {usage:?}")).amount
}

/// The sum of a size over all files below a path.
fn files(path: &Path, size: fn(&std::fs::Metadata) -> u64) -> u64 {
    match path.read_dir() {
        Ok(entries) => entries.flatten().map(|entry| files(&entry.path(), size)).sum(),
        Err(_) => path.metadata().map_or(0, |file| size(&file)),
    }
}

fn near(what: &str, told: u64, real: u64) -> Result<(), String> {
    if told.abs_diff(real) <= real / 10 { Ok(()) } else { Err(format!("{what}: du tells {told} of {real} bytes")) }
}

/// The reserve and the preallocated blocks would hide any error, so each comparison leaves one more part out.
async fn explains_the_directory(cluster: &Cluster) {
    let dir = &cluster.stores[0].data_dir;
    until("du explains the directory", async || {
        let usage = du(cluster, &[]).await;
        let store = &usage.stores[0];
        let prefixes: u64 = usage.prefixes.iter().map(|row| row.amount.bytes).sum();
        let data = prefixes + usage.deleted_bytes + store.garbage_bytes;
        let written = data + store.log_bytes + store.snapshot_bytes;
        let blocks = files(dir, |file| file.blocks() * 512);
        let reserve = files(&dir.join("RESERVE"), std::fs::Metadata::len);
        near("the directory", store.directory_bytes, blocks)?;
        near("all parts", written + store.preallocated_bytes + store.reserve_bytes, blocks)?;
        near("without the reserve", written + store.preallocated_bytes, blocks.saturating_sub(reserve))?;
        near("the files' lengths", written, files(dir, std::fs::Metadata::len).saturating_sub(reserve))?;
        near("the engine", store.data_bytes + store.garbage_bytes, data)?;
        near("the prefixes", data, files(&dir.join("state"), std::fs::Metadata::len))
    })
    .await;
    assert!(cluster.metric(0, "raftyard_engine_state_blob_bytes").await > 1e6);
}

fn assert_live_keys(usage: &Usage) {
    for &(prefix, keys, length) in &LOADS[..2] {
        let told = amount(usage, prefix);
        let live_bytes = keys * (prefix.len() as u64 + DIGITS + length);
        assert_eq!((told.keys, told.live_bytes, told.old_bytes), (keys, live_bytes, 0), "{prefix}");
    }
}

#[test]
fn du_explains_a_transactional_store() {
    run(async {
        let cluster = Cluster::start(shape("txn", 1)).await;
        fill(&cluster).await;
        let said = cluster.ctl(&["compact"]).unwrap();
        assert!(said.contains("du --exact") && said.contains("gc.life-time"), "{said}");
        explains_the_directory(&cluster).await;

        let usage = du(&cluster, &["--exact"]).await;
        assert_live_keys(&usage);
        near("blobs", amount(&usage, "blobs/").bytes, 1 << 20).unwrap();
        let gone = amount(&usage, "gone/");
        assert_eq!((gone.keys, gone.live_bytes, gone.old_bytes), (0, 0, 1000 * (9 + 1024 + 9)));
        near("deleted keys", gone.bytes, gone.old_bytes).unwrap();
        assert_eq!(du(&cluster, &["small/1", "--exact"]).await.other.keys, 1000);

        cluster.ctl(&["kv", "put", "etcd/k//app/🍎/1", "x"]).unwrap();
        let said = cluster.ctl(&["du", "--etcd", "/app/"]).unwrap();
        assert!(said.contains(" /app/🍎/") && said.contains("RESERVE") && !said.contains("small/"), "{said}");
        let said = cluster.ctl(&["du", "etcd/k//app/"]).unwrap();
        assert!(said.contains(" etcd /app/🍎/"), "{said}");
        for (path, status) in [("/du?cluster=true", 200), ("/du?prefix=xy", 400), ("/du?exakt=true", 400)] {
            assert_eq!(cluster.stores[0].get(path).await.unwrap().0, status, "{path}");
        }
    });
}

#[test]
fn du_explains_a_raw_store() {
    run(async {
        let cluster = Cluster::start(shape("raw", 1)).await;
        fill(&cluster).await;
        explains_the_directory(&cluster).await;
        let usage = du(&cluster, &["--exact"]).await;
        assert_live_keys(&usage);
        assert_eq!(usage.prefixes.len(), 2, "{usage:?}");
    });
}

#[test]
#[ignore = "a cluster of three stores: `make test-long` runs it"]
fn du_counts_a_key_once_and_names_a_missing_store() {
    run(async {
        let mut cluster = Cluster::start(shape("txn", 3)).await;
        fill(&cluster).await;
        cluster.caught_up().await;
        let usage = du(&cluster, &["--exact"]).await;
        assert_live_keys(&usage);
        near("three replicas", amount(&usage, "blobs/").bytes, 3 << 20).unwrap();
        let id = cluster.store_id(2).await;
        cluster.stores[2].kill();
        let said = cluster.ctl(&["du"]).unwrap_err();
        assert!(said.contains(&format!("the figures lack store {id}")) && said.contains("blobs/"), "{said}");
    });
}
