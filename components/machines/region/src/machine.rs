//! The machine of one region's peer.

use std::sync::Arc;

use engine::{ApplyState, Change, DiskUsage, EngineError, HardState, Invitation, LogEngine};
use lease::Neighbours;
use raft::eraftpb::{Message, MessageType};
use raft::{Config, RawNode, ReadOnlyOption, StateRole};
use slog::{Logger, debug, info, o, warn};
use types::{
    Freeze, Gap, Generation, LogIndex, Peer, RangeChanges, ReadyNumber, RegionDescriptor, RequestError, Term, planted,
};

use crate::applies::Applies;
use crate::backlog::PendingTransfer;
use crate::compaction::Scale;
use crate::config::RegionConfig;
use crate::consistency::Consistency;
use crate::contacts::Contacts;
use crate::effect::{Answer, Effect, Role};
use crate::elections::{ElectionTimeouts, Restraint};
use crate::follower_reads::FollowerReads;
use crate::fortification::Fortification;
use crate::input::{Completion, Input, LeaseInput, RangeInput, Request, StoreInput};
use crate::library_log::library_logger;
use crate::merges::{Ending, Frozen};
use crate::message::RegionMessage;
use crate::persists::Persists;
use crate::range_guard::GuardState;
use crate::reads::ConfirmedReads;
use crate::role::{RoleState, Standing};
use crate::sleep::Sleep;
use crate::snapshots::is_snapshot;
use crate::storage::{LogStore, PIECE_BYTES};
use crate::transfer::Transfer;
use crate::validate::{DropReason, Dropped};
use crate::waiting::Waiting;

/// The state from which a peer starts. The driver has read it from both engines and checked it (D8).
#[derive(Clone, Debug)]
pub struct Restored {
    /// The region, from the state engine; without members for a newcomer.
    pub descriptor: RegionDescriptor,
    /// This store's peer; its role is taken from the descriptor.
    pub peer: Peer,
    /// What the state engine has applied.
    pub apply_state: ApplyState,
    /// From the log engine, its commit index raised to the commit floor and to what is applied.
    pub hard_state: HardState,
    /// The newest index in the log; the truncated index when the log is empty.
    pub last_index: LogIndex,
    /// Bytes of log that the log engine holds, about.
    pub log_bytes: u64,
    /// This `RawNode`'s number.
    pub generation: Generation,
    /// The last changes of the region's range, from the state engine.
    pub range_changes: RangeChanges,
    /// The merges that this store may have missed; `None` if only the list of ended regions tells.
    pub gap: Option<Gap>,
    /// Why the region serves no request, if the region is frozen.
    pub freeze: Option<Freeze>,
    /// The message that created the peer, for a newcomer that starts again.
    pub invitation: Option<Invitation>,
    /// Whether the peer may have voted before this start. If so, it neither votes nor campaigns for one election
    /// timeout (D8).
    pub may_have_voted: bool,
    /// Whether the state is missing (D10): see [`Restored::fenced`].
    pub fenced: bool,
}

/// A region cannot continue. The store stops.
#[derive(Debug, thiserror::Error)]
pub enum RegionError {
    /// The log engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The raft crate refused the restored state.
    #[error("raft refused the state of region {region}: {cause}")]
    Raft {
        /// The region.
        region: u64,
        /// Its words.
        cause: String,
    },
}

