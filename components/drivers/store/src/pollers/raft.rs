//! Rounds of raft: step many regions, write all their entries and hard states in one synced batch, and then send the
//! messages that waited for the write (D1).

use std::collections::BTreeMap;
use std::sync::Arc;

use apply::Truncation;
use engine::polling::mark_poller;
use region::{
    Answer, Completion, ConsistencyEffect, Decline, DeclineSnapshot, Drain, Effect, Input, LeaseEffect, MembersEffect,
    Pace, Persist, RangeEffect, RangeInput, Region, Request, Role, RoleChange, SnapshotEffect, SplitResponder,
    StoreInput, Yielded,
};
use runtime::system::{Actor, Handler};
use slog::info;
use types::{Generation, Instant, RegionDescriptor, RegionId, RequestError, planted};

use crate::env::metrics;
use crate::env::panic::catch;
use crate::error::StoreError;
use crate::lifecycle::births::{Births, TakeOver};
use crate::lifecycle::start::PeerParts;
use crate::lifecycle::{Task, merges};
use crate::liveness::watchdog::Watched;
use crate::peer::deferred::Deferred;
use crate::peer::rest::{Machine, Next, RebuildResponder, Rest};
use crate::peer::unwritten::Charge;
use crate::pollers::apply::ApplyMessage;
use crate::pollers::log_writer::{LogWriter, RaftRound, Written};
use crate::reads::Reads;
use crate::reads::local::Leased;
use crate::regions::totals::Share;
use crate::regions::trouble::Stopwatch;
use crate::restart::restore_region;
use crate::shared::{Shared, Surroundings};
use crate::snapshots::hashes::HashOrder;

/// Why a region's machine has ended.
enum End {
    /// The lifecycle takes the peer.
    Task(Task),
    /// Another region gets the keys.
    Yielded(Yielded),
}

/// A message to a region's mailbox.
pub(crate) enum RaftMessage {
    /// An input for the machine.
    Input(Input),
    /// An input that brings bytes for the log: an append, or a client's write.
    Charged(Input, Charge),
    /// Start a new `RawNode` from the contents of both engines.
    Rebuild(RebuildResponder),
    /// The lifecycle has finished the operation for which this `RawNode` ended. Start a new one.
    Renew(Generation),
    /// A split has created this region, whose peer a message had created before. Start again, as the split's child
    /// (D11).
    TakeOver(TakeOver),
    /// The region knows that its log is compacted. The deleted part may leave L when the compaction is durable in S
    /// (D5).
    Compacted(Truncation),
}

impl RaftMessage {
    /// The input of a message that was not delivered.
    pub(crate) fn into_input(self) -> Option<Input> {
        match self {
            Self::Input(input) | Self::Charged(input, _) => Some(input),
            _ => None,
        }
    }
}

impl From<Input> for RaftMessage {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

/// A region in its mailbox.
pub(crate) struct RaftActor {
    machine: Machine,
    pub(crate) id: RegionId,
    /// Since when the peer has been campaigning.
    pub(crate) campaigning: Option<Instant>,
    /// What the store's sums hold of it.
    counted: Share,
    stopwatch: Stopwatch,
    /// The kind of tick that the region has ordered and not got yet.
    ordered: Pace,
    /// Whether the region has ordered a slow tick and not got it yet.
    awaits_slow_tick: bool,
    deferred: Deferred,
    /// For the inputs whose entries are not in a `Persist` yet.
    charge: Charge,
}

impl RaftActor {
    pub(crate) fn new(id: RegionId, region: Region) -> Self {
        Self {
            machine: Machine::Runs(Box::new(region)),
            id,
            campaigning: None,
            counted: Share::default(),
            stopwatch: Stopwatch::default(),
            ordered: Pace::Asleep,
            awaits_slow_tick: false,
            deferred: Deferred::default(),
            charge: Charge::default(),
        }
    }

    /// Identifies the actor among earlier and later ones of the same region.
    fn key(&self) -> (RegionId, Generation) {
        (self.id, self.machine.generation())
    }

    /// Ends the running machine. From now on the peer neither leads nor follows, and takes no requests.
    fn rest(&mut self, shared: &Shared, effects: &mut Vec<Effect>) -> &mut Rest {
        let view = shared.table.get(self.id).filter(|view| view.role != Role::Follower);
        let rest = self.machine.rest(effects);
        effects.extend(view.map(|view| {
            let (region, term) = (view.descriptor.id, view.term);
            Effect::Members(MembersEffect::RoleChanged(RoleChange { region, role: Role::Follower, term, leader: None }))
        }));
        rest
    }

