//! Implements the gRPC trait of `tikvpb.Tikv`, and adds a store's services to the routes of its port. The table at the
//! end lists each unary call as raw, transactional or not served.

use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use observe::ServerMetrics;
use observe::metrics::server::RequestType;
use proto::backup::exports_server::ExportsServer;
use proto::feed::feed_server::FeedServer;
use proto::kvrpcpb::*;
use proto::tikvpb::tikv_server::{Tikv, TikvServer};
use proto::tikvpb::{
    BatchCommandsRequest, BatchCommandsResponse, BroadcastTxnStatusResponse, CoprocessorRefusal, KeyRefusal,
    StoreRefusal, TextRefusal, UnreadRequest,
};
use proto::txn::layers_server::LayersServer;
use store::StoreHandle;
use tonic::codegen::BoxStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::batch::BatchStream;
use super::evaluate::Evaluator;
use super::feed::{self, FeedService};
use super::forward::Forwarder;
use super::grpc::Guarded;
use super::header::WrongCluster;
use super::limits::SharedBounds;
use super::limits::deadline;
use super::limits::intake::Intake;
use super::limits::outgoing::{Reservations, delivery, with_reservations};
use super::moves::Splits;
use super::raw::export::ExportsService;
use super::raw::plan::RawRequest;
use super::txn::{LayersService, Transactions, destroy_range, safe_ts};
use super::{split, unserved};
use crate::access::{Access, Authorizer};
use crate::activity::Activity;
use crate::config::KvConfig;

/// Serves `tikvpb.Tikv` for one store.
pub struct TikvService {
    evaluator: Arc<Evaluator>,
    splits: Splits,
    health: HealthFeedbacks,
    intake: Arc<Intake>,
}

impl TikvService {
    /// Creates the service of a store. `splits` splits its regions. `transactions` may be `None` only for a store of a
    /// raw (non-transactional) cluster.
    pub fn new(
        store: StoreHandle,
        splits: Splits,
        transactions: Option<Transactions>,
        config: KvConfig,
        metrics: Arc<ServerMetrics>,
        activity: Arc<Activity>,
        authorizer: Authorizer,
    ) -> Self {
        let kind = splits.kind_check().clone();
        let evaluator = Arc::new(Evaluator::new(store, kind, transactions, config, metrics, activity, authorizer));
        let health = HealthFeedbacks { evaluator: Arc::clone(&evaluator), last: Arc::default() };
        Self { evaluator, splits, health, intake: Intake::new(config.max_message_bytes) }
    }

    /// Returns the service's limits, so that another port of the store can share them.
    pub fn bounds(&self) -> SharedBounds {
        let Evaluator { admission, answers, fairness, .. } = &*self.evaluator;
        SharedBounds {
            intake: Arc::clone(&self.intake),
            admission: Arc::clone(admission),
            fairness: Arc::clone(fairness),
            answers: Arc::clone(answers),
        }
    }

    /// Adds this service to `routes`, together with the services for other stores and our clients, for backups and for
    /// watches. All share the store's limits. A message may have up to [`KvConfig::max_message_bytes`], and the
    /// requests in it are checked against smaller limits.
    pub fn add_to(self, routes: Routes, forwarder: Option<Forwarder>) -> Routes {
        let evaluator = Arc::clone(&self.evaluator);
        let limit = evaluator.config.max_message_bytes;
        let intake = Arc::clone(&self.intake);
        let answers = Arc::clone(&evaluator.answers);
        let layers = LayersServer::new(LayersService(Arc::clone(&evaluator))).max_decoding_message_size(limit);
        let feed = FeedServer::new(FeedService::new(Arc::clone(&evaluator)))
            .max_decoding_message_size(feed::MAX_REQUEST_BYTES);
        let exports = ExportsServer::new(ExportsService(evaluator));
        let tikv = TikvServer::new(self).max_decoding_message_size(limit);
        let forwarder = forwarder.map(Arc::new);
        routes
            .add_service(Guarded {
                service: layers,
                intake: intake.clone(),
                answers: answers.clone(),
                forwarder: forwarder.clone(),
            })
            .add_service(Guarded {
                service: exports,
                intake: intake.clone(),
                answers: answers.clone(),
                forwarder: None,
            })
            .add_service(Guarded { service: feed, intake: intake.clone(), answers: answers.clone(), forwarder: None })
            .add_service(Guarded { service: tikv, intake, answers, forwarder })
    }

    /// Returns the `BatchCommands` stream that answers the requests of `inbound`.
    pub(super) fn open_stream<S>(&self, inbound: S, access: Access) -> BatchStream<S> {
        BatchStream::new(Arc::clone(&self.evaluator), self.health.clone(), inbound, access)
    }

