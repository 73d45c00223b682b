//! Takes a request from any server to the coordinator's leader, and retries while the leader changes. This is for a
//! coordinator (PD) that is *hosted* inside the stores (C9).
//!
//! Invariants:
//! - A request makes at most one hop, and only within its cluster.
//! - A request is forwarded only after it has arrived, and no answer is cached. So timestamps stay linearizable (C5).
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
use types::frozen_words::NOT_LEADER;

/// How long a request waits for a leader that serves.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// Why an attempt has brought no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Miss {
    /// The coordinator at that server does not serve. The request had no effect.
    Declined,
    /// The request was not sent, and so had no effect.
    Unreachable,
    /// The request may have been carried out.
    Lost,
}

/// A function that makes one attempt. It gets a channel to the leader, or `None` if this server leads.
pub(crate) type Attempt<'a, T> = dyn Fn(Option<Channel>) -> BoxFuture<'a, Result<T, Miss>> + Send + Sync + 'a;

/// Forwards a server's requests to the coordinator's leader.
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

    /// Returns the cluster's id, if this server knows that the coordinator is hosted.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.hosted.membership_list().map(|membership| membership.cluster)
    }

    /// Waits while this server has just joined, and gossip has not yet brought it the cluster's membership list.
    /// Returns false at the timeout.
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

    /// Makes attempts until one gets an answer, for at most `LEADER_TIMEOUT`. After an attempt whose answer was lost,
    /// only a read (`is_read`) is tried again.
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

    /// Returns whether this server leads the coordinator, as far as it knows.
    pub(super) fn leads(&self) -> bool {
        self.hosted.leader().is_some_and(|leader| self.is_own(&leader))
    }

    fn is_own(&self, leader: &Leader) -> bool {
        self.hosted.ident().is_some_and(|ident| ident.store == leader.store)
    }

    async fn forward<T>(&self, leader: &Leader, is_read: bool, attempt: &Attempt<'_, T>) -> Result<T, Miss> {
        let channel = self.channel(leader).ok_or(Miss::Unreachable)?;
        // Stop waiting when another leader is known. A machine that has vanished closes no connection, so the attempt
        // could hang.
        let replaced = async {
            while self.hosted.leader().as_ref() == Some(leader) {
                sleep(PAUSE).await;
            }
            // A change must not be sent again, so wait a little longer for the old leader's answer.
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

    /// Returns the connection to the leader. Each new term gets a new connection, because that to a former leader may
    /// hang.
    fn channel(&self, leader: &Leader) -> Option<Channel> {
        let mut connection = self.connection.lock();
        if connection.as_ref().is_none_or(|(known, _)| known != leader) {
            let channel = grpc::connect_lazily(&leader.address, limits::CONNECT_TIMEOUT, &self.security)?;
            *connection = Some((leader.clone(), channel));
        }
        connection.as_ref().map(|(_, channel)| channel.clone())
    }
}

/// Returns the error for a request that has reached no leader. Clients look for the words "not leader" in it.
pub(crate) fn not_leader() -> Status {
    Status::unavailable(format!(
        "{NOT_LEADER}: this server reaches no leader of the coordinator; see `raftyard ctl coordinator`"
    ))
}
