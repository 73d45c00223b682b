//! A disk whose power can be cut: an ext4 or XFS of which a copy can be taken at any moment, with all that was
//! written to it by then and nothing else.
//!
//! It lies in a file on an outer XFS, and that one lies in a file as well. XFS copies a file at once, by reference, and
//! holds up all writes to the file meanwhile. So a copy holds exactly the pages that the file system had sent to its
//! disk; the other pages are lost, as a machine's memory is.
//!
//! Mounts take loop devices that the kernel gives back when they are unmounted. `make power-cuts` runs the test in a
//! mount namespace of its own, so that nothing is left behind even when the test is killed.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{major, minor};
use tempfile::TempDir;

/// How large the file systems are at most. Their files have holes.
const OUTER_BYTES: u64 = 60 << 30;
const DISK_BYTES: u64 = 12 << 30;

/// Runs a command.
fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(arguments).output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}

fn text(path: &Path) -> &str {
    path.to_str().expect("paths of temporary files are text")
}

/// A mounted image.
pub struct Mounted(PathBuf);

impl Mounted {
    fn new(image: &Path, at: PathBuf) -> Result<Self, String> {
        fs::create_dir_all(&at).map_err(|error| error.to_string())?;
        run("mount", &["-o", "loop", text(image), text(&at)])?;
        Ok(Self(at))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if let Err(error) = run("umount", &[text(&self.0)]) {
            eprintln!("{error}");
        }
    }
}

/// The disk. Fields are dropped in this order.
pub struct Disk {
    mounted: Option<Mounted>,
    outer: Mounted,
    directory: TempDir,
    cuts: usize,
}

impl Disk {
    /// A disk with a file system, such as `ext4`.
    ///
    /// # Errors
    /// What this machine lacks, or does not allow.
    pub fn new(file_system: &str) -> Result<Self, String> {
        let directory = TempDir::new().map_err(|error| error.to_string())?;
        let image = |path: &Path, bytes: u64, make: &str| {
            File::create(path).and_then(|file| file.set_len(bytes)).map_err(|error| error.to_string())?;
            run(make, &["-q", text(path)])
        };
        let outer_image = directory.path().join("outer.img");
        image(&outer_image, OUTER_BYTES, "mkfs.xfs")?;
        let outer = Mounted::new(&outer_image, directory.path().join("outer"))?;
        let disk_image = outer.path().join("disk.img");
        image(&disk_image, DISK_BYTES, &format!("mkfs.{file_system}"))?;
        let mounted = Some(Mounted::new(&disk_image, directory.path().join("disk"))?);
        Ok(Self { mounted, outer, directory, cuts: 0 })
    }

    pub fn path(&self) -> &Path {
        self.mounted.as_ref().expect("the disk is there until it is taken away").path()
    }

    /// How often the file system has flushed the disk's cache.
    pub fn flushes(&self) -> u64 {
        let device = fs::metadata(self.path()).unwrap().dev();
        let counts = fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device))).unwrap();
        counts.split_whitespace().nth(15).unwrap().parse().unwrap()
    }

    /// What a power cut at this moment leaves.
    pub fn cut(&mut self) -> PathBuf {
        let cut = self.outer.path().join(format!("cut-{}.img", self.cuts));
        self.cuts += 1;
        run("cp", &["--reflink=always", text(&self.outer.path().join("disk.img")), text(&cut)])
            .unwrap_or_else(|error| panic!("{error}"));
        cut
    }

    /// Takes the disk away, which must not be in use.
    pub fn take_away(&mut self) {
        self.mounted = None;
    }

    /// Mounts what a power cut left.
    pub fn after(&self, cut: &Path) -> Mounted {
        Mounted::new(cut, self.directory.path().join("after")).unwrap_or_else(|error| panic!("{error}"))
    }
}
