//! From a measurement of the disk to the room that work may book (D18).
//!
//! For example, a disk of 2,000 MB has a reserve of 200 MB. Of these, 50 MB are the file for the next start, and 25 MB
//! more are only for the ends of work. With 180 MB free, and a backlog of compactions of 20 MB, deletes may book 85 MB,
//! and commits 110 MB.

use std::time::Duration;

use engine::{DiskUsage, Reserve};
use lease::Room;
use types::Instant;

/// For so long, writes wait for a backlog that has taken all their room. A disk that has just become full needs a few
/// seconds to flush, to cut its logs, and to compact them. A backlog that stays longer may never end, because the
/// engines count the levels that a compaction would rewrite.
const BACKLOG_PATIENCE: Duration = Duration::from_secs(10);

/// An account is idle while less than one in so many bytes of the reserve is booked.
const IDLE_SHARE: u64 = 64;

/// What the commit of a byte of locks writes: the key twice, in both engines.
const COMMIT_BYTES_PER_LOCK_BYTE: u64 = 4;

/// A file of one in so many bytes of the reserve may take all of the room. It fits the reserve's last part.
const SMALL_FILE_SHARE: u64 = 16;

/// What the store has measured, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    pub(super) capacity: u64,
    /// The free bytes beside the file for the next start.
    pub(super) usable: u64,
    /// What the compactions that are due may write.
    pub(super) backlog: u64,
    /// The stored locks that one entry could commit.
    pub(super) locks: u64,
    pub(super) usage: DiskUsage,
}

/// Computes the room from one measurement after the other.
#[derive(Debug, Default)]
pub(super) struct Rooms {
    /// When the backlog alone has first left no room for writes. That is forgotten only when they have clearly more: at
    /// the border, writes would wait again and again, and GC behind them.
    crowded_since: Option<Instant>,
}

impl Rooms {
    pub(super) fn next(&mut self, measured: Measurement, reserve: Reserve, now: Instant) -> Room {
        let room = measured.room(reserve);
        let is_crowded = room.largest == 0 && Measurement { backlog: 0, ..measured }.room(reserve).largest > 0;
        if room.for_writes >= reserve.for_ends(measured.capacity) {
            self.crowded_since = None;
        }
        // The account is not idle while a wait may bring more room.
        let may_pass = is_crowded && now.since(*self.crowded_since.get_or_insert(now)) < BACKLOG_PATIENCE;
        if may_pass { Room { idle_below: 0, ..room } } else { room }
    }
}

impl Measurement {
    fn room(&self, reserve: Reserve) -> Room {
        let Self { capacity, usable, backlog, locks, usage } = *self;
        // On a small disk, one commit can be larger than the usual part.
        let only_for_ends = reserve.for_ends(capacity).max(locks * COMMIT_BYTES_PER_LOCK_BYTE);
        let for_ends = usable.saturating_sub(backlog);
        let is_spent = usage == DiskUsage::Spent || for_ends < only_for_ends;
        Room {
            for_writes: if is_spent { 0 } else { for_ends - only_for_ends },
            for_ends,
            idle_below: (reserve.of(capacity) / IDLE_SHARE).max(1),
            // The write's own commit, and the GC behind it, need the other half.
            largest: if is_spent { 0 } else { for_ends - only_for_ends / 2 },
            is_full: usage != DiskUsage::Ample,
        }
    }
}

/// The size of a file that fits the last part of a reserve of so many bytes.
pub(super) const fn small_file_bytes(reserve_bytes: u64) -> u64 {
    reserve_bytes / SMALL_FILE_SHARE
}

/// How much of a room all files that last for a while may take together. They leave half of it to the writes, or half
/// of the reserve if that is less.
pub(super) fn for_lasting_files(room: u64, reserve_bytes: u64) -> u64 {
    (room - room.min(reserve_bytes) / 2).max(room.min(small_file_bytes(reserve_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(free: u64, backlog: u64, locks: u64) -> [u64; 3] {
        let reserve = Reserve::default();
        let usage = DiskUsage::Ample.next(free, reserve.with_backlog(2_000, backlog));
        let usable = free.saturating_sub(reserve.real(2_000));
        let room = Measurement { capacity: 2_000, usable, backlog, locks, usage }.room(reserve);
        [room.for_writes, room.for_ends, room.largest]
    }

    #[test]
    fn the_room_leaves_the_whole_backlog_free() {
        assert_eq!(room(180, 20, 0), [85, 110, 98]);
        assert_eq!([110, 150].map(|backlog| room(180, backlog, 0)), [[0, 20, 0], [0, 0, 0]]);
    }

    #[test]
    fn writes_wait_only_for_a_new_backlog() {
        let mut rooms = Rooms::default();
        let mut is_idle = |seconds, backlog, usage| {
            let measured = Measurement { capacity: 2_000, usable: 130, backlog, locks: 0, usage };
            rooms.next(measured, Reserve::default(), Instant::ORIGIN + Duration::from_secs(seconds)).idle_below > 0
        };
        assert_eq!([1, 10, 11].map(|seconds| is_idle(seconds, 110, DiskUsage::Full)), [false, false, true]);
        assert!(is_idle(11, 100, DiskUsage::Full) && is_idle(11, 110, DiskUsage::Full), "the disk is at the border");
        assert!(is_idle(12, 20, DiskUsage::Full));
        assert!(!is_idle(13, 110, DiskUsage::Full), "this backlog is new");
        assert!(is_idle(14, 110, DiskUsage::Spent), "no wait helps a spent disk");
    }

    #[test]
    fn a_spent_disk_has_room_only_for_ends() {
        assert_eq!([75, 74, 20].map(|free| room(free, 0, 0)), [[0, 25, 13], [0, 24, 0], [0, 0, 0]]);
    }

    #[test]
    fn other_writes_leave_the_room_for_the_commit_of_stored_locks() {
        assert_eq!([6, 20, 40].map(|locks| room(180, 0, locks)), [[105, 130, 118], [50, 130, 90], [0, 130, 0]]);
    }

    #[test]
    fn lasting_files_leave_room_to_the_writes() {
        assert_eq!([1_000, 120, 16, 4].map(|room| for_lasting_files(room, 160)), [920, 60, 10, 4]);
    }
}
