//! Every lock, version and rollback that the committed log has made, and how each transaction has ended. Keys are
//! plain.
//!
//! GC passes remove nothing from the history. A range delete is no transaction, so the history says nothing about its
//! range.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mvcc::record::{Kind, Lock};
use types::range::successor;
use types::{KeyRange, SafePoints, Timestamp};

use super::marks::Marks;
use crate::observation::txn::TenureId;

/// Counts the events and batches that the history has seen.
pub(super) type Moment = u64;

/// What a transaction has committed on a key.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) kind: Kind,
    pub(super) start_ts: Timestamp,
    /// Of a put.
    pub(super) value: Option<Bytes>,
    pub(super) since: Moment,
    /// Whether a GC pass has removed its record.
    pub(super) is_collected: bool,
}

/// The lock of a key.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) lock: Lock,
    /// Of a put, also a long one.
    pub(super) value: Option<Bytes>,
    /// Since when the key has a lock of this transaction and kind.
    pub(super) since: Moment,
    /// A search for locks that is called later must find it. Until then its request may have been unanswered (T28).
    pub(super) listed_since: Moment,
}

/// The history of one key.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) held: Option<Held>,
    /// By commit timestamp.
    pub(super) versions: BTreeMap<Timestamp, Version>,
    /// The commit timestamps by start timestamp.
    pub(super) commits: BTreeMap<Timestamp, Timestamp>,
    pub(super) rollbacks: BTreeSet<Timestamp>,
    /// The stored long values by start timestamp.
    pub(super) long_values: BTreeMap<Timestamp, Bytes>,
    /// The transactions whose locks are only in the memory of a leader, which may be deposed.
    pub(super) kept: BTreeMap<TenureId, Timestamp>,
    /// Every transaction that ever had a lock here.
    pub(super) holders: BTreeSet<Timestamp>,
}

/// How a transaction has ended.
#[derive(Clone, Debug)]
pub(super) struct Fate {
    /// `None` if it never commits.
    pub(super) commit_ts: Option<Timestamp>,
    pub(super) since: Moment,
    /// The key whose record shows the end; `None` if a client was told first.
    pub(super) witness: Option<Bytes>,
}

/// A put or a delete of a committed transaction, in a record or still in its lock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write<'a> {
    pub(super) start_ts: Timestamp,
    pub(super) commit_ts: Timestamp,
    pub(super) value: Option<&'a Bytes>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) now: Moment,
    pub(super) rows: BTreeMap<Bytes, Row>,
    pub(super) fates: BTreeMap<Timestamp, Fate>,
    /// The largest ones that the oracle has told.
    pub(super) safe_points: SafePoints,
    /// The newest timestamp at which each key was read.
    read_marks: Marks,
    destroyed: Vec<KeyRange>,
    /// The keys that were written in those ranges. The history does not know their versions.
    pub(super) unjudged: BTreeSet<Bytes>,
}

impl History {
    pub(super) fn tick(&mut self) {
        self.now += 1;
    }

    /// A range delete was called.
    pub(super) fn destroy(&mut self, range: KeyRange) {
        if !self.destroyed.iter().any(|known| known.encloses(&range)) {
            self.destroyed.push(range);
        }
    }

