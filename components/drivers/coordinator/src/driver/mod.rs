//! Runs the machine: one mailbox, one thread at a time, no thread of its own.
//!
//! A caller puts its input into the mailbox. If no other caller steps the machine at this moment, this caller does,
//! until the mailbox is empty. It takes the machine out of its lock first, so no lock is held during steps and effects.
//! If another caller already steps the machine, this caller leaves its input there and returns. So effects keep their
//! order, an immediate result (such as a refused write) is just the next input, and a timestamp needs no switch between
//! threads.
//!
//! A hosted coordinator has successors, and shares its store with users. Invariants:
//! - **C5.** A request, a query or a tick reaches the machine only after a confirmation of the leadership that began
//!   after its arrival, for exactly the machine's term. Under a lease the confirmation ends within the caller's turn.
//! - **C6.** Store threads only post to the mailbox, and a task steps for them. Timestamps go first.
//! - A machine that has failed or panicked is replaced in the store's next term. After a panic it is also replaced when
//!   no other store takes over.

mod env;
mod gauges;
pub mod journal;
pub mod leadership;
mod mailbox;
mod ticker;
mod turn;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

pub use env::{CommandSink, CoordinatorEnv, HandOver, Hosting};
pub use mailbox::MAILBOX_CAPACITY;
use metadata::{CoordinatorConfig, CoordinatorError, FirstRecords, Input, Machine, Request, View};
use parking_lot::Mutex;
use region::Role;
use store::RegionView;
use types::{Instant, Term};

use self::gauges::set_gauges;
use self::journal::{Journal, ReplicatedJournal};
use self::mailbox::{Letter, Mailbox, Query, Question};
use self::turn::{DriverState, HostedParts};

/// How long a hosted coordinator holds the look-up of a key without a route (C9).
pub const ROUTE_TIMEOUT: Duration = Duration::from_millis(1500);

/// The time between two attempts of a held query.
const QUERY_PAUSE: Duration = Duration::from_millis(20);