/// One region's peer.
///
/// This struct holds the state that every role has. State that only leaders have is in `role`. Each of the other files
/// extends the machine by one concern.
pub struct Region {
    pub(crate) config: Arc<RegionConfig>,
    pub(crate) logger: Logger,
    pub(crate) descriptor: Arc<RegionDescriptor>,
    pub(crate) peer: Peer,
    pub(crate) generation: Generation,
    pub(crate) node: RawNode<LogStore>,
    pub(crate) standing: Standing,
    pub(crate) role: RoleState,
    pub(crate) timeouts: ElectionTimeouts,
    pub(crate) restraint: Restraint,
    /// The store's promises and supports.
    pub(crate) neighbours: Option<Arc<Neighbours>>,
    pub(crate) fortification: Option<Fortification>,
    /// The term that the peer had when this machine started.
    pub(crate) started_in: Term,
    pub(crate) sleep: Sleep,
    pub(crate) persists: Persists,
    pub(crate) applies: Applies,
    pub(crate) waiting: Waiting,
    pub(crate) confirmed: ConfirmedReads,
    pub(crate) follower_reads: FollowerReads,
    pub(crate) guard_state: GuardState,
    pub(crate) transfer: Option<Transfer>,
    /// A leader's request to take over the leadership, while it waits for apply.
    pub(crate) pending_transfer: Option<Box<PendingTransfer>>,
    pub(crate) consistency: Consistency,
    /// The regions that the last split separated from this one.
    pub(crate) siblings: Vec<RegionDescriptor>,
    /// The last changes of the region's range, as far as this peer has applied them.
    pub(crate) range_changes: RangeChanges,
    pub(crate) gap: Gap,
    /// The freeze, if the region is frozen as far as this peer has applied the log.
    pub(crate) freeze: Option<Frozen>,
    /// Peers that are not in the descriptor, and whose messages have a newer epoch.
    pub(crate) contacts: Contacts,
    /// A conf_ver at which a peer without a descriptor was a member; zero when none is known.
    pub(crate) member_at: u64,
    /// Ticks since the last message of a leader.
    pub(crate) leaderless_ticks: u32,
    /// Whether the peer's place is in doubt since then: another region claims its keys, its leader's store does not know it
    /// as a member, or it has given up its own leadership.
    pub(crate) is_contested: bool,
    /// Why the peer must end, if it must.
    pub(crate) ending: Option<Ending>,
    pub(crate) ended: bool,
    pub(crate) log_bytes: u64,
    pub(crate) scale: Scale,
    /// The index of the snapshot with which the log begins, until this peer has compacted as leader. Other members may
    /// have much longer logs.
    pub(crate) began_at: Option<LogIndex>,
    /// The level of the store's free disk space (D18).
    pub(crate) room: DiskUsage,
    pub(crate) dropped: Dropped,
}

impl Region {
    /// A peer that continues from the restored state. The driver must end a round right after this call, because
    /// committed entries may wait for apply.
    ///
    /// # Errors
    /// When the indexes contradict each other, or the log cannot be read.
    pub fn new(
        config: Arc<RegionConfig>,
        restored: Restored,
        log: Arc<dyn LogEngine>,
        logger: &Logger,
    ) -> Result<Self, RegionError> {
        let Restored { descriptor, peer, apply_state, hard_state, last_index, log_bytes, generation, .. } = restored;
        let (invitation, may_have_voted, fenced) = (restored.invitation, restored.may_have_voted, restored.fenced);
        let (range_changes, freeze) = (restored.range_changes, restored.freeze);
        // The descriptor has the peer's role. A peer that is not in the descriptor was removed, or is a newcomer.
        let peer = descriptor.peer(peer.id).copied().unwrap_or(peer);
        let logger = logger.new(o!("region_id" => descriptor.id.0, "peer_id" => peer.id.0));
        let refused = |cause: String| RegionError::Raft { region: descriptor.id.0, cause };
        let ordered = [apply_state.truncated, apply_state.applied, hard_state.commit, last_index];
        if !ordered.is_sorted() {
            return Err(refused(format!("truncated, applied, commit and last index are not in order: {ordered:?}")));
        }
        let store = LogStore::new(&descriptor, peer.id, log, hard_state, apply_state, last_index);
        let node = RawNode::new(&raft_config(&config, peer, apply_state), store, &library_logger(&logger))
            .map_err(|error| refused(error.to_string()))?;
        let mut region = Self {
            timeouts: ElectionTimeouts::new(&config, &descriptor, peer.id),
            restraint: Restraint::new(hard_state.commit, may_have_voted, config.election_ticks),
            persists: Persists::new(hard_state.term, hard_state.vote, &config.capacities),
            applies: Applies::new(apply_state.applied, config.max_apply_bytes),
            standing: Standing { role: Role::Follower, term: hard_state.term, leader: None },
            role: RoleState::Follower,
            waiting: Waiting::default(),
            confirmed: ConfirmedReads::default(),
            follower_reads: FollowerReads::default(),
            neighbours: None,
            fortification: None,
            started_in: hard_state.term,
            sleep: Sleep::default(),
            guard_state: GuardState::new(),
            transfer: None,
            pending_transfer: None,
            consistency: Consistency::default(),
            siblings: Vec::new(),
            gap: restored.gap.unwrap_or_else(|| range_changes.gap(config.capacities.ended_regions)),
            range_changes,
            freeze: freeze.map(Frozen::from),
            contacts: Contacts::new(config.capacities.contacts),
            member_at: 0,
            leaderless_ticks: 0,
            is_contested: false,
            ending: None,
            ended: false,

            scale: Scale::default(),
            room: DiskUsage::default(),
            dropped: Dropped::default(),
            descriptor: Arc::new(descriptor),
            config,
            logger,
            peer,
            generation,
            node,
            log_bytes,
            began_at: (last_index == apply_state.truncated && last_index > ApplyState::BORN.truncated)
                .then_some(last_index),
        };
        if region.is_removed() {
            region.applies.stop();
        }
        if fenced {
            region.fence();
        }
        if freeze.is_some() {
            region.guard_state.freeze();
        }
        region.remember_invitation(invitation);
        region.check_store()?;
        region.note_uncommitted(hard_state.commit.next(), last_index)?;
        region.set_election_timeout();
        info!(
            region.logger, "peer started";
            "term" => hard_state.term.0, "applied" => apply_state.applied.0, "commit" => hard_state.commit.0,
            "last" => last_index.0, "may_have_voted" => may_have_voted, "fenced" => fenced,
        );
        Ok(region)
    }

