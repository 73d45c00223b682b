//! Tracks when each lease expires, for the *reaper*: the task that revokes expired leases (X11). This file does no IO.
//!
//! The reaper watches the *TTL records*. Each lease has one, with its time to live (TTL), and each written keep-alive
//! rewrites it. The reaper passes the records and the watch's resolved ts (`mark` in the code) to [`Counts`], and takes
//! out the leases that are *due*. A lease is due for a revoke when its time is over. A long lease is also due for a
//! *checkpoint* from time to time: a write of its remaining time, so that a restarted reaper does not give it the whole
//! TTL again.
//!
//! The owners of leases cannot send keep-alives during an outage. So time is measured on the *lease clock*, which runs
//! only while the resolved ts advances.
//!
//! Each `planted!` switches on a deliberate bug for mutation tests, and is always false in production.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Instant, Timestamp, planted};

use crate::lease_records::{Countdown, LeaseId};

/// The longest gap between two advances of the resolved ts that counts as time. The resolved ts normally advances each
/// second, so a longer gap is an outage.
const MAX_GAP: Duration = Duration::from_secs(2);
/// After this number of outages in a row, the lease clock has stood still for more than ten seconds, and the reaper
/// reports a problem.
const MAX_LATE_MARKS: usize = 5;
/// The shortest pause before a lease is due again, when its record has not changed.
const REPEAT: Duration = Duration::from_millis(250);
/// The most time that a lease gets after a change of leader, if its keep-alives could not be written before. Clients
/// repeat a refused keep-alive within a second.
const UNWRITTEN_SLACK: Duration = Duration::from_secs(10);

/// The deadlines of all leases. Each point in time that is a `Duration` here is a reading of the lease clock, which
/// runs only while the cluster serves.
pub struct Counts {
    /// The highest resolved ts, and when it arrived. Before the first one: zero, and when the watch was opened.
    mark: (Timestamp, Instant),
    /// The reading of the lease clock when that resolved ts arrived.
    served: Duration,
    /// The reading at which the lease clock stood still during the last outage.
    stopped_at: Duration,
    /// How many advances of the resolved ts in a row have each come after a gap above `MAX_GAP`.
    late_marks: usize,
    leases: BTreeMap<LeaseId, Count>,
    /// All leases, in the order of their ends.
    ends: BTreeSet<(Duration, LeaseId)>,
    /// The leases in the order of their next revoke or checkpoint, without those in `working`.
    queue: BTreeSet<(Duration, LeaseId)>,
    /// The leases that the reaper has taken, and still works on. They stay out of `queue`: a revoke of many keys
    /// rewrites the TTL record in each of its transactions, and such a write must not start a second revoke.
    working: BTreeSet<LeaseId>,
}

/// The deadlines of one lease.
#[derive(Clone, Copy)]
struct Count {
    ttl: Duration,
    /// The start timestamp of the grant or keep-alive from which the deadlines count.
    renewal: Timestamp,
    /// When the TTL is over, and the lease may be revoked.
    end: Duration,
    /// When the time that is stored in the TTL record is over. This is later than `end` if the record has *TTL slack*:
    /// extra time that lets the region's leader answer keep-alives without a write (X13).
    record_end: Duration,
    /// When the reaper must next revoke the lease or write its checkpoint.
    due: Duration,
    /// Whether a keep-alive has arrived that the time in the TTL record does not cover (X12).
    is_unwritten: bool,
}

