//! Servers that replace their damaged stores (H5).

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::support::preload::Preload;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http, run};

const KEYS: [&str; 6] = ["a", "e", "i", "n", "s", "x"];

async fn start() -> Cluster {
    let cluster = Cluster::start(ClusterShape::default().hosted()).await;
    cluster.healthy().await;
    let client = cluster.raw_client().await;
    for key in KEYS {
        client.put(key, key).await.unwrap();
    }
    cluster
}

async fn stores(cluster: &Cluster) -> Result<Vec<Value>, String> {
    let answer = http::json(&cluster.stores[0].address, "/pd/api/v1/stores").await?;
    Ok(answer["stores"].as_array().cloned().unwrap_or_default())
}

/// Waits until the coordinator shows a state of the repair at the last server. Gives that store's id.
async fn reach(cluster: &Cluster, state: &str, words: &str) -> u64 {
    until(&format!("the repair is {state}"), async || {
        let stores = stores(cluster).await?;
        let is_so = |store: &&Value| {
            let (repair, address) = (&store["repair"], &store["store"]["address"]);
            *address == *cluster.stores[2].address
                && repair["state"] == state
                && repair["detail"].to_string().contains(words)
        };
        stores.iter().find(is_so).and_then(|store| store["store"]["id"].as_u64()).ok_or(format!("{stores:?}"))
    })
    .await
}

/// Waits for the end of a rebuild, and shows that the new store has all keys: the second server is off for the reads.
async fn end_whole(cluster: &mut Cluster, old: u64) -> u64 {
    let new = reach(cluster, "rebuilt", &format!("store {old} ")).await;
    let damaged = cluster.stores[2].data_dir.join("damaged");
    until("the old data are deleted", async || (!damaged.exists()).then_some(()).ok_or("they stay".to_owned())).await;
    let stores = stores(cluster).await.unwrap();
    assert!(
        stores.len() == 3 && stores.iter().all(|store| store["status"]["region_count"] == KEYS.len()),
        "{stores:?}"
    );
    cluster.stores[1].stop_in_order().await;
    let client = cluster.raw_client().await;
    for key in KEYS {
        let value = until("a read", async || client.get(key).await.map_err(|error| error.to_string())).await;
        assert_eq!(value.as_deref(), Some(key.as_bytes()));
    }
    cluster.restart(1).await;
    cluster.assert_no_panic();
    new
}

/// Waits until a server could ask for its rebuild without its engines.
async fn await_level(dir: &Path) {
    until("the store has the level", async || {
        let role = fs::read_to_string(dir.join("ROLE")).unwrap();
        role.contains("level").then_some(()).ok_or(role)
    })
    .await;
}

/// The files of the log engine's WAL.
fn wal(dir: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(dir.join("log")).unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|ending| ending == "log")).collect()
}

fn manifest(engine: &Path) -> PathBuf {
    engine.join(fs::read_to_string(engine.join("CURRENT")).unwrap().trim())
}

#[test]
fn a_running_server_rebuilds_its_store_and_the_second_time_waits_for_an_order() {
    run(async {
        let mut cluster = start().await;
        let old = cluster.store_id(2).await;
        let dir = cluster.stores[2].data_dir.clone();
        cluster.stores[2].stop_in_order().await;
        // The files are whole, so only the third mark leads to a rebuild.
        fs::write(dir.join("DAMAGED"), "unreadable\n12.sst\n").unwrap();
        fs::write(dir.join("HEALED"), "2\n").unwrap();
        cluster.stores[2].start();
        let new = end_whole(&mut cluster, old).await;
        assert!(cluster.stores[2].ended().is_none(), "one process has done it all");

        // A store whose disk has gone back opens no engine.
        cluster.stores[2].kill();
        fs::write(dir.join("DAMAGED"), "went-back\na lost tail\n").unwrap();
        cluster.stores[2].start();
        assert_eq!(reach(&cluster, "needs-operator", "30 days").await, new);
        let (status, reason) = cluster.stores[2].get("/readyz").await.unwrap();
        assert!(status != 200 && reason.contains("a lost tail"), "{reason}");
        until("the order is taken", async || cluster.ctl(&["store", "rebuild", &new.to_string()])).await;
        end_whole(&mut cluster, new).await;
    });
}

#[test]
fn a_damaged_store_is_ready_but_not_whole_until_it_is_rebuilt() {
    run(async {
        let mut cluster = start().await;
        let old = cluster.store_id(2).await;
        let dir = cluster.stores[2].data_dir.clone();
        await_level(&dir).await;
        cluster.ctl(&["config", "set", "enable-rebuild", "false"]).unwrap();
        cluster.stores[2].stop_in_order().await;
        fs::write(dir.join("DAMAGED"), "unreadable\n12.sst\n").unwrap();
        fs::write(dir.join("HEALED"), "2\n").unwrap();
        cluster.stores[2].start();
        let status_port = cluster.stores[2].status_address.clone();
        until("the store is ready", async || http::json(&status_port, "/readyz").await).await;
        let (status, reason) = http::get(&status_port, "/readyz?whole").await.unwrap();
        assert!(status == 503 && reason.contains("stop no other server") && reason.contains("12.sst"), "{reason}");

        cluster.ctl(&["config", "set", "enable-rebuild", "true"]).unwrap();
        end_whole(&mut cluster, old).await;
        until("the new store is whole", async || http::json(&status_port, "/readyz?whole").await).await;
    });
}

