//! `Changes`: one page of the versions between two timestamps, for a watch (W11).
//!
//! The request is an ordinary scan at V, so its rows are closed at V (T4, T9). The locks of the same snapshot say how
//! far they are resolved. Each page stands alone: the next one has another snapshot, and may come from another tenure.

use bytes::Bytes;
use layer::{Cursor, ReadError, Step};
use proto::txn::{ChangesRequest, ChangesResponse};
use types::{ColumnFamily, KeyRange, Timestamp, planted};

use crate::context::{Context, Evaluated};
use crate::errors::lock_bytes;
use crate::feed_reads::{Holders, MAX_PAGE_BYTES, change_bytes};
use crate::key;
use crate::record::Record;
use crate::versions::{Version, parts, pass, plain, read_row};

/// A page ends before the row of a further lock. That bounds its time.
const MAX_PAGE_LOCKS: usize = 4096;

/// A page between two slices.
pub(super) struct Page {
    /// Its `next_key` is where the page ends, unless it gets full before.
    response: ChangesResponse,
    /// The rows that are still to be read.
    rest: KeyRange,
    /// The versions of the first of these rows are done up to this timestamp.
    done: Timestamp,
    /// The bytes that the page may still take.
    room: usize,
    /// The sorted rows that may have wanted versions, if the journal knows them.
    listed: Option<Vec<Bytes>>,
}

pub(super) fn changes(
    context: Context<'_>,
    request: &ChangesRequest,
    page: &mut Option<Box<Page>>,
) -> Evaluated<ChangesResponse> {
    // A continued read has passed this check on the same snapshot.
    if !context.turn.is_long() {
        context.await_sync()?;
        // W14: a sweep may remove a delete at the safe point itself, and a cursor inside a commit timestamp still needs
        // such deletes.
        let needed = Timestamp(request.after_ts.saturating_sub(request.after_key.is_some().into()));
        planted!("history-off-by-one", needed = Timestamp(request.after_ts));
        let oldest = context.mvcc.safe_points().txn;
        if needed < oldest {
            return Ok(Step::Answer(ChangesResponse { oldest_ts: oldest.0, ..ChangesResponse::default() }));
        }
        // Also for a background call: a watch that is read keeps its history (T19).
        context.mvcc.note_used(needed);
    }
    let page = match page {
        Some(page) => page,
        none => none.insert(Box::new(Page::begin(context, request)?)),
    };
    page.read(context, request)?;
    if !page.rest.is_empty() {
        // The first slice is short. A page ends with the first long one.
        if page.room > 0 && !context.turn.is_long() {
            return Ok(Step::More);
        }
        page.response.next_key = Some(plain(&page.rest.start)?);
        page.response.next_key_done_ts = page.done.0;
    }
    Ok(Step::Answer(std::mem::take(&mut page.response)))
}

impl Page {
    /// Reads the locks.
    fn begin(context: Context<'_>, request: &ChangesRequest) -> Result<Self, ReadError> {
        let at = Timestamp(request.at_ts);
        let mut rest = key::encode_range(&request.start_key, &request.end_key);
        let mut response = ChangesResponse::default();
        let mut holders = Holders::new(at, &request.pushed);
        let mut locks = context.locks(&rest, false)?;
        for _ in 0..MAX_PAGE_LOCKS {
            let Some((row, lock)) = locks.next()? else { break };
            holders.add(&row, &lock)?;
        }
        if let Some((row, _)) = locks.next()? {
            response.next_key = Some(plain(&row)?);
            rest.end = row;
        }
        let (resolved, locks) = holders.finish();
        context.turn.take_room(locks.iter().map(lock_bytes).sum())?;
        if request.wants_all && resolved < at || resolved.0 < request.after_ts {
            // No version is wanted, so the page needs no scan.
            rest.end = rest.start.clone();
        }
        let keeps_range_deletes = context.mvcc.keeps_range_deletes();
        let response = ChangesResponse { resolved_ts: resolved.0, locks, keeps_range_deletes, ..response };
        let room = usize::try_from(request.max_bytes).unwrap_or(usize::MAX).clamp(1, MAX_PAGE_BYTES);
        let own = rest.intersect(&context.turn.region().range);
        let after = Timestamp(request.after_ts.saturating_sub(request.after_key.is_some().into()));
        let listed = if request.is_snapshot { None } else { context.mvcc.journal().rows(&own, after, at) };
        Ok(Self { response, rest, done: Timestamp(request.start_key_done_ts), room, listed })
    }

