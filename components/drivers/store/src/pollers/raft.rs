//! Rounds of raft: step many regions, write all their entries and hard states in one synced batch, and then send the
//! messages that waited for the write (D1).

use std::sync::Arc;
use std::time::Duration;

use engine::polling::mark_poller;
use region::{Answer, Completion, Effect, Finding, Input, RangeInput, Region, Request, StoreInput};
use runtime::system::{Actor, Handler};
use types::{Instant, RegionId, RequestError, prefetch};

use super::log_writer::{LogWriter, Written};
use super::round_queue::RaftRound;
use crate::disk::{DiskWatch, Watermark};
use crate::env::{Env, catch, metrics};
use crate::error::StoreError;
use crate::layers::Layers;
use crate::lifecycle::Lifecycle;
use crate::liveness::{Liveness, Watched};
use crate::parts::{StoreParts, Supervisor};
use crate::peer::{Ending, Next, RaftActor, RaftMessage, Router};
use crate::reads::Reads;
use crate::regions::Regions;
use crate::repair::Repair;
use crate::snapshots::Snapshots;

/// A round may be once more as large for each such time that the last write took (P12). The steps of a usual round take
/// less CPU time than this, so the larger round still waits mostly for the disk.
const TIME_PER_FACTOR: Duration = Duration::from_millis(10);
/// A round that is still larger would count as stuck by its steps alone (P8).
const MAX_ROUND_FACTOR: u128 = 64;

/// One raft poller. It gives each group of effects to the part that carries the group out, so it holds most parts.
pub(crate) struct RaftPoller {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    repair: Arc<Repair>,
    liveness: Arc<Liveness>,
    disk: Arc<DiskWatch>,
    watermark: Arc<Watermark>,
    snapshots: Arc<Snapshots>,
    reads: Arc<Reads>,
    layers: Arc<Layers>,
    lifecycle: Arc<Lifecycle>,
    supervisor: Arc<Supervisor>,
    writer: LogWriter,
    watched: Watched,
    halves_inboxes: bool,
    /// What the present round will write.
    round: RaftRound,
    effects: Vec<Effect>,
    started: Instant,
    /// How long this poller has waited for its last write. Zero beside log writers.
    last_write: Duration,
    /// The region of the present step, for the message after a panic.
    current: RegionId,
}

impl RaftPoller {
    /// All raft pollers of a store.
    pub(crate) fn all(parts: &StoreParts, writer: LogWriter) -> Vec<Self> {
        std::iter::repeat_n(writer, parts.env.config.raft_pollers.max(1))
            .map(|writer| Self::new(parts, writer))
            .collect()
    }

    fn new(parts: &StoreParts, writer: LogWriter) -> Self {
        let StoreParts {
            env,
            regions,
            router,
            repair,
            liveness,
            disk,
            watermark,
            snapshots,
            reads,
            layers,
            lifecycle,
            supervisor,
            ..
        } = parts.clone();
        Self {
            watched: liveness.watch_raft(),
            env,
            regions,
            router,
            repair,
            liveness,
            disk,
            watermark,
            snapshots,
            reads,
            layers,
            lifecycle,
            supervisor,
            writer,
            halves_inboxes: false,
            round: RaftRound::default(),
            effects: Vec::new(),
            started: Instant::ORIGIN,
            last_write: Duration::ZERO,
            current: RegionId(0),
        }
    }

    /// Says whether the poller is in a round, for a driver whose rounds take virtual time.
    pub(crate) fn set_busy(&self, is_busy: bool) {
        self.watched.set_busy(is_busy);
    }

    /// Lets a step take only half of the region's messages. For a driver without threads, in which no message comes
    /// during a round.
    pub(crate) fn halve_inboxes(&mut self) {
        self.halves_inboxes = true;
    }

