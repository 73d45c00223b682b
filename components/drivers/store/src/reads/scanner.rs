//! Scans the pairs of ranges, in slices.
//!
//! The duration of a scan is not known in advance: a million deleted keys may lie before the next key. So a slice looks
//! at a bounded number of entries, deleted or not, and the scan can continue later from its position. If a slice finds
//! only deleted entries, it has no position, and the next slice passes them again. Each slice may look at so many more
//! entries that this does not matter.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use engine::{EngineError, IterRange, RegionSnapshot};
use layer::ReadError;
use types::{ColumnFamily, KeyRange};

/// How much is looked at in one go: it ends with the pair that reaches one of the bounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slice {
    pub(super) pairs: usize,
    bytes: usize,
}

impl Slice {
    /// Some ten microseconds, when it is cached.
    pub(super) const QUICK: Self = Self { pairs: 64, bytes: 64 << 10 };
    /// Some milliseconds: between two slices the worker checks that the client still waits.
    pub(super) const LONG: Self = Self { pairs: 8192, bytes: 8 << 20 };

    pub(super) fn take(&mut self, bytes: usize) {
        self.pairs = self.pairs.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    pub(super) fn is_over(self) -> bool {
        self.pairs == 0 || self.bytes == 0
    }
}

/// Dead entries that the first slice passes over at once: a tenth of a millisecond.
const FIRST_MAX_DEAD: u64 = 512;

/// Dead entries that the second one passes over at once: a quarter of a second. Each further one passes over four times
/// as many.
const NEXT_MAX_DEAD: u64 = 1 << 20;

/// Pairs of ranges that are still to be looked at.
#[derive(Debug)]
pub(super) struct Scanner {
    family: ColumnFamily,
    /// What is left; the first one begins where the scan is.
    ranges: VecDeque<KeyRange>,
    /// Most pairs of each range, and how many of them the first one has had.
    limit: usize,
    taken: usize,
    options: IterRange,
    reverse: bool,
    /// Whether each range was seen to end.
    saw_all: bool,
}

/// Why the scan of a range has stopped.
enum End {
    /// The range is over.
    Range,
    /// The slice is, behind this key.
    Slice(Option<Vec<u8>>),
    /// The reader wants no more.
    Scan,
}

impl Scanner {
    /// A scan over the keys of each range from its first to its last, or the other way round.
    pub(super) fn new(
        family: ColumnFamily,
        ranges: Vec<KeyRange>,
        limit: usize,
        reverse: bool,
        options: IterRange,
    ) -> Self {
        let ranges = if limit == 0 { VecDeque::new() } else { ranges.into() };
        let options = IterRange { max_dead: FIRST_MAX_DEAD, ..options };
        Self { family, ranges, limit, taken: 0, options, reverse, saw_all: limit > 0 }
    }

    /// Whether each range was seen to end: there is no other pair in any of them.
    pub(super) fn saw_all(&self) -> bool {
        self.saw_all
    }

