//! The coordinator as people see it.

// Each of the tests that share this uses a part of it.
use std::collections::BTreeSet;

use client::{PdClient, RegionRoute};
use serde_json::{Value, json};
use types::seed::Rng;
use types::{KeyRange, PeerRole, RegionId, StoreId};

use crate::support::process::Process;
use crate::support::program::run;
use crate::support::wait::until;
use crate::support::{Cluster, http};

/// More regions than any test has.
const MAX_REGIONS: u32 = 10_000;

/// The coordinator of a cluster. It outlives borrows of the cluster, so that its stores can be killed meanwhile.
#[derive(Clone)]
pub struct Placement {
    /// In a hosted cluster: the first seed, which forwards to the leader.
    address: String,
    pd: PdClient,
}

impl Placement {
    /// Of a cluster, with nothing between a region and its next place: no limit of the peers that a store gets and
    /// loses in a minute, and none of what is used of the disk, which is the machine's.
    pub async fn of(cluster: &Cluster) -> Self {
        let placement = Self::unchanged(cluster).await;
        placement.configure(json!({ "store-limit": 10_000, "low-space-ratio": 1 })).await;
        placement
    }

    /// Of a cluster whose settings stay as they are.
    pub async fn unchanged(cluster: &Cluster) -> Self {
        Self { address: cluster.endpoints().remove(0), pd: cluster.pd().await }
    }

    /// Runs `raftyard ctl`, and returns its output.
    ///
    /// # Panics
    /// When the command fails.
    pub fn ctl(&self, words: &[&str], input: &str) -> String {
        let (status, said) = run(&[&["ctl", "--pd", &self.address], words].concat(), input);
        assert_eq!(status, Some(0), "{words:?}: {said}");
        said
    }

    /// Pauses all schedulers, and waits until their operators have ended. From then on only people and checkers move
    /// regions.
    pub async fn pause_schedulers(&self) {
        self.ctl(&["scheduler", "pause", "all"], "");
        until("the operators of the schedulers have ended", async || match self.operators().await? {
            0 => Ok(()),
            _ => Err(self.records().await),
        })
        .await;
    }

    /// How many operators the coordinator has begun since its start.
    pub async fn operators_begun(&self) -> Result<u64, String> {
        Ok(http::metric(&self.address, "raftyard_pd_operator_total{event=\"created\"").await? as u64)
    }

    /// How many operators a scheduler has begun since the coordinator's start.
    pub async fn begun_by(&self, scheduler: &str) -> u64 {
        let name = format!("raftyard_pd_scheduler_operator_total{{scheduler=\"{scheduler}\"");
        until("the coordinator shows its metrics", async || http::metric(&self.address, &name).await).await as u64
    }

    /// Changes how regions are placed.
    pub async fn configure(&self, settings: Value) {
        self.ask("POST", "/config", &settings).await.unwrap();
    }

    /// Tells a store to leave.
    pub async fn let_leave(&self, store: StoreId) {
        self.ask("DELETE", &format!("/store/{store}"), &Value::Null).await.unwrap();
    }

    /// Spreads the peers of all regions over the stores, as far as their operators allow.
    pub async fn scatter(&self) {
        let Ok(routes) = self.routes().await else { return };
        let regions: Vec<u64> = routes.iter().map(|route| route.descriptor.id.0).collect();
        // Regions that have an operator or are where they should be are refused; the caller asks again.
        let _ = self.ask("POST", "/operators", &json!({ "name": "scatter-regions", "region_ids": regions })).await;
    }

    /// Asks for an operator, and does not wait for its end.
    pub async fn add_operator(&self, operator: &Value) -> Result<(), String> {
        self.ask("POST", "/operators", operator).await.map(drop)
    }

    /// How many operators are under way.
    pub async fn operators(&self) -> Result<usize, String> {
        let operators = self.ask("GET", "/operators", &Value::Null).await?;
        operators.as_array().map(Vec::len).ok_or_else(|| format!("operators are {operators}"))
    }

