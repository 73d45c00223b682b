//! How stores join, die, and come back.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use observe::Registry;
use server::{CoordinatorNode, NodeError, StoreNode};
use store::StoreState;
use testkit::wait::until;

use super::cluster::{NodeCluster, coordinator_config, http_get, http_post, logger, store_config};

const KEYS: [&str; 4] = ["apple", "kiwi", "quince", "zucchini"];

#[test]
fn a_killed_store_comes_back_with_its_data() {
    let mut cluster = NodeCluster::start();
    let client = cluster.client();
    KEYS.iter().for_each(|key| cluster.put(&client, key, "first"));
    for at in 0..3 {
        let id = cluster.stores[at].as_ref().unwrap().store_id();
        cluster.stores[at].take().unwrap().kill();
        KEYS.iter().for_each(|key| cluster.put(&client, key, &format!("without-{at}")));
        let store = cluster.open(at).unwrap();
        assert_eq!(store.store_id(), id);
        until("the replay", || store.handle().state() == StoreState::Serving);
        cluster.stores[at] = Some(store);
        KEYS.iter().for_each(|key| assert_eq!(cluster.get(&client, key).unwrap(), format!("without-{at}")));
    }
}

#[test]
fn all_killed_at_once_lose_nothing() {
    let mut cluster = NodeCluster::start();
    let client = cluster.client();
    for round in 0..50 {
        KEYS.iter().for_each(|key| cluster.put(&client, &format!("{key}{round}"), &round.to_string()));
    }
    for at in 0..3 {
        cluster.stores[at].take().unwrap().kill();
    }
    for at in 0..3 {
        cluster.stores[at] = Some(cluster.open(at).unwrap());
    }
    for round in 0..50 {
        for key in KEYS {
            assert_eq!(cluster.get(&client, &format!("{key}{round}")).unwrap(), round.to_string());
        }
    }
}

#[test]
fn writes_go_on_without_the_coordinator() {
    let mut cluster = NodeCluster::start();
    let client = cluster.client();
    KEYS.iter().for_each(|key| cluster.put(&client, key, "before"));
    let id = cluster.coordinator.as_ref().unwrap().cluster_id();
    cluster.coordinator.take().unwrap().kill();
    KEYS.iter().for_each(|key| cluster.put(&client, key, "without it"));
    // Each store in turn, so that no connection between two of them is left from before.
    for at in 0..3 {
        cluster.stores[at].take().unwrap().kill();
        let store = cluster.open(at).unwrap();
        until("the replay", || store.handle().state() == StoreState::Serving);
        cluster.stores[at] = Some(store);
        KEYS.iter().for_each(|key| cluster.put(&client, key, "meanwhile"));
    }
    let config = coordinator_config(cluster.data.path(), &cluster.coordinator_address);
    let again = CoordinatorNode::start(&config, &Registry::new(), &logger()).unwrap();
    assert_eq!(again.cluster_id(), id);
    cluster.coordinator = Some(again);
    let fresh = cluster.client();
    KEYS.iter().for_each(|key| assert_eq!(cluster.get(&fresh, key).unwrap(), "meanwhile"));
}

#[test]
fn a_start_tells_what_it_waits_for() {
    let coordinator = testkit::ports::free_address();
    let status = testkit::ports::free_address();
    let data = tempfile::tempdir().unwrap();
    let mut config = store_config(data.path(), &coordinator, "127.0.0.1:0");
    config.server.status_addr = status.clone();
    // It waits for ever; its thread ends with the test.
    std::thread::spawn(move || StoreNode::start(&config, &Registry::new(), &logger()).map(|_| ()));
    until("the status port", || std::net::TcpStream::connect(&status).is_ok());
    until("the reason", || http_get(&status, "/readyz").contains("looks for the coordinator"));
    assert!(http_get(&status, "/readyz").starts_with("HTTP/1.1 503"));
    assert!(http_get(&status, "/livez").starts_with("HTTP/1.1 200"));
}

#[test]
fn a_store_without_a_quorum_says_so() {
    let mut cluster = NodeCluster::start();
    let status = cluster.store(0).status_address().to_owned();
    until("leaders", || http_get(&status, "/readyz").ends_with("{\"ready\":true}"));
    cluster.stores[1].take().unwrap().kill();
    cluster.stores[2].take().unwrap().kill();
    until("the news", || http_get(&status, "/readyz").starts_with("HTTP/1.1 503"));
    let (ready, regions) = (http_get(&status, "/readyz"), cluster.store(0).handle().regions());
    let ids: Vec<String> = regions.iter().map(|view| view.descriptor.id.to_string()).collect();
    assert!(ready.contains("no region of the store has a leader"), "{ready}");
    assert!(ids.iter().all(|id| ready.contains(id.as_str())), "{ids:?} {ready}");
    let metric = format!("raftyard_regions_without_leader{{store=\"{}\"}} {}", cluster.store(0).store_id(), ids.len());
    let metrics = http_get(&status, "/metrics");
    assert!(metrics.contains(&metric), "{metrics}");
    cluster.stores[1] = Some(cluster.open(1).unwrap());
    until("a quorum", || http_get(&status, "/readyz").starts_with("HTTP/1.1 200"));
    until("leaders", || cluster.store(0).handle().leaderless().is_empty());
}