    /// Serves a transactional request that has come as a unary call. This function is not generic, so that it is
    /// compiled once for all types of requests.
    async fn transact(
        &self,
        request: mvcc::Request,
        left: Option<Duration>,
        access: Access,
    ) -> Result<(mvcc::Answer, Reservations), Status> {
        let (deliver, delivered) = delivery();
        self.evaluator.transact(request, left, &access, deliver)?;
        let (answer, reservations) = delivered.await;
        Ok((answer.map_err(|unknown| Status::unavailable(unknown.to_string()))?, reservations))
    }
}

impl Evaluator {
    /// Serves a raw request that has come as a unary call.
    pub(super) async fn serve<C: RawRequest>(
        self: &Arc<Self>,
        request: Request<C>,
    ) -> Result<Response<C::Response>, Status> {
        let left = deadline::left(request.extensions())?;
        let (deliver, delivered) = delivery();
        let access = Access::of(request.extensions());
        self.evaluate(request.into_inner(), left, &access, identity, deliver)?;
        let (response, reservations) = delivered.await;
        Ok(with_reservations(response, reservations))
    }
}

impl From<WrongCluster> for Status {
    fn from(error: WrongCluster) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

/// Builds TiKV's `HealthFeedback` messages. Each has a higher sequence number, so that a client knows which one is the
/// newest.
#[derive(Clone)]
pub(super) struct HealthFeedbacks {
    evaluator: Arc<Evaluator>,
    last: Arc<AtomicU64>,
}

impl HealthFeedbacks {
    pub(super) fn next(&self) -> GetHealthFeedbackResponse {
        let feedback = HealthFeedback {
            store_id: self.evaluator.store_id().0,
            feedback_seq_no: self.last.fetch_add(1, Ordering::Relaxed) + 1,
            slow_score: self.evaluator.slow_score(),
        };
        GetHealthFeedbackResponse { health_feedback: Some(feedback), ..GetHealthFeedbackResponse::default() }
    }
}

/// Returns a stream with one answer.
fn once<T: Send + 'static>(answer: T) -> BoxStream<T> {
    Box::pin(futures::stream::iter([Ok(answer)]))
}

macro_rules! tikv {
    (
        raw { $($served:ident($request:ident) -> $response:ident;)* }
        transactional { $($method:ident($command:ident) -> $answer:ident;)* }
        unserved { $($call:ident($unread:ident) -> $refusal:ty = $refuse:expr;)* }
    ) => {
        #[tonic::async_trait]
        impl Tikv for TikvService {
            $(
                async fn $served(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                    self.evaluator.serve(request).await
                }
            )*

            $(
                async fn $method(&self, request: Request<$command>) -> Result<Response<$answer>, Status> {
                    let left = deadline::left(request.extensions())?;
                    let access = Access::of(request.extensions());
                    let (answer, reservations) = self.transact(request.into_inner().into(), left, access).await?;
                    let response = <$command as mvcc::Command>::response(answer);
                    Ok(with_reservations(response.expect("an answer is of its request's kind"), reservations))
                }
            )*

            $(
                async fn $call(&self, _: Request<$unread>) -> Result<Response<$refusal>, Status> {
                    self.evaluator.metrics.failures[RequestType::Other].inc();
                    Ok(Response::new($refuse))
                }
            )*

            async fn broadcast_txn_status(
                &self,
                _: Request<UnreadRequest>,
            ) -> Result<Response<BroadcastTxnStatusResponse>, Status> {
                Ok(Response::new(BroadcastTxnStatusResponse {}))
            }

            async fn unsafe_destroy_range(
                &self,
                request: Request<UnsafeDestroyRangeRequest>,
            ) -> Result<Response<UnsafeDestroyRangeResponse>, Status> {
                deadline::left(request.extensions())?;
                let access = Access::of(request.extensions());
                let request = request.into_inner();
                self.evaluator.check_cluster(request.context.as_ref())?;
                Ok(Response::new(destroy_range(&self.evaluator, &access, request).await))
            }

            async fn get_store_safe_ts(
                &self,
                _: Request<StoreSafeTsRequest>,
            ) -> Result<Response<StoreSafeTsResponse>, Status> {
                Ok(Response::new(StoreSafeTsResponse { safe_ts: safe_ts(&self.evaluator).await.get() }))
            }

            async fn split_region(
                &self,
                request: Request<SplitRegionRequest>,
            ) -> Result<Response<SplitRegionResponse>, Status> {
                deadline::left(request.extensions())?;
                let access = Access::of(request.extensions());
                let request = request.into_inner();
                self.evaluator.check_cluster(request.context.as_ref())?;
                Ok(Response::new(split::split(&self.evaluator, &self.splits, &access, request).await))
            }

            async fn get_health_feedback(
                &self,
                _: Request<GetHealthFeedbackRequest>,
            ) -> Result<Response<GetHealthFeedbackResponse>, Status> {
                Ok(Response::new(self.health.next()))
            }

            async fn batch_commands(
                &self,
                request: Request<Streaming<BatchCommandsRequest>>,
            ) -> Result<Response<BoxStream<BatchCommandsResponse>>, Status> {
                let access = Access::of(request.extensions());
                let stream = self.open_stream(request.into_inner(), access);
                let reservations = stream.reservations();
                Ok(with_reservations(Box::pin(stream), reservations))
            }
        }
    };
}

