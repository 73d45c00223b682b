//! Reads and writes past the kernel's cache, by which a store tells a bad sector from a disk that is away (H2).
//!
//! An engine's error names a file by its path, such as `/data/state/000012.sst`. So a file is *named* by an error if
//! the error's text has the file's folder and name.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

/// The folders of the engines. Each may lie on a disk of its own.
const ENGINES: [&str; 2] = ["log", "state"];

/// The file that a probe writes and removes.
const PROBE: &str = "scrub.probe";

const BLOCK_BYTES: usize = 4096;
const CHUNK_BYTES: usize = 1 << 20;

/// Reads each file that `cause` names to its end.
pub(crate) fn read_named(directory: &Path, cause: &str) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    for folder in ENGINES.into_iter().chain(["snapshots"]) {
        for path in files(directory, folder)?.iter().filter(|path| is_named(folder, path, cause)) {
            let file = open_uncached(path)?;
            let mut at = 0;
            while let count @ 1.. = file.read_at(&mut chunk, at)? {
                at += count as u64;
            }
        }
    }
    Ok(())
}

/// In each engine's folder: writes, syncs and reads a new file, and reads from an old file that `cause` does not name.
pub(crate) fn use_other_files(directory: &Path, cause: &str) -> io::Result<()> {
    let mut block = [1; BLOCK_BYTES];
    for folder in ENGINES {
        let others = files(directory, folder)?.into_iter().filter(|path| !is_named(folder, path, cause));
        let largest = others.max_by_key(|path| path.metadata().map_or(0, |found| found.len()));
        match largest.map(|path| open_uncached(&path)?.read_at(&mut block, 0)) {
            // The engine may have deleted the file meanwhile.
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let path = directory.join(folder).join(PROBE);
        let mut file = File::create(&path)?;
        file.write_all(&block)?;
        file.sync_all()?;
        open_uncached(&path)?.read_exact_at(&mut block, 0)?;
        fs::remove_file(path)?;
    }
    Ok(())
}

fn files(directory: &Path, folder: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory.join(folder)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| !path.is_dir());
    Ok(paths)
}

fn is_named(folder: &str, path: &Path, cause: &str) -> bool {
    path.file_name().is_some_and(|name| cause.contains(&format!("{folder}/{}", name.display())))
}

fn open_uncached(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    let _only_advice = fadvise(&file, 0, None, Advice::DontNeed);
    Ok(file)
}
