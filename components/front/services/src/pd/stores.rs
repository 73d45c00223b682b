//! The PD calls about the cluster, the coordinator's members and the stores.

use std::cmp::Reverse;

use coordinator::api::convert;
use metadata::{Change, CoordinatorError, Request, View};
use proto::metapb;
use proto::pdpb::*;
use slog::info;
use types::StoreId;

use super::bridge::Bridge;
use super::refusal::Refusal;

pub(super) async fn members(bridge: Bridge, _: GetMembersRequest) -> Result<GetMembersResponse, Refusal> {
    let mut members = bridge.members()?;
    // Sort the followers by their last heartbeat, the newest first. TiKV's Rust client asks the first follower, and
    // waits for ever if that process is paused. A new leader has no heartbeats yet, so it puts the leader that it has
    // replaced last.
    let former = bridge.relay().and_then(|relay| relay.hosted.former_leader());
    let sort = move |view: View<'_>| {
        let heard_ms = |id| view.store(StoreId(id)).map_or(0, |store| store.last_heartbeat_unix_ms);
        members.followers.sort_by_key(|member| (Reverse(heard_ms(member.id())), former == Some(StoreId(member.id()))));
        Ok(members)
    };
    let members = bridge.query(sort).await?;
    Ok(GetMembersResponse {
        members: members.to_pd(),
        leader: Some(members.leader.to_pd()),
        etcd_leader: Some(members.leader.to_pd()),
        ..Default::default()
    })
}

/// Answers that the cluster is in PD mode: there is no separate TSO service, and timestamps come from this port.
pub(super) async fn cluster_info(_: Bridge, _: GetClusterInfoRequest) -> Result<GetClusterInfoResponse, Refusal> {
    Ok(GetClusterInfoResponse { service_modes: vec![ServiceMode::PdSvcMode.into()], ..Default::default() })
}

pub(super) async fn cluster_config(
    bridge: Bridge,
    _: GetClusterConfigRequest,
) -> Result<GetClusterConfigResponse, Refusal> {
    let query = |view: View<'_>| {
        view.check_bootstrapped()?;
        Ok(metapb::Cluster { id: view.cluster_id().0, max_peer_count: view.replicas() })
    };
    let cluster = bridge.query(query).await?;
    Ok(GetClusterConfigResponse { cluster: Some(cluster), ..Default::default() })
}

pub(super) async fn is_bootstrapped(
    bridge: Bridge,
    _: IsBootstrappedRequest,
) -> Result<IsBootstrappedResponse, Refusal> {
    let bootstrapped = bridge.query(|view| Ok(view.is_bootstrapped())).await?;
    Ok(IsBootstrappedResponse { bootstrapped, ..Default::default() })
}

/// Refuses `Bootstrap`. The coordinator creates the first regions itself, so no store may bring one.
pub(super) async fn bootstrap(bridge: Bridge, _: BootstrapRequest) -> Result<BootstrapResponse, Refusal> {
    let refusal = bridge.query(|view| Ok(view.refuse_bootstrap())).await?;
    Err(refusal.into())
}

/// Allocates ids. A request without a count gets one id.
pub(super) async fn allocate_ids(bridge: Bridge, request: AllocIdRequest) -> Result<AllocIdResponse, Refusal> {
    let count = request.count.max(1);
    let batch = bridge.ask(|reply| Change::AllocateIds { count, reply }).await?;
    Ok(AllocIdResponse { id: batch.last, count: batch.count, ..Default::default() })
}

pub(super) async fn put_store(bridge: Bridge, request: PutStoreRequest) -> Result<PutStoreResponse, Refusal> {
    let store = request.store.ok_or_else(|| Refusal::invalid("the request names no store"))?;
    let kind = convert::kind(&store.kind)?;
    let store = Box::new(convert::store_description(store));
    let (id, address) = (store.id, store.address.clone());
    let kind = bridge.ask(|reply| Change::PutStore { store, kind, reply }).await?;
    info!(bridge.logger(), "store registered"; "store_id" => id.0, "address" => address);
    Ok(PutStoreResponse { kind: kind.to_string(), ..Default::default() })
}

pub(super) async fn store(bridge: Bridge, request: GetStoreRequest) -> Result<GetStoreResponse, Refusal> {
    let id = StoreId(request.store_id);
    let query = move |view: View<'_>| {
        view.check_bootstrapped()?;
        let store = view.store(id)?;
        Ok((convert::store(&store), store.stats.map(convert::store_stats_message)))
    };
    let (store, stats) = bridge.query(query).await?;
    Ok(GetStoreResponse { store: Some(store), stats, ..Default::default() })
}

pub(super) async fn all_stores(bridge: Bridge, request: GetAllStoresRequest) -> Result<GetAllStoresResponse, Refusal> {
    let exclude_tombstones = request.exclude_tombstone_stores;
    let query = move |view: View<'_>| {
        view.check_bootstrapped()?;
        Ok(view.stores(exclude_tombstones).map(|store| convert::store(&store)).collect())
    };
    let stores = bridge.query(query).await?;
    Ok(GetAllStoresResponse { stores, ..Default::default() })
}

pub(super) async fn heartbeat(
    bridge: Bridge,
    request: StoreHeartbeatRequest,
) -> Result<StoreHeartbeatResponse, Refusal> {
    let stats = request.stats.ok_or_else(|| Refusal::invalid("the heartbeat has no statistics"))?;
    let stats = Box::new(convert::store_stats(&stats));
    let commands = bridge.ask(|reply| Request::StoreHeartbeat { stats, reply }).await?;
    Ok(convert::store_answer(commands))
}

/// Accepts a store's minimum resolved ts, and discards it. Nothing here uses that value.
pub(super) async fn min_resolved_timestamp(
    _: Bridge,
    _: ReportMinResolvedTsRequest,
) -> Result<ReportMinResolvedTsResponse, Refusal> {
    Ok(ReportMinResolvedTsResponse::default())
}

/// Fails if the cluster's first regions have not been created yet.
pub(super) async fn check_bootstrapped(bridge: &Bridge) -> Result<(), CoordinatorError> {
    bridge.query(|view| view.check_bootstrapped()).await
}
