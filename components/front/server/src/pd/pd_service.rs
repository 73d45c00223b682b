//! `pdpb.PD`: which call goes where.

use std::sync::Arc;
use std::time::Duration;

use client::PdClient;
use net::ReadOnly;
use observe::metrics::coordinator::CoordinatorRequest;
use proto::pdpb::pd_server::Pd;
use proto::pdpb::*;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use super::bridge::Bridge;
use super::forward::Conversation;
use super::heartbeat::HeartbeatExchange;
use super::refusal::status;
use super::regions::QueryExchange;
use super::timestamps::TimestampExchange;
use super::wrong_kind::{LookUp, Watched};
use super::{operators, regions, safe_points, stores, timestamps};

/// Gives a client of the hosted coordinator, once the single coordinator has moved into the stores.
pub(super) type Successor = Arc<dyn Fn() -> Option<PdClient> + Send + Sync>;

/// The coordinator's service.
pub(super) struct PdService {
    bridge: Bridge,
    keepalive_interval: Duration,
    successor: Successor,
}

impl PdService {
    pub(super) fn new(bridge: Bridge, keepalive_interval: Duration, successor: Successor) -> Self {
        Self { bridge, keepalive_interval, successor }
    }
}

#[tonic::async_trait]
impl Pd for PdService {
    async fn tso(&self, requests: Request<Streaming<TsoRequest>>) -> Result<Response<BoxStream<TsoResponse>>, Status> {
        let conversation = Conversation::begin(&self.bridge, requests.metadata()).await?;
        let is_reader = ReadOnly::of(requests.extensions()).is_some();
        let watched = requests.extensions().get::<Watched>().cloned();
        Ok(self.bridge.hold(TimestampExchange { conversation, is_reader, watched, requests: requests.into_inner() }))
    }

    async fn query_region(
        &self,
        requests: Request<Streaming<QueryRegionRequest>>,
    ) -> Result<Response<BoxStream<QueryRegionResponse>>, Status> {
        let conversation = Conversation::begin(&self.bridge, requests.metadata()).await?;
        Ok(self.bridge.hold(QueryExchange { conversation, requests: requests.into_inner() }))
    }

    async fn region_heartbeat(
        &self,
        reports: Request<Streaming<RegionHeartbeatRequest>>,
    ) -> Result<Response<BoxStream<RegionHeartbeatResponse>>, Status> {
        let (bridge, cluster) = (self.bridge.clone(), self.bridge.cluster().await.map_err(|error| status(&error))?);
        let reports = reports.into_inner();
        Ok(self.bridge.hold(HeartbeatExchange::new(
            bridge,
            cluster,
            reports,
            self.bridge.commands(),
            self.keepalive_interval,
        )))
    }

    async fn report_buckets(
        &self,
        reports: Request<Streaming<ReportBucketsRequest>>,
    ) -> Result<Response<ReportBucketsResponse>, Status> {
        regions::report_buckets(self.bridge.clone(), reports.into_inner()).await.map(Response::new)
    }

    // Below, calls that have one answer.

    async fn get_members(&self, request: Request<GetMembersRequest>) -> Result<Response<GetMembersResponse>, Status> {
        // Idle clients know only this address.
        if let Some(successor) = (self.successor)() {
            let members = successor.get_members().await;
            self.bridge.note_search();
            return members.map(Response::new).map_err(|error| Status::unavailable(format!("not leader: {error}")));
        }
        self.bridge.call(CoordinatorRequest::Members, request, stores::members).await
    }

