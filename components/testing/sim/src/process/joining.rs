//! Drives the join of each store, as `server` does.
//!
//! The coordinator gives a layout, so no store offers it a region of its own, as under pd-server.

use std::time::Duration;

use node::agent::{Answer, Call, CallErrorKind, Join, JoinError, JoinOutput, JoinRecords, JoinWrite, Outcome};
use proto::metapb;
use proto::pdpb::ErrorType;

use super::{routing, stores};
use crate::node::due::Due;
use crate::node::{Loss, Node, Process};
use crate::setup::shape::CLUSTER;
use crate::world::{World, Wrong, agent_calls};

/// How long a new store waits before it looks again for a coordinator.
const SEARCH_PAUSE: Duration = Duration::from_millis(100);

/// A store's process has opened its engines, and turns to the coordinator.
pub(crate) fn begin_join(world: &mut World, at: usize) -> Result<(), Wrong> {
    let description = description(world, at);
    let finds_coordinator = routing::finds_coordinator(world, at);
    let node = &mut world.nodes[at];
    let hosted = node.tasks.as_ref().and_then(|tasks| tasks.hosted.as_ref());
    let Process::Joining(joining) = &mut node.process else { return Ok(()) };
    if let Some(hosted) = hosted.filter(|_| !joining.bootstrapped && node.intent.is_none()) {
        if let Some(founded) = hosted.ident() {
            (joining.ident, joining.bootstrapped) = (founded, true);
        } else if !finds_coordinator || !hosted.join(CLUSTER) {
            let life = joining.life.number;
            world.plan_by_own_clock(SEARCH_PAUSE, at, life, Due::Search);
            return Ok(());
        }
    }

    let bootstrapped = joining.bootstrapped.then_some(joining.ident);
    let has_membership_list = bootstrapped.is_some() && hosted.is_some_and(|hosted| hosted.membership_list().is_some());
    let records = JoinRecords { bootstrapped, intent: node.intent, first_region: None, has_membership_list };
    let join = Join::new(records, CLUSTER, joining.ident.instance, description, observe::discard_logger());
    joining.join = Some(if hosted.is_some() { join.patiently() } else { join });
    step_join(world, at, Ok(Answer::Done))
}

/// What a store says of itself.
pub(crate) fn description(world: &World, at: usize) -> metapb::Store {
    let Node { store, address, .. } = &world.nodes[at];
    let exclusive = world.hosting.exclusive.contains(store).then_some(("exclusive", "coordinator"));
    let label = |(key, value): (&str, &str)| metapb::StoreLabel { key: key.to_owned(), value: value.to_owned() };
    let labels = crate::setup::rules::labels(*store).into_iter().chain(exclusive).map(label).collect();
    metapb::Store {
        id: store.0,
        address: address.clone(),
        version: "8.5.6".to_owned(),
        level: types::level::NEWEST,
        labels,
        ..metapb::Store::default()
    }
}

/// Goes on with the join until it waits or ends.
pub(crate) fn step_join(world: &mut World, at: usize, mut outcome: Outcome) -> Result<(), Wrong> {
    loop {
        let node = &mut world.nodes[at];
        let Process::Joining(joining) = &mut node.process else { return Ok(()) };
        let (Some(join), life) = (&mut joining.join, joining.life.number) else { return Ok(()) };
        match join.step(std::mem::replace(&mut outcome, Ok(Answer::Done))) {
            // The ids of all stores are among the first ids of the cluster, because they also number the nodes.
            Ok(JoinOutput::Call(Call::AllocId)) => outcome = Ok(Answer::Id(node.store.0)),
            Ok(JoinOutput::Call(call)) => break agent_calls::call_coordinator(world, at, None, call),
            Ok(JoinOutput::Pause(pause)) => break world.plan_by_own_clock(pause, at, life, Due::JoinPause),
            Ok(JoinOutput::Write(write)) => write_for_join(world, at, write)?,
            Ok(JoinOutput::Joined(membership)) => return stores::open_store(world, at, membership.unregistered),
            Err(error) => break fail_join(world, at, &error),
        }
    }
    Ok(())
}

fn write_for_join(world: &mut World, at: usize, write: JoinWrite) -> Result<(), Wrong> {
    match write {
        JoinWrite::Intent(ident) => world.nodes[at].intent = Some(ident),
        JoinWrite::ForgetIntent => world.nodes[at].intent = None,
        JoinWrite::Bootstrap(ident, regions) => {
            let shaped: Vec<_> = regions.into_iter().map(|region| world.shape.shaped(region)).collect();
            world.nodes[at].birth_regions.clone_from(&shaped);
            stores::write_bootstrap(world, at, ident, &shaped)?;
        }
        JoinWrite::FirstRegion(_) | JoinWrite::ForgetFirstRegion => {
            return Err(format!("store {} wants to found the cluster", world.nodes[at].store));
        }
    }
    Ok(())
}

/// The process ends. The operator starts it again, unless the store has left the cluster.
fn fail_join(world: &mut World, at: usize, error: &JoinError) {
    world.recorder.tell(at as u64 + 1, "not joined", error.to_string());
    world.kill(at, false);
    if matches!(error, JoinError::Call(error) if error.kind == CallErrorKind::Refused(ErrorType::StoreTombstone)) {
        (world.nodes[at].has_left, world.nodes[at].loss) = (true, Some(Loss::Scrapped));
    }
}
