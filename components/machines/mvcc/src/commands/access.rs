//! What each request declares, and which timestamps raise max_ts (T9).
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

/// No row, and no wait.
pub(super) const NOTHING: Access = Access::Read { rows: Vec::new(), at: 0 };
/// A search for rows that are latched afterwards.
pub(super) const SEARCH: Access = Access::Scan { ranges: Vec::new(), at: 0 };

/// A writer with this moment blocks no read of values. Only a range lock and a new epoch wait for it (A3, M9).
const RANGE_LOCKS_ONLY: u64 = u64::MAX;

/// The moment at which a read waits for writers.
fn moment(timestamp: u64) -> u64 {
    timestamp.min(RANGE_LOCKS_ONLY - 1)
}

/// The rows of a scan. A reverse scan names its upper end first.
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
        // A two-phase commit takes its timestamp from the oracle after this write, and so after each read that misses
        // the write.
        Request::Prewrite(prewrite) => {
            let computes = prewrite.use_async_commit || prewrite.try_one_pc;
            Access::Write { rows, blocks_from: Some(if computes { prewrite.start_version } else { RANGE_LOCKS_ONLY }) }
        }
        Request::PessimisticLock(_) => Access::Write { rows, blocks_from: Some(RANGE_LOCKS_ONLY) },
        Request::RangeLock(lock) if progress.stage == Stage::Stands => {
            Access::Scan { ranges: encode_ranges(&lock.ranges), at: RANGE_LOCKS_ONLY }
        }
        Request::Retire(retire) => {
            // Before the look at the latches, like max_ts (N5).
            memory.raise_fence(retire.start_ts);
            Access::Scan { ranges: encode_ranges(&retire.ranges), at: retire.start_ts }
        }
        Request::Seal(seal) => {
            // Before the look at the latches too (X17).
            seal.leases.iter().for_each(|lease| mvcc.seals().raise(*lease, Timestamp(seal.start_ts)));
            // A command with an older ticket may have any start timestamp.
            Access::Read { rows, at: moment(if planted!("seal-passes-latch") { seal.start_ts } else { u64::MAX }) }
        }
        // These block readers only to save them the answer "locked".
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

/// Whether a request is the traffic of a transaction. A region that only sees upkeep loads no index (T28).
pub(super) fn wants_index(request: &Request) -> bool {
    use Request::{BatchGet, Get, Group, PessimisticLock, Prewrite, Scan};
    matches!(request, Get(_) | BatchGet(_) | Scan(_) | Prewrite(_) | PessimisticLock(_) | Group(_))
}

/// A request's view of the locks, just before its snapshot (T28).
pub(super) fn view(memory: &Memory, request: &Request, progress: &CommandProgress) -> LockView {
    let rows = &progress.rows;
    let table = &memory.locks;
    let reading = |stored| LockView::of_reader(stored, Vec::new());
    let listing = |range: KeyRange| {
        // In this order: a lock may move from the memory to the engine, and never back.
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

/// Whether a request need not see all of its keys before its first write (T25).
fn begins_with_a_part(request: &Request) -> bool {
    use Request::{BatchRollback, CheckSecondaryLocks, PessimisticRollback, ResolveLock};
    matches!(request, BatchRollback(_) | CheckSecondaryLocks(_) | PessimisticRollback(_) | ResolveLock(_))
}

/// The rows of the keys that a request names.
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

/// The timestamps at which a request learns something that no later commit may contradict; zero for none.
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
        // max_ts rises to `current_ts`. So a late async prewrite of an expired transaction exceeds its max_commit_ts,
        // and falls back.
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
    /// The largest timestamp that the request claims to have from the oracle; zero if there is none (T11). A
    /// `min_commit_ts` is one above such a timestamp.
    pub fn newest_timestamp(&self) -> Timestamp {
        let before = |min_commit_ts: u64| min_commit_ts.saturating_sub(1);
        let others = match self {
            Self::Prewrite(prewrite) => {
                [prewrite.start_version, prewrite.for_update_ts, before(prewrite.min_commit_ts)]
            }
            Self::PessimisticLock(lock) => [lock.start_version, lock.for_update_ts, before(lock.min_commit_ts)],
            // A computed commit timestamp is one above a timestamp from the oracle too.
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
    /// The timestamp just below the commit that the answer tells of; zero if it tells of none. When the oracle has
    /// given this one, each new transaction sees the commit (T11).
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
