//! What each request *declares* before its snapshot: the rows (encoded keys) that it latches, or the rows for whose
//! writers it waits. This file also says which timestamps of a request raise max_ts (T9).
//!
//! A writer declares the timestamp `blocks_from`, and a reader declares its read timestamp `at`. The reader waits for a
//! writer that holds the latch of one of its rows if `blocks_from <= at`.
//!
//! A reader raises max_ts here, before it looks at the latches. A prewrite reads max_ts in its evaluation, after it has
//! its latches. So the prewrite sees the reader's timestamp, or the reader waits for the prewrite.

use bytes::Bytes;
use layer::Access;
use proto::kvrpcpb::{self, Assertion, Op, ScanLockRequest, ScanRequest};
use proto::txn::ChangesRequest;
use types::{KeyRange, Timestamp, planted};

use super::progress::{CommandProgress, PART_ROWS};
use super::range_lock::Stage;
use crate::key;
use crate::lock_view::LockView;
use crate::message::{Answer, Request};
use crate::state::Mvcc;
use crate::tenure::Memory;

/// The declaration of a request that reads no row, and waits for no writer.
pub(super) const NOTHING: Access = Access::Read { rows: Vec::new(), at: 0 };
/// The declaration of a search without latches, which waits for no writer. The request latches the rows that it finds
/// in a later step.
pub(super) const SEARCH: Access = Access::Scan { ranges: Vec::new(), at: 0 };

/// A writer with this `blocks_from` blocks no read of values. Only two requests wait for it, because they must see the
/// locks of all transactions. One takes an advisory range lock, which keeps new writers out of a range (A3). The other
/// is the `ScanLock` of a new owner of a standby cluster, which must end all earlier transactions (M9).
const RANGE_LOCKS_ONLY: u64 = u64::MAX;

/// Returns the `at` for a read at a timestamp. Even a read at `MAX` stays below `RANGE_LOCKS_ONLY`.
fn moment(timestamp: u64) -> u64 {
    timestamp.min(RANGE_LOCKS_ONLY - 1)
}

/// Returns the range of rows that a scan reads. A reverse scan has its upper end in `start_key`.
pub(super) fn scan_range(scan: &ScanRequest) -> KeyRange {
    if scan.reverse {
        key::encode_range(&scan.end_key, &scan.start_key)
    } else {
        key::encode_range(&scan.start_key, &scan.end_key)
    }
}

fn changes_range(changes: &ChangesRequest) -> KeyRange {
    key::encode_range(&changes.start_key, &changes.end_key)
}

fn listed_range(scan: &ScanLockRequest) -> KeyRange {
    key::encode_range(&scan.start_key, &scan.end_key)
}

pub(super) fn encode_ranges(ranges: &[kvrpcpb::KeyRange]) -> Vec<KeyRange> {
    ranges.iter().map(|range| key::encode_range(&range.start_key, &range.end_key)).collect()
}

