//! What a peer must apply before it takes a snapshot or is removed (D9, D10).
//!
//! Both delete the peer's log. The peer must not skip a committed split in that log: the child's data are among the
//! peer's keys, and this disk may be the second of the two that a majority needs.
//!
//! A peer knows from its commit index which entries are committed, but the news of a commit may not have arrived. So
//! each snapshot, and each order to go, carries the index and term of the region's last changes of range. If the peer's
//! own log has an entry with the same index and term, both logs are equal up to this entry, and all of it is committed.
//! The peer then applies these entries as usual, and takes the next snapshot. It waits only for its own disk, so the
//! wait always ends.

use slog::info;
use types::{EndedRegion, LogIndex, RangeChanges, Term, planted};

use crate::machine::Region;
use crate::message::RegionMessage;
use crate::persists::is_split;
use crate::snapshots::is_snapshot;
use crate::validate::DropReason;

impl Region {
    /// Whether the peer's own log holds entries that the peer knows to be committed and has not applied. Behind its own removal
    /// it applies nothing.
    pub(crate) fn is_behind_its_log(&self) -> bool {
        if planted!("split-skipped") {
            return self.is_replaying();
        }
        let applied = self.node.store().apply_state().applied;
        !self.is_removed() && applied.0 < self.node.raft.raft_log.committed
    }

    /// Decides whether the peer may take the snapshot of a message that is in order otherwise. What it has yet to apply it may
    /// have learned from this very message.
    pub(crate) fn admit_snapshot(&mut self, message: &RegionMessage) -> Result<(), DropReason> {
        if !is_snapshot(&message.raft) {
            return Ok(());
        }
        self.learn_commits(&message.range_changes);
        let early = planted!("snapshot-while-replaying") && self.is_replaying();
        if self.is_behind_its_log() && !early { Err(DropReason::Restrained) } else { Ok(()) }
    }

    /// Raises the commit index to the newest of these changes that the peer's own log holds. The next ready records it: the index
    /// passes a change of range (D1).
    pub(crate) fn learn_commits(&mut self, changes: &RangeChanges) {
        let log = &self.node.raft.raft_log;
        let holds = |(index, term): &(LogIndex, Term)| {
            // Outside of its log raft finds no term, and panics when it is asked for entries.
            let is_there = index.0 > log.committed && log.match_term(index.0, term.0);
            // An entry that came in this round is still with raft alone.
            let fresh = log.unstable_entries().iter().find(|entry| entry.index == index.0);
            let is_stored_split = || self.node.store().entry(*index).is_ok_and(|entry| is_split(&entry));
            // Nothing but changes of range is ever listed: any other entry was hit by damage.
            is_there && fresh.map_or_else(is_stored_split, is_split)
        };
        let newest = changes.iter().rev().find(holds);
        if let Some((index, _)) = newest {
            self.commit_up_to(index);
        }
    }

    /// Raises the commit index to the newest entry in front of the region's freeze, if the peer's own log holds that entry.
    pub(crate) fn learn_end(&mut self, ended: &EndedRegion) {
        let log = &self.node.raft.raft_log;
        if ended.last.0 > log.committed && log.match_term(ended.last.0, ended.last_term.0) {
            self.commit_up_to(ended.last);
        }
    }

    fn commit_up_to(&mut self, index: LogIndex) {
        info!(self.logger, "the log is committed further than this peer knew"; "index" => index.0);
        self.node.raft.raft_log.commit_to(index.0);
    }
}
