//! The loops over the state engine's keys for `ctl du`: an estimate that seeks from prefix to prefix, and exact counts.
//!
//! A walk groups the keys below a parent prefix by their next level, as `du` groups files by folder. A *plain* key is a
//! key as the client knows it. A *stored* key is its form in the engine, which is encoded in a transactional cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use client::admin::Borders;
use engine::{EngineError, IterRange, StateEngine, StateIterator, StateRead, ends};
use mvcc::record::{Kind, Record};
use overview::activity::{name_of, prefix_below, root_bytes};
use overview::answers::HexBytes;
use overview::usage::{Amount, PrefixUsage, Usage};
use types::range::copied;
use types::{ClusterKind, ColumnFamily, KeyRange, successor};

use super::walker::{Pace, WalkError};

/// A store's answer has at most this many prefixes. The largest ones are kept.
const MAX_PREFIXES: usize = 1000;
/// An estimate makes at most this many seeks in one column family.
const MAX_SEEKS: usize = 100_000;
/// After this many keys in a row that belong to no sub-prefix, an estimate skips the keys that begin like them.
const MAX_RUN: usize = 256;
/// A skipped key shares at least this many bytes after the parent prefix with a key that was seen. With four, keys of
/// hex digits need at most 65,536 skips, which fit into [`MAX_SEEKS`].
const MIN_SHARED: usize = 4;
/// One seek of an estimate passes at most this many deleted entries.
const MAX_DEAD: u64 = 10_000_000;

/// Returns the options for a long scan of a range, which bypasses the block cache.
fn scan(range: &KeyRange, family: ColumnFamily) -> IterRange {
    IterRange { skip_cache: true, ..IterRange::new(range.for_users(family)) }
}

/// Returns the lowest key of all column families that is not below `from`. Each iterator stands on a key. One that
/// reaches its end is removed from the list.
fn lowest(families: &mut Vec<Box<dyn StateIterator + '_>>, from: &[u8]) -> engine::Result<Option<Bytes>> {
    for at in (0..families.len()).rev() {
        if families[at].key() < from && !families[at].seek(from)? {
            families.swap_remove(at);
        }
    }
    Ok(families.iter().map(|keys| keys.key()).min().map(copied))
}

/// One pass over the keys below a parent prefix, with the sums for each sub-prefix.
pub(super) struct Walk<'a> {
    pub(super) borders: Borders,
    has_versions: bool,
    parent: &'a [u8],
    pace: &'a mut Pace,
    prefixes: BTreeMap<Bytes, Amount>,
    usage: Usage,
}

impl<'a> Walk<'a> {
    pub(super) fn new(kind: ClusterKind, parent: &'a [u8], pace: &'a mut Pace) -> Self {
        let has_versions = kind == ClusterKind::TXN;
        Self {
            borders: Borders::of(kind),
            has_versions,
            parent,
            pace,
            prefixes: BTreeMap::new(),
            usage: Usage::default(),
        }
    }

    /// Adds an amount to the sum of the sub-prefix that a plain key belongs to.
    fn add(&mut self, key: &[u8], amount: Amount) {
        let Some(prefix) = prefix_below(self.parent.len(), key) else {
            self.usage.other += amount;
            return;
        };
        if let Some(known) = self.prefixes.get_mut(prefix) {
            *known += amount;
            return;
        }
        // Trim before the insert. The new row has only its first amount, and would be dropped as a small one.
        if self.prefixes.len() >= 2 * MAX_PREFIXES {
            self.keep_largest();
        }
        self.prefixes.insert(copied(prefix), amount);
    }

    fn keep_largest(&mut self) {
        let mut rows = Vec::from_iter(std::mem::take(&mut self.prefixes));
        rows.sort_by_key(|(_, amount)| Reverse(amount.bytes.max(amount.live_bytes + amount.old_bytes)));
        for (_, amount) in rows.drain(rows.len().min(MAX_PREFIXES)..) {
            self.usage.other += amount;
            self.usage.truncated = true;
        }
        self.prefixes.extend(rows);
    }