    /// Gives a region its messages, and carries out the effects.
    fn step(&mut self, actor: &mut RaftActor, inbox: &mut Vec<RaftMessage>) -> Result<(), StoreError> {
        // Before the messages: a write is judged by the present state of the disk (D18).
        let usage = self.disk.usage();
        if actor.running().is_some_and(|region| region.disk_usage() != usage) {
            self.take(actor, Input::Store(StoreInput::DiskUsage(usage)))?;
        }
        if let Some(region) = actor.running()
            && let is_damaged = self.repair.covers(region.descriptor())
            && is_damaged != region.is_damaged()
        {
            self.take(actor, Input::Store(StoreInput::Damaged(is_damaged)))?;
        }
        let bytes = self.disk.free();
        if actor.running().is_some_and(|region| region.free_disk() != bytes) {
            self.take(actor, Input::Store(StoreInput::FreeDisk { bytes }))?;
        }
        let bytes = self.disk.log_share();
        if actor.running().is_some_and(|region| region.log_share() != bytes) {
            self.take(actor, Input::Store(StoreInput::LogShare { bytes }))?;
        }
        let count = if self.halves_inboxes { inbox.len().div_ceil(2) } else { inbox.len() };
        for message in inbox.drain(..count) {
            self.receive(actor, message)?;
        }
        self.finish(actor)
    }

    fn receive(&mut self, actor: &mut RaftActor, message: RaftMessage) -> Result<(), StoreError> {
        match message {
            RaftMessage::Charged(Input::Request(Request::Write(late)), _)
                if late.deadline.is_some_and(|end| end <= self.started) =>
            {
                late.responder.respond(Err(RequestError::ServerIsBusy { reason: "deadline is exceeded" }));
            }
            RaftMessage::Charged(input, charge) => {
                actor.add_charge(charge);
                self.take_from_mailbox(actor, input)?;
            }
            RaftMessage::Input(input) => {
                // Each start and each recovery fence is followed by an inspection.
                let may_change_recovery_fence = match &input {
                    Input::Completed(_, Completion::Applied { changes, .. }) => !changes.is_empty(),
                    other => matches!(other, Input::Inspect(_)),
                };
                self.take_from_mailbox(actor, input)?;
                // Before the next input: a peer that has absorbed recovery-fenced keys must not serve them (U4).
                let is_outdated = |region: &Region| {
                    self.lifecycle.recovery_fences().cover(region.descriptor()) != region.is_recovery_fenced()
                };
                if may_change_recovery_fence && actor.running().is_some_and(is_outdated) {
                    actor.rest(self.regions.table(), &mut self.effects).plan(Next::Renew);
                }
            }
            RaftMessage::Examine(responder) => responder.respond(Some(actor.examine()?)),
            RaftMessage::Retire(order) => {
                if actor.examine()? == Finding::Leaderless
                    && actor.running().is_some_and(|region| self.lifecycle.claim_retiring(region, &order))
                {
                    actor.rest(self.regions.table(), &mut self.effects).plan(Next::End(Ending::Retire(order)));
                }
            }
            RaftMessage::Compacted(truncation) => self.watermark.defer(truncation),
            RaftMessage::Rebuild(responder) => {
                if actor.running().is_some() {
                    actor.rest(self.regions.table(), &mut self.effects).plan(Next::Renew);
                }
                actor.resting().expect("the machine has ended").wait(responder);
            }
            RaftMessage::Renew(generation) => {
                if let Some(rest) = actor.resting() {
                    rest.resume(generation);
                }
            }
            RaftMessage::TakeOver(take_over) => {
                let rest = actor.rest(self.regions.table(), &mut self.effects);
                if let Some(Next::End(Ending::Replace(_))) = rest.take_over(take_over) {
                    self.snapshots.forget(actor.id());
                }
            }
        }
        Ok(())
    }

    fn take(&mut self, actor: &mut RaftActor, input: Input) -> Result<(), StoreError> {
        Ok(actor.step(input, self.regions.table(), &mut self.effects)?)
    }

    /// Gives a region an input that may be an append. All regions share the disk's space for entries, and one round may
    /// bring more (D18).
    fn take_from_mailbox(&mut self, actor: &mut RaftActor, input: Input) -> Result<(), StoreError> {
        if matches!(&input, Input::Message(message) if message.is_disk_full) {
            self.env.deletes.note_full_disk(self.env.clock.now());
        }
        let message = match &input {
            Input::Message(message) if !message.raft.entries.is_empty() => message,
            _ => return self.take(actor, input),
        };
        let needed: u64 = message.raft.entries.iter().map(|entry| entry.data.len() as u64).sum();
        let bytes = Some(self.disk.for_entries()).filter(|space| *space < needed);
        if actor.running().is_some_and(|region| region.entry_space() != bytes) {
            self.take(actor, Input::Store(StoreInput::EntrySpace { bytes }))?;
        }
        let unstable = |actor: &RaftActor| actor.running().map_or(0, Region::unstable_bytes);
        let before = unstable(actor);
        self.take(actor, input)?;
        // After the step: refused and repeated entries must leave the space to those that the log takes.
        self.disk.took_entries(unstable(actor).saturating_sub(before));
        Ok(())
    }