    /// Goes on for one slice, and shows each pair to `visit`, until that breaks off the scan. True when the scan is
    /// over. The region must be the same snapshot each time.
    ///
    /// # Errors
    /// The engine's, and those of `visit`.
    pub(super) fn advance(
        &mut self,
        region: &RegionSnapshot,
        mut slice: Slice,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<bool, ReadError> {
        while let Some(range) = self.ranges.front() {
            let range = range.intersect(&region.user_range(self.family));
            let end =
                if range.is_empty() { End::Range } else { self.scan_range(region, range, &mut slice, &mut visit)? };
            match end {
                End::Range => {
                    self.ranges.pop_front();
                    self.taken = 0;
                }
                End::Slice(last) => {
                    self.cut_behind(last);
                    return Ok(false);
                }
                End::Scan => {
                    self.ranges.clear();
                    self.saw_all = false;
                }
            }
        }
        Ok(true)
    }

    fn scan_range(
        &mut self,
        region: &RegionSnapshot,
        range: KeyRange,
        slice: &mut Slice,
        visit: &mut impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, ReadError>,
    ) -> Result<End, ReadError> {
        // A value in a table is read together with its key, so it counts against the slice also if it is not wanted
        // (V8).
        let key_only = self.options.key_only;
        let options = IterRange { range, key_only: false, skip_blobs: key_only, ..self.options.clone() };
        let mut iter = region.data.iter(self.family.into(), options)?;
        let mut last: Option<Vec<u8>> = None;
        let mut found = if self.reverse { iter.seek_to_last() } else { iter.seek_to_first() };
        loop {
            match found {
                Ok(true) if slice.is_over() => return Ok(End::Slice(last)),
                Ok(true) => {}
                Ok(false) => return Ok(End::Range),
                Err(EngineError::Unfinished) => {
                    self.options.max_dead = (4 * self.options.max_dead).max(NEXT_MAX_DEAD);
                    return Ok(End::Slice(last));
                }
                Err(error) => return Err(error.into()),
            }
            let (key, value) = (iter.key(), iter.value());
            slice.take(key.len() + value.len());
            let position = last.get_or_insert_default();
            position.clear();
            position.extend_from_slice(key);
            self.taken += 1;
            if visit(key, if key_only { &[] } else { value })?.is_break() {
                return Ok(End::Scan);
            }
            if self.taken == self.limit {
                // Without another step: it might lead over many dead keys for nothing.
                self.saw_all = false;
                return Ok(End::Range);
            }
            found = if self.reverse { iter.prev() } else { iter.next() };
        }
    }

    /// The next slice begins behind the last key of this one, if it had any.
    fn cut_behind(&mut self, last: Option<Vec<u8>>) {
        let (Some(mut key), Some(range)) = (last, self.ranges.front_mut()) else { return };
        if self.reverse {
            // An empty end would be none. It cannot come to that: there is no key below the empty one to go on with.
            assert!(!key.is_empty(), "a backward scan goes on behind the first key of all");
            range.end = key.into();
        } else {
            key.push(0);
            range.start = key.into();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::Arc;

    use engine::memory::MemDisk;
    use engine::{StateBatch, StateEngine};
    use types::{LogIndex, RegionDescriptor};

    use super::*;

    const ONE: Slice = Slice { pairs: 1, bytes: 1000 };

    fn region(keys: &[&'static str]) -> RegionSnapshot {
        let state = MemDisk::default().open_state().unwrap();
        let mut batch = StateBatch::default();
        keys.iter().for_each(|key| batch.put(ColumnFamily::Default, *key, *key));
        state.write(&batch).unwrap();
        let descriptor = RegionDescriptor { range: KeyRange::new("", "x"), ..RegionDescriptor::default() };
        RegionSnapshot { descriptor: Arc::new(descriptor), applied: LogIndex(1), data: Arc::new(state) }
    }

    fn scan(ranges: &[(&'static str, &'static str)], limit: usize, reverse: bool) -> Scanner {
        let ranges = ranges.iter().map(|(start, end)| KeyRange::new(*start, *end)).collect();
        Scanner::new(ColumnFamily::Default, ranges, limit, reverse, IterRange::default())
    }

    /// The keys that a scan shows, and how many slices it took.
    fn keys(mut scan: Scanner, region: &RegionSnapshot, slice: Slice) -> (String, usize, bool) {
        let mut keys = Vec::new();
        let mut slices = 1;
        let mut visit = |key: &[u8], value: &[u8]| {
            assert_eq!(key, value);
            keys.push(if key.is_empty() { "-".to_owned() } else { String::from_utf8(key.to_vec()).unwrap() });
            Ok(ControlFlow::Continue(()))
        };
        while !scan.advance(region, slice, &mut visit).unwrap() {
            slices += 1;
        }
        (keys.concat(), slices, scan.saw_all())
    }

    #[test]
    fn a_walk_in_slices_sees_what_a_walk_in_one_go_sees() {
        let region = region(&["", "a", "b", "c", "d", "y"]);
        /// Ranges, limit and direction; then the keys that are seen, and whether these are all.
        type Case = (&'static [(&'static str, &'static str)], usize, bool, &'static str, bool);
        let cases: [Case; 8] = [
            (&[("", "")], 9, false, "-abcd", true),
            (&[("", "")], 9, true, "dcba-", true),
            (&[("a", "d")], 2, false, "ab", false),
            (&[("a", "d")], 2, true, "cb", false),
            (&[("c", ""), ("", "b"), ("e", "f")], 9, false, "cd-a", true),
            (&[("c", ""), ("", "c")], 1, true, "db", false),
            (&[("c", "a"), ("y", "")], 9, false, "", true),
            (&[("", "")], 0, false, "", false),
        ];
        for (ranges, limit, reverse, expected, saw_all) in cases {
            let in_one = keys(scan(ranges, limit, reverse), &region, Slice::LONG);
            assert_eq!(in_one, (expected.to_owned(), 1, saw_all), "{ranges:?}");
            let (seen, slices, all) = keys(scan(ranges, limit, reverse), &region, ONE);
            assert_eq!((&seen[..], all), (expected, saw_all), "{ranges:?}, pair by pair");
            assert!(slices >= expected.len().min(2), "{ranges:?}: {slices}");
        }
    }

    #[test]
    fn whoever_has_enough_ends_the_walk() {
        let region = region(&["a", "b", "c"]);
        let mut scan = scan(&[("", ""), ("", "")], 9, false);
        let mut seen = 0;
        let visit = |_: &[u8], _: &[u8]| {
            seen += 1;
            Ok(if seen == 2 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        assert!(scan.advance(&region, Slice::LONG, visit).unwrap());
        assert_eq!((seen, scan.saw_all()), (2, false));
    }
}
