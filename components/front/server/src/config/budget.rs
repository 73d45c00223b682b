//! Settings that follow from the machine: threads from its cores, and buffers from one budget of memory.
//!
//! Each buffer has a bound of its own, which is a share of `server.memory-usage-limit`. At its bound a cache evicts, a
//! memtable is flushed, and a queue answers "busy". The shares leave a rest for the regions, the connections and the
//! program.

use engine_rocks::config::MEMTABLES;
use mvcc::JournalBounds;
use store::StoreConfig;
use transport::TransportConfig;
use types::ColumnFamily;
use types::limits::MAX_APPEND_BYTES;

use super::KvConfig;
use super::{Config, Machine};

const USER_REQUESTS_PER_THREAD: usize = 32;
const MIB: u64 = 1 << 20;

/// A smaller budget counts as this one. It leaves room for a message with the largest entry.
const LEAST_BYTES: u64 = 128 * MIB;

/// The settings that were chosen, with their values.
pub type Chosen = Vec<(&'static str, String)>;

impl Config {
    /// Fits the default settings of a store to a machine, except those for which `is_written` holds.
    pub fn fit(&mut self, machine: Machine, is_written: impl Fn(&str) -> bool) -> Chosen {
        let mut chosen = Chosen::new();
        if self.server.memory_usage_limit == 0 {
            // The rest is for the kernel's cache of files.
            self.server.memory_usage_limit = (machine.memory_bytes / 4 * 3).max(1);
            chosen.push(("server.memory-usage-limit", self.server.memory_usage_limit.to_string()));
        }
        if self.server.cores == 0 {
            self.server.cores = machine.cores;
            chosen.push(("server.cores", machine.cores.to_string()));
        }
        let cores = self.server.cores as u64;
        let threads = StoreConfig::default().with_cores(self.server.cores);
        let budget = self.budget();
        let share = |parts: u64, most: u64| (budget / parts / MIB * MIB).min(most);
        macro_rules! choose {
            ($key:literal, $field:expr, $value:expr) => {
                if !is_written($key) {
                    $field = $value as _;
                    chosen.push(($key, $field.to_string()));
                }
            };
        }
        let Self { server, storage, raftstore, log_engine: log, state_engine: state, .. } = self;
        choose!("server.grpc-threads", server.grpc_threads, (cores / 2).clamp(2, 16));
        let entry = raftstore.max_entry_bytes.min(MAX_APPEND_BYTES as u64);
        choose!("server.max-message-bytes", server.max_message_bytes, share(8, 1024 * MIB).max(2 * entry));
        choose!("server.max-answer-bytes", server.max_answer_bytes, share(16, 256 * MIB));
        choose!("storage.version-cache-bytes", storage.version_cache_bytes, share(128, 1024 * MIB));
        // Without threads for the log each poller has its own fsyncs, and a single poller needs no such thread.
        let is_inline = is_written("raftstore.log-writer-thread") && !raftstore.log_writer_thread;
        choose!("raftstore.raft-pollers", raftstore.raft_pollers, if is_inline { 1 } else { threads.raft_pollers });
        let has_writer = threads.log_writer_thread && raftstore.raft_pollers > 1;
        choose!("raftstore.log-writer-thread", raftstore.log_writer_thread, has_writer);
        choose!("raftstore.apply-pollers", raftstore.apply_pollers, threads.apply_pollers);
        choose!("raftstore.read-threads", raftstore.read_threads, threads.reads.quick_threads);
        choose!("raftstore.max-unwritten-bytes", raftstore.max_unwritten_bytes, share(16, 256 * MIB));
        choose!("log-engine.memtable-bytes", log.memtable_bytes, share(32, 64 * MIB));
        choose!("log-engine.block-cache-bytes", log.block_cache_bytes, share(128, 16 * MIB));
        choose!("state-engine.memtable-bytes", state.memtable_bytes, share(64, 16 * MIB));
        choose!("state-engine.block-cache-bytes", state.block_cache_bytes, share(4, 1 << 44));
        // Each further compaction adds to the disk's reserve (D18).
        choose!("state-engine.background-jobs", state.background_jobs, (cores / 2).clamp(4, 8));
        choose!("state-engine.subcompactions", state.subcompactions, (cores / 4).clamp(1, 4));
        // A written size of memtables is meant to hold.
        if !is_written("log-engine.memtable-bytes") {
            // A start on a full disk flushes the memtable into the real part of the reserve (D18).
            let most = server.reserve().real(u64::MAX).min(512 * MIB);
            choose!("log-engine.max-memtable-bytes", log.max_memtable_bytes, share(32, most));
        }
        if !is_written("state-engine.memtable-bytes") {
            choose!("state-engine.max-memtable-bytes", state.max_memtable_bytes, share(64, 128 * MIB));
        }
        chosen
    }

    /// Endless for settings that were not fitted to a machine.
    fn budget(&self) -> u64 {
        match self.server.memory_usage_limit {
            0 => u64::MAX,
            limit => limit.max(LEAST_BYTES),
        }
    }

    /// The bound for the entry caches of all regions.
    pub(super) fn cached_entry_bytes(&self) -> u64 {
        self.budget() / 32
    }

    /// The bounds of the memory that serves watches.
    pub(crate) fn journal_bounds(&self) -> JournalBounds {
        JournalBounds::within(self.budget())
    }

    /// The memory for the recent events of the etcd port. Watches that are further behind share as much again, and so
    /// do the answers of watches.
    pub(crate) fn etcd_ring_bytes(&self) -> u64 {
        (self.budget() / 64).min(128 * MIB)
    }

    /// The bounds of the clients' service.
    pub(crate) fn kv_config(&self) -> KvConfig {
        let usual = KvConfig::default();
        // Most of these bytes count as unwritten too.
        let write_bytes = (self.budget() / 16).max(self.raftstore.max_unwritten_bytes);
        let single_answer_bytes = (self.budget() / 2).min(usual.max_single_answer_bytes as u64) as usize;
        KvConfig {
            max_message_bytes: self.server.max_message_bytes,
            user_requests: match self.server.user_requests {
                0 => USER_REQUESTS_PER_THREAD * self.server.grpc_threads,
                written => written,
            },
            max_answer_bytes: self.server.max_answer_bytes,
            max_single_answer_bytes: single_answer_bytes.max(self.server.max_answer_bytes),
            max_write_bytes: write_bytes.min(usual.max_write_bytes as u64) as usize,
            ..usual
        }
    }

    /// What a client may send ahead on one connection.
    pub(crate) fn connection_window_bytes(&self) -> u32 {
        (self.budget() / 256).min(net::limits::CONNECTION_WINDOW_BYTES.into()) as u32
    }

    /// The bounds of the queue to each other store.
    pub(crate) fn transport_config(&self) -> TransportConfig {
        let usual = TransportConfig::default();
        TransportConfig { queue_bytes: (self.budget() / 32).min(usual.queue_bytes as u64) as usize, ..usual }
    }

    /// The memory of all buffers at their bounds, with two other stores.
    fn buffer_bytes(&self) -> u64 {
        let Self { server, raftstore, log_engine: log, state_engine: state, .. } = self;
        let memtables = MEMTABLES as u64;
        let families = ColumnFamily::ALL.len() as u64;
        let bounds = [
            state.memtable_bytes.max(state.max_memtable_bytes).saturating_mul(memtables * families),
            log.memtable_bytes.max(log.max_memtable_bytes).saturating_mul(memtables),
            state.block_cache_bytes,
            log.block_cache_bytes,
            self.storage.version_cache_bytes,
            server.max_message_bytes as u64,
            server.max_answer_bytes as u64,
            raftstore.max_unwritten_bytes,
            self.cached_entry_bytes(),
            self.journal_bounds().bytes() as u64,
            if self.etcd.is_on() { 3 * self.etcd_ring_bytes() } else { 0 },
            2 * self.transport_config().queue_bytes as u64,
        ];
        bounds.into_iter().fold(0, u64::saturating_add)
    }

    /// Says why fitted settings may take more memory than they should. Such settings are not refused, because releases
    /// took them.
    pub(super) fn memory_warning(&self, machine: Machine) -> Option<String> {
        let [limit, least, buffers, memory] =
            [self.server.memory_usage_limit, LEAST_BYTES, self.buffer_bytes(), machine.memory_bytes]
                .map(|bytes| bytes / MIB);
        let problem = if limit > memory {
            format!("the process may use only {memory} MiB: lower it, or remove it")
        } else if limit < least {
            format!("a store plans with at least {least} MiB: give it more memory")
        } else if buffers > limit {
            format!(
                "caches, memtables and queues may take {buffers} MiB: lower their sizes, or remove them from the settings"
            )
        } else {
            return None;
        };
        Some(format!("server.memory-usage-limit is {limit} MiB, but {problem}"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::config::{Loaded, SAMPLE, known};

    fn fitted(file: &str, cores: usize, memory_mib: u64) -> Loaded {
        let mut loaded = crate::config::tests::load(file, &[]).unwrap();
        loaded.fit(Machine { cores, memory_bytes: memory_mib * MIB });
        loaded.validate().unwrap();
        loaded
    }

    #[test]
    fn the_buffers_fit_the_budget_on_any_machine() {
        for memory_mib in (8..24).map(|power| 1 << power) {
            let loaded = fitted("", 1, memory_mib);
            assert!(loaded.config.buffer_bytes() < memory_mib * MIB * 72 / 100, "{memory_mib} MiB");
            assert_eq!(loaded.warnings(), [""; 0]);
        }
    }

    #[test]
    fn a_large_machine_is_used_also_with_the_sample() {
        let Loaded { config, chosen, .. } = fitted(SAMPLE, 64, 256 << 10);
        assert_eq!(chosen, fitted("", 64, 256 << 10).chosen);
        let store = config.store_config(0);
        assert_eq!((config.server.grpc_threads, store.apply_pollers, store.reads.quick_threads), (16, 4, 16));
        let kv = KvConfig { user_requests: 512, ..KvConfig::default() };
        assert_eq!((config.state_engine.block_cache_bytes, config.kv_config()), (48 << 30, kv));
        let table = toml::Table::try_from(config).unwrap();
        for (key, value) in chosen {
            assert_eq!(known::find(&table, key).unwrap().to_string(), value, "{key}");
        }
    }

    #[test]
    fn several_raft_pollers_come_with_a_thread_for_the_log() {
        for (file, cores, expected) in [
            ("", 7, (1, false)),
            ("", 8, (2, true)),
            ("", 64, (8, true)),
            ("server.cores = 32", 2, (8, true)),
            ("server.cores = 2", 32, (1, false)),
            ("raftstore.raft-pollers = 1", 32, (1, false)),
            ("raftstore.raft-pollers = 3", 32, (3, true)),
            ("raftstore.raft-pollers = 3", 2, (3, false)),
            ("raftstore.log-writer-thread = false", 32, (1, false)),
            ("raftstore.log-writer-thread = true", 2, (1, true)),
        ] {
            let store = fitted(file, cores, 1024).config.store_config(0);
            assert_eq!((store.raft_pollers, store.log_writer_thread), expected, "{file} on {cores} cores");
        }
    }

    #[test]
    fn written_settings_win() {
        let file = "memory-usage-limit = '8GB'\nserver.grpc-concurrency = 2\nserver.max-reserve-bytes = '400MB'\n\
                    state-engine.memtable-bytes = '16MB'";
        let Config { server, log_engine, state_engine, .. } = fitted(file, 64, 256 << 10).config;
        assert_eq!((server.grpc_threads, state_engine.block_cache_bytes), (2, 2 << 30));
        assert_eq!((state_engine.max_memtable_bytes, log_engine.max_memtable_bytes), (0, 100 * MIB));
    }

    #[test]
    fn one_answer_takes_half_of_the_budget_at_most() {
        let most = |file| fitted(file, 2, 256).config.kv_config().max_single_answer_bytes >> 20;
        assert_eq!([most(""), most("server.max-answer-bytes = '150MiB'")], [96, 150]);
    }

    #[test]
    fn a_message_has_room_for_a_written_size_of_entries() {
        assert_eq!(fitted("raftstore.max-entry-bytes = '31MB'", 2, 256).config.server.max_message_bytes, 62 << 20);
    }

    /// Releases ignored every value of this key.
    #[test]
    fn a_budget_of_tikv_that_does_not_fit_is_ignored() {
        for value in ["'64GB'", "'80%'", "'auto'", "''", "-1", "true"] {
            let loaded = fitted(&format!("memory-usage-limit = {value}"), 2, 1024);
            assert_eq!(loaded.config, fitted("", 2, 1024).config, "{value}");
            assert!(loaded.warnings().concat().ends_with("no effect here: memory-usage-limit"), "{value}");
        }
    }

    #[test]
    fn a_budget_that_cannot_hold_is_a_warning() {
        for (file, part) in [
            ("server.memory-usage-limit = '2GB'", "may use only 1024 MiB"),
            ("memory-usage-limit = 5", "at least 128 MiB"),
            ("storage.block-cache.capacity = '1GB'", "is 768 MiB, but caches"),
        ] {
            let warnings = fitted(file, 2, 1024).warnings().concat();
            assert!(warnings.contains(part), "{warnings}");
        }
    }
}
