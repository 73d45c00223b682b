//! The store as a program that embeds it sees it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::StoreIdent;
use observe::{Registry, StoreMetrics};
use proto::log::Operation as KeyOperation;
use runtime::clock::{Clock, MonotonicClock};
use runtime::spawn::ThreadSpawner;
use slog::{info, o, warn};
use store::{Engines, RegionView, RunningStore, StopProgress, StoreError, StoreHandle, StoreState, Surroundings};
use types::{
    ColumnFamily, CommandOutput, KeyRange, Peer, RegionDescriptor, RegionId, RequestError, Responder, StoreId,
};

use crate::config::Config;
use crate::engines::open;
use crate::error::Error;
use crate::failure::{StoreFailure, Watch};
use crate::ids::IdAllocator;
use crate::member::{Member, Standing};
use crate::network::Network;
use crate::operation::Operation;
use crate::pulse::{TimerThread, Timers};
use crate::reader::Reader;
use crate::request::{Pair, RegionRequest, RegionResponse};
use crate::routing::{Place, Routing, Unknown};
use crate::sealed::Post;
use crate::snapshot::Snapshot;

/// Most keys at which one region is cut at once: the store cuts at more, this keeps each step short.
const KEYS_PER_SPLIT: usize = 64;

/// One member of a static cluster. Cheap to share behind an `Arc`; dropping it stops the member as a crash would, which
/// loses nothing that was acknowledged.
///
/// ```
/// use std::path::Path;
/// use std::sync::Arc;
/// use embed::{Config, Error, LocalNetwork, Store};
/// use types::StoreId;
///
/// /// Opens all members. Whoever makes the cluster says `first` once; the program does not say it by itself.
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
/// stores[0].put("fruit", "apple").wait()?;
/// drop(stores);
/// let stores = open(data, false)?;
/// assert_eq!(stores[2].get("fruit").wait()?.as_deref(), Some(&b"apple"[..]));
/// # Ok(())
/// # }
/// ```
pub struct Store {
    running: Option<RunningStore>,
    routing: Arc<Routing>,
    reader: Reader,
    replica: Reader,
    metrics: Registry,
    /// Ends the waits of operations that are still under way when the store is gone.
    _beat: Option<TimerThread>,
}

/// A store that is open already and that somebody else drives, for [`Store::attach`].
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

/// How an embedded store's scan goes.
#[derive(Clone, Copy, Debug)]
pub struct ScanOptions {
    /// Where to look; `default` unless said otherwise.
    pub family: ColumnFamily,
    /// The most pairs to return.
    pub limit: usize,
    /// From the last key to the first.
    pub reverse: bool,
    /// Leave the values out.
    pub key_only: bool,
}

impl Default for ScanOptions {
    /// The first 1,024 pairs, forwards.
    fn default() -> Self {
        Self { family: ColumnFamily::Default, limit: 1024, reverse: false, key_only: false }
    }
}

/// How a compare-and-swap ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Swap {
    /// Whether the value was the expected one, and was swapped.
    pub swapped: bool,
    /// The value before.
    pub previous: Option<Bytes>,
}

/// Puts, deletes and delete-ranges that happen together.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    operations: Vec<KeyOperation>,
}

impl WriteBatch {
    /// A batch without operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a key's value.
    #[must_use]
    pub fn put(mut self, family: ColumnFamily, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.operations.push(apply::build::put(family, key, value));
        self
    }

    /// Removes a key.
    #[must_use]
    pub fn delete(mut self, family: ColumnFamily, key: impl Into<Bytes>) -> Self {
        self.operations.push(apply::build::delete(family, key));
        self
    }

    /// Removes the keys of a range.
    #[must_use]
    pub fn delete_range(mut self, family: ColumnFamily, range: KeyRange) -> Self {
        self.operations.push(apply::build::delete_range(family, range));
        self
    }
}