    /// The operators under way and the last ones that ended, for a person who wonders why a region is not where it
    /// should be.
    pub async fn records(&self) -> String {
        let mut told = String::new();
        for path in ["/operators", "/operators/records"] {
            let answer = self.ask("GET", path, &Value::Null).await;
            let operators = answer.unwrap_or_else(|error| json!([error]));
            let newest = operators.as_array().into_iter().flatten().rev().take(20);
            newest.for_each(|operator| told += &format!("\n  {operator}"));
        }
        told
    }

    async fn ask(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let path = format!("/pd/api/v1{path}");
        let answer = http::send(&self.address, method, &path, &body).await;
        let (status, answer) = answer.map_err(|error| format!("{method} {path}: {error}"))?;
        if status != 200 {
            return Err(format!("{method} {path} {body}: {status} {answer}"));
        }
        serde_json::from_str(&answer).map_err(|error| format!("{method} {path} answers no JSON ({error}): {answer}"))
    }

    /// Every region, in key order.
    pub async fn routes(&self) -> Result<Vec<RegionRoute>, String> {
        self.pd.scan_regions(&KeyRange::all(), MAX_REGIONS).await.map_err(|error| error.to_string())
    }

    /// The newest store that has a process's address, and whether it has left the cluster.
    pub async fn store(&self, process: &Process) -> Result<(StoreId, bool), String> {
        let mut ours = Vec::new();
        for (path, has_left) in [("/stores", false), ("/stores?state=tombstone", true)] {
            let found = self.ask("GET", path, &Value::Null).await?;
            let found = found["stores"].as_array().into_iter().flatten().map(|store| &store["store"]);
            let found = found.filter(|store| store["address"] == *process.address);
            ours.extend(found.filter_map(|store| Some((StoreId(store["id"].as_u64()?), has_left))));
        }
        ours.into_iter().max().ok_or_else(|| format!("the coordinator does not know {}", process.name))
    }

    /// The id of the newest store that has a process's address.
    pub async fn id(&self, process: &Process) -> StoreId {
        until("the store is known", async || Ok(self.store(process).await?.0)).await
    }

    /// The ids of processes' stores.
    pub async fn ids(&self, processes: impl IntoIterator<Item = &Process>) -> BTreeSet<StoreId> {
        let mut ids = BTreeSet::new();
        for process in processes {
            ids.insert(self.id(process).await);
        }
        ids
    }

    /// Waits until a store that was told to leave has left.
    pub async fn gone(&self, store: StoreId) {
        until(&format!("store {store} has left"), async || {
            let found = self.ask("GET", &format!("/store/{store}"), &Value::Null).await?;
            let state = &found["store"]["state_name"];
            if state == "Tombstone" {
                return Ok(());
            }
            let routes = self.routes().await?;
            let held = routes.iter().filter(|route| holds(route, store));
            let held: Vec<_> = held.map(|route| &route.descriptor).collect();
            Err(format!("it is {state} and has peers of {held:?}; operators:{}", self.records().await))
        })
        .await;
    }

    /// Waits until every store of some has a peer of some region. Has regions scattered over and over.
    pub async fn spread_over(&self, wanted: &BTreeSet<StoreId>) {
        until("every store has peers", async || {
            let routes = self.routes().await?;
            let used: BTreeSet<_> = routes.iter().flat_map(stores).collect();
            if wanted.is_subset(&used) {
                return Ok(());
            }
            if self.operators().await? == 0 {
                self.scatter().await;
            }
            Err(format!("{used:?} have, of {wanted:?}; operators:{}", self.records().await))
        })
        .await;
    }

    /// Has peers moved at random, each from one of some stores to another, until so many moves were successful.
    pub async fn shuffle(&self, rng: &mut Rng, stores: &BTreeSet<StoreId>, moves: usize) {
        let mut moved = 0;
        until("peers have moved", async || {
            let routes = self.routes().await?;
            let region = &routes[rng.below(routes.len() as u64) as usize];
            let [inside, outside]: [Vec<_>; 2] =
                [true, false].map(|has| stores.iter().filter(|store| holds(region, **store) == has).collect());
            let (Some(from), Some(to)) = (one_of(rng, &inside), one_of(rng, &outside)) else {
                return Err(format!("{region:?} cannot move among {stores:?}"));
            };
            moved += usize::from(self.has_moved(region.descriptor.id, from, to).await?);
            if moved >= moves {
                Ok(())
            } else {
                Err(format!("{moved} of {moves} have; operators:{}", self.records().await))
            }
        })
        .await;
    }