#[test]
fn a_restarted_store_is_not_ready_before_it_has_heard_its_leaders() {
    // No region counts as without a leader within the test.
    let mut cluster = NodeCluster::with(|config| config.raftstore.election_ticks = 250);
    (0..3).for_each(|at| cluster.stores[at].take().unwrap().kill());
    let store = cluster.open(0).unwrap();
    until("the replay", || store.handle().state() == StoreState::Serving);
    let ready = http_get(store.status_address(), "/readyz");
    assert!(ready.starts_with("HTTP/1.1 503") && ready.contains("3 regions wait for a leader"), "{ready}");
}

#[test]
fn a_removed_store_is_not_ready() {
    let mut cluster = NodeCluster::with(|config| config.raftstore.pd_store_heartbeat_interval_ms = 100);
    // The new store stays empty, so that it is gone at once.
    let paused = http_post(&cluster.coordinator_address, "/pd/api/v1/balance/pauses/all", "{}");
    assert!(paused.starts_with("HTTP/1.1 200"), "{paused}");
    let at = cluster.add_store();
    let (status, id) = (cluster.store(at).status_address(), cluster.store(at).store_id());
    until("readiness", || http_get(status, "/readyz").starts_with("HTTP/1.1 200"));
    let answer = http_post(&cluster.coordinator_address, &format!("/pd/api/v1/store/{id}/state?state=Offline"), "");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    until("the news", || http_get(status, "/readyz").contains("removed from the cluster"));
    assert!(http_get(status, "/readyz").starts_with("HTTP/1.1 503"));
    assert!(http_get(status, "/status").contains(r#""state":"removed""#));
}

#[test]
fn a_graceful_stop_moves_leaders_and_needs_no_replay() {
    let mut cluster = NodeCluster::start();
    let client = cluster.client();
    KEYS.iter().for_each(|key| cluster.put(&client, key, "first"));
    cluster.stores[0].take().unwrap().stop(&mut |_| {}).unwrap();
    KEYS.iter().for_each(|key| cluster.put(&client, key, "second"));
    let store = cluster.open(0).unwrap();
    assert_eq!(store.handle().counts().replaying, 0);
    cluster.stores[0] = Some(store);
    KEYS.iter().for_each(|key| assert_eq!(cluster.get(&client, key).unwrap(), "second"));
}

#[test]
fn a_wiped_disk_does_not_come_back_under_its_old_id() {
    let mut cluster = NodeCluster::start();
    let client = cluster.client();
    KEYS.iter().for_each(|key| cluster.put(&client, key, "kept"));
    cluster.stores[0].take().unwrap().kill();
    std::fs::remove_dir_all(cluster.dir(0)).unwrap();
    let error = cluster.open(0).map(|_| ()).unwrap_err().to_string();
    assert!(error.contains("address"), "the address is still that of the store that was lost: {error}");
    KEYS.iter().for_each(|key| assert_eq!(cluster.get(&client, key).unwrap(), "kept"));
}

#[test]
fn directories_of_others_are_refused() {
    let mut cluster = NodeCluster::start();
    let other = NodeCluster::start();
    cluster.stores[0].take().unwrap().kill();
    let config = store_config(&cluster.dir(0), &other.coordinator_address, "127.0.0.1:0");
    let error = StoreNode::start(&config, &Registry::new(), &logger()).map(|_| ()).unwrap_err();
    assert!(matches!(error, NodeError::OtherCluster { .. }), "{error}");
    let config = store_config(&cluster.dir(1), &cluster.coordinator_address, "127.0.0.1:0");
    let error = StoreNode::start(&config, &Registry::new(), &logger()).map(|_| ()).unwrap_err().to_string();
    assert!(error.contains("in use by another process"), "{error}");
}

/// A client that lost its power answers no probe. Until then it may send much ahead of the answers.
#[test]
fn a_silent_client_is_given_up_and_a_far_one_may_send_ahead() {
    let cluster = NodeCluster::start();
    let mut client = TcpStream::connect(cluster.store(0).address()).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    // The connection's beginning, and no settings of its own.
    client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    let mut heard = Vec::new();
    // Ends with the connection, in whatever way the store closes it.
    let _end = client.read_to_end(&mut heard);
    // Setting 4, of a stream's window, is 8 MiB.
    assert_eq!(heard[3], 4, "the first frame holds the settings: {heard:?}");
    assert!(heard.windows(6).any(|setting| setting == [0, 4, 0, 0x80, 0, 0]), "{heard:?}");
}

#[test]
fn every_status_path_answers() {
    static ASKED: AtomicU64 = AtomicU64::new(0);
    let cluster = NodeCluster::start();
    let store = cluster.stores[0].as_ref().unwrap();
    until("the store to serve", || http_get(store.status_address(), "/readyz").starts_with("HTTP/1.1 200"));
    let region = store.handle().regions()[0].descriptor.id;
    let addresses = [store.status_address(), cluster.coordinator.as_ref().unwrap().status_address()];
    for (address, paths) in addresses.into_iter().zip([&["/regions", &format!("/region/{region}")][..], &[]]) {
        for path in ["/metrics", "/status", "/livez", "/readyz", "/config"].iter().chain(paths) {
            let answer = http_get(address, path);
            assert!(answer.starts_with("HTTP/1.1 200"), "{address}{path}: {answer}");
            ASKED.fetch_add(1, Ordering::Relaxed);
        }
    }
    assert_eq!(ASKED.load(Ordering::Relaxed), 12);
    assert!(http_get(addresses[0], "/metrics").contains("raftyard_append_log_duration_seconds"));
    assert!(http_get(addresses[1], "/metrics").contains("raftyard_pd_"));
}
