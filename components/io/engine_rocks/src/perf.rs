//! RocksDB's performance counters of one thread.
//!
//! They are on in each new thread, and then count every comparison of two keys in thread-local memory. We read only one
//! of them.

use std::cell::Cell;

use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

thread_local! {
    static IS_STOPPED: Cell<bool> = const { Cell::new(false) };
    static COUNTERS: PerfContext = PerfContext::default();
}

/// Turns the counters of this thread off. Each read and each write begins with it.
#[inline]
pub(crate) fn stop_counting() {
    let was_stopped = IS_STOPPED.replace(true);
    if !was_stopped {
        set_perf_stats(PerfStatsLevel::Disable);
    }
}

/// By how much some work raises a counter.
pub(crate) fn count(metric: PerfMetric, work: impl FnOnce()) -> u64 {
    let read = || COUNTERS.with(|counters| counters.metric(metric));
    let before = read();
    set_perf_stats(PerfStatsLevel::EnableCount);
    work();
    set_perf_stats(PerfStatsLevel::Disable);
    read() - before
}
