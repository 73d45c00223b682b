//! The store as a program that embeds it sees it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator::member::{ClusterHandle, Replicas, open_member};
use crossbeam_channel::never;
use futures::channel::oneshot;
use layer::slow::SlowLog;
use layer::{Host, Layer};
use node::members::{Network, OnFailure};
pub use node::route::ScanOptions;
use node::route::{Feed, Operation, Reader, Snapshot, Timers};
#[doc(hidden)]
pub use node::route::{Swap, WriteBatch};
use node::{Environment, Error, StaticNode, StoreFailure};
use observe::{Registry, StoreMetrics};
use parking_lot::Mutex;
use runtime::clock::{Clock, MonotonicClock, SystemWallClock, entropy_seed};
use runtime::spawn::{Spawner, ThreadSpawner};
use slog::warn;
use store::{RegionEvent, RegionView, RunningStore, StopProgress, StoreError, StoreHandle, StoreState};
use types::seed::Seed;
use types::{RegionId, StoreId};

use crate::config::Config;
use crate::job_thread::JobThread;
use crate::owned_thread::OwnedThread;
use crate::timer_thread::TimerThread;
use crate::transactions::{Transactions, Unstarted, border};
use crate::{engines, task_thread, upgraded};

/// How long a member that joins with replicas waits for its admission when it is opened, and how often it looks.
const ADMISSION_WAIT: Duration = Duration::from_secs(4);
const ADMISSION_PAUSE: Duration = Duration::from_millis(10);

/// One member of a cluster. Clones are the same member. Dropping the last one stops the member as a crash would, which
/// loses nothing that was acknowledged.
///
/// With [transactions](Config::transactions), its [`database`](Self::database) reads and writes keys. A
/// cluster without them has [`raw`](Self::raw) instead.
///
/// ```
/// # use embed as raftyard;
/// use std::path::Path;
/// use std::sync::Arc;
/// use raftyard::{Config, Error, LocalNetwork, Store};
/// # use types::StoreId;
///
/// /// Opens all members. The person who makes the cluster says `first` once; the program does not say it by itself.
/// fn open(data: &Path, first: bool) -> Result<Vec<Store>, Error> {
///     let network = Arc::new(LocalNetwork::new());
///     let members = [1, 2, 3].map(StoreId);
///     let config = |id: StoreId| Config::new(id, data.join(id.to_string()), network.clone());
///     let open = |id| Store::open(config(id).members(members).split_keys(["g", "p"]).first_start(first));
///     members.into_iter().map(open).collect()
/// }
///
/// # fn main() -> Result<(), Error> {
/// # let directory = tempfile::tempdir().expect("a directory for three stores");
/// # let data = directory.path();
/// let stores = open(data, true)?;
/// stores[0].raw().put("fruit", "apple").wait()?;
/// drop(stores);
/// let stores = open(data, false)?;
/// assert_eq!(stores[2].raw().get("fruit").wait()?.as_deref(), Some(&b"apple"[..]));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Store(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    /// First, so that the threads end before their timers do. Empty after a close.
    threads: Mutex<Threads>,
    /// The simulator has a share in it.
    pub(crate) node: Arc<StaticNode>,
    cluster: ClusterHandle,
    pub(crate) transactions: Option<Transactions>,
    metrics: Registry,
    /// Ends the waits of operations that are still under way when the store is gone. An attached store has none.
    pub(crate) timer: Option<TimerThread>,
}

/// In the order in which they end.
#[derive(Default)]
struct Threads {
    tasks: Option<OwnedThread>,
    jobs: Option<JobThread>,
    running: Option<RunningStore>,
}

/// A store that is open already and that its owner drives, for [`Store::attach`].
pub struct Attached {
    /// The store.
    pub store: StoreHandle,
    /// How it reaches the other members.
    pub network: Arc<dyn Network>,
    /// What its operations wait by.
    pub timers: Timers,
    /// How long an operation may take, retries included.
    pub timeout: Duration,
    /// What the store counts.
    pub metrics: Registry,
}

