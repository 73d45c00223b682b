//! One attempt: the choice of the peer, and the update of the caches from the answer.

use std::pin::pin;
use std::sync::Arc;

use layer::{LOCATE_TIMEOUT, SharedRegionCache};
use proto::convert::UNKNOWN_OUTCOME;
use proto::errorpb;
use proto::kvrpcpb::Context;
use routes::{Route, Seek};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;
use types::{Peer, RegionDescriptor};

use crate::denial;
use crate::pd::PdClient;
use crate::raw::call::Call;
use crate::raw::config::ClientConfig;
use crate::raw::error::ClientError;
use crate::raw::retry::Failure;
use crate::raw::stores::{SendError, Store, Stores};
use crate::tasks::in_task;

/// The coordinator's answer; while the coordinator does not answer, the last known one.
pub(crate) async fn or_last_known<T>(
    asking: impl Future<Output = Result<T, Failure>>,
    last_known: impl FnOnce() -> Option<T>,
) -> Result<T, Failure> {
    let mut asking = pin!(asking);
    match timeout(LOCATE_TIMEOUT, &mut asking).await {
        Ok(Err(Failure::NotServed(cause))) => last_known().ok_or(Failure::NotServed(cause)),
        Ok(answer) => answer,
        Err(_) => match last_known() {
            Some(known) => Ok(known),
            None => asking.await,
        },
    }
}

async fn look_up(pd: &PdClient, regions: &SharedRegionCache, seek: Seek<'_>) -> Result<Route, Failure> {
    let found = pd.find_region(seek).await.map_err(|error| match error {
        error if error.is_retryable() => Failure::NotServed(error.to_string()),
        error => Failure::Fatal(error.into()),
    })?;
    let none = || Failure::NotServed("the coordinator knows no such region yet".to_owned());
    let found = found.ok_or_else(none)?;
    regions.write().learn(found.descriptor, found.leader).ok_or_else(none)
}

/// Routes requests by its caches of regions and stores.
pub(crate) struct Router {
    pd: PdClient,
    config: Arc<ClientConfig>,
    regions: SharedRegionCache,
    stores: Stores,
    /// Held while a region is looked up, so that one caller of many does it. Only tasks take it.
    lookup: Arc<tokio::sync::Mutex<()>>,
}

impl Router {
    pub(crate) fn new(pd: PdClient, config: Arc<ClientConfig>) -> Self {
        let stores = Stores::new(pd.clone(), Arc::clone(&config));
        Self { pd, config, regions: SharedRegionCache::default(), stores, lookup: Arc::default() }
    }

    /// The wanted region, and the peer to ask.
    pub(crate) async fn route(&self, seek: Seek<'_>, deadline: Instant) -> Result<Route, Failure> {
        if let Some(route) = self.regions.find(seek) {
            return Ok(route);
        }
        let (Seek::At(key) | Seek::Before(key)) = seek;
        let key = key.clone();
        let is_end = matches!(seek, Seek::Before(_));
        let (pd, regions, lookup) = (self.pd.clone(), self.regions.clone(), Arc::clone(&self.lookup));
        let looking_up = async move {
            let seek = if is_end { Seek::Before(&key) } else { Seek::At(&key) };
            let _one = lookup.lock().await;
            match regions.find(seek) {
                Some(route) => Ok(route),
                None => or_last_known(look_up(&pd, &regions, seek), || regions.write().recall(seek)).await,
            }
        };
        let found = in_task(Box::pin(timeout_at(deadline, looking_up))).await.and_then(Result::ok);
        found.unwrap_or_else(|| Err(Failure::NotServed("the region was not found in time".to_owned())))
    }

