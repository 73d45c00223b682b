//! Counts the bytes of a range that a quota charges: those that would stay after GC and a compaction, if no key had a
//! history.
//!
//! For example, a key has versions at 10, 20 and 40, and the GC safe point is 30. The version at 40 is *live*. The one
//! at 20 is *waiting*: it counts until the safe point passes 40, and then goes without anyone's help. The one at 10
//! does not count, whether it is garbage or belongs to the history of the etcd port. It is not even read.
//!
//! An engine's estimate has the sizes of compressed blocks. So the count compresses what it reads in the same way.

use bytes::Bytes;
use engine::state::VERSION_BYTES;
use engine::{Family, IterRange, StateIterator, StateRead};
use mvcc::key;
use mvcc::record::{Kind, Lock, Record};
use types::{ColumnFamily, KeyRange, Timestamp, etcd_keys, planted};

/// The engine's default size of a block.
const BLOCK_BYTES: usize = 16 << 10;
/// At this level zstd is about as fast and as weak as LZ4, the engine's default above its last level.
const LEVEL: i32 = -1;
/// Reading an entry costs at least as much as reading so many bytes.
const ENTRY_COST: u64 = 128;

/// The families of a transactional range. The long values in `default` are found through these.
const VERSIONED: [Family; 2] = [Family::User(ColumnFamily::Write), Family::User(ColumnFamily::Lock)];

/// The result of a count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counted {
    pub(super) bytes: u64,
    /// The part of these bytes that a later safe point will free.
    pub(super) waiting_bytes: u64,
}

/// A count in progress. It reads in slices, each from the engine as it is then.
pub(super) struct Count {
    range: KeyRange,
    /// `None` for raw keys.
    safe_point: Option<Timestamp>,
    /// The families that are not finished, and the next key in the first of them.
    families: &'static [Family],
    next: Bytes,
    /// The last row whose newest put or delete was passed.
    row: Vec<u8>,
    sum: Sum,
}

/// The entries that count.
#[derive(Default)]
struct Sum {
    compresses: bool,
    block: Vec<u8>,
    /// The size of the finished blocks.
    packed_bytes: u64,
    plain_bytes: u64,
    plain_waiting_bytes: u64,
}

impl Count {
    /// `compresses` says whether the engine compresses its blocks.
    pub(super) fn new(range: KeyRange, safe_point: Option<Timestamp>, compresses: bool) -> Self {
        let families: &[Family] = if safe_point.is_some() { &VERSIONED } else { &Family::OF_REGIONS };
        let sum = Sum { compresses, ..Sum::default() };
        Self { next: range.start.clone(), range, safe_point, families, row: Vec::new(), sum }
    }

    /// Reads about as many bytes as `budget` has, and subtracts them. Returns the result once the range has ended.
    pub(super) fn advance(&mut self, state: &dyn StateRead, budget: &mut u64) -> engine::Result<Option<Counted>> {
        let keys = IterRange { skip_cache: true, ..IterRange::new(self.range.clone()) };
        let mut long_values = state.iter(ColumnFamily::Default.into(), keys.clone())?;
        while let [family, rest @ ..] = self.families {
            let mut entries = state.iter(*family, keys.clone())?;
            let mut is_on_entry = entries.seek(&self.next)?;
            while is_on_entry {
                if *budget == 0 {
                    self.next = Bytes::copy_from_slice(entries.key());
                    return Ok(None);
                }
                let before = self.sum.plain_bytes;
                is_on_entry = match (self.safe_point, family) {
                    (Some(safe_point), Family::User(ColumnFamily::Write)) => {
                        self.version(&mut *entries, &mut *long_values, safe_point)?
                    }
                    (Some(_), _) => self.lock(&mut *entries, &mut *long_values)?,
                    (None, _) => {
                        self.sum.add(&*entries, false);
                        entries.next()?
                    }
                };
                *budget = budget.saturating_sub(ENTRY_COST.max(self.sum.plain_bytes - before));
            }
            self.families = rest;
            self.next = self.range.start.clone();
        }
        Ok(Some(self.sum.finish()))
    }

