//! Takes a layer's calls to the leaders of their regions. Servers, embedded stores, tools and the simulator all use
//! this one loop, and give it their own [`Executor`] and [`Links`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use routes::{Caller, Next, Route, Seek, Tries};
use types::backoff::Backoff;
use types::{Instant, KeyRange, Peer, RegionDescriptor, RegionId, RequestError, RequestHeader, StoreId, Term};

use crate::contract::{Call, Layer};
use crate::executor::{BoxFuture, Executor, timeout_at};
use crate::shared_cache::{LOCATE_TIMEOUT, SharedRegionCache};
use crate::slow::{Phase, during};

/// The bounds of the first pause between two tries, and of all pauses.
const FIRST_PAUSE: Duration = Duration::from_millis(4);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// The outcome of a request whose deadline has passed on its way.
pub const LATE: RequestError = RequestError::Undetermined { reason: "the answer did not come in time" };

/// An answer from another part of the cluster. Every error but `Undetermined` promises that the request had no effect.
pub type Reply<T> = BoxFuture<'static, Result<T, RequestError>>;

/// The way to the stores. Deadlines are moments of the [`Executor`]'s clock.
pub trait Links<L: Layer>: Send + Sync + 'static {
    /// A region and its leader, as far as that is known. The answer may be stale.
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)>;
    /// Delivers a call to one store at most once. A failure after the call may have left is `Undetermined`. The call
    /// may [name no region](Call::is_for_store).
    fn send(&self, to: StoreId, call: Call<L::Request>) -> Reply<L::Answer>;
    /// The replica that gets the first try of a call that [suits replicas](Layer::suits_replica); `None` for the
    /// leader.
    fn nearest(&self, _region: &RegionDescriptor) -> Option<Peer> {
        None
    }
    /// See [`Host::led`].
    fn led(&self, _from: &[u8], _limit: usize) -> Vec<Led> {
        Vec::new()
    }
    /// See [`Host::space`].
    fn space(&self, _region: RegionId) -> Space {
        Space::default()
    }
    /// See [`Host::scarce_bytes`].
    fn scarce_bytes(&self) -> Option<u64> {
        None
    }
    /// See [`Host::may_wait_for_space`].
    fn may_wait_for_space(&self) -> bool {
        false
    }
    /// See [`Host::scarce_part`].
    fn scarce_part(&self, _region: RegionId) -> Option<KeyRange> {
        None
    }
}

/// A region that this store leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Led {
    /// The region.
    pub region: Arc<RegionDescriptor>,
    /// The term of the leadership.
    pub term: Term,
    /// About how many stored keys the region has; zero before the first measurement.
    pub keys: u64,
    /// Keys that this store has put or deleted in the region, as leader or as follower. The count begins at zero with
    /// the peer's start.
    pub written_keys: u64,
}

/// The space that a led region takes at this store. The sizes are estimates, and zero before the first measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The region's bytes on disk.
    pub bytes: u64,
    /// Those of them that lie in the column family `default`.
    pub default_bytes: u64,
    /// Whether less than a tenth of the store's disk is free.
    pub is_disk_short: bool,
}

/// Which region a call is for, and the caller's conditions.
#[derive(Clone, Debug)]
pub struct Target {
    key: Bytes,
    is_end: bool,
    deadline: Instant,
    is_background: bool,
}

impl Target {
    /// The region that holds a stored key.
    pub fn at(key: impl Into<Bytes>, deadline: Instant) -> Self {
        Self { key: key.into(), is_end: false, deadline, is_background: false }
    }

    /// The region that holds the keys just below the end of a range. An empty end means the last region.
    pub fn before(end: impl Into<Bytes>, deadline: Instant) -> Self {
        Self { is_end: true, ..Self::at(end, deadline) }
    }

    /// Says whether the call is [upkeep](Call::is_background).
    #[must_use]
    pub fn in_background(self, is_background: bool) -> Self {
        Self { is_background, ..self }
    }

