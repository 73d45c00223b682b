//! The state of a store, from its start to its end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use observe::StoreMetrics;
use parking_lot::Mutex;
use slog::{Logger, info};
use types::{LogIndex, RegionId, RequestError};

use super::metrics::state_label;

/// What a store is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum StoreState {
    /// It has not yet applied all entries that were committed before its start.
    Starting,
    /// It serves.
    Serving,
    /// It transfers its leaderships and stops.
    Stopping,
    /// It met a fatal error.
    Failed,
    /// It is stopped.
    Stopped,
}

/// The store's state, and the regions that still replay what was committed before it started.
pub(crate) struct Status {
    state: AtomicU8,
    metrics: Arc<StoreMetrics>,
    logger: Logger,
    replaying: Mutex<BTreeMap<RegionId, LogIndex>>,
}

const STATES: [StoreState; 5] =
    [StoreState::Starting, StoreState::Serving, StoreState::Stopping, StoreState::Failed, StoreState::Stopped];

impl Status {
    /// Starting, until every region has applied up to its index.
    pub(crate) fn new(replaying: BTreeMap<RegionId, LogIndex>, metrics: Arc<StoreMetrics>, logger: Logger) -> Self {
        let state = if replaying.is_empty() { StoreState::Serving } else { StoreState::Starting };
        metrics.set_state(state_label(state));
        Self { state: AtomicU8::new(state as u8), metrics, logger, replaying: Mutex::new(replaying) }
    }

    pub(crate) fn get(&self) -> StoreState {
        STATES[usize::from(self.state.load(Ordering::Acquire))]
    }

    /// Whether the store takes messages.
    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.get(), StoreState::Failed | StoreState::Stopped)
    }

    /// Why the store takes no request now, if it takes none.
    pub(crate) fn refusal(&self) -> Option<RequestError> {
        match self.get() {
            StoreState::Starting | StoreState::Serving => None,
            StoreState::Stopping => Some(RequestError::ServerIsBusy { reason: "the store is stopping" }),
            StoreState::Failed => Some(RequestError::ServerIsBusy { reason: "the store has failed, see its log" }),
            StoreState::Stopped => Some(RequestError::ServerIsBusy { reason: "the store is stopped" }),
        }
    }

    /// Notes a step of a stop.
    pub(crate) fn set(&self, state: StoreState) {
        assert!(matches!(state, StoreState::Stopping | StoreState::Stopped), "a stop does not lead to {state:?}");
        self.state.store(state as u8, Ordering::Release);
        self.metrics.set_state(state_label(state));
    }

    /// Notes a failure; false when the store had failed or stopped already.
    pub(crate) fn fail(&self) -> bool {
        let failed = StoreState::Failed as u8;
        let change = |state| (state < failed).then_some(failed);
        let changed = self.state.fetch_update(Ordering::AcqRel, Ordering::Acquire, change).is_ok();
        if changed {
            self.metrics.set_state(state_label(StoreState::Failed));
        }
        changed
    }

    /// Notes how far a region is applied; the last region that has replayed makes the store serve.
    pub(crate) fn applied(&self, region: RegionId, applied: LogIndex) {
        self.replayed(region, |target| applied >= target);
    }

    /// Notes that a region's peer was removed: behind its own end it replays nothing.
    pub(crate) fn removed(&self, region: RegionId) {
        self.replayed(region, |_| true);
    }

    fn replayed(&self, region: RegionId, is_done: impl Fn(LogIndex) -> bool) {
        if self.get() != StoreState::Starting {
            return;
        }
        let mut replaying = self.replaying.lock();
        if replaying.get(&region).is_some_and(|target| is_done(*target)) {
            replaying.remove(&region);
        }
        if replaying.is_empty() {
            let starting = StoreState::Starting as u8;
            let serving = StoreState::Serving as u8;
            let changed = self.state.compare_exchange(starting, serving, Ordering::AcqRel, Ordering::Acquire);
            if changed.is_ok() {
                self.metrics.set_state(state_label(StoreState::Serving));
                info!(self.logger, "the store has replayed its logs and serves");
            }
        }
    }

    /// How many regions still replay.
    pub(crate) fn replaying(&self) -> usize {
        self.replaying.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use observe::Registry;
    use types::StoreId;

    use super::*;

    #[test]
    fn a_store_serves_once_every_region_has_replayed_or_is_gone() {
        let metrics = Arc::new(StoreMetrics::new(&Registry::new(), StoreId(1)));
        let targets = BTreeMap::from([(RegionId(1), LogIndex(9)), (RegionId(2), LogIndex(9))]);
        let status = Status::new(targets, metrics, observe::discard_logger());
        status.applied(RegionId(1), LogIndex(8));
        status.removed(RegionId(2));
        assert_eq!((status.get(), status.replaying()), (StoreState::Starting, 1));
        status.applied(RegionId(1), LogIndex(9));
        assert_eq!(status.get(), StoreState::Serving);
    }
}
