//! Executing one command.

use bytes::Bytes;
use engine::meta::record_key;
use engine::{Family, StateBatch, StateRead};
use proto::log::{Command, CompareAndSwap, GuardedBatch, Operation, RecordChange, TimedWrite, command, operation};
use types::{ColumnFamily, CommandOutput, KeyRange, RegionDescriptor, RequestError, WriteResult, planted};

use crate::command::{check_order, empty_batch, empty_command, empty_operation, known_family, misplaced_records};
use crate::pending::PendingBatch;

/// Executes a command into the batch. A refused command leaves no trace there, but may have expired the keys that it
/// compares.
///
/// # Errors
/// Only when the engine cannot be read. A refusal is an answer, the same on every replica.
pub(crate) fn execute(
    pending: &mut PendingBatch,
    engine: &dyn StateRead,
    region: &RegionDescriptor,
    command: Command,
) -> engine::Result<WriteResult> {
    match command.kind {
        Some(command::Kind::Timed(timed)) => write_timed(pending, engine, region, *timed),
        Some(command::Kind::Expire(expire)) => {
            let now_ms = expire.now_ms;
            planted!("expire-unconditional", now_ms = u64::MAX);
            expire_all(pending, engine, region, &expire.keys, now_ms).map(|()| Ok(CommandOutput::Written))
        }
        kind => write(pending, engine, region, kind, &[]),
    }
}

/// Executes a command whose puts get these ends.
fn write(
    pending: &mut PendingBatch,
    engine: &dyn StateRead,
    region: &RegionDescriptor,
    kind: Option<command::Kind>,
    ends_ms: &[u64],
) -> engine::Result<WriteResult> {
    let start = pending.batch.save_point();
    let result = match kind {
        Some(command::Kind::Write(write)) => write_all(&mut pending.batch, region, write.operations),
        Some(command::Kind::CompareAndSwap(swap)) => compare_and_swap(pending, engine, region, swap)?,
        Some(command::Kind::Guarded(batch)) => write_guarded(pending, engine, region, batch)?,
        Some(command::Kind::Records(write)) => write_records(&mut pending.batch, region, write.changes),
        Some(command::Kind::Timed(_) | command::Kind::Expire(_)) | None => Err(empty_command().into()),
    };
    // After the command's last check: the changes of ends cannot be rolled back (X2).
    pending.ends.follow(&mut pending.batch, engine, start, ends_ms)?;
    Ok(result)
}

fn write_timed(
    pending: &mut PendingBatch,
    engine: &dyn StateRead,
    region: &RegionDescriptor,
    timed: TimedWrite,
) -> engine::Result<WriteResult> {
    let kind = timed.write.and_then(|write| write.kind);
    let compared: Vec<&Bytes> = match &kind {
        Some(command::Kind::CompareAndSwap(swap)) if swap.column_family == 0 => vec![&swap.key],
        Some(command::Kind::Guarded(batch)) => {
            batch.guards.iter().filter(|guard| guard.column_family == 0).map(|guard| &guard.key).collect()
        }
        _ => Vec::new(),
    };
    if planted!("failed-swap-keeps-key")
        && let Some(command::Kind::CompareAndSwap(swap @ CompareAndSwap { expected: Some(_), .. })) = &kind
        && engine::ends::is_due(engine, &swap.key, timed.now_ms)?
    {
        return Ok(Ok(CommandOutput::Compared { swapped: false, previous: None }));
    }
    // Before the comparison, and also if it fails: its answer says that the key is gone (X4).
    expire_all(pending, engine, region, compared, timed.now_ms)?;
    write(pending, engine, region, kind, &timed.ends_ms)
}

/// Deletes those keys of the region that are due.
fn expire_all<'a>(
    pending: &mut PendingBatch,
    engine: &dyn StateRead,
    region: &RegionDescriptor,
    keys: impl IntoIterator<Item = &'a Bytes>,
    now_ms: u64,
) -> engine::Result<()> {
    let mut own = keys.into_iter().filter(|key| region.range.contains(key));
    own.try_for_each(|key| pending.ends.expire(&mut pending.batch, engine, key, now_ms))
}

