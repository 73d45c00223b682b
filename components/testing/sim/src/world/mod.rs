//! The state that all parts of a simulation share: the time, the nodes, the wires between them, and the checkers that
//! watch them.
//!
//! Invariants:
//! - The world knows no client, fault or profile. Those borrow the [`World`], and add no method to it.
//! - A part gets its next turn by a [`Happening`] on the schedule. The only call upwards is [`CoordinatorTap`].
//!
//! Reading order: this file, `happening` and `schedule`, `turn` (a process does something), `sending` with `wire` and
//! `agent_calls` (what leaves a process), `endings`, `watching`, `view`. Then the kinds of clusters: `hosting` with
//! `outsiders`, `static_cluster` with `growth`, `transactions`, `rebuilds`, and `scale`.

pub(crate) mod agent_calls;
pub(crate) mod endings;
pub(crate) mod growth;
pub(crate) mod happening;
pub(crate) mod hosting;
mod outsiders;
pub(crate) mod rebuilds;
mod scale;
mod schedule;
pub(crate) mod sending;
pub(crate) mod static_cluster;
pub(crate) mod transactions;
pub(crate) mod turn;
mod view;
mod watching;
pub(crate) mod wire;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::memory::MemDisk;
use metadata::View;
use types::{Instant, RegionId, StoreId};

use self::happening::Happening;
use self::hosting::Hosting;
use self::rebuilds::Rebuilds;
use self::schedule::Schedule;
use self::static_cluster::StaticCluster;
use self::transactions::Transactions;
use self::wire::Network;
use crate::chance::Dice;
use crate::check::{self, Watch};
use crate::node::agent::Calls;
use crate::node::cell::Cell;
use crate::node::clock::Timepiece;
use crate::node::coordinator_node::ToCoordinator;
use crate::node::due::Due;
use crate::node::guests::{Guests, NoGuests};
use crate::node::{Endpoint, HOME, Node, Part, Process, Running};
use crate::observation::Observation;
use crate::observation::recorder::Recorder;
use crate::setup::shape::Shape;
use crate::setup::way_in::WayIn;

/// A run that went wrong: what must not be was.
pub(crate) type Wrong = String;

type Sieve = Box<dyn Fn(&mut region::RegionMessage) -> bool>;

/// The state that all parts of a simulation share.
pub(crate) struct World {
    pub(crate) now: Instant,
    pub(crate) schedule: Schedule<Happening>,
    pub(crate) shape: Shape,
    /// The stores in the order of their ids, then the coordinator.
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) recorder: Recorder,
    pub(crate) dice: Dice,

    /// What lives in the stores' processes beside the stores.
    pub(crate) guests: Box<dyn Guests>,
    /// Only where the stores are embedded members.
    pub(crate) static_cluster: Option<StaticCluster>,
    /// Only in a cluster that does not begin raw.
    pub(crate) transactions: Option<Transactions>,
    pub(crate) hosting: Hosting,
    pub(crate) rebuilds: Rebuilds,
    pub(crate) tap: Box<dyn CoordinatorTap>,
    /// The store that was told to leave, and may be told to stay.
    pub(crate) draining: Option<StoreId>,
    /// Pairs of nodes that know each other's lives.
    pub(crate) met: BTreeSet<(usize, usize)>,

    /// Whether no fault begins.
    pub(crate) faults_are_over: bool,
    /// Whether no move begins, and no store splits a region.
    pub(crate) moves_are_over: bool,
    /// How often all faults were healed.
    pub(crate) heals: u32,
    /// Snapshots that wait for the children of their regions, by the stores that they are for.
    pub(crate) held: BTreeSet<(RegionId, StoreId)>,
    /// A region whose messages to one store get lost.
    pub(crate) unheard: Option<(RegionId, StoreId)>,
    /// A region whose reports to the coordinator get lost.
    pub(crate) unreported: Option<RegionId>,
    /// A scene's choice of the raft messages that arrive. It may lower their commit index, as a late leader does (D17).
    pub(crate) sieve: Option<Sieve>,

    /// Messages that the stores' regions have sent, and ticks that they have wanted or got.
    pub(crate) stirs: u64,
    pub(crate) stores_watch: Watch,
    pub(crate) home_watch: Watch,
    seen: Vec<Observation>,
}

/// Stands between the stores and the coordinator, for the checkers of the balancers.
pub(crate) trait CoordinatorTap {
    /// A store's message leaves for the coordinator. The tap may change its figures.
    fn pass(&self, store: Option<&Running>, message: &mut ToCoordinator);

