//! Empty servers of a new cluster, at addresses that this cluster has left. The checker `seeds` judges them (C14).

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;

use coordinator::discovery::{Destination, DiscoveryEnv, Hosted, Wire};
use engine::memory::MemDisk;
use futures::FutureExt;
use layer::Reply;
use metadata::{Admission, CoordinatorConfig};
use observe::{CoordinatorMetrics, Registry};
use proto::cluster::{Answer, Question};
use store::Engines;
use types::{ClusterId, RequestError};

use super::{World, Wrong};
use crate::chance::Dice;
use crate::node::clock::{NodeClock, NodeWallClock};
use crate::node::executor::Runner;
use crate::setup::shape::CLUSTER;

/// The seed of the new cluster that no store of this cluster has ever had.
const NEW_ADDRESS: &str = "outside:20160";

/// The outsiders of a run.
pub(crate) struct Outsiders {
    dice: Dice,
    /// Each left address that a store has called, with its server if it has got one.
    servers: BTreeMap<String, Option<Outsider>>,
}

/// A server that waits for its `init`. It only answers, so its tasks get no turn.
struct Outsider {
    hosted: Hosted,
    seeds: Vec<String>,
    _tasks: Runner,
}

struct Unplugged;

impl Wire for Unplugged {
    fn ask(&self, _: &Destination, _: Question) -> Reply<Answer> {
        Box::pin(pending())
    }
}

impl Outsiders {
    pub(super) fn new(seed: u64) -> Self {
        Self { dice: Dice::fork(seed, "outsiders", 0), servers: BTreeMap::new() }
    }

    /// Half of the left addresses get a server. Its seeds are other left addresses too, which membership lists may
    /// still name.
    fn at(&mut self, address: &str) -> Option<&Outsider> {
        if !self.servers.contains_key(address) {
            let seeds = self.servers.keys().map(String::as_str).chain([address, NEW_ADDRESS]).map(str::to_owned);
            let server = self.dice.one_in(2).then(|| Outsider::new(address, seeds.collect()));
            self.servers.insert(address.to_owned(), server);
        }
        self.servers[address].as_ref()
    }

    /// A server joins the cluster whose membership list it has.
    pub(crate) fn check(&self) -> Result<(), Wrong> {
        let mut servers = self.servers.iter().filter_map(|(address, server)| Some((address, server.as_ref()?)));
        match servers.find(|(_, server)| server.hosted.membership_list().is_some()) {
            Some((address, Outsider { seeds, .. })) => Err(format!(
                "seeds: the empty server at {address} joins this cluster, although its seeds are {seeds:?}"
            )),
            None => Ok(()),
        }
    }
}

impl Outsider {
    fn new(address: &str, seeds: Vec<String>) -> Self {
        let clock = NodeClock::default();
        let tasks = Runner::new(clock.clone(), Dice::fork(0, "outsider", 0));
        let around = DiscoveryEnv {
            executor: tasks.executor.clone(),
            wire: Arc::new(Unplugged),
            jobs: Arc::new(drop),
            machine: coordinator::CoordinatorEnv {
                clock: Arc::new(clock),
                wall_clock: Arc::new(NodeWallClock::default()),
                metrics: Arc::new(CoordinatorMetrics::new(&Registry::new())),
                logger: observe::discard_logger(),
            },
            config: CoordinatorConfig::new(ClusterId(CLUSTER.0 + 1)),
            seeds: seeds.iter().map(Destination::at).collect(),
            address: address.to_owned(),
            status_address: String::new(),
            admission: Admission::Servers,
            commands: None,
        };
        let engines = Engines::in_memory(&MemDisk::default()).expect("a new disk has no faults");
        let hosted = Hosted::new(around, &engines, None).expect("an empty store starts");
        Self { hosted, seeds, _tasks: tasks }
    }
}

/// The answer of an outsider, if one has the address of a store that has moved, is lost or has left.
pub(super) fn ask_outsider(
    world: &mut World,
    address: &str,
    question: Question,
) -> Option<Result<Answer, RequestError>> {
    if address.is_empty() || world.nodes.iter().any(|node| node.address == address && node.is_expected()) {
        return None;
    }
    world.hosting.outsiders.at(address)?.hosted.answer(question).now_or_never()
}