    /// Orders the region's next tick, if the region wants one (Q1).
    fn order_tick(&mut self, shared: &Shared) {
        let pace = self.machine.pace();
        if pace == Pace::Idle {
            if !std::mem::replace(&mut self.awaits_slow_tick, true) {
                shared.ticks.order(self.id, pace);
            }
        } else if pace > self.ordered {
            shared.ticks.order(self.id, pace);
            self.ordered = pace;
        }
    }

    /// Brings the store's sums up to date.
    fn count(&mut self, shared: &Shared, now: Instant) {
        let share = self.machine.share(&mut self.stopwatch, now);
        if share != self.counted {
            shared.totals.change(self.id, self.counted, share, &shared.around.metrics);
            self.counted = share;
        }
    }
}

impl Actor for RaftActor {
    type Message = RaftMessage;

    fn is_asleep(&self) -> bool {
        self.ordered != Pace::Awake && !self.awaits_slow_tick
    }

    fn is_patient(&self) -> bool {
        self.machine.is_patient()
    }
}

/// What one raft poller needs for its rounds.
pub(crate) struct RaftHandler {
    shared: Arc<Shared>,
    writer: LogWriter,
    pub(crate) watched: Watched,
    /// Whether a step takes only half of the region's messages. For a driver without threads, in which no message comes during a round.
    pub(crate) halves_inboxes: bool,
    /// The writes of the round's regions, in ready order for each region.
    persists: Vec<Persist>,
    /// For the entries of these writes.
    charge: Charge,
    /// Splits of the round. Their children start after the round is written (D7).
    births: Vec<Births>,
    /// The clients that wait for a split. They get their answer after the children have started.
    split_ended: Vec<(SplitResponder, Result<Vec<RegionDescriptor>, RequestError>)>,
    /// Why the region of the present step has ended, if it has.
    ended: Option<End>,
    effects: Vec<Effect>,
    started: Instant,
    /// The region of the present step, for the message after a panic.
    current: RegionId,
}

impl RaftHandler {
    pub(crate) fn new(shared: Arc<Shared>, writer: LogWriter) -> Self {
        Self {
            watched: shared.beats.watchdog.watch(),
            shared,
            writer,
            halves_inboxes: false,
            persists: Vec::new(),
            charge: Charge::default(),
            births: Vec::new(),
            split_ended: Vec::new(),
            ended: None,
            effects: Vec::new(),
            started: Instant::ORIGIN,
            current: RegionId(0),
        }
    }

    fn step(&mut self, actor: &mut RaftActor, inbox: &mut Vec<RaftMessage>) -> Result<(), StoreError> {
        let room = self.shared.disk.room();
        if matches!(&actor.machine, Machine::Runs(region) if region.disk_usage() != room) {
            self.take(actor, Input::Store(StoreInput::DiskUsage(room)))?;
        }
        let bytes = self.shared.disk.free();
        if matches!(&actor.machine, Machine::Runs(region) if region.free_disk() != bytes) {
            self.take(actor, Input::Store(StoreInput::FreeDisk { bytes }))?;
        }
        let count = if self.halves_inboxes { inbox.len().div_ceil(2) } else { inbox.len() };
        for message in inbox.drain(..count) {
            match message {
                RaftMessage::Charged(Input::Request(Request::Write(late)), _)
                    if late.deadline.is_some_and(|end| end <= self.started) =>
                {
                    late.responder.respond(Err(RequestError::ServerIsBusy { reason: "deadline is exceeded" }));
                }
                RaftMessage::Charged(input, charge) => {
                    actor.charge.join(charge);
                    self.take(actor, input)?;
                }
                RaftMessage::Input(Input::Tick) => {
                    actor.ordered = Pace::Asleep;
                    self.take(actor, Input::Tick)?;
                }
                RaftMessage::Input(Input::SlowTick) => {
                    actor.awaits_slow_tick = false;
                    self.take(actor, Input::SlowTick)?;
                }
                RaftMessage::Input(input) => self.take(actor, input)?,
                RaftMessage::Rebuild(responder) => match &mut actor.machine {
                    Machine::Rests(rest) => rest.wait(responder),
                    Machine::Runs(_) => actor.rest(&self.shared, &mut self.effects).renew(Some(responder)),
                },
                RaftMessage::Compacted(truncation) => self.shared.clean_up.add(truncation),
                RaftMessage::Renew(generation) => {
                    if let Machine::Rests(rest) = &mut actor.machine {
                        rest.resume(generation);
                    }
                }
                RaftMessage::TakeOver(take_over) => {
                    let rest = actor.rest(&self.shared, &mut self.effects);
                    if planted!("takeover-forgets-vote") {
                        rest.hurry();
                    }
                    if let Some(Task::Replace(_)) = rest.take_over(take_over) {
                        self.shared.snapshots.incoming.forget(actor.id);
                    }
                }
            }
        }
        self.finish(actor)
    }

