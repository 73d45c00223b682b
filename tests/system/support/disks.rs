//! Disks that are slow, hang, or are small.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::preload::Preload;
use super::process::Process;

/// The library of `slow_disk.c`, and a file with the delay of each store.
pub struct SlowDisks(Preload);

impl SlowDisks {
    pub fn new() -> Self {
        Self(Preload::compile("support/slow_disk.c"))
    }

    /// Gives a store's process a disk that can become slow.
    pub fn fit(&self, store: usize, process: Process) -> Process {
        self.0.load_into(process).variable("SLOW_DISK", self.0.file(&store.to_string()).to_str().unwrap())
    }

    /// Sets the time of each sync, also of those that have begun.
    pub fn delay(&self, store: usize, by: Duration) {
        File::create(self.0.file(&store.to_string())).unwrap().set_len(by.as_millis() as u64).unwrap();
    }
}

/// Mounts a file system in memory at a new directory. Call [`enter_namespace`] first.
pub fn mount_small(disk: &Path, bytes: u64) {
    fs::create_dir(disk).unwrap();
    mount(&["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs", &disk.to_string_lossy()]).unwrap();
}

/// Gives the calling thread and its later children a mount namespace. No other process sees their mounts.
pub fn enter_namespace() -> io::Result<()> {
    // SAFETY: a plain system call that concerns the calling thread alone.
    if unsafe { libc::unshare(libc::CLONE_NEWNS) } != 0 {
        return Err(io::Error::last_os_error());
    }
    mount(&["--make-rprivate", "/"])
}

fn mount(arguments: &[&str]) -> io::Result<()> {
    let output = Command::new("mount").args(arguments).output()?;
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    if output.status.success() { Ok(()) } else { Err(io::Error::other(said)) }
}

/// The bytes that a disk still takes.
pub fn free_bytes(disk: &Path) -> usize {
    let output = Command::new("df").args(["--output=avail", "-B1"]).arg(disk).output().unwrap();
    String::from_utf8(output.stdout).unwrap().split_whitespace().last().unwrap().parse().unwrap()
}
