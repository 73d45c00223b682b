//! The profile `disaster`: most stores are lost for good, and a person recovers the cluster while the faults go on (U1 to U11).
//!
//! Invariants:
//! - Nothing here plans an event or draws a number in a run of another profile.
//! - During the recovery a failed store may come back. It then reaches the survivors, but no client and no other failed store: no
//!   recovery can stop stores that keep their own quorum. After the recovery they return together, and reach all others.
//! - This module makes things happen. `check::salvage` and `check::owners` judge them.
//!
//! Reading order: this file, `newcomers` (before the loss), `person` (the runs of the driver), `wire` (the driver's requests),
//! `returns` (after the recovery).

mod newcomers;
mod person;
mod returns;
mod wire;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::Roster;
use types::{Instant, RegionDescriptor, StoreId};

pub(crate) use self::person::Person;
pub(crate) use self::wire::Letter;
use crate::chance::Dice;
use crate::faults::Fault;
use crate::node::{Loss, Node, Running};
use crate::observation::{Event, RecoveryEvent};
use crate::phases::settle::SETTLE_BOUND;
use crate::run::LIVENESS_BOUND;
use crate::setup::shape::Shape;
use crate::simulation::{Happening, Simulation, Wrong};
use crate::world::wire::Endpoint;

/// The time between two steps of the person.
const INTERVAL: Duration = Duration::from_millis(100);
/// In one step of so many, a failed store comes back or goes off again, or one more store fails.
const RETURNS_ONE_IN: u64 = 15;
const FAILS_ONE_IN: u64 = 25;

/// The stores that fail in a run, and the person who recovers the cluster.
pub(crate) struct Disaster {
    dice: Dice,
    /// The stores that are lost for good, and that the person names.
    failed: BTreeSet<StoreId>,
    /// The lost newcomers that the person has forgotten.
    unnamed: BTreeSet<StoreId>,
    /// Whether the failed stores have removed a survivor. They stay off until the recovery has ended, or the survivor would hear of that.
    has_removed_survivor: bool,
    /// Whether the faults pause.
    pub(crate) is_calm: bool,
    /// Since when the failed stores are back together.
    returned_at: Option<Instant>,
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
}

impl Shape {
    /// The same cluster with a spare machine for each store that may fail. Servers get their newcomers just before the loss.
    pub(crate) fn with_disaster(mut self, is_embedded: bool) -> Self {
        self.machines = 2 * self.stores - 1 + if is_embedded { 0 } else { newcomers::MOST };
        self.has_newcomer = false;
        self
    }
}

impl Simulation {
    pub(crate) fn disaster(&mut self) -> &mut Disaster {
        self.disaster.as_mut().expect("the run has a disaster")
    }

    /// Lets stores fail, and the person recover the cluster: under the faults for at most so many events, and then without faults.
    pub(crate) fn play_disaster(&mut self, steps: u64) -> Result<(), Wrong> {
        self.until(SETTLE_BOUND, "the cluster is founded", |simulation| {
            // A store that a disk error kept from opening would stay down until the faults end.
            for at in 0..simulation.shape.stores {
                if simulation.nodes[at].is_down() {
                    simulation.plan_start(INTERVAL, at);
                }
            }
            simulation.is_founded()
        })?;
        self.strike_majority()?;
        self.begin_recovery();
        let end = self.steps + steps;
        while self.steps < end && !self.disaster().person.is_done {
            self.step()?;
        }
        self.moves.are_over = true;
        self.heal();
        self.await_recovery()?;
        if self.disaster().dice.one_in(3) {
            self.return_together()?;
        }
        self.excuse_transactions();
        self.replace_failed()?;
        if self.disaster().dice.one_in(4) { Ok(()) } else { self.return_together() }
    }

    /// From now on the person takes steps.
    pub(crate) fn begin_recovery(&mut self) {
        self.plan(INTERVAL, Happening::Recover);
    }

    /// Whether all first stores run, and know each other. A server without a roster on its disk knows of no hosted coordinator.
    fn is_founded(&self) -> bool {
        let is_complete = |roster: Arc<Roster>| roster.stores.len() == self.shape.stores;
        let has_roster = |at: usize| self.nodes[at].hosted().is_none_or(|own| own.roster().is_some_and(is_complete));
        let is_stored =
            |running: &Running| store::stored_roster(running.stepper.handle().engines()).is_ok_and(|it| it.is_some());
        self.is_born()
            && (0..self.shape.stores).all(|at| self.nodes[at].running().is_some() && has_roster(at))
            && self.can_replace(self.home())
            && (!self.hosting.is_on()
                || self.nodes[..self.shape.stores].iter().filter_map(Node::running).all(is_stored))
    }

    /// Two stores or most stores fail within a moment. Before that, survivors fall behind.
    fn strike_majority(&mut self) -> Result<(), Wrong> {
        let stores = self.shape.stores;
        let dice = &mut self.disaster().dice;
        let mut survivors: Vec<usize> = (0..stores).collect();
        let count = if dice.one_in(4) { 2 } else { stores / 2 + 1 };
        let doomed: Vec<usize> = (0..count).map(|_| survivors.remove(dice.place(survivors.len()))).collect();
        if self.static_cluster.is_none() && self.disaster().dice.one_in(2) {
            return self.strike_with_newcomers(&survivors, &doomed);
        }
        for node in survivors {
            let dice = &mut self.disaster().dice;
            let lasts = if dice.one_in(2) { dice.millis(5, 200) } else { dice.millis(200, 3000) };
            match dice.below(3) {
                0 => self.carry_out(Fault::CutOff { node, from_all: false, incoming: true, outgoing: false, lasts })?,
                1 => self.rest_apply(node, lasts * 2),
                _ => continue,
            }
            self.pass(lasts / 2)?;
        }
        for at in doomed {
            self.give_up(at);
            let dice = &mut self.disaster().dice;
            let apart = if dice.one_in(2) { Duration::ZERO } else { dice.millis(1, 500) };
            self.pass(apart)?;
        }
        Ok(())
    }

