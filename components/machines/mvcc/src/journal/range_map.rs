//! A map that has a value for every possible key, and stores one entry for each range of keys with the same value.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use types::KeyRange;

/// Each entry has the first key of a *part*, which is a range that ends at the next entry. The empty key always has an
/// entry, and neighbouring parts have different values.
#[derive(Clone, Debug)]
pub(super) struct RangeMap<T>(BTreeMap<Bytes, T>);

impl<T: Copy + Default + PartialEq> Default for RangeMap<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: Copy + PartialEq> RangeMap<T> {
    /// Creates a map in which all keys have the same value.
    pub(super) fn new(value: T) -> Self {
        Self(BTreeMap::from([(Bytes::new(), value)]))
    }

    /// Returns the number of parts.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, key: &[u8]) -> T {
        *self.0.range::<[u8], _>((Unbounded, Included(key))).next_back().expect("the empty key has an entry").1
    }

    /// Returns the keys of a range whose values satisfy `is_wanted`, as sorted ranges that do not touch.
    pub(super) fn select(&self, range: &KeyRange, is_wanted: impl Fn(T) -> bool) -> Vec<KeyRange> {
        let mut found = Vec::new();
        if range.is_empty() {
            return found;
        }
        let mut open = is_wanted(self.get(&range.start)).then_some(&range.start);
        let end = range.end_bound().map_or(Unbounded, Excluded);
        for (border, value) in self.0.range::<[u8], _>((Excluded(&range.start[..]), end)) {
            if is_wanted(*value) {
                open.get_or_insert(border);
            } else {
                found.extend(open.take().map(|start| KeyRange::new(start.clone(), border.clone())));
            }
        }
        found.extend(open.map(|start| KeyRange::new(start.clone(), range.end.clone())));
        found
    }

    pub(super) fn set(&mut self, range: &KeyRange, value: T) {
        self.update(range, |_| value);
    }

    /// Applies `change` to the values of all keys in a range.
    pub(super) fn update(&mut self, range: &KeyRange, change: impl Fn(T) -> T) {
        if range.is_empty() {
            return;
        }
        for border in [&range.start, &range.end] {
            self.0.insert(border.clone(), self.get(border));
        }
        let start = &range.start[..];
        let mut before = self.0.range::<[u8], _>((Unbounded, Excluded(start))).next_back().map(|(_, value)| *value);
        let mut needless = Vec::new();
        for (border, value) in
            self.0.range_mut::<[u8], _>((Included(start), range.end_bound().map_or(Unbounded, Included)))
        {
            if range.is_below_end(border) {
                *value = change(*value);
            }
            if before == Some(*value) {
                needless.push(border.clone());
            }
            before = Some(*value);
        }
        for border in needless {
            self.0.remove(&border);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;

    use super::*;

    fn key(number: u64) -> Vec<u8> {
        if number == 0 { Vec::new() } else { vec![number as u8] }
    }

    #[test]
    fn a_map_equals_its_model() {
        let mut chance = Rng::new(1);
        let mut map = RangeMap::new(0);
        let mut model = [0; 8];
        for _ in 0..5000 {
            let range = KeyRange::new(key(chance.next_u64() % 8), key(chance.next_u64() % 8));
            let value = chance.next_u64() % 3;
            let selected = map.select(&range, |own| own == value);
            assert!(
                selected.is_sorted_by(|left, right| left.end < right.start) && !selected.iter().any(KeyRange::is_empty)
            );
            map.update(&range, |own| (own * value + 1) % 3);
            for (number, own) in (0..).zip(&mut model) {
                let is_inside = range.contains(&key(number));
                assert_eq!(selected.iter().any(|part| part.contains(&key(number))), is_inside && *own == value);
                *own = if is_inside { (*own * value + 1) % 3 } else { *own };
                assert_eq!(map.get(&key(number)), *own);
            }
            assert_eq!(map.len(), model.chunk_by(|left, right| left == right).count());
        }
    }
}
