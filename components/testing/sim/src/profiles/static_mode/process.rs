//! A member's process: its node, and the executor of its operations.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coordinator::member::{ClusterHandle, Replicas, open_member, recovery_env};
use coordinator::recovery::RecoveryEnv;
use futures::executor::LocalPool;
use futures::task::SpawnExt;
use node::members::MemberConfig;
use node::route::Timers;
use node::{Environment, Error, StaticNode};
use observe::{Registry, StoreMetrics};
use parking_lot::Mutex;
use store::{Engines, Store};
use types::seed::Seed;
use types::{Instant, RegionDescriptor, StoreId};

use super::network::MemberNetwork;
use super::programs::{OpenMember, Programs};
use crate::clients::txn::Unattached;
use crate::node::cell::Life;
use crate::node::guests::{Guests, Host};
use crate::node::{Loss, Process, Running};
use crate::observation::Event;
use crate::setup::shape::CLUSTER;
use crate::simulation::{Simulation, Wrong};

/// A member that runs.
#[derive(Clone)]
pub(super) struct MemberProcess {
    pub(super) node: Arc<StaticNode>,
    pub(super) cluster: ClusterHandle,
    pub(super) network: Arc<MemberNetwork>,
}

/// The members that run. A packet that arrives finds its member here. Clones are the same table.
#[derive(Clone, Default)]
pub(super) struct Processes(Arc<Mutex<BTreeMap<StoreId, MemberProcess>>>);

impl Processes {
    pub(super) fn get(&self, store: StoreId) -> Option<MemberProcess> {
        self.0.lock().get(&store).cloned()
    }

    /// The newest descriptor that any member, or any leader, has for the region of a key.
    pub(super) fn region_at(&self, key: &[u8], at_leaders: bool) -> Option<Arc<RegionDescriptor>> {
        let processes = self.0.lock();
        let views = processes.values().filter_map(|process| process.node.store().region_at(key));
        let views = views.filter(|view| !at_leaders || view.role == region::Role::Leader);
        views.map(|view| view.descriptor).max_by_key(|region| region.epoch.version)
    }

    /// From now on the questions of this member get lost, and those of no other member.
    pub(super) fn mute(&self, muted: Option<StoreId>) {
        for (store, process) in self.0.lock().iter() {
            process.network.is_mute.store(muted == Some(*store), Ordering::Relaxed);
        }
    }
}

/// Runs the tasks of each member whenever its process runs, and ends them with the process.
pub(super) struct Executors {
    processes: Processes,
    pools: BTreeMap<StoreId, LocalPool>,
    programs: Option<Rc<dyn Programs>>,
}

impl Executors {
    pub(super) fn new(processes: Processes, programs: Option<Rc<dyn Programs>>) -> Self {
        Self { processes, pools: BTreeMap::new(), programs }
    }
}

impl Guests for Executors {
    fn moved_in(&mut self, host: Host) {
        let pool = LocalPool::new();
        if let Some((programs, process)) = self.programs.as_ref().zip(self.processes.get(host.id())) {
            let MemberProcess { node, cluster, network } = process;
            let (timers, clock, spawner) = (network.timers.clone(), host.clock(), pool.spawner());
            programs.started(OpenMember { node, cluster, timers, clock, spawner });
        }
        self.pools.insert(host.id(), pool);
    }

    fn moved_out(&mut self, store: StoreId) {
        let process = self.processes.0.lock().remove(&store);
        // Before the tasks are dropped: a dropped task answers its caller, and the caller must not start another task.
        if let Some(process) = process {
            process.node.leave();
        }
        self.pools.remove(&store);
        self.programs.iter().for_each(|programs| programs.ended(store));
    }

    fn run(&mut self, store: StoreId) -> Option<Instant> {
        let (network, pool) = (self.processes.get(store)?.network, self.pools.get_mut(&store)?);
        network.timers.beat();
        loop {
            pool.run_until_stalled();
            let Some(task) = network.next_task() else { return network.timers.next() };
            pool.spawner().spawn(task).expect("the pool exists");
        }
    }
}

impl Drop for Executors {
    fn drop(&mut self) {
        // A member and its network own each other until the member leaves.
        while let Some(store) = self.pools.keys().next().copied() {
            self.moved_out(store);
        }
    }
}