    /// A store is lost for good.
    pub(crate) fn give_up(&mut self, at: usize) {
        let store = self.nodes[at].store;
        self.recorder.tell(store.0, "lost for good", String::new());
        self.recorder.observe(store, Event::Recovery(RecoveryEvent::GivenUp));
        self.nodes[at].loss = Some(Loss::Failed);
        self.disaster().failed.insert(store);
        self.switch(at, false);
        // A recovery may break transactions in two.
        self.excuse_transactions();
    }

    /// Turns a failed store's machine on or off.
    pub(crate) fn switch(&mut self, at: usize, is_on: bool) {
        self.nodes[at].is_away = !is_on;
        self.disaster().person.doubt_runs();
        if is_on { self.plan_start(Duration::ZERO, at) } else { self.kill(at, true) }
    }

    fn failed_nodes(&self) -> Vec<usize> {
        self.disaster.iter().flat_map(|disaster| &disaster.failed).map(|store| store.0 as usize - 1).collect()
    }

    fn pick_failed(&mut self) -> usize {
        let mut failed = self.failed_nodes();
        failed.retain(|at| self.may_return(*at));
        *self.disaster().dice.pick(&failed)
    }

    fn survivors(&self) -> Vec<usize> {
        (0..self.shape.machines).filter(|at| self.nodes[*at].is_expected()).collect()
    }

    /// Whether no packet passes between two endpoints, because one of them is a failed store.
    pub(crate) fn is_severed(&self, from: Endpoint, to: Endpoint) -> bool {
        let has_failed = |end: Endpoint| self.nodes.get(end.0).is_some_and(|node| node.loss == Some(Loss::Failed));
        let is_outside = |end| has_failed(end) || end == self.clients_endpoint();
        let Some(disaster) = self.disaster.as_ref().filter(|_| from != to && is_outside(from) && is_outside(to)) else {
            return false;
        };
        let has_client = [from, to].contains(&self.clients_endpoint());
        disaster.returned_at.is_none_or(|at| has_client && self.now < at + returns::FIRST_MEETING)
    }

    /// One step of the person, and the mishaps of a recovery.
    pub(crate) fn recover(&mut self) -> Result<(), Wrong> {
        self.plan(INTERVAL, Happening::Recover);
        if !self.faults.are_over && self.disaster().person.has_sent_ban() {
            if self.disaster().dice.one_in(RETURNS_ONE_IN) && !self.disaster().has_removed_survivor {
                let at = self.pick_failed();
                self.switch(at, self.nodes[at].is_away);
            }
            let survivors = self.survivors();
            let Disaster { dice, strikes_again, .. } = self.disaster();
            if survivors.len() > 1 && dice.one_in(FAILS_ONE_IN) && std::mem::take(strikes_again) {
                let at = *dice.pick(&survivors);
                self.give_up(at);
            }
        }
        self.attend_recovery()
    }

    /// The failed stores stay off, and the person repeats the command until it succeeds.
    fn await_recovery(&mut self) -> Result<(), Wrong> {
        self.switch_failed_off();
        let deadline = self.now + SETTLE_BOUND;
        while let Some(open) = self.open_recovery() {
            if self.now > deadline {
                return Err(format!("settling: after {} simulated seconds of peace {open}", SETTLE_BOUND.as_secs()));
            }
            self.pass(INTERVAL)?;
        }
        Ok(())
    }

    fn switch_failed_off(&mut self) {
        for at in self.failed_nodes() {
            if !self.nodes[at].is_away {
                self.switch(at, false);
            }
        }
    }

    /// A spare machine takes the place of each failed store.
    fn replace_failed(&mut self) -> Result<(), Wrong> {
        self.hosting.seeds = self.survivors().into_iter().map(|at| self.nodes[at].address.clone()).collect();
        for _ in self.failed_nodes().into_iter().filter(|at| *at < self.shape.stores).collect::<Vec<_>>() {
            self.buy(Duration::ZERO);
            // A static cluster takes one new member at a time.
            if self.static_cluster.as_ref().is_some_and(|cluster| !cluster.is_hosted()) {
                self.pass(Duration::from_secs(1))?;
                let is_replaced = |simulation: &mut Self| simulation.open_replacement().is_none();
                self.until(LIVENESS_BOUND, "a failed member is replaced", is_replaced)?;
            }
        }
        Ok(())
    }

    /// At the election of a successor, asks all stores for the leases of its keys.
    pub(crate) fn observe_old_owners(&self, successor: &RegionDescriptor) {
        for running in self.nodes[..self.home()].iter().filter_map(|node| node.running()) {
            let handle = running.stepper.handle();
            for old in handle.regions().iter().filter(|view| view.descriptor.range.overlaps(&successor.range)) {
                running.life.observe_lease(&handle, old.descriptor.id);
            }
        }
    }
}
