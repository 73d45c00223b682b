//! A site: a transactional cluster with TLS and etcd ports, which is far from all programs but its own.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use client::{PdClient, PdConfig};
use net::Security;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use types::KeyRange;

use super::certificates::{run_with, security};
use super::children::{Process, free_addresses};
use super::etcd_client::EtcdClient;
use super::relay::{Neighbours, relay};
use crate::harness::load::TIMEOUT;
use crate::harness::wait;

/// The site that a turn wants.
#[derive(Clone, Copy)]
pub struct Plan<'a> {
    /// The build of `raftyard`, for the servers and for `ctl`.
    pub program: &'a Path,
    /// One or three. Each server has a replica of every region.
    pub servers: usize,
    /// Between the site's main ports and the programs of other sites.
    pub round_trip: Duration,
}

/// The addresses of a server.
struct Ports {
    main: String,
    /// The relay in front of the main port, which the server advertises.
    relay: String,
    status: String,
    etcd: String,
}

/// Servers with a certificate authority of their own. The bench's clients are near every site.
pub struct Site {
    servers: Vec<Process>,
    ports: Vec<Ports>,
    program: PathBuf,
    neighbours: Neighbours,
    security: Security,
    /// Last, because it holds the servers' files.
    directory: TempDir,
}

impl Site {
    /// Starts a fresh cluster, which serves when this returns. The relays run on `runtime`.
    ///
    /// # Errors
    /// When a server does not start, or the cluster does not serve.
    pub fn start(plan: Plan<'_>, directory: TempDir, runtime: &Runtime) -> Result<Self, String> {
        let certificates = directory.path().join("certs");
        run_with(&["cert", "create"], &certificates)?;
        let neighbours = Neighbours::of(std::process::id());
        let mut ports = Vec::new();
        for _ in 0..plan.servers {
            let [main, outside, status, etcd] = free_addresses(4).try_into().expect("four addresses were asked for");
            let listener = runtime.block_on(TcpListener::bind(&outside)).map_err(|error| error.to_string())?;
            runtime.spawn(relay(listener, main.clone(), plan.round_trip, neighbours.clone()));
            ports.push(Ports { main, relay: outside, status, etcd });
        }
        let security = security(&certificates)?;
        let program = plan.program.to_owned();
        let mut site = Self { servers: Vec::new(), ports, program, neighbours, security, directory };
        site.start_servers()?;
        site.start_ctl("init", &["init", "--timeout", "60"])?.finish(2 * TIMEOUT)?;
        site.await_service(runtime)?;
        Ok(site)
    }

    /// Stops all servers gracefully, and starts them again.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    pub fn restart(&mut self, runtime: &Runtime) -> Result<(), String> {
        Process::stop_all(std::mem::take(&mut self.servers))?;
        self.start_servers()?;
        self.await_service(runtime)
    }

    fn start_servers(&mut self) -> Result<(), String> {
        for (at, Ports { main, relay, status, etcd }) in self.ports.iter().enumerate() {
            let name = format!("store-{at}");
            let mut server = Command::new(&self.program);
            server.args(["server", "--api", "txn", "--log-level", "warn", "--join", &self.endpoints().join(",")]);
            server.args(["--addr", main, "--advertise-addr", relay, "--status-addr", status, "--etcd-addr", etcd]);
            server.arg("--data-dir").arg(self.directory.path().join(&name));
            server.env("RAFTYARD__COORDINATOR__REPLICAS", self.ports.len().to_string());
            self.servers.push(self.start_here(&name, &mut server)?);
        }
        Ok(())
    }

    /// A look for locks asks every region, and leaves no key behind.
    fn await_service(&mut self, runtime: &Runtime) -> Result<(), String> {
        let waited = wait::until("every region to serve", TIMEOUT, || {
            let Ok(client) = self.transactions(runtime) else { return false };
            runtime.block_on(client.locks(KeyRange::all(), Duration::ZERO, 1)).is_ok()
        });
        self.servers.iter_mut().try_for_each(Process::check).and(waited)
    }

    /// Starts `raftyard ctl` at this site, for this cluster. Processes that run at the same time need different names.
    ///
    /// # Errors
    /// When the program cannot be started.
    pub fn start_ctl(&self, name: &str, words: &[&str]) -> Result<Process, String> {
        self.start_here(
            name,
            Command::new(&self.program).args(["ctl", "--pd", &self.endpoints().join(",")]).args(words),
        )
    }

    fn start_here(&self, name: &str, command: &mut Command) -> Result<Process, String> {
        command.arg("--certs-dir").arg(self.certificates());
        self.neighbours.start(|| Process::start(name, command, self.directory.path()))
    }

    /// The advertised addresses.
    pub fn endpoints(&self) -> Vec<String> {
        self.ports.iter().map(|ports| ports.relay.clone()).collect()
    }

    /// The directory of the site's authority.
    pub fn certificates(&self) -> PathBuf {
        self.directory.path().join("certs")
    }

    /// A client of the main port.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub fn transactions(&self, runtime: &Runtime) -> Result<txn::Client, String> {
        let config = PdConfig { security: self.security.clone(), ..PdConfig::new(self.endpoints()) };
        let pd = runtime.block_on(PdClient::connect(config, observe::discard_logger()));
        let _in_runtime = runtime.enter();
        Ok(client::layer::transactions(pd.map_err(|error| error.to_string())?))
    }

    /// A client of etcd for each server, which calls only that server.
    ///
    /// # Errors
    /// When a port cannot be reached.
    pub fn etcd_ports(&self, runtime: &Runtime) -> Result<Vec<EtcdClient>, String> {
        let connect = |ports: &Ports| {
            let client = EtcdClient::connect(std::slice::from_ref(&ports.etcd), TIMEOUT, &self.security);
            runtime.block_on(client).map_err(|error| error.to_string())
        };
        self.ports.iter().map(connect).collect()
    }
}
