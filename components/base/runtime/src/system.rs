//! A set of actors and the queue of those that have work.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use std::sync::Arc;
use std::task::{Wake, Waker};

use observe::SystemMetrics;
use parking_lot::{Condvar, Mutex, MutexGuard, RwLock};
use rustc_hash::FxHashMap;
use types::prefetch::{self, Depth};

use crate::mailbox::{Mailbox, Notify};
use crate::wakes;

/// Most passes over the actors of one round. The round's first message waits for all of them.
const MOST_PASSES: usize = 4;

/// A poller that takes a mailbox off the run queue asks the processor for the one that is so many places behind it.
const MAILBOXES_AHEAD: usize = 4;

/// Something that handles messages, one poller at a time.
pub trait Actor: Send + 'static {
    /// What is sent to it.
    type Message: Send + 'static;

    /// Whether the actor expects no message soon. Its empty mailbox then frees its memory.
    fn is_asleep(&self) -> bool {
        false
    }

    /// Whether messages of [`System::send_lazily`] may wait for the actor's next round. The actor must be sure of such
    /// a round. Asked at the end of each round.
    fn is_patient(&self) -> bool {
        false
    }

    /// The actor's turn comes soon: see [`prefetch::upcoming`].
    fn prefetch(&self, _: Depth) {}
}

/// Why a message was not accepted; gives it back.
#[derive(PartialEq, Eq, thiserror::Error)]
pub enum SendError<M> {
    /// No actor has this id.
    #[error("no actor has this id; look up where it lives now")]
    Unknown(M),
    /// The actor, or the whole system, is closed.
    #[error("the actor is closed; nothing sent to it is handled any more")]
    Closed(M),
    /// The mailbox is at its bound.
    #[error("the actor's mailbox is full; send again later")]
    Full(M),
}

impl<M> SendError<M> {
    /// The message that was not accepted.
    pub fn into_inner(self) -> M {
        match self {
            Self::Unknown(message) | Self::Closed(message) | Self::Full(message) => message,
        }
    }
}

impl<M> fmt::Debug for SendError<M> {
    /// Names the reason only: few messages can be printed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown(_) => "Unknown",
            Self::Closed(_) => "Closed",
            Self::Full(_) => "Full",
        })
    }
}

/// What a poller does with the actors of a round. Each poller has its own.
///
/// A panic in here is the handler's business: catch it where the state that it leaves is known. One that gets out
/// closes the actors of the round, and under [`System::run`] the whole system, so that no sender waits for an answer
/// for ever.
pub trait Handler<A: Actor> {
    /// By how much the next round may exceed the bounds of [`SystemConfig`], as a factor of at least 1. While
    /// [`end`](Self::end) takes long, larger rounds keep a message from waiting for many ends.
    fn round_factor(&self) -> usize {
        1
    }

    /// A round begins.
    fn begin(&mut self) {}

    /// Handles messages of one actor, oldest first. Messages that stay in `inbox` return to the front of the actor's
    /// queue.
    ///
    /// Messages that the handler sends here wake their pollers [together](wakes::together), at the end of the pass over
    /// the actors.
    fn handle(&mut self, actor: &mut A, inbox: &mut Vec<A::Message>);

    /// A pass over the actors has ended. Returns whether the messages that came meanwhile shall join the round, to
    /// share an expensive [`end`](Self::end). An actor may then be handled again. The round's bounds hold for all
    /// passes together.
    fn wants_more(&mut self) -> bool {
        false
    }

    /// Ends the round, once for all of its actors, which stand in the order in which they were handled: the place for
    /// IO. May step the actors again; must not change their places. An actor and the one that replaced it under the
    /// same id can be in one round: tell them apart by their place, not by their id.
    fn end(&mut self, actors: &mut [Box<A>]);
}

/// The bounds of a system. None may be zero.
#[derive(Clone, Copy, Debug)]
pub struct SystemConfig {
    /// Messages that wait for one actor; [`System::force_send`] goes beyond.
    pub mailbox_capacity: usize,
    /// Actors in one round.
    pub actors_per_round: usize,
    /// Messages that one actor handles in one round.
    pub messages_per_round: usize,
}

struct Mailboxes<A: Actor> {
    by_id: FxHashMap<u64, Arc<Mailbox<A>>>,
    stopped: bool,
}

struct RunQueue<A: Actor> {
    waiting: VecDeque<Arc<Mailbox<A>>>,
    stopped: bool,
}

/// Idle pollers wait here.
#[derive(Default)]
struct HasWork(Condvar);

