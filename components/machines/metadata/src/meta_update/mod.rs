//! Executes the requests that change the coordinator's durable state.
//!
//! No caller may see a change before it is durable, because the write may fail. So a batch of changes is executed on a
//! copy of the state, and yields the records for one atomic write. For example, two stores register at the same time.
//! Both records go into one write. Only after that write does the copy replace the state, and both stores get their
//! answers. Otherwise a store could join a cluster whose next leader has never heard of it.
//!
//! The *layout* is the set of a cluster's first regions. An *instance* id is a random number that identifies a store's
//! disk. Ids and timestamps are given only up to durable *bounds*. A *hosted* coordinator runs inside the stores, and
//! the *single* coordinator is a process of its own.

mod hosting;
mod kind;
mod level;
mod repair;
mod safe_points;
mod standby;

use std::collections::BTreeMap;
use std::sync::Arc;

use placement::config::SETTINGS;
use placement::{Members, Placement, PlacementError, Rule};
use types::{
    ClusterKind, InstanceId, Instant, NewRegionIds, Peer, PeerId, RegionDescriptor, RegionId, StoreId, StoreState,
};

use crate::allocate::ids::{IdAllocator, MAX_IDS, RESERVE_STEP};
use crate::allocate::timestamp::TimestampOracle;
use crate::contract::config::{Admission, CoordinatorConfig};
use crate::contract::error::CoordinatorError;
use crate::contract::kind::{check_borders, is_plain};
use crate::contract::request::{Change, Held, IdBatch, LayoutAnswer, Moment};
use crate::contract::store_info::{Heard, StoreDescription, StoreRecord};
use crate::contract::totals::Totals;
use crate::contract::version::Version;
use crate::records::layout::Layout;
use crate::records::meta::Meta;
use crate::records::record::{Record, RecordWrite};
use crate::repair::Repairs;

/// The most new regions that one split makes.
const MAX_SPLIT_REGIONS: u32 = 1024;

/// The most peers that a region may have when it splits. No region reaches this number, even during a change of
/// members.
const MAX_SPLIT_PEERS: usize = 64;

/// The settings that earlier releases do not know. Such a release refuses to serve if it finds a record of one, so
/// these settings have no record at their default values.
const NEWER_SETTINGS: [&str; 5] = [
    "schedule.load-floor",
    "schedule.replica-rest-time",
    "schedule.leader-rest-time",
    "replication.coordinator-replicas",
    "schedule.enable-rebuild",
];

/// A batch of changes that are written together. Readers see the old state until the write has succeeded.
pub(crate) struct MetaUpdate<'a> {
    pub(crate) config: &'a CoordinatorConfig,
    /// Which new stores a hosted coordinator admits. `None` for the single coordinator.
    pub(crate) admission: Option<Admission>,
    /// Whether an unsafe recovery has made the system region, which holds this coordinator's records (U7).
    pub(crate) is_successor: bool,
    pub(crate) heard: &'a BTreeMap<StoreId, Heard>,
    pub(crate) ids: &'a mut IdAllocator,
    /// The largest bound of the ids that may be written. It keeps the ids near the bound that the stores have on disk,
    /// so that after the loss of the coordinator's disk a new coordinator can continue above all given ids.
    pub(crate) id_ceiling: u64,
    pub(crate) oracle: &'a mut TimestampOracle,
    pub(crate) placement: &'a Placement,
    pub(crate) repairs: &'a Repairs,
    /// The state after the changes.
    pub(crate) meta: Meta,
    /// The records to write.
    pub(crate) writes: Vec<RecordWrite>,
    /// The counters of what this batch allocates, unless its write fails.
    pub(crate) totals: Totals,
}

