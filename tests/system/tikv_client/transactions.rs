//! The transactions of tikv-client. This client accepts no fall back from async commit or 1PC, repeats few region
//! errors, and finishes no async commit of another client.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::kvrpcpb::{Context, Mutation, PrewriteRequest};
use proto::metapb;
use proto::tikvpb::tikv_client::TikvClient;
use tikv_client::{
    CheckLevel, Error, KvPair, Timestamp, TimestampExt, Transaction, TransactionClient, TransactionOptions,
};

use super::{between, pairs, texts};
use crate::support::placement::Placement;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

/// Long enough for a store to notice a reader, also on a busy machine.
const LIFE_TIME: Duration = Duration::from_secs(3);

#[test]
fn transactions_in_every_style() {
    run(async {
        let cluster = Cluster::start(ClusterShape::default().transactional()).await;
        // The locks of dead clients are written without a second try.
        Placement::of(&cluster).await.pause_schedulers().await;
        let client = Client(TransactionClient::new(cluster.endpoints()).await.unwrap());
        commits(&cluster, &client).await;
        scans(&client).await;
        conflicts(&client).await;
        deadlock(&cluster, &client).await;
        dead_async_commits(&cluster, &client).await;
        raw_client(&cluster, &client).await;
        client.0.unsafe_destroy_range(..).await.unwrap();
        assert_eq!(client.get("a0").await.unwrap(), None);
        cluster.assert_no_panic();
    });
}

/// This client names all keys in the primary lock of an async commit, and locks or rolls back all keys of a region at
/// once.
#[test]
fn large_transactions() {
    run(async {
        let cluster = Cluster::start(ClusterShape { stores: 1, ..ClusterShape::default().transactional() }).await;
        let config = cluster.tikv_config().with_timeout(Duration::from_secs(30));
        let client = Client(TransactionClient::new_with_config(cluster.endpoints(), config).await.unwrap());
        let keys: Vec<String> = (0..25_000).map(|number| format!("{number:043}")).collect();

        let mut locker = client.begin(pessimistic()).await;
        locker.lock_keys(keys.clone()).await.unwrap();
        locker.rollback().await.unwrap();

        let mut undone = client.begin(optimistic()).await;
        undone.lock_keys(keys.clone()).await.unwrap();
        undone.rollback().await.unwrap();

        let pairs: Vec<(&str, &str)> = keys[..7000].iter().map(|key| (key.as_str(), "value")).collect();
        client.write(optimistic().use_async_commit(), &pairs).await.unwrap();
        until("the last key is committed", async || client.get(&keys[6999]).await.map_err(|error| error.to_string()))
            .await
            .expect("the key has a value");
        cluster.assert_no_panic();
    });
}

#[test]
fn old_versions_go_but_those_of_a_long_reader() {
    run(async {
        let shape = ClusterShape { stores: 1, ..ClusterShape::default().transactional() };
        let cluster = Cluster::start(shape.setting("GC__LIFE_TIME", LIFE_TIME.as_millis())).await;
        let client = Client(TransactionClient::new(cluster.endpoints()).await.unwrap());
        let write = async |value: &str| client.write(optimistic(), &[("key", value)]).await.unwrap();
        let forgotten = write("forgotten").await;
        let read = write("read").await;
        write("newest").await;

        let pd = cluster.pd().await;
        until("a resolve-locks pass has come as far as the reader allows", async || {
            assert_eq!(client.get_at("key", &read).await.unwrap().as_deref(), Some("read"));
            let points = pd.safe_points().await.map_err(|error| error.to_string())?;
            if points.gc.0 > forgotten.version() { Ok(()) } else { Err(format!("the safe points are {points:?}")) }
        })
        .await;
        until("the store has learnt the safe point", async || {
            assert_eq!(client.get_at("key", &read).await.unwrap().as_deref(), Some("read"));
            client.get_at("key", &forgotten).await.err().ok_or_else(|| "it serves an older read".to_owned())
        })
        .await;
        assert_refused(client.get_at("key", &forgotten).await, "safe point");

        until("both old versions are collected after the reader's last read", async || {
            let swept = metric(&cluster, "raftyard_txn_swept_keys_total").await;
            if swept > 1.0 { Ok(()) } else { Err(format!("the safe points are {:?}", pd.safe_points().await)) }
        })
        .await;
        assert_refused(client.get_at("key", &read).await, "safe point");
        assert_eq!(client.get("key").await.unwrap().as_deref(), Some("newest"));
        cluster.assert_no_panic();
    });
}

