//! The service `raftyard.coordinator.Coordinator`, with the calls that PD's protocol lacks:
//!
//! - `GetLayout` and `ConfirmBootstrap` give a new store its first regions, the *layout* (D14).
//! - `DecideKind` decides whether the cluster is raw or transactional (T21).
//! - `AdvanceHistory` moves a separate GC safe point, which holds only for the keys written by etcd's API (E15).
//! - `ChangeRole` makes the cluster a primary, or a standby that only takes copies of a primary cluster's writes (M8).

use metadata::{Change, LayoutAnswer};
use observe::metrics::coordinator::CoordinatorRequest;
use proto::coordinator::coordinator_server::Coordinator;
use proto::coordinator::{
    AdvanceHistoryRequest, AdvanceHistoryResponse, ChangeRoleRequest, ClusterRole, ConfirmBootstrapRequest,
    ConfirmBootstrapResponse, DecideKindRequest, DecideKindResponse, GetLayoutRequest, GetLayoutResponse,
};
use proto::metapb;
use rights::Need;
use slog::info;
use tonic::{Request, Response, Status};
use types::{ClusterKind, InstanceId, RoleChange, StoreId, Timestamp};

use super::bridge::Bridge;
use super::call::check_cluster_id;
use super::refusal::status;
use crate::access::{Access, denied};

/// Serves `raftyard.coordinator.Coordinator`.
pub(super) struct LayoutService(pub(super) Bridge);

impl LayoutService {
    async fn check_cluster(&self, asked: u64) -> Result<(), Status> {
        let cluster = self.0.cluster().await.map_err(|error| status(&error))?;
        check_cluster_id(asked, cluster)
    }

    async fn layout(&self, request: GetLayoutRequest) -> Result<GetLayoutResponse, Status> {
        self.check_cluster(request.cluster_id).await?;
        let store = StoreId(request.store_id);
        let instance = InstanceId(request.instance);
        let layout = self.0.ask(|reply| Change::GetLayout { store, instance, reply }).await;
        match layout.map_err(|error| status(&error))? {
            LayoutAnswer::Waiting { joined, expected } => {
                let joined = joined as u32;
                let expected = expected as u32;
                Ok(GetLayoutResponse { joined, expected, ..GetLayoutResponse::default() })
            }
            LayoutAnswer::Ready { regions } => {
                let regions = regions.iter().map(metapb::Region::from).collect();
                Ok(GetLayoutResponse { ready: true, regions, ..GetLayoutResponse::default() })
            }
        }
    }

    async fn confirm(&self, request: ConfirmBootstrapRequest) -> Result<ConfirmBootstrapResponse, Status> {
        self.check_cluster(request.cluster_id).await?;
        let store = StoreId(request.store_id);
        let instance = InstanceId(request.instance);
        let confirmed = self.0.ask(|reply| Change::ConfirmBootstrap { store, instance, reply }).await;
        confirmed.map_err(|error| status(&error))?;
        info!(self.0.logger(), "store bootstrapped"; "store_id" => store.0, "instance" => instance.0);
        Ok(ConfirmBootstrapResponse {})
    }

    async fn decide(&self, request: DecideKindRequest) -> Result<DecideKindResponse, Status> {
        self.check_cluster(request.cluster_id).await?;
        // The kind can never be changed. So an empty field is an error here, and does not default to raw.
        let wanted = ClusterKind::from_name(&request.wish);
        let wanted = wanted.ok_or_else(|| Status::invalid_argument("the wish must be raw, txn or open"))?;
        let kind = self.0.ask(|reply| Change::DecideKind { wanted, reply }).await.map_err(|error| status(&error))?;
        Ok(DecideKindResponse { kind: kind.to_string() })
    }

    async fn advance(&self, request: AdvanceHistoryRequest) -> Result<AdvanceHistoryResponse, Status> {
        self.check_cluster(request.cluster_id).await?;
        let target = Timestamp(request.target);
        self.0.ask(|reply| Change::AdvanceHistory { target, reply }).await.map_err(|error| status(&error))?;
        Ok(AdvanceHistoryResponse {})
    }

    async fn change(&self, request: ChangeRoleRequest) -> Result<ClusterRole, Status> {
        self.check_cluster(request.cluster_id).await?;
        let role = request.role.ok_or_else(|| Status::invalid_argument("the change has no role"))?.into();
        let change = RoleChange { expected: Timestamp(request.expected), role, above: request.above.map(Timestamp) };
        let after = self.0.ask(|reply| Change::ChangeRole { change, reply }).await.map_err(|error| status(&error))?;
        if after == role && role.epoch != change.expected {
            info!(self.0.logger(), "the cluster has a new epoch"; "epoch" => %role.epoch, "is_standby" => role.is_standby());
        }
        Ok(after.into())
    }
}

#[tonic::async_trait]
impl Coordinator for LayoutService {
    async fn get_layout(&self, request: Request<GetLayoutRequest>) -> Result<Response<GetLayoutResponse>, Status> {
        // This call binds a new store's id to its disk (D14), so it needs root. A call without a cluster id needs no
        // right, because it always fails the check of the cluster. Clients send it only to learn whether the call
        // exists.
        if request.get_ref().cluster_id != 0 {
            Access::of(request.extensions()).authorize(Need::Root).map_err(denied)?;
        }
        let measure = self.0.measure(CoordinatorRequest::Bootstrap);
        self.layout(request.into_inner()).await.inspect_err(|_| measure.failed()).map(Response::new)
    }

    async fn decide_kind(&self, request: Request<DecideKindRequest>) -> Result<Response<DecideKindResponse>, Status> {
        let measure = self.0.measure(CoordinatorRequest::Other);
        self.decide(request.into_inner()).await.inspect_err(|_| measure.failed()).map(Response::new)
    }

    async fn advance_history(
        &self,
        request: Request<AdvanceHistoryRequest>,
    ) -> Result<Response<AdvanceHistoryResponse>, Status> {
        let measure = self.0.measure(CoordinatorRequest::Other);
        self.advance(request.into_inner()).await.inspect_err(|_| measure.failed()).map(Response::new)
    }

    async fn change_role(&self, request: Request<ChangeRoleRequest>) -> Result<Response<ClusterRole>, Status> {
        let measure = self.0.measure(CoordinatorRequest::Other);
        self.change(request.into_inner()).await.inspect_err(|_| measure.failed()).map(Response::new)
    }

    async fn confirm_bootstrap(
        &self,
        request: Request<ConfirmBootstrapRequest>,
    ) -> Result<Response<ConfirmBootstrapResponse>, Status> {
        let measure = self.0.measure(CoordinatorRequest::Bootstrap);
        self.confirm(request.into_inner()).await.inspect_err(|_| measure.failed()).map(Response::new)
    }
}
