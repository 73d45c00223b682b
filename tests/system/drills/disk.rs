//! The small disk of one machine, and what can go wrong with it.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};

use super::words::Fault;
use crate::support::disks::{free_bytes, mount_small};

const DISK_BYTES: u64 = 160 << 20;

/// What another program's file leaves free. That is less than the part of the reserve that a store needs to be free.
const LAST_BYTES: usize = 10 << 20;

/// The size of the array in `bad_reads.c`, and of one of its elements.
const PLACES: usize = 4;
const PLACE_BYTES: usize = 24;

/// A byte of a table of the state engine.
pub struct Place {
    path: PathBuf,
    inode: u64,
    offset: u64,
}

pub struct Disk {
    root: PathBuf,
    /// The file that controls `bad_reads.c`.
    pub bad_reads: PathBuf,
    /// How many elements of that file are in use.
    used_places: usize,
    /// The places that stay bad as long as their file exists.
    spoiled: Vec<Place>,
}

impl Disk {
    pub fn mount(root: PathBuf) -> Self {
        mount_small(&root, DISK_BYTES);
        let bad_reads = root.with_extension("bad-reads");
        fs::write(&bad_reads, [0; PLACES * PLACE_BYTES]).unwrap();
        Self { root, bad_reads, used_places: 0, spoiled: Vec::new() }
    }

    /// No process may use the disk any more.
    pub fn unmount(&self) {
        // The kernel takes the disk back anyway when the test ends.
        let _ = Command::new("umount").arg(&self.root).status();
    }

    pub fn data_dir(&self) -> PathBuf {
        self.root.join("data")
    }

    /// Makes the disk as good as a new one.
    pub fn empty(&mut self) {
        for entry in fs::read_dir(&self.root).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
        }
    }

    /// Finds the table that holds these bytes.
    pub fn find(&self, bytes: &[u8]) -> Option<Place> {
        let files = fs::read_dir(self.data_dir().join("state")).ok()?.flatten().map(|entry| entry.path());
        files.filter(|path| path.extension().is_some_and(|ending| ending == "sst")).find_map(|path| {
            let offset = position(&fs::read(&path).ok()?, bytes)?;
            Some(Place { inode: path.metadata().ok()?.ino(), offset, path })
        })
    }

    /// Lets a fault that [needs a table](Fault::needs_table) hit a place.
    pub fn spoil(&mut self, place: Place, fault: Fault) {
        match fault {
            Fault::FlippedBit => flip(&place),
            Fault::BadSector => self.misread(&place, 1),
            Fault::WrongRead => return self.misread(&place, 2),
            _ => panic!("{fault:?} hits no table"),
        }
        self.spoiled.push(place);
    }

    /// `fault` is a value of the enum in `bad_reads.c`.
    fn misread(&mut self, place: &Place, fault: u64) {
        let element = [place.inode, place.offset, fault].map(u64::to_ne_bytes).concat();
        // In place: the process has the file in its memory.
        let file = File::options().write(true).open(&self.bad_reads).unwrap();
        file.write_all_at(&element, (self.used_places * PLACE_BYTES) as u64).unwrap();
        self.used_places += 1;
    }

    /// Whether the store still has a table with a flipped bit or a bad sector.
    pub fn has_spoiled_table(&self) -> bool {
        self.spoiled.iter().any(|place| place.path.metadata().is_ok_and(|file| file.ino() == place.inode))
    }

    /// Whether the data directory has a file or a folder of this name.
    pub fn has(&self, name: &str) -> bool {
        self.data_dir().join(name).exists()
    }

    pub fn is_nearly_full(&self) -> bool {
        let status = rustix::fs::statvfs(&self.root).unwrap();
        status.f_bavail * status.f_frsize < DISK_BYTES / 4
    }

    fn foreign_file(&self) -> PathBuf {
        self.root.join("foreign")
    }

    pub fn fill(&self) {
        let file = File::options().create(true).append(true).open(self.foreign_file()).unwrap();
        let more = free_bytes(&self.root).saturating_sub(LAST_BYTES).max(1) as u64;
        fallocate(&file, FallocateFlags::empty(), file.metadata().unwrap().len(), more).unwrap();
    }

    pub fn has_foreign_file(&self) -> bool {
        self.foreign_file().exists()
    }

    pub fn remove_foreign_file(&self) {
        fs::remove_file(self.foreign_file()).unwrap();
    }

    /// Where a file or a folder lies while it is missing.
    pub fn hiding_place(&self, path: &Path) -> PathBuf {
        self.root.join(path.file_name().unwrap()).with_extension("missing")
    }
}

fn flip(place: &Place) {
    // A compaction may just have deleted the table. The fault is then over before it began.
    let Ok(file) = File::options().read(true).write(true).open(&place.path) else { return };
    let mut byte = [0];
    file.read_exact_at(&mut byte, place.offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], place.offset).unwrap();
}

fn position(bytes: &[u8], part: &[u8]) -> Option<u64> {
    // Tests are not optimised, and a search through `windows` would take seconds.
    // SAFETY: both pointers are valid for their lengths.
    let found = unsafe { libc::memmem(bytes.as_ptr().cast(), bytes.len(), part.as_ptr().cast(), part.len()) };
    (!found.is_null()).then(|| (found.addr() - bytes.as_ptr().addr()) as u64)
}
