//! How a cluster is founded and gets its coordinator, and what the administrator does for that.

use std::sync::Arc;
use std::time::Duration;

use coordinator::api::convert;
use coordinator::discovery::{Founding, HostedError};
use engine::StoreIdent;
use metadata::{Change, IdBatch, Reply};
use parking_lot::Mutex;
use placement::TICK;

use super::LIVENESS_BOUND;
use crate::node::Process;
use crate::process::{hosted_tasks, joining};
use crate::profiles::static_mode::growth;
use crate::setup::way_in::WayIn;
use crate::simulation::Simulation;
use crate::world::growth::GrowthStep;
use crate::world::happening::Happening;
use crate::world::hosting::{self, Hosting};
use crate::world::{World, Wrong};

/// How long the coordinator may take to serve for the first time.
const FOUNDING_BOUND: Duration = Duration::from_secs(60);

/// How long a run about growth may take to shrink again, under its faults.
const GROWTH_BOUND: Duration = Duration::from_secs(3600);

/// The answer to an init, once there is one.
pub(crate) type Init = Arc<Mutex<Option<Result<StoreIdent, HostedError>>>>;

/// Founds the cluster. A single coordinator starts alone and allocates the stores' ids, and then the stores start.
pub(crate) fn found(simulation: &mut Simulation) -> Result<(), Wrong> {
    if simulation.world.hosting.way == WayIn::Init {
        return found_by_init(simulation);
    }
    let home = simulation.world.home();
    simulation.world.plan_start(Duration::ZERO, home);
    simulation.until(FOUNDING_BOUND, "the coordinator serves", |simulation| {
        simulation.world.ask_coordinator(|_| ()).is_some()
    })?;
    let allocated = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&allocated);
    let count = simulation.world.shape.machines as u32;
    simulation.world.run(home, true, |running, _| {
        let reply = Reply::new(move |result: Result<IdBatch, _>| *slot.lock() = Some(result.map(|ids| ids.last)));
        let coordinator = running.coordinator().expect("the coordinator's node runs one");
        coordinator.request(Change::AllocateIds { count, reply });
    })?;
    simulation.until(FOUNDING_BOUND, "the ids of the stores are allocated", |_| allocated.lock().is_some())?;
    let last = allocated.lock().take();
    if !matches!(last, Some(Ok(last)) if last == u64::from(count)) {
        return Err(format!("the first {count} ids of a fresh cluster ended with {last:?}"));
    }
    plan_first_starts(&mut simulation.world);
    Ok(())
}

fn plan_first_starts(world: &mut World) {
    for at in 0..world.shape.stores {
        let after = world.dice.millis(0, 200);
        world.plan_start(after, at);
    }
}

/// Chooses the way in, before anything has happened.
pub(crate) fn choose_way(simulation: &mut Simulation, way: WayIn, seed: u64) {
    simulation.world.hosting = Hosting::new(way, seed, simulation.world.shape.stores);
    let home = simulation.world.home();
    match way {
        WayIn::Single => return,
        WayIn::Init => {
            simulation.world.hosting.seeds = hosting::first_addresses(&simulation.world);
            simulation.world.nodes[home].is_in_service = false;
            // A halted coordinator would not copy the first regions, and clients would get no route.
            simulation.world.shape.placement.halt_scheduling = false;
        }
        WayIn::MoveIn => simulation.world.hosting.seeds = vec![simulation.world.nodes[home].address.clone()],
    }
    simulation.faults.add_hosting();
    simulation.world.plan(TICK, Happening::Oversee);
}

/// Founds the cluster at one of its seeds. In some runs two people try at once, and in some the faults meet the first
/// copies.
fn found_by_init(simulation: &mut Simulation) -> Result<(), Wrong> {
    start_seeds(simulation)?;
    let seeds = simulation.world.hosting.seeds.len();
    let deadline = simulation.world.now + LIVENESS_BOUND;
    loop {
        let dice = &mut simulation.world.hosting.dice;
        let first = dice.place(seeds);
        let second = dice.one_in(2).then(|| dice.place(seeds));
        let inits = [first]
            .into_iter()
            .chain(second)
            .map(|at| init(&mut simulation.world, at))
            .collect::<Result<Vec<_>, _>>()?;
        let answers = await_inits(simulation, &inits)?;
        if answers.iter().any(Result::is_ok) {
            break;
        }
        if simulation.world.now > deadline {
            return Err(format!("system: no init founds the cluster: {answers:?}"));
        }
    }
    if simulation.world.hosting.dice.one_in(3) { Ok(()) } else { await_routes(simulation) }
}

/// Starts the first stores, and waits until all of them listen.
pub(crate) fn start_seeds(simulation: &mut Simulation) -> Result<(), Wrong> {
    plan_first_starts(&mut simulation.world);
    simulation.until(LIVENESS_BOUND, "the first stores have started", |simulation| {
        simulation.world.nodes[..simulation.world.shape.stores].iter().all(|node| !node.is_down())
    })
}

/// `ctl init` reaches a store that is not open yet.
pub(crate) fn init(world: &mut World, at: usize) -> Result<Init, Wrong> {
    world.recorder.tell(at as u64 + 1, "init", String::new());
    let store = convert::store_description(joining::description(world, at));
    let answer = Init::default();
    let Process::Joining(joining) = &world.nodes[at].process else {
        return Err(format!("system: store {} is open before an init has founded the cluster", store.id));
    };
    let engines = joining.engines.clone();
    let instance = joining.ident.instance;
    let (replicas, kind) = (world.shape.replicas, world.shape.kind);
    let founding = Founding { engines, instance, store, replicas, kind, asks_seeds: true };
    let slot = answer.clone();
    hosted_tasks::with_hosted(world, at, |hosted, tasks| {
        let founded = hosted.found(founding);
        tasks.spawn(async move {
            let outcome = founded.await;
            *slot.lock() = Some(outcome);
        });
    })?;
    Ok(answer)
}

/// Waits for the answers to inits.
pub(crate) fn await_inits(
    simulation: &mut Simulation,
    inits: &[Init],
) -> Result<Vec<Result<StoreIdent, HostedError>>, Wrong> {
    simulation.until(LIVENESS_BOUND, "each init is answered", |_| inits.iter().all(|init| init.lock().is_some()))?;
    let mut answers = Vec::new();
    for init in inits {
        answers.extend(init.lock().take());
    }
    Ok(answers)
}

/// Waits until the hosted coordinator lets routes out, as `ctl init` does.
fn await_routes(simulation: &mut Simulation) -> Result<(), Wrong> {
    simulation.until(LIVENESS_BOUND, "the hosted coordinator lets routes out", |simulation| {
        simulation.world.ask_coordinator(|view| view.is_hosted() && view.is_ready()) == Some(true)
    })
}

/// Steps until the members have their coordinator.
pub(crate) fn await_coordinator(simulation: &mut Simulation, bound: Duration) -> Result<(), Wrong> {
    simulation
        .until(bound, "the members have a coordinator", |simulation| growth::growth(&mut simulation.world).is_hosted())
}

/// Steps until the cluster has grown and shrunk.
pub(super) fn await_growth(simulation: &mut Simulation) -> Result<(), Wrong> {
    simulation.until(GROWTH_BOUND, "the cluster grows and shrinks", |simulation| {
        growth::growth(&mut simulation.world).stage == GrowthStep::Done
    })
}
