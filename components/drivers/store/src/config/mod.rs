//! Settings of a store. They do not change while the store is open.

mod reads;
mod snapshots;
pub mod split;

use std::time::Duration;

use engine::Reserve;
use region::RegionConfig;
use types::limits::MAX_APPEND_BYTES;

pub use self::reads::ReadConfig;
pub use self::snapshots::SnapshotConfig;
pub use self::split::SplitConfig;

/// Settings of a store.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// Settings of its peers.
    pub region: RegionConfig,
    /// How long a raft tick is.
    pub tick: Duration,
    /// Threads that step regions. Each one has its own fsyncs, unless the log has threads of its own.
    pub raft_pollers: usize,
    /// Threads that apply committed entries.
    pub apply_pollers: usize,
    /// Most regions that one round takes up. With threads for the log, all raft pollers share this number.
    /// Without them, a slow fsync raises this bound and the next one for the following round (P12).
    pub regions_per_round: usize,
    /// Most messages that one region handles in one round.
    pub messages_per_round: usize,
    /// Most messages that wait for one region; raft messages beyond are dropped, requests refused as busy.
    pub mailbox_capacity: usize,
    /// Most bytes of appends, writes and committed entries that wait for the engines, in all regions together. At the
    /// bound appends are dropped, and writes are refused as busy.
    pub max_unwritten_bytes: u64,
    /// Bytes in the entry caches of all regions from which on a leader keeps no entries in memory for members that lag.
    pub max_cached_entry_bytes: u64,
    /// Whether the log is written by threads of its own, one for two raft pollers, rather than by the pollers.
    pub log_writer_thread: bool,
    /// The read workers.
    pub reads: ReadConfig,
    /// How often upkeep checks the flush watermark.
    pub upkeep_interval: Duration,
    /// Bytes of log behind the flush watermark at which a flush is forced (D5).
    pub max_unflushed_log_bytes: u64,
    /// Age of the oldest unflushed round at which a flush is forced.
    pub max_unflushed_age: Duration,
    /// Most deletions of one region's log that wait for the flush watermark, from 2. With fewer than the region has
    /// between two flushes, entries stay for one more flush.
    pub max_deferred_deletions: usize,
    /// How much of the disk is kept back for what the store itself has to write.
    pub reserve: Reserve,
    /// Whether the regions refuse what makes their data grow once the rest of the disk is taken. For a store whose
    /// records are few and small, a coordinator's, what is kept back lasts.
    pub refuses_growth: bool,
    /// How long an operation waits for others to share its flush (D4).
    pub fence_wait: Duration,
    /// Settings of snapshots.
    pub snapshots: SnapshotConfig,
    /// When the store splits its regions by itself.
    pub split: SplitConfig,
    /// In so much time the scrub reads all files once (H6). Zero for no regular scrub.
    pub scrub_interval: Duration,
    /// How long a stopping store tries to hand its leaders over.
    pub stop_timeout: Duration,
    /// Has no meaning. Released programs may name the field.
    #[doc(hidden)]
    pub planted: (),
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            region: RegionConfig::default(),
            tick: Duration::from_millis(50),
            raft_pollers: 1,
            apply_pollers: 1,
            regions_per_round: 256,
            messages_per_round: 4096,
            mailbox_capacity: 16 << 10,
            max_unwritten_bytes: 256 << 20,
            max_cached_entry_bytes: u64::MAX,
            log_writer_thread: false,
            reads: ReadConfig::default(),
            upkeep_interval: Duration::from_secs(1),
            max_unflushed_log_bytes: 512 << 20,
            max_unflushed_age: Duration::from_secs(600),
            max_deferred_deletions: 2,
            reserve: Reserve::default(),
            refuses_growth: true,
            fence_wait: Duration::from_millis(100),
            snapshots: SnapshotConfig::default(),
            split: SplitConfig::default(),
            scrub_interval: Duration::from_secs(7 * 86_400),
            stop_timeout: Duration::from_secs(5),
            planted: (),
        }
    }
}

impl StoreConfig {
    /// The same settings with the threads for so many processor cores. The default has the threads for up to four
    /// cores.
    #[must_use]
    pub fn with_cores(mut self, cores: usize) -> Self {
        self.raft_pollers = (cores / 4).clamp(1, 8);
        // For a single poller the two changes of thread cost more than they save.
        self.log_writer_thread = self.raft_pollers > 1;
        self.apply_pollers = (cores / 4).clamp(1, 4);
        self.reads.quick_threads = (cores / 2).clamp(2, 16);
        self.split.cores = cores;
        self
    }

    /// The threads that write the log. Writing takes about half of the work of stepping the regions.
    pub(crate) fn log_writers(&self) -> usize {
        if self.log_writer_thread { self.raft_pollers.max(1).div_ceil(2) } else { 0 }
    }

    /// Most regions in a round of raft. A log writer joins the rounds again, so the pollers share a burst of work, and
    /// none of them takes all of it while the others are idle.
    pub(crate) fn regions_per_raft_round(&self) -> usize {
        let sharing = if self.log_writer_thread { self.raft_pollers.max(1) } else { 1 };
        self.regions_per_round.div_ceil(sharing)
    }

    /// Lowers the sizes of entries and appends to what the transport carries: an entry that cannot be sent stops its
    /// region. Returns a warning if a size was larger. Such a size is not refused, because earlier releases started
    /// with it.
    pub fn fit_to_transport(&mut self) -> Option<String> {
        let region = &mut self.region;
        let most = MAX_APPEND_BYTES as u64;
        let sizes =
            [("max-entry-bytes", &mut region.max_entry_bytes), ("max_message_bytes", &mut region.max_message_bytes)];
        let lowered: Vec<String> = sizes
            .into_iter()
            .filter(|(_, size)| **size > most)
            .map(|(name, size)| format!("{name} is {}", std::mem::replace(size, most)))
            .collect();
        let warning =
            || format!("{}, but stores carry at most {most} bytes at once: {most} is used", lowered.join(" and "));
        (!lowered.is_empty()).then(warning)
    }
}