    fn take(&mut self, actor: &mut RaftActor, input: Input) -> Result<(), StoreError> {
        match &mut actor.machine {
            Machine::Runs(region) => {
                actor.deferred.note(&input);
                region.step(input, &mut self.effects)?;
                // At once, because the next input in the mailbox may be a completion that the resting peer waits for.
                if region.has_ended() {
                    actor.rest(&self.shared, &mut self.effects);
                }
            }
            Machine::Rests(rest) => rest.take(input, &mut self.effects),
        }
        Ok(())
    }

    fn finish(&mut self, actor: &mut RaftActor) -> Result<(), StoreError> {
        if let Machine::Runs(region) = &mut actor.machine {
            region.finish_round(&mut self.effects)?;
        }
        self.carry_out_for(actor);
        // After the effects: a `Persist` has taken the charge along. Without one, the machine has refused the inputs, or raft keeps
        // their entries until the log engine has caught up.
        if !matches!(&actor.machine, Machine::Runs(region) if region.has_unstable_entries()) {
            actor.charge.release();
        }
        self.settle(actor)
    }

    /// Carries out the effects of a region. If its machine has ended, starts what follows.
    fn carry_out_for(&mut self, actor: &mut RaftActor) {
        self.carry_out(actor);
        if let Some(end) = self.ended.take() {
            self.end(actor, end);
        }
        // After `end`: a resting peer waits until apply has all of its entries. A dozing peer is sure of a slow tick.
        let can_wait = || actor.machine.pace() == Pace::Idle && actor.machine.is_patient();
        if let Some(apply) = actor.deferred.take(self.shared.config.region.capacities.deferred_entries, can_wait) {
            self.apply(apply);
        }
    }

    /// A region's machine has ended, for a snapshot, for another region, or for good.
    fn end(&mut self, actor: &mut RaftActor, end: End) {
        let claims = &self.shared.lifecycle.claims;
        let stays = match &end {
            End::Task(Task::Remove(destroy)) => !claims.leaves(destroy.descriptor.id),
            End::Task(_) => false,
            End::Yielded(yielded) => !claims.yields(yielded.region),
        };
        let rest = actor.rest(&self.shared, &mut self.effects);
        match end {
            // A split needs the peer and takes it over. Later the peer is ordered to go again, and is removed with its
            // data.
            _ if stays => rest.renew(None),
            End::Task(task) => rest.hand(task),
            End::Yielded(yielded) => rest.yield_to(yielded),
        }
        self.carry_out(actor);
    }

    /// Sends an input to another region of this store. The sender repeats it at the next tick.
    fn tell(&self, region: RegionId, input: Input) {
        let _ = self.shared.raft.force_send(region.0, input.into());
    }

    /// Continues with a resting peer, as soon as both engines have completed the writes of its last `RawNode` (D10).
    fn settle(&mut self, actor: &mut RaftActor) -> Result<(), StoreError> {
        let Machine::Rests(rest) = &mut actor.machine else { return Ok(()) };
        if planted!("older-generation-accepted") {
            rest.hurry();
        }
        match rest.settle() {
            None | Some(Next::Wait) => Ok(()),
            Some(Next::Hand(task)) => {
                self.shared.lifecycle.push(task);
                Ok(())
            }
            Some(Next::Tell(Yielded { region, to, is_quarantined })) => {
                // The region has nothing more to replay, so the store's start must not wait for it.
                self.shared.status.removed(region, &self.shared.around.logger);
                self.shared.lifecycle.claims.drained(region);
                self.tell(to, Input::Range(RangeInput::Drained { source: region, is_quarantined }));
                Ok(())
            }
            Some(Next::Renew) => self.renew(actor),
        }
    }

