//! Encodes and decodes the keys that are stored in the engine. `docs/internals/format.md` shows them byte by byte.
//!
//! A *plain key* is a key as the client knows it. A *row* is a plain key in TiKV's memcomparable form. Rows sort like
//! their plain keys, and no row is a prefix of another. Clients decode the borders of regions, so we cannot choose
//! another form.
//!
//! | column family | key | value |
//! |---|---|---|
//! | `lock` | row | [`Lock`](crate::record::Lock) |
//! | `write` | row, !commit timestamp, `00` | [`Record`](crate::record::Record) |
//! | `write` | row, !start timestamp, `01` | a rollback |
//! | `default` | row, !start timestamp | a long value |
//!
//! `!` means that the bits of the timestamp are inverted, so the newest version of a row comes first. The last byte
//! makes sure that a rollback and a version never share a key.

use bytes::Bytes;
use engine::state::VERSION_BYTES;
use proto::txn::CommandRequest;
use types::{KeyRange, Timestamp, successor};

/// The encoding cuts a plain key into groups of this many bytes.
const GROUP: usize = 8;
/// The marker byte that follows a full group. The marker of the last group is lower, by the number of padding bytes.
const MARKER: u8 = 0xFF;

/// Returns the row of a plain key: groups of eight bytes, each followed by a marker. The last group is padded with
/// zeros.
pub fn encode(key: &[u8]) -> Bytes {
    let mut row = Vec::with_capacity((key.len() / GROUP + 1) * (GROUP + 1));
    let (groups, rest) = key.as_chunks::<GROUP>();
    for group in groups {
        row.extend_from_slice(group);
        row.push(MARKER);
    }
    let missing = GROUP - rest.len();
    row.extend_from_slice(rest);
    row.extend_from_slice(&[0; GROUP][..missing]);
    row.push(MARKER - missing as u8);
    row.into()
}

/// Returns the row with which a stored key begins, or `None` if it begins with no valid row.
pub fn row(stored_key: &[u8]) -> Option<&[u8]> {
    let groups = stored_key.as_chunks::<{ GROUP + 1 }>().0;
    let last = groups.iter().position(|group| group[GROUP] != MARKER)?;
    let length = GROUP.checked_sub(usize::from(MARKER - groups[last][GROUP]))?;
    groups[last][length..GROUP].iter().all(|byte| *byte == 0).then(|| &stored_key[..(last + 1) * (GROUP + 1)])
}

/// Returns the plain key of a row, or `None` unless the bytes are exactly one row.
pub fn decode(bytes: &[u8]) -> Option<Bytes> {
    let row = row(bytes).filter(|row| row.len() == bytes.len())?;
    let mut key = Vec::with_capacity(row.len());
    for group in row.as_chunks::<{ GROUP + 1 }>().0 {
        key.extend_from_slice(&group[..GROUP - usize::from(MARKER - group[GROUP])]);
    }
    Some(key.into())
}

/// Returns the range of rows for a range of plain keys. An empty end means "unbounded", and stays empty.
pub fn encode_range(start: &[u8], end: &[u8]) -> KeyRange {
    KeyRange { start: encode(start), end: if end.is_empty() { Bytes::new() } else { encode(end) } }
}

/// Returns the smallest range with all rows that a call of a stored procedure names, or `None` if it names none. A
/// stored procedure is a small transaction that runs at the region's leader.
pub fn span(command: &CommandRequest) -> Option<KeyRange> {
    let start = command.keys.iter().chain(command.ranges.iter().map(|range| &range.start_key)).min()?;
    let ends = command.ranges.iter().map(|range| range.end_key.clone());
    let ends = ends.chain(command.keys.iter().max().map(|last| successor(last)));
    Some(encode_range(start, &ends.max_by_key(|end| (end.is_empty(), end.clone()))?))
}

/// Returns the key of a version in the column family `write`.
pub fn commit(row: &[u8], commit_ts: Timestamp) -> Bytes {
    [row, &(!commit_ts.0).to_be_bytes(), &[0]].concat().into()
}

/// Returns the key of a rollback record in the column family `write`.
pub fn rollback(row: &[u8], start_ts: Timestamp) -> Bytes {
    [row, &(!start_ts.0).to_be_bytes(), &[1]].concat().into()
}

/// Returns the key of a long value in the column family `default`.
pub fn value(row: &[u8], start_ts: Timestamp) -> Bytes {
    [row, &(!start_ts.0).to_be_bytes()].concat().into()
}

/// Returns whether `stored` is the key that [`value`] makes of this row and timestamp.
pub(crate) fn is_value(stored: &[u8], row: &[u8], start_ts: Timestamp) -> bool {
    stored.strip_prefix(row) == Some(&(!start_ts.0).to_be_bytes())
}

/// Splits a key of the column family `write` into the row, the timestamp, and whether it is the key of a rollback.
pub fn version(write_key: &[u8]) -> Option<(&[u8], Timestamp, bool)> {
    let (row, [timestamp @ .., kind]) = write_key.split_last_chunk::<VERSION_BYTES>()?;
    (*kind <= 1).then(|| (row, Timestamp(!u64::from_be_bytes(*timestamp)), *kind == 1))
}

/// Returns a key that sorts after all stored keys of a row, and before the next row.
pub(crate) fn behind(row: &[u8]) -> Bytes {
    [row, &[0xFF; VERSION_BYTES]].concat().into()
}

/// Returns the items whose rows lie in a range. The items must be sorted by row.
pub(crate) fn within<'a, T>(items: &'a [T], range: &KeyRange, row: impl Fn(&T) -> &Bytes) -> &'a [T] {
    let items = &items[items.partition_point(|item| *row(item) < range.start)..];
    &items[..items.partition_point(|item| range.contains(row(item)))]
}

/// Returns the hash of a plain key, by which clients recognise the key in a deadlock error.
pub fn hash(key: &[u8]) -> u64 {
    farmhash::fingerprint64(key)
}