    /// Counts the version or the rollback on which `entries` stands, and moves on. Returns whether an entry follows.
    fn version(
        &mut self,
        entries: &mut dyn StateIterator,
        long_values: &mut dyn StateIterator,
        safe_point: Timestamp,
    ) -> engine::Result<bool> {
        // A key that cannot be read still takes space. GC reports it.
        let Some((row, timestamp, is_rollback)) = key::version(entries.key()) else {
            self.sum.add(entries, false);
            return entries.next();
        };
        let record = Record::decode(entries.value()).ok().filter(|record| !is_rollback && record.kind.is_data());
        let is_put = record.as_ref().is_some_and(|record| record.kind == Kind::Put);
        let is_ripe =
            timestamp <= safe_point && !(planted!("quota-counts-history") && row.starts_with(etcd_keys::KEYS));
        if is_put || !is_ripe {
            let is_waiting = !is_put || self.row == row;
            self.sum.add(entries, is_waiting);
            if let Some(record) = record.as_ref().filter(|record| record.has_long_value()) {
                self.sum.add_found(long_values, &key::value(row, record.start_ts), is_waiting)?;
            }
        }
        if record.is_none() {
            return entries.next();
        }
        row.clone_into(&mut self.row);
        let is_on_entry = entries.next()?;
        // A ripe put or delete hides all older records of its row.
        if is_on_entry && is_ripe && entries.key().starts_with(&self.row) {
            return entries.seek(&[&self.row[..], &[0xFF; VERSION_BYTES]].concat());
        }
        Ok(is_on_entry)
    }

    /// The same for a lock. Without its long value, a transaction that never commits could fill the disk.
    fn lock(&mut self, entries: &mut dyn StateIterator, long_values: &mut dyn StateIterator) -> engine::Result<bool> {
        self.sum.add(entries, false);
        if let Ok(Lock { kind: Kind::Put, value: None, start_ts, .. }) = Lock::decode(entries.value()) {
            self.sum.add_found(long_values, &key::value(entries.key(), start_ts), false)?;
        }
        entries.next()
    }
}

