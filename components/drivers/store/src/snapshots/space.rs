//! The space for the files of outgoing snapshots, and for the compactions of incoming ones (D18).
//!
//! A leader writes a snapshot to its own disk before it sends it. For example, a full disk has room for files of 70 MB,
//! and a region of 250 MB is to move away. The region is then split into parts of 35 MB, and their snapshots take
//! turns.

use std::collections::BTreeMap;

use lease::FileBooking;
use observe::metrics::SnapshotPhase;
use snapshot::{Direction, TransferStatus};
use types::limits::SPACE_PER_SNAPSHOT_BYTE;
use types::{RegionId, planted};

use super::Snapshots;

/// So many parts of a region fit together. Sizes are estimates, and the parts may grow.
const PARTS_THAT_FIT: u64 = 2;

/// Why a snapshot gets no space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoSpace {
    #[error("other snapshots or writes have booked the space on this store's disk")]
    Booked,
    #[error("this store's disk has space only for the snapshot of a smaller region")]
    Oversized,
    #[error("this store's disk has no space for it")]
    Spent,
}

impl Snapshots {
    /// Books the files of a region's snapshot, which will have about so many bytes.
    pub(super) fn book(&self, region: RegionId, bytes: u64) -> Result<FileBooking, NoSpace> {
        let written = self.bytes_in_flight(Direction::Outgoing, |transfer| transfer.bytes_total);
        let room = self.disk.for_passing_files(written);
        if bytes > room {
            return Err(self.ask_for_split(region, bytes, room));
        }
        (bytes + written <= room).then(|| self.disk.accounts().book_file(bytes)).flatten().ok_or(NoSpace::Booked)
    }

    /// Checks that a snapshot may grow on. Its size was an estimate, and other programs may fill the disk meanwhile.
    pub(super) fn check_space(&self, region: RegionId, estimate: u64) -> Result<(), NoSpace> {
        if self.disk.for_passing_files(0) > 0 { Ok(()) } else { Err(self.ask_for_split(region, estimate, estimate)) }
    }

    /// Whether the compactions fit that an arrived snapshot of so many bytes may cause, beside those of the other
    /// arrived ones. They fitted at the offer, but puts may have taken that space since.
    pub(super) fn may_install(&self, region: RegionId, bytes: u64) -> bool {
        let of_others = |it: &TransferStatus| match it.phase {
            SnapshotPhase::Verify | SnapshotPhase::Install if it.region != region => it.bytes_total,
            _ => 0,
        };
        bytes == 0 || bytes + self.bytes_in_flight(Direction::Incoming, of_others) <= self.disk.for_passing_files(0)
    }

    /// A receiver has space for a region of so many bytes, but not for the compaction of its whole snapshot.
    pub(super) fn split_for_receiver(&self, region: RegionId, bytes: u64) {
        if !planted!("no-split-for-receiver") {
            self.ask_for_split(region, bytes, bytes / SPACE_PER_SNAPSHOT_BYTE);
        }
    }

    /// Has a region of so many bytes split into parts that fit a room. A small region is not split: on a disk without
    /// any room, the splits would never end.
    fn ask_for_split(&self, region: RegionId, bytes: u64, room: u64) -> NoSpace {
        let small = if planted!("splits-without-floor") { 0 } else { self.disk.small_snapshot_bytes() };
        if bytes <= small || self.env.config.split.max_region_bytes == 0 {
            return NoSpace::Spent;
        }
        self.oversized.lock().insert(region, room.max(small) / PARTS_THAT_FIT);
        NoSpace::Oversized
    }

    /// The regions that were too large since the last call, each with the size of the parts that it should get.
    pub(crate) fn take_oversized(&self) -> BTreeMap<RegionId, u64> {
        std::mem::take(&mut self.oversized.lock())
    }
}
