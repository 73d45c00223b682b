//! The entries of the peer's own log: their kinds, how they are proposed, and how far they are committed.
//!
//! A snapshot and a removal both delete the peer's log (D9, D10). The peer must not skip a committed split in that log:
//! the child's data are among the peer's keys, and this disk may be the second of the two that a majority needs.
//!
//! A peer knows from its commit index which entries are committed, but the news of a commit may not have arrived. So
//! each snapshot, and each order to go, carries the index and term of the region's last changes of range. If the peer's
//! own log has an entry with the same index and term, both logs are equal up to this entry, and all of it is committed.
//! The peer then applies these entries as usual, and takes the next snapshot. It waits only for its own disk, so the
//! wait always ends.

use engine::{ApplyState, Entry, EntryType};
use prost::Message as _;
use proto::log::{Admin, Command, EntryBatch, admin, command};
use slog::info;
use types::entry::{
    BOUNDARY_CONTEXT, GUARDED_ENTRY_VERSION, RECORDS_ENTRY_VERSION, TIMED_ENTRY_VERSION, context_of, version_of,
};
use types::{CommandKind, EndedRegion, FrozenRegion, LogIndex, RangeChanges, RegionEpoch, Term, planted};

use super::{Core, PIECE_BYTES};
use crate::contract::RegionError;

/// Whether the commit index must be written down when it passes this entry.
///
/// Raft refuses to campaign while a membership entry is committed and not applied. A peer whose commit index was lost
/// would not know, could campaign under an old configuration, and win against the new one. The same holds for all
/// entries that change the region itself. Changes of the range have a mark for that.
pub(crate) fn must_record_commit(entry: &Entry) -> bool {
    match entry.get_entry_type() {
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => true,
        EntryType::EntryNormal => entry.context == BOUNDARY_CONTEXT,
    }
}

/// Whether an entry changes the region's range.
pub(crate) fn is_split(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal && must_record_commit(entry)
}

/// The neighbour that an entry absorbs, with the epoch of the proposal.
pub(crate) fn absorbed_by(entry: &Entry) -> Option<(RegionEpoch, FrozenRegion)> {
    // Most entries are told apart without decoding them.
    let batch = is_split(entry).then(|| EntryBatch::decode(entry.data.clone()).ok()).flatten()?;
    let Admin { kind: Some(admin::Kind::Absorb(absorb)), conf_ver } = batch.admin? else { return None };
    // A damaged entry is apply's to find.
    Some((RegionEpoch { conf_ver, version: batch.region_version }, absorb.try_into().ok()?))
}

/// The version under which a normal entry was proposed.
fn proposed_version(entry: &Entry) -> Option<u64> {
    let data = (entry.get_entry_type() == EntryType::EntryNormal).then(|| entry.data.clone())?;
    Some(EntryBatch::decode(data).ok()?.region_version)
}

