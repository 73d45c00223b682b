//! A bank under the faults of a plan, beside a follower that is killed now and then. Restores at random times must
//! equal the snapshots that were read at these times. Old versions live for seconds, so only the follower's hold keeps
//! the changes for it.

use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tokio::time::sleep;
use txn::{Client, Transaction};
use types::seed::Rng;
use types::{KeyRange, Timestamp};

use super::disturber::Disturber;
use super::network::Network;
use super::plan;
use crate::support::settings::{minutes, pause};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, program};

const SHORT_LENGTH: Duration = Duration::from_secs(8);
const RESTORES: usize = 5;
const ACCOUNTS: u64 = 24;

type Pairs = Vec<(Bytes, Bytes)>;

pub async fn round(seed: u64, network: Box<dyn Network>) {
    let length = if minutes() == 0 { SHORT_LENGTH } else { super::LENGTH };
    let is_hosted = !seed.is_multiple_of(2);
    let steps = plan::draw(seed, length, super::STORES, is_hosted, network.abilities());
    let split_keys = ["account/08", "account/16"].map(String::from).to_vec();
    let shape =
        ClusterShape { split_keys, is_hosted, ..super::shape(seed).transactional() }.setting("GC__LIFE_TIME", "3s");
    let mut disturber = Disturber::start(shape, network).await;
    let client = client::layer::transactions(disturber.cluster.pd().await);

    let directory = tempfile::tempdir().unwrap();
    let [folder, key] = ["backup", "key"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&key, "5a".repeat(32)).unwrap();
    let endpoints = disturber.cluster.endpoints().join(",");
    let follow = [
        "ctl",
        "--pd",
        &endpoints,
        "backup",
        "follow",
        &folder,
        "--key-file",
        &key,
        "--every",
        "300ms",
        "--renew",
        "4s",
    ];
    let mut follower = program::Program::start(&follow, "");
    follower.wait_for("saved up to");

    let snapshots = Mutex::new(Vec::new());
    let mut kills = 0;
    let mut rng = Rng::new(seed);
    let kill = async {
        loop {
            sleep(Duration::from_millis(500 + rng.below(4000))).await;
            follower.signal(libc::SIGKILL);
            sleep(Duration::from_millis(rng.below(2000))).await;
            follower = program::Program::start(&follow, "");
            kills += 1;
        }
    };
    let disturb = async {
        disturber.disturb(&steps).await;
        let has_enough = || Some(snapshots.lock().unwrap().len()).filter(|count| *count >= RESTORES);
        until("snapshots were read", async || has_enough().ok_or("too few".to_owned())).await;
    };
    tokio::select! {
        _ = async { tokio::join!(kill, teller(&client, seed), teller(&client, seed + 1), sample(&client, &snapshots)) } => {}
        () = disturb => {}
    }
    drop(follower);
    let once = [&follow[3..], &["--once"]].concat();
    until("the backup reaches the present", async || disturber.cluster.ctl(&once)).await;
    println!("{kills} kills; {}", disturber.cluster.ctl(&["backup", "list", &folder, "--key-file", &key]).unwrap());
    disturber.cluster.assert_no_panic();
    drop(disturber);

    check_restores(&folder, &key, snapshots.into_inner().unwrap(), rng).await;
}

/// Restores a backup into a new cluster, at the times of some snapshots.
pub async fn check_restores(folder: &str, key: &str, mut snapshots: Vec<(Timestamp, Pairs)>, mut rng: Rng) {
    let shape = ClusterShape { stores: 1, ..ClusterShape::default() }.transactional();
    // With the same prefix, restored keys could expire before the comparison.
    let target = Cluster::start(shape.setting("TXN__LEASE_PREFIX", "other/leases/")).await;
    let reader = client::layer::transactions(target.pd().await);
    target.ctl(&["backup", "verify", folder, "--key-file", key]).unwrap();
    let sampled = snapshots.len();
    // A kill right after a new base may leave a short time between two generations (K12).
    let spans = spans(&target.ctl(&["--json", "backup", "list", folder, "--key-file", key]).unwrap());
    snapshots.retain(|(at, _)| spans.iter().any(|span| span.contains(&at.get())));
    assert!(2 * snapshots.len() > sampled, "{spans:?} have only {} of {sampled} snapshots", snapshots.len());
    for _ in 0..RESTORES.min(snapshots.len()) {
        let (at, mut pairs) = snapshots.swap_remove(rng.below(snapshots.len() as u64) as usize);
        let time = jiff::Timestamp::from_millisecond(at.physical_ms() as i64).unwrap();
        let time = time.display_with_offset(jiff::tz::offset(-7)).to_string();
        println!("{}", target.ctl(&["restore", folder, "--key-file", key, "--replace", "--at", &time]).unwrap());
        let restored =
            reader.snapshot(reader.timestamp().await.unwrap()).scan(KeyRange::all(), usize::MAX).await.unwrap();
        // A restore of the etcd port's keys leaves this marker, until a gateway has adopted them.
        if pairs.iter().any(|(key, _)| key.starts_with(b"etcd/")) {
            pairs.push((Bytes::from_static(b"etcd/reset"), Bytes::new()));
            pairs.sort();
        }
        assert!(restored == pairs, "the restore at {time} has {restored:?}, and the cluster had {pairs:?}");
    }
}

/// The timestamps that can be restored, from the JSON of `ctl backup list`.
fn spans(listed: &str) -> Vec<RangeInclusive<u64>> {
    let listed: Value = serde_json::from_str(listed).unwrap_or_else(|_| panic!("no JSON: {listed}"));
    let span = |generation: &Value| {
        let span = &generation["span"];
        Some(span["from_timestamp"].as_u64()?..=span["to_timestamp"].as_u64()?)
    };
    listed["generations"].as_array().unwrap().iter().filter_map(span).collect()
}

/// Moves money. An account without money is deleted, so the segments have deletes.
pub async fn teller(client: &Client, seed: u64) {
    let mut rng = Rng::new(seed);
    loop {
        let from = rng.below(ACCOUNTS);
        let to = (from + 1 + rng.below(ACCOUNTS - 1)) % ACCOUNTS;
        let transfer = |txn: Transaction| async move {
            for (account, amount) in [(from, -1), (to, 1)] {
                let key = format!("account/{account:02}");
                let before =
                    txn.get(key.clone()).await?.map_or(0, |text| str::from_utf8(&text).unwrap().parse().unwrap());
                match before + amount {
                    0 => txn.delete(key),
                    balance => txn.put(key, i64::to_string(&balance)),
                }
            }
            Ok::<_, txn::Error>(())
        };
        // The faults fail many transfers.
        drop(client.transact(transfer).await);
        sleep(pause().max(Duration::from_millis(2))).await;
    }
}

/// Reads the history at whole milliseconds, as people can name them.
pub async fn sample(client: &Client, snapshots: &Mutex<Vec<(Timestamp, Pairs)>>) {
    loop {
        sleep(Duration::from_millis(200)).await;
        let Ok(now) = client.timestamp().await else { continue };
        let at = Timestamp::from_parts(now.physical_ms(), 0);
        if let Ok(pairs) = client.snapshot(at).scan(KeyRange::all(), usize::MAX).await {
            snapshots.lock().unwrap().push((at, pairs));
        }
    }
}
