//! What the operating system tells of this process, under the names that Prometheus' own client libraries give it.

use std::fs;

use observe::Registry;
use procfs_core::FromRead;
use procfs_core::process::Stat;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge, IntGaugeVec, Opts};

const ALLOWED: &str = "the name is one that Prometheus allows";

/// Registers the metrics of the process, and the version that runs. Several nodes of one process tell the same.
pub fn register(registry: &Registry) {
    let build = Opts::new("raftyard_build_info", "One; the label says which version runs.");
    let build = IntGaugeVec::new(build, &["version"]).expect(ALLOWED);
    build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
    let inner = prometheus::Registry::new();
    for collector in [Box::new(build) as Box<dyn Collector>, Box::new(ProcessCollector)] {
        inner.register(collector).expect("no metric is there twice");
    }
    registry.adopt("process", inner);
}

/// Asks the system each time when metrics are collected. The collector of the `prometheus` crate counts processor time
/// in whole seconds, which is too coarse for the rate of a few seconds.
struct ProcessCollector;

impl Collector for ProcessCollector {
    /// The registry needs descriptions only to find two metrics with one name.
    fn desc(&self) -> Vec<&Desc> {
        Vec::new()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // A system without these files tells nothing.
        let Ok(stat) = Stat::from_file("/proc/self/stat") else { return Vec::new() };
        let ticks = rustix::param::clock_ticks_per_second() as f64;
        let cpu =
            Counter::new("process_cpu_seconds_total", "Processor time that the process has used.").expect(ALLOWED);
        cpu.inc_by((stat.utime + stat.stime) as f64 / ticks);
        let start = booted().unwrap_or_default() as f64 + stat.starttime as f64 / ticks;
        let resident = stat.rss as f64 * rustix::param::page_size() as f64;
        // One of them is the directory itself, which is open only to be read here.
        let open = fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() - 1);
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let limit = limit.map_or(i64::MAX as f64, |limit| limit as f64);
        let gauges = [
            ("process_start_time_seconds", "When the process began, since the Unix epoch.", start),
            ("process_resident_memory_bytes", "Memory of the process that is in RAM.", resident),
            ("process_virtual_memory_bytes", "Addresses that the process has reserved.", stat.vsize as f64),
            ("process_threads", "Threads of the process.", stat.num_threads as f64),
            ("process_open_fds", "Files and connections that the process has open.", open as f64),
            ("process_max_fds", "Files and connections that the process may have open.", limit),
        ];
        let gauges = gauges.into_iter().flat_map(|(name, help, value)| {
            let gauge = Gauge::new(name, help).expect(ALLOWED);
            gauge.set(value);
            gauge.collect()
        });
        gauges.chain(cpu.collect()).collect()
    }
}

/// When the system was started, in seconds since the Unix epoch.
fn booted() -> Option<u64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_tells_of_itself() {
        let registry = Registry::new();
        register(&registry);
        let text = registry.gather_text();
        let value = |name: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse::<f64>().ok())
        };
        assert!(value("process_resident_memory_bytes").is_some_and(|bytes| bytes > 1e6), "{text}");
        assert!(value("process_start_time_seconds").is_some_and(|seconds| seconds > 1.7e9), "{text}");
        assert!(value("process_threads") >= Some(1.0), "{text}");
        assert!(value("process_open_fds") < value("process_max_fds"), "{text}");
        assert!(text.contains(&format!("raftyard_build_info{{version=\"{}\"}} 1", env!("CARGO_PKG_VERSION"))));
    }
}
