//! Lock waits: the requests at one leader that wait for the lock of another transaction (T16).
//!
//! A request joins under the latch of its row (its encoded key), and a lock is removed under the same latch. So no
//! wake-up is missed. The *oldest* waiter is the one with the smallest start timestamp.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use layer::Waker;
use observe::prometheus::IntGauge;
use parking_lot::Mutex;
use proto::deadlock::WaitForEntry;
use types::Instant;

/// When a lock is released, the oldest waiter is woken at once, and the others at least this much later.
const HEAD_START: Duration = Duration::from_millis(20);

/// This many waiters are woken together, one `HEAD_START` after the oldest one. Each further waiter comes another
/// `HEAD_START` later. The reason is that only one request gets the lock. If all were woken at once, the retries of the
/// losers would queue at the row's latch, ahead of the winner's commit.
const WOKEN_TOGETHER: u32 = 16;

/// The sort key of a waiter: its row, its start timestamp, and a number that tells requests of one transaction apart.
type Place = (Bytes, u64, u64);

struct Waiter {
    edge: WaitForEntry,
    /// Whether the waiter's transaction holds other locks. It may then be part of a deadlock, so it is woken early, to
    /// tell the deadlock detector about the lock's next holder.
    holds_locks: bool,
    since: Instant,
    waker: Waker,
}

/// The waiters of one region, by row and age, with the counter that numbers them.
#[derive(Clone, Default)]
pub(crate) struct Waiters(Arc<Mutex<(BTreeMap<Place, Waiter>, u64)>>);

/// Keeps a request among the waiters until it is dropped.
pub(crate) struct Joined {
    waiters: Waiters,
    place: Place,
    gauge: IntGauge,
}

impl Waiters {
    pub(crate) fn join(
        &self,
        row: Bytes,
        edge: WaitForEntry,
        holds_locks: bool,
        since: Instant,
        waker: Waker,
        gauge: &IntGauge,
    ) -> Joined {
        let (waiters, count) = &mut *self.0.lock();
        *count += 1;
        let place = (row, edge.txn, *count);
        waiters.insert(place.clone(), Waiter { edge, holds_locks, since, waker });
        gauge.inc();
        Joined { waiters: self.clone(), place, gauge: gauge.clone() }
    }

    /// Wakes the waiters of a row whose lock is about to be removed. A woken request needs the row's latch, so it runs
    /// only after that write.
    pub(crate) fn wake(&self, row: &Bytes, now: Instant) {
        let wakers: Vec<(Waker, bool)> = {
            let waiters = &self.0.lock().0;
            if waiters.is_empty() {
                return;
            }
            waiters
                .range((row.clone(), 0, 0)..=(row.clone(), u64::MAX, u64::MAX))
                .map(|(_, waiter)| (waiter.waker.clone(), waiter.holds_locks))
                .collect()
        };
        let Some(((oldest, _), others)) = wakers.split_first() else { return };
        oldest.wake();
        for (ahead, (waker, holds_locks)) in (1_u32..).zip(others) {
            let further = if *holds_locks { 0 } else { ahead.saturating_sub(WOKEN_TOGETHER) };
            waker.wake_at(now + HEAD_START * (1 + further));
        }
    }

    /// Wakes all waiters. A range delete calls this, because it may remove any lock.
    pub(crate) fn wake_all(&self) {
        let wakers: Vec<Waker> = self.0.lock().0.values().map(|waiter| waiter.waker.clone()).collect();
        wakers.iter().for_each(Waker::wake);
    }

    pub(crate) fn list(&self, now: Instant) -> Vec<WaitForEntry> {
        let entry = |waiter: &Waiter| WaitForEntry {
            wait_time: now.since(waiter.since).as_millis() as u64,
            ..waiter.edge.clone()
        };
        self.0.lock().0.values().map(entry).collect()
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        self.waiters.0.lock().0.remove(&self.place);
        self.gauge.dec();
    }
}
