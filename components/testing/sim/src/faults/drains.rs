//! Stores that are told to leave, and to stay if they are not gone by then; and a race for the evidence of a burial (C11).
//!
//! In the race a region gets a voter on the empty newcomer, and the region's reports are lost. The newcomer dies and is told to
//! leave. Only its own last heartbeat and the age of the region's report keep the coordinator from a burial.

use std::time::Duration;

use placement::Scheduler;
use types::{MemberChangeKind, PeerRole, RegionId, StoreId};

use crate::faults::Undo;
use crate::faults::directives::Directive;
use crate::faults::moves::Choice;
use crate::node::Loss;
use crate::node::direct_moves::Wanted;
use crate::simulation::{Happening, Simulation};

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

/// The race for the evidence of a burial.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BurialRace {
    pub(crate) store: StoreId,
    /// The region whose reports are lost.
    pub(crate) unreported: Option<RegionId>,
    looks: u32,
}

impl Simulation {
    /// Tells a store to leave, and to stay after a while. One at a time, and only where another store can take its place.
    pub(crate) fn drain(&mut self, choice: u64, lasts: Duration) {
        let homes = self.homes();
        let is_free = self.draining.is_none() && self.burial_race.is_none() && self.directives.open().is_none();
        if !self.is_born() || !is_free || self.disaster.is_some() || homes.len() <= self.shape.replicas {
            return;
        }
        if let Some(store) = Choice(choice).pick(&homes).filter(|store| self.are_peers_reported(*store)) {
            self.begin_drain(store, lasts);
        }
    }

    /// The newcomer takes the place of a store, which has time enough to leave.
    pub(crate) fn retire(&mut self) {
        if self.faults.are_over {
            return;
        }
        let choice = self.dice.number();
        self.drain(choice, RETIREMENT);
        if self.draining.is_none() {
            self.plan(LOOK_INTERVAL, Happening::Retire);
        }
    }

    /// Whether the coordinator knows of every peer that a store has or may get. A direct move makes a voter without a report in
    /// between, which no operator does.
    fn are_peers_reported(&self, store: StoreId) -> bool {
        let ledger = self.stores_watch.ledger();
        let mut regions = self.possible_configurations();
        regions.retain(|region| {
            region.peer_on(store).is_some() && ledger.region(region.id).is_some_and(|truth| !truth.has_ended)
        });
        let are_reported = self.ask_coordinator(move |view| {
            let mut known = regions.iter().map(|region| (region.peer_on(store), view.region(region.id)));
            known.all(|(peer, known)| {
                known.and_then(|known| known.descriptor().peer_on(store)).map(|peer| peer.id)
                    == peer.map(|peer| peer.id)
            })
        });
        are_reported == Some(true)
    }

    fn begin_drain(&mut self, store: StoreId, lasts: Duration) {
        self.draining = Some(store);
        self.directives.order(Directive::RemoveStore(store));
        self.plan(lasts, Happening::Undo(Undo::Drain(store)));
    }

    /// Tells a store that leaves to stay.
    pub(crate) fn restore(&mut self, store: StoreId) {
        if self.draining != Some(store) {
            return;
        }
        if self.burial_race.is_some() {
            let at = store.0 as usize - 1;
            self.nodes[at].is_away = false;
            self.plan_start(Duration::ZERO, at);
        }
        self.directives.order(Directive::RestoreStore(store));
    }

    /// The coordinator has answered that a store stays, or is gone.
    pub(crate) fn end_drain(&mut self, store: StoreId, has_left: bool) {
        let at = store.0 as usize - 1;
        self.nodes[at].has_left |= has_left;
        // Rosters keep no address of a removed store, so the store cannot be told of anything. It is turned off.
        if has_left && self.hosting.is_on() {
            self.kill(at, false);
            self.nodes[at].loss = Some(Loss::Scrapped);
        }
        if self.draining.take_if(|draining| *draining == store).is_some() {
            self.end_burial_race();
        }
    }

    /// Whether a direct move may give a store a new peer.
    pub(crate) fn takes_peers(&self, store: StoreId) -> bool {
        self.draining != Some(store) && !self.nodes[store.0 as usize - 1].has_left
    }

    /// Begins the race with a store that joins now.
    pub(crate) fn begin_burial_race(&mut self, at: usize) {
        if self.draining.is_none() {
            self.burial_race = Some(BurialRace { store: self.nodes[at].store, unreported: None, looks: 0 });
            COPYING.into_iter().for_each(|scheduler| self.directives.order(Directive::Pause(scheduler, None)));
            self.plan(LOOK_INTERVAL, Happening::LookAtBurial);
        }
    }

    fn end_burial_race(&mut self) {
        if self.burial_race.take().is_some() {
            COPYING.into_iter().for_each(|scheduler| self.directives.order(Directive::Resume(scheduler)));
        }
    }

    /// Asks for the voter until the newcomer has it. Then the newcomer dies, and is told to leave.
    pub(crate) fn look_at_burial(&mut self) {
        let Some(mut race) = self.burial_race else { return };
        let (store, at) = (race.store, race.store.0 as usize - 1);
        race.looks += 1;
        if self.faults.are_over || race.looks > MOST_LOOKS || self.nodes[at].loss.is_some() {
            return self.end_burial_race();
        }
        let counted = self.ask_coordinator(move |view| Some(view.store(store).ok()?.stats?.region_count)).flatten();
        let led = self.led();
        if race.unreported.is_none() && counted.is_some() {
            race.unreported =
                Choice(self.dice.number()).pick(&led.iter().collect::<Vec<_>>()).map(|(_, view)| view.descriptor.id);
        }
        self.burial_race = Some(race);
        if let Some((leader, view)) = led.iter().find(|(_, view)| Some(view.descriptor.id) == race.unreported) {
            let may_die =
                counted > Some(0) && self.nodes[at].running().is_some() && self.homes().len() > self.shape.replicas;
            match view.descriptor.peer_on(store).copied() {
                None => self.ask_members(*leader, view, vec![Wanted::new_peer(MemberChangeKind::Vote, store)]),
                Some(peer) if peer.role != PeerRole::Voter => {
                    self.ask_members(*leader, view, vec![Wanted::of(MemberChangeKind::Vote, peer)]);
                }
                Some(_) if may_die => {
                    self.kill(at, true);
                    self.nodes[at].is_away = true;
                    return self.begin_drain(store, AWAY);
                }
                Some(_) => {}
            }
        }
        self.plan(LOOK_INTERVAL, Happening::LookAtBurial);
    }
}
