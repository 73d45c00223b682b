//! Stores that are told to leave, and to stay if they are not gone by then; and a race for the evidence of a burial
//! (C11).
//!
//! In the race a region gets a voter on the empty newcomer, and the region's reports are lost. The newcomer dies and is
//! told to leave. Only its own last heartbeat and the age of the region's report keep the coordinator from a burial.

use std::time::Duration;

use placement::Scheduler;
use store::RegionView;
use types::{MemberChangeKind, PeerRole, StoreId};

use super::directives::{Directive, Directives};
use super::losses;
use super::orders::{self, Choice};
use crate::node::Loss;
use crate::node::direct_moves::Wanted;
use crate::world::World;
use crate::world::happening::Happening;

/// The time between two looks at the race.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Most looks until the newcomer has its voter and has said so.
const MOST_LOOKS: u32 = 100;

/// How long the newcomer is off. The coordinator counts it as disconnected in the last part of this time.
const AWAY: Duration = Duration::from_secs(26);

/// A store that the newcomer replaces is told to stay after this time.
const RETIREMENT: Duration = Duration::from_secs(60);

/// The schedulers that would fill the newcomer.
const COPYING: [Scheduler; 2] = [Scheduler::Load, Scheduler::Fill];

/// How soon a store tries again to join.
const JOIN_INTERVAL: Duration = Duration::from_millis(300);

/// The race for the evidence of a burial.
#[derive(Clone, Copy, Debug)]
struct BurialRace {
    store: StoreId,
    looks: u32,
}

/// Tells stores to leave and to stay.
#[derive(Default)]
pub(crate) struct Drains {
    burial_race: Option<BurialRace>,
}

impl Drains {
    /// Whether the race for the evidence of a burial is on.
    pub(super) fn is_racing(&self) -> bool {
        self.burial_race.is_some()
    }

    /// Tells a store to leave, and to stay after a while. One at a time, and only where another store can take its
    /// place.
    pub(super) fn drain(&mut self, world: &mut World, directives: &mut Directives, choice: u64, lasts: Duration) {
        let homes = world.homes();
        let is_free = world.draining.is_none() && self.burial_race.is_none() && directives.open().is_none();
        if !world.is_born() || !is_free || world.shape.has_disaster || homes.len() <= world.shape.replicas {
            return;
        }
        if let Some(store) = Choice(choice).pick(&homes).filter(|store| are_peers_reported(world, *store)) {
            begin_drain(world, directives, store, lasts);
        }
    }

    /// The newcomer takes the place of a store, which has time enough to leave.
    pub(crate) fn retire(&mut self, world: &mut World, directives: &mut Directives) {
        if world.faults_are_over {
            return;
        }
        let choice = world.dice.number();
        self.drain(world, directives, choice, RETIREMENT);
        if world.draining.is_none() {
            world.plan(LOOK_INTERVAL, Happening::Retire);
        }
    }

    /// Tells a store that leaves to stay.
    pub(crate) fn restore(&mut self, world: &mut World, directives: &mut Directives, store: StoreId) {
        if world.draining != Some(store) {
            return;
        }
        if self.burial_race.is_some() {
            let at = store.0 as usize - 1;
            world.nodes[at].end_absence();
            world.plan_start(Duration::ZERO, at);
        }
        directives.order(Directive::RestoreStore(store));
    }

    /// The coordinator has answered that a store stays, or is gone.
    pub(crate) fn end_drain(&mut self, world: &mut World, directives: &mut Directives, store: StoreId, has_left: bool) {
        let at = store.0 as usize - 1;
        world.nodes[at].has_left |= has_left;
        // Membership lists keep no address of a removed store, so the store cannot be told of anything. It is turned
        // off.
        if has_left && world.hosting.is_on() {
            world.kill(at, false);
            world.nodes[at].loss = Some(Loss::Scrapped);
        }
        if world.draining == Some(store) {
            world.draining = None;
            self.end_burial_race(world, directives);
        }
    }

    /// Begins the race with a store that joins now.
    fn begin_burial_race(&mut self, world: &mut World, directives: &mut Directives, at: usize) {
        if world.draining.is_none() {
            self.burial_race = Some(BurialRace { store: world.nodes[at].store, looks: 0 });
            COPYING.into_iter().for_each(|scheduler| directives.order(Directive::Pause(scheduler, None)));
            world.plan(LOOK_INTERVAL, Happening::LookAtBurial);
        }
    }

