//! The checker `isolation`: what clients read and are told.
//!
//! The timestamps claim an order of all transactions, and this checker verifies the claim. That needs no search for
//! cycles.
//!
//! - **Snapshot isolation.** Each read equals the history at S, and no other transaction writes a written key between S
//!   and C. A locked key has its newest value until C, also if its lock was lost, and in a transaction without writes.
//! - **Serializable.** A transaction that writes would have read the same just before C, ranges included (T24). Also
//!   without a commit, all its reads and locked values show one moment.
//! - **Real time.** A transaction that begins after a commit was acknowledged has S ≥ C (T10, T11, T17). A commit that
//!   is called after a snapshot has begun has C > S (T22). With the rule above, this is strict serializability.
//! - **Ends.** An acknowledged transaction has all its writes at C, and a failed one has none (T13, T14, T23).
//!
//! A transaction is judged at its end, and again at the end of the run, when the history is complete.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{KeyRange, Timestamp};

use super::history::{History, only, shown, told};
use super::purposes::Purposes;
use crate::check::Violation;
use crate::observation::txn::{End, Level, Op, Purpose, TxnEvent};

const NAME: &str = "isolation";

#[derive(Debug, Default)]
pub(super) struct Isolation {
    transactions: BTreeMap<u64, Transaction>,
    /// The largest commit timestamp that was acknowledged, and the largest start timestamp that a client has.
    newest_commit: Timestamp,
    newest_start: Timestamp,
    purposes: Purposes,
}

/// One try of a client.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) purpose: Purpose,
    level: Level,
    start_ts: Option<Timestamp>,
    /// Where a lock has moved its snapshot.
    moved_to: Option<Timestamp>,
    /// The newest commit that was acknowledged before it began.
    after_commit: Timestamp,
    /// The newest snapshot that had begun before its commit was called.
    after_start: Timestamp,
    /// The transaction's reads from its snapshot.
    reads: Vec<SnapshotRead>,
    /// The values that it has got with locks.
    locked: BTreeMap<Bytes, Option<Bytes>>,
    /// The first value that it has got of each key, from the snapshot or with a lock.
    pub(super) seen: BTreeMap<Bytes, Option<Bytes>>,
    pub(super) writes: BTreeMap<Bytes, Option<Bytes>>,
    pub(super) inserts: BTreeSet<Bytes>,
    end: End,
}

#[derive(Debug)]
struct SnapshotRead {
    range: KeyRange,
    found: BTreeMap<Bytes, Bytes>,
    /// The keys that the transaction had written or locked before.
    but: BTreeSet<Bytes>,
}

impl Isolation {
    pub(super) fn observe(&mut self, event: &TxnEvent, history: &mut History) -> Result<(), Violation> {
        let (TxnEvent::Started { txn, .. }
        | TxnEvent::Did { txn, .. }
        | TxnEvent::Commits { txn }
        | TxnEvent::Ended { txn, .. }) = event
        else {
            if let TxnEvent::Begins { txn, purpose, level } = event {
                self.transactions.insert(*txn, Transaction::new(*purpose, *level, self.newest_commit));
            }
            return Ok(());
        };
        let transaction = self.transactions.get_mut(txn).expect("a transaction begins before its other steps");
        let checked = match event {
            TxnEvent::Started { start_ts, .. } => {
                self.newest_start = self.newest_start.max(*start_ts);
                transaction.start(*start_ts)
            }
            TxnEvent::Did { op, .. } => transaction.note(op),
            TxnEvent::Ended { end, .. } => {
                transaction.end = *end;
                if let (End::Committed(Some(commit_ts)), false) = (end, transaction.writes.is_empty()) {
                    self.newest_commit = self.newest_commit.max(*commit_ts);
                }
                let is_committed = matches!(end, End::Committed(_));
                let purposes = self.purposes.ended(*txn, transaction, is_committed);
                purposes.and_then(|()| transaction.tell_end(history)).and_then(|()| transaction.check(history))
            }
            _ => {
                transaction.after_start = self.newest_start;
                Ok(())
            }
        };
        checked.map_err(|what| transaction.violation(*txn, &what))
    }

