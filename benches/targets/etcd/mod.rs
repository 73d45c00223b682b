//! ETCD: the same clients at our port for etcd's protocol, and at etcd.
//!
//! Each side is three processes on this machine, started afresh for each turn. A client sends
//! each call to the next process.

mod capacity;
mod events;
mod leases;
mod objects;
mod reads;
mod steady;
mod streams;
mod writes;

use std::process::Command;

use bytes::Bytes;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use types::etcd_keys;

use super::turns::{Part, directory, figures, measure_parts};
use crate::harness::clients;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;
use crate::sides::children::Process;
use crate::sides::etcd::{self, Etcd};
use crate::sides::etcd_client::EtcdClient;
use crate::sides::first_key;
use crate::sides::service::{Service, this_build};

/// Connections to each process.
const CONNECTIONS: usize = 2;
const MAX_REGIONS: u32 = 10_000;

/// Measures the wanted parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let Some(version) = etcd::version() else {
        report.skipped("ETCD", "all parts", "no etcd is on PATH");
        return Ok(());
    };
    println!(" against {version}");
    let parts: [(&str, Part); 20] = [
        ("ETCD-put", |options, report| writes::puts(Layout::Default, options, report)),
        ("ETCD-hot", writes::hot_puts),
        ("ETCD-update", writes::updates),
        ("ETCD-fan", writes::fan_out),
        ("ETCD-get", reads::gets),
        ("ETCD-list", reads::lists),
        ("ETCD-stream", streams::times),
        ("ETCD-long-stream", streams::memory),
        ("ETCD-count", reads::counts),
        ("ETCD-event", events::delays),
        ("ETCD-txn", |options, report| writes::transactions(Layout::Default, options, report)),
        ("ETCD-renew", leases::renewals),
        ("ETCD-grant", leases::grants),
        ("ETCD-mutex", |options, report| leases::mutex(Layout::Default, options, report)),
        ("ETCD-serializable", reads::serializable_gets),
        ("ETCD-split-put", |options, report| writes::puts(Layout::Split, options, report)),
        ("ETCD-split-txn", |options, report| writes::transactions(Layout::Split, options, report)),
        ("ETCD-split-mutex", |options, report| leases::mutex(Layout::Split, options, report)),
        ("ETCD-steady", steady::measure),
        ("ETCD-capacity", capacity::measure),
    ];
    measure_parts(&parts, options, report)
}

/// How our side is set up. etcd always has its default settings.
#[derive(Clone, Copy, PartialEq)]
enum Layout {
    Default,
    /// With `etcd.local-reads`.
    LocalReads,
    /// With a block cache of a few megabytes.
    SmallCache,
    /// With periods and sizes so small that a minute ages the cluster like 16 minutes.
    Scaled,
    /// Four regions, each with a quarter of the keys of the puts. The records of leases lie in the last one.
    Split,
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
    fn ours(layout: Layout, options: &Options) -> Result<Self, String> {
        let directory = directory(options)?;
        let runtime = clients::runtime()?;
        let settings: &[_] = match layout {
            Layout::LocalReads => &[("ETCD__LOCAL_READS", "true")],
            Layout::SmallCache => &[("STATE_ENGINE__BLOCK_CACHE_BYTES", "8MiB")],
            Layout::Scaled => steady::SETTINGS,
            Layout::Default | Layout::Split => &[],
        };
        let service = Service::as_etcd(settings, directory.path(), &runtime)?;
        if layout == Layout::Split {
            split(&service, [4, 8, 12].map(first_key))?;
        }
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

    /// The number of our regions with keys of the etcd port. etcd has one raft group.
    fn regions(&self) -> Result<usize, String> {
        let Servers::Ours(service) = &self.servers else { return Ok(1) };
        let keys = mvcc::key::encode_range(etcd_keys::KEYS, etcd_keys::KEYS_END);
        let regions = self.runtime.block_on(service.pd(&self.runtime)?.scan_regions(&keys, MAX_REGIONS));
        Ok(regions.map_err(|error| error.to_string())?.len())
    }

    /// One client after the other, without an end.
    fn spread(&self) -> impl Iterator<Item = EtcdClient> {
        self.clients.iter().cycle().cloned()
    }
}

/// Splits our regions at keys of etcd's clients.
fn split(service: &Service, borders: impl IntoIterator<Item = Bytes>) -> Result<(), String> {
    let borders = borders.into_iter().map(|border| format!("etcd/k/{}", String::from_utf8_lossy(&border)));
    let mut ctl = Command::new(this_build());
    ctl.args(["ctl", "--pd", service.address(0), "split"]).args(borders);
    let output = ctl.output().map_err(|error| format!("ctl does not start: {error}"))?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// The samples of both sides.
struct Turns {
    layout: Layout,
    ours: Vec<Sample>,
    etcd: Vec<Sample>,
}

impl Turns {
    fn take(options: &Options, turn: impl Fn(&Cluster) -> Result<Sample, String>) -> Result<Self, String> {
        Self::take_with(Layout::Default, options, turn)
    }

    fn take_with(
        layout: Layout,
        options: &Options,
        turn: impl Fn(&Cluster) -> Result<Sample, String>,
    ) -> Result<Self, String> {
        let contenders = &mut [
            Contender::new("raftyard", || turn(&Cluster::ours(layout, options)?)),
            Contender::new("etcd", || turn(&Cluster::etcd(options)?)),
        ];
        let mut samples = take_turns(options, contenders)?;
        Ok(Self { layout, etcd: samples.remove(1), ours: samples.remove(0) })
    }

    /// Reports the ratio of a figure, and our own figure. The goals are for one region.
    fn report(&self, what: &str, figure: fn(&Sample) -> f64, goal: Goal, report: &mut Report) {
        let (what, goal) = match self.layout {
            Layout::Split => (format!("{what} in four regions"), Goal::None),
            Layout::Default | Layout::LocalReads | Layout::SmallCache | Layout::Scaled => (what.to_owned(), goal),
        };
        report.add("ETCD", format!("{what} ÷ etcd"), Spread::of_ratio(&self.ours, &self.etcd, figure), goal);
        report.add("", what, Spread::of(figures(&self.ours, figure)), Goal::None);
    }
}

fn words(status: tonic::Status) -> String {
    status.message().to_owned()
}
