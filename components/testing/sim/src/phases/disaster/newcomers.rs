//! Servers join, and are lost with the others. The survivors may be off meanwhile, so their membership lists lack these
//! stores (U11).

use std::time::Duration;

use metadata::{Change, Reply};
use types::StoreId;

use crate::faults::losses;
use crate::node::Node;
use crate::profiles::disaster::{self, INTERVAL};
use crate::simulation::Simulation;
use crate::world::{Wrong, hosting};

/// Most newcomers of a run.
pub(super) const MOST: usize = 2;

/// How long the person waits for the newcomers.
const JOIN_BOUND: Duration = Duration::from_secs(10);

/// How long the person tries to remove a survivor that is off. The coordinator wants 20 s of silence first.
const REMOVAL_BOUND: Duration = Duration::from_secs(30);

/// The `doomed` stores fail together with the newcomers, at any moment of their joins or soon afterwards.
pub(super) fn strike_with_newcomers(
    simulation: &mut Simulation,
    survivors: &[usize],
    doomed: &[usize],
) -> Result<(), Wrong> {
    let are_off = survivors.len() < doomed.len() && !simulation.disaster.dice.one_in(4);
    if are_off {
        survivors.iter().for_each(|at| simulation.disaster.switch(&mut simulation.world, *at, false));
        if simulation.world.hosting.is_on() && simulation.disaster.dice.one_in(2) {
            remove_survivor(simulation, simulation.world.nodes[survivors[0]].store, doomed)?;
        }
    }
    let newcomers: Vec<usize> = simulation.world.spares().take(MOST).collect();
    newcomers.iter().for_each(|_| losses::buy(&mut simulation.world, Duration::ZERO));
    if !simulation.disaster.dice.one_in(4) {
        let has_membership_list =
            |node: &Node| node.running().is_some() && node.hosted().is_none_or(|own| own.membership_list().is_some());
        pass_calmly(simulation, JOIN_BOUND, |simulation| {
            Ok(newcomers.iter().all(|at| has_membership_list(&simulation.world.nodes[*at])))
        })?;
    }
    let time = simulation.disaster.dice.millis(0, 3000);
    simulation.pass(time)?;

    doomed.iter().chain(&newcomers).for_each(|at| simulation.disaster.give_up(&mut simulation.world, *at));
    for at in newcomers {
        let store = simulation.world.nodes[at].store;
        let has_joined = disaster::may_return(&simulation.world, at);
        let disaster = &mut simulation.disaster;
        if !has_joined || !disaster.dice.one_in(3) {
            disaster.unnamed.extend(disaster.failed.take(&store));
        }
    }
    if are_off {
        survivors.iter().for_each(|at| simulation.disaster.switch(&mut simulation.world, *at, true));
    }
    Ok(())
}

/// `ctl store remove --lost`, until one of the `others` has the removal in its membership list. Clients rest, because
/// the wait is long.
fn remove_survivor(simulation: &mut Simulation, store: StoreId, others: &[usize]) -> Result<(), Wrong> {
    simulation.disaster.has_removed_survivor = true;
    hosting::excuse_burial(&mut simulation.world, store);
    simulation.clients.ask(&mut simulation.world, |workload, _, _| workload.stop());
    simulation.clients.let_transactions_run(&simulation.world, false);
    let is_removed = |node: &Node| {
        let membership = node.hosted().and_then(|hosted| hosted.membership_list());
        membership.is_some_and(|membership| membership.stores.get(&store).is_some_and(|entry| entry.is_removed))
    };
    pass_calmly(simulation, REMOVAL_BOUND, |simulation| {
        let removal = Change::LoseStore { store, reply: Reply::new(drop) };
        simulation.world.tell_operator(|coordinator| coordinator.request(removal))?;
        Ok(others.iter().any(|at| is_removed(&simulation.world.nodes[*at])))
    })?;
    simulation.clients.ask(&mut simulation.world, |workload, now, outputs| workload.start(now, outputs));
    simulation.clients.let_transactions_run(&simulation.world, true);
    Ok(())
}

/// Lets time pass without new faults, until a try succeeds. It may never do so: the system region may have lost its
/// quorum.
fn pass_calmly(
    simulation: &mut Simulation,
    bound: Duration,
    mut succeeds: impl FnMut(&mut Simulation) -> Result<bool, Wrong>,
) -> Result<(), Wrong> {
    let deadline = simulation.world.now + bound;
    simulation.disaster.is_calm = true;
    while simulation.world.now < deadline {
        if succeeds(simulation)? {
            break;
        }
        simulation.pass(INTERVAL * 5)?;
    }
    simulation.disaster.is_calm = false;
    Ok(())
}
