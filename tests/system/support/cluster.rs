//! Stores, and a coordinator in a process of its own or inside the stores.

use std::collections::BTreeMap;

use client::{ClientConfig, PdClient, PdConfig, RawClient, RegionRoute};
use net::{CertificateFiles, Security};
use tempfile::TempDir;
use types::{KeyRange, Peer, StoreId};

use super::certificates::{Authority, open};
use super::http;
use super::process::{Limits, Process};
use super::settings::seed;
use super::wait::until;

/// What a cluster is made of.
#[derive(Clone, Debug)]
pub struct ClusterShape {
    /// How many stores begin, and how many replicas each region has.
    pub stores: usize,
    /// How many further stores begin, so that peers can move.
    pub spare_stores: usize,
    /// The kind that the coordinator is told. Without one, a cluster with split keys is raw, and any other is open.
    pub api: Option<&'static str>,
    /// Where the regions are cut at first.
    pub split_keys: Vec<String>,
    /// Whether the stores host the coordinator. All of the first stores are seeds then.
    pub is_hosted: bool,
    /// Whether the stores of a hosted cluster demand certificates.
    pub is_encrypted: bool,
    /// Settings of the stores: the environment variable's name behind its prefix, and the value.
    pub settings: Vec<(&'static str, String)>,
}

impl Default for ClusterShape {
    fn default() -> Self {
        let split_keys = ["d", "h", "m", "r", "w"].map(String::from).to_vec();
        Self {
            stores: 3,
            spare_stores: 0,
            api: None,
            split_keys,
            is_hosted: false,
            is_encrypted: false,
            settings: Vec::new(),
        }
    }
}

impl ClusterShape {
    /// The same for transactions.
    #[must_use]
    pub fn transactional(self) -> Self {
        Self { api: Some("txn"), ..self }
    }

    /// The same with the coordinator in the stores.
    #[must_use]
    pub fn hosted(self) -> Self {
        Self { is_hosted: true, ..self }
    }

    /// The same with a setting of the stores.
    #[must_use]
    pub fn setting(mut self, name: &'static str, value: impl ToString) -> Self {
        self.settings.push((name, value.to_string()));
        self
    }

    /// Gives the settings of a fresh cluster to its single coordinator.
    fn coordinator(&self, process: Process) -> Process {
        let process = process.flag("--replicas", &self.stores.to_string());
        let process = if self.split_keys.is_empty() {
            process.flag("--initial-regions", "1")
        } else {
            process.flag("--split-keys", &self.split_keys.join(","))
        };
        self.api.iter().fold(process, |process, api| process.flag("--api", api))
    }

    /// Gives them to a server that may found the cluster.
    fn seed(&self, process: Process) -> Process {
        let process = process
            .setting("COORDINATOR__REPLICAS", &self.stores.to_string())
            .setting("COORDINATOR__INITIAL_REGIONS", "1")
            .setting("COORDINATOR__SPLIT_KEYS", &self.split_keys.join(","));
        self.api.iter().fold(process, |process, api| process.flag("--api", api))
    }
}

/// A running cluster. Dropping it ends its processes and removes their data, unless a test failed: then it says where
/// they are.
pub struct Cluster {
    pub shape: ClusterShape,
    /// Does not run in a hosted cluster.
    pub coordinator: Process,
    /// In no order of store ids.
    pub stores: Vec<Process>,
    /// What the stores and the clients of an encrypted cluster show.
    pub certificates: Option<CertificateFiles>,
    /// How many stores there were ever: their names are numbers.
    made: usize,
    dir: TempDir,
}

impl Cluster {
    /// Starts a cluster, and waits until clients find a leader of every region.
    pub async fn start(shape: ClusterShape) -> Self {
        Self::start_placed(shape, |process, _| process).await
    }

    /// Starts a cluster whose processes are first given a place in a network: the coordinator, then each store with its
    /// place in [`stores`](Self::stores).
    pub async fn start_placed(shape: ClusterShape, place: impl FnMut(Process, Option<usize>) -> Process) -> Self {
        let mut cluster = Self::launch(shape, place);
        if cluster.shape.is_hosted {
            cluster.ctl(&["init", "--timeout", "100"]).unwrap();
        }
        cluster.ready().await;
        cluster
    }

    /// Only starts the processes. Those of a hosted cluster wait for `init`.
    pub fn launch(shape: ClusterShape, mut place: impl FnMut(Process, Option<usize>) -> Process) -> Self {
        let mut cluster = Self::without_stores(shape, tempfile::tempdir().unwrap());
        if !cluster.shape.is_hosted {
            let coordinator = Process::new("coordinator", "coordinator", cluster.dir.path());
            cluster.coordinator = place(cluster.shape.coordinator(coordinator), None);
        }
        for number in 0..cluster.shape.stores + cluster.shape.spare_stores {
            let store = place(cluster.new_store(), Some(number));
            cluster.stores.push(store);
        }
        cluster.start_all();
        cluster
    }

