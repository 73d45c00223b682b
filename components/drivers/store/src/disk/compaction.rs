//! Compactions that the store asks for, cut to the room on its disk (D18).
//!
//! A compaction writes the keys that live before it deletes any file. The engine works in steps, and the reserve has a
//! share for them. When even that share is gone, the store compacts a range in pieces with few living bytes. Each piece
//! frees space for the next one.

use bytes::Bytes;
use engine::{Family, IterRange, StateRead};
use lease::FileBooking;
use types::{KeyRange, successor};

use super::DiskWatch;

/// A piece takes one in so many bytes of the room. The engine also rewrites the files at both ends of a piece.
const SHARE_OF_ROOM: u64 = 2;

/// No piece is smaller than one in so many bytes of the reserve: it would be smaller than the files at its ends.
const LEAST_SHARE_OF_RESERVE: u64 = 64;

impl DiskWatch {
    /// Books the steps of a compaction of so many bytes, but at least `least_step` for them. `None` if they do not fit
    /// now.
    pub(crate) fn book_compaction(&self, bytes: u64, least_step: u64) -> Option<FileBooking> {
        self.refresh();
        let status = self.status();
        // A disk that is not full still has the reserve's share for compactions.
        let step = if status.is_full { self.env.config.reserve.for_compactions(status.capacity) } else { 0 };
        self.accounts().book_file(bytes.min(step.max(least_step)))
    }

    /// Compacts a range of the state engine. False if the room has not sufficed for all of it.
    pub(crate) fn compact(&self, range: &KeyRange) -> engine::Result<bool> {
        let state = &*self.env.engines.state;
        let mut rest = range.clone();
        loop {
            // This compaction may run beside the engine's own, and write as much. On a tiny disk that is far more than
            // the reserve's share, because memtables and steps have a least size.
            if let Some(_booking) = self.book_compaction(state.approximate_bytes(&rest)?, state.compaction_bytes()) {
                state.compact(&rest);
                return Ok(true);
            }
            let bytes = self.accounts().room_for_files() / SHARE_OF_ROOM;
            let is_worth_it = bytes > self.reserve_bytes() / LEAST_SHARE_OF_RESERVE;
            let Some(_booking) = is_worth_it.then(|| self.accounts().book_file(bytes)).flatten() else {
                return Ok(false);
            };
            let Some(end) = end_of_piece(state, &rest, bytes)? else {
                state.compact(&rest);
                return Ok(true);
            };
            state.compact(&KeyRange { start: rest.start, end: end.clone() });
            rest.start = end;
        }
    }
}

/// The key before which some family of a range has so many living bytes. `None` if no family has more. The engine
/// compacts one family at a time.
fn end_of_piece(state: &dyn StateRead, range: &KeyRange, bytes: u64) -> engine::Result<Option<Bytes>> {
    let mut piece = range.clone();
    for family in Family::OF_REGIONS {
        let mut iter =
            state.iter(family, IterRange { skip_blobs: true, skip_cache: true, ..IterRange::new(piece.clone()) })?;
        let mut living = 0;
        let mut is_valid = iter.seek_to_first()?;
        while is_valid {
            living += (iter.key().len() + iter.value().len()) as u64;
            if living >= bytes {
                piece.end = successor(iter.key());
                break;
            }
            is_valid = iter.next()?;
        }
    }
    Ok((piece.end != range.end).then_some(piece.end))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::memory::MemDisk;
    use engine::{StateBatch, StateEngine};
    use types::ColumnFamily;

    use super::*;

    #[test]
    fn a_piece_ends_where_the_first_family_has_its_bytes() {
        let state = MemDisk::default().open_state().unwrap();
        let mut batch = StateBatch::default();
        for key in ["a", "b", "c", "d"] {
            batch.put(ColumnFamily::Default, key, "1");
            batch.put(ColumnFamily::Write, key, "123");
        }
        state.write(&batch).unwrap();
        let end = |bytes| end_of_piece(&state, &KeyRange::new("b", ""), bytes).unwrap();
        assert_eq!([1, 5, 13].map(end), [Some("b\0".into()), Some("c\0".into()), None]);
    }
}
