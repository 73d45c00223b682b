//! The range deletes that a store has served, so that a backup notices keys that are gone from its timestamp (K10).

use std::collections::VecDeque;

use bytes::Bytes;
use types::{KeyRange, Timestamp};

/// The `request_source` of a scan that must fail if a range delete has removed keys of its range since its timestamp.
pub const BACKUP_SOURCE: &str = "raftyard-backup";

/// A store forgets older range deletes.
const MAX_DELETES: usize = 1024;

#[derive(Default)]
pub(crate) struct RangeDeletes {
    /// The newest timestamp of a backup that has asked.
    newest_backup: Timestamp,
    /// Stored ranges, each with a timestamp that was given before its delete.
    deletes: VecDeque<(KeyRange, Timestamp)>,
}

impl RangeDeletes {
    pub(crate) fn note(&mut self, range: &KeyRange, max_ts: Timestamp) {
        if self.deletes.len() == MAX_DELETES {
            self.deletes.pop_front();
        }
        let range = KeyRange::new(Bytes::copy_from_slice(&range.start), Bytes::copy_from_slice(&range.end));
        // A tenure that has served no read yet has no max_ts.
        self.deletes.push_back((range, max_ts.max(self.newest_backup)));
    }

    /// From now on, each delete counts as later than a backup's timestamp.
    pub(crate) fn watch(&mut self, backup: Timestamp) {
        if backup.is_finite() {
            self.newest_backup = self.newest_backup.max(backup);
        }
    }

    /// Whether keys of a range were deleted after a timestamp.
    pub(crate) fn has_any(&self, range: &KeyRange, since: Timestamp) -> bool {
        self.deletes.iter().any(|(deleted, after)| *after >= since && deleted.overlaps(range))
    }
}
