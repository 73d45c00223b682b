//! What a peer does when its leader contradicts its log: one of the two disks has gone back (H3, H4).

use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};
use slog::error;
use types::{LogIndex, PeerId, Term, planted};

use super::Region;
use crate::contract::{ConsistencyEffect, DropReason, Effect, RegionError, is_snapshot};

impl Region {
    /// Silences a machine before its first input, because an earlier machine of the peer has diverged (H4).
    pub fn begin_diverged(&mut self) {
        self.recovery.diverge();
        self.range.end_guard();
    }

    /// Draws the conclusion from a message that was dropped. Only two reasons have one.
    #[cold]
    pub(super) fn on_dropped(
        &mut self,
        message: &Message,
        reason: DropReason,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        match (reason, message.get_msg_type()) {
            (DropReason::BeyondLog, MessageType::MsgHeartbeat) => return self.on_lost_entries(message, effects),
            (DropReason::BeyondLog, MessageType::MsgAppendResponse) => self.probe_at_commit(PeerId(message.from)),
            (DropReason::ConflictsWithCommitted, _) => self.on_conflict(message, effects),
            _ => {}
        }
        Ok(())
    }

    /// The leader counts on entries that this peer has acknowledged, and does not have. The disk may have lost votes
    /// too, also in regions that show nothing. So the whole store must stop (H3).
    fn on_lost_entries(&mut self, heartbeat: &Message, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        // These two have no log of their own yet (D10, D11).
        let has_log = self.core.is_initialized() && !self.is_fenced();
        if !has_log || !self.recovery.is_convinced(self.core.last_index()) || planted!("lost-tail-ignored") {
            return Ok(());
        }
        if planted!("lost-tail-fenced") {
            self.fall_silent(effects);
            return Ok(());
        }
        let region = self.core.region().0;
        Err(RegionError::LostEntries { region, acknowledged: heartbeat.commit, last: self.core.last_index().0 })
    }

    /// A member has committed more than this leader has. It answers a probe at an older entry with its commit index,
    /// and sees no conflict there. The leader's newest committed entry shows it one (H4).
    fn probe_at_commit(&mut self, member: PeerId) {
        let applied = self.core.apply_state().applied;
        if let Some(progress) = self.core.progress_mut(member).filter(|it| it.state == ProgressState::Probe) {
            progress.next_idx = progress.next_idx.max(applied.next().0);
        }
    }

    /// The leader's log contradicts an entry that is committed here. The leader may be the one that has lost commits,
    /// and this peer their last copy. So the peer keeps its data, and takes no part any more (H4).
    fn on_conflict(&mut self, message: &Message, effects: &mut Vec<Effect>) {
        let Some((index, term)) = self.find_conflict(message) else { return };
        // A peer can learn of a commit from a request for a vote, without the term of that commit. A deposed leader
        // then contradicts it on sound disks, but only with an entry that this leader has never committed.
        let is_committed_there = is_snapshot(message) || index.0 <= message.commit;
        if !is_committed_there || !self.recovery.is_convinced(self.core.last_index()) {
            return;
        }
        if planted!("diverged-takes-snapshot") {
            self.core.raft_mut().pending_request_snapshot = self.core.last_index().0;
            return;
        }
        error!(self.core.logger(), "the region has two histories: this replica keeps its data and falls silent; see `ctl health`";
            "leader" => message.from, "index" => index.0, "leaders_term" => term.0, "committed" => self.core.committed().0);
        self.fall_silent(effects);
        let diverged = ConsistencyEffect::Diverged { region: self.core.region(), peer: self.core.peer().id };
        effects.push(Effect::Consistency(diverged));
    }

    fn fall_silent(&mut self, effects: &mut Vec<Effect>) {
        self.begin_diverged();
        let raft = self.core.raft_mut();
        raft.become_follower(raft.term, raft::INVALID_ID);
        self.follow_raft(effects);
        self.requests.abandon(&self.core.not_leader(), effects);
    }

    /// The first entry of an append or a snapshot that cannot be in one log with this peer's newest committed entry.
    /// Terms never fall along a log, so no older entry is read.
    #[cold]
    pub(super) fn find_conflict(&self, message: &Message) -> Option<(LogIndex, Term)> {
        let log = &self.core.raft().raft_log;
        let committed_term = log.term(log.committed).ok()?;
        let conflicts = |&(index, term): &(u64, u64)| match index.cmp(&log.committed) {
            std::cmp::Ordering::Less => term > committed_term,
            std::cmp::Ordering::Equal => term != committed_term,
            std::cmp::Ordering::Greater => term < committed_term,
        };
        let snapshot = message.get_snapshot().get_metadata();
        let first =
            if is_snapshot(message) { (snapshot.index, snapshot.term) } else { (message.index, message.log_term) };
        let entries = message.entries.iter().map(|entry| (entry.index, entry.term));
        std::iter::once(first).chain(entries).find(conflicts).map(|(index, term)| (LogIndex(index), Term(term)))
    }
}
