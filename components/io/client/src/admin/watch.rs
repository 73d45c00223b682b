//! Asking everywhere, and remembering the answer for a moment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use overview::Overview;
use overview::PendingFindings;
use overview::Poll;
use overview::answers::{Operator, Region, Store, StoreRegion};
use overview::collection::GcState;
use overview::hosting::Hosting;
use overview::watches::HoldRow;
use parking_lot::Mutex;
use runtime::clock::{Clock, MonotonicClock, SystemWallClock, WallClock};
use tokio::time::sleep;
use types::{ClusterKind, Instant, StoreId};

use super::borders::Borders;
use super::cluster::{AdminClient, read};
use super::error::{AskError, Whom};
use super::gathered::Gathered;
use super::probe::{STATUS_TIMEOUT, probe};
use super::trial;
use crate::http::Method;
use crate::tasks::SingleFlight;

/// Most regions in which problems are looked for. A cluster with more is not proven to be healthy.
const MAX_REGIONS: usize = 250_000;

/// The pause before the next poll while a finding is open, at the least and for each region.
const AGAIN: Duration = Duration::from_millis(300);
const AGAIN_BY_REGION: Duration = Duration::from_micros(200);

/// Stores whose lists of regions are asked for at a time.
const LISTS_AT_A_TIME: usize = 4;

/// How long an overview is good for at the least, and for each region in it: those of many regions cost the coordinator
/// more.
const FRESH: Duration = Duration::from_secs(1);
const FRESH_BY_REGION: Duration = Duration::from_millis(1);

/// Where stores are found while the coordinator has not answered yet.
type AddressCache = Box<dyn Fn() -> Vec<Store> + Send + Sync>;

/// Polls a cluster again and again. An overview is made once a second at most, for however many pages.
pub struct Watch {
    pub(super) poller: Arc<Poller>,
    polling: SingleFlight<Arc<Overview>>,
}

pub(super) struct Poller {
    cluster: AdminClient,
    address_cache: AddressCache,
    clock: MonotonicClock,
    last: Mutex<Last>,
}

#[derive(Default)]
struct Last {
    stores: Vec<Store>,
    findings: PendingFindings,
    overview: Option<(Arc<Overview>, Instant)>,
}

impl Watch {
    /// Watches a cluster. `address_cache` are stores that are known without the coordinator.
    pub fn new(cluster: &AdminClient, address_cache: impl Fn() -> Vec<Store> + Send + Sync + 'static) -> Self {
        let cluster = cluster.with_timeout(STATUS_TIMEOUT);
        let address_cache = Box::new(address_cache);
        let poller = Poller { cluster, address_cache, clock: MonotonicClock::new(), last: Mutex::default() };
        Self { poller: Arc::new(poller), polling: SingleFlight::default() }
    }

    /// How the cluster is now, or was a moment ago. A new finding delays the answer until the finding has ended, at
    /// most for about [`GRACE`](overview::findings::GRACE).
    pub async fn overview(&self) -> Arc<Overview> {
        match self.polling.join(|| Box::pin(Arc::clone(&self.poller).overview())).await {
            Some(overview) => overview,
            // A runtime that shuts down drops its tasks in any order. The caller's task goes next.
            None => std::future::pending().await,
        }
    }

    /// Asks all stores for a path of their status ports. Without the coordinator, those of the last poll are asked.
    pub async fn ask_stores(&self, path: &str) -> Gathered {
        let Poller { cluster, address_cache, last, .. } = &*self.poller;
        let stores = cluster.stores().await.unwrap_or_else(|_| last.lock().stores.clone());
        let stores = if stores.is_empty() { address_cache() } else { stores };
        Gathered::ask(cluster, stores, Method::Get, path).await
    }
}

impl Poller {
    async fn overview(self: Arc<Self>) -> Arc<Overview> {
        let (mut stores, mut findings) = {
            let mut last = self.last.lock();
            if let Some((overview, until)) = &last.overview
                && self.clock.now() < *until
            {
                return Arc::clone(overview);
            }
            (last.stores.clone(), std::mem::take(&mut last.findings))
        };
        let mut first = None;
        let overview = loop {
            let unix_ms = SystemWallClock.unix_ms();
            let mut poll = self.poll(&mut stores).await;
            poll.trial = trial::run(&self.cluster, &poll).await;
            let now = self.clock.now();
            findings.track(&mut poll, now);
            if !findings.is_open(*first.get_or_insert(now)) {
                if poll.needs_led() {
                    poll.led = self.led_regions(&poll).await;
                }
                break Arc::new(Overview::new(&poll, unix_ms));
            }
            sleep(AGAIN.max(AGAIN_BY_REGION * poll.regions.len() as u32)).await;
        };
        let until = self.clock.now() + FRESH.max(FRESH_BY_REGION * overview.regions_checked as u32);
        *self.last.lock() = Last { stores, findings, overview: Some((Arc::clone(&overview), until)) };
        overview
    }

