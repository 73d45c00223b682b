//! Where a store stands, in a form that is quick to compare.

use std::collections::BTreeMap;

use types::seed::Seed;

use crate::config::MAX_LOCATION_LEVELS;

/// The level has no label.
const UNKNOWN: u64 = 0;

/// A hash of a store's label at each level, from the widest level on. The case of letters does not count. If two labels
/// had the same hash, their stores would only seem nearer than they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Location([u64; MAX_LOCATION_LEVELS]);

impl Location {
    pub(crate) fn of(levels: &[String], labels: &BTreeMap<String, String>) -> Self {
        let hash = |label: &String| {
            label.bytes().fold(UNKNOWN, |hash, byte| Seed(hash).hash(&[byte.to_ascii_lowercase().into()]))
        };
        Self(std::array::from_fn(|at| levels.get(at).and_then(|level| labels.get(level)).map_or(UNKNOWN, hash)))
    }

    /// The first level at which two locations differ. A store without a label may be anywhere, so it counts as being in
    /// the same location.
    pub(crate) fn differing_level(&self, other: &Self) -> Option<usize> {
        self.0.iter().zip(&other.0).position(|(left, right)| left != right && *left != UNKNOWN && *right != UNKNOWN)
    }

    /// Whether two locations have the same labels from the widest level down to this one.
    pub(super) fn agrees_down_to(&self, level: usize, other: &Self) -> bool {
        self.0.iter().zip(&other.0).take(level + 1).all(|(left, right)| left == right)
    }
}