    /// Ends a region's step. A resting peer goes on as soon as both engines have completed the writes of its last
    /// machine (D10).
    fn finish(&mut self, actor: &mut RaftActor) -> Result<(), StoreError> {
        self.finish_round(actor)?;
        // After the effects: a `Persist` has taken the charge along.
        actor.release_charge();
        let Some(rest) = actor.resting() else { return Ok(()) };
        match rest.settle() {
            None => {}
            Some(Next::End(ending)) => self.lifecycle.take_ended(ending),
            Some(Next::Renew) => {
                if self.lifecycle.renew(actor)? {
                    self.take(actor, Input::Range(RangeInput::Campaign))?;
                }
                self.finish_round(actor)?;
            }
        }
        Ok(())
    }

    /// Lets the machine finish its round, and carries out its effects. If the machine has ended, plans what follows.
    fn finish_round(&mut self, actor: &mut RaftActor) -> Result<(), StoreError> {
        actor.finish_round(&mut self.effects)?;
        if let Some(ending) = self.carry_out(actor) {
            let next = self.lifecycle.claim_ending(ending);
            actor.rest(self.regions.table(), &mut self.effects).plan(next);
            let again = self.carry_out(actor);
            assert!(again.is_none(), "a machine ends once");
        }
        // After the rest has begun: a resting peer defers no entries, because it waits until apply has reported all of
        // them (D10).
        if let Some(apply) = actor.take_committed(self.env.config.region.capacities.deferred_entries) {
            self.router.send_to_apply(apply);
        }
        Ok(())
    }

    /// Gives each effect to its part, in the order of the effects. Returns why the machine has ended, if it has.
    fn carry_out(&mut self, actor: &mut RaftActor) -> Option<Ending> {
        let mut ending = None;
        for effect in self.effects.drain(..) {
            if let Some(kind) = metrics::ready_kind(&effect) {
                self.env.metrics.ready[kind].inc();
            }
            match effect {
                Effect::Persist(persist) => {
                    assert_eq!(persist.region, actor.id(), "a peer writes only its own log");
                    self.round.persists.push(persist);
                    self.round.charge.join(actor.take_charge());
                }
                Effect::Send(message) if self.liveness.withholds(&message) => {
                    self.env.metrics.messages_dropped[metrics::message_type(&message)].inc();
                }
                Effect::Send(message) => self.env.send(message),
                Effect::Apply(apply) => actor.add_committed(apply),
                // A worker reads: here all regions would wait for the read (V5).
                Effect::ReadLog(read) => self.reads.read_log(read),
                Effect::Answer(answer @ Answer::Split(_, Ok(_))) => self.round.split_answers.push(answer),
                Effect::Answer(answer) => self.env.answer(answer),
                Effect::Lease(effect) => self.liveness.carry_out(effect),
                Effect::Snapshot(effect) => ending = self.snapshots.carry_out(effect).map(Ending::Replace).or(ending),
                Effect::Range(effect) => ending = self.lifecycle.carry_out(effect, &mut self.round.splits).or(ending),
                Effect::Members(effect) => {
                    ending = self.regions.carry_out(effect, actor.campaigning()).map(Ending::Remove).or(ending);
                }
                Effect::Consistency(effect) => self.lifecycle.carry_out_check(effect),
                Effect::HandOver(tenure) => self.layers.hand_over(tenure),
            }
        }
        ending
    }