impl Wake for HasWork {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.notify_one();
    }
}

/// A set of actors, their mailboxes, and the run queue of those that have work. See the crate's documentation.
///
/// No lock is held while code of the user runs, with one exception: `pick` of [`System::poll_picking`].
pub struct System<A: Actor> {
    name: String,
    config: SystemConfig,
    metrics: SystemMetrics,
    mailboxes: RwLock<Mailboxes<A>>,
    run_queue: Mutex<RunQueue<A>>,
    has_work: Arc<HasWork>,
    /// Wakes one poller.
    waker: Waker,
}

impl<A: Actor> System<A> {
    /// A system without actors. The name is for threads and messages.
    ///
    /// # Panics
    /// When a bound is zero: nothing would ever be handled.
    pub fn new(name: impl Into<String>, config: SystemConfig, metrics: SystemMetrics) -> Arc<Self> {
        assert!(
            config.mailbox_capacity > 0 && config.actors_per_round > 0 && config.messages_per_round > 0,
            "a bound of zero lets nothing through: {config:?}"
        );
        let has_work = Arc::new(HasWork::default());
        Arc::new(Self {
            name: name.into(),
            config,
            metrics,
            mailboxes: RwLock::new(Mailboxes { by_id: FxHashMap::default(), stopped: false }),
            run_queue: Mutex::new(RunQueue { waiting: VecDeque::new(), stopped: false }),
            waker: Arc::clone(&has_work).into(),
            has_work,
        })
    }

    /// The system's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Adds an actor. An older one of the same id is closed, with its messages; a poller may still be in a round with
    /// it. A stopped system drops the actor.
    pub fn register(&self, id: u64, actor: A) {
        let mailbox = Arc::new(Mailbox::new(id, actor, self.config.mailbox_capacity));
        let refused = {
            let mut mailboxes = self.mailboxes.write();
            if mailboxes.stopped { Some(mailbox) } else { mailboxes.by_id.insert(id, mailbox) }
        };
        if let Some(mailbox) = refused {
            mailbox.close();
        }
    }

    /// Sends a message unless the actor's mailbox is full.
    ///
    /// # Errors
    /// The message comes back with the reason.
    pub fn send(&self, id: u64, message: A::Message) -> Result<(), SendError<A::Message>> {
        self.deliver(id, message, Mailbox::send)
    }

    /// Sends a message that must arrive, like the completion of something that the actor began: the mailbox's bound
    /// does not hold, what the actor may begin must have its own.
    ///
    /// # Errors
    /// The message comes back with the reason, which is never [`SendError::Full`].
    pub fn force_send(&self, id: u64, message: A::Message) -> Result<(), SendError<A::Message>> {
        self.deliver(id, message, Mailbox::force_send)
    }

    /// Like [`force_send`](Self::force_send), but the message causes no round of a [patient](Actor::is_patient) actor.
    /// The message keeps its place in the queue.
    ///
    /// # Errors
    /// As [`force_send`](Self::force_send).
    pub fn send_lazily(&self, id: u64, message: A::Message) -> Result<(), SendError<A::Message>> {
        self.deliver(id, message, Mailbox::send_lazily)
    }

    fn deliver(
        &self,
        id: u64,
        message: A::Message,
        push: impl FnOnce(&Mailbox<A>, A::Message) -> Result<Notify, SendError<A::Message>>,
    ) -> Result<(), SendError<A::Message>> {
        let notified = {
            let mailboxes = self.mailboxes.read();
            let Some(mailbox) = mailboxes.by_id.get(&id) else {
                return Err(if mailboxes.stopped { SendError::Closed(message) } else { SendError::Unknown(message) });
            };
            match push(mailbox, message) {
                Ok(Notify::Yes) => Arc::clone(mailbox),
                Ok(Notify::No) => return Ok(()),
                Err(error) => {
                    if matches!(error, SendError::Full(_)) {
                        self.metrics.full.inc();
                    }
                    return Err(error);
                }
            }
        };
        self.enqueue([notified]);
        Ok(())
    }

    /// Sends each message to its actor, as [`force_send`](Self::force_send) does, but locks the run queue only once.
    /// Messages for actors that are gone are dropped.
    pub fn force_send_all(&self, messages: impl IntoIterator<Item = (u64, A::Message)>) {
        let mut notified = Vec::new();
        for (id, message) in messages {
            let Some(mailbox) = self.mailboxes.read().by_id.get(&id).cloned() else { continue };
            if matches!(mailbox.force_send(message), Ok(Notify::Yes)) {
                notified.push(mailbox);
            }
        }
        if !notified.is_empty() {
            self.enqueue(notified);
        }
    }

