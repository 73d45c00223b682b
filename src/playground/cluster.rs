//! Stores in this process, which host their coordinator. A data directory with a single coordinator keeps that one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use client::admin::Borders;
use observe::Registry;
use runtime::spawn::{Spawner, ThreadSpawner};
use server::config::{Api, Config, Machine};
use server::data_dir::intent;
use server::{CoordinatorNode, NodeError, StoreNode};
use slog::info;
use store::StopProgress;
use types::{ClusterKind, StoreId};

use super::entrance::Entrance;
use super::env::PlaygroundEnv;
use super::error::PlaygroundError;
use super::network::Network;
use super::status::{self, RegionRow, StoreRow};
use super::{MAX_STORES, keys, ports};

/// Replicas of each region where there are as many stores.
const REPLICAS: usize = 3;

/// How often a wait checks its condition.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// The directory of a single coordinator.
const COORDINATOR_DIR: &str = "coordinator";

/// What the directories of stores are called, but for their numbers.
const STORE_DIR: &str = "store-";

/// What the cluster shall be.
#[derive(Clone, Debug)]
pub struct ClusterPlan {
    /// The kind; with `Auto`, a fresh cluster is open, and any other keeps its kind.
    pub api: Api,
    /// The etcd port of the first store, if the stores have one.
    pub etcd_addr: Option<String>,
    /// Whether it takes the ports of the manual's examples, as far as they are free.
    pub has_example_ports: bool,
    /// Stores, unless the data directory holds more of them.
    pub stores: usize,
    /// Regions that a fresh cluster begins with.
    pub regions: usize,
    /// Where everything lies.
    pub data_dir: PathBuf,
}

/// The running cluster. Each process of it has a metric registry of its own, as if it were one.
pub struct LocalCluster {
    pub(super) entrance: Entrance,
    /// The kind, once a client has decided it.
    pub(super) decided: OnceLock<ClusterKind>,
    plan: ClusterPlan,
    pub(super) members: BTreeMap<StoreId, Member>,
    /// The network between the stores.
    pub(super) network: Network,
    pub(super) env: PlaygroundEnv,
}

/// A store, whether it runs or not.
pub(super) struct Member {
    /// With the addresses that it got, so that it comes back at the same.
    pub(super) config: Config,
    pub(super) node: Option<StoreNode>,
    /// Counted from 1; tells its directory and its usual ports.
    pub(super) number: usize,
}

impl LocalCluster {
    /// Starts the stores, and waits until the cluster serves. Blocks; not to be called in a tokio runtime.
    ///
    /// # Errors
    /// When one of them cannot start, the data are of another kind, or the process shall end.
    pub fn start(plan: &ClusterPlan, env: PlaygroundEnv) -> Result<Self, PlaygroundError> {
        let known = stores_in(&plan.data_dir)?;
        let numbers = numbers(plan.stores, &known);
        let mut settings = coordinator_config(plan, numbers.len());
        let entrance = if settings.coordinator.data_dir.is_dir() {
            let start = |config: &Config| {
                CoordinatorNode::start(config, &Registry::new(), &env.logger)
                    .inspect(|node| node.offer_log_level(&env.log_level))
            };
            Entrance::Single(Box::new(ports::start_at_free_ports(&mut settings, false, start)?))
        } else {
            Entrance::hosted(&env.runtime, plan.has_example_ports)?
        };
        // A store that lacks its data must not found a second cluster beside the other stores.
        let may_found = matches!(entrance, Entrance::Hosted { .. }) && known.iter().all(|number| *number == 1);
        let members = BTreeMap::new();
        let network = Network::new(env.runtime.clone());
        let mut cluster = Self { entrance, decided: OnceLock::new(), plan: plan.clone(), members, network, env };
        let (sender, started) = sync_channel(numbers.len());
        for (before, number) in numbers.iter().enumerate() {
            let mut config = store_config(plan, cluster.entrance.addresses().0, *number, numbers.len());
            if may_found && before == 0 {
                (config.server.founds, config.coordinator) = (true, settings.coordinator.clone());
            }
            let store_dir = config.server.data_dir.clone();
            cluster.start_in_background(config, *number, sender.clone())?;
            if known.is_empty() && may_found && before == 0 {
                cluster.name_first_stores(&numbers[1..], &started)?;
            }
            cluster.wait_named(&store_dir, before + 1, &started)?;
        }
        while cluster.members.len() < numbers.len() {
            cluster.take_started(&started)?;
        }
        cluster.wait_serving()?;
        cluster.hurry()?;
        let kind = cluster.kind()?;
        match plan.api.kind().filter(|wanted| *wanted != kind) {
            Some(wanted) => Err(PlaygroundError::OtherKind { kind, wanted }),
            None => Ok(cluster),
        }
    }

