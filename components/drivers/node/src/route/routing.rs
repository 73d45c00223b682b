//! Takes one request to the leader of its region, and retries it when that is harmless.
//!
//! A member finds the regions that it holds in its store's own table. Only the other regions need a cache and the
//! coordinator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::RegionSnapshot;
use futures::channel::oneshot;
use futures::future::{Either, select};
use layer::{LOCATE_TIMEOUT, SharedRegionCache};
use proto::log::{Command, command};
use routes::{Route, Seek};
use store::{Query, ReadResponder, RegionView, StoreHandle, StoreState};
use types::{Instant, RegionDescriptor, RequestError, Responder};

use super::timers::{RESOLUTION, Timers};
use crate::error::Error;
use crate::members::{Coordination, MemberStatus, Network, Sealed};
use crate::serve::request::{RegionRequest, RegionResponder, RegionResponse, execute_call};
use crate::serve::{Call, Request, serve};

/// How long a request waits before it is tried again.
const PAUSE: Duration = Duration::from_millis(10);

/// How long a request is tried again while disks are full. By then a store has freed all the space that it can.
const FULL_DISK_TIMEOUT: Duration = Duration::from_secs(3);

/// Knows the way to every region's leader.
#[derive(Clone)]
pub(crate) struct Routing {
    pub(crate) store: StoreHandle,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) status: MemberStatus,
    /// The routes to the regions that this member does not hold.
    pub(crate) distant: SharedRegionCache,
    pub(crate) timers: Timers,
    pub(crate) timeout: Duration,
    /// Whether this store's own replica serves the requests, which must be reads then.
    pub(crate) replica_read: bool,
}

/// What happens after a try with an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnUnknown {
    /// The request changes nothing, so it is tried again.
    RetryRead,
    /// The request is idempotent, so it is tried again.
    RetryChange,
    /// The operation ends with `Undetermined`.
    Report,
}

/// Where a route comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The member's own peer.
    OwnPeer,
    /// The coordinator, for this try.
    Coordinator,
    /// An earlier answer. The region may have split or merged since.
    Cache,
}

/// How one try ended, when it brought no answer.
enum Miss {
    /// It had no effect: another try may.
    Again(RequestError),
    /// It is over.
    Over(Error),
}

impl Routing {
    pub(crate) fn deadline(&self) -> Instant {
        self.timers.now() + self.timeout
    }

    /// Has a request carried out by the leader of a region. `build` makes the request for the region as it is at that
    /// try. Also returns that region, because the answer covers only this region's range.
    pub(crate) async fn request(
        &self,
        seek: Seek<'_>,
        deadline: Instant,
        unknown: OnUnknown,
        build: impl Fn(&RegionDescriptor) -> Result<RegionRequest, Error>,
    ) -> Result<(Arc<RegionDescriptor>, RegionResponse), Error> {
        let ask = |route: &Route, responder: RegionResponder| {
            let leader = route.peer;
            let header = route.header();
            let request = build(&route.region)?;
            self.check_upgraded(&route.region, &request)?;
            if leader.store_id == self.store.ident().store {
                let mut call = Call { replica_read: self.replica_read, ..Call::new(header, request.into()) };
                // Only a read is dropped at its deadline. The timers and the store may have different clocks.
                if matches!(call.request, Request::Read(_)) {
                    call.deadline = Some(self.store.now() + deadline.since(self.timers.now()));
                }
                execute_call(&self.store, call, responder);
            } else if let Some(Err(refusal)) = request.needs_ttl().then(|| self.store.check_ttl()) {
                // A leader of an earlier release would not know the request, and could not name the setting.
                responder.respond(Err(refusal));
            } else {
                self.network.call(leader.store_id, self.seal((header, request)), responder);
            }
            Ok(())
        };
        self.retry(seek, deadline, unknown, true, ask).await
    }

    /// Takes a snapshot of the region that holds `key`.
    pub(crate) async fn snapshot(&self, key: &Bytes, deadline: Instant) -> Result<RegionSnapshot, Error> {
        let ask = |route: &Route, responder: ReadResponder| {
            let (leader, header) = (route.peer, route.header());
            if leader.store_id == self.store.ident().store {
                let call =
                    Call { replica_read: self.replica_read, ..Call::new(header, Request::Read(Query::Snapshot)) };
                serve(&self.store, call, |result| {
                    responder.respond(result.map(|response| response.into_found().into_snapshot()));
                });
            } else {
                self.network.snapshot(leader.store_id, self.seal(header), responder);
            }
            Ok(())
        };
        Ok(self.retry(Seek::At(key), deadline, OnUnknown::RetryRead, false, ask).await?.1)
    }