/// The stores must use the protocol that was asked for, and keep the older versions.
async fn commits(cluster: &Cluster, client: &Client) {
    let long = "long".repeat(1000);
    for (mode, base) in [("optimistic", optimistic()), ("pessimistic", pessimistic())] {
        let protocols = [
            ("two_phase", base.clone(), "z"),
            ("async", base.clone().use_async_commit(), "z"),
            ("one_phase", base.use_async_commit().try_one_pc(), "b"),
        ];
        for (protocol, options, letter) in protocols {
            let (first, second) = (format!("a/{mode}/{protocol}"), format!("{letter}/{mode}/{protocol}"));
            let commits = format!("raftyard_txn_commits_total{{type=\"{protocol}\"");
            let before = metric(cluster, &commits).await;
            let at = client.write(options, &[(&first, "short"), (&second, long.as_str())]).await.unwrap();
            let earlier = Timestamp::from_version(at.version() - 1);
            for (key, value) in [(&first, "short"), (&second, long.as_str())] {
                assert_eq!(client.get(key).await.unwrap().as_deref(), Some(value), "{key}");
                assert_eq!(client.get_at(key, &earlier).await.unwrap(), None, "{key}");
            }
            assert!(metric(cluster, &commits).await > before, "no {mode} commit is counted as {protocol}");
        }
    }
    client.0.unsafe_destroy_range(..).await.unwrap();
}

async fn scans(client: &Client) {
    let mut pairs = pairs();
    let written: Vec<_> = pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    client.write(optimistic(), &written).await.unwrap();
    let mut txn = client.begin(optimistic()).await;
    for key in ["c6", "d0", "r9"] {
        pairs.remove(key);
        txn.delete(key.to_owned()).await.unwrap();
    }
    txn.commit().await.unwrap();

    let mut snapshot = client.0.snapshot(client.now().await, optimistic());
    client.write(optimistic(), &[("d0", "newer"), ("e0", "newer")]).await.unwrap();
    let range = || "c5".to_owned().."s2".to_owned();
    let mut wanted = between(&pairs, "c5", "s2");
    assert_eq!(texts(snapshot.scan(range(), 1000).await.unwrap().collect()), wanted);
    assert_eq!(texts(snapshot.scan(range(), 57).await.unwrap().collect()), wanted[..57]);
    wanted.reverse();
    assert_eq!(texts(snapshot.scan_reverse(range(), 1000).await.unwrap().collect()), wanted);
    assert_eq!(texts(snapshot.scan_reverse(range(), 57).await.unwrap().collect()), wanted[..57]);
    let all: Vec<KvPair> = snapshot.batch_get(super::pairs().into_keys()).await.unwrap().collect();
    assert_eq!(texts(all).into_iter().collect::<BTreeMap<_, _>>(), pairs);
}

async fn conflicts(client: &Client) {
    let mut late = client.begin(optimistic()).await;
    client.write(optimistic(), &[("conflict", "first")]).await.unwrap();
    late.put("conflict".to_owned(), "late").await.unwrap();
    assert_refused(late.commit().await, "WriteConflict");
    let mut insert = client.begin(optimistic()).await;
    insert.insert("conflict".to_owned(), "again").await.unwrap();
    assert_refused(insert.commit().await, "AlreadyExist");
    assert_eq!(client.get("conflict").await.unwrap().as_deref(), Some("first"));
}

/// One transaction waits, and another closes the cycle. The survivor gets its lock when the victim has rolled back.
async fn deadlock(cluster: &Cluster, client: &Client) {
    let (mut left, mut right) = (client.begin(pessimistic()).await, client.begin(pessimistic()).await);
    left.get_for_update("e/cycle".to_owned()).await.unwrap();
    right.get_for_update("x/cycle".to_owned()).await.unwrap();
    let is_victim = async |mut txn: Transaction, key: &str| {
        let is_victim = until("a lock or a deadlock", async || match txn.get_for_update(key.to_owned()).await {
            Ok(_) => Ok(false),
            Err(error) if format!("{error:?}").contains("Deadlock") => Ok(true),
            Err(error) => Err(error.to_string()),
        })
        .await;
        txn.rollback().await.unwrap();
        is_victim
    };
    let victims = tokio::join!(is_victim(left, "x/cycle"), is_victim(right, "e/cycle"));
    assert_ne!(victims.0, victims.1, "a cycle has one victim");
    assert!(metric(cluster, "raftyard_txn_lock_wait_duration_seconds_count").await > 0.0);
}

