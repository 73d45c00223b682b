//! Checks each batch before a watch delivers it: each change must lie in the watched range, between two resolved
//! timestamps (*marks*), and come once and in order (W13). The changes come from the stores, so a violation is an error
//! and not a panic.

use proto::txn::Change;
use types::KeyRange;

use super::cursor::{Point, Position};
use crate::error::Error;

/// Checks the changes that move the watch of `range` from the position `from` to the position `to`.
pub(super) fn check_batch(range: &KeyRange, from: &Position, to: &Position, changes: &[Change]) -> Result<(), Error> {
    Error::require(from.point() <= to.point(), "a mark never goes back")?;
    let (end, is_snapshot) = match from {
        Position::At(_) => (to.point().clone(), false),
        Position::Scanning(scan) => (Point::mark(scan.until), scan.is_snapshot),
    };
    for change in changes {
        let point = Point::of(change);
        Error::require(range.contains(&change.key), "a change lies in the range of its watch")?;
        // The pairs of the initial snapshot were committed before the watch's start, so they have no lower bound.
        Error::require(is_snapshot || *from.point() < point, "a change lies above the last mark")?;
        Error::require(point <= end, "no change lies above the next mark")?;
    }
    let is_ordered = match from {
        Position::At(_) => rises(changes.iter().map(|change| (change.commit_ts, &change.key))),
        Position::Scanning(scan) => {
            let done = std::iter::once((&scan.next_key, scan.next_key_done.0));
            rises(done.chain(changes.iter().map(|change| (&change.key, change.commit_ts))))
        }
    };
    Error::require(is_ordered, "changes come once and in order")
}

fn rises<T: Ord>(items: impl Iterator<Item = T>) -> bool {
    items.is_sorted_by(|one, next| one < next)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::Timestamp;

    use super::*;
    use crate::watch::cursor::{Keys, Scan};

    fn range() -> KeyRange {
        KeyRange::new(Bytes::from("a"), Bytes::from("m"))
    }

    fn mark(at: u64) -> Position {
        Position::At(Point::mark(Timestamp(at)))
    }

    /// Returns whether the check accepts these versions in a batch that goes from `from` to the resolved ts 20.
    fn passes(from: &Position, versions: &[(&'static str, u64)]) -> bool {
        let changes =
            versions.iter().map(|&(key, commit_ts)| Change { key: key.into(), commit_ts, ..Change::default() });
        check_batch(&range(), from, &mark(20), &Vec::from_iter(changes)).is_ok()
    }

    #[test]
    fn a_batch_lies_between_its_marks_in_order() {
        assert!(passes(&mark(10), &[("b", 11), ("a", 20), ("b", 20)]));
        assert!(!passes(&mark(21), &[]));
        for version in [("a", 10), ("a", 21), ("m", 15)] {
            assert!(!passes(&mark(10), &[version]));
        }
        assert!(!passes(&mark(10), &[("a", 12), ("b", 11)]));
        assert!(!passes(&mark(10), &[("a", 12), ("a", 12)]));
        let inside = Position::At(Point { commit: Timestamp(10), keys: Keys::UpTo("b".into()) });
        assert!(passes(&inside, &[("c", 10)]) && !passes(&inside, &[("b", 10)]));
    }

    #[test]
    fn a_scan_goes_by_keys_and_only_the_snapshot_has_old_versions() {
        let scan = Scan::window(&range(), Point::mark(Timestamp(10)), Timestamp(20));
        let window = Position::Scanning(Scan { next_key_done: Timestamp(12), ..scan });
        assert!(passes(&window, &[("a", 13), ("b", 11)]));
        assert!(!passes(&window, &[("a", 12)]) && !passes(&window, &[("b", 10)]));
        let snapshot = Position::Scanning(Scan::snapshot(&range(), Timestamp(20)));
        assert!(passes(&snapshot, &[("a", 1)]) && !passes(&snapshot, &[("a", 21)]));
    }
}
