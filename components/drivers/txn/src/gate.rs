//! Protects a store from clients' timestamps that the timestamp oracle (TSO) has not given yet (T11, T12).
//!
//! A leader computes the timestamp of a one-phase or async commit above all reads that it has served. So one read with
//! a timestamp in the future would move all later commits of its region into the future. The gate therefore delays a
//! request until the TSO has about reached its timestamp. It also delays the answer to a commit until the TSO has
//! reached the commit timestamp, so that each later transaction sees the commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use layer::slow::{Phase, Phases};
use mvcc::{Answer, Request};
use types::{Instant, RequestError, Responder, Timestamp};

use crate::client::Client;
use crate::cluster::ClusterSession;

/// How far a timestamp may lie ahead of the estimated time of the TSO. The estimate lags, because the TSO's answers
/// take time to arrive. A client that exploits the slack delays the commits of other clients by at most this time.
const SLACK: Duration = Duration::from_millis(10);
/// A request whose timestamp lies further ahead of the TSO than this is refused instead of delayed.
const MAX_AHEAD: Duration = Duration::from_secs(10);

/// The gate normally asks the TSO for a timestamp while a commit is being written, so that the answer need not wait.
/// With this many commits in progress, it asks for a further commit only afterwards, and only if that is still needed.
const MANY_COMMITS: usize = 8;
const UNCONFIRMED: RequestError =
    RequestError::Undetermined { reason: "the coordinator has not confirmed the commit timestamp in time" };

/// Checks the timestamps in the requests of external clients, and in the answers to them. A read in the future would
/// move all later commits of its region into the future, and new transactions would not see these commits until the TSO
/// got there.
#[derive(Clone)]
pub struct Gate {
    cluster: ClusterSession,
    /// The number of commits that have passed the gate, and that their regions have not answered yet.
    commits: Arc<AtomicUsize>,
}

/// Why a request has not passed the [`Gate`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The timestamp lies so far ahead that the TSO cannot have given it. The client should get this text as a final
    /// error.
    #[error(
        "timestamp {timestamp} lies {} s ahead of the cluster's time: use only timestamps that this cluster's coordinator has given",
        .ahead.as_secs()
    )]
    Future {
        /// The request's timestamp.
        timestamp: Timestamp,
        /// How far it lies ahead of the oracle.
        ahead: Duration,
    },
    /// The oracle has not answered, or has not reached the timestamp, before the deadline. The client may try again.
    #[error(transparent)]
    Oracle(RequestError),
}

impl Gate {
    /// Returns a gate that estimates the TSO's time from the timestamps that `client` and its clones take.
    pub fn new(client: &Client) -> Self {
        Self { cluster: client.cluster().clone(), commits: Arc::default() }
    }

    /// Returns whether the request may pass without a request to the TSO. If not, [`admit`](Self::admit) decides.
    pub fn admits(&self, request: &Request) -> bool {
        let timestamp = request.newest_timestamp();
        let oracle = self.cluster.oracle();
        let limit = if is_stale_read(request) { oracle.last() } else { oracle.estimate().map(|now| now.plus(SLACK)) };
        timestamp == Timestamp::ZERO || limit.is_some_and(|limit| timestamp <= limit)
    }

    /// Waits until the oracle has reached the request's timestamps.
    ///
    /// # Errors
    /// When a timestamp lies more than 10 s ahead, or the deadline comes first.
    pub async fn admit(&self, request: &Request, deadline: Instant) -> Result<(), Refusal> {
        if self.admits(request) {
            return Ok(());
        }
        self.reach(request.newest_timestamp(), deadline).await
    }

    /// Wraps the responder of an admitted request. An answer that reveals a commit timestamp is delayed until every new
    /// timestamp from the TSO is sure to see that commit. If the deadline comes first, the client gets an unknown
    /// outcome.
    pub fn hold(
        &self,
        request: &Request,
        deadline: Instant,
        responder: Responder<Result<Answer, RequestError>>,
    ) -> Responder<Result<Answer, RequestError>> {
        let commits = match request {
            Request::Prewrite(prewrite) if prewrite.try_one_pc || prewrite.use_async_commit => true,
            Request::Commit(_) => true,
            Request::CheckTxnStatus(_) | Request::Cleanup(_) | Request::PessimisticLock(_) => false,
            _ => return responder,
        };
        let others = self.commits.fetch_add(commits.into(), Ordering::Relaxed);
        // Ask the TSO now, while the region writes, so that the answer normally need not wait. With many concurrent
        // commits, this would keep the TSO busy without a pause. So these commits ask only if the TSO's last known
        // timestamp is still below their commit timestamp. One such request then also serves all commits that have
        // arrived before it.
        let asks_early = commits && others < MANY_COMMITS && !self.has_reached(request.newest_timestamp());
        let early = if asks_early { Some(self.cluster.oracle().ask()) } else { None };
        let gate = self.clone();
        Responder::new(move |result: Result<Answer, RequestError>| {
            gate.commits.fetch_sub(commits.into(), Ordering::Relaxed);
            let timestamp = result.as_ref().map_or(Timestamp::ZERO, Answer::newest_timestamp);
            if gate.has_reached(timestamp) {
                return responder.respond(result);
            }
            let phases = Phases::take();
            let since = gate.cluster.host().now();
            gate.cluster.host().clone().spawn(async move {
                if let Some(early) = early {
                    gate.cluster.host().before(deadline, early).await;
                }
                let reached = if gate.has_reached(timestamp) { Ok(()) } else { gate.reach(timestamp, deadline).await };
                let phases = phases.with(Phase::Coordinator, gate.cluster.host().now().since(since));
                phases.hand_over(|| responder.respond(if reached.is_ok() { result } else { Err(UNCONFIRMED) }));
            });
        })
    }

    fn has_reached(&self, timestamp: Timestamp) -> bool {
        timestamp <= self.cluster.oracle().last().unwrap_or_default()
    }

    /// Asks the oracle until its answer is at or above a timestamp.
    async fn reach(&self, timestamp: Timestamp, deadline: Instant) -> Result<(), Refusal> {
        let host = self.cluster.host();
        let busy = |reason| Refusal::Oracle(RequestError::ServerIsBusy { reason });
        loop {
            let now = self.cluster.oracle().timestamp(deadline).await;
            let now = now.map_err(|_| busy("the coordinator has not confirmed the request's timestamp"))?;
            if timestamp <= now {
                return Ok(());
            }
            let ahead = timestamp.since(now);
            if ahead > MAX_AHEAD {
                return Err(Refusal::Future { timestamp, ahead });
            }
            let again = host.now() + ahead.max(SLACK);
            host.executor().sleep_until(again.min(deadline)).await;
            if again >= deadline {
                return Err(busy("the cluster's time has not reached the request's timestamp"));
            }
        }
    }
}

/// Returns whether a request is a stale read. Its timestamp comes from the client's clock, so it passes only at or
/// below a real answer of the TSO, and not by an estimate (T12).
fn is_stale_read(request: &Request) -> bool {
    let context = match request {
        Request::Get(get) => &get.context,
        Request::BatchGet(get) => &get.context,
        Request::Scan(scan) => &scan.context,
        _ => return false,
    };
    context.as_ref().is_some_and(|context| context.stale_read)
}
