//! Messages from other peers: the way of a raft message to raft, and the notes beside raft.

use raft::eraftpb::{Message, MessageType, Snapshot};
use slog::{debug, warn};
use types::{LogIndex, Peer, RangeChanges};

use super::Region;
use crate::contract::{DropReason, Effect, Note, RegionError, RegionMessage, SnapshotEffect, is_snapshot};
use crate::log::install;

impl Region {
    pub(super) fn on_message(
        &mut self,
        mut message: Box<RegionMessage>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        if let Some(note) = message.note.take() {
            return self.on_note(note, &message, effects);
        }
        // Before the checks: a peer that has just started needs ticks before it may vote (D8, Q5).
        if message.asks_for_vote() {
            self.count_missed_ticks();
            self.sleep.note_candidate(&self.core);
        }
        let snapshot = is_snapshot(&message.raft).then(|| message.raft.get_snapshot().clone());
        // Before anything relies on the message's content.
        if let Err(reason) = self.check_message(&message).and_then(|()| self.admit_snapshot(&message)) {
            self.core.drop_message(&message, reason);
            if let Some(snapshot) = snapshot {
                install::decline(&self.core, message.from, &snapshot, effects);
            }
            self.on_dropped(&message.raft, reason, effects)?;
            self.members.ask_if_replaced(&self.core, &message, effects);
            return self.on_non_member(&message, None, effects);
        }
        debug!(
            self.core.logger(), "receive";
            "from_peer" => message.from.id.0, "type" => ?message.raft.get_msg_type(), "term" => message.raft.term,
        );
        self.members.note_sender(&self.core, &message);
        self.note_health(&message);
        // Before raft: a request for a vote could raise the term of a peer that must not vote (P5).
        if !self.admit_candidate(&message, effects) {
            self.core.drop_message(&message, DropReason::Restrained);
            return Ok(());
        }
        // An unapplied entry may change the members, and raft does not campaign under an old configuration.
        if message.raft.get_msg_type() == MessageType::MsgTimeoutNow && self.is_behind_its_log() {
            self.election.defer_transfer(&self.core, *message);
            return Ok(());
        }
        if !self.entry_space.admit(&self.core, &mut message.raft) {
            self.core.drop_message(&message, DropReason::DiskFull);
            return Ok(());
        }
        // Before raft, which returns the context of a heartbeat.
        self.screen_pre_transfer(&mut message);
        let answers_pre_transfer = self.answers_pre_transfer(&message);
        let answers_roll_call =
            self.leader.as_mut().is_some_and(|leader| leader.members.note_roll_call_answer(&self.core, &message));
        let RegionMessage { from, raft, range_changes, .. } = *message;
        let answers_append = raft.get_msg_type() == MessageType::MsgAppendResponse;
        let is_refusal = raft.reject;
        let term = raft.term;
        let index = LogIndex(raft.index);
        self.step_raft(from, raft);
        // After raft: both calls correct what raft has concluded from the answer.
        if answers_append && is_refusal {
            self.core.continue_after_matched(from.id);
        } else if answers_append && term == self.core.raft().term {
            self.core.end_probe(from.id, index);
        }
        // In this step: no ready may carry the snapshot, or raft's acknowledgement of it (D10).
        if let Some(snapshot) = snapshot {
            self.settle_snapshot(from, &snapshot, range_changes, effects);
        }
        if answers_pre_transfer {
            self.end_pre_transfer(effects)?;
        }
        if answers_roll_call {
            self.drive_members(effects)?;
        }
        Ok(())
    }

    /// Gives raft a message that was checked.
    #[inline]
    pub(super) fn step_raft(&mut self, from: Peer, message: Message) {
        if let Err(error) = self.core.node_mut().step(message) {
            warn!(self.core.logger(), "raft refused a message"; "from_peer" => from.id.0, "error" => %error);
        }
        // Before raft's answer can leave: the answer carries the fortification (P4).
        self.lease.fortify(&self.core, from);
    }

