//! What passed through a region since it was reported last.

use std::collections::BTreeMap;

use placement::RegionLoad;
use proto::pdpb::{QueryStats, TimeInterval};
use store::{RegionFlow, Served, StoreHandle};
use types::RegionId;

/// The time between two reports. pd-server divides by its length without a check. So it ends after its start, even
/// if no second has passed, or the clock was put back.
pub(super) fn interval(since: u64, now: u64) -> TimeInterval {
    TimeInterval { start_timestamp: since, end_timestamp: now.max(since + 1) }
}

/// What passed through a region, and by how many requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Traffic {
    pub(super) flow: RegionFlow,
    pub(super) served: Served,
}

impl Traffic {
    /// All of it, since the region's peer came here.
    pub(super) fn of(store: &StoreHandle, region: RegionId) -> Self {
        Self { flow: store.region_flow(region).unwrap_or_default(), served: store.served(region) }
    }

    /// What came since an earlier moment.
    pub(super) fn since(self, earlier: Self) -> Self {
        Self { flow: self.flow.since(earlier.flow), served: self.served.since(earlier.served) }
    }
}

/// Requests by the kinds of pdpb.
pub(super) fn queries(served: &Served) -> QueryStats {
    QueryStats {
        get: served.gets,
        scan: served.scans,
        put: served.puts,
        delete: served.deletes,
        delete_range: served.range_deletes,
        ..QueryStats::default()
    }
}

/// Each region's traffic at its last report, and the time of that report, in seconds since the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct RegionFlows(BTreeMap<RegionId, (u64, Traffic)>);

impl RegionFlows {
    /// The traffic since the last report, for a new report. It is empty if the interval is too short, and for a
    /// region's first report.
    pub(super) fn take(&mut self, region: RegionId, traffic: Traffic, now: u64) -> (Traffic, TimeInterval) {
        let (since, reported) = self.0.entry(region).or_insert((now, traffic));
        let interval = interval(*since, now);
        if now.saturating_sub(*since) < RegionLoad::MIN_SECONDS {
            return (Traffic::default(), interval);
        }
        let passed = traffic.since(*reported);
        (*since, *reported) = (now, traffic);
        (passed, interval)
    }

    /// Whether the clock was put back to before the region's last report. The next interval would be shorter than the
    /// time in which its traffic has passed.
    pub(super) fn is_ahead_of(&self, region: RegionId, now: u64) -> bool {
        self.0.get(&region).is_some_and(|(since, _)| now < *since)
    }

    /// Forgets a region's last report. Its next report counts as its first.
    pub(super) fn forget(&mut self, region: RegionId) {
        self.0.remove(&region);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(keys: u64) -> Traffic {
        let flow = RegionFlow { written_keys: keys, ..RegionFlow::default() };
        Traffic { flow, served: Served { puts: keys, ..Served::default() } }
    }

    #[test]
    fn what_passes_is_told_once_and_in_intervals_that_count() {
        let mut flows = RegionFlows::default();
        let region = RegionId(1);
        let mut take = |keys, now| {
            let (passed, interval) = flows.take(region, written(keys), now);
            assert_eq!(queries(&passed.served).put, passed.flow.written_keys);
            (passed.flow.written_keys, interval.start_timestamp, interval.end_timestamp)
        };
        assert_eq!(take(100, 50), (0, 50, 51), "earlier traffic is not reported");
        assert_eq!(take(110, 52), (0, 50, 52));
        assert_eq!(take(120, 53), (20, 50, 53));
        assert_eq!(take(125, 60), (5, 53, 60));
        assert_eq!(take(3, 70), (0, 60, 70), "the counts began again");
        assert_eq!(take(9, 60), (0, 70, 71), "the clock was put back");
    }

    #[test]
    fn a_clock_that_was_put_back_is_noticed() {
        let mut flows = RegionFlows::default();
        let region = RegionId(1);
        flows.take(region, written(5), 10);
        assert_eq!([9, 10].map(|now| flows.is_ahead_of(region, now)), [true, false]);
    }

    #[test]
    fn who_leads_again_begins_again() {
        let mut flows = RegionFlows::default();
        let region = RegionId(1);
        flows.take(region, written(5), 10);
        flows.forget(region);
        assert_eq!(flows.take(region, written(500), 20).0, Traffic::default());
    }
}
