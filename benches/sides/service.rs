//! Three stores and a coordinator as processes, and clients that put over the public protocol.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use client::http::{self, Method};
use client::{ClientConfig, PdClient, PdConfig, RawClient};
use net::Security;
use tokio::runtime::Runtime;
use types::KeyRange;

use super::batched::Batched;
use super::children::{Process, free_addresses};
use super::{first_key, key};
use crate::harness::clients::Client;
use crate::harness::sample::REPLICAS;
use crate::harness::wait;

/// Longest that the stores may take to lead every region.
const START: Duration = Duration::from_secs(60);

/// The program `raftyard` that was built with the bench.
pub fn this_build() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_raftyard"))
}

/// Three stores and a coordinator, each a process; or three stores that host the coordinator.
pub struct Service {
    /// The single coordinator, then the stores.
    processes: Vec<Process>,
    /// How many stores there are. Each has a replica of every region.
    stores: usize,
    program: PathBuf,
    directory: PathBuf,
    /// The gRPC and status addresses of the stores, then those of the coordinator.
    addresses: Vec<(String, String)>,
    /// Where clients and stores look for the coordinator.
    endpoints: Vec<String>,
    /// `None` for a raw cluster. Otherwise the stores' settings, as environment variables without their prefix.
    transactional: Option<Vec<(&'static str, String)>>,
}

impl Service {
    /// Starts a fresh cluster of this build of `raftyard` in a directory; every region serves when this returns. Where leaders are is chance's.
    ///
    /// # Errors
    /// When a process does not start, or a region does not serve.
    pub fn start(program: &Path, directory: &Path, regions: usize, runtime: &Runtime) -> Result<Self, String> {
        Self::with_stores(REPLICAS, program, directory, regions, runtime)
    }

    /// The same with up to three stores.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn with_stores(
        stores: usize,
        program: &Path,
        directory: &Path,
        regions: usize,
        runtime: &Runtime,
    ) -> Result<Self, String> {
        let mut service = Self::launch(stores, program, directory, regions, None)?;
        let mut left: Vec<usize> = (0..regions).collect();
        service.await_service(|service| {
            let Ok(client) = service.connect(1, runtime) else { return false };
            left.retain(|region| !runtime.block_on(client.request(key(*region, 0), Bytes::from("first write"))));
            left.is_empty()
        })?;
        Ok(service)
    }

    /// The same for a transactional cluster. A setting of the stores is named like `GC__LIFE_TIME`.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn transactional(
        directory: &Path,
        regions: usize,
        settings: &[(&'static str, &str)],
        runtime: &Runtime,
    ) -> Result<Self, String> {
        Self::transactional_of(this_build(), directory, regions, settings, runtime)
    }

    /// The same with another build.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn transactional_of(
        program: &Path,
        directory: &Path,
        regions: usize,
        settings: &[(&'static str, &str)],
        runtime: &Runtime,
    ) -> Result<Self, String> {
        let settings = settings.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        let mut service = Self::launch(REPLICAS, program, directory, regions, Some(settings))?;
        service.await_transactions(runtime)?;
        Ok(service)
    }

    /// A transactional cluster of one region, whose stores host the coordinator.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn hosted(directory: &Path, runtime: &Runtime) -> Result<Self, String> {
        let settings = vec![("STORAGE__API", "txn".to_owned())];
        let mut service = Self::plan(this_build(), directory, Some(settings))?;
        service.endpoints = service.addresses[..REPLICAS].iter().map(|(address, _)| address.clone()).collect();
        service.start_stores()?;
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
        service.await_transactions(runtime)?;
        Ok(service)
    }

    fn plan(
        program: &Path,
        directory: &Path,
        transactional: Option<Vec<(&'static str, String)>>,
    ) -> Result<Self, String> {
        let addresses = free_addresses(2 * (REPLICAS + 1))?;
        let addresses: Vec<_> = addresses.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
        let endpoints = vec![addresses[REPLICAS].0.clone()];
        let (program, directory) = (program.to_owned(), directory.to_owned());
        Ok(Self { processes: Vec::new(), stores: REPLICAS, program, directory, addresses, endpoints, transactional })
    }

    fn launch(
        stores: usize,
        program: &Path,
        directory: &Path,
        regions: usize,
        transactional: Option<Vec<(&'static str, String)>>,
    ) -> Result<Self, String> {
        let mut service = Self { stores, ..Self::plan(program, directory, transactional)? };
        let split_keys: Vec<String> =
            (1..regions).map(|region| String::from_utf8_lossy(&first_key(region)).into()).collect();
        let mut coordinator = service.command("coordinator", "coordinator", REPLICAS);
        coordinator.env("RAFTYARD__COORDINATOR__REPLICAS", stores.to_string());
        if !split_keys.is_empty() {
            coordinator.args(["--split-keys", &split_keys.join(",")]);
        }
        if service.transactional.is_some() {
            coordinator.args(["--api", "txn"]);
        }
        service.processes.push(Process::start("coordinator", &mut coordinator, &service.directory)?);
        service.start_stores()?;
        Ok(service)
    }

    fn command(&self, role: &str, name: &str, at: usize) -> Command {
        let (mut command, (address, status_address)) = (Command::new(&self.program), &self.addresses[at]);
        command.arg(role).args(["--addr", address, "--status-addr", status_address, "--log-level", "warn"]);
        command.arg("--data-dir").arg(self.directory.join(name));
        command
    }

    fn start_stores(&mut self) -> Result<(), String> {
        for at in 0..self.stores {
            let name = format!("store-{at}");
            let mut store = self.command("server", &name, at);
            store.args(["--pd-endpoints", &self.endpoints.join(",")]);
            store.envs(self.transactional.iter().flatten().map(|(name, value)| (format!("RAFTYARD__{name}"), value)));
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

    /// Kills the stores of a transactional cluster, has `change` work on each data directory, and starts the stores again.
    ///
    /// # Errors
    /// Those of `change`, or as [`start`](Self::start).
    pub fn change_stores(
        &mut self,
        runtime: &Runtime,
        change: impl FnMut(PathBuf) -> Result<(), String>,
    ) -> Result<(), String> {
        self.processes.truncate(1);
        self.data_directories().try_for_each(change)?;
        self.start_stores()?;
        self.await_transactions(runtime)
    }

    /// The data directories of the stores.
    pub fn data_directories(&self) -> impl Iterator<Item = PathBuf> {
        (0..self.stores).map(|at| self.directory.join(format!("store-{at}")))
    }

    /// Where clients begin.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// The stores and the coordinator.
    pub fn processes(&self) -> &[Process] {
        &self.processes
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
        let oracle = self.transactional.as_ref().map(|_| self.transactions(runtime)).transpose()?;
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
