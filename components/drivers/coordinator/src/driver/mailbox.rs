//! What waits for the machine, and in which order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use metadata::{CoordinatorError, FirstRecords, Input, Machine, Request, View};
use runtime::clock::Clock;
use types::{Instant, Term};

/// Most requests and queries in the mailbox; ends of writes and loads, and one tick, are always accepted.
pub const MAILBOX_CAPACITY: usize = 16 << 10;

/// How long a confirmation also holds for look-ups that arrive after it (C5).
const LOOK_UP_GRACE: Duration = Duration::from_secs(2);

pub(super) type Query = Box<dyn FnOnce(Result<View<'_>, CoordinatorError>) + Send>;

/// An input that can lead to an answer or an order, and so needs a confirmed leadership (C5, C12).
pub(super) enum Question {
    Request(Request),
    Query(Query),
    /// A query whose answer may be stale, such as a route.
    LookUp(Query),
    Tick,
}

impl Question {
    pub(super) fn is_for_timestamps(&self) -> bool {
        matches!(self, Self::Request(Request::Timestamps { .. } | Request::OwnTimestamps { .. }))
    }

    pub(super) fn refuse(self, error: CoordinatorError) {
        match self {
            Self::Request(request) => request.refuse(error).deliver(),
            Self::Query(look) | Self::LookUp(look) => look(Err(error)),
            Self::Tick => {}
        }
    }
}

/// Whether a question may reach the machine.
#[derive(Clone, Copy)]
pub(super) enum Pass {
    /// The single coordinator has no successor.
    Free,
    /// The store has led in this term after the question arrived, or shortly before a look-up.
    Confirmed(Term),
    Refused,
}

impl Pass {
    pub(super) fn holds_in(self, leadership: Option<Term>) -> bool {
        match self {
            Self::Free => true,
            Self::Confirmed(term) => leadership == Some(term),
            Self::Refused => false,
        }
    }
}

pub(super) enum Letter {
    Elected(Term),
    Input(Input),
    Question(Question, Pass),
}

pub(super) enum Work {
    /// Ask the journal, and then call [`Mailbox::confirmation_ended`].
    Confirm,
    Step(Letter),
}

/// Numbers the machines of one coordinator, so that the journal's answer to a lost machine reaches no later one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Life(u64);

#[derive(Default)]
pub(super) struct Queues {
    /// Questions that wait for the next confirmation.
    unconfirmed: Vec<Question>,
    /// Questions that had arrived when the confirmation under way began.
    confirming: Vec<Question>,
    /// Confirmed requests for timestamps. They go before all other letters (C6).
    timestamps: VecDeque<Letter>,
    letters: VecDeque<Letter>,
}

#[derive(Default)]
pub(super) struct Mailbox {
    queues: Queues,
    /// `None` while a thread steps the machine, and after the machine has panicked.
    pub(super) machine: Option<Machine>,
    pub(super) life: Life,
    /// Whether the machine has panicked. Its state is then unknown.
    pub(super) is_lost: bool,
    /// Whether the machine has failed in this term.
    pub(super) has_failed: bool,
    /// Whether a tick waits.
    pub(super) has_tick: bool,
    /// Whether a task is about to step the machine.
    pub(super) has_task: bool,
    /// The term in which the store of a hosted coordinator leads.
    pub(super) term: Option<Term>,
    /// When the write or the load under way began.
    pub(super) task_began: Option<Instant>,
    confirmation_began: Option<Instant>,
    /// The term and the end of the last confirmation, unless it has failed.
    confirmed: Option<(Term, Instant)>,
    pub(super) sealed: Option<Arc<FirstRecords>>,
}

impl Mailbox {
    pub(super) fn new(machine: Machine) -> Self {
        Self { machine: Some(machine), ..Self::default() }
    }

    pub(super) fn is_full(&self) -> bool {
        let Queues { unconfirmed, confirming, timestamps, letters } = &self.queues;
        unconfirmed.len() + confirming.len() + timestamps.len() + letters.len() >= MAILBOX_CAPACITY
    }

    /// Since when the coordinator waits for its store.
    pub(super) fn waits_since(&self) -> Option<Instant> {
        self.task_began.into_iter().chain(self.confirmation_began).min()
    }

    /// Takes news of the leadership, which a lost machine does not need.
    pub(super) fn tell(&mut self, letter: Letter) {
        if !self.is_lost {
            self.queues.letters.push_back(letter);
        }
    }

    pub(super) fn ask(&mut self, question: Question, needs_confirmation: bool, clock: &dyn Clock) {
        let pass = match (&question, self.confirmed) {
            _ if !needs_confirmation => Pass::Free,
            // It would wait for two confirmations, and on slow disks each one takes several syncs.
            (Question::LookUp(_), Some((term, at)))
                if self.confirmation_began.is_some() && clock.now() < at + LOOK_UP_GRACE =>
            {
                Pass::Confirmed(term)
            }
            _ => return self.queues.unconfirmed.push(question),
        };
        self.queues.letters.push_back(Letter::Question(question, pass));
    }

    pub(super) fn task_ended(&mut self, end: Input) {
        self.task_began = None;
        self.queues.letters.push_back(Letter::Input(end));
    }

    pub(super) fn confirmation_ended(&mut self, pass: Pass, now: Instant) {
        self.confirmation_began = None;
        self.confirmed = if let Pass::Confirmed(term) = pass { Some((term, now)) } else { None };
        let Queues { confirming, timestamps, letters, .. } = &mut self.queues;
        for question in confirming.drain(..) {
            let queue = if question.is_for_timestamps() { &mut *timestamps } else { &mut *letters };
            queue.push_back(Letter::Question(question, pass));
        }
    }

    /// One confirmation is under way at a time. A question that arrives meanwhile waits for the next one (C5).
    pub(super) fn next(&mut self, clock: &dyn Clock) -> Option<Work> {
        let queues = &mut self.queues;
        if !queues.unconfirmed.is_empty() && self.confirmation_began.is_none() {
            self.confirmation_began = Some(clock.now());
            std::mem::swap(&mut queues.unconfirmed, &mut queues.confirming);
            return Some(Work::Confirm);
        }
        let letter = queues.timestamps.pop_front().or_else(|| queues.letters.pop_front())?;
        if matches!(letter, Letter::Question(Question::Tick, _)) {
            self.has_tick = false;
        }
        Some(Work::Step(letter))
    }

    /// Returns all that waited. It must be dropped without the lock, because dropped replies call their callers.
    pub(super) fn lose_machine(&mut self) -> Queues {
        let queues = std::mem::take(&mut self.queues);
        let life = Life(self.life.0 + 1);
        let term = self.term;
        let has_task = self.has_task;
        *self = Self { life, term, has_task, is_lost: true, sealed: self.sealed.take(), ..Self::default() };
        queues
    }
}