    /// Builds the region's next `RawNode` from the contents of both engines.
    fn renew(&mut self, actor: &mut RaftActor) -> Result<(), StoreError> {
        let (shared, id) = (&self.shared, actor.id);
        let generation = shared.lifecycle.claims.next_generation(id);
        let resting = Machine::Rests(Box::new(Rest::over(id, generation)));
        let Machine::Rests(rest) = std::mem::replace(&mut actor.machine, resting) else {
            unreachable!("only who rests is renewed");
        };
        let fortification = rest.fortification.clone();
        let (take_over, waiting) = rest.end();
        // Before the next `RawNode` starts: the record of a split's child must be in L before the child's first write
        // (D7).
        if let Some(take_over) = &take_over {
            take_over.write(shared, id)?;
        }
        let PeerParts { view, region, apply, .. } =
            PeerParts::new(shared, restore_region(shared, id, generation)?, fortification)?;
        shared.apply.register(id.0, apply);
        if let Some(view) = view {
            shared.lifecycle.claims.lives(id, view.peer.id, view.descriptor.range.clone());
            shared.table.insert(view.clone());
            shared.around.observer.region_changed(&view);
        }
        info!(shared.around.logger, "peer begins anew"; "region_id" => id.0, "generation" => generation.0);
        actor.machine = Machine::Runs(Box::new(region));
        waiting.into_iter().for_each(|responder| responder.respond(Some(generation)));
        if take_over.is_some_and(|take_over| take_over.campaign) {
            self.take(actor, Input::Range(RangeInput::Campaign))?;
        }
        if let Machine::Runs(region) = &mut actor.machine {
            region.finish_round(&mut self.effects)?;
        }
        self.carry_out_for(actor);
        Ok(())
    }

