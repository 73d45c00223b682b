//! The keys that keep their old versions from the history point on, and the size of these versions (E15).

use std::collections::BTreeMap;

use proto::txn::HistoryPart;
use types::{SafePoints, Timestamp};

/// The prefix of these keys. It is shorter than a group of the encoding, so their rows begin with it too.
pub const PREFIX: &[u8] = b"etcd/k/";
const END: &[u8] = b"etcd/k0";
/// An age keeps so many leading bits. So there are few parts, and the young ones are fine.
const AGE_BITS: u32 = 4;

/// Whether a plain range has only such keys.
pub fn encloses(start: &[u8], end: &[u8]) -> bool {
    start.starts_with(PREFIX) && !end.is_empty() && end <= END
}

/// The oldest timestamp at which keys may be read. `is_kept` says whether all of them have the prefix.
pub fn oldest(points: SafePoints, is_kept: bool) -> Timestamp {
    if is_kept { points.oldest_kept() } else { points.txn }
}

/// The bytes of the versions that only the history point keeps, by the point from which they are garbage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistorySize(BTreeMap<Timestamp, u64>);

impl HistorySize {
    /// Counts a version that is garbage from `until` on. That is rounded up, at most to the GC safe point.
    pub(crate) fn count(&mut self, until: Timestamp, bytes: u64, safe_point: Timestamp) {
        assert!(until <= safe_point, "a GC pass has measured a version above its safe point");
        let age = safe_point.0 - until.0;
        let dropped_bits = (u64::BITS - age.leading_zeros()).saturating_sub(AGE_BITS);
        self.add([HistoryPart { until_ts: safe_point.0 - (age >> dropped_bits << dropped_bits), bytes }]);
    }

    /// Adds the parts of other rows.
    pub fn add(&mut self, parts: impl IntoIterator<Item = HistoryPart>) {
        parts.into_iter().for_each(|part| *self.0.entry(Timestamp(part.until_ts)).or_default() += part.bytes);
    }

    /// The oldest comes first.
    pub fn parts(&self) -> impl Iterator<Item = HistoryPart> {
        self.0.iter().map(|(until, bytes)| HistoryPart { until_ts: until.0, bytes: *bytes })
    }

    /// The sum of all parts.
    pub fn bytes(&self) -> u64 {
        self.0.values().sum()
    }

    /// Removes the parts that are garbage at a history point, and gives their bytes.
    pub fn free(&mut self, point: Timestamp) -> u64 {
        let kept = Self(self.0.split_off(&point.next()));
        std::mem::replace(self, kept).bytes()
    }

    /// The oldest history point that keeps at most so many bytes. `None` if all parts fit.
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
