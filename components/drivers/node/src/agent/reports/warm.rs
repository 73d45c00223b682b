//! The regions under load, which our coordinator hears of more often than of the others (C10).
//!
//! A region is reported after each interval with a load of [`Rates::WARM`] or more. It is also reported as long as its
//! last reported rates were so high, so the coordinator hears of the load's end. Only regions that had traffic are
//! looked at.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use placement::{Rates, RegionLoad};
use types::{Instant, RegionId};

use super::flows::Traffic;
use crate::agent::timer::Timer;

const INTERVAL: Duration = Duration::from_secs(10);

/// Finds the regions that are due because of their load.
#[derive(Debug)]
pub(super) struct WarmRegions {
    timer: Timer,
    /// When the present interval began.
    since: Instant,
    /// The traffic of each region that is led here, as of that moment or of the region's first report.
    traffic: BTreeMap<RegionId, Traffic>,
    /// The regions that the coordinator knows to be under load.
    reported: BTreeSet<RegionId>,
}

impl WarmRegions {
    pub(super) fn new(now: Instant) -> Self {
        let timer = Timer::new(now + INTERVAL, INTERVAL);
        Self { timer, since: now, traffic: BTreeMap::new(), reported: BTreeSet::new() }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.timer.deadline()
    }

    /// The regions that are due now. `used` gives the whole traffic of each region that had any since its last call.
    pub(super) fn take<Used: Iterator<Item = (RegionId, Traffic)>>(
        &mut self,
        now: Instant,
        used: impl FnOnce() -> Used,
    ) -> BTreeSet<RegionId> {
        if !self.timer.fire(now) {
            return BTreeSet::new();
        }
        let seconds = now.since(std::mem::replace(&mut self.since, now)).max(INTERVAL).as_secs();
        let mut due = self.reported.clone();
        for (region, traffic) in used() {
            let Some(earlier) = self.traffic.get_mut(&region) else { continue };
            let before = std::mem::replace(earlier, traffic);
            if is_warm(traffic.since(before), seconds) {
                due.insert(region);
            }
        }
        due
    }

    /// Begins to count the traffic of a region anew.
    pub(super) fn restart(&mut self, region: RegionId, traffic: Traffic) {
        self.traffic.insert(region, traffic);
    }

    /// A heartbeat of a region tells so much traffic in so many seconds.
    pub(super) fn reported(&mut self, region: RegionId, passed: Traffic, seconds: u64) {
        if seconds < RegionLoad::MIN_SECONDS {
            return;
        }
        if is_warm(passed, seconds) {
            self.reported.insert(region);
        } else {
            self.reported.remove(&region);
        }
    }

    /// Forgets a region that is no longer led here.
    pub(super) fn forget(&mut self, region: RegionId) {
        self.traffic.remove(&region);
        self.reported.remove(&region);
    }
}

fn is_warm(Traffic { flow, served }: Traffic, seconds: u64) -> bool {
    let reads = served.gets + served.scans;
    let writes = served.puts + served.deletes + served.range_deletes;
    Rates::over(seconds, reads, flow.read_bytes, writes, flow.written_bytes).at_leader() >= Rates::WARM
}

#[cfg(test)]
mod tests {
    use store::{RegionFlow, Served};

    use super::*;

    const REGION: RegionId = RegionId(1);

    fn traffic(gets: u64, puts: u64, read_bytes: u64) -> Traffic {
        Traffic {
            flow: RegionFlow { read_bytes, ..RegionFlow::default() },
            served: Served { gets, puts, ..Served::default() },
        }
    }

    fn leading(earlier: Traffic) -> WarmRegions {
        let mut warm = WarmRegions::new(Instant::ORIGIN);
        warm.restart(REGION, earlier);
        warm
    }

    /// Ends an interval, in which the region was used if it has a traffic.
    fn is_due(warm: &mut WarmRegions, traffic: Option<Traffic>) -> bool {
        warm.take(warm.deadline(), || traffic.map(|traffic| (REGION, traffic)).into_iter()).contains(&REGION)
    }

    #[test]
    fn a_load_of_fifty_makes_a_region_due() {
        let due = |passed| is_due(&mut leading(Traffic::default()), Some(passed));
        assert_eq!([traffic(490, 0, 0), traffic(500, 0, 0)].map(due), [false, true]);
        assert_eq!([traffic(0, 160, 0), traffic(0, 170, 0)].map(due), [false, true], "a write counts thrice");
        assert!(due(traffic(10, 0, 500 << 12)), "4 KiB count as a request");
    }

    #[test]
    fn only_the_last_interval_of_a_leader_counts() {
        let mut warm = leading(traffic(9000, 0, 0));
        let due = [9400, 9800, 10_300].map(|gets| is_due(&mut warm, Some(traffic(gets, 0, 0))));
        assert_eq!(due, [false, false, true]);
        warm.reported(REGION, traffic(500, 0, 0), 10);
        warm.forget(REGION);
        assert!(!is_due(&mut warm, Some(traffic(20_000, 0, 0))));
    }

    #[test]
    fn a_region_is_due_until_a_heartbeat_has_told_the_end_of_its_load() {
        let mut warm = leading(Traffic::default());
        warm.reported(REGION, traffic(500, 0, 0), 10);
        assert!(warm.take(Instant::ORIGIN + INTERVAL / 2, std::iter::empty).is_empty());
        assert!(is_due(&mut warm, None));
        warm.reported(REGION, Traffic::default(), 2);
        assert!(is_due(&mut warm, None), "so short an interval tells no rates");
        warm.reported(REGION, Traffic::default(), 12);
        assert!(!is_due(&mut warm, None));
    }
}
