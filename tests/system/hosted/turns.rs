//! Takes each server away in turn, while it leads the coordinator.

use std::time::Duration;

use serde_json::Value;
use tikv_client::{CheckLevel, RawClient, TransactionClient, TransactionOptions};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::support::settings::is_long;
use crate::support::timestamps::Timestamps;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

/// A key of each region of the default shape. No load writes them.
const KEYS: [&str; 6] = ["a?", "e?", "i?", "n?", "s?", "x?"];
/// A client may wait for a paused server without end. Each further attempt gets twice the time: new clients open many
/// connections, which takes seconds with TLS on a busy machine.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
const LONGEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a server stays away in `make test-long`: longer than the deadlines of the clients.
const LONG_ABSENCE: Duration = Duration::from_secs(4);

/// How a server goes away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill,
    Pause,
}

/// Does it to each server. Prints the times until TiKV's client had a timestamp, and until it had an answer of every
/// region.
///
/// # Panics
/// When timestamps go back.
pub async fn in_turn(cluster: &mut Cluster, fault: Fault) {
    let timestamps = Timestamps::start(cluster, 2);
    let mut outages = Vec::new();
    for victim in 0..cluster.stores.len() {
        cluster.lead_coordinator(victim).await;
        let mut others = cluster.endpoints();
        others.remove(victim);
        let mut probe = Some(Probe::served(None, cluster, &others).await);
        if is_long() {
            // A client that has just connected does not look for another leader.
            sleep(Duration::from_millis(1100)).await;
        }
        let begin = Instant::now();
        match fault {
            Fault::Kill => cluster.stores[victim].kill(),
            Fault::Pause => {
                cluster.stores[victim].pause();
                probe = None;
            }
        }
        let probe = Probe::served(probe, cluster, &others).await;
        outages.push((probe.stamped - begin, begin.elapsed()));
        if is_long() {
            sleep_until(begin + LONG_ABSENCE).await;
        }
        match fault {
            Fault::Kill => cluster.restart(victim).await,
            Fault::Pause => cluster.stores[victim].resume(),
        }
    }
    let (given, failed) = timestamps.finish().await;
    println!(
        "{fault:?}: a timestamp and all regions after {outages:.2?}; {given} timestamps, {failed} failed requests for one"
    );
}

/// A store that leads no region may still lead the coordinator.
#[test]
fn an_eviction_ends_when_the_coordinator_has_left_too() {
    run(async {
        let cluster = Cluster::start(ClusterShape::default().hosted()).await;
        let store = cluster.store_id(0).await;
        let id = store.to_string();
        let evict = || cluster.ctl(&["--timeout", "120", "scheduler", "evict", &id]);
        cluster.ctl(&["scheduler", "pause", "leaders"]).unwrap();
        until("the leaders leave", async || evict()).await;
        cluster.ctl(&["scheduler", "unevict", &id]).unwrap();
        cluster.lead_coordinator(0).await;
        evict().unwrap();
        let shown: Value = serde_json::from_str(&cluster.ctl(&["coordinator", "--json"]).unwrap()).unwrap();
        assert!(shown["leader"].as_u64().is_some_and(|leader| leader != store), "{shown}");
    });
}

/// TiKV's clients, with their connections and routes.
struct Probe {
    transactional: TransactionClient,
    /// Only in a raw cluster.
    raw: Option<RawClient>,
    /// When the last timestamp came.
    stamped: Instant,
}

impl Probe {
    /// Gives the clients back when they were served. Without `known` ones, new clients begin at `endpoints`.
    async fn served(mut known: Option<Self>, cluster: &Cluster, endpoints: &[String]) -> Self {
        let mut limit = FIRST_TIMEOUT;
        until("the servers serve", async || {
            let attempt = async {
                let mut probe = match known.take() {
                    Some(probe) => probe,
                    None => Self::connect(cluster, endpoints).await?,
                };
                probe.read().await.map(|()| probe)
            };
            let Ok(answer) = timeout(limit, attempt).await else {
                limit = LONGEST_TIMEOUT.min(2 * limit);
                return Err("there is no answer".to_owned());
            };
            answer.map_err(|error| error.to_string())
        })
        .await
    }

    async fn connect(cluster: &Cluster, endpoints: &[String]) -> tikv_client::Result<Self> {
        let transactional = TransactionClient::new_with_config(endpoints.to_vec(), cluster.tikv_config()).await?;
        let raw = match cluster.shape.api {
            Some("txn") => None,
            _ => Some(RawClient::new_with_config(endpoints.to_vec(), cluster.tikv_config()).await?),
        };
        Ok(Self { transactional, raw, stamped: Instant::now() })
    }

    /// Key by key, because the client leaves keys without a route out of a batch.
    async fn read(&mut self) -> tikv_client::Result<()> {
        let options = TransactionOptions::new_optimistic().drop_check(CheckLevel::None);
        let mut snapshot = self.transactional.snapshot(self.transactional.current_timestamp().await?, options);
        self.stamped = Instant::now();
        for key in KEYS.map(String::from) {
            match &self.raw {
                Some(raw) => raw.get(key).await?,
                None => snapshot.get(key).await?,
            };
        }
        Ok(())
    }
}
