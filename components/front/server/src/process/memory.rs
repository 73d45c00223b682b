//! Has the allocator return freed memory to the system while the process is near its budget.
//!
//! An allocator keeps freed pages for some seconds, because new ones are expensive. Under overload the buffers of
//! refused requests would so take the process beyond its budget, although every queue is within its bound.

use std::time::Duration;
use std::{fs, io, thread};

/// The bounds of the time between two looks.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// The most bytes by which a process is expected to grow in a millisecond.
const GROWTH_BYTES_PER_MS: u64 = 4 << 20;

/// Watches the process until it ends.
///
/// # Errors
/// The system has no thread for that.
pub fn watch(budget_bytes: u64) -> io::Result<()> {
    let threshold = budget_bytes / 3 * 2;
    let watch = move || {
        loop {
            let resident = resident_bytes().unwrap_or(0);
            if resident > threshold {
                return_freed_pages();
            }
            // Look again before the process can have reached the threshold.
            let pause = Duration::from_millis(threshold.saturating_sub(resident) / GROWTH_BYTES_PER_MS);
            thread::park_timeout(pause.clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
        }
    };
    thread::Builder::new().name("memory".to_owned()).spawn(watch).map(drop)
}

/// Returns the memory of this process that is in RAM.
pub(super) fn resident_bytes() -> Option<u64> {
    let pages: u64 = fs::read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

fn return_freed_pages() {
    #[cfg(all(feature = "jemalloc", target_os = "linux"))]
    {
        use std::ffi::{c_char, c_int, c_void};
        use std::ptr::null_mut;

        unsafe extern "C" {
            fn mallctl(
                name: *const c_char,
                old: *mut c_void,
                old_size: *mut usize,
                new: *mut c_void,
                new_size: usize,
            ) -> c_int;
        }
        // SAFETY: this command takes and gives no value. The number stands for all arenas.
        let error = unsafe { mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
        assert_eq!(error, 0, "jemalloc knows the command");
    }
    #[cfg(all(not(feature = "jemalloc"), target_os = "linux", target_env = "gnu"))]
    // SAFETY: the call touches only memory that is free.
    unsafe {
        libc::malloc_trim(0);
    }
}
