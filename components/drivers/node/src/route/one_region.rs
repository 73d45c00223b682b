//! Requests that one region serves, and that tell which keys the region has. Backups and restores steer by that range.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use routes::Seek;
use types::{Instant, KeyRange, RegionDescriptor};

use super::routing::{OnUnknown, Routing};
use crate::error::Error;
use crate::serve::request::{RegionRequest, RegionResponse};

/// A member's way to single regions.
pub struct OneRegion(pub(crate) Routing);

impl OneRegion {
    /// Has the region that holds `key` serve the request that `build` makes for the region's range. Returns the range
    /// of the region that was asked last. A write with an unknown outcome is not sent again.
    pub fn request<'a>(
        &'a self,
        key: Bytes,
        build: &'a (dyn Fn(&KeyRange) -> RegionRequest + Sync),
    ) -> BoxFuture<'a, (KeyRange, Result<RegionResponse, Error>)> {
        Box::pin(async move {
            let asked = Mutex::new(KeyRange::all());
            let unknown = match build(&KeyRange::all()) {
                request if request.is_read() => OnUnknown::RetryRead,
                RegionRequest::Split { .. } => OnUnknown::RetryChange,
                _ => OnUnknown::Report,
            };
            let build = |region: &RegionDescriptor| {
                asked.lock().clone_from(&region.range);
                Ok(build(&region.range))
            };
            let outcome = self.0.request(Seek::At(&key), self.0.deadline(), unknown, build).await;
            (asked.into_inner(), outcome.map(|(_, response)| response))
        })
    }

    /// This moment, by the member's clock.
    pub fn now(&self) -> Instant {
        self.0.timers.now()
    }

    /// Completes after this time, or when the member is closed.
    pub fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.0.timers.sleep(time))
    }
}