    fn carry_out(&mut self, actor: &mut RaftActor) {
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            if let Some(kind) = metrics::ready_kind(&effect) {
                self.shared.around.metrics.ready[kind].inc();
            }
            match effect {
                Effect::Persist(persist) => {
                    self.persists.push(persist);
                    self.charge.join(std::mem::take(&mut actor.charge));
                }
                Effect::Send(message) => self.send(message),
                Effect::Apply(apply) => actor.deferred.add(apply),
                Effect::Answer(Answer::Write(responder, error)) => {
                    metrics::refused(&self.shared.around.metrics, &error);
                    responder.respond(Err(error));
                }
                Effect::ReadLog(read) => Reads::read_log(&self.shared, read),
                // A worker reads: here all regions would wait for it (V5).
                Effect::Answer(Answer::Read(responder, Ok(grant))) => responder.respond(Ok(grant)),
                Effect::Lease(LeaseEffect::Publish(read_lease)) => {
                    let region = read_lease.range_guard.descriptor.id;
                    self.shared
                        .table
                        .set_leased(region, Leased { read_lease, counters: self.shared.splits.flows.open(region) });
                }
                Effect::Lease(LeaseEffect::Ask(store, question)) => self.shared.beats.neighbours.ask(store, question),
                Effect::Answer(Answer::Read(responder, Err(error))) => {
                    metrics::refused(&self.shared.around.metrics, &error);
                    responder.respond(Err(error));
                }
                Effect::Answer(Answer::Transfer(responder, result)) => responder.respond(result),
                Effect::Answer(Answer::Status(inspector, status)) => inspector.respond(Some(*status)),
                Effect::Members(MembersEffect::RoleChanged(change)) => {
                    self.role_changed(&change, &mut actor.campaigning)
                }
                Effect::Answer(Answer::Split(responder, Ok(regions))) => {
                    self.split_ended.push((responder, Ok(regions)))
                }
                Effect::Answer(Answer::Split(responder, Err(error))) => {
                    metrics::refused(&self.shared.around.metrics, &error);
                    responder.respond(Err(error));
                }
                Effect::Answer(Answer::Merge(responder, result)) => responder.respond(result),
                Effect::Range(RangeEffect::AskToAbsorb(request)) => merges::ask(&self.shared, request),
                Effect::Range(RangeEffect::Decline(Decline { source, freeze, evidence })) => {
                    self.tell(source, Input::Range(RangeInput::Decline { freeze, evidence }))
                }
                Effect::Range(RangeEffect::Ended(end)) => merges::settle_ended(&self.shared, end),
                Effect::Range(RangeEffect::Thawed(descriptor)) => self.members_changed(descriptor),
                Effect::Range(RangeEffect::Drain(Drain { region, ended, merged })) => {
                    self.tell(
                        ended.region,
                        Input::Range(RangeInput::Yield { ended, to: region, merged: Some(merged) }),
                    );
                }
                Effect::Range(RangeEffect::Yielded(yielded)) => self.ended = Some(End::Yielded(yielded)),
                Effect::Range(RangeEffect::Absorbed(absorbed)) => merges::finish(&self.shared, &absorbed),
                Effect::Answer(Answer::Members(responder, result)) => {
                    if let Err(error) = &result {
                        metrics::refused(&self.shared.around.metrics, error);
                    }
                    responder.respond(result);
                }
                Effect::Range(RangeEffect::Split(split)) => self.births.push(Births::new(split, &self.shared)),
                Effect::Members(MembersEffect::Changed(descriptor)) => self.members_changed(descriptor),
                Effect::Snapshot(SnapshotEffect::Build(order)) => self.shared.snapshots.outgoing.order(order),
                Effect::Snapshot(SnapshotEffect::Send(send)) => self.shared.snapshots.outgoing.send(&self.shared, send),
                Effect::Snapshot(SnapshotEffect::Cancel(cancel)) => {
                    self.shared.snapshots.outgoing.cancel(&self.shared, cancel)
                }
                Effect::Snapshot(SnapshotEffect::Apply(apply)) => self.ended = Some(End::Task(Task::Replace(apply))),
                Effect::Snapshot(SnapshotEffect::Decline(DeclineSnapshot { region, from, index })) => {
                    self.shared.snapshots.incoming.decline(region, from.id, index);
                }
                Effect::Members(MembersEffect::Destroy(destroy)) => {
                    self.shared.hide(destroy.descriptor.id);
                    self.ended = Some(End::Task(Task::Remove(Box::new(destroy))));
                }
                Effect::Members(MembersEffect::LeaderMissing(region)) => {
                    self.shared.around.observer.leader_missing(region)
                }
                Effect::Consistency(ConsistencyEffect::Hash(generation, task)) => {
                    self.shared.hashes.order(HashOrder { generation, task })
                }
                Effect::Consistency(ConsistencyEffect::Quarantined(range)) => {
                    let regions = self.shared.lifecycle.claims.quarantine(&range);
                    regions.into_iter().for_each(|region| self.tell(region, Input::Range(RangeInput::Quarantine)));
                }
                Effect::Consistency(ConsistencyEffect::Inconsistent(inconsistency)) => {
                    self.shared.around.metrics.inconsistent_regions.inc();
                    self.shared.around.observer.replicas_differ(&inconsistency);
                }
            }
        }
        self.effects = effects;
    }

    fn send(&self, message: region::RegionMessage) {
        let kind = metrics::message_type(&message);
        let metrics = &self.shared.around.metrics;
        if self.shared.around.outbox.send(message) {
            metrics.messages_sent[kind].inc();
        } else {
            metrics.messages_dropped[kind].inc();
        }
    }

    fn apply(&self, apply: region::Apply) {
        let region::Apply { region, generation, entries, waiting } = apply;
        let task = ApplyMessage {
            since: self.shared.around.clock.now(),
            charge: self.shared.unwritten.force(region::entries_bytes(&entries)),
            task: apply::ApplyTask { region, generation, entries, waiting },
        };
        // The apply queue of a region is bounded by the region itself, which hands out a bounded number of bytes at a
        // time. When the store stops, the task is dropped, and the waiting clients get *unknown*.
        let _ = self.shared.apply.force_send(region.0, task);
    }

    /// Updates the table with a region's new members. A removed peer leaves the table (D9).
    fn members_changed(&self, descriptor: Arc<RegionDescriptor>) {
        let (shared, id) = (&self.shared, descriptor.id);
        let Some(peer) = descriptor.peer_on(shared.ident.store).copied() else {
            shared.status.removed(id, &shared.around.logger);
            return shared.hide(id);
        };
        let view = shared.table.update(id, |view| (view.descriptor, view.peer) = (descriptor, peer));
        if let Some(view) = view {
            shared.around.observer.region_changed(&view);
        }
    }

