//! The writes, locks and reads of a transaction, until its commit.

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

/// A new read is joined with one of so many latest reads, so that a few streams side by side need no memory for each
/// pair.
const JOINED_READS: usize = 8;

/// An addition that waits for its key's lock (T33). It makes the new value from the old one.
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
    /// The key's newest value when it got its pessimistic lock.
    locked: Option<Option<Bytes>>,
}

/// What a written key has to do with a lease (X14).
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tie {
    /// The transaction has only added to the stored value, so the key keeps any lease.
    Stored,
    /// The transaction has given the key a lease, and has at most added to it since.
    Given,
    /// A plain write has followed.
    Cut,
}

/// What a transaction has done so far.
#[derive(Default)]
pub struct Buffer {
    entries: BTreeMap<Bytes, Entry>,
    /// Only for keys without an entry.
    adds: BTreeMap<Bytes, Vec<Add>>,
    /// The commit brings the records of these keys up to date.
    pub ties: BTreeMap<Bytes, Tie>,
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
    /// The value that the transaction sees.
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

    /// The value of a key that the transaction has written or locked; `None` for other keys.
    pub fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.entries.get(key).map(Entry::value)
    }

    /// The written and locked keys of a range in a scan's order, up to the `limit`th one that has a value.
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

    /// The first key of a range in a scan's order that the transaction has written, locked or added to.
    pub fn first_key(&self, range: &KeyRange, direction: Direction) -> Option<&Bytes> {
        direction.nearer(first_key(&self.entries, range, direction), first_key(&self.adds, range, direction))
    }

    /// Adds at once if the key's value is known, and else when the key gets its lock.
    pub fn add(&mut self, key: Bytes, add: Add) -> Result<(), Error> {
        if let Some(entry) = self.entries.get(&key) {
            let old = entry.value();
            let tie =
                if entry.write.is_none() && old.is_some() { Some(Tie::Stored) } else { self.ties.get(&key).copied() };
            self.write(key.clone(), Write::Put(add(old)?))?;
            // After the write, which cuts the tie.
            self.ties.extend(tie.map(|tie| (key, tie)));
            return Ok(());
        }
        check_size("key", key.len(), MAX_KEY_BYTES)?;
        self.bytes += key.len() + size_of::<i64>();
        self.adds.entry(key).or_default().push(add);
        check_size("transaction", self.bytes, MAX_TRANSACTION_BYTES)
    }

    pub fn has_adds(&self, key: &[u8]) -> bool {
        self.adds.contains_key(key)
    }

    /// The smallest key of a range with additions that wait.
    pub fn first_added(&self, range: &KeyRange) -> Option<Bytes> {
        first_key(&self.adds, range, Direction::Forward).cloned()
    }

    /// The smallest keys with additions that wait.
    pub fn added_keys(&self, limit: usize) -> Vec<Bytes> {
        self.adds.keys().take(limit).cloned().collect()
    }

    /// The keys that are written without a pessimistic lock.
    pub fn unlocked_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.entries.iter().filter(|(_, entry)| entry.locked.is_none()).map(|(key, _)| key)
    }

    pub fn write(&mut self, key: Bytes, write: Write) -> Result<(), Error> {
        let size = |write: &Write| key.len() + write.value().map_or(0, Bytes::len);
        check_size("key", key.len(), MAX_KEY_BYTES)?;
        check_size("value", write.value().map_or(0, Bytes::len), MAX_VALUE_BYTES)?;
        self.ties.get_mut(&key).into_iter().for_each(|tie| *tie = Tie::Cut);
        let replaced_adds = self.adds.remove(&key);
        if replaced_adds.is_some() && matches!(write, Write::Insert(_)) {
            return Err(Error::AlreadyExists { key });
        }
        let entry = self.entries.entry(key.clone()).or_default();
        self.bytes -= entry.write.as_ref().map_or(0, size);
        entry.write = match (entry.write.take(), write) {
            (Some(Write::Put(_) | Write::Insert(_)), Write::Insert(_)) => return Err(Error::AlreadyExists { key }),
            (Some(Write::Delete), Write::Insert(value)) => Some(Write::Put(value)),
            (Some(Write::Insert(_)), Write::Put(value)) => Some(Write::Insert(value)),
            // A delete would remove the value that should have made the insert fail.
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

    /// Notes a pessimistic lock and the value under it, and makes the additions that have waited for that value.
    pub fn lock(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), Error> {
        self.entries.entry(key.clone()).or_default().locked = Some(value);
        self.adds.remove(&key).into_iter().flatten().try_for_each(|add| self.add(key.clone(), add))
    }

    pub fn locked_keys(&self) -> Vec<Bytes> {
        self.entries.iter().filter(|(_, entry)| entry.locked.is_some()).map(|(key, _)| key.clone()).collect()
    }

    pub fn note_key(&mut self, key: Bytes) {
        self.read_keys.insert(key);
    }

    /// A range of one key counts as that key, so that the key's prewrite can check the read.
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

    /// The reads that no prewrite checks, as sorted ranges that do not touch (T24). The prewrite of a key with a
    /// pessimistic lock does not look back to the start timestamp, so an earlier read of that key stays in the list.
    pub fn unchecked_reads(&self) -> Vec<KeyRange> {
        let is_checked = |key: &Bytes| self.entries.get(key).is_some_and(|entry| entry.locked.is_none());
        self.read_ranges_with(self.read_keys.iter().filter(|key| !is_checked(key)))
    }

    /// All reads, in the same form. Locked keys count too, because a lock can expire.
    pub fn seen(&self) -> Vec<KeyRange> {
        self.read_ranges_with(self.read_keys.iter().chain(&self.locked_keys()))
    }

    /// All reads, locks and writes, in the same form.
    pub fn footprint(&self) -> Vec<KeyRange> {
        self.read_ranges_with(self.read_keys.iter().chain(self.entries.keys()).chain(self.adds.keys()))
    }

    fn read_ranges_with<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) -> Vec<KeyRange> {
        joined(keys.map(only).chain(self.read_ranges.iter().cloned()).collect())
    }

    /// An inserted key whose pessimistic lock has found a value. The store checks only the inserts without such a lock.
    pub fn duplicate(&self) -> Option<&Bytes> {
        let is_duplicate =
            |entry: &Entry| matches!(entry, Entry { write: Some(Write::Insert(_)), locked: Some(Some(_)) });
        self.entries.iter().find(|(_, entry)| is_duplicate(entry)).map(|(key, _)| key)
    }

    /// The mutations in the order of their keys, each with its check in a pessimistic transaction.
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

/// The range must not be empty.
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

fn check_size(thing: &str, bytes: usize, limit: usize) -> Result<(), Error> {
    if bytes > limit {
        return Err(Error::aborted(format!(
            "a {thing} of {bytes} bytes is larger than the limit of {limit}: split it"
        )));
    }
    Ok(())
}
