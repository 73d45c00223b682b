//! When a leader deletes the front of the log.
//!
//! The leader keeps the log from the lowest index that all members match, dead members included. But it keeps no more
//! log than a snapshot would cost, which is about the size of the region's data. A member that is further behind gets a
//! snapshot. The logs of all regions also share the free disk space. So a short absence never needs a snapshot, unless
//! the disk is nearly full.
//!
//! The entries after a snapshot stay until its receiver has caught up; otherwise the receiver would always need another
//! snapshot. [`max_log_bytes`](crate::RegionConfig::max_log_bytes) limits every log. While a disk is full, this limit
//! is lower: see `room`.
//!
//! A leader also compacts a short log before it falls asleep. Otherwise many idle regions would keep their last writes for ever.
//!
//! A leader decides by the length of its own log. Other members may have a longer log than a leader that began from a
//! snapshot. Such a leader once lets them compact to the start of its own log.

use engine::ApplyState;
use proto::log::{CompactLog, admin};
use slog::debug;
use types::{LogIndex, PeerId, planted};

use crate::machine::{Region, RegionError};
use crate::role::Leader;

/// So many times [`compact_bytes`](crate::RegionConfig::compact_bytes) are kept for a member that is away, however small the region:
/// a store that restarts finds what it has missed.
const SHORT_ABSENCE: u64 = 16;

/// The same where the disk has hardly any room.
const SHORTEST_ABSENCE: u64 = 2;

/// What a byte of the log costs beside a byte of a snapshot: it is written to the log, and then to the data as well.
const COST_OF_LOG: u64 = 2;

/// What is kept for a member that is away takes one in so many free bytes of the disk at most. So a hundred long logs take less than
/// half of them, and no number of logs takes all.
const SHARE_OF_DISK: u64 = 128;

/// An idle region keeps one in so many of [`compact_bytes`](crate::RegionConfig::compact_bytes). A shorter log is not worth an
/// entry after each pause of the clients.
const IDLE_SHARE: u64 = 64;

/// What the log is weighed against, as the region was told last. Before that neither bounds the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scale {
    /// About how large the region's data are, in bytes.
    pub(crate) data_bytes: u64,
    /// About how many bytes the store's disk still takes.
    pub(crate) free_bytes: u64,
}

impl Default for Scale {
    fn default() -> Self {
        Self { data_bytes: u64::MAX, free_bytes: u64::MAX }
    }
}

/// A member that got a snapshot, and has not caught up with what followed it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CatchUp {
    matched: LogIndex,
    /// Ticks since it came forward.
    idle_ticks: u32,
}

/// A proposed log compaction.
#[derive(Debug)]
pub(crate) struct Compaction {
    /// The index of its entry.
    entry: LogIndex,
}

impl Region {
    /// The newest index that may leave the log: this peer has applied it, and every member has it or can do without.
    fn compactable(&self) -> LogIndex {
        let members = self.descriptor.peers.iter().map(|member| member.id);
        let members = members.filter(|member| !self.is_left_behind(*member));
        let (helped, others): (Vec<PeerId>, Vec<PeerId>) = members.partition(|member| self.follows_snapshot(*member));
        self.kept_for(&others, self.worthwhile_log_bytes()).min(self.kept_for(&helped, self.most_log_bytes()))
    }

    /// The newest index that may leave the log when it is kept for these members, within so many bytes.
    fn kept_for(&self, members: &[PeerId], limit: u64) -> LogIndex {
        let state = self.node.store().apply_state();
        let needed = members.iter().map(|member| self.needed_from(*member)).min();
        let kept = needed.map_or(state.applied, |needed| needed.min(state.applied));
        // A member that comes forward more slowly than the log grows is no better than one that does not move.
        let suffices = self.is_worth_compacting(kept) && self.log_bytes - self.bytes_up_to(kept) < limit;
        if self.log_bytes < limit || suffices {
            return kept;
        }
        // Deletes only half of the log. Otherwise members that are a little behind would need a snapshot because of
        // members that are far behind.
        LogIndex(state.truncated.0.midpoint(state.applied.0)).max(kept)
    }

    /// Most bytes of log, for whatever reason.
    fn most_log_bytes(&self) -> u64 {
        self.config.max_log_bytes / self.thrift()
    }

    /// Most bytes of log that are kept for a member that is behind.
    fn worthwhile_log_bytes(&self) -> u64 {
        let most = self.most_log_bytes();
        if planted!("log-outgrows-data") {
            return most;
        }
        let Scale { data_bytes, free_bytes } = self.scale;
        let worth = (data_bytes / COST_OF_LOG).max(SHORT_ABSENCE * self.config.compact_bytes);
        worth.min(free_bytes / SHARE_OF_DISK).max(SHORTEST_ABSENCE * self.config.compact_bytes).min(most)
    }

    /// Whether a member gets a snapshot, or has yet to catch up with what followed it.
    fn follows_snapshot(&self, member: PeerId) -> bool {
        let is_on_its_way = |leader: &Leader| leader.snapshots.contains_key(&member);
        self.leader().is_some_and(|leader| is_on_its_way(leader) || leader.catching_up.contains_key(&member))
    }

