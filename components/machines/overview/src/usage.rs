//! What takes the space: the JSON of `/du`, and the sum of the stores' answers.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::KeyRange;

use crate::activity::Missing;
use crate::answers::HexBytes;

/// The space of some keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Amount {
    /// The engines' estimate for all replicas: compressed in files, and plain in memtables.
    pub bytes: u64,
    /// The keys that have a value. Only an exact count gives this figure and the next two, for one replica.
    pub keys: u64,
    /// The lengths of those keys and values.
    pub live_bytes: u64,
    /// The same for old versions, deletes and expired keys.
    pub old_bytes: u64,
}

impl std::ops::AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.keys = self.keys.saturating_add(other.keys);
        self.live_bytes = self.live_bytes.saturating_add(other.live_bytes);
        self.old_bytes = self.old_bytes.saturating_add(other.old_bytes);
    }
}

/// The keys with one prefix.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct PrefixUsage {
    /// The prefix.
    pub prefix: HexBytes,
    /// Its name for people.
    pub name: String,
    /// The space of its keys.
    #[serde(flatten)]
    pub amount: Amount,
}

/// A data directory. Each part is measured by itself, so the parts need not add up to the whole.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct StoreUsage {
    /// The store.
    pub store_id: u64,
    /// The files of the state engine, without the garbage.
    pub data_bytes: u64,
    /// Deleted values in blob files (D20).
    pub garbage_bytes: u64,
    /// The files of the log engine.
    pub log_bytes: u64,
    /// Snapshots on their way in or out.
    pub snapshot_bytes: u64,
    /// The blocks that files have taken beyond their ends.
    pub preallocated_bytes: u64,
    /// The file that lets the store start on a full disk (D18).
    pub reserve_bytes: u64,
    /// The blocks of all files.
    pub directory_bytes: u64,
}

/// The answer of one store, or of a cluster.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Usage {
    /// The prefixes one level below the wanted prefix, the largest first.
    pub prefixes: Vec<PrefixUsage>,
    /// The keys without such a prefix.
    pub other: Amount,
    /// The estimate for the ranges without a key: deleted keys before their compaction, and blocks at the borders.
    pub deleted_bytes: u64,
    /// Whether a walk has met a bound, so that `other` may hold keys of any prefix.
    pub truncated: bool,
    /// The starts and ends of the ranges with an exact count.
    pub counted: Vec<[HexBytes; 2]>,
    /// The locks that an exact count has met. It lacks their writes, which may be committed.
    pub locks: u64,
    /// The data directories.
    pub stores: Vec<StoreUsage>,
    /// The quotas that concern the wanted prefix. Of the stores, only the coordinator's leader tells them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<rights::QuotaUsage>,
    /// The stores that have not answered.
    pub missing: Vec<Missing>,
}

impl Usage {
    /// Adds answers up, sorts the prefixes, and joins the counted ranges that touch.
    pub fn sum(answers: Vec<Self>) -> Self {
        let mut sum = Self::default();
        let mut prefixes = BTreeMap::<Bytes, PrefixUsage>::new();
        let mut counted = Vec::new();
        for answer in answers {
            for row in answer.prefixes {
                prefixes.entry(row.prefix.0.clone()).and_modify(|known| known.amount += row.amount).or_insert(row);
            }
            sum.other += answer.other;
            sum.deleted_bytes = sum.deleted_bytes.saturating_add(answer.deleted_bytes);
            sum.locks = sum.locks.saturating_add(answer.locks);
            sum.truncated |= answer.truncated;
            sum.stores.extend(answer.stores);
            sum.quotas = if answer.quotas.is_empty() { sum.quotas } else { answer.quotas };
            counted.extend(answer.counted);
        }
        sum.prefixes = prefixes.into_values().collect();
        sum.prefixes.sort_by_key(|row| Reverse(row.amount.bytes));
        counted.sort_by_key(|[start, _]| start.0.clone());
        for [start, end] in counted {
            match sum.counted.last_mut() {
                Some([_, last]) if *last == start && !start.0.is_empty() => *last = end,
                _ => sum.counted.push([start, end]),
            }
        }
        sum
    }

    /// Whether each key of a prefix was counted exactly once.
    pub fn is_exact(&self, prefix: &[u8]) -> bool {
        let KeyRange { start, end } = KeyRange::prefix(prefix);
        self.counted == [[HexBytes(start), HexBytes(end)]]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(range: [&'static str; 2]) -> Usage {
        let row = PrefixUsage { amount: Amount { bytes: 5, ..Amount::default() }, ..PrefixUsage::default() };
        Usage { prefixes: vec![row], counted: vec![range.map(|key| HexBytes(key.into()))], ..Usage::default() }
    }

    #[test]
    fn a_sum_is_exact_only_without_gaps_and_overlaps() {
        let sum = Usage::sum(vec![answer(["m", ""]), answer(["", "m"])]);
        assert!(sum.is_exact(b""));
        assert_eq!((sum.prefixes.len(), sum.prefixes[0].amount.bytes), (1, 10));
        for ranges in [[["", "k"], ["m", ""]], [["", "n"], ["m", ""]], [["", ""], ["", ""]]] {
            assert!(!Usage::sum(ranges.map(answer).to_vec()).is_exact(b""), "{ranges:?}");
        }
    }
}