    /// Has peers moved and removed, until the region with a key lives on exactly the wanted stores.
    pub async fn put_on(&self, key: &'static str, wanted: &BTreeSet<StoreId>) {
        until(&format!("the region of {key:?} is on {wanted:?}"), async || {
            let route = self.pd.get_region(&key.into()).await.map_err(|error| error.to_string())?;
            let route = route.ok_or("no region holds it")?;
            let (region, held) = (route.descriptor.id, BTreeSet::from_iter(stores(&route)));
            // While scheduling is halted, no checker finishes the move of a learner.
            let learner = route.descriptor.peers.iter().find(|peer| peer.role == PeerRole::Learner);
            let next_move = (held.difference(wanted).next(), wanted.difference(&held).next());
            match learner.map_or(next_move, |learner| (Some(&learner.store_id), None)) {
                (None, None) if self.operators().await? == 0 => return Ok(()),
                (None, None) => false,
                (Some(from), Some(to)) => self.has_moved(region, *from, *to).await?,
                (Some(from), None) => self.has_done("remove-peer", region, json!({ "store_id": from.0 })).await?,
                (None, Some(to)) => self.has_done("add-peer", region, json!({ "store_id": to.0 })).await?,
            };
            Err(format!("it was on {held:?}; operators:{}", self.records().await))
        })
        .await;
    }

    /// Has a peer moved, and waits until its operator has ended. Whether it was successful.
    async fn has_moved(&self, region: RegionId, from: StoreId, to: StoreId) -> Result<bool, String> {
        let names = json!({ "from_store_id": from.0, "to_store_id": to.0 });
        self.has_done("transfer-peer", region, names).await
    }

    /// Asks for an operator, and waits until it has ended. Whether it was successful.
    async fn has_done(&self, name: &str, region: RegionId, mut request: Value) -> Result<bool, String> {
        (request["name"], request["region_id"]) = (json!(name), json!(region.0));
        self.ask("POST", "/operators", &request).await?;
        let is_ours = |found: &&Value| {
            let operator = &found["operator"];
            operator["region_id"] == region.0 && operator["origin"] == "admin"
        };
        let status = until("an operator ends", async || {
            let newest = self.ask("GET", &format!("/operators/{region}"), &Value::Null).await?;
            if is_ours(&&newest) {
                let status = &newest["status"];
                return if status == "RUNNING" { Err(newest.to_string()) } else { Ok(status.clone()) };
            }
            // A scheduler or a checker has begun the region's next operator already.
            let ended = self.ask("GET", "/operators/records?object", &Value::Null).await?;
            let ours = ended.as_array().into_iter().flatten().rfind(is_ours);
            ours.map(|ours| ours["status"].clone()).ok_or_else(|| format!("it has no record; the newest is {newest}"))
        });
        Ok(status.await == "SUCCESS")
    }

    /// Has the region that holds a key cut there, unless it begins there, and waits until that is known.
    pub async fn split_at(&self, key: impl AsRef<[u8]>) {
        let key = bytes::Bytes::copy_from_slice(key.as_ref());
        let hex: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
        until(&format!("a region begins at {key:?}"), async || {
            let route = self.pd.get_region(&key).await.map_err(|error| error.to_string())?;
            let region = route.ok_or("no region holds it")?.descriptor;
            if region.range.start == key {
                return Ok(());
            }
            let is_cut = self.has_done("split-region", region.id, json!({ "policy": "usekey", "keys": [hex] })).await?;
            Err(format!("{region:?} was cut: {is_cut}"))
        })
        .await;
    }

    /// Asks for a merge in a cluster that is not ready for one. Returns why there is none.
    ///
    /// # Panics
    /// When there is one.
    pub async fn refuses_merge(&self) -> String {
        let routes = self.routes().await.unwrap();
        let [source, target] = [0, 1].map(|at| routes[at].descriptor.id.0);
        let request = json!({ "name": "merge-region", "source_region_id": source, "target_region_id": target });
        self.ask("POST", "/operators", &request).await.expect_err("a store of an older version is to merge regions")
    }