impl Sum {
    /// Adds the entry on which an iterator stands.
    fn add(&mut self, entry: &dyn StateIterator, is_waiting: bool) {
        let bytes = (entry.key().len() + entry.value().len()) as u64;
        self.plain_bytes += bytes;
        self.plain_waiting_bytes += if is_waiting { bytes } else { 0 };
        self.block.extend_from_slice(entry.key());
        self.block.extend_from_slice(entry.value());
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
        }
    }

    /// Adds the entry with this key, if there is one.
    fn add_found(&mut self, entries: &mut dyn StateIterator, key: &[u8], is_waiting: bool) -> engine::Result<()> {
        if entries.seek(key)? && entries.key() == key {
            self.add(entries, is_waiting);
        }
        Ok(())
    }

    fn end_block(&mut self) {
        let block = std::mem::take(&mut self.block);
        // A block that does not shrink overflows this buffer, and the engine stores such a block as it is.
        let pack = || zstd_safe::compress(&mut Vec::<u8>::with_capacity(block.len()), &block, LEVEL).ok();
        self.packed_bytes += self.compresses.then(pack).flatten().unwrap_or(block.len()) as u64;
    }

    fn finish(&mut self) -> Counted {
        self.end_block();
        let waiting =
            u128::from(self.packed_bytes) * u128::from(self.plain_waiting_bytes) / u128::from(self.plain_bytes.max(1));
        Counted { bytes: self.packed_bytes, waiting_bytes: waiting as u64 }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::memory::MemDisk;
    use engine::{StateBatch, StateEngine};
    use types::seed::Rng;

    use super::*;

    /// So long that the sizes of keys and records vanish when a count is divided by it.
    const VALUE_BYTES: u64 = 10_000;

    fn noise(seed: u64) -> Vec<u8> {
        let mut rng = Rng::new(seed);
        (0..VALUE_BYTES).map(|_| rng.below(256) as u8).collect()
    }

    /// Adds a version that has started one tick before its commit.
    fn commit(batch: &mut StateBatch, plain: &str, kind: Kind, at: u64) {
        let (row, start_ts) = (key::encode(plain.as_bytes()), Timestamp(at - 1));
        batch.put(
            ColumnFamily::Write,
            key::commit(&row, Timestamp(at)),
            Record { kind, start_ts, value: None }.encode(),
        );
        if kind == Kind::Put {
            batch.put(ColumnFamily::Default, key::value(&row, start_ts), noise(at));
        }
    }

    /// The counted and the waiting bytes, in values. Slices of any size must give the same result.
    fn values(batch: &StateBatch, range: &KeyRange, safe_point: Option<u64>, compresses: bool) -> (u64, u64) {
        let state = MemDisk::default().open_state().unwrap();
        state.write(batch).unwrap();
        let [whole, sliced] = [u64::MAX, 1].map(|slice_bytes| {
            let mut count = Count::new(range.clone(), safe_point.map(Timestamp), compresses);
            std::iter::repeat(slice_bytes).find_map(|mut budget| count.advance(&state, &mut budget).unwrap()).unwrap()
        });
        assert_eq!(whole, sliced);
        (whole.bytes / VALUE_BYTES, whole.waiting_bytes / VALUE_BYTES)
    }

    #[test]
    fn only_the_versions_that_the_safe_point_keeps_count() {
        let mut batch = StateBatch::default();
        for at in [10, 20, 40] {
            commit(&mut batch, "etcd/k/updated", Kind::Put, at);
        }
        commit(&mut batch, "etcd/k/updated", Kind::Lock, 25);
        batch.put(ColumnFamily::Write, key::rollback(&key::encode(b"etcd/k/updated"), Timestamp(45)), vec![1]);
        commit(&mut batch, "etcd/k/deleted", Kind::Put, 12);
        commit(&mut batch, "etcd/k/deleted", Kind::Delete, 32);
        commit(&mut batch, "other", Kind::Put, 14);
        let range = key::encode_range(b"etcd/k/", b"etcd/k0");
        let counts = [0, 30, 32, 50].map(|safe_point| values(&batch, &range, Some(safe_point), false));
        assert_eq!(counts, [(4, 3), (3, 2), (2, 1), (1, 0)]);
    }

    #[test]
    fn the_long_value_of_a_lock_counts() {
        let (row, start_ts) = (key::encode(b"key"), Timestamp(7));
        let lock = Lock {
            kind: Kind::Put,
            primary: "key".into(),
            start_ts,
            ttl_ms: 0,
            for_update_ts: Timestamp::ZERO,
            min_commit_ts: Timestamp::ZERO,
            txn_size: 1,
            is_async: false,
            secondaries: Vec::new(),
            value: None,
        };
        let mut batch = StateBatch::default();
        batch.put(ColumnFamily::Default, key::value(&row, start_ts), noise(1));
        batch.put(ColumnFamily::Lock, row, lock.encode());
        assert_eq!(values(&batch, &KeyRange::all(), Some(50), false), (1, 0));
    }

    #[test]
    fn raw_keys_count_in_all_families_and_as_the_engine_compresses_them() {
        let mut batch = StateBatch::default();
        for family in ColumnFamily::ALL {
            batch.put(family, "a/noise", noise(family as u64));
            batch.put(family, "a/zeros", vec![0; 10 * VALUE_BYTES as usize]);
            batch.put(family, "b/noise", noise(9));
        }
        let counts = [false, true].map(|compresses| values(&batch, &KeyRange::prefix("a/"), None, compresses));
        assert_eq!(counts, [(33, 0), (3, 0)]);
    }
}
