//! Which step each input takes, and what ends a round.

use slog::debug;
use types::Generation;

use super::Region;
use crate::contract::{
    Answer, Completion, Effect, Input, LeaseInput, RangeInput, RegionError, Request, StoreInput, is_snapshot,
};
use crate::log::install;

impl Region {
    /// Takes an input. Most work waits for [`finish_round`](Self::finish_round), so this call is cheap.
    ///
    /// # Errors
    /// When the log cannot be read. The region must get no further input then.
    pub fn step(&mut self, input: Input, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if self.has_ended() || !self.recovery.admits(&input) {
            self.refuse(input, effects);
            return Ok(());
        }
        // First: a sleeping peer has not seen its promise end, and the input may be a request for its vote (P5).
        self.review_fortification(effects);
        match input {
            Input::Message(message) => self.on_message(message, effects)?,
            Input::Request(request) => self.on_request(request, effects)?,
            Input::Completed(generation, completion) => self.on_completion(generation, completion, effects)?,
            Input::Tick => self.on_tick(effects)?,
            Input::SlowTick => self.on_slow_tick(effects),
            Input::Store(input) => self.on_store_input(input, effects),
            Input::Lease(input) => self.on_lease_input(input, effects),
            Input::Range(input) => self.on_range_input(input, effects)?,
            Input::Members { epoch, members } => self.on_members(epoch, &members, effects),
            Input::Inspect(inspector) => {
                effects.push(Effect::Answer(Answer::Status(inspector, Box::new(self.status()))))
            }
        }
        self.recovery.silence(effects);
        self.after_raft(effects)
    }

    /// Ends a round: makes one entry of the collected proposals, and takes raft's readies.
    ///
    /// # Errors
    /// As [`step`](Self::step).
    pub fn finish_round(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if self.has_ended() {
            return Ok(());
        }
        // Before the writes: they wait for a pending merge, and may go on in this round if the merge is refused (D13).
        self.freeze_if_due(effects)?;
        // Before the readies, so that the round's entries and questions leave in this round.
        if !self.holds_writes() {
            self.propose_gathered(effects)?;
        }
        if let Some(leader) = &mut self.leader {
            leader.requests.ask_quorum(&mut self.core);
        }
        self.requests.drive_follower_reads(&mut self.core, &self.range, &self.lease, effects);
        // Before the readies: a leadership that has ended must end its lease before a vote leaves (V2).
        self.after_raft(effects)?;
        if let Some(leader) = &mut self.leader {
            leader.laggards.drive(&mut self.core, &self.log, effects);
        }
        self.take_readies(effects)?;
        // After the readies, in which raft has found the entry to hold back, and has asked for snapshots.
        self.settle_held(effects)?;
        self.build_snapshots(effects);
        self.after_raft(effects)?;
        // After the readies, which may have ended the range guard (V2) or sent a TimeoutNow (P7).
        if let Some(leader) = &mut self.leader {
            leader.lease.issue_read_lease(&self.core, &self.range, effects);
        }
        self.recovery.silence(effects);
        // Last, because every step above may have given the peer a reason for ticks (Q1).
        self.wake_if_needed();
        self.assert_invariants();
        Ok(())
    }

    /// Handles an input that the machine does not take. A request gets an answer, and a snapshot is declined.
    /// Everything else is dropped.
    fn refuse(&self, input: Input, effects: &mut Vec<Effect>) {
        if let Some(Input::Message(message)) = input.send_away(self.core.region(), effects)
            && is_snapshot(&message.raft)
        {
            install::decline(&self.core, message.from, message.raft.get_snapshot(), effects);
        }
    }

    pub(super) fn on_request(&mut self, request: Request, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        match request {
            Request::Write(proposal) => self.on_propose(proposal, effects),
            Request::Read(read) => self.on_read(read, effects),
            Request::ReplicaRead(read) => self.on_replica_read(read, effects),
            Request::TransferLeader { to, responder } => self.on_transfer_leader(to, responder, effects)?,
            Request::TransferWhenCaughtUp { to, responder } => self.on_transfer_when_caught_up(to, responder, effects),
            Request::Split(request) => self.on_split(*request, effects)?,
            Request::Merge(request) => self.on_merge(*request, effects)?,
            Request::ChangeMembers(request) => self.on_change_members(request, effects)?,
        }
        Ok(())
    }

