//! When a leader deletes the front of the log.
//!
//! The leader keeps the log from the lowest index that all members match, dead members included. But it keeps no more
//! log than a snapshot would cost, which is about the size of the region's data. A member that is further behind gets a
//! snapshot. The logs of all regions also share the free disk space. So a short absence never needs a snapshot, unless
//! the disk is nearly full.
//!
//! The entries after a snapshot stay until its receiver has caught up; otherwise the receiver would always need another
//! snapshot. [`max_log_bytes`](crate::RegionConfig::max_log_bytes) limits every log. While a disk is full, this limit
//! is lower: see `health/disks.rs`.
//!
//! The more regions of a store are busy, the sooner each of them compacts: the store tells them their share of the log
//! engine's memory.
//!
//! A leader also compacts a short log before it falls asleep. Otherwise many idle regions would keep their last writes
//! for ever.
//!
//! A leader decides by the length of its own log. Other members may have a longer log than a leader that began from a
//! snapshot. Such a leader once lets them compact to the start of its own log.

use proto::log::{CompactLog, admin};
use slog::debug;
use types::{LogIndex, PeerId, planted};

use super::{LeaderLog, Log};
use crate::contract::RegionError;
use crate::core::Core;
use crate::health::Health;

/// So many times [`compact_bytes`](crate::RegionConfig::compact_bytes) are kept for an absent member, however small the
/// region is. So a store that restarts finds the entries that it has missed.
const SHORT_ABSENCE: u64 = 16;

/// The same while the disk has little free space.
const SHORTEST_ABSENCE: u64 = 2;

/// The cost of a byte of log, compared with a byte of a snapshot: it is written to the log, and then to the data as
/// well.
const COST_OF_LOG: u64 = 2;

/// The log for an absent member takes at most one in so many free bytes of the disk. So a hundred long logs take less
/// than half of the free space, and no number of logs takes all.
const SHARE_OF_DISK: u64 = 128;

/// How many times shorter logs are while a member's disk is full.
const FULL_DISK_DIVISOR: u64 = 16;

/// An idle region keeps one in so many of [`compact_bytes`](crate::RegionConfig::compact_bytes). A shorter log is not
/// worth an entry after each pause of the clients.
const IDLE_SHARE: u64 = 64;

/// A busy region keeps so many small entries, however small its share is. Each compaction costs as much as a write.
const LEAST_ENTRIES: u64 = 32;

/// A member that got a snapshot, and has not caught up with the entries after it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CatchUp {
    matched: LogIndex,
    /// Ticks since the member made progress.
    idle_ticks: u32,
}

impl LeaderLog {
    /// One tick passed. Forgets the members that have caught up after their snapshots, make no progress, or are gone.
    pub(crate) fn tick_catching_up(&mut self, core: &Core, log: &Log, health: &Health) {
        let mut catching_up = std::mem::take(&mut self.catching_up);
        let retention = Retention { core, log, leader: self, health };
        catching_up.retain(|member, progress| {
            let matched = core.matched(*member);
            if matched > progress.matched {
                *progress = CatchUp { matched, idle_ticks: 0 };
            }
            progress.idle_ticks += 1;
            let behind = log.bytes.saturating_sub(retention.bytes_up_to(matched));
            let has_caught_up = !core.needs_snapshot(*member) && behind < retention.worthwhile_log_bytes();
            core.is_member(*member) && !has_caught_up && progress.idle_ticks <= core.config().newcomer_ticks
        });
        self.catching_up = catching_up;
    }

    /// Proposes a compaction if one is worth its entry, and no other one is on its way. `is_idle` says whether the
    /// writes have ended.
    pub(crate) fn compact(
        &mut self,
        core: &mut Core,
        log: &mut Log,
        health: &Health,
        is_idle: bool,
    ) -> Result<(), RegionError> {
        let applied = core.apply_state().applied;
        if self.compaction.is_some_and(|entry| entry > applied) {
            return Ok(());
        }
        self.compaction = None;
        let retention = Retention { core, log, leader: self, health };
        let target = retention.compactable();
        // The leader's own short log says nothing about the other logs. They are compacted once to where this one
        // begins.
        let shortens_others = log.began_at.is_some_and(|began| target >= began);
        let worth = retention.is_worth_compacting(target) || shortens_others || is_idle && retention.has_idle_log();
        if !worth || core.has_transferee() || !core.raft().commit_to_current_term() {
            return Ok(());
        }
        let Ok(term) = core.raft().raft_log.term(target.0) else { return Ok(()) };
        assert!(target <= applied, "a compaction to {target} would delete entries after the applied index {applied}");
        if let Some(entry) = core.propose_admin(admin::Kind::CompactLog(CompactLog { index: target.0, term }))? {
            log.began_at = None;
            debug!(core.logger(), "log compaction proposed"; "to" => target.0, "entry" => entry.0);
            self.compaction = Some(entry);
        }
        Ok(())
    }

    /// Whether an idle leader has a log to compact before it sleeps.
    pub(crate) fn has_idle_log(&self, core: &Core, log: &Log, health: &Health) -> bool {
        Retention { core, log, leader: self, health }.has_idle_log()
    }
}

