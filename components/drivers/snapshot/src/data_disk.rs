//! The real disk below a store's data directory.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use engine::{Damage, DamageKind, Disk, DiskSpace};
use rustix::fs::{FallocateFlags, StatVfs, fallocate, statvfs};
use rustix::io::Errno;
use types::{PeerId, RegionId};

use crate::directory::failed;
use crate::files::Result;
use crate::probe;

/// The reserve: a file of so many bytes that were never written.
const NAME: &str = "RESERVE";

/// The mark of a banned store. The file is empty, so a full disk takes it too.
const BANNED: &str = "BANNED";

/// The record of lasting damage (H2, H3).
const DAMAGED: &str = "DAMAGED";

/// How often a scrub has removed the file `DAMAGED` (H2).
const HEALED: &str = "HEALED";

/// The error of a read that has failed with EIO (H2).
const READ_ERROR: &str = "READ_ERROR";

/// The place at which the scrub goes on after a restart (H6).
const SCRUB: &str = "SCRUB";

/// What a block counts in a file's metadata, however large the file system's own blocks are.
const BLOCK_BYTES: u64 = 512;

/// The disk on which a data directory lies.
pub struct DataDisk {
    directory: PathBuf,
    reserve: PathBuf,
}

impl DataDisk {
    /// The disk of a data directory, which is made when it is missing.
    ///
    /// # Errors
    /// When it cannot be made.
    pub fn open(directory: &Path) -> Result<Self> {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(directory);
        made.map_err(failed(".", "make the data directory"))?;
        Ok(Self { directory: directory.to_owned(), reserve: directory.join(NAME) })
    }

    /// Reads the file that the error `cause` names to its end, past the kernel's cache. This needs no open engine.
    ///
    /// # Errors
    /// The file system's.
    pub fn read_again(&self, cause: &str) -> io::Result<()> {
        probe::read_named(&self.directory, cause)
    }

