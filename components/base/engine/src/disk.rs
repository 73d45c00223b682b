//! The disk of a store's two engines: its free space, and the part that the store keeps for itself (D18).
//!
//! Only a running store can delete data, and a running store must write. So the store keeps a part of its disk for its
//! own writes: the log, flushes and compactions of its engines, and users' deletes. When all other space is used, the
//! disk is *full*.

use std::io;

use types::{PeerId, RegionId};

use crate::Damage;

/// The space of a disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// All of it, taken or not.
    pub capacity: u64,
    /// What may still be written. The reserve is taken, and not part of it.
    pub available: u64,
}

/// A store's disk. Others may write to it as well.
///
/// The **reserve** is real bytes that hold nothing. It is there for the start of a store on a disk without a free byte:
/// opening the engines writes, and only a store that runs can delete anything. So it is given up before the engines are
/// opened, and made again when there is space.
pub trait Disk: Send + Sync + 'static {
    /// Its space at this moment; `None` when the size is unknown, or when the disk has no end.
    fn space(&self) -> Option<DiskSpace>;

    /// How large the reserve is.
    fn reserved(&self) -> u64;

    /// Makes the reserve so large; zero gives it up.
    ///
    /// # Errors
    /// When there is no space for it, or the file system cannot do so. Then there is no reserve.
    fn reserve(&self, bytes: u64) -> io::Result<()>;

    /// Keeps the store from starting on this disk, until people remove the mark (U3). A disk without files keeps no
    /// mark.
    ///
    /// # Errors
    /// The file system's.
    fn mark_banned(&self) -> io::Result<()> {
        Ok(())
    }

    /// Whether the disk has that mark.
    fn is_banned(&self) -> bool {
        false
    }

    /// Marks a peer durably as one whose history differs from its leader's (H4). Only a person removes the mark.
    ///
    /// # Errors
    /// The file system's.
    fn mark_diverged(&self, _: RegionId, _: PeerId) -> io::Result<()> {
        Ok(())
    }

    /// Whether a peer has that mark.
    fn is_diverged(&self, _: RegionId, _: PeerId) -> bool {
        false
    }

    /// The damage that the disk has recorded.
    fn damage(&self) -> Option<Damage> {
        None
    }

    /// Records damage durably, unless the disk has a record of this kind or a worse one.
    ///
    /// # Errors
    /// The file system's.
    fn mark_damaged(&self, _damage: &Damage) -> io::Result<()> {
        Ok(())
    }

    /// Removes a record of the kind `unreadable`, and counts that durably first. Any other record stays (H2).
    ///
    /// # Errors
    /// The file system's.
    fn heal(&self) -> io::Result<()> {
        Ok(())
    }

    /// How often [`heal`](Self::heal) has removed a record.
    fn healings(&self) -> u32 {
        0
    }

    /// The error of a read that has failed with EIO, while its file has not been read since (H2).
    fn failed_read(&self) -> Option<String> {
        None
    }

    /// Notes that error durably, or removes the note.
    ///
    /// # Errors
    /// The file system's.
    fn set_failed_read(&self, _cause: Option<&str>) -> io::Result<()> {
        Ok(())
    }

    /// Whether the engines must open without compactions. RocksDB begins to compact while it opens, and would meet a
    /// bad file at each start (H2).
    fn holds_compactions(&self) -> bool {
        self.damage().is_some() || self.failed_read().is_some()
    }

    /// Whether the disk works apart from the file that the error `cause` names: it must write and sync, and read other
    /// files past the kernel's cache (H2).
    fn probe(&self, _cause: &str) -> bool {
        false
    }

    /// The name of the last file that the scrub has read; empty between two passes (H6).
    fn scrub_cursor(&self) -> String {
        String::new()
    }

    /// Notes that name. A note that gets lost costs only the reading of some files.
    fn set_scrub_cursor(&self, _name: &str) {}
}

/// How much of a disk is kept back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserve {
    /// So many hundredths of the disk, and
    pub percent: u64,
    /// no more bytes than these.
    pub max_bytes: u64,
}

impl Default for Reserve {
    /// A tenth of the disk, up to what an engine's flushes and compactions take at a time.
    fn default() -> Self {
        Self { percent: 10, max_bytes: 2 << 30 }
    }
}

impl Reserve {
    /// Nothing is kept back: writes go on until the disk takes no more.
    pub const NONE: Self = Self { percent: 0, max_bytes: 0 };

