//! The machines of a drill and their network, from the founding of the cluster to the first fault.

use std::collections::BTreeSet;
use std::env;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use client::http::{Method, request};
use net::{CertificateFiles, Security};
use rcgen::SanType;
use serde_json::Value;
use tempfile::TempDir;

use super::clock::Clock;
use super::disk::Disk;
use super::machine::{Machine, State};
use super::plan::{Fault, Feature, Plan};
use crate::chaos::namespaces::Namespaces;
use crate::chaos::network::Network;
use crate::chaos::plan::Party;
use crate::support::certificates::{Authority, open};
use crate::support::preload::Preload;
use crate::support::process::{Process, this_version};
use crate::support::program::Program;
use crate::support::wait::until;

/// The machines that the operator may take into use.
pub const SPARES: usize = 2;

/// With the feature `late`, the coordinator replaces a store after this time of silence.
pub const DOWN_TIME: Duration = Duration::from_secs(60);

/// What differs from the defaults in each drill. The first two let a week and an hour pass within a drill.
const SETTINGS: [(&str, &str); 5] = [
    ("RAFTSTORE__SCRUB_INTERVAL_MS", "30s"),
    ("GC__LIFE_TIME", "1m"),
    ("COORDINATOR__INITIAL_REGIONS", "1"),
    ("SERVER__MEMORY_USAGE_LIMIT", "512MiB"),
    ("SERVER__CORES", "2"),
];

/// With slow snapshots, the copy of one region takes 40 s, which is longer than the timeout of its step.
const SLOW_RATE: &str = "50KiB";
const SLOW_STEP_TIMEOUT: &str = "30s";

/// Asks the HTTP ports of the servers.
#[derive(Clone)]
pub struct Http(Security);

impl Http {
    /// A real time, because the machine's load decides how long an answer takes.
    const REAL_TIMEOUT: Duration = Duration::from_secs(5);

    pub async fn get(&self, address: &str, path: &str) -> Result<Value, String> {
        self.ask(address, Method::Get, path, None, Self::REAL_TIMEOUT).await
    }

    pub async fn post(&self, address: &str, path: &str, body: String) -> Result<Value, String> {
        self.ask(address, Method::Post, path, Some(body.into()), Self::REAL_TIMEOUT).await
    }

    /// A POST that makes much work.
    pub async fn post_patiently(&self, address: &str, path: &str, body: String) -> Result<Value, String> {
        self.ask(address, Method::Post, path, Some(body.into()), Self::REAL_TIMEOUT * 4).await
    }

    async fn ask(
        &self,
        address: &str,
        method: Method,
        path: &str,
        body: Option<Bytes>,
        wait: Duration,
    ) -> Result<Value, String> {
        let answer = request(address, method, path, body, wait, &self.0).await.map_err(|error| error.to_string())?;
        match serde_json::from_slice(&answer.body) {
            Ok(value) if answer.status == 200 => Ok(value),
            _ => Err(format!("{address}{path} answers {}: {}", answer.status, String::from_utf8_lossy(&answer.body))),
        }
    }
}

pub struct Site {
    pub clock: Clock,
    pub machines: Vec<Machine>,
    pub http: Http,
    network: Namespaces,
    /// The pairs of machines that lose each other's packets, with the lower place first.
    cuts: BTreeSet<(usize, usize)>,
    /// What `ctl` shows in a cluster with TLS.
    certificate: Option<CertificateFiles>,
    fast_clocks: Preload,
    bad_reads: Preload,
    /// The last field, because the processes use it until they end.
    pub dir: TempDir,
}

impl Site {
    /// Founds the cluster of a plan. The network has a place for each server and each spare machine.
    pub async fn found(plan: &Plan, network: Namespaces, clock: Clock) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = plan.has_fault(Fault::MissingCertificate).then(|| Authority::new("the cluster's"));
        let certificate = authority.as_ref().map(|authority| authority.issue(dir.path(), "operator", |_| {}));
        let mut site = Self {
            clock,
            machines: Vec::new(),
            http: Http(certificate.as_ref().map_or_else(Security::plain, open)),
            network,
            cuts: BTreeSet::new(),
            certificate,
            fast_clocks: Preload::compile("drills/fast_clocks.c"),
            bad_reads: Preload::compile("drills/bad_reads.c"),
            dir,
        };
        (0..plan.zones.len() + SPARES).for_each(|place| site.add_machine(plan, place, authority.as_ref()));

