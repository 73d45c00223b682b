//! GC safe points, and barriers (service GC safe points).
//!
//! pd-server v8.5 keeps only the GC safe point, and a safe point for each service. There the txn safe point is reported
//! as equal to the GC safe point. A collector learns how far it may go by moving the service `gc_worker`: the answer is
//! the oldest of all services.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use proto::coordinator::coordinator_client::CoordinatorClient;
use proto::coordinator::{AdvanceHistoryRequest, ChangeRoleRequest};
use proto::pdpb;
use types::{ClusterRole, RoleChange, SafePoints, Timestamp};

use crate::pd::answer::call;
use crate::pd::client::PdClient;
use crate::pd::error::PdError;

/// The service that stands for the collector. pd-server lets it live for ever.
const COLLECTOR: &[u8] = b"gc_worker";

impl PdClient {
    /// The safe points of the cluster.
    pub async fn safe_points(&self) -> Result<SafePoints, PdError> {
        if !self.lacks_gc_state() {
            match self.get_gc_state().await {
                Err(error) if error.is_unimplemented() => self.lacks_gc_state.store(true, Ordering::Relaxed),
                answer => return answer,
            }
        }
        let answer = call!(self, "GetGCSafePoint", get_gc_safe_point, pdpb::GetGcSafePointRequest::default()).await?;
        let gc = Timestamp(answer.safe_point);
        Ok(SafePoints { gc, txn: gc, ..SafePoints::default() })
    }

    /// The cluster's birth (W21), or zero.
    pub async fn birth(&self) -> Result<Timestamp, PdError> {
        match call!(self, "GetGCState", get_gc_state, pdpb::GetGcStateRequest::default()).await {
            Err(error) if error.is_unimplemented() => Ok(Timestamp::ZERO),
            answer => Ok(Timestamp(answer?.gc_state.map_or(0, |state| state.birth))),
        }
    }

    /// Raises each safe point that is below `to`, and gives the present ones. Barriers limit `txn`, and `txn` limits
    /// `gc`.
    pub async fn advance_safe_points(&self, to: SafePoints) -> Result<SafePoints, PdError> {
        // First: coordinators refuse a target behind the present point.
        let mut points = self.safe_points().await?;
        let txn = to.txn.max(to.gc);
        if txn > points.txn {
            points.txn = points.txn.max(self.advance_txn(txn).await?);
        }
        let gc = to.gc.min(points.txn);
        if gc > points.gc {
            points.gc = self.advance_gc(gc).await?;
        }
        Ok(SafePoints { txn: points.txn.max(points.gc), ..points })
    }