    /// Replaces a file durably. A crash leaves the old text or the new one.
    fn replace(&self, name: &str, text: &str) -> io::Result<()> {
        let temporary = self.directory.join(format!("{name}.new"));
        let mut file = File::create(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(temporary, self.directory.join(name))?;
        File::open(&self.directory)?.sync_all()
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// A file system without a size, such as a tmpfs with `size=0`, reports no blocks at all.
fn space_of(found: &StatVfs) -> Option<DiskSpace> {
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    let space = DiskSpace { capacity: bytes(found.f_blocks), available: bytes(found.f_bavail) };
    (space.capacity > 0).then_some(space)
}

/// The mark of a peer with another history than its leader (H4). It is empty too.
fn diverged(region: RegionId, peer: PeerId) -> String {
    format!("DIVERGED-{region}-{peer}")
}

/// Gives an empty file real blocks. Where the file system has no call for that, the blocks are written.
fn allocate(mut file: File, bytes: u64) -> io::Result<()> {
    match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Err(Errno::OPNOTSUPP) => io::copy(&mut io::repeat(0).take(bytes), &mut file).and_then(|_| file.sync_data()),
        allocated => Ok(allocated?),
    }
}

impl Disk for DataDisk {
    fn space(&self) -> Option<DiskSpace> {
        space_of(&statvfs(&self.directory).ok()?)
    }

    fn mark_banned(&self) -> io::Result<()> {
        File::create(self.directory.join(BANNED))?;
        File::open(&self.directory)?.sync_all()
    }

    fn is_banned(&self) -> bool {
        self.directory.join(BANNED).exists()
    }

    fn mark_diverged(&self, region: RegionId, peer: PeerId) -> io::Result<()> {
        File::create(self.directory.join(diverged(region, peer)))?;
        File::open(&self.directory)?.sync_all()
    }

    fn is_diverged(&self, region: RegionId, peer: PeerId) -> bool {
        self.directory.join(diverged(region, peer)).exists()
    }

    fn damage(&self) -> Option<Damage> {
        let path = self.directory.join(DAMAGED);
        path.exists().then(|| Damage::from_text(&fs::read_to_string(path).unwrap_or_default()))
    }

    fn mark_damaged(&self, damage: &Damage) -> io::Result<()> {
        if self.damage().is_some_and(|known| known.kind >= damage.kind) {
            return Ok(());
        }
        // A half-written file would count as the worst damage.
        self.replace(DAMAGED, &damage.to_text())
    }

    fn heal(&self) -> io::Result<()> {
        if self.damage().is_none_or(|known| known.kind != DamageKind::Unreadable) {
            return Ok(());
        }
        // The count comes first, so that no crash leaves a removal uncounted.
        self.replace(HEALED, &format!("{}\n", self.healings().saturating_add(1)))?;
        remove(&self.directory.join(DAMAGED))?;
        File::open(&self.directory)?.sync_all()
    }

    fn healings(&self) -> u32 {
        fs::read_to_string(self.directory.join(HEALED)).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    fn failed_read(&self) -> Option<String> {
        fs::read_to_string(self.directory.join(READ_ERROR)).ok().map(|text| text.trim_end().to_owned())
    }

    /// A note that returns after a crash costs only one more reading of its file.
    fn set_failed_read(&self, cause: Option<&str>) -> io::Result<()> {
        match cause {
            Some(cause) => self.replace(READ_ERROR, &format!("{cause}\n")),
            None => remove(&self.directory.join(READ_ERROR)),
        }
    }

    fn probe(&self, cause: &str) -> bool {
        probe::use_other_files(&self.directory, cause).is_ok()
    }

    fn scrub_cursor(&self) -> String {
        fs::read_to_string(self.directory.join(SCRUB)).unwrap_or_default()
    }

    fn set_scrub_cursor(&self, name: &str) {
        let _any_text_is_a_cursor = fs::write(self.directory.join(SCRUB), name);
    }

    fn reserved(&self) -> u64 {
        // Its blocks and not its length: a copy of it may have none.
        fs::metadata(&self.reserve).map_or(0, |found| found.blocks() * BLOCK_BYTES)
    }

    /// Losing the file in a crash of the machine costs nothing: it is made again.
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        remove(&self.reserve)?;
        if bytes == 0 {
            return Ok(());
        }
        let made = OpenOptions::new().write(true).create_new(true).open(&self.reserve);
        let made = made.and_then(|file| allocate(file, bytes));
        // What a failed try leaves would take space, and be none that a start could count on.
        made.or_else(|error| remove(&self.reserve).and(Err(error)))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_file_system_without_a_size_has_no_end() {
        let found = |f_blocks, f_bavail| StatVfs { f_blocks, f_bavail, f_frsize: 4096, ..statvfs(".").unwrap() };
        assert_eq!(space_of(&found(0, 0)), None);
        assert_eq!(space_of(&found(2, 0)), Some(DiskSpace { capacity: 8192, available: 0 }));
    }

    #[test]
    fn only_worse_damage_replaces_the_record() {
        use engine::DamageKind::{Unreadable, WentBack};

        let directory = tempfile::tempdir().unwrap();
        let disk = DataDisk::open(directory.path()).unwrap();
        assert_eq!(disk.damage(), None);
        let cause_after = |kind, cause: &str| {
            disk.mark_damaged(&Damage { kind, cause: cause.to_owned() }).unwrap();
            DataDisk::open(directory.path()).unwrap().damage().unwrap().cause
        };
        let marks = [(Unreadable, "a"), (Unreadable, "b"), (WentBack, "c"), (Unreadable, "d")];
        assert_eq!(marks.map(|(kind, cause)| cause_after(kind, cause)), ["a", "a", "c", "c"]);
    }

    #[test]
    fn a_healing_is_counted_and_never_removes_the_record_of_a_disk_that_went_back() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DataDisk::open(directory.path()).unwrap();
        let after_healing = |kind| {
            disk.mark_damaged(&Damage { kind, cause: String::new() }).unwrap();
            disk.heal().unwrap();
            (disk.damage().is_some(), disk.healings())
        };
        let kinds = [DamageKind::Unreadable, DamageKind::Unreadable, DamageKind::WentBack];
        assert_eq!(kinds.map(after_healing), [(false, 1), (false, 2), (true, 2)]);
    }

    #[test]
    fn the_reserve_is_made_of_real_bytes() {
        let directory = tempfile::tempdir().unwrap();
        let disk = DataDisk::open(&directory.path().join("new")).unwrap();
        let space = disk.space().unwrap();
        assert!(space.capacity > 0 && space.available <= space.capacity);
        assert_eq!(disk.reserved(), 0);
        disk.reserve(1 << 20).unwrap();
        assert!(disk.reserved() >= 1 << 20, "{}", disk.reserved());
        disk.reserve(64 << 10).unwrap();
        assert!(disk.reserved() < 1 << 20, "another size replaces it");
        assert!(disk.reserve(u64::MAX).is_err());
        assert_eq!(disk.reserved(), 0, "a failed try leaves nothing");
        disk.reserve(0).unwrap();
    }
}
