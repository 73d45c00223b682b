//! Settings of reads.

/// The number of read workers, and the limits of their queues.
#[derive(Clone, Copy, Debug)]
pub struct ReadConfig {
    /// Threads for the first, short slice of each read. While one waits for the disk, the others go on.
    pub quick_threads: usize,
    /// Threads for reads that take longer, each with one read at a time.
    pub long_threads: usize,
    /// Most confirmed reads that wait for their first slice.
    pub max_quick: usize,
    /// Most reads that wait for a thread on which they go on. Each holds a snapshot of the state engine.
    pub max_long: usize,
    /// Most keys that the calling thread reads by itself under a lease. With 0 all reads go to the workers.
    pub max_inline_keys: usize,
}

impl Default for ReadConfig {
    fn default() -> Self {
        Self { quick_threads: 2, long_threads: 4, max_quick: 16 << 10, max_long: 1 << 10, max_inline_keys: 64 }
    }
}