    /// Asks for all paths of HTTP once. `known` are the stores of the previous poll.
    pub(super) async fn poll(&self, known: &mut Vec<Store>) -> Poll {
        if known.is_empty() {
            *known = (self.address_cache)();
        }
        let mut poll = Poll::default();
        let (stores, removed, regions, operators, settings, balance, coordinator, hosting, gc, upgrade, ()) = tokio::join!(
            self.cluster.stores(),
            self.cluster.removed_stores(),
            self.regions_of_pd(),
            self.operators(),
            self.cluster.settings(),
            self.cluster.balance_if_served(),
            self.cluster.coordinator(),
            self.cluster.hosting(),
            self.cluster.gc_state(),
            self.cluster.upgrade(),
            probe(&mut poll.probes, &self.cluster, known)
        );
        // The stores refuse this caller too, and must not look silent.
        if let Err(AskError::Refused { status: 403, message, .. }) = &stores {
            return Poll { pd_error: Some(message.clone()), is_denied: true, ..Poll::default() };
        }
        let regions = stores.and_then(|stores| {
            // The first probe has asked these at their former addresses.
            let has_moved = |store: &&Store| {
                known.iter().any(|old| old.id() == store.id() && old.store.status_address != store.store.status_address)
            };
            for store in stores.iter().filter(has_moved) {
                poll.probes.answers.remove(&store.id());
                poll.probes.unanswered.remove(&store.id());
            }
            *known = stores;
            regions
        });
        if regions.is_err() {
            // Stores may have joined since the coordinator's last answer. Only a hosted one has a membership list.
            let membership = hosting.as_ref().map(Hosting::membership_list).unwrap_or_default();
            let mut listed = if membership.is_empty() { (self.address_cache)() } else { membership };
            listed.retain(|store| known.iter().all(|other| other.id() != store.id()));
            known.extend(listed);
        }
        // The address cache has no id of the cluster.
        let cluster_id = hosting.as_ref().ok().and_then(|hosting| hosting.cluster_id);
        known.iter_mut().for_each(|store| store.store.cluster_id = store.store.cluster_id.or(cluster_id));
        // Those that have joined since are asked now. Those that have left have no say.
        probe(&mut poll.probes, &self.cluster, known).await;
        poll.probes.answers.retain(|id, _| known.iter().any(|store| store.id() == *id));
        poll.probes.judge(known, regions.is_ok());
        poll.stores.clone_from(known);
        poll.kind = kind(gc.as_ref().ok(), &poll);
        match regions {
            Ok((regions, count)) => {
                poll.probes.miss_lost_stores(known, &regions);
                (poll.regions, poll.region_count) = (regions, count);
                poll.removed = or_default(removed, "its removed stores", &mut poll);
                poll.operators = or_default(operators, "its operators", &mut poll);
                poll.settings = or_default(settings, "its settings", &mut poll);
                // Without the rules, the number of a region's replicas is not known.
                poll.settings.replicas.take_if(|_| balance.is_err());
                poll.balance = or_default(balance, "its schedulers and rules", &mut poll);
                poll.coordinator = or_default(coordinator, "its status", &mut poll);
                poll.hosting = or_default(hosting, "its voters", &mut poll);
                poll.upgrade = or_default(upgrade, "its level", &mut poll);
                if poll.kind == ClusterKind::TXN {
                    let gc = or_default(gc, "its safe points", &mut poll);
                    poll.holds = HoldRow::all(&gc, SystemWallClock.unix_ms());
                    poll.standby = gc.standby;
                    poll.barriers = gc.barriers();
                }
            }
            Err(error) => {
                // The caller's own certificates are the likely cause, so the advice belongs to the problem.
                poll.pd_error = Some(if let AskError::Tls { .. } = error { error.to_string() } else { error.cause() });
                poll.is_unreachable = matches!(error, AskError::Unreachable { .. } | AskError::NoAnswer { .. });
                poll.hosting = hosting.unwrap_or_default();
                poll.coordinator = coordinator.unwrap_or_default();
                // The coordinator's last state of these stores may be wrong by now.
                let answers = &poll.probes.answers;
                for store in poll.stores.iter_mut().filter(|store| answers.contains_key(&store.id())) {
                    store.store.state_name.clear();
                }
                poll.regions = self.regions_of_stores(&poll).await;
                poll.region_count = poll.regions.len();
                poll.regions.truncate(MAX_REGIONS);
                // Without the coordinator, only a membership list can show that a store was given up.
                if !poll.hosting.stores.is_empty() {
                    poll.probes.miss_lost_stores(known, &poll.regions);
                }
            }
        }
        let borders = Borders::of(poll.kind);
        poll.regions.iter_mut().for_each(|region| borders.make_plain([&mut region.start_key, &mut region.end_key]));
        poll.balance.rules.iter_mut().for_each(|rule| borders.make_plain([&mut rule.start_key, &mut rule.end_key]));
        poll
    }

