//! Consistency checks on a timer.

use std::time::Duration;

use region::Role;
use slog::debug;
use types::{Instant, RegionId};

use super::contract::AgentEnv;
use super::timer::Timer;

/// Has the replicas of one region compared in each interval. The regions that the store leads take turns.
pub(super) struct ConsistencyChecks {
    /// `None` if the checks are off.
    timer: Option<Timer>,
    last: RegionId,
}

impl ConsistencyChecks {
    pub(super) fn new(now: Instant, interval: Duration) -> Self {
        Self { timer: (!interval.is_zero()).then(|| Timer::new(now, interval)), last: RegionId(0) }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timer.as_ref().map(Timer::deadline)
    }

    pub(super) fn advance(&mut self, now: Instant, env: &AgentEnv) {
        if !self.timer.as_mut().is_some_and(|timer| timer.fire(now)) {
            return;
        }
        let led = env.store.all_regions().into_iter().filter(|view| view.role == Role::Leader);
        if let Some(region) = next(self.last, led.map(|view| view.descriptor.id)) {
            debug!(env.logger, "a region's replicas are compared"; "region_id" => region.0);
            env.store.check_consistency(region);
            self.last = region;
        }
    }
}

/// The region behind `last` in the order of their ids, or the first one again.
fn next(last: RegionId, regions: impl Iterator<Item = RegionId>) -> Option<RegionId> {
    regions.min_by_key(|region| (*region <= last, *region))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_region_gets_its_turn() {
        let mut last = RegionId(0);
        let mut turns = Vec::new();
        for _ in 0..5 {
            if let Some(region) = next(last, [7, 2, 5].map(RegionId).into_iter()) {
                last = region;
                turns.push(last.0);
            }
        }
        assert_eq!(turns, [2, 5, 7, 2, 5]);
        assert_eq!(next(last, std::iter::empty()), None);
    }
}
