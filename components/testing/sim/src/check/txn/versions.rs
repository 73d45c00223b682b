//! The checker `versions`, for batches: each one is added to the history, and must keep these invariants.
//!
//! - All keys of a transaction end in the same way, at one commit timestamp above its start timestamp.
//! - A key gets a record only from its transaction's prewritten lock, or by a commit in one phase.
//! - A commit is above all versions of its key, and above every timestamp at which the key was read without it (T9,
//!   T10).
//! - A transaction that has ended on a key does not lock the key again, and no lock replaces the lock of another
//!   transaction.
//! - A put has its long value. A GC pass removes only what no read at or after the GC safe point can see (T20).

use std::collections::BTreeMap;

use bytes::Bytes;
use layer::Mutation;
use mvcc::Request;
use mvcc::record::{Kind, Lock, Record};
use types::{ColumnFamily, Timestamp};

use super::history::{Held, History, Row, Version};
use super::tenures::{first_key, plain};
use crate::check::Violation;

pub(super) const NAME: &str = "versions";

/// What a batch does to one key.
#[derive(Default)]
struct Change {
    /// The new lock, or none, if the batch touches the lock.
    lock: Option<Option<Lock>>,
    records: Vec<(Timestamp, Record)>,
    rollbacks: Vec<Timestamp>,
    collected: Vec<Timestamp>,
    long_values: Vec<(Timestamp, Option<Bytes>)>,
}

/// A batch of this request, or of a handover, is committed.
pub(super) fn written(history: &mut History, request: Option<&Request>, batch: &[Mutation]) -> Result<(), Violation> {
    let mut changes: BTreeMap<Bytes, Change> = BTreeMap::new();
    for mutation in batch.iter().filter(|_| !matches!(request, Some(Request::DeleteRange(_)))) {
        let Some(key) = plain(first_key(mutation)) else { continue };
        if !history.covers(&key) {
            history.unjudged.insert(key);
            continue;
        }
        let noted = changes.entry(key).or_default().note(mutation);
        noted.ok_or_else(|| Violation::new(NAME, format!("a batch holds what does not read: {mutation:?}")))?;
    }
    changes.into_iter().try_for_each(|(key, change)| {
        let changed =
            change_row(history, &key, change, matches!(request, Some(Request::Prewrite(_) | Request::Group(_))));
        changed.map_err(|what| Violation::new(NAME, format!("key {key:?}: {what}")))
    })
}

impl Change {
    fn note(&mut self, mutation: &Mutation) -> Option<()> {
        let (family, key, value) = match mutation {
            Mutation::Put(family, key, value) => (*family, key, Some(value)),
            Mutation::Delete(family, key) => (*family, key, None),
            Mutation::DeleteRange(..) => return None,
        };
        match family {
            ColumnFamily::Lock => self.lock = Some(value.map(|value| Lock::decode(value)).transpose().ok()?),
            ColumnFamily::Default => {
                let start_ts = Timestamp(!u64::from_be_bytes(*key.last_chunk()?));
                self.long_values.push((start_ts, value.cloned()));
            }
            ColumnFamily::Write => match (mvcc::key::version(key)?, value) {
                ((_, start_ts, true), Some(_)) => self.rollbacks.push(start_ts),
                ((_, _, true), None) => {}
                ((_, commit_ts, false), Some(value)) => self.records.push((commit_ts, Record::decode(value).ok()?)),
                ((_, commit_ts, false), None) => self.collected.push(commit_ts),
            },
        }
        Some(())
    }
}

fn change_row(history: &mut History, key: &Bytes, change: Change, may_take_one_phase: bool) -> Result<(), String> {
    let mut row = history.rows.remove(key).unwrap_or_default();
    for (start_ts, value) in &change.long_values {
        match value {
            Some(value) => row.long_values.insert(*start_ts, value.clone()),
            None => row.long_values.remove(start_ts),
        };
    }
    for (commit_ts, record) in change.records {
        let is_prewritten = row
            .held
            .as_ref()
            .is_some_and(|held| held.lock.start_ts == record.start_ts && held.lock.kind != Kind::Pessimistic);
        if !is_prewritten && !may_take_one_phase {
            return Err(format!("transaction {} commits at {commit_ts} without a prewritten lock", record.start_ts));
        }
        commit(history, key, &mut row, commit_ts, record)?;
    }
    for start_ts in change.rollbacks {
        // Once the record is collected, a late request cannot know of the commit.
        if let Some(commit_ts) = row.commits.get(&start_ts).filter(|commit_ts| !row.versions[*commit_ts].is_collected) {
            return Err(format!("transaction {start_ts} is rolled back, and has a record at {commit_ts}"));
        }
        row.rollbacks.insert(start_ts);
    }
    if let Some(lock) = change.lock {
        set_lock(history, key, &mut row, lock)?;
    }
    gc(&mut row, &change.collected, history.safe_points.gc)?;
    for (start_ts, _) in change.long_values.iter().filter(|(_, value)| value.is_none()) {
        let version = row.commits.get(start_ts).map(|commit_ts| &row.versions[commit_ts]);
        let is_locked = row.held.as_ref().is_some_and(|held| held.lock.start_ts == *start_ts);
        if is_locked || version.is_some_and(|version| !version.is_collected) {
            return Err(format!("the long value of transaction {start_ts} is removed, and its lock or record stays"));
        }
    }
    history.rows.insert(key.clone(), row);
    Ok(())
}

