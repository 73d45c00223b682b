//! A set of keys, as sorted ranges that do not touch each other.

use types::KeyRange;

use crate::need::Keys;

/// Each range stands behind the abbreviation of its start, so that a search mostly compares numbers.
pub(crate) struct Ranges(Vec<(u128, KeyRange)>);

/// The first 16 bytes of a key. A greater key never has a smaller abbreviation.
fn abbreviate(key: &[u8]) -> u128 {
    let mut bytes = [0; 16];
    let length = key.len().min(bytes.len());
    bytes[..length].copy_from_slice(&key[..length]);
    u128::from_be_bytes(bytes)
}

impl FromIterator<KeyRange> for Ranges {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Self {
        let mut ranges = Vec::from_iter(ranges.into_iter().filter(|range| !range.is_empty()));
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        ranges.dedup_by(|next, last| {
            let touches = last.end.is_empty() || next.start <= last.end;
            if touches && !last.encloses(next) {
                last.end = next.end.clone();
            }
            touches
        });
        Self(ranges.into_iter().map(|range| (abbreviate(&range.start), range)).collect())
    }
}

impl Ranges {
    /// A range without keys must still start in the set, or at the end of one of its ranges.
    pub(crate) fn covers(&self, keys: Keys<'_>) -> bool {
        let (Keys::One(start) | Keys::Range(start, _)) = keys;
        let short = abbreviate(start);
        let count =
            self.0.partition_point(|(own, range)| if *own == short { range.start[..] <= *start } else { *own < short });
        self.0[..count].last().is_some_and(|(_, range)| match keys {
            Keys::One(key) => range.is_below_end(key),
            Keys::Range(_, end) => range.end_bound().is_none_or(|last| !end.is_empty() && start.max(end) <= last),
        })
    }

    /// The parts of a range in the set.
    pub(crate) fn within(&self, range: &KeyRange) -> impl Iterator<Item = KeyRange> {
        let first = self.0.partition_point(|(_, own)| !own.is_below_end(&range.start));
        self.0[first..].iter().map(|(_, own)| own.intersect(range)).take_while(|part| !part.is_empty())
    }

    /// All other keys.
    pub(crate) fn complement(&self) -> Self {
        let mut gaps = Vec::new();
        let mut start = Some(bytes::Bytes::new());
        for (_, range) in &self.0 {
            gaps.extend(
                start.filter(|_| !range.start.is_empty()).map(|start| KeyRange::new(start, range.start.clone())),
            );
            start = range.end_bound().map(|_| range.end.clone());
        }
        gaps.extend(start.map(|start| KeyRange::new(start, "")));
        Self::from_iter(gaps)
    }
}