    /// Removes an actor and drops its messages. The actor is dropped at once, or by its poller after the round.
    pub fn close(&self, id: u64) {
        let removed = self.mailboxes.write().by_id.remove(&id);
        if let Some(mailbox) = removed {
            mailbox.close();
        }
    }

    /// The ids of all actors, ascending.
    pub fn ids(&self) -> Vec<u64> {
        let mut ids: Vec<u64> = self.mailboxes.read().by_id.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// How many actors there are.
    pub fn len(&self) -> usize {
        self.mailboxes.read().by_id.len()
    }

    /// Whether there is no actor.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many messages wait for an actor; nothing when there is no such actor.
    pub fn mailbox_len(&self, id: u64) -> Option<usize> {
        self.mailboxes.read().by_id.get(&id).map(|mailbox| mailbox.len())
    }

    /// How many actors wait for a poller.
    pub fn queued(&self) -> usize {
        self.run_queue.lock().waiting.len()
    }

    /// How many messages wait for the actors that wait for a poller.
    pub fn queued_messages(&self) -> usize {
        self.run_queue.lock().waiting.iter().map(|mailbox| mailbox.len()).sum()
    }

    /// Does one round without waiting, with the actors that were notified first. False when none was.
    pub fn poll_once(&self, handler: &mut impl Handler<A>) -> bool {
        self.poll_picking(handler, |_| Some(0))
    }

    /// Like [`System::poll_once`], but `pick` chooses the actors of the round. It gets the number of queued actors and
    /// returns the place of the next one, or `None` to start the round. So a simulator can shuffle actors that
    /// production takes in order. `pick` must not use the system.
    ///
    /// # Panics
    /// When `pick` names a place that is not there.
    pub fn poll_picking(&self, handler: &mut impl Handler<A>, mut pick: impl FnMut(usize) -> Option<usize>) -> bool {
        let mut round = Round::new(self, handler.round_factor());
        round.take(self.run_queue.lock(), &mut pick);
        round.drive(handler, &mut pick)
    }

    /// Does rounds until [`System::stop`], waiting where there is no work. Any number of threads may do so.
    pub fn run(&self, handler: &mut impl Handler<A>) {
        let _stop_on_panic = StopOnPanic(self);
        loop {
            let mut round = Round::new(self, handler.round_factor());
            let mut run_queue = self.run_queue.lock();
            while run_queue.waiting.is_empty() && !run_queue.stopped {
                self.has_work.0.wait(&mut run_queue);
            }
            if run_queue.stopped {
                return;
            }
            round.take(run_queue, &mut |_| Some(0));
            round.drive(handler, &mut |_| Some(0));
        }
    }

    /// Stops the system for good: pollers leave after their round, every actor is dropped with its messages, and
    /// nothing is accepted any more.
    pub fn stop(&self) {
        let mailboxes = {
            let mut mailboxes = self.mailboxes.write();
            mailboxes.stopped = true;
            std::mem::take(&mut mailboxes.by_id)
        };
        let waiting = {
            let mut run_queue = self.run_queue.lock();
            run_queue.stopped = true;
            self.metrics.queued_actors.set(0);
            std::mem::take(&mut run_queue.waiting)
        };
        self.has_work.0.notify_all();
        // In the order of the ids, so that the answers of dropped requests come in the same order in every build.
        for mailbox in BTreeMap::from_iter(mailboxes).values() {
            mailbox.close();
        }
        drop(waiting);
    }

    /// Whether [`System::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.run_queue.lock().stopped
    }

    /// Wakes one poller, which wakes the next one if it leaves actors behind.
    fn enqueue(&self, mailboxes: impl IntoIterator<Item = Arc<Mailbox<A>>>) {
        let mut run_queue = self.run_queue.lock();
        if run_queue.stopped {
            return;
        }
        run_queue.waiting.extend(mailboxes);
        self.metrics.queued_actors.set(run_queue.waiting.len() as i64);
        drop(run_queue);
        wakes::wake(&self.waker);
    }

    /// Closes a mailbox and forgets it, unless its id has a newer one.
    fn remove(&self, mailbox: &Arc<Mailbox<A>>) {
        let removed = {
            let mut mailboxes = self.mailboxes.write();
            let same = mailboxes.by_id.get(&mailbox.id()).is_some_and(|current| Arc::ptr_eq(current, mailbox));
            if same { mailboxes.by_id.remove(&mailbox.id()) } else { None }
        };
        drop(removed);
        mailbox.close();
    }
}

