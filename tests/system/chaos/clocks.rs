//! Clocks of single stores that jump. The machine's own clocks stay as they are.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::support::process::Process;

/// The library of `clocks.c`, and a file of offsets for each store.
pub struct Clocks(TempDir);

impl Clocks {
    /// Compiles the library, with the compiler that links all Rust programs.
    pub fn new() -> Self {
        let clocks = Self(TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/chaos/clocks.c");
        let built = Command::new("cc").args(["-shared", "-fPIC", source, "-ldl", "-o"]).arg(clocks.library()).status();
        assert!(built.unwrap().success(), "{source} does not compile");
        clocks
    }

    fn library(&self) -> PathBuf {
        self.0.path().join("clocks.so")
    }

    fn offsets(&self, store: usize) -> PathBuf {
        self.0.path().join(store.to_string())
    }

    /// Gives a store's process its own clocks.
    pub fn fit(&self, store: usize, process: Process) -> Process {
        std::fs::write(self.offsets(store), [0, 0]).unwrap();
        let process = process.variable("LD_PRELOAD", self.library().to_str().unwrap());
        process.variable("CHAOS_CLOCKS", self.offsets(store).to_str().unwrap())
    }

    /// The clock of leases jumps ahead by more than a lease, as after a suspension. The time of day jumps ahead, or back again.
    pub fn jump(&self, store: usize, is_ahead: bool) {
        let uptime = std::fs::read(self.offsets(store)).unwrap()[1];
        // In place: the process has the file in its memory.
        let file = File::options().write(true).open(self.offsets(store)).unwrap();
        file.write_all_at(&[if is_ahead { 20 } else { 0 }, (uptime + 2).min(127)], 0).unwrap();
    }
}
