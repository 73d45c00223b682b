//! Servers with a hosted coordinator: each store's process runs a [`Hosted`](coordinator::discovery::Hosted), as `server` does.
//!
//! Invariants:
//! - Nothing here plans an event or draws a number in a run with the single coordinator.
//! - Stores find each other only by addresses, which they know from their seeds and their rosters (C7). Clients reach any store.
//! - A store's id is the number of its machine. So a new disk at an old address is another machine.
//!
//! Reading order: `ways` (init and move-in), `process` (the tasks of a process), `wire` (addresses and questions), `routing` (the
//! way of agents and clients to the leader), `faults`, `outsiders` (empty servers of another cluster), and `oversight` (what must
//! hold of the system region).

mod faults;
mod outsiders;
mod oversight;
mod process;
mod routing;
mod ways;
mod wire;

use std::collections::BTreeSet;

use coordinator::Coordinator;
use region::Role;
use store::RegionView;
use types::{RegionDescriptor, RegionId, StoreId, Term};

pub(crate) use self::faults::HostingFault;
use self::outsiders::Outsiders;
pub(crate) use self::process::Tasks;
pub(crate) use self::routing::stream_of;
pub use self::ways::WayIn;
pub(crate) use self::wire::Exchange;
use crate::chance::Dice;
use crate::simulation::Simulation;

/// Where the coordinator is, and what the cluster's administrator knows of it.
pub(crate) struct Hosting {
    pub(crate) way: WayIn,
    dice: Dice,
    /// The system region, once a store has shown a peer of it.
    pub(crate) region: Option<RegionId>,
    /// The store that has led the system region in the highest term.
    leader: Option<(Term, StoreId)>,
    /// The addresses in `--join`, for each process that starts from now on.
    pub(crate) seeds: Vec<String>,
    /// Addresses at which a store of another cluster answers.
    strangers: BTreeSet<String>,
    outsiders: Outsiders,
    /// The node that all clients ask. Otherwise each question goes to any store.
    pub(crate) entrance: Option<usize>,
    /// The stores with the label `exclusive=coordinator`.
    pub(crate) exclusive: BTreeSet<StoreId>,
    /// The only node whose time of day may be a year off. So most voters' clocks are right (C13).
    wrong_clock: usize,
    /// Whether the administrator wants the single coordinator to move in.
    moves_in: bool,
    /// Whether the single coordinator's process keeps running after it has moved in.
    pub(crate) keeps_home: bool,
    /// The removed stores that the checker `burial` has heard of.
    buried: BTreeSet<StoreId>,
}

impl Hosting {
    /// The state of a cluster of so many stores, in which nothing runs yet.
    pub(crate) fn new(way: WayIn, seed: u64, stores: usize) -> Self {
        let mut dice = Dice::fork(seed, "hosting", 0);
        Self {
            way,
            region: None,
            leader: None,
            seeds: Vec::new(),
            strangers: BTreeSet::new(),
            outsiders: Outsiders::new(seed),
            entrance: None,
            exclusive: BTreeSet::new(),
            wrong_clock: dice.place(stores),
            moves_in: false,
            keeps_home: dice.one_in(2),
            buried: BTreeSet::new(),
            dice,
        }
    }

    /// Whether the stores host the coordinator, or will.
    pub(crate) fn is_on(&self) -> bool {
        self.way != WayIn::Single
    }

    /// Takes a change of a peer's role.
    pub(crate) fn region_changed(&mut self, view: &RegionView) {
        if !view.descriptor.is_system() {
            return;
        }
        // The successor of a recovery has a higher id.
        self.region = self.region.max(Some(view.descriptor.id));
        if view.role == Role::Leader {
            self.leader = self.leader.max(Some((view.term, view.peer.store_id)));
        }
    }
}

impl Simulation {
    /// The node of the newest coordinator, which need not serve: the last leader of the system region, or else the single one.
    pub(crate) fn coordinator_node(&self) -> usize {
        self.hosting.leader.map_or(self.home(), |(_, store)| store.0 as usize - 1)
    }

    /// Whether the system region has had no leader after this term.
    pub(crate) fn is_newest_term(&self, term: Term) -> bool {
        self.hosting.leader.is_none_or(|(newest, _)| term >= newest)
    }

    /// The newest coordinator, if its process runs.
    pub(crate) fn coordinator(&self) -> Option<Coordinator> {
        self.nodes[self.coordinator_node()].running()?.coordinator()
    }

    /// The committed members of the system region, if there is one.
    pub(crate) fn system_region(&self) -> Option<&RegionDescriptor> {
        let mut regions = self.stores_watch.ledger().living_regions().map(|(_, truth)| &*truth.replay().descriptor);
        regions.find(|region| region.is_system())
    }

    /// How many regions of users there have ever been.
    pub(crate) fn regions_seen(&self) -> usize {
        self.stores_watch.ledger().regions().count() - usize::from(self.system_region().is_some())
    }
}
