//! Routes to the regions that a member of a cluster with replicas does not hold.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use parking_lot::RwLock;
use routes::{RegionCache, Route, Seek};
use types::{Instant, RequestError};

use super::timers::Timers;
use crate::members::Coordination;

/// The longest wait for the coordinator. After it, the last known route is used.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(1);

/// A cache of routes that the coordinator fills. Clones are the same cache.
#[derive(Clone, Default)]
pub(crate) struct DistantRegions(Arc<RwLock<RegionCache>>);

/// Where a route comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The member's own peer.
    OwnPeer,
    /// The coordinator, for this try.
    Coordinator,
    /// An earlier answer. The region may have split or merged since.
    Cache,
}

impl DistantRegions {
    /// The route to a region: from the cache, else from the coordinator, else the last known one.
    pub(super) fn route<'a>(
        &'a self,
        coordinator: Arc<dyn Coordination>,
        timers: &'a Timers,
        seek: Seek<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(Route, Source), RequestError>> {
        Box::pin(async move {
            if let Some(route) = self.0.read().find(seek) {
                return Ok((route, Source::Cache));
            }
            let timeout = timers.sleep_until(deadline.min(timers.now() + LOCATE_TIMEOUT));
            let found = match select(coordinator.locate(seek), timeout).await {
                Either::Left((Ok((region, leader)), _)) if seek.fits(&region.range) => {
                    self.0.write().learn(region, leader).map(|route| (route, Source::Coordinator))
                }
                _ => self.0.write().recall(seek).map(|route| (route, Source::Cache)),
            };
            found.ok_or(RequestError::ServerIsBusy { reason: "the coordinator has given no route for the keys" })
        })
    }

    /// The route's peer has served.
    pub(super) fn served(&self, route: &Route) {
        if self.0.read().has_failures(route) {
            self.0.write().clear_failures(route);
        }
    }

    /// The route's peer has refused, or has not answered.
    pub(super) fn missed(&self, route: &Route, refusal: Option<&RequestError>) {
        match refusal {
            // A network says "busy" of a store that it cannot reach.
            None | Some(RequestError::ServerIsBusy { .. }) => self.0.write().failed(route),
            Some(refusal) => self.0.write().correct(route, refusal),
        }
    }
}
