//! Changes of the cluster's *role*, which is primary or standby, and of what a primary knows about its standbys (M8,
//! M19, M20).

use bytes::Bytes;
use types::{ClusterKind, ClusterRole, RoleChange, SafePoints, StandbyFault, Timestamp, level, planted};

use super::MetaUpdate;
use crate::allocate::timestamp::believed;
use crate::contract::error::CoordinatorError;
use crate::contract::request::Moment;
use crate::contract::safe_point::{Barrier, is_standby};

impl MetaUpdate<'_> {
    /// Changes the cluster's role by compare-and-swap, and returns the role after the request.
    pub(super) fn change_role(&mut self, at: Moment, change: RoleChange) -> Result<ClusterRole, CoordinatorError> {
        let refuse = |reason: &str| Err(CoordinatorError::Invalid { reason: reason.to_owned() });
        if self.meta.cluster.kind != ClusterKind::TXN {
            return refuse("only a transactional cluster can be a standby, or have one");
        } else if self.meta.level.reached < level::STANDBY {
            return refuse("an earlier release would write in a standby: run `raftyard ctl upgrade finish` first");
        } else if change.role.epoch > self.oracle.present(at) {
            return refuse("an epoch must be a timestamp of this cluster");
        } else if change.above.is_some_and(|above| believed(above.physical_ms()) != above.physical_ms()) {
            return refuse("the timestamps of the other cluster are centuries ahead");
        }
        if self.meta.safe_points.role.takes(&change) {
            let role = self.next_role(change.role);
            if let Some(above) = change.above {
                planted!("promotion-keeps-timestamps", above = Timestamp::ZERO);
                self.oracle.pass(above);
                if !planted!("promotion-keeps-history") {
                    self.end_history(at);
                }
            }
            // A report from the near future lets the TSO skip the time for which etcd gateways trust an older role. The
            // sender of the report checks the TSO afterwards, so the skip need not be durable (M9).
            if role.heard <= self.oracle.present(at).plus(ClusterRole::LEASE) {
                self.oracle.pass(role.heard);
            }
            self.set_safe_points(at, SafePoints { role, ..self.meta.safe_points });
        }
        Ok(self.meta.safe_points.role)
    }

    /// Returns the role that is stored when a request for `wanted` takes effect.
    fn next_role(&self, mut wanted: ClusterRole) -> ClusterRole {
        let present = self.meta.safe_points.role;
        // A new epoch of a standby means that a new replicator (the process that copies the primary's changes) takes
        // over. Snapshots before `consistent_from` may have parts of transactions. The old replicator may have raised
        // that timestamp since the new one read the role, so keep the larger value.
        if wanted.epoch != present.epoch && wanted.is_standby() {
            wanted.consistent_from = wanted.consistent_from.max(present.consistent_from);
        }
        // A `ctl` of an earlier release sends no band, and must not take the present one away.
        wanted.band = wanted.band.or(present.band);
        if self.meta.level.reached < level::FAILOVER {
            (wanted.band, wanted.fault) = (None, None);
        }
        wanted
    }

    /// Stores a standby's fault in its hold. Returns false if there is no such hold, or if an earlier release might
    /// read its record.
    pub(super) fn note_standby_fault(&mut self, name: Bytes, fault: Option<StandbyFault>) -> bool {
        let is_possible = is_standby(&name) && self.meta.level.reached >= level::FAILOVER;
        let Some(&hold) = self.meta.barriers.get(&name).filter(|_| is_possible) else { return false };
        if hold.fault != fault {
            self.put_barrier(name, Barrier { fault, ..hold });
        }
        true
    }
}
