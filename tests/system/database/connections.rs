//! A database over the network.

use std::time::Duration;

use futures::executor::block_on;
use raftyard::{ConnectOptions, ErrorKind, KeyRange, Security, connect, connect_with};
use testkit::ports::free_address;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use super::suite::{self, BORDER, SECOND};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

pub fn shape() -> ClusterShape {
    ClusterShape { split_keys: vec![BORDER.to_owned()], ..ClusterShape::default().transactional().hosted() }
}

#[test]
fn the_suite_passes_connected_on_any_executor() {
    let runtime = Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::start(shape()));
    let program = || async { suite::run(connect(cluster.endpoints()).await?).await };
    block_on(program()).unwrap();
    runtime.block_on(program()).unwrap();
    // Without timers and sockets.
    Builder::new_current_thread().build().unwrap().block_on(async {
        program().await.unwrap();
        // More waits than a task of tokio may have between two yields.
        let db = connect(cluster.endpoints()).wait().unwrap();
        (0..200).for_each(|_| assert_eq!(db.get("none").wait(), Ok(None)));
    });
}

async fn forward(port: TcpListener, to: String) {
    let mut connections = JoinSet::new();
    while let Ok((mut near, _)) = port.accept().await {
        let mut far = TcpStream::connect(&to).await.unwrap();
        [&near, &far].iter().for_each(|stream| stream.set_nodelay(true).unwrap());
        connections.spawn(async move { copy_bidirectional(&mut near, &mut far).await });
    }
}

#[test]
fn the_suite_passes_through_one_port_with_tls() {
    run(async {
        let mut cluster = Cluster::start(ClusterShape { is_encrypted: true, ..shape() }).await;
        let (_, leader) = cluster.route(&mvcc::key::encode(b"n")).await;
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = port.local_addr().unwrap().to_string();
        let forwarder = tokio::spawn(forward(port, cluster.stores[(leader + 1) % 3].address.clone()));
        let security = Security::open(cluster.certificates.clone().unwrap(), None).unwrap();
        let options = ConnectOptions { security, one_address: true, timeout: 30 * SECOND, ..Default::default() };
        let db = connect_with([&address], options.clone()).await.unwrap();
        suite::run(db.clone()).await.unwrap();
        cluster.stores[leader].kill();
        db.put("n", "after the kill").await.unwrap();

        let hasty = async || {
            let db = connect_with([&address], ConnectOptions { timeout: SECOND, ..options.clone() }).await?;
            let txn = db.begin(Default::default()).await?;
            txn.get("n").await.map(|_| txn)
        };
        let txn = until("a client knows the leader", async || hasty().await.map_err(|error| error.to_string())).await;
        forwarder.abort();
        until("no other way leads to that leader", async || match txn.get("n").await {
            Err(error) if error.kind() == ErrorKind::Unavailable => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    });
}

#[test]
fn a_client_that_has_gone_leaves_no_lock_and_its_keys_expire() {
    run(async {
        let mut cluster = Cluster::start(ClusterShape { stores: 1, ..shape() }).await;
        let db = connect(cluster.endpoints()).await.unwrap();
        let tool = client::layer::transactions(cluster.pd().await);
        db.transact(async |txn| txn.put_for("a", "1", 3 * SECOND).await).await.unwrap();
        let client = db.client().unwrap();
        drop(db);
        assert_eq!(client.locks(KeyRange::all(), Duration::ZERO, 9).await, Ok(Vec::new()));
        // No client greets the new process.
        cluster.stores[0].kill();
        cluster.restart(0).await;
        until("the key and its records are gone", async || {
            match async { tool.snapshot(tool.timestamp().await?).count(KeyRange::all()).await }.await {
                Ok(0) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    });
}

#[test]
fn a_refusal_names_its_cause() {
    run(async {
        let raw = Cluster::start(ClusterShape { stores: 1, api: Some("raw"), ..shape() }).await;
        for (addresses, timeout, kind, words) in [
            (raw.endpoints(), 30 * SECOND, ErrorKind::Invalid, "the cluster is raw"),
            (Vec::new(), SECOND, ErrorKind::Invalid, "at least one"),
            (vec!["a b".to_owned()], SECOND, ErrorKind::Invalid, "host:port"),
            (vec![free_address()], SECOND / 2, ErrorKind::Unavailable, "one_address"),
        ] {
            let error = connect_with(addresses, ConnectOptions { timeout, ..Default::default() }).await.unwrap_err();
            assert!(error.kind() == kind && error.to_string().contains(words), "{error}");
        }
        raw.ctl(&["kv", "put", "a", "1"]).unwrap();
        assert_eq!(raw.ctl(&["kv", "count"]).unwrap(), "1");
        assert!(raw.ctl(&["kv", "txn", "--get", "a"]).unwrap_err().contains("has no transactions"));
    });
}

#[test]
fn a_client_with_one_address_leaves_an_entrance_that_hangs() {
    run(async {
        let cluster = Cluster::start(shape()).await;
        let options = ConnectOptions { one_address: true, timeout: 20 * SECOND, ..Default::default() };
        let (_, leader) = cluster.route(&mvcc::key::encode(b"n")).await;
        let [first, second] = [1, 2].map(|step| &cluster.stores[(leader + step) % 3]);
        let db = connect_with([&first.address, &second.address], options).await.unwrap();
        db.put("n", "1").await.unwrap();
        first.pause();
        tokio::time::timeout(20 * SECOND, db.put("n", "2")).await.unwrap().unwrap();
    });
}

#[test]
fn a_refused_ttl_leaves_a_cluster_open_for_a_database() {
    run(async {
        let cluster =
            Cluster::start(ClusterShape { stores: 1, split_keys: Vec::new(), ..ClusterShape::default().hosted() })
                .await;
        assert!(cluster.ctl(&["kv", "put", "a", "1", "--ttl", "9s"]).unwrap_err().contains("init --api txn"));
        connect(cluster.endpoints()).await.unwrap().put_for("a", "1", SECOND).await.unwrap();
    });
}
