//! Which member of the coordinator answers, and how it is found again.

use std::error::Error;
use std::time::Duration;

use futures::future::BoxFuture;
use net::{DialError, grpc, host_and_port};
use parking_lot::RwLock;
use proto::pdpb::pd_client::PdClient as Stub;
use proto::pdpb::{GetMembersRequest, GetMembersResponse, Member};
use slog::Logger;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use types::backoff::Backoff;
use types::causes::with_causes;

use crate::denial;
use crate::pd::answer::checked;
use crate::pd::config::PdConfig;
use crate::pd::error::PdError;

/// Most addresses of members that are remembered beside the configured endpoints.
const MAX_LEARNED: usize = 32;

/// Finds the leader, and calls it until it answers or the deadline passes.
pub(crate) struct LeaderCaller {
    config: PdConfig,
    logger: Logger,
    cluster_id: u64,
    current: RwLock<Current>,
    /// Held while the leader is looked for, so that one caller of many does it.
    search: tokio::sync::Mutex<()>,
    followed: Notify,
}

struct Current {
    /// `None` until a leader was found.
    channel: Option<Channel>,
    /// Grows with each new leader.
    generation: u64,
    /// Addresses that members named.
    learned: Vec<String>,
}

impl Current {
    fn led_by(found: Found, generation: u64) -> Self {
        Self { channel: Some(found.channel), generation, learned: found.addresses }
    }
}

/// What an endpoint told.
struct Found {
    channel: Channel,
    cluster_id: u64,
    addresses: Vec<String>,
}

