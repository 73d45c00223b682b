//! The raft poller, which works in *rounds*. A round steps many regions, writes all their entries and hard states in
//! one batch with one fsync, and then sends the messages that had to wait for that write (D1).
//!
//! Each region is an *actor* with a mailbox, around a *machine*: the peer's state machine, which returns *effects* for
//! the poller to carry out. A machine ends before its peer is removed, replaced by a snapshot, or restarted. The peer
//! then *rests* until its outstanding writes are complete. With several pollers, *log writers* (threads of their own)
//! write the batches.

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

/// The batch limit of a round is multiplied by 1 + (duration of the last synced write ÷ this time), so a slow disk gets
/// larger batches (P12). The steps of a usual round take less CPU time than this, so the larger round still spends most
/// of its time on the disk.
const TIME_PER_FACTOR: Duration = Duration::from_millis(10);
/// The largest multiplier of the batch limit. The steps of a still larger round would take so long that the store would
/// consider the poller stuck, and stop its heartbeats (P8).
const MAX_ROUND_FACTOR: u128 = 64;

/// A write that waits for room on a disk is refused so long before its deadline, so that the client hears of it (D18).
const ANSWER_TIME: Duration = Duration::from_millis(300);

/// One raft poller. It passes each effect to the part of the store that carries it out, so it holds most of these
/// parts.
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
    /// How long this poller waited for its last synced write. Zero if log writers do the writes.
    last_write: Duration,
    /// The region that is being stepped, for the error message after a panic.
    current: RegionId,
}

impl RaftPoller {
    /// Creates all raft pollers of a store.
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

    /// Tells the watch for stuck pollers whether this poller is in a round. The simulator needs this, because its
    /// rounds take virtual time.
    pub(crate) fn set_busy(&self, is_busy: bool) {
        self.watched.set_busy(is_busy);
    }

    /// Lets each step take only half of the region's messages. In a driver without threads, no message arrives during a
    /// round. The other half then stands in for such messages.
    pub(crate) fn halve_inboxes(&mut self) {
        self.halves_inboxes = true;
    }

    /// Gives a region its messages, and carries out the effects.
    fn step(&mut self, actor: &mut RaftActor, inbox: &mut Vec<RaftMessage>) -> Result<(), StoreError> {
        // Update the disk's state before the messages, so that a write is accepted or refused by the present free space
        // (D18).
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
                self.take(actor, input)?;
            }
            RaftMessage::Input(Input::Tick) if actor.running().is_some_and(Region::has_unbooked_writes) => {
                self.take(actor, Input::Tick)?;
                self.take(actor, Input::Store(StoreInput::Deadlines { before: self.started + ANSWER_TIME }))?;
            }
            RaftMessage::Input(input) => {
                // An unsafe recovery fences the keys that it takes from their old regions. The peer's range can change
                // by apply. An inspection follows each start and each new recovery fence.
                let may_change_recovery_fence = match &input {
                    Input::Completed(_, Completion::Applied { changes, .. }) => !changes.is_empty(),
                    other => matches!(other, Input::Inspect(_)),
                };
                self.take(actor, input)?;
                // Check this before the next input: a peer that has absorbed recovery-fenced keys by a merge must not
                // serve them (U4).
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

    /// Ends a region's step. A resting peer goes on as soon as both engines have completed the writes of its last
    /// machine (D10).
    fn finish(&mut self, actor: &mut RaftActor) -> Result<(), StoreError> {
        self.finish_round(actor)?;
        // The charge counts the messages' bytes against the store's bound for unwritten bytes. Release it after the
        // effects: if there was a `Persist`, the round holds the charge now, until its write.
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
        // Do this after a rest has begun. A resting peer must not hold committed entries back, because it waits until
        // apply has reported all of them (D10).
        if let Some(apply) = actor.take_committed(self.env.config.region.capacities.deferred_entries) {
            self.router.send_to_apply(apply);
        }
        Ok(())
    }

    /// Passes each effect, in order, to the part of the store that carries it out. Returns why the machine has ended,
    /// if it has.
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
                // A worker reads the log. On this thread, all regions of the round would wait for the read (V5).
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
        // Send before the write, so that a leader's appends travel while this store syncs its own log (D1).
        self.env.outbox.flush();
        // Pass the round to the log writers, if there are any, before the regions are released. A region's next split
        // must queue behind the split of this round (D19).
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
                    // Prefetch the next actors, because other threads have used the processor's caches during the
                    // fsync.
                    prefetch::upcoming(&places[turn + 1..], |at, depth| actors[*at].prefetch(depth));
                    let actor = &mut actors[places[turn]];
                    self.current = region;
                    self.take(actor, Input::Completed(generation, Completion::Persisted { ready }))?;
                    self.finish(actor)?;
                }
                Ok(())
            })?;
            // Send the votes and acknowledgements that waited for this write (D1).
            self.env.outbox.flush();
        }
        Ok(())
    }
}

/// Returns the index in `actors` of the actor that has asked for a write. `by_region` has the region and index of each
/// actor, sorted by region.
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

    /// Returns whether the round should take newly arrived messages before its write. A message that misses this round
    /// waits for the fsync, and may then need another one. There are two exceptions: a log writer's thread merges
    /// rounds by itself, and the new regions of a split must not wait.
    fn wants_more(&mut self) -> bool {
        let syncs = !self.round.persists.is_empty() && self.writer.is_inline();
        let wants_more = syncs && self.round.splits.is_empty() && self.env.status.is_running();
        if wants_more {
            // Send before the next pass, so that the followers can begin their writes meanwhile.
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
        // Schedule the ticks after the write, because its completions may change what a region waits for (Q1).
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
