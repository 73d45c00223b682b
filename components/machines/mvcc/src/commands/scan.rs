//! Serves the reads of ranges: `Scan` in both directions, and `Validate`, which checks that the reads of a serializable
//! transaction still hold at its commit (T24).
//!
//! The leader has two caches for scans. A *gap* is a range without a live key, which a scan skips. A *cached count*
//! says how many keys a range had at some timestamp, so a scan that only counts need not read them. Readers use and
//! fill both caches, and writers must keep them correct. A *row* is an encoded key.

use bytes::Bytes;
use layer::{Access, Step};
use proto::kvrpcpb::write_conflict::Reason;
use proto::kvrpcpb::{KvPair, ScanRequest, ScanResponse};
use proto::txn::{ValidateRequest, ValidateResponse};
use types::{KeyRange, Timestamp, planted, successor};

use super::access::scan_range;
use super::count::Count;
use super::progress::CommandProgress;
use super::read::{Meaning, Reader, blocked};
use super::walk::{Direction, Query, Row, Walk};
use crate::context::{Context, Evaluated, Stop};
use crate::gaps::{RunningRangeDelete, RunningWrite};
use crate::history;
use crate::message::Request;
use crate::state::Mvcc;
use crate::tenure::Memory;
use crate::versions::plain;
use crate::{errors, key};

/// A request's registration with the leader's gaps and cached counts. It lasts until the request ends, or starts over
/// with a new snapshot.
#[derive(Default)]
pub(super) enum GapRole {
    #[default]
    None,
    Writer {
        _write: RunningWrite,
    },
    RangeDelete {
        _delete: RunningRangeDelete,
    },
    Reader(Walk, Option<Box<Count>>),
}

impl GapRole {
    /// Registers a request. Call this before the request's snapshot, so that a scan hears of each write that its
    /// snapshot may lack (G3).
    pub(super) fn of(mvcc: &Mvcc, memory: &Memory, request: &Request, access: &Access) -> Self {
        match (request, access) {
            (Request::Scan(scan), _) => Self::Reader(Walk::new(memory.gaps.watch()), Count::of(memory, scan)),
            (Request::Validate(_), _) => Self::Reader(Walk::new(memory.gaps.watch()), None),
            // GC changes neither cache: a deleted key stays deleted, and a key with a value keeps it.
            (Request::Gc(_), _) => Self::None,
            (Request::DeleteRange(delete), Access::Region) => {
                let range = key::encode_range(&delete.start_key, &delete.end_key);
                Self::RangeDelete { _delete: memory.gaps.delete_range(&range, mvcc.shared_by_gaps()) }
            }
            (_, Access::Write { rows, .. }) => {
                Self::Writer { _write: memory.gaps.commit(rows.clone(), commit_floor(request), mvcc.shared_by_gaps()) }
            }
            _ => Self::None,
        }
    }

    fn reader(&mut self) -> (&mut Walk, Option<&mut Count>) {
        let Self::Reader(walk, count) = self else { unreachable!("a scan is declared before its evaluation") };
        (walk, count.as_deref_mut())
    }
}

/// Returns the least timestamp at which a request may commit an existing lock. Such a commit changes the past for a
/// cached count that was taken at or above that timestamp, so that cached count is dropped (G6).
fn commit_floor(request: &Request) -> Timestamp {
    Timestamp(match request {
        Request::Commit(commit) => commit.commit_version,
        Request::ResolveLock(resolve) => {
            let outcomes = resolve.txn_infos.iter().map(|info| info.status).chain([resolve.commit_version]);
            outcomes.filter(|commit_ts| *commit_ts != 0).min().unwrap_or(u64::MAX)
        }
        // These two commit a lock if they find that its primary key is committed (T14).
        Request::BatchRollback(rollback) => rollback.start_version,
        Request::Cleanup(cleanup) => cleanup.start_version,
        _ => u64::MAX,
    })
}