/// Raises max_ts for a request, and returns its declaration.
pub(super) fn declare(mvcc: &Mvcc, memory: &Memory, request: &Request, progress: &mut CommandProgress) -> Access {
    read_timestamps(request).into_iter().for_each(|timestamp| memory.raise_max_ts(timestamp));
    if progress.rows.is_empty() {
        progress.rows = rows(request);
        if begins_with_a_part(request) && progress.rows.len() > PART_ROWS {
            progress.later = progress.rows.split_off(PART_ROWS).into();
        }
    }
    let rows = progress.rows.clone();
    match request {
        Request::Get(get) => Access::Read { rows, at: moment(get.version) },
        Request::BatchGet(get) => Access::Read { rows, at: moment(get.version) },
        Request::Scan(scan) if planted!("count-passes-writers") && scan.skip > 0 => SEARCH,
        Request::Scan(scan) => Access::Scan { ranges: vec![scan_range(scan)], at: moment(scan.version) },
        Request::ScanLock(scan) if progress.stage == Stage::Stands && scan.max_version > 0 => {
            Access::Scan { ranges: vec![listed_range(scan)], at: RANGE_LOCKS_ONLY }
        }
        Request::ScanLock(scan) => Access::Scan { ranges: vec![listed_range(scan)], at: moment(scan.max_version) },
        Request::Validate(validate) => Access::Scan { ranges: encode_ranges(&validate.ranges), at: validate.commit_ts },
        Request::Changes(changes) => Access::Scan { ranges: vec![changes_range(changes)], at: changes.at_ts },
        // Readers need not wait for the prewrite of a two-phase commit. Its commit timestamp comes from the TSO after
        // this write, and so lies above each read that misses the write.
        Request::Prewrite(prewrite) => {
            let computes = prewrite.use_async_commit || prewrite.try_one_pc;
            Access::Write { rows, blocks_from: Some(if computes { prewrite.start_version } else { RANGE_LOCKS_ONLY }) }
        }
        Request::PessimisticLock(_) => Access::Write { rows, blocks_from: Some(RANGE_LOCKS_ONLY) },
        Request::RangeLock(lock) if progress.stage == Stage::Stands => {
            Access::Scan { ranges: encode_ranges(&lock.ranges), at: RANGE_LOCKS_ONLY }
        }
        Request::Retire(retire) => {
            // `Retire` asks whether a call of a stored procedure has committed, after its answer was lost. The leader
            // refuses each call whose start timestamp is at or below the *fence*. Raise the fence before the look at
            // the latches, like max_ts. The call then either sees the fence and does not run, or holds its latches and
            // is waited for (N5).
            memory.raise_fence(retire.start_ts);
            Access::Scan { ranges: encode_ranges(&retire.ranges), at: retire.start_ts }
        }
        Request::Seal(seal) => {
            // A *ticket* allows a put to attach a key to an etcd-style lease of another region. The lease's *seal* is a
            // timestamp at or below which this store refuses its tickets. Raise the seal before the look at the
            // latches, so that a put with such a ticket is either refused or waited for (X17).
            seal.leases.iter().for_each(|lease| mvcc.seals().raise(*lease, Timestamp(seal.start_ts)));
            // A put with an older ticket may have any start timestamp, so wait for the writers at all timestamps.
            // (`planted!` switches a bug on for tests, and is false in production.)
            Access::Read { rows, at: moment(if planted!("seal-passes-latch") { seal.start_ts } else { u64::MAX }) }
        }
        // A commit or a rollback makes readers wait only to save them the error "locked".
        Request::Commit(commit) => Access::Write { rows, blocks_from: Some(commit.start_version) },
        Request::BatchRollback(rollback) => Access::Write { rows, blocks_from: Some(rollback.start_version) },
        Request::ResolveLock(_) | Request::PessimisticRollback(_) if rows.is_empty() => SEARCH,
        Request::ResolveLock(resolve) => Access::Write { rows, blocks_from: Some(resolve.start_version) },
        Request::Cleanup(_)
        | Request::HeartBeat(_)
        | Request::CheckTxnStatus(_)
        | Request::CheckSecondaryLocks(_)
        | Request::PessimisticRollback(_) => Access::Write { rows, blocks_from: None },
        Request::Gc(_) => match progress.gc.as_ref().map(|gc| gc.rows()) {
            Some(rows) if !rows.is_empty() => Access::Write { rows: rows.to_vec(), blocks_from: None },
            _ => SEARCH,
        },
        Request::DeleteRange(delete) if !delete.notify_only => Access::Region,
        Request::DeleteRange(_)
        | Request::Detect(_)
        | Request::Waits(_)
        | Request::News(_)
        | Request::Poll(_)
        | Request::RangeLock(_)
        | Request::Renewal(_)
        | Request::Seat(_)
        | Request::Command(_)
        | Request::Group(_) => NOTHING,
    }
}

