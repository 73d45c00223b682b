//! The buffer of one *round* of a watch. A round collects the changes from the watch's position to its next resolved ts
//! (a *mark*), out of the answers of many stores or regions.
//!
//! The buffer sorts the changes by their *point*, which is (commit timestamp, key), and keeps the oldest ones that fit
//! its memory (W12). Afterwards it cuts them into batches (W13). A watch that is far behind first makes a *plan*: a
//! round that keeps only the points, without values. Later rounds then fetch the values (W15).

use std::collections::{BTreeMap, VecDeque};

use mvcc::{MAX_HOLDERS, change_bytes};
use proto::kvrpcpb::LockInfo;
use proto::txn::{Change, Position};
use types::Timestamp;

use super::cursor::{Keys, Point};

/// The memory that one point of a plan takes in addition to its key.
const POINT_BYTES: usize = 64;

/// What a round is for (W15).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The round reads the latest changes. If it scans regions, and finds more changes than fit its memory, the scan is
    /// abandoned.
    Follow,
    /// The round is a plan: it lists the points of a backlog.
    Plan,
    /// The round reads the changes at the first remaining points of a plan.
    Fetch,
}

/// The answers that a round has received so far. All its requests start at the same point, `from`.
pub(super) struct Round {
    pub(super) from: Point,
    /// The end of the round: all answers are complete up to this point. Later changes are dropped.
    pub(super) until: Point,
    /// The largest timestamp at which a store has read for this round. Without locks and size limits, the round would
    /// end there.
    pub(super) now: Timestamp,
    /// Whether `until` was lowered because the changes did not fit the round's memory.
    pub(super) is_cut: bool,
    /// Whether the scan of the regions was stopped for that lack of memory. The answers then do not include the whole
    /// range.
    pub(super) is_abandoned: bool,
    /// Whether the size limit of the round or of an answer has lowered `until`. More changes are then ready to be read.
    pub(super) has_more: bool,
    /// Some of the locks that keep the resolved ts down. Those of the answer with the lowest resolved ts come first.
    pub(super) locks: Vec<LockInfo>,
    pub(super) purpose: Purpose,
    /// The changes, by their points. In a plan, all values of this map are `None`.
    changes: BTreeMap<Point, Option<Box<Change>>>,
    pub(super) bytes: usize,
    max_bytes: usize,
}

impl Round {
    pub(super) fn new(from: Point, now: Timestamp, max_bytes: usize) -> Self {
        let until = Point::mark(now);
        Self {
            from,
            until,
            now,
            is_cut: false,
            is_abandoned: false,
            has_more: false,
            locks: Vec::new(),
            purpose: Purpose::Follow,
            changes: BTreeMap::new(),
            bytes: 0,
            max_bytes,
        }
    }

    pub(super) fn plan(from: Point, now: Timestamp, max_bytes: usize) -> Self {
        Self { purpose: Purpose::Plan, ..Self::new(from, now, max_bytes) }
    }

    /// Prepares the next round from this plan. Returns an empty round for at most `count` points after `from`, and the
    /// versions that this round must read, sorted by key.
    pub(super) fn fetch(&mut self, from: Point, count: usize, max_bytes: usize) -> (Self, Vec<Position>) {
        assert!(self.purpose == Purpose::Plan, "W15: only a plan lists the versions to fetch");
        assert!(count > 0, "a round fetches at least one version");
        while let Some(done) = self.changes.first_entry().filter(|first| *first.key() <= from) {
            done.remove();
        }
        let last = if self.changes.len() > count { self.changes.keys().nth(count - 1) } else { None };
        // End the round at a whole commit timestamp before anything is read. Otherwise `take` would drop the values of
        // the incomplete last timestamp, and the next round would read them again.
        let until = self.undivided(&from, last.unwrap_or(&self.until));
        let version = |point: &Point| Some(Position { commit_ts: point.commit.0, key: point.key()? });
        let mut versions: Vec<Position> =
            self.changes.keys().take_while(|point| **point <= until).filter_map(version).collect();
        // The sort is stable, so the versions of a key keep their order.
        versions.sort_by(|left, right| left.key.cmp(&right.key));
        (Self { until, has_more: true, purpose: Purpose::Fetch, ..Self::new(from, self.now, max_bytes) }, versions)
    }

    /// Returns how many changes of this round's average size fill three quarters of its memory; at least one.
    pub(super) fn fitting_count(&self) -> usize {
        (self.changes.len() * (self.max_bytes / 4 * 3) / self.bytes.max(1)).max(1)
    }

    /// Returns whether the reader will discard this round. It does so if the round makes no progress, or has overflowed
    /// and will be replaced by a plan or by a scan in key order.
    pub(super) fn is_in_vain(&self) -> bool {
        !self.has_progress() || self.is_cut && self.purpose == Purpose::Follow
    }

