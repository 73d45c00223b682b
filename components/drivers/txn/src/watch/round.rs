//! Puts the answers of one round into the order of commits, within a bound (W12, W15), and cuts the result into batches
//! (W13).

use std::collections::{BTreeMap, VecDeque};

use mvcc::{MAX_HOLDERS, change_bytes};
use proto::kvrpcpb::LockInfo;
use proto::txn::Change;
use types::Timestamp;

use super::cursor::{Keys, Point};

/// The answers of a round so far. All start at the reader's one position.
pub(super) struct Round {
    pub(super) from: Point,
    /// Each answer is complete up to this point. No change above it is kept.
    pub(super) until: Point,
    /// The largest timestamp at which an answer is closed.
    pub(super) now: Timestamp,
    /// Whether the round's own bound has lowered `until`.
    pub(super) is_cut: bool,
    /// Whether any bound has, so that more changes are ready.
    pub(super) has_more: bool,
    /// Some locks that hold the answers back. Those of the lowest answer come first.
    pub(super) locks: Vec<LockInfo>,
    changes: BTreeMap<Point, Change>,
    bytes: usize,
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
            has_more: false,
            locks: Vec::new(),
            changes: BTreeMap::new(),
            bytes: 0,
            max_bytes,
        }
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
                self.bytes += change_bytes(&change);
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

    /// Whether the round can still move the watch.
    pub(super) fn has_progress(&self) -> bool {
        self.until > self.from
    }

    /// The changes in their order. The answers must span the watch's range.
    pub(super) fn take(&mut self) -> Ready {
        // A commit timestamp is divided only if it does not fit by itself.
        let mark = Point::mark(self.until.whole());
        if mark > self.from && self.changes.keys().next().is_some_and(|first| *first < mark) {
            self.lower(mark);
        }
        Ready { changes: std::mem::take(&mut self.changes).into_values().collect(), until: self.until.clone() }
    }

    fn lower(&mut self, until: Point) {
        if until < self.until {
            while let Some(last) = self.changes.last_entry().filter(|last| *last.key() > until) {
                self.bytes -= change_bytes(&last.remove());
            }
            self.until = until;
        }
    }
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
