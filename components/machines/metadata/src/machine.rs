//! The coordinator's state machine: the phases of a leadership, the one write that is under way, and what follows from
//! the write's result.
//!
//! ```text
//! Idle ── leads ──▶ Claiming ── claim applied ──▶ Loading ── loaded ──▶ Opening ── bound written ──▶ Serving
//!   ▲                  │                            │                      │                          │
//!   └── deposed, or the write or the read failed ───┴──────────────────────┴──────────────────────────┘
//! ```
//!
//! The claim is a write in the leadership's own term. After it is applied, every earlier write is either applied or
//! will never be. So the linearizable read that follows sees all of them (D16). This read must find this claim. If it
//! finds another one, another coordinator leads now. Otherwise the leader writes a new *bound*, below which it gives
//! timestamps from memory, and begins to serve.
//!
//! If the leader fails to load the state, it tries again at the next request, which it refuses. After an error of the
//! state engine, which may be temporary, it waits one second before that. A *hosted* machine (one that runs inside a
//! store) also tries at each tick.
//!
//! A *seal* is the record by which the *single* coordinator (a process of its own) gives its records to the stores'
//! *system region*, for good. A machine that has written its seal stands down, and loads its records again. So it
//! reaches the phase `Sealed` in the same way with or without a restart.

use std::sync::Arc;
use std::time::Duration;

use placement::RegionCommand;
use types::{Instant, RequestError, Term};

use crate::contract::config::{Admission, CoordinatorConfig};
use crate::contract::error::CoordinatorError;
use crate::contract::notice::Notice;
use crate::contract::request::{Answer, Held, Moment, Request};
use crate::contract::totals::Totals;
use crate::leader::{Leader, Plan};
use crate::records::first_records::{self, FirstRecords};
use crate::records::meta::{self, Meta};
use crate::records::record::{RawRecord, Record, RecordWrite};
use crate::view::View;

/// The pause between an error of the state engine and the next attempt to load the records. Without it, each request
/// would cause a write and a read on a disk that stays broken.
const RELOAD_PAUSE: Duration = Duration::from_secs(1);

/// The number of a write or a load, by which the machine matches a result with its task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskNumber(pub u64);

/// An event that the driver gives to the machine.
#[derive(Debug)]
pub enum Input {
    /// The local peer of the coordinator's region leads in a term. A repetition for the same term changes nothing.
    Elected {
        /// The time of the event.
        at: Moment,
        /// The term.
        term: Term,
    },
    /// The local peer of the coordinator's region no longer leads.
    Deposed,
    /// A request has arrived.
    Request {
        /// The time of the request.
        at: Moment,
        /// The request.
        request: Request,
    },
    /// A tick, which comes every [`placement::TICK`]. In a machine that serves, the schedulers work and their pauses
    /// end. A hosted machine that leads but does not serve tries to load its records again.
    Tick {
        /// The time of the tick.
        at: Moment,
    },
    /// A write has ended. The driver must report each write exactly once, even one from an earlier leadership.
    Written {
        /// The number of the write.
        task: TaskNumber,
        /// Whether the write was applied.
        result: Result<(), RequestError>,
    },
    /// A load ended.
    Loaded {
        /// The number of the load.
        task: TaskNumber,
        /// All records of the coordinator's region.
        result: Result<Vec<RawRecord>, LoadError>,
    },
}

/// The region could not be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadError {
    /// The read was refused.
    Refused(RequestError),
    /// The state engine failed, with this error text.
    Engine(String),
}

/// An action that the machine asks its driver for. The driver carries out the effects in their order.
#[derive(Debug)]
pub enum Effect {
    /// Write to the coordinator's region, atomically. The write must be refused if the region is in another term than
    /// `term`.
    Write {
        /// The number to return in [`Input::Written`].
        task: TaskNumber,
        /// The term in which this machine leads.
        term: Term,
        /// What to write.
        writes: Vec<RecordWrite>,
    },
    /// Read all records of the coordinator's region, linearizably.
    Load {
        /// The number to return in [`Input::Loaded`].
        task: TaskNumber,
    },
    /// Send an answer.
    Answer(Answer),
    /// Send a command to a region's leader, outside of the answer to a heartbeat. If the command is lost, the answer to
    /// the region's next heartbeat repeats it.
    Command(RegionCommand),
    /// Write a notice to the log.
    Notice(Notice),
    /// The machine serves from now on.
    Serving {
        /// The term in which the machine serves.
        term: Term,
    },
    /// The machine serves no more.
    StoodDown,
    /// The machine has loaded a seal, and never serves again. The first voters of the system region must get these
    /// records.
    Sealed(Arc<FirstRecords>),
    /// The state engine failed, with this error text, while the records were read. The machine will read them again.
    NotLoaded(String),
    /// The machine cannot continue, and answers every request with this error.
    Failed(CoordinatorError),
}

