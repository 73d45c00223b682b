//! Remembers the latest range deletes of a store, for backups (K10).
//!
//! A range delete removes all versions of its keys, also those that a running backup still has to read. The data show
//! no trace of that, so a backup's scan checks this list, and fails if keys may be missing.

use std::collections::VecDeque;

use bytes::Bytes;
use types::{KeyRange, Timestamp};

/// The `request_source` of a scan that must fail if a range delete has removed keys of its range since its timestamp.
pub const BACKUP_SOURCE: &str = "raftyard-backup";

/// The most range deletes that a store remembers. It forgets the oldest one first.
const MAX_DELETES: usize = 1024;

#[derive(Default)]
pub(crate) struct RangeDeletes {
    /// The newest timestamp at which a backup has scanned at this store.
    newest_backup: Timestamp,
    /// The deleted ranges of encoded keys, each with the newest timestamp that was known to precede the delete.
    deletes: VecDeque<(KeyRange, Timestamp)>,
}

impl RangeDeletes {
    pub(crate) fn note(&mut self, range: &KeyRange, max_ts: Timestamp) {
        if self.deletes.len() == MAX_DELETES {
            self.deletes.pop_front();
        }
        let range = KeyRange::new(Bytes::copy_from_slice(&range.start), Bytes::copy_from_slice(&range.end));
        // Note the delete as later than each backup that has scanned here. max_ts alone is not enough: at a new leader
        // that has served no read yet, it may lie below the backup's timestamp.
        self.deletes.push_back((range, max_ts.max(self.newest_backup)));
    }

    /// Notes the timestamp of a backup. From now on, each range delete counts as later than that timestamp.
    pub(crate) fn watch(&mut self, backup: Timestamp) {
        if backup.is_finite() {
            self.newest_backup = self.newest_backup.max(backup);
        }
    }

    /// Returns whether a range delete has removed keys of a range after a timestamp.
    pub(crate) fn has_any(&self, range: &KeyRange, since: Timestamp) -> bool {
        self.deletes.iter().any(|(deleted, after)| *after >= since && deleted.overlaps(range))
    }
}
