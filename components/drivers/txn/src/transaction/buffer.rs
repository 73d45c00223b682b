//! The buffer of a transaction: its writes, its pessimistic locks and its read set, in memory until the commit.
//!
//! An *addition* is an atomic add to a counter. It stays pending in the buffer until the key's value is known, which is
//! normally when the commit locks the key (T33).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use mvcc::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use proto::kvrpcpb::prewrite_request::PessimisticAction;
use proto::kvrpcpb::{Mutation, Op};
use types::KeyRange;

use crate::cluster::Direction;
use crate::error::Error;
use crate::ranges::{joined, only};

/// The most bytes of keys and values that one transaction may write.
pub const MAX_TRANSACTION_BYTES: usize = 1 << 30;

/// A newly read range is merged with an adjacent one among the last `JOINED_READS` ranges. A scan records one range for
/// each pair, so this lets a few interleaved scans run without memory for each pair.
const JOINED_READS: usize = 8;

/// A pending addition: a function that computes a key's new value from its old one, once the key is locked (T33).
pub type Add = Box<dyn FnOnce(Option<Bytes>) -> Result<Bytes, Error> + Send>;

/// A buffered write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    Put(Bytes),
    /// A put of a key that must have no value.
    Insert(Bytes),
    Delete,
}

/// A key that the transaction has written or locked. At least one field is set.
#[derive(Default)]
struct Entry {
    write: Option<Write>,
    /// The key's newest value at the time when the transaction got its pessimistic lock. `None` without a lock.
    locked: Option<Option<Bytes>>,
}

/// How the transaction's writes of a key affect the key's attachment to a lease. As in etcd, an attached key is deleted
/// when its lease ends (X14).
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeaseAttachment {
    /// The transaction has only added to the stored value, so the key keeps its lease, if it has one.
    Stored,
    /// The transaction has attached the key to a lease, and has since then at most added to it.
    Given,
    /// A plain put or delete has followed, which detaches the key.
    Cut,
}

/// What a transaction has done so far.
#[derive(Default)]
pub struct Buffer {
    entries: BTreeMap<Bytes, Entry>,
    /// The pending additions. A key that is in `entries` has none, because its value is known.
    adds: BTreeMap<Bytes, Vec<Add>>,
    /// The keys whose lease records the commit must update. These records are further keys, which store the attachment.
    pub attachments: BTreeMap<Bytes, LeaseAttachment>,
    read_keys: BTreeSet<Bytes>,
    read_ranges: Vec<KeyRange>,
    bytes: usize,
}

impl Write {
    fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Put(value) | Self::Insert(value) => Some(value),
            Self::Delete => None,
        }
    }
}

impl Entry {
    /// Returns the key's value as the transaction sees it.
    fn value(&self) -> Option<Bytes> {
        match &self.write {
            Some(write) => write.value().cloned(),
            None => self.locked.clone().flatten(),
        }
    }
}