    /// The look that follows each tick of the coordinator in a store.
    fn after_tick(&self, host: StoreId) -> Box<dyn Fn(View<'_>) + Send + Sync>;
}

impl World {
    /// A cluster in which nothing runs yet.
    pub(crate) fn new(
        seed: u64,
        shape: Shape,
        guests: Box<dyn Guests>,
        tap: Box<dyn CoordinatorTap>,
        aloud: bool,
    ) -> Self {
        let recorder = Recorder::new(aloud);
        let stores = (1..=shape.machines as u64).map(|id| (Part::Store, StoreId(id)));
        let nodes = stores.chain([(Part::Coordinator, HOME)]).enumerate().map(|(at, (part, store))| {
            let number = at as u64 + 1;
            let mut dice = Dice::fork(seed, "node", number);
            let origin = Instant(dice.within(1, 1_000_000_000_000));
            let cell = Cell::new(number, store, recorder.clone(), Dice::fork(seed, "disk", number));
            cell.old_store.store(shape.old_store.map_or(0, |store| store.0), Ordering::Relaxed);
            let disk = MemDisk::new(shape.disk);
            if part == Part::Store {
                disk.set_capacity(shape.disk_bytes);
            }
            Node {
                part,
                store,
                cell,
                disk,
                time: Timepiece::new(origin),
                process: Process::Down,
                address: format!("store-{store}:20160"),
                tasks: None,
                paused_until: Instant::ORIGIN,
                apply_rests_until: Instant::ORIGIN,
                is_crowded_until: Instant::ORIGIN,
                loss: None,
                is_in_service: part == Part::Coordinator || at < shape.stores,
                has_left: false,
                is_away: false,
                is_starting: false,
                keeps_ends: false,
                intent: None,
                calls: Calls::default(),
                birth_regions: Vec::new(),
                dice,
            }
        });
        let nodes: Vec<Node> = nodes.collect();
        let checkers = || check::all(&check::Config { store: shape.store.clone() });
        Self {
            now: Instant::ORIGIN,
            schedule: Schedule::default(),
            network: Network::new(nodes.len() + 1, Dice::fork(seed, "network", 0)),
            nodes,
            recorder,
            dice: Dice::fork(seed, "schedule", 0),
            guests,
            static_cluster: None,
            transactions: None,
            hosting: Hosting::new(WayIn::Single, seed, shape.stores),
            rebuilds: Rebuilds::default(),
            tap,
            draining: None,
            met: BTreeSet::new(),
            faults_are_over: false,
            moves_are_over: true,
            heals: 0,
            held: BTreeSet::new(),
            unheard: None,
            unreported: None,
            sieve: None,
            stirs: 0,
            stores_watch: Watch::new(checkers()),
            home_watch: Watch::new(checkers()),
            seen: Vec::new(),
            shape,
        }
    }

    /// The node that is the coordinator.
    pub(crate) fn home(&self) -> usize {
        self.shape.machines
    }

    /// Where all clients are.
    pub(crate) fn clients_endpoint(&self) -> Endpoint {
        Endpoint(self.nodes.len())
    }

    pub(crate) fn plan(&mut self, after: Duration, what: Happening) {
        self.schedule.plan(self.now + after, what);
    }

    /// Plans a later step of a fault.
    pub(crate) fn plan_action(
        &mut self,
        after: Duration,
        action: impl FnOnce(&mut Self) -> Result<(), Wrong> + 'static,
    ) {
        self.plan(after, Happening::Action(Box::new(action)));
    }

    pub(crate) fn plan_due(&mut self, after: Duration, node: usize, life: u64, due: Due) {
        self.plan(after, Happening::Node { node, life, due });
    }

    /// Plans something that a node's own clock brings about.
    pub(crate) fn plan_by_own_clock(&mut self, after: Duration, node: usize, life: u64, due: Due) {
        let after = self.nodes[node].time.stretch(after);
        self.plan_due(after, node, life, due);
    }

    /// A node's own time now.
    pub(crate) fn local_now(&mut self, at: usize) -> Instant {
        let node = &self.nodes[at];
        node.show(self.now);
        node.cell.now()
    }

    /// From now on guests may propose, before anything has happened.
    pub(crate) fn admit_guests(&mut self) {
        self.stores_watch = Watch::new(check::of_guests(&check::Config { store: self.shape.store.clone() }));
    }

    /// Ends all guests.
    pub(crate) fn dismiss_guests(&mut self) {
        for node in self.nodes.iter().filter(|node| node.part == Part::Store) {
            self.guests.moved_out(node.store);
        }
        self.guests = Box::new(NoGuests);
    }

    /// The operator starts a node some time after now.
    pub(crate) fn plan_start(&mut self, after: Duration, at: usize) {
        if !self.nodes[at].is_starting {
            self.nodes[at].is_starting = true;
            self.plan(after, Happening::Start(at));
        }
    }
}
