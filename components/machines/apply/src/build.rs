//! Functions that build commands.
//!
//! They check nothing. [`check_command`](crate::check_command) checks a command once, before it is proposed.

use bytes::Bytes;
use proto::log::{
    Command, CompareAndSwap, Delete, DeleteRange, Expire, Guard, GuardedBatch, Operation, Put, RecordChange,
    TimedWrite, WriteBatch, WriteRecords, command, operation,
};
use types::{ColumnFamily, KeyRange, RecordChanges};

/// Sets a key's value.
pub fn put(family: ColumnFamily, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Operation {
    let put = Put { column_family: number(family), key: key.into(), value: value.into() };
    Operation { kind: Some(operation::Kind::Put(put)) }
}

/// Removes a key. Removing an absent key is no error.
pub fn delete(family: ColumnFamily, key: impl Into<Bytes>) -> Operation {
    let delete = Delete { column_family: number(family), key: key.into() };
    Operation { kind: Some(operation::Kind::Delete(delete)) }
}

/// Removes all keys of a range. An empty end means the end of the region that applies it.
pub fn delete_range(family: ColumnFamily, range: KeyRange) -> Operation {
    let delete = DeleteRange { column_family: number(family), start: range.start, end: range.end };
    Operation { kind: Some(operation::Kind::DeleteRange(delete)) }
}

/// All of the operations in this order, or none.
pub fn batch(operations: Vec<Operation>) -> Command {
    Command { kind: Some(command::Kind::Write(WriteBatch { operations })) }
}

/// Holds if a key has the `expected` value. `None` stands for an absent key.
pub fn guard(family: ColumnFamily, key: impl Into<Bytes>, expected: Option<Bytes>) -> Guard {
    Guard { column_family: number(family), key: key.into(), expected }
}

/// A [`batch`] that is applied only if all guards hold. Without guards it is a plain batch, which every release knows.
pub fn guarded(guards: Vec<Guard>, operations: Vec<Operation>) -> Command {
    if guards.is_empty() {
        return batch(operations);
    }
    Command { kind: Some(command::Kind::Guarded(GuardedBatch { guards, operations })) }
}

/// Sets a key to `value` (`None` removes it) if what it holds is `expected` (`None` stands for an absent key).
pub fn compare_and_swap(
    family: ColumnFamily,
    key: impl Into<Bytes>,
    expected: Option<Bytes>,
    value: Option<Bytes>,
) -> Command {
    let swap = CompareAndSwap { column_family: number(family), key: key.into(), expected, value };
    Command { kind: Some(command::Kind::CompareAndSwap(swap)) }
}

/// A batch or a swap whose puts live for so many milliseconds: one number for each put, and 0 for no end. Without any
/// end it stays the plain write, which every release knows.
pub fn with_ttls(write: Command, ttls_ms: Vec<u64>) -> Command {
    if ttls_ms.iter().all(|ttl| *ttl == 0) {
        return write;
    }
    timed(TimedWrite { write: Some(Box::new(write)), ttls_ms, ..TimedWrite::default() })
}

/// A batch or a swap whose puts end at these times, in Unix milliseconds: one number for each put, or none at all.
pub fn with_ends(write: Command, ends_ms: Vec<u64>) -> Command {
    timed(TimedWrite { write: Some(Box::new(write)), ends_ms, ..TimedWrite::default() })
}

fn timed(write: TimedWrite) -> Command {
    Command { kind: Some(command::Kind::Timed(Box::new(write))) }
}

/// Deletes those of the keys whose ends are at or below a time (X3).
pub fn expire(keys: Vec<Bytes>, now_ms: u64) -> Command {
    Command { kind: Some(command::Kind::Expire(Expire { now_ms, keys })) }
}

/// Changes records of the system region: all in this order, or none (C1).
pub fn records(changes: RecordChanges) -> Command {
    let changes = changes.into_iter().map(|(key, value)| RecordChange { key, value }).collect();
    Command { kind: Some(command::Kind::Records(WriteRecords { changes })) }
}

fn number(family: ColumnFamily) -> u32 {
    family as u32
}