impl LeaderCaller {
    /// Looks for the leader until the timeout passes.
    pub(crate) async fn connect(config: PdConfig, timeout: Duration, logger: Logger) -> Result<Self, PdError> {
        let deadline = Instant::now() + timeout;
        let mut backoff = backoff(&config);
        loop {
            match find(&config, &config.endpoints, None).await {
                Ok(found) => {
                    let caller = Self::of_cluster(config, found.cluster_id, logger);
                    *caller.current.write() = Current::led_by(found, 0);
                    return Ok(caller);
                }
                // Time does not make another process of it.
                Err(error @ PdError::NoPd(_)) => return Err(error),
                Err(error) if error.is_retryable() && Instant::now() < deadline => {
                    pause(&mut backoff, deadline).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Looks for the leader at the first call, and takes no other cluster's.
    pub(crate) fn of_cluster(config: PdConfig, cluster_id: u64, logger: Logger) -> Self {
        let current = RwLock::new(Current { channel: None, generation: 0, learned: Vec::new() });
        Self { config, logger, cluster_id, current, search: tokio::sync::Mutex::default(), followed: Notify::new() }
    }

    pub(crate) fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    pub(crate) fn config(&self) -> &PdConfig {
        &self.config
    }

    pub(crate) fn logger(&self) -> &Logger {
        &self.logger
    }

    /// The connection to the leader, if one was ever found, and its generation.
    pub(crate) fn current(&self) -> (Option<Channel>, u64) {
        let current = self.current.read();
        (current.channel.clone(), current.generation)
    }

    /// See [`PdClient::follow`](super::PdClient::follow).
    pub(crate) fn follow(&self, address: &str) {
        let Some(channel) = grpc::connect_lazily(address, self.config.connect_timeout, &self.config.security) else {
            return;
        };
        let mut current = self.current.write();
        (current.channel, current.generation) = (Some(channel), current.generation + 1);
        current.learned.retain(|known| known != address);
        current.learned.truncate(MAX_LEARNED - 1);
        current.learned.insert(0, address.to_owned());
        drop(current);
        self.followed.notify_waiters();
    }

    /// Completes at the next [`follow`](Self::follow) after this call.
    pub(crate) fn followed(&self) -> Notified<'_> {
        self.followed.notified()
    }

    /// Calls the leader. What may pass is tried again, with a search for the leader between two attempts.
    pub(crate) async fn call<R, F, Fut>(&self, call: &'static str, send: F) -> Result<R, PdError>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<Response<R>, Status>>,
    {
        let deadline = Instant::now() + self.config.request_timeout;
        let mut backoff = backoff(&self.config);
        loop {
            // Before the channel is taken: no later leader may be missed.
            let followed = self.followed();
            let (channel, generation) = self.current();
            let attempt = async {
                let Some(channel) = channel else { return Err(None) };
                let limit = (Instant::now() + self.config.attempt_timeout).min(deadline);
                match timeout_at(limit, send(channel)).await {
                    Ok(Ok(answer)) => Ok(Ok(answer.into_inner())),
                    Ok(Err(status)) if !may_pass(&self.config, &status) => Ok(Err(refusal(call, &status))),
                    Ok(Err(status)) => Err(Some(told(&status))),
                    Err(_) => Err(Some("no answer".to_owned())),
                }
            };
            let turn = async {
                match attempt.await {
                    Ok(outcome) => Some(outcome),
                    Err(cause) => self.prepare(call, cause, generation, deadline, &mut backoff).await.err().map(Err),
                }
            };
            tokio::select! {
                biased;
                outcome = turn => if let Some(outcome) = outcome { return outcome },
                () = followed => {}
            }
        }
    }

    /// Looks for the leader, and pauses before the next attempt. `cause` has ended the last attempt, if there was one.
    fn prepare<'a>(
        &'a self,
        call: &'static str,
        cause: Option<String>,
        generation: u64,
        deadline: Instant,
        backoff: &'a mut Backoff,
    ) -> BoxFuture<'a, Result<(), PdError>> {
        Box::pin(async move {
            if let Some(cause) = cause {
                if Instant::now() >= deadline {
                    return Err(self.unreachable(call, cause));
                }
                slog::debug!(self.logger, "coordinator did not answer"; "call" => call, "cause" => cause);
                self.search(generation).await?;
            } else if self.search(generation).await? {
                // Without a pause: the first call of a client is as quick as the others.
                return Ok(());
            } else if Instant::now() >= deadline {
                return Err(self.unreachable(call, "no leader was found yet".to_owned()));
            }
            pause(backoff, deadline).await;
            Ok(())
        })
    }

    fn unreachable(&self, call: &'static str, cause: String) -> PdError {
        PdError::Unreachable { call, cause, endpoints: self.config.endpoints.clone() }
    }

    /// Looks for the leader, unless another caller found one since `generation`. False when there is none just now:
    /// then the old one stays.
    pub(crate) async fn search(&self, generation: u64) -> Result<bool, PdError> {
        let _searching = self.search.lock().await;
        if self.current.read().generation != generation {
            return Ok(true);
        }
        let mut endpoints = self.config.endpoints.clone();
        endpoints.extend(self.current.read().learned.iter().cloned());
        match find(&self.config, &endpoints, Some(self.cluster_id)).await {
            Ok(found) => {
                let mut current = self.current.write();
                // A leader that was named during the search is the newer one.
                if current.generation == generation {
                    *current = Current::led_by(found, generation + 1);
                }
                Ok(true)
            }
            Err(error @ PdError::OtherCluster { .. }) => Err(error),
            Err(error) if error.is_denied() => Err(error),
            Err(error) => {
                slog::debug!(self.logger, "coordinator's leader was not found"; "cause" => %error);
                Ok(false)
            }
        }
    }
}

/// Back-off between attempts. Its chance need not be reproducible, only different between callers.
pub(crate) fn backoff(config: &PdConfig) -> Backoff {
    use std::hash::{BuildHasher, RandomState};
    Backoff::new(config.backoff_min, config.backoff_max, RandomState::new().hash_one(0))
}

async fn pause(backoff: &mut Backoff, deadline: Instant) {
    tokio::time::sleep_until((Instant::now() + backoff.pause()).min(deadline)).await;
}

/// Whether the call may succeed when it is repeated, perhaps at another member.
fn may_pass(config: &PdConfig, status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Unknown
            | Code::Aborted
            | Code::Internal
            | Code::ResourceExhausted
    ) || config.retries_denials && status.code() == Code::PermissionDenied
}

fn refusal(call: &'static str, status: &Status) -> PdError {
    PdError::Status {
        call,
        code: status.code(),
        message: denial(status).unwrap_or_else(|| status.message().to_owned()),
    }
}

/// Asks the endpoints one after the other who leads, and connects to the leader. The leader of another cluster than
/// `expected` is skipped: an address may have a new owner (C7).
async fn find(config: &PdConfig, endpoints: &[String], expected: Option<u64>) -> Result<Found, PdError> {
    let mut last = None;
    for address in endpoints {
        let found = ask(config, address).await.and_then(|found| match expected {
            Some(expected) if expected != found.cluster_id => {
                Err(PdError::OtherCluster { expected, found: found.cluster_id })
            }
            _ => Ok(found),
        });
        match found {
            Ok(found) => return Ok(found),
            Err(error @ PdError::BadEndpoint(_)) => return Err(error),
            Err(error) if error.is_denied() => return Err(error),
            // A coordinator that is silent may come back.
            Err(PdError::NoPd(_) | PdError::OtherCluster { .. }) if last.is_some() => {}
            Err(error) => last = Some(error),
        }
    }
    Err(match last {
        Some(PdError::Unreachable { call, cause, .. }) => {
            PdError::Unreachable { call, cause, endpoints: config.endpoints.clone() }
        }
        other => other.unwrap_or(PdError::NoEndpoints),
    })
}

/// Whether a process does not know the coordinator's service. A status port answers 404 with a body, and tonic reports
/// that only in the words of a protocol error.
fn is_stranger(status: &Status) -> bool {
    status.code() == Code::Unimplemented || status.message().ends_with("status: 404 Not Found")
}

/// A client's first question, at one address.
pub(crate) async fn members_at(config: &PdConfig, address: &str) -> Result<(Channel, GetMembersResponse), PdError> {
    const CALL: &str = "GetMembers";
    let channel = connect(config, address).await?;
    let members = match get_members(channel.clone(), config.attempt_timeout).await {
        Err(status) if is_stranger(&status) => return Err(PdError::NoPd(address.to_owned())),
        Err(status) if denial(&status).is_some() && !config.retries_denials => return Err(refusal(CALL, &status)),
        members => checked(CALL, members.map_err(|status| unreachable(CALL, told(&status), address))?),
    };
    // A member that is about to begin or to end refuses even this.
    Ok((channel, members.map_err(|error| unreachable(CALL, error.to_string(), address))?))
}

async fn ask(config: &PdConfig, address: &str) -> Result<Found, PdError> {
    let (channel, members) = members_at(config, address).await?;
    let cluster_id = members.header.map_or(0, |header| header.cluster_id);
    if config.one_address {
        return Ok(Found { channel, cluster_id, addresses: Vec::new() });
    }
    let addresses = addresses(&members.members);
    let leader = members.leader.unwrap_or_default();
    if leader.client_urls.iter().any(|url| host_and_port(url) == host_and_port(address)) {
        return Ok(Found { channel, cluster_id, addresses });
    }
    for url in &leader.client_urls {
        if let Ok(channel) = connect(config, url).await {
            return Ok(Found { channel, cluster_id, addresses });
        }
    }
    Err(unreachable("GetMembers", "its leader cannot be reached, or there is none".to_owned(), address))
}

async fn get_members(channel: Channel, limit: Duration) -> Result<GetMembersResponse, Status> {
    let mut stub = Stub::new(channel);
    let answer = timeout(limit, stub.get_members(GetMembersRequest::default())).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner())
}

/// A status with its causes: a port that refuses a connection says there why.
fn told(status: &Status) -> String {
    let causes = status.source().map(|cause| format!(": {}", with_causes(cause))).unwrap_or_default();
    format!("{:?}: {}{causes}", status.code(), status.message())
}

async fn connect(config: &PdConfig, address: &str) -> Result<Channel, PdError> {
    let connected = grpc::connect(address, config.connect_timeout, &config.security).await;
    connected.map_err(|error| match error {
        DialError::Address(address) => PdError::BadEndpoint(address),
        other => unreachable("GetMembers", other.to_string(), address),
    })
}

fn unreachable(call: &'static str, cause: String, address: &str) -> PdError {
    PdError::Unreachable { call, cause, endpoints: vec![address.to_owned()] }
}

fn addresses(members: &[Member]) -> Vec<String> {
    members.iter().flat_map(|member| &member.client_urls).take(MAX_LEARNED).cloned().collect()
}
