//! ETCD: the same clients at our port for etcd's protocol, and at etcd.
//!
//! Each side is three processes on this machine, started afresh for each turn with default settings. A client sends
//! each call to the next process.

mod capacity;
mod events;
mod objects;
mod reads;
mod writes;

use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::turns::{Part, directory, figures, measure_parts};
use crate::harness::clients;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;
use crate::sides::children::Process;
use crate::sides::etcd::{self, Etcd};
use crate::sides::etcd_client::EtcdClient;
use crate::sides::service::Service;

/// Connections to each process.
const CONNECTIONS: usize = 2;

/// Measures the wanted parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let Some(version) = etcd::version() else {
        report.skipped("ETCD", "all parts", "no etcd is on PATH");
        return Ok(());
    };
    println!(" against {version}");
    let parts: [(&str, Part); 9] = [
        ("ETCD-put", writes::puts),
        ("ETCD-hot", writes::hot_puts),
        ("ETCD-update", writes::updates),
        ("ETCD-fan", writes::fan_out),
        ("ETCD-get", reads::gets),
        ("ETCD-list", reads::lists),
        ("ETCD-count", reads::counts),
        ("ETCD-event", events::delays),
        ("ETCD-capacity", capacity::measure),
    ];
    measure_parts(&parts, options, report)
}

enum Servers {
    Ours(Service),
    Etcd(Etcd),
}

/// Three processes, with their clients.
struct Cluster {
    clients: Vec<EtcdClient>,
    runtime: Runtime,
    servers: Servers,
    _directory: TempDir,
}

impl Cluster {
    fn ours(options: &Options) -> Result<Self, String> {
        let directory = directory(options)?;
        let runtime = clients::runtime()?;
        let service = Service::as_etcd(directory.path(), &runtime)?;
        let clients = service.etcd_clients(CONNECTIONS, &runtime)?;
        Ok(Self { clients, runtime, servers: Servers::Ours(service), _directory: directory })
    }

    fn etcd(options: &Options) -> Result<Self, String> {
        let directory = directory(options)?;
        let runtime = clients::runtime()?;
        let etcd = Etcd::with_quota(0, directory.path(), &runtime)?;
        let clients = etcd.connect(CONNECTIONS, &runtime)?;
        Ok(Self { clients, runtime, servers: Servers::Etcd(etcd), _directory: directory })
    }

    fn processes(&self) -> &[Process] {
        match &self.servers {
            Servers::Ours(service) => service.processes(),
            Servers::Etcd(etcd) => etcd.processes(),
        }
    }

    /// One client after the other, without an end.
    fn spread(&self) -> impl Iterator<Item = EtcdClient> {
        self.clients.iter().cycle().cloned()
    }
}

/// The samples of both sides.
struct Turns {
    ours: Vec<Sample>,
    etcd: Vec<Sample>,
}

impl Turns {
    fn take(options: &Options, turn: impl Fn(&Cluster) -> Result<Sample, String>) -> Result<Self, String> {
        let contenders = &mut [
            Contender::new("raftyard", || turn(&Cluster::ours(options)?)),
            Contender::new("etcd", || turn(&Cluster::etcd(options)?)),
        ];
        let mut samples = take_turns(options, contenders)?;
        Ok(Self { etcd: samples.remove(1), ours: samples.remove(0) })
    }

    /// Reports the ratio of a figure, and our own figure.
    fn report(&self, what: &str, figure: fn(&Sample) -> f64, goal: Goal, report: &mut Report) {
        report.add("ETCD", format!("{what} ÷ etcd"), Spread::of_ratio(&self.ours, &self.etcd, figure), goal);
        report.add("", what, Spread::of(figures(&self.ours, figure)), Goal::None);
    }
}

fn words(status: tonic::Status) -> String {
    status.message().to_owned()
}
