//! The checker `feed`: between two marks a watch gives exactly the puts and deletes of the history, in its order (W13
//! to W15).
//!
//! - A watch that resumes goes on behind the batch of its cursor. A snapshot has exactly the pairs at its timestamp.
//! - Marks never go back, and no change comes before a mark that lies below the change.
//! - On sound disks the only error is `HistoryGone`, and only for a watch that needs versions below the txn safe point
//!   (W14).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use txn::watch::WatchError;
use types::{KeyRange, RequestError, Timestamp};

use super::history::{History, Write, shown, told};
use crate::check::Violation;
use crate::observation::watch::{Change, Origin, Part, WatchEvent};

const NAME: &str = "feed";

#[derive(Debug, Default)]
pub(super) struct Feed {
    watches: BTreeMap<u64, Follower>,
    /// The position behind each batch.
    cursors: BTreeMap<u64, Position>,
}

#[derive(Debug)]
struct Follower {
    range: KeyRange,
    has_previous: bool,
    position: Position,
}

/// What a program has got.
#[derive(Clone, Debug, Default)]
struct Position {
    /// The last mark, or the start.
    mark: Timestamp,
    /// Whether the pairs at the start are not complete yet.
    is_in_snapshot: bool,
    /// The keys and commit timestamps since the mark.
    given: BTreeSet<(Bytes, Timestamp)>,
    /// The last of them.
    last: Option<(Part, Bytes, Timestamp)>,
}

impl Feed {
    pub(super) fn observe(&mut self, event: &WatchEvent, history: &History) -> Result<(), Violation> {
        let (watch, verdict) = match event {
            WatchEvent::Opened { watch, range, origin, has_previous } => {
                let position = match *origin {
                    Origin::After(mark) => Position { mark, ..Position::default() },
                    Origin::Snapshot(mark) => Position { mark, is_in_snapshot: true, ..Position::default() },
                    Origin::Behind(batch) => self.cursors[&batch].clone(),
                };
                self.watches.insert(*watch, Follower { range: range.clone(), has_previous: *has_previous, position });
                return Ok(());
            }
            WatchEvent::Gave { watch, batch, part, changes, mark } => {
                let follower = self.watches.get_mut(watch).expect("the watch was opened");
                let verdict = changes.iter().try_for_each(|change| follower.take(change, *part, history));
                let verdict = verdict.and_then(|()| mark.map_or(Ok(()), |mark| follower.reach(mark, history)));
                self.cursors.insert(*batch, follower.position.clone());
                (watch, verdict)
            }
            WatchEvent::Ended { watch, error } => (watch, self.watches[watch].position.check_end(error, history)),
        };
        verdict.map_err(|what| Violation::new(NAME, format!("watch {watch} {what}")))
    }
}

impl Follower {
    fn take(&mut self, change: &Change, part: Part, history: &History) -> Result<(), String> {
        let Change { key, commit_ts, .. } = change;
        let verdict = self.position.take(key, *commit_ts, part).and_then(|()| self.compare(change, history));
        verdict.map_err(|what| format!("gives key {key:?} at {commit_ts}{what}"))
    }

    fn compare(&self, change: &Change, history: &History) -> Result<(), String> {
        let Change { key, start_ts, commit_ts, value, previous } = change;
        if !self.range.contains(key) {
            return Err(", outside of its range".to_owned());
        }
        if !history.covers(key) {
            return Ok(());
        }
        let Position { mark, is_in_snapshot, .. } = self.position;
        let mut writes = history.writes(key, if is_in_snapshot { mark } else { *commit_ts });
        let write = writes.next();
        let is_same = |write: Write<'_>| {
            (write.start_ts, write.commit_ts, write.value) == (*start_ts, *commit_ts, value.as_ref())
        };
        if !write.is_some_and(is_same) || is_in_snapshot && value.is_none() {
            let value = shown(value.as_ref());
            return Err(format!(" as {value} of transaction {start_ts}, and the history has {}", told(write)));
        }
        let before = writes.next().filter(|_| self.has_previous && !is_in_snapshot);
        if *previous != before.and_then(|before| Some((before.value?.clone(), before.commit_ts))) {
            let previous = shown(previous.as_ref().map(|(value, _)| value));
            return Err(format!(" with the previous value {previous}, and the history has {}", told(before)));
        }
        Ok(())
    }

    fn reach(&mut self, mark: Timestamp, history: &History) -> Result<(), String> {
        let Position { mark: last, is_in_snapshot, given, .. } = std::mem::take(&mut self.position);
        self.position.mark = mark;
        if mark < last || is_in_snapshot && mark != last {
            return Err(format!("gives the mark {mark} after {last}"));
        }
        if let Some((key, commit_ts)) = given.iter().find(|(_, commit_ts)| *commit_ts > mark) {
            return Err(format!("gives key {key:?} at {commit_ts} before the mark {mark}"));
        }
        for key in history.keys(&self.range).filter(|key| history.covers(key)) {
            let is_missing = |write: &Write<'_>| !given.contains(&(key.clone(), write.commit_ts));
            let mut writes = history.writes(key, mark);
            let skipped = if is_in_snapshot {
                writes.next().filter(|write| write.value.is_some()).filter(is_missing)
            } else {
                writes.take_while(|write| write.commit_ts > last).find(is_missing)
            };
            if skipped.is_some() {
                return Err(format!("skips a version of key {key:?} between {last} and {mark}: {}", told(skipped)));
            }
        }
        Ok(())
    }
}

impl Position {
    fn take(&mut self, key: &Bytes, commit_ts: Timestamp, part: Part) -> Result<(), String> {
        if self.is_in_snapshot != (part == Part::Snapshot) {
            return Err(format!(" as a part of {part:?}, against its start"));
        }
        let is_new = self.given.insert((key.clone(), commit_ts));
        if !is_new || !self.is_in_snapshot && commit_ts <= self.mark {
            return Err(format!(" again, after the mark {}", self.mark));
        }
        // A watch may resume with another order.
        let before = self.last.replace((part, key.clone(), commit_ts)).filter(|(of, ..)| *of == part);
        let Some((_, last_key, last_ts)) = before else { return Ok(()) };
        let is_in_order = match part {
            Part::Commits => (last_ts, &last_key) < (commit_ts, key),
            Part::Window | Part::Snapshot => (&last_key, last_ts) < (key, commit_ts),
        };
        if is_in_order { Ok(()) } else { Err(format!(" out of order, after key {last_key:?} at {last_ts}")) }
    }

    fn check_end(&self, error: &WatchError, history: &History) -> Result<(), String> {
        let needed = match self.last {
            Some((Part::Commits, _, commit_ts)) => Timestamp(commit_ts.0 - 1),
            _ => self.mark,
        };
        let safe_point = history.safe_points.txn;
        match error {
            WatchError::HistoryGone { oldest } if needed < *oldest && *oldest <= safe_point => Ok(()),
            // A failed read of a disk is final for each request. The program resumes from its cursor.
            WatchError::Failed(txn::Error::Request(RequestError::Invalid { reason }))
                if reason.contains("injected fault") =>
            {
                Ok(())
            }
            // A range delete removes the records that stop a late request.
            WatchError::LateVersion { key, .. } if !history.covers(key) => Ok(()),
            _ => Err(format!("ends with {error:?}; it reads at {needed}, and the txn safe point is {safe_point}")),
        }
    }
}
