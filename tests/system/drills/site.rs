//! One site of a drill: the machines of its cluster, and its services.

use std::rc::Rc;

use futures::future::select_ok;
use serde_json::Value;

use super::clients::PREFIXES;
use super::clock::Clock;
use super::disk::Disk;
use super::equipment::Equipment;
use super::http::Http;
use super::job::Job;
use super::machine::{Machine, State};
use super::network::Host;
use super::plan::Plan;
use super::service::Service;
use super::words::{Duty, Feature, Side};
use crate::support::process::Process;
use crate::support::wait::until;

/// The machines that the operator may take into use.
const SPARES: usize = 2;

/// The main port of a server, its status port, and its etcd port.
const PORTS: [u16; 3] = [20_160, 20_180, 20_190];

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Present,
    Dead,
    /// The site will return, but the operator takes it for dead.
    Dark,
}

pub struct Site {
    pub side: Side,
    pub fate: Fate,
    /// The id of its cluster.
    pub cluster: u64,
    /// The zone of each of the first servers.
    pub zones: Vec<Option<char>>,
    pub machines: Vec<Machine>,
    pub services: Vec<Service>,
    /// Whether a recovery may have lost keys that the other site has.
    pub is_recovered: bool,
    pub clock: Clock,
    pub http: Http,
    /// The host at which the operator runs `ctl`.
    desk: Host,
    equipment: Rc<Equipment>,
}

impl Site {
    /// Founds the cluster, with a region for each prefix of the application.
    pub async fn found(plan: &Plan, side: Side, equipment: Rc<Equipment>) -> Self {
        let zones = if side == Side::East { &plan.east } else { &plan.west };
        let mut site = Self {
            side,
            fate: Fate::Present,
            cluster: 0,
            zones: zones.clone(),
            machines: Vec::new(),
            services: Vec::new(),
            is_recovered: false,
            clock: equipment.clock,
            http: equipment.http(),
            desk: equipment.network.add_host(),
            equipment,
        };
        (0..zones.len() + SPARES).for_each(|place| site.add_machine(plan, place));

        let (seeds, is_single) = (site.seeds(), zones.len() == 1);
        site.machines.iter_mut().skip(is_single.into()).for_each(|machine| machine.process.seeds.clone_from(&seeds));
        site.machines.iter_mut().zip(zones).for_each(|(machine, zone)| machine.commission(*zone));
        if !is_single {
            site.insist(&["init"]).await;
        }
        for machine in &mut site.machines[..zones.len()] {
            machine.process.ready().await;
        }
        if zones[0].is_some() {
            site.insist(&["config", "set", "replication.location-labels", "zone"]).await;
        }
        for prefix in &PREFIXES[1..] {
            site.insist(&["split", "--etcd", prefix]).await;
        }
        site.cluster = site.coordinator_says("cluster_id").await;
        site
    }

    fn seeds(&self) -> Vec<String> {
        self.machines.iter().take(self.zones.len().min(3)).map(|machine| machine.process.address.clone()).collect()
    }

    fn add_machine(&mut self, plan: &Plan, place: usize) {
        let name = format!("{}-{}", self.side.word(), place + 1);
        let disk = Disk::mount(self.equipment.dir.join(&name));
        let host = self.equipment.network.add_host();
        let [address, status_address, etcd_address] = PORTS.map(|port| format!("{}:{port}", host.address()));
        let mut process =
            self.equipment.server(&name, &disk.bad_reads).inside(host.namespace(), address, status_address);
        process.data_dir = disk.data_dir();
        process.set("ETCD__ADDR", &etcd_address);
        process.set("RAFTSTORE__TICK_MS", &self.clock.tick_ms().to_string());
        SETTINGS.iter().for_each(|(name, value)| process.set(name, value));
        if self.zones.len() == 1 && place == 0 {
            process.set("SERVER__SINGLE", "true");
        }
        if plan.has(Feature::SlowSnapshots) && self.side == Side::East {
            process.set("SERVER__SNAP_IO_MAX_BYTES_PER_SEC", SLOW_RATE);
        }
        let files = self.equipment.certify(&name, &host);
        let process = files.iter().fold(process, Process::secured);
        self.machines.push(Machine::new(process, host, etcd_address, disk, files.map(|files| files.cert), self.clock));
    }

    /// Adds a service that does not run yet.
    pub fn add_service(&mut self, duty: Duty) -> &mut Service {
        let name = format!("{}-{}-{}", self.side.word(), duty.word(), self.services_for(duty).count() + 1);
        self.services.push(Service::new(name, duty, self.seeds(), Rc::clone(&self.equipment)));
        self.services.last_mut().unwrap()
    }

    pub fn services_for(&self, duty: Duty) -> impl Iterator<Item = &Service> {
        self.services.iter().filter(move |service| service.duty == duty)
    }

    pub fn hosts(&self) -> impl Iterator<Item = &Host> {
        let of_services = self.services.iter().map(|service| &service.host);
        self.machines.iter().map(|machine| &machine.host).chain(of_services).chain([&self.desk])
    }

    pub fn is_lost(&self) -> bool {
        self.fate != Fate::Present
    }

    /// Ends all processes, and takes their hosts off the network.
    pub fn lose(&mut self, fate: Fate) {
        self.fate = fate;
        self.hosts().for_each(Host::unplug);
        self.machines.iter_mut().filter(|machine| machine.is_in_use()).for_each(|machine| machine.halt(State::Off));
        self.services.iter_mut().filter(|service| service.is_in_use()).for_each(|service| service.halt(State::Off));
    }

    /// The machines of a dark site boot. What was dead before stays dead.
    pub fn revive(&mut self) {
        self.fate = Fate::Present;
        self.desk.plug_in();
        for machine in self.machines.iter_mut().filter(|machine| machine.state != State::Dead) {
            machine.host.plug_in();
            if machine.is_in_use() {
                machine.start();
            }
        }
        for service in self.services.iter_mut().filter(|service| service.state != State::Dead) {
            service.host.plug_in();
            if service.is_in_use() {
                service.start();
            }
        }
    }

    /// Has each store write its keys into tables.
    pub async fn flush(&self) {
        for address in self.in_use().map(|machine| &machine.process.status_address) {
            until("the store compacts", async || self.http.post_patiently(address, "/compact", "{}".into()).await)
                .await;
        }
    }

    /// The first answer that a running server gives at its main port.
    pub async fn ask(&self, path: &str) -> Option<Value> {
        let running = self.machines.iter().filter(|machine| machine.state == State::Running);
        let requests = Vec::from_iter(running.map(|machine| Box::pin(self.http.get(&machine.process.address, path))));
        if requests.is_empty() { None } else { select_ok(requests).await.ok().map(|(answer, _)| answer) }
    }

    /// Waits for a number in the servers' view of their coordinator.
    pub async fn coordinator_says(&self, field: &str) -> u64 {
        until(&format!("the coordinator has a {field}"), async || {
            let view = self.ask("/raftyard/coordinator").await.unwrap_or_default();
            view[field].as_u64().ok_or(view.to_string())
        })
        .await
    }

    /// The main ports of the machines in use.
    pub fn addresses(&self) -> Vec<&str> {
        self.in_use().map(|machine| machine.process.address.as_str()).collect()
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
        let mut command = self.equipment.ctl(&self.addresses(), self.equipment.operator.as_ref());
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
