//! A bank and lists by client-go's transactions under the faults of a plan, while regions split, merge and move. The program in
//! `tests/client_go` judges the history. Old versions live for seconds, so resolve-locks and GC passes run too. Two watchers copy all
//! keys meanwhile, and one of them is killed again and again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use client::RegionRoute;
use serde_json::{Value, json};
use types::seed::Rng;
use types::{RegionId, StoreId};

use super::disturber::Disturber;
use super::network::Network;
use super::plan;
use crate::client_go::program::Program;
use crate::support::placement::{Placement, check_cover};
use crate::support::process::DIFFERS;
use crate::support::settings::minutes;
use crate::support::wait::until;
use crate::support::watcher::Watcher;
use crate::support::{ClusterShape, foreign};

/// One more than a region has replicas.
pub const STORES: usize = super::STORES + 1;
/// How long the single round of `make test` is disturbed.
const SHORT_LENGTH: Duration = Duration::from_secs(10);
/// The time between two operators.
const PAUSE: Duration = Duration::from_millis(100);
/// A watcher is killed after at most this time, and a scan for a comparison is given up after the other one.
const LONGEST_RUN_MS: u64 = 3000;
const SCAN_TIMEOUT: Duration = Duration::from_secs(2);
/// Regions split while there are fewer, and merge while there are more.
const REGIONS: usize = 8;
/// The numbers in the program's keys are below these.
const ACCOUNTS: u64 = 24;
const LISTS: u64 = 12;

pub async fn round(program: &Program, seed: u64, network: Box<dyn Network>) {
    let length = if minutes() == 0 { SHORT_LENGTH } else { super::LENGTH };
    let is_hosted = !seed.is_multiple_of(2);
    let steps = plan::draw(seed, length, STORES, is_hosted, network.abilities());
    let split_keys =
        ["account/06", "account/12", "account/18", "list/", "list/04", "list/08"].map(String::from).to_vec();
    let shape = ClusterShape { spare_stores: 1, split_keys, is_hosted, ..super::shape(seed).transactional() }
        .setting("GC__LIFE_TIME", "3s")
        .setting("RAFTSTORE__PD_HEARTBEAT_INTERVAL_MS", 500)
        .setting("RAFTSTORE__PD_STORE_HEARTBEAT_INTERVAL_MS", 300)
        .setting("RAFTSTORE__CONSISTENCY_CHECK_INTERVAL_MS", 1000);
    println!("hosted: {is_hosted}; settings: {:?}", shape.settings);
    steps.iter().for_each(|step| println!("{step}"));
    let mut disturber = Disturber::start(shape, network).await;
    let placement = Placement::of(&disturber.cluster).await;
    let stores = placement.ids(&disturber.cluster.stores).await;
    let mut mover = Mover { placement, stores, rng: Rng::new(seed), known: BTreeMap::new(), seen: Seen::default() };

    let client = client::layer::transactions(disturber.cluster.pd().await).with_timeout(SCAN_TIMEOUT);
    let mut watchers = ["steady", "killed"].map(|name| Watcher::start(name, &disturber.cluster.endpoints()));
    for watcher in &mut watchers {
        watcher.catch_up(&client).await;
    }

    foreign::under_load(program.command(&disturber.cluster.endpoints(), "disturbed"), async {
        tokio::select! {
            () = disturber.disturb(&steps) => {}
            () = mover.work() => {}
            () = kill_and_compare(&mut watchers, &client, Rng::new(!seed)) => {}
        }
        until("regions have split, merged and moved under the load", async || mover.turn().await).await;
    })
    .await;

    println!("{:?}", mover.seen);
    for watcher in watchers {
        watcher.finish(&client).await;
    }
    mover.placement.settled_on(&mover.stores).await;
    disturber.assert_nobody_gave_up();
    disturber.cluster.assert_no_panic();
    disturber.cluster.stores.iter().for_each(|store| store.assert_never_told(DIFFERS));
}

/// Never ends. A scan may fail under the faults, or because the hold has passed its mark meanwhile.
async fn kill_and_compare([steady, killed]: &mut [Watcher; 2], client: &txn::Client, mut rng: Rng) {
    loop {
        tokio::time::sleep(Duration::from_millis(rng.below(LONGEST_RUN_MS))).await;
        killed.kill();
        drop(killed.compare(client).await);
        drop(steady.compare(client).await);
    }
}

/// Asks for operators at random. Faults end many of them, so it counts the changes that the routes show.
struct Mover {
    placement: Placement,
    stores: BTreeSet<StoreId>,
    rng: Rng,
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
    /// Never ends.
    async fn work(&mut self) {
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
        let answer = self.placement.wish(&operator).await;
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
        let (name, count) = if self.rng.one_in(2) { ("account", ACCOUNTS) } else { ("list", LISTS) };
        let border = mvcc::key::encode(format!("{name}/{:02}", self.rng.below(count)).as_bytes());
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