    /// Waits for the founder, and gives the other first stores their numbers as ids. The founding has kept these ids
    /// free.
    fn name_first_stores(&mut self, numbers: &[usize], started: &Receiver<Started>) -> Result<(), PlaygroundError> {
        let mut ident = loop {
            if let Some(node) = self.nodes().next() {
                break node.handle().ident();
            }
            self.take_started(started)?;
        };
        for number in numbers {
            (ident.store, ident.instance) = (StoreId(*number as u64), runtime::entropy_seed().into());
            intent::write(&store_dir(&self.plan.data_dir, *number), ident).map_err(NodeError::from)?;
        }
        Ok(())
    }

    /// Starts one more store, which joins the cluster; gives its id. Blocks.
    ///
    /// # Errors
    /// When there are as many as there may be, or it cannot start.
    pub fn add(&mut self) -> Result<StoreId, PlaygroundError> {
        let taken: BTreeSet<usize> = self.members.values().map(|member| member.number).collect();
        if taken.len() >= MAX_STORES {
            return Err(PlaygroundError::TooMany(MAX_STORES));
        }
        let number = (1..).find(|number| !taken.contains(number)).expect("numbers do not end");
        let before: BTreeSet<StoreId> = self.members.keys().copied().collect();
        let config = store_config(&self.plan, self.entrance.addresses().0, number, taken.len() + 1);
        let (sender, started) = sync_channel(1);
        self.start_in_background(config, number, sender)?;
        loop {
            self.take_started(&started)?;
            if let Some(id) = self.members.keys().find(|id| !before.contains(id)) {
                return Ok(*id);
            }
        }
    }

    /// A start waits for the others to join, so each has a thread.
    fn start_in_background(
        &self,
        mut config: Config,
        number: usize,
        started: SyncSender<Started>,
    ) -> Result<(), PlaygroundError> {
        let logger = self.env.logger.clone();
        let network = self.network.clone();
        let level = self.env.log_level.clone();
        let may_move_etcd = self.plan.has_example_ports;
        let start = move || {
            let node = ports::start_at_free_ports(&mut config, may_move_etcd, |config| {
                let through = |from, outside| network.seen_from(from, outside);
                StoreNode::start_through(config, &Registry::new(), &logger, &through)
                    .inspect(|node| node.offer_log_level(&level))
            });
            // The receiver is gone when the process ends.
            let _ = started.send(Started { config, number, node });
        };
        ThreadSpawner.spawn("start-store", Box::new(start)).map_err(PlaygroundError::Threads)?;
        Ok(())
    }

    /// Waits until so many stores have an id, the last of them the one in this directory, so that the next one gets a
    /// higher one. A fresh store writes its id down before it waits for others; one that is not fresh does not wait.
    fn wait_named(
        &mut self,
        store_dir: &Path,
        stores: usize,
        started: &Receiver<Started>,
    ) -> Result<(), PlaygroundError> {
        while self.members.len() < stores && intent::read(store_dir).map_err(NodeError::from)?.is_none() {
            self.take_started(started)?;
        }
        Ok(())
    }

    /// Takes in a store that has started, if one has lately.
    fn take_started(&mut self, started: &Receiver<Started>) -> Result<(), PlaygroundError> {
        self.env.check_signals()?;
        let Ok(Started { mut config, number, node }) = started.recv_timeout(LOOK_INTERVAL) else { return Ok(()) };
        let node = node?;
        node.address().clone_into(&mut config.server.addr);
        node.status_address().clone_into(&mut config.server.status_addr);
        node.etcd_address().unwrap_or_default().clone_into(&mut config.etcd.addr);
        self.members.insert(node.store_id(), Member { config, node: Some(node), number });
        self.entrance.lead_to(self.nodes().next());
        Ok(())
    }

    /// The coordinator's addresses: for clients and stores, and for status requests.
    pub fn coordinator_addresses(&self) -> (&str, &str) {
        self.entrance.addresses()
    }