impl Store {
    /// Opens a member: creates it on the first start of its cluster, and goes on from its data directory later.
    ///
    /// Returns when the member runs. A new cluster begins when all of its members have been opened; from then on a member
    /// serves as soon as a majority of the members runs.
    ///
    /// # Errors
    /// See [`Error`]: a wrong configuration, a directory that belongs to another member or is in use, damaged data, a disk
    /// that is not the one which the other members know, a member that was created with other settings.
    pub fn open(config: Config) -> Result<Self, Error> {
        let mut regions =
            ::store::layout::static_regions(&config.members, &config.split_keys).map_err(Error::Config)?;
        if config.joins && config.first_start {
            return Err(Error::Config(
                "first_start is for new clusters, joins for old ones: say one of them".to_owned(),
            ));
        }
        config.settings.check().map_err(Error::Config)?;
        if !config.members.contains(&config.store) {
            return Err(Error::Config(format!("store {} is not among the members", config.store)));
        }
        let Config { data_dir, log_engine, state_engine, .. } = &config;
        let engines = open(data_dir.as_ref(), log_engine, state_engine, &config.engine_logger)?;
        let ident = bring_up(&config, &engines, &regions)?;

        let clock: Arc<dyn Clock> = Arc::new(MonotonicClock::new());
        let (metrics, standing) = (config.metrics, Standing::default());
        let logger = config.logger.new(o!("component" => "store"));
        let post = Arc::new(Post { network: Arc::clone(&config.network), from: ident });
        let around = Surroundings {
            outbox: post.clone(),
            carrier: post,
            observer: Arc::new(Watch(standing.clone())),
            clock: Arc::clone(&clock),
            metrics: Arc::new(StoreMetrics::new(&metrics, config.store)),
            logger,
        };
        let mut store_config = config.store_config.clone();
        store_config.split.merge_quiet_after = config.merge_after.unwrap_or_default();
        store_config.region.seed = types::seed::Seed(runtime::clock::entropy_seed());
        if store_config.region.lease_reads
            && let Some(sign) = runtime::pauses::hypervisor()
        {
            warn!(config.logger, "this virtual machine's clock hides pauses: if the machine is ever paused or moved while it \
                runs, turn Settings::lease_reads off"; "sign" => sign);
        }
        let election_timeout = store_config.tick * store_config.region.election_ticks;
        let store = ::store::Store::open(store_config, engines, around)?;
        let handle = store.handle();
        regions.extend(last_region(&handle)?);
        let ids = IdAllocator::new(
            handle.downgrade(),
            Arc::clone(&config.network),
            &regions,
            Arc::clone(&clock),
            config.logger.clone(),
        );
        handle.attach_split_ids(Arc::new(ids));
        let running = store.start(&ThreadSpawner)?;
        let beat = TimerThread::start(&ThreadSpawner, config.store, clock)?;
        let member = Member::new(
            handle.clone(),
            &config.members,
            config.joins,
            election_timeout,
            standing.clone(),
            config.logger,
        )?;
        config.network.join(member);
        if let Err(refusal) = standing.watch(config.on_failure) {
            config.network.leave(&handle);
            return Err(refusal);
        }
        let routing = Routing {
            store: handle,
            network: config.network,
            standing,
            pulse: beat.pulse(),
            timeout: config.timeout,
            replica_read: false,
        };
        Ok(Self::new(Some(running), routing, metrics, Some(beat)))
    }

    /// The facade over a store that somebody else drives, such as a simulator: the same operations, routing and retries,
    /// and no thread.
    pub fn attach(attached: Attached) -> Self {
        let Attached { store, network, timers, timeout, metrics } = attached;
        let routing = Routing {
            store,
            network,
            standing: Standing::default(),
            pulse: timers.pulse(),
            timeout,
            replica_read: false,
        };
        Self::new(None, routing, metrics, None)
    }

