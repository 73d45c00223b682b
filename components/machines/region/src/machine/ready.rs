//! From raft's readies to effects, and from the completions of these effects back to raft.
//!
//! D1 decides the order of the steps in `take_ready`: a message leaves the store only after the write that it relies
//! on. D12 and V2 decide the order in `on_applied`.

use engine::{ApplyState, Change, ChangeKind, Entry};
use raft::SnapshotStatus;
use raft::eraftpb::{Message, MessageType};
use slog::{debug, info};
use types::{LogIndex, PeerId, ReadyNumber, RequestError, planted};

use super::Region;
use crate::contract::{
    Absorbed, Apply, Effect, Persist, RegionError, RegionMessage, SnapshotEffect, entry_bytes, is_snapshot,
};
use crate::core::is_split;
use crate::range::InFlightCommand;

impl Region {
    /// Takes raft's readies until raft has none, or until a limit of outstanding work is reached.
    pub(super) fn take_readies(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let mut first = true;
        // Raft has a ready as long as committed entries wait. So while apply is full, a round takes only one ready.
        while self.log.can_take_ready(&self.core) && self.core.node().has_ready() && (first || self.log.can_apply()) {
            self.take_ready(effects)?;
            first = false;
        }
        self.log.bound_unsent(&mut self.core);
        Ok(())
    }

    fn take_ready(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let mut ready = self.log.next_ready(&mut self.core);
        self.log.check_ready(&mut self.core, &ready)?;
        let number = ReadyNumber(ready.number());
        // Raft separates the messages: `early` ones may leave before the ready's own write, such as a leader's appends.
        // `late` ones promise what the write holds, such as votes and acknowledgements.
        let entries = ready.take_entries();
        let (early, late) = (ready.take_messages(), ready.take_persisted_messages());
        let committed = ready.take_committed_entries();
        self.confirm_reads(ready.take_read_states(), effects);

        // Before `begin_write`, which looks among the entries for changes of members and range.
        if !entries.is_empty() {
            self.sleep.note_entry();
            self.log.append(&mut self.core, &entries);
        }
        // Before any message of this ready: a new term or vote sets a barrier here, and the barrier holds back `early`
        // messages too (D1).
        let write = self.log.begin_write(&self.core, &ready, !entries.is_empty());
        // The followers write in parallel with the leader. The leader counts its own copy only after
        // `on_persist_ready`.
        if !early.is_empty() {
            let passed = self.log.pass_early(early);
            self.send_all(passed, effects);
        }
        if let Some(hard_state) = write.hard_state {
            let region = self.core.region();
            let peer = self.core.peer().id;
            let generation = self.core.generation();
            effects.push(Effect::Persist(Persist { region, peer, generation, ready: number, entries, hard_state }));
        }
        // Held until the log engine has synced this ready and all earlier ones (D1).
        if !late.is_empty() {
            let passed = self.log.pass_late(late);
            self.send_all(passed, effects);
        }
        // After `append`: raft looks for the ready's entries in the log as soon as the ready is advanced.
        self.core.node_mut().advance_append_async(ready);
        if write.is_complete {
            self.core.node_mut().on_persist_ready(number.0);
        }
        // Raft gives out only committed entries that are durable in the local log (D1).
        self.hand_out(committed, effects);
        Ok(())
    }

    fn hand_out(&mut self, entries: Vec<Entry>, effects: &mut Vec<Effect>) {
        if entries.is_empty() {
            return;
        }
        self.log.hand_out(&self.core, &entries);
        let waiting = self.requests.settle(&self.core, &entries, effects);
        let split = entries.iter().rfind(|entry| is_split(entry));
        planted!("split-serves-parent", split = None);
        if let Some(split) = split {
            // Before `Effect::Apply` (V2): after that effect, apply may give some of the region's keys to a child at
            // any moment.
            self.range.suspend_guard(LogIndex(split.index));
        }
        let (region, generation) = (self.core.region(), self.core.generation());
        effects.push(Effect::Apply(Apply { region, generation, entries, waiting }));
    }