    /// Writes the round, and then gives the regions their completions. Repeats this while the regions ask for more
    /// writes: a single voter that wins its election asks twice.
    fn write(&mut self, actors: &mut [Box<RaftActor>]) -> Result<(), StoreError> {
        // Before the write: a leader's appends travel while this store syncs its own log (D1).
        self.env.outbox.flush();
        // Before the regions are given back: a region's next split must queue behind this one (D19).
        self.writer.hand_over(&mut self.round);
        if self.round.is_empty() {
            return Ok(());
        }
        let mut by_region: Vec<(RegionId, usize)> = actors.iter().map(|actor| actor.id()).zip(0..).collect();
        by_region.sort_unstable_by_key(|(region, _)| *region);
        while !self.round.is_empty() {
            let (written, took) = self.writer.write_synced(std::mem::take(&mut self.round))?;
            self.last_write = took;
            runtime::wakes::together(|| -> Result<(), StoreError> {
                let places: Vec<usize> = written.iter().map(|write| place_of(write, actors, &by_region)).collect();
                for (turn, Written { region, generation, ready }) in written.into_iter().enumerate() {
                    // Other threads have used the processor's caches during the sync.
                    prefetch::upcoming(&places[turn + 1..], |at, depth| actors[*at].prefetch(depth));
                    let actor = &mut actors[places[turn]];
                    self.current = region;
                    self.take(actor, Input::Completed(generation, Completion::Persisted { ready }))?;
                    self.finish(actor)?;
                }
                Ok(())
            })?;
            // The votes and acknowledgements that waited for this write (D1).
            self.env.outbox.flush();
        }
        Ok(())
    }
}

/// The place of the actor that has asked for a write. `by_region` has the places of all actors, sorted.
fn place_of(write: &Written, actors: &[Box<RaftActor>], by_region: &[(RegionId, usize)]) -> usize {
    let first = by_region.partition_point(|(region, _)| *region < write.region);
    let mut places = by_region[first..].iter().take_while(|(region, _)| *region == write.region).map(|(_, at)| *at);
    // An actor and the one that replaced it can be in one round: the region's id alone does not tell them apart.
    let place = places.find(|at| actors[*at].generation() == write.generation);
    place.expect("a peer starts no new machine before the writes of the last one are complete (D10)")
}

impl Handler<RaftActor> for RaftPoller {
    fn round_factor(&self) -> usize {
        (1 + self.last_write.as_millis() / TIME_PER_FACTOR.as_millis()).min(MAX_ROUND_FACTOR) as usize
    }

    fn begin(&mut self) {
        self.watched.set_busy(true);
        self.started = self.env.clock.now();
    }

    fn handle(&mut self, actor: &mut RaftActor, inbox: &mut Vec<RaftMessage>) {
        if !self.env.status.is_running() {
            inbox.clear();
            return;
        }
        self.current = actor.id();
        let _mark = mark_poller();
        let outcome = catch(|| self.step(actor, inbox));
        self.supervisor.check(outcome, self.current);
    }

    /// A message that misses this round waits for the fsync, and may then need another one. A log writer's thread
    /// merges rounds by itself. The children of a split must not wait.
    fn wants_more(&mut self) -> bool {
        let syncs = !self.round.persists.is_empty() && self.writer.is_inline();
        let wants_more = syncs && self.round.splits.is_empty() && self.env.status.is_running();
        if wants_more {
            // Before the next pass: the followers can begin meanwhile.
            self.env.outbox.flush();
        }
        wants_more
    }

    fn end(&mut self, actors: &mut [Box<RaftActor>]) {
        if !self.env.status.is_running() {
            return;
        }
        let _mark = mark_poller();
        let outcome = catch(|| self.write(actors));
        if self.supervisor.check(outcome, self.current).is_none() {
            return;
        }
        if self.env.metrics.entry_cache_bytes.get().unsigned_abs() > self.env.config.max_cached_entry_bytes {
            actors.iter_mut().for_each(|actor| actor.shed_cache());
        }
        // After the write: its completions may change what a region waits for (Q1).
        for at in 0..actors.len() {
            prefetch::upcoming(&actors[at + 1..], |actor, depth| actor.prefetch(depth));
            let actor = &mut actors[at];
            if let Some((old, new)) = actor.take_changed_share(self.started) {
                self.regions.totals().change(actor.id(), old, new, &self.env.metrics);
            }
            if let Some(pace) = actor.take_wanted_tick() {
                self.liveness.order_tick(actor.id(), pace);
            }
        }
        self.liveness.wake_granted();
        self.watched.set_busy(false);
        self.env.metrics.raft_round_duration.observe(self.env.clock.now().since(self.started).as_secs_f64());
    }
}
