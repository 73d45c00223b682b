//! An embedded member's process: its node, and the executor of its operations.
//!
//! `network` says how members meet and call each other. `programs` is users' code in place of the workload.
//! `copies` watches raw keys.

pub(crate) mod copies;
pub(crate) mod network;
pub(crate) mod programs;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use coordinator::member::ClusterHandle;
use futures::executor::LocalPool;
use futures::task::SpawnExt;
use node::StaticNode;
use parking_lot::Mutex;
use types::{Instant, RegionDescriptor, StoreId};

use self::network::MemberNetwork;
use self::programs::{OpenMember, Programs};
use super::guests::{Guests, Host};

/// A member that runs.
#[derive(Clone)]
pub(crate) struct MemberProcess {
    pub(crate) node: Arc<StaticNode>,
    pub(crate) cluster: ClusterHandle,
    pub(crate) network: Arc<MemberNetwork>,
}

/// The members that run. A packet that arrives finds its member here. Clones are the same table.
#[derive(Clone, Default)]
pub(crate) struct Processes(Arc<Mutex<BTreeMap<StoreId, MemberProcess>>>);

impl Processes {
    pub(crate) fn insert(&self, store: StoreId, process: MemberProcess) {
        self.0.lock().insert(store, process);
    }

    pub(crate) fn get(&self, store: StoreId) -> Option<MemberProcess> {
        self.0.lock().get(&store).cloned()
    }

    /// The newest descriptor that any member, or any leader, has for the region of a key.
    pub(crate) fn region_at(&self, key: &[u8], at_leaders: bool) -> Option<Arc<RegionDescriptor>> {
        let processes = self.0.lock();
        let views = processes.values().filter_map(|process| process.node.store().region_at(key));
        let views = views.filter(|view| !at_leaders || view.role == region::Role::Leader);
        views.map(|view| view.descriptor).max_by_key(|region| region.epoch.version)
    }

    /// From now on the questions of this member get lost, and those of no other member.
    pub(crate) fn mute(&self, muted: Option<StoreId>) {
        for (store, process) in self.0.lock().iter() {
            process.network.is_mute.store(muted == Some(*store), Ordering::Relaxed);
        }
    }
}

/// Runs the tasks of each member whenever its process runs, and ends them with the process.
pub(crate) struct Executors {
    pub(crate) processes: Processes,
    pools: BTreeMap<StoreId, LocalPool>,
    pub(crate) programs: Option<Rc<dyn Programs>>,
}

impl Executors {
    pub(crate) fn new(processes: Processes, programs: Option<Rc<dyn Programs>>) -> Self {
        Self { processes, pools: BTreeMap::new(), programs }
    }
}

impl Guests for Executors {
    fn moved_in(&mut self, host: Host) {
        let pool = LocalPool::new();
        if let Some((programs, process)) = self.programs.as_ref().zip(self.processes.get(host.id())) {
            let MemberProcess { node, cluster, network } = process;
            let timers = network.timers.clone();
            let clock = host.clock();
            let spawner = pool.spawner();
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
        let network = self.processes.get(store)?.network;
        let pool = self.pools.get_mut(&store)?;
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
