//! Three stores and a coordinator as processes, and clients that put over the public protocol.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use client::http::{self, Method};
use client::{ClientConfig, PdClient, PdConfig, RawClient};
use net::Security;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use types::KeyRange;

use super::batched::Batched;
use super::children::{Process, free_addresses};
use super::etcd_client::{self, EtcdClient};
use super::relay::{Neighbours, relay};
use super::{first_key, key};
use crate::harness::clients::Client;
use crate::harness::sample::REPLICAS;
use crate::harness::wait;

/// Longest that the stores may take to lead every region.
const START: Duration = Duration::from_secs(60);

/// The program `raftyard` that `RAFTYARD_BENCH_PROGRAM` names, or else the one that was built with the bench.
pub fn this_build() -> &'static Path {
    static NAMED: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("RAFTYARD_BENCH_PROGRAM"));
    Path::new(NAMED.as_deref().filter(|path| !path.is_empty()).unwrap_or(env!("CARGO_BIN_EXE_raftyard").as_ref()))
}

/// The cluster that a turn wants.
#[derive(Clone, Copy)]
pub struct Launch<'a> {
    /// The build of `raftyard`.
    pub program: &'a Path,
    /// Up to three stores. Each has a replica of every region.
    pub stores: usize,
    /// The regions at the start.
    pub regions: usize,
    /// Whether the cluster is transactional, or raw.
    pub is_transactional: bool,
    /// The stores' settings, as environment variables without their prefix: `GC__LIFE_TIME`.
    pub settings: &'a [(&'static str, &'a str)],
    /// A program that runs the first store, with its arguments; empty for none.
    pub wrapper: &'a [String],
}

impl<'a> Launch<'a> {
    /// Three raw stores with default settings.
    pub fn raw(program: &'a Path, regions: usize) -> Self {
        Self { program, stores: REPLICAS, regions, is_transactional: false, settings: &[], wrapper: &[] }
    }
}

/// Stores that host the coordinator, with one region at first.
#[derive(Clone, Copy)]
pub struct Hosted<'a> {
    /// Three or more. A region has three replicas.
    pub stores: usize,
    /// Whether the cluster is raw, or transactional.
    pub is_raw: bool,
    /// Whether each store has a port for etcd's clients.
    pub serves_etcd: bool,
    /// Between two stores. The etcd ports have no delay.
    pub round_trip: Duration,
    /// As in [`Launch`].
    pub settings: &'a [(&'static str, &'a str)],
}

impl Default for Hosted<'_> {
    fn default() -> Self {
        Self { stores: REPLICAS, is_raw: false, serves_etcd: false, round_trip: Duration::ZERO, settings: &[] }
    }
}

/// Three stores and a coordinator, each a process; or stores that host the coordinator.
pub struct Service {
    /// The single coordinator, then the stores.
    processes: Vec<Process>,
    stores: usize,
    program: PathBuf,
    directory: PathBuf,
    /// The gRPC and status addresses of the stores, then those of the coordinator.
    addresses: Vec<(String, String)>,
    /// The relays in front of the stores' gRPC ports; empty for none.
    relays: Vec<String>,
    /// Where clients and stores look for the coordinator.
    endpoints: Vec<String>,
    /// The stores' ports for etcd's clients; empty for none.
    etcd_addresses: Vec<String>,
    is_transactional: bool,
    settings: Vec<(&'static str, String)>,
    wrapper: Vec<String>,
}

impl Service {
    /// Starts a fresh raw cluster in a directory; every region serves when this returns. Where leaders are is chance's.
    ///
    /// # Errors
    /// When a process does not start, or a region does not serve.
    pub fn start(program: &Path, directory: &Path, regions: usize, runtime: &Runtime) -> Result<Self, String> {
        Self::launch_with(&Launch::raw(program, regions), directory, runtime)
    }

    /// The same for any cluster.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn launch_with(launch: &Launch<'_>, directory: &Path, runtime: &Runtime) -> Result<Self, String> {
        let mut service = Self::plan(launch, directory);
        service.start_coordinator(launch.regions)?;
        service.start_stores()?;
        if launch.is_transactional {
            service.await_transactions(runtime)?;
            return Ok(service);
        }
        let mut left: Vec<usize> = (0..launch.regions).collect();
        service.await_service(|service| {
            let Ok(client) = service.connect(1, runtime) else { return false };
            left.retain(|region| !runtime.block_on(client.request(key(*region, 0), Bytes::from("first write"))));
            left.is_empty()
        })?;
        Ok(service)
    }

    /// The same for a transactional cluster of this build.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn transactional(
        directory: &Path,
        regions: usize,
        settings: &[(&'static str, &str)],
        runtime: &Runtime,
    ) -> Result<Self, String> {
        let launch = Launch { is_transactional: true, settings, ..Launch::raw(this_build(), regions) };
        Self::launch_with(&launch, directory, runtime)
    }

    /// A transactional cluster of one region, whose stores host the coordinator.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn hosted(directory: &Path, runtime: &Runtime) -> Result<Self, String> {
        Self::host(&Hosted::default(), directory, runtime)
    }

