//! Looks for the commit of a command (a call of a stored procedure) whose answer was lost (N5). The declaration has
//! raised the fence, so a late copy of the command cannot run.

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
