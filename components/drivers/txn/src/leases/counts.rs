//! Lease expiry: how the reaper, the task that revokes expired leases, counts their time (X11). Marks (resolved
//! timestamps), records and moments go in; leases that are due come out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Instant, Timestamp, planted};

use crate::lease_records::{Countdown, LeaseId};

/// A watch has a rising mark each second. A longer gap than this one is an outage.
const MAX_GAP: Duration = Duration::from_secs(2);
/// After so many outages in a row, the clock has stood still for more than ten seconds.
const MAX_LATE_MARKS: usize = 5;
/// The shortest pause before a lease is due again, when its record has not changed.
const REPEAT: Duration = Duration::from_millis(250);

/// The leases, on a clock that runs only while the cluster serves. A `Duration` here is a reading of that clock.
pub struct Counts {
    /// The last rising mark, and when it came. At first, when the watch was opened.
    mark: (Timestamp, Instant),
    /// The clock at that mark.
    served: Duration,
    /// The clock in the last outage.
    stopped_at: Duration,
    /// How many rising marks in a row have come after an outage.
    late_marks: usize,
    leases: BTreeMap<LeaseId, Count>,
    ends: BTreeSet<(Duration, LeaseId)>,
    /// The leases by their next revoke or checkpoint, without those that the reaper works on.
    queue: BTreeSet<(Duration, LeaseId)>,
    /// The leases that the reaper works on. Each step of a long revoke writes the record, and must not start a further
    /// revoke.
    working: BTreeSet<LeaseId>,
}

#[derive(Clone, Copy)]
struct Count {
    ttl: Duration,
    renewal: Timestamp,
    /// When the lease may end, and when the time of its record is over. A credit lies in between (X13).
    end: Duration,
    record_end: Duration,
    due: Duration,
}

/// A lease that needs a revoke or a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    pub id: LeaseId,
    /// The renewal that was counted.
    pub renewal: Timestamp,
    /// What a further renewal would give. Zero if the lease has ended.
    pub ttl: Duration,
    /// False for a checkpoint.
    pub may_end: bool,
    /// The rest of the record's time.
    pub left: Duration,
    /// The time since the last outage.
    pub calm: Duration,
    /// From this moment on, an outage may have begun before the lease was due.
    pub valid_until: Instant,
}

impl Counts {
    pub fn new(now: Instant) -> Self {
        let (leases, ends, queue, working) = Default::default();
        Self {
            mark: (Timestamp::ZERO, now),
            served: Duration::ZERO,
            stopped_at: Duration::ZERO,
            late_marks: 0,
            leases,
            ends,
            queue,
            working,
        }
    }

    pub fn len(&self) -> usize {
        self.leases.len()
    }

    pub fn has(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// Whether the watch has given all records of its snapshot.
    pub fn is_complete(&self) -> bool {
        self.mark.0 > Timestamp::ZERO
    }

    /// When the last rising mark came.
    pub fn heard_at(&self) -> Instant {
        self.mark.1
    }

    /// Whether marks come, but so seldom that the clock stands still.
    pub fn has_only_late_marks(&self) -> bool {
        self.late_marks >= MAX_LATE_MARKS
    }

    /// The clock; `None` in an outage.
    fn clock(&self, now: Instant) -> Option<Duration> {
        let gap = now.since(self.mark.1);
        (gap <= MAX_GAP || planted!("outage-counts")).then(|| self.served + gap)
    }

    /// The watch has given a mark. Only a rising one shows that the region and the coordinator serve.
    pub fn mark(&mut self, resolved: Timestamp, now: Instant) {
        if resolved > self.mark.0 {
            let clock = self.clock(now);
            self.late_marks = if clock.is_some() { 0 } else { self.late_marks + 1 };
            self.served = clock.unwrap_or(self.served);
            if clock.is_none() && !planted!("credit-ignores-outage") {
                self.stopped_at = self.served;
            }
            self.mark = (resolved, now);
        }
    }

    /// The watch has given a lease's record, or its delete. The count begins now, which is after the record's
    /// transaction.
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
        let end = same.map_or(Duration::MAX, |same| same.end).min(clock + countdown.left.min(countdown.ttl));
        let record_end = same.map_or(Duration::MAX, |same| same.record_end).min(clock + countdown.left);
        // The delay of the other reapers begins again with each step of a long revoke.
        let due = if countdown.has_ended() { clock } else { end.min(clock + countdown.checkpoint_period()) };
        let ttl = if countdown.has_ended() { Duration::ZERO } else { countdown.ttl };
        self.leases.insert(id, Count { ttl, renewal: countdown.renewal, end, record_end, due });
        self.ends.insert((end, id));
        if !self.working.contains(&id) {
            self.queue.insert((due, id));
        }
    }

