//! Checking commands before they are proposed, and the rules of form that apply shares.

use bytes::Bytes;
use proto::log::{Command, Guard, Operation, TimedWrite, command, operation};
use types::limits::{MAX_BATCH_GUARDS, MAX_BATCH_OPERATIONS, MAX_KEY_BYTES, MAX_VALUE_BYTES};
use types::reserved::{BEHIND_RESERVED, RESERVED_FAMILY, RESERVED_KEY, is_reserved};
use types::{ColumnFamily, KeyRange, RequestError, successor};

/// Why a command can never be applied, in any region.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CommandError(pub String);

impl From<CommandError> for RequestError {
    fn from(error: CommandError) -> Self {
        Self::Invalid { reason: error.0 }
    }
}

/// Checks a command against the limits of `types::limits`.
///
/// Returns the smallest range that holds all of its keys, by which the region checks that they are its own. The end
/// of a single key is the key with a zero byte behind it. A delete-range with an empty end makes the whole range
/// unbounded: only the last region takes it as it is, so a caller that means "to the end of this region" says where
/// that is.
///
/// # Errors
/// When a key is the store's own, a key or value is too long, there are no operations or too many, a column family does
/// not exist, a part of the command is missing, or a delete-range ends before it starts.
pub fn check_command(command: &Command) -> Result<KeyRange, CommandError> {
    let mut keys = Enclosing::default();
    match &command.kind {
        Some(command::Kind::Write(write)) => check_operations(&write.operations, &mut keys)?,
        Some(command::Kind::Guarded(batch)) => {
            check_guards(&batch.guards, &mut keys)?;
            check_operations(&batch.operations, &mut keys)?;
        }
        Some(command::Kind::CompareAndSwap(swap)) => {
            check_key(known_family(swap.column_family)?, &swap.key)?;
            swap.expected.iter().chain(&swap.value).try_for_each(|value| check_value(value))?;
            keys.add_key(&swap.key);
        }
        Some(command::Kind::Timed(timed)) => return check_timed(timed),
        Some(command::Kind::Expire(_)) => return Err(CommandError("only a region's leader expires keys".to_owned())),
        Some(command::Kind::Records(_)) => return Err(misplaced_records()),
        None => return Err(empty_command()),
    }
    Ok(keys.into_range())
}

fn check_timed(timed: &TimedWrite) -> Result<KeyRange, CommandError> {
    let write = timed.write.as_deref().ok_or_else(empty_command)?;
    let family = |operation: &Operation| match &operation.kind {
        Some(operation::Kind::Put(put)) => Some(put.column_family),
        _ => None,
    };
    let puts: Vec<u32> = match &write.kind {
        Some(command::Kind::Write(batch)) => batch.operations.iter().filter_map(family).collect(),
        Some(command::Kind::Guarded(batch)) => batch.operations.iter().filter_map(family).collect(),
        Some(command::Kind::CompareAndSwap(swap)) => swap.value.iter().map(|_| swap.column_family).collect(),
        _ => return Err(empty_command()),
    };
    for times in [&timed.ends_ms, &timed.ttls_ms].into_iter().filter(|times| !times.is_empty()) {
        if times.len() != puts.len() {
            return Err(CommandError(format!("{} TTLs came for {} puts: give one for each", times.len(), puts.len())));
        }
        if let Some((family, _)) = puts.iter().zip(times).find(|(family, time)| **family != 0 && **time != 0) {
            let family = known_family(*family)?;
            return Err(CommandError(format!("keys of column family {family} cannot have a TTL: use default")));
        }
    }
    check_command(write)
}

fn check_guards<'a>(guards: &'a [Guard], keys: &mut Enclosing<'a>) -> Result<(), CommandError> {
    if guards.len() > MAX_BATCH_GUARDS {
        return Err(CommandError(format!(
            "a batch of {} guards is above the limit of {MAX_BATCH_GUARDS}: guard one key that holds a version",
            guards.len()
        )));
    }
    for guard in guards {
        check_key(known_family(guard.column_family)?, &guard.key)?;
        guard.expected.iter().try_for_each(|value| check_value(value))?;
        keys.add_key(&guard.key);
    }
    Ok(())
}

fn check_operations<'a>(operations: &'a [Operation], keys: &mut Enclosing<'a>) -> Result<(), CommandError> {
    match operations.len() {
        0 => Err(empty_batch()),
        1..=MAX_BATCH_OPERATIONS => operations.iter().try_for_each(|operation| check_operation(operation, keys)),
        more => Err(CommandError(format!(
            "a batch of {more} operations is above the limit of {MAX_BATCH_OPERATIONS}: split it"
        ))),
    }
}