    async fn get_cluster_info(
        &self,
        request: Request<GetClusterInfoRequest>,
    ) -> Result<Response<GetClusterInfoResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Members, request, stores::cluster_info).await
    }

    async fn get_min_ts(&self, request: Request<GetMinTsRequest>) -> Result<Response<GetMinTsResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Timestamp, request, timestamps::min_timestamp).await
    }

    async fn is_bootstrapped(
        &self,
        request: Request<IsBootstrappedRequest>,
    ) -> Result<Response<IsBootstrappedResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Bootstrap, request, stores::is_bootstrapped).await
    }

    async fn bootstrap(&self, request: Request<BootstrapRequest>) -> Result<Response<BootstrapResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Bootstrap, request, stores::bootstrap).await
    }

    async fn alloc_id(&self, request: Request<AllocIdRequest>) -> Result<Response<AllocIdResponse>, Status> {
        self.bridge.call(CoordinatorRequest::AllocId, request, stores::allocate_ids).await
    }

    async fn get_cluster_config(
        &self,
        request: Request<GetClusterConfigRequest>,
    ) -> Result<Response<GetClusterConfigResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, stores::cluster_config).await
    }

    async fn put_store(&self, request: Request<PutStoreRequest>) -> Result<Response<PutStoreResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Store, request, stores::put_store).await
    }

    async fn get_store(&self, request: Request<GetStoreRequest>) -> Result<Response<GetStoreResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Store, request, stores::store).await
    }

    async fn get_all_stores(
        &self,
        request: Request<GetAllStoresRequest>,
    ) -> Result<Response<GetAllStoresResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Store, request, stores::all_stores).await
    }

    async fn store_heartbeat(
        &self,
        request: Request<StoreHeartbeatRequest>,
    ) -> Result<Response<StoreHeartbeatResponse>, Status> {
        self.bridge.call(CoordinatorRequest::StoreHeartbeat, request, stores::heartbeat).await
    }

    async fn get_region(&self, request: Request<GetRegionRequest>) -> Result<Response<GetRegionResponse>, Status> {
        let look_up = LookUp::new(&request.get_ref().region_key, request.metadata());
        Ok(look_up.adapt(self.bridge.call(CoordinatorRequest::Region, request, regions::by_key).await?))
    }

    async fn get_prev_region(&self, request: Request<GetRegionRequest>) -> Result<Response<GetRegionResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Region, request, regions::by_next_key).await
    }

    async fn get_region_by_id(
        &self,
        request: Request<GetRegionByIdRequest>,
    ) -> Result<Response<GetRegionResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Region, request, regions::by_id).await
    }

    async fn scan_regions(
        &self,
        request: Request<ScanRegionsRequest>,
    ) -> Result<Response<ScanRegionsResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Region, request, regions::scan_routes).await
    }

    async fn batch_scan_regions(
        &self,
        request: Request<BatchScanRegionsRequest>,
    ) -> Result<Response<BatchScanRegionsResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Region, request, regions::batch_scan).await
    }

    async fn ask_split(&self, request: Request<AskSplitRequest>) -> Result<Response<AskSplitResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, operators::ask_split).await
    }

    async fn report_split(
        &self,
        request: Request<ReportSplitRequest>,
    ) -> Result<Response<ReportSplitResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, operators::report_split).await
    }

    async fn split_and_scatter_regions(
        &self,
        request: Request<SplitAndScatterRegionsRequest>,
    ) -> Result<Response<SplitAndScatterRegionsResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, operators::split_and_scatter).await
    }

    async fn ask_batch_split(
        &self,
        request: Request<AskBatchSplitRequest>,
    ) -> Result<Response<AskBatchSplitResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, operators::ask_batch_split).await
    }

    async fn report_batch_split(
        &self,
        request: Request<ReportBatchSplitRequest>,
    ) -> Result<Response<ReportBatchSplitResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, operators::report_batch_split).await
    }

    async fn split_regions(
        &self,
        request: Request<SplitRegionsRequest>,
    ) -> Result<Response<SplitRegionsResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, operators::split).await
    }

    async fn scatter_region(
        &self,
        request: Request<ScatterRegionRequest>,
    ) -> Result<Response<ScatterRegionResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, operators::scatter).await
    }

    async fn get_operator(
        &self,
        request: Request<GetOperatorRequest>,
    ) -> Result<Response<GetOperatorResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, operators::operator).await
    }

    async fn get_gc_safe_point(
        &self,
        request: Request<GetGcSafePointRequest>,
    ) -> Result<Response<GetGcSafePointResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, safe_points::gc).await
    }

    async fn update_gc_safe_point(
        &self,
        request: Request<UpdateGcSafePointRequest>,
    ) -> Result<Response<UpdateGcSafePointResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, safe_points::update_gc).await
    }

    async fn update_service_gc_safe_point(
        &self,
        request: Request<UpdateServiceGcSafePointRequest>,
    ) -> Result<Response<UpdateServiceGcSafePointResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, safe_points::update_service).await
    }

    async fn get_gc_state(&self, request: Request<GetGcStateRequest>) -> Result<Response<GetGcStateResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, safe_points::state).await
    }

    async fn advance_txn_safe_point(
        &self,
        request: Request<AdvanceTxnSafePointRequest>,
    ) -> Result<Response<AdvanceTxnSafePointResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, safe_points::advance_txn).await
    }

    async fn advance_gc_safe_point(
        &self,
        request: Request<AdvanceGcSafePointRequest>,
    ) -> Result<Response<AdvanceGcSafePointResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, safe_points::advance_gc).await
    }

    async fn set_gc_barrier(
        &self,
        request: Request<SetGcBarrierRequest>,
    ) -> Result<Response<SetGcBarrierResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, safe_points::set_barrier).await
    }

    async fn delete_gc_barrier(
        &self,
        request: Request<DeleteGcBarrierRequest>,
    ) -> Result<Response<DeleteGcBarrierResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, safe_points::delete_barrier).await
    }

    async fn report_min_resolved_ts(
        &self,
        request: Request<ReportMinResolvedTsRequest>,
    ) -> Result<Response<ReportMinResolvedTsResponse>, Status> {
        self.bridge.call(CoordinatorRequest::Other, request, stores::min_resolved_timestamp).await
    }
}