#[derive(Debug)]
enum Phase {
    /// The machine does not lead, or it leads and waits for the next attempt to claim.
    Idle,
    /// The write of the claim is under way.
    Claiming { term: Term },
    /// The claim is applied, and the read of the records is under way.
    Loading { term: Term, task: TaskNumber },
    /// The records are loaded, and the write of the first bound for timestamps is under way.
    Opening(Box<Leader>),
    /// The machine answers requests.
    Serving(Box<Leader>),
    /// The records now belong to a system region, and this machine never serves again.
    Sealed,
    /// The machine has failed. The single coordinator stays so for ever, and a hosted one until its next term.
    Failed(CoordinatorError),
}

#[derive(Debug)]
enum Purpose {
    Claim,
    /// The first write after the load. Holds the state after the write.
    Open(Box<Meta>),
    /// A later write. Holds the state after the write, and the answers that wait for the write.
    Change(Box<Meta>, Vec<Held>),
}

#[derive(Debug)]
struct Flight {
    task: TaskNumber,
    term: Term,
    purpose: Purpose,
}

/// The coordinator without IO, clocks and threads.
#[derive(Debug)]
pub struct Machine {
    config: CoordinatorConfig,
    /// Which new stores a hosted coordinator admits. `None` for the single coordinator.
    admission: Option<Admission>,
    /// The term in which the local peer of the coordinator's region leads.
    leadership: Option<Term>,
    phase: Phase,
    /// The one write that has not ended. It may outlive the leadership that began it.
    flight: Option<Flight>,
    next_task: TaskNumber,
    /// The time of the newest input that carried a time.
    latest: Moment,
    /// The machine begins no claim before this time, because the state engine has just failed.
    rests_until: Instant,
}

impl Machine {
    /// Creates a single coordinator that does not lead yet.
    ///
    /// # Errors
    /// [`CoordinatorError::Config`].
    pub fn new(config: CoordinatorConfig) -> Result<Self, CoordinatorError> {
        config.validate()?;
        Ok(Self {
            config,
            admission: None,
            leadership: None,
            phase: Phase::Idle,
            flight: None,
            next_task: TaskNumber(1),
            latest: Moment::default(),
            rests_until: Instant::ORIGIN,
        })
    }

    /// Creates a hosted coordinator that does not lead yet. Its driver must confirm the leadership before each request,
    /// view and tick. Otherwise a deposed leader could give stale answers (C5).
    ///
    /// # Errors
    /// [`CoordinatorError::Config`].
    pub fn hosted(config: CoordinatorConfig, admission: Admission) -> Result<Self, CoordinatorError> {
        Ok(Self { admission: Some(admission), ..Self::new(config)? })
    }

    /// Returns the term in which the machine was elected. If the machine serves, it has loaded its records in this
    /// term.
    pub fn leadership(&self) -> Option<Term> {
        self.leadership
    }