    /// The etcd ports of the stores.
    pub fn etcd_addresses(&self) -> Vec<&str> {
        self.members
            .values()
            .map(|member| member.config.etcd.addr.as_str())
            .filter(|address| !address.is_empty())
            .collect()
    }

    /// The running store that leads a hosted coordinator, by its own knowledge.
    pub fn coordinator_leader(&self) -> Option<&StoreNode> {
        self.nodes().find(|node| node.hosted().leader().is_some_and(|leader| leader.store == node.store_id()))
    }

    fn nodes(&self) -> impl Iterator<Item = &StoreNode> + Clone {
        self.members.values().filter_map(|member| member.node.as_ref())
    }

    /// Every store.
    pub fn stores(&self) -> Vec<StoreRow> {
        let row = |(id, member): (&StoreId, &Member)| StoreRow {
            id: *id,
            address: member.config.server.addr.clone(),
            status_address: member.config.server.status_addr.clone(),
            running: member.node.as_ref().map(status::store_row),
        };
        self.members.iter().map(row).collect()
    }

    /// Every region with a peer on a running store, with plain keys as its borders. Needs no coordinator.
    pub fn regions(&self) -> Vec<RegionRow> {
        let borders = Borders::of(self.known_kind());
        let plain = |row: RegionRow| RegionRow { range: borders.plain_range(row.range.clone()), ..row };
        status::region_rows(self.nodes()).into_iter().map(plain).collect()
    }

    /// Whether every region has a leader.
    pub fn all_led(&self) -> bool {
        status::all_led(self.nodes())
    }

    /// Ends a store as a crash would.
    ///
    /// # Errors
    /// When there is no such store, or it does not run.
    pub fn kill(&mut self, store: StoreId) -> Result<(), PlaygroundError> {
        self.take_node(store)?.ok_or(PlaygroundError::NotRunning(store))?.kill();
        Ok(())
    }

    /// Takes a running store out of the cluster, to end it.
    pub(super) fn take_node(&mut self, store: StoreId) -> Result<Option<StoreNode>, PlaygroundError> {
        let node = self.member(store)?.node.take();
        self.entrance.lead_to(self.nodes().next());
        Ok(node)
    }

    /// Starts a killed store again on its data and ports.
    ///
    /// # Errors
    /// When there is no such store, it runs, or it cannot start.
    pub fn restart(&mut self, store: StoreId) -> Result<(), PlaygroundError> {
        let member = self.member(store)?;
        if member.node.is_some() {
            return Err(PlaygroundError::Running(store));
        }
        let (config, number) = (member.config.clone(), member.number);
        let (sender, started) = sync_channel(1);
        self.start_in_background(config, number, sender)?;
        while self.member(store)?.node.is_none() {
            self.take_started(&started)?;
        }
        Ok(())
    }

    pub(super) fn member(&mut self, store: StoreId) -> Result<&mut Member, PlaygroundError> {
        let known: Vec<StoreId> = self.members.keys().copied().collect();
        self.members.get_mut(&store).ok_or(PlaygroundError::UnknownStore { given: store, known })
    }

    /// Stops every store gracefully, then a single coordinator.
    ///
    /// # Errors
    /// The first store's that failed to; the others are stopped all the same.
    pub fn stop(self, mut progress: impl FnMut(StoreId, StopProgress)) -> Result<(), PlaygroundError> {
        let mut result = Ok(());
        for (id, member) in self.members {
            if let Some(node) = member.node {
                let stopped = node.stop(&mut |step| {
                    info!(self.env.logger, "stopping"; "store_id" => id.0, "step" => ?step);
                    progress(id, step);
                });
                result = result.and(stopped);
            }
        }
        if let Entrance::Single(coordinator) = self.entrance {
            result = result.and(coordinator.stop());
        }
        Ok(result?)
    }
}

/// A store that has started, or has not.
struct Started {
    config: Config,
    number: usize,
    node: Result<StoreNode, NodeError>,
}

/// The settings of a single coordinator. The founder of a hosted one takes the same.
fn coordinator_config(plan: &ClusterPlan, stores: usize) -> Config {
    let mut config = Config::default();
    let coordinator = &mut config.coordinator;
    ports::COORDINATOR.clone_into(&mut coordinator.addr);
    ports::COORDINATOR_STATUS.clone_into(&mut coordinator.status_addr);
    coordinator.data_dir = plan.data_dir.join(COORDINATOR_DIR);
    coordinator.api = plan.api;
    coordinator.replicas = stores.min(REPLICAS) as u32;
    coordinator.initial_stores = stores as u32;
    coordinator.split_keys = keys::split_keys(plan.regions);
    coordinator.encodes_split_keys = true;
    // Without split keys the number of regions counts.
    coordinator.initial_regions = 1;
    config
}