    fn role_changed(&self, change: &RoleChange, campaigning: &mut Option<Instant>) {
        let Some(before) = self.shared.table.get(change.region) else {
            return;
        };
        let around = &self.shared.around;
        metrics::role_changed(&around.metrics, &before, change, campaigning, around.clock.now());
        let view = self.shared.table.update(change.region, |view| {
            view.role = change.role;
            view.term = change.term;
            view.leader = change.leader;
        });
        if before.role == Role::Leader || change.role == Role::Leader {
            // After the table has the new role: the split checker looks the role up there.
            self.shared.splits.flows.open(change.region).announce();
        }
        if let Some(view) = view {
            self.shared.around.observer.region_changed(&view);
        }
    }

    /// Writes the round, and then gives the regions their completions. Repeats this while the regions ask for more
    /// writes: a single voter that wins its election asks twice.
    fn write(&mut self, actors: &mut [Box<RaftActor>]) -> Result<(), StoreError> {
        // Before the write: a leader's appends travel while this store syncs its own log.
        self.shared.around.outbox.flush();
        if self.persists.is_empty() && self.births.is_empty() {
            return Ok(());
        }
        // An actor and the one that replaced it can be in one round: the region's id alone does not tell them apart.
        let mut places: BTreeMap<_, _> = actors.iter().enumerate().map(|(at, actor)| (actor.key(), at)).collect();
        while !self.persists.is_empty() || !self.births.is_empty() {
            let round = RaftRound {
                persists: std::mem::take(&mut self.persists),
                charge: std::mem::take(&mut self.charge),
                births: std::mem::take(&mut self.births),
                split_ended: std::mem::take(&mut self.split_ended),
            };
            let written = self.writer.write(round)?;
            runtime::wakes::together(|| -> Result<(), StoreError> {
                for Written { region, generation, ready } in written {
                    // Every write comes from an actor of this round.
                    let at = places[&(region, generation)];
                    let actor = &mut actors[at];
                    self.current = region;
                    self.take(actor, Input::Completed(generation, Completion::Persisted { ready }))?;
                    self.finish(actor)?;
                    // A resting peer may have started a new `RawNode`, which may already have asked for a write.
                    places.entry(actor.key()).or_insert(at);
                }
                Ok(())
            })?;
            // The votes and acknowledgements that waited for this write (D1).
            self.shared.around.outbox.flush();
        }
        Ok(())
    }
}

impl Handler<RaftActor> for RaftHandler {
    fn begin(&mut self) {
        self.watched.set_busy(true);
        self.started = self.shared.around.clock.now();
    }

    fn handle(&mut self, actor: &mut RaftActor, inbox: &mut Vec<RaftMessage>) {
        if !self.shared.is_running() {
            inbox.clear();
            return;
        }
        self.current = actor.id;
        let _mark = mark_poller();
        match catch(|| self.step(actor, inbox)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.shared.fail(error),
            Err(cause) => self.shared.fail(StoreError::Panic { region: self.current, cause }),
        }
    }

    /// A message that misses this round waits for the fsync, and may then need another one. A log writer's thread merges rounds by
    /// itself. The children of a split must not wait.
    fn wants_more(&mut self) -> bool {
        let syncs = !self.persists.is_empty() && matches!(self.writer, LogWriter::Inline(_));
        let wants_more = syncs && self.births.is_empty() && self.shared.is_running();
        if wants_more {
            // Before the next pass: the followers can begin meanwhile.
            self.shared.around.outbox.flush();
        }
        wants_more
    }

    fn end(&mut self, actors: &mut [Box<RaftActor>]) {
        if !self.shared.is_running() {
            return;
        }
        let _mark = mark_poller();
        match catch(|| self.write(actors)) {
            Ok(Ok(())) => {
                for actor in actors {
                    actor.count(&self.shared, self.started);
                    actor.order_tick(&self.shared);
                }
                self.watched.set_busy(false);
                let Surroundings { metrics, clock, .. } = &self.shared.around;
                metrics.raft_round_duration.observe(clock.now().since(self.started).as_secs_f64());
            }
            Ok(Err(error)) => self.shared.fail(error),
            Err(cause) => self.shared.fail(StoreError::Panic { region: self.current, cause }),
        }
    }
}
