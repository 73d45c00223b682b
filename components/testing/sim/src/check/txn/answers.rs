//! The checker `versions`, for answers: what stores and the oracle say must fit the history.
//!
//! - A read at a timestamp equals the history there, and is noted for the commits that follow (T4, T5, T9, T18).
//! - A read of the newest versions shows each transaction that was known to be committed before the call.
//! - A scan of locks lists each old lock that was there during the whole call, and a resolve leaves none. A search
//!   may pass a lock whose request is unanswered, unless that is an async prewrite (T28).
//! - A repeated prewrite or commit is not told that it has failed, and an answer names the true commit timestamp (T18).
//! - Safe points do not go back (T17).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use mvcc::record::Kind;
use mvcc::{Answer, Request};
use proto::kvrpcpb::{
    Context, KvPair, PrewriteRequest, PrewriteResponse, ResolveLockRequest, ScanLockRequest, ScanLockResponse,
    ScanRequest, ScanResponse,
};
use types::range::successor;
use types::{KeyRange, SafePoints, Timestamp};

use super::history::{Held, History, Moment, Write, only, shown, told};
use super::versions::NAME;
use crate::check::Violation;
use crate::observation::txn::TxnEvent;

#[derive(Debug, Default)]
pub(super) struct Answers {
    calls: BTreeMap<u64, (Arc<Request>, Moment)>,
    /// For each open question, the safe points that were told before it.
    questions: BTreeMap<u64, SafePoints>,
}

/// The answer to a read.
struct Read<'a> {
    context: Option<&'a Context>,
    at: Timestamp,
    called: Moment,
    /// The keys of which the answer says something.
    ranges: Vec<KeyRange>,
    pairs: &'a [KvPair],
    is_key_only: bool,
}

impl Answers {
    /// The history gets a lock at the write of the state engine, and the leader's index only just before the answer.
    fn note_unanswered_locks(&self, history: &mut History) {
        for (request, called) in self.calls.values() {
            let (start_ts, mutations) = match &**request {
                Request::PessimisticLock(lock) => (lock.start_version, &lock.mutations),
                Request::Prewrite(prewrite) => (prewrite.start_version, &prewrite.mutations),
                _ => continue,
            };
            for mutation in mutations {
                if let Some(held) = history.rows.get_mut(&mutation.key).and_then(|row| row.held.as_mut())
                    && held.lock.start_ts.get() == start_ts
                    && held.since > *called
                    && !held.lock.is_async
                {
                    held.listed_since = history.now;
                }
            }
        }
    }

    pub(super) fn observe(&mut self, event: &TxnEvent, history: &mut History) -> Result<(), Violation> {
        match event {
            TxnEvent::Called { call, request } => {
                if let Request::DeleteRange(delete) = &**request {
                    history.destroy(KeyRange::new(delete.start_key.clone(), delete.end_key.clone()));
                }
                if matches!(**request, Request::ScanLock(_) | Request::ResolveLock(_)) {
                    self.note_unanswered_locks(history);
                }
                self.calls.insert(*call, (Arc::clone(request), history.now));
                Ok(())
            }
            TxnEvent::Served { call, range, result, .. } => match (self.calls.remove(call), result) {
                (Some((request, called)), Ok(answer)) => check(history, &request, answer, called, range),
                _ => Ok(()),
            },
            TxnEvent::SafePointsAsked { call } => {
                self.questions.insert(*call, history.safe_points);
                Ok(())
            }
            TxnEvent::SafePointsTold { call, points } => {
                let floor = self.questions.remove(call).unwrap_or_default();
                let known = history.safe_points;
                history.safe_points = SafePoints {
                    gc: known.gc.max(points.gc),
                    txn: known.txn.max(points.txn),
                    history: known.history.max(points.history),
                    ..known
                };
                let holds = floor.gc <= points.gc
                    && floor.txn <= points.txn
                    && floor.oldest_kept() <= points.oldest_kept()
                    && points.gc <= points.txn;
                require(holds, || format!("the oracle tells {points:?} after {floor:?}"))
            }
            _ => Ok(()),
        }
        .map_err(|what| Violation::new(NAME, what))
    }
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}