pub(super) fn scan(
    context: Context<'_>,
    request: &ScanRequest,
    progress: &mut CommandProgress,
) -> Evaluated<ScanResponse> {
    let reader = Reader::new(request.version, request.context.as_ref(), request.need_commit_ts);
    let ScanRequest { start_key, end_key, .. } = request;
    let is_kept =
        if request.reverse { history::encloses(end_key, start_key) } else { history::encloses(start_key, end_key) };
    context.check_read(reader.at, is_kept)?;
    super::delete_range::check_backup(context, request)?;
    let limit = request.limit as usize;
    let mut max_bytes = if request.max_bytes == 0 { usize::MAX } else { request.max_bytes as usize };
    let direction = if request.reverse { Direction::Reverse } else { Direction::Forward };
    let rest = progress.rest.get_or_insert_with(|| scan_range(request));
    let (walk, count) = progress.gaps.reader();
    let mut skip = request.skip as usize;
    let mut counted = 0;
    if let Some(count) = count {
        if !count.run(context, &reader, walk, rest)? {
            return Ok(Step::More);
        }
        // The count has read the most keys that the request allows (`skip`). The client needs only one pair to know
        // where to go on. Further pairs would be read as in a plain scan, and their keys would get into no cached
        // count.
        if count.read >= skip as u64 && request.max_bytes > 0 {
            max_bytes = 1;
        }
        (skip, counted) = (0, count.read + count.cached_keys);
    }
    let pairs = &mut progress.pairs;
    // A page with fewer pairs than the limit tells the client that the region has no more keys. So read on until the
    // page is full.
    while pairs.len() < limit && progress.bytes < max_bytes && !rest.is_empty() {
        if context.turn.is_slice_over() {
            return Ok(Step::More);
        }
        let skips = if pairs.is_empty() { skip - progress.done } else { 0 };
        // Read only about as many rows as fit, judged by the sizes of the pairs so far.
        let missing_bytes = max_bytes - progress.bytes;
        let fitting = progress.bytes.checked_div(pairs.len()).map(|mean| missing_bytes.div_ceil(mean.max(1)));
        let values = Some(skips + (limit - pairs.len()).min(fitting.unwrap_or(usize::MAX)));
        let query = Query { direction, at: reader.horizon(), changed_after: reader.at, values };
        let mut chunk = walk.next(context, rest, query)?;
        if !request.key_only && !request.reverse && !chunk.is_sparse {
            let records = chunk.rows.iter_mut().filter_map(|row| Some((&row.row, &mut row.version.as_mut()?.record)));
            let long = records.filter(|(_, record)| record.has_long_value());
            context.versions().load_values(long.collect(), missing_bytes)?;
        }
        pairs.reserve(chunk.rows.len().min(limit - pairs.len()));
        for row in chunk.rows {
            if pairs.len() == limit || progress.bytes >= max_bytes {
                break;
            }
            let is_plain = row.lock.is_none() && row.version.as_ref().is_some_and(|it| it.commit_ts <= reader.at);
            if is_plain && pairs.is_empty() && progress.done < skip {
                progress.done += 1;
                continue;
            }
            if let Some(pair) = pair(context, &reader, row, request)? {
                progress.bytes += pair.key.len() + pair.value.len();
                pairs.push(pair);
            }
        }
        *rest = chunk.rest;
    }
    context.turn.count_scan(&|| rows_read(request, pairs));
    Ok(Step::Answer(ScanResponse {
        pairs: std::mem::take(pairs),
        skipped: (counted + progress.done as u64) as u32,
        is_full: (request.max_bytes > 0).then_some(progress.bytes >= max_bytes),
        ..ScanResponse::default()
    }))
}

/// Returns where the load of a scan lies: between its first and its last pair. A scan without a pair has read its whole
/// range, and one that skips keys has read from where it began.
fn rows_read(request: &ScanRequest, pairs: &[KvPair]) -> KeyRange {
    let range = scan_range(request);
    let keys = pairs.iter().filter(|pair| pair.error.is_none()).map(|pair| &pair.key);
    let Some((lowest, highest)) = keys.clone().min().zip(keys.max()) else { return range };
    let found = KeyRange { start: key::encode(lowest), end: successor(&key::encode(highest)) };
    match request.skip {
        0 => found,
        _ if request.reverse => KeyRange { end: range.end, ..found },
        _ => KeyRange { start: range.start, ..found },
    }
}

fn pair(
    context: Context<'_>,
    reader: &Reader<'_>,
    Row { row, version, lock }: Row,
    request: &ScanRequest,
) -> Result<Option<KvPair>, Stop> {
    let key = plain(&row)?;
    let version = match lock.map_or(Meaning::Nothing, |lock| reader.meaning(&key, &lock)) {
        Meaning::Nothing => version,
        Meaning::Committed(version) => Some(version),
        Meaning::Blocks(error) => return blocked(context, error).map(Some),
    };
    let pair = version.map_or(Ok(None), |version| reader.pair(context, &row, key, version, request.key_only))?;
    Ok(pair.map(|pair| if request.need_commit_ts { pair } else { KvPair { commit_ts: 0, ..pair } }))
}

/// Reads the ranges at the commit timestamp. Fails if another transaction has written there since the start timestamp,
/// or has a lock that blocks the read. It never waits for a lock.
pub(super) fn validate(
    context: Context<'_>,
    request: &ValidateRequest,
    progress: &mut CommandProgress,
) -> Evaluated<ValidateResponse> {
    let start_ts = Timestamp(request.start_ts);
    let reader = Reader::new(request.commit_ts, None, false);
    // Check the start timestamp, and not the commit timestamp: GC may remove a delete between the two as soon as the
    // safe point has passed the start.
    context.check_read(start_ts, false)?;
    let query = Query { direction: Direction::Forward, at: reader.at, changed_after: start_ts, values: None };
    while let Some(range) = request.ranges.get(progress.done) {
        if context.turn.is_slice_over() {
            return Ok(Step::More);
        }
        let rest = progress.rest.get_or_insert_with(|| key::encode_range(&range.start_key, &range.end_key));
        // This branch is a deliberate bug for tests (`planted!`), and is off in production. A validation must not skip
        // the range of a cached count, because a new value of a key changes no count.
        if planted!("validate-uses-tallies")
            && let Some(mut watch) = context.memory.gaps.watch_cached_counts(reader.at)
            && let Some(cached) =
                watch.known().starting_at(&rest.start).first().filter(|it| it.range.start == rest.start)
        {
            rest.start = cached.range.end.clone();
        }
        let chunk = progress.gaps.reader().0.next(context, rest, query)?;
        for Row { row, version, lock } in chunk.rows {
            if let Some(version) = version.filter(|version| version.record.start_ts != start_ts) {
                return Err(errors::conflict(
                    &plain(&row)?,
                    &Bytes::new(),
                    start_ts,
                    version.as_conflict(),
                    Reason::Optimistic,
                )
                .into());
            }
            if let Some(lock) = lock.filter(|lock| lock.start_ts != start_ts)
                && let Meaning::Blocks(error) = reader.meaning(&plain(&row)?, &lock)
            {
                return Err(Stop::Key(error));
            }
        }
        progress.rest = Some(chunk.rest).filter(|rest| !rest.is_empty());
        progress.done += usize::from(progress.rest.is_none());
    }
    Ok(Step::Answer(ValidateResponse::default()))
}