impl Store {
    /// Opens a member: creates it on the first start of its cluster, and goes on from its data directory later.
    ///
    /// Returns when the member runs. A new cluster begins when all of its members have been opened; from then on a
    /// member serves as soon as a majority of the members runs.
    ///
    /// # Errors
    /// See [`Error`]: a wrong configuration, a directory that belongs to another member or is in use, damaged data, a
    /// disk that is not the one which the other members know, a member that was created with other settings.
    pub fn open(mut config: Config) -> Result<Self, Error> {
        let unstarted = Unstarted::configure(&mut config)?;
        // Before the engines are opened: a wrong configuration creates no directory.
        config.member.first_regions()?;
        config.settings.check().map_err(Error::Config)?;
        config.groups.check(config.member.layer.is_none(), &config.member.split_keys).map_err(Error::Config)?;
        if let Some(count) = config.replicas {
            Replicas::check(count, &config.member, &*config.network)?;
        }
        if config.has_expiry && config.member.layer.is_some() {
            return Err(Error::Config(
                "Config::expiry is for raw keys: leave it out, and let transactions use leases".to_owned(),
            ));
        }
        let Config { member, log_engine, state_engine, mut store_config, logger, metrics, has_expiry, .. } = config;
        let engines = engines::open_for(
            member.kind()?,
            has_expiry,
            &member.data_dir,
            &log_engine,
            &state_engine,
            &config.engine_logger,
        )?;

        store_config.split.merge_quiet_after = config.merge_after.unwrap_or_default();
        store_config.region.seed = Seed(entropy_seed());
        if store_config.region.lease_reads
            && let Some(sign) = runtime::pauses::hypervisor()
        {
            warn!(logger, "this virtual machine's clock hides pauses: if the machine is ever paused or moved while it \
                runs, turn Settings::lease_reads off"; "sign" => sign);
        }
        let clock: Arc<dyn Clock> = Arc::new(MonotonicClock::new());
        let timer = TimerThread::start(member.store, Arc::clone(&clock))?;
        let jobs = config.replicas.map(|_| JobThread::start(member.store)).transpose()?;
        let replicas = config.replicas.zip(jobs.as_ref()).map(|(count, jobs)| {
            let mut replicas = Replicas::new(count, Arc::new(SystemWallClock), jobs.jobs(), metrics.clone());
            match config.merge_after.filter(|quiet| !quiet.is_zero()) {
                Some(quiet) => replicas.placement.split_merge_interval = quiet,
                None => replicas.placement.merge_schedule_limit = 0,
            }
            replicas
        });
        let slow_clock = Arc::clone(&clock);
        let slow_log = SlowLog::new(config.slow_threshold, move || slow_clock.now(), txn::slow_lines(logger.clone()));
        let disk = Arc::clone(&engines.disk);
        let environment = Environment {
            engines,
            instance: entropy_seed().into(),
            network: config.network,
            clock,
            timers: timer.timers(),
            timeout: config.timeout,
            metrics: Arc::new(StoreMetrics::new(&metrics, member.store)),
            logger: logger.clone(),
            observer: None,
            on_failure: None,
        };
        let opened = open_member(&member, replicas, store_config, environment, |store| {
            store.handle().attach_groups(config.groups);
            store.start(&ThreadSpawner)
        });
        let cause = match &opened {
            Err(Error::Engine(error)) => Some(error),
            Err(Error::Store(error)) => error.of_engine(),
            _ => None,
        };
        if let Some(error) = cause.filter(|error| error.is_failed_read()) {
            engines::note_failed_read(&*disk, &error.cause(), &logger);
        }
        let (mut node, cluster, running) = opened?;
        node.store().attach_slow_log(Arc::new(slow_log));
        upgraded::keep(&node, &member.data_dir, &logger);
        let tasks = node.take_tasks();
        let node = Arc::new(node);
        let running = Some(running);
        let transactions = unstarted.map(|unstarted| unstarted.start(&node, &cluster, config.timeout, &logger));
        // Before the next step that can fail: a dropped `Store` leaves the network.
        let threads = Mutex::new(Threads { tasks: None, jobs, running });
        let store = Self(Arc::new(Inner { threads, node, cluster, transactions, metrics, timer: Some(timer) }));
        store.0.threads.lock().tasks =
            tasks.map(|tasks| task_thread::start(member.store, tasks, logger)).transpose()?;
        if member.joins && config.replicas.is_some() {
            store.await_admission();
        }
        // Last, so that an earlier refusal is the result of this call.
        store.0.node.watch(config.on_failure.map(on_own_thread))?;
        Ok(store)
    }