    fn new(running: Option<RunningStore>, routing: Routing, metrics: Registry, beat: Option<TimerThread>) -> Self {
        let (reader, replica) = (Reader::new(&routing, false), Reader::new(&routing, true));
        Self { running, routing: Arc::new(routing), reader, replica, metrics, _beat: beat }
    }

    /// Reads that this member's own replicas serve, also where the member is a follower: `store.replica().get(key)`.
    ///
    /// They are linearizable like all other reads. A follower asks the leader only how far to apply, so the data do not
    /// travel, and a snapshot works in any process. A `get` or `scan` that the replica cannot serve goes to the leader.
    pub fn replica(&self) -> &Reader {
        &self.replica
    }

    /// Sets a key's value in column family `default`.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Operation<()> {
        let key = key.into();
        let operation = apply::build::put(ColumnFamily::Default, key.clone(), value);
        self.write(key, operation)
    }

    /// Removes a key from column family `default`.
    pub fn delete(&self, key: impl Into<Bytes>) -> Operation<()> {
        let key = key.into();
        let operation = apply::build::delete(ColumnFamily::Default, key.clone());
        self.write(key, operation)
    }

    /// The value of a key of column family `default`.
    pub fn get(&self, key: impl Into<Bytes>) -> Operation<Option<Bytes>> {
        self.get_from(ColumnFamily::Default, key)
    }

    /// The value of a key.
    pub fn get_from(&self, family: ColumnFamily, key: impl Into<Bytes>) -> Operation<Option<Bytes>> {
        self.reader.get_from(family, key)
    }

    /// Applies a batch atomically. All of its keys must lie in one region.
    pub fn batch(&self, batch: WriteBatch) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let mut command = apply::build::batch(batch.operations);
            apply::spare_reserved(&mut command);
            let keys = apply::check_command(&command)
                .map_err(|error| Error::Refused(RequestError::Invalid { reason: error.to_string() }))?;
            let build = |region: &RegionDescriptor| {
                check_enclosed(&routing, region, &keys)?;
                Ok(RegionRequest::Write(command.clone()))
            };
            let place = Place::At(&keys.start);
            expect_written(routing.request(place, routing.deadline(), Unknown::Tell, build).await?.1)
        })
    }

    /// Sets a key to `value` (`None`: removes it) if its value is `expected` (`None`: if there is none).
    pub fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Operation<Swap> {
        let (routing, key) = (self.routing.clone(), key.into());
        Operation::new(async move {
            let command = apply::build::compare_and_swap(ColumnFamily::Default, key.clone(), expected, value);
            let build = |_: &RegionDescriptor| Ok(RegionRequest::Write(command.clone()));
            match routing.request(Place::At(&key), routing.deadline(), Unknown::Tell, build).await? {
                (_, RegionResponse::Written(CommandOutput::Compared { swapped, previous })) => {
                    Ok(Swap { swapped, previous })
                }
                (_, other) => Err(unexpected(&other)),
            }
        })
    }

    /// The pairs of a range in order, region by region: each region's part is linearizable by itself.
    pub fn scan(&self, range: KeyRange, options: ScanOptions) -> Operation<Vec<Pair>> {
        self.reader.scan(range, options)
    }

    /// Removes the keys of a range, region by region: each region's part is atomic by itself.
    pub fn delete_range(&self, family: ColumnFamily, range: KeyRange) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let (deadline, mut left) = (routing.deadline(), range);
            while !left.is_empty() {
                let build = |region: &RegionDescriptor| {
                    let part = left.intersect(&region.range);
                    let command = apply::build::batch(vec![apply::build::delete_range(family, part)]);
                    Ok(RegionRequest::Write(command))
                };
                let place = Place::At(&left.start);
                let (region, response) = routing.request(place, deadline, Unknown::Tell, build).await?;
                expect_written(response)?;
                if region.range.end.is_empty() {
                    break;
                }
                left.start = region.range.end.clone();
            }
            Ok(())
        })
    }

    /// Cuts regions, so that one begins at each of the keys. Keys at which a region begins already count as done.
    ///
    /// The new regions have the members of those that they are cut off from, and are led where those are led. Other members
    /// see them as soon as they have applied the split. May be repeated when it fails: what was done stays done.
    ///
    /// # Errors
    /// `Refused` with `Invalid` when a key is longer than `types::limits::MAX_KEY_BYTES`, `Undetermined` when the time
    /// was over before the answer came.
    pub fn split<K: Into<Bytes>>(&self, keys: impl IntoIterator<Item = K>) -> Operation<()> {
        let (routing, mut left) = (self.routing.clone(), BTreeSet::from_iter(keys.into_iter().map(Into::into)));
        Operation::new(async move {
            let deadline = routing.deadline();
            // The key space begins at the empty key, and so does a region.
            left.remove(&Bytes::new());
            while let Some(first) = left.first().cloned() {
                let chosen = |region: &RegionDescriptor| -> Vec<Bytes> {
                    let inside = left.iter().filter(|key| region.range.contains(key));
                    inside.take(KEYS_PER_SPLIT).cloned().collect()
                };
                let build = |region: &RegionDescriptor| Ok(RegionRequest::Split { keys: chosen(region) });
                let (region, response) = routing.request(Place::At(&first), deadline, Unknown::Repeat, build).await?;
                let RegionResponse::Split(_) = response else { return Err(unexpected(&response)) };
                for key in chosen(&region) {
                    left.remove(&key);
                }
            }
            Ok(())
        })
    }

    /// Has all regions live on store `to` instead of store `from`, whose disk is lost or which leaves. The new member was opened with
    /// [`Config::joins`], and runs.
    ///
    /// Data are copied meanwhile: each region has the whole [timeout](Config::timeout) of an operation. May be repeated when it fails:
    /// what was done stays done.
    ///
    /// # Errors
    /// `TimedOut` or `Undetermined` when a region took longer, or too few of its members run.
    pub fn replace(&self, from: StoreId, to: StoreId) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let mut next = Bytes::new();
            loop {
                let build = |_: &RegionDescriptor| Ok(RegionRequest::Replace { from, to });
                let asked = routing.request(Place::At(&next), routing.deadline(), Unknown::Repeat, build).await?;
                let (_, RegionResponse::Replaced(region)) = asked else { return Err(unexpected(&asked.1)) };
                // The answer has the range of the region after the change. A part that was split off before is still to do.
                if !region.range.contains(&next) {
                    continue;
                }
                if region.range.end.is_empty() {
                    return Ok(());
                }
                next = region.range.end.clone();
            }
        })
    }

    /// A linearizable snapshot of the region that holds a key.
    pub fn snapshot(&self, key: impl Into<Bytes>) -> Operation<Snapshot> {
        self.reader.snapshot(key)
    }

    /// Makes another member lead a region. Only at the member that leads it.
    pub fn transfer_leader(&self, region: RegionId, to: StoreId) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let (sender, receiver) = futures::channel::oneshot::channel();
            let responder = Responder::new(move |result| {
                // Whoever dropped the operation does not want to know.
                let _ = sender.send(result);
            });
            routing.store.transfer_leader(region, to, responder);
            let gone = |_| Error::Undetermined("the store is gone".to_owned());
            receiver.await.map_err(gone)?.map_err(Error::Refused)
        })
    }

    /// Every region, ordered by start key, as this member sees it.
    pub fn regions(&self) -> Vec<RegionView> {
        self.routing.store.regions()
    }

    /// The store behind the facade, for those who build a layer of their own on regions.
    pub fn handle(&self) -> &StoreHandle {
        &self.routing.store
    }

    /// What the store is doing.
    pub fn state(&self) -> StoreState {
        self.routing.store.state()
    }

    /// Why the store has stopped by itself, if it has: what [`Config::on_failure`] was told. Nothing for an [attached](Self::attach) store,
    /// whose driver knows.
    pub fn failure(&self) -> Option<StoreFailure> {
        self.routing.standing.failure()
    }

    /// Where the store counts: the registry that it was [given](Config::metrics), or one of its own.
    pub fn metrics(&self) -> &Registry {
        &self.metrics
    }

    /// Stops the member gracefully: hands its leaders over, executes what is committed, and makes it durable, so that
    /// the next start has nothing to replay. An [attached](Self::attach) store only leaves the network: its driver stops it.
    ///
    /// # Errors
    /// When the last flush fails; nothing that was acknowledged is lost by that.
    pub fn close(mut self, progress: &mut dyn FnMut(StopProgress)) -> Result<(), Error> {
        let result = self.running.take().map_or(Ok(()), |running| running.stop(progress));
        self.routing.network.leave(&self.routing.store);
        Ok(result?)
    }

    fn write(&self, key: Bytes, operation: KeyOperation) -> Operation<()> {
        let routing = self.routing.clone();
        Operation::new(async move {
            let command = apply::build::batch(vec![operation]);
            let build = |_: &RegionDescriptor| Ok(RegionRequest::Write(command.clone()));
            expect_written(routing.request(Place::At(&key), routing.deadline(), Unknown::Tell, build).await?.1)
        })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.routing.network.leave(&self.routing.store);
    }
}