    fn seek(&self) -> Seek<'_> {
        if self.is_end { Seek::Before(&self.key) } else { Seek::At(&self.key) }
    }
}

/// A layer's view of the cluster. Cheap to clone; clones share what they know of regions.
pub struct Host<L: Layer> {
    executor: Arc<dyn Executor>,
    links: Arc<dyn Links<L>>,
    cache: SharedRegionCache,
}

impl<L: Layer> Clone for Host<L> {
    fn clone(&self) -> Self {
        Self { executor: Arc::clone(&self.executor), links: Arc::clone(&self.links), cache: self.cache.clone() }
    }
}

impl<L: Layer> Host<L> {
    /// A host that knows no region yet.
    pub fn new(executor: Arc<dyn Executor>, links: Arc<dyn Links<L>>) -> Self {
        Self { executor, links, cache: SharedRegionCache::default() }
    }

    /// Has the leader of a region serve a request. Returns the region too, because the answer covers only this region's
    /// range.
    ///
    /// `build` makes the request for the region as it is known at each try. It declines with `None`, for example when
    /// its keys no longer share a region, and then there is no answer. A call is tried again only after a certain
    /// refusal.
    ///
    /// # Errors
    /// `Undetermined` when the request may have taken effect, also when no answer came before the deadline. Otherwise
    /// the last refusal: at once if the request is wrong or the disks are full, else at the deadline.
    pub async fn call(
        &self,
        to: Target,
        build: &(dyn Fn(&RegionDescriptor) -> Option<L::Request> + Send + Sync),
    ) -> Result<(Arc<RegionDescriptor>, Option<L::Answer>), RequestError> {
        let mut tries = None;
        let mut needs_leader = false;
        loop {
            let route = self.route(&to).await?;
            let Some(request) = build(&route.region) else { return Ok((route.region, None)) };
            let replica =
                if L::suits_replica(&request) && !needs_leader { self.links.nearest(&route.region) } else { None };
            let peer = replica.unwrap_or(route.peer);
            let header = RequestHeader { peer_id: Some(peer.id), ..route.header() };
            let call = Call { header, deadline: Some(to.deadline), is_background: to.is_background, request };
            let sent = self.now();
            let awaiting = self
                .cache
                .awaiting(&route, || if peer == route.peer { self.now().since(sent) } else { Duration::ZERO });
            let reply = during(Phase::Store, self.links.send(peer.store_id, call));
            let outcome = self.before(to.deadline, reply).await.unwrap_or(Err(LATE));
            awaiting.end();
            match outcome {
                // A replica's answer says nothing about the route to the leader.
                Ok(answer) if replica.is_some() => return Ok((route.region, Some(answer))),
                Err(_) if replica.is_some() => needs_leader = true,
                Ok(answer) => {
                    self.cache.served(&route);
                    return Ok((route.region, Some(answer)));
                }
                Err(error) => {
                    self.cache.write().correct(&route, &error);
                    self.pause(&mut tries, &to, error).await?;
                }
            }
        }
    }

    /// Has a store serve a request that names no region, with one try. The call is [upkeep](Call::is_background).
    ///
    /// # Errors
    /// As for [`call`](Self::call). A store that cannot be reached may give any error that is not final.
    #[doc(hidden)]
    pub async fn call_store(
        &self,
        to: StoreId,
        request: L::Request,
        deadline: Instant,
    ) -> Result<L::Answer, RequestError> {
        let call = Call { header: RequestHeader::default(), deadline: Some(deadline), is_background: true, request };
        self.send(to, call, deadline).await
    }

    /// Delivers a call to one store, with one try.
    ///
    /// # Errors
    /// As for [`call_store`](Self::call_store).
    #[doc(hidden)]
    pub async fn send(
        &self,
        to: StoreId,
        call: Call<L::Request>,
        deadline: Instant,
    ) -> Result<L::Answer, RequestError> {
        self.before(deadline, during(Phase::Store, self.links.send(to, call))).await.unwrap_or(Err(LATE))
    }