    /// Starts the cluster whose data directories lie in `dir`: the coordinator's, and those of `store-1` and its like.
    pub async fn resume(shape: ClusterShape, dir: TempDir) -> Self {
        let mut cluster = Self::without_stores(shape, dir);
        cluster.stores = (0..cluster.shape.stores).map(|_| cluster.new_store()).collect();
        cluster.start_all();
        cluster.ready().await;
        cluster
    }

    fn without_stores(shape: ClusterShape, dir: TempDir) -> Self {
        let coordinator = Process::new("coordinator", "coordinator", dir.path());
        let issue = || Authority::new("the cluster's").issue(dir.path(), "member", |_| {});
        let certificates = shape.is_encrypted.then(issue);
        Self { shape, coordinator, stores: Vec::new(), certificates, made: 0, dir }
    }

    fn new_store(&mut self) -> Process {
        self.made += 1;
        let store = Process::new(&format!("store-{}", self.made), "server", self.dir.path());
        let store = if self.shape.is_hosted { self.shape.seed(store) } else { store };
        let store = self.certificates.iter().fold(store, Process::secured);
        // Only large machines have log writers and several apply pollers.
        let store =
            store.setting("SERVER__CORES", if (seed() + self.made as u64).is_multiple_of(3) { "32" } else { "2" });
        self.shape.settings.iter().fold(store, |store, (name, value)| store.setting(name, value))
    }

    fn start_all(&mut self) {
        if !self.shape.is_hosted {
            self.coordinator.start();
        }
        let seeds = self.endpoints();
        for store in &mut self.stores {
            store.seeds.clone_from(&seeds);
            store.start();
        }
    }

    /// Waits until every process serves and clients find a leader, on a running store, of every region.
    pub async fn ready(&mut self) {
        if !self.shape.is_hosted {
            self.coordinator.ready().await;
        }
        for store in self.stores.iter_mut().filter(|store| store.is_running()) {
            store.ready().await;
        }
        self.leaders_known().await;
    }