    fn on_completion(
        &mut self,
        generation: Generation,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        // Results for another `RawNode` say nothing about this one's readies and entries (D11).
        if generation != self.core.generation() {
            debug!(self.core.logger(), "completion of another generation dropped"; "generation" => generation.0);
            return Ok(());
        }
        match completion {
            Completion::Persisted { ready } => self.on_persisted(ready, effects),
            Completion::Applied { apply_state, changes } => self.on_applied(apply_state, changes, effects)?,
            Completion::LogRead { term, low, entries } => {
                let entries = entries?;
                // A leader's log is the same for a whole term. Before and after that term other leaders may have
                // replaced these entries.
                let entries = if term == self.core.term() { &entries[..] } else { &[] };
                if let Some(leader) = &mut self.leader {
                    leader.laggards.on_read(&mut self.core, low, entries);
                }
            }
            Completion::SnapshotBuilt { to, built } => {
                if let Some(leader) = &mut self.leader {
                    if built.is_none() {
                        leader.health.note_failed_build(&self.core);
                    }
                    leader.log.on_snapshot_built(&mut self.core, to, built.map(|built| *built), effects);
                }
            }
            Completion::SnapshotSent { to, delivered } => {
                if let Some(leader) = &mut self.leader {
                    leader.log.on_snapshot_sent(&mut self.core, to, delivered);
                }
            }
            Completion::HashComputed { index, hash } => self.on_hash_computed(index, hash, effects)?,
            Completion::HashFailed { index } => self.consistency.end_task(&self.core, index, effects),
        }
        Ok(())
    }

    fn on_store_input(&mut self, input: StoreInput, effects: &mut Vec<Effect>) {
        match input {
            StoreInput::DiskUsage(usage) => self.core.set_disk_usage(usage),
            StoreInput::Damaged(is_damaged) => self.core.set_damaged(is_damaged),
            StoreInput::FreeDisk { bytes } => self.log.note_free_bytes(bytes),
            StoreInput::Deadlines { before } => self.refuse_late_writes(before, effects),
            StoreInput::LogShare { bytes } => self.log.note_share_bytes(bytes),
            StoreInput::Measured { bytes } => self.log.note_data_bytes(bytes),
            // The end of the round sends the entries.
            StoreInput::WindowOpen => {}
            StoreInput::Unreachable { peer } => {
                self.core.node_mut().report_unreachable(peer.0);
                if let Some(leader) = &mut self.leader {
                    leader.log.on_unreachable(&mut self.core, peer, effects);
                }
            }
        }
    }

    fn on_lease_input(&mut self, input: LeaseInput, effects: &mut Vec<Effect>) {
        match input {
            LeaseInput::IndexAsked { from, number, at } => self.on_index_asked(from, number, at, effects),
            LeaseInput::LeaderMissed => self.note_demand(effects),
            LeaseInput::HeartbeatWanted => self.sleep.send_heartbeat(&mut self.core),
            LeaseInput::Denied(by, denial) => self.on_denied(by, denial, effects),
        }
    }

    fn on_range_input(&mut self, input: RangeInput, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        match input {
            RangeInput::Campaign => self.on_campaign(),
            RangeInput::Absorb(request) => self.on_absorb(*request, effects)?,
            RangeInput::Decline { freeze, evidence } => {
                self.on_decline(self.core.peer().id, freeze, evidence, effects)?
            }
            RangeInput::Dismiss => self.on_dismiss(effects),
            RangeInput::Yield { ended, to, merged } => self.on_yield(&ended, to, merged, effects),
            RangeInput::Drained { source, is_quarantined } => self.on_drained(source, is_quarantined, effects)?,
            RangeInput::SourceGone => self.on_source_gone(effects),
            RangeInput::Contested(by) => self.members.on_contested(&self.core, by),
            RangeInput::Unknown(stores) => self.ask_for_end(&stores, effects),
            RangeInput::HandedOver(tenure) => self.on_handed_over(&tenure, effects)?,
            RangeInput::CheckConsistency => self.on_check_consistency()?,
            RangeInput::Quarantine => self.inherit_quarantine(effects),
        }
        Ok(())
    }
}
