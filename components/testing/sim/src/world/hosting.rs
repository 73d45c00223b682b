//! Servers with a hosted coordinator: each store's process runs a [`Hosted`](coordinator::discovery::Hosted), as
//! `server` does.
//!
//! Invariants:
//! - Hosting plans no event and draws no number in a run with the single coordinator.
//! - Stores find each other only by addresses, which they know from their seeds and their membership lists (C7).
//!   Clients reach any store.
//! - A store's id is the number of its machine. So a new disk at an old address is another machine.

use std::collections::BTreeSet;

use region::Role;
use store::RegionView;
use types::{RegionId, StoreId, Term};

use super::World;
use super::outsiders::Outsiders;
use crate::chance::Dice;
use crate::node::{Endpoint, Loss, Node};
use crate::setup::way_in::WayIn;

/// Most addresses in `--join`.
const MOST_SEEDS: usize = 3;

/// Where the coordinator is, and what the cluster's administrator knows of it.
pub(crate) struct Hosting {
    pub(crate) way: WayIn,
    pub(crate) dice: Dice,
    /// The system region, once a store has shown a peer of it.
    pub(crate) region: Option<RegionId>,
    /// The store that has led the system region in the highest term.
    pub(super) leader: Option<(Term, StoreId)>,
    /// The addresses in `--join`, for each process that starts from now on.
    pub(crate) seeds: Vec<String>,
    /// Addresses at which a store of another cluster answers.
    pub(crate) strangers: BTreeSet<String>,
    pub(crate) outsiders: Outsiders,
    /// The node that all clients ask. Otherwise each question goes to any store.
    pub(crate) entrance: Option<usize>,
    /// A node whose fault has lasted so long that clients ask the others.
    pub(crate) avoided: Option<usize>,
    /// The stores with the label `exclusive=coordinator`.
    pub(crate) exclusive: BTreeSet<StoreId>,
    /// The only node whose time of day may be a year off. So most voters' clocks are right (C13).
    pub(crate) wrong_clock: usize,
    /// Whether the administrator wants the single coordinator to move in.
    pub(crate) moves_in: bool,
    /// Whether the single coordinator's process keeps running after it has moved in.
    pub(crate) keeps_home: bool,
    /// The removed stores that the checker `burial` has heard of.
    pub(crate) buried: BTreeSet<StoreId>,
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
            avoided: None,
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

/// Whether the system region has had no leader after this term.
pub(crate) fn is_newest_term(world: &World, term: Term) -> bool {
    world.hosting.leader.is_none_or(|(newest, _)| term >= newest)
}

/// A store is removed as lost, with its voters.
pub(crate) fn excuse_burial(world: &mut World, store: StoreId) {
    world.hosting.buried.insert(store);
}

/// Where a store sends its calls and reports: to the leader that it knows, or else to any seed.
pub(super) fn way_to_coordinator(world: &mut World, at: usize) -> Option<Endpoint> {
    let Some(hosted) = world.nodes[at].hosted() else { return Some(Endpoint(world.home())) };
    let address = match hosted.leader() {
        Some(leader) => leader.address,
        None => world.hosting.dice.pick(&world.hosting.seeds).clone(),
    };
    world.listener(&address).map(Endpoint)
}

/// Where a client sends its next question for the coordinator. Some clients stay with a coordinator that has moved in.
pub(crate) fn entrance(world: &mut World) -> Endpoint {
    let home = world.home();
    let is_hosted = world.hosting.leader.is_some() || world.hosting.way == WayIn::Init;
    if let Some(entrance) = world.hosting.entrance.or((!is_hosted).then_some(home)) {
        return Endpoint(entrance);
    }
    // A lost coordinator that returns gives old timestamps, until its store hears of its ban.
    let listens = |node: &Node| node.running().is_some() && node.loss != Some(Loss::Failed);
    let is_asked = |at: &usize| listens(&world.nodes[*at]) && world.hosting.avoided != Some(*at);
    let listeners: Vec<usize> = (0..=home).filter(is_asked).collect();
    Endpoint(listeners.get(world.hosting.dice.place(listeners.len().max(1))).copied().unwrap_or(home))
}

pub(crate) fn first_addresses(world: &World) -> Vec<String> {
    world.nodes[..world.shape.stores.min(MOST_SEEDS)].iter().map(|node| node.address.clone()).collect()
}

/// Whether a store's transport finds the present address of another store: in its membership list, or else at the
/// coordinator.
pub(crate) fn resolves(world: &World, at: usize, to: usize) -> bool {
    let Some(hosted) = world.nodes[at].hosted().filter(|hosted| hosted.membership_list().is_some()) else {
        return true;
    };
    let store = world.nodes[to].store;
    let recorded =
        || world.ask_coordinator(move |view| Some(view.store(store).ok()?.record.description.address.clone()))?;
    hosted.address_of(store).or_else(recorded).is_some_and(|address| address == world.nodes[to].address)
}