    /// The time until a lease has been due for `delay`; `None` without a lease, and in an outage.
    pub fn next_in(&self, now: Instant, delay: Duration) -> Option<Duration> {
        Some((self.queue.first()?.0 + delay).saturating_sub(self.clock(now)?))
    }

    /// Takes a lease that has been due for `delay`. It can be due again only after [`repeat`](Self::repeat).
    pub fn take_due(&mut self, now: Instant, delay: Duration) -> Option<Due> {
        self.next_in(now, delay).filter(Duration::is_zero)?;
        let (_, id) = self.queue.pop_first()?;
        let was_idle = self.working.insert(id);
        assert!(was_idle, "lease {id} is queued while the reaper works on it");
        let Count { ttl, renewal, end, record_end, .. } = self.leases[&id];
        let clock = self.clock(now)?;
        Some(Due {
            id,
            renewal,
            ttl,
            may_end: end <= clock,
            left: record_end.saturating_sub(clock),
            calm: clock - self.stopped_at,
            valid_until: self.mark.1 + MAX_GAP,
        })
    }

    /// A lease that the reaper works on has this time left, by a renewal that is not written (X12).
    pub fn extend(&mut self, id: LeaseId, left: Duration, now: Instant) {
        assert!(self.working.contains(&id), "lease {id} is extended, but the reaper has not taken it");
        let end = self.clock(now).unwrap_or(self.served) + left;
        if let Some(count) = self.leases.get_mut(&id).filter(|count| count.end < end && !count.ttl.is_zero()) {
            self.ends.remove(&(count.end, id));
            self.ends.insert((end, id));
            count.end = end;
            // A checkpoint of no time would end the lease.
            count.record_end = count.record_end.max(end);
            count.due = end;
        }
    }

    /// The work on a lease is over. If it has succeeded, the watch soon gives the new record. The pause does not move
    /// the lease's end, so it counts as lateness.
    pub fn repeat(&mut self, id: LeaseId, pause: Duration, now: Instant) {
        let was_taken = self.working.remove(&id);
        assert!(was_taken, "the work on lease {id} ends, but the reaper has not taken it");
        let earliest = self.clock(now).unwrap_or(self.served) + pause.max(REPEAT);
        if let Some(count) = self.leases.get_mut(&id) {
            count.due = count.due.max(earliest);
            self.queue.insert((count.due, id));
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

#[cfg(test)]
mod tests {
    use super::*;

    const ID: LeaseId = LeaseId(7);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_steps_of_a_long_revoke_start_no_further_revoke() {
        let ended = Countdown { left: Duration::ZERO, ..Countdown::full(SECOND, Timestamp(1)) };
        let mut counts = Counts::new(Instant::ORIGIN);
        counts.see(ID, Some(ended), Instant::ORIGIN);
        let now = Instant::ORIGIN + SECOND;
        counts.see(ID, Some(ended), now);
        assert_eq!(counts.take_due(now, SECOND), None, "a reaper with a delay waits while the steps go on");

        assert!(counts.take_due(now, Duration::ZERO).is_some());
        counts.see(ID, Some(ended), now);
        assert_eq!(counts.take_due(now, Duration::ZERO), None);
        counts.repeat(ID, Duration::ZERO, now);
        assert_eq!(counts.next_in(now, Duration::ZERO), Some(REPEAT));
    }

    #[test]
    fn a_clock_that_stands_still_between_late_marks_is_noticed() {
        let mut counts = Counts::new(Instant::ORIGIN);
        for mark in 1..=5 {
            assert!(!counts.has_only_late_marks());
            counts.mark(Timestamp(mark), Instant::ORIGIN + Duration::from_secs(3 * mark));
        }
        assert!(counts.has_only_late_marks());
        counts.mark(Timestamp(6), Instant::ORIGIN + 16 * SECOND);
        assert!(!counts.has_only_late_marks());
    }

    #[test]
    fn a_renewal_that_comes_during_a_revoke_keeps_its_time() {
        let mut counts = Counts::new(Instant::ORIGIN);
        counts.see(ID, Some(Countdown::full(SECOND, Timestamp(1))), Instant::ORIGIN);
        let now = Instant::ORIGIN + SECOND;
        assert!(counts.take_due(now, Duration::ZERO).is_some());
        counts.see(ID, Some(Countdown::full(SECOND, Timestamp(2))), now);
        counts.repeat(ID, Duration::ZERO, now);
        assert_eq!(counts.next_in(now, Duration::ZERO), Some(SECOND));
    }
}