impl MetaUpdate<'_> {
    /// Removes a store that an unsafe recovery has given up. Writes may be lost with it, so the first ban of a store
    /// ends all watches and running transactions (U12). A repeated ban ends nothing, because a recovery repeats its
    /// bans when the cluster serves again, and new transactions must not suffer from that.
    fn ban_store(&mut self, at: Moment, store: StoreId) {
        let Some(record) = self.meta.stores.get(&store).map(|record| (**record).clone()) else { return };
        if record.instance != Some(InstanceId::BANNED) && self.meta.cluster.kind == ClusterKind::TXN {
            self.end_history(at);
        }
        self.set_store(record.banned());
    }

    /// Executes one change on the copy. Its records and its answer take effect only if the write of the whole batch
    /// succeeds.
    pub(crate) fn execute(&mut self, at: Moment, change: Change) -> Held {
        match change {
            Change::AllocateIds { count, reply } => reply.hold(self.allocate_ids(count)),
            Change::PutStore { store, kind, reply } => reply.hold(self.put_store(at.now, *store, kind)),
            Change::DecideKind { wanted, reply } => reply.hold(self.kind_after(wanted).map(|kind| self.set_kind(kind))),
            Change::RemoveStore { store, reply } => reply.hold(self.remove_store(at.now, store)),
            Change::LoseStore { store, reply } => reply.hold(self.lose_store(at.now, store)),
            Change::BanStore { store, reply } => {
                self.ban_store(at, store);
                reply.hold(Ok(()))
            }
            Change::BuryStore { store, reply } => reply.hold(self.bury_store(at.now, store)),
            Change::RestoreStore { store, reply } => reply.hold(self.restore_store(store)),
            Change::RebuildStore { store, reply } => reply.hold(self.order_rebuild(at, store)),
            Change::Repair { store, change, reply } => reply.hold(self.repair(at, store, change)),
            Change::Configure { settings, reply } => reply.hold(self.configure(settings)),
            Change::PauseScheduler { scheduler, duration, reply } => {
                reply.hold(self.meta.scheduling.pause(at.now, scheduler, duration, &mut self.writes))
            }
            Change::ResumeScheduler { scheduler, reply } => {
                self.meta.scheduling.resume(scheduler, &mut self.writes);
                reply.hold(Ok(()))
            }
            Change::EvictStore { store, reply } => reply.hold(self.evict_store(at.now, store)),
            Change::UnevictStore { store, reply } => reply.hold(self.unevict_store(store)),
            Change::SetRules { rules, reply } => reply.hold(self.set_rules(rules)),
            Change::RemoveRule { id, reply } => reply.hold(self.meta.scheduling.remove_rule(id, &mut self.writes)),
            Change::AskSplit { region, count, reply } => reply.hold(self.ask_split(&region, count)),
            Change::GetLayout { store, instance, reply } => reply.hold(self.get_layout(store, instance)),
            Change::ConfirmBootstrap { store, instance, reply } => reply.hold(self.confirm_bootstrap(store, instance)),
            Change::AdvanceGcSafePoint { target, reply } => reply.hold(self.advance_gc(at, target)),
            Change::AdvanceTxnSafePoint { target, reply } => reply.hold(self.advance_txn(at, target)),
            Change::SetBarrier { name, at: timestamp, ttl, reply } => {
                reply.hold(self.set_barrier(at, name, timestamp, ttl))
            }
            Change::RenewBarrier { name, at: timestamp, ttl, reply } => {
                reply.hold(self.renew_barrier(at, name, timestamp, ttl))
            }
            Change::NoteStandbyFault { name, fault, reply } => reply.hold(Ok(self.note_standby_fault(name, fault))),
            Change::DeleteBarrier { name, reply } => reply.hold(Ok(self.delete_barrier(&name))),
            Change::UpdateServiceSafePoint { service, ttl_seconds, safe_point, reply } => {
                reply.hold(self.update_service(at, service, ttl_seconds, safe_point))
            }
            Change::AdvanceHistory { target, reply } => {
                self.advance_history(at, target);
                reply.hold(Ok(()))
            }
            Change::ChangeRole { change, reply } => reply.hold(self.change_role(at, change)),
            Change::FinishUpgrade { reply } => reply.hold(self.finish_upgrade(at.now)),
            Change::SetPolicy { policy, reply } => reply.hold(Ok(self.set_policy(policy))),
            Change::Seal { reply } => reply.hold(self.seal(at.now)),
        }
    }

    fn write(&mut self, record: &Record) {
        self.writes.push(record.put());
    }

    /// Raises the bound of the timestamps to `bound_ms`, if that is higher.
    pub(crate) fn set_timestamp_bound(&mut self, bound_ms: u64) {
        if bound_ms > self.meta.timestamp_bound_ms {
            self.meta.timestamp_bound_ms = bound_ms;
            self.write(&Record::TimestampBound(bound_ms));
        }
    }

    /// Reserves ids in advance.
    pub(crate) fn reserve_ids(&mut self) {
        let bound = self.ids.bound_ahead().min(self.id_ceiling);
        if bound > self.meta.id_bound {
            self.meta.id_bound = bound;
            self.write(&Record::IdBound(bound));
        }
    }

    fn allocate_ids(&mut self, count: u32) -> Result<IdBatch, CoordinatorError> {
        check_id_count(count)?;
        let last = self.take_ids(u64::from(count))?;
        self.totals.ids += u64::from(count);
        Ok(IdBatch { last, count })
    }

    fn take_ids(&mut self, count: u64) -> Result<u64, CoordinatorError> {
        if !self.ids.fits(count, self.id_ceiling) {
            return Err(CoordinatorError::Busy { queue: "the block of ids that the stores know of" });
        }
        let last = self.ids.take(count)?;
        if last > self.meta.id_bound {
            self.meta.id_bound = (last + RESERVE_STEP).min(self.id_ceiling);
            self.write(&Record::IdBound(self.meta.id_bound));
        }
        Ok(last)
    }

    fn set_store(&mut self, store: StoreRecord) {
        let store = if self.admission.is_some() { store.shrunk() } else { store };
        if !store.is_live() {
            self.meta.scheduling.unevict(store.description.id, &mut self.writes);
        }
        let unchanged = self.meta.stores.get(&store.description.id).is_some_and(|known| **known == store);
        if !unchanged {
            self.write(&Record::Store(store.clone()));
            self.meta.stores.insert(store.description.id, Arc::new(store));
        }
    }

    fn put_store(
        &mut self,
        now: Instant,
        description: StoreDescription,
        wanted: ClusterKind,
    ) -> Result<ClusterKind, CoordinatorError> {
        let id = description.id;
        let invalid = |reason| CoordinatorError::InvalidStore { store: id, reason };
        let is_server = self.admission != Some(Admission::Members);
        let version = is_server.then(|| description.validate()).transpose().map_err(invalid)?;
        let known = self.meta.stores.get(&id).cloned();
        if known.as_ref().is_some_and(|known| !known.is_live()) {
            return Err(CoordinatorError::StoreTombstone { store: id });
        }
        let instance = self.admit(&description)?;
        if let Some(version) = version {
            self.check_version(id, &version)?;
        }
        self.check_level(&description)?;
        let kind = self.kind_with(id, wanted)?;
        let replaced = if is_server { self.holder_of_address(now, &description)? } else { None };
        // A store that starts without labels keeps its old ones, so that a forgotten option moves no replicas. A new
        // store takes those of its server's previous store. A label with an empty value is dropped, which is the way to
        // remove the last label.
        let earlier = known.as_ref().or_else(|| self.last_store_at(&description.address).filter(|_| is_server));
        let mut labels = earlier.map(|earlier| earlier.description.labels.clone()).unwrap_or_default();
        let mut record = StoreRecord { instance, ..known.map(|known| (*known).clone()).unwrap_or_default() };
        if !description.labels.is_empty() {
            labels = description.labels.clone();
            labels.retain(|_, value| !value.is_empty());
        }
        record.description = StoreDescription { labels, instance: None, has_joined: false, level: 0, ..description };
        record.description.validate_member().map_err(invalid)?;
        self.check_space_for_store(&record)?;
        if let Some(replaced) = replaced {
            self.set_store(StoreRecord { state: StoreState::Tombstone, ..replaced });
        }
        self.set_store(record);
        Ok(self.set_kind(kind))
    }

    /// Returns the store that has started last at an address, among those that are not removed.
    fn last_store_at(&self, address: &str) -> Option<&Arc<StoreRecord>> {
        let stores = self.meta.live_stores().filter(|record| record.description.address == address);
        stores.max_by_key(|record| record.description.start_timestamp)
    }

    fn check_version(&self, store: StoreId, version: &Version) -> Result<(), CoordinatorError> {
        match self.meta.version() {
            Some(cluster) if !version.may_join(&cluster) => Err(CoordinatorError::IncompatibleVersion {
                store,
                version: version.to_string(),
                cluster: cluster.to_string(),
            }),
            _ => Ok(()),
        }
    }

    /// Checks whether other live stores have the address of a registering store. Returns the store that it replaces.
    ///
    /// - If the other store never got a layout, it holds nothing: it crashed before it could store its id, and joins
    ///   again now. So the new store replaces it.
    /// - Otherwise the new store is refused or has to wait.
    /// - A registering store that is already part of the cluster may take any address: machines may change their
    ///   addresses, and two machines may even swap them. A store tells its identity on every connection, so an outdated
    ///   address does no harm until its store registers again.
    fn holder_of_address(
        &self,
        now: Instant,
        store: &StoreDescription,
    ) -> Result<Option<StoreRecord>, CoordinatorError> {
        let same = |record: &&Arc<StoreRecord>| {
            record.description.id != store.id && record.description.address == store.address
        };
        let has_part = |id: StoreId| {
            let in_layout = self.meta.layout.as_ref().is_some_and(|layout| layout.members.contains_key(&id));
            in_layout || self.meta.stores.get(&id).is_some_and(|store| store.bootstrapped)
        };
        if has_part(store.id) {
            return Ok(None);
        }
        let mut replaced = None;
        for holder in self.meta.live_stores().filter(same) {
            if has_part(holder.description.id) {
                self.succeed_at_address(now, holder)?;
            } else {
                replaced = Some((**holder).clone());
            }
        }
        Ok(replaced)
    }

    /// Removes a store. An empty store is gone at once. Any other store becomes leaving, and is gone when this function
    /// is called again after it is empty.
    fn remove_store(&mut self, now: Instant, store: StoreId) -> Result<StoreState, CoordinatorError> {
        let record = (**self.meta.live_store(store)?).clone();
        let has_layout = self.meta.layout.is_some();
        if has_layout && record.state == StoreState::Up {
            self.meta.check_others_suffice(self.placement, now, store)?;
        }
        let is_gone = !has_layout || self.placement.is_empty(now, store);
        let state = if is_gone { StoreState::Tombstone } else { StoreState::Offline };
        self.set_store(StoreRecord { state, ..record });
        Ok(state)
    }

    /// Removes a store whose disk is lost. The store becomes a tombstone while regions still name it. It can never
    /// register again, so every region must have a quorum on the other stores.
    fn lose_store(&mut self, now: Instant, store: StoreId) -> Result<(), CoordinatorError> {
        let record = (**self.meta.live_store(store)?).clone();
        let reports = |id: StoreId| self.placement.cluster().store(id).is_some_and(|known| known.is_connected(now));
        if reports(store) {
            return Err(CoordinatorError::StoreNotSilent { store });
        }
        let counts = |peer: &Peer| reports(peer.store_id) && self.meta.live_store(peer.store_id).is_ok();
        let table = self.placement.table();
        let held = table
            .regions()
            .chain(table.system())
            .map(|info| info.descriptor())
            .filter(|region| region.peer_on(store).is_some());
        let mut needy = held.filter(|region| !Members::of(region).has_quorum(counts));
        if let Some(first) = needy.next() {
            return Err(CoordinatorError::StoreNeeded { store, regions: 1 + needy.count(), first: first.id });
        }
        // A region that has not reported to this coordinator may have any members.
        if self.meta.layout.is_some() && !table.is_complete() || self.admission.is_some() && table.system().is_none() {
            return Err(CoordinatorError::RegionsUnheard { store });
        }
        self.set_store(StoreRecord { state: StoreState::Tombstone, ..record });
        Ok(())
    }

    /// Finishes the removal of a store that was seen empty. Checks the state again, because a person may have canceled
    /// the removal since.
    fn bury_store(&mut self, now: Instant, store: StoreId) -> Result<StoreState, CoordinatorError> {
        match self.meta.live_store(store)?.state {
            StoreState::Offline => self.remove_store(now, store),
            state => Ok(state),
        }
    }

    fn restore_store(&mut self, store: StoreId) -> Result<(), CoordinatorError> {
        let record = (**self.meta.live_store(store)?).clone();
        if let Some(successor) = self.meta.rebuilds.get(&store).and_then(|rebuild| rebuild.successor) {
            let reason = format!(
                "store {store} cannot stay: it was damaged, so its server has set it aside, and now runs store \
                 {successor}. Wait until that store has the replicas"
            );
            return Err(CoordinatorError::Invalid { reason });
        }
        self.set_store(StoreRecord { state: StoreState::Up, ..record });
        Ok(())
    }

    fn evict_store(&mut self, now: Instant, store: StoreId) -> Result<(), CoordinatorError> {
        self.meta.live_store(store)?;
        let evicted = &self.meta.scheduling.evicted;
        let can_lead = |other: StoreId| {
            let known = self.placement.cluster().store(other);
            !evicted.contains(&other) && known.is_some_and(|known| known.is_connected(now) && !known.is_exclusive())
        };
        if !evicted.contains(&store) && !self.meta.others_up(store).any(can_lead) {
            return Err(CoordinatorError::NoStoreToLead { store });
        }
        if !evicted.contains(&store) {
            self.check_space(Record::Eviction(store).bytes())?;
        }
        self.meta.scheduling.evict(store, &mut self.writes);
        Ok(())
    }

    fn unevict_store(&mut self, store: StoreId) -> Result<(), CoordinatorError> {
        self.meta.live_store(store)?;
        self.meta.scheduling.unevict(store, &mut self.writes);
        Ok(())
    }

    /// Sets placement rules. Regions are split at the borders of rules, and only a raw cluster can have borders that
    /// are not encoded keys. So if it is not decided yet whether the cluster is raw or transactional (its kind is
    /// `Open`), such a border makes it raw (T21).
    fn set_rules(&mut self, rules: Vec<Rule>) -> Result<(), CoordinatorError> {
        let borders = || rules.iter().flat_map(|rule| [&rule.range.start, &rule.range.end]);
        let wanted = if borders().any(|border| is_plain(border)) { ClusterKind::Raw } else { ClusterKind::Open };
        let kind = self.kind_after(wanted)?;
        check_borders(kind, borders())?;
        let bytes = |rule: &Rule| Record::Rule(rule.clone()).bytes();
        let replaced = rules.iter().filter_map(|rule| self.meta.scheduling.rules.get(&rule.id));
        self.check_space(rules.iter().map(bytes).sum::<usize>().saturating_sub(replaced.map(bytes).sum()))?;
        self.meta.scheduling.set_rules(rules, self.placement, &mut self.writes)?;
        self.set_kind(kind);
        Ok(())
    }

    fn configure(&mut self, settings: Vec<(String, String)>) -> Result<(), CoordinatorError> {
        let mut placement = self.meta.placement(self.config)?;
        for (name, value) in &settings {
            placement.set(name, value)?;
        }
        // `schedule.enable-rebuild = false` needs a record that an earlier release cannot read. So the upgrade must be
        // finished first (C17).
        if !placement.enable_rebuild {
            self.check_rebuild_level()?;
        }
        // Compare all settings, because one may have changed another: `replication.isolation-level` is reset when its
        // label is removed from the location labels.
        let before = self.meta.placement(self.config)?;
        for name in SETTINGS {
            let changed = placement.get(name).filter(|value| before.get(name).as_ref() != Some(value));
            let Some(value) = changed else { continue };
            let record = Record::Setting(name.to_owned(), value.clone());
            if NEWER_SETTINGS.contains(&name) && self.config.placement.get(name).as_ref() == Some(&value) {
                self.writes.push(record.delete());
                self.meta.settings.remove(name);
            } else {
                self.write(&record);
                self.meta.settings.insert(name.to_owned(), value);
            }
        }
        Ok(())
    }

    fn ask_split(&mut self, region: &RegionDescriptor, count: u32) -> Result<Vec<NewRegionIds>, CoordinatorError> {
        self.meta.check_bootstrapped(self.config)?;
        if !(1..=MAX_SPLIT_REGIONS).contains(&count) {
            return Err(CoordinatorError::Count { what: "regions of a split", count, limit: MAX_SPLIT_REGIONS });
        }
        if self.placement.config().halt_scheduling {
            return Err(CoordinatorError::SplitHalted);
        }
        if region.is_system() {
            return Err(CoordinatorError::InvalidRegion {
                region: region.id,
                reason: "the system region never splits",
            });
        }
        if !(1..=MAX_SPLIT_PEERS).contains(&region.peers.len()) {
            return Err(CoordinatorError::InvalidRegion { region: region.id, reason: "it must name its peers" });
        }
        self.placement.table().region(region.id).ok_or(PlacementError::RegionUnknown { region: region.id })?;
        self.placement.table().check_epoch(region).map_err(|error| CoordinatorError::of_report(region.id, error))?;
        let needed = u64::from(count) * (1 + region.peers.len() as u64);
        let last = self.take_ids(needed)?;
        self.totals.ids += needed;
        let mut ids = last + 1 - needed..=last;
        let mut take = || ids.next().expect("they were just taken");
        let split = (0..count).map(|_| NewRegionIds {
            region: RegionId(take()),
            peers: region.peers.iter().map(|_| PeerId(take())).collect(),
        });
        Ok(split.collect())
    }

    /// Returns the store's record, if this disk is the one that joined under the store's id, or is the first to do so
    /// (D14).
    fn joined_store(&self, store: StoreId, instance: InstanceId) -> Result<StoreRecord, CoordinatorError> {
        if instance == InstanceId(0) {
            let reason = "its instance id must not be 0: draw one at random".to_owned();
            return Err(CoordinatorError::InvalidStore { store, reason });
        }
        let record = self.meta.live_store(store)?;
        match record.instance {
            Some(known) if known != instance => Err(CoordinatorError::InstanceMismatch { store, known, instance }),
            _ => Ok((**record).clone()),
        }
    }

    fn get_layout(&mut self, store: StoreId, instance: InstanceId) -> Result<LayoutAnswer, CoordinatorError> {
        let record = self.joined_store(store, instance)?;
        if record.bootstrapped {
            return Err(CoordinatorError::StoreBootstrapped { store });
        }
        self.set_store(StoreRecord { instance: Some(instance), ..record });
        if self.meta.layout.is_none() {
            let joined = self.meta.joined();
            let expected = self.meta.expected_stores(self.config);
            if joined.len() < expected {
                return Ok(LayoutAnswer::Waiting { joined: joined.len(), expected });
            }
            self.lay_out(joined)?;
        }
        let layout = self.meta.layout.as_ref().expect("it was there or was just made");
        let regions: Vec<_> = layout.regions_of(store).cloned().collect();
        let made_for = layout.members.get(&store);
        assert!(
            made_for.map_or(regions.is_empty(), |made_for| *made_for == instance),
            "D14: a layout for another disk"
        );
        Ok(LayoutAnswer::Ready { regions })
    }

    fn lay_out(&mut self, joined: BTreeMap<StoreId, InstanceId>) -> Result<(), CoordinatorError> {
        // Check the split keys again: the configuration may have changed since the cluster's kind was recorded.
        check_borders(self.meta.cluster.kind, &self.config.split_keys)?;
        let replicas = self.meta.cluster.replicas as usize;
        let needed = Layout::ids_needed(self.config.split_keys.len() + 1, replicas);
        let first_id = self.take_ids(needed)? + 1 - needed;
        let layout = Layout::plan(joined, &self.config.split_keys, replicas, first_id);
        self.write(&Record::Layout { members: layout.members.clone(), regions: layout.regions.len() as u32 });
        self.writes.extend(layout.regions.iter().map(|region| Record::LayoutRegion(region.clone()).put()));
        self.meta.layout = Some(Arc::new(layout));
        Ok(())
    }

    fn confirm_bootstrap(&mut self, store: StoreId, instance: InstanceId) -> Result<(), CoordinatorError> {
        let record = self.joined_store(store, instance)?;
        // If the coordinator's records were rebuilt after the loss of its disk while this store was missing, the
        // store's record has no instance, and says only that the store has bootstrapped. Such a store may confirm.
        if record.instance.is_none() && !record.bootstrapped {
            let reason = "it never asked for its part of the layout: ask, bootstrap, then confirm".to_owned();
            return Err(CoordinatorError::InvalidStore { store, reason });
        }
        self.meta.check_bootstrapped(self.config)?;
        self.set_store(StoreRecord { bootstrapped: true, instance: Some(instance), ..record });
        Ok(())
    }
}

/// Checks how many ids one request asks for.
pub(crate) fn check_id_count(count: u32) -> Result<(), CoordinatorError> {
    if (1..=MAX_IDS).contains(&count) {
        Ok(())
    } else {
        Err(CoordinatorError::Count { what: "ids", count, limit: MAX_IDS })
    }
}
