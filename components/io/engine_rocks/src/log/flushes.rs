//! When a memtable that may grow is flushed.
//!
//! A flush writes the entries that are not deleted yet a second time. The logs are shortest right after the store has
//! deleted what a flush of the state engine allows (D5). So the memtable waits for such a moment.

use crate::config::LogEngineConfig;

/// A flush is cheap when it writes at most one in so many bytes of the memtable.
const CHEAP_SHARE: u64 = 8;

/// Sizes in bytes, after the store's deletions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    pub memtable: u64,
    /// The entries that are not deleted, in memory or in tables.
    pub logs: u64,
    /// The same at the look before.
    pub logs_before: u64,
}

pub(super) fn is_due(config: &LogEngineConfig, Sizes { memtable, logs, logs_before }: Sizes) -> bool {
    let is_cheap = logs <= memtable / CHEAP_SHARE;
    // About as much as was deleted now will come before the next deletion.
    let is_last_chance = memtable + 2 * logs_before.saturating_sub(logs) >= config.max_memtable_bytes;
    // A start writes these entries to a table, and on a full disk has only the reserve for that (D18).
    let holds_too_much = logs.min(memtable) >= config.max_memtable_bytes / 4 * 3;
    memtable >= config.memtable_bytes && (is_cheap || is_last_chance || holds_too_much)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_memtable_waits_for_short_logs() {
        let config = LogEngineConfig { memtable_bytes: 64, max_memtable_bytes: 512, ..LogEngineConfig::default() };
        let is_due = |memtable, logs_before, logs| is_due(&config, Sizes { memtable, logs, logs_before });
        assert!(!is_due(63, 60, 0) && is_due(64, 8, 8) && !is_due(64, 9, 9), "a cheap flush");
        assert!(!is_due(250, 170, 70) && !is_due(380, 150, 170) && is_due(380, 170, 70), "the last chance");
        assert!(!is_due(383, 900, 900) && is_due(384, 900, 900), "logs for an absent member");
    }
}