/// The stores finish an async commit whose client has died: with all its locks it is committed, else rolled back (T14).
async fn dead_async_commits(cluster: &Cluster, client: &Client) {
    let mut reads = Vec::new();
    for (name, prewritten, wanted) in [("whole", 2, Some("value")), ("half", 1, None)] {
        let keys = [format!("a/{name}"), format!("z/{name}")];
        let start = client.now().await.version();
        for key in &keys[..prewritten] {
            prewrite_async(cluster, key, &keys, start).await;
        }
        reads.extend(keys.map(|key| (key, wanted)));
    }
    for (key, wanted) in reads {
        let found = until("the lock is resolved", async || client.get(&key).await.map_err(|error| error.to_string()));
        assert_eq!(found.await.as_deref(), wanted, "{key}");
    }
}

/// Locks one key of an async commit for a short time.
async fn prewrite_async(cluster: &Cluster, key: &str, [primary, secondary]: &[String; 2], start: u64) {
    let (route, store) = cluster.route(&mvcc::key::encode(key.as_bytes())).await;
    let (region, leader) = (route.descriptor, route.leader.unwrap());
    let peer = metapb::Peer { id: leader.id.0, store_id: leader.store_id.0, ..Default::default() };
    let context = Context {
        region_id: region.id.0,
        region_epoch: Some(region.epoch.into()),
        peer: Some(peer),
        ..Default::default()
    };
    let request = PrewriteRequest {
        context: Some(context),
        mutations: vec![Mutation { key: key.to_owned().into(), value: "value".into(), ..Default::default() }],
        primary_lock: primary.clone().into(),
        secondaries: if key == primary { vec![secondary.clone().into()] } else { Vec::new() },
        start_version: start,
        lock_ttl: 100,
        use_async_commit: true,
        ..Default::default()
    };
    let mut stub = TikvClient::connect(format!("http://{}", cluster.stores[store].address)).await.unwrap();
    let answer = stub.kv_prewrite(request).await.unwrap().into_inner();
    assert!(answer.min_commit_ts > start, "{answer:?}");
}

/// A raw client is told the cluster's kind, and its range delete finds no key (T21).
async fn raw_client(cluster: &Cluster, client: &Client) {
    let raw = cluster.tikv_client().await;
    assert_refused(raw.put("a0".to_owned(), "raw").await, "txn");
    assert_refused(raw.get("a0".to_owned()).await, "txn");
    raw.delete_range(..).await.unwrap();
    assert_eq!(client.get("a0").await.unwrap().as_deref(), Some("value of a0"));
}

struct Client(TransactionClient);

impl Client {
    async fn begin(&self, options: TransactionOptions) -> Transaction {
        self.0.begin_with_options(options).await.unwrap()
    }

    async fn now(&self) -> Timestamp {
        self.0.current_timestamp().await.unwrap()
    }

    /// Returns the timestamp of the commit.
    async fn write(&self, options: TransactionOptions, pairs: &[(&str, &str)]) -> Result<Timestamp, Error> {
        let mut txn = self.begin(options).await;
        for &(key, value) in pairs {
            txn.put(key.to_owned(), value).await?;
        }
        Ok(txn.commit().await?.expect("a commit with writes has a timestamp"))
    }

    async fn get(&self, key: &str) -> Result<Option<String>, Error> {
        self.get_at(key, &self.now().await).await
    }

    async fn get_at(&self, key: &str, at: &Timestamp) -> Result<Option<String>, Error> {
        let value = self.0.snapshot(at.clone(), optimistic()).get(key.to_owned()).await?;
        Ok(value.map(|value| String::from_utf8(value).unwrap()))
    }
}

fn optimistic() -> TransactionOptions {
    TransactionOptions::new_optimistic().drop_check(CheckLevel::None)
}

fn pessimistic() -> TransactionOptions {
    TransactionOptions::new_pessimistic().drop_check(CheckLevel::None)
}

/// A metric, summed over all stores.
async fn metric(cluster: &Cluster, name: &str) -> f64 {
    let mut sum = 0.0;
    for store in 0..cluster.stores.len() {
        sum += cluster.metric(store, name).await;
    }
    sum
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, words: &str) {
    let told = format!("{result:?}");
    assert!(result.is_err() && told.contains(words), "no error with {words:?}: {told}");
}