type Condition = Box<dyn Fn(View<'_>) -> bool + Send>;

/// A coordinator at work; cheap to clone. Nothing here blocks for long: a call may step the machine for other callers.
#[derive(Clone)]
pub struct Coordinator(Arc<DriverState>);

/// A coordinator that others own.
#[derive(Clone)]
pub struct WeakCoordinator(Weak<DriverState>);

impl WeakCoordinator {
    /// The coordinator, while it has an owner.
    pub fn upgrade(&self) -> Option<Coordinator> {
        self.0.upgrade().map(Coordinator)
    }
}

impl Coordinator {
    /// The single coordinator, whose records are in `journal`. It serves once it is told that it leads.
    ///
    /// # Errors
    /// [`CoordinatorError::Config`].
    pub fn new(
        config: CoordinatorConfig,
        journal: impl Journal,
        env: CoordinatorEnv,
    ) -> Result<Self, CoordinatorError> {
        Ok(Self::assemble(Machine::new(config)?, Arc::new(journal), env, None))
    }

    /// The coordinator of a store that may come to lead the system region. It serves once it is told that the store
    /// leads, and then ticks by itself. Store threads may call [`elected`](Self::elected), [`deposed`](Self::deposed)
    /// and [`region_changed`](Self::region_changed), and nothing else.
    ///
    /// # Errors
    /// [`CoordinatorError::Config`].
    pub fn hosted(
        config: CoordinatorConfig,
        journal: impl ReplicatedJournal,
        env: CoordinatorEnv,
        hosting: Hosting,
    ) -> Result<Self, CoordinatorError> {
        let machine = Machine::hosted(config.clone(), hosting.admission)?;
        let journal = Arc::new(journal);
        let hosted = HostedParts { hosting, journal: journal.clone(), config };
        Ok(Self::assemble(machine, journal, env, Some(hosted)))
    }

    fn assemble(machine: Machine, journal: Arc<dyn Journal>, env: CoordinatorEnv, hosted: Option<HostedParts>) -> Self {
        let mailbox = Mutex::new(Mailbox::new(machine));
        let commands = OnceLock::new();
        let after_ticks = OnceLock::new();
        Self(Arc::new_cyclic(|me| DriverState { mailbox, journal, env, hosted, commands, after_ticks, me: me.clone() }))
    }

    /// A reference that does not keep the coordinator and its store alive.
    pub fn downgrade(&self) -> WeakCoordinator {
        WeakCoordinator(Arc::downgrade(&self.0))
    }

    /// From now on, sends commands at once through `sink`. Before this call, commands wait for the heartbeats of their
    /// regions.
    ///
    /// # Panics
    /// When there is one already.
    pub fn send_commands_by(&self, sink: Arc<dyn CommandSink>) {
        assert!(self.0.commands.set(sink).is_ok(), "one way for commands to a coordinator");
    }

    /// The region's peer here leads in a term.
    pub fn elected(&self, term: Term) {
        let mut mailbox = self.0.mailbox.lock();
        if self.0.hosted.is_some() {
            if mailbox.term >= Some(term) {
                return;
            }
            (mailbox.term, mailbox.has_failed) = (Some(term), false);
        }
        self.0.elect(mailbox, term);
        if let Some(executor) = self.0.hosted.as_ref().map(|hosted| &hosted.hosting.executor) {
            executor.spawn(Box::pin(ticker::lead(self.0.me.clone(), Arc::clone(executor), term)));
        }
    }

    /// The region's peer here leads no more.
    pub fn deposed(&self) {
        let mut mailbox = self.0.mailbox.lock();
        let term = mailbox.term.take();
        if term.is_some() || self.0.hosted.is_none() {
            mailbox.tell(Letter::Input(Input::Deposed));
            self.0.wake(mailbox);
        }
    }

    /// Takes a change of the region's role here. Changes are handed in as they come: see
    /// [`Leadership`](crate::Leadership).
    pub fn region_changed(&self, view: &RegionView) {
        match view.role {
            Role::Leader => self.elected(view.term),
            Role::Follower | Role::PreCandidate | Role::Candidate => self.deposed(),
        }
    }

    /// Asks for something; the answer comes by the request's reply, perhaps before this returns.
    pub fn request(&self, request: impl Into<Request>) {
        self.ask(Question::Request(request.into()));
    }

    /// Lets the single coordinator's schedulers work, and pauses end. Call it every [`placement::TICK`]. Does nothing
    /// while an earlier tick still waits in the mailbox.
    pub fn tick(&self) {
        let tick_waits = std::mem::replace(&mut self.0.mailbox.lock().has_tick, true);
        if !tick_waits {
            self.ask(Question::Tick);
        }
    }

    /// Whether a step has panicked. The single coordinator then answers nothing, and its process should end.
    pub fn has_panicked(&self) -> bool {
        self.0.mailbox.lock().is_lost
    }

    /// The first records of the system region, once the single coordinator has loaded its
    /// [seal](metadata::Change::Seal).
    pub fn sealed(&self) -> Option<Arc<FirstRecords>> {
        self.0.mailbox.lock().sealed.clone()
    }

    /// Looks at the state as it is now. `look` is called once, perhaps before this returns, on any thread that steps
    /// the machine: it must be short and must not block. It is dropped uncalled when the coordinator is lost.
    pub fn query(&self, look: impl FnOnce(Result<View<'_>, CoordinatorError>) + Send + 'static) {
        self.ask(Question::Query(Box::new(look)));
    }

    /// A [`query`](Self::query) for what may be stale, such as a route. It need not wait for a slow quorum (C5).
    pub fn look_up(&self, look: impl FnOnce(Result<View<'_>, CoordinatorError>) + Send + 'static) {
        self.ask(Question::LookUp(Box::new(look)));
    }

    /// A [`look_up`](Self::look_up) that a hosted coordinator holds until `is_found`, but no longer than `timeout`. A
    /// new leader has no routes until the regions report (C9). The single coordinator does not wait.
    pub fn query_when(
        &self,
        timeout: Duration,
        is_found: impl Fn(View<'_>) -> bool + Send + 'static,
        look: impl FnOnce(Result<View<'_>, CoordinatorError>) + Send + 'static,
    ) {
        self.query_until(self.0.env.clock.now() + timeout, Box::new(is_found), Box::new(look));
    }

    fn query_until(&self, deadline: Instant, is_found: Condition, look: Query) {
        let Some(hosted) = &self.0.hosted else { return self.ask(Question::Query(look)) };
        let me = self.downgrade();
        let executor = Arc::clone(&hosted.hosting.executor);
        self.look_up(move |view| match view {
            Ok(view) if view.now() < deadline && !is_found(view) => {
                let pause = executor.sleep_until(executor.now() + QUERY_PAUSE);
                executor.spawn(Box::pin(async move {
                    pause.await;
                    if let Some(coordinator) = me.upgrade() {
                        coordinator.query_until(deadline, is_found, look);
                    }
                }));
            }
            view => look(view),
        });
    }

    /// For checkers: looks at the state at once, without a confirmation and without a step. So the state may be that of
    /// a deposed leader. While a thread steps the machine, the view is `NotLeader`. `look` must not call the
    /// coordinator.
    pub fn peek<T>(&self, look: impl FnOnce(Result<View<'_>, CoordinatorError>) -> T) -> T {
        let at = self.0.moment();
        let mailbox = self.0.mailbox.lock();
        look(mailbox.machine.as_ref().map_or(Err(CoordinatorError::NotLeader), |machine| machine.view(at)))
    }

    /// For checkers: from now on, `watcher` sees the state right after each tick of a machine that serves.
    ///
    /// # Panics
    /// When there is one already.
    pub fn after_ticks(&self, watcher: Box<dyn Fn(View<'_>) + Send + Sync>) {
        assert!(self.0.after_ticks.set(watcher).is_ok(), "one watcher of ticks to a coordinator");
    }

    /// Updates the gauges of stores, regions and schedulers. Call it before the metrics are read.
    pub fn refresh_gauges(&self) {
        let metrics = Arc::clone(&self.0.env.metrics);
        self.query(move |view| set_gauges(&metrics, view.ok()));
    }

    fn ask(&self, question: Question) {
        let is_hosted = self.0.hosted.is_some();
        let mut mailbox = self.0.mailbox.lock();
        let refusal = if mailbox.is_lost {
            is_hosted.then_some(CoordinatorError::NotLeader)
        } else if mailbox.is_full() && !matches!(question, Question::Tick) {
            Some(CoordinatorError::Busy { queue: "the mailbox" })
        } else {
            mailbox.ask(question, is_hosted, &*self.0.env.clock);
            return self.0.run(mailbox);
        };
        // A reply calls its caller, also when it is dropped, and the caller may ask again.
        drop(mailbox);
        if let Some(error) = refusal {
            question.refuse(error);
        }
    }
}
