//! The transactions of one process that want the same key (T37). Only a few of them ask the store at a time. The
//! requests of all others would stand before the winner's commit at the row's latch.
//!
//! A turn serves only progress, so any caller may go without one. A turn that is not used blocks a queue only for a
//! second or two.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use layer::Host;
use layer::slow::{Phase, during, note_obstacle};
use mvcc::Mvcc;
use parking_lot::Mutex;
use types::Instant;

/// When no caller has got a turn for so long, the present turns stop counting.
const STALL: Duration = Duration::from_secs(1);
/// No wait lasts longer than so many timeouts, also if its queue moves. So an overload ends in errors.
const MAX_TIMEOUTS: u32 = 12;
/// The most time that a holder of locks keeps for a wait at the store, and for its next run.
const DEADLOCK_RESERVE: Duration = Duration::from_secs(5);

/// What a transaction waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    FirstLock,
    /// A pessimistic lock, while it holds others. The graph of waits (T16) does not see this queue.
    FurtherLock,
    /// Its next run, after a conflict at a key that it writes.
    NextRun,
}

impl Wait {
    /// How many callers have a turn at a time.
    fn turns(self) -> usize {
        match self {
            Self::FirstLock => 2,
            Self::FurtherLock => 8,
            Self::NextRun => 1,
        }
    }
}

type Name = (Wait, Bytes);

/// The queues of a client and its clones.
#[derive(Default)]
pub struct Crowds {
    /// With the number of the last caller.
    queues: Mutex<(BTreeMap<Name, Queue>, u64)>,
    /// The callers of [`Wait::NextRun`]. Each commit reads this, so it has no lock.
    losers: AtomicUsize,
}

#[derive(Default)]
struct Queue {
    /// The callers whose turns count.
    turns: Vec<u64>,
    /// In the order of their arrival.
    waiters: BTreeMap<u64, Waiter>,
    /// When a caller has last got a turn.
    called_at: Instant,
    /// When a caller has last succeeded.
    moved_at: Instant,
}

struct Waiter {
    call: oneshot::Sender<()>,
    /// When it looks at the queue again, if its future is polled.
    due: Instant,
}

/// A caller's turn, or its place in the queue. It ends when this is dropped.
pub struct Turn<'a> {
    crowds: &'a Crowds,
    host: &'a Host<Mvcc>,
    name: Name,
    number: u64,
    /// The rest of the caller's time, from the beginning of its turn.
    pub left: Duration,
    /// No success of others moves the caller's deadline beyond this moment.
    pub last_moment: Instant,
    pub has_waited: bool,
}

impl Crowds {
    pub fn has_losers(&self) -> bool {
        self.losers.load(Ordering::Relaxed) > 0
    }

    /// Whether a transaction waits for its next run at this key.
    pub fn has_waiting_loser(&self, key: &Bytes) -> bool {
        self.queues.lock().0.get(&(Wait::NextRun, key.clone())).is_some_and(|queue| !queue.waiters.is_empty())
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.queues.lock().0.is_empty() && !self.has_losers()
    }
}

impl Queue {
    /// Gives the free turns to the first waiters. A waiter that is not polled is passed, and joins again when it is.
    fn call(&mut self, wait: Wait, now: Instant) {
        while self.turns.len() < wait.turns()
            && let Some((number, waiter)) = self.waiters.pop_first()
        {
            if now < waiter.due + STALL / 2 {
                self.turns.push(number);
                self.called_at = now;
                let _ = waiter.call.send(());
            }
        }
    }
}

impl<'a> Turn<'a> {
    /// Waits for a turn, or until the deadline. Each success of an earlier caller gives a new timeout, as long as
    /// `is_awaited` says yes.
    pub async fn take(
        crowds: &'a Crowds,
        host: &'a Host<Mvcc>,
        name: Name,
        timeout: Duration,
        mut deadline: Instant,
        is_awaited: &(dyn Fn() -> bool + Sync),
    ) -> Self {
        let wait = name.0;
        let reserve = if wait == Wait::FurtherLock { DEADLOCK_RESERVE.min(timeout / 2) } else { Duration::ZERO };
        let number = {
            let last = &mut crowds.queues.lock().1;
            *last += 1;
            *last
        };
        crowds.losers.fetch_add(usize::from(wait == Wait::NextRun), Ordering::Relaxed);
        let last_moment = host.now() + timeout.saturating_mul(MAX_TIMEOUTS);
        let mut turn = Self { crowds, host, name, number, last_moment, left: Duration::ZERO, has_waited: false };
        let mut may_go = false;
        loop {
            let now = host.now();
            let (called, due) = {
                let queues = &mut crowds.queues.lock().0;
                let queue = queues.entry(turn.name.clone()).or_default();
                if is_awaited() {
                    deadline = deadline.max(last_moment.min(queue.moved_at + timeout));
                }
                turn.left = deadline.since(now);
                if may_go || queue.turns.contains(&number) || turn.left <= reserve {
                    queue.waiters.remove(&number);
                    break;
                }
                if now >= queue.called_at + STALL {
                    queue.turns.clear();
                }
                let (call, called) = oneshot::channel();
                let due = now + STALL.min(turn.left - reserve);
                queue.waiters.insert(number, Waiter { call, due });
                queue.call(wait, now);
                if queue.turns.contains(&number) {
                    break;
                }
                (called, due)
            };
            turn.has_waited = true;
            note_obstacle(&turn.name.1, false);
            may_go = match during(Phase::Lock, pin!(host.before(due, called))).await {
                Some(call) => call.is_ok(),
                // The timers of a closed store end at once.
                None => host.now() < due,
            };
        }
        turn
    }

    /// Ends the turn of a caller that has got what it wanted.
    pub fn succeed(self) {
        if let Some(queue) = self.crowds.queues.lock().0.get_mut(&self.name) {
            queue.moved_at = self.host.now();
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let crowds = self.crowds;
        crowds.losers.fetch_sub(usize::from(self.name.0 == Wait::NextRun), Ordering::Relaxed);
        let queues = &mut crowds.queues.lock().0;
        let Some(queue) = queues.get_mut(&self.name) else { return };
        queue.waiters.remove(&self.number);
        queue.turns.retain(|number| *number != self.number);
        queue.call(self.name.0, self.host.now());
        if queue.turns.is_empty() {
            queues.remove(&self.name);
        }
    }
}
