//! Lists of ranges of plain keys.

use bytes::Bytes;
use proto::kvrpcpb;
use types::{KeyRange, successor};

/// The range of one key.
pub fn only(key: &Bytes) -> KeyRange {
    KeyRange::new(key.clone(), successor(key))
}

/// The same keys, as sorted ranges that do not touch.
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

/// The smallest range around joined ranges. There must be one.
pub fn span(ranges: &[KeyRange]) -> KeyRange {
    KeyRange::new(ranges[0].start.clone(), ranges[ranges.len() - 1].end.clone())
}

/// The parts of ranges within another range.
pub fn within<'a>(ranges: &'a [KeyRange], part: &'a KeyRange) -> impl Iterator<Item = KeyRange> + 'a {
    ranges.iter().map(|range| range.intersect(part)).filter(|range| !range.is_empty())
}

/// A range as requests have it.
pub fn message(range: KeyRange) -> kvrpcpb::KeyRange {
    kvrpcpb::KeyRange { start_key: range.start, end_key: range.end }
}

pub fn from_messages(ranges: &[kvrpcpb::KeyRange]) -> impl Iterator<Item = KeyRange> {
    ranges.iter().map(|range| KeyRange::new(range.start_key.clone(), range.end_key.clone()))
}