    /// The log engine has synced all readies up to this one.
    pub(super) fn on_persisted(&mut self, durable: ReadyNumber, effects: &mut Vec<Effect>) {
        // These votes and acknowledgements are true from now on (D1).
        let released = self.log.complete_write(&mut self.core, durable);
        self.send_all(released, effects);
        // After `complete_write`: the cache is the only copy of an entry that is not durable.
        self.log.trim_cache(&mut self.core);
    }

    /// Frees the memory of the entries that are cached only for members that lag. These members then get them from the
    /// log engine.
    pub fn shed_cache(&mut self) {
        self.log.shed_cache(&mut self.core);
    }

    /// Entries are applied, and visible in the state engine.
    pub(super) fn on_applied(
        &mut self,
        apply_state: ApplyState,
        changes: Vec<Change>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        self.log.complete_apply(apply_state.applied);
        if self.core.leads() && changes.iter().any(|change| change.kind.concerns_all_members()) {
            // Otherwise the followers would learn of the commit only with the next heartbeat, and until then no quorum
            // could vote for a child. Before `adopt`, so that the message also goes to a member that this change
            // removes. The message leaves later, when the entry counts as applied (D17).
            self.core.raft_mut().bcast_append();
        }
        // Before `advance_apply`: raft must have the new members, and the machine the new range, when raft learns
        // that the entry is applied (D12).
        for change in changes {
            self.adopt(change, effects)?;
        }
        // After `adopt`: the next range guard must have the new range (V2).
        self.range.resume_guard(apply_state.applied);
        self.log.advance_apply(&mut self.core, apply_state)?;
        // The rest waits for applied entries, and so comes after `advance_apply`.
        self.range.begin_tenure(&self.core);
        if self.election.is_transferring() {
            // Before a request hears of the tenure: it may have begun during the transfer, which will end it (T27).
            self.begin_handover(effects);
        }
        self.resume_transfer();
        self.requests.grant_reads(&self.core, &self.range, effects);
        self.settle_held(effects)?;
        // Before the leader's steps, which an ended machine must not take (D11).
        self.end_if_due(effects);
        self.tell_removed(effects)?;
        self.drive_members(effects)
    }

    /// Takes over what an applied entry has changed about the region.
    fn adopt(&mut self, Change { index, kind }: Change, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        match kind {
            ChangeKind::Split { derived, children, range_changes } => {
                let split = self.range.adopt_split(&mut self.core, index, derived, children, range_changes);
                self.finish_split(split, effects);
            }
            ChangeKind::Members { descriptor, changes } => self.adopt_members(index, descriptor, &changes, effects)?,
            ChangeKind::Frozen { descriptor, freeze } => self.adopt_freeze(index, descriptor, freeze, effects),
            ChangeKind::Thawed { descriptor } => self.adopt_thaw(index, descriptor, effects),
            ChangeKind::Absorbed { descriptor, ended, source_peer, gap, range_changes } => {
                let absorbed = Absorbed { descriptor, ended, source_peer };
                self.range.adopt_absorbed(&mut self.core, index, &absorbed, gap, range_changes);
                self.finish_absorb(index, absorbed, effects);
            }
            ChangeKind::HashAsked(task) => self.consistency.begin(&self.core, task, effects),
            ChangeKind::HashStated { of, hash } => self.consistency.note_stated_hash(&self.core, of, hash, effects),
            ChangeKind::Refused(error) => self.adopt_refusal(index, error, effects),
        }
        Ok(())
    }

    fn adopt_refusal(&mut self, index: LogIndex, error: RequestError, effects: &mut Vec<Effect>) {
        info!(self.core.logger(), "a command of the store was refused"; "index" => index.0, "error" => %error);
        let Some(leader) = &mut self.leader else { return };
        match leader.range.settle(index) {
            Some(InFlightCommand::Members) => leader.members.end_change(&self.core, Err(error), effects),
            Some(command) => command.refuse(error, effects),
            None => {}
        }
    }

    /// Takes the leader's command in flight, if its entry has this index.
    pub(super) fn settle_in_flight(&mut self, index: LogIndex) -> Option<InFlightCommand> {
        self.leader.as_mut()?.range.settle(index)
    }