    /// Has regions end in a neighbour, drawn at random, and cut again where the two met, until so many were.
    pub async fn merge_and_cut(&self, rng: &mut Rng, wanted: usize) {
        let mut cuts = Vec::new();
        until("regions have merged", async || {
            let routes = self.routes().await?;
            let at = rng.below(routes.len() as u64 - 1) as usize;
            let (mut source, mut target) = (&routes[at].descriptor, &routes[at + 1].descriptor);
            let cut = target.range.start.clone();
            if rng.below(2) == 0 {
                std::mem::swap(&mut source, &mut target);
            }
            let request = json!({ "source_region_id": source.id.0, "target_region_id": target.id.0 });
            if self.has_done("merge-region", source.id, request).await? {
                cuts.push(cut);
            }
            let merged = cuts.len();
            if merged >= wanted {
                Ok(())
            } else {
                Err(format!("{merged} of {wanted} have; operators:{}", self.records().await))
            }
        })
        .await;
        for cut in &cuts {
            self.split_at(cut).await;
        }
    }

    /// Hands leaderships over, drawn at random, until so many were.
    pub async fn hand_over(&self, rng: &mut Rng, wanted: usize) {
        let mut done = 0;
        until("leaderships are handed over", async || {
            let routes = self.routes().await?;
            let region = &routes[rng.below(routes.len() as u64) as usize];
            let leader = region.leader.as_ref().map(|leader| leader.store_id);
            let followers: Vec<_> = stores(region).filter(|store| Some(*store) != leader).collect();
            let Some(to) = one_of(rng, &followers.iter().collect::<Vec<_>>()) else {
                return Err(format!("{region:?} has no member to hand over to"));
            };
            let request = json!({ "to_store_id": to.0 });
            done += usize::from(self.has_done("transfer-leader", region.descriptor.id, request).await?);
            if done >= wanted { Ok(()) } else { Err(format!("{done} of {wanted} are")) }
        })
        .await;
    }

    /// Waits until all keys are in regions that each have a leader and three voters, and no other member, on the wanted
    /// stores.
    pub async fn settled_on(&self, wanted: &BTreeSet<StoreId>) {
        until("every region is fully replicated", async || {
            let routes = self.routes().await?;
            check_cover(&routes)?;
            let found = routes.iter().find_map(|route| check_settled(route, wanted).err());
            match found {
                Some(found) => Err(format!("{found}; operators:{}", self.records().await)),
                None => Ok(()),
            }
        })
        .await;
    }
}

/// Every key is in one region.
pub fn check_cover(routes: &[RegionRoute]) -> Result<(), String> {
    let mut start = bytes::Bytes::new();
    for (number, route) in routes.iter().enumerate() {
        let range = &route.descriptor.range;
        if range.start != start || number > 0 && start.is_empty() {
            return Err(format!("{range:?} follows the end {start:?}"));
        }
        start = range.end.clone();
    }
    if routes.is_empty() || !start.is_empty() {
        return Err(format!("the keys from {start:?} on are in no region"));
    }
    Ok(())
}

fn stores(route: &RegionRoute) -> impl Iterator<Item = StoreId> {
    route.descriptor.peers.iter().map(|peer| peer.store_id)
}

fn holds(route: &RegionRoute, store: StoreId) -> bool {
    route.descriptor.peer_on(store).is_some()
}

fn one_of(rng: &mut Rng, stores: &[&StoreId]) -> Option<StoreId> {
    (!stores.is_empty()).then(|| *stores[rng.below(stores.len() as u64) as usize])
}

/// The region has a leader and three voters, and no other member, on the wanted stores.
pub fn check_settled(route: &RegionRoute, wanted: &BTreeSet<StoreId>) -> Result<(), String> {
    let region = &route.descriptor;
    let vote = region.peers.iter().all(|peer| peer.role == PeerRole::Voter);
    let stores: BTreeSet<_> = stores(route).collect();
    let is_led = route.leader.is_some_and(|leader| region.peer(leader.id).is_some());
    let is_settled = vote && is_led && region.peers.len() == 3 && stores.len() == 3 && stores.is_subset(wanted);
    is_settled.then_some(()).ok_or_else(|| format!("{route:?} is not settled on {wanted:?}"))
}
