//! An embedded member opens, and runs the tasks of others.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coordinator::member::{Replicas, open_member, recovery_env};
use coordinator::recovery::RecoveryEnv;
use futures::channel::oneshot;

use node::members::MemberConfig;
use node::route::{Operation, Timers};
use node::{Environment, Error};
use observe::{Registry, StoreMetrics};
use store::{Engines, Store};
use types::StoreId;
use types::seed::Seed;

use super::stores;
use crate::chance::Dice;
use crate::node::cell::Life;
use crate::node::guests::Host;
use crate::node::member::MemberProcess;
use crate::node::member::copies::keep_copy;
use crate::node::member::network::MemberNetwork;
use crate::node::txn::server::Unattached;
use crate::node::{Loss, Node, Process, Running};
use crate::observation::Event;
use crate::setup::feature::Feature;
use crate::setup::shape::CLUSTER;
use crate::world::{World, Wrong, static_cluster, turn};

/// Opens a member on its engines, which may be empty.
pub(super) fn open(world: &mut World, at: usize, life: Life, engines: Engines) -> Result<(), Wrong> {
    let layer = world.transactions.as_mut().map(|transactions| transactions.layer(&life));
    let mut config = member_config(world, at);
    config.layer = match &world.cluster().programs {
        Some(programs) => programs.layer(config.store),
        None => layer.as_ref().map(Unattached::layer),
    };
    let mut store_config = world.shape.store.clone();
    let processes = world.cluster().processes.clone();
    let timeout = world.cluster().timeout;
    let clock = Arc::new(life.cell.clock.clone());
    let network = MemberNetwork::new(life.clone(), Timers::new(clock.clone()), processes.clone());
    let replicas = replicas(world, &network);
    let growth = world.cluster().growth.as_ref();
    let is_leaving = growth.is_some_and(|growth| growth.is_leaving(config.store));
    network.is_mute.store(growth.is_some_and(|growth| growth.unregistered == Some(config.store)), Ordering::Relaxed);
    let machine = &mut world.nodes[at];
    store_config.region.seed = Seed(machine.dice.number());
    let metrics = Arc::new(StoreMetrics::new(&Registry::new(), config.store));
    let environment = Environment {
        engines,
        instance: machine.draw_instance(),
        network: network.clone(),
        clock,
        timers: network.timers.clone(),
        timeout,
        metrics: Arc::clone(&metrics),
        logger: life.cell.recorder.logger(life.cell.number),
        observer: Some(Arc::new(life.clone())),
        on_failure: None,
    };
    let opened = open_member(&config, replicas, store_config, environment, Store::into_stepper);
    let (mut node, cluster, stepper) = match opened {
        Ok(opened) => opened,
        Err(Error::Store(error)) => return stores::refused(world, at, &error),
        Err(Error::Engine(error)) => return stores::refused(world, at, &error.into()),
        // The member has heard that it is removed, and the administrator has not.
        Err(Error::Config(_)) if is_leaving => {
            world.recorder.observe(config.store, Event::Stopped);
            machine.cell.end_life();
            machine.loss.get_or_insert(Loss::Scrapped);
            return Ok(());
        }
        Err(error) => return Err(format!("members: store {} does not open: {error}", config.store)),
    };
    if let Some(tasks) = node.take_tasks() {
        network.spawn(tasks.run(|panic| std::panic::resume_unwind(panic)));
    }
    let server = layer.map(|layer| layer.serve(&stepper.handle(), &life, None));
    let running =
        Running { server, hosted: cluster.hosted(), ..Running::new(&life, stepper, metrics, &mut machine.dice) };
    let node = Arc::new(node);
    if world.shape.feature == Some(Feature::Notices) && !world.shape.has_disaster {
        let dice = Dice::fork(machine.dice.number(), "copy", 0);
        network.spawn(keep_copy(Arc::clone(&node), Arc::clone(&network), world.shape.split_keys.clone(), dice));
    }
    processes.insert(config.store, MemberProcess { node, cluster, network });
    world.guests.moved_in(Host::of(&running));
    machine.process = Process::Running(Box::new(running));
    turn::take_up(world, at)?;
    stores::begin_work(world, at);
    Ok(())
}