    /// Refuses a request that a member of the region may not know. An earlier release stops at an unknown command in
    /// its log.
    fn check_upgraded(&self, region: &RegionDescriptor, request: &RegionRequest) -> Result<(), Error> {
        let operation = match request {
            RegionRequest::Write(Command { kind: Some(command::Kind::Guarded(_)) }) => "a guarded batch",
            RegionRequest::GetMany { .. } => "get_many",
            _ => return Ok(()),
        };
        let others = region.peers.iter().map(|peer| peer.store_id).filter(|store| *store != self.store.ident().store);
        self.status.not_upgraded(others).map_or(Ok(()), |store| Err(Error::NeedsUpgrade { operation, store }))
    }

    fn seal<T>(&self, content: T) -> Sealed<T> {
        Sealed::new(self.store.ident(), content)
    }

    async fn retry<T: Send + 'static>(
        &self,
        seek: Seek<'_>,
        deadline: Instant,
        unknown: OnUnknown,
        leader_can_serve: bool,
        ask: impl Fn(&Route, Responder<Result<T, RequestError>>) -> Result<(), Error>,
    ) -> Result<(Arc<RegionDescriptor>, T), Error> {
        let full_until = deadline.min(self.timers.now() + FULL_DISK_TIMEOUT);
        let mut asks_replica = self.replica_read;
        loop {
            if let Some(refusal) = self.status.refusal() {
                return Err(refusal);
            }
            let view = find(&self.store, seek);
            let region = view.as_ref().map(|view| view.descriptor.id);
            let found = match view {
                Some(RegionView { descriptor, leader: Some(leader), peer, .. }) => {
                    let route = Route { region: descriptor, peer: if asks_replica { peer } else { leader } };
                    // A replica that cannot serve takes turns with the leader. Only the replica may be able to give a
                    // snapshot.
                    asks_replica = self.replica_read && !(asks_replica && leader_can_serve);
                    Ok((route, Source::OwnPeer))
                }
                Some(view) => Err(RequestError::NotLeader { region: view.descriptor.id, leader: None }),
                None => match self.status.coordinator() {
                    Some(_) if self.replica_read && !leader_can_serve => return Err(no_replica()),
                    Some(coordinator) => Box::pin(self.distant_route(coordinator, seek, deadline)).await,
                    None => Err(self.no_region()),
                },
            };
            let refusal = match found {
                Ok((route, source)) => {
                    let (sender, receiver) = oneshot::channel();
                    let responder = Responder::new(move |answer| {
                        // An operation that has stopped waiting has reported an unknown outcome.
                        let _ = sender.send(answer);
                    });
                    let outcome = match ask(&route, responder) {
                        Ok(()) => self.answer(receiver, deadline, unknown).await,
                        // A merge may have removed the border that the request crosses.
                        Err(_) if source == Source::Cache => {
                            Err(Miss::Again(RequestError::RegionNotFound { region: route.region.id }))
                        }
                        Err(error) => return Err(error),
                    };
                    if source != Source::OwnPeer {
                        self.learn(&route, outcome.as_ref().err());
                    }
                    match outcome {
                        Ok(answer) => return Ok((route.region, answer)),
                        Err(Miss::Over(error)) => return Err(error),
                        Err(Miss::Again(refusal)) => refusal,
                    }
                }
                Err(refusal) => refusal,
            };
            if let Some(region) = region {
                // This store's peer may sleep, and not know that its leader is gone.
                self.store.miss_leader(region);
            }
            if matches!(self.store.state(), StoreState::Failed | StoreState::Stopped) {
                let closed = RequestError::ServerIsBusy { reason: "this member is closed" };
                let refusal = if refusal.is_retryable() { closed } else { refusal };
                return Err(self.status.failure().map_or(Error::Refused(refusal), Error::Stopped));
            }
            if let RequestError::DiskFull { stores, .. } = &refusal
                && self.timers.now() + PAUSE >= full_until
            {
                return Err(Error::DiskFull { stores: stores.clone() });
            }
            if self.timers.now() + PAUSE >= deadline {
                return Err(Error::TimedOut { last: self.status.wait().unwrap_or_else(|| refusal.to_string()) });
            }
            // An error here means that the store is gone; the next try says so.
            let _ = self.timers.sleep_until(self.timers.now() + PAUSE).await;
        }
    }

    /// The route from the cache, else from the coordinator, else the last known one.
    async fn distant_route(
        &self,
        coordinator: Arc<dyn Coordination>,
        seek: Seek<'_>,
        deadline: Instant,
    ) -> Result<(Route, Source), RequestError> {
        if let Some(route) = self.distant.find(seek) {
            return Ok((route, Source::Cache));
        }
        let timeout = self.timers.sleep_until(deadline.min(self.timers.now() + LOCATE_TIMEOUT));
        let located = match select(coordinator.locate(seek), timeout).await {
            Either::Left((located, _)) => located.ok(),
            Either::Right(_) => None,
        };
        let no_route = RequestError::ServerIsBusy { reason: "the coordinator has given no route for the keys" };
        let (route, is_fresh) = self.distant.fill(seek, located).ok_or(no_route)?;
        Ok((route, if is_fresh { Source::Coordinator } else { Source::Cache }))
    }

    /// Tells the cache how a try on one of its routes has ended.
    fn learn(&self, route: &Route, miss: Option<&Miss>) {
        match miss {
            None | Some(Miss::Over(Error::Refused(_))) => self.distant.served(route),
            // A network says "busy" of a store that it cannot reach.
            Some(Miss::Over(_) | Miss::Again(RequestError::ServerIsBusy { .. })) => self.distant.write().failed(route),
            Some(Miss::Again(refusal)) => self.distant.write().correct(route, refusal),
        }
    }

    /// Why a member without a membership list finds no region.
    fn no_region(&self) -> RequestError {
        let reason = match (self.store.region_before(&[]), self.status.coordination()) {
            (Some(_), _) => "no region is known to hold the keys",
            (None, Some(_)) => "this member holds no region, and has not found the coordinator through its seeds",
            (None, None) => {
                "this member holds no region: call Store::replace, or open all members with Config::replicas"
            }
        };
        RequestError::ServerIsBusy { reason }
    }

    async fn answer<T>(
        &self,
        receiver: oneshot::Receiver<Result<T, RequestError>>,
        deadline: Instant,
        unknown: OnUnknown,
    ) -> Result<T, Miss> {
        let lost = "the answer did not come in time".to_owned();
        match select(receiver, self.timers.sleep_until(deadline + RESOLUTION)).await {
            Either::Left((Ok(Ok(answer)), _)) => Ok(answer),
            Either::Left((Ok(Err(RequestError::Undetermined { reason })), _)) if unknown == OnUnknown::Report => {
                Err(Miss::Over(Error::Undetermined(reason.to_owned())))
            }
            Either::Left((Ok(Err(error @ RequestError::Undetermined { .. })), _)) => Err(Miss::Again(error)),
            Either::Left((Ok(Err(error)), _)) if error.is_retryable() => Err(Miss::Again(error)),
            Either::Left((Ok(Err(error)), _)) => Err(Miss::Over(Error::Refused(error))),
            Either::Left((Err(_), _)) | Either::Right(_) => Err(Miss::Over(match unknown {
                OnUnknown::RetryRead => Error::TimedOut { last: lost },
                OnUnknown::RetryChange | OnUnknown::Report => Error::Undetermined(lost),
            })),
        }
    }
}

/// The wanted region, from a store's own table. In static mode every member has every region. During a split, a part of
/// the range may be missing for a moment.
pub(crate) fn find(store: &StoreHandle, seek: Seek<'_>) -> Option<RegionView> {
    match seek {
        Seek::At(key) => store.region_at(key),
        Seek::Before(end) => store.region_before(end).filter(|view| seek.fits(&view.descriptor.range)),
    }
}

fn no_replica() -> Error {
    let reason = "this member holds no replica of the key's region: take the snapshot at a member that does";
    invalid(reason)
}

pub(super) fn invalid(reason: impl ToString) -> Error {
    Error::Refused(RequestError::Invalid { reason: reason.to_string() })
}

pub(super) fn unexpected(response: &RegionResponse) -> Error {
    Error::Undetermined(format!("the leader's store gave an answer of another kind: {response:?}"))
}
