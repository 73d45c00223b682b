//! The checker `service`: one mild fault lasts, each region keeps a quorum, and the clients must be served meanwhile.

use std::time::Duration;

use super::{jobs, settle};
use crate::chance::Dice;
use crate::faults::{self, Fault};
use crate::setup::Settings;
use crate::setup::feature::Feature;
use crate::setup::profile::Profile;
use crate::setup::topic::Topic;
use crate::simulation::Simulation;
use crate::world::{World, Wrong, transactions};

/// How long a fault lasts at most. The clients must be served before its end.
const LASTS: Duration = Duration::from_secs(60);

/// A raw client gives a request up after about three of these.
const SLOWEST_SYNC: Duration = Duration::from_millis(600);

/// One run in so many has such a fault.
const ONE_IN: u64 = 4;

/// Runs on a settled cluster whose clients rest, and leaves it so.
pub(super) fn demand_service(simulation: &mut Simulation, settings: &Settings) -> Result<(), Wrong> {
    let mut dice = Dice::fork(settings.seed, "lasting", settings.profile as u64);
    let is_large = matches!(settings.profile, Profile::Idle | Profile::Balance);
    let is_due = settings.topic.map_or_else(|| !is_large && dice.one_in(ONE_IN), |topic| topic == Topic::Lasting);
    if !is_due || simulation.world.shape.replicas < 3 {
        return Ok(());
    }
    simulation.directives.remove_rules(|rule| rule.replicas < 3);
    settle::settle(simulation)?;

    // Before the fault, so that it meets open transactions and watches.
    if transactions::is_transactional(&simulation.world) {
        simulation.clients.let_transactions_run(&simulation.world, true);
    }
    if settings.feature == Some(Feature::Watches) {
        simulation.clients.start_quiet_watches(&simulation.world, true);
    }
    simulation.pass(dice.millis(0, 1500))?;
    let began = simulation.world.now;
    let mut others: Vec<usize> = simulation.world.homes().into_iter().map(|store| store.0 as usize - 1).collect();
    let node = others.swap_remove(dice.place(others.len()));
    let drawn = draw(&simulation.world, &mut dice, node, &others, is_large);
    drawn.iter().try_for_each(|fault| faults::inflict(&mut simulation.world, *fault))?;
    simulation.pass(dice.millis(1000, 8000))?;
    // A real client stays with a server that answers. Here each third timestamp would wait for a timeout.
    simulation.world.hosting.avoided = Some(node);
    transactions::with_state(&simulation.world, |state| state.watchers.is_quiet = false);
    jobs::commit_each_workload(simulation)?;
    super::serve_clients(simulation)?;
    if simulation.world.now >= began + LASTS {
        return Err(format!("service: the clients were served only after the end of {drawn:?}"));
    }

    simulation.heal();
    simulation.world.hosting.avoided = None;
    if matches!(drawn[0], Fault::SlowSyncs { by: LASTS, .. } | Fault::HangPollers { .. }) {
        // No repair ends a sync that has begun.
        simulation.pass(LASTS)?;
    }
    super::start_again(simulation)?;
    settle::settle(simulation)
}

fn draw(world: &World, dice: &mut Dice, node: usize, others: &[usize], is_large: bool) -> Vec<Fault> {
    let lasts = LASTS;
    if dice.one_in(5) {
        return vec![Fault::ReadErrors { node, lasts }];
    }
    // A transaction here lives for a few seconds, which is too short for several slow syncs. And a round may take only
    // a few regions, so hundreds of elections would take minutes.
    match dice.below(if transactions::is_transactional(world) || is_large { 4 } else { 6 }) {
        0 => vec![Fault::FullDisk { node, free_bytes: 0, lasts }],
        1 if dice.one_in(2) => vec![Fault::HangPollers { node, lasts }],
        1 => vec![Fault::SlowSyncs { node: Some(node), by: LASTS, lasts }],
        2 if world.coordinator_node() != node => {
            vec![Fault::Cut { left: node, right: world.coordinator_node(), both: true, lasts }]
        }
        2 | 3 => vec![Fault::Cut { left: node, right: *dice.pick(others), both: true, lasts }],
        _ => {
            // An election needs up to four syncs in a row (P10). The store that is away makes each vote count.
            let by = (world.shape.election_timeout() * dice.within(60, 250) as u32 / 100).min(SLOWEST_SYNC);
            let by = world.static_cluster.as_ref().map_or(by, |members| by.min(members.timeout / 5));
            let slow = dice.one_in(2).then(|| *dice.pick(others));
            let away = Fault::CutOff { node, from_all: false, incoming: true, outgoing: true, lasts };
            vec![Fault::SlowSyncs { node: slow, by, lasts }, away]
        }
    }
}
