//! Time in a store: the ticks of regions, the liveness heartbeats between stores, and the watch for threads that hang.
//!
//! Invariants:
//! - A missed tick is never made up (P1).
//! - A store with a stuck raft poller or log writer sends neither liveness heartbeats nor ticks (P8).
//! - Nothing here waits for a poller or for the disk.

mod delays;
mod heartbeats;
mod ticks;
mod watchdog;

use std::collections::BTreeSet;
use std::sync::Arc;

use lease::{Life, Neighbours, Positions, Timing};
use parking_lot::Mutex;
use region::{Input, LeaseEffect, Pace, StoreInput};
use types::{RegionId, StoreId};

use self::delays::Delays;
use self::ticks::Ticks;
use crate::env::Env;
use crate::expiry::Expiry;
use crate::peer::Router;
use crate::regions::Regions;

pub(crate) use self::watchdog::Watched;

/// The ticker's state, and what the store knows of its neighbours.
pub(crate) struct Liveness {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    expiry: Arc<Expiry>,
    neighbours: Arc<Neighbours>,
    positions: Positions,
    ticks: Ticks,
    delays: Delays,
    /// The region at which the sweep over all regions has stopped (Q4).
    swept: Mutex<RegionId>,
    /// Stores that get heartbeats although they may share no region with this one (B11).
    pub(crate) watched: Mutex<BTreeSet<StoreId>>,
}

impl Liveness {
    pub(crate) fn new(
        env: &Arc<Env>,
        regions: &Arc<Regions>,
        router: &Arc<Router>,
        expiry: &Arc<Expiry>,
        opened_at: u64,
    ) -> Self {
        let config = &env.config.region;
        let now = env.clock.uptime();
        // The time is for drivers that give each start the same seed.
        let life = Life(config.seed.hash(&[env.ident.instance.0, now.0]));
        let timing = Timing { tick: env.config.tick, election_ticks: config.election_ticks };
        let neighbours = Neighbours::new(life, timing).asking_at_most(config.capacities.liveness_questions);
        // Until the first heartbeats: a region has two other members, as a rule.
        neighbours.windows().set_default_bytes(window_bytes(env, 2));
        Self {
            env: Arc::clone(env),
            regions: Arc::clone(regions),
            router: Arc::clone(router),
            expiry: Arc::clone(expiry),
            neighbours: Arc::new(neighbours),
            positions: Positions::new(env.ident.instance, life, opened_at, now),
            ticks: Ticks::new(&config.capacities),
            delays: Delays::default(),
            swept: Mutex::default(),
            watched: Mutex::default(),
        }
    }

    /// The promises between this store and the others.
    pub(crate) fn neighbours(&self) -> &Arc<Neighbours> {
        &self.neighbours
    }

    /// How far the logs of this store and of the others were on disk (H3).
    pub(crate) fn positions(&self) -> &Positions {
        &self.positions
    }

    /// Wakes the regions whose catch-ups may go on (H8).
    pub(crate) fn wake_granted(&self) {
        for region in self.neighbours.windows().take_granted() {
            self.router.force_send(region, Input::Store(StoreInput::WindowOpen));
        }
    }

    /// Carries out an effect of a region's lease.
    pub(crate) fn carry_out(&self, effect: LeaseEffect) {
        match effect {
            LeaseEffect::Publish(read_lease) => self.regions.publish(read_lease),
            LeaseEffect::Ask(store, question) => self.neighbours.ask(store, question),
        }
    }

    /// One tick of the store. Two ticks must be at least `StoreConfig::tick` apart (P1).
    pub(crate) fn tick(&self) {
        if !self.env.status.is_running() {
            return;
        }
        // First: the regions that an ended promise wakes get this tick already (Q3).
        if !self.tick_neighbours() {
            // Raft heartbeats of a stuck store would keep the other stores from taking over (P8).
            return;
        }
        // A window also opens outside of a round: a heartbeat widens it, or a peer is removed.
        self.wake_granted();
        // The peers of a young store can only wait (P6). They count the missed ticks later.
        let config = &self.env.config.region;
        let raft = self.router.raft();
        let most_spare = config.capacities.spare_ticks;
        let capacity = if self.neighbours.is_young() { 0 } else { most_spare.saturating_sub(raft.queued()) };
        let due = self.ticks.take(capacity);
        let slow = self.ticks.take_idle(config.election_ticks);
        raft.force_send_all(slow.into_iter().map(|region| (region.0, Input::SlowTick.into())));
        raft.force_send_all(due.into_iter().map(|region| (region.0, Input::Tick.into())));
    }

    /// Orders one tick for a region (Q1).
    pub(crate) fn order_tick(&self, region: RegionId, pace: Pace) {
        self.ticks.order(region, pace);
    }

    /// Orders a spare tick for every region. Walks over all regions, so it is for rare events.
    pub(crate) fn wake_all(&self) {
        self.ticks.wake(self.regions.table().with_member_on(self.env.ident.store));
    }

    /// The regions that wait for the next tick.
    pub(crate) fn awake(&self) -> Vec<RegionId> {
        self.ticks.awake()
    }

    /// The store has applied writes of clients, so idle peers get fewer slow ticks (Q5).
    pub(crate) fn note_writes(&self) {
        self.ticks.note_writes();
    }
}

/// The window that each of so many stores has for its catch-ups to this one (H8). The other half of the bound is for
/// new writes, and for entries that wait for apply.
fn window_bytes(env: &Env, senders: usize) -> u64 {
    (env.config.max_unwritten_bytes / 2 / senders.max(1) as u64).max(1)
}
