//! The machines of a drill and their network, from the founding of the cluster to the first fault.

use std::rc::Rc;
use std::time::Duration;

use super::clock::Clock;
use super::disk::Disk;
use super::equipment::Equipment;
use super::http::Http;
use super::job::Job;
use super::machine::{Machine, State};
use super::network::Host;
use super::plan::Plan;
use super::words::Feature;
use crate::support::process::Process;
use crate::support::wait::until;

/// The machines that the operator may take into use.
const SPARES: usize = 2;

/// The main port of a server, its status port, and its etcd port.
const PORTS: [u16; 3] = [20_160, 20_180, 20_190];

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

pub struct Site {
    pub clock: Clock,
    pub machines: Vec<Machine>,
    pub http: Http,
    /// The host at which the operator runs `ctl`.
    desk: Host,
    equipment: Rc<Equipment>,
}

impl Site {
    /// Founds the cluster of a plan.
    pub async fn found(plan: &Plan, equipment: Rc<Equipment>) -> Self {
        let desk = equipment.network.add_host();
        let mut site = Self { clock: equipment.clock, machines: Vec::new(), http: equipment.http(), desk, equipment };
        (0..plan.zones.len() + SPARES).for_each(|place| site.add_machine(plan, place));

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

    fn add_machine(&mut self, plan: &Plan, place: usize) {
        let name = format!("machine-{}", place + 1);
        let disk = Disk::mount(self.equipment.dir.join(&name));
        let host = self.equipment.network.add_host();
        let [address, status_address, etcd_address] = PORTS.map(|port| format!("{}:{port}", host.address()));
        let mut process =
            self.equipment.server(&name, &disk.bad_reads).inside(host.namespace(), address, status_address);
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
        let files = self.equipment.certify(&name, &host);
        let process = files.iter().fold(process, Process::secured);
        self.machines.push(Machine::new(process, host, etcd_address, disk, files.map(|files| files.cert), self.clock));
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

    /// Starts `raftyard ctl` against all machines in use.
    pub fn start_ctl(&self, words: &[&str]) -> Job {
        let addresses = Vec::from_iter(self.in_use().map(|machine| machine.process.address.as_str()));
        let mut command = self.equipment.ctl(&addresses, self.equipment.operator.as_ref());
        command.args(words);
        Job::start(command, &self.desk, tempfile::tempfile_in(&self.equipment.dir).unwrap())
    }

    /// Runs `raftyard ctl`. Its output is the error if the command fails.
    pub async fn ctl(&self, words: &[&str]) -> Result<String, String> {
        self.start_ctl(words).finish().await
    }

    /// Repeats a command until it succeeds.
    pub async fn insist(&self, words: &[&str]) {
        until(&words.join(" "), async || self.ctl(words).await).await;
    }

    /// The pairs of machines that lose each other's packets, with the lower place first.
    pub fn cuts(&self) -> impl Iterator<Item = (usize, usize)> {
        let pairs = (0..self.machines.len()).flat_map(|other| (0..other).map(move |one| (one, other)));
        pairs.filter(|(one, other)| self.machines[*one].host.is_cut_from(&self.machines[*other].host))
    }

    pub fn set_cut(&self, one: usize, other: usize, is_cut: bool) {
        self.machines[one].host.set_cut(&self.machines[other].host, is_cut);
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
