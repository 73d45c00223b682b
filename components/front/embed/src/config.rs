//! What an embedded store is opened with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::Reserve;
use engine_rocks::{LogEngineConfig, StateEngineConfig};
use layer::Layer;
use node::StoreFailure;
use node::layers::AnyLayer;
use node::members::{MemberConfig, Network, OnFailure};
use observe::Registry;
use slog::Logger;
use store::StoreConfig;
use types::{ClusterId, KeyGroups, StoreId};

use crate::settings::Settings;

/// The configuration of one member. The first members must be created with the same cluster id, layer, members and
/// split keys; otherwise they refuse each other with [`Error::Disagreement`](crate::Error::Disagreement).
#[derive(Clone)]
pub struct Config {
    pub(crate) member: MemberConfig,
    pub(crate) groups: KeyGroups,
    pub(crate) replicas: Option<usize>,
    pub(crate) transactions: bool,
    pub(crate) has_expiry: bool,
    pub(crate) life_time: Duration,
    pub(crate) has_locks_in_memory: bool,
    pub(crate) lease_prefix: Option<Bytes>,
    pub(crate) timeout: Duration,
    pub(crate) slow_threshold: Duration,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) store_config: StoreConfig,
    pub(crate) merge_after: Option<Duration>,
    pub(crate) log_engine: LogEngineConfig,
    pub(crate) state_engine: StateEngineConfig,
    pub(crate) settings: Settings,
    pub(crate) logger: Logger,
    /// Where RocksDB's own lines go. What of them matters comes as an error of the store, too.
    pub(crate) engine_logger: Logger,
    pub(crate) metrics: Registry,
    pub(crate) on_failure: Option<OnFailure>,
}

impl Config {
    /// Member `store` of a cluster of one region and one member, in `data_dir`.
    pub fn new(store: StoreId, data_dir: impl Into<PathBuf>, network: Arc<dyn Network>) -> Self {
        Self {
            member: MemberConfig {
                cluster: ClusterId(1),
                store,
                members: vec![store],
                split_keys: Vec::new(),
                data_dir: data_dir.into(),
                first_start: false,
                joins: false,
                layer: None,
            },
            groups: KeyGroups::NONE,
            replicas: None,
            transactions: false,
            has_expiry: false,
            life_time: txn::GcConfig::default().life_time,
            has_locks_in_memory: false,
            lease_prefix: None,
            timeout: Duration::from_secs(10),
            slow_threshold: layer::slow::THRESHOLD,
            network,
            store_config: StoreConfig::default().with_cores(runtime::spawn::cores()),
            merge_after: Some(Duration::from_secs(3600)),
            log_engine: LogEngineConfig::default(),
            state_engine: StateEngineConfig::default(),
            settings: Settings::default(),
            logger: observe::critical_logger(),
            engine_logger: observe::discard_logger(),
            metrics: Registry::new(),
            on_failure: None,
        }
    }

    /// The cluster's id; members of different clusters refuse each other. 1 by default.
    #[must_use]
    pub fn cluster(mut self, cluster: ClusterId) -> Self {
        self.member.cluster = cluster;
        self
    }

    /// A request or a transaction that takes so long goes to the [logger](Self::logger) as a warning, with its key and
    /// its phases. 500 ms by default; zero logs none.
    #[must_use]
    pub fn slow_threshold(mut self, threshold: Duration) -> Self {
        self.slow_threshold = threshold;
        self
    }

    /// All members, this one among them.
    #[must_use]
    pub fn members(mut self, members: impl IntoIterator<Item = StoreId>) -> Self {
        self.member.members = members.into_iter().collect();
        self
    }