fn check(
    history: &mut History,
    request: &Request,
    answer: &Answer,
    called: Moment,
    region: &KeyRange,
) -> Result<(), String> {
    let read = |context, version, ranges, pairs| Read {
        context,
        at: Timestamp(version),
        called,
        ranges,
        pairs,
        is_key_only: false,
    };
    let found: Option<KvPair>;
    let read = match (request, answer) {
        (Request::Get(get), Answer::Get(got)) if got.error.is_none() => {
            let key = get.key.clone();
            let value = got.value.clone();
            let commit_ts = got.commit_ts;
            found = (!got.not_found).then_some(KvPair { key, value, commit_ts, ..Default::default() });
            read(get.context.as_ref(), get.version, vec![only(&get.key)], found.as_slice())
        }
        (Request::BatchGet(get), Answer::BatchGet(got)) if got.error.is_none() => {
            read(get.context.as_ref(), get.version, get.keys.iter().map(only).collect(), &got.pairs[..])
        }
        (Request::Scan(scan), Answer::Scan(got)) if got.error.is_none() && scan.sample_step == 0 => {
            let mut range = scanned(scan, got, region);
            if let Some(whole) = range.take_if(|_| got.skipped > 0) {
                range = check_count(history, scan, got, whole)?;
            }
            let ranges = range.into_iter().collect();
            Read { is_key_only: scan.key_only, ..read(scan.context.as_ref(), scan.version, ranges, &got.pairs[..]) }
        }
        _ => return check_status(history, request, answer, called, region),
    };
    read.check(history)
}

fn check_status(
    history: &mut History,
    request: &Request,
    answer: &Answer,
    called: Moment,
    region: &KeyRange,
) -> Result<(), String> {
    match (request, answer) {
        (Request::ScanLock(scan), Answer::ScanLock(got)) if got.error.is_none() => {
            check_locks(history, scan, got, called, region)
        }
        (Request::Prewrite(prewrite), Answer::Prewrite(got)) => check_prewrite(history, prewrite, got, called),
        (Request::Commit(commit), Answer::Commit(got)) => {
            let start_ts = Timestamp(commit.start_version);
            let is_lost = got.error.as_ref().is_some_and(|error| error.txn_lock_not_found.is_some());
            let is_committed = |key: &Bytes| history.covers(key) && history.version(key, start_ts).is_some();
            require(!is_lost || !commit.keys.iter().all(is_committed), || {
                format!("transaction {start_ts} has committed {:?}, and is told that its lock is lost", commit.keys)
            })
        }
        (Request::ResolveLock(resolve), Answer::ResolveLock(got)) if got.error.is_none() => {
            check_resolve(history, resolve, called, region)
        }
        (Request::CheckTxnStatus(status), Answer::CheckTxnStatus(got)) => {
            check_commit_ts(history, &status.primary_key, status.lock_ts, got.commit_version)
        }
        (Request::Cleanup(cleanup), Answer::Cleanup(got)) => {
            check_commit_ts(history, &cleanup.key, cleanup.start_version, got.commit_version)
        }
        _ => Ok(()),
    }
}

