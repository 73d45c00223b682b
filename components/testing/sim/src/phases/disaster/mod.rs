//! The course of the profile `disaster`: `newcomers` may join, most stores fail, the person recovers the cluster, and
//! the failed stores may come back (`returns`).

mod newcomers;
mod returns;

use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::MembershipList;

use super::LIVENESS_BOUND;
use super::settle::SETTLE_BOUND;
use crate::faults::{self, Fault, losses};
use crate::node::{Node, Running};
use crate::profiles::disaster::{self, INTERVAL};
use crate::profiles::static_mode::admin;
use crate::setup::feature::Feature;
use crate::setup::shape::Shape;
use crate::simulation::Simulation;
use crate::world::{World, Wrong, static_cluster, transactions};

impl Shape {
    /// The same cluster with a spare machine for each store that may fail. Servers get their newcomers just before the
    /// loss.
    pub(crate) fn with_disaster(mut self, is_embedded: bool) -> Self {
        self.machines = 2 * self.stores - 1 + if is_embedded { 0 } else { newcomers::MOST };
        self.has_newcomer = false;
        self.has_disaster = true;
        self
    }
}

/// Lets stores fail, and the person recover the cluster: under the faults for at most so many events, and then without
/// faults.
pub(super) fn play(simulation: &mut Simulation, steps: u64) -> Result<(), Wrong> {
    simulation.until(SETTLE_BOUND, "the cluster is founded", |simulation| {
        // A store that a disk error kept from opening would stay down until the faults end.
        for at in 0..simulation.world.shape.stores {
            if simulation.world.nodes[at].is_down() {
                simulation.world.plan_start(INTERVAL, at);
            }
        }
        is_founded(&simulation.world)
    })?;
    strike_majority(simulation)?;
    disaster::begin_recovery(&mut simulation.world);
    let end = simulation.steps + steps;
    while simulation.steps < end && !simulation.disaster.person.is_done {
        simulation.step()?;
    }
    simulation.world.moves_are_over = true;
    simulation.heal();
    await_recovery(simulation)?;
    if simulation.disaster.dice.one_in(3) {
        returns::return_together(simulation)?;
    }
    transactions::excuse_transactions(&mut simulation.world);
    replace_failed(simulation)?;
    if simulation.world.shape.feature == Some(Feature::Etcd) {
        reset_etcd_port(simulation)?;
    }
    if simulation.disaster.dice.one_in(4) { Ok(()) } else { returns::return_together(simulation) }
}

/// Whether all first stores run, and know each other. A server without a membership list on its disk knows of no hosted
/// coordinator.
fn is_founded(world: &World) -> bool {
    let is_complete = |membership: Arc<MembershipList>| membership.stores.len() == world.shape.stores;
    let has_membership_list =
        |at: usize| world.nodes[at].hosted().is_none_or(|own| own.membership_list().is_some_and(is_complete));
    let is_stored = |running: &Running| {
        store::stored_membership_list(running.stepper.handle().engines()).is_ok_and(|it| it.is_some())
    };
    world.is_born()
        && (0..world.shape.stores).all(|at| world.nodes[at].running().is_some() && has_membership_list(at))
        && static_cluster::can_replace(world, world.home())
        && (!world.hosting.is_on() || world.nodes[..world.shape.stores].iter().filter_map(Node::running).all(is_stored))
}

/// Two stores or most stores fail within a moment. Before that, survivors fall behind.
fn strike_majority(simulation: &mut Simulation) -> Result<(), Wrong> {
    let stores = simulation.world.shape.stores;
    let dice = &mut simulation.disaster.dice;
    let mut survivors: Vec<usize> = (0..stores).collect();
    let count = if dice.one_in(4) { 2 } else { stores / 2 + 1 };
    let doomed: Vec<usize> = (0..count).map(|_| survivors.remove(dice.place(survivors.len()))).collect();
    if simulation.world.static_cluster.is_none() && simulation.disaster.dice.one_in(2) {
        return newcomers::strike_with_newcomers(simulation, &survivors, &doomed);
    }
    for node in survivors {
        let dice = &mut simulation.disaster.dice;
        let lasts = if dice.one_in(2) { dice.millis(5, 200) } else { dice.millis(200, 3000) };
        match dice.below(3) {
            0 => faults::carry_out(
                &mut simulation.world,
                Fault::CutOff { node, from_all: false, incoming: true, outgoing: false, lasts },
            )?,
            1 => faults::rest_apply(&mut simulation.world, node, lasts * 2),
            _ => continue,
        }
        simulation.pass(lasts / 2)?;
    }
    for at in doomed {
        simulation.disaster.give_up(&mut simulation.world, at);
        let dice = &mut simulation.disaster.dice;
        let apart = if dice.one_in(2) { Duration::ZERO } else { dice.millis(1, 500) };
        simulation.pass(apart)?;
    }
    Ok(())
}

/// The failed stores stay off, and the person repeats the command until it succeeds.
fn await_recovery(simulation: &mut Simulation) -> Result<(), Wrong> {
    simulation.disaster.switch_failed_off(&mut simulation.world);
    let deadline = simulation.world.now + SETTLE_BOUND;
    while let Some(open) = simulation.disaster.open_recovery(&simulation.world) {
        if simulation.world.now > deadline {
            return Err(format!("settling: after {} simulated seconds of peace {open}", SETTLE_BOUND.as_secs()));
        }
        simulation.pass(INTERVAL)?;
    }
    Ok(())
}

/// The person follows the last advice of `ctl recover`: turn the etcd port off, reset it, and turn it on. A recovery
/// may lose the records of a lease and keep its keys. Without the reset such a key stays for ever, and blocks its lock.
fn reset_etcd_port(simulation: &mut Simulation) -> Result<(), Wrong> {
    simulation.clients.reset_etcd_port();
    simulation.until(LIVENESS_BOUND, "the etcd port is reset", |simulation| {
        simulation.clients.transactional.as_ref().is_none_or(|clients| !clients.has_busy_immune())
    })?;
    simulation.clients.let_transactions_run(&simulation.world, true);
    // The new fronts must see that they have work, before the run ends their jobs.
    simulation.pass(Duration::from_secs(1))
}

/// A spare machine takes the place of each failed store.
fn replace_failed(simulation: &mut Simulation) -> Result<(), Wrong> {
    simulation.world.hosting.seeds = disaster::survivors(&simulation.world)
        .into_iter()
        .map(|at| simulation.world.nodes[at].address.clone())
        .collect();
    for _ in simulation
        .disaster
        .failed_nodes()
        .into_iter()
        .filter(|at| *at < simulation.world.shape.stores)
        .collect::<Vec<_>>()
    {
        losses::buy(&mut simulation.world, Duration::ZERO);
        // A static cluster takes one new member at a time.
        if simulation.world.static_cluster.as_ref().is_some_and(|cluster| !cluster.is_hosted()) {
            simulation.pass(Duration::from_secs(1))?;
            let is_replaced = |simulation: &mut Simulation| admin::open_replacement(&simulation.world).is_none();
            simulation.until(LIVENESS_BOUND, "a failed member is replaced", is_replaced)?;
        }
    }
    Ok(())
}
