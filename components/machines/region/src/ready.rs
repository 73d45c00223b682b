//! From raft's readies to effects.
//!
//! D1 decides the order of the steps in `take_ready`: what a ready says leaves the store only after the write that it
//! relies on.

use engine::Entry;
use raft::eraftpb::{Message, MessageType};
use slog::debug;
use types::{LogIndex, PeerId, RangeChanges, ReadyNumber, RequestError, Term, planted};

use crate::cache::entry_bytes;
use crate::effect::{Answer, Apply, Effect, Persist};
use crate::machine::{Region, RegionError};
use crate::message::RegionMessage;
use crate::persists::is_split;
use crate::snapshots::is_snapshot;
use crate::storage::{CommittedReads, from_raft_hard_state};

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

impl Region {
    /// Takes raft's readies until raft has none, or until a limit of outstanding work is reached.
    pub(crate) fn take_readies(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let mut first = true;
        while self.persists.has_room() && self.node.has_ready() && (first || self.applies.has_room()) {
            self.take_ready(effects)?;
            first = false;
        }
        Ok(())
    }

    fn take_ready(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let room = if self.applies.has_room() { CommittedReads::HandOut } else { CommittedReads::Withhold };
        self.node.mut_store().set_committed_reads(room);
        let mut ready = self.node.ready();
        self.node.mut_store().set_committed_reads(CommittedReads::FindChanges);
        self.node.store().appends_left();
        self.check_store()?;
        if let Some(index) = self.node.store().take_held() {
            self.applies.hold(index);
        }
        assert!(ready.snapshot().is_empty(), "the machine went on behind a snapshot that it had taken");

        let number = ReadyNumber(ready.number());
        // Raft separates the messages: `early` ones may leave before the ready's own write, such as a leader's appends.
        // `late` ones promise what the write holds, such as votes and acknowledgements.
        let entries = ready.take_entries();
        let (early, late) = (ready.take_messages(), ready.take_persisted_messages());
        let committed = ready.take_committed_entries();
        self.confirm_reads(ready.take_read_states(), effects);

        // Before `demand`, which looks among the entries for changes of members and range.
        self.keep(&entries);
        // Raft's present hard state, not the ready's: an earlier ready that changed only the commit index was not
        // written (D1).
        let mut hard_state = from_raft_hard_state(&self.node.raft.hard_state());
        let mut demand = self.persists.demand(hard_state.term, hard_state.vote, hard_state.commit, !entries.is_empty());
        if planted!("ready-hard-state") && !entries.is_empty() {
            hard_state = ready.hs().map(from_raft_hard_state).unwrap_or_default();
        }
        if planted!("vote-not-persisted") {
            hard_state.vote = PeerId(0);
        }
        if planted!("lone-voter-sends-early") {
            demand.barrier = false;
        }
        // Before any message of this ready: a new term or vote sets a barrier here, and the barrier holds back `early`
        // messages too (D1).
        let complete = self.persists.begin(number, demand) || planted!("applied-before-durable");
        // The followers write in parallel with the leader. The leader counts its own copy only after
        // `on_persist_ready`.
        for message in early {
            if let Some(message) = self.persists.pass_early(message) {
                self.send(message, effects);
            }
        }
        if demand.write {
            effects.push(Effect::Persist(Persist {
                region: self.descriptor.id,
                peer: self.peer.id,
                generation: self.generation,
                ready: number,
                entries,
                hard_state,
            }));
        }
        // Held until the log engine has synced this ready and all earlier ones (D1).
        for message in late {
            if let Some(message) = self.persists.pass_late(message) {
                self.send(message, effects);
            }
        }
        // After `keep`: raft looks for the ready's entries in the log as soon as the ready is advanced.
        self.node.advance_append_async(ready);
        if complete {
            self.node.on_persist_ready(number.0);
        }
        // Raft gives out only committed entries that are durable in the local log (D1).
        self.hand_out(committed, effects);
        Ok(())
    }

    /// The log engine has synced all readies up to this one.
    pub(crate) fn on_persisted(&mut self, durable: ReadyNumber, effects: &mut Vec<Effect>) {
        let early = planted!("ack-out-of-order");
        let (complete, released) = self.persists.complete(if early { self.persists.newest() } else { durable });
        if let Some(number) = complete {
            self.node.on_persist_ready(number.0);
        }
        // These votes and acknowledgements are true from now on (D1).
        for message in released {
            self.send(message, effects);
        }
        let durable = LogIndex(self.node.raft.raft_log.persisted);
        self.node.mut_store().evict(self.config.entry_cache_bytes, durable);
    }

