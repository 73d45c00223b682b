//! Serves `DeleteRange`, which deletes all versions and locks of a range, outside of any transaction (T15).

use bytes::Bytes;
use engine::IterRange;
use layer::{ReadError, Step, Turn, WriteBatch};
use proto::kvrpcpb::{DeleteRangeRequest, DeleteRangeResponse, ScanRequest};
use types::{ColumnFamily, KeyRange, Timestamp};

use super::access::scan_range;
use crate::context::{Context, Evaluated, Stop};
use crate::errors::abort;
use crate::key;
use crate::range_deletes::BACKUP_SOURCE;

/// A range with at most this many stored keys, and bytes of keys, is deleted key by key. Some applications delete many
/// small ranges, and each range tombstone slows all reads until a compaction removes it.
const MOST_KEYS: usize = 1024;
const MOST_BYTES: usize = 256 << 10;
/// A range with this many consecutive tombstones counts as large, and gets a range tombstone.
const MOST_DEAD: u64 = 16 << 10;

pub(super) fn delete_range(context: Context<'_>, request: &DeleteRangeRequest) -> Evaluated<DeleteRangeResponse> {
    if request.notify_only {
        return Ok(Step::Answer(DeleteRangeResponse::default()));
    }
    context.await_sync()?;
    context.check_writer(0)?;
    let range = key::encode_range(&request.start_key, &request.end_key);
    let mut batch = match few_keys(context.turn, &range) {
        Ok(Some(batch)) => batch,
        Ok(None) | Err(ReadError::Engine(engine::EngineError::Unfinished)) => {
            let mut batch = WriteBatch::default();
            ColumnFamily::ALL.into_iter().for_each(|family| batch.delete_range(family, range.clone()));
            batch
        }
        Err(error) => return Err(error.into()),
    };
    if !batch.mutations.is_empty() {
        context.mvcc.range_deletes().note(&range, context.memory.max_ts());
    }
    context.memory.locks.unstored(&range).into_iter().for_each(|(row, _)| batch.delete(ColumnFamily::Lock, row));
    context.memory.waiters.wake_all();
    Ok(Step::Write(batch, Some(DeleteRangeResponse::default())))
}

/// Aborts a backup's scan if a range delete has removed keys of its range since the backup's timestamp (K10).
pub(super) fn check_backup(context: Context<'_>, scan: &ScanRequest) -> Result<(), Stop> {
    if scan.context.as_ref().is_none_or(|sent| sent.request_source != BACKUP_SOURCE) {
        return Ok(());
    }
    let at = Timestamp(scan.version);
    let mut deletes = context.mvcc.range_deletes();
    deletes.watch(at);
    if !deletes.has_any(&scan_range(scan), at) {
        return Ok(());
    }
    let text = format!(
        "a range delete has removed keys after timestamp {at}, so the copy would have parts of transactions; \
         begin again, or allow range deletes"
    );
    Err(abort(text).into())
}

/// Returns a batch with a delete for each stored key of a range, or `None` if there are too many keys.
fn few_keys(turn: &Turn<'_>, range: &KeyRange) -> Result<Option<WriteBatch>, ReadError> {
    let mut batch = WriteBatch::default();
    let mut bytes = 0;
    for family in ColumnFamily::ALL {
        let mut cursor =
            turn.iter(family, IterRange { key_only: true, max_dead: MOST_DEAD, ..IterRange::new(range.clone()) })?;
        cursor.seek_to_first()?;
        while let Some(stored) = cursor.key() {
            bytes += stored.len();
            if batch.mutations.len() == MOST_KEYS || bytes > MOST_BYTES {
                return Ok(None);
            }
            batch.delete(family, Bytes::copy_from_slice(stored));
            cursor.forward()?;
        }
    }
    Ok(Some(batch))
}
