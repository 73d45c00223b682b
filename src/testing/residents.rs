//! The programs of each process, and how they are run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use embed::parts::node::StaticNode;
use embed::parts::node::layers::AnyLayer;
use embed::transactions::Unstarted;
use embed::{Store, Timers};
use futures::executor::LocalPool;
use futures::future::LocalBoxFuture;
use observe::Registry;
use sim::{Guests, Host, OpenMember, Programs};
use types::seed::{Rng, Seed};
use types::{ClusterKind, Instant, KeyGroups, StoreId};

use super::network::WireNetwork;
use super::node::Node;

/// What is started in every process when it begins.
type Program = Box<dyn Fn(Node) -> LocalBoxFuture<'static, ()>>;

/// The programs of all processes. Clones are the same.
#[derive(Clone)]
pub(super) struct Residents(Rc<RefCell<Inner>>);

struct Inner {
    seed: Seed,
    timeout: Duration,
    service: Service,
    groups: KeyGroups,
    lease_prefix: Option<Bytes>,
    /// The transactions of the member that is being opened.
    opening: Option<Unstarted>,
    /// Counts processes, for their streams of random numbers.
    processes: u64,
    programs: Vec<Program>,
    nodes: BTreeMap<StoreId, Node>,
    homes: BTreeMap<StoreId, Home>,
}

/// What the stores serve.
#[derive(Clone, Debug)]
pub(super) enum Service {
    Raw,
    Layer(AnyLayer),
    /// With the life time of old versions.
    Transactions(Duration),
}

/// Runs the programs beside a store without `replicas`. A member with `replicas` runs them among its own tasks.
struct Home {
    pool: LocalPool,
    timers: Timers,
    network: WireNetwork,
}

impl Residents {
    pub(super) fn new(seed: u64, timeout: Duration, service: Service, groups: KeyGroups) -> Self {
        let (lease_prefix, programs, nodes, homes) = Default::default();
        let inner = Inner {
            seed: Seed(seed),
            timeout,
            service,
            groups,
            lease_prefix,
            opening: None,
            processes: 0,
            programs,
            nodes,
            homes,
        };
        Self(Rc::new(RefCell::new(inner)))
    }

    /// For the stores that are opened from now on.
    pub(super) fn set_lease_prefix(&self, prefix: Option<Bytes>) {
        self.0.borrow_mut().lease_prefix = prefix;
    }

    /// Starts a program in every process that runs, and in each that will.
    pub(super) fn add_program<F>(&self, program: impl Fn(Node) -> F + 'static)
    where
        F: Future<Output = ()> + 'static,
    {
        let program: Program = Box::new(move |node| Box::pin(program(node)));
        let mut inner = self.0.borrow_mut();
        for node in inner.nodes.values() {
            node.spawn(program(node.clone()));
        }
        inner.programs.push(program);
    }

    /// Starts no program in later processes.
    pub(super) fn forget_programs(&self) {
        let _programs = std::mem::take(&mut self.0.borrow_mut().programs);
    }

    /// The process of a store, if it runs.
    pub(super) fn node(&self, store: StoreId) -> Option<Node> {
        self.0.borrow().nodes.get(&store).cloned()
    }

    fn remove(&self, store: StoreId) -> Option<Home> {
        self.0.borrow_mut().homes.remove(&store)
    }
}

impl Inner {
    /// The random numbers of a new process.
    fn chance(&mut self, store: StoreId) -> Rng {
        self.processes += 1;
        Rng::new(self.seed.hash(&[store.0, self.processes]))
    }

    fn start_programs(&mut self, node: Node) {
        node.store().handle().attach_groups(self.groups.clone());
        for program in &self.programs {
            node.spawn(program(node.clone()));
        }
        self.nodes.insert(node.id(), node);
    }
}

impl Programs for Residents {
    fn layer(&self, store: StoreId) -> Option<AnyLayer> {
        let inner = &mut *self.0.borrow_mut();
        match &inner.service {
            Service::Raw => None,
            Service::Layer(layer) => Some(layer.clone()),
            Service::Transactions(life_time) => {
                let metrics = Registry::new();
                let unstarted =
                    Unstarted::new(store, *life_time, &metrics).with_leases(inner.lease_prefix.clone(), &metrics);
                Some(inner.opening.insert(unstarted).layer())
            }
        }
    }

    fn started(&self, OpenMember { node, cluster, timers, clock, spawner }: OpenMember) {
        let id = node.store().ident().store;
        let mut inner = self.0.borrow_mut();
        let logger = observe::discard_logger();
        let transactions = inner.opening.take().map(|opening| opening.start(&node, &cluster, inner.timeout, &logger));
        let store = Store::of_member(node, cluster, transactions, Registry::new());
        let chance = inner.chance(id);
        inner.start_programs(Node::new(id, store, timers, clock, spawner, chance));
    }

    fn ended(&self, store: StoreId) {
        let _node = self.0.borrow_mut().nodes.remove(&store);
    }
}

impl Guests for Residents {
    fn kind(&self) -> ClusterKind {
        match &self.0.borrow().service {
            Service::Raw => ClusterKind::Raw,
            Service::Layer(layer) => layer.kind().expect("the scenario has checked the name"),
            Service::Transactions(_) => ClusterKind::TXN,
        }
    }

    fn moved_in(&mut self, host: Host) {
        // Gone again in the same breath: there is nothing to live in.
        let Some(store) = host.store().upgrade() else { return };
        let mut inner = self.0.borrow_mut();
        let mut chance = inner.chance(host.id());
        let pool = LocalPool::new();
        let timers = Timers::new(host.clock());
        let network = WireNetwork::new(host.clone());
        let mut member = StaticNode::attach(store, Arc::new(network.clone()), timers.clone(), inner.timeout);
        if let Service::Layer(layer) = &inner.service {
            member.attach_layer(layer, chance.next_u64());
        }
        let tasks = member.take_tasks();
        let store = Store::of_node(member, Registry::new());
        let node = Node::new(host.id(), store, timers.clone(), host.clock(), pool.spawner(), chance);
        if let Some(tasks) = tasks {
            // A panic of a task fails the scenario.
            node.spawn(tasks.run(|panic| std::panic::resume_unwind(panic)));
        }
        inner.start_programs(node);
        inner.homes.insert(host.id(), Home { pool, timers, network });
    }

    fn moved_out(&mut self, store: StoreId) {
        // Dropped outside of the borrow: what programs do when they are dropped is their affair.
        let home = self.remove(store);
        if let Some(home) = &home {
            home.network.close();
        }
        self.ended(store);
        drop(home);
    }

    fn run(&mut self, store: StoreId) -> Option<Instant> {
        // Taken out while its programs run, so that they can borrow the others.
        let mut home = self.remove(store)?;
        home.timers.beat();
        home.pool.run_until_stalled();
        let next = home.timers.next();
        self.0.borrow_mut().homes.insert(store, home);
        next
    }
}
