//! The steps that the tests of a recovery share.

use std::fs;
use std::time::{Duration, Instant};

use metadata::allocate::ids::BLOCK;
use serde_json::{Value, json};

use crate::support::placement::Placement;
use crate::support::process::Process;
use crate::support::program::Program;
use crate::support::wait::until;
use crate::support::{Cluster, http};

/// A key of each region of the default shape.
pub const ONE_OF_EACH_REGION: [&str; 6] = ["a", "e", "i", "n", "s", "x"];

/// From the start of the command to the first write in each region.
const PROMISED: Duration = Duration::from_secs(90);

/// The stores that are lost for good, as `--failed` names them.
pub struct Failed(pub String);

impl Failed {
    /// The stores at these places, which must still run.
    pub async fn at(cluster: &Cluster, places: &[usize]) -> Self {
        let mut ids = Vec::new();
        for place in places {
            ids.push(cluster.store_id(*place).await);
        }
        ids.sort_unstable();
        Self(ids.iter().map(u64::to_string).collect::<Vec<_>>().join(","))
    }

    /// Starts `raftyard ctl recover` with further words.
    pub fn start(&self, cluster: &Cluster, words: &[&str]) -> Program {
        cluster.start_ctl(&cluster.endpoints(), &[&["recover", "--failed", &self.0], words].concat())
    }

    /// Runs the command, which must end with this status. Gives its words.
    pub fn run(&self, cluster: &Cluster, words: &[&str], status: i32) -> String {
        let (ended, said) = self.start(cluster, words).end();
        println!("$ raftyard ctl recover --failed {} {}\n{said}\n", self.0, words.join(" "));
        assert_eq!(ended.code(), Some(status), "{said}");
        said
    }

    /// One command must bring the writes back in time. Gives its words.
    pub async fn recover(&self, cluster: &Cluster, accept: &str) -> String {
        let began = Instant::now();
        let said = self.run(cluster, &["--accept", accept], 0);
        assert!(said.contains("All keys are served again"), "{said}");
        until("each region takes a write", async || {
            ONE_OF_EACH_REGION
                .iter()
                .try_for_each(|key| cluster.ctl(&["put", &format!("{key}/after"), "the recovery"]).map(drop))
        })
        .await;
        println!("writes are back {:.1?} after the start of the command", began.elapsed());
        assert!(began.elapsed() < PROMISED);
        said
    }
}

/// The words of the table's row for a range, without the range.
pub fn row(said: &str, range: &str) -> String {
    let row = said.lines().find_map(|line| line.strip_prefix(range));
    row.unwrap_or_else(|| panic!("no row for {range}:\n{said}")).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Writes a key of each region.
pub async fn write(cluster: &Cluster, value: &str) {
    let client = cluster.raw_client().await;
    for key in ONE_OF_EACH_REGION {
        until("a write", async || client.put(key, value.to_owned()).await.map_err(|error| error.to_string())).await;
    }
}

/// What a store tells about the recoveries that it has seen: the banned stores, and the number of recovery-fenced
/// replicas.
pub async fn traces(store: &Process) -> (Value, Value) {
    let status = until("the store answers", async || http::json(&store.status_address, "/status?vitals").await).await;
    (status["vitals"]["banned"].clone(), status["vitals"]["cordoned"].clone())
}

/// The format version in the log engine's `FORMAT` file.
pub fn format_of(store: &Process) -> u8 {
    fs::read(store.data_dir.join("log/FORMAT")).unwrap()[0]
}

/// Waits until a store has no replica of the region with a key.
pub async fn until_gone(cluster: &Cluster, place: usize, key: &str) {
    let path = format!("/region/{}", cluster.route(key.as_bytes()).await.0.descriptor.id);
    until("the store has removed its replica", async || match cluster.stores[place].get(&path).await? {
        (404, _) => Ok(()),
        (_, body) => Err(body),
    })
    .await;
}

/// A failed store comes back, or goes on. It must end by itself, and so must its next start.
pub async fn is_refused(cluster: &mut Cluster, place: usize) {
    let (is_hosted, store) = (cluster.shape.is_hosted, &mut cluster.stores[place]);
    for _ in 0..2 {
        if !store.is_running() {
            store.start();
        }
        let ended = store.end().await;
        // A single coordinator refuses the store before it meets a survivor.
        let code = if is_hosted { "RY-STORE-008" } else { "RY-COORDINATOR-010" };
        assert!(!ended.status.success() && ended.log.contains(code), "{}", ended.log);
        assert_eq!(store.data_dir.join("BANNED").exists(), is_hosted);
    }
    println!("{}", store.log_of_this_start().lines().last().unwrap());
}

/// Adds empty stores, and waits until all regions have their replicas. A hosted coordinator must have been recovered.
pub async fn heal(cluster: &mut Cluster, stores: usize) {
    let is_hosted = cluster.shape.is_hosted;
    add_stores(cluster, stores, is_hosted).await;
}

/// The same for any coordinator. One that has kept its quorum knows all stores, and may give small ids.
pub async fn add_stores(cluster: &mut Cluster, stores: usize, is_coordinator_recovered: bool) {
    Placement::of(cluster).await.configure(json!({ "halt-scheduling": false })).await;
    for _ in 0..stores {
        let place = cluster.add_store().await;
        let id = cluster.store_id(place).await;
        assert!(!is_coordinator_recovered || id > BLOCK, "a lost store may have the id {id} (C16)");
    }
    cluster.healthy().await;
    cluster.assert_no_panic();
}
