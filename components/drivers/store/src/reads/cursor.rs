//! A query that runs on one snapshot of a region.

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use engine::{IterRange, RegionSnapshot, ends};
use layer::ReadError;
use types::{ColumnFamily, KeyRange, RegionDescriptor, RequestError, Ttl, successor};

use super::checksum::Checksum;
use super::pairs::{AnswerBudget, EncodedAnswer, Pairs};
use super::query::{Found, Scan};
use super::scanner::{Scanner, Slice};
use crate::expiry::NO_TIME;

/// The keys and bytes of a read, for the region's load.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ReadStats {
    pub(super) range: KeyRange,
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

/// A read of many keys, as far as it has come.
#[derive(Debug)]
pub(super) enum Cursor {
    MultiGet { family: ColumnFamily, keys: std::vec::IntoIter<Bytes>, span: KeyRange, found: Pairs },
    Scan { scanner: Scanner, max_bytes: usize, span: KeyRange, found: Pairs },
    EncodedScan { scanner: Scanner, max_bytes: usize, span: KeyRange, found: EncodedAnswer },
    Checksum { scanner: Scanner, span: KeyRange, sum: Checksum },
    Get { family: ColumnFamily, key: Bytes, found: Option<Bytes> },
    Ttl { key: Bytes, now_ms: Option<u64>, found: Ttl },
}

impl Cursor {
    pub(super) fn multi_get(family: ColumnFamily, keys: Vec<Bytes>, budget: AnswerBudget) -> Self {
        let span = enclosing(keys.iter());
        Self::MultiGet { family, keys: keys.into_iter(), span, found: Pairs::within(budget) }
    }

    pub(super) fn scan(scan: Scan, budget: AnswerBudget) -> Self {
        let span = hull(&scan.ranges);
        Self::Scan { max_bytes: scan.max_bytes, scanner: scanner(scan), span, found: Pairs::within(budget) }
    }

    pub(super) fn encoded_scan(scan: Scan, budget: AnswerBudget) -> Self {
        let span = hull(&scan.ranges);
        let found = EncodedAnswer::within(budget);
        Self::EncodedScan { max_bytes: scan.max_bytes, scanner: scanner(scan), span, found }
    }

    pub(super) fn checksum(ranges: Vec<KeyRange>) -> Self {
        let span = hull(&ranges);
        let options = IterRange { skip_cache: true, ..IterRange::default() };
        let scanner = Scanner::new(ColumnFamily::Default, ranges, usize::MAX, false, options);
        Self::Checksum { scanner, span, sum: Checksum::default() }
    }

    /// Goes on for one slice. True when it is over. The region must be the same snapshot each time.
    pub(super) fn advance(&mut self, region: &RegionSnapshot, mut slice: Slice) -> Result<bool, ReadError> {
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
            Self::Scan { scanner, max_bytes, found, .. } => scanner.advance(region, slice, |key, value| {
                found.copy(key, value)?;
                Ok(go_on_below(*max_bytes, found.bytes()))
            }),
            Self::EncodedScan { scanner, max_bytes, found, .. } => scanner.advance(region, slice, |key, value| {
                found.copy(key, value)?;
                Ok(go_on_below(*max_bytes, found.bytes()))
            }),
            Self::Checksum { scanner, sum, .. } => scanner.advance(region, slice, |key, value| {
                sum.add(key, value);
                Ok(ControlFlow::Continue(()))
            }),
            Self::Get { family, key, found } => {
                *found = value(region, *family, key)?;
                Ok(true)
            }
            Self::Ttl { key, now_ms, found } => {
                *found = ttl(region, key, *now_ms)?;
                Ok(true)
            }
        }
    }

    /// The result, and the load that the read has caused.
    pub(super) fn end(self) -> (Found, ReadStats) {
        match self {
            Self::MultiGet { span, found, .. } => {
                let stats = found.stats(span);
                (Found::Pairs { pairs: found.into_inner(), exhausted: true }, stats)
            }
            Self::Scan { scanner, span, found, .. } => {
                // The scan has read nothing after its last pair.
                let mut range = if found.is_empty() { span } else { enclosing(found.keys()) };
                // A sample of the load may keep the range, and must not keep the answer's buffer with it.
                range.start = Bytes::copy_from_slice(&range.start);
                let stats = found.stats(range);
                (Found::Pairs { pairs: found.into_inner(), exhausted: scanner.saw_all() }, stats)
            }
            Self::EncodedScan { span, found, .. } => {
                let stats = found.stats(span);
                (Found::Encoded(found.into_inner()), stats)
            }
            Self::Checksum { span, sum, .. } => {
                (Found::Checksum(sum), ReadStats { range: span, keys: sum.pairs, bytes: sum.bytes })
            }
            Self::Get { key, found, .. } => {
                let bytes = found.as_ref().map_or(0, |value| (key.len() + value.len()) as u64);
                let range = KeyRange { end: successor(&key), start: key };
                let stats = ReadStats { range, keys: found.is_some().into(), bytes };
                (Found::Value(found), stats)
            }
            Self::Ttl { key, found, .. } => {
                let range = KeyRange { end: successor(&key), start: key };
                (Found::Ttl(found), ReadStats { range, keys: (found != Ttl::Absent).into(), bytes: 0 })
            }
        }
    }
}

fn scanner(scan: Scan) -> Scanner {
    let Scan { family, ranges, limit, reverse, key_only, skip_cache, .. } = scan;
    Scanner::new(family, ranges, limit, reverse, IterRange { key_only, skip_cache, ..IterRange::default() })
}

fn go_on_below(max_bytes: usize, bytes: usize) -> ControlFlow<()> {
    if bytes < max_bytes { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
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

/// Checks that a key is the region's. The engine shows the whole store, and another region answers for other keys.
///
/// # Errors
/// `KeyNotInRegion`.
pub(super) fn check_key(region: &RegionDescriptor, key: &Bytes) -> Result<(), ReadError> {
    if region.range.contains(key) {
        return Ok(());
    }
    Err(RequestError::KeyNotInRegion { key: key.clone(), region: region.id, range: region.range.clone() }.into())
}

/// The value of a key of the region, as users see it.
///
/// # Errors
/// `KeyNotInRegion`, or the engine's.
pub(super) fn value(region: &RegionSnapshot, family: ColumnFamily, key: &Bytes) -> Result<Option<Bytes>, ReadError> {
    check_key(&region.descriptor, key)?;
    Ok(region.user_value(family, key)?)
}

fn ttl(region: &RegionSnapshot, key: &Bytes, now_ms: Option<u64>) -> Result<Ttl, ReadError> {
    if value(region, ColumnFamily::Default, key)?.is_none() {
        return Ok(Ttl::Absent);
    }
    let Some(end_ms) = ends::read(&*region.data, key)? else { return Ok(Ttl::Forever) };
    Ok(Ttl::Left(Duration::from_millis(end_ms.saturating_sub(now_ms.ok_or(NO_TIME)?).max(1))))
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
