//! The section `[raftstore]`: raft, the pollers, splits, and reports to the coordinator.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use store::{SplitConfig, StoreConfig};

use super::ConfigError;

/// Least keys of the parts that a region is cut into.
pub(super) const MIN_SPLIT_KEYS: u64 = 16;

/// Raft and the pollers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct RaftstoreConfig {
    /// How long a raft tick is.
    pub tick_ms: u64,
    /// Ticks without a message from the leader before a follower may campaign; it waits up to twice as long.
    pub election_ticks: u32,
    /// Ticks between a leader's heartbeats.
    pub heartbeat_ticks: u32,
    /// Threads that step regions and write the log.
    pub raft_pollers: usize,
    /// Threads that execute committed entries.
    pub apply_pollers: usize,
    /// Threads for short reads.
    pub read_threads: usize,
    /// Whether the log is written by a thread of its own.
    pub log_writer_thread: bool,
    /// Whether a leader serves reads under a lease.
    pub lease_reads: bool,
    /// Most keys that a thread of the network reads by itself under a lease.
    pub inline_read_keys: usize,
    /// Whether regions without work do without ticks and heartbeats.
    pub sleep: bool,
    /// Most regions in one round.
    pub regions_per_round: usize,
    /// Most messages that wait for one region.
    pub mailbox_capacity: usize,
    /// Most bytes that the store has received and not written, in all regions together.
    pub max_unwritten_bytes: u64,
    /// Largest raft entry, in bytes; a request that needs a larger one is refused.
    pub max_entry_bytes: u64,
    /// Most bytes of entries that each region keeps in memory.
    pub entry_cache_bytes: u64,
    /// Most bytes of log that a region keeps for a member that is behind; beyond it the member gets a snapshot.
    pub max_log_bytes: u64,
    /// Entries behind the slowest member at which a region's log is compacted.
    pub compact_entries: u64,
    /// Ticks without progress after which a change of members is taken back, because a member that it adds does not catch up.
    pub newcomer_ticks: u32,
    /// Ticks without a message from the leader after which a peer asks whether it still is a member.
    pub stale_ticks: u32,
    /// Bytes of log behind the flush watermark at which a flush is forced.
    pub max_unflushed_log_bytes: u64,
    /// Age of what is not flushed at which a flush is forced.
    pub max_unflushed_age_ms: u64,
    /// How long a stopping store tries to hand its leaders over.
    pub stop_timeout_ms: u64,
    /// How often the regions that the store leads are checked for splits.
    pub split_region_check_tick_interval_ms: u64,
    /// About how many bytes the parts have that a large region is cut into.
    pub region_split_size: u64,
    /// Bytes at which a region is cut.
    pub region_max_size: u64,
    /// About how many keys the parts have that a region of many keys is cut into.
    pub region_split_keys: u64,
    /// Keys at which a region is cut.
    pub region_max_keys: u64,
    /// Bytes written to a region after which it is measured again.
    pub region_split_check_diff: u64,
    /// Most keys at which a region is cut at once.
    pub batch_split_limit: usize,
    /// Requests per second at which a region is busy.
    pub split_qps_threshold: u64,
    /// Bytes read and written per second at which a region is busy.
    pub split_byte_threshold: u64,
    /// How many times one after the other a region must be found busy before it is cut.
    pub split_detect_times: u32,
    /// How often each region that is led here is reported to the coordinator, beside when it changes.
    pub pd_heartbeat_interval_ms: u64,
    /// How often the store is reported to the coordinator.
    pub pd_store_heartbeat_interval_ms: u64,
    /// How long a member must have been silent to be reported as down.
    pub max_peer_down_ms: u64,
    /// How often the replicas of one more region are compared; 0 for never.
    pub consistency_check_interval_ms: u64,
}

