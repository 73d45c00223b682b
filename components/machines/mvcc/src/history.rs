//! The longer history of etcd's keys: which keys have it, and how many bytes it takes (E15).
//!
//! An etcd client may read or watch any revision since the last compaction, which may be days old. So GC does not
//! collect these keys at the GC safe point, but at the *history point*, a separate safe point that follows etcd's
//! `Compact`. GC also measures the versions that stay only for this reason, so that their total size can be bounded.

use std::collections::BTreeMap;

use proto::txn::HistoryPart;
use types::{SafePoints, Timestamp, etcd_keys};

/// The age of a version is rounded down to this number of leading bits. So a `HistorySize` has few parts, and its
/// resolution is finest for young versions.
const AGE_BITS: u32 = 4;

/// Returns whether all keys of a range of plain keys are keys of etcd's clients.
pub fn encloses(start: &[u8], end: &[u8]) -> bool {
    start.starts_with(etcd_keys::KEYS) && !end.is_empty() && end <= etcd_keys::KEYS_END
}

/// Returns the oldest timestamp at which some keys may be read. `is_kept` says whether all of them are keys of etcd's
/// clients.
pub fn oldest(points: SafePoints, is_kept: bool) -> Timestamp {
    if is_kept { points.oldest_kept() } else { points.txn }
}

/// A histogram of the bytes that only the history point keeps. Each bucket (a *part*) is named by the history point at
/// which its versions become garbage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistorySize(BTreeMap<Timestamp, u64>);

impl HistorySize {
    /// Counts a version that becomes garbage when the history point reaches `until`. That timestamp is rounded up to
    /// its bucket, but not beyond the GC safe point.
    pub(crate) fn count(&mut self, until: Timestamp, bytes: u64, safe_point: Timestamp) {
        assert!(until <= safe_point, "a GC pass has measured a version above its safe point");
        let age = safe_point.0 - until.0;
        let dropped_bits = (u64::BITS - age.leading_zeros()).saturating_sub(AGE_BITS);
        self.add([HistoryPart { until_ts: safe_point.0 - (age >> dropped_bits << dropped_bits), bytes }]);
    }

    /// Adds parts that were measured elsewhere.
    pub fn add(&mut self, parts: impl IntoIterator<Item = HistoryPart>) {
        parts.into_iter().for_each(|part| *self.0.entry(Timestamp(part.until_ts)).or_default() += part.bytes);
    }

    /// Returns the parts, the oldest first.
    pub fn parts(&self) -> impl Iterator<Item = HistoryPart> {
        self.0.iter().map(|(until, bytes)| HistoryPart { until_ts: until.0, bytes: *bytes })
    }

    /// Returns the sum of all parts.
    pub fn bytes(&self) -> u64 {
        self.0.values().sum()
    }

    /// Removes the parts that are garbage at a history point, and returns their bytes.
    pub fn free(&mut self, point: Timestamp) -> u64 {
        let kept = Self(self.0.split_off(&point.next()));
        std::mem::replace(self, kept).bytes()
    }

    /// Returns the oldest history point that keeps at most `max_bytes`, or `None` if all parts fit.
    pub fn point_for(&self, max_bytes: u64) -> Option<Timestamp> {
        let mut kept = 0;
        for (until, bytes) in self.0.iter().rev() {
            kept += bytes;
            if kept > max_bytes {
                return Some(*until);
            }
        }
        None
    }
}
