//! How a reaper counts the time of leases (X11). Marks, records and moments go in; leases that are due come out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Instant, Timestamp, planted};

use crate::lease_records::{Countdown, LeaseId};

/// A watch has a rising mark each second. A longer gap than this one is an outage.
const MAX_GAP: Duration = Duration::from_secs(2);
/// The pause before a lease is due again, when its record has not changed.
const REPEAT: Duration = Duration::from_millis(250);

/// The leases, on a clock that runs only while the cluster serves. A `Duration` here is a reading of that clock.
pub struct Counts {
    /// The last rising mark, and when it came. At first, when the watch was opened.
    mark: (Timestamp, Instant),
    /// The clock at that mark.
    served: Duration,
    leases: BTreeMap<LeaseId, Count>,
    ends: BTreeSet<(Duration, LeaseId)>,
    /// The leases by their next revoke or checkpoint, without those that the reaper works on.
    queue: BTreeSet<(Duration, LeaseId)>,
}

#[derive(Clone, Copy)]
struct Count {
    renewal: Timestamp,
    end: Duration,
    due: Duration,
}

/// A lease that needs a revoke or a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    pub id: LeaseId,
    /// The renewal that was counted.
    pub renewal: Timestamp,
    /// Zero for a revoke.
    pub left: Duration,
    /// From this moment on, an outage may have begun before the lease was due.
    pub valid_until: Instant,
}

impl Counts {
    pub fn new(now: Instant) -> Self {
        let (leases, ends, queue) = Default::default();
        Self { mark: (Timestamp::ZERO, now), served: Duration::ZERO, leases, ends, queue }
    }

    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// When the last rising mark came.
    pub fn heard_at(&self) -> Instant {
        self.mark.1
    }

    /// The clock; `None` in an outage.
    fn clock(&self, now: Instant) -> Option<Duration> {
        let gap = now.since(self.mark.1);
        (gap <= MAX_GAP || planted!("outage-counts")).then(|| self.served + gap)
    }

    /// The watch has given a mark. Only a rising one shows that the region and the coordinator serve.
    pub fn mark(&mut self, resolved: Timestamp, now: Instant) {
        if resolved > self.mark.0 {
            self.served = self.clock(now).unwrap_or(self.served);
            self.mark = (resolved, now);
        }
    }

    /// The watch has given a lease's record, or its delete. The count begins now, which is after the record's transaction.
    pub fn see(&mut self, id: LeaseId, countdown: Option<Countdown>, now: Instant) {
        let before = self.leases.remove(&id);
        if let Some(before) = before {
            self.ends.remove(&(before.end, id));
            self.queue.remove(&(before.due, id));
        }
        let Some(countdown) = countdown else { return };
        let clock = self.clock(now).unwrap_or(self.served);
        // A checkpoint comes a little late. An older count of the same renewal stays, or these delays would add up.
        let same = before.filter(|before| before.renewal == countdown.renewal);
        let end = same.map_or(Duration::MAX, |same| same.end).min(clock + countdown.left);
        let due = end.min(clock + countdown.checkpoint_period());
        self.leases.insert(id, Count { renewal: countdown.renewal, end, due });
        self.ends.insert((end, id));
        self.queue.insert((due, id));
    }

    /// The time until a lease has been due for `delay`; `None` without a lease, and in an outage.
    pub fn next_in(&self, now: Instant, delay: Duration) -> Option<Duration> {
        Some((self.queue.first()?.0 + delay).saturating_sub(self.clock(now)?))
    }

    /// Takes a lease that has been due for `delay`. It is due again after a new record, or after [`repeat`](Self::repeat).
    pub fn take_due(&mut self, now: Instant, delay: Duration) -> Option<Due> {
        self.next_in(now, delay).filter(Duration::is_zero)?;
        let (_, id) = self.queue.pop_first()?;
        let Count { renewal, end, .. } = self.leases[&id];
        Some(Due { id, renewal, left: end.saturating_sub(self.clock(now)?), valid_until: self.mark.1 + MAX_GAP })
    }

    /// The work on a lease is over. If it has succeeded, the watch soon gives the new record.
    pub fn repeat(&mut self, id: LeaseId, now: Instant) {
        let due = self.clock(now).unwrap_or(self.served) + REPEAT;
        if let Some(count) = self.leases.get_mut(&id).filter(|count| !self.queue.contains(&(count.due, id))) {
            count.due = due;
            self.queue.insert((due, id));
        }
    }

    /// For how long a lease has been past its end.
    pub fn overdue(&self, id: LeaseId, now: Instant) -> Option<Duration> {
        self.clock(now).unwrap_or(self.served).checked_sub(self.leases.get(&id)?.end)
    }

    /// The lease with the earliest end.
    pub fn first(&self) -> Option<LeaseId> {
        self.ends.first().map(|(_, id)| *id)
    }
}