    /// The first regions by key, and how many there are.
    async fn regions_of_pd(&self) -> Result<(Vec<Region>, usize), AskError> {
        let regions: Vec<Region> = self.cluster.regions_as(&[], MAX_REGIONS, |region| read(Whom::Pd, region)).await?;
        if regions.len() < MAX_REGIONS {
            let count = regions.len();
            return Ok((regions, count));
        }
        let count = self.cluster.pd(Method::Get, "/regions/count", None).await?;
        Ok((regions, count["count"].as_u64().unwrap_or(0) as usize))
    }

    async fn operators(&self) -> Result<Vec<Operator>, AskError> {
        // TiKV's `pd-server` writes an empty list as null.
        let operators: Option<_> = read(Whom::Pd, self.cluster.pd(Method::Get, "/operators?object", None).await?)?;
        Ok(operators.unwrap_or_default())
    }

    /// The regions as the stores know them, while the coordinator tells nothing.
    async fn regions_of_stores(&self, poll: &Poll) -> Vec<Region> {
        let mut merged = Merged::default();
        self.list_regions(poll, |_, region| merged.add(region)).await;
        merged.by_key()
    }

    /// The regions that each store leads, with their borders as they are stored.
    async fn led_regions(&self, poll: &Poll) -> Vec<(StoreId, Region)> {
        let mut led = Vec::new();
        self.list_regions(poll, |store, listed| {
            led.extend((listed.role == "leader").then_some((store, listed.region.into())))
        })
        .await;
        led
    }

    /// Hands each region of each store that answers to `take`. The lists wake no region.
    async fn list_regions(&self, poll: &Poll, mut take: impl FnMut(StoreId, StoreRegion)) {
        let answering = poll.stores.iter().filter(|store| poll.probes.answers.contains_key(&store.id()));
        let answering: Vec<Store> = answering.cloned().collect();
        // The lists of all stores at once would take gigabytes in a large cluster.
        for few in answering.chunks(LISTS_AT_A_TIME) {
            let gathered = Gathered::ask(&self.cluster, few.to_vec(), Method::Get, "/regions").await;
            for (store, list) in gathered.answers {
                let list: Vec<StoreRegion> = read(Whom::Store(store), list).unwrap_or_default();
                list.into_iter().for_each(|region| take(store, region));
            }
        }
    }
}

/// The kind by the coordinator and the stores. Some of them may not have learned a decision yet.
fn kind(gc: Option<&GcState>, poll: &Poll) -> ClusterKind {
    let names = gc.map(|gc| &gc.kind).into_iter().chain(poll.probes.answers.values().map(|now| &now.kind));
    let kinds = names.filter_map(|name| ClusterKind::from_name(name));
    kinds.min_by_key(|kind| *kind == ClusterKind::Open).unwrap_or_default()
}

/// An answer, or a note that it is missing: one missing answer is no reason to hide the others.
fn or_default<T: Default>(answer: Result<T, AskError>, what: &'static str, poll: &mut Poll) -> T {
    answer.unwrap_or_else(|error| {
        poll.unanswered.push((what, error.cause()));
        T::default()
    })
}

/// Regions of which several stores have told. The newest description counts, and among equal ones the leader's.
#[derive(Default)]
struct Merged(BTreeMap<u64, (bool, Region)>);

impl Merged {
    fn add(&mut self, StoreRegion { region, role, leader, .. }: StoreRegion) {
        let rank = |is_led: bool, region: &Region| (region.epoch.version, region.epoch.conf_ver, is_led);
        let is_led = role == "leader";
        let region = Region { leader, ..region.into() };
        match self.0.get(&region.id) {
            Some((led, other)) if rank(*led, other) >= rank(is_led, &region) => {}
            _ => drop(self.0.insert(region.id, (is_led, region))),
        }
    }

    fn by_key(self) -> Vec<Region> {
        let mut regions: Vec<Region> = self.0.into_values().map(|(_, region)| region).collect();
        regions.sort_by(|one, other| one.start_key.0.cmp(&other.start_key.0));
        regions
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    #[test]
    fn the_newest_description_counts_and_the_word_of_the_leader() {
        let known = json!([
            { "region": { "id": 2, "start_key": "6D", "epoch": { "version": 1 } }, "role": "follower", "leader": null },
            { "region": { "id": 1, "epoch": { "version": 1 } }, "role": "leader", "leader": { "store_id": 1 } },
            { "region": { "id": 2, "start_key": "6D", "epoch": { "version": 1 } }, "role": "leader",
              "leader": { "store_id": 3 } },
            { "region": { "id": 1, "epoch": { "version": 2 } }, "role": "follower", "leader": { "store_id": 2 } },
        ]);
        let mut merged = Merged::default();
        serde_json::from_value::<Vec<StoreRegion>>(known).unwrap().into_iter().for_each(|region| merged.add(region));
        let regions = merged.by_key();
        let seen: Vec<_> = regions.iter().map(|region| (region.id, region.leader_store().unwrap().0)).collect();
        assert_eq!(seen, [(1, 2), (2, 3)]);
    }
}