impl Buffer {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the value of a key that the transaction has written or locked, and `None` for other keys.
    pub fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.entries.get(key).map(Entry::value)
    }

    /// Returns the written and locked keys of a range in scan order, with their values. The list includes deleted keys,
    /// and ends when `limit` keys have a value.
    pub fn scan(&self, range: &KeyRange, limit: usize, direction: Direction) -> Vec<(Bytes, Option<Bytes>)> {
        let mut found = Vec::new();
        if range.is_empty() {
            return found;
        }
        let mut entries = self.entries.range::<[u8], _>(bounds(range));
        let mut values = 0;
        while values < limit {
            let next = if direction == Direction::Forward { entries.next() } else { entries.next_back() };
            let Some((key, entry)) = next else { break };
            let value = entry.value();
            values += usize::from(value.is_some());
            found.push((key.clone(), value));
        }
        found
    }

    /// Returns the first key of a range, in scan order, that the transaction has written, locked or added to.
    pub fn first_key(&self, range: &KeyRange, direction: Direction) -> Option<&Bytes> {
        direction.nearer(first_key(&self.entries, range, direction), first_key(&self.adds, range, direction))
    }

    /// Applies an addition at once if the key's value is known. Otherwise keeps it pending until the key is locked.
    pub fn add(&mut self, key: Bytes, add: Add) -> Result<(), Error> {
        if let Some(entry) = self.entries.get(&key) {
            let old = entry.value();
            let attachment = if entry.write.is_none() && old.is_some() {
                Some(LeaseAttachment::Stored)
            } else {
                self.attachments.get(&key).copied()
            };
            self.write(key.clone(), Write::Put(add(old)?))?;
            // The write above has marked the key as detached, but an addition keeps the lease. So set the state
            // afterwards.
            self.attachments.extend(attachment.map(|attachment| (key, attachment)));
            return Ok(());
        }
        check_size("key", key.len(), MAX_KEY_BYTES)?;
        self.bytes += add_bytes(&key);
        self.adds.entry(key).or_default().push(add);
        check_size("transaction", self.bytes, MAX_TRANSACTION_BYTES)
    }

    /// Removes the pending additions of a key, and their bytes from the transaction's size.
    fn take_adds(&mut self, key: &[u8]) -> Vec<Add> {
        let adds = self.adds.remove(key).unwrap_or_default();
        self.bytes -= adds.len() * add_bytes(key);
        adds
    }

    pub fn has_adds(&self, key: &[u8]) -> bool {
        self.adds.contains_key(key)
    }

    /// Returns the smallest key of a range that has pending additions.
    pub fn first_added(&self, range: &KeyRange) -> Option<Bytes> {
        first_key(&self.adds, range, Direction::Forward).cloned()
    }

    /// Returns the `limit` smallest keys that have pending additions.
    pub fn added_keys(&self, limit: usize) -> Vec<Bytes> {
        self.adds.keys().take(limit).cloned().collect()
    }

    /// Returns the keys that the transaction has written without a pessimistic lock.
    pub fn unlocked_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.entries.iter().filter(|(_, entry)| entry.locked.is_none()).map(|(key, _)| key)
    }

    pub fn write(&mut self, key: Bytes, write: Write) -> Result<(), Error> {
        let size = |write: &Write| key.len() + write.value().map_or(0, Bytes::len);
        check_size("key", key.len(), MAX_KEY_BYTES)?;
        check_size("value", write.value().map_or(0, Bytes::len), MAX_VALUE_BYTES)?;
        if let Some(attachment) = self.attachments.get_mut(&key) {
            *attachment = LeaseAttachment::Cut;
        }
        let replaced_adds = self.take_adds(&key);
        if !replaced_adds.is_empty() && matches!(write, Write::Insert(_)) {
            return Err(Error::AlreadyExists { key });
        }
        let entry = self.entries.entry(key.clone()).or_default();
        self.bytes -= entry.write.as_ref().map_or(0, size);
        entry.write = match (entry.write.take(), write) {
            (Some(Write::Put(_) | Write::Insert(_)), Write::Insert(_)) => return Err(Error::AlreadyExists { key }),
            (Some(Write::Delete), Write::Insert(value)) => Some(Write::Put(value)),
            (Some(Write::Insert(_)), Write::Put(value)) => Some(Write::Insert(value)),
            // A delete only cancels the insert. If it were sent, it could remove a stored value that should have made
            // the insert fail.
            (Some(Write::Insert(_)), Write::Delete) => None,
            (_, write) => Some(write),
        };
        self.bytes += entry.write.as_ref().map_or(0, size);
        if entry.write.is_none() && entry.locked.is_none() {
            self.entries.remove(&key);
        }
        check_size("transaction", self.bytes, MAX_TRANSACTION_BYTES)
    }

    pub fn is_locked(&self, key: &[u8]) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.locked.is_some())
    }

    /// Records a pessimistic lock and the value that it has read, and applies the key's pending additions.
    pub fn lock(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), Error> {
        self.entries.entry(key.clone()).or_default().locked = Some(value);
        self.take_adds(&key).into_iter().try_for_each(|add| self.add(key.clone(), add))
    }

    pub fn locked_keys(&self) -> Vec<Bytes> {
        self.entries.iter().filter(|(_, entry)| entry.locked.is_some()).map(|(key, _)| key.clone()).collect()
    }

    pub fn note_key(&mut self, key: Bytes) {
        self.read_keys.insert(key);
    }

    /// Adds a range to the read set. A range of one key is recorded as that key, so that the key's prewrite can check
    /// the read, and no separate validation is needed.
    pub fn note_read(&mut self, range: KeyRange) {
        if range.end.strip_suffix(&[0]) == Some(&range.start) {
            self.note_key(range.start)
        } else {
            self.note_range(range)
        }
    }

    pub fn note_range(&mut self, range: KeyRange) {
        if range.is_empty() {
            return;
        }
        let meet = |one: &KeyRange, next: &KeyRange| !one.end.is_empty() && one.end == next.start;
        for known in self.read_ranges.iter_mut().rev().take(JOINED_READS) {
            if meet(known, &range) {
                known.end = range.end;
                return;
            } else if meet(&range, known) {
                known.start = range.start;
                return;
            }
        }
        self.read_ranges.push(range);
    }

    /// Returns the reads that the commit must validate separately, as sorted ranges that do not touch (T24).
    ///
    /// The prewrite of a key checks for versions above the start timestamp, so a written key needs no validation. The
    /// prewrite of a key with a pessimistic lock lacks this check, so an earlier read of such a key stays in the list.
    pub fn unchecked_reads(&self) -> Vec<KeyRange> {
        let is_checked = |key: &Bytes| self.entries.get(key).is_some_and(|entry| entry.locked.is_none());
        self.read_ranges_with(self.read_keys.iter().filter(|key| !is_checked(key)))
    }

    /// Returns all reads, as sorted ranges that do not touch. Locked keys count too, because a lock can expire.
    pub fn seen(&self) -> Vec<KeyRange> {
        self.read_ranges_with(self.read_keys.iter().chain(&self.locked_keys()))
    }

    /// Returns all keys that the transaction has read, locked or written, as sorted ranges that do not touch.
    pub fn footprint(&self) -> Vec<KeyRange> {
        self.read_ranges_with(self.read_keys.iter().chain(self.entries.keys()).chain(self.adds.keys()))
    }

    fn read_ranges_with<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) -> Vec<KeyRange> {
        joined(keys.map(only).chain(self.read_ranges.iter().cloned()).collect())
    }

    /// Returns an inserted key whose pessimistic lock has found a value. The client must detect this duplicate itself,
    /// because the store checks only the inserts of keys without such a lock.
    pub fn duplicate(&self) -> Option<&Bytes> {
        let is_duplicate =
            |entry: &Entry| matches!(entry, Entry { write: Some(Write::Insert(_)), locked: Some(Some(_)) });
        self.entries.iter().find(|(_, entry)| is_duplicate(entry)).map(|(key, _)| key)
    }

    /// Returns the mutations, sorted by key. Each comes with the check that its prewrite needs in a pessimistic
    /// transaction.
    pub fn into_mutations(self) -> Vec<(Mutation, PessimisticAction)> {
        let mutation = |(key, entry): (Bytes, Entry)| {
            let (op, value) = match entry.write {
                Some(Write::Insert(value)) if entry.locked.is_none() => (Op::Insert, value),
                Some(Write::Put(value) | Write::Insert(value)) => (Op::Put, value),
                Some(Write::Delete) => (Op::Del, Bytes::new()),
                None => (Op::Lock, Bytes::new()),
            };
            let action = match entry.locked {
                Some(_) => PessimisticAction::DoPessimisticCheck,
                None => PessimisticAction::DoConstraintCheck,
            };
            (Mutation { op: op as i32, key, value, ..Default::default() }, action)
        };
        self.entries.into_iter().map(mutation).collect()
    }
}