    /// Where the key space is cut into regions: ascending, without the empty key. The keys count only when the store is
    /// created.
    #[must_use]
    pub fn split_keys<K: Into<Bytes>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.member.split_keys = keys.into_iter().map(Into::into).collect();
        self
    }

    /// Keeps all keys with this prefix in one region, so that a batch of such keys works at any size of the data. Call
    /// it once for each prefix. The region grows beyond [`Settings::region_bytes`] if it must, and one leader serves
    /// it.
    ///
    /// Give the same rules to all members, at each start, and before the data grow: a rule prevents splits, and undoes
    /// none.
    #[must_use]
    pub fn keep_together(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.groups.add(prefix, None);
        self
    }

    /// [`keep_together`](Self::keep_together) for each name between the prefix and the next separator. With
    /// `("shop/", b'/')` the keys of `shop/ann/` share a region, and those of `shop/bob/` may share another.
    #[must_use]
    pub fn keep_each_together(mut self, prefix: impl AsRef<[u8]>, separator: u8) -> Self {
        self.groups.add(prefix, Some(separator));
        self
    }

    /// Keeps each region on so many members, 1 to 7, and lets the cluster grow, shrink and balance itself. Without
    /// this, each member holds every region.
    ///
    /// When all members of a new or static cluster run with `replicas`, they begin to host a coordinator. That cannot
    /// be undone, and earlier releases cannot open the data afterwards. The number counts only at that moment, the
    /// largest if the members differ; [`set`](crate::ClusterHandle::set) changes `replication.max-replicas` later.
    #[must_use]
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = Some(replicas);
        self
    }

    /// Has a [layer](crate::layer) serve all requests, for the life of the cluster. The store then refuses
    /// [raw operations](crate::Store::raw), and each [split key](Self::split_keys) must be a row. Each store that is
    /// opened with this configuration gets a clone of the layer.
    #[must_use]
    pub fn layer<L: Layer + Clone>(mut self, layer: L) -> Self {
        self.member.layer = Some(AnyLayer::new(move || layer.clone()));
        self
    }

    /// Makes the member ready for raw keys that expire: [`put_for`](crate::RawKv::put_for) works as soon as all members
    /// are. A cluster with data can open its members with this one by one.
    ///
    /// That cannot be undone: the data directory stays ready, and earlier releases cannot open it.
    #[must_use]
    pub fn expiry(mut self) -> Self {
        self.has_expiry = true;
        self
    }

    /// Whether the whole cluster starts for the first time. Only then is an empty data directory given a fresh store. A
    /// store that is there already is opened in any case.
    ///
    /// Let the person who makes the cluster say it, once. A program that says it at every start makes a new store where
    /// a disk was lost; the other members refuse that one, because it has forgotten its votes (D14).
    #[must_use]
    pub fn first_start(mut self, first: bool) -> Self {
        self.member.first_start = first;
        self
    }

    /// Whether the member joins a cluster that has begun: an empty data directory is given a store without regions
    /// then, under an id that the cluster has never had. Later starts may say it again.
    ///
    /// With [`replicas`](Self::replicas), the other [members](Self::members) are *seeds*: one of them must run, and the
    /// coordinator sends regions here. In a static cluster, the members are those that there shall be, and all of them
    /// must run. The new member then stays empty until [`Store::replace`](crate::Store::replace).
    #[must_use]
    pub fn joins(mut self, joins: bool) -> Self {
        self.member.joins = joins;
        self
    }

    /// How long an operation may take, retries included. Ten seconds by default.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// How much of its disk the member keeps back for itself, for its log and for deletes: so many hundredths, and no
    /// more bytes than these. Once the rest is taken, writes end with [`Error::DiskFull`](crate::Error::DiskFull). A
    /// tenth and 2 GiB by default.
    #[must_use]
    pub fn reserve(mut self, percent: u64, max_bytes: u64) -> Self {
        self.store_config.reserve = Reserve { percent, max_bytes };
        self
    }

    /// How long nothing must have happened in two small neighbouring regions before they become one. An hour by
    /// default; with `None` regions stay as they were split. Members should agree: each looks at the regions that it
    /// leads.
    ///
    /// With [`replicas`](Self::replicas) the coordinator merges, and this is the default of
    /// `schedule.split-merge-interval`.
    #[must_use]
    pub fn merge_after(mut self, quiet: impl Into<Option<Duration>>) -> Self {
        self.merge_after = quiet.into();
        self
    }

    /// The processor cores that the store plans its threads for. By default all cores that the process may use: give
    /// fewer when the program needs them, or has several stores.
    #[must_use]
    pub fn cores(mut self, cores: usize) -> Self {
        self.store_config = self.store_config.with_cores(cores);
        self
    }

    /// Memory, sizes and times. [`Store::open`](crate::Store::open) refuses settings that are out of bounds.
    #[must_use]
    pub fn settings(mut self, settings: Settings) -> Self {
        settings.apply(&mut self.store_config, &mut self.log_engine, &mut self.state_engine);
        self.settings = settings;
        self
    }

    /// Everything that can be set about the store's inner work, for experiments: fields come and go with versions, and
    /// not every value works. Prefer [`settings`](Self::settings). Replaces what `settings`, [`cores`](Self::cores) and
    /// [`reserve`](Self::reserve) said before, and the threads that follow the machine.
    #[must_use]
    pub fn store_config(mut self, config: StoreConfig) -> Self {
        self.store_config = config;
        self
    }

    /// The same for the two engines.
    #[must_use]
    pub fn engines(mut self, log: LogEngineConfig, state: StateEngineConfig) -> Self {
        (self.log_engine, self.state_engine) = (log, state);
        self
    }

    /// Where the store logs. By default errors go to standard error, and all else nowhere.
    /// [`closure_logger`](observe::closure_logger) makes a logger of a closure.
    #[must_use]
    pub fn logger(mut self, logger: Logger) -> Self {
        (self.logger, self.engine_logger) = (logger.clone(), logger);
        self
    }

    /// Where the store counts. Stores of one process may share a registry, which then shows all of them on one page. A
    /// registry of the store's own by default.
    #[must_use]
    pub fn metrics(mut self, registry: Registry) -> Self {
        self.metrics = registry;
        self
    }

    /// Has the program told at once when the store has stopped by itself, which happens once at the most. A store that
    /// fails before [`Store::open`](crate::Store::open) returns makes that fail instead.
    ///
    /// The closure runs on a thread of its own, and may open and close stores.
    #[must_use]
    pub fn on_failure(mut self, tell: impl Fn(&StoreFailure) + Send + Sync + 'static) -> Self {
        self.on_failure = Some(Arc::new(tell));
        self
    }
}
