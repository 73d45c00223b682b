//! Lock waits: the requests at one leader that wait for the lock of another transaction (T16).
//!
//! A request joins under its row's latch, and a command removes a lock under the same latch. So no wake-up is missed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use layer::Waker;
use observe::prometheus::IntGauge;
use parking_lot::Mutex;
use proto::deadlock::WaitForEntry;
use types::Instant;

/// The time for which the oldest waiter of a key has a start on the others.
const HEAD_START: Duration = Duration::from_millis(20);

/// So many waiters follow the oldest one together. Each further waiter comes one head start later: only one request
/// gets the lock, and the repeats of all others would stand before its commit at the row's latch.
const WOKEN_TOGETHER: u32 = 16;

/// Row, start timestamp, and a number for requests of one transaction.
type Place = (Bytes, u64, u64);

struct Waiter {
    edge: WaitForEntry,
    /// Such a waiter may be part of a deadlock, so its edge must soon name the next holder.
    holds_locks: bool,
    since: Instant,
    waker: Waker,
}

/// The waiters, by row and age.
#[derive(Clone, Default)]
pub(crate) struct Waiters(Arc<Mutex<(BTreeMap<Place, Waiter>, u64)>>);

/// A request's place among the waiters, until it is dropped.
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

    /// The lock of a row is about to go. A woken request evaluates after that write, because it needs the latch.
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

    /// Any lock may be about to go.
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
