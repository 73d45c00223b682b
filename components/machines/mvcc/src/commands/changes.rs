//! Serves `Changes`: one page of the versions between two timestamps, for a watch (W11).
//!
//! The request is an ordinary scan at `at_ts`. It raises max_ts and waits for running writers, so each write that
//! commits at or below `at_ts` is in its snapshot, as a version or as a lock (T4, T9). The locks of that snapshot then
//! give the resolved ts. Each page stands alone: the next one has another snapshot, and may come from another leader.
//!
//! A *row* is an encoded key. The *journal* is the store's in-memory list of the recent versions in watched ranges.
//! Where it reaches back far enough, the scan skips the rows that it does not list. A request reads in *slices*: a
//! short first one, and then a long one on a worker for long reads.

use bytes::Bytes;
use layer::{Cursor, ReadError, Step};
use proto::txn::{ChangesRequest, ChangesResponse};
use types::{ColumnFamily, KeyRange, Timestamp, planted, successor};

use crate::context::{Context, Evaluated};
use crate::errors::lock_bytes;
use crate::feed_reads::{Holders, MAX_PAGE_BYTES, change_bytes};
use crate::journal::MAX_VISITED_VERSIONS;
use crate::record::Record;
use crate::versions::{Version, parts, pass, plain, read_row};
use crate::{history, key};

/// The most locks that one page reads. The page ends before the row of a further lock, which bounds its time.
const MAX_PAGE_LOCKS: usize = 4096;
/// At its start, a slice looks through at most this many entries of the journal for changed rows.
const SHORT_LOOK: usize = 1024;
/// After this many consecutive unchanged rows, a long look through the journal is cheaper than the scan.
const SPARSE_ROWS: usize = 256;

/// The state of a page between two slices.
pub(super) struct Page {
    /// The answer so far. Its `next_key` is where the page ends, unless the page gets full earlier.
    response: ChangesResponse,
    /// The rows that are still to be read.
    rest: KeyRange,
    /// The versions of the first row of `rest` are done up to this timestamp.
    done: Timestamp,
    /// The bytes that the page may still take.
    room: usize,
}

pub(super) fn changes(
    context: Context<'_>,
    request: &ChangesRequest,
    page: &mut Option<Box<Page>>,
) -> Evaluated<ChangesResponse> {
    // Only the first slice checks the safe points. The long slice reads the same snapshot, so the check holds for it
    // too.
    if !context.turn.is_long() {
        context.await_sync()?;
        // GC may remove a delete at the safe point itself. A watch that resumes among the changes of one commit
        // timestamp still needs such deletes, so it needs the history from one timestamp earlier (W14).
        let needed = needed(request);
        planted!("history-off-by-one", needed = Timestamp(request.after_ts));
        let is_kept = history::encloses(&request.start_key, &request.end_key);
        let oldest = history::oldest(context.mvcc.safe_points(), is_kept);
        if needed < oldest {
            return Ok(Step::Answer(ChangesResponse { oldest_ts: oldest.0, ..ChangesResponse::default() }));
        }
        // A watch's request counts as background work, which does not usually hold the GC safe point back. Hold it back
        // here, because an active watch needs its history (T19), unless a hold decides how long that history stays.
        if !request.is_held {
            context.mvcc.note_used(needed);
        }
    }
    let page = match page {
        Some(page) => page,
        none => none.insert(Box::new(Page::begin(context, request)?)),
    };
    if request.versions.is_empty() {
        page.scan(context, request)?
    } else {
        page.read_named(context, request)?
    }
    if !page.rest.is_empty() {
        // The first slice is short, so the page goes on in one long slice. After that it ends, even if it has room.
        if page.room > 0 && !context.turn.is_long() {
            return Ok(Step::More);
        }
        page.response.next_key = Some(plain(&page.rest.start)?);
        page.response.next_key_done_ts = page.done.0;
    }
    if request.versions.is_empty() && !request.is_snapshot && wants_versions(request, page.response.resolved_ts) {
        backfill(context, request, &page.response);
    }
    Ok(Step::Answer(std::mem::take(&mut page.response)))
}

/// Returns the timestamp above which the request needs all versions.
fn needed(request: &ChangesRequest) -> Timestamp {
    Timestamp(request.after_ts.saturating_sub(request.after_key.is_some().into()))
}

fn wants_versions(request: &ChangesRequest, resolved_ts: u64) -> bool {
    resolved_ts >= request.after_ts && (!request.wants_all || resolved_ts >= request.at_ts)
}