    /// Sets the history point, or raises it (E15). pd-server and earlier releases have none.
    pub async fn advance_history(&self, to: Timestamp) -> Result<(), PdError> {
        let request = AdvanceHistoryRequest { cluster_id: self.caller.cluster_id(), target: to.get() };
        let send = |channel, _| async move { CoordinatorClient::new(channel).advance_history(request).await };
        match self.caller.call("AdvanceHistory", send).await {
            Err(error) if error.is_unimplemented() => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// A compare-and-swap of the cluster's role (M8). Gives the role afterwards.
    pub async fn change_role(&self, RoleChange { expected, role, above }: RoleChange) -> Result<ClusterRole, PdError> {
        let (role, above) = (Some(role.into()), above.map(Timestamp::get));
        let request = ChangeRoleRequest { cluster_id: self.caller.cluster_id(), expected: expected.get(), role, above };
        let send = |channel, _| async move { CoordinatorClient::new(channel).change_role(request).await };
        Ok(self.caller.call("ChangeRole", send).await?.into())
    }

    /// Keeps the txn safe point from passing `at`, for the time `ttl`. A barrier behind that point holds the point
    /// where it is. A time of zero removes the barrier.
    pub async fn set_barrier(&self, name: &Bytes, at: Timestamp, ttl: Duration) -> Result<(), PdError> {
        if ttl.is_zero() {
            return self.update_service(name, at, 0).await.map(drop);
        }
        let ttl_seconds = whole_seconds(ttl).max(1);
        if !self.lacks_gc_state() {
            match self.set_gc_barrier(name, at, ttl_seconds, false).await {
                // An older pd-server does not know the call, and a newer one refuses a late barrier.
                Err(error) if !error.is_retryable() => {}
                answer => return answer.map(drop),
            }
        }
        let oldest = self.update_service(name, at, ttl_seconds).await?;
        // pd-server ignores a service safe point below the oldest one, so it is set again at the oldest one.
        if oldest > at {
            self.update_service(name, oldest, ttl_seconds).await?;
        }
        Ok(())
    }

    /// Moves a barrier only if it exists, and gives whether it does. A time of zero only asks. pd-server and earlier
    /// releases cannot tell: they give `None`, and may have set the barrier.
    pub async fn renew_barrier(&self, name: &Bytes, at: Timestamp, ttl: Duration) -> Result<Option<bool>, PdError> {
        if self.lacks_gc_state() {
            return Ok(None);
        }
        match self.set_gc_barrier(name, at, whole_seconds(ttl), true).await {
            Err(error) if !error.is_retryable() => Ok(None),
            answer => answer,
        }
    }

    fn lacks_gc_state(&self) -> bool {
        self.lacks_gc_state.load(Ordering::Relaxed)
    }

    async fn get_gc_state(&self) -> Result<SafePoints, PdError> {
        const CALL: &str = "GetGCState";
        let request = pdpb::GetGcStateRequest { exclude_gc_barriers: true, ..Default::default() };
        let answer = call!(self, CALL, get_gc_state, request).await?;
        let state = answer.gc_state.ok_or_else(|| PdError::Answer { call: CALL, problem: "it has no state".into() })?;
        let gc = Timestamp(state.gc_safe_point);
        let (history, role) = (state.history.map(Timestamp), state.role.unwrap_or_default().into());
        Ok(SafePoints { gc, txn: gc.max(Timestamp(state.txn_safe_point)), history, role })
    }

    async fn set_gc_barrier(
        &self,
        name: &Bytes,
        at: Timestamp,
        ttl_seconds: i64,
        is_renewal: bool,
    ) -> Result<Option<bool>, PdError> {
        let barrier_id = String::from_utf8_lossy(name).into_owned();
        let request = pdpb::SetGcBarrierRequest {
            header: None,
            keyspace_scope: None,
            barrier_id,
            barrier_ts: at.get(),
            ttl_seconds,
            is_renewal,
        };
        Ok(call!(self, "SetGCBarrier", set_gc_barrier, request).await?.exists)
    }

    async fn advance_txn(&self, to: Timestamp) -> Result<Timestamp, PdError> {
        if self.lacks_gc_state() {
            return self.update_service(&Bytes::from_static(COLLECTOR), to, i64::MAX).await;
        }
        let request = pdpb::AdvanceTxnSafePointRequest { header: None, keyspace_scope: None, target: to.get() };
        let answer = call!(self, "AdvanceTxnSafePoint", advance_txn_safe_point, request).await?;
        Ok(Timestamp(answer.new_txn_safe_point))
    }

    /// Every coordinator knows this call, and answers a target behind the present point with that point.
    async fn advance_gc(&self, to: Timestamp) -> Result<Timestamp, PdError> {
        let request = pdpb::UpdateGcSafePointRequest { header: None, safe_point: to.get() };
        let answer = call!(self, "UpdateGCSafePoint", update_gc_safe_point, request).await?;
        Ok(Timestamp(answer.new_safe_point))
    }

    /// Moves a service's safe point, and gives the oldest one of all services.
    async fn update_service(&self, name: &Bytes, at: Timestamp, ttl_seconds: i64) -> Result<Timestamp, PdError> {
        let request = pdpb::UpdateServiceGcSafePointRequest {
            header: None,
            service_id: name.clone(),
            ttl: ttl_seconds,
            safe_point: at.get(),
        };
        let answer = call!(self, "UpdateServiceGCSafePoint", update_service_gc_safe_point, request).await?;
        Ok(Timestamp(answer.min_safe_point))
    }
}

/// Rounds a time up.
fn whole_seconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis().div_ceil(1000)).unwrap_or(i64::MAX)
}