fn commit(
    history: &mut History,
    key: &Bytes,
    row: &mut Row,
    commit_ts: Timestamp,
    record: Record,
) -> Result<(), String> {
    let Record { kind, start_ts, value } = record;
    let commits = format!("transaction {start_ts} commits at {commit_ts}");
    if commit_ts <= start_ts {
        return Err(format!("{commits}, which is not after its start"));
    }
    if row.rollbacks.contains(&start_ts) {
        return Err(format!("{commits}, and was rolled back here"));
    }
    history.decide(start_ts, Some(commit_ts), Some(key))?;
    if let Some((newest, other)) = row.versions.last_key_value().filter(|(newest, _)| **newest >= commit_ts) {
        return Err(format!("{commits}, which is not above the record of {} at {newest}", other.start_ts));
    }
    let read = history.read_mark(key);
    if kind.is_data() && read >= commit_ts {
        return Err(format!("{commits}, and the key was read without this version at {read}"));
    }
    let value = value_of(row, kind, start_ts, value)?;
    row.commits.insert(start_ts, commit_ts);
    row.versions.insert(commit_ts, Version { kind, start_ts, value, since: history.now, is_collected: false });
    Ok(())
}

fn set_lock(history: &mut History, key: &Bytes, row: &mut Row, lock: Option<Lock>) -> Result<(), String> {
    let before = row.held.take();
    let Some(lock) = lock else {
        let prewritten = before.map(|held| held.lock).filter(|lock| lock.kind != Kind::Pessimistic);
        let undone = prewritten.filter(|lock| !row.commits.contains_key(&lock.start_ts));
        return undone.map_or(Ok(()), |lock| history.decide(lock.start_ts, None, Some(key)));
    };
    let start_ts = lock.start_ts;
    if let Some(other) = before.as_ref().map(|held| held.lock.start_ts).filter(|other| *other != start_ts) {
        return Err(format!("the lock of transaction {start_ts} replaces the lock of {other}"));
    }
    if row.commits.contains_key(&start_ts) || row.rollbacks.contains(&start_ts) {
        return Err(format!("transaction {start_ts} locks the key again after its end there"));
    }
    let value = value_of(row, lock.kind, start_ts, lock.value.clone())?;
    let same = before.filter(|held| held.lock.kind == lock.kind);
    let (since, listed_since) = same.map_or((history.now, history.now), |held| (held.since, held.listed_since));
    row.holders.insert(start_ts);
    row.held = Some(Held { lock, value, since, listed_since });
    Ok(())
}

/// The value of a put, from its lock or record, or else from the long values.
fn value_of(row: &Row, kind: Kind, start_ts: Timestamp, short: Option<Bytes>) -> Result<Option<Bytes>, String> {
    if kind != Kind::Put {
        return Ok(None);
    }
    let value = short.or_else(|| row.long_values.get(&start_ts).cloned());
    value.map(Some).ok_or_else(|| format!("the put of transaction {start_ts} has no value"))
}

fn gc(row: &mut Row, collected: &[Timestamp], safe_point: Timestamp) -> Result<(), String> {
    let Some(newest) = collected.iter().max() else { return Ok(()) };
    if *newest > safe_point {
        return Err(format!("the record at {newest} is collected, above the GC safe point {safe_point}"));
    }
    for commit_ts in collected {
        row.versions.entry(*commit_ts).and_modify(|version| version.is_collected = true);
    }
    let is_data = |(_, version): &(&Timestamp, &Version)| version.kind.is_data();
    let mut data = row.versions.range(..=safe_point).rev().filter(is_data);
    let visible = data.clone().next();
    let left = data.find(|(_, version)| !version.is_collected);
    let put_of =
        |found: Option<(&Timestamp, &Version)>| found.filter(|(_, version)| version.value.is_some()).map(|(at, _)| *at);
    if put_of(visible) == put_of(left) {
        return Ok(());
    }
    let before = put_of(visible);
    let after = put_of(left);
    Err(format!(
        "a GC pass changes the put that is visible at the GC safe point {safe_point} from {before:?} to {after:?}"
    ))
}
