//! Answers for people about the schedulers and the stores' scores (B9). Nothing here changes anything.

use types::{Instant, KeyRange, Peer, StoreId};

use crate::checker::{self, Verdict};
use crate::drain::MAX_CHECKED_REGIONS;
use crate::machine::Placement;
use crate::operator::Scheduler;
use crate::operator::members::Members;
use crate::policy::{Rule, RuleError, Slowness};
use crate::scheduler::{Reason, Refusal, SchedulerState, SchedulerStatus, Scores};
use crate::table::RegionReport;

impl Placement {
    /// What a scheduler does, or why it does nothing.
    pub fn scheduler(&self, now: Instant, scheduler: Scheduler) -> SchedulerStatus {
        let controller = self.context(now).controller;
        let running = controller.running().of(scheduler) as usize;
        let works = |is_working| if is_working { SchedulerState::Working } else { SchedulerState::Resting };
        let (state, refusal) = match (self.stopped(scheduler), self.balancer(scheduler)) {
            (Some(state), _) => (state, None),
            (None, Some(balancer)) => (works(balancer.is_working()), balancer.refusal()),
            (None, None) => {
                let mut stores = self.to_evict(now, scheduler).peekable();
                let state = works(running > 0 || stores.peek().is_some());
                let refusal = stores.find_map(|store| self.refused_eviction(now, store));
                (state, refusal.or_else(|| self.overload(now).filter(|_| scheduler == Scheduler::Slow)))
            }
        };
        SchedulerStatus { state, running, begun: controller.begun(scheduler), refusal }
    }

    /// A store's scores, with the operators under way counted as finished. An unknown store has zeros.
    pub fn scores(&self, store: StoreId) -> Scores {
        self.cluster().store(store).map(|store| Scores::of(self.context(store.heard), store)).unwrap_or_default()
    }

    /// How a store stands with its speed (B7).
    pub fn slowness(&self, now: Instant, store: StoreId) -> Slowness {
        self.context(now).policy.slow.slowness(now, store)
    }

    /// Whether a store is so full that replicas leave it, as far as other stores have free space (B5).
    pub fn is_shedding(&self, now: Instant, store: StoreId) -> bool {
        self.cluster().store(store).is_some_and(|store| self.context(now).is_shedding(store))
    }

    /// How many regions would have no quorum of healthy voters without a store. Reads all regions of the store.
    pub fn needed_by(&self, now: Instant, store: StoreId) -> u64 {
        let context = self.context(now);
        let cluster = self.cluster();
        let stops = |store| cluster.store(store).and_then(|known| known.load).is_some_and(|load| load.is_stopping);
        let needs = |region: &&RegionReport| {
            let stays =
                |peer: &Peer| peer.store_id != store && !stops(peer.store_id) && context.is_healthy(region, *peer);
            !Members::of(&region.descriptor).has_quorum(stays)
        };
        cluster.reports_on(store).filter(needs).count() as u64
    }

    /// How many voters a region with these keys should have, by its rule or by `replication.max-replicas`.
    pub fn replicas(&self, range: &KeyRange) -> usize {
        self.context(Instant::ORIGIN).replicas(range)
    }

    /// Checks that the stores of the cluster can keep a rule.
    ///
    /// # Errors
    /// `Unsatisfiable`.
    pub fn check_rule(&self, rule: &Rule) -> Result<(), RuleError> {
        self.context(Instant::ORIGIN).check_rule(rule)
    }

    /// The store of a hosted coordinator that stands against the rule for all keys (B13), and whether the coordinator
    /// will get away from there: a voter that fits is up or on its way.
    pub fn misplaced_coordinator(&self, now: Instant) -> Option<(StoreId, bool)> {
        let cluster = self.cluster();
        let system = cluster.system()?;
        let fits = self.context(now).fits_leader(system);
        let leader = cluster.store(system.leader.store_id).filter(|store| !fits(store))?;
        let mut voters = system.voters().filter_map(|peer| cluster.store(peer.store_id));
        let has_heir = voters.any(|store| fits(store) && store.is_connected(now) && !store.is_leaving);
        Some((leader.id, has_heir || self.operator(system.id()).is_some()))
    }

    /// The stores from which a scheduler has yet to take leaders.
    fn to_evict(&self, now: Instant, scheduler: Scheduler) -> impl Iterator<Item = StoreId> {
        let policy = self.context(now).policy;
        self.cluster().stores().map(|store| store.id).filter(move |store| {
            policy.store_bar(now, *store).and_then(checker::leader::evictor) == Some(scheduler)
                && self.cluster().counts(*store).leaders > 0
        })
    }

    fn refused_eviction(&self, now: Instant, store: StoreId) -> Option<Refusal> {
        let regions = self.cluster().regions_on(store).take(MAX_CHECKED_REGIONS);
        let mut led = regions.filter_map(|id| self.cluster().region(id)).filter(|on| on.leader.store_id == store);
        led.find_map(|region| match checker::leader::check(self.context(now), region) {
            Verdict::Waits(obstacle) if !obstacle.is_limit() => {
                Some(Refusal { region: Some(region.id()), from: store, to: None, reason: Reason::Limit(obstacle) })
            }
            _ => None,
        })
    }

    fn overload(&self, now: Instant) -> Option<Refusal> {
        let stores = &self.context(now).policy.slow;
        let first = self.cluster().stores().find(|store| stores.slowness(now, store.id) == Slowness::Overloaded)?;
        let reason = Reason::Overload { slow: stores.saying, most: stores.most };
        Some(Refusal { region: None, from: first.id, to: None, reason })
    }
}
