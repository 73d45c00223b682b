//! A member's process: its node, and the executor of its operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::executor::LocalPool;
use futures::task::SpawnExt;
use node::members::MemberConfig;
use node::route::Timers;
use node::{Environment, Error, StaticNode};
use observe::{Registry, StoreMetrics};
use parking_lot::Mutex;
use store::{Engines, Store};
use types::seed::Seed;
use types::{Instant, StoreId};

use super::network::MemberNetwork;
use crate::cell::Life;
use crate::guests::{Guests, Host};
use crate::node::{Process, Running};
use crate::shape::CLUSTER;
use crate::simulation::{Simulation, Wrong};
use crate::txn::Unattached;

/// A member that runs.
#[derive(Clone)]
pub(super) struct MemberProcess {
    pub(super) node: Arc<StaticNode>,
    pub(super) network: Arc<MemberNetwork>,
}

/// The members that run. A packet that arrives finds its member here. Clones are the same table.
#[derive(Clone, Default)]
pub(super) struct Processes(Arc<Mutex<BTreeMap<StoreId, MemberProcess>>>);

impl Processes {
    pub(super) fn get(&self, store: StoreId) -> Option<MemberProcess> {
        self.0.lock().get(&store).cloned()
    }
}

/// Runs the tasks of each member whenever its process runs, and ends them with the process.
pub(super) struct Executors {
    processes: Processes,
    pools: BTreeMap<StoreId, LocalPool>,
}

impl Executors {
    pub(super) fn new(processes: Processes) -> Self {
        Self { processes, pools: BTreeMap::new() }
    }
}

impl Guests for Executors {
    fn moved_in(&mut self, host: Host) {
        self.pools.insert(host.id(), LocalPool::new());
    }

    fn moved_out(&mut self, store: StoreId) {
        let process = self.processes.0.lock().remove(&store);
        // Before the tasks are dropped: a dropped task answers its caller, and the caller must not start another task.
        if let Some(process) = process {
            process.node.leave();
        }
        self.pools.remove(&store);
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
        let config = MemberConfig { layer: layer.as_ref().map(Unattached::layer), ..self.member_config(at) };
        let mut store_config = self.shape.store.clone();
        let (processes, timeout) = (self.cluster().processes.clone(), self.cluster().timeout);
        let machine = &mut self.nodes[at];
        store_config.region.seed = Seed(machine.dice.number());
        let clock = Arc::new(machine.cell.clock.clone());
        let network = MemberNetwork::new(life.clone(), Timers::new(clock.clone()), processes.clone());
        let metrics = Arc::new(StoreMetrics::new(&Registry::new(), config.store));
        let environment = Environment {
            engines,
            instance: machine.draw_instance(),
            network: network.clone(),
            clock,
            timers: network.timers.clone(),
            timeout,
            metrics: Arc::clone(&metrics),
            logger: observe::discard_logger(),
            observer: Some(Arc::new(life.clone())),
            on_failure: None,
        };
        let (node, stepper) = match StaticNode::open(&config, store_config, environment, Store::into_stepper) {
            Ok(opened) => opened,
            Err(Error::Store(error)) => return self.refused(at, &error),
            Err(Error::Engine(error)) => return self.refused(at, &error.into()),
            Err(error) => return Err(format!("members: store {} does not open: {error}", config.store)),
        };
        let server = layer.map(|layer| layer.serve(&stepper.handle(), &life, None));
        let running = Running { server, ..Running::new(&life, stepper, metrics, &mut machine.dice) };
        processes.0.lock().insert(config.store, MemberProcess { node: Arc::new(node), network });
        self.guests.moved_in(Host::of(&running));
        machine.process = Process::Running(Box::new(running));
        self.take_up(at)?;
        self.begin_work(at);
        Ok(())
    }

    /// The first members keep their first configuration, so one with an emptied disk creates its store again. A spare machine joins
    /// the members that there shall be.
    fn member_config(&mut self, at: usize) -> MemberConfig {
        let (store, joins) = (self.nodes[at].store, at >= self.shape.stores);
        let mut members: Vec<StoreId> = self.first_members().collect();
        if joins {
            let leaving = self.cluster().replacement.as_ref().map(|replacement| replacement.from);
            members = self.sound_members();
            members.retain(|member| Some(*member) != leaving && *member != store);
            members.push(store);
        }
        let (split_keys, data_dir) = (self.shape.split_keys.clone(), format!("the disk of store {store}").into());
        MemberConfig { cluster: CLUSTER, store, members, split_keys, first_start: !joins, joins, data_dir, layer: None }
    }
}