    /// The bytes that are kept back of a disk of this capacity.
    pub fn of(&self, capacity: u64) -> u64 {
        let share = u128::from(capacity) * u128::from(self.percent) / 100;
        u64::try_from(share).unwrap_or(u64::MAX).min(self.max_bytes)
    }

    /// How many of these usual bytes are meant for compactions.
    pub fn for_compactions(&self, capacity: u64) -> u64 {
        self.of(capacity) / 4
    }

    /// The bytes that are kept back while compactions wait that may write so many bytes. A backlog beyond
    /// [their share](Self::for_compactions) is kept back in addition.
    pub fn with_backlog(&self, capacity: u64, compaction_bytes: u64) -> u64 {
        match self.of(capacity) {
            0 => 0,
            usual => usual.saturating_add(compaction_bytes.saturating_sub(self.for_compactions(capacity))),
        }
    }

    /// How many of the usual bytes are [real bytes](Disk::reserve): what the start of a store takes.
    pub fn real(&self, capacity: u64) -> u64 {
        self.of(capacity) / 4
    }

    /// How many of the usual bytes a running store can still write when its disk has just become
    /// [spent](DiskUsage::Spent). Only work that ends other work may take them.
    pub fn for_ends(&self, capacity: u64) -> u64 {
        spent_below(self.of(capacity)).saturating_sub(self.real(capacity))
    }
}

/// What a store may still write, by the space on its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskUsage {
    /// Everything.
    #[default]
    Ample,
    /// Nothing that makes its data grow, unless a region cannot do without it. This is what users know as a full disk.
    Full,
    /// The same, and five eighths of what was kept back are gone.
    Spent,
}

/// The free bytes below which a disk is [spent](DiskUsage::Spent).
const fn spent_below(kept_back: u64) -> u64 {
    kept_back / 8 * 3
}

impl DiskUsage {
    /// What it is when so many bytes are free, those that are reserved included, and so many are to be kept back. A
    /// disk is full until there is a quarter more than that: a compaction may take as much, and gives it back.
    #[must_use]
    pub const fn next(self, free: u64, kept_back: u64) -> Self {
        let enough = match self {
            Self::Ample => kept_back,
            Self::Full | Self::Spent => kept_back + kept_back / 4,
        };
        if free >= enough {
            Self::Ample
        } else if free >= spent_below(kept_back) {
            Self::Full
        } else {
            Self::Spent
        }
    }
}

/// Gives the reserve up when less than its size is free beside it: a start may need as much. To be called before the
/// engines are opened. Returns whether it was given up.
///
/// # Errors
/// The disk's.
pub fn make_room(disk: &dyn Disk) -> io::Result<bool> {
    let reserved = disk.reserved();
    let is_short = disk.space().is_some_and(|space| space.available < reserved);
    if is_short {
        disk.reserve(0)?;
    }
    Ok(is_short)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_grows_with_the_disk_up_to_a_bound() {
        let reserve = Reserve::default();
        assert_eq!(reserve.of(240 << 20), 24 << 20);
        assert_eq!(reserve.of(4 << 40), 2 << 30);
        assert_eq!(reserve.of(u64::MAX), 2 << 30);
        assert_eq!(reserve.real(240 << 20), 6 << 20);
        assert_eq!(reserve.for_ends(240 << 20), 3 << 20);
        assert_eq!(Reserve::NONE.of(4 << 40), 0);
    }

    #[test]
    fn a_backlog_of_compactions_is_kept_back_in_addition() {
        let kept_back = |backlog| Reserve::default().with_backlog(4_000, backlog);
        assert_eq!([0, 100, 101, 760, u64::MAX].map(kept_back), [400, 400, 401, 1_060, u64::MAX]);
        assert_eq!(Reserve::NONE.with_backlog(4_000, 760), 0);
    }

    #[test]
    fn a_full_disk_is_full_until_there_is_clearly_more_room() {
        assert_eq!(DiskUsage::Ample.next(800, 800), DiskUsage::Ample);
        assert_eq!(DiskUsage::Ample.next(799, 800), DiskUsage::Full);
        assert_eq!(DiskUsage::Full.next(999, 800), DiskUsage::Full);
        assert_eq!(DiskUsage::Full.next(1000, 800), DiskUsage::Ample);
        assert_eq!(DiskUsage::Ample.next(299, 800), DiskUsage::Spent);
        assert_eq!(DiskUsage::Spent.next(300, 800), DiskUsage::Full);
        assert_eq!(DiskUsage::Ample.next(0, 0), DiskUsage::Ample, "nothing is kept back");
    }
}
