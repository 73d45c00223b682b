//! Which member of the coordinator answers, and how it is found again.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use net::{grpc, host_and_port};
use parking_lot::RwLock;
use proto::metapb;
use proto::pdpb::pd_client::PdClient as Stub;
use proto::pdpb::{GetAllStoresRequest, RequestHeader};
use slog::Logger;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use types::backoff::Backoff;

use crate::pd::config::PdConfig;
use crate::pd::error::PdError;
use crate::pd::search::{Found, MAX_LEARNED, ask_over, find, refusal, told};
use crate::seeds::{self, Chosen};
use crate::tasks::{AbortOnDrop, SingleFlight};
use crate::{MAX_ANSWER_BYTES, is_for_other_cluster};

/// Most addresses of stores that are remembered for a search.
const MAX_STORES: usize = 8;

/// Finds the leader, and calls it until it answers or the deadline passes.
pub(crate) struct LeaderCaller {
    config: PdConfig,
    logger: Logger,
    cluster_id: u64,
    current: RwLock<Current>,
    search: SingleFlight<Result<bool, PdError>>,
    followed: Notify,
}

#[derive(Default)]
struct Current {
    /// The connection and its address; `None` until a leader was found.
    leader: Option<(Channel, String)>,
    /// Grows with each new connection.
    generation: u64,
    /// Addresses that members named.
    members: Vec<String>,
    is_hosted: bool,
    /// The addresses of the newest stores, under a hosted coordinator. A store is known long before it is a member.
    stores: Vec<String>,
    /// The task of [`refresh`].
    refresher: Option<AbortOnDrop>,
}

impl LeaderCaller {
    /// Looks for the leader until the timeout passes.
    pub(crate) async fn connect(config: PdConfig, timeout: Duration, logger: Logger) -> Result<Arc<Self>, PdError> {
        let deadline = Instant::now() + timeout;
        let mut backoff = backoff(&config);
        loop {
            let mut seeds = Chosen { cluster: None, addresses: config.endpoints.clone() };
            if !config.trusts_first {
                seeds = seeds::choose(&config.endpoints, &config.security).await?;
            }
            match find(&config, &seeds.addresses, seeds.cluster).await {
                Ok(found) => {
                    let caller = Self::of_cluster(config, found.cluster_id, logger);
                    caller.adopt(found, 0, true);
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
    pub(crate) fn of_cluster(config: PdConfig, cluster_id: u64, logger: Logger) -> Arc<Self> {
        let (current, search, followed) = Default::default();
        Arc::new(Self { config, logger, cluster_id, current, search, followed })
    }

    /// The header of each request.
    pub(crate) fn header(&self) -> RequestHeader {
        RequestHeader { cluster_id: self.cluster_id, ..Default::default() }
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
        (current.leader.as_ref().map(|(channel, _)| channel.clone()), current.generation)
    }

    /// See [`PdClient::follow`](super::PdClient::follow).
    pub(crate) fn follow(&self, address: &str) {
        let Some(channel) = grpc::connect_lazily(address, self.config.connect_timeout, &self.config.security) else {
            return;
        };
        let mut current = self.current.write();
        (current.leader, current.generation) = (Some((channel, address.to_owned())), current.generation + 1);
        current.members.retain(|known| known != address);
        current.members.truncate(MAX_LEARNED - 1);
        current.members.insert(0, address.to_owned());
        drop(current);
        self.followed.notify_waiters();
    }

    /// Completes at the next [`follow`](Self::follow) after this call.
    pub(crate) fn followed(&self) -> Notified<'_> {
        self.followed.notified()
    }

    /// Calls the leader. What may pass is tried again, with a search for the leader between two attempts. `send`
    /// gets the connection and its generation.
    pub(crate) async fn call<R, F, Fut>(self: &Arc<Self>, call: &'static str, send: F) -> Result<R, PdError>
    where
        F: Fn(Channel, u64) -> Fut,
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
                match timeout_at(limit, send(channel, generation)).await {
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
        self: &'a Arc<Self>,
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
    pub(crate) async fn search(self: &Arc<Self>, generation: u64) -> Result<bool, PdError> {
        if self.current.read().generation != generation {
            return Ok(true);
        }
        let search = self.search.join(|| Box::pin(Arc::clone(self).ask_all(generation)));
        search.await.unwrap_or(Ok(false))
    }

    async fn ask_all(self: Arc<Self>, generation: u64) -> Result<bool, PdError> {
        match find(&self.config, &self.addresses(), Some(self.cluster_id)).await {
            Ok(found) => {
                self.adopt(found, generation, true);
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

    /// All addresses that may name the leader, each once.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let current = self.current.read();
        let mut addresses = self.config.endpoints.clone();
        for address in current.members.iter().chain(&current.stores) {
            if addresses.iter().all(|known| host_and_port(known) != host_and_port(address)) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Takes the answer to a question that has begun in `generation`.
    fn adopt(self: &Arc<Self>, found: Found, generation: u64, is_new_connection: bool) {
        let mut current = self.current.write();
        // A leader that was named meanwhile is the newer one.
        if current.generation != generation {
            return;
        }
        current.generation += u64::from(is_new_connection);
        current.leader = Some((found.channel, found.address));
        (current.members, current.is_hosted) = (found.members, found.is_hosted);
        // The task ends with its runtime, and the client may go on in another one.
        if !self.config.one_address && current.refresher.as_ref().is_none_or(|task| task.0.is_finished()) {
            let task = tokio::spawn(refresh(Arc::downgrade(self), self.config.refresh_period));
            current.refresher = Some(AbortOnDrop(task.abort_handle()));
        }
    }

    /// Remembers where the newest of the cluster's stores are.
    pub(crate) fn note_stores(&self, stores: &[metapb::Store]) {
        let mut live = Vec::from_iter(stores.iter().filter(|store| store.state() != metapb::StoreState::Tombstone));
        // A newer store has a higher id (C16).
        live.sort_by_key(|store| Reverse(store.id));
        let mut current = self.current.write();
        if current.is_hosted && !live.is_empty() {
            current.stores = live.into_iter().take(MAX_STORES).map(|store| store.address.clone()).collect();
        }
    }

    /// Learns the present members and stores, and goes to the present leader.
    async fn look_around(self: &Arc<Self>) {
        let (leader, generation) = {
            let current = self.current.read();
            (current.leader.clone(), current.generation)
        };
        let Some((channel, address)) = leader else { return };
        let Ok(found) = ask_over(&self.config, channel, &address, Some(self.cluster_id)).await else {
            // Only the next call has a caller for the error.
            return drop(self.search(generation).await);
        };
        let mut stub = Stub::new(found.channel.clone()).max_decoding_message_size(MAX_ANSWER_BYTES);
        let is_hosted = found.is_hosted;
        let has_moved = found.address != address;
        self.adopt(found, generation, has_moved);
        let request = GetAllStoresRequest { header: Some(self.header()), exclude_tombstone_stores: true };
        if is_hosted && let Ok(Ok(answer)) = timeout(self.config.attempt_timeout, stub.get_all_stores(request)).await {
            self.note_stores(&answer.into_inner().stores);
        }
    }
}

/// A former leader forwards all calls (C9), so no failure starts a search before it is gone. By then all addresses that
/// the client knows may be gone too.
fn refresh(caller: Weak<LeaderCaller>, period: Duration) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            sleep(period).await;
            let Some(caller) = caller.upgrade() else { return };
            caller.look_around().await;
        }
    })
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
    ) || is_for_other_cluster(status)
        || config.retries_denials && status.code() == Code::PermissionDenied
}
