//! Which region a request wants.

use bytes::Bytes;
use types::KeyRange;

/// Names a region by a key. A caller looks the region up again for each attempt, because regions split and merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seek<'a> {
    /// The region that holds this key.
    At(&'a Bytes),
    /// The region that holds the keys just below this one. An empty key means the last region.
    Before(&'a Bytes),
}

impl Seek<'_> {
    /// Whether a region with this range is the wanted one.
    pub fn fits(self, range: &KeyRange) -> bool {
        match self {
            Self::At(key) => range.contains(key),
            Self::Before(end) if end.is_empty() => range.end.is_empty(),
            Self::Before(end) => range.start < end && (range.end.is_empty() || range.end >= end),
        }
    }
}