fn write_all(batch: &mut StateBatch, region: &RegionDescriptor, operations: Vec<Operation>) -> WriteResult {
    if operations.is_empty() {
        return Err(empty_batch().into());
    }
    let before = batch.save_point();
    for operation in operations {
        if let Err(error) = add_change(batch, region, operation) {
            batch.roll_back(before);
            return Err(error);
        }
    }
    Ok(CommandOutput::Written)
}

fn write_guarded(
    pending: &mut PendingBatch,
    engine: &dyn StateRead,
    region: &RegionDescriptor,
    batch: GuardedBatch,
) -> engine::Result<WriteResult> {
    for (position, guard) in (0..).zip(batch.guards) {
        let found = match readable(region, guard.column_family, &guard.key) {
            Ok(family) => pending.get(engine, family, &guard.key)?,
            Err(error) => return Ok(Err(error)),
        };
        if found != guard.expected {
            return Ok(Ok(CommandOutput::GuardFailed { guard: position, found }));
        }
    }
    Ok(write_all(&mut pending.batch, region, batch.operations))
}

fn write_records(batch: &mut StateBatch, region: &RegionDescriptor, changes: Vec<RecordChange>) -> WriteResult {
    if !region.is_system() {
        return Err(misplaced_records().into());
    }
    for RecordChange { key, value } in changes {
        match value {
            Some(value) => batch.put(Family::Meta, record_key(region.id, &key), value),
            None => batch.delete(Family::Meta, record_key(region.id, &key)),
        }
    }
    Ok(CommandOutput::Written)
}

fn add_change(batch: &mut StateBatch, region: &RegionDescriptor, operation: Operation) -> Result<(), RequestError> {
    match operation.kind {
        Some(operation::Kind::Put(put)) => {
            let family = known_family(put.column_family)?;
            check_key(region, &put.key)?;
            batch.put(family, put.key, put.value);
        }
        Some(operation::Kind::Delete(delete)) => {
            let family = known_family(delete.column_family)?;
            check_key(region, &delete.key)?;
            batch.delete(family, delete.key);
        }
        Some(operation::Kind::DeleteRange(delete)) => {
            let family = known_family(delete.column_family)?;
            check_order(&delete.start, &delete.end)?;
            batch.delete_range(family, own_range(region, KeyRange { start: delete.start, end: delete.end })?);
        }
        None => return Err(empty_operation().into()),
    }
    Ok(())
}

fn compare_and_swap(
    pending: &mut PendingBatch,
    engine: &dyn StateRead,
    region: &RegionDescriptor,
    swap: CompareAndSwap,
) -> engine::Result<WriteResult> {
    let family = match readable(region, swap.column_family, &swap.key) {
        Ok(family) => family,
        Err(error) => return Ok(Err(error)),
    };
    let previous = pending.get(engine, family, &swap.key)?;
    let swapped = previous == swap.expected;
    if swapped {
        match swap.value {
            Some(value) => pending.batch.put(family, swap.key, value),
            None => pending.batch.delete(family, swap.key),
        }
    }
    Ok(Ok(CommandOutput::Compared { swapped, previous }))
}

/// The column family of a key that a command of this region may read.
fn readable(region: &RegionDescriptor, family: u32, key: &Bytes) -> Result<ColumnFamily, RequestError> {
    let family = known_family(family)?;
    check_key(region, key).map(|()| family)
}

fn check_key(region: &RegionDescriptor, key: &Bytes) -> Result<(), RequestError> {
    if region.range.contains(key) { Ok(()) } else { Err(not_in_region(region, key)) }
}

/// The range to delete: an empty end stands for the region's end. A range that reaches beyond the region is refused
/// and not clipped, so that "applied" means that all of it is gone.
fn own_range(region: &RegionDescriptor, mut range: KeyRange) -> Result<KeyRange, RequestError> {
    if range.end.is_empty() {
        range.end = region.range.end.clone();
    }
    if range.start < region.range.start || region.range.end_bound().is_some_and(|end| range.start > end) {
        return Err(not_in_region(region, &range.start));
    }
    if !region.range.encloses(&range) {
        return Err(not_in_region(region, &range.end));
    }
    Ok(range)
}

fn not_in_region(region: &RegionDescriptor, key: &Bytes) -> RequestError {
    RequestError::KeyNotInRegion { key: key.clone(), region: region.id, range: region.range.clone() }
}
