//! Rounds of apply: execute the committed entries of many regions in one batch of the state engine (D2).

use std::sync::Arc;

use apply::{ApplyError, ApplyRound, ApplyTask, RegionApplier, RoundOutcome};
use engine::WriterId;
use region::{Completion, Input};
use runtime::system::{Actor, Handler, System};
use types::{Instant, RegionId, Round};

use crate::env::panic::catch;
use crate::error::StoreError;
use crate::liveness::watchdog::Watched;
use crate::peer::unwritten::Charge;
use crate::pollers::raft::RaftMessage;
use crate::shared::Shared;

/// A region's apply state, in its mailbox.
pub(crate) struct ApplyActor {
    pub(crate) applier: RegionApplier,
}

/// Entries on their way to be applied.
pub(crate) struct ApplyMessage {
    /// When they were handed out.
    pub(crate) since: Instant,
    pub(crate) charge: Charge,
    pub(crate) task: ApplyTask,
}

impl Actor for ApplyActor {
    type Message = ApplyMessage;

    /// Apply does not know when its region falls asleep.
    fn is_asleep(&self) -> bool {
        true
    }
}

/// What one apply poller needs for its rounds.
pub(crate) struct ApplyHandler {
    shared: Arc<Shared>,
    writer: WriterId,
    round: ApplyRound,
    /// For the entries of the round.
    charge: Charge,
    started: Instant,
    watched: Watched,
    current: RegionId,
    /// Whether a round ends right after its write. For a driver that lets other things happen before the report.
    pub(crate) stops_halfway: bool,
    /// A round that is written and not reported.
    pub(crate) unreported: Option<RoundOutcome>,
}

impl ApplyHandler {
    /// A poller that counts its batches under `writer`, from the newest one that the state engine holds on (D3).
    pub(crate) fn new(shared: Arc<Shared>, writer: WriterId, written: Round) -> Self {
        let round = ApplyRound::new(Arc::clone(&shared.engines.state), writer, written)
            .with_arbiter(shared.lifecycle.claims.clone())
            .with_capacities(shared.config.region.capacities);
        Self {
            watched: shared.delays.apply.watch(),
            shared,
            writer,
            round,
            charge: Charge::default(),
            started: Instant::ORIGIN,
            current: RegionId(0),
            stops_halfway: false,
            unreported: None,
        }
    }

    fn execute(&mut self, actor: &mut ApplyActor, inbox: &mut Vec<ApplyMessage>) -> Result<(), ApplyError> {
        for ApplyMessage { since, charge, task } in inbox.drain(..) {
            self.charge.join(charge);
            let wait = self.started.since(since).as_secs_f64();
            self.shared.around.metrics.apply_wait_duration.observe(wait);
            self.round.apply(&mut actor.applier, task)?;
        }
        Ok(())
    }

    /// Writes the round, then sends the answers, then tells the regions. So a client with an answer can read its write.
    fn write(&mut self) -> Result<(), ApplyError> {
        let outcome = self.round.finish()?;
        self.charge.release();
        if self.stops_halfway {
            self.unreported = Some(outcome);
        } else {
            runtime::wakes::together(|| self.report(outcome));
        }
        Ok(())
    }

    pub(crate) fn report(&self, outcome: RoundOutcome) {
        let clock = &self.shared.around.clock;
        let RoundOutcome { answers, applied, truncations, round, commands, written, .. } = outcome;
        let metrics = &self.shared.around.metrics;
        metrics.apply_commands.inc_by(commands);
        metrics.apply_duration.observe(clock.now().since(self.started).as_secs_f64());
        if commands > 0 {
            self.shared.ticks.note_writes();
        }
        self.shared.splits.flows.wrote(written);
        self.shared.clean_up.wrote(self.writer, round, clock.now());
        for (responder, result) in answers {
            responder.respond(result);
        }
        for apply::Applied { region, generation, apply_state, changes } in applied {
            self.shared.status.applied(region, apply_state.applied, &self.shared.around.logger);
            let send = if changes.is_empty() { System::send_lazily } else { System::force_send };
            // A region that is gone needs no completion.
            let _ = send(
                &self.shared.raft,
                region.0,
                Input::Completed(generation, Completion::Applied { apply_state, changes }).into(),
            );
        }
        for truncation in truncations {
            // After `Completion::Applied`: until the region knows its new first index, it may still read the old part of its
            // log.
            let _ = self.shared.raft.force_send(truncation.region.0, RaftMessage::Compacted(truncation));
        }
    }

    fn guard(&mut self, work: impl FnOnce(&mut Self) -> Result<(), ApplyError>) {
        if !self.shared.is_running() {
            return;
        }
        match catch(|| work(self)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => self.shared.fail(error.into()),
            Err(cause) => self.shared.fail(StoreError::Panic { region: self.current, cause }),
        }
    }
}

impl Handler<ApplyActor> for ApplyHandler {
    fn begin(&mut self) {
        self.watched.set_busy(true);
        self.started = self.shared.around.clock.now();
    }

    fn handle(&mut self, actor: &mut ApplyActor, inbox: &mut Vec<ApplyMessage>) {
        self.current = actor.applier.descriptor.id;
        self.guard(|poller| poller.execute(actor, inbox));
        inbox.clear();
    }

    fn end(&mut self, _: &mut [Box<ApplyActor>]) {
        self.guard(Self::write);
        self.watched.set_busy(false);
    }
}
