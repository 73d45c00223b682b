//! The administrator of a static cluster: replaces members as `docs/embedded-clusters.md` says, splits regions by hand,
//! and pauses the clients.
//!
//! One member is replaced at a time, because all other members must run while a new one joins.

use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use types::StoreId;

use super::growth;
use crate::clients::Clients;
use crate::faults::losses;
use crate::node::Loss;
use crate::process::members;
use crate::setup::shape::border;
use crate::world::happening::Happening;
use crate::world::static_cluster::{self, Replacement};
use crate::world::{World, Wrong};

/// The time between two steps of the administrator.
const INTERVAL: Duration = Duration::from_millis(200);

/// In one step of so many, a sound member is retired, regions are split, or the clients pause.
const RETIRES_ONE_IN: u64 = 80;

const SPLITS_ONE_IN: u64 = 3;

const PAUSES_ONE_IN: u64 = 12;

/// One step of the administrator.
pub(crate) fn administer(world: &mut World, clients: &mut Clients) -> Result<(), Wrong> {
    world.plan(INTERVAL, Happening::Administer);
    check_members(world)?;
    if world.cluster().growth.is_some() {
        growth::administer_growth(world)?;
    }
    if world.cluster().replacement.is_none() && world.cluster().is_static() {
        begin_replacement(world);
    }
    continue_replacement(world)?;
    pause_clients(world, clients);
    split_by_hand(world)
}

/// No member with its own disk is refused, and no member with an emptied disk takes part (D14).
fn check_members(world: &mut World) -> Result<(), Wrong> {
    let Some(cluster) = &mut world.static_cluster else { return Ok(()) };
    for node in &world.nodes {
        let Some(process) = cluster.processes.get(node.store) else { continue };
        let has_begun = process.network.member().is_some_and(|member| member.has_begun());
        // A member stops when it hears that it is removed.
        let stays = cluster.growth.as_ref().is_none_or(|growth| !growth.is_leaving(node.store));
        match (node.loss, process.node.failure()) {
            (None, Some(failure)) if stays => {
                return Err(format!("members: store {} has stopped: {failure}", node.store));
            }
            (Some(Loss::Wiped), _) if has_begun => {
                return Err(format!("members: store {} takes part with an emptied disk", node.store));
            }
            _ => cluster.begun.extend(has_begun.then_some(node.store)),
        }
    }
    Ok(())
}

/// The change of members that has not ended yet, in words.
pub(crate) fn open_replacement(world: &World) -> Option<String> {
    let cluster = world.static_cluster.as_ref()?;
    let Some(Replacement { from, to, .. }) = &cluster.replacement else {
        // The administrator may restart a machine until it has joined.
        let joins = cluster.members.difference(&cluster.begun).next();
        return cluster.growth.as_ref()?.open().or_else(|| Some(format!("store {} has not joined", joins?)));
    };
    Some(format!("store {from} is not replaced by store {to}"))
}

fn begin_replacement(world: &mut World) {
    let sound = static_cluster::sound_members(world);
    let may_retire = !world.faults_are_over && !world.shape.has_disaster;
    let cluster = world.cluster();
    let members: Vec<StoreId> = cluster.members.iter().copied().collect();
    let lost = members.iter().copied().find(|member| !sound.contains(member));
    let bought = sound.iter().copied().find(|store| !members.contains(store));
    let retires = may_retire && cluster.dice.one_in(RETIRES_ONE_IN);
    let retired = *cluster.dice.pick(&members);
    let at = retired.0 as usize - 1;
    let spare = world.spares().next();
    let (from, to) = match (lost.zip(bought), spare) {
        (Some(pair), _) => pair,
        (None, Some(spare)) if retires && !world.nodes[at].is_away && static_cluster::can_replace(world, at) => {
            losses::buy(world, Duration::ZERO);
            (retired, world.nodes[spare].store)
        }
        _ => return,
    };
    world.recorder.tell(0, "replace", format!("store {from} by store {to}"));
    world.cluster().replacement = Some(Replacement { from, to, outcome: None });
}

/// Repeats the call at an old member until it succeeds. Then the machine of the replaced member is turned off.
fn continue_replacement(world: &mut World) -> Result<(), Wrong> {
    let Some(mut replacement) = world.cluster().replacement.take() else { return Ok(()) };
    let (from, to) = (replacement.from, replacement.to);
    match replacement.outcome.as_mut().map(oneshot::Receiver::try_recv) {
        Some(Ok(None)) => {}
        Some(Ok(Some(true))) => {
            world.recorder.tell(0, "replaced", format!("store {from} by store {to}"));
            world.cluster().members.insert(to);
            turn_off(world, from);
            return Ok(());
        }
        None | Some(Ok(Some(false)) | Err(_)) => {
            replacement.outcome =
                Some(members::at_any_member(world, Some(from), |at| at.node.writer().replace(from, to))?);
        }
    }
    world.cluster().replacement = Some(replacement);
    Ok(())
}

