//! Splits, merges and moves regions at random, beside the faults of a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use client::RegionRoute;
use serde_json::{Value, json};
use types::seed::Rng;
use types::{RegionId, StoreId};

use crate::support::placement::{Placement, check_cover};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape};

/// One more than a region has replicas.
pub const STORES: usize = super::STORES + 1;
/// The time between two operators.
const PAUSE: Duration = Duration::from_millis(100);
/// Regions split while there are fewer, and merge while there are more.
const REGIONS: usize = 8;

/// A transactional cluster with a spare store, whose coordinator soon hears of each change.
pub fn shape(seed: u64, split_keys: &[&str]) -> ClusterShape {
    let split_keys = split_keys.iter().map(|key| (*key).to_owned()).collect();
    let is_hosted = !seed.is_multiple_of(2);
    ClusterShape { spare_stores: 1, split_keys, is_hosted, ..super::shape(seed).transactional() }
        .setting("RAFTSTORE__PD_HEARTBEAT_INTERVAL_MS", 500)
        .setting("RAFTSTORE__PD_STORE_HEARTBEAT_INTERVAL_MS", 300)
        .setting("RAFTSTORE__CONSISTENCY_CHECK_INTERVAL_MS", 1000)
}

/// Asks for operators at random. Faults end many of them, so it counts the changes that the routes show.
pub struct Mover {
    placement: Placement,
    stores: BTreeSet<StoreId>,
    rng: Rng,
    /// The keys at which regions may split.
    borders: Vec<String>,
    /// The stores of each region at the last look.
    known: BTreeMap<RegionId, BTreeSet<StoreId>>,
    seen: Seen,
}

#[derive(Debug, Default)]
struct Seen {
    splits: usize,
    merges: usize,
    moves: usize,
}

impl Mover {
    pub async fn new(cluster: &Cluster, seed: u64, borders: Vec<String>) -> Self {
        let placement = Placement::of(cluster).await;
        let stores = placement.ids(&cluster.stores).await;
        Self { placement, stores, rng: Rng::new(seed), borders, known: BTreeMap::new(), seen: Seen::default() }
    }

    /// Goes on until it has seen a change of each kind.
    pub async fn complete(&mut self) {
        until("regions have split, merged and moved under the load", async || self.turn().await).await;
        println!("{:?}", self.seen);
    }

    /// Waits until no change is under way.
    pub async fn settled(&self) {
        self.placement.settled_on(&self.stores).await;
    }

    /// Never ends.
    pub async fn work(&mut self) {
        loop {
            // The coordinator may be down.
            let _ = self.turn().await;
        }
    }

    /// Asks for one operator. Succeeds once a change of each kind was seen.
    async fn turn(&mut self) -> Result<(), String> {
        tokio::time::sleep(PAUSE).await;
        let routes = self.placement.routes().await?;
        check_cover(&routes)?;
        self.count(&routes);
        let operator = self.operator(&routes);
        let answer = self.placement.add_operator(&operator).await;
        let Seen { splits, merges, moves } = self.seen;
        if splits.min(merges).min(moves) > 0 { Ok(()) } else { Err(format!("{:?}; {operator}: {answer:?}", self.seen)) }
    }

    fn count(&mut self, routes: &[RegionRoute]) {
        let now: BTreeMap<_, _> = routes.iter().map(|route| (route.descriptor.id, stores_of(route))).collect();
        let before = std::mem::replace(&mut self.known, now);
        if before.is_empty() {
            return;
        }
        self.seen.merges += before.keys().filter(|region| !self.known.contains_key(region)).count();
        for (region, stores) in &self.known {
            match before.get(region) {
                Some(earlier) => self.seen.moves += earlier.difference(stores).count(),
                None => self.seen.splits += 1,
            }
        }
    }

    fn operator(&mut self, routes: &[RegionRoute]) -> Value {
        let at = self.rng.below(routes.len() as u64) as usize;
        let (region, inside) = (routes[at].descriptor.id.0, stores_of(&routes[at]));
        let mut one_of = |stores: &BTreeSet<StoreId>| {
            stores.iter().nth(self.rng.below(stores.len().max(1) as u64) as usize).map(|store| store.0)
        };
        let (member, stranger) = (one_of(&inside), one_of(&(&self.stores - &inside)));
        match self.rng.below(4) {
            0 => json!({ "name": "transfer-leader", "region_id": region, "to_store_id": member }),
            1 => {
                json!({ "name": "transfer-peer", "region_id": region, "from_store_id": member, "to_store_id": stranger })
            }
            _ if routes.len() < REGIONS => self.split(routes),
            _ => {
                let is_leftward = at + 1 == routes.len() || at > 0 && self.rng.one_in(2);
                let target = routes[if is_leftward { at - 1 } else { at + 1 }].descriptor.id.0;
                json!({ "name": "merge-region", "source_region_id": region, "target_region_id": target })
            }
        }
    }

    fn split(&mut self, routes: &[RegionRoute]) -> Value {
        let border = &self.borders[self.rng.below(self.borders.len() as u64) as usize];
        let border = mvcc::key::encode(border.as_bytes());
        let route =
            routes.iter().rfind(|route| route.descriptor.range.start <= border).expect("the routes cover all keys");
        let mut hex = String::new();
        border.iter().for_each(|byte| write!(hex, "{byte:02x}").unwrap());
        json!({ "name": "split-region", "region_id": route.descriptor.id.0, "policy": "usekey", "keys": [hex] })
    }
}

fn stores_of(route: &RegionRoute) -> BTreeSet<StoreId> {
    route.descriptor.peers.iter().map(|peer| peer.store_id).collect()
}