        let seeds =
            Vec::from_iter(site.machines.iter().take(plan.zones.len().min(3)).map(|it| it.process.address.clone()));
        let joining = site.machines.iter_mut().skip(plan.is_single().into());
        joining.for_each(|machine| machine.process.seeds.clone_from(&seeds));
        site.machines.iter_mut().zip(&plan.zones).for_each(|(machine, zone)| machine.commission(*zone));
        if !plan.is_single() {
            site.insist(&["init"]).await;
        }
        for machine in &mut site.machines[..plan.zones.len()] {
            machine.process.ready().await;
        }
        if plan.has_zones() {
            site.insist(&["config", "set", "replication.location-labels", "zone"]).await;
        }
        site
    }

    fn add_machine(&mut self, plan: &Plan, place: usize, authority: Option<&Authority>) {
        let name = format!("machine-{}", place + 1);
        let disk = Disk::mount(self.dir.path().join(&name));
        let process = Process::new(&name, "server", self.dir.path()).of_version(&program());
        let mut process = self.network.place(Party::Store(place), process);
        let [etcd_address, _] = self.network.further_port(Party::Store(place), &process);
        process.data_dir = disk.data_dir();
        process.set("ETCD__ADDR", &etcd_address);
        process.set("RAFTSTORE__TICK_MS", &self.clock.tick_ms().to_string());
        SETTINGS.iter().for_each(|(name, value)| process.set(name, value));
        if plan.is_single() && place == 0 {
            process.set("SERVER__SINGLE", "true");
        }
        if plan.has(Feature::SlowSnapshots) {
            process.set("SERVER__SNAP_IO_MAX_BYTES_PER_SEC", SLOW_RATE);
        }
        let libraries = [&self.fast_clocks, &self.bad_reads].map(|preload| preload.library().display().to_string());
        process = process.variable("LD_PRELOAD", &libraries.join(":"));
        process = process.variable("DRILL_BAD_READS", disk.bad_reads.to_str().unwrap());
        for (name, value) in self.clock.variables() {
            process = process.variable(name, &value);
        }
        let host = SanType::IpAddress(etcd_address.split_once(':').unwrap().0.parse().unwrap());
        let files = authority.map(|it| it.issue(self.dir.path(), &name, |params| params.subject_alt_names.push(host)));
        let process = files.iter().fold(process, Process::secured);
        self.machines.push(Machine::new(process, etcd_address, disk, files.map(|files| files.cert), self.clock));
    }

    pub async fn turn_on(&mut self, feature: Feature) {
        match feature {
            Feature::Isolation => self.insist(&["config", "set", "replication.isolation-level", "zone"]).await,
            Feature::Paused => self.insist(&["scheduler", "pause", "all"]).await,
            Feature::Evicted => {
                let store = self.machines[1].store.expect("the probe has seen each store").to_string();
                let evict = async || match self.ctl(&["store", "evict", &store]).await {
                    // While the schedulers are paused, the store keeps its leaders.
                    Err(said) if !said.contains("stays evicted") => Err(said),
                    _ => Ok(()),
                };
                until("the store is evicted", evict).await;
            }
            Feature::SlowSnapshots => self.insist(&["config", "set", "slow-step-timeout", SLOW_STEP_TIMEOUT]).await,
            Feature::Late => {
                self.insist(&["config", "set", "max-store-down-time", &format!("{}s", DOWN_TIME.as_secs())]).await;
            }
            Feature::DroppedLabels => {
                for machine in self.machines.iter_mut().filter(|machine| machine.is_in_use()) {
                    machine.halt(State::Off);
                    machine.drop_labels();
                    machine.start();
                    machine.process.ready().await;
                }
            }
            Feature::Young | Feature::AnyRemedy | Feature::TidyTenant | Feature::AskingTenant | Feature::IdleTenant => {
            }
        }
    }

    pub fn in_use(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| machine.is_in_use())
    }

    /// The place of the machine that has this store, or has had it.
    pub fn place_of(&self, store: u64) -> Option<usize> {
        self.machines.iter().position(|machine| machine.stores_ever.contains(&store))
    }

    /// Runs `raftyard ctl` against all machines in use. Its output is the error if the command fails.
    pub async fn ctl(&self, words: &[&str]) -> Result<String, String> {
        let addresses = Vec::from_iter(self.in_use().map(|machine| machine.process.address.as_str()));
        let mut command = Command::new(program());
        command.args(["ctl", "--pd", &addresses.join(",")]);
        if let Some(files) = &self.certificate {
            command
                .arg("--ca-path")
                .arg(&files.ca)
                .arg("--cert-path")
                .arg(&files.cert)
                .arg("--key-path")
                .arg(&files.key);
        }
        command.args(words).env("LD_PRELOAD", self.fast_clocks.library()).envs(self.clock.variables());
        let (status, said) = tokio::task::spawn_blocking(|| Program::run(command, "").end()).await.unwrap();
        if status.success() { Ok(said) } else { Err(said) }
    }

    /// Repeats a command until it succeeds.
    pub async fn insist(&self, words: &[&str]) {
        until(&words.join(" "), async || self.ctl(words).await).await;
    }

    pub fn kill_machine(&mut self, place: usize) {
        self.machines[place].halt(State::Dead);
        self.network.set_isolated(Party::Store(place), true);
    }

    pub fn cuts(&self) -> impl Iterator<Item = (usize, usize)> {
        self.cuts.iter().copied()
    }

    pub fn set_cut(&mut self, one: usize, other: usize, is_cut: bool) {
        let pair = (one.min(other), one.max(other));
        let is_new = if is_cut { self.cuts.insert(pair) } else { self.cuts.remove(&pair) };
        // The interface of a dead machine has forgotten its cuts.
        for (from, to) in [(one, other), (other, one)] {
            if is_new && self.machines[from].state != State::Dead {
                self.network.set_cut(Party::Store(from), Party::Store(to), is_cut);
            }
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for machine in &mut self.machines {
            machine.halt(State::Off);
            machine.disk.unmount();
        }
    }
}

/// `DRILL_PROGRAM` names another program than the one that was built with the tests.
fn program() -> std::path::PathBuf {
    env::var_os("DRILL_PROGRAM").map_or_else(this_version, Into::into)
}