/// A lease that needs a revoke or a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    pub id: LeaseId,
    /// The start timestamp of the grant or keep-alive from which the reaper has counted. If the TTL record names
    /// another one by now, the reaper must leave the lease alone.
    pub renewal: Timestamp,
    /// The time that a further keep-alive would give. Zero if a revoke has ended the lease, and has left keys to
    /// delete.
    pub ttl: Duration,
    /// True if the TTL is over. False if the lease only needs a checkpoint.
    pub may_end: bool,
    /// The rest of the time that is stored in the TTL record, TTL slack included.
    pub left: Duration,
    /// The time since the last outage.
    pub calm: Duration,
    /// The revoke or checkpoint must read the TTL record by this moment. A later read may have waited through an outage
    /// that began before the lease was due, in which the owner could send no keep-alive.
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

    /// Returns whether the watch has delivered all TTL records of its initial snapshot. The first resolved ts follows
    /// them.
    pub fn is_complete(&self) -> bool {
        self.mark.0 > Timestamp::ZERO
    }

    /// Returns when the resolved ts last advanced, or when the watch was opened if it never has.
    pub fn heard_at(&self) -> Instant {
        self.mark.1
    }

    /// Returns whether the resolved ts advances, but so seldom that the lease clock stands still and no lease expires.
    pub fn has_only_late_marks(&self) -> bool {
        self.late_marks >= MAX_LATE_MARKS
    }

    /// Returns the reading of the lease clock, or `None` during an outage.
    fn clock(&self, now: Instant) -> Option<Duration> {
        let gap = now.since(self.mark.1);
        (gap <= MAX_GAP || planted!("outage-counts")).then(|| self.served + gap)
    }

    /// Notes a resolved ts of the watch. Only one that advances shows that the region and the TSO serve, so any other
    /// is ignored.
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

    /// Notes a lease's new TTL record from the watch, or its delete (`None`). The lease's time counts from `now`. That
    /// is after the record's commit, so the lease cannot end early.
    pub fn see(&mut self, id: LeaseId, countdown: Option<Countdown>, now: Instant) {
        let before = self.leases.remove(&id);
        if let Some(before) = before {
            self.ends.remove(&(before.end, id));
            self.queue.remove(&(before.due, id));
        }
        let Some(countdown) = countdown else { return };
        let clock = self.clock(now).unwrap_or(self.served);
        // A checkpoint rewrites the record of the same keep-alive, and arrives a little late. Keep the earlier deadline
        // then. Otherwise each checkpoint would lengthen the lease by that delay.
        let same = before.filter(|before| before.renewal == countdown.renewal);
        let end = same.map_or(Duration::MAX, |same| same.end).min(clock + countdown.left.min(countdown.ttl));
        let record_end = same.map_or(Duration::MAX, |same| same.record_end).min(clock + countdown.left);
        // An ended lease with keys left is due now. Several reapers run, and all but the first one act only when a
        // lease has been due for some delay. Each transaction of a long revoke rewrites the record, and so restarts
        // that delay. The other reapers therefore do not interfere.
        let due = if countdown.has_ended() { clock } else { end.min(clock + countdown.checkpoint_period()) };
        let ttl = if countdown.has_ended() { Duration::ZERO } else { countdown.ttl };
        self.leases.insert(id, Count { ttl, renewal: countdown.renewal, end, record_end, due, is_unwritten: false });
        self.ends.insert((end, id));
        if !self.working.contains(&id) {
            self.queue.insert((due, id));
        }
    }

    /// Returns the time until the first lease has been due for `delay`. Returns `None` if no lease is queued, and
    /// during an outage.
    pub fn next_in(&self, now: Instant, delay: Duration) -> Option<Duration> {
        Some((self.queue.first()?.0 + delay).saturating_sub(self.clock(now)?))
    }

    /// Takes a lease that has been due for `delay`. The lease can be due again only after [`repeat`](Self::repeat).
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

    /// Moves the end of a taken lease to `left` from now. The region's leader has reported a keep-alive that the TTL
    /// record does not show (`is_renewed`, X12), or cannot rule one out.
    pub fn extend(&mut self, id: LeaseId, left: Duration, is_renewed: bool, now: Instant) {
        assert!(self.working.contains(&id), "lease {id} is extended, but the reaper has not taken it");
        let end = self.clock(now).unwrap_or(self.served) + left;
        if let Some(count) = self.leases.get_mut(&id).filter(|count| count.end < end && !count.ttl.is_zero()) {
            self.ends.remove(&(count.end, id));
            self.ends.insert((end, id));
            count.end = end;
            // Only the leader's memory has the keep-alives that cannot be written, as on a full disk. So give the lease
            // some TTL slack, in which its owner can reach a new leader.
            count.is_unwritten |= is_renewed && count.record_end < end;
            if is_renewed && count.is_unwritten && !planted!("election-forgets-waiting-renewal") {
                count.record_end = end + count.ttl.min(UNWRITTEN_SLACK);
            }
            // A checkpoint stores the time until `record_end`. If that were zero, the checkpoint would end the lease.
            count.record_end = count.record_end.max(end);
            count.due = end;
        }
    }

    /// Queues a taken lease again, when the reaper's work on it is over. The lease is not due before `pause` has
    /// passed. If the work has succeeded, the watch soon delivers the new record or its delete. The pause does not move
    /// the lease's end, so it shows in `overdue`.
    pub fn repeat(&mut self, id: LeaseId, pause: Duration, now: Instant) {
        let was_taken = self.working.remove(&id);
        assert!(was_taken, "the work on lease {id} ends, but the reaper has not taken it");
        let earliest = self.clock(now).unwrap_or(self.served) + pause.max(REPEAT);
        if let Some(count) = self.leases.get_mut(&id) {
            count.due = count.due.max(earliest);
            self.queue.insert((count.due, id));
        }
    }

    /// Returns for how long a lease has been past its end, or `None` if it is unknown or not past its end.
    pub fn overdue(&self, id: LeaseId, now: Instant) -> Option<Duration> {
        self.clock(now).unwrap_or(self.served).checked_sub(self.leases.get(&id)?.end)
    }

    /// Returns the lease with the earliest end.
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
