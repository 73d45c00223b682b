//! Steps the machine, and carries out its effects.

use std::sync::{Arc, OnceLock, Weak};

use metadata::{CoordinatorConfig, CoordinatorError, Effect, Input, LoadError, Machine, Moment, Totals, View};
use observe::metrics::coordinator::OperatorEvent;
use parking_lot::{Mutex, MutexGuard};
use placement::Scheduler;
use slog::{error, info, warn};
use types::Term;

use super::env::{CommandSink, CoordinatorEnv, Hosting};
use super::gauges::scheduler_label;
use super::journal::{ConfirmDone, Journal, LoadDone, ReplicatedJournal, WriteDone};
use super::mailbox::{Letter, Life, Mailbox, Pass, Question, Work};

/// Most steps of one turn at a hosted coordinator. A task takes the rest, so that the caller can return (C6).
const MAX_STEPS: usize = 256;

pub(super) type Watcher = Box<dyn Fn(View<'_>) + Send + Sync>;

/// The parts that only a hosted coordinator has.
pub(super) struct HostedParts {
    pub(super) hosting: Hosting,
    pub(super) journal: Arc<dyn ReplicatedJournal>,
    /// For a new machine after a panic.
    pub(super) config: CoordinatorConfig,
}

pub(super) struct DriverState {
    pub(super) mailbox: Mutex<Mailbox>,
    pub(super) journal: Arc<dyn Journal>,
    pub(super) env: CoordinatorEnv,
    pub(super) hosted: Option<HostedParts>,
    pub(super) commands: OnceLock<Arc<dyn CommandSink>>,
    pub(super) after_ticks: OnceLock<Watcher>,
    /// For tasks, and for the journal's answers: they must not keep the coordinator alive.
    pub(super) me: Weak<DriverState>,
}

impl DriverState {
    pub(super) fn moment(&self) -> Moment {
        Moment { now: self.env.clock.now(), unix_ms: self.env.wall_clock.unix_ms() }
    }

    /// Steps the machine on this thread, unless another thread already does.
    pub(super) fn run(&self, mut mailbox: MutexGuard<'_, Mailbox>) {
        let machine = mailbox.machine.take();
        let life = mailbox.life;
        drop(mailbox);
        if machine.is_some() {
            Turn { driver: self, machine, life, effects: Vec::new() }.run();
        }
    }

    /// Has the machine stepped. The single coordinator's store has no other work, so its threads may step. The threads
    /// of any other store leave that to a task (C6).
    pub(super) fn wake(&self, mut mailbox: MutexGuard<'_, Mailbox>) {
        let Some(hosted) = &self.hosted else { return self.run(mailbox) };
        if mailbox.machine.is_none() || mailbox.has_task {
            return;
        }
        mailbox.has_task = true;
        drop(mailbox);
        let me = self.me.clone();
        hosted.hosting.executor.spawn(Box::pin(async move {
            let Some(driver) = me.upgrade() else { return };
            let mut mailbox = driver.mailbox.lock();
            mailbox.has_task = false;
            driver.run(mailbox);
        }));
    }

    /// Tells the machine of its leadership. A hosted machine that was lost is replaced first. The new one may have the
    /// same term: its claim enters the log behind the last write of the lost one (D16).
    pub(super) fn elect(&self, mut mailbox: MutexGuard<'_, Mailbox>, term: Term) {
        if let Some(HostedParts { hosting, config, .. }) = self.hosted.as_ref().filter(|_| mailbox.is_lost) {
            let machine = Machine::hosted(config.clone(), hosting.admission);
            mailbox.machine = Some(machine.expect("the first machine had the same configuration"));
            (mailbox.is_lost, mailbox.has_tick) = (false, false);
        }
        mailbox.tell(Letter::Elected(term));
        self.wake(mailbox);
    }

    /// Takes an answer of the journal, unless the machine that has asked is lost.
    fn answered(me: &Weak<Self>, life: Life, take: impl FnOnce(&mut Mailbox)) {
        let Some(driver) = me.upgrade() else { return };
        let mut mailbox = driver.mailbox.lock();
        if mailbox.life == life {
            take(&mut mailbox);
            driver.wake(mailbox);
        }
    }

    fn count(&self, totals: Totals) {
        self.env.metrics.timestamps.inc_by(totals.timestamps);
        self.env.metrics.timestamp_windows.inc_by(totals.timestamp_windows);
        self.env.metrics.ids.inc_by(totals.ids);
        self.count_operators(&totals.placement);
    }

    fn count_operators(&self, totals: &placement::Totals) {
        let metrics = &self.env.metrics;
        for (event, count) in [
            (OperatorEvent::Created, totals.created),
            (OperatorEvent::Finished, totals.finished),
            (OperatorEvent::TimedOut, totals.timed_out),
            (OperatorEvent::Cancelled, totals.cancelled),
            (OperatorEvent::Replaced, totals.replaced),
        ] {
            metrics.operators[event].inc_by(count);
        }
        for scheduler in Scheduler::ALL {
            metrics.scheduled[scheduler_label(scheduler)].inc_by(totals.scheduled[scheduler as usize]);
        }
        metrics.orders.inc_by(totals.commands);
        metrics.operators_limited.inc_by(totals.limited);
        totals.lasted.iter().for_each(|lasted| metrics.operator_duration.observe(lasted.as_secs_f64()));
    }

    fn carry_out(&self, life: Life, effect: Effect) {
        match effect {
            Effect::Answer(answer) => answer.deliver(),
            Effect::Command(command) => {
                if let Some(sink) = self.commands.get() {
                    sink.command(command);
                }
            }
            Effect::Write { task, term, writes } => {
                let ended = self.begin_task(life);
                self.journal.write(term, writes, WriteDone::new(move |result| ended(Input::Written { task, result })));
            }
            Effect::Load { task } => {
                let ended = self.begin_task(life);
                self.journal.load(LoadDone::new(move |result| {
                    let result = result.unwrap_or_else(|error| Err(LoadError::Refused(error)));
                    ended(Input::Loaded { task, result });
                }));
            }
            Effect::Notice(notice) => notice.log(&self.env.logger),
            Effect::Serving { term } => {
                self.mailbox.lock().has_failed = false;
                self.env.metrics.is_leader.set(1);
                info!(self.env.logger, "coordinator serves"; "term" => term.0);
            }
            Effect::StoodDown => {
                self.env.metrics.is_leader.set(0);
                info!(self.env.logger, "coordinator serves no more");
            }
            Effect::Sealed(first) => {
                info!(self.env.logger, "coordinator is sealed: its records belong to the stores"; "region_id" => first.system.id.0);
                self.mailbox.lock().sealed = Some(first);
            }
            Effect::NotLoaded(cause) => {
                warn!(self.env.logger, "coordinator cannot read its records, and tries again"; "error" => cause);
            }
            Effect::Failed(error) => {
                self.mailbox.lock().has_failed = true;
                error!(self.env.logger, "coordinator failed"; "code" => %error.code(), "error" => %error);
            }
        }
    }

    /// Notes that a write or a load begins. The result takes its end.
    fn begin_task(&self, life: Life) -> impl FnOnce(Input) + Send + use<> {
        let me = self.me.clone();
        let now = self.env.clock.now();
        self.mailbox.lock().task_began = Some(now);
        move |end| Self::answered(&me, life, |mailbox| mailbox.task_ended(end))
    }
}

/// One thread's turn at the machine.
struct Turn<'a> {
    driver: &'a DriverState,
    machine: Option<Machine>,
    life: Life,
    effects: Vec<Effect>,
}

