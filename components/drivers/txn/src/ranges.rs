//! Helpers for lists of key ranges. The keys are the user's plain keys, and an empty end means "no end".

use bytes::Bytes;
use proto::kvrpcpb;
use types::{KeyRange, successor};

/// Returns the range that has only this key.
pub fn only(key: &Bytes) -> KeyRange {
    KeyRange::new(key.clone(), successor(key))
}

/// Sorts ranges, merges those that overlap or touch, and drops empty ones.
pub fn joined(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    ranges.dedup_by(|next, last| {
        let touches = last.end.is_empty() || next.start <= last.end;
        if touches && !last.encloses(next) {
            last.end = next.end.clone();
        }
        touches
    });
    ranges
}

/// Returns the smallest range that encloses `ranges`. They must be a result of `joined`, and at least one.
pub fn span(ranges: &[KeyRange]) -> KeyRange {
    KeyRange::new(ranges[0].start.clone(), ranges[ranges.len() - 1].end.clone())
}

/// Returns the intersections of `ranges` with `part` that are not empty.
pub fn within<'a>(ranges: &'a [KeyRange], part: &'a KeyRange) -> impl Iterator<Item = KeyRange> + 'a {
    ranges.iter().map(|range| range.intersect(part)).filter(|range| !range.is_empty())
}

/// Converts a range to its protobuf message.
pub fn message(range: KeyRange) -> kvrpcpb::KeyRange {
    kvrpcpb::KeyRange { start_key: range.start, end_key: range.end }
}

pub fn from_messages(ranges: &[kvrpcpb::KeyRange]) -> impl Iterator<Item = KeyRange> {
    ranges.iter().map(|range| KeyRange::new(range.start_key.clone(), range.end_key.clone()))
}
