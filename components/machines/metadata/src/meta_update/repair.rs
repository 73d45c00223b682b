//! Changes the records of the repairs of damaged stores (H5).
//!
//! A damaged store is *drained* (its replicas move to other stores), or *rebuilt*: its server sets the data aside, and
//! joins as a new store, the *successor*. A rebuild needs the *permit*, which only one server of the cluster has at a
//! time. In doubtful cases it also needs an *order* from a person.

use proto::coordinator::Damage;
use types::{StoreId, StoreState, level, planted};

use super::MetaUpdate;
use crate::contract::error::CoordinatorError;
use crate::contract::repair::{RebuildRecord, RebuildStage, RepairChange};
use crate::contract::request::Moment;
use crate::contract::store_info::StoreRecord;
use crate::records::record::Record;
use crate::repair::{BRAKE, Facts};

impl MetaUpdate<'_> {
    pub(super) fn check_rebuild_level(&self) -> Result<(), CoordinatorError> {
        if self.meta.level.reached >= level::REBUILD {
            return Ok(());
        }
        let reason = "the cluster rebuilds no store before `raftyard ctl upgrade finish`: run that first".to_owned();
        Err(CoordinatorError::Invalid { reason })
    }

    pub(super) fn order_rebuild(&mut self, at: Moment, store: StoreId) -> Result<(), CoordinatorError> {
        self.meta.live_store(store)?;
        self.check_rebuild_level()?;
        let known = self.meta.rebuilds.get(&store).cloned();
        if known.as_ref().is_some_and(|known| known.successor.is_some()) {
            return Ok(());
        }
        let facts = Facts { at, meta: &self.meta, placement: self.placement, admission: self.admission };
        let damage = self.repairs.check_order(facts, store).map_err(|reason| CoordinatorError::Invalid { reason })?;
        let rebuild = known.unwrap_or_else(|| new_rebuild(at, store, damage));
        self.set_rebuild(RebuildRecord { is_ordered: true, ..rebuild });
        Ok(())
    }

    pub(super) fn repair(&mut self, at: Moment, store: StoreId, change: RepairChange) -> Result<(), CoordinatorError> {
        let known = self.meta.rebuilds.get(&store).cloned();
        match (change, known) {
            (RepairChange::Drain(damage), known) => {
                // Put the address into the cause. The record of a removed store loses its address, and people must
                // still find the bad disk.
                let address = &self.meta.live_store(store)?.description.address;
                let damage = Damage { cause: format!("at {address}, {}", damage.cause), ..damage };
                self.remove_store(at.now, store)?;
                self.forget_old_rebuilds(at);
                self.set_rebuild(known.unwrap_or_else(|| new_rebuild(at, store, damage)));
            }
            (RepairChange::Permit(damage), known) => {
                self.meta.live_store(store)?;
                self.permit(at, known.unwrap_or_else(|| new_rebuild(at, store, damage)));
            }
            (RepairChange::Succeed(successor), Some(known)) if known.successor.is_none() => {
                // The old store leaves without the check that enough other stores remain, because the successor takes
                // its replicas.
                if let Ok(record) = self.meta.live_store(store) {
                    self.set_store(StoreRecord { state: StoreState::Offline, ..(**record).clone() });
                }
                self.set_rebuild(RebuildRecord { successor: Some(successor), ..known });
            }
            (RepairChange::End, Some(known)) => self.end_rebuild(at, known),
            (RepairChange::Succeed(_) | RepairChange::End, _) => {}
        }
        Ok(())
    }

    fn permit(&mut self, at: Moment, rebuild: RebuildRecord) {
        // Check again that the permit is free: two damaged stores may both have been chosen for it before this write.
        match self.meta.permit().cloned() {
            // The damaged store is the successor in the rebuild that has the permit. End that rebuild, so that the
            // permit stays with the same server.
            Some(holder) if holder.successor == Some(rebuild.store) => self.end_rebuild(at, holder),
            Some(_) if !planted!("two-permits") => return,
            _ => {}
        }
        self.forget_old_rebuilds(at);
        self.set_rebuild(RebuildRecord { stage: RebuildStage::Permitted, since_unix_ms: at.unix_ms, ..rebuild });
    }

    fn forget_old_rebuilds(&mut self, at: Moment) {
        let is_old = |known: &RebuildRecord| known.stage == RebuildStage::Ended && known.age(at.unix_ms) > BRAKE;
        let old = self.meta.rebuilds.values().filter(|known| is_old(known));
        self.writes.extend(old.map(|old| Record::Rebuild(old.clone()).delete()));
        self.meta.rebuilds.retain(|_, known| !is_old(known));
    }

    fn end_rebuild(&mut self, at: Moment, rebuild: RebuildRecord) {
        if rebuild.successor.is_some() || self.meta.live_store(rebuild.store).is_err() {
            return self.set_rebuild(RebuildRecord {
                stage: RebuildStage::Ended,
                since_unix_ms: at.unix_ms,
                ..rebuild
            });
        }
        self.meta.rebuilds.remove(&rebuild.store);
        self.writes.push(Record::Rebuild(rebuild).delete());
    }

    fn set_rebuild(&mut self, rebuild: RebuildRecord) {
        self.write(&Record::Rebuild(rebuild.clone()));
        self.meta.rebuilds.insert(rebuild.store, rebuild);
    }
}

fn new_rebuild(at: Moment, store: StoreId, damage: Damage) -> RebuildRecord {
    let stage = RebuildStage::Waiting;
    RebuildRecord { store, stage, since_unix_ms: at.unix_ms, is_ordered: false, successor: None, damage }
}