    /// The region for a target, as far as it is known. It may have split or merged since.
    ///
    /// # Errors
    /// When no region is found before the deadline. Never `Undetermined`.
    pub async fn locate(&self, target: &Target) -> Result<Arc<RegionDescriptor>, RequestError> {
        Ok(self.route(target).await?.region)
    }

    /// Whether the known route to a stored key leads to the [nearest](Links::nearest) replica. It asks no one.
    #[doc(hidden)]
    pub fn is_led_nearby(&self, key: &Bytes) -> bool {
        let is_near = |route: Route| self.links.nearest(&route.region).is_some_and(|near| near.id == route.peer.id);
        self.cache.find(Seek::At(key)).is_some_and(is_near)
    }

    /// At most `limit` of the regions that this store leads, in the order of their keys, from the first one that starts
    /// at or after `from`. Empty outside of a store.
    pub fn led(&self, from: &[u8], limit: usize) -> Vec<Led> {
        self.links.led(from, limit)
    }

    /// The space of a region that this store leads. All zero outside of a store.
    pub fn space(&self, region: RegionId) -> Space {
        self.links.space(region)
    }

    /// The free bytes of a server's disk, if they are less than a tenth of it.
    #[doc(hidden)]
    pub fn scarce_bytes(&self) -> Option<u64> {
        self.links.scarce_bytes()
    }

    /// Whether large writes may wait for disk space, at this server or at one with which it shares a region.
    #[doc(hidden)]
    pub fn may_wait_for_space(&self) -> bool {
        self.links.may_wait_for_space()
    }

    /// The stored keys of a led region whose garbage must go at once, because their space is scarce. These are all its
    /// keys if a member's disk is short, and otherwise those whose quotas are nearly used.
    #[doc(hidden)]
    pub fn scarce_part(&self, region: RegionId) -> Option<KeyRange> {
        self.links.scarce_part(region)
    }

    /// Time, tasks and chance.
    pub fn executor(&self) -> &Arc<dyn Executor> {
        &self.executor
    }

    /// This moment.
    pub fn now(&self) -> Instant {
        self.executor.now()
    }

    /// Completes after this time.
    pub fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.executor.sleep_until(self.now() + time)
    }

    /// Runs a task until it ends, or until the store stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.executor.spawn(Box::pin(task));
    }

    /// The result of a future; `None` if the deadline comes first.
    pub async fn before<T>(&self, deadline: Instant, future: impl Future<Output = T>) -> Option<T> {
        timeout_at(&*self.executor, deadline, future).await
    }

    async fn route(&self, to: &Target) -> Result<Route, RequestError> {
        let mut tries = None;
        loop {
            if let Some(route) = self.cache.find(to.seek()) {
                return Ok(route);
            }
            let deadline = to.deadline.min(self.now() + LOCATE_TIMEOUT);
            let located = match self.before(deadline, during(Phase::Coordinator, self.links.locate(to.seek()))).await {
                Some(Err(error @ RequestError::Invalid { .. })) => return Err(error),
                located => located.and_then(Result::ok),
            };
            if let Some((route, _)) = self.cache.fill(to.seek(), located) {
                return Ok(route);
            }
            self.pause(&mut tries, to, RequestError::ServerIsBusy { reason: "no region is known to hold the key" })
                .await?;
        }
    }

    /// Waits before the next try, or gives the error back if there is none.
    async fn pause(&self, tries: &mut Option<Tries>, to: &Target, error: RequestError) -> Result<(), RequestError> {
        let left = to.deadline.since(self.now());
        let backoff = || Backoff::new(FIRST_PAUSE, LONGEST_PAUSE, self.executor.seed());
        match tries
            .get_or_insert_with(|| Tries::new(Caller::Layer, left, false, backoff()))
            .after((&error).into(), left)
        {
            Next::Again => {}
            Next::Pause(time) => during(Phase::Leader, self.sleep(time)).await,
            Next::Stop => return Err(error),
        }
        Ok(())
    }
}