    /// Reads until the end of the rows, of the room, or of the slice. `rest` is then empty, or begins at a row.
    fn read(&mut self, context: Context<'_>, request: &ChangesRequest) -> Result<(), ReadError> {
        let mut cursor = context.versions().cursor(ColumnFamily::Write, self.rest.clone())?;
        cursor.seek_to_first()?;
        while let Some(stored) = cursor.key() {
            let (row, newest, _) = parts(stored)?;
            let row = Bytes::copy_from_slice(row);
            if row != self.rest.start {
                self.rest.start = row.clone();
                self.done = Timestamp::ZERO;
            }
            if self.must_stop(context) {
                return Ok(());
            }
            if let Some(listed) = &self.listed
                && let Err(next) = listed.binary_search(&row)
            {
                let Some(next) = listed.get(next) else { break };
                cursor.seek(next)?;
                continue;
            }
            if request.is_snapshot {
                self.read_pair(context, &mut cursor, &row)?;
            } else if newest.0 >= request.after_ts {
                let has_ended = self.read_versions(context, request, &mut cursor, &row)?;
                if !has_ended {
                    return Ok(());
                }
                cursor.seek(&key::behind(&row))?;
            }
            pass(&mut cursor, |stored| stored.starts_with(&row), || key::behind(&row))?;
        }
        self.rest.end = self.rest.start.clone();
        Ok(())
    }

    fn must_stop(&self, context: Context<'_>) -> bool {
        self.room == 0 || context.turn.is_slice_over()
    }

    /// Adds the row's value at the page's timestamp, if it has one.
    fn read_pair(&mut self, context: Context<'_>, cursor: &mut Cursor<'_>, row: &[u8]) -> Result<(), ReadError> {
        let version = read_row(cursor, row, Timestamp(self.response.resolved_ts))?.version;
        match version.filter(|version| version.has_value() && version.commit_ts > self.done) {
            Some(version) => self.add(context, row, version, false),
            None => Ok(()),
        }
    }

    /// Adds the row's wanted versions. The newest one is stored first, so the cursor goes back. Returns whether the row
    /// has ended.
    fn read_versions(
        &mut self,
        context: Context<'_>,
        request: &ChangesRequest,
        cursor: &mut Cursor<'_>,
        row: &[u8],
    ) -> Result<bool, ReadError> {
        let key = plain(row)?;
        let wants_edge = request.after_key.as_ref().is_some_and(|after| key > *after);
        let after = Timestamp(request.after_ts.saturating_sub(wants_edge.into())).max(self.done);
        cursor.seek_for_prev(&key::commit(row, after))?;
        while let Some((stored, value)) = cursor.entry().filter(|(stored, _)| stored.starts_with(row)) {
            let (_, commit_ts, is_rollback) = parts(stored)?;
            if commit_ts.0 > self.response.resolved_ts {
                break;
            }
            // A rollback at the timestamp of a version lies behind that version, and so comes before it here.
            if commit_ts > after && !is_rollback && Record::kind_of(value)?.is_data() {
                self.add(context, row, Version { commit_ts, record: Record::decode(value)? }, request.wants_previous)?;
            } else if commit_ts > after {
                self.done = Timestamp(commit_ts.0 - 1);
            }
            if commit_ts > after && self.must_stop(context) {
                return Ok(false);
            }
            cursor.back()?;
        }
        Ok(true)
    }

    fn add(&mut self, context: Context<'_>, row: &[u8], version: Version, previous: bool) -> Result<(), ReadError> {
        let commit_ts = version.commit_ts;
        let change = context.versions().change(row, version, previous)?;
        let bytes = change_bytes(&change);
        context.turn.take_room(bytes)?;
        // Only after the reads: an unfinished read is repeated in the next slice.
        self.room = self.room.saturating_sub(bytes);
        self.done = commit_ts;
        self.response.changes.push(change);
        Ok(())
    }
}