impl Core {
    /// The newest index of this peer's log.
    pub(crate) fn last_index(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.last_index())
    }

    /// The newest index that is known to be committed.
    pub(crate) fn committed(&self) -> LogIndex {
        LogIndex(self.node.raft.raft_log.committed)
    }

    /// How far the log is applied and compacted.
    pub(crate) fn apply_state(&self) -> ApplyState {
        self.storage().apply_state()
    }

    /// Whether raft knows that the whole log is durable.
    pub(crate) fn is_log_durable(&self) -> bool {
        self.node.raft.raft_log.persisted == self.last_index().0
    }

    /// Proposes a command of the store. Gives its index, or `None` when raft does not take it.
    pub(crate) fn propose_admin(&mut self, kind: admin::Kind) -> Result<Option<LogIndex>, RegionError> {
        let command = CommandKind::from(&kind);
        let admin = Admin { kind: Some(kind), conf_ver: self.descriptor.epoch.conf_ver };
        Ok(self.propose_batch(command, Vec::new(), Some(admin))?.map(|(_, index)| index))
    }

    /// Proposes an empty entry, for the sake of what its commit will prove. Raft may not take it.
    pub(crate) fn propose_nothing(&mut self) -> Result<(), RegionError> {
        match self.node.propose(Vec::new(), Vec::new()) {
            Ok(()) | Err(raft::Error::ProposalDropped) => Ok(()),
            Err(error) => Err(self.raft_failed(&error)),
        }
    }

    /// Proposes one entry. Gives its position, or `None` when raft does not take it; then it will never be in the log.
    pub(crate) fn propose_batch(
        &mut self,
        kind: CommandKind,
        commands: Vec<Command>,
        admin: Option<Admin>,
    ) -> Result<Option<(Term, LogIndex)>, RegionError> {
        let region_version = self.descriptor.epoch.version;
        let has_records = kind == CommandKind::User && self.descriptor.is_system();
        let needed = |one: &Command| match one.kind {
            Some(command::Kind::Guarded(_)) => GUARDED_ENTRY_VERSION,
            Some(command::Kind::Timed(_) | command::Kind::Expire(_)) => TIMED_ENTRY_VERSION,
            _ => 0,
        };
        let version = if has_records {
            RECORDS_ENTRY_VERSION
        } else {
            commands.iter().map(needed).fold(version_of(kind), u32::max)
        };
        let batch = EntryBatch { version, region_version, commands, admin };
        match self.node.propose(context_of(kind).to_vec(), batch.encode_to_vec()) {
            Ok(()) => {
                let raft = &self.node.raft;
                Ok(Some((Term(raft.term), LogIndex(raft.raft_log.last_index()))))
            }
            Err(raft::Error::ProposalDropped) => Ok(None),
            Err(error) => Err(self.raft_failed(&error)),
        }
    }

    /// Raises the commit index to the newest of these changes that the peer's own log holds. The next ready records it:
    /// the index passes a change of range (D1).
    pub(crate) fn learn_commits(&mut self, changes: &RangeChanges) {
        let log = &self.node.raft.raft_log;
        let holds = |(index, term): &(LogIndex, Term)| {
            // Outside of its log raft finds no term, and panics when it is asked for entries.
            let is_there = index.0 > log.committed && log.match_term(index.0, term.0);
            // An entry that came in this round is only in raft's unstable log.
            let fresh = log.unstable_entries().iter().find(|entry| entry.index == index.0);
            let is_stored_split = || self.node.store().entry(*index).is_ok_and(|entry| is_split(&entry));
            // Only changes of the range are listed. A list that names another entry is damaged.
            is_there && fresh.map_or_else(is_stored_split, is_split)
        };
        let newest = changes.iter().rev().find(holds);
        if let Some((index, _)) = newest {
            self.commit_up_to(index);
        }
    }

    /// Raises the commit index to the newest entry in front of the region's freeze, if the peer's own log holds that
    /// entry.
    pub(crate) fn learn_end(&mut self, ended: &EndedRegion) {
        let log = &self.node.raft.raft_log;
        if ended.last.0 > log.committed && log.match_term(ended.last.0, ended.last_term.0) {
            self.commit_up_to(ended.last);
        }
    }

    /// Whether the next unapplied change of range in the durable log is committed. Raises the commit index if the log
    /// proves that: a leader proposes under the version that it has applied, so a later entry with a higher version is
    /// a proof (U5).
    pub(crate) fn prove_next_change(&mut self) -> Result<bool, RegionError> {
        let mut low = self.apply_state().applied.next();
        let mut change = None;
        let end = LogIndex(self.node.raft.raft_log.persisted).next();
        while low < end {
            for entry in self.storage().read(low, end, PIECE_BYTES)? {
                change = change.or(is_split(&entry).then_some(low));
                low = low.next();
                let Some(change) = change else { continue };
                if change <= self.committed() {
                    return Ok(true);
                }
                let is_proof = proposed_version(&entry) > Some(self.descriptor.epoch.version);
                planted!("unproven-change-runs", is_proof = true);
                if is_proof && !self.leads() {
                    self.commit_up_to(change);
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn commit_up_to(&mut self, index: LogIndex) {
        info!(self.logger, "the log is committed further than this peer knew"; "index" => index.0);
        self.node.raft.raft_log.commit_to(index.0);
    }
}
