//! Reads of a client with a read-only certificate.
//!
//! Such a client may not resolve locks, so no lock must reach it. The store resolves or passes the locks with its own
//! client, and reads again. Nor may the client decide the kind of an open cluster (T21).

use std::sync::Arc;

use mvcc::{Answer, Request};
use node::agent::Purpose;
use proto::kvrpcpb::{BatchGetResponse, Context, GetResponse, KeyError, KvPair, LockInfo, ScanResponse};
use tokio::sync::oneshot;
use types::{ClusterKind, RequestError, Responder, Timestamp};

use super::call::Conditions;
use crate::kv::evaluate::Evaluator;
use crate::kv::limits::answers::Reservation;

type Deliver = Box<dyn FnOnce(Result<Answer, RequestError>, Option<Arc<Reservation>>) + Send>;
type Outcome = (Result<Answer, RequestError>, Option<Arc<Reservation>>);

const NO_KIND: &str = "this new cluster has no data and no kind yet, and a read-only certificate cannot choose the kind: \
    write a first key with another certificate";
const STOPPED: RequestError = RequestError::ServerIsBusy { reason: "the store stops" };
const LOCKED: RequestError =
    RequestError::ServerIsBusy { reason: "a transaction still holds a lock on a key of the read" };

impl Evaluator {
    /// Starts a request that a read-only certificate allows. `deliver` gets its outcome once.
    pub(super) fn read(self: &Arc<Self>, request: Request, conditions: Conditions, deliver: Deliver) {
        // The read counts against the store's bounds also while it waits.
        let (client, ticket) = match (&self.transactions, self.admit()) {
            (Some(transactions), Ok(ticket)) => (transactions.client().clone(), ticket),
            (None, _) => return self.call_layer(request, conditions, deliver),
            (_, Err(error)) => return deliver(Err(error), None),
        };
        let responder = Responder::new(move |outcome: Option<Outcome>| {
            drop(ticket);
            let (answer, reservation) = outcome.unwrap_or((Err(STOPPED), None));
            deliver(answer, reservation);
        });
        let evaluator = Arc::clone(self);
        let host = client.host().clone();
        host.spawn(async move {
            let outcome = match evaluator.learn_kind().await {
                Ok(()) => evaluator.read_past_locks(&client, request, conditions).await,
                Err(error) => (Err(error), None),
            };
            responder.respond(Some(outcome));
        });
    }

    /// Succeeds when the store knows a kind other than open.
    pub(in crate::kv) async fn learn_kind(&self) -> Result<(), RequestError> {
        let (sender, receiver) = oneshot::channel();
        // A raw read is the question that decides nothing. Its verdict does not count here.
        self.kind.check(Purpose::RawRead, Responder::new(move |verdict| drop(sender.send(verdict))));
        let verdict = receiver.await.unwrap_or(Err(STOPPED));
        if self.store().kind() != ClusterKind::Open {
            return Ok(());
        }
        verdict.and(Err(RequestError::Invalid { reason: NO_KIND.to_owned() }))
    }

    async fn read_past_locks(
        self: &Arc<Self>,
        client: &txn::Client,
        mut request: Request,
        conditions: Conditions,
    ) -> Outcome {
        let at = snapshot_of(&mut request).map_or(Timestamp::ZERO, |(at, _)| at);
        let snapshot = client.with_timeout(conditions.deadline.since(self.store().now())).snapshot(at);
        let mut resolver = snapshot.lock_resolver();
        loop {
            let mut attempt = request.clone();
            if let Some((_, context)) = snapshot_of(&mut attempt) {
                resolver.name_pushed(context);
            }
            let (sender, receiver) = oneshot::channel();
            self.call_layer(attempt, conditions.clone(), move |answer, reservation| {
                drop(sender.send((answer, reservation)))
            });
            let outcome = receiver.await.unwrap_or((Err(STOPPED), None));
            let locks = outcome.0.as_ref().map(locks_in).unwrap_or_default();
            if locks.is_empty() {
                return outcome;
            }
            // Before the wait: the answer has a share of the store's memory.
            drop(outcome);
            if resolver.resolve(locks).await.is_err() {
                return (Err(LOCKED), None);
            }
        }
    }
}

/// The timestamp and the context of a read that locks can block.
fn snapshot_of(request: &mut Request) -> Option<(Timestamp, &mut Option<Context>)> {
    match request {
        Request::Get(get) => Some((Timestamp(get.version), &mut get.context)),
        Request::BatchGet(get) => Some((Timestamp(get.version), &mut get.context)),
        Request::Scan(scan) => Some((Timestamp(scan.version), &mut scan.context)),
        _ => None,
    }
}

/// The locks that have blocked a read.
fn locks_in(answer: &Answer) -> Vec<LockInfo> {
    let (error, pairs): (&Option<Box<KeyError>>, &[KvPair]) = match answer {
        Answer::Get(GetResponse { error, .. }) => (error, &[]),
        Answer::BatchGet(BatchGetResponse { error, pairs, .. }) | Answer::Scan(ScanResponse { error, pairs, .. }) => {
            (error, pairs)
        }
        _ => return Vec::new(),
    };
    let errors = error.iter().chain(pairs.iter().filter_map(|pair| pair.error.as_ref()));
    errors.filter_map(|error| error.locked.as_deref().cloned()).collect()
}
