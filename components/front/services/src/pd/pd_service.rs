//! Implements the gRPC service `pdpb.PD`. The table at the end maps each unary call to its handler.

use metadata::contract::safe_point::COLLECTOR;
use observe::metrics::coordinator::CoordinatorRequest;
use proto::pdpb::pd_server::Pd;
use proto::pdpb::*;
use rights::Need;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use types::frozen_words::NOT_LEADER;

use super::exchange::hold;
use super::forward::Conversation;
use super::heartbeat::HeartbeatExchange;
use super::refusal::status;
use super::regions::QueryExchange;
use super::services::PdServices;
use super::timestamps::TimestampExchange;
use super::wrong_kind::{LookUp, Watched};
use super::{operators, regions, safe_points, stores, timestamps};
use crate::access::{Access, denied};

/// Implements the service. Each row is a call with one answer: its messages, its label in the metrics, and its handler.
macro_rules! pd {
    ($($call:ident($request:ident) -> $response:ident = $label:ident, $handler:path;)*) => {
        #[tonic::async_trait]
        impl Pd for PdServices {
            async fn tso(
                &self,
                requests: Request<Streaming<TsoRequest>>,
            ) -> Result<Response<BoxStream<TsoResponse>>, Status> {
                let conversation = Conversation::begin(&self.bridge, requests.metadata(), requests.extensions()).await?;
                let access = Access::of(requests.extensions());
                let watched = requests.extensions().get::<Watched>().cloned();
                Ok(hold(TimestampExchange { conversation, access, watched, requests: requests.into_inner() }))
            }

            async fn query_region(
                &self,
                requests: Request<Streaming<QueryRegionRequest>>,
            ) -> Result<Response<BoxStream<QueryRegionResponse>>, Status> {
                let conversation = Conversation::begin(&self.bridge, requests.metadata(), requests.extensions()).await?;
                Ok(hold(QueryExchange { conversation, requests: requests.into_inner() }))
            }

            async fn region_heartbeat(
                &self,
                reports: Request<Streaming<RegionHeartbeatRequest>>,
            ) -> Result<Response<BoxStream<RegionHeartbeatResponse>>, Status> {
                let cluster = self.bridge.cluster().await.map_err(|error| status(&error))?;
                Ok(hold(HeartbeatExchange::new(self.bridge.clone(), cluster, reports.into_inner(), self.keepalive_interval)))
            }

            async fn report_buckets(
                &self,
                reports: Request<Streaming<ReportBucketsRequest>>,
            ) -> Result<Response<ReportBucketsResponse>, Status> {
                regions::report_buckets(self.bridge.clone(), reports.into_inner()).await.map(Response::new)
            }

            async fn get_members(&self, request: Request<GetMembersRequest>) -> Result<Response<GetMembersResponse>, Status> {
                // There is a successor once the coordinator has moved from this process into the stores. Idle clients
                // know only this address, so tell them the new members.
                if let Some(successor) = (self.successor)() {
                    let members = successor.get_members().await;
                    self.bridge.note_search();
                    return members.map(Response::new).map_err(|error| Status::unavailable(format!("{NOT_LEADER}: {error}")));
                }
                self.bridge.call(CoordinatorRequest::Members, request, stores::members).await
            }

            async fn get_region(&self, request: Request<GetRegionRequest>) -> Result<Response<GetRegionResponse>, Status> {
                let look_up = LookUp::new(&request.get_ref().region_key, request.metadata());
                Ok(look_up.adapt(self.bridge.call(CoordinatorRequest::Region, request, regions::by_key).await?))
            }

            async fn update_service_gc_safe_point(
                &self,
                request: Request<UpdateServiceGcSafePointRequest>,
            ) -> Result<Response<UpdateServiceGcSafePointResponse>, Status> {
                // The service `gc_worker` does not hold GC back, but advances the safe point. So it needs root.
                if request.get_ref().service_id == COLLECTOR {
                    Access::of(request.extensions()).authorize(Need::Root).map_err(denied)?;
                }
                self.bridge.call(CoordinatorRequest::Other, request, safe_points::update_service).await
            }

            $(
                async fn $call(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                    self.bridge.call(CoordinatorRequest::$label, request, $handler).await
                }
            )*
        }
    };
}