    /// Waits until the coordinator knows a leader, on a running store, of every region.
    pub async fn leaders_known(&self) {
        let pd = self.pd().await;
        let running: Vec<_> =
            self.stores.iter().filter(|store| store.is_running()).map(|store| store.address.clone()).collect();
        until("the coordinator knows every region's leader", async || {
            let addresses = store_addresses(&pd).await?;
            let routes = routes(&pd).await?;
            let wanted = self.shape.split_keys.len() + 1;
            if routes.len() < wanted {
                return Err(format!("it knows {} of {wanted} regions", routes.len()));
            }
            for route in &routes {
                let leader = route.leader.as_ref().ok_or_else(|| format!("no leader of {:?}", route.descriptor.id))?;
                let address = addresses.get(&leader.store_id.0);
                if !address.is_some_and(|address| running.contains(address)) {
                    return Err(format!("{:?} is led by {leader:?}, which does not run", route.descriptor.id));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Starts one more store, with an empty disk, and waits until it serves. Returns its place.
    pub async fn add_store(&mut self) -> usize {
        let mut store = self.new_store();
        store.seeds = self.endpoints();
        store.start();
        store.ready().await;
        self.stores.push(store);
        self.stores.len() - 1
    }

    /// Where clients begin.
    pub fn endpoints(&self) -> Vec<String> {
        if !self.shape.is_hosted {
            return vec![self.coordinator.address.clone()];
        }
        self.stores
            .iter()
            .take(self.shape.stores + self.shape.spare_stores)
            .map(|store| store.address.clone())
            .collect()
    }

    /// A client of the coordinator.
    pub async fn pd(&self) -> PdClient {
        until("the coordinator can be asked", async || {
            let logger = slog::Logger::root(slog::Discard, slog::o!());
            let security = self.certificates.as_ref().map_or_else(Security::plain, open);
            PdClient::connect(PdConfig { security, ..PdConfig::new(self.endpoints()) }, logger)
                .await
                .map_err(|error| error.to_string())
        })
        .await
    }

    /// A client over our own stubs.
    pub async fn raw_client(&self) -> RawClient {
        RawClient::new(self.pd().await, ClientConfig::default())
    }

    /// A client over our own stubs that never sends a write again whose outcome is unknown.
    pub async fn raw_client_that_writes_once(&self) -> RawClient {
        RawClient::new(self.pd().await, ClientConfig { repeat_unknown_writes: false, ..ClientConfig::default() })
    }

    /// TiKV's client.
    pub async fn tikv_client(&self) -> tikv_client::RawClient {
        tikv_client::RawClient::new_with_config(self.endpoints(), self.tikv_config()).await.unwrap()
    }

    /// The settings of TiKV's clients.
    pub fn tikv_config(&self) -> tikv_client::Config {
        let secure = |config: tikv_client::Config, files: &CertificateFiles| {
            config.with_security(&files.ca, &files.cert, &files.key)
        };
        self.certificates.iter().fold(tikv_client::Config::default(), secure)
    }

    /// The first and the last of some timestamps, which must grow.
    pub async fn timestamps(&self) -> (u64, u64) {
        let client = tikv_client::TransactionClient::new(self.endpoints()).await.unwrap();
        let mut seen = Vec::new();
        for _ in 0..100 {
            let timestamp = client.current_timestamp().await.unwrap();
            seen.push(((timestamp.physical as u64) << 18) | timestamp.logical as u64);
        }
        assert!(seen.is_sorted_by(|earlier, later| earlier < later), "timestamps went back: {seen:?}");
        (seen[0], seen[99])
    }

    /// Which store (by its place in [`stores`](Self::stores)) leads each region, in key order, as the coordinator
    /// knows.
    pub async fn leaders(&self) -> Vec<(KeyRange, usize)> {
        let pd = self.pd().await;
        let addresses = store_addresses(&pd).await.unwrap();
        let place = |route: RegionRoute| {
            let leader = route.leader.expect("leaders_known was waited for");
            let address = &addresses[&leader.store_id.0];
            let place = self.stores.iter().position(|store| &store.address == address);
            (route.descriptor.range, place.expect("the coordinator knows our stores"))
        };
        routes(&pd).await.unwrap().into_iter().map(place).collect()
    }

    /// The region that holds a key, and the place of its leader's store.
    pub async fn route(&self, key: &[u8]) -> (RegionRoute, usize) {
        let pd = self.pd().await;
        let addresses = store_addresses(&pd).await.unwrap();
        let route = pd.get_region(&key.to_vec().into()).await.unwrap().expect("every key has a region");
        let address = &addresses[&route.leader.expect("leaders_known was waited for").store_id.0];
        let place = self.stores.iter().position(|store| &store.address == address);
        (route, place.expect("the coordinator knows our stores"))
    }

    /// Every region, in key order, as the coordinator knows them.
    pub async fn routes(&self) -> Vec<RegionRoute> {
        routes(&self.pd().await).await.unwrap()
    }

    /// The place of a store.
    pub async fn place(&self, store: StoreId) -> usize {
        let addresses = store_addresses(&self.pd().await).await.unwrap();
        self.stores.iter().position(|process| process.address == addresses[&store.0]).expect("it is one of ours")
    }

    /// Starts a store that does not run, on its old ports and data, and waits until it serves.
    pub async fn restart(&mut self, store: usize) {
        self.stores[store].start();
        self.stores[store].ready().await;
    }

    /// Starts a store within limits.
    pub async fn restart_with(&mut self, store: usize, limits: Limits) {
        self.stores[store].start_with(limits);
        self.stores[store].ready().await;
    }

    /// A metric of a store, summed over its labels.
    pub async fn metric(&self, store: usize, name: &str) -> f64 {
        http::metric(&self.stores[store].status_address, name).await.unwrap()
    }

    /// Waits until every running store has applied what the others have, region by region.
    pub async fn caught_up(&self) {
        let running: Vec<_> = self.stores.iter().filter(|store| store.is_running()).collect();
        let pd = self.pd().await;
        let mut goals = BTreeMap::new();
        until("every store has applied the same", async || {
            let mut verdict = Ok(());
            let addresses = store_addresses(&pd).await?;
            // Each look asks for the regions again, because a region may have merged since the last look.
            for route in routes(&pd).await? {
                let path = format!("/region/{}", route.descriptor.id.0);
                let mut applied = Vec::new();
                for store in &running {
                    // With spare stores, each store has only some regions.
                    let holds = |peer: &Peer| addresses.get(&peer.store_id.0) == Some(&store.address);
                    if self.shape.spare_stores > 0 && !route.descriptor.peers.iter().any(holds) {
                        continue;
                    }
                    let status = http::json(&store.status_address, &path).await?;
                    applied.push((status["applied_index"].as_u64(), status["last_index"].as_u64()));
                }
                // Consistency checks append entries all the time, and a follower learns of a commit with the next
                // entry. So the goal is the end of the longest log at the first look, unless a new leader has cut that
                // log since.
                let longest =
                    applied.iter().map(|(_, last)| *last).max().flatten().ok_or("no store tells a last index")?;
                let goal = goals.entry(route.descriptor.id).or_insert(longest);
                *goal = longest.min(*goal);
                if applied.iter().any(|(applied, _)| *applied < Some(*goal)) {
                    verdict = Err(format!("{path}: applied and last indexes are {applied:?}"));
                }
            }
            verdict
        })
        .await;
    }

    /// # Panics
    /// When any process told of a panic.
    pub fn assert_no_panic(&self) {
        self.coordinator.assert_no_panic();
        self.stores.iter().for_each(Process::assert_no_panic);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("======== logs and data are left in {} ========", self.dir.path().display());
        }
    }
}

async fn routes(pd: &PdClient) -> Result<Vec<RegionRoute>, String> {
    pd.scan_regions(&KeyRange::new("", ""), 10_000).await.map_err(|error| error.to_string())
}

async fn store_addresses(pd: &PdClient) -> Result<BTreeMap<u64, String>, String> {
    let stores = pd.get_all_stores().await.map_err(|error| error.to_string())?;
    Ok(stores.into_iter().map(|store| (store.id, store.address)).collect())
}