    /// Takes an input. Most work waits for [`finish_round`](Self::finish_round), so this call is cheap.
    ///
    /// # Errors
    /// When the log cannot be read. The region must get no further input then.
    pub fn step(&mut self, input: Input, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if self.ended {
            self.refuse(input, effects);
            return Ok(());
        }
        // First: a sleeping peer has not seen its promise end, and the input may be a request for its vote.
        self.review_fortification(effects);
        match input {
            Input::Message(message) => self.on_message(*message, effects)?,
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
        self.after_raft(effects)
    }

    /// Ends a round: makes one entry of the collected proposals, and takes raft's readies.
    ///
    /// # Errors
    /// As [`step`](Self::step).
    pub fn finish_round(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if self.ended {
            return Ok(());
        }
        self.freeze_if_level(effects)?;
        self.propose_gathered(effects)?;
        self.ask_reads();
        self.drive_follower_reads(effects);
        self.after_raft(effects)?;
        self.take_readies(effects)?;
        self.settle_held(effects)?;
        self.order_snapshots(effects);
        self.order_log_reads(effects);
        self.after_raft(effects)?;
        self.issue_read_lease(effects);
        self.wake_if_needed();
        Ok(())
    }

    /// Whether the machine has ended, with an [`SnapshotEffect::Apply`], [`MembersEffect::Destroy`] or [`RangeEffect::Yielded`].
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Ends the machine. All clients get an answer, and the machine returns no further effects. Proposals that may
    /// still be committed end as *unknown*.
    pub(crate) fn end(&mut self, effects: &mut Vec<Effect>) {
        self.ended = true;
        // First, because after this call the lifecycle replaces or clears the data (V2).
        self.guard_state.give_up();
        let error = match &self.ending {
            Some(Ending::Merged(_, Some(merged))) => {
                RequestError::EpochNotMatch { region: self.descriptor.id, current: vec![(**merged).clone()] }
            }
            Some(Ending::Merged(_, None)) => self.elsewhere(),
            _ => self.not_leader(),
        };
        self.give_up_leadership(&error, effects);
        let at_follower = std::mem::take(&mut self.follower_reads).into_responders();
        for responder in std::mem::take(&mut self.confirmed).into_responders().chain(at_follower) {
            effects.push(Effect::Answer(Answer::Read(responder, Err(error.clone()))));
        }
        if let Some(transfer) = self.transfer.take() {
            transfer.end(Err(error.clone()), error, effects);
        }
        self.waiting = Waiting::default();
    }

    /// Ends the machine when the store stops. Requests that were never proposed are refused. Proposals that the other
    /// members may still commit end as *unknown*: dropping the responder says so.
    pub fn shut_down(mut self, effects: &mut Vec<Effect>) {
        self.standing.leader = None;
        self.end(effects);
    }

    /// This `RawNode`'s number.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// The region as this peer knows it; without members while it is not initialised.
    pub fn descriptor(&self) -> &Arc<RegionDescriptor> {
        &self.descriptor
    }

    /// This store's peer.
    pub fn peer(&self) -> Peer {
        self.peer
    }

    /// The newest entry that apply has and may not have applied yet. `None` for a removed peer, whose further entries
    /// apply does not execute.
    pub fn unfinished_apply(&self) -> Option<LogIndex> {
        let applied = self.node.store().apply_state().applied;
        (!self.is_removed() && applied < self.handed_out()).then(|| self.handed_out())
    }

    /// The newest [`Persist`](crate::Persist) that is not known to be durable.
    pub fn unfinished_persist(&self) -> Option<ReadyNumber> {
        self.persists.newest_outstanding()
    }

    /// Whether raft holds entries that are in no [`Persist`](crate::Persist) yet.
    pub fn has_unstable_entries(&self) -> bool {
        !self.node.raft.raft_log.unstable_entries().is_empty()
    }

    /// The newest entry that was handed to apply, or was applied before the start.
    pub fn handed_out(&self) -> LogIndex {
        self.applies.handed_out()
    }

    /// Messages that were dropped since the start, by reason.
    pub fn dropped_messages(&self) -> &Dropped {
        &self.dropped
    }

    /// Messages that were dropped since the start because too many waited for the log engine.
    pub fn dropped_unsent(&self) -> u64 {
        self.persists.dropped()
    }

    /// Bytes of entries in memory.
    pub fn cached_bytes(&self) -> u64 {
        self.node.store().cached_bytes()
    }

    fn on_request(&mut self, request: Request, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        match request {
            Request::Write(proposal) => self.on_propose(proposal, effects),
            Request::Read(read) => self.on_read(read, effects),
            Request::ReplicaRead(read) => self.on_replica_read(read, effects),
            Request::TransferLeader { to, responder } => self.on_transfer_leader(to, responder, effects)?,
            Request::Split(request) => self.on_split(request, effects)?,
            Request::Merge(request) => self.on_merge(request, effects)?,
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
        if generation != self.generation && !planted!("older-generation-accepted") {
            debug!(self.logger, "completion of another generation dropped"; "generation" => generation.0);
            return Ok(());
        }
        match completion {
            Completion::Persisted { ready } => self.on_persisted(ready, effects),
            Completion::Applied { apply_state, changes } => self.on_applied(apply_state, changes, effects)?,
            Completion::LogRead { term, low, entries } => self.on_log_read(term, low, entries)?,
            Completion::SnapshotBuilt { to, built } => self.on_snapshot_built(to, built, effects),
            Completion::SnapshotSent { to, delivered } => self.on_snapshot_sent(to, delivered),
            Completion::HashComputed { index, hash } => self.on_hash_computed(index, hash, effects)?,
        }
        Ok(())
    }

    fn on_store_input(&mut self, input: StoreInput, effects: &mut Vec<Effect>) {
        match input {
            StoreInput::DiskUsage(room) => self.on_room(room),
            StoreInput::FreeDisk { bytes } => self.scale.free_bytes = bytes,
            StoreInput::Measured { bytes } => self.scale.data_bytes = bytes,
            StoreInput::Unreachable { peer } => {
                self.node.report_unreachable(peer.0);
                self.hold_back_snapshot(peer, effects);
            }
        }
    }

    fn on_lease_input(&mut self, input: LeaseInput, effects: &mut Vec<Effect>) {
        match input {
            LeaseInput::IndexAsked { from, number, at } => self.on_index_asked(from, number, at, effects),
            LeaseInput::LeaderMissed => self.note_demand(effects),
            LeaseInput::HeartbeatWanted => self.greet(),
            LeaseInput::Denied(by, denial) => self.on_denied(by, denial, effects),
        }
    }

    fn on_range_input(&mut self, input: RangeInput, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        match input {
            RangeInput::Campaign => self.on_campaign(),
            RangeInput::Absorb(request) => self.on_absorb(request, effects)?,
            RangeInput::Decline { freeze, evidence } => self.on_decline(self.peer.id, freeze, evidence, effects)?,
            RangeInput::Dismiss => self.on_dismiss(effects),
            RangeInput::Yield { ended, to, merged } => self.on_yield(&ended, to, merged, effects),
            RangeInput::Drained { source, is_quarantined } => self.on_drained(source, is_quarantined, effects)?,
            RangeInput::Contested(by) => self.on_contested(by),
            RangeInput::CheckConsistency => self.on_check_consistency()?,
            RangeInput::Quarantine => self.inherit_quarantine(effects),
        }
        Ok(())
    }

    fn on_message(&mut self, mut message: RegionMessage, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if let Some(note) = message.note.take() {
            return self.on_note(message.from, note, &message, effects);
        }
        // Before the checks: a peer that has just started needs ticks before it may vote.
        if message.asks_for_vote() {
            self.note_candidate();
        }
        let snapshot = is_snapshot(&message.raft).then(|| message.raft.get_snapshot().clone());
        if let Err(reason) = self.check_message(&message).and_then(|()| self.admit_snapshot(&message)) {
            self.drop_message(&message, reason);
            if let Some(snapshot) = snapshot {
                self.decline_snapshot(message.from, &snapshot, effects);
            }
            self.on_successor(&message, effects);
            return self.on_stranger(&message, None, effects);
        }
        debug!(
            self.logger, "receive";
            "from_peer" => message.from.id.0, "type" => ?message.raft.get_msg_type(), "term" => message.raft.term,
        );
        self.note_sender(&message);
        if !self.admit_candidate(&message, effects) {
            self.drop_message(&message, DropReason::Restrained);
            return Ok(());
        }
        let Some(mut message) = self.defer_transfer(message) else { return Ok(()) };
        if !self.spare_own_disk(&mut message.raft) {
            self.drop_message(&message, DropReason::DiskFull);
            return Ok(());
        }
        let answers_roll_call = self.note_roll_call_answer(&message);
        let RegionMessage { from, raft, range_changes, .. } = message;
        let answers_append = raft.get_msg_type() == MessageType::MsgAppendResponse;
        let (is_refusal, term, index) = (raft.reject, raft.term, LogIndex(raft.index));
        self.step_raft(from, raft);
        if answers_append && is_refusal {
            self.go_on_behind_matched(from.id);
        } else if answers_append && term == self.node.raft.term {
            self.end_probe(from.id, index);
        }
        if let Some(snapshot) = snapshot {
            self.settle_snapshot(from, &snapshot, range_changes, effects);
        }
        if answers_roll_call {
            self.drive_members(effects)?;
        }
        Ok(())
    }

    /// Gives raft a message that was checked.
    pub(crate) fn step_raft(&mut self, from: Peer, message: Message) {
        if let Err(error) = self.node.step(message) {
            warn!(self.logger, "raft refused a message"; "from_peer" => from.id.0, "error" => %error);
        }
        self.bind(from);
    }

    fn drop_message(&mut self, message: &RegionMessage, reason: DropReason) {
        let count = self.dropped.add(reason);
        let (from, kind) = (message.from.id.0, message.raft.get_msg_type());
        // Answers of a member that was just removed may still arrive for a while.
        let is_ordinary = reason == DropReason::Restrained || reason == DropReason::UnknownSender && is_answer(kind);
        // A sender may repeat the message with every heartbeat. So only the 1st, 2nd, 4th, 8th and so on are warnings.
        if count.is_power_of_two() && !is_ordinary {
            warn!(
                self.logger, "message dropped";
                "reason" => reason.label(), "from_peer" => from, "type" => ?kind, "count" => count,
            );
        } else {
            debug!(self.logger, "message dropped"; "reason" => reason.label(), "from_peer" => from, "type" => ?kind);
        }
    }

    fn on_tick(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        self.count_missed_ticks();
        self.restraint.tick();
        self.tick_raft();
        self.after_raft(effects)?;
        self.tick_follower_reads(effects);
        self.tick_waiting(effects);
        self.tick_transfer(effects);
        self.tick_pending_transfer();
        self.tick_levelling(effects);
        self.tick_frozen(effects)?;
        self.applies.tick();
        self.settle_held(effects)?;
        self.tick_members(effects)?;
        self.tick_removal(effects)?;
        self.tick_lag();
        self.cancel_useless_snapshots(effects);
        self.tick_compaction()?;
        self.tick_room(effects)?;
        // After the steps that may begin another transfer, which makes a new term unnecessary.
        self.renew_term();
        self.after_raft(effects)?;
        self.pass_ticks(1, effects);
        Ok(())
    }

    /// Whether the peer still replays what was committed before it started (D8). A removed peer has nothing more to apply.
    pub(crate) fn is_replaying(&self) -> bool {
        !self.is_removed() && self.restraint.is_replaying(&self.node.store().apply_state())
    }

    /// Whether the peer may campaign now. A peer whose state is missing, or differs from most others, never campaigns.
    pub(crate) fn may_campaign(&self) -> bool {
        let trusted = !self.is_fenced() && !self.consistency.is_quarantined();
        trusted && (self.node.raft.state == StateRole::Leader || self.log_allows_campaign())
    }

    /// A single voter becomes leader in the step in which it campaigns, and raft asserts that its whole log is durable
    /// then. All others first ask for votes, and these requests wait for the log (D1).
    pub(crate) fn log_allows_campaign(&self) -> bool {
        let raft = &self.node.raft;
        let durable = self.persists.is_idle() && raft.raft_log.persisted == raft.raft_log.last_index();
        durable || !raft.prs().is_singleton()
    }

    fn on_applied(
        &mut self,
        apply_state: ApplyState,
        changes: Vec<Change>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        self.applies.applied(apply_state.applied);
        if self.standing.role == Role::Leader && changes.iter().any(|change| change.kind.concerns_all_members()) {
            // Otherwise the followers would learn of the commit only with the next heartbeat, and until then no quorum
            // could vote for a child. Before `adopt`, so that the message also goes to a member that this change
            // removes. The message leaves later, when the entry counts as applied (D17).
            self.node.raft.bcast_append();
        }
        // Before `advance_apply_to`: raft must have the new members, and the machine the new range, when raft learns
        // that the entry is applied (D12).
        self.adopt(changes, effects)?;
        // After `adopt`: the next extents must have the new range (V2).
        self.guard_state.applied(apply_state.applied);
        self.node.advance_apply_to(apply_state.applied.0);
        self.set_apply_state(apply_state)?;
        // The rest waits for applied entries, and so comes after `set_apply_state`.
        self.resume_transfer();
        self.grant_reads(effects);
        self.settle_held(effects)?;
        self.end_if_due(effects);
        self.tell_removed(effects)?;
        self.drive_members(effects)
    }

    /// Adopts raft's new role and term. Must follow every call that may have changed them.
    pub(crate) fn after_raft(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        self.check_store()?;
        self.follow_standing(effects);
        self.set_election_timeout();
        Ok(())
    }

    /// Overwrites the election timeout, always: raft may have drawn a new one from its thread's random generator even
    /// if nothing visible has changed.
    fn set_election_timeout(&mut self) {
        let ticks = self.timeouts.at(Term(self.node.raft.term));
        self.node.raft.set_randomized_election_timeout(ticks);
    }

    /// Returns the log engine's error, if a read for raft has failed.
    pub(crate) fn check_store(&self) -> Result<(), RegionError> {
        self.node.store().take_failure().map_or(Ok(()), |error| Err(error.into()))
    }

    pub(crate) fn raft_failed(&self, error: &raft::Error) -> RegionError {
        RegionError::Raft { region: self.descriptor.id.0, cause: error.to_string() }
    }

    /// Finds the uncommitted entries whose commit must be written to L (D1).
    fn note_uncommitted(&mut self, first: LogIndex, last: LogIndex) -> Result<(), RegionError> {
        let mut low = first;
        while low <= last {
            let entries = self.node.store().read(low, last.next(), PIECE_BYTES)?;
            self.persists.note_entries(&entries);
            low = LogIndex(low.0 + entries.len() as u64);
        }
        Ok(())
    }
}

/// Whether messages of this type only answer others.
fn is_answer(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse
    )
}

fn raft_config(config: &RegionConfig, peer: Peer, apply_state: ApplyState) -> Config {
    Config {
        id: peer.id.0,
        election_tick: config.election_ticks as usize,
        heartbeat_tick: config.heartbeat_ticks as usize,
        applied: apply_state.applied.0,
        max_size_per_msg: config.max_message_bytes,
        max_inflight_msgs: config.max_inflight_messages,
        check_quorum: true,
        pre_vote: true,
        read_only_option: ReadOnlyOption::Safe,
        // Halves the messages of a write. An idle follower learns of the last commit with the next heartbeat. No client
        // waits for that, because a read at a follower brings the commit with it.
        skip_bcast_commit: true,
        batch_append: true,
        // The region checks the limit before it proposes, because raft would drop the entry of a whole round.
        max_uncommitted_size: (config.max_uncommitted_bytes + config.max_entry_bytes).max(config.max_message_bytes),
        max_committed_size_per_ready: config.max_apply_bytes,
        ..Config::default()
    }
}
