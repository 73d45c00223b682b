//! A rising timestamp for each key, kept by ranges.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use types::{KeyRange, Timestamp};

/// The timestamp of the keys from each border up to the next border. All keys begin at zero.
#[derive(Debug, Default)]
pub(super) struct Marks(BTreeMap<Bytes, Timestamp>);

impl Marks {
    pub(super) fn at(&self, key: &[u8]) -> Timestamp {
        let mut below = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        below.next_back().map_or(Timestamp::ZERO, |(_, mark)| *mark)
    }

    pub(super) fn raise(&mut self, range: &KeyRange, to: Timestamp) {
        if range.is_empty() {
            return;
        }
        for border in [Some(&range.start), Some(&range.end).filter(|end| !end.is_empty())].into_iter().flatten() {
            let mark = self.at(border);
            self.0.insert(border.clone(), mark);
        }
        let marks = self.0.range_mut(range.start.clone()..);
        marks.take_while(|(border, _)| range.is_below_end(border)).for_each(|(_, mark)| *mark = to.max(*mark));
    }
}
