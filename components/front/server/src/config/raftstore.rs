//! The section `[raftstore]`: raft, the pollers, splits, and reports to the coordinator.

use std::time::Duration;

use store::StoreConfig;
use types::limits::{MAX_APPEND_BYTES, MAX_SPLIT_REGIONS};

use super::ConfigError;
use super::error::{at_least, at_most};
use super::section::section;

/// Least keys of the parts that a region is cut into.
pub(super) const MIN_SPLIT_KEYS: u64 = 16;

/// Declares the section. A row `key: Type => path` sets that field of [`StoreConfig`], and has the field's default. A
/// row `key: Type = default` is for the agent. The bounds `least` and `most` may follow, and may use other keys.
macro_rules! settings {
    (
        |$this:ident|
        $(
            $(#[$meta:meta])*
            $key:ident: $type:ty $(=> $($path:ident).+)? $(= $default:expr)? $(, least $least:expr)? $(, most $most:expr)?;
        )*
    ) => {
        section! {
            /// Raft and the pollers.
            RaftstoreConfig {
                $($(#[$meta])* $key: $type = $(Written::of(StoreConfig::default().$($path).+))? $($default)?;)*
            }
        }

        impl RaftstoreConfig {
            /// The settings as the store takes them, with random numbers from `seed`.
            pub fn store_config(&self, seed: u64) -> StoreConfig {
                let mut config = StoreConfig::default();
                config.region.seed = types::seed::Seed(seed);
                $($(config.$($path).+ = Written::value(self.$key);)?)*
                config
            }

            pub(super) fn validate(&self) -> Result<(), ConfigError> {
                let $this = self;
                $(
                    $(at_least(&key(stringify!($key)), self.$key, $least)?;)?
                    $(at_most(&key(stringify!($key)), self.$key, $most)?;)?
                )*
                Ok(())
            }
        }
    };
}

settings! {
    |this|
    /// How long a raft tick is.
    tick_ms: u64 => tick, least 1;
    /// Ticks without a message from the leader before a follower may campaign; it waits up to twice as long.
    election_ticks: u32 => region.election_ticks, least u64::from(this.heartbeat_ticks) * 2;
    /// Ticks between a leader's heartbeats.
    heartbeat_ticks: u32 => region.heartbeat_ticks, least 1;
    /// Threads that step regions.
    raft_pollers: usize => raft_pollers, least 1;
    /// Threads that execute committed entries.
    apply_pollers: usize => apply_pollers, least 1;
    /// Threads for short reads.
    read_threads: usize => reads.quick_threads, least 1;
    /// Whether the log is written by threads of its own.
    log_writer_thread: bool => log_writer_thread;
    /// Whether a leader serves reads under a lease.
    lease_reads: bool => region.lease_reads;
    /// Most keys that a thread of the network reads by itself under a lease.
    inline_read_keys: usize => reads.max_inline_keys;
    /// Whether regions without work do without ticks and heartbeats.
    sleep: bool => region.sleep;
    /// Most regions in one round.
    regions_per_round: usize => regions_per_round, least 1;
    /// Most messages that wait for one region.
    mailbox_capacity: usize => mailbox_capacity, least 16;
    /// Most bytes that the store has received and not written, in all regions together.
    max_unwritten_bytes: u64 => max_unwritten_bytes, least 1 << 20;
    /// Largest raft entry, in bytes; a request that needs a larger one is refused.
    max_entry_bytes: u64 => region.max_entry_bytes, least 1 << 10;
    /// Most bytes of entries that each region keeps in memory.
    entry_cache_bytes: u64 => region.entry_cache_bytes;
    /// Most bytes of log that a region keeps for a member that is behind; beyond it the member gets a snapshot.
    max_log_bytes: u64 => region.max_log_bytes, least this.max_entry_bytes.min(MAX_APPEND_BYTES as u64);
    /// Entries behind the slowest member at which a region's log is compacted.
    compact_entries: u64 => region.compact_entries, least 1;
    /// Ticks without progress after which a change of members is taken back, because a member that it adds does not
    /// catch up.
    newcomer_ticks: u32 => region.newcomer_ticks, least this.two_elections();
    /// Ticks without a message from the leader after which a peer asks whether it still is a member.
    stale_ticks: u32 => region.stale_ticks, least this.two_elections();
    /// Bytes of log behind the flush watermark at which a flush is forced.
    max_unflushed_log_bytes: u64 => max_unflushed_log_bytes;
    /// Age of what is not flushed at which a flush is forced.
    max_unflushed_age_ms: u64 => max_unflushed_age;
    /// In so much time the scrub reads all files once; zero for never.
    scrub_interval_ms: u64 => scrub_interval;
    /// How long a stopping store tries to hand its leaders over.
    stop_timeout_ms: u64 => stop_timeout;
    /// How often the regions that the store leads are checked for splits.
    split_region_check_tick_interval_ms: u64 => split.check_interval, least 1;
    /// About how many bytes the parts have that a large region is cut into.
    region_split_size: u64 => split.region_bytes, least 1 << 10;
    /// Bytes at which a region is cut.
    region_max_size: u64 => split.max_region_bytes, least above(this.region_split_size, this.region_max_size);
    /// About how many keys the parts have that a region of many keys is cut into.
    region_split_keys: u64 => split.region_keys, least MIN_SPLIT_KEYS;
    /// Keys at which a region is cut.
    region_max_keys: u64 => split.max_region_keys, least above(this.region_split_keys, this.region_max_keys);
    /// Bytes written to a region after which it is measured again.
    region_split_check_diff: u64 => split.check_diff_bytes, least 1;
    /// Most keys at which a region is cut at once.
    batch_split_limit: usize => split.keys_per_split, least 1, most MAX_SPLIT_REGIONS;
    /// Requests per second at which a region is busy.
    split_qps_threshold: u64 => split.busy_requests_per_second;
    /// Bytes read and written per second at which a region is busy.
    split_byte_threshold: u64 => split.busy_bytes_per_second;
    /// How many times one after the other a region must be found busy before it is cut.
    split_detect_times: u32 => split.busy_checks, least 1;
    /// How often each region that is led here is reported to the coordinator, beside when it changes.
    pd_heartbeat_interval_ms: u64 = 60_000, least 10;
    /// How often the store is reported to the coordinator.
    pd_store_heartbeat_interval_ms: u64 = 10_000, least 10;
    /// How long a member must have been silent to be reported as down.
    max_peer_down_ms: u64 = 600_000, least this.tick_ms.saturating_mul(this.election_ticks.into());
    /// How often the replicas of one more region are compared; 0 for never.
    consistency_check_interval_ms: u64 = 0;
}

impl RaftstoreConfig {
    /// In a shorter time, a member that only changes its leader would look lost.
    fn two_elections(&self) -> u64 {
        u64::from(self.election_ticks) * 2
    }
}

/// The least `threshold` for a split. A region must be larger than its parts, or it is cut for ever. Zero switches the
/// reason off.
fn above(part: u64, threshold: u64) -> u64 {
    if threshold == 0 { 0 } else { part.saturating_add(1) }
}

fn key(field: &str) -> String {
    format!("raftstore.{}", field.replace('_', "-"))
}

/// A value of type `T` as a file has it: a duration is a number of milliseconds.
trait Written<T> {
    fn of(value: T) -> Self;
    fn value(self) -> T;
}

impl<T> Written<T> for T {
    fn of(value: T) -> Self {
        value
    }

    fn value(self) -> T {
        self
    }
}

impl Written<Duration> for u64 {
    fn of(value: Duration) -> Self {
        Self::try_from(value.as_millis()).unwrap_or(Self::MAX)
    }

    fn value(self) -> Duration {
        Duration::from_millis(self)
    }
}
