//! *Key queues*: the transactions of one client that want the same key wait here, in the
//! client, and only a few of them send requests to the store at a time (T37).
//!
//! For example, 1,000 tasks increment one counter. Only one of them can have the key. Without a queue, the retries of
//! the other 999 would wait at the row's latch ahead of the winner's commit, and delay it.
//!
//! A caller that may go to the store holds a *queue slot*. Slots only help progress, and no guarantee
//! depends on them, so any caller may go without one. A slot whose holder does nothing blocks a queue only for a second
//! or two.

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

/// When no caller has got a slot for this time, the queue stops counting the present slots, and admits the next
/// waiters.
const STALL: Duration = Duration::from_secs(1);
/// No wait lasts longer than this multiple of the caller's timeout, even if its queue moves. So an overload ends in
/// errors.
const MAX_TIMEOUTS: u32 = 12;
/// A transaction that holds locks leaves the queue this long before its deadline, or with half of its timeout left if
/// that is less. A deadlock is only detected among waits at the stores. So the remaining time is for such a wait, and
/// for a retry.
const DEADLOCK_RESERVE: Duration = Duration::from_secs(5);

/// What a transaction waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// The transaction's first pessimistic lock.
    FirstLock,
    /// A pessimistic lock, while the transaction holds others. The deadlock detector (T16) does not see this wait.
    FurtherLock,
    /// The transaction's retry, after a conflict at a key that it writes.
    NextRun,
}

impl Wait {
    /// Returns how many callers hold a slot at a time.
    fn slots(self) -> usize {
        match self {
            Self::FirstLock => 2,
            Self::FurtherLock => 8,
            Self::NextRun => 1,
        }
    }
}

/// Identifies a queue: the kind of wait, and the key.
type Name = (Wait, Bytes);

/// The queues of a client and its clones.
#[derive(Default)]
pub struct KeyQueues {
    /// The queues, and the number that the last caller has got. Callers are numbered in the order of their arrival.
    queues: Mutex<(BTreeMap<Name, Queue>, u64)>,
    /// How many callers wait or hold a slot for [`Wait::NextRun`]. Each commit reads this number, so it is outside the
    /// mutex.
    losers: AtomicUsize,
}

#[derive(Default)]
struct Queue {
    /// The numbers of the callers that hold a slot.
    slots: Vec<u64>,
    /// The waiting callers by their numbers, and so in the order of their arrival.
    waiters: BTreeMap<u64, Waiter>,
    /// When a caller last got a slot.
    called_at: Instant,
    /// When a caller last succeeded.
    moved_at: Instant,
}

struct Waiter {
    /// Wakes the waiter when it gets a slot.
    call: oneshot::Sender<()>,
    /// When the waiter checks the queue again. If it is late for that, its future is not being polled.
    due: Instant,
}

/// A caller's slot, or its position among the waiters. Dropping this value gives up either.
pub struct QueueSlot<'a> {
    key_queues: &'a KeyQueues,
    host: &'a Host<Mvcc>,
    name: Name,
    number: u64,
    /// The time until the caller's deadline, measured when its wait ended.
    pub left: Duration,
    /// The latest deadline: successes of other callers extend the caller's deadline, but not beyond this moment.
    pub last_moment: Instant,
    pub has_waited: bool,
}

impl KeyQueues {
    /// Returns whether any transaction of this client has queued for a retry after a conflict, and has not ended yet.
    pub fn has_losers(&self) -> bool {
        self.losers.load(Ordering::Relaxed) > 0
    }

    /// Returns whether a transaction waits for its retry at this key.
    pub fn has_waiting_loser(&self, key: &Bytes) -> bool {
        self.queues.lock().0.get(&(Wait::NextRun, key.clone())).is_some_and(|queue| !queue.waiters.is_empty())
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.queues.lock().0.is_empty() && !self.has_losers()
    }
}

impl Queue {
    /// Gives the free slots to the first waiters. A waiter whose future is not being polled is removed, and queues
    /// again at its next poll.
    fn call(&mut self, wait: Wait, now: Instant) {
        while self.slots.len() < wait.slots()
            && let Some((number, waiter)) = self.waiters.pop_first()
        {
            if now < waiter.due + STALL / 2 {
                self.slots.push(number);
                self.called_at = now;
                let _ = waiter.call.send(());
            }
        }
    }
}

impl<'a> QueueSlot<'a> {
    /// Waits for a slot, or until the deadline is near; the caller then goes on without a slot. Each success of another
    /// caller in this queue restarts `timeout`, as long as `is_awaited` says that someone still waits for the result.
    pub async fn take(
        key_queues: &'a KeyQueues,
        host: &'a Host<Mvcc>,
        name: Name,
        timeout: Duration,
        mut deadline: Instant,
        is_awaited: &(dyn Fn() -> bool + Sync),
    ) -> Self {
        let wait = name.0;
        let reserve = if wait == Wait::FurtherLock { DEADLOCK_RESERVE.min(timeout / 2) } else { Duration::ZERO };
        let number = {
            let last = &mut key_queues.queues.lock().1;
            *last += 1;
            *last
        };
        key_queues.losers.fetch_add(usize::from(wait == Wait::NextRun), Ordering::Relaxed);
        let last_moment = host.now() + timeout.saturating_mul(MAX_TIMEOUTS);
        let mut slot = Self { key_queues, host, name, number, last_moment, left: Duration::ZERO, has_waited: false };
        let mut may_go = false;
        loop {
            let now = host.now();
            let (called, due) = {
                let queues = &mut key_queues.queues.lock().0;
                let queue = queues.entry(slot.name.clone()).or_default();
                if is_awaited() {
                    deadline = deadline.max(last_moment.min(queue.moved_at + timeout));
                }
                slot.left = deadline.since(now);
                if may_go || queue.slots.contains(&number) || slot.left <= reserve {
                    queue.waiters.remove(&number);
                    break;
                }
                if now >= queue.called_at + STALL {
                    queue.slots.clear();
                }
                let (call, called) = oneshot::channel();
                let due = now + STALL.min(slot.left - reserve);
                queue.waiters.insert(number, Waiter { call, due });
                queue.call(wait, now);
                if queue.slots.contains(&number) {
                    break;
                }
                (called, due)
            };
            slot.has_waited = true;
            note_obstacle(&slot.name.1, false);
            may_go = match during(Phase::Lock, pin!(host.before(due, called))).await {
                Some(call) => call.is_ok(),
                // The timer has fired early, which means that the store is closed. Stop waiting, or this loop would
                // spin.
                None => host.now() < due,
            };
        }
        slot
    }

    /// Releases the slot of a caller that has succeeded, which restarts the timeouts of the waiters.
    pub fn succeed(self) {
        if let Some(queue) = self.key_queues.queues.lock().0.get_mut(&self.name) {
            queue.moved_at = self.host.now();
        }
    }
}

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        let key_queues = self.key_queues;
        key_queues.losers.fetch_sub(usize::from(self.name.0 == Wait::NextRun), Ordering::Relaxed);
        let queues = &mut key_queues.queues.lock().0;
        let Some(queue) = queues.get_mut(&self.name) else { return };
        queue.waiters.remove(&self.number);
        queue.slots.retain(|number| *number != self.number);
        queue.call(self.name.0, self.host.now());
        if queue.slots.is_empty() {
            queues.remove(&self.name);
        }
    }
}