    /// Whether no range delete was called for the key.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        !self.destroyed.iter().any(|range| range.contains(key))
    }

    /// How many keys of a range may have outlived a range delete, or have come after it.
    pub(super) fn doubtful(&self, range: &KeyRange) -> usize {
        let later = self.unjudged.iter().filter(|key| range.contains(key));
        BTreeSet::from_iter(self.keys(range).filter(|key| !self.covers(key)).chain(later)).len()
    }

    /// The keys of a range that have a history.
    pub(super) fn keys<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Bytes> {
        self.rows.range(range.start.clone()..).map(|(key, _)| key).take_while(|key| range.is_below_end(key))
    }

    pub(super) fn held(&self, key: &[u8]) -> Option<&Held> {
        self.rows.get(key)?.held.as_ref()
    }

    /// The transaction that has a key's lock in the log, or else in the memory of the tenure that has begun last.
    pub(super) fn holder(&self, key: &[u8]) -> Option<Timestamp> {
        let row = self.rows.get(key)?;
        let kept = row.kept.iter().max_by_key(|(tenure, _)| tenure.number).map(|(_, start_ts)| *start_ts);
        row.held.as_ref().map(|held| held.lock.start_ts).or(kept)
    }

    /// The commit timestamp of a transaction that is known to be committed.
    pub(super) fn commit_ts(&self, start_ts: Timestamp) -> Option<Timestamp> {
        self.fates.get(&start_ts)?.commit_ts
    }

    /// The record of a transaction on a key, with its commit timestamp.
    pub(super) fn version(&self, key: &[u8], start_ts: Timestamp) -> Option<(Timestamp, &Version)> {
        let row = self.rows.get(key)?;
        let commit_ts = *row.commits.get(&start_ts)?;
        Some((commit_ts, row.versions.get(&commit_ts)?))
    }

    /// The writes of a key up to a timestamp, the newest first.
    pub(super) fn writes(&self, key: &[u8], up_to: Timestamp) -> impl Iterator<Item = Write<'_>> + use<'_> {
        let locked = self.held(key).filter(|held| held.lock.kind.is_data()).and_then(|held| {
            let start_ts = held.lock.start_ts;
            let commit_ts = self.commit_ts(start_ts).filter(|commit_ts| *commit_ts <= up_to)?;
            Some(Write { start_ts, commit_ts, value: held.value.as_ref() })
        });
        let versions = self.rows.get(key).into_iter().flat_map(move |row| row.versions.range(..=up_to).rev());
        let versions = versions.filter(|(_, version)| version.kind.is_data());
        locked.into_iter().chain(versions.map(|(commit_ts, version)| Write {
            start_ts: version.start_ts,
            commit_ts: *commit_ts,
            value: version.value.as_ref(),
        }))
    }

    /// The write that a read at a timestamp must see.
    pub(super) fn visible(&self, key: &[u8], at: Timestamp) -> Option<Write<'_>> {
        self.writes(key, at).next()
    }

    /// Notes the end of a transaction.
    ///
    /// # Errors
    /// When the transaction has ended in another way before.
    pub(super) fn decide(
        &mut self,
        start_ts: Timestamp,
        commit_ts: Option<Timestamp>,
        witness: Option<&Bytes>,
    ) -> Result<(), String> {
        let new = Fate { commit_ts, since: self.now, witness: witness.cloned() };
        let known = self.fates.entry(start_ts).or_insert_with(|| new.clone());
        if known.commit_ts == commit_ts {
            return Ok(());
        }
        Err(format!("transaction {start_ts} has two ends: first {}, then {}", known.told(), new.told()))
    }

    /// The newest timestamp at which a key was read.
    pub(super) fn read_mark(&self, key: &[u8]) -> Timestamp {
        self.read_marks.at(key)
    }

    /// Notes a read of a range, but for some of its keys.
    pub(super) fn mark_read(&mut self, range: &KeyRange, but: &BTreeSet<Bytes>, at: Timestamp) {
        let mut start = range.start.clone();
        for key in but.iter().filter(|key| range.contains(key)) {
            if start < *key {
                self.read_marks.raise(&KeyRange::new(start, key.clone()), at);
            }
            start = successor(key);
        }
        self.read_marks.raise(&KeyRange::new(start, range.end.clone()), at);
    }
}

impl Fate {
    fn told(&self) -> String {
        let end = self.commit_ts.map_or_else(|| "rolled back".to_owned(), |at| format!("committed at {at}"));
        match &self.witness {
            Some(key) => format!("key {key:?} is {end}"),
            None => format!("its client is told that it is {end}"),
        }
    }
}

/// The range of one key.
pub(super) fn only(key: &Bytes) -> KeyRange {
    KeyRange::new(key.clone(), successor(key))
}

/// A value for a reader: without its padding, and cut in the middle if it is long.
pub(super) fn shown(value: Option<&Bytes>) -> String {
    const END_BYTES: usize = 24;
    match value.map(|value| value.trim_ascii_end()) {
        None => "nothing".to_owned(),
        Some(value) if value.len() <= 2 * END_BYTES => format!("\"{}\"", value.escape_ascii()),
        Some(value) => {
            format!("\"{}…{}\"", value[..END_BYTES].escape_ascii(), value[value.len() - END_BYTES..].escape_ascii())
        }
    }
}

/// A write for a reader.
pub(super) fn told(write: Option<Write<'_>>) -> String {
    write.map_or_else(
        || "no version".to_owned(),
        |Write { start_ts, commit_ts, value }| {
            format!("{} of transaction {start_ts}, committed at {commit_ts}", shown(value))
        },
    )
}
