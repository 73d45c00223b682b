//! The changes that concern a *hosted* coordinator, which runs inside the stores and keeps its records in the *system
//! region*: which stores may join (C8), and the size limit of the records (C1).
//!
//! This file also has the *seal*: the record by which the *single* coordinator (a process of its own) moves into the
//! stores. An *instance* id is a random number that identifies a store's disk.

use placement::table::store::is_for_coordinator;
use types::system::MAX_RECORDS_BYTES;
use types::{InstanceId, Instant, StoreId, planted};

use super::MetaUpdate;
use crate::contract::config::Admission;
use crate::contract::error::CoordinatorError;
use crate::contract::store_info::{DISCONNECTED_AFTER, Heard, StoreDescription, StoreRecord, instance};
use crate::records::first_records::{MAX_FIRST_VOTERS, system_region};
use crate::records::record::Record;

/// Extra space beyond the size limit, so that a known store can register at a new address when no new record fits. A
/// snapshot of the system region has room for twice this extra space.
const SPARE_BYTES: usize = 512 << 10;

impl MetaUpdate<'_> {
    /// Checks that a store may register, and returns the instance id for its record. A hosted coordinator records the
    /// instance together with the store id. The single coordinator records it later, when the store asks for its first
    /// regions.
    pub(super) fn admit(&self, description: &StoreDescription) -> Result<Option<InstanceId>, CoordinatorError> {
        let StoreDescription { id: store, instance, has_joined, .. } = *description;
        let refuse = |reason: &str| Err(CoordinatorError::InvalidStore { store, reason: reason.to_owned() });
        let known = self.meta.stores.get(&store);
        planted!("unknown-store-admitted", has_joined = false);
        match (self.admission, known) {
            (Some(Admission::Closed), None) => {
                return refuse("the cluster's only server runs with --single: restart that server with --join");
            }
            // Each store that ran during an unsafe recovery has a record. So a former member without a record is one
            // that was lost (U11).
            (_, None) if has_joined && (self.is_successor || self.meta.has_bans()) => {
                return Err(CoordinatorError::StoreBanned { store });
            }
            (Some(Admission::Members), None) if store.0 == 0 => return refuse("its id must not be 0"),
            (None | Some(Admission::Servers), None) if !self.ids.knows(store.0) => {
                return refuse("its id was not allocated by this coordinator: allocate one");
            }
            _ => {}
        }
        match (known.and_then(|known| known.instance), instance) {
            (known, _) if self.admission.is_none() => Ok(known),
            (_, None) => refuse("the coordinator lives in the stores, and its release cannot host one: upgrade it"),
            (Some(known), Some(instance)) if known != instance => {
                Err(CoordinatorError::InstanceMismatch { store, known, instance })
            }
            (_, instance) => Ok(instance),
        }
    }

    /// Checks that a new store may take the address of `holder`, a store that has been part of the cluster. The holder
    /// keeps its record, because its disk may return.
    pub(super) fn succeed_at_address(&self, now: Instant, holder: &StoreRecord) -> Result<(), CoordinatorError> {
        let (address, holder) = (holder.description.address.clone(), holder.description.id);
        // The holder is damaged, and the coordinator has permitted its server to replace it by a new store. That server
        // has set the old data aside, and now registers the new store (H5).
        if self.meta.is_permitted(holder) {
            return Ok(());
        }
        if self.admission.is_none() {
            return Err(CoordinatorError::DuplicateAddress { address, holder });
        }
        if self.placement.cluster().store(holder).is_some_and(|known| known.is_connected(now)) {
            return Err(CoordinatorError::AddressInUse { address, holder });
        }
        Ok(())
    }

    /// Refuses a change that adds `more_bytes` to the records, if they would then exceed the system region's limit.
    pub(super) fn check_space(&self, more_bytes: usize) -> Result<(), CoordinatorError> {
        self.check_space_within(more_bytes, MAX_RECORDS_BYTES)
    }

    /// Like `check_space`, for a store's record. A known store may also use `SPARE_BYTES`.
    pub(super) fn check_space_for_store(&self, store: &StoreRecord) -> Result<(), CoordinatorError> {
        let bytes = |store: &StoreRecord| Record::Store(store.clone()).bytes();
        match self.meta.stores.get(&store.description.id) {
            Some(known) => {
                self.check_space_within(bytes(store).saturating_sub(bytes(known)), MAX_RECORDS_BYTES + SPARE_BYTES)
            }
            None => self.check_space(bytes(store)),
        }
    }

    fn check_space_within(&self, more_bytes: usize, limit: usize) -> Result<(), CoordinatorError> {
        if self.admission.is_none() || more_bytes == 0 {
            return Ok(());
        }
        match self.meta.record_bytes() + more_bytes {
            bytes if bytes > limit => Err(CoordinatorError::RecordsFull { bytes, limit }),
            _ => Ok(()),
        }
    }

    /// Ends the *founding* of a new cluster: the time in which its regions are copied from the first store to others.
    /// Each region has had all its voters, so the coordinator tells clients of the regions from now on.
    pub(crate) fn end_founding(&mut self) {
        self.meta.is_founding = false;
        self.writes.push(Record::Founding.delete());
    }

    /// Writes the seal, which names the first voters of the system region. The machine serves no more once the seal is
    /// durable.
    pub(super) fn seal(&mut self, now: Instant) -> Result<(), CoordinatorError> {
        let refuse = |reason: String| CoordinatorError::CannotMoveIn { reason };
        if self.admission.is_some() {
            return Err(refuse("it lives in the stores already".to_owned()));
        }
        self.meta.check_bootstrapped(self.config)?;
        let bytes = self.meta.record_bytes();
        if bytes > MAX_RECORDS_BYTES {
            return Err(refuse(CoordinatorError::RecordsFull { bytes, limit: MAX_RECORDS_BYTES }.to_string()));
        }
        let stores = self.meta.live_stores().map(|store| self.ready_to_host(now, store));
        let stores = stores.collect::<Result<Vec<_>, _>>().map_err(refuse)?;
        let mut staying: Vec<&StoreRecord> = stores.iter().filter(|store| !store.is_leaving()).collect();
        staying.sort_by_key(|store| {
            let known = self.placement.cluster().store(store.description.id);
            (!is_for_coordinator(&store.description.labels), known.is_none_or(|known| known.is_exclusive()))
        });
        let voters: Vec<StoreId> = staying.iter().take(MAX_FIRST_VOTERS).map(|store| store.description.id).collect();
        if voters.is_empty() {
            return Err(refuse("all stores are leaving: add a store".to_owned()));
        }
        let peers = voters.len() as u64;
        let system = system_region(&voters, self.take_ids(1 + peers)? - peers);
        stores.into_iter().for_each(|store| self.set_store(store));
        self.write(&Record::Sealed(system.clone()));
        self.meta.sealed = Some(system);
        Ok(())
    }

    /// Returns the last heartbeat of a store, or an error text if the store is not connected.
    pub(super) fn heard_lately(&self, now: Instant, store: StoreId) -> Result<&Heard, String> {
        let heard = self.heard.get(&store).filter(|heard| now.since(heard.now) <= DISCONNECTED_AFTER);
        heard.ok_or_else(|| format!("store {store} has not reported lately: start it, or remove it"))
    }

    /// Checks that a store can host a coordinator. Returns its record with the instance id from its heartbeats. The
    /// stored record may lack that id, if the records were rebuilt after the loss of the coordinator's disk.
    fn ready_to_host(&self, now: Instant, record: &StoreRecord) -> Result<StoreRecord, String> {
        let store = record.description.id;
        match instance(self.heard_lately(now, store)?.stats.instance) {
            None => Err(format!("store {store} runs a release that cannot host a coordinator: upgrade it")),
            Some(instance) if record.instance.is_some_and(|known| known != instance) => {
                Err(format!("store {store} reports from another disk than it has joined with: remove it"))
            }
            instance => Ok(StoreRecord { instance, bootstrapped: true, ..record.clone() }),
        }
    }
}