/// Shares of the machine that stay free for stores that are added later.
const SPARE_SHARES: usize = 2;

fn store_config(plan: &ClusterPlan, endpoint: &str, number: usize, stores: usize) -> Config {
    let mut config = Config::default();
    let server = &mut config.server;
    server.addr = ports::store(number);
    server.status_addr = ports::store_status(number);
    server.data_dir = store_dir(&plan.data_dir, number);
    server.pd_endpoints = vec![endpoint.to_owned()];
    if let Some(first) = &plan.etcd_addr {
        config.etcd.addr = ports::etcd(first, number);
        config.storage.api = plan.api;
    }
    config.fit(Machine::of_process().shared_by(stores + SPARE_SHARES), |_| false);
    config
}

fn store_dir(data_dir: &Path, number: usize) -> PathBuf {
    data_dir.join(format!("{STORE_DIR}{number}"))
}

/// The numbers of the stores that an earlier playground left in the data directory: a cluster is not whole without
/// them.
fn stores_in(data_dir: &Path) -> Result<BTreeSet<usize>, PlaygroundError> {
    let failed = |source| PlaygroundError::DataDir { path: data_dir.display().to_string(), source };
    let mut numbers = BTreeSet::new();
    for entry in fs::read_dir(data_dir).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(STORE_DIR)?.parse().ok());
        numbers.extend(number.filter(|number| store_dir(data_dir, *number).is_dir()));
    }
    Ok(numbers)
}

/// The numbers of all stores: of those that there were, and then of so many more that `stores` are reached. A new store
/// can join only when most of the earlier ones run.
fn numbers(stores: usize, known: &BTreeSet<usize>) -> Vec<usize> {
    let fresh = (1..).filter(|number| !known.contains(number)).take(stores.saturating_sub(known.len()));
    known.iter().copied().chain(fresh).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn plan(stores: usize, regions: usize) -> ClusterPlan {
        ClusterPlan {
            api: Api::Auto,
            etcd_addr: None,
            has_example_ports: false,
            stores,
            regions,
            data_dir: PathBuf::from("/d"),
        }
    }

    #[test]
    fn the_layout_is_what_was_asked_for() {
        for (stores, regions, replicas) in [(1, 1, 1), (2, 3, 2), (3, 16, 3), (5, 100, 3)] {
            let config = coordinator_config(&plan(stores, regions), stores);
            config.validate().unwrap();
            let laid_out = config.coordinator.coordinator_config(types::ClusterId(1));
            assert_eq!((laid_out.split_keys.len() + 1, laid_out.replicas), (regions, replicas));
            assert_eq!(laid_out.expected_stores, stores);
            assert!(laid_out.split_keys.iter().all(|border| mvcc::key::decode(border).is_some()));
        }
    }

    #[test]
    fn stores_have_their_own_places() {
        let [one, two] = [1, 2].map(|number| store_config(&plan(2, 1), "127.0.0.1:2379", number, 2).server);
        assert_ne!((&one.addr, &one.status_addr, &one.data_dir), (&two.addr, &two.status_addr, &two.data_dir));
        assert_eq!(one.pd_endpoints, ["127.0.0.1:2379"]);
    }

    #[test]
    fn stores_of_an_earlier_playground_are_found() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(stores_in(dir.path()).unwrap(), BTreeSet::new());
        for number in [1, 2, 4] {
            fs::create_dir(store_dir(dir.path(), number)).unwrap();
        }
        fs::write(dir.path().join("store-9"), "").unwrap();
        assert_eq!(stores_in(dir.path()).unwrap(), BTreeSet::from([1, 2, 4]));
        assert!(stores_in(&dir.path().join("none")).is_err());
    }

    #[test]
    fn stores_take_the_places_of_those_that_left() {
        assert_eq!(numbers(3, &BTreeSet::new()), [1, 2, 3]);
        assert_eq!(numbers(3, &BTreeSet::from([1, 3, 4])), [1, 3, 4]);
        assert_eq!(numbers(4, &BTreeSet::from([1, 3])), [1, 3, 2, 4]);
        assert_eq!(numbers(1, &BTreeSet::from([2, 3])), [2, 3]);
    }
}
