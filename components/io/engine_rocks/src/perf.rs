//! RocksDB's performance counters of one thread.
//!
//! They are on in each new thread, and then count every comparison of two keys in thread-local memory. We read only two
//! of them.

use std::cell::Cell;

use librocksdb_sys as ffi;
use rocksdb::perf::{PerfStatsLevel, set_perf_stats};

thread_local! {
    static IS_STOPPED: Cell<bool> = const { Cell::new(false) };
}

/// Turns the counters of this thread off. Each read and each write begins with it.
#[inline]
pub(crate) fn stop_counting() {
    let was_stopped = IS_STOPPED.replace(true);
    if !was_stopped {
        set_perf_stats(PerfStatsLevel::Disable);
    }
}

/// The crate `rocksdb` has no name for the second one.
#[derive(Clone, Copy)]
pub(crate) enum Counter {
    StepsBackInMemtables = ffi::rocksdb_prev_on_memtable_count as isize,
    BlobBytes = ffi::rocksdb_blob_read_byte as isize,
}

/// The result of some work, and by how much the work has raised a counter.
pub(crate) fn count<T>(counter: Counter, work: impl FnOnce() -> T) -> (T, u64) {
    // SAFETY: the handle only points to the counters of this thread, and is destroyed after its last use.
    unsafe {
        let counters = ffi::rocksdb_perfcontext_create();
        let before = ffi::rocksdb_perfcontext_metric(counters, counter as i32);
        set_perf_stats(PerfStatsLevel::EnableCount);
        let result = work();
        set_perf_stats(PerfStatsLevel::Disable);
        let after = ffi::rocksdb_perfcontext_metric(counters, counter as i32);
        ffi::rocksdb_perfcontext_destroy(counters);
        (result, after - before)
    }
}