/// Returns whether a request should load the leader's in-memory index of locks. Only the reads and writes of
/// transactions do, so a region that sees only background work spends no memory on it (T28).
pub(super) fn wants_index(request: &Request) -> bool {
    use Request::{BatchGet, Get, Group, PessimisticLock, Prewrite, Scan};
    matches!(request, Get(_) | BatchGet(_) | Scan(_) | Prewrite(_) | PessimisticLock(_) | Group(_))
}

/// Copies what a reader needs from the leader's lock table. Call this just before the request's snapshot (T28).
pub(super) fn view(memory: &Memory, request: &Request, progress: &CommandProgress) -> LockView {
    let rows = &progress.rows;
    let table = &memory.locks;
    let reading = |stored| LockView::of_reader(stored, Vec::new());
    let listing = |range: KeyRange| {
        // Copy the in-memory locks first. A lock may move from memory to the engine, and never back, so this order
        // misses none.
        let unstored = table.unstored(&range);
        LockView::of_reader(table.stored_in(&[range]), unstored)
    };
    match request {
        Request::Get(_) | Request::BatchGet(_) | Request::Seal(_) => reading(table.stored_among(rows)),
        Request::Scan(scan) => reading(table.stored_in(&[scan_range(scan)])),
        Request::Validate(validate) => reading(table.stored_in(&encode_ranges(&validate.ranges))),
        Request::Changes(changes) => reading(table.stored_in(&[changes_range(changes)])),
        Request::ScanLock(scan) => listing(listed_range(scan)),
        Request::RangeLock(lock) if progress.stage == Stage::Stands => {
            match lock.ranges.first().zip(lock.ranges.last()) {
                Some((first, last)) => listing(key::encode_range(&first.start_key, &last.end_key)),
                None => LockView::default(),
            }
        }
        Request::ResolveLock(_) | Request::PessimisticRollback(_) if rows.is_empty() => listing(KeyRange::all()),
        _ => LockView::default(),
    }
}

/// Returns whether a request may latch its keys part by part, because it need not check all of them before its first
/// write (T25).
fn begins_with_a_part(request: &Request) -> bool {
    use Request::{BatchRollback, CheckSecondaryLocks, PessimisticRollback, ResolveLock};
    matches!(request, BatchRollback(_) | CheckSecondaryLocks(_) | PessimisticRollback(_) | ResolveLock(_))
}

/// Returns the rows of the keys that a request names.
fn rows(request: &Request) -> Vec<Bytes> {
    let encode = |keys: &[Bytes]| keys.iter().map(|key| key::encode(key)).collect();
    match request {
        Request::Get(get) => vec![key::encode(&get.key)],
        Request::Cleanup(cleanup) => vec![key::encode(&cleanup.key)],
        Request::HeartBeat(beat) => vec![key::encode(&beat.primary_lock)],
        Request::CheckTxnStatus(check) => vec![key::encode(&check.primary_key)],
        Request::BatchGet(get) => encode(&get.keys),
        Request::Seal(seal) => encode(&seal.keys),
        Request::Commit(commit) => encode(&commit.keys),
        Request::BatchRollback(rollback) => encode(&rollback.keys),
        Request::CheckSecondaryLocks(check) => encode(&check.keys),
        Request::ResolveLock(resolve) => encode(&resolve.keys),
        Request::PessimisticRollback(rollback) => encode(&rollback.keys),
        Request::Prewrite(prewrite) => prewrite.mutations.iter().map(|mutation| key::encode(&mutation.key)).collect(),
        Request::PessimisticLock(lock) => lock.mutations.iter().map(|mutation| key::encode(&mutation.key)).collect(),
        _ => Vec::new(),
    }
}