    /// The same with a port for etcd's clients at each store.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn as_etcd(
        settings: &[(&'static str, &'static str)],
        directory: &Path,
        runtime: &Runtime,
    ) -> Result<Self, String> {
        Self::host(&Hosted { serves_etcd: true, settings, ..Hosted::default() }, directory, runtime)
    }

    /// Any cluster whose stores host the coordinator.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn host(hosted: &Hosted<'_>, directory: &Path, runtime: &Runtime) -> Result<Self, String> {
        let Hosted { stores, is_raw, serves_etcd, round_trip, settings } = *hosted;
        let settings = &[&[("STORAGE__API", if is_raw { "raw" } else { "txn" })], settings].concat();
        let launch = Launch { stores, is_transactional: !is_raw, settings, ..Launch::raw(this_build(), 1) };
        let mut service = Self::plan(&launch, directory);
        service.relays = free_addresses(if round_trip.is_zero() { 0 } else { stores });
        service.etcd_addresses = free_addresses(if serves_etcd { stores } else { 0 });
        service.endpoints = (0..REPLICAS).map(|at| service.address(at).to_owned()).collect();
        service.start_stores()?;
        for ((outside, (inside, _)), store) in service.relays.iter().zip(&service.addresses).zip(&service.processes) {
            let listener = runtime.block_on(TcpListener::bind(outside)).map_err(|error| error.to_string())?;
            runtime.spawn(relay(listener, inside.clone(), round_trip, Neighbours::of(store.for_what().1)));
        }
        let (security, body) = (Security::plain(), Bytes::from("{}"));
        service.await_service(|service| {
            let init = http::request(
                &service.endpoints[0],
                Method::Post,
                "/raftyard/init",
                Some(body.clone()),
                START,
                &security,
            );
            runtime.block_on(init).is_ok_and(|answer| answer.status == 200)
        })?;
        if !is_raw {
            service.await_transactions(runtime)?;
        }
        let ports = service.etcd_ports(runtime)?;
        service.await_service(|_| ports.iter().all(|port| etcd_client::is_served(port, runtime)))?;
        Ok(service)
    }

    fn plan(launch: &Launch<'_>, directory: &Path) -> Self {
        let addresses = free_addresses(2 * (launch.stores + 1));
        let addresses: Vec<_> = addresses.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
        Self {
            processes: Vec::new(),
            stores: launch.stores,
            program: launch.program.to_owned(),
            directory: directory.to_owned(),
            endpoints: vec![addresses[launch.stores].0.clone()],
            addresses,
            relays: Vec::new(),
            etcd_addresses: Vec::new(),
            is_transactional: launch.is_transactional,
            settings: launch.settings.iter().map(|(name, value)| (*name, (*value).to_owned())).collect(),
            wrapper: launch.wrapper.to_vec(),
        }
    }

    fn start_coordinator(&mut self, regions: usize) -> Result<(), String> {
        let split_keys: Vec<String> =
            (1..regions).map(|region| String::from_utf8_lossy(&first_key(region)).into()).collect();
        let mut coordinator = self.command("coordinator", "coordinator", self.stores);
        coordinator.env("RAFTYARD__COORDINATOR__REPLICAS", self.stores.to_string());
        if !split_keys.is_empty() {
            coordinator.args(["--split-keys", &split_keys.join(",")]);
        }
        if self.is_transactional {
            coordinator.args(["--api", "txn"]);
        }
        self.processes.push(Process::start("coordinator", &mut coordinator, &self.directory)?);
        Ok(())
    }

    fn command(&self, role: &str, name: &str, at: usize) -> Command {
        let mut command = Command::new(&self.program);
        if let (0, [wrapper, arguments @ ..]) = (at, &self.wrapper[..]) {
            command = Command::new(wrapper);
            command.args(arguments).arg(&self.program);
        }
        let (address, status_address) = &self.addresses[at];
        command.arg(role).args(["--addr", address, "--status-addr", status_address, "--log-level", "warn"]);
        command.arg("--data-dir").arg(self.directory.join(name));
        command
    }

    fn start_stores(&mut self) -> Result<(), String> {
        for at in 0..self.stores {
            let name = format!("store-{at}");
            let mut store = self.command("server", &name, at);
            store.args(["--pd-endpoints", &self.endpoints.join(",")]);
            store.args(self.etcd_addresses.get(at).map(|address| format!("--etcd-addr={address}")));
            store.args(self.relays.get(at).map(|address| format!("--advertise-addr={address}")));
            store.envs(self.settings.iter().map(|(name, value)| (format!("RAFTYARD__{name}"), value)));
            self.processes.push(Process::start(name, &mut store, &self.directory)?);
        }
        Ok(())
    }

    fn await_service(&mut self, mut serves: impl FnMut(&Self) -> bool) -> Result<(), String> {
        let mut ended = Ok(());
        wait::until("every region to serve", START, || {
            ended = self.processes.iter_mut().try_for_each(Process::check);
            ended.is_err() || serves(self)
        })?;
        ended
    }

    /// A look for locks asks every region, and leaves no key behind.
    fn await_transactions(&mut self, runtime: &Runtime) -> Result<(), String> {
        self.await_service(|service| {
            let Ok(client) = service.transactions(runtime) else { return false };
            runtime.block_on(client.locks(KeyRange::all(), Duration::ZERO, 1)).is_ok()
        })
    }

    /// Stops the stores gracefully, has `change` work on each data directory, and starts the stores again.
    ///
    /// # Errors
    /// Those of `change`, or as [`start`](Self::start).
    pub fn change_stores(
        &mut self,
        runtime: &Runtime,
        change: impl FnMut(PathBuf) -> Result<(), String>,
    ) -> Result<(), String> {
        Process::stop_all(self.processes.split_off(1))?;
        self.data_directories().try_for_each(change)?;
        self.start_stores()?;
        if self.is_transactional {
            return self.await_transactions(runtime);
        }
        self.await_service(|service| {
            let Ok(ServiceClient { client }) = service.connect(1, runtime) else { return false };
            runtime.block_on(client.get(first_key(0))).is_ok()
        })
    }

    /// The data directories of the stores.
    pub fn data_directories(&self) -> impl Iterator<Item = PathBuf> {
        (0..self.stores).map(|at| self.directory.join(format!("store-{at}")))
    }

    /// Where clients begin.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The gRPC address of a store, by its place.
    pub fn address(&self, store: usize) -> &str {
        self.relays.get(store).unwrap_or(&self.addresses[store].0)
    }

    /// Kills a store of a cluster with a single coordinator, by its place.
    pub fn kill_store(&mut self, store: usize) {
        drop(self.processes.remove(1 + store));
    }

    /// The stores and the coordinator.
    pub fn processes(&self) -> &[Process] {
        &self.processes
    }

    /// The stores of a cluster with a single coordinator.
    pub fn stores(&self) -> &[Process] {
        &self.processes[1..]
    }

    /// The sum of a metric over all stores and labels.
    ///
    /// # Errors
    /// When a store does not answer, or has no such metric.
    pub fn metric(&self, name: &str, runtime: &Runtime) -> Result<f64, String> {
        let (mut sum, security) = (None, Security::plain());
        for (_, address) in &self.addresses[..self.stores] {
            let page = runtime.block_on(http::request(address, Method::Get, "/metrics", None, START, &security));
            let page = page.map_err(|error| error.to_string())?.body;
            for line in String::from_utf8_lossy(&page).lines() {
                if line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']))
                    && let Some(Ok(value)) = line.rsplit(' ').next().map(str::parse::<f64>)
                {
                    *sum.get_or_insert(0.0) += value;
                }
            }
        }
        sum.ok_or_else(|| format!("no store has the metric {name}"))
    }

    /// A client of the coordinator.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn pd(&self, runtime: &Runtime) -> Result<PdClient, String> {
        let endpoint = PdConfig::new(self.endpoints.clone());
        runtime.block_on(PdClient::connect(endpoint, observe::discard_logger())).map_err(|error| error.to_string())
    }

    /// A raw client with so many connections to each store.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn connect(&self, connections: usize, runtime: &Runtime) -> Result<ServiceClient, String> {
        let pd = self.pd(runtime)?;
        let config =
            ClientConfig { connections_per_store: connections, batch_commands: true, ..ClientConfig::default() };
        let _in_runtime = runtime.enter();
        Ok(ServiceClient { client: RawClient::new(pd, config) })
    }

    /// So many clients of etcd for each store, each with a connection.
    ///
    /// # Errors
    /// When an address makes no sense.
    pub fn etcd_clients(&self, connections: usize, runtime: &Runtime) -> Result<Vec<EtcdClient>, String> {
        etcd_client::connect(&self.etcd_addresses, connections, runtime)
    }

    /// A client of etcd for each store, which calls only that store.
    ///
    /// # Errors
    /// When an address makes no sense.
    pub fn etcd_ports(&self, runtime: &Runtime) -> Result<Vec<EtcdClient>, String> {
        self.etcd_addresses.chunks(1).map(|address| Ok(etcd_client::connect(address, 1, runtime)?.remove(0))).collect()
    }

    /// Our own client of transactions.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn transactions(&self, runtime: &Runtime) -> Result<txn::Client, String> {
        let pd = self.pd(runtime)?;
        let _in_runtime = runtime.enter();
        Ok(client::layer::transactions(pd))
    }

    /// A client with TiKV's messages, for the kind of the cluster.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn batched(&self, runtime: &Runtime) -> Result<Batched, String> {
        let oracle = self.is_transactional.then(|| self.transactions(runtime)).transpose()?;
        runtime.block_on(Batched::connect(self.pd(runtime)?, oracle))
    }
}

/// Our own client, with a `BatchCommands` stream on each connection.
#[derive(Clone)]
pub struct ServiceClient {
    /// The client itself.
    pub client: RawClient,
}

impl Client for ServiceClient {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        self.client.put(key, value).await.is_ok()
    }
}
