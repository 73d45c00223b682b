//! Opening a member of a static cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use layer::{Executor, Host, Layer};
use observe::StoreMetrics;
use region::Inconsistency;
use runtime::clock::Clock;
use slog::{Logger, o, warn};
use store::{Engines, RegionView, Store, StoreConfig, StoreEnv, StoreError, StoreHandle, StoreObserver};
use types::{ColumnFamily, InstanceId, KeyRange, Peer, RegionDescriptor, RegionId, StoreId};

use crate::error::Error;
use crate::failure::StoreFailure;
use crate::layers::{AnyHost, AnyLayer, Tasks, executor};
use crate::members::agreement::layer_in_words;
use crate::members::{
    Coordination, IdAllocator, Member, MemberConfig, MemberStatus, Network, OnFailure, RecordUpgrade, SealingOutbox,
};
use crate::notices::{Notice, watch_at_member};
use crate::route::{Feed, OneRegion, Reader, Routing, Timers, Writer};

/// What a member gets from the program that opens it.
pub struct Environment {
    /// The engines, which may be empty.
    pub engines: Engines,
    /// A random number: the instance id of the store, if it is created now (D14).
    pub instance: InstanceId,
    /// How the member reaches the other members.
    pub network: Arc<dyn Network>,
    /// The store's clock.
    pub clock: Arc<dyn Clock>,
    /// Timers that go by `clock`.
    pub timers: Timers,
    /// How long an operation may take, retries included.
    pub timeout: Duration,
    /// Where the store counts.
    pub metrics: Arc<StoreMetrics>,
    /// Where the member logs.
    pub logger: Logger,
    /// Sees the events of the store.
    pub observer: Option<Arc<dyn StoreObserver>>,
    /// Called when the member stops by itself after [`StaticNode::open`] has returned.
    pub on_failure: Option<OnFailure>,
}

/// What a member with `replicas` has beside its [`Environment`].
pub struct Coordinated {
    /// The way to the coordinator.
    pub coordination: Arc<dyn Coordination>,
    /// The result of [`executor`]. The member's layer shares it.
    pub tasks: (Arc<dyn Executor>, Tasks),
    /// Called at the end of a successful opening.
    pub opened: Box<dyn FnOnce(Member, Writer, IdAllocator)>,
}

/// A member of a static cluster with its operations. It does not drive its store.
pub struct StaticNode {
    routing: Routing,
    reader: Reader,
    replica: Reader,
    writer: Writer,
    host: Option<AnyHost>,
    tasks: Option<Tasks>,
    /// All other parts of the member hold it weakly.
    coordination: Option<Arc<dyn Coordination>>,
}

impl StaticNode {
    /// Opens a member, creates its store first if `config` allows that, and joins the network. `drive` starts the
    /// store, on threads or stepped; its result is returned beside the node.
    ///
    /// # Errors
    /// A wrong configuration, engines of another member, damaged data, or a refusal by the other members.
    pub fn open<D>(
        config: &MemberConfig,
        store_config: StoreConfig,
        environment: Environment,
        drive: impl FnOnce(Store) -> Result<D, StoreError>,
    ) -> Result<(Self, D), Error> {
        Self::open_with(config, store_config, environment, None, drive)
    }