    /// Asks the engine for the size of each sub-prefix, and of each range between two of them.
    pub(super) fn estimate(&mut self, state: &dyn StateEngine) -> Result<(), WalkError> {
        let mut rest = self.borders.stored_range(KeyRange::prefix(self.parent));
        match self.seek_prefixes(state, &mut rest) {
            Ok(true) => {}
            Ok(false) | Err(WalkError::Engine(EngineError::Unfinished)) => {
                self.usage.truncated = true;
                self.usage.other.bytes += state.approximate_bytes(&rest)?;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Seeks from one sub-prefix to the next, and adds their sizes. Returns false if it stops early, as at `MAX_SEEKS`.
    /// `rest` is then the range that has no estimate yet.
    fn seek_prefixes(&mut self, state: &dyn StateEngine, rest: &mut KeyRange) -> Result<bool, WalkError> {
        let mut families = Vec::new();
        for family in ColumnFamily::ALL {
            let range = IterRange { key_only: true, skip_blobs: true, max_dead: MAX_DEAD, ..scan(rest, family) };
            let mut keys = state.iter(family.into(), range)?;
            if keys.seek_to_first()? {
                families.push(keys);
            }
        }
        let mut from = rest.start.clone();
        // `run` counts the keys without a sub-prefix since the start of `rest`, and `first` is the first of them.
        let mut run: usize = 0;
        let mut first = Bytes::new();
        for _ in 0..MAX_SEEKS {
            self.pace.step()?;
            let Some(stored) = lowest(&mut families, &from)? else {
                self.add_between(state, rest, run)?;
                return Ok(true);
            };
            let key =
                if self.has_versions { mvcc::key::row(&stored).and_then(mvcc::key::decode) } else { Some(stored) };
            let Some(key) = key else { break };
            if let Some(prefix) = prefix_below(self.parent.len(), &key) {
                let range = self.borders.stored_range(KeyRange::prefix(prefix)).intersect(rest);
                self.add_between(state, &KeyRange::new(rest.start.clone(), range.start.clone()), run)?;
                self.add(&key, Amount { bytes: state.approximate_bytes(&range)?, ..Amount::default() });
                run = 0;
                from = range.end;
                rest.start = from.clone();
                if rest.start == rest.end {
                    return Ok(true);
                }
                continue;
            }
            if run == 0 {
                first = key.clone();
            }
            run += 1;
            let mut next = successor(&key);
            let least = root_bytes(&key).max(self.parent.len()) + MIN_SHARED;
            if run >= MAX_RUN && key.len() >= least {
                let shared = first.iter().zip(key.iter()).take_while(|(one, other)| one == other).count();
                next = KeyRange::prefix(&key[..shared.max(least)]).end;
                self.usage.truncated = true;
            }
            if next.is_empty() {
                break;
            }
            from = self.borders.stored(next);
        }
        Ok(false)
    }

    /// Adds the size of a range between two sub-prefixes, in which `keys` keys were seen. Without a key, the size
    /// counts as deleted data.
    fn add_between(&mut self, state: &dyn StateEngine, range: &KeyRange, keys: usize) -> engine::Result<()> {
        let sum = if keys == 0 { &mut self.usage.deleted_bytes } else { &mut self.usage.other.bytes };
        *sum += state.approximate_bytes(range)?;
        Ok(())
    }

    /// Counts all keys and values of a stored range exactly. `now_ms` is given if raw keys can have a TTL.
    pub(super) fn count(
        &mut self,
        data: &dyn StateRead,
        range: &KeyRange,
        now_ms: Option<u64>,
    ) -> Result<(), WalkError> {
        if self.has_versions {
            return self.count_versions(data, range);
        }
        for family in ColumnFamily::ALL {
            let mut pairs = data.iter(family.into(), scan(range, family))?;
            let mut is_on_key = pairs.seek_to_first()?;
            while is_on_key {
                self.pace.step()?;
                let is_expired = match now_ms {
                    Some(now_ms) if family == ColumnFamily::Default => ends::is_due(data, pairs.key(), now_ms)?,
                    _ => false,
                };
                self.add_pair(pairs.key(), pairs.value().len(), !is_expired);
                is_on_key = pairs.next()?;
            }
        }
        Ok(())
    }

    fn count_versions(&mut self, data: &dyn StateRead, range: &KeyRange) -> Result<(), WalkError> {
        let mut locks = data.iter(ColumnFamily::Lock.into(), scan(range, ColumnFamily::Lock))?;
        let mut is_on_lock = locks.seek_to_first()?;
        while is_on_lock {
            self.pace.step()?;
            self.usage.locks += 1;
            is_on_lock = locks.next()?;
        }
        let mut values = data.iter(ColumnFamily::Default.into(), scan(range, ColumnFamily::Default))?;
        let mut versions = data.iter(ColumnFamily::Write.into(), scan(range, ColumnFamily::Write))?;
        let mut last_row: Vec<u8> = Vec::new();
        let mut is_on_key = versions.seek_to_first()?;
        while is_on_key {
            self.pace.step()?;
            if let Some((row, _, is_rollback)) = mvcc::key::version(versions.key())
                && !is_rollback
                && let record = Record::decode(versions.value())?
                && record.kind.is_data()
            {
                let mut value_bytes = record.value.as_ref().map_or(0, Bytes::len);
                if record.has_long_value() {
                    let wanted = mvcc::key::value(row, record.start_ts);
                    if values.seek(&wanted)? && values.key() == &wanted[..] {
                        value_bytes = values.value().len();
                    }
                }
                let key = mvcc::key::decode(row).unwrap_or_default();
                self.add_pair(&key, value_bytes, last_row != row && record.kind == Kind::Put);
                row.clone_into(&mut last_row);
            }
            is_on_key = versions.next()?;
        }
        Ok(())
    }

    fn add_pair(&mut self, key: &[u8], value_bytes: usize, is_live: bool) {
        let bytes = (key.len() + value_bytes) as u64;
        let none = Amount::default();
        let amount =
            if is_live { Amount { keys: 1, live_bytes: bytes, ..none } } else { Amount { old_bytes: bytes, ..none } };
        self.add(key, amount);
    }

    pub(super) fn finish(mut self) -> Usage {
        self.keep_largest();
        let row = |(prefix, amount): (Bytes, Amount)| PrefixUsage {
            name: name_of(&prefix),
            prefix: HexBytes(prefix),
            amount,
        };
        Usage { prefixes: self.prefixes.into_iter().map(row).collect(), ..self.usage }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use engine::StateBatch;
    use engine::memory::MemDisk;

    use super::*;

    /// Estimates these keys, and checks that each byte is counted exactly once.
    fn estimate(keys: impl Iterator<Item = String>) -> Usage {
        let disk = MemDisk::default();
        let state = disk.open_state().unwrap();
        let mut batch = StateBatch::default();
        keys.for_each(|key| batch.put(ColumnFamily::Default, key, "value"));
        state.write(&batch).unwrap();
        let (_waits, caller) = std::sync::mpsc::sync_channel(0);
        let mut pace = Pace::new(caller);
        let mut walk = Walk::new(ClusterKind::Raw, b"", &mut pace);
        walk.estimate(&state).unwrap();
        let usage = walk.finish();
        let listed: u64 = usage.prefixes.iter().map(|row| row.amount.bytes).sum();
        assert_eq!(listed + usage.other.bytes, state.approximate_bytes(&KeyRange::all()).unwrap());
        usage
    }

    #[test]
    fn an_estimate_is_bounded_and_loses_no_bytes() {
        let large = (0..100).map(|number| format!("last/{number}"));
        let many = estimate((0..3 * MAX_PREFIXES).map(|number| format!("{number}/key")).chain(large));
        assert_eq!((many.prefixes.len(), many.truncated), (MAX_PREFIXES, true));
        assert!(many.prefixes.iter().any(|row| row.name == "last/"), "the largest rows stay");
        let flat = estimate((0..9 * MAX_RUN).map(|number| format!("user{number:06}")).chain(["users/1".to_owned()]));
        assert_eq!((flat.prefixes.len(), flat.truncated), (1, true));
        let hex = (0..u16::MAX).step_by(8).map(|number| format!("{number:04x}00"));
        assert_eq!(estimate(hex.chain(["catalog/1".to_owned()])).prefixes.len(), 1);
        let few = estimate(["a", "a/1", "b", "c/1", "d"].into_iter().map(String::from));
        assert_eq!((few.prefixes.len(), few.truncated), (2, false));
    }

    #[test]
    fn an_exact_count_tells_of_locks() {
        let disk = MemDisk::default();
        let state = disk.open_state().unwrap();
        let mut batch = StateBatch::default();
        batch.put(ColumnFamily::Lock, mvcc::key::encode(b"a/1"), "lock");
        state.write(&batch).unwrap();
        let (_waits, caller) = std::sync::mpsc::sync_channel(0);
        let mut pace = Pace::new(caller);
        let mut walk = Walk::new(ClusterKind::TXN, b"", &mut pace);
        walk.count(&*state.snapshot(), &KeyRange::all(), None).unwrap();
        assert_eq!(Usage::sum(vec![walk.finish()]).locks, 1);
    }
}