/// Returns the timestamps to which a request raises max_ts: those at which it learns something that no later commit may
/// contradict. Unused places are zero.
fn read_timestamps(request: &Request) -> [u64; 3] {
    let only = |timestamp| [timestamp, 0, 0];
    match request {
        Request::Get(get) => only(get.version),
        Request::BatchGet(get) => only(get.version),
        Request::Scan(scan) if planted!("count-keeps-max-ts") && scan.skip > 0 => only(0),
        Request::Scan(scan) => only(scan.version),
        Request::Validate(validate) => only(validate.commit_ts),
        Request::Changes(changes) => only(changes.at_ts),
        Request::ScanLock(scan) => only(scan.max_version),
        Request::Cleanup(cleanup) => only(cleanup.start_version),
        Request::CheckSecondaryLocks(check) => only(check.start_version),
        // max_ts rises to `current_ts` too. So a late async prewrite of an expired transaction exceeds its
        // `max_commit_ts`, and falls back to two-phase commit.
        Request::CheckTxnStatus(check) => [check.lock_ts, check.current_ts, check.caller_start_ts],
        Request::Prewrite(prewrite)
            if prewrite.mutations.iter().any(|mutation| matches!(mutation.op(), Op::Insert | Op::CheckNotExists)) =>
        {
            only(prewrite.start_version)
        }
        Request::PessimisticLock(lock)
            if lock.return_values
                || lock.check_existence
                || lock.mutations.iter().any(|mutation| mutation.assertion() == Assertion::NotExist) =>
        {
            only(lock.for_update_ts)
        }
        _ => only(0),
    }
}

impl Request {
    /// Returns the largest timestamp that the request claims to have from the TSO, or zero. The server checks it,
    /// because an invented timestamp in the future would raise max_ts (T11). A `min_commit_ts` may be one above a
    /// timestamp from the TSO, so it counts as one less.
    pub fn newest_timestamp(&self) -> Timestamp {
        let before = |min_commit_ts: u64| min_commit_ts.saturating_sub(1);
        let others = match self {
            Self::Prewrite(prewrite) => {
                [prewrite.start_version, prewrite.for_update_ts, before(prewrite.min_commit_ts)]
            }
            Self::PessimisticLock(lock) => [lock.start_version, lock.for_update_ts, before(lock.min_commit_ts)],
            // A commit timestamp that a leader has computed may also be one above a timestamp from the TSO.
            Self::Commit(commit) => [commit.start_version, before(commit.commit_version), 0],
            Self::ResolveLock(resolve) => {
                let newest = resolve.txn_infos.iter().map(|info| info.txn.max(before(info.status))).max();
                [resolve.start_version, before(resolve.commit_version), newest.unwrap_or(0)]
            }
            Self::BatchRollback(rollback) => [rollback.start_version, 0, 0],
            Self::Command(command) => [command.start_ts, 0, 0],
            Self::Group(group) => [group.commands.iter().map(|command| command.start_ts).max().unwrap_or(0), 0, 0],
            Self::Retire(retire) => [retire.start_ts, 0, 0],
            Self::Seal(seal) => [seal.start_ts, 0, 0],
            _ => [0; 3],
        };
        read_timestamps(self)
            .into_iter()
            .chain(others)
            .map(Timestamp)
            .filter(|timestamp| timestamp.is_finite())
            .max()
            .unwrap_or_default()
    }
}

impl Answer {
    /// Returns `commit_ts - 1` for the commit that the answer reports, or zero if it reports none. The server holds the
    /// answer until the TSO has reached this timestamp, so that each new transaction sees the commit (T11).
    pub fn newest_timestamp(&self) -> Timestamp {
        let commit_ts = match self {
            Self::Prewrite(prewrite) => prewrite.one_pc_commit_ts.max(prewrite.min_commit_ts),
            Self::Commit(commit) => commit.commit_version,
            Self::CheckTxnStatus(status) => status.commit_version,
            Self::Cleanup(cleanup) => cleanup.commit_version,
            Self::PessimisticLock(lock) => lock.results.first().map_or(0, |forced| forced.locked_with_conflict_ts),
            _ => 0,
        };
        Timestamp(commit_ts.saturating_sub(1))
    }
}