impl Simulation {
    /// Opens a member on its engines, which may be empty.
    pub(crate) fn open_member(&mut self, at: usize, life: Life, engines: Engines) -> Result<(), Wrong> {
        let layer = self.transactions.as_mut().map(|transactions| transactions.layer(&life));
        let mut config = self.member_config(at);
        config.layer = match &self.cluster().programs {
            Some(programs) => programs.layer(config.store),
            None => layer.as_ref().map(Unattached::layer),
        };
        let mut store_config = self.shape.store.clone();
        let (processes, timeout) = (self.cluster().processes.clone(), self.cluster().timeout);
        let clock = Arc::new(life.cell.clock.clone());
        let network = MemberNetwork::new(life.clone(), Timers::new(clock.clone()), processes.clone());
        let replicas = self.replicas(&network);
        let growth = self.cluster().growth.as_ref();
        let is_leaving = growth.is_some_and(|growth| growth.is_leaving(config.store));
        network
            .is_mute
            .store(growth.is_some_and(|growth| growth.unregistered == Some(config.store)), Ordering::Relaxed);
        let machine = &mut self.nodes[at];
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
            Err(Error::Store(error)) => return self.refused(at, &error),
            Err(Error::Engine(error)) => return self.refused(at, &error.into()),
            // The member has heard that it is removed, and the administrator has not.
            Err(Error::Config(_)) if is_leaving => {
                self.recorder.observe(config.store, Event::Stopped);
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
        processes.0.lock().insert(config.store, MemberProcess { node: Arc::new(node), cluster, network });
        self.guests.moved_in(Host::of(&running));
        machine.process = Process::Running(Box::new(running));
        self.take_up(at)?;
        self.begin_work(at);
        Ok(())
    }

    /// What a member that runs gives to the driver of a recovery.
    pub(crate) fn recovery_env(&mut self, at: usize, seed: u64) -> Option<RecoveryEnv> {
        let node = Some(&self.nodes[at]).filter(|node| !node.is_paused(self.now))?;
        let process = self.static_cluster.as_ref()?.processes.get(node.store)?;
        Some(recovery_env(&process.node, &process.cluster, seed))
    }

    /// Runs a task in the process of a member.
    pub(crate) fn spawn_at_member(
        &mut self,
        at: usize,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), Wrong> {
        let store = self.nodes[at].store;
        // The process may crash in its turn, and nothing may hold its store then.
        if let Some(process) = self.cluster().processes.get(store) {
            process.network.spawn(task);
        }
        self.run(at, true, |_, _| {})
    }

    /// What a member needs for `replicas`, if its configuration asks for them.
    fn replicas(&self, network: &Arc<MemberNetwork>) -> Option<Replicas> {
        let (cell, jobs, shape) = (&network.life.cell, Arc::downgrade(network), &self.shape);
        self.static_cluster.as_ref()?.growth.as_ref().filter(|growth| growth.has_replicas(cell.store))?;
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

    /// The first members keep their first configuration, so one with an emptied disk creates its store again. A spare machine joins
    /// the members that there shall be. With a coordinator it names one other member, and an emptied disk may try to join too.
    fn member_config(&mut self, at: usize) -> MemberConfig {
        let (store, is_wiped) = (self.nodes[at].store, self.nodes[at].loss == Some(Loss::Wiped));
        let is_hosted = self.cluster().is_hosted();
        let joins = at >= self.shape.stores || is_hosted && is_wiped && !self.cluster().dice.one_in(3);
        let mut members: Vec<StoreId> = self.first_members().collect();
        if joins {
            let leaving = self.cluster().replacement.as_ref().map(|replacement| replacement.from);
            members = self.sound_members();
            members.retain(|member| Some(*member) != leaving && *member != store);
            if is_hosted {
                members.retain(|member| self.cluster().begun.contains(member));
                let seed = self.cluster().dice.place(members.len().max(1));
                members = members.get(seed).copied().into_iter().collect();
            }
            members.push(store);
        }
        let (split_keys, data_dir) = (self.shape.split_keys.clone(), format!("the disk of store {store}").into());
        MemberConfig { cluster: CLUSTER, store, members, split_keys, first_start: !joins, joins, data_dir, layer: None }
    }
}