impl Read<'_> {
    fn check(&self, history: &mut History) -> Result<(), String> {
        if self.context.is_some_and(|context| context.isolation_level != 0) {
            return Ok(());
        }
        let mut locked: BTreeSet<Bytes> = self.pairs.iter().filter(|pair| pair.error.is_some()).map(key_of).collect();
        let found: BTreeMap<&Bytes, &KvPair> =
            self.pairs.iter().filter(|pair| pair.error.is_none()).map(|pair| (&pair.key, pair)).collect();
        let passed = self.context.map_or(&[][..], |context| &context.committed_locks[..]);
        let mut keys: BTreeSet<&Bytes> = self.ranges.iter().flat_map(|range| history.keys(range)).collect();
        keys.extend(found.keys().copied());
        for key in keys.into_iter().filter(|key| history.covers(key)) {
            // The reader may know of a commit whose lock is still there.
            if history.held(key).is_some_and(|held| passed.contains(&held.lock.start_ts.get())) {
                locked.insert(key.clone());
            }
            if !locked.contains(key) {
                self.check_key(history, key, found.get(key).copied())?;
            }
        }
        if self.at.is_finite() {
            self.ranges.iter().for_each(|range| history.mark_read(range, &locked, self.at));
        }
        Ok(())
    }

    fn check_key(&self, history: &History, key: &Bytes, found: Option<&KvPair>) -> Result<(), String> {
        let fits = |write: Option<Write<'_>>| match (write.and_then(|write| write.value), found) {
            (Some(value), Some(pair)) => {
                let is_dated =
                    pair.commit_ts == 0 || write.is_some_and(|write| write.commit_ts.get() == pair.commit_ts);
                is_dated && (self.is_key_only || *value == pair.value)
            }
            (value, _) => value.is_none() && found.is_none(),
        };
        // A read of the newest versions may or may not show what was committed during the call.
        let is_late = |write: &Write<'_>| history.fates[&write.start_ts].since > self.called;
        // A reader that passes a lock began its read earlier, when the lock's transaction was not committed.
        let is_passed = |write: &Write<'_>| {
            self.context.is_some_and(|context| context.resolved_locks.contains(&write.start_ts.get()))
                && history.version(key, write.start_ts).is_none_or(|(_, version)| version.since > self.called)
        };
        let is_optional = |write: &Write<'_>| !self.at.is_finite() && (is_late(write) || is_passed(write));
        let required = history.writes(key, self.at).find(|write| !is_optional(write));
        let mut newer = history.writes(key, self.at).take_while(is_optional);
        require(fits(required) || newer.any(|write| fits(Some(write))), || {
            let date = found.map(|pair| pair.commit_ts).filter(|commit_ts| *commit_ts != 0);
            let date = date.map(|commit_ts| format!(" of {commit_ts}")).unwrap_or_default();
            let found = shown(found.map(|pair| &pair.value));
            format!("key {key:?}: a read at {} gives {found}{date}, and the history has {}", self.at, told(required))
        })
    }
}

/// A locked pair may name its key only in its error.
fn key_of(pair: &KvPair) -> Bytes {
    let lock = pair.error.as_ref().and_then(|error| error.locked.as_ref());
    lock.map_or(&pair.key, |lock| &lock.key).clone()
}

/// The region's part of a range of plain keys.
fn within(region: &KeyRange, start: &Bytes, end: &Bytes) -> Option<KeyRange> {
    let plain = |border: &Bytes| if border.is_empty() { Some(Bytes::new()) } else { mvcc::key::decode(border) };
    let region = KeyRange::new(plain(&region.start)?, plain(&region.end)?);
    Some(KeyRange::new(start.clone(), end.clone()).intersect(&region))
}

/// Checks the keys that a forward scan has only counted. Gives the range of its pairs.
fn check_count(
    history: &mut History,
    scan: &ScanRequest,
    got: &ScanResponse,
    mut counted: KeyRange,
) -> Result<Option<KeyRange>, String> {
    let rest = got
        .pairs
        .first()
        .map(key_of)
        .map(|first| KeyRange::new(first.clone(), std::mem::replace(&mut counted.end, first)));
    let at = Timestamp(scan.version);
    let has_value = |key: &&Bytes| history.visible(key, at).is_some_and(|write| write.value.is_some());
    let count = history.keys(&counted).filter(|key| history.covers(key)).filter(has_value).count();
    let most = count + history.doubtful(&counted);
    require((count..=most).contains(&(got.skipped as usize)), || {
        format!("a scan at {at} counts {} of {count} to {most} keys in {counted:?}", got.skipped)
    })?;
    history.mark_read(&counted, &BTreeSet::new(), at);
    Ok(rest)
}

/// The keys that a page covers.
fn scanned(
    scan: &ScanRequest,
    ScanResponse { pairs, is_full, .. }: &ScanResponse,
    region: &KeyRange,
) -> Option<KeyRange> {
    let (start, end) = if scan.reverse { (&scan.end_key, &scan.start_key) } else { (&scan.start_key, &scan.end_key) };
    let range = within(region, start, end)?;
    if pairs.len() < scan.limit as usize && *is_full != Some(true) {
        return Some(range);
    }
    let last = key_of(pairs.last()?);
    Some(if scan.reverse { KeyRange::new(last, range.end) } else { KeyRange::new(range.start, successor(&last)) })
}