tikv! {
    raw {
        raw_get(RawGetRequest) -> RawGetResponse;
        raw_batch_get(RawBatchGetRequest) -> RawBatchGetResponse;
        raw_put(RawPutRequest) -> RawPutResponse;
        raw_batch_put(RawBatchPutRequest) -> RawBatchPutResponse;
        raw_delete(RawDeleteRequest) -> RawDeleteResponse;
        raw_batch_delete(RawBatchDeleteRequest) -> RawBatchDeleteResponse;
        raw_scan(RawScanRequest) -> RawScanResponse;
        raw_batch_scan(RawBatchScanRequest) -> RawBatchScanResponse;
        raw_delete_range(RawDeleteRangeRequest) -> RawDeleteRangeResponse;
        raw_get_key_ttl(RawGetKeyTtlRequest) -> RawGetKeyTtlResponse;
        raw_compare_and_swap(RawCasRequest) -> RawCasResponse;
        raw_checksum(RawChecksumRequest) -> RawChecksumResponse;
        raw_coprocessor(RawCoprocessorRequest) -> RawCoprocessorResponse;
    }
    transactional {
        kv_get(GetRequest) -> GetResponse;
        kv_scan(ScanRequest) -> ScanResponse;
        kv_prewrite(PrewriteRequest) -> PrewriteResponse;
        kv_pessimistic_lock(PessimisticLockRequest) -> PessimisticLockResponse;
        kv_pessimistic_rollback(PessimisticRollbackRequest) -> PessimisticRollbackResponse;
        kv_txn_heart_beat(TxnHeartBeatRequest) -> TxnHeartBeatResponse;
        kv_check_txn_status(CheckTxnStatusRequest) -> CheckTxnStatusResponse;
        kv_check_secondary_locks(CheckSecondaryLocksRequest) -> CheckSecondaryLocksResponse;
        kv_commit(CommitRequest) -> CommitResponse;
        kv_cleanup(CleanupRequest) -> CleanupResponse;
        kv_batch_get(BatchGetRequest) -> BatchGetResponse;
        kv_batch_rollback(BatchRollbackRequest) -> BatchRollbackResponse;
        kv_scan_lock(ScanLockRequest) -> ScanLockResponse;
        kv_resolve_lock(ResolveLockRequest) -> ResolveLockResponse;
        kv_delete_range(DeleteRangeRequest) -> DeleteRangeResponse;
    }
    unserved {
        kv_gc(GcRequest) -> GcResponse = unserved::gc();
        kv_import(UnreadRequest) -> TextRefusal = unserved::import();
        kv_prepare_flashback_to_version(UnreadRequest) -> TextRefusal = unserved::flashback();
        kv_flashback_to_version(UnreadRequest) -> TextRefusal = unserved::flashback();
        kv_flush(UnreadRequest) -> KeyRefusal = unserved::pipelining();
        kv_buffer_batch_get(UnreadRequest) -> KeyRefusal = unserved::pipelining();
        coprocessor(UnreadRequest) -> CoprocessorRefusal = unserved::coprocessor();
        coprocessor_stream(UnreadRequest) -> BoxStream<CoprocessorRefusal> = once(unserved::coprocessor());
        batch_coprocessor(UnreadRequest) -> BoxStream<TextRefusal> = once(unserved::batch_coprocessor());
        mvcc_get_by_key(UnreadRequest) -> TextRefusal = unserved::versions();
        mvcc_get_by_start_ts(UnreadRequest) -> TextRefusal = unserved::versions();
        get_lock_wait_info(UnreadRequest) -> TextRefusal = unserved::lock_waits();
        get_lock_wait_history(UnreadRequest) -> TextRefusal = unserved::lock_waits();
        register_lock_observer(UnreadRequest) -> StoreRefusal = unserved::lock_observer();
        check_lock_observer(UnreadRequest) -> StoreRefusal = unserved::lock_observer();
        remove_lock_observer(UnreadRequest) -> StoreRefusal = unserved::lock_observer();
        physical_scan_lock(UnreadRequest) -> StoreRefusal = unserved::lock_observer();
    }
}
