//! Sets of keys.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::KeyRange;

/// A union of key ranges. The system region counts as one more key, for which [`KeyRange::system`] stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet {
    /// Start and end of ranges that neither touch nor overlap.
    ranges: BTreeMap<Bytes, Bytes>,
    has_system: bool,
}

impl KeySet {
    /// Whether the set has no key.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty() && !self.has_system
    }

    /// The system region's range, then the other ranges in the order of their keys.
    pub fn ranges(&self) -> impl Iterator<Item = KeyRange> {
        let ranges = self.ranges.iter().map(|(start, end)| KeyRange::new(start.clone(), end.clone()));
        self.has_system.then(KeyRange::system).into_iter().chain(ranges)
    }

    /// The parts of a range that are in the set, in the order of their keys.
    pub fn within(&self, range: &KeyRange) -> impl Iterator<Item = KeyRange> {
        let system = (self.has_system && range.is_system()).then(KeyRange::system);
        system.into_iter().chain(self.overlapping(range).map(|own| own.intersect(range)))
    }

    /// Whether a range has a key of the set.
    pub fn overlaps(&self, range: &KeyRange) -> bool {
        self.within(range).next().is_some()
    }

    /// Whether all keys of another set are in this one.
    pub fn encloses(&self, other: &Self) -> bool {
        other.ranges().all(|range| self.within(&range).next().as_ref() == Some(&range))
    }

    /// Adds the keys of a range.
    pub fn insert(&mut self, range: &KeyRange) {
        if range.is_empty() {
            self.has_system |= range.is_system();
            return;
        }
        self.remove(range);
        let right = range.end_bound().and_then(|end| self.ranges.remove(end));
        let left = self.last_from(&range.start).filter(|(_, end)| **end == range.start);
        let start = left.map_or(&range.start, |(start, _)| start).clone();
        self.ranges.insert(start, right.unwrap_or_else(|| range.end.clone()));
    }

    /// Takes the keys of a range out.
    pub fn remove(&mut self, range: &KeyRange) {
        self.has_system &= !range.is_system();
        for own in self.overlapping(range).collect::<Vec<_>>() {
            self.ranges.remove(&own.start);
            if own.start < range.start {
                self.ranges.insert(own.start.clone(), range.start.clone());
            }
            if range.end_bound().is_some_and(|end| own.is_below_end(end)) {
                self.ranges.insert(range.end.clone(), own.end);
            }
        }
    }

    fn overlapping(&self, range: &KeyRange) -> impl Iterator<Item = KeyRange> {
        let first = self.last_from(&range.start).map_or(&range.start, |(start, _)| start);
        self.ranges
            .range(first.clone()..)
            .take_while(|(start, _)| range.is_below_end(start))
            .map(|(start, end)| KeyRange::new(start.clone(), end.clone()))
            .filter(|own| own.overlaps(range))
    }

    /// The last range that begins at a key or before it.
    fn last_from(&self, key: &[u8]) -> Option<(&Bytes, &Bytes)> {
        self.ranges.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
    }
}

impl<R: Into<KeyRange>> FromIterator<R> for KeySet {
    fn from_iter<I: IntoIterator<Item = R>>(ranges: I) -> Self {
        let mut set = Self::default();
        ranges.into_iter().for_each(|range| set.insert(&range.into()));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Rng;

    /// One bit for the empty key, each key of one byte from 1 to 7, and the system region.
    fn bits(range: &KeyRange) -> u16 {
        let keys = (0..8).filter(|number| range.contains(&key(*number)));
        keys.fold(u16::from(range.is_system()) << 8, |bits, number| bits | 1 << number)
    }

    fn key(number: u64) -> Vec<u8> {
        if number == 0 { Vec::new() } else { vec![number as u8] }
    }

    #[test]
    fn a_set_equals_its_model() {
        let mut chance = Rng::new(1);
        let mut set = KeySet::default();
        let mut model = 0;
        for _ in 0..5000 {
            let range = KeyRange::new(key(chance.next_u64() % 8), key(chance.next_u64() % 8));
            assert_eq!(set.within(&range).map(|part| bits(&part)).sum::<u16>(), model & bits(&range));
            assert_eq!(set.encloses(&KeySet::from_iter([range.clone()])), bits(&range) & !model == 0);
            if chance.next_u64().is_multiple_of(2) {
                set.insert(&range);
                model |= bits(&range);
            } else {
                set.remove(&range);
                model &= !bits(&range);
            }
            assert_eq!(set.ranges().map(|part| bits(&part)).sum::<u16>(), model);
            assert_eq!(set.is_empty(), model == 0);
        }
    }
}