/// The actors of one round, each with its mailbox. An actor that is still there when the round is dropped has met a
/// panic.
struct Round<'a, A: Actor> {
    system: &'a System<A>,
    most_actors: usize,
    most_messages: usize,
    /// Each with the number of messages that its actor may still handle.
    mailboxes: Vec<(Arc<Mailbox<A>>, usize)>,
    actors: Vec<Box<A>>,
}

impl<'a, A: Actor> Round<'a, A> {
    fn new(system: &'a System<A>, factor: usize) -> Self {
        let most_actors = system.config.actors_per_round.saturating_mul(factor);
        let most_messages = system.config.messages_per_round.saturating_mul(factor);
        Self { system, most_actors, most_messages, mailboxes: Vec::new(), actors: Vec::new() }
    }

    /// Takes actors off the run queue up to the bound.
    fn take(&mut self, mut run_queue: MutexGuard<'_, RunQueue<A>>, pick: &mut impl FnMut(usize) -> Option<usize>) {
        let mut closed = Vec::new();
        while self.actors.len() < self.most_actors && !run_queue.waiting.is_empty() {
            let Some(place) = pick(run_queue.waiting.len()) else { break };
            let mailbox = run_queue.waiting.remove(place).expect("pick names a place that is there");
            if let Some(later) = run_queue.waiting.get(MAILBOXES_AHEAD) {
                prefetch::value(&**later);
            }
            match mailbox.take() {
                Some(actor) => {
                    self.mailboxes.push((mailbox, self.most_messages));
                    self.actors.push(actor);
                }
                None => closed.push(mailbox),
            }
        }
        self.system.metrics.queued_actors.set(run_queue.waiting.len() as i64);
        if !run_queue.waiting.is_empty() {
            // A batch of messages wakes only one poller, however large the batch is.
            self.system.waker.wake_by_ref();
        }
        // First the lock: nothing is dropped under it.
        drop(run_queue);
        drop(closed);
    }

    /// Gives the actors their messages. The first `known` actors have had a pass already. False if no actor had work.
    fn pass(&mut self, handler: &mut impl Handler<A>, inbox: &mut Vec<A::Message>, known: usize) -> bool {
        let mut has_worked = false;
        wakes::together(|| {
            for (place, (mailbox, budget)) in self.mailboxes.iter_mut().enumerate() {
                if place < known && (*budget == 0 || !mailbox.is_urgent()) {
                    continue;
                }
                prefetch::upcoming(&self.actors[known.max(place + 1)..], |actor, depth| actor.prefetch(depth));
                mailbox.fill(inbox, *budget);
                *budget -= inbox.len();
                handler.handle(&mut self.actors[place], inbox);
                *budget += inbox.len();
                mailbox.put_back(inbox);
                has_worked = true;
            }
        });
        has_worked
    }

    /// Does the round. False if it has no actors.
    fn drive(mut self, handler: &mut impl Handler<A>, pick: &mut impl FnMut(usize) -> Option<usize>) -> bool {
        if self.actors.is_empty() {
            return false;
        }
        handler.begin();
        let mut inbox = Vec::new();
        let mut known = 0;
        let mut passes = 1;
        while self.pass(handler, &mut inbox, known) && passes < MOST_PASSES && handler.wants_more() {
            (known, passes) = (self.actors.len(), passes + 1);
            self.take(self.system.run_queue.lock(), pick);
        }
        self.system.metrics.round_actors.observe(self.actors.len() as f64);
        handler.end(&mut self.actors);
        let mut notified = Vec::new();
        for ((mailbox, _), actor) in self.mailboxes.drain(..).zip(self.actors.drain(..)) {
            let notify = mailbox.give_back(actor);
            notified.extend((notify == Notify::Yes).then_some(mailbox));
        }
        if !notified.is_empty() {
            self.system.enqueue(notified);
        }
        true
    }
}

impl<A: Actor> Drop for Round<'_, A> {
    fn drop(&mut self) {
        for (mailbox, _) in &self.mailboxes {
            self.system.remove(mailbox);
        }
    }
}

/// Stops a system whose poller panics: with one poller less, or none, senders would wait for ever.
struct StopOnPanic<'a, A: Actor>(&'a System<A>);

impl<A: Actor> Drop for StopOnPanic<'_, A> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.stop();
        }
    }
}
