//! The functions of a store's handle for keys that expire.

use std::time::Duration;

use types::RequestError;

use super::StoreHandle;
use crate::expiry::{Census, TtlState};

/// How keys expire at a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryStatus {
    /// Whether TTL is on.
    pub state: TtlState,
    /// The longest time for which a region that is led here has waited for the deletion of its due keys (X6).
    pub lag: Duration,
    /// How far the store's clock is ahead of the time by which its keys expire (X5). `None` without such a time.
    pub clock_offset_ms: Option<i64>,
}

impl StoreHandle {
    /// Tells the store which stores must be ready before TTL is on (X7). Call it once, before the store runs. Without a
    /// census, only the members of the store's own regions count, which is right for a static cluster.
    pub fn attach_census(&self, census: Census) {
        self.parts.expiry.switch.attach(census);
    }

    /// Whether the store still reads its census. An open cluster does, also while it takes a TTL: further stores may
    /// join.
    pub fn needs_census(&self) -> bool {
        let switch = &self.parts.expiry.switch;
        switch.is_ready() && !switch.is_on()
    }

    /// Checks that the store takes keys with a time to live.
    ///
    /// # Errors
    /// `Invalid` with the setting and a store that lacks it. `ServerIsBusy` while that store may only not have answered
    /// yet.
    pub fn check_ttl(&self) -> Result<(), RequestError> {
        self.parts.expiry.switch.check()
    }

    /// How keys expire here.
    pub fn expiry(&self) -> ExpiryStatus {
        let expiry = &self.parts.expiry;
        let lag = Duration::from_secs_f64(self.parts.env.metrics.expiry_lag.get());
        ExpiryStatus { state: expiry.switch.state(), lag, clock_offset_ms: expiry.clock_offset_ms() }
    }
}