/// Computes how much of the log a leader keeps.
struct Retention<'a> {
    core: &'a Core,
    log: &'a Log,
    leader: &'a LeaderLog,
    health: &'a Health,
}

impl Retention<'_> {
    /// The newest index that may leave the log: this peer has applied it, and every member has it or can do without.
    fn compactable(&self) -> LogIndex {
        let members = self.core.descriptor().peers.iter().map(|member| member.id);
        let members = members.filter(|member| !self.is_left_behind(*member));
        let helped = members.clone().filter(|member| self.follows_snapshot(*member));
        let others = members.filter(|member| !self.follows_snapshot(*member));
        self.kept_for(others, self.worthwhile_log_bytes()).min(self.kept_for(helped, self.most_log_bytes()))
    }

    /// The newest index that may leave the log when it is kept for these members, within so many bytes.
    fn kept_for(&self, members: impl Iterator<Item = PeerId>, limit: u64) -> LogIndex {
        let state = self.core.apply_state();
        let needed = members.map(|member| self.needed_from(member)).min();
        let kept = needed.map_or(state.applied, |needed| needed.min(state.applied));
        // A member that advances more slowly than the log grows is no better than one that does not move.
        let suffices = || self.is_worth_compacting(kept) && self.log.bytes - self.bytes_up_to(kept) < limit;
        if self.log.bytes < limit || suffices() {
            return kept;
        }
        // Deletes only half of the log. Otherwise members that are a little behind would need a snapshot because of
        // members that are far behind.
        LogIndex(state.truncated.0.midpoint(state.applied.0)).max(kept)
    }

    /// How many times shorter than usual the log is kept.
    fn divisor(&self) -> u64 {
        if self.health.is_any_disk_full(self.core) { FULL_DISK_DIVISOR } else { 1 }
    }

    /// The limit for every log.
    fn most_log_bytes(&self) -> u64 {
        self.core.config().max_log_bytes / self.divisor()
    }

    /// Most bytes of log that are kept for a member that is behind.
    fn worthwhile_log_bytes(&self) -> u64 {
        let most = self.most_log_bytes();
        let compact_bytes = self.core.config().compact_bytes;
        if planted!("log-outgrows-data") {
            return most;
        }
        let worth = (self.log.data_bytes / COST_OF_LOG).max(SHORT_ABSENCE * compact_bytes);
        // All members keep the same log, so the fullest disk decides.
        let free_bytes = if self.health.is_any_disk_full(self.core) { 0 } else { self.log.free_bytes };
        worth.min(free_bytes / SHARE_OF_DISK).max(SHORTEST_ABSENCE * compact_bytes).min(most)
    }

    /// Whether no log is kept for a member. Its disk has been full for long, or it waits for a snapshot beside a full
    /// disk. That wait may be long, and the snapshot will have all these entries.
    fn is_left_behind(&self, member: PeerId) -> bool {
        let Self { core, health, leader, .. } = self;
        let waits = || health.is_any_disk_full(core) && core.waits_for_snapshot(member);
        !leader.has_snapshot_for(member) && (health.is_long_spared(core, member) || waits())
    }

    /// Whether a member gets a snapshot, or has yet to catch up after one.
    fn follows_snapshot(&self, member: PeerId) -> bool {
        self.leader.has_snapshot_for(member) || self.leader.catching_up.contains_key(&member)
    }

    /// A member needs the entries after this index.
    fn needed_from(&self, member: PeerId) -> LogIndex {
        let snapshot = self.leader.snapshots.get(&member).map_or(LogIndex(0), |outgoing| outgoing.needs_log_from());
        self.core.matched(member).max(snapshot)
    }

    fn has_idle_log(&self) -> bool {
        let least = self.core.config().compact_bytes / IDLE_SHARE;
        if self.log.bytes < least {
            return false;
        }
        let target = self.compactable();
        target > self.core.apply_state().truncated.next() && self.bytes_up_to(target) >= least
    }

    fn is_worth_compacting(&self, target: LogIndex) -> bool {
        let truncated = self.core.apply_state().truncated;
        let config = self.core.config();
        // A single entry may be the last compaction's own: compacting it would go on for ever.
        if target <= truncated.next() {
            return false;
        }
        let entries = target.0 - truncated.0;
        let bytes = self.bytes_up_to(target);
        let is_worth_an_entry = entries >= LEAST_ENTRIES || bytes >= config.compact_bytes / IDLE_SHARE;
        entries >= config.compact_entries / self.divisor()
            || bytes >= config.compact_bytes / self.divisor()
            || bytes >= self.log.share_bytes && is_worth_an_entry
            || self.log.bytes >= self.most_log_bytes()
    }

    /// About how many bytes a compaction to this index frees. Entries count as equally large, because the exact size of
    /// an entry outside the cache would cost a read of the engine.
    fn bytes_up_to(&self, target: LogIndex) -> u64 {
        let truncated = self.core.apply_state().truncated;
        let entries = target.0.saturating_sub(truncated.0);
        let all = self.core.last_index().0.saturating_sub(truncated.0).max(1);
        (u128::from(self.log.bytes) * u128::from(entries) / u128::from(all)) as u64
    }
}
