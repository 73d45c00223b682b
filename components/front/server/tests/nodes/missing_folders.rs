//! A start while the disk of `log` or `state` is not mounted is refused, and loses nothing (D14).
//!
//! The nodes here are young and are killed, so their state engines hold no key yet, and look like those of an
//! interrupted first start.

use std::fs;
use std::path::{Path, PathBuf};

use client::RawClient;
use observe::Registry;
use server::config::Config;
use server::{CoordinatorNode, NodeError, StoreNode};
use testkit::ports::free_address;
use tokio::runtime::Runtime;

use super::cluster::{NodeCluster, coordinator_config, logger, store_config};

/// All files below a directory, with their bytes.
fn files(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths = Vec::from_iter(fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()));
    paths.sort();
    // The reserve is large, and has no data.
    paths.retain(|path| !path.ends_with("RESERVE"));
    let of_path =
        |path: PathBuf| if path.is_dir() { files(&path) } else { vec![(path.clone(), fs::read(path).unwrap())] };
    paths.into_iter().flat_map(of_path).collect()
}

/// Takes each folder and then both away, and requires that `start` is refused and changes no file.
fn start_without_each_folder<T>(dir: &Path, start: impl Fn() -> Result<T, NodeError>) {
    let away = tempfile::tempdir_in(dir.parent().unwrap()).unwrap();
    for (names, has_mount_point) in
        [(&["log"][..], true), (&["log"], false), (&["state"], true), (&["log", "state"], true)]
    {
        for name in names {
            fs::rename(dir.join(name), away.path().join(name)).unwrap();
            if has_mount_point {
                fs::create_dir_all(dir.join(name).join("lost+found")).unwrap();
            }
        }
        let before = files(dir);
        let Err(error) = start() else { panic!("the node has started without {names:?}") };
        let folder = dir.join(names[0]).display().to_string();
        assert!(error.to_string().starts_with(&format!("{folder} is empty or missing")), "{error}");
        // A mount may still come, so a service manager must try again.
        assert_eq!((error.code().0, error.is_lasting()), ("RY-STORE-010", false));
        assert!(files(dir) == before, "a start without {names:?} has changed a file");
        for name in names {
            if has_mount_point {
                fs::remove_dir_all(dir.join(name)).unwrap();
            }
            fs::rename(away.path().join(name), dir.join(name)).unwrap();
        }
    }
}

#[test]
fn a_single_server_has_its_keys_after_starts_without_its_disks() {
    let (data, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let mut config = store_config(&data.path().join("store"), "", &free_address());
    (config.server.single, config.server.pd_endpoints) = (true, Config::default().server.pd_endpoints);
    let start = || StoreNode::start(&config, &Registry::new(), &logger());
    let connect = |node: &StoreNode| runtime.block_on(RawClient::connect([node.address().to_owned()])).unwrap();
    let node = start().unwrap();
    runtime.block_on(connect(&node).put("fruit", "apple")).unwrap();
    node.kill();

    start_without_each_folder(&config.server.data_dir, start);
    let node = start().unwrap();
    assert_eq!(runtime.block_on(connect(&node).get("fruit")).unwrap().unwrap(), "apple");
}

#[test]
fn a_member_without_its_disks_registers_no_new_store_and_a_coordinator_makes_no_new_cluster() {
    let mut cluster = NodeCluster::start();
    cluster.put(&cluster.client(), "fruit", "apple");
    let id = cluster.store(0).store_id();
    cluster.stores[0].take().unwrap().kill();
    start_without_each_folder(&cluster.dir(0), || cluster.open(0));
    cluster.stores[0] = Some(cluster.open(0).unwrap());
    assert_eq!(cluster.store(0).store_id(), id);

    cluster.coordinator.take().unwrap().kill();
    let config = coordinator_config(cluster.data.path(), &cluster.coordinator_address);
    let start = || CoordinatorNode::start(&config, &Registry::new(), &logger());
    start_without_each_folder(&config.coordinator.data_dir, start);
    let coordinator = start().unwrap();
    assert_eq!(coordinator.cluster_id(), cluster.store(0).cluster_id());
    assert_eq!(cluster.get(&cluster.client(), "fruit").unwrap(), "apple");
}

#[test]
fn the_state_folder_of_another_store_is_refused_in_plain_words() {
    let mut cluster = NodeCluster::start();
    let ids = [0, 1].map(|at| cluster.store(at).store_id());
    cluster.stores.clear();
    fs::remove_dir_all(cluster.dir(0).join("state")).unwrap();
    fs::rename(cluster.dir(1).join("state"), cluster.dir(0).join("state")).unwrap();
    let error = cluster.open(0).err().unwrap().to_string();
    assert!(error.starts_with(&format!("the log directory belongs to store {} of cluster", ids[0])), "{error}");
    assert!(error.contains(&format!("the state directory to store {} of cluster", ids[1])), "{error}");
}

#[test]
fn an_empty_database_in_the_mount_point_is_refused_before_a_new_store_is_registered() {
    let mut cluster = NodeCluster::start();
    cluster.stores[0].take().unwrap().kill();
    let config = cluster.config(0);
    let on_damage = server::process::OnDamage::Rebuild;
    StoreNode::start_repairing(&config, on_damage, &logger(), &|| ()).unwrap().kill();
    let fresh = cluster.data.path().join("fresh");
    drop(embed::engines::open(&fresh, &config.log_engine, &config.state_engine, &logger()).unwrap());
    fs::remove_dir_all(cluster.dir(0).join("log")).unwrap();
    fs::rename(fresh.join("log"), cluster.dir(0).join("log")).unwrap();

    let error = cluster.open(0).err().unwrap();
    assert_eq!(error.code().0, "RY-STORE-010", "{error}");
    assert!(!cluster.dir(0).join("JOINING").exists());
}