/// Converts a range for `BTreeMap::range`. The range must not be empty, because that method panics on reversed bounds.
fn bounds(range: &KeyRange) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Included(&range.start[..]), range.end_bound().map_or(Bound::Unbounded, Bound::Excluded))
}

fn first_key<'a, T>(map: &'a BTreeMap<Bytes, T>, range: &KeyRange, direction: Direction) -> Option<&'a Bytes> {
    if map.is_empty() || range.is_empty() {
        return None;
    }
    let mut keys = map.range::<[u8], _>(bounds(range)).map(|(key, _)| key);
    if direction == Direction::Forward { keys.next() } else { keys.next_back() }
}

/// Returns what one pending addition counts in the size of its transaction.
fn add_bytes(key: &[u8]) -> usize {
    key.len() + size_of::<i64>()
}

fn check_size(thing: &str, bytes: usize, limit: usize) -> Result<(), Error> {
    if bytes > limit {
        return Err(Error::aborted(format!(
            "a {thing} of {bytes} bytes is larger than the limit of {limit}: split it"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_addition_that_is_applied_or_replaced_no_longer_counts_in_the_size() -> Result<(), Error> {
        let mut buffer = Buffer::default();
        for key in ["applied", "applied", "replaced"] {
            buffer.add(key.into(), Box::new(|_| Ok("sum".into())))?;
        }
        buffer.lock("applied".into(), None)?;
        buffer.write("replaced".into(), Write::Delete)?;
        assert_eq!(buffer.bytes, "applied".len() + "sum".len() + "replaced".len());
        Ok(())
    }
}