#[test]
fn a_store_that_does_not_open_is_rebuilt_by_its_next_starts() {
    run(async {
        let mut cluster = start().await;
        let old = cluster.store_id(2).await;
        let dir = cluster.stores[2].data_dir.clone();
        await_level(&dir).await;
        cluster.stores[2].stop_in_order().await;
        let file = manifest(&dir.join("log"));
        let mut bytes = fs::read(&file).unwrap();
        bytes[20] ^= 1;
        fs::write(&file, bytes).unwrap();
        cluster.stores[2].start();
        let ended = cluster.stores[2].end().await;
        assert!(ended.status.code() == Some(1) && ended.log.contains("start the server again"), "{}", ended.log);

        // The new store gets no replica, so the old data must stay, also through a kill.
        cluster.ctl(&["config", "set", "replica-schedule-limit", "0"]).unwrap();
        cluster.ctl(&["config", "set", "enable-rebuild", "false"]).unwrap();
        cluster.stores[2].start();
        reach(&cluster, "needs-operator", "enable-rebuild").await;
        let (status, view) = http::get(&cluster.stores[2].address, "/raftyard/coordinator").await.unwrap();
        assert!(status == 503 && view.contains("cluster_id"), "a shut store tells its cluster to new clients: {view}");
        cluster.ctl(&["config", "set", "enable-rebuild", "true"]).unwrap();
        reach(&cluster, "rebuilding", "has joined").await;
        cluster.stores[2].kill();
        assert!(manifest(&dir.join(format!("damaged/{old}/log"))).exists());
        cluster.stores[2].start();
        cluster.ctl(&["config", "set", "replica-schedule-limit", "64"]).unwrap();
        end_whole(&mut cluster, old).await;
    });
}

#[test]
fn a_store_with_a_bad_sector_in_its_wal_waits_for_the_file_or_for_an_order() {
    run(async {
        let mut cluster = start().await;
        let old = cluster.store_id(2).await;
        let dir = cluster.stores[2].data_dir.clone();
        await_level(&dir).await;
        let library = Preload::compile("support/bad_file.c");
        let link = library.file("bad");
        let mut server = cluster.stores.pop().unwrap();
        server.kill();
        cluster.stores.push(library.load_into(server).variable("BAD_FILE", link.to_str().unwrap()));
        let spoil = async |cluster: &mut Cluster| {
            std::os::unix::fs::symlink(&wal(&dir)[0], &link).unwrap();
            cluster.stores[2].start();
            let ended = cluster.stores[2].end().await;
            assert!(ended.status.code() == Some(1) && ended.log.contains("Input/output error"), "{}", ended.log);
            cluster.stores[2].start();
            assert_eq!(reach(cluster, "suspected", "").await, old);
        };

        // An older mark must not keep the engines shut when the file is back.
        fs::write(dir.join("DAMAGED"), "unreadable\none wrong read\n").unwrap();
        spoil(&mut cluster).await;
        fs::remove_file(&link).unwrap();
        let note = dir.join("READ_ERROR");
        until("the store opens", async || (!note.exists()).then_some(()).ok_or("the note stays".to_owned())).await;
        assert_eq!(cluster.store_id(2).await, old);
        let mark = dir.join("DAMAGED");
        until("the store heals", async || (!mark.exists()).then_some(()).ok_or("the mark stays".to_owned())).await;

        cluster.stores[2].kill();
        spoil(&mut cluster).await;
        assert!(!mark.exists());
        until("the order is taken", async || cluster.ctl(&["store", "rebuild", &old.to_string()])).await;
        reach(&cluster, "rebuilt", &format!("store {old} ")).await;
        assert!(!note.exists(), "the note belongs to the old store");
    });
}

#[test]
fn a_cluster_that_has_started_without_its_wal_heals_when_the_files_are_back() {
    run(async {
        let mut cluster = start().await;
        for server in &cluster.stores {
            await_level(&server.data_dir).await;
        }
        cluster.stores.iter_mut().for_each(|server| server.kill());
        for server in &mut cluster.stores {
            let files = wal(&server.data_dir);
            files.iter().for_each(|file| fs::rename(file, file.with_extension("away")).unwrap());
            server.start();
            let ended = server.end().await;
            assert!(server.data_dir.join("DAMAGED").exists(), "{}", ended.log);
            files.iter().for_each(|file| fs::rename(file.with_extension("away"), file).unwrap());
        }

        cluster.stores.iter_mut().for_each(|server| server.start());
        cluster.healthy().await;
        for server in &cluster.stores {
            until("the store compacts", async || cluster.ctl(&["compact", &server.address])).await;
            assert!(!server.data_dir.join("DAMAGED").exists() && !server.data_dir.join("damaged").exists());
        }
        assert!(stores(&cluster).await.unwrap().iter().all(|store| store["repair"].is_null()));
    });
}
