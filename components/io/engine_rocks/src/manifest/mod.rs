//! Checks RocksDB's manifest before RocksDB opens it: an unfinished end is cut off, and damage is refused (D15).
//!
//! The manifest lists the tables of a database, as a log of changes. RocksDB stops reading at some kinds of damage
//! without an error, and then deletes the tables that it has not heard of. And RocksDB refuses some ends that a power
//! cut leaves.
//!
//! A disk that has lost the last changes can look exactly like a power cut. The difference: nothing relies on a change
//! before the change is on disk. So the sound part of the manifest must agree with everything else in the directory:
//! - Every file that the sound part names exists. RocksDB deletes a file only behind the change that drops the file.
//! - The sound part is as long as the [note](reach) says. The store writes the note before it relies on a flush.
//! - The log engine's write-ahead log continues where the tables end. `log::wal` checks this.
//!
//! Reading order: [`records`](crate::records), [`scan`], [`contents`], [`reach`], then this file.

mod contents;
mod reach;
mod scan;

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use engine::{EngineError, Result};
use slog::Logger;

use self::contents::Contents;
pub(crate) use self::reach::ManifestNotes;
use self::scan::{End, Scan};
use crate::error::{Engine, failed_read};
use crate::records::for_each_block;

/// RocksDB's file with the name of the manifest.
const CURRENT: &str = "CURRENT";

/// A manifest that has lost nothing, as far as its directory shows.
pub(crate) struct Manifest {
    engine: Engine,
    path: PathBuf,
    /// Where an unfinished change begins.
    unfinished: Option<u64>,
    /// The sequence number of the newest write in the tables.
    pub last_sequence: u64,
}

impl Manifest {
    /// Reads the manifest, and changes nothing. `None` when the database is yet to be made.
    ///
    /// # Errors
    /// `Corruption` when changes are missing that were on disk.
    pub(crate) fn check(engine: Engine, directory: &Path) -> Result<Option<Self>> {
        let io_error = |error| engine.file_error("open", directory, error);
        let damage = |cause: String| Err(EngineError::Corruption { engine: engine.name(), cause });
        let found = match current(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound && !is_made(directory).map_err(io_error)? => {
                return Ok(None);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            found => found.map_err(io_error)?,
        };
        let Some((number, path)) = found else {
            return damage(format!("{} is missing, or names no manifest", directory.join(CURRENT).display()));
        };
        let name = path.display();
        let mut scan = Scan::default();
        let mut contents = Contents::default();
        match for_each_block(&path, |block| scan.block(block, |change| contents.apply(change))) {
            Err(error) if error.kind() == ErrorKind::NotFound => return damage(format!("the manifest {name} is gone")),
            read => read.map_err(io_error)?,
        }
        let sound = scan.sound_bytes();
        if let End::Damaged { place } = scan.end() {
            return damage(format!("the manifest {name} is broken at byte {place}, in a way that no power cut causes"));
        }
        let Some(last_sequence) = contents.last_sequence() else {
            return damage(format!("the manifest {name} describes no database in its {sound} sound bytes"));
        };
        if let Some(lost) = reach::missing(directory, number, sound) {
            return damage(format!("the manifest {name} has lost changes: {lost}"));
        }
        for file in contents.files() {
            if !directory.join(&file).try_exists().map_err(io_error)? {
                return damage(format!("the manifest {name} has lost changes, or the file {file} was deleted"));
            }
        }
        let unfinished = (scan.end() == End::Unfinished).then_some(sound);
        Ok(Some(Self { engine, path, unfinished, last_sequence }))
    }

    /// Cuts an unfinished change off. All checks of the directory have passed, and no process has the database open.
    pub(crate) fn repair(self, logger: &Logger) -> Result<()> {
        let Self { engine, path, unfinished: Some(place), .. } = self else { return Ok(()) };
        let cut = |file: File| file.set_len(place).and_then(|()| file.sync_all());
        File::options()
            .write(true)
            .open(&path)
            .and_then(cut)
            .map_err(|error| engine.file_error("open", &path, error))?;
        slog::warn!(logger, "an unfinished change was cut off the manifest"; "engine" => engine.name(), "byte" => place);
        Ok(())
    }
}

/// Number and path of the manifest in use; `None` when `CURRENT` holds something else.
fn current(directory: &Path) -> io::Result<Option<(u64, PathBuf)>> {
    let path = directory.join(CURRENT);
    let text = fs::read(&path).map_err(|error| failed_read(&path, error))?;
    let name = std::str::from_utf8(&text).ok().and_then(|text| text.strip_suffix('\n'));
    Ok(name.and_then(|name| Some((name.strip_prefix("MANIFEST-")?.parse().ok()?, directory.join(name)))))
}

/// Whether a directory is missing, or holds no part of a database, as a mount point without its disk does. A directory
/// that cannot be read is not empty: the engine's own start reports that error.
pub fn is_empty(directory: &Path) -> bool {
    match is_made(directory) {
        Ok(is_made) => !is_made && matches!(directory.join(CURRENT).try_exists(), Ok(false)),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// Whether a database was ever opened to its end here. RocksDB notes its options last, when there are a manifest and a
/// log.
pub(crate) fn is_made(directory: &Path) -> io::Result<bool> {
    for file in directory.read_dir()? {
        let name = file?.file_name();
        let name = name.to_string_lossy();
        if name.ends_with(".sst") || name.starts_with("OPTIONS-") {
            return Ok(true);
        }
    }
    Ok(false)
}
