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
use layer::{LATE, LOCATE_TIMEOUT, SharedRegionCache};
use proto::log::{Command, command};
use routes::{Caller, Miss, Next, Route, Seek, Tries};
use store::{Query, ReadResponder, RegionView, StoreHandle, StoreState};
use types::backoff::Backoff;
use types::{Instant, RegionDescriptor, RequestError, Responder};

use super::timers::{RESOLUTION, Timers};
use crate::error::Error;
use crate::members::{Coordination, MemberStatus, Network, Sealed};
use crate::serve::request::{RegionRequest, RegionResponder, RegionResponse, execute_call};
use crate::serve::{Call, Request, serve};

/// The bounds of the first pause between two tries, and of all pauses. Most tries only look at the store's own table.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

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
        let began = self.timers.now();
        let backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE, began.0);
        let mut tries = Tries::new(Caller::Member, deadline.since(began), unknown != OnUnknown::Report, backoff);
        let mut asks_replica = self.replica_read;
        let mut open_change = None;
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
                        Ok(()) => self.answer(&route, receiver, deadline).await,
                        // A merge may have removed the border that the request crosses.
                        Err(_) if source == Source::Cache => {
                            Err(RequestError::RegionNotFound { region: route.region.id })
                        }
                        Err(error) => return Err(error),
                    };
                    if source != Source::OwnPeer {
                        self.learn(&route, outcome.as_ref().err());
                    }
                    match outcome {
                        Ok(answer) => return Ok((route.region, answer)),
                        Err(refusal) => refusal,
                    }
                }
                Err(refusal) => refusal,
            };
            if let Some(region) = region.filter(|_| Miss::from(&refusal) != Miss::Final) {
                // This store's peer may sleep, and not know that its leader is gone.
                self.store.miss_leader(region);
            }
            if unknown == OnUnknown::RetryChange && matches!(refusal, RequestError::Undetermined { .. }) {
                open_change = Some(refusal.clone());
            }
            match tries.after((&refusal).into(), deadline.since(self.timers.now())) {
                // A timeout promises that no try had an effect.
                Next::Stop if refusal.is_retryable() => {
                    return Err(self.last_error(open_change.unwrap_or(refusal), unknown));
                }
                Next::Stop => return Err(self.last_error(refusal, unknown)),
                _ if matches!(self.store.state(), StoreState::Failed | StoreState::Stopped) => {
                    let closed = RequestError::ServerIsBusy { reason: "this member is closed" };
                    let refusal = if refusal.is_retryable() { closed } else { refusal };
                    return Err(self.status.failure().map_or(Error::Refused(refusal), Error::Stopped));
                }
                Next::Again => {}
                // An error here means that the store is gone; the next try says so.
                Next::Pause(time) => drop(self.timers.sleep_until(self.timers.now() + time).await),
            }
        }
    }

    /// The error of an operation whose last try has ended so.
    fn last_error(&self, error: RequestError, unknown: OnUnknown) -> Error {
        match error {
            RequestError::DiskFull { stores, .. } => Error::DiskFull { stores },
            RequestError::Undetermined { reason } if unknown == OnUnknown::RetryRead => {
                Error::TimedOut { last: reason.to_owned() }
            }
            RequestError::Undetermined { reason } => Error::Undetermined(reason.to_owned()),
            _ if error.is_retryable() => {
                Error::TimedOut { last: self.status.wait().unwrap_or_else(|| error.to_string()) }
            }
            _ => Error::Refused(error),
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
    fn learn(&self, route: &Route, error: Option<&RequestError>) {
        match error.filter(|error| Miss::from(*error) != Miss::Final) {
            None => self.distant.served(route),
            // A network says "busy" of a store that it cannot reach.
            Some(RequestError::ServerIsBusy { .. }) => self.distant.write().failed(route),
            Some(error) => self.distant.write().correct(route, error),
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
        route: &Route,
        receiver: oneshot::Receiver<Result<T, RequestError>>,
        deadline: Instant,
    ) -> Result<T, RequestError> {
        let sent = self.timers.now();
        let awaiting = self.distant.awaiting(route, || self.timers.now().since(sent));
        let answered = select(receiver, self.timers.sleep_until(deadline + RESOLUTION)).await;
        awaiting.end();
        if let Either::Left((Ok(answer), _)) = answered { answer } else { Err(LATE) }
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