    /// Waits a while until the coordinator has admitted or refused a new member.
    fn await_admission(&self) {
        let handle = self.handle();
        let deadline = handle.now() + ADMISSION_WAIT;
        while handle.instance_of(handle.ident().store).is_none() && self.failure().is_none() && handle.now() < deadline
        {
            // Nothing is ever sent: a pause.
            let _ = never::<()>().recv_timeout(ADMISSION_PAUSE);
        }
    }

    /// The facade over a store that has another driver, such as a simulator: the same operations, routing and retries,
    /// and no thread.
    pub fn attach(attached: Attached) -> Self {
        let Attached { store, network, timers, timeout, metrics } = attached;
        Self::of_node(StaticNode::attach(store, network, timers, timeout), metrics)
    }

    /// The same for a node whose driver also runs the tasks of its layer.
    #[doc(hidden)]
    pub fn of_node(node: StaticNode, metrics: Registry) -> Self {
        Self::of_member(Arc::new(node), ClusterHandle::default(), None, metrics)
    }

    /// The same for the results of [`open_member`].
    #[doc(hidden)]
    pub fn of_member(
        node: Arc<StaticNode>,
        cluster: ClusterHandle,
        transactions: Option<Transactions>,
        metrics: Registry,
    ) -> Self {
        Self(Arc::new(Inner { threads: Mutex::default(), node, cluster, transactions, metrics, timer: None }))
    }

    /// The members, regions and settings of a cluster with [`replicas`](Config::replicas).
    pub fn cluster(&self) -> &ClusterHandle {
        &self.0.cluster
    }

    /// The host of the store's [layer](Config::layer): it takes calls to the leaders of their regions, and runs tasks
    /// on a thread of the store. The host does not keep the store open; after the store's end its calls fail.
    ///
    /// # Errors
    /// `Config`, when the store has another layer, or none.
    pub fn host<L: Layer>(&self) -> Result<Host<L>, Error> {
        self.0.node.host()
    }

    /// Reads that this member's own replicas serve, also where the member is a follower:
    /// `store.replica().snapshot(key)`. For keys, use [`RawKv::replica`](crate::RawKv::replica).
    ///
    /// They are linearizable like all other reads. A follower asks the leader only how far to apply, so the data do not
    /// travel, and a snapshot works in any process. A `get` or `scan` that the replica cannot serve goes to the leader.
    ///
    /// With [`replicas`](Config::replicas), a member may lack the region. The leader serves then, and a `snapshot` is
    /// refused.
    pub fn replica(&self) -> &Reader {
        self.0.node.replica()
    }

    /// Cuts regions, so that one begins at each of the keys. Keys at which a region begins already count as done.
    ///
    /// The new regions have the members of those that they are cut off from, and are led where those are led. Other
    /// members see them as soon as they have applied the split. May be repeated when it fails: what was done stays
    /// done.
    ///
    /// # Errors
    /// `Refused` with `Invalid` when a key is longer than `types::limits::MAX_KEY_BYTES`, is no row of the store's
    /// layer, or would part keys that are kept together. `Undetermined` when the time was over before the answer came.
    pub fn split<K: Into<Bytes>>(&self, keys: impl IntoIterator<Item = K>) -> Operation<()> {
        let stored = |key: K| if self.0.transactions.is_some() { border(key.into()) } else { key.into() };
        self.0.node.writer().split(keys.into_iter().map(stored))
    }

    /// Has all regions live on store `to` instead of store `from`, whose disk is lost or which leaves. The new member
    /// was opened with [`Config::joins`]. It gets data when it has met all other members.
    ///
    /// Data are copied meanwhile: each region has the whole [timeout](Config::timeout) of an operation. May be repeated
    /// when it fails: what was done stays done.
    ///
    /// Once the cluster has a coordinator, this is [`ClusterHandle::remove`] of `from`, and the coordinator chooses the
    /// new places.
    ///
    /// # Errors
    /// `TimedOut` or `Undetermined` when a region took longer, or too few of its members run.
    pub fn replace(&self, from: StoreId, to: StoreId) -> Operation<()> {
        match self.0.cluster.hosted().and_then(|hosted| hosted.membership_list()) {
            Some(_) => self.0.cluster.remove(from),
            None => self.0.node.writer().replace(from, to),
        }
    }

