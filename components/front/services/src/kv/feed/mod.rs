//! The service `raftyard.feed.Feed`: a change feed of committed transactions, like TiKV's CDC (W18 to W20).
//!
//! A watch must poll the leaders of all its regions, and merge their commits up to a resolved ts. That code, the
//! *reader*, is in the crate `txn`. Without this service, a client in another language would have to implement it
//! again. For example, a Go program opens one stream for the prefix `orders/` at any server. That server runs the
//! reader, and sends batches of changes. Each response has a *cursor*, from which the client can resume. The call
//! `Hold` sets a named service GC safe point, which keeps the history after a cursor.
//!
//! Invariants:
//! - A reader runs only while gRPC has room to send on its stream. If a client reads nothing for a while, the server
//!   drops the reader, and later opens a new one at the cursor.
//! - The server keeps no state that a client needs: a cursor works at every server.
//!
//! Reading order: this file, `stream`, `messages`.

mod messages;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use node::agent::Purpose;
use proto::feed::feed_server::Feed;
use proto::feed::{HoldRequest, HoldResponse, WatchRequest, WatchResponse};
use rights::Need;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use txn::watch::{Cursor, Hold, Spare};
use types::{ClusterKind, Timestamp};

use self::messages::{WatchParameters, status_of};
use self::stream::{Opener, WatchStream};
use super::evaluate::Evaluator;
use super::limits::outgoing::with_reservations;
use super::moves::ask;
use super::txn::Transactions;
use crate::access::Access;
use crate::notices::authorize_watch;

/// The largest request: two keys and a cursor, which has keys too.
pub(super) const MAX_REQUEST_BYTES: usize = 128 << 10;

/// Serves `raftyard.feed.Feed` for one store.
pub(super) struct FeedService {
    evaluator: Arc<Evaluator>,
    spare: Spare,
}

#[tonic::async_trait]
impl Feed for FeedService {
    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<BoxStream<WatchResponse>>, Status> {
        let mut access = Access::of(request.extensions());
        let transactions = self.transactions(!access.rights().allows(Need::Writer)).await?;
        let WatchParameters { range, start, options } =
            WatchParameters::read(request.into_inner(), self.spare.account())?;
        // Authorize only now, because the range may have come from a cursor. The reader refuses a cursor of any other
        // range.
        authorize_watch(&mut access, &range)?;
        let place = transactions.streams().enter(&access, &self.evaluator.metrics)?;
        let cluster = self.evaluator.store().ident().cluster;
        let opener = Opener { transactions: transactions.clone(), cluster, range, options };
        let stream = WatchStream::open(opener, start, place, access, Arc::clone(&self.evaluator)).await?;
        let reservations = stream.reservations();
        Ok(with_reservations(Box::pin(stream), reservations))
    }

    async fn hold(&self, request: Request<HoldRequest>) -> Result<Response<HoldResponse>, Status> {
        let client = self.transactions(false).await?.client();
        let HoldRequest { name, cursor, ttl_seconds, lasts_until } = request.into_inner();
        if cursor.is_empty() {
            client.remove_hold(&name).await.map_err(status_of)?;
            return Ok(Response::new(HoldResponse::default()));
        }
        let cursor = Cursor::from_bytes(&cursor).map_err(status_of)?;
        messages::check_cluster(&cursor, self.evaluator.store().ident().cluster)?;
        let hold = Hold::new(name);
        let hold = if ttl_seconds == 0 { hold } else { hold.lasting(Duration::from_secs(ttl_seconds)) };
        let lasts_until =
            client.renew_hold(&hold, cursor.timestamp(), Timestamp(lasts_until)).await.map_err(status_of)?;
        Ok(Response::new(HoldResponse { lasts_until: lasts_until.get() }))
    }
}

impl FeedService {
    pub(super) fn new(evaluator: Arc<Evaluator>) -> Self {
        Self { spare: Spare::new(evaluator.config.max_answer_bytes), evaluator }
    }

    /// Returns the store's transactions, or the reason why this cluster has none. A new cluster is *open*: its kind
    /// (raw or transactional) is not decided yet. A watch makes such a cluster transactional, as any transactional
    /// request does, unless the caller may only read (T21).
    async fn transactions(&self, is_read_only: bool) -> Result<&Transactions, Status> {
        let evaluator = &self.evaluator;
        let checked = match evaluator.store().kind() {
            ClusterKind::Open if is_read_only => evaluator.learn_kind().await,
            ClusterKind::Open => ask(|responder| evaluator.kind.check(Purpose::Transaction, responder)).await.map(drop),
            _ => Ok(()),
        };
        match (evaluator.store().kind(), checked) {
            (ClusterKind::TXN, _) => {
                evaluator.attached().map_err(|error| Status::failed_precondition(error.to_string()))
            }
            (ClusterKind::Open, Err(error)) => Err(Status::unavailable(error.to_string())),
            (ClusterKind::Open, Ok(())) => {
                Err(Status::unavailable("the coordinator has not told the kind of the cluster"))
            }
            (kind, _) => Err(Status::failed_precondition(format!(
                "this cluster is of kind {kind}, and has no commits to watch: use raftyard.feed.Notices for raw keys"
            ))),
        }
    }
}
