//! Puts the answers of one round into the order of commits, within a bound (W12, W15), and cuts the result into batches
//! (W13).

use std::collections::{BTreeMap, VecDeque};

use mvcc::{MAX_HOLDERS, change_bytes};
use proto::kvrpcpb::LockInfo;
use proto::txn::{Change, Position};
use types::Timestamp;

use super::cursor::{Keys, Point};

/// The memory of a point in a plan, beside its key.
const POINT_BYTES: usize = 64;

/// What a round is for (W15).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It follows the present. A scan that finds more than the round's bound is given up.
    Follow,
    /// It lists the points of a backlog.
    Plan,
    /// It reads the changes at the first points of a plan.
    Fetch,
}

/// The answers of a round so far. All start at the reader's one position.
pub(super) struct Round {
    pub(super) from: Point,
    /// Each answer is complete up to this point. No change above it is kept.
    pub(super) until: Point,
    /// The largest timestamp at which an answer is closed.
    pub(super) now: Timestamp,
    /// Whether the round's own bound has lowered `until`.
    pub(super) is_cut: bool,
    /// Whether its scan was given up for that, so that its answers do not span the range.
    pub(super) is_abandoned: bool,
    /// Whether any bound has, so that more changes are ready.
    pub(super) has_more: bool,
    /// Some locks that hold the answers back. Those of the lowest answer come first.
    pub(super) locks: Vec<LockInfo>,
    pub(super) purpose: Purpose,
    /// A plan has only the points.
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

    /// The round for at most `count` points of this plan behind `from`, and their versions, sorted by key.
    pub(super) fn fetch(&mut self, from: Point, count: usize, max_bytes: usize) -> (Self, Vec<Position>) {
        while let Some(done) = self.changes.first_entry().filter(|first| *first.key() <= from) {
            done.remove();
        }
        let last = self.changes.keys().nth(count - 1).filter(|_| self.changes.len() > count);
        // Before the reads: the round would drop the values of a divided commit timestamp, and read them again.
        let until = self.undivided(&from, last.unwrap_or(&self.until));
        let version = |point: &Point| Some(Position { commit_ts: point.commit.0, key: point.key()? });
        let mut versions: Vec<Position> =
            self.changes.keys().take_while(|point| **point <= until).filter_map(version).collect();
        // The sort is stable, so the versions of a key keep their order.
        versions.sort_by(|left, right| left.key.cmp(&right.key));
        (Self { until, has_more: true, purpose: Purpose::Fetch, ..Self::new(from, self.now, max_bytes) }, versions)
    }

    /// How many changes of this round's mean size fill three quarters of its bound.
    pub(super) fn fitting_count(&self) -> usize {
        (self.changes.len() * (self.max_bytes / 4 * 3) / self.bytes.max(1)).max(1)
    }

    /// Whether the reader will drop the round: it has no progress, or a plan or a window will replace it.
    pub(super) fn is_in_vain(&self) -> bool {
        !self.has_progress() || self.is_cut && self.purpose == Purpose::Follow
    }

    /// Takes an answer that is complete up to a point, for its own keys. Answers may overlap.
    pub(super) fn add(&mut self, until: Point, changes: impl IntoIterator<Item = Change>, locks: Vec<LockInfo>) {
        // The answers know which locks are pushed. By their own timestamps, pushed locks would crowd out the lock that
        // holds the round.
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

    /// Whether the round can still move the watch.
    pub(super) fn has_progress(&self) -> bool {
        self.until > self.from
    }

    /// The changes in their order. The answers must span the watch's range.
    pub(super) fn take(&mut self) -> Ready {
        assert!(!self.is_abandoned, "W12: a round with a gap is never given out");
        self.lower(self.undivided(&self.from, &self.until));
        let changes = std::mem::take(&mut self.changes).into_values();
        Ready {
            changes: changes.map(|change| *change.expect("no plan is given out")).collect(),
            until: self.until.clone(),
        }
    }

    /// The end of a round that has room up to `until`. A commit timestamp is divided only if it does not fit by itself.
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

/// The changes of a round that are not given out yet.
pub(super) struct Ready {
    changes: VecDeque<Change>,
    until: Point,
}

impl Ready {
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The changes of the next batch, and the point behind them. The batch ends at a mark if it can.
    pub(super) fn next(&mut self, max_bytes: usize) -> (Vec<Change>, Point) {
        let mut bytes = 0;
        let is_full = |change: &Change| {
            bytes += change_bytes(change);
            bytes >= max_bytes
        };
        let count = self.changes.iter().position(is_full).map_or(self.changes.len(), |last| last + 1);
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

    /// W7: many old transactions are pushed to 900, and the lock of a dead client holds another store at 500.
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