impl Default for RaftstoreConfig {
    fn default() -> Self {
        let store = StoreConfig::default();
        let split = store.split;
        Self {
            tick_ms: millis(store.tick),
            election_ticks: store.region.election_ticks,
            heartbeat_ticks: store.region.heartbeat_ticks,
            raft_pollers: store.raft_pollers,
            apply_pollers: store.apply_pollers,
            read_threads: store.reads.quick_threads,
            log_writer_thread: store.log_writer_thread,
            lease_reads: store.region.lease_reads,
            inline_read_keys: store.reads.max_inline_keys,
            sleep: store.region.sleep,
            regions_per_round: store.regions_per_round,
            mailbox_capacity: store.mailbox_capacity,
            max_unwritten_bytes: store.max_unwritten_bytes,
            max_entry_bytes: store.region.max_entry_bytes,
            entry_cache_bytes: store.region.entry_cache_bytes,
            max_log_bytes: store.region.max_log_bytes,
            compact_entries: store.region.compact_entries,
            newcomer_ticks: store.region.newcomer_ticks,
            stale_ticks: store.region.stale_ticks,
            max_unflushed_log_bytes: store.max_unflushed_log_bytes,
            max_unflushed_age_ms: millis(store.max_unflushed_age),
            stop_timeout_ms: millis(store.stop_timeout),
            split_region_check_tick_interval_ms: millis(split.check_interval),
            region_split_size: split.region_bytes,
            region_max_size: split.max_region_bytes,
            region_split_keys: split.region_keys,
            region_max_keys: split.max_region_keys,
            region_split_check_diff: split.check_diff_bytes,
            batch_split_limit: split.keys_per_split,
            split_qps_threshold: split.busy_requests_per_second,
            split_byte_threshold: split.busy_bytes_per_second,
            split_detect_times: split.busy_checks,
            pd_heartbeat_interval_ms: 60_000,
            pd_store_heartbeat_interval_ms: 10_000,
            max_peer_down_ms: 600_000,
            consistency_check_interval_ms: 0,
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl RaftstoreConfig {
    /// The settings as the store takes them, with random numbers from `seed`.
    pub fn store_config(&self, seed: u64) -> StoreConfig {
        let mut config = StoreConfig {
            tick: Duration::from_millis(self.tick_ms),
            raft_pollers: self.raft_pollers,
            apply_pollers: self.apply_pollers,
            log_writer_thread: self.log_writer_thread,
            regions_per_round: self.regions_per_round,
            mailbox_capacity: self.mailbox_capacity,
            max_unwritten_bytes: self.max_unwritten_bytes,
            max_unflushed_log_bytes: self.max_unflushed_log_bytes,
            max_unflushed_age: Duration::from_millis(self.max_unflushed_age_ms),
            stop_timeout: Duration::from_millis(self.stop_timeout_ms),
            split: self.split_config(),
            ..StoreConfig::default()
        };
        let region = &mut config.region;
        (region.lease_reads, region.sleep) = (self.lease_reads, self.sleep);
        config.reads.quick_threads = self.read_threads;
        config.reads.max_inline_keys = self.inline_read_keys;
        region.election_ticks = self.election_ticks;
        region.heartbeat_ticks = self.heartbeat_ticks;
        region.max_entry_bytes = self.max_entry_bytes;
        region.entry_cache_bytes = self.entry_cache_bytes;
        region.max_log_bytes = self.max_log_bytes;
        region.compact_entries = self.compact_entries;
        region.newcomer_ticks = self.newcomer_ticks;
        region.stale_ticks = self.stale_ticks;
        region.seed = types::seed::Seed(seed);
        config
    }

    fn split_config(&self) -> SplitConfig {
        SplitConfig {
            check_interval: Duration::from_millis(self.split_region_check_tick_interval_ms),
            region_bytes: self.region_split_size,
            max_region_bytes: self.region_max_size,
            region_keys: self.region_split_keys,
            max_region_keys: self.region_max_keys,
            check_diff_bytes: self.region_split_check_diff,
            keys_per_split: self.batch_split_limit,
            busy_requests_per_second: self.split_qps_threshold,
            busy_bytes_per_second: self.split_byte_threshold,
            busy_checks: self.split_detect_times,
            // The coordinator plans merges.
            merge_quiet_after: Duration::ZERO,
        }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let section = "raftstore";
        let least = |key: &str, value: u64, least: u64| {
            (value >= least).then_some(()).ok_or_else(|| ConfigError::Value {
                key: format!("{section}.{key}"),
                problem: format!("is {value}, must be at least {least}"),
            })
        };
        least("tick-ms", self.tick_ms, 1)?;
        least("heartbeat-ticks", self.heartbeat_ticks.into(), 1)?;
        least("election-ticks", self.election_ticks.into(), u64::from(self.heartbeat_ticks) * 2)?;
        least("raft-pollers", self.raft_pollers as u64, 1)?;
        least("apply-pollers", self.apply_pollers as u64, 1)?;
        least("read-threads", self.read_threads as u64, 1)?;
        least("regions-per-round", self.regions_per_round as u64, 1)?;
        least("mailbox-capacity", self.mailbox_capacity as u64, 16)?;
        least("max-unwritten-bytes", self.max_unwritten_bytes, 1 << 20)?;
        least("max-entry-bytes", self.max_entry_bytes, 1 << 10)?;
        least("max-log-bytes", self.max_log_bytes, self.max_entry_bytes.min(types::limits::MAX_APPEND_BYTES as u64))?;
        least("compact-entries", self.compact_entries, 1)?;
        // Below that a member that only changes its leader would look lost.
        least("newcomer-ticks", self.newcomer_ticks.into(), u64::from(self.election_ticks) * 2)?;
        least("stale-ticks", self.stale_ticks.into(), u64::from(self.election_ticks) * 2)?;
        least("split-region-check-tick-interval-ms", self.split_region_check_tick_interval_ms, 1)?;
        least("region-split-size", self.region_split_size, 1 << 10)?;
        least("region-split-keys", self.region_split_keys, MIN_SPLIT_KEYS)?;
        least("region-split-check-diff", self.region_split_check_diff, 1)?;
        // Zero switches the reason off. What is cut into parts must be larger than they are, or it is cut for ever.
        if self.region_max_size > 0 {
            least("region-max-size", self.region_max_size, self.region_split_size.saturating_add(1))?;
        }
        if self.region_max_keys > 0 {
            least("region-max-keys", self.region_max_keys, self.region_split_keys.saturating_add(1))?;
        }
        least("batch-split-limit", self.batch_split_limit as u64, 1)?;
        let most = types::limits::MAX_SPLIT_REGIONS;
        if self.batch_split_limit > most {
            let problem = format!("is {}, must be at most {most}", self.batch_split_limit);
            return Err(ConfigError::Value { key: format!("{section}.batch-split-limit"), problem });
        }
        least("split-detect-times", self.split_detect_times.into(), 1)?;
        least("pd-heartbeat-interval-ms", self.pd_heartbeat_interval_ms, 10)?;
        least("pd-store-heartbeat-interval-ms", self.pd_store_heartbeat_interval_ms, 10)?;
        least("max-peer-down-ms", self.max_peer_down_ms, self.tick_ms.saturating_mul(self.election_ticks.into()))
    }
}