/// What a member that runs gives to the driver of a recovery.
pub(crate) fn env_of_recovery(world: &mut World, at: usize, seed: u64) -> Option<RecoveryEnv> {
    let node = Some(&world.nodes[at]).filter(|node| !node.is_paused(world.now))?;
    let process = world.static_cluster.as_ref()?.processes.get(node.store)?;
    Some(recovery_env(&process.node, &process.cluster, seed))
}

/// Runs a task in the process of a member.
pub(crate) fn spawn_at_member(
    world: &mut World,
    at: usize,
    task: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Wrong> {
    let store = world.nodes[at].store;
    // The process may crash in its turn, and nothing may hold its store then.
    if let Some(process) = world.cluster().processes.get(store) {
        process.network.spawn(task);
    }
    world.run(at, true, |_, _| {})
}

/// What a member needs for `replicas`, if its configuration asks for them.
fn replicas(world: &World, network: &Arc<MemberNetwork>) -> Option<Replicas> {
    let cell = &network.life.cell;
    let jobs = Arc::downgrade(network);
    let shape = &world.shape;
    world.static_cluster.as_ref()?.growth.as_ref().filter(|growth| growth.has_replicas(cell.store))?;
    let jobs = move |job: Box<dyn FnOnce() + Send>| {
        if let Some(network) = jobs.upgrade() {
            network.spawn(async move { job() });
        }
    };
    Some(Replicas {
        placement: shape.placement.clone(),
        store_interval: shape.store_interval,
        region_interval: Duration::from_secs(4),
        max_peer_down: shape.max_peer_down,
        ..Replicas::new(shape.replicas, Arc::new(cell.wall_clock.clone()), Arc::new(jobs), Registry::new())
    })
}

/// The first members keep their first configuration, so one with an emptied disk creates its store again. A spare
/// machine joins the members that there shall be. With a coordinator it names one other member, and an emptied disk may
/// try to join too.
fn member_config(world: &mut World, at: usize) -> MemberConfig {
    let store = world.nodes[at].store;
    let is_wiped = world.nodes[at].loss == Some(Loss::Wiped);
    let is_hosted = world.cluster().is_hosted();
    let joins = at >= world.shape.stores || is_hosted && is_wiped && !world.cluster().dice.one_in(3);
    let mut members: Vec<StoreId> = static_cluster::first_members(world).collect();
    if joins {
        let leaving = world.cluster().replacement.as_ref().map(|replacement| replacement.from);
        members = static_cluster::sound_members(world);
        members.retain(|member| Some(*member) != leaving && *member != store);
        if is_hosted {
            members.retain(|member| world.cluster().begun.contains(member));
            let seed = world.cluster().dice.place(members.len().max(1));
            members = members.get(seed).copied().into_iter().collect();
        }
        members.push(store);
    }
    let split_keys = world.shape.split_keys.clone();
    let data_dir = format!("the disk of store {store}").into();
    MemberConfig { cluster: CLUSTER, store, members, split_keys, first_start: !joins, joins, data_dir, layer: None }
}

/// Runs an operation at a member other than `but`. The receiver tells whether it has succeeded.
pub(crate) fn at_any_member(
    world: &mut World,
    but: Option<StoreId>,
    operate: impl FnOnce(&MemberProcess) -> Operation<()>,
) -> Result<oneshot::Receiver<bool>, Wrong> {
    let cluster = world.cluster();
    let (sender, receiver) = oneshot::channel();
    let members: Vec<StoreId> = cluster.members.iter().copied().filter(|store| Some(*store) != but).collect();
    let store = *cluster.dice.pick(&members);
    let at = store.0 as usize - 1;
    let is_awake = |node: &Node| !node.is_paused(world.now) && node.loss != Some(Loss::Failed);
    let process = world.static_cluster.as_ref().and_then(|cluster| cluster.processes.get(store));
    if let Some(operation) = process.filter(|_| is_awake(&world.nodes[at])).map(|process| operate(&process)) {
        spawn_at_member(world, at, async move { _ = sender.send(operation.await.is_ok()) })?;
    }
    Ok(receiver)
}
