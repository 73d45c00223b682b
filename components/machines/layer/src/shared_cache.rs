//! A cache of regions for many tasks. A [`Host`](crate::Host), an embedded member and the raw client each have one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{RwLock, RwLockWriteGuard};
use routes::{RegionCache, Route, Seek};
use types::{Peer, RegionDescriptor};

/// The longest wait for the coordinator. After it, the last known route is used.
pub const LOCATE_TIMEOUT: Duration = Duration::from_secs(1);

/// A request that is given up after so long a wait counts as a failure of its peer.
const LONG_WAIT: Duration = Duration::from_millis(250);

/// A [`RegionCache`] behind a lock. Clones are the same cache.
#[derive(Clone, Default)]
pub struct SharedRegionCache(Arc<RwLock<RegionCache>>);

impl SharedRegionCache {
    /// The route to a region. After `None` the caller asks the coordinator, and calls [`fill`](Self::fill).
    pub fn find(&self, seek: Seek<'_>) -> Option<Route> {
        self.0.read().find(seek)
    }

    /// The route by the coordinator's answer. Without an answer that fits, the last known route. The flag says whether
    /// the answer was used.
    pub fn fill(&self, seek: Seek<'_>, located: Option<(RegionDescriptor, Option<Peer>)>) -> Option<(Route, bool)> {
        match located.filter(|(region, _)| seek.fits(&region.range)) {
            Some((region, leader)) => Some((self.write().learn(region, leader)?, true)),
            None => Some((self.write().recall(seek)?, false)),
        }
    }

    /// The route's peer has served a request. As a rule this only reads the cache.
    pub fn served(&self, route: &Route) {
        if self.0.read().has_failures(route) {
            self.write().clear_failures(route);
        }
    }

    /// Guards the wait for an answer on a route. `waited` gives the time since the request has left.
    pub fn awaiting<'a, F: Fn() -> Duration>(&'a self, route: &'a Route, waited: F) -> Awaiting<'a, F> {
        Awaiting { cache: self, route: Some(route), waited }
    }

    /// The cache, to report a failure.
    pub fn write(&self) -> RwLockWriteGuard<'_, RegionCache> {
        self.0.write()
    }
}

/// Reports a request whose future is dropped. Callers with short timeouts would otherwise keep a route to a leader that
/// hangs.
pub struct Awaiting<'a, F: Fn() -> Duration> {
    cache: &'a SharedRegionCache,
    route: Option<&'a Route>,
    waited: F,
}

impl<F: Fn() -> Duration> Awaiting<'_, F> {
    /// The wait has ended, and the caller reports the outcome.
    pub fn end(mut self) {
        self.route = None;
    }
}

impl<F: Fn() -> Duration> Drop for Awaiting<'_, F> {
    fn drop(&mut self) {
        if let Some(route) = self.route.filter(|_| (self.waited)() >= LONG_WAIT) {
            self.cache.write().failed(route);
        }
    }
}