/// A scan of locks is a read too: a resolve-locks pass relies on it that no lock or commit appears behind the scan
/// (T19).
fn check_locks(
    history: &mut History,
    scan: &ScanLockRequest,
    got: &ScanLockResponse,
    called: Moment,
    region: &KeyRange,
) -> Result<(), String> {
    let Some(mut range) = within(region, &scan.start_key, &scan.end_key) else { return Ok(()) };
    if let Some(last) = got.locks.last().filter(|_| got.locks.len() == scan.limit as usize) {
        range.end = successor(&last.key);
    }
    let at = Timestamp(scan.max_version);
    let listed: BTreeSet<Bytes> = got.locks.iter().map(|lock| lock.key.clone()).collect();
    for key in history.keys(&range).filter(|key| history.covers(key) && !listed.contains(*key)) {
        if let Some(held) = history.held(key).filter(|held| held.lock.start_ts <= at && held.listed_since < called) {
            return Err(format!("key {key:?}: a scan of locks at {at} misses the lock of {}", held.lock.start_ts));
        }
    }
    if at.is_finite() {
        history.mark_read(&range, &listed, at);
    }
    Ok(())
}

fn check_resolve(
    history: &History,
    resolve: &ResolveLockRequest,
    called: Moment,
    region: &KeyRange,
) -> Result<(), String> {
    let start_ts = Timestamp(resolve.start_version);
    // A request with keys waits for their latches.
    let since = |held: &Held| if resolve.keys.is_empty() { held.listed_since } else { held.since };
    let is_left = |key: &&Bytes| {
        history.covers(key)
            && history.held(key).is_some_and(|held| held.lock.start_ts == start_ts && since(held) < called)
    };
    let whole = within(region, &Bytes::new(), &Bytes::new()).filter(|_| resolve.keys.is_empty());
    let left = whole.iter().flat_map(|range| history.keys(range)).chain(&resolve.keys).find(is_left);
    left.map_or(Ok(()), |key| Err(format!("key {key:?}: transaction {start_ts} is resolved, and keeps its lock")))
}

fn check_prewrite(
    history: &History,
    prewrite: &PrewriteRequest,
    got: &PrewriteResponse,
    called: Moment,
) -> Result<(), String> {
    let start_ts = Timestamp(prewrite.start_version);
    let keys = || prewrite.mutations.iter().map(|mutation| &mutation.key);
    let Some(first) = keys().next().filter(|_| keys().all(|key| history.covers(key))) else { return Ok(()) };
    let prewritten = |key: &Bytes| {
        history.held(key).filter(|held| held.lock.start_ts == start_ts && held.lock.kind != Kind::Pessimistic)
    };
    if let Some(error) = got.errors.first() {
        let was_there = |key: &Bytes| {
            let record = history.version(key, start_ts).filter(|(_, version)| !version.is_collected);
            let since = record.map(|(_, version)| version.since).or(prewritten(key).map(|held| held.since));
            since.is_some_and(|since| since < called)
        };
        return require(!keys().all(was_there), || {
            format!("key {first:?}: transaction {start_ts} repeats a prewrite that has succeeded, and gets {error:?}")
        });
    }
    let plain_lock = keys().find(|key| prewritten(key).is_some_and(|held| !held.lock.is_async));
    if let Some(key) = plain_lock.filter(|_| got.min_commit_ts != 0) {
        return Err(format!(
            "key {key:?}: transaction {start_ts} is told of an async commit, and its lock is not async"
        ));
    }
    check_commit_ts(history, first, prewrite.start_version, got.one_pc_commit_ts)
}

/// An answer says that a transaction is committed, unless the timestamp is zero.
fn check_commit_ts(history: &History, key: &Bytes, start_ts: u64, commit_ts: u64) -> Result<(), String> {
    let known = history.commit_ts(Timestamp(start_ts));
    // A transaction that only checks keys leaves no record.
    let is_judged = commit_ts != 0 && history.covers(key) && history.fates.contains_key(&Timestamp(start_ts));
    require(!is_judged || known == Some(Timestamp(commit_ts)), || {
        format!(
            "key {key:?}: transaction {start_ts} is said to be committed at {commit_ts}, and the history has {known:?}"
        )
    })
}
