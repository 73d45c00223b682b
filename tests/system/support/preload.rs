//! Libraries in C that change what the system calls of a process do.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use super::process::Process;

const LIBRARY: &str = "library.so";

/// A library for `LD_PRELOAD`, in a directory that also holds the files by which a test controls the library.
pub struct Preload(TempDir);

impl Preload {
    /// Compiles a source below `tests/system`, with the compiler that links all Rust programs.
    pub fn compile(source: &str) -> Self {
        let preload = Self(TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
        let source = format!("{}/tests/system/{source}", env!("CARGO_MANIFEST_DIR"));
        let built =
            Command::new("cc").args(["-shared", "-fPIC", &source, "-ldl", "-o"]).arg(preload.library()).status();
        assert!(built.unwrap().success(), "{source} does not compile");
        preload
    }

    /// The path of a file beside the library.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn library(&self) -> PathBuf {
        self.file(LIBRARY)
    }

    /// Has a process load the library.
    pub fn load_into(&self, process: Process) -> Process {
        process.variable("LD_PRELOAD", self.library().to_str().unwrap())
    }
}
