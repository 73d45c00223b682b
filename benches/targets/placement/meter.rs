//! What the calls of placement cost.

use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::harness::cpu::thread_time;

/// The CPU time of one kind of call.
pub struct Meter {
    calls: u64,
    total: Duration,
    /// Of each measurement, in nanoseconds.
    times: Histogram<u64>,
}

impl Default for Meter {
    fn default() -> Self {
        let times = Histogram::new_with_max(60_000_000_000, 2).expect("two digits are allowed");
        Self { calls: 0, total: Duration::ZERO, times }
    }
}

impl Meter {
    /// Measures so many calls together.
    pub fn measure(&mut self, calls: usize, work: impl FnOnce()) {
        let began = thread_time();
        work();
        let time = thread_time() - began;
        self.calls += calls as u64;
        self.total += time;
        self.times.saturating_record(time.as_nanos() as u64);
    }

    pub fn mean_micros(&self) -> f64 {
        self.total.as_secs_f64() * 1e6 / self.calls.max(1) as f64
    }

    /// A percentile of the measurements.
    pub fn millis(&self, percentile: f64) -> f64 {
        self.times.value_at_percentile(percentile) as f64 / 1e6
    }
}

impl fmt::Display for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mean, p99, longest) = (self.mean_micros(), self.millis(99.0), self.millis(100.0));
        write!(f, "{:>9} × {mean:>6.1} µs; a step: p99 {p99:.2} ms, longest {longest:.2} ms", self.calls)
    }
}

/// The costs of one part of a run.
#[derive(Default)]
pub struct Meters {
    /// Reports in the minutes in which all regions report.
    pub all_reports: Meter,
    /// Reports between these minutes: those of regions that have changed or are hot.
    pub other_reports: Meter,
    pub ticks: Meter,
    pub store_heartbeats: Meter,
}

impl Meters {
    pub fn named(&self) -> impl Iterator<Item = (&'static str, &Meter)> {
        let all = [
            ("reports of all regions", &self.all_reports),
            ("reports of changes", &self.other_reports),
            ("ticks", &self.ticks),
            ("store heartbeats", &self.store_heartbeats),
        ];
        all.into_iter().filter(|(_, meter)| meter.calls > 0)
    }
}
