//! Helpers for the two requests by which a watch (a change feed) reads, `Changes` and `Poll`. They compute the resolved
//! ts from the locks (W4), and turn a version into a change event.
//!
//! A range is *closed* at a timestamp when each write that commits at or below it is present, as a version or as a
//! lock. The resolved ts is the closed timestamp, lowered by the locks that may still commit at or below it. Such a
//! lock is a *holder*. A watch *pushes* a long transaction: it raises the `min_commit_ts` of the primary lock. The
//! secondary locks keep their old value, so the watch names the new one in its requests, and it then counts for them
//! too.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use layer::ReadError;
use proto::kvrpcpb::LockInfo;
use proto::txn::{Change, Pushed};
use types::{ColumnFamily, Timestamp, planted};

use crate::errors::lock_info;
use crate::key;
use crate::record::{Lock, Record};
use crate::versions::{Version, Versions, plain};

/// The most locks that one answer names.
pub const MAX_HOLDERS: usize = 64;
/// The most transactions that one request names as pushed.
pub const MAX_PUSHED: usize = 4096;
/// The largest `max_bytes` of a request. A larger one counts as this.
pub const MAX_PAGE_BYTES: usize = 4 << 20;

/// Returns the highest resolved ts that a lock allows: the largest timestamp at which it cannot commit (W4). Returns
/// `None` for a lock without a put or a delete, such as a pessimistic one. Its transaction can change the key only with
/// a later prewrite, which commits above the closed timestamp. `pushed` is sorted by the start timestamps.
pub(crate) fn holds_at(lock: &Lock, pushed: &[Pushed]) -> Option<Timestamp> {
    let from = pushed.partition_point(|pushed| pushed.start_ts < lock.start_ts.0);
    let mut of_start = pushed[from..].iter().take_while(|pushed| pushed.start_ts == lock.start_ts.0);
    let found = of_start.find(|pushed| pushed.primary.as_ref().is_none_or(|primary| *primary == lock.primary));
    let min_commit_ts = lock.min_commit_ts.0.max(found.map_or(0, |pushed| pushed.min_commit_ts));
    planted!("push-lasts-for-ever", min_commit_ts = found.map_or(min_commit_ts, |_| u64::MAX));
    let holds = lock.kind.is_data();
    // The `planted!` lines are deliberate bugs for tests, and are off in production.
    planted!("lock-holds-nothing", holds = false);
    planted!("pessimistic-lock-holds", holds = true);
    holds.then(|| lock.start_ts.max(Timestamp(min_commit_ts.saturating_sub(1))))
}

/// Returns the bytes that a change counts for in the size of an answer.
pub fn change_bytes(change: &Change) -> usize {
    let length = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
    size_of::<Change>() + change.key.len() + length(&change.value) + length(&change.previous_value)
}

impl Version {
    /// Returns this version as a change event, without its value and the previous value.
    pub(crate) fn bare_change(&self, row: &[u8]) -> Result<Change, ReadError> {
        let start_ts = self.record.start_ts.0;
        Ok(Change { key: plain(row)?, start_ts, commit_ts: self.commit_ts.0, ..Change::default() })
    }
}

impl Versions<'_> {
    /// Returns the put or delete with exactly this commit timestamp. It may be missing, because a range delete may have
    /// removed it (W16).
    pub(crate) fn at(self, row: &[u8], commit_ts: Timestamp) -> Result<Option<Version>, ReadError> {
        let Some(stored) = self.0.get(ColumnFamily::Write, &key::commit(row, commit_ts))? else { return Ok(None) };
        let record = Record::decode(&stored)?;
        Ok(record.kind.is_data().then_some(Version { commit_ts, record }))
    }

    /// Returns a put or a delete as a change event with its value. With `wants_previous`, the event also has the value
    /// that it has replaced.
    pub(crate) fn change(self, row: &[u8], version: Version, wants_previous: bool) -> Result<Change, ReadError> {
        let mut change = version.bare_change(row)?;
        let before = Timestamp(version.commit_ts.0.saturating_sub(1));
        let previous = if wants_previous { self.visible(row, before)? } else { None };
        if let Some(previous) = previous.filter(Version::has_value) {
            change.previous_commit_ts = previous.commit_ts.0;
            change.previous_value = Some(self.value(row, previous.record)?);
        }
        if version.has_value() {
            change.value = Some(self.value(row, version.record)?);
        }
        Ok(change)
    }
}

/// Collects the oldest of the locks that keep the resolved ts below a closed timestamp, one for each transaction.
pub(crate) struct Holders<'a> {
    closed: Timestamp,
    pushed: &'a [Pushed],
    /// The locks, by the resolved ts that each allows, and then by its start timestamp.
    oldest: BTreeMap<(Timestamp, Timestamp), LockInfo>,
}

impl<'a> Holders<'a> {
    pub(crate) fn new(closed: Timestamp, pushed: &'a [Pushed]) -> Self {
        Self { closed, pushed, oldest: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, row: &[u8], lock: &Lock) -> Result<(), ReadError> {
        let Some(at) = holds_at(lock, self.pushed).filter(|at| *at < self.closed) else { return Ok(()) };
        if let Entry::Vacant(place) = self.oldest.entry((at, lock.start_ts)) {
            // The secondaries are left out: a status check gets them from the primary key.
            let info = LockInfo { secondaries: Vec::new(), ..lock_info(&plain(row)?, lock) };
            place.insert(info);
        }
        if self.oldest.len() > MAX_HOLDERS {
            self.oldest.pop_last();
        }
        Ok(())
    }

    /// Returns the resolved ts, and the oldest locks that keep it below the closed timestamp.
    pub(crate) fn finish(self) -> (Timestamp, Vec<LockInfo>) {
        let resolved = self.oldest.keys().next().map_or(self.closed, |(at, _)| *at);
        (resolved, self.oldest.into_values().collect())
    }
}