    /// Asks the driver for the snapshots that raft has not found.
    pub(super) fn build_snapshots(&mut self, effects: &mut Vec<Effect>) {
        // Taken in any case: raft asks again while it needs a snapshot.
        let Some(wanted) = self.core.storage().take_wanted_snapshots() else { return };
        // A frozen region's data may belong to its neighbour by the time they arrive (D13).
        if let Some(leader) = &mut self.leader
            && !self.range.is_frozen()
            && leader.log.build_snapshots(&self.core, &mut leader.health, wanted, effects)
        {
            leader.members.note_new_snapshot();
        }
    }

    /// Sends messages of raft.
    #[inline]
    fn send_all(&mut self, messages: Vec<Message>, effects: &mut Vec<Effect>) {
        if messages.is_empty() {
            return;
        }
        for raft in messages {
            let leader = self.leader.as_ref().map(|leader| &leader.members);
            let to = raft.to;
            match self.members.address(&self.core, leader, PeerId(to)) {
                // Boxed before all other steps, because a message is large to move.
                Some(to) => self.send(self.core.message_to(to, raft, None), effects),
                None => debug!(self.core.logger(), "message to an unknown peer dropped"; "to_peer" => to),
            }
        }
    }

    /// Sends a message of raft. An append with more entries than a message may hold is sent in parts.
    fn send(&mut self, mut message: Box<RegionMessage>, effects: &mut Vec<Effect>) {
        let raft = &mut message.raft;
        let is_aligned = self.core.align_append(raft);
        if !is_aligned {
            return;
        }
        // Decided now, and not when raft made the message: the message may have waited for a write since.
        let is_spared = self.leader.as_ref().is_some_and(|leader| !leader.health.spare_full_disk(&self.core, raft));
        if is_spared || self.lease.forbids(raft) {
            return;
        }
        if raft.get_msg_type() == MessageType::MsgTimeoutNow
            && let Some(leader) = &mut self.leader
        {
            // Before the message leaves (P7).
            leader.lease.forfeit();
        }
        self.core.lighten_probe(raft);
        while let Some(rest) = split_append(&mut message.raft, self.core.config().max_message_bytes) {
            let rest = self.core.message_to(message.to, rest, None);
            self.send_part(std::mem::replace(&mut message, rest), effects);
        }
        self.send_part(message, effects);
    }

    fn send_part(&mut self, mut message: Box<RegionMessage>, effects: &mut Vec<Effect>) {
        let to = message.to;
        let raft = &mut message.raft;
        self.core.lower_commit(raft);
        debug!(self.core.logger(), "send"; "to_peer" => raft.to, "type" => ?raft.get_msg_type(), "term" => raft.term);
        message.fortification = self.lease.number_for(&self.core, &message.raft, to);
        self.sleep.note_sent(&self.core);
        // After `lower_commit`: the commit index decides whether a heartbeat may create a peer.
        if message.may_make_a_peer() {
            message.range = Some(self.core.descriptor().range.clone());
            if message.raft.get_msg_type() == MessageType::MsgHeartbeat {
                // The receiver's store may still have peers of regions that have ended in this one, with their keys.
                message.range_changes = self.range.changes().clone();
            }
        }
        if !is_snapshot(&message.raft) {
            return effects.push(Effect::Send(message));
        }
        match self.leader.as_mut().and_then(|leader| leader.log.send_snapshot(&mut self.core, *message)) {
            Some(snapshot) => effects.push(Effect::Snapshot(SnapshotEffect::Send(Box::new(snapshot)))),
            // Raft sends the member nothing until it knows the snapshot's result.
            None => self.core.node_mut().report_snapshot(to.id.0, SnapshotStatus::Failure),
        }
    }
}

/// Shortens an append to `max_bytes` of entries, but to no fewer than one entry. Returns an append with the remaining
/// entries, if any.
fn split_append(message: &mut Message, max_bytes: u64) -> Option<Message> {
    let mut bytes = 0;
    let first_beyond = |entry: &Entry| {
        bytes += entry_bytes(entry);
        bytes > max_bytes
    };
    let keep = message.entries.iter().position(first_beyond)?.max(1);
    if keep == message.entries.len() {
        return None;
    }
    let mut entries = message.take_entries().into_vec();
    let rest = entries.split_off(keep);
    let last = entries.last().expect("one entry at least is kept");
    let mut next = Message { index: last.index, log_term: last.term, ..message.clone() };
    next.set_entries(rest.into());
    message.set_entries(entries.into());
    Some(next)
}
