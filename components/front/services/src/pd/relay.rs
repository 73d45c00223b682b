//! Takes a request to the leader of the hosted coordinator, from any server (C9).
//!
//! Invariants:
//! - A request makes at most one hop, and only within its cluster.
//! - A request is sent only after its arrival, and no answer is kept. So timestamps stay linearizable (C5).
//! - A change with an unknown outcome is not sent again.

use std::time::Duration;

use coordinator::discovery::{Hosted, Leader};
use futures::future::BoxFuture;
use net::{Security, grpc, limits};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;
use tonic::transport::Channel;
use types::ClusterId;

/// How long a request waits for a leader that serves.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// Why an attempt has brought no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Miss {
    /// The coordinator there does not serve. Nothing has happened.
    Declined,
    /// The request has not left. Nothing has happened.
    Unreachable,
    /// The request may have been carried out.
    Lost,
}

/// One attempt: over a channel to the leader, or without one at this server.
pub(crate) type Attempt<'a, T> = dyn Fn(Option<Channel>) -> BoxFuture<'a, Result<T, Miss>> + Send + Sync + 'a;

/// A server's way to the leader.
pub struct Relay {
    /// The store's part in the hosted coordinator.
    pub hosted: Hosted,
    pub(crate) security: Security,
    /// The addresses of `--join`.
    pub(crate) seeds: Vec<String>,
    connection: Mutex<Option<(Leader, Channel)>>,
}

impl Relay {
    pub(crate) fn new(hosted: Hosted, seeds: Vec<String>, security: Security) -> Self {
        Self { hosted, security, seeds, connection: Mutex::default() }
    }

    /// The cluster, if this server knows that its coordinator is hosted.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.hosted.membership_list().map(|membership| membership.cluster)
    }

    /// Waits while this server has just joined, and the leader's gossip has not reached it. False at the timeout.
    pub async fn wait_for_membership_list(&self) -> bool {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while self.hosted.awaits_membership_list() {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(PAUSE).await;
        }
        true
    }

    /// Makes attempts until one has an answer. `is_read` allows another attempt after a lost one.
    pub(crate) async fn pass<T>(&self, is_read: bool, attempt: &Attempt<'_, T>) -> Result<T, Status> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while let Ok(leader) = timeout_at(deadline, self.hosted.next_leader(None)).await {
            let outcome =
                if self.is_own(&leader) { attempt(None).await } else { self.forward(&leader, is_read, attempt).await };
            match outcome {
                Ok(answer) => return Ok(answer),
                Err(Miss::Lost) if !is_read => {
                    return Err(Status::unavailable(
                        "the coordinator's leader has not answered: the change may have happened",
                    ));
                }
                Err(_) if Instant::now() >= deadline => break,
                Err(_) => sleep(PAUSE).await,
            }
        }
        Err(not_leader())
    }

    /// Waits while this server leads and its coordinator does not serve yet.
    pub(crate) async fn wait_for_own<'a>(&self, serves: &(dyn Fn() -> BoxFuture<'a, bool> + Sync)) {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while self.leads() && !serves().await && Instant::now() < deadline {
            sleep(PAUSE).await;
        }
    }

    /// Whether this server leads, as far as it knows.
    pub(super) fn leads(&self) -> bool {
        self.hosted.leader().is_some_and(|leader| self.is_own(&leader))
    }

    fn is_own(&self, leader: &Leader) -> bool {
        self.hosted.ident().is_some_and(|ident| ident.store == leader.store)
    }

    async fn forward<T>(&self, leader: &Leader, is_read: bool, attempt: &Attempt<'_, T>) -> Result<T, Miss> {
        let channel = self.channel(leader).ok_or(Miss::Unreachable)?;
        // A machine that has vanished closes no connection.
        let replaced = async {
            while self.hosted.leader().as_ref() == Some(leader) {
                sleep(PAUSE).await;
            }
            // A change cannot be repeated, so its answer is worth a wait.
            sleep(if is_read { Duration::ZERO } else { LEADER_TIMEOUT }).await;
        };
        tokio::select! {
            outcome = attempt(Some(channel)) => outcome.inspect_err(|miss| {
                if *miss != Miss::Declined {
                    self.hosted.doubt(leader);
                }
            }),
            () = replaced => Err(Miss::Lost),
        }
    }

    /// A connection for each term: that to a former leader may hang.
    fn channel(&self, leader: &Leader) -> Option<Channel> {
        let mut connection = self.connection.lock();
        if connection.as_ref().is_none_or(|(known, _)| known != leader) {
            let channel = grpc::connect_lazily(&leader.address, limits::CONNECT_TIMEOUT, &self.security)?;
            *connection = Some((leader.clone(), channel));
        }
        connection.as_ref().map(|(_, channel)| channel.clone())
    }
}

/// Clients look for the words "not leader".
pub(crate) fn not_leader() -> Status {
    Status::unavailable("not leader: this server reaches no leader of the coordinator; see `raftyard ctl coordinator`")
}