    /// [`open`](Self::open) for a member that may have asked for `replicas`.
    ///
    /// # Errors
    /// The same.
    pub fn open_with<D>(
        config: &MemberConfig,
        store_config: StoreConfig,
        environment: Environment,
        coordinated: Option<Coordinated>,
        drive: impl FnOnce(Store) -> Result<D, StoreError>,
    ) -> Result<(Self, D), Error> {
        let Environment { engines, instance, network, clock, timers, timeout, metrics, logger, observer, on_failure } =
            environment;
        let mut regions = config.first_regions()?;
        let ident = config.identify(&engines, &regions, instance, &logger)?;

        if coordinated.is_none() && store::stored_membership_list(&engines)?.is_some() {
            let directory = config.data_dir.display();
            return Err(Error::Config(format!(
                "{directory} belongs to a cluster with replicas, and such a cluster never becomes static again: add Config::replicas"
            )));
        }
        let (coordination, tasks, opened) = match coordinated {
            Some(Coordinated { coordination, tasks, opened }) => (Some(coordination), Some(tasks), Some(opened)),
            None => (None, None, None),
        };
        let status = MemberStatus::new(coordination.as_ref());
        let outbox = Arc::new(SealingOutbox { network: Arc::clone(&network), from: ident });
        let around = StoreEnv {
            outbox: outbox.clone(),
            carrier: outbox,
            observer: Arc::new(Observer { status: status.clone(), next: observer }),
            clock: Arc::clone(&clock),
            metrics,
            logger: logger.new(o!("component" => "store")),
        };
        let election_timeout = store_config.tick * store_config.region.election_ticks;
        let seed = store_config.region.seed.0;
        let store = Store::open(store_config, engines, around)?;
        let handle = store.handle();
        regions.extend(last_region(&handle)?);
        let ids = IdAllocator::new(handle.downgrade(), Arc::clone(&network), &regions, clock, logger.clone());
        handle.attach_split_ids(Arc::new(ids.clone()));
        if let Some(coordination) = coordination.as_ref().map(Arc::downgrade) {
            handle.attach_census(Box::new(move || Some(coordination.upgrade()?.members())));
        }
        let routing = Routing {
            store: handle.clone(),
            network: Arc::clone(&network),
            status: status.clone(),
            distant: layer::SharedRegionCache::default(),
            timers,
            timeout,
            replica_read: false,
        };
        let mut node = Self { coordination, ..Self::new(routing) };
        let tasks = tasks.or_else(|| config.layer.is_some().then(|| executor(node.routing.timers.clone(), seed)));
        if let Some((executor, tasks)) = tasks {
            // Before the store runs: without its layer a store serves no call, and splits nothing.
            node.host = config.layer.as_ref().map(|layer| layer.attach(&node.routing, executor));
            node.tasks = Some(tasks);
        }
        let driver = drive(store)?;
        if config.joins && node.coordination.is_none() && handle.hosts().is_empty() {
            warn!(logger, "this member holds no region, and stays empty until Store::replace moves the regions of another member \
                here; a cluster that shall grow needs Config::replicas at all members"; "store_id" => config.store.0);
        }
        let member =
            Member::new(handle.clone(), &config.members, config.joins, election_timeout, status.clone(), logger)?;
        network.join(member.clone());
        // After the join, so that a refusal at the first introduction is the result of this call.
        if let Err(refusal) = status.watch(on_failure) {
            network.leave(&handle);
            return Err(refusal);
        }
        if let Some(opened) = opened {
            opened(member, node.writer.clone(), ids);
        }
        Ok((node, driver))
    }

    /// The operations of a store that is open already. The node does not join the network.
    pub fn attach(store: StoreHandle, network: Arc<dyn Network>, timers: Timers, timeout: Duration) -> Self {
        let status = MemberStatus::default();
        let distant = layer::SharedRegionCache::default();
        Self::new(Routing { store, network, status, distant, timers, timeout, replica_read: false })
    }

    fn new(routing: Routing) -> Self {
        let reader = Reader::new(&routing, false);
        let replica = Reader::new(&routing, true);
        Self { reader, replica, writer: Writer::new(&routing), routing, host: None, tasks: None, coordination: None }
    }

    /// Gives the store of an [attached](Self::attach) node its layer, once. `seed` decides the random numbers of the
    /// layer's host.
    pub fn attach_layer(&mut self, layer: &AnyLayer, seed: u64) {
        let (executor, tasks) = executor(self.routing.timers.clone(), seed);
        (self.host, self.tasks) = (Some(layer.attach(&self.routing, executor)), Some(tasks));
    }

    /// The tasks of the member's layer and of its `replicas`, for the driver to run. `None` without both, and at a
    /// second call.
    pub fn take_tasks(&mut self) -> Option<Tasks> {
        self.tasks.take()
    }

