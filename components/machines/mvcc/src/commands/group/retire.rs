//! Serves `Retire`, which finds out whether a call of a stored procedure has committed, after its answer was lost (N5).
//!
//! Before this code runs, the request has raised the leader's *fence* to the call's start timestamp, so a late copy of
//! the call is refused. It has also waited for the running writers. So the call has committed exactly if one of its
//! keys has a version with that start timestamp.

use layer::Step;
use proto::txn::{RetireRequest, RetireResponse};
use types::{ColumnFamily, Timestamp, successor};

use crate::commands::progress::CommandProgress;
use crate::context::{Context, Evaluated};
use crate::key;
use crate::record::Record;
use crate::versions::{parts, pass};

pub(in crate::commands) fn retire(
    context: Context<'_>,
    request: &RetireRequest,
    progress: &mut CommandProgress,
) -> Evaluated<RetireResponse> {
    let start_ts = Timestamp(request.start_ts);
    context.check_read(start_ts, false)?;
    while let Some(range) = request.ranges.get(progress.done) {
        let rest = progress.rest.get_or_insert_with(|| key::encode_range(&range.start_key, &range.end_key));
        let mut cursor = context.versions().cursor(ColumnFamily::Write, rest.clone())?;
        cursor.seek_to_first()?;
        while let Some((stored, value)) = cursor.entry() {
            let (row, timestamp, is_rollback) = parts(stored)?;
            if timestamp > start_ts && !is_rollback && Record::decode(value)?.start_ts == start_ts {
                return Ok(Step::Answer(RetireResponse { commit_ts: timestamp.0 }));
            }
            rest.start = if timestamp > start_ts { successor(stored) } else { key::behind(row) };
            if context.turn.is_slice_over() {
                return Ok(Step::More);
            }
            pass(&mut cursor, |stored| stored < &rest.start[..], || rest.start.clone())?;
        }
        progress.rest = None;
        progress.done += 1;
    }
    Ok(Step::Answer(RetireResponse::default()))
}