    /// Forgets the members that have caught up behind their snapshots, those that come forward no more, and those that are gone.
    fn tick_catching_up(&mut self) {
        let Some(leader) = self.leader_mut() else { return };
        let mut catching_up = std::mem::take(&mut leader.catching_up);
        catching_up.retain(|member, progress| {
            let matched = self.matched(*member);
            if matched > progress.matched {
                *progress = CatchUp { matched, idle_ticks: 0 };
            }
            progress.idle_ticks += 1;
            let behind = self.log_bytes.saturating_sub(self.bytes_up_to(matched));
            let has_caught_up = !self.needs_snapshot(*member) && behind < self.worthwhile_log_bytes();
            let is_member = self.descriptor.peer(*member).is_some();
            is_member && !has_caught_up && progress.idle_ticks <= self.config.newcomer_ticks
        });
        if let Some(leader) = self.leader_mut() {
            leader.catching_up = catching_up;
        }
    }

    /// The log behind this index is what a member needs.
    fn needed_from(&self, member: PeerId) -> LogIndex {
        let outgoing = self.leader().and_then(|leader| leader.snapshots.get(&member));
        let snapshot = outgoing.map_or(LogIndex(0), |outgoing| outgoing.needs_log_from());
        self.matched(member).max(snapshot)
    }

    /// Proposes a log compaction if one is worth its entry. One at a time.
    pub(crate) fn tick_compaction(&mut self) -> Result<(), RegionError> {
        self.tick_catching_up();
        let state = self.node.store().apply_state();
        let Some(leader) = self.leader_mut() else { return Ok(()) };
        if leader.compaction.as_ref().is_some_and(|compaction| compaction.entry > state.applied) {
            return Ok(());
        }
        leader.compaction = None;
        let target = self.compactable();
        let raft = &self.node.raft;
        // Its own short log says nothing about the others': they are told once where this one begins, or more.
        let shortens_others = self.began_at.is_some_and(|began| target >= began);
        let worth = self.is_worth_compacting(target) || shortens_others || self.has_idle_log();
        if !worth || self.freeze.is_some() || raft.lead_transferee.is_some() || !raft.commit_to_current_term() {
            return Ok(());
        }
        let Ok(term) = raft.raft_log.term(target.0) else { return Ok(()) };
        let compact = CompactLog { index: target.0, term };
        if let Some(entry) = self.propose_admin(admin::Kind::CompactLog(compact))? {
            self.began_at = None;
            debug!(self.logger, "log compaction proposed"; "to" => target.0, "entry" => entry.0);
            if let Some(leader) = self.leader_mut() {
                leader.compaction = Some(Compaction { entry });
            }
        }
        Ok(())
    }

    /// Whether the writes have ended, and a leader has a log to compact before it sleeps.
    pub(crate) fn has_idle_log(&self) -> bool {
        let least = self.config.compact_bytes / IDLE_SHARE;
        if !self.is_idle() || self.log_bytes < least {
            return false;
        }
        let target = self.compactable();
        target > self.node.store().apply_state().truncated.next() && self.bytes_up_to(target) >= least
    }

    fn is_worth_compacting(&self, target: LogIndex) -> bool {
        let truncated = self.node.store().apply_state().truncated;
        // A single entry may be the last compaction's own: compacting it would go on for ever.
        if target <= truncated.next() {
            return false;
        }
        let thrift = self.thrift();
        target.0 - truncated.0 >= self.config.compact_entries / thrift
            || self.bytes_up_to(target) >= self.config.compact_bytes / thrift
            || self.log_bytes >= self.most_log_bytes()
    }

    /// About how many bytes of log a compaction to this index frees. Entries count as equally large: exact sizes of what
    /// left the cache would cost a read of the engine.
    fn bytes_up_to(&self, target: LogIndex) -> u64 {
        let truncated = self.node.store().apply_state().truncated;
        let entries = target.0.saturating_sub(truncated.0);
        let all = self.last_index().0.saturating_sub(truncated.0).max(1);
        (u128::from(self.log_bytes) * u128::from(entries) / u128::from(all)) as u64
    }

    /// Takes a newer apply state, and forgets the entries that the peer no longer needs in memory.
    pub(crate) fn set_apply_state(&mut self, state: ApplyState) -> Result<(), RegionError> {
        // A follower keeps no applied entries. If the follower comes to lead a member that lags, a worker reads them again.
        let members = self.leader().into_iter().flat_map(|_| self.node.raft.prs().iter());
        let needless = members.map(|(_, progress)| LogIndex(progress.matched)).fold(state.applied, Ord::min);
        let store = self.node.mut_store();
        let is_compacted = state.truncated > store.apply_state().truncated;
        store.set_apply_state(state);
        store.release(needless);
        if is_compacted {
            // Counted anew: cache and engine measure an entry differently, so a difference would add up.
            self.log_bytes = store.bytes()?;
        }
        Ok(())
    }
}