    pub(super) fn finish(&mut self, history: &History) -> Result<(), Violation> {
        self.transactions.iter().try_for_each(|(txn, transaction)| {
            let is_late = transaction.end == End::Unknown && transaction.commit_ts(history).is_some();
            let purposes = if is_late { self.purposes.ended(*txn, transaction, true) } else { Ok(()) };
            purposes.and_then(|()| transaction.check(history)).map_err(|what| transaction.violation(*txn, &what))
        })
    }
}

impl Transaction {
    fn new(purpose: Purpose, level: Level, after_commit: Timestamp) -> Self {
        Self {
            purpose,
            level,
            start_ts: None,
            moved_to: None,
            after_commit,
            after_start: Timestamp::ZERO,
            reads: Vec::new(),
            locked: BTreeMap::new(),
            seen: BTreeMap::new(),
            writes: BTreeMap::new(),
            inserts: BTreeSet::new(),
            end: End::Unknown,
        }
    }

    fn violation(&self, txn: u64, what: &str) -> Violation {
        let Self { purpose, level, start_ts, .. } = self;
        let start = start_ts.map(|start_ts| format!(", start {start_ts}")).unwrap_or_default();
        Violation::new(NAME, format!("transaction #{txn} ({purpose:?}, {level:?}{start}) {what}"))
    }

    fn start(&mut self, start_ts: Timestamp) -> Result<(), String> {
        self.start_ts = Some(start_ts);
        if start_ts < self.after_commit {
            return Err(format!("starts below the commit at {}, which was acknowledged before", self.after_commit));
        }
        Ok(())
    }

    fn note(&mut self, op: &Op) -> Result<(), String> {
        match op {
            Op::Get { key, value } => {
                return self.read(only(key), value.iter().map(|value| (key.clone(), value.clone())).collect());
            }
            Op::Scan { range, pairs } => return self.read(range.clone(), pairs.iter().cloned().collect()),
            Op::GetForUpdate { key, .. } if self.writes.contains_key(key) => {}
            Op::GetForUpdate { key, value } => {
                self.locked.insert(key.clone(), value.clone());
                self.seen.insert(key.clone(), value.clone());
            }
            Op::Move { to } => self.moved_to = Some(*to),
            Op::Put { key, value } => drop(self.writes.insert(key.clone(), Some(value.clone()))),
            Op::Insert { key, value } => {
                self.inserts.insert(key.clone());
                self.writes.insert(key.clone(), Some(value.clone()));
            }
            Op::Delete { key } => drop(self.writes.insert(key.clone(), None)),
        }
        Ok(())
    }

    fn read(&mut self, range: KeyRange, found: BTreeMap<Bytes, Bytes>) -> Result<(), String> {
        for (key, own) in self.writes.iter().filter(|(key, _)| range.contains(key)) {
            if found.get(key) != own.as_ref() {
                let found = shown(found.get(key));
                let own = shown(own.as_ref());
                return Err(format!("reads {found} in key {key:?}, where it has written {own}"));
            }
        }
        let own = self.writes.keys().chain(self.locked.keys());
        let but: BTreeSet<Bytes> = own.filter(|key| range.contains(key)).cloned().collect();
        for (key, value) in found.iter().filter(|(key, _)| !but.contains(*key)) {
            self.seen.entry(key.clone()).or_insert_with(|| Some(value.clone()));
        }
        self.reads.push(SnapshotRead { range, found, but });
        Ok(())
    }

    /// The history keeps what the client is told against all records, earlier and later ones.
    fn tell_end(&self, history: &mut History) -> Result<(), String> {
        let is_judged = !self.writes.is_empty() && self.writes.keys().all(|key| history.covers(key));
        let decided = match (self.start_ts.filter(|_| is_judged), self.end) {
            (Some(start_ts), End::Committed(Some(commit_ts))) => history.decide(start_ts, Some(commit_ts), None),
            (Some(start_ts), End::Failed) => history.decide(start_ts, None, None),
            _ => Ok(()),
        };
        decided.map_err(|what| format!("is misinformed: {what}"))
    }

