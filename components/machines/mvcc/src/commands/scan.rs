//! Reads of ranges: scans in both directions, and the validation of a serializable transaction (T24).

use bytes::Bytes;
use layer::{Access, Step};
use proto::kvrpcpb::write_conflict::Reason;
use proto::kvrpcpb::{KvPair, ScanRequest, ScanResponse};
use proto::txn::{ValidateRequest, ValidateResponse};
use types::Timestamp;

use super::access::scan_range;
use super::progress::CommandProgress;
use super::read::{Meaning, Reader, blocked};
use super::walk::{Direction, Query, Row, Walk};
use crate::context::{Context, Evaluated, Stop};
use crate::gaps::RunningWrite;
use crate::history;
use crate::message::Request;
use crate::state::Mvcc;
use crate::tenure::Memory;
use crate::versions::plain;
use crate::{errors, key};

/// A request's part in the gaps of its tenure, from one declaration to the next.
#[derive(Default)]
pub(super) enum GapRole {
    #[default]
    None,
    Writer {
        _write: RunningWrite,
    },
    Reader(Walk),
}

impl GapRole {
    /// Must be called before the request's snapshot (G3).
    pub(super) fn of(mvcc: &Mvcc, memory: &Memory, request: &Request, access: &Access) -> Self {
        match (request, access) {
            (Request::Scan(_) | Request::Validate(_), _) => Self::Reader(Walk::new(memory.gaps.watch())),
            // GC leaves a dead row dead. So does a range delete, which names no rows.
            (Request::Gc(_), _) => Self::None,
            (_, Access::Write { rows, .. }) => {
                Self::Writer { _write: memory.gaps.write(rows.clone(), mvcc.shared_by_gaps()) }
            }
            _ => Self::None,
        }
    }

    fn walk(&mut self) -> &mut Walk {
        let Self::Reader(walk) = self else { unreachable!("a scan is declared before its evaluation") };
        walk
    }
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
    let max_bytes = if request.max_bytes == 0 { usize::MAX } else { request.max_bytes as usize };
    let direction = if request.reverse { Direction::Reverse } else { Direction::Forward };
    let rest = progress.rest.get_or_insert_with(|| scan_range(request));
    let pairs = &mut progress.pairs;
    // A short page tells the client that the region has no more keys, so the page is filled.
    while pairs.len() < limit && progress.bytes < max_bytes && !rest.is_empty() {
        if context.turn.is_slice_over() {
            return Ok(Step::More);
        }
        let skips = if pairs.is_empty() { request.skip as usize - progress.done } else { 0 };
        let values = Some(skips + limit - pairs.len());
        let query = Query { direction, at: reader.horizon(), changed_after: reader.at, values };
        let mut chunk = progress.gaps.walk().next(context, rest, query)?;
        if !request.key_only && !request.reverse {
            let records = chunk.rows.iter_mut().filter_map(|row| Some((&row.row, &mut row.version.as_mut()?.record)));
            context.versions().load_values(records.filter(|(_, record)| record.has_long_value()).collect())?;
        }
        pairs.reserve(chunk.rows.len().min(limit - pairs.len()));
        for row in chunk.rows {
            if pairs.len() == limit || progress.bytes >= max_bytes {
                break;
            }
            let is_plain = row.lock.is_none() && row.version.as_ref().is_some_and(|it| it.commit_ts <= reader.at);
            if is_plain && pairs.is_empty() && progress.done < request.skip as usize {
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
    Ok(Step::Answer(ScanResponse {
        pairs: std::mem::take(pairs),
        skipped: progress.done as u32,
        is_full: (request.max_bytes > 0).then_some(progress.bytes >= max_bytes),
        ..ScanResponse::default()
    }))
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

/// A read at the commit timestamp that fails on each change since the start. It never waits for a lock.
pub(super) fn validate(
    context: Context<'_>,
    request: &ValidateRequest,
    progress: &mut CommandProgress,
) -> Evaluated<ValidateResponse> {
    let start_ts = Timestamp(request.start_ts);
    let reader = Reader::new(request.commit_ts, None, false);
    // A delete between both timestamps may be collected as soon as the safe point has passed the start.
    context.check_read(start_ts, false)?;
    let query = Query { direction: Direction::Forward, at: reader.at, changed_after: start_ts, values: None };
    while let Some(range) = request.ranges.get(progress.done) {
        if context.turn.is_slice_over() {
            return Ok(Step::More);
        }
        let rest = progress.rest.get_or_insert_with(|| key::encode_range(&range.start_key, &range.end_key));
        let chunk = progress.gaps.walk().next(context, rest, query)?;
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
