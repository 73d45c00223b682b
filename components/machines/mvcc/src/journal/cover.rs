//! The store's *cover* (its ranges under a valid leader lease), with a number for each of its states (W6).
//!
//! A store's resolved ts is valid only for its cover, so the reader of a watch must know the cover. The reader sends
//! the number of the last state that it has seen, and gets only the changes since. Each key has a *stamp*: the number
//! of the state at which it last joined or left the cover. So these changes can be computed for any earlier state,
//! without a log.

use layer::{Cover, CoverChanges};
use types::KeyRange;

use super::range_map::RangeMap;

/// Bounds the growth of the map of stamps. A *part* is a range of keys with the same stamp. When the map has this many
/// parts more than twice `necessary_parts`, all keys get a new number, so that neighbouring parts merge. Each reader
/// then gets the whole cover again.
const MAX_NEEDLESS_PARTS: usize = 64 << 10;

/// Whether a key is in the cover, and the number of the state at which it last joined or left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) is_covered: bool,
    pub(crate) number: u64,
}

impl Stamp {
    /// Returns whether the key has been in the cover without a break since the state with this number.
    pub(crate) fn lasts_since(self, number: u64) -> bool {
        self.is_covered && self.number <= number
    }
}

pub(crate) struct NumberedCover {
    source: Box<dyn Cover>,
    /// The number of the present state. No state has the number zero.
    number: u64,
    stamps: RangeMap<Stamp>,
    /// The number of parts right after all keys last got a new number.
    necessary_parts: usize,
}

impl NumberedCover {
    pub(super) fn new(source: Box<dyn Cover>) -> Self {
        Self { source, number: 1, stamps: RangeMap::new(Stamp { is_covered: false, number: 1 }), necessary_parts: 0 }
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Applies the leader leases that have begun or ended since the last call. Any change makes a new state.
    pub(crate) fn advance(&mut self) {
        let CoverChanges { left, joined } = self.source.advance();
        if left.is_empty() && joined.is_empty() {
            return;
        }
        self.number += 1;
        let number = self.number;
        left.iter().for_each(|range| self.stamps.set(range, Stamp { is_covered: false, number }));
        joined.iter().for_each(|range| self.stamps.set(range, Stamp { is_covered: true, number }));
        if self.stamps.len() > 2 * self.necessary_parts + MAX_NEEDLESS_PARTS {
            self.stamps.update(&KeyRange::all(), |stamp| Stamp { number, ..stamp });
            self.necessary_parts = self.stamps.len();
        }
    }

    pub(crate) fn stamp(&self, row: &[u8]) -> Stamp {
        self.stamps.get(row)
    }

    /// Returns the parts of a range whose stamps satisfy `is_wanted`.
    pub(crate) fn select(&self, range: &KeyRange, is_wanted: impl Fn(Stamp) -> bool) -> Vec<KeyRange> {
        self.stamps.select(range, is_wanted)
    }

    /// Like `select`, but only for the keys that have joined or left the cover after the state `number`. For the
    /// present state, this returns at once.
    pub(crate) fn changed_after(
        &self,
        number: u64,
        range: &KeyRange,
        is_wanted: impl Fn(Stamp) -> bool,
    ) -> Vec<KeyRange> {
        if number == self.number {
            return Vec::new();
        }
        self.select(range, |stamp| stamp.number > number && is_wanted(stamp))
    }
}
