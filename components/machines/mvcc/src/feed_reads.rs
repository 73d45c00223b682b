//! What the reads of watches share: which locks hold the resolved timestamp (W4), and a version as a change.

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

/// The largest timestamp at which a lock cannot commit (W4). `None` if the lock holds nothing: its data must still pass
/// a prewrite. `pushed` is sorted by the start timestamps.
pub(crate) fn holds_at(lock: &Lock, pushed: &[Pushed]) -> Option<Timestamp> {
    let from = pushed.partition_point(|pushed| pushed.start_ts < lock.start_ts.0);
    let mut of_start = pushed[from..].iter().take_while(|pushed| pushed.start_ts == lock.start_ts.0);
    let found = of_start.find(|pushed| pushed.primary.as_ref().is_none_or(|primary| *primary == lock.primary));
    let min_commit_ts = lock.min_commit_ts.0.max(found.map_or(0, |pushed| pushed.min_commit_ts));
    planted!("push-lasts-for-ever", min_commit_ts = found.map_or(min_commit_ts, |_| u64::MAX));
    let holds = lock.kind.is_data();
    planted!("lock-holds-nothing", holds = false);
    planted!("pessimistic-lock-holds", holds = true);
    holds.then(|| lock.start_ts.max(Timestamp(min_commit_ts.saturating_sub(1))))
}

/// The bytes that a change counts for in a page.
pub fn change_bytes(change: &Change) -> usize {
    let length = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
    size_of::<Change>() + change.key.len() + length(&change.value) + length(&change.previous_value)
}

impl Version {
    /// The change without its values.
    pub(crate) fn bare_change(&self, row: &[u8]) -> Result<Change, ReadError> {
        let start_ts = self.record.start_ts.0;
        Ok(Change { key: plain(row)?, start_ts, commit_ts: self.commit_ts.0, ..Change::default() })
    }
}

impl Versions<'_> {
    /// The put or delete with this commit timestamp. A range delete may have removed it (W16).
    pub(crate) fn at(self, row: &[u8], commit_ts: Timestamp) -> Result<Option<Version>, ReadError> {
        let Some(stored) = self.0.get(ColumnFamily::Write, &key::commit(row, commit_ts))? else { return Ok(None) };
        let record = Record::decode(&stored)?;
        Ok(record.kind.is_data().then_some(Version { commit_ts, record }))
    }

    /// A put or a delete with its value, and on request with the value that it has replaced.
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

/// The oldest of the locks that hold a closed timestamp back: one for each transaction.
pub(crate) struct Holders<'a> {
    closed: Timestamp,
    pushed: &'a [Pushed],
    /// By the timestamp at which the lock holds, and its start timestamp.
    oldest: BTreeMap<(Timestamp, Timestamp), LockInfo>,
}

impl<'a> Holders<'a> {
    pub(crate) fn new(closed: Timestamp, pushed: &'a [Pushed]) -> Self {
        Self { closed, pushed, oldest: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, row: &[u8], lock: &Lock) -> Result<(), ReadError> {
        let Some(at) = holds_at(lock, self.pushed).filter(|at| *at < self.closed) else { return Ok(()) };
        if let Entry::Vacant(place) = self.oldest.entry((at, lock.start_ts)) {
            // The status check gets the secondaries from the primary key.
            let info = LockInfo { secondaries: Vec::new(), ..lock_info(&plain(row)?, lock) };
            place.insert(info);
        }
        if self.oldest.len() > MAX_HOLDERS {
            self.oldest.pop_last();
        }
        Ok(())
    }

    /// The resolved timestamp, and the locks that hold it.
    pub(crate) fn finish(self) -> (Timestamp, Vec<LockInfo>) {
        let resolved = self.oldest.keys().next().map_or(self.closed, |(at, _)| *at);
        (resolved, self.oldest.into_values().collect())
    }
}