    /// Adds a ready's entries to the log in memory, from which raft reads them.
    fn keep(&mut self, entries: &[Entry]) {
        if entries.is_empty() {
            return;
        }
        self.sleep.note_entry();
        self.persists.note_entries(entries);
        let replaced = self.node.mut_store().append(entries);
        let added: u64 = entries.iter().map(entry_bytes).sum();
        self.log_bytes = (self.log_bytes + added).saturating_sub(replaced);
    }

    fn hand_out(&mut self, entries: Vec<Entry>, effects: &mut Vec<Effect>) {
        if entries.is_empty() {
            return;
        }
        self.applies.hand_out(&entries);
        let mut waiting = Vec::new();
        for entry in &entries {
            let index = LogIndex(entry.index);
            let settled = self.waiting.settle(Term(entry.term), index);
            for responder in settled.lost {
                effects.push(Effect::Answer(Answer::Write(
                    responder,
                    RequestError::StaleCommand { region: self.descriptor.id },
                )));
            }
            if !settled.found.is_empty() {
                waiting.push((index, settled.found));
            }
        }
        let split = entries.iter().rfind(|entry| is_split(entry)).map(|entry| LogIndex(entry.index));
        if let Some(index) = split
            && !planted!("split-serves-parent")
        {
            // Before `Effect::Apply` (V2): after that effect, apply may give some of the region's keys to a child at
            // any moment.
            self.guard_state.split(index);
        }
        effects.push(Effect::Apply(Apply {
            region: self.descriptor.id,
            generation: self.generation,
            entries,
            waiting,
        }));
    }

    /// Sends a message. An append with more entries than a message may hold is sent in parts.
    fn send(&mut self, mut message: Message, effects: &mut Vec<Effect>) {
        if !self.spare_full_disk(&mut message) || self.breaks_fortification(&message) {
            return;
        }
        if message.get_msg_type() == MessageType::MsgTimeoutNow {
            // Before the message leaves (P7).
            self.forfeit_lease();
        }
        self.lighten_probe(&mut message);
        while let Some(rest) = split_append(&mut message, self.config.max_message_bytes) {
            self.send_part(std::mem::replace(&mut message, rest), effects);
        }
        self.send_part(message, effects);
    }

    /// Lowers a message's commit index to the last entry that this peer has applied (D17). So no member shows an entry,
    /// creates a child or counts other members before the region's leader does.
    fn lower_commit(&self, message: &mut Message) {
        let applied = self.node.raft.raft_log.applied;
        if message.commit <= applied || planted!("commit-told-early") {
            return;
        }
        match message.get_msg_type() {
            MessageType::MsgAppend | MessageType::MsgHeartbeat => message.commit = applied,
            // In messages about votes, the commit index comes with the term of its entry. Both are left out if the
            // entry is not applied.
            MessageType::MsgRequestVote
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse => (message.commit, message.commit_term) = (0, 0),
            // All other messages answer a leader, which knows the commit index.
            _ => {}
        }
    }

    fn send_part(&mut self, mut message: Message, effects: &mut Vec<Effect>) {
        self.lower_commit(&mut message);
        let Some(to) = self.address(PeerId(message.to)) else {
            debug!(self.logger, "message to an unknown peer dropped"; "to_peer" => message.to);
            return;
        };
        debug!(self.logger, "send"; "to_peer" => message.to, "type" => ?message.get_msg_type(), "term" => message.term);
        let mut message = RegionMessage {
            region: self.descriptor.id,
            from: self.peer,
            to,
            epoch: self.descriptor.epoch,
            fortification: self.word_for(&message, to),
            raft: message,
            note: None,
            range: None,
            range_changes: RangeChanges::default(),
            is_disk_full: self.has_full_disk(self.peer.id),
        };
        self.sleep.told_full_disk = message.is_disk_full;
        message.range = message.may_make_a_peer().then(|| self.descriptor.range.clone());
        if message.range.is_some() && message.raft.get_msg_type() == MessageType::MsgHeartbeat {
            // The receiver's store may still have peers of regions that have ended in this one, with their keys.
            message.range_changes = self.range_changes.clone();
        }
        if is_snapshot(&message.raft) {
            self.send_snapshot(message, effects);
        } else {
            effects.push(Effect::Send(message));
        }
    }
}