    /// Handles one input, and pushes the resulting effects.
    pub fn step(&mut self, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Elected { at, term } => {
                self.latest = at;
                self.elected(term, effects);
            }
            Input::Deposed => {
                self.leadership = None;
                self.stand_down(&CoordinatorError::NotLeader, effects);
            }
            Input::Request { at, request } => self.request(at, request, effects),
            Input::Tick { at } => self.tick(at, effects),
            Input::Written { task, result } => self.written(task, result, effects),
            Input::Loaded { task, result } => self.loaded(task, result, effects),
        }
        if let Phase::Serving(leader) = &mut self.phase {
            effects.extend(leader.notices.drain(..).map(Effect::Notice));
        }
    }

    /// Returns a read-only view of the state at the time `at`.
    ///
    /// # Errors
    /// `NotLeader` or `Failed`.
    pub fn view(&self, at: Moment) -> Result<View<'_>, CoordinatorError> {
        match &self.phase {
            Phase::Serving(leader) => Ok(View::new(leader, &self.config, at)),
            Phase::Failed(error) => Err(error.clone()),
            _ => Err(CoordinatorError::NotLeader),
        }
    }

    /// Returns the counters since the last call, for metrics, and resets them.
    pub fn drain_totals(&mut self) -> Totals {
        match &mut self.phase {
            Phase::Serving(leader) => {
                let placement = leader.placement.drain_totals();
                Totals { placement, ..std::mem::take(&mut leader.totals) }
            }
            _ => Totals::default(),
        }
    }

    fn elected(&mut self, term: Term, effects: &mut Vec<Effect>) {
        if self.leadership != Some(term) {
            self.leadership = Some(term);
            if self.admission.is_some() && matches!(self.phase, Phase::Failed(_)) {
                self.phase = Phase::Idle;
            }
            self.stand_down(&CoordinatorError::NotLeader, effects);
            self.claim(effects);
        }
    }

    /// Drops the whole state (D16), and refuses the waiting callers. Callers that wait for the write under way get
    /// their answer when it ends.
    fn stand_down(&mut self, error: &CoordinatorError, effects: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Failed(_) | Phase::Sealed) {
            return;
        }
        if let Phase::Serving(mut leader) = std::mem::replace(&mut self.phase, Phase::Idle) {
            let mut answers = Vec::new();
            leader.refuse_waiting(error, &mut answers);
            effects.extend(answers.into_iter().map(Effect::Answer));
            effects.push(Effect::StoodDown);
        }
    }

    fn fail(&mut self, error: CoordinatorError, effects: &mut Vec<Effect>) {
        self.stand_down(&error, effects);
        effects.push(Effect::Failed(error.clone()));
        self.phase = Phase::Failed(error);
    }

    /// Begins a claim if the machine leads and is idle. A claim waits for the write that is under way, because the read
    /// after the claim must see that write.
    fn claim(&mut self, effects: &mut Vec<Effect>) {
        if self.latest.now < self.rests_until {
            return;
        }
        if let (Phase::Idle, Some(term), None) = (&self.phase, self.leadership, &self.flight) {
            self.phase = Phase::Claiming { term };
            self.write(term, vec![Record::Claim(term).put()], Purpose::Claim, effects);
        }
    }

    fn load(&mut self, term: Term, effects: &mut Vec<Effect>) {
        let task = self.take_task();
        self.phase = Phase::Loading { term, task };
        effects.push(Effect::Load { task });
    }

    fn take_task(&mut self) -> TaskNumber {
        let task = self.next_task;
        self.next_task = TaskNumber(task.0 + 1);
        task
    }

    fn write(&mut self, term: Term, writes: Vec<RecordWrite>, purpose: Purpose, effects: &mut Vec<Effect>) {
        assert!(self.flight.is_none(), "one write is under way at a time");
        let task = self.take_task();
        self.flight = Some(Flight { task, term, purpose });
        effects.push(Effect::Write { task, term, writes });
    }

    fn request(&mut self, at: Moment, request: Request, effects: &mut Vec<Effect>) {
        self.latest = at;
        match &mut self.phase {
            Phase::Serving(leader) => {
                effects.extend(leader.take(&self.config, at, request).map(Effect::Answer));
                // The coordinator's records have upper bounds for all ids and timestamps that it has given. If a store
                // reports a higher id or timestamp, the records are out of date, as after a start on an old copy, and
                // `outdated` is set. Check that before any command is sent, because the commands may then have ids that
                // were given before.
                if let Some(error) = leader.outdated.take() {
                    return self.fail(error, effects);
                }
                effects.extend(leader.commands.drain(..).map(Effect::Command));
                self.write_next(effects);
            }
            Phase::Failed(error) => effects.push(Effect::Answer(request.refuse(error.clone()))),
            _ => {
                effects.push(Effect::Answer(request.refuse(CoordinatorError::NotLeader)));
                self.claim(effects);
            }
        }
    }

    fn tick(&mut self, at: Moment, effects: &mut Vec<Effect>) {
        self.latest = at;
        if let Phase::Serving(leader) = &mut self.phase {
            leader.follow_clock(at);
            leader.tick(at.now);
            effects.extend(leader.commands.drain(..).map(Effect::Command));
            self.write_next(effects);
        } else if self.admission.is_some() {
            self.claim(effects);
        }
    }

    /// Begins the next write, if none is under way and there is something to write.
    fn write_next(&mut self, effects: &mut Vec<Effect>) {
        while let (Phase::Serving(leader), None) = (&mut self.phase, &self.flight) {
            let term = leader.term;
            let Some(Plan { writes, meta, held }) = leader.plan_write(&self.config, self.latest) else { return };
            if writes.is_empty() {
                assert_eq!(meta, leader.meta, "what changes the state is written");
                effects.extend(held.into_iter().map(|held| Effect::Answer(held.release(Ok(())))));
                continue;
            }
            self.write(term, writes, Purpose::Change(Box::new(meta), held), effects);
        }
    }

    fn written(&mut self, task: TaskNumber, result: Result<(), RequestError>, effects: &mut Vec<Effect>) {
        let flight = self.flight.take().expect("only a write that is under way can end");
        assert_eq!(flight.task, task, "one write is under way at a time");
        let result = result.map_err(CoordinatorError::from);
        match flight.purpose {
            Purpose::Claim => self.claimed(result, effects),
            Purpose::Open(meta) => self.opened(*meta, result, effects),
            Purpose::Change(meta, held) => self.changed(flight.term, *meta, held, result, effects),
        }
    }

    fn claimed(&mut self, result: Result<(), CoordinatorError>, effects: &mut Vec<Effect>) {
        match (&self.phase, result) {
            (Phase::Claiming { term }, Ok(())) => {
                let term = *term;
                self.load(term, effects);
            }
            (Phase::Claiming { .. }, Err(_)) => self.phase = Phase::Idle,
            _ => self.claim(effects),
        }
    }

    fn loaded(&mut self, task: TaskNumber, result: Result<Vec<RawRecord>, LoadError>, effects: &mut Vec<Effect>) {
        let term = match self.phase {
            Phase::Loading { term, task: expected } if expected == task => term,
            _ => return,
        };
        self.phase = Phase::Idle;
        let records = match result {
            Ok(records) => records,
            Err(LoadError::Refused(_)) => return,
            Err(LoadError::Engine(cause)) => {
                self.rests_until = self.latest.now + RELOAD_PAUSE;
                return effects.push(Effect::NotLoaded(cause));
            }
        };
        match meta::load(&records, self.latest.now) {
            Err(error) => self.fail(error, effects),
            Ok(loaded) if loaded.claim != Some(term) => {}
            Ok(loaded) => {
                if let Err(error) = self.open(term, loaded.meta, &records, effects) {
                    self.fail(error, effects);
                }
            }
        }
    }

    fn open(
        &mut self,
        term: Term,
        meta: Option<Meta>,
        records: &[RawRecord],
        effects: &mut Vec<Effect>,
    ) -> Result<(), CoordinatorError> {
        if let Some(system) = meta.as_ref().and_then(|meta| meta.sealed.clone()) {
            effects.push(Effect::Sealed(Arc::new(first_records::for_move_in(system, records)?)));
            self.phase = Phase::Sealed;
            return Ok(());
        }
        let (leader, plan) = Leader::open(&self.config, self.admission, meta, term, self.latest)?;
        self.phase = Phase::Opening(Box::new(leader));
        self.write(term, plan.writes, Purpose::Open(Box::new(plan.meta)), effects);
        Ok(())
    }

    fn opened(&mut self, meta: Meta, result: Result<(), CoordinatorError>, effects: &mut Vec<Effect>) {
        match (std::mem::replace(&mut self.phase, Phase::Idle), result) {
            (Phase::Opening(mut leader), Ok(())) => {
                leader.adopt(&self.config, self.latest.now, meta, &mut Vec::new());
                effects.push(Effect::Serving { term: leader.term });
                self.phase = Phase::Serving(leader);
                self.write_next(effects);
            }
            (Phase::Opening(_), Err(_)) => {}
            (phase, _) => {
                self.phase = phase;
                self.claim(effects);
            }
        }
    }

    fn changed(
        &mut self,
        term: Term,
        meta: Meta,
        held: Vec<Held>,
        result: Result<(), CoordinatorError>,
        effects: &mut Vec<Effect>,
    ) {
        effects.extend(held.into_iter().map(|held| Effect::Answer(held.release(result.clone()))));
        let Phase::Serving(leader) = &mut self.phase else { return self.claim(effects) };
        assert_eq!(leader.term, term, "a new leadership begins after the last one's write has ended");
        let mut answers = Vec::new();
        match result {
            Ok(()) if meta.sealed == leader.meta.sealed => {
                leader.adopt(&self.config, self.latest.now, meta, &mut answers)
            }
            // Nothing was written, and the state in memory is unchanged, so the leadership goes on. All waiting callers
            // are refused too, and only the next request or tick tries again. An immediate retry could loop for ever,
            // because a stopping store refuses each write at once.
            Err(error @ CoordinatorError::NotWritten(_)) => {
                leader.abandon_plan(self.latest.now);
                leader.refuse_waiting(&error, &mut answers);
                effects.extend(answers.into_iter().map(Effect::Answer));
                return;
            }
            // The write has an unknown outcome, or was a seal. Load the records again to learn the true state.
            Ok(()) | Err(_) => {
                self.stand_down(&CoordinatorError::NotLeader, effects);
                return self.claim(effects);
            }
        }
        effects.extend(answers.into_iter().map(Effect::Answer));
        self.write_next(effects);
    }
}
