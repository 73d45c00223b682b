//! The PD calls for safe points, which say up to which timestamp GC may remove old versions.
//!
//! Transactions that began before the *txn safe point* may not read any more. The *GC safe point* follows it. A
//! *barrier* is a service GC safe point: it holds the txn safe point back until its TTL ends.
//!
//! All keyspaces share the cluster's safe points. So an answer repeats the keyspace scope of its request, and says that
//! GC is not at the level of keyspaces.

use std::time::Duration;

use bytes::Bytes;
use coordinator::api::convert::{self, detached};
use metadata::contract::safe_point::COLLECTOR;
use metadata::{Barrier, Change, View};
use proto::pdpb::*;
use types::{ClusterKind, ClusterRole, Timestamp};

use super::bridge::Bridge;
use super::refusal::Refusal;
use super::stores::check_bootstrapped;

pub(super) async fn gc(bridge: Bridge, _: GetGcSafePointRequest) -> Result<GetGcSafePointResponse, Refusal> {
    check_bootstrapped(&bridge).await?;
    let safe_point = bridge.safe_points().await?.gc.get();
    Ok(GetGcSafePointResponse { safe_point, ..Default::default() })
}

pub(super) async fn update_gc(
    bridge: Bridge,
    request: UpdateGcSafePointRequest,
) -> Result<UpdateGcSafePointResponse, Refusal> {
    check_bootstrapped(&bridge).await?;
    let target = Timestamp(request.safe_point);
    let new_safe_point = bridge.ask(|reply| Change::AdvanceGcSafePoint { target, reply }).await?.get();
    Ok(UpdateGcSafePointResponse { new_safe_point, ..Default::default() })
}

pub(super) async fn update_service(
    bridge: Bridge,
    request: UpdateServiceGcSafePointRequest,
) -> Result<UpdateServiceGcSafePointResponse, Refusal> {
    check_bootstrapped(&bridge).await?;
    let change = |reply| Change::UpdateServiceSafePoint {
        service: detached(&request.service_id),
        ttl_seconds: request.ttl,
        safe_point: Timestamp(request.safe_point),
        reply,
    };
    let oldest = bridge.ask(change).await?;
    Ok(UpdateServiceGcSafePointResponse {
        service_id: oldest.service,
        ttl: oldest.ttl_seconds,
        min_safe_point: oldest.min_safe_point.get(),
        ..Default::default()
    })
}

pub(super) async fn state(bridge: Bridge, request: GetGcStateRequest) -> Result<GetGcStateResponse, Refusal> {
    let points = bridge.safe_points().await?;
    let unix_ms = bridge.unix_ms();
    let (barriers, birth) = if request.exclude_gc_barriers {
        Default::default()
    } else {
        bridge.query(|view| Ok((barriers(&view), view.birth()))).await?
    };
    let barrier = |(name, barrier): (Bytes, Barrier)| convert::gc_barrier(&name, barrier, unix_ms);
    let gc_state = GcState {
        keyspace_scope: request.keyspace_scope,
        is_keyspace_level_gc: false,
        txn_safe_point: points.txn.get(),
        gc_safe_point: points.gc.get(),
        gc_barriers: barriers.into_iter().filter_map(barrier).collect(),
        birth: birth.get(),
        history: points.history.map(Timestamp::get),
        role: (points.role != ClusterRole::default()).then(|| points.role.into()),
    };
    Ok(GetGcStateResponse { gc_state: Some(gc_state), ..Default::default() })
}

pub(super) async fn advance_txn(
    bridge: Bridge,
    request: AdvanceTxnSafePointRequest,
) -> Result<AdvanceTxnSafePointResponse, Refusal> {
    let target = Timestamp(request.target);
    let moved = bridge.ask(|reply| Change::AdvanceTxnSafePoint { target, reply }).await?;
    let blocker = moved.blocker.map(|service| format!("service {}", String::from_utf8_lossy(&service)));
    Ok(AdvanceTxnSafePointResponse {
        old_txn_safe_point: moved.old.get(),
        new_txn_safe_point: moved.new.get(),
        blocker_description: blocker.unwrap_or_default(),
        ..Default::default()
    })
}

/// Advances the GC safe point, but not beyond the txn safe point. Unlike `UpdateGCSafePoint`, this call does not move
/// the txn safe point along. The check need not be atomic with the change, because the txn safe point only advances.
pub(super) async fn advance_gc(
    bridge: Bridge,
    request: AdvanceGcSafePointRequest,
) -> Result<AdvanceGcSafePointResponse, Refusal> {
    let target = Timestamp(request.target);
    let before = bridge.safe_points().await?;
    // In a cluster that is not raw, the stores run GC themselves, and may have advanced the safe point beyond the
    // caller's target. So a target below the GC safe point is an error only in a raw cluster (T19).
    if target > before.txn || (target < before.gc && bridge.kind().await? == ClusterKind::Raw) {
        return Err(Refusal::invalid(format!(
            "safe point {target} of collection must be {} to {}: advance the transactions' safe point first",
            before.gc, before.txn
        )));
    }
    let new_gc_safe_point = bridge.ask(|reply| Change::AdvanceGcSafePoint { target, reply }).await?.get();
    Ok(AdvanceGcSafePointResponse { old_gc_safe_point: before.gc.get(), new_gc_safe_point, ..Default::default() })
}

/// Sets a barrier. If the txn safe point has already passed the barrier's timestamp, the answer names that safe point.
pub(super) async fn set_barrier(bridge: Bridge, request: SetGcBarrierRequest) -> Result<SetGcBarrierResponse, Refusal> {
    let name = Bytes::from(request.barrier_id);
    let least_seconds = if request.is_renewal { 0 } else { 1 };
    if request.ttl_seconds < least_seconds || name == COLLECTOR {
        return Err(Refusal::invalid("a barrier needs ttl_seconds above 0, and another id than gc_worker"));
    }
    let at = Timestamp(request.barrier_ts);
    let ttl = Duration::from_secs(request.ttl_seconds.cast_unsigned());
    if request.is_renewal {
        let exists = bridge.ask(|reply| Change::RenewBarrier { name: name.clone(), at, ttl, reply }).await?;
        return Ok(SetGcBarrierResponse { exists: Some(exists), ..Default::default() });
    }
    let barrier = bridge.ask(|reply| Change::SetBarrier { name: name.clone(), at, ttl, reply }).await?;
    let new_barrier_info = convert::gc_barrier(&name, barrier, bridge.unix_ms());
    Ok(SetGcBarrierResponse { new_barrier_info, ..Default::default() })
}

pub(super) async fn delete_barrier(
    bridge: Bridge,
    request: DeleteGcBarrierRequest,
) -> Result<DeleteGcBarrierResponse, Refusal> {
    let name = Bytes::from(request.barrier_id);
    let deleted = bridge.ask(|reply| Change::DeleteBarrier { name: name.clone(), reply }).await?;
    let deleted_barrier_info = deleted.and_then(|barrier| convert::gc_barrier(&name, barrier, bridge.unix_ms()));
    Ok(DeleteGcBarrierResponse { deleted_barrier_info, ..Default::default() })
}

/// Returns the barriers that have not expired, with their names.
pub fn barriers(view: &View<'_>) -> Vec<(Bytes, Barrier)> {
    view.barriers().map(|(name, barrier)| (name.clone(), *barrier)).collect()
}