    /// A linearizable snapshot of the region that holds a key.
    pub fn snapshot(&self, key: impl Into<Bytes>) -> Operation<Snapshot> {
        self.0.node.reader().snapshot(key)
    }

    /// Makes another member lead a region. Only at the member that leads it.
    pub fn transfer_leader(&self, region: RegionId, to: StoreId) -> Operation<()> {
        self.0.node.writer().transfer_leader(region, to)
    }

    /// The regions that this member holds, ordered by start key: in a static cluster, all. [`ClusterHandle::routes`]
    /// lists all others too.
    pub fn regions(&self) -> Vec<RegionView> {
        self.0.node.store().regions()
    }

    /// The ranges and leaders of the regions that this member holds: first their present state, then each change. A
    /// slow reader skips states in between, and always gets the newest. The feed ends when the store is closed or
    /// fails.
    ///
    /// An event is a hint and no lock: another member may lead before this one hears of it.
    pub fn events(&self) -> Feed<RegionEvent> {
        let mut watch = self.handle().watch();
        Feed::new(futures::stream::poll_fn(move |context| watch.poll_next(context)))
    }

    /// The store behind the facade, for programs that work with regions directly.
    pub fn handle(&self) -> &StoreHandle {
        self.0.node.store()
    }

    /// What the store is doing.
    pub fn state(&self) -> StoreState {
        self.0.node.store().state()
    }

    /// Why the store has stopped by itself, if it has: what [`Config::on_failure`] was told. Nothing for an
    /// [attached](Self::attach) store, whose driver knows.
    pub fn failure(&self) -> Option<StoreFailure> {
        self.0.node.failure()
    }

    /// Where the store counts: the registry that it was [given](Config::metrics), or one of its own.
    pub fn metrics(&self) -> &Registry {
        &self.0.metrics
    }

    /// Stops the member gracefully: hands its leaders over, executes what is committed, and makes it durable, so that
    /// the next start has nothing to replay. An [attached](Self::attach) store only leaves the network: its driver
    /// stops it.
    ///
    /// The operations of all clones fail afterwards. The data directory and the port are free when the last clone is
    /// dropped.
    ///
    /// # Errors
    /// When the last flush fails; nothing that was acknowledged is lost by that.
    pub fn close(self, progress: &mut dyn FnMut(StopProgress)) -> Result<(), Error> {
        // Held to the end, so that a second caller waits for the first.
        let mut threads = self.0.threads.lock();
        threads.tasks = None;
        threads.jobs = None;
        let result = threads.running.take().map_or(Ok(()), |running| running.stop(progress));
        self.0.node.leave();
        Ok(result?)
    }

    /// [`close`](Self::close) as an operation: a thread of its own does the work, so an asynchronous caller does not
    /// block.
    pub fn shutdown(self) -> Operation<()> {
        Operation::new(async move {
            if self.0.timer.is_none() {
                return self.close(&mut |_| {});
            }
            let (tell, told) = oneshot::channel();
            // The caller may have stopped waiting.
            let close = move || drop(tell.send(self.close(&mut |_| {})));
            ThreadSpawner.spawn("shutdown", Box::new(close)).map_err(StoreError::Thread)?;
            told.await.unwrap_or_else(|_| Err(Error::Undetermined("the shutdown has panicked".to_owned())))
        })
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ident = self.handle().ident();
        let counts = self.handle().counts();
        f.debug_struct("Store")
            .field("id", &ident.store.0)
            .field("cluster", &ident.cluster.0)
            .field("state", &self.state())
            .field("regions", &counts.regions)
            .field("leaders", &counts.leaders)
            .finish()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.node.leave();
    }
}

/// Calls a program's callback on a thread of its own, where it may block, and open and close stores.
fn on_own_thread(on_failure: OnFailure) -> OnFailure {
    Arc::new(move |failure| {
        let callback = Arc::clone(&on_failure);
        let cause = failure.clone();
        if ThreadSpawner.spawn("failure", Box::new(move || callback(&cause))).is_err() {
            on_failure(failure);
        }
    })
}