    fn end_burial_race(&mut self, world: &mut World, directives: &mut Directives) {
        if self.burial_race.is_some() {
            self.burial_race = None;
            world.unreported = None;
            COPYING.into_iter().for_each(|scheduler| directives.order(Directive::Resume(scheduler)));
        }
    }

    /// Asks for the voter until the newcomer has it. Then the newcomer dies, and is told to leave.
    pub(crate) fn look_at_burial(&mut self, world: &mut World, directives: &mut Directives) {
        let Some(mut race) = self.burial_race else { return };
        let store = race.store;
        let at = race.store.0 as usize - 1;
        race.looks += 1;
        if world.faults_are_over || race.looks > MOST_LOOKS || world.nodes[at].loss.is_some() {
            return self.end_burial_race(world, directives);
        }
        let counted = world.ask_coordinator(move |view| Some(view.store(store).ok()?.stats?.region_count)).flatten();
        let led = world.led();
        if world.unreported.is_none() && counted.is_some() {
            world.unreported =
                Choice(world.dice.number()).pick(&led.iter().collect::<Vec<_>>()).map(|(_, view)| view.descriptor.id);
        }
        self.burial_race = Some(race);
        if let Some((leader, view)) = led.iter().find(|(_, view)| Some(view.descriptor.id) == world.unreported) {
            let may_die =
                counted > Some(0) && world.nodes[at].running().is_some() && world.homes().len() > world.shape.replicas;
            match view.descriptor.peer_on(store).copied() {
                None => {
                    orders::ask_members(world, *leader, view, vec![Wanted::new_peer(MemberChangeKind::Vote, store)])
                }
                Some(peer) if peer.role != PeerRole::Voter => {
                    orders::ask_members(world, *leader, view, vec![Wanted::of(MemberChangeKind::Vote, peer)]);
                }
                Some(_) if may_die => {
                    world.kill(at, true);
                    world.nodes[at].is_away = true;
                    return begin_drain(world, directives, store, AWAY);
                }
                Some(_) => {}
            }
        }
        world.plan(LOOK_INTERVAL, Happening::LookAtBurial);
    }

    pub(super) fn free_homes(&self, world: &World, view: &RegionView) -> Vec<StoreId> {
        let is_free = |store: &StoreId| {
            view.descriptor.peer_on(*store).is_none() && self.burial_race.is_none_or(|race| race.store != *store)
        };
        world.homes().into_iter().filter(is_free).collect()
    }

    /// Turns the newcomer on as soon as it may join, unless the faults end before.
    pub(crate) fn add_newcomer(&mut self, world: &mut World, directives: &mut Directives) {
        let Some(at) = world.shape.newcomer().filter(|_| !world.faults_are_over) else { return };
        // A store that has never met a disk cannot refuse its emptied successor (D14).
        let may_be_emptied = world.nodes.iter().any(|node| node.is_away || node.loss == Some(Loss::Wiped));
        if !world.is_born() || may_be_emptied {
            return world.plan(JOIN_INTERVAL, Happening::Newcomer);
        }
        world.recorder.tell(at as u64 + 1, "newcomer", String::new());
        world.nodes[at].is_in_service = true;
        world.plan_start(Duration::ZERO, at);
        // Without a limit for copies no checker fills the store, as the race needs it.
        if world.shape.placement.replica_schedule_limit == 0 || world.dice.one_in(6) {
            self.begin_burial_race(world, directives, at);
        } else if world.dice.one_in(2) {
            let after = world.dice.millis(100, 3000);
            world.plan(after, Happening::Retire);
        }
    }
}

/// Whether the coordinator knows of every peer that a store has or may get. A direct move makes a voter without a
/// report in between, which no operator does.
fn are_peers_reported(world: &World, store: StoreId) -> bool {
    let ledger = world.stores_watch.ledger();
    let mut regions = losses::possible_configurations(world);
    regions.retain(|region| {
        region.peer_on(store).is_some() && ledger.region(region.id).is_some_and(|truth| !truth.has_ended)
    });
    let are_reported = world.ask_coordinator(move |view| {
        let mut known = regions.iter().map(|region| (region.peer_on(store), view.region(region.id)));
        known.all(|(peer, known)| {
            known.and_then(|known| known.descriptor().peer_on(store)).map(|peer| peer.id) == peer.map(|peer| peer.id)
        })
    });
    are_reported == Some(true)
}

fn begin_drain(world: &mut World, directives: &mut Directives, store: StoreId, lasts: Duration) {
    world.draining = Some(store);
    directives.order(Directive::RemoveStore(store));
    world.plan(lasts, Happening::EndDrain(store));
}
