//! RocksDB's performance counters of one thread.
//!
//! They are on in each new thread, and then count every comparison of two keys in thread-local memory. We read only two
//! of them.

use std::cell::Cell;

use librocksdb_sys as ffi;
use rocksdb::perf::{PerfStatsLevel, set_perf_stats};

thread_local! {
    static IS_STOPPED: Cell<bool> = const { Cell::new(false) };
    static COUNTERS: Handle = Handle::new();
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

/// Points to the counters of the thread that has made it.
struct Handle(*mut ffi::rocksdb_perfcontext_t);

impl Handle {
    fn new() -> Self {
        // SAFETY: the call only allocates the handle.
        Self(unsafe { ffi::rocksdb_perfcontext_create() })
    }

    fn get(&self, counter: Counter) -> u64 {
        // SAFETY: the handle cannot leave its thread, so the counters live.
        unsafe { ffi::rocksdb_perfcontext_metric(self.0, counter as i32) }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: this frees the handle alone, after its last use.
        unsafe { ffi::rocksdb_perfcontext_destroy(self.0) }
    }
}

/// The result of some work, and by how much the work has raised a counter.
pub(crate) fn count<T>(counter: Counter, work: impl FnOnce() -> T) -> (T, u64) {
    COUNTERS.with(|counters| {
        let before = counters.get(counter);
        set_perf_stats(PerfStatsLevel::EnableCount);
        let result = work();
        set_perf_stats(PerfStatsLevel::Disable);
        (result, counters.get(counter) - before)
    })
}