    /// Adds an answer that has all changes of its own keys up to `until`. The keys of two answers may overlap.
    pub(super) fn add(&mut self, until: Point, changes: impl IntoIterator<Item = Change>, locks: Vec<LockInfo>) {
        // Order the locks by the resolved ts of their answers, and not by their own timestamps. An old lock whose
        // transaction was pushed to a later commit timestamp blocks little, but many of them would displace the lock
        // that really blocks the round (W7).
        let place = if until < self.until { 0 } else { self.locks.len() };
        self.locks.splice(place..place, locks);
        self.locks.truncate(MAX_HOLDERS);
        self.lower(until);
        for change in changes {
            let point = Point::of(&change);
            if self.from < point && point <= self.until && !self.changes.contains_key(&point) {
                let change = (self.purpose != Purpose::Plan).then(|| Box::new(change));
                self.bytes += weight(&point, change.as_deref());
                self.changes.insert(point, change);
            }
            while self.bytes > self.max_bytes
                && let Some(last_but_one) = self.changes.keys().nth_back(1).cloned()
            {
                self.is_cut = true;
                self.has_more = true;
                self.lower(last_but_one);
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.changes.len()
    }

    /// Returns whether the round still ends after the watch's position.
    pub(super) fn has_progress(&self) -> bool {
        self.until > self.from
    }

    /// Takes the sorted changes out of the round. The answers must include the watch's whole range.
    pub(super) fn take(&mut self) -> Ready {
        assert!(!self.is_abandoned, "W12: a round with a gap is never given out");
        self.lower(self.undivided(&self.from, &self.until));
        let changes = std::mem::take(&mut self.changes).into_values();
        Ready {
            changes: changes.map(|change| *change.expect("no plan is given out")).collect(),
            until: self.until.clone(),
        }
    }

    /// Returns where a round should end that could reach `until`: after the last whole commit timestamp. The changes of
    /// one commit timestamp are divided between rounds only if they alone do not fit a round.
    fn undivided(&self, from: &Point, until: &Point) -> Point {
        let mark = Point::mark(until.whole());
        let has_whole = mark > *from && self.changes.keys().next().is_some_and(|first| *first < mark);
        if has_whole { mark } else { until.clone() }
    }

    fn lower(&mut self, until: Point) {
        if until < self.until {
            while let Some(last) = self.changes.last_entry().filter(|last| *last.key() > until) {
                let (point, change) = last.remove_entry();
                self.bytes -= weight(&point, change.as_deref());
            }
            self.until = until;
        }
    }
}

fn weight(point: &Point, change: Option<&Change>) -> usize {
    change.map_or_else(|| POINT_BYTES + point.key().map_or(0, |key| key.len()), change_bytes)
}

/// The changes of a finished round that have not been delivered yet.
pub(super) struct Ready {
    changes: VecDeque<Change>,
    until: Point,
}

impl Ready {
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Removes the changes of the next batch, and returns them with the point after them. The batch ends after a whole
    /// commit timestamp, unless its first timestamp alone is larger than `max_bytes`.
    pub(super) fn next(&mut self, max_bytes: usize) -> (Vec<Change>, Point) {
        let mut bytes = 0;
        let mut count = 0;
        for change in &self.changes {
            bytes += change_bytes(change);
            count += 1;
            if bytes >= max_bytes {
                break;
            }
        }
        let Some(following) = self.changes.get(count).map(|change| change.commit_ts) else {
            return (self.changes.drain(..).collect(), self.until.clone());
        };
        let whole = self.changes.partition_point(|change| change.commit_ts < following);
        let batch: Vec<Change> = self.changes.drain(..if whole > 0 { whole } else { count }).collect();
        let last = Point::of(batch.last().expect("a batch that is cut has a change"));
        (batch, if whole > 0 { Point { keys: Keys::All, ..last } } else { last })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `min_commit_ts` of many old transactions was pushed to 900, and the lock of a dead client keeps the resolved
    /// ts of another store at 500. The round must keep that lock in its list, or the lock is never resolved (W7).
    #[test]
    fn pushed_locks_do_not_hide_the_lock_that_holds_a_round() {
        let lock =
            |start_ts: u64| LockInfo { lock_version: start_ts, min_commit_ts: start_ts + 1, ..LockInfo::default() };
        let pushed: Vec<LockInfo> = (1..=MAX_HOLDERS as u64).map(lock).collect();
        let answers = [(899, pushed), (500, vec![lock(500)])];
        for order in [[0, 1], [1, 0]] {
            let mut round = Round::new(Point::mark(Timestamp(400)), Timestamp(1000), 0);
            for at in order {
                let (resolved, locks) = answers[at].clone();
                round.add(Point::mark(Timestamp(resolved)), Vec::<Change>::new(), locks);
            }
            assert_eq!((round.locks.len(), round.locks[0].lock_version), (MAX_HOLDERS, 500));
        }
    }
}
