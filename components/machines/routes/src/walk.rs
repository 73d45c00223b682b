//! A walk over a range of keys that may lie in many regions.

use bytes::Bytes;
use types::{KeyRange, successor};

use crate::seek::Seek;

/// The progress of a call over a range.
///
/// The caller repeats three steps: it finds the region of [`seek`](Self::seek), asks that region for its
/// [`piece`](Self::piece), and calls [`advance`](Self::advance). The walk keeps no region, so regions may change
/// between two pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeWalk {
    /// The keys that are not covered yet. An open end means "no upper bound", so this range cannot say that the walk is
    /// over.
    rest: KeyRange,
    reverse: bool,
    is_over: bool,
}

impl RangeWalk {
    /// A walk from the start of a range to its end, or in reverse from the end to the start.
    pub fn new(range: KeyRange, reverse: bool) -> Self {
        Self { is_over: range.is_empty(), rest: range, reverse }
    }

    /// The keys that are not covered yet; `None` when the walk is over.
    pub fn rest(&self) -> Option<&KeyRange> {
        (!self.is_over).then_some(&self.rest)
    }

    /// The region of the next piece; `None` when the walk is over.
    pub fn seek(&self) -> Option<Seek<'_>> {
        self.rest().map(|rest| if self.reverse { Seek::Before(&rest.end) } else { Seek::At(&rest.start) })
    }

    /// The keys to ask for in the region that was found.
    pub fn piece(&self, region: &KeyRange) -> KeyRange {
        self.rest.intersect(region)
    }

    /// Goes past a piece that a region with this range has served. `stopped_at` is the last key of the answer, if a
    /// limit has ended the answer before the end of the piece.
    pub fn advance(&mut self, region: &KeyRange, stopped_at: Option<&Bytes>) {
        let border = match (self.reverse, stopped_at) {
            (false, Some(key)) => successor(key),
            (false, None) => region.end.clone(),
            (true, Some(key)) => key.clone(),
            (true, None) => region.start.clone(),
        };
        // An empty border is the end of all keys, or in reverse their start. As a bound it would begin the walk again.
        self.is_over |= border.is_empty();
        *(if self.reverse { &mut self.rest.end } else { &mut self.rest.start }) = border;
        self.is_over |= self.rest.is_empty();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [&str; 6] = ["", "a", "b", "c", "d", "e"];

    fn regions(borders: &[&'static str]) -> Vec<KeyRange> {
        let starts = [""].iter().chain(borders);
        let ends = borders.iter().chain([&""]);
        starts.zip(ends).map(|(start, end)| KeyRange::new(*start, *end)).collect()
    }

    fn keys_of(range: &KeyRange, reverse: bool) -> Vec<Bytes> {
        let keys = KEYS.into_iter().map(Bytes::from).filter(|key| range.contains(key));
        if reverse { keys.rev().collect() } else { keys.collect() }
    }

    /// Scans in pages. The layouts of the regions take turns, one for each page.
    fn scan(range: KeyRange, reverse: bool, page: usize, layouts: [&[KeyRange]; 2]) -> Vec<Bytes> {
        let mut walk = RangeWalk::new(range, reverse);
        let mut found = Vec::new();
        for layout in layouts.iter().cycle().take(100) {
            let Some(seek) = walk.seek() else { return found };
            let region = layout.iter().find(|region| seek.fits(region)).expect("the regions cover all keys");
            let mut keys = keys_of(&walk.piece(region), reverse);
            keys.truncate(page);
            walk.advance(region, keys.last().filter(|_| keys.len() == page));
            found.extend(keys);
        }
        panic!("the walk does not end: {walk:?}");
    }

    #[test]
    fn a_walk_covers_each_key_once_while_regions_split_and_merge() {
        let layouts = [regions(&[]), regions(&["b"]), regions(&["a", "c", "cc", "e"])];
        let pairs: Vec<_> = layouts.iter().flat_map(|one| layouts.iter().map(|other| [&one[..], other])).collect();
        for range in KEYS.into_iter().flat_map(|start| KEYS.map(|end| KeyRange::new(start, end))) {
            for (reverse, page) in [1, 2, 3, 9].into_iter().flat_map(|page| [(false, page), (true, page)]) {
                for layouts in &pairs {
                    let found = scan(range.clone(), reverse, page, *layouts);
                    assert_eq!(found, keys_of(&range, reverse), "{range}, reverse {reverse}, {page} in {layouts:?}");
                }
            }
        }
    }

    #[test]
    fn a_reverse_walk_ends_at_the_empty_key() {
        let mut walk = RangeWalk::new(KeyRange::all(), true);
        walk.advance(&KeyRange::all(), Some(&Bytes::new()));
        assert_eq!((walk.seek(), walk.rest()), (None, None));
    }
}