    /// The host of the member's layer.
    ///
    /// # Errors
    /// `Config`, when the member has another layer, or none.
    pub fn host<L: Layer>(&self) -> Result<Host<L>, Error> {
        self.host.as_ref().and_then(|host| host.downcast_ref::<Host<L>>()).cloned().ok_or_else(|| {
            let wanted = std::any::type_name::<L>();
            let has = layer_in_words(self.store().kind());
            Error::Config(format!("the store has {has}, and no host for {wanted}: give that type to Config::layer"))
        })
    }

    /// The store.
    pub fn store(&self) -> &StoreHandle {
        &self.routing.store
    }

    /// The member's network and timers, for the driver of a recovery.
    pub fn links(&self) -> (Arc<dyn Network>, Timers) {
        (Arc::clone(&self.routing.network), self.routing.timers.clone())
    }

    /// Reads that the leaders serve.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Reads that this member's own replicas serve.
    pub fn replica(&self) -> &Reader {
        &self.replica
    }

    /// The notices for a range of raw keys (W17).
    pub fn notices(&self, family: ColumnFamily, range: KeyRange) -> Feed<Result<Notice, Error>> {
        watch_at_member(&self.routing, family, range)
    }

    /// Writes, splits and changes of members.
    pub fn writer(&self) -> &Writer {
        &self.writer
    }

    /// Requests to single regions, for backups and restores.
    pub fn one_region(&self) -> OneRegion {
        OneRegion(self.routing.clone())
    }

    /// Why the store has stopped by itself, or why the other members refuse it.
    pub fn failure(&self) -> Option<StoreFailure> {
        self.routing.status.failure()
    }

    /// A function that names the members for which a new cluster still waits.
    pub fn missing_members(&self) -> impl Fn() -> Option<String> + Send + Sync + use<> {
        let status = self.routing.status.clone();
        move || status.wait()
    }

    /// Reports later failures to `on_failure`, in place of [`Environment::on_failure`].
    ///
    /// # Errors
    /// When the member has failed or is refused already.
    pub fn watch(&self, on_failure: Option<OnFailure>) -> Result<(), Error> {
        self.routing.status.watch(on_failure)
    }

    /// Takes the members that earlier runs have seen with version 0.2 or later, and has all changes of that list
    /// recorded.
    pub fn keep_upgrades(&self, recorded: &BTreeSet<StoreId>, record: RecordUpgrade) {
        if let Some(upgrades) = self.routing.status.upgrades() {
            upgrades.keep(recorded, record);
        }
    }

    /// Leaves the network, and ends the watches of the store. May be repeated.
    pub fn leave(&self) {
        self.routing.store.end_watches();
        self.routing.network.leave(&self.routing.store);
    }
}

/// Notes the failure of a store in its member's status, and passes all events on.
struct Observer {
    status: MemberStatus,
    next: Option<Arc<dyn StoreObserver>>,
}

impl StoreObserver for Observer {
    fn region_changed(&self, view: &RegionView) {
        self.next.iter().for_each(|next| next.region_changed(view));
    }

    fn region_gone(&self, region: RegionId) {
        self.next.iter().for_each(|next| next.region_gone(region));
    }

    fn leader_missing(&self, region: RegionId) {
        self.next.iter().for_each(|next| next.leader_missing(region));
    }

    fn replicas_differ(&self, found: &Inconsistency) {
        self.next.iter().for_each(|next| next.replicas_differ(found));
    }

    fn store_failed(&self, error: &StoreError) {
        self.status.fail(StoreFailure::new(error.code(), error));
        self.next.iter().for_each(|next| next.store_failed(error));
    }
}

/// The region with the highest id that this store has ever had, with the ids that its peers have in a first layout.
///
/// The counter of ids must begin above the first layout. The configuration may name fewer split keys by now, and the
/// last of the first regions may have ended in a merge. But the log engine keeps a record of every region (D7).
fn last_region(store: &StoreHandle) -> Result<Option<RegionDescriptor>, Error> {
    let last = store.engines().log.regions()?.iter().map(|log| log.region).max();
    Ok(last.map(|id| {
        let peers = store.hosts().into_iter().zip(id.0 + 1..).map(|(host, peer)| Peer::voter(peer.into(), host));
        RegionDescriptor { id, peers: peers.collect(), ..RegionDescriptor::default() }
    }))
}
