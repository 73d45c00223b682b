//! Waiting for a moment, without an asynchronous runtime. A thread or the simulator wakes the sleepers by
//! [`Timers::beat`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::Sender;
use futures::channel::oneshot;
use parking_lot::Mutex;
use runtime::clock::Clock;
use types::Instant;

/// How often a thread calls [`Timers::beat`] while operations wait. Waits are rounded up to it.
pub const RESOLUTION: Duration = Duration::from_millis(5);

/// The waits of a store's operations. The driver of an attached store calls [`beat`](Self::beat). Clones are the same
/// timers.
#[derive(Clone)]
pub struct Timers {
    clock: Arc<dyn Clock>,
    waiting: Arc<Mutex<Waiting>>,
    /// Tells the driver's thread that an operation waits. A driver without a thread asks [`next`](Self::next).
    notify: Option<Sender<()>>,
}

#[derive(Default)]
struct Waiting {
    next: u64,
    sleepers: BTreeMap<(Instant, u64), oneshot::Sender<()>>,
    closed: bool,
    /// The number of the last sleeper when the driver's thread last asked for its pause.
    seen: u64,
    /// Whether that thread pauses for longer than the resolution.
    is_resting: bool,
}

impl Timers {
    /// Timers that go by `clock`.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, waiting: Arc::default(), notify: None }
    }

    /// Timers for a thread that rests while no operation waits. `notify` wakes the thread.
    #[doc(hidden)]
    pub fn notifying(clock: Arc<dyn Clock>, notify: Sender<()>) -> Self {
        Self { notify: Some(notify), ..Self::new(clock) }
    }

    /// Wakes all sleepers whose moment has come.
    pub fn beat(&self) {
        let now = self.clock.now();
        let mut waiting = self.waiting.lock();
        let later = waiting.sleepers.split_off(&(Instant(now.0 + 1), 0));
        let due = std::mem::replace(&mut waiting.sleepers, later);
        // An operation that has got its answer does not sleep any more.
        waiting.sleepers.retain(|_, sleeper| !sleeper.is_canceled());
        drop(waiting);
        for sleeper in due.into_values() {
            // An operation that has ended needs no waking.
            let _ = sleeper.send(());
        }
    }

    /// The moment for which the next sleeper waits; nothing when there is no sleeper.
    pub fn next(&self) -> Option<Instant> {
        self.waiting.lock().sleepers.first_key_value().map(|((moment, _), _)| *moment)
    }

    /// How long the driver's thread may pause before its next beat; `None` until it is notified. While new sleepers
    /// come, the pause is the resolution, so that they need not notify the thread.
    #[doc(hidden)]
    pub fn pause(&self) -> Option<Duration> {
        let mut waiting = self.waiting.lock();
        (waiting.is_resting, waiting.seen) = (waiting.seen == waiting.next, waiting.next);
        if !waiting.is_resting {
            return Some(RESOLUTION);
        }
        waiting.sleepers.first_key_value().map(|((moment, _), _)| moment.since(self.now()).max(RESOLUTION))
    }

    /// Done at the first [`beat`](Self::beat) that is so much later.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send + use<> {
        let moment = self.sleep_until(self.now() + duration);
        // Cancelled when the timers are closed or dropped.
        async move {
            let _ = moment.await;
        }
    }

    /// Cancels every sleep, the later ones too.
    #[doc(hidden)]
    pub fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        let cancelled = std::mem::take(&mut waiting.sleepers);
        // A sleeper that is woken may sleep again at once.
        drop(waiting);
        drop(cancelled);
    }

    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Done at the first [`beat`](Self::beat) after a moment; cancelled when the timers are closed.
    pub(crate) fn sleep_until(&self, moment: Instant) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        if !waiting.closed {
            waiting.next += 1;
            let key = (moment, waiting.next);
            waiting.sleepers.insert(key, sender);
            // Only once: the thread begins its pause again with each notification.
            let was_resting = std::mem::take(&mut waiting.is_resting);
            if was_resting && let Some(notify) = &self.notify {
                // A full channel wakes the thread too.
                let _ = notify.try_send(());
            }
        }
        receiver
    }
}
