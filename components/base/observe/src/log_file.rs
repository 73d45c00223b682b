//! A log file that can be moved away while the program logs into it.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The request that a log's file is opened anew by its name. Clones speak of the same file.
#[derive(Clone, Debug, Default)]
pub struct Reopen(Arc<AtomicBool>);

impl Reopen {
    /// Has the next line begin a new file where the present one was renamed or removed, as tools that rotate logs do.
    pub fn ask(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The file that lines are appended to.
pub(crate) struct LogFile {
    path: PathBuf,
    file: File,
    reopen: Reopen,
}

impl LogFile {
    pub(crate) fn open(path: PathBuf, reopen: Reopen) -> Result<Self, (PathBuf, io::Error)> {
        match append_to(&path) {
            Ok(file) => Ok(Self { path, file, reopen }),
            Err(error) => Err((path, error)),
        }
    }
}

fn append_to(path: &PathBuf) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.reopen.0.load(Ordering::Relaxed) {
            // Until the new file can be opened, lines go to the old one.
            if let Ok(file) = append_to(&self.path) {
                self.file = file;
                self.reopen.0.store(false, Ordering::Relaxed);
            }
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
