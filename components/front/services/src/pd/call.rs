//! The steps that all unary PD calls share: the check of the cluster id, the header of the answer, and the metrics.

use observe::metrics::coordinator::CoordinatorRequest;
use proto::pdpb::*;
use proto::{keyspacepb, pdpb};
use tonic::{Request, Response, Status};
use types::ClusterId;
use types::frozen_words::MISMATCH_CLUSTER_ID;

use super::bridge::Bridge;
use super::refusal::Refusal;

/// A request with a header.
pub(super) trait RequestMessage: Send + 'static {
    /// Returns the cluster id in the request's header, or zero if it is missing. Returns `None` for a request that need
    /// not name its cluster.
    fn cluster(&self) -> Option<u64> {
        None
    }
}

/// An answer with a header.
pub(super) trait Answered: Default + Send + 'static {
    /// Sets the header.
    fn set_header(&mut self, header: ResponseHeader);
}

macro_rules! request_messages {
    ($($message:ty,)*) => {
        $(impl RequestMessage for $message {
            fn cluster(&self) -> Option<u64> {
                Some(self.header.as_ref().map_or(0, |header| header.cluster_id))
            }
        })*
    };
}

macro_rules! answered {
    ($($message:ty,)*) => {
        $(impl Answered for $message {
            fn set_header(&mut self, header: ResponseHeader) {
                self.header = Some(header);
            }
        })*
    };
}

impl RequestMessage for GetMembersRequest {}
impl RequestMessage for GetClusterInfoRequest {}

request_messages! {
    TsoRequest, GetMinTsRequest, IsBootstrappedRequest, BootstrapRequest, AllocIdRequest, GetClusterConfigRequest,
    PutStoreRequest, GetStoreRequest, GetAllStoresRequest, StoreHeartbeatRequest, RegionHeartbeatRequest,
    GetRegionRequest, GetRegionByIdRequest, QueryRegionRequest, ScanRegionsRequest, BatchScanRegionsRequest,
    AskSplitRequest, ReportSplitRequest, SplitAndScatterRegionsRequest, AskBatchSplitRequest, ReportBatchSplitRequest, ReportBucketsRequest, SplitRegionsRequest, ScatterRegionRequest,
    GetOperatorRequest, GetGcSafePointRequest, UpdateGcSafePointRequest, UpdateServiceGcSafePointRequest,
    GetGcStateRequest, AdvanceTxnSafePointRequest, AdvanceGcSafePointRequest, ReportMinResolvedTsRequest,
    SetGcBarrierRequest, DeleteGcBarrierRequest, keyspacepb::LoadKeyspaceRequest,
}

answered! {
    GetMembersResponse, GetClusterInfoResponse, TsoResponse, GetMinTsResponse, IsBootstrappedResponse,
    BootstrapResponse, AllocIdResponse, GetClusterConfigResponse, PutStoreResponse, GetStoreResponse,
    GetAllStoresResponse, StoreHeartbeatResponse, RegionHeartbeatResponse, GetRegionResponse, QueryRegionResponse,
    ScanRegionsResponse, BatchScanRegionsResponse, AskSplitResponse, ReportSplitResponse,
    SplitAndScatterRegionsResponse, AskBatchSplitResponse, ReportBatchSplitResponse,
    ReportBucketsResponse, SplitRegionsResponse, ScatterRegionResponse, GetOperatorResponse, GetGcSafePointResponse,
    UpdateGcSafePointResponse, UpdateServiceGcSafePointResponse, GetGcStateResponse, AdvanceTxnSafePointResponse,
    AdvanceGcSafePointResponse, ReportMinResolvedTsResponse, SetGcBarrierResponse, DeleteGcBarrierResponse,
    keyspacepb::LoadKeyspaceResponse,
}

/// Refuses a request that is meant for another cluster.
pub(super) fn check_cluster(request: &impl RequestMessage, cluster: ClusterId) -> Result<(), Status> {
    request.cluster().map_or(Ok(()), |asked| check_cluster_id(asked, cluster))
}

/// Refuses the id of another cluster.
pub(super) fn check_cluster_id(asked: u64, cluster: ClusterId) -> Result<(), Status> {
    if asked == cluster.0 {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "{MISMATCH_CLUSTER_ID}: the request is for cluster {asked}, this is cluster {cluster}; check the address"
    )))
}

/// Builds the header of an answer. After a success it has no error at all, not even "OK".
pub(super) fn header(cluster: ClusterId, error: Option<pdpb::Error>) -> ResponseHeader {
    ResponseHeader { cluster_id: cluster.0, error }
}

/// Builds the answer for an outcome. A refusal goes into the answer's header, or fails the call.
pub(super) fn answer<A: Answered>(cluster: ClusterId, outcome: Result<A, Refusal>) -> Result<A, Status> {
    let (mut answer, error) = match outcome {
        Ok(answer) => (answer, None),
        Err(Refusal::Header(error)) => (A::default(), Some(error)),
        Err(Refusal::Call(status)) => return Err(status),
    };
    answer.set_header(header(cluster, error));
    Ok(answer)
}

impl Bridge {
    /// Answers a unary call. Checks that this coordinator serves, and that the request is for its cluster. `handle`
    /// does the rest.
    pub(super) async fn call<Q, A, F>(
        &self,
        kind: CoordinatorRequest,
        request: Request<Q>,
        handle: impl FnOnce(Self, Q) -> F,
    ) -> Result<Response<A>, Status>
    where
        Q: RequestMessage,
        A: Answered,
        F: Future<Output = Result<A, Refusal>>,
    {
        let measure = self.measure(kind);
        let request = request.into_inner();
        let admitted = self.admit(&request).await.inspect_err(|_| measure.failed());
        let cluster = admitted?;
        let outcome = handle(self.clone(), request).await.inspect_err(|_| measure.failed());
        answer(cluster, outcome).map(Response::new)
    }

    async fn admit(&self, request: &impl RequestMessage) -> Result<ClusterId, Status> {
        // The cluster's id never changes, so the answer of a deposed leader is right too.
        let cluster =
            self.look_up(|view| Ok(view.cluster_id())).await.map_err(|error| super::refusal::status(&error))?;
        check_cluster(request, cluster)?;
        Ok(cluster)
    }
}