/// Gives the journal the versions of the rows that a page has read completely, so that no other watch scans them again
/// (W22).
fn backfill(context: Context<'_>, request: &ChangesRequest, page: &ChangesResponse) {
    let has_first_row = request.start_key_done_ts == 0;
    let start = if has_first_row { request.start_key.clone() } else { successor(&request.start_key) };
    let mut rows = key::encode_range(&start, &request.end_key).intersect(&context.turn.region().range);
    if let Some(next_key) = &page.next_key {
        rows.end = key::encode(next_key);
    }
    let listed = page.changes.iter().map(|change| (Timestamp(change.commit_ts), key::encode(&change.key)));
    let after = Timestamp(request.after_ts);
    context.mvcc.journal().backfill(&rows, after, Timestamp(page.resolved_ts), &Vec::from_iter(listed));
}

impl Page {
    /// Begins a page: reads the locks of its range, and computes the resolved ts from them.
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
        if !wants_versions(request, resolved.0) {
            // No version is wanted, so the page needs no scan.
            rest.end = rest.start.clone();
        }
        let keeps_range_deletes = context.mvcc.keeps_range_deletes();
        let response = ChangesResponse { resolved_ts: resolved.0, locks, keeps_range_deletes, ..response };
        let room = usize::try_from(request.max_bytes).unwrap_or(usize::MAX).clamp(1, MAX_PAGE_BYTES);
        Ok(Self { response, rest, done: Timestamp(request.start_key_done_ts), room })
    }

    /// Reads versions until the rows end, the page is full, or the slice is over. `rest` is then empty, or begins at a
    /// row.
    fn scan(&mut self, context: Context<'_>, request: &ChangesRequest) -> Result<(), ReadError> {
        let own = self.rest.intersect(&context.turn.region().range);
        let resolved = Timestamp(self.response.resolved_ts);
        // Look at the journal in each slice: while the page has waited for its worker, other pages may have filled the
        // journal (W22).
        let journal = if request.is_snapshot { None } else { Some(context.mvcc.journal()) };
        let look = |most| journal.and_then(|journal| journal.candidates(&own, needed(request), resolved, most));
        let listed = look(SHORT_LOOK);
        let mut may_look = listed.is_none();
        let mut unchanged_rows = 0;
        let mut candidates = listed.unwrap_or_else(|| vec![own.clone()]).into_iter().peekable();
        let mut cursor = context.versions().cursor(ColumnFamily::Write, self.rest.clone())?;
        cursor.seek_to_first()?;
        while let Some(stored) = cursor.key() {
            let (row, newest, _) = parts(stored)?;
            let row = Bytes::copy_from_slice(row);
            self.move_to(&row);
            if self.must_stop(context) {
                return Ok(());
            }
            unchanged_rows = if newest.0 < request.after_ts { unchanged_rows + 1 } else { 0 };
            if may_look && unchanged_rows == SPARSE_ROWS {
                may_look = false;
                candidates = look(MAX_VISITED_VERSIONS).map_or(candidates, |listed| listed.into_iter().peekable());
            }
            while candidates.next_if(|part| !part.is_below_end(&row)).is_some() {}
            let Some(part) = candidates.peek() else { break };
            if row < part.start {
                cursor.seek(&part.start)?;
                continue;
            }
            if request.is_snapshot {
                self.read_pair(context, request, &mut cursor, &row)?;
            } else if newest.0 >= request.after_ts {
                let has_ended = self.read_versions(context, request, &mut cursor, &row)?;
                if !has_ended {
                    return Ok(());
                }
            }
            pass(&mut cursor, |stored| stored.starts_with(&row), || key::behind(&row))?;
        }
        self.rest.end = self.rest.start.clone();
        Ok(())
    }

    /// Like `scan`, but reads only the versions that the request lists by key and commit timestamp.
    fn read_named(&mut self, context: Context<'_>, request: &ChangesRequest) -> Result<(), ReadError> {
        let own = self.rest.intersect(&context.turn.region().range);
        let wanted = request.after_ts..=self.response.resolved_ts;
        for named in request.versions.iter().filter(|named| wanted.contains(&named.commit_ts)) {
            let row = key::encode(&named.key);
            let commit_ts = Timestamp(named.commit_ts);
            if !own.contains(&row) || row == self.rest.start && commit_ts <= self.done {
                continue;
            }
            self.move_to(&row);
            if self.must_stop(context) {
                return Ok(());
            }
            if let Some(version) = context.versions().at(&row, commit_ts)? {
                self.add(context, request, &row, version)?;
            }
        }
        self.rest.end = self.rest.start.clone();
        Ok(())
    }

    fn move_to(&mut self, row: &Bytes) {
        if *row != self.rest.start {
            self.rest.start = row.clone();
            self.done = Timestamp::ZERO;
        }
    }

    fn must_stop(&self, context: Context<'_>) -> bool {
        self.room == 0 || context.turn.is_slice_over()
    }

    /// Adds the row's value at the page's resolved ts, if it has one. This serves the initial snapshot of a watch.
    fn read_pair(
        &mut self,
        context: Context<'_>,
        request: &ChangesRequest,
        cursor: &mut Cursor<'_>,
        row: &[u8],
    ) -> Result<(), ReadError> {
        let version = read_row(cursor, row, Timestamp(self.response.resolved_ts))?.version;
        match version.filter(|version| version.has_value() && version.commit_ts > self.done) {
            Some(version) => self.add(context, request, row, version),
            None => Ok(()),
        }
    }

    /// Adds the row's wanted versions, the oldest first. Returns `false` if the page or the slice has ended inside the
    /// row.
    fn read_versions(
        &mut self,
        context: Context<'_>,
        request: &ChangesRequest,
        cursor: &mut Cursor<'_>,
        row: &[u8],
    ) -> Result<bool, ReadError> {
        let wants_edge = request.after_key.as_ref().is_some_and(|after| *row > *key::encode(after));
        let after = Timestamp(request.after_ts.saturating_sub(wants_edge.into())).max(self.done);
        let resolved = Timestamp(self.response.resolved_ts);
        let is_above =
            |limit| move |stored: &[u8]| key::version(stored).is_some_and(|(own, at, _)| at > limit && own == row);
        pass(cursor, is_above(resolved), || key::commit(row, resolved))?;
        let Some((stored, value)) = cursor.entry().filter(|(stored, _)| is_above(after)(stored)) else {
            return Ok(true);
        };
        let newest = data_version(stored, value)?;
        cursor.forward()?;
        // Most rows have only one record in the wanted interval, and need no seek.
        if !cursor.key().is_some_and(is_above(after)) {
            return newest.map_or(Ok(()), |version| self.add(context, request, row, version)).map(|()| true);
        }
        // The newest record is stored first, so the cursor goes backwards from the oldest wanted one.
        cursor.seek_for_prev(&key::commit(row, after))?;
        let done_before = self.done;
        while let Some((stored, value)) = cursor.entry().filter(|(stored, _)| stored.starts_with(row)) {
            let (_, commit_ts, _) = parts(stored)?;
            if commit_ts > resolved {
                break;
            } else if self.done > done_before && self.must_stop(context) {
                return Ok(false);
            }
            match data_version(stored, value)? {
                _ if commit_ts <= after => {}
                Some(version) => self.add(context, request, row, version)?,
                // This record changes no value. A version with the same timestamp may still follow, because a rollback
                // is stored after it and the cursor goes backwards. So only the timestamps below are done.
                None => self.done = Timestamp(commit_ts.0 - 1),
            }
            cursor.back()?;
        }
        cursor.seek(&key::behind(row))?;
        Ok(true)
    }

    fn add(
        &mut self,
        context: Context<'_>,
        request: &ChangesRequest,
        row: &[u8],
        version: Version,
    ) -> Result<(), ReadError> {
        let commit_ts = version.commit_ts;
        let wants_previous = request.wants_previous && !request.is_snapshot;
        let change = if request.key_only {
            version.bare_change(row)?
        } else {
            context.versions().change(row, version, wants_previous)?
        };
        let bytes = change_bytes(&change);
        context.turn.take_room(bytes)?;
        // Note the progress only after the reads: a read that gives up is repeated in the next slice.
        self.room = self.room.saturating_sub(bytes);
        self.done = commit_ts;
        self.response.changes.push(change);
        Ok(())
    }
}

/// Decodes an entry of the column family `write`. Returns `None` unless it is a put or a delete.
fn data_version(stored: &[u8], value: &[u8]) -> Result<Option<Version>, ReadError> {
    let (_, commit_ts, is_rollback) = parts(stored)?;
    let is_data = !is_rollback && Record::kind_of(value)?.is_data();
    Ok(if is_data { Some(Version { commit_ts, record: Record::decode(value)? }) } else { None })
}