/// Bootstraps an empty store on the cluster's first start; checks that one which is there is the one that is meant.
fn bring_up(config: &Config, engines: &Engines, regions: &[RegionDescriptor]) -> Result<StoreIdent, Error> {
    match ::store::bootstrapped(engines)? {
        Some(found) if (found.cluster, found.store) == (config.cluster, config.store) => Ok(found),
        Some(found) => {
            let cause = format!(
                "{} belongs to store {} of cluster {}, not to store {} of cluster {}",
                config.data_dir.display(),
                found.store,
                found.cluster,
                config.store,
                config.cluster
            );
            Err(StoreError::Ident { cause }.into())
        }
        None if !config.first_start && !config.joins => {
            Err(Error::NotBootstrapped(config.data_dir.display().to_string()))
        }
        None => {
            let instance = runtime::clock::entropy_seed().into();
            let ident = StoreIdent { cluster: config.cluster, store: config.store, instance };
            // Who joins a cluster gets its regions from the others.
            let regions = if config.joins { &[] } else { regions };
            ::store::bootstrap(engines, ident, regions)?;
            info!(config.logger, "store bootstrapped"; "store_id" => config.store.0, "regions" => regions.len());
            Ok(ident)
        }
    }
}

/// The region with the highest id that this store has ever had, with the ids that its peers have in a first layout.
///
/// The counter of ids must begin above the first layout. The configuration may name fewer split keys by now, and the last of the
/// first regions may have ended in a merge. But the log engine keeps a record of every region (D7).
fn last_region(store: &StoreHandle) -> Result<Option<RegionDescriptor>, Error> {
    let last = store.engines().log.regions()?.iter().map(|log| log.region).max();
    Ok(last.map(|id| {
        let peers = store.hosts().into_iter().zip(id.0 + 1..).map(|(host, peer)| Peer::voter(peer.into(), host));
        RegionDescriptor { id, peers: peers.collect(), ..RegionDescriptor::default() }
    }))
}

fn check_enclosed(routing: &Routing, region: &RegionDescriptor, keys: &KeyRange) -> Result<(), Error> {
    if region.range.encloses(keys) {
        return Ok(());
    }
    let border = region.range.end.clone();
    let second = routing.store.region_at(&border).map_or(0, |view| view.descriptor.id.0);
    let key = types::range::HexKey(&border).to_string();
    Err(Error::AcrossRegions { first: region.id.0, second, key })
}

fn expect_written(response: RegionResponse) -> Result<(), Error> {
    match response {
        RegionResponse::Written(_) => Ok(()),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn unexpected(response: &RegionResponse) -> Error {
    Error::Undetermined(format!("the leader's store gave an answer of another kind: {response:?}"))
}
