//! Clocks of single stores that jump. The machine's own clocks stay as they are.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use crate::support::preload::Preload;
use crate::support::process::Process;

/// The library of `clocks.c`, and a file of offsets for each store.
pub struct Clocks(Preload);

impl Clocks {
    pub fn new() -> Self {
        Self(Preload::compile("chaos/clocks.c"))
    }

    fn offsets(&self, store: usize) -> PathBuf {
        self.0.file(&store.to_string())
    }

    /// Gives a store's process its own clocks.
    pub fn fit(&self, store: usize, process: Process) -> Process {
        std::fs::write(self.offsets(store), [0, 0]).unwrap();
        self.0.load_into(process).variable("CHAOS_CLOCKS", self.offsets(store).to_str().unwrap())
    }

    /// The clock of leases jumps ahead by more than a lease, as after a suspension. The time of day jumps ahead, or
    /// back again.
    pub fn jump(&self, store: usize, is_ahead: bool) {
        let uptime = std::fs::read(self.offsets(store)).unwrap()[1];
        // In place: the process has the file in its memory.
        let file = File::options().write(true).open(self.offsets(store)).unwrap();
        file.write_all_at(&[if is_ahead { 20 } else { 0 }, (uptime + 2).min(127)], 0).unwrap();
    }
}
