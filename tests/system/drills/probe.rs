//! Finds out whether the cluster of one site is whole, without a word from health.
//!
//! The probe writes and reads in each region at each etcd port. It asks each store for its own replicas, and looks at
//! the data directories. The coordinator tells only its role and its holds.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use serde_json::Value;

use super::clients::{Clients, PREFIXES};
use super::machine::{Machine, State};
use super::site::Site;

/// A region, as the replica with the newest epoch knows it.
#[derive(Clone, Debug, Default)]
pub struct Region {
    /// The sum of both numbers of the epoch. It rises with each change.
    epoch: u64,
    /// In hex.
    start_key: String,
    /// The places of the machines with a voter, also if the voter does not work.
    pub machines: BTreeSet<usize>,
    /// The zones of these machines.
    pub zones: BTreeSet<char>,
    voters: Vec<u64>,
    /// The stores to which the region is being copied.
    pub learners: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Primary,
    Standby,
}

/// What the probe sees of a site at one time.
#[derive(Clone, Debug, Default)]
pub struct Sight {
    /// `None` if the coordinator does not answer.
    pub role: Option<Role>,
    pub has_standby_hold: bool,
    pub regions: BTreeMap<u64, Region>,
    /// The places of the machines whose store has opened its data.
    pub open: BTreeSet<usize>,
    /// The places of the machines whose etcd port serves all regions.
    pub serving: BTreeSet<usize>,
    /// Why the cluster is not whole.
    pub flaws: Vec<String>,
    /// A read that has given a wrong answer.
    pub wrong_answer: Option<String>,
    /// The name of a machine that has given a key to a user without any right.
    pub open_to_stranger: Option<String>,
}

impl Sight {
    /// The places of the machines with a voter of the region that has the documents with this prefix.
    pub fn machines_with(&self, prefix: &str) -> Option<&BTreeSet<usize>> {
        let key = types::range::HexKey(&mvcc::key::encode(format!("etcd/k/{prefix}document").as_bytes())).to_string();
        let earlier = self.regions.values().filter(|region| region.start_key <= key);
        Some(&earlier.max_by_key(|region| &region.start_key)?.machines)
    }
}

/// What one server tells of itself.
struct Report {
    store: u64,
    replicas: Vec<Value>,
}

/// The etcd ports are judged by the role that the site is expected to have.
pub async fn look(site: &mut Site, expected: Role, clients: &Clients, turn: u64) -> Sight {
    let places = Vec::from_iter((0..site.machines.len()).filter(|place| site.machines[*place].is_in_use()));
    let visits = places.iter().map(async |place| {
        let machine = &site.machines[*place];
        let is_open =
            async { machine.state == State::Running && clients.is_open_to_stranger(&machine.etcd_address).await };
        tokio::join!(ask_store(site, machine), use_port(clients, machine, expected, turn), is_open)
    });
    let (visits, gc_state) = tokio::join!(join_all(visits), site.ask("/pd/api/v1/gc/safepoint"));

    let mut sight = Sight::default();
    if let Some(state) = gc_state {
        sight.role = Some(if state["standby"].is_null() { Role::Primary } else { Role::Standby });
        sight.has_standby_hold = state["service_gc_safe_points"].to_string().contains("standby/");
    }
    let mut reports = Vec::new();
    for (place, (report, service, is_open)) in places.into_iter().zip(visits) {
        let machine = &mut site.machines[place];
        match service {
            Ok(Ok(())) => sight.serving.extend((expected == Role::Primary).then_some(place)),
            Ok(Err(wrong)) => sight.wrong_answer = Some(format!("at {}, {wrong}", machine.name())),
            Err(error) => sight.flaws.push(format!("{} does not serve: {error}", machine.name())),
        }
        if is_open {
            sight.open_to_stranger = Some(machine.name().to_owned());
        }
        let damage = damage(machine);
        sight.flaws.extend(damage.map(|damage| format!("{} has {damage}", machine.name())));
        if let Some(report) = report {
            machine.note_store(report.store);
            if !report.replicas.is_empty() {
                sight.open.insert(place);
                machine.last_line = None;
            }
            reports.push((report, damage.is_none()));
        }
    }
    for replica in reports.iter().flat_map(|(report, _)| &report.replicas) {
        let region = read_region(site, &replica["region"]);
        let known = sight.regions.entry(replica["region"]["id"].as_u64().unwrap()).or_default();
        if region.epoch >= known.epoch {
            *known = region;
        }
    }
    let whole = Vec::from_iter(reports.iter().filter(|(_, is_whole)| *is_whole).map(|(report, _)| report));
    sight.flaws.extend(sight.regions.iter().filter_map(|(id, region)| flaw(site, *id, region, &whole)));
    if let Some(tenant) = clients.tenant.as_ref().filter(|_| !sight.serving.is_empty()) {
        sight.flaws.extend(tenant.look(site).await);
    }
    sight
}