    /// A leader notes what a message shows about its sender: that it answers, its fortification, and its disk.
    fn note_health(&mut self, message: &RegionMessage) {
        let Some(leader) = &mut self.leader else { return };
        let (member, raft) = (message.from, &message.raft);
        let answers = matches!(raft.get_msg_type(), MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse);
        if answers && raft.term == self.core.term().0 {
            if raft.request_snapshot == raft::INVALID_INDEX {
                leader.lease.note_fortification(&mut self.core, member, message.fortification);
                leader.health.note_answer(member.id);
                // A fenced member sends only requests for a snapshot. So an earlier request is settled, or arrived
                // late.
                if let Some(progress) = self.core.progress_mut(member.id) {
                    progress.pending_request_snapshot = raft::INVALID_INDEX;
                }
            } else {
                // A fenced member must not count for a quorum or a lease (D10).
                leader.lease.note_fortification(&mut self.core, member, None);
                leader.health.note_fenced(member.id);
            }
        }
        leader.health.note_damage(member.id, message.is_damaged);
        if leader.health.note_disk(member.id, message.is_disk_full, message.is_disk_spent) {
            // The next tick may shorten the log, or transfer the leadership (D18).
            self.sleep.wake();
        }
    }

    /// Decides whether the peer may take the snapshot of a message that has passed the other checks.
    fn admit_snapshot(&mut self, message: &RegionMessage) -> Result<(), DropReason> {
        if !is_snapshot(&message.raft) {
            return Ok(());
        }
        // Before the check: this message may be the first news that a split in the peer's own log is committed (D10).
        self.core.learn_commits(&message.range_changes);
        if self.is_behind_its_log() { Err(DropReason::Restrained) } else { Ok(()) }
    }

    /// Raft has seen a snapshot's message. Tells the driver to install the snapshot, or to delete it.
    fn settle_snapshot(
        &mut self,
        from: Peer,
        snapshot: &Snapshot,
        range_changes: RangeChanges,
        effects: &mut Vec<Effect>,
    ) {
        let Some(accepted) = install::accepted(&self.core, from, snapshot, range_changes) else {
            return install::decline(&self.core, from, snapshot, effects);
        };
        // Before the effect: from then on the machine must not serve reads or promise anything (V2, D11).
        self.end(effects);
        effects.push(Effect::Snapshot(SnapshotEffect::Apply(accepted)));
    }

    fn on_note(&mut self, note: Note, message: &RegionMessage, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if message.region != self.core.region() || message.to.id != self.core.peer().id {
            return Ok(());
        }
        let from = message.from;
        let own_end = message.range_changes.ended().iter().find(|ended| ended.region == message.region);
        match note {
            Note::Gc if own_end.is_some() => own_end.into_iter().for_each(|ended| self.on_ended(ended, None, effects)),
            Note::Gc if self.members.must_obey_gc(&self.core, message.epoch.conf_ver) => self.on_gc(message, effects),
            Note::Gc => {}
            Note::Ended { target } => own_end.into_iter().for_each(|ended| self.on_ended(ended, Some(target), effects)),
            Note::Absorb(source) => self.on_absorb_passed_on(from, message.epoch, &source, effects)?,
            Note::Declined { freeze, evidence } => self.on_decline(from.id, freeze, evidence, effects)?,
            Note::WhoAreMembers => {
                self.on_non_member(message, Some(&note), effects)?;
                self.on_leader_missed(from, effects);
                // The sender is a member without a leader. It may not know all present members.
                if self.core.is_member(from.id) && !self.core.leads() {
                    self.tell_members(from, effects);
                }
            }
            Note::Members(members) => self.on_members(message.epoch, &members, effects),
            Note::Index { number, index, term } => self.requests.on_index_told(number, index, term),
            // The driver makes a `LeaseInput::IndexAsked` of this note.
            Note::AskIndex { .. } => {}
            Note::Hash { index, hash } => self.on_members_hash(from.id, index, hash, effects),
            Note::Differs { index, hash } => self.on_differs(from.id, index, hash, effects),
        }
        Ok(())
    }
}
