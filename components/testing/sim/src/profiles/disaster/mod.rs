//! The profile `disaster`: most stores are lost for good, and a person recovers the cluster while the faults go on (U1
//! to U11).
//!
//! Invariants:
//! - Nothing here plans an event or draws a number in a run of another profile.
//! - During the recovery a failed store may come back. It then reaches the survivors, but no client and no other failed
//!   store: no recovery can stop stores that keep their own quorum. After the recovery they return together, and reach
//!   all others.
//! - This module makes things happen. `check::salvage` and `check::owners` judge them.
//!
//! Reading order: this file, `person` (the runs of the driver), `wire` (the driver's requests). `phases::disaster` has
//! the script.

mod person;
mod wire;

use std::collections::BTreeSet;
use std::time::Duration;

use types::{Instant, StoreId};

use self::person::Person;
use crate::chance::Dice;
use crate::node::{Endpoint, Loss};
use crate::observation::{Event, RecoveryEvent};
use crate::world::happening::Happening;
use crate::world::{World, Wrong, transactions};

/// The time between two steps of the person.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);

/// In one step of so many, a failed store comes back or goes off again, or one more store fails.
const RETURNS_ONE_IN: u64 = 15;

const FAILS_ONE_IN: u64 = 25;

/// Clients reach the failed stores only after this time. Until its first gossip, a store may serve a client with an old
/// route.
pub(crate) const FIRST_GOSSIP: Duration = Duration::from_secs(2);

/// The stores that fail in a run, and the person who recovers the cluster.
pub(crate) struct Disaster {
    pub(crate) dice: Dice,
    /// The stores that are lost for good, and that the person names.
    pub(crate) failed: BTreeSet<StoreId>,
    /// The lost newcomers that the person has forgotten.
    pub(crate) unnamed: BTreeSet<StoreId>,
    /// Whether the failed stores have removed a survivor. They stay off until the recovery has ended, or the survivor
    /// would hear of that.
    pub(crate) has_removed_survivor: bool,
    /// Whether the faults pause.
    pub(crate) is_calm: bool,
    /// Since when the failed stores are back together.
    pub(crate) returned_at: Option<Instant>,
    /// Whether one more store fails during the recovery.
    strikes_again: bool,
    pub(crate) person: Person,
}

impl Disaster {
    pub(crate) fn new(mut dice: Dice) -> Self {
        let person = Person::new(Dice::fork(dice.number(), "person", 0));
        Self {
            failed: BTreeSet::new(),
            unnamed: BTreeSet::new(),
            has_removed_survivor: false,
            is_calm: false,
            returned_at: None,
            strikes_again: dice.one_in(3),
            person,
            dice,
        }
    }

    /// A driver misses a store. If the store is lost, the person names it from now on.
    fn name(&mut self, store: StoreId) {
        self.failed.extend(self.unnamed.take(&store));
    }

    /// A store is lost for good.
    pub(crate) fn give_up(&mut self, world: &mut World, at: usize) {
        let store = world.nodes[at].store;
        world.recorder.tell(store.0, "lost for good", String::new());
        world.recorder.observe(store, Event::Recovery(RecoveryEvent::GivenUp));
        world.nodes[at].loss = Some(Loss::Failed);
        self.failed.insert(store);
        self.switch(world, at, false);
        // A recovery may break transactions in two.
        transactions::excuse_transactions(world);
    }

    /// Turns a failed store's machine on or off.
    pub(crate) fn switch(&mut self, world: &mut World, at: usize, is_on: bool) {
        world.nodes[at].is_away = !is_on;
        self.person.doubt_runs();
        if is_on { world.plan_start(Duration::ZERO, at) } else { world.kill(at, true) }
    }

    pub(crate) fn failed_nodes(&self) -> Vec<usize> {
        self.failed.iter().map(|store| store.0 as usize - 1).collect()
    }

    fn pick_failed(&mut self, world: &World) -> usize {
        let mut failed = self.failed_nodes();
        failed.retain(|at| may_return(world, *at));
        *self.dice.pick(&failed)
    }

    /// Whether no packet passes between two endpoints, because one of them is a failed store.
    pub(crate) fn is_severed(&self, world: &World, from: Endpoint, to: Endpoint) -> bool {
        let has_failed = |end: Endpoint| world.nodes.get(end.0).is_some_and(|node| node.loss == Some(Loss::Failed));
        let is_outside = |end| has_failed(end) || end == world.clients_endpoint();
        if from == to || !is_outside(from) || !is_outside(to) {
            return false;
        }
        let has_client = [from, to].contains(&world.clients_endpoint());
        self.returned_at.is_none_or(|at| has_client && world.now < at + FIRST_GOSSIP)
    }

    /// One step of the person, and the mishaps of a recovery.
    pub(crate) fn recover(&mut self, world: &mut World) -> Result<(), Wrong> {
        world.plan(INTERVAL, Happening::Recover);
        if !world.faults_are_over && self.person.has_sent_ban() {
            if self.dice.one_in(RETURNS_ONE_IN) && !self.has_removed_survivor {
                let at = self.pick_failed(world);
                self.switch(world, at, world.nodes[at].is_away);
            }
            let survivors = survivors(world);
            let is_due = survivors.len() > 1 && self.dice.one_in(FAILS_ONE_IN);
            if is_due && self.strikes_again {
                let at = *self.dice.pick(&survivors);
                // Embedded members without any region refuse a recovery (U9).
                if world.static_cluster.is_none()
                    || survivors.iter().any(|other| *other != at && keeps_region(world, *other))
                {
                    self.strikes_again = false;
                    self.give_up(world, at);
                }
            }
        }
        self.attend_recovery(world)
    }

    pub(crate) fn switch_failed_off(&mut self, world: &mut World) {
        for at in self.failed_nodes() {
            if !world.nodes[at].is_away {
                self.switch(world, at, false);
            }
        }
    }
}

/// From now on the person takes steps.
pub(crate) fn begin_recovery(world: &mut World) {
    world.plan(INTERVAL, Happening::Recover);
}

pub(crate) fn survivors(world: &World) -> Vec<usize> {
    (0..world.shape.machines).filter(|at| world.nodes[*at].is_expected()).collect()
}

/// Whether a store has a region that the recovery is not about to remove.
fn keeps_region(world: &World, at: usize) -> bool {
    let store = world.nodes[at].running().map(|running| running.stepper.handle());
    store.is_some_and(|store| store.regions().len() > store.cordoned())
}

/// Whether a lost store has finished its join. Any other one would come back as a new store.
pub(crate) fn may_return(world: &World, at: usize) -> bool {
    let node = &world.nodes[at];
    let has_ident = world.stores_watch.ledger().store(node.store).is_some_and(|disk| disk.instance().0 != 0);
    at < world.shape.stores || has_ident && node.intent.is_none()
}
