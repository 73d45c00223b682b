//! Keeps timestamps that the oracle has not given away from a store (T11, T12).

use std::time::Duration;

use mvcc::Request;
use types::{Instant, RequestError, Timestamp, planted};

use crate::client::Client;
use crate::cluster::Cluster;

/// How far a timestamp may lie ahead of the estimate. pd-server moves its clock only every 50 ms, and its answers take time.
const SLACK: Duration = Duration::from_millis(100);
/// A request waits at most so long for the oracle to reach its timestamp.
const MAX_AHEAD: Duration = Duration::from_secs(10);

/// Judges the timestamps of requests from outside. A read in the future would hide all later commits in its region until the oracle
/// gets there.
#[derive(Clone)]
pub struct Gate {
    cluster: Cluster,
}

/// Why a request has not passed the [`Gate`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The timestamp is invented. The client should get this text as a final error.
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
    /// A gate that learns the time from each timestamp that the client or one of its clones takes.
    pub fn new(client: &Client) -> Self {
        Self { cluster: client.cluster().clone() }
    }

    /// Whether the request may pass without a question to the oracle. If not, [`admit`](Self::admit) decides.
    pub fn admits(&self, request: &Request) -> bool {
        let timestamp = request.newest_timestamp();
        let oracle = self.cluster.oracle();
        let limit = if is_stale_read(request) { oracle.last() } else { oracle.estimate().map(|now| now.plus(SLACK)) };
        timestamp == Timestamp::ZERO || limit.is_some_and(|limit| timestamp <= limit) || planted!("future-read-served")
    }

    /// Waits until the oracle has reached the request's timestamps.
    ///
    /// # Errors
    /// When a timestamp lies more than 10 s ahead, or the deadline comes first.
    pub async fn admit(&self, request: &Request, deadline: Instant) -> Result<(), Refusal> {
        if self.admits(request) {
            return Ok(());
        }
        let (timestamp, host) = (request.newest_timestamp(), self.cluster.host());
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
            let again = host.now() + ahead.max(SLACK / 10);
            host.executor().sleep_until(again.min(deadline)).await;
            if again >= deadline {
                return Err(busy("the cluster's time has not reached the request's timestamp"));
            }
        }
    }
}

/// The timestamp of a stale read comes from the client's clock, so an estimate of the oracle's time is not enough (T12).
fn is_stale_read(request: &Request) -> bool {
    let context = match request {
        Request::Get(get) => &get.context,
        Request::BatchGet(get) => &get.context,
        Request::Scan(scan) => &scan.context,
        _ => return false,
    };
    context.as_ref().is_some_and(|context| context.stale_read)
}