    fn commit_ts(&self, history: &History) -> Option<Timestamp> {
        match self.end {
            End::Committed(Some(commit_ts)) => Some(commit_ts),
            _ => history.commit_ts(self.start_ts?),
        }
    }

    fn check(&self, history: &History) -> Result<(), String> {
        if let Some(at) = self.moved_to.or(self.start_ts) {
            self.check_reads(history, at).map_err(|what| format!("reads {what} at its start"))?;
            for (key, value) in self.locked.iter().filter(|_| self.level == Level::Serializable) {
                check_value(history, key, value.as_ref(), at).map_err(|what| format!("has locked {what} at {at}"))?;
            }
        }
        let has_keys = !self.writes.is_empty() || !self.locked.is_empty();
        let Some(commit_ts) = self.commit_ts(history).filter(|_| has_keys) else { return Ok(()) };
        self.check_commit(history, commit_ts).map_err(|what| format!("commits at {commit_ts}, and {what}"))
    }

    fn check_reads(&self, history: &History, at: Timestamp) -> Result<(), String> {
        self.reads.iter().try_for_each(|SnapshotRead { range, found, but }| {
            let mut keys = history.keys(range).chain(found.keys()).filter(|key| !but.contains(*key));
            keys.try_for_each(|key| check_value(history, key, found.get(key), at))
        })
    }

    fn check_commit(&self, history: &History, commit_ts: Timestamp) -> Result<(), String> {
        let before = Timestamp(commit_ts.get() - 1);
        if self.level != Level::Foreign && commit_ts <= self.after_start {
            return Err(format!("the snapshot at {} had begun before the commit was called", self.after_start));
        }
        for (key, value) in self.writes.iter().filter(|(key, _)| history.covers(key)) {
            self.check_write(history, key, value.as_ref(), commit_ts)?;
        }
        for (key, value) in &self.locked {
            check_value(history, key, value.as_ref(), before).map_err(|what| format!("has locked {what} before"))?;
        }
        if self.level == Level::Serializable {
            self.check_reads(history, before)
                .map_err(|what| format!("is not serializable: it has read {what} before"))?;
        }
        Ok(())
    }

    fn check_write(
        &self,
        history: &History,
        key: &Bytes,
        value: Option<&Bytes>,
        commit_ts: Timestamp,
    ) -> Result<(), String> {
        let own = history.visible(key, commit_ts).filter(|write| write.commit_ts == commit_ts);
        // Without a start timestamp, the history does not know that a lock is this transaction's.
        let may_be_locked = self.start_ts.is_none() && history.held(key).is_some();
        if own.is_none_or(|write| write.value != value) && !may_be_locked {
            let found = told(history.visible(key, commit_ts));
            return Err(format!("its write of {} is lost: key {key:?} has {found}", shown(value)));
        }
        let Some(other) = history.visible(key, Timestamp(commit_ts.get() - 1)) else { return Ok(()) };
        if self.inserts.contains(key) && other.value.is_some() {
            return Err(format!("inserts key {key:?} over {}", told(Some(other))));
        }
        // TiKV's clients may ask for a write without a check.
        let is_checked =
            !self.locked.contains_key(key) && (self.level != Level::Foreign || self.purpose != Purpose::Other);
        if is_checked && self.start_ts.is_some_and(|start_ts| other.commit_ts > start_ts) {
            return Err(format!("overwrites a write that it has not seen: key {key:?} had {}", told(Some(other))));
        }
        Ok(())
    }
}

fn check_value(history: &History, key: &Bytes, found: Option<&Bytes>, at: Timestamp) -> Result<(), String> {
    let visible = history.visible(key, at);
    if visible.and_then(|write| write.value) == found || !history.covers(key) {
        return Ok(());
    }
    Err(format!("{} in key {key:?}, which has {}", shown(found), told(visible)))
}