fn flaw(site: &Site, id: u64, region: &Region, whole: &[&Report]) -> Option<String> {
    let has_copy = |report: &&&Report| {
        region.voters.contains(&report.store) && report.replicas.iter().any(|replica| replica["region"]["id"] == id)
    };
    let (copies, side) = (whole.iter().filter(has_copy).count(), site.side.word());
    if copies < site.zones.len().min(3) {
        return Some(format!("region {id} in the {side} has {copies} whole copies"));
    }
    let lacks_zone = region.zones.len() < BTreeSet::from_iter(site.zones.iter().flatten()).len();
    lacks_zone.then(|| format!("region {id} in the {side} lies only in the zones {:?}", region.zones))
}

fn damage(machine: &Machine) -> Option<&'static str> {
    if machine.disk.has_spoiled_table() {
        Some("a spoiled table")
    } else if machine.disk.has("DAMAGED") {
        Some("the file DAMAGED")
    } else {
        machine.disk.has("damaged").then_some("the data of an old store")
    }
}

async fn ask_store(site: &Site, machine: &Machine) -> Option<Report> {
    if machine.state != State::Running {
        return None;
    }
    let address = &machine.process.status_address;
    let store = site.http.get(address, "/status").await.ok()?["store_id"].as_u64()?;
    let replicas = site.http.get(address, "/regions").await.unwrap_or_default();
    Some(Report { store, replicas: replicas.as_array().cloned().unwrap_or_default() })
}

/// Writes and reads in each region, or expects a standby's refusal. The inner error says that an answer is wrong.
async fn use_port(clients: &Clients, machine: &Machine, role: Role, turn: u64) -> Result<Result<(), String>, String> {
    if machine.state != State::Running {
        return Err(format!("it is {:?}", machine.state));
    }
    let port = &machine.etcd_address;
    if role == Role::Standby {
        return match clients.read_document(port, 0, turn).await {
            Err(refusal) if refusal.contains("is a standby") => Ok(Ok(())),
            Err(error) => Err(error),
            Ok(_) => Err("it answers as a primary".to_owned()),
        };
    }
    let visits = (0..PREFIXES.len()).map(async |region| {
        let (read, written) =
            tokio::join!(clients.read_document(port, region, turn), clients.write_receipt(port, region));
        if matches!(read, Ok(Ok(()))) { written.map(Ok) } else { read }
    });
    let outcomes = join_all(visits).await;
    let wrong = outcomes.iter().find(|outcome| matches!(outcome, Ok(Err(_))));
    wrong.or(outcomes.iter().find(|outcome| outcome.is_err())).cloned().unwrap_or(Ok(Ok(())))
}

fn read_region(site: &Site, shown: &Value) -> Region {
    let peers = shown["peers"].as_array().into_iter().flatten();
    let (learners, voters): (Vec<_>, Vec<_>) = peers.partition(|peer| peer["role"] == "learner");
    let stores = |peers: Vec<&Value>| Vec::from_iter(peers.iter().filter_map(|peer| peer["store_id"].as_u64()));
    let (learners, voters) = (stores(learners), stores(voters));
    let machines = BTreeSet::from_iter(voters.iter().filter_map(|store| site.place_of(*store)));
    Region {
        epoch: ["conf_ver", "version"].iter().filter_map(|part| shown["epoch"][part].as_u64()).sum(),
        start_key: shown["start_key"].as_str().unwrap_or_default().to_owned(),
        zones: machines.iter().filter_map(|place| site.machines[*place].zone).collect(),
        machines,
        voters,
        learners,
    }
}
