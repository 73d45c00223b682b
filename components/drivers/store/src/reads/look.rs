//! A query that runs on one snapshot of a region.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::{IterRange, RegionSnapshot};
use types::{ColumnFamily, KeyRange, RequestError, successor};

use super::checksum::Checksum;
use super::error::ReadError;
use super::pairs::{AnswerBudget, Pairs};
use super::query::{Found, Scan};
use super::walk::{Slice, Walk};

/// What a read has looked at, for the region's load.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) range: KeyRange,
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

/// A read of many keys, as far as it has come.
#[derive(Debug)]
pub(super) enum Look {
    MultiGet { family: ColumnFamily, keys: std::vec::IntoIter<Bytes>, asked: KeyRange, found: Pairs },
    Scan { walk: Walk, max_bytes: usize, asked: KeyRange, found: Pairs },
    Checksum { walk: Walk, asked: KeyRange, sum: Checksum },
}

impl Look {
    pub(super) fn at_keys(family: ColumnFamily, keys: Vec<Bytes>, room: AnswerBudget) -> Self {
        let asked = enclosing(keys.iter());
        Self::MultiGet { family, keys: keys.into_iter(), asked, found: Pairs::within(room) }
    }

    pub(super) fn at_pairs(scan: Scan, room: AnswerBudget) -> Self {
        let Scan { family, ranges, limit, max_bytes, reverse, key_only, skip_cache } = scan;
        let asked = hull(&ranges);
        let options = IterRange { key_only, skip_cache, ..IterRange::default() };
        let walk = Walk::new(family, ranges, limit, reverse, options);
        Self::Scan { walk, max_bytes, asked, found: Pairs::within(room) }
    }

    pub(super) fn at_everything(ranges: Vec<KeyRange>) -> Self {
        let asked = hull(&ranges);
        let options = IterRange { skip_cache: true, ..IterRange::default() };
        let walk = Walk::new(ColumnFamily::Default, ranges, usize::MAX, false, options);
        Self::Checksum { walk, asked, sum: Checksum::default() }
    }

    /// Goes on for one slice. True when it is over. The region must be the same snapshot each time.
    pub(super) fn go_on(&mut self, region: &RegionSnapshot, mut slice: Slice) -> Result<bool, ReadError> {
        match self {
            Self::MultiGet { family, keys, found, .. } => {
                while !slice.is_over() {
                    let Some(key) = keys.next() else { return Ok(true) };
                    let value = value(region, *family, &key)?;
                    slice.take(key.len() + value.as_ref().map_or(0, Bytes::len));
                    if let Some(value) = value {
                        found.add(key, value)?;
                    }
                }
                Ok(keys.len() == 0)
            }
            Self::Scan { walk, max_bytes, found, .. } => walk.go_on(region, slice, |key, value| {
                found.add(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))?;
                Ok(if found.bytes() < *max_bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            }),
            Self::Checksum { walk, sum, .. } => walk.go_on(region, slice, |key, value| {
                sum.add(key, value);
                Ok(ControlFlow::Continue(()))
            }),
        }
    }

    /// What was found, and what was looked at for it.
    pub(super) fn end(self) -> (Found, Seen) {
        match self {
            Self::MultiGet { asked, found, .. } => {
                let seen = found.seen(asked);
                (Found::Pairs { pairs: found.into_inner(), exhausted: true }, seen)
            }
            Self::Scan { walk, asked, found, .. } => {
                // Behind its last pair it has seen nothing.
                let range = if found.is_empty() { asked } else { enclosing(found.keys()) };
                let seen = found.seen(range);
                (Found::Pairs { pairs: found.into_inner(), exhausted: walk.saw_all() }, seen)
            }
            Self::Checksum { asked, sum, .. } => {
                (Found::Checksum(sum), Seen { range: asked, keys: sum.pairs, bytes: sum.bytes })
            }
        }
    }
}

/// What a read of one key has looked at.
pub(super) fn seen_key(key: &Bytes, value: Option<&Bytes>) -> Seen {
    let bytes = value.map_or(0, |value| (key.len() + value.len()) as u64);
    Seen { range: enclosing(std::iter::once(key)), keys: value.is_some().into(), bytes }
}

/// The smallest range that holds all of the keys.
fn enclosing<'a>(keys: impl Iterator<Item = &'a Bytes> + Clone) -> KeyRange {
    let end = keys.clone().max().map_or(Bytes::new(), |last| successor(last));
    KeyRange { start: keys.min().cloned().unwrap_or_default(), end }
}

/// The smallest range that holds all of the ranges.
fn hull(ranges: &[KeyRange]) -> KeyRange {
    let has_end = ranges.iter().all(|range| !range.end.is_empty());
    let end = ranges.iter().map(|range| &range.end).max().filter(|_| has_end);
    let start = ranges.iter().map(|range| &range.start).min();
    KeyRange { start: start.cloned().unwrap_or_default(), end: end.cloned().unwrap_or_default() }
}

/// The value of a key of the region, as users see it.
///
/// # Errors
/// `KeyNotInRegion`: the data show the whole store, and another region answers for a key outside of this one. Otherwise
/// the engine's.
pub(super) fn value(region: &RegionSnapshot, family: ColumnFamily, key: &Bytes) -> Result<Option<Bytes>, ReadError> {
    let own = &region.descriptor;
    if !own.range.contains(key) {
        return Err(RequestError::KeyNotInRegion { key: key.clone(), region: own.id, range: own.range.clone() }.into());
    }
    Ok(region.user_value(family, key)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_looked_at_is_enclosed() {
        let keys = ["f", "c", "h", "d"].map(Bytes::from);
        assert_eq!(enclosing(keys.iter()), KeyRange::new("c", "h\0"));
        let range = |(start, end): (&'static str, &'static str)| KeyRange::new(start, end);
        assert_eq!(hull(&[("d", "f"), ("b", "c")].map(range)), KeyRange::new("b", "f"));
        assert_eq!(hull(&[("d", ""), ("b", "c")].map(range)), KeyRange::new("b", ""));
    }
}