    /// Sends a request to the route's peer, once.
    pub(crate) async fn attempt<C: Call>(
        &self,
        route: &Route,
        mut call: C,
        deadline: Instant,
    ) -> Result<C::Answer, Failure> {
        let size = call.encoded_len();
        if size > self.config.max_request_bytes {
            let reason = format!("it has {size} bytes, more than the bound of {}", self.config.max_request_bytes);
            return Err(Failure::Fatal(ClientError::Refused { reason }));
        }
        let began = Instant::now();
        let limit = (began + self.config.attempt_timeout).min(deadline);
        let finding = timeout_at(deadline, self.stores.get(route.peer.store_id));
        let store = finding.await.unwrap_or_else(|_| Err(Failure::NotServed("the store was not found in time".into())));
        let store = store.inspect_err(|_| self.regions.write().failed(route))?;
        call.set_context(self.context(route));
        let awaiting = self.regions.awaiting(route, || began.elapsed());
        let answer = store.send(call, limit).await;
        awaiting.end();
        let mut answer = answer.map_err(|error| self.not_answered(route, &store, error))?;
        if let Some(error) = C::take_region_error(&mut answer) {
            return Err(self.region_error(route, &store, *error));
        }
        match C::refusal(&answer) {
            Some(reason) if reason.starts_with(UNKNOWN_OUTCOME) => Err(Failure::Unknown(reason)),
            Some(reason) => Err(Failure::Fatal(ClientError::Refused { reason })),
            None => {
                self.regions.served(route);
                Ok(answer)
            }
        }
    }

    fn context(&self, route: &Route) -> Context {
        Context {
            region_id: route.region.id.0,
            region_epoch: Some(route.region.epoch.into()),
            peer: Some(route.peer.into()),
            cluster_id: self.pd.cluster_id().0,
            ..Context::default()
        }
    }

    /// Learns from a request that got no answer.
    fn not_answered(&self, route: &Route, store: &Arc<Store>, error: SendError) -> Failure {
        let describe =
            |status: &Status| format!("store {}: {:?}: {}", route.peer.store_id, status.code(), status.message());
        self.stores.failed(store, &error);
        let failure = match &error {
            SendError::NotSent(status) => Failure::NotServed(describe(status)),
            SendError::Refused(status) => {
                return Failure::Fatal(ClientError::Refused {
                    reason: denial(status).unwrap_or_else(|| describe(status)),
                });
            }
            SendError::Broken(status) => Failure::Unknown(describe(status)),
        };
        self.regions.write().failed(route);
        failure
    }

    /// Learns from a region error. All but one kind promise that the request had no effect.
    fn region_error(&self, route: &Route, store: &Arc<Store>, error: errorpb::Error) -> Failure {
        let message = error.message;
        if error.undetermined_result.is_some() {
            return Failure::Unknown(message);
        }
        if error.raft_entry_too_large.is_some() {
            return Failure::Fatal(ClientError::Refused { reason: message });
        }
        if let Some(not_leader) = error.not_leader {
            return match not_leader.leader.and_then(|leader| Peer::try_from(leader).ok()) {
                Some(leader) => {
                    self.regions.write().redirect(route, leader);
                    Failure::Redirected(message)
                }
                None => {
                    self.regions.write().failed(route);
                    Failure::NotServed(message)
                }
            };
        }
        if let Some(epoch) = error.epoch_not_match {
            return self.epoch_error(route, epoch, message);
        }
        if error.disk_full.is_some() {
            return Failure::DiskFull(message);
        }
        if error.server_is_busy.is_some() || error.stale_command.is_some() {
            return Failure::NotServed(message);
        }
        if error.store_not_match.is_some() {
            self.stores.forget(store);
        }
        self.regions.write().invalidate(route);
        Failure::NotServed(message)
    }

    /// Learns the regions that hold the keys now, if the store has named them.
    fn epoch_error(&self, route: &Route, error: errorpb::EpochNotMatch, message: String) -> Failure {
        let current: Result<Vec<_>, _> = error.current_regions.into_iter().map(RegionDescriptor::try_from).collect();
        let current = current.unwrap_or_default();
        let failure = if current.is_empty() { Failure::NotServed(message) } else { Failure::Redirected(message) };
        self.regions.write().replace(route, current);
        failure
    }
}