pd! {
    get_cluster_info(GetClusterInfoRequest) -> GetClusterInfoResponse = Members, stores::cluster_info;
    get_min_ts(GetMinTsRequest) -> GetMinTsResponse = Timestamp, timestamps::min_timestamp;
    is_bootstrapped(IsBootstrappedRequest) -> IsBootstrappedResponse = Bootstrap, stores::is_bootstrapped;
    bootstrap(BootstrapRequest) -> BootstrapResponse = Bootstrap, stores::bootstrap;
    alloc_id(AllocIdRequest) -> AllocIdResponse = AllocId, stores::allocate_ids;
    get_cluster_config(GetClusterConfigRequest) -> GetClusterConfigResponse = Other, stores::cluster_config;
    put_store(PutStoreRequest) -> PutStoreResponse = Store, stores::put_store;
    get_store(GetStoreRequest) -> GetStoreResponse = Store, stores::store;
    get_all_stores(GetAllStoresRequest) -> GetAllStoresResponse = Store, stores::all_stores;
    store_heartbeat(StoreHeartbeatRequest) -> StoreHeartbeatResponse = StoreHeartbeat, stores::heartbeat;
    get_prev_region(GetRegionRequest) -> GetRegionResponse = Region, regions::by_next_key;
    get_region_by_id(GetRegionByIdRequest) -> GetRegionResponse = Region, regions::by_id;
    scan_regions(ScanRegionsRequest) -> ScanRegionsResponse = Region, regions::scan_routes;
    batch_scan_regions(BatchScanRegionsRequest) -> BatchScanRegionsResponse = Region, regions::batch_scan;
    ask_split(AskSplitRequest) -> AskSplitResponse = Other, operators::ask_split;
    report_split(ReportSplitRequest) -> ReportSplitResponse = Other, operators::report_split;
    split_and_scatter_regions(SplitAndScatterRegionsRequest) -> SplitAndScatterRegionsResponse = Other, operators::split_and_scatter;
    ask_batch_split(AskBatchSplitRequest) -> AskBatchSplitResponse = Other, operators::ask_batch_split;
    report_batch_split(ReportBatchSplitRequest) -> ReportBatchSplitResponse = Other, operators::report_batch_split;
    split_regions(SplitRegionsRequest) -> SplitRegionsResponse = Other, operators::split;
    scatter_region(ScatterRegionRequest) -> ScatterRegionResponse = Other, operators::scatter;
    get_operator(GetOperatorRequest) -> GetOperatorResponse = Other, operators::operator;
    get_gc_safe_point(GetGcSafePointRequest) -> GetGcSafePointResponse = Other, safe_points::gc;
    update_gc_safe_point(UpdateGcSafePointRequest) -> UpdateGcSafePointResponse = Other, safe_points::update_gc;
    get_gc_state(GetGcStateRequest) -> GetGcStateResponse = Other, safe_points::state;
    advance_txn_safe_point(AdvanceTxnSafePointRequest) -> AdvanceTxnSafePointResponse = Other, safe_points::advance_txn;
    advance_gc_safe_point(AdvanceGcSafePointRequest) -> AdvanceGcSafePointResponse = Other, safe_points::advance_gc;
    set_gc_barrier(SetGcBarrierRequest) -> SetGcBarrierResponse = Other, safe_points::set_barrier;
    delete_gc_barrier(DeleteGcBarrierRequest) -> DeleteGcBarrierResponse = Other, safe_points::delete_barrier;
    report_min_resolved_ts(ReportMinResolvedTsRequest) -> ReportMinResolvedTsResponse = Other, stores::min_resolved_timestamp;
}
