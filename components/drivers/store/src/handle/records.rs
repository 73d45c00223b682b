//! What the store remembers for its caller, in the log engine: the disks of other stores (D14), the coordinator's last
//! state, the membership list (C7), and the kind of the cluster (T21).

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::{Durability, EngineError, HeartbeatAnswer, LogBatch, LogOp, StoreIdent};
use types::{ClusterKind, InstanceId, StoreId, planted};

use super::StoreHandle;
use crate::error::StoreError;

impl StoreHandle {
    /// Returns the remembered instance id of another store. The first call for a store remembers `instance` for ever. A
    /// store that comes with another instance id does not have the disk that voted, and must be refused (D14).
    ///
    /// Blocks on the log engine the first time that a store is met.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    pub fn remember_instance(&self, store: StoreId, instance: InstanceId) -> Result<InstanceId, StoreError> {
        self.remember_instances(&[(store, instance)])?;
        if planted!("wiped-store-votes") {
            return Ok(instance);
        }
        Ok(self.instance_of(store).unwrap_or(instance))
    }

    /// [`remember_instance`](Self::remember_instance) of several stores that are met together, in one write: a crash
    /// leaves all of them or none.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    pub fn remember_instances(&self, met: &[(StoreId, InstanceId)]) -> Result<(), StoreError> {
        self.parts.instances.remember(met, &*self.parts.env.engines.log).map_err(|error| self.fail_by_log(error))
    }

    /// The remembered instance id of another store, if there is one. Does not block.
    pub fn instance_of(&self, store: StoreId) -> Option<InstanceId> {
        self.parts.instances.get(store)
    }

    /// All remembered instance ids. Does not block.
    pub fn instances(&self) -> BTreeMap<StoreId, InstanceId> {
        self.parts.instances.all()
    }

    /// The last state from the coordinator; `None` before the first one.
    ///
    /// # Errors
    /// The log engine's.
    pub fn told(&self) -> Result<Option<HeartbeatAnswer>, StoreError> {
        Ok(self.parts.env.engines.log.told()?)
    }

    /// Whether the coordinator has said last that the store is no member of the cluster.
    pub fn is_removed(&self) -> bool {
        self.told().is_ok_and(|told| told.is_some_and(|told| told.state == types::StoreState::Tombstone))
    }

    /// Stores the last state from the coordinator, durably. The bounds only grow. Only one caller at a time.
    ///
    /// Blocks on the log engine when there is something new.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    pub fn remember_told(&self, told: HeartbeatAnswer) -> Result<(), StoreError> {
        let known = self.told()?;
        let told = HeartbeatAnswer { bounds: told.bounds.max(known.unwrap_or_default().bounds), ..told };
        if known == Some(told) {
            return Ok(());
        }
        self.write_log(LogOp::PutTold(told)).map_err(|error| self.fail_by_log(error))
    }

    /// Replaces the store's membership list, durably. From the first call on, releases without system regions refuse
    /// the store (C1). Only one caller at a time. "Roster" is the released name of the list.
    ///
    /// Blocks on the log engine.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    pub fn remember_roster(&self, membership: Bytes) -> Result<(), StoreError> {
        let raised = self.parts.env.engines.log.raise_format();
        raised
            .and_then(|()| self.write_log(LogOp::PutMembershipList(membership)))
            .map_err(|error| self.fail_by_log(error))
    }

    /// Takes the kind that the coordinator has decided, if the store still believes its cluster open. Returns the
    /// store's kind afterwards. Only one caller at a time.
    ///
    /// Blocks on the log engine when the kind is new.
    ///
    /// # Errors
    /// The log engine's; the store fails by it as well.
    pub fn decide_kind(&self, kind: ClusterKind) -> Result<ClusterKind, StoreError> {
        let env = &self.parts.env;
        if env.kind.get() == ClusterKind::Open && kind != ClusterKind::Open {
            self.write_log(LogOp::PutIdent(StoreIdent { kind, ..env.ident }))
                .map_err(|error| self.fail_by_log(error))?;
            // After the write: a store that has served as one kind must never start open again (T21).
            env.kind.set(kind);
        }
        Ok(env.kind.get())
    }

    fn write_log(&self, op: LogOp) -> Result<(), EngineError> {
        self.parts.env.engines.log.write(LogBatch { ops: vec![op] }, Durability::Synced)
    }

    /// An idle store would not notice by itself that its log engine takes no more writes (D15).
    pub(super) fn fail_by_log(&self, error: EngineError) -> StoreError {
        self.parts.supervisor.fail(EngineError::Poisoned { engine: "log", cause: error.to_string() }.into());
        error.into()
    }
}