fn check_operation<'a>(operation: &'a Operation, keys: &mut Enclosing<'a>) -> Result<(), CommandError> {
    match &operation.kind {
        Some(operation::Kind::Put(put)) => {
            check_key(known_family(put.column_family)?, &put.key)?;
            check_value(&put.value)?;
            keys.add_key(&put.key);
        }
        Some(operation::Kind::Delete(delete)) => {
            check_key(known_family(delete.column_family)?, &delete.key)?;
            keys.add_key(&delete.key);
        }
        Some(operation::Kind::DeleteRange(delete)) => {
            known_family(delete.column_family)?;
            check_order(&delete.start, &delete.end)?;
            check_bound(&delete.start)?;
            check_bound(&delete.end)?;
            keys.add_range(&delete.start, &delete.end);
        }
        None => return Err(empty_operation()),
    }
    Ok(())
}

/// Takes the reserved key out of the ranges that a user's command deletes: it is the store's.
pub fn spare_reserved(command: &mut Command) {
    let operations = match &mut command.kind {
        Some(command::Kind::Write(batch)) => &mut batch.operations,
        Some(command::Kind::Guarded(batch)) => &mut batch.operations,
        Some(command::Kind::Timed(timed)) => return timed.write.iter_mut().for_each(|write| spare_reserved(write)),
        _ => return,
    };
    for operation in operations {
        if let Some(operation::Kind::DeleteRange(delete)) = &mut operation.kind
            && ColumnFamily::from_number(delete.column_family) == Some(RESERVED_FAMILY)
            && delete.start == RESERVED_KEY
        {
            delete.start = BEHIND_RESERVED;
        }
    }
}

fn check_key(family: ColumnFamily, key: &[u8]) -> Result<(), CommandError> {
    if is_reserved(family, key) {
        let family = family.name();
        return Err(CommandError(format!(
            "the empty key of column family {family} is the store's own: use another key"
        )));
    }
    check_length("key", key, MAX_KEY_BYTES)
}

/// A bound may be the successor of the longest key, which is one byte longer.
fn check_bound(bound: &[u8]) -> Result<(), CommandError> {
    check_length("bound of a delete-range", bound, MAX_KEY_BYTES + 1)
}

fn check_value(value: &[u8]) -> Result<(), CommandError> {
    check_length("value", value, MAX_VALUE_BYTES)
}

fn check_length(what: &str, bytes: &[u8], limit: usize) -> Result<(), CommandError> {
    if bytes.len() > limit {
        return Err(CommandError(format!("a {what} of {} bytes is longer than the limit of {limit}", bytes.len())));
    }
    Ok(())
}

/// The column family with this number.
pub(crate) fn known_family(number: u32) -> Result<ColumnFamily, CommandError> {
    ColumnFamily::from_number(number)
        .ok_or_else(|| CommandError(format!("column family {number} does not exist: use one of 0 to 2")))
}

/// A delete-range does not end before it starts. One that ends where it starts is empty, which is allowed.
pub(crate) fn check_order(start: &Bytes, end: &Bytes) -> Result<(), CommandError> {
    if start > end && !end.is_empty() {
        let range = KeyRange::new(start.clone(), end.clone());
        return Err(CommandError(format!("the delete-range {range} ends before it starts")));
    }
    Ok(())
}

pub(crate) fn empty_command() -> CommandError {
    CommandError("the command is empty: it must write or compare and swap".to_owned())
}

pub(crate) fn misplaced_records() -> CommandError {
    CommandError("only the coordinator writes records, and only to the system region".to_owned())
}

pub(crate) fn empty_batch() -> CommandError {
    CommandError("the write batch has no operation".to_owned())
}

pub(crate) fn empty_operation() -> CommandError {
    CommandError("an operation is empty: it must put, delete or delete a range".to_owned())
}

/// The smallest range that holds what was added.
#[derive(Debug, Default)]
struct Enclosing<'a> {
    /// The smallest key or start.
    start: Option<&'a Bytes>,
    /// The largest key.
    last_key: Option<&'a Bytes>,
    /// The largest end of a range, empty for an unbounded one.
    end: Option<&'a Bytes>,
}

impl<'a> Enclosing<'a> {
    fn add_key(&mut self, key: &'a Bytes) {
        self.add_start(key);
        if self.last_key.is_none_or(|last| last < key) {
            self.last_key = Some(key);
        }
    }

    fn add_range(&mut self, start: &'a Bytes, end: &'a Bytes) {
        self.add_start(start);
        if self.end.is_none_or(|last| !last.is_empty() && (end.is_empty() || last < end)) {
            self.end = Some(end);
        }
    }

    fn add_start(&mut self, key: &'a Bytes) {
        if self.start.is_none_or(|start| key < start) {
            self.start = Some(key);
        }
    }

    /// # Panics
    /// When nothing was added.
    fn into_range(self) -> KeyRange {
        let start = self.start.expect("a checked command has at least one key").clone();
        let end = match self.last_key {
            // An end above the key is at or above the key's successor: nothing lies between a key and its successor.
            Some(key) if self.end.is_none_or(|end| !end.is_empty() && end <= key) => successor(key),
            _ => self.end.expect("a key or an end was set with the start").clone(),
        };
        KeyRange { start, end }
    }
}

#[cfg(test)]
mod tests;
