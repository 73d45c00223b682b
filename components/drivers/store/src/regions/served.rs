//! Counts the requests of each kind for each region. A coordinator compares regions by these numbers.

use std::sync::atomic::{AtomicU64, Ordering};

use proto::log::{Command, command, operation};

/// Requests that a store took for a region since its peer came there, by kind. One for many keys counts once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Served {
    /// Reads of keys.
    pub gets: u64,
    /// Reads of ranges.
    pub scans: u64,
    /// Writes that set keys, even if they also delete; compare-and-swap is one.
    pub puts: u64,
    /// Writes that remove keys.
    pub deletes: u64,
    /// Writes that remove ranges.
    pub range_deletes: u64,
}

impl Served {
    /// What came since an earlier moment.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            gets: self.gets.saturating_sub(earlier.gets),
            scans: self.scans.saturating_sub(earlier.scans),
            puts: self.puts.saturating_sub(earlier.puts),
            deletes: self.deletes.saturating_sub(earlier.deletes),
            range_deletes: self.range_deletes.saturating_sub(earlier.range_deletes),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Get,
    Scan,
    Put,
    Delete,
    DeleteRange,
}

impl RequestKind {
    pub(crate) fn of_write(command: &Command) -> Option<Self> {
        let operations = match command.kind.as_ref()? {
            command::Kind::CompareAndSwap(_) => return Some(Self::Put),
            command::Kind::Records(_) | command::Kind::Expire(_) => return None,
            command::Kind::Timed(timed) => return Self::of_write(timed.write.as_ref()?),
            command::Kind::Write(batch) => &batch.operations,
            command::Kind::Guarded(batch) => &batch.operations,
        };
        let kinds = operations.iter().filter_map(|operation| match operation.kind.as_ref()? {
            operation::Kind::Put(_) => Some(Self::Put),
            operation::Kind::Delete(_) => Some(Self::Delete),
            operation::Kind::DeleteRange(_) => Some(Self::DeleteRange),
        });
        kinds.min_by_key(|kind| *kind as usize)
    }
}

/// The counters of one region.
#[derive(Default)]
pub(super) struct ServedRequests([AtomicU64; 5]);

impl ServedRequests {
    pub(super) fn note(&self, kind: RequestKind) {
        self.0[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn get(&self) -> Served {
        let read = |kind: RequestKind| self.0[kind as usize].load(Ordering::Relaxed);
        Served {
            gets: read(RequestKind::Get),
            scans: read(RequestKind::Scan),
            puts: read(RequestKind::Put),
            deletes: read(RequestKind::Delete),
            range_deletes: read(RequestKind::DeleteRange),
        }
    }
}

#[cfg(test)]
mod tests {
    use apply::build;
    use types::{ColumnFamily, KeyRange};

    use super::*;

    #[test]
    fn writes_are_told_apart() {
        let family = ColumnFamily::Default;
        let put = build::put(family, "a", "b");
        let delete = build::delete(family, "a");
        let range = build::delete_range(family, KeyRange::all());
        let of = |operations| RequestKind::of_write(&build::batch(operations));
        assert_eq!(of(vec![delete.clone(), put]), Some(RequestKind::Put));
        assert_eq!(of(vec![range.clone(), delete]), Some(RequestKind::Delete));
        assert_eq!(of(vec![range]), Some(RequestKind::DeleteRange));
        assert_eq!(of(Vec::new()), None);
        let swap = build::compare_and_swap(family, "a", None, None);
        assert_eq!(RequestKind::of_write(&swap), Some(RequestKind::Put));
    }

    #[test]
    fn requests_are_counted_by_kind() {
        let served = ServedRequests::default();
        let note = |kind| served.note(kind);
        [RequestKind::Get, RequestKind::Get, RequestKind::Delete].into_iter().for_each(note);
        let expected = Served { gets: 2, deletes: 1, ..Served::default() };
        assert_eq!(served.get(), expected);
        assert_eq!(expected.since(Served { gets: 1, ..expected }), Served { gets: 1, ..Served::default() });
    }
}