impl Turn<'_> {
    fn run(mut self) {
        let driver = self.driver;
        for steps in 0.. {
            let mut mailbox = driver.mailbox.lock();
            let is_over = steps == MAX_STEPS && driver.hosted.is_some();
            let work = if is_over { None } else { mailbox.next(&*driver.env.clock) };
            let Some(work) = work else {
                // Under the same lock, so that no letter is left.
                mailbox.machine = self.machine.take();
                if is_over {
                    driver.wake(mailbox);
                }
                return;
            };
            drop(mailbox);
            match work {
                Work::Confirm => self.confirm(),
                Work::Step(letter) => self.step(letter),
            }
        }
    }

    /// Asks whether the store still leads in the machine's term. All questions of this round have arrived before (C5).
    fn confirm(&self) {
        let hosted = self.driver.hosted.as_ref().expect("only the questions to a hosted coordinator wait for that");
        let term = self.machine.as_ref().expect("it is given back with the last letter").leadership();
        let me = self.driver.me.clone();
        let life = self.life;
        let clock = self.driver.env.clock.clone();
        let end = move |pass| DriverState::answered(&me, life, |mailbox| mailbox.confirmation_ended(pass, clock.now()));
        let Some(term) = term else { return end(Pass::Refused) };
        let done = ConfirmDone::new(move |result| end(result.map_or(Pass::Refused, |()| Pass::Confirmed(term))));
        hosted.journal.confirm(term, done);
    }

    fn step(&mut self, letter: Letter) {
        let driver = self.driver;
        let effects = &mut self.effects;
        let machine = self.machine.as_mut().expect("it is given back with the last letter");
        let at = driver.moment();
        match letter {
            Letter::Elected(term) => machine.step(Input::Elected { at, term }, effects),
            Letter::Input(input) => machine.step(input, effects),
            // The machine may have gone on to another term while the question waited.
            Letter::Question(question, pass) if !pass.holds_in(machine.leadership()) => {
                question.refuse(CoordinatorError::NotLeader);
            }
            Letter::Question(Question::Request(request), _) => machine.step(Input::Request { at, request }, effects),
            Letter::Question(Question::Query(look) | Question::LookUp(look), _) => look(machine.view(at)),
            Letter::Question(Question::Tick, _) => {
                machine.step(Input::Tick { at }, effects);
                if let (Some(watcher), Ok(view)) = (driver.after_ticks.get(), machine.view(at)) {
                    watcher(view);
                }
            }
        }
        driver.count(machine.drain_totals());
        effects.drain(..).for_each(|effect| driver.carry_out(self.life, effect));
    }
}

impl Drop for Turn<'_> {
    /// A machine that is still here was left by a panic. The waiting callers learn of it through their dropped replies.
    fn drop(&mut self) {
        if self.machine.is_some() {
            let letters = self.driver.mailbox.lock().lose_machine();
            match self.driver.hosted {
                Some(_) => {
                    error!(self.driver.env.logger, "coordinator panicked, and asks another store to take over")
                }
                None => {
                    error!(self.driver.env.logger, "coordinator panicked and no longer answers: restart it")
                }
            }
            drop(letters);
        }
    }
}
