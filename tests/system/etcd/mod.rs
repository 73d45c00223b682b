//! The etcd port: against a real etcd as the model, under etcd's own tools, under Kubernetes and Patroni, and at its
//! bounds. Without `etcd`, `etcdctl` or `curl` the tests that need them print that they skip.

mod bounds;
pub mod calls;
mod clients;
mod contention;
mod elections;
mod history;
mod keys;
mod kubernetes;
mod memory;
mod model;
mod moving;
mod outages;
mod patroni;
mod requests;
pub mod streams;
mod tools;

use std::process::Command;

use tempfile::TempDir;
use testkit::ports::free_address;

use self::calls::{Endpoint, Wire};
use crate::support::placement::{Placement, check_cover};
use crate::support::process::Process;
use crate::support::program::Program;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape};

const PORT: &str = "ETCD__ADDR";

pub fn is_missing(tool: &str) -> bool {
    let is_missing = Command::new(tool).arg("--help").output().is_err();
    if is_missing {
        println!("skipped: {tool} cannot be run; on Debian install etcd-server, etcd-client and curl");
    }
    is_missing
}

/// Stores that host their coordinator, each with an etcd port. No flag names the kind: the port implies it.
pub struct Fronts {
    pub cluster: Cluster,
    /// The etcd port of each store.
    pub addresses: Vec<String>,
}

impl Fronts {
    /// The clients' keys are divided among regions at these keys.
    pub async fn start(shape: ClusterShape, borders: &[&str]) -> Self {
        Self::start_placed(shape, borders, |process, _| process).await
    }

    /// The same with a change to the process of each store.
    pub async fn start_placed(
        shape: ClusterShape,
        borders: &[&str],
        mut fit: impl FnMut(Process, usize) -> Process,
    ) -> Self {
        let addresses: Vec<String> = (0..shape.stores).map(|_| free_address()).collect();
        let place =
            |process: Process, at: Option<usize>| fit(process, at.unwrap()).setting(PORT, &addresses[at.unwrap()]);
        let cluster = Cluster::start_placed(ClusterShape { split_keys: Vec::new(), ..shape.hosted() }, place).await;
        let fronts = Self { cluster, addresses };
        if !fronts.cluster.shape.is_encrypted {
            for address in &fronts.addresses {
                await_health(address).await;
            }
        }
        for border in borders {
            until("the region splits", async || fronts.cluster.ctl(&["split", &format!("etcd/k/{border}")])).await;
        }
        fronts
    }

    /// Gives the records of leases a region of their own, which the third store leads. The other two stores lead the
    /// regions of the keys, and the schedulers rest.
    pub async fn set_leases_apart(&self) {
        let cluster = &self.cluster;
        Placement::unchanged(cluster).await.pause_schedulers().await;
        until("the region splits", async || cluster.ctl(&["split", "etcd/l"])).await;
        let border = mvcc::key::encode(b"etcd/l");
        let routes = until("the coordinator knows the split", async || {
            let routes = cluster.routes().await;
            let is_known = routes.last().is_some_and(|last| last.descriptor.range.start == border);
            if is_known && check_cover(&routes).is_ok() { Ok(routes) } else { Err(format!("{routes:?}")) }
        })
        .await;
        for (route, store) in routes.iter().rev().zip([2].into_iter().chain([1, 0].into_iter().cycle())) {
            let (region, store) = (route.descriptor.id.to_string(), cluster.store_id(store).await.to_string());
            until("the store leads the region", async || cluster.ctl(&["transfer", &region, &store])).await;
        }
        cluster.lead_coordinator(0).await;
    }

    /// Starts the running stores of a cluster again, now with ports.
    pub async fn turn_on(mut cluster: Cluster) -> Self {
        let addresses = Vec::from_iter(cluster.stores.iter().map(|_| free_address()));
        for (store, address) in cluster.stores.iter_mut().zip(&addresses) {
            store.kill();
            store.set(PORT, address);
            store.start();
        }
        for address in &addresses {
            await_health(address).await;
        }
        Self { cluster, addresses }
    }

    /// Starts the stores again without their ports.
    pub async fn turn_off(mut self) -> Cluster {
        for store in &mut self.cluster.stores {
            store.kill();
            store.unset(PORT);
            store.start();
        }
        self.cluster.ready().await;
        self.cluster
    }

    /// A client of the port of one store.
    pub fn at(&self, store: usize) -> Endpoint {
        Endpoint::new(&self.addresses[store], Wire::Json)
    }

    /// One store, and one region.
    pub async fn single(shape: ClusterShape) -> Self {
        Self::start(ClusterShape { stores: 1, ..shape }, &[]).await
    }
}

pub async fn await_health(address: &str) {
    let endpoint = Endpoint::new(address, Wire::Json);
    until("the etcd port is healthy", async || endpoint.health().await).await;
}

/// A real etcd with one member.
pub struct RealEtcd {
    pub address: String,
    _program: Program,
    _data: TempDir,
}

impl RealEtcd {
    pub async fn start() -> Self {
        Self::start_in(TempDir::new().unwrap()).await
    }

    /// The directory may have data, below `etcd-data`.
    pub async fn start_in(data: TempDir) -> Self {
        let address = free_address();
        let [clients, peers] = [&address, &free_address()].map(|address| format!("http://{address}"));
        let mut command = Command::new("etcd");
        command
            .arg("--data-dir")
            .arg(data.path().join("etcd-data"))
            .args(["--initial-cluster", &format!("default={peers}")]);
        command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
        let program = Program::run(command, "");
        await_health(&address).await;
        Self { address, _program: program, _data: data }
    }
}
