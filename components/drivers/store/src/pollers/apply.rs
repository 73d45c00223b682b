//! Rounds of apply: execute the committed entries of many regions in one batch of the state engine (D2).

use std::sync::Arc;

use apply::{ApplyError, ApplyRound, RoundOutcome};
use engine::WriterId;
use region::Completion;
use runtime::system::Handler;
use types::{Instant, RegionId};

use crate::disk::{Watermark, read_round};
use crate::env::{Env, catch};
use crate::error::StoreError;
use crate::liveness::{Liveness, Watched};
use crate::parts::{StoreParts, Supervisor};
use crate::peer::{ApplyActor, ApplyMessage, Charge, RaftMessage, Router};
use crate::regions::Regions;

/// One apply poller.
pub(crate) struct ApplyPoller {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    liveness: Arc<Liveness>,
    watermark: Arc<Watermark>,
    supervisor: Arc<Supervisor>,
    writer: WriterId,
    round: ApplyRound,
    /// For the entries of the round.
    charge: Charge,
    started: Instant,
    /// Since when the oldest entries of the round have waited for apply.
    waits_since: Instant,
    watched: Watched,
    /// The region of the present step, for the message after a panic.
    current: RegionId,
    stops_halfway: bool,
    /// A round that is written and not reported.
    unreported: Option<RoundOutcome>,
}

impl ApplyPoller {
    /// All apply pollers of a store.
    pub(crate) fn all(parts: &StoreParts) -> Result<Vec<Self>, StoreError> {
        (0..parts.env.config.apply_pollers.max(1)).map(|number| Self::new(parts, number as u16)).collect()
    }

    /// A poller that numbers its batches under its own key, from the newest batch that the state engine holds on (D3).
    fn new(parts: &StoreParts, number: u16) -> Result<Self, StoreError> {
        let StoreParts { env, regions, router, liveness, watermark, lifecycle, supervisor, .. } = parts.clone();
        let writer = WriterId::Apply(number);
        let tapped = Arc::clone(&env);
        let round = ApplyRound::new(Arc::clone(&env.engines.state), writer, read_round(&*env.engines.state, writer)?)
            .with_arbiter(lifecycle.clone())
            .with_tap(move |changes| tapped.taps.written(changes))
            .with_sweeps(Arc::clone(&env.sweeps))
            .with_capacities(env.config.region.capacities);
        Ok(Self {
            watched: liveness.watch_apply(),
            env,
            regions,
            router,
            liveness,
            watermark,
            supervisor,
            writer,
            round,
            charge: Charge::default(),
            started: Instant::ORIGIN,
            waits_since: Instant::ORIGIN,
            current: RegionId(0),
            stops_halfway: false,
            unreported: None,
        })
    }

    /// Lets each round end right after its write. For a driver that lets other things happen before the report.
    pub(crate) fn stop_halfway(&mut self) {
        self.stops_halfway = true;
    }

    /// Whether a round is written and not reported.
    pub(crate) fn is_halfway(&self) -> bool {
        self.unreported.is_some()
    }

    /// Reports a round that has stopped halfway. False if there is none.
    pub(crate) fn report_rest(&mut self) -> bool {
        self.unreported.take().map(|outcome| self.report(outcome)).is_some()
    }

    fn execute(&mut self, actor: &mut ApplyActor, inbox: &mut Vec<ApplyMessage>) -> Result<(), ApplyError> {
        for ApplyMessage { since, charge, task } in inbox.drain(..) {
            self.charge.join(charge);
            self.waits_since = self.waits_since.min(since);
            let wait = self.started.since(since).as_secs_f64();
            self.env.metrics.apply_wait_duration.observe(wait);
            self.round.apply(&mut actor.applier, task)?;
        }
        Ok(())
    }

    /// Writes the round, then sends the answers, then tells the regions. So a client with an answer can read its write.
    fn write(&mut self) -> Result<(), ApplyError> {
        assert!(self.unreported.is_none(), "a round is reported before the next one is written");
        let outcome = self.round.finish()?;
        self.charge.release();
        if self.stops_halfway {
            self.unreported = Some(outcome);
        } else {
            runtime::wakes::together(|| self.report(outcome));
        }
        Ok(())
    }

    fn report(&self, outcome: RoundOutcome) {
        let clock = &self.env.clock;
        let RoundOutcome { answers, applied, truncations, round, commands, written, expired, .. } = outcome;
        let metrics = &self.env.metrics;
        metrics.apply_commands.inc_by(commands);
        let ended = clock.now();
        metrics.apply_duration.observe(ended.since(self.started).as_secs_f64());
        self.liveness.note_wait(ended.since(self.waits_since));
        if commands > 0 {
            self.liveness.note_writes();
        }
        if expired > 0 {
            metrics.expired_keys.inc_by(expired);
        }
        if written.values().any(apply::Written::has_deleted_range) {
            self.watermark.deleted_range(self.writer, round);
        }
        self.regions.flows().wrote(written);
        // Before the completions: a removal or a snapshot may follow them, and its flush fence must cover this round
        // (D4).
        self.watermark.wrote(self.writer, round, clock.now());
        for (responder, result) in answers {
            responder.respond(result);
        }
        for apply::Applied { region, generation, apply_state, changes } in applied {
            self.env.status.applied(region, apply_state.applied);
            let complete = if changes.is_empty() { Router::complete_lazily } else { Router::complete };
            complete(&self.router, region, generation, Completion::Applied { apply_state, changes });
        }
        for truncation in truncations {
            // After the completion: until the region knows its new first index, it may still read the old part of its
            // log (D5).
            self.router.force_send(truncation.region, RaftMessage::Compacted(truncation));
        }
    }

    fn guard(&mut self, work: impl FnOnce(&mut Self) -> Result<(), ApplyError>) {
        if !self.env.status.is_running() {
            return;
        }
        let outcome = catch(|| Ok(work(self)?));
        self.supervisor.check(outcome, self.current);
    }
}

impl Handler<ApplyActor> for ApplyPoller {
    fn begin(&mut self) {
        self.watched.set_busy(true);
        self.started = self.env.clock.now();
        self.waits_since = self.started;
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