/// Turns the machine of a former member off for good.
pub(super) fn turn_off(world: &mut World, store: StoreId) {
    let at = store.0 as usize - 1;
    world.cluster().members.remove(&store);
    world.kill(at, false);
    world.nodes[at].loss.get_or_insert(Loss::Scrapped);
}

/// Stops the clients now and then, and starts them again. Only quiet regions merge.
fn pause_clients(world: &mut World, clients: &mut Clients) {
    if world.moves_are_over {
        return;
    }
    match world.cluster().dice.below(PAUSES_ONE_IN) {
        0 => {
            clients.ask(world, |workload, _, _| workload.stop());
            clients.let_transactions_run(world, false);
        }
        1 => {
            clients.ask(world, |workload, now, outputs| workload.start(now, outputs));
            clients.let_transactions_run(world, true);
        }
        _ => {}
    }
}

fn split_by_hand(world: &mut World) -> Result<(), Wrong> {
    let cluster = world.cluster();
    let is_due = cluster.splits_by_hand && cluster.dice.one_in(SPLITS_ONE_IN);
    if !is_due || world.moves_are_over || world.has_all_regions() {
        return Ok(());
    }
    let dice = &mut world.cluster().dice;
    let keys: Vec<String> = (0..dice.within(1, 3)).map(|_| format!("key{:04}", dice.below(10_000))).collect();
    let keys: Vec<Bytes> = keys.into_iter().map(|key| border(world.shape.kind, key.into())).collect();
    members::at_any_member(world, None, |at| at.node.writer().split(keys)).map(drop)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::memory::{Fault as DiskFault, FaultPoint};

    use super::*;
    use crate::calm;
    use crate::chance::Dice;
    use crate::faults::{self, Fault};
    use crate::phases::founding;
    use crate::phases::settle::{SETTLE_BOUND, settle};
    use crate::profiles::static_mode::{found_static, make_static};
    use crate::simulation::Simulation;
    use crate::world::growth::Growth;

    /// A settled cluster with `replicas`, and a fourth machine that runs and reaches no member for a while.
    fn joining(cut_off: Duration) -> Simulation {
        let mut shape = calm::shape(1);
        shape.allow_growth(3, 1);
        let mut simulation = calm::prepared(shape);
        make_static(&mut simulation.world, Dice::fork(1, "static", 1), Some(Growth::by_hand(3)), None);
        found_static(&mut simulation.world);
        simulation.heal();
        founding::await_coordinator(&mut simulation, SETTLE_BOUND).and_then(|()| settle(&mut simulation)).unwrap();
        assert_eq!(growth::join_member(&mut simulation.world), Ok(StoreId(4)));
        let fault = Fault::CutOff { node: 3, from_all: true, incoming: true, outgoing: true, lasts: cut_off };
        faults::carry_out(&mut simulation.world, fault).unwrap();
        simulation
    }

    #[test]
    fn settling_waits_for_a_machine_that_joins() {
        let _guard = runtime::clock::simulate();
        let mut simulation = joining(Duration::from_secs(5));
        assert_eq!(open_replacement(&simulation.world).as_deref(), Some("store 4 has not joined"));
        settle(&mut simulation).unwrap();
        assert!(simulation.world.cluster().begun.contains(&StoreId(4)));
    }

    /// The start fails the run if the member blames its configuration.
    #[test]
    fn a_member_that_opens_reports_each_failed_read_as_an_error_of_the_disk() {
        let _guard = runtime::clock::simulate();
        let world = &mut joining(Duration::ZERO).world;
        world.kill(0, false);
        let mut reads = None;
        for nth in 1..1000 {
            world.nodes[0].cell.expect_faults();
            world.nodes[0].disk.inject(FaultPoint::LogRead, nth, DiskFault::Io);
            crate::process::starting::start(world, 0).unwrap();
            if !world.nodes[0].is_down() {
                reads = Some(nth);
                break;
            }
        }
        assert!(reads > Some(5), "{reads:?}");
    }

    #[test]
    fn a_machine_that_never_joins_is_seen() {
        let _guard = runtime::clock::simulate();
        calm::assert_fails(settle(&mut joining(2 * SETTLE_BOUND)), "simulated seconds of peace store 4 has not joined");
    }
}
