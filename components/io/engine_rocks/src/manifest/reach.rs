//! A lower bound for the length of the manifest, written before the store relies on a flush.
//!
//! The state engine has no write-ahead log. Without this bound, nothing in its directory would show that a flush is
//! lost.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use slog::{Logger, warn};

use super::current;
use super::scan::Scan;
use crate::format::sync_directory;
use crate::reach::Reach;
use crate::records::BLOCK_BYTES;

const FILE: &str = "REACH_MANIFEST";

/// Writes the note, while the database is in use.
pub(crate) struct ManifestNotes {
    directory: PathBuf,
    last: Mutex<Last>,
    logger: Logger,
}

#[derive(Default)]
struct Last {
    noted: Reach,
    has_failed: bool,
}

impl ManifestNotes {
    /// Begins with a note of the manifest that RocksDB has just made.
    pub(crate) fn begin(directory: &Path, logger: &Logger) -> Self {
        let notes = Self { directory: directory.to_owned(), last: Mutex::default(), logger: logger.clone() };
        notes.note();
        notes
    }

    /// Notes all changes that RocksDB has completed. After a failure, the note before this one still holds.
    pub(crate) fn note(&self) {
        let mut last = self.last.lock();
        match renew(&self.directory, last.noted) {
            Ok(noted) => *last = Last { noted, has_failed: false },
            // RocksDB has just replaced the manifest.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(_) if last.has_failed => {}
            Err(error) => {
                last.has_failed = true;
                warn!(self.logger, "the length of the manifest cannot be noted: check the disk";
                    "directory" => %self.directory.display(), "cause" => %error);
            }
        }
    }
}

fn renew(directory: &Path, noted: Reach) -> io::Result<Reach> {
    let (number, path) = current(directory)?.ok_or(ErrorKind::InvalidData)?;
    let mut file = File::open(path)?;
    let known = if number == noted.number { noted.bytes } else { 0 };
    if file.metadata()?.len() == known {
        return Ok(noted);
    }
    // RocksDB may be in the middle of a change. Only whole changes count, because a start cuts the rest off.
    let from = known - known % BLOCK_BYTES as u64;
    let mut rest = Vec::new();
    let mut scan = Scan::default();
    file.seek(SeekFrom::Start(from))?;
    file.read_to_end(&mut rest)?;
    rest.chunks(BLOCK_BYTES).for_each(|block| scan.block(block, |_| {}));
    let reach = Reach { number, bytes: known.max(from + scan.sound_bytes()) };
    file.sync_data()?;
    if number != noted.number {
        // Otherwise a power cut could bring the last manifest back beside the note of this one.
        sync_directory(directory)?;
    }
    reach.write(&directory.join(FILE)).map(|()| reach)
}

/// What the manifest with this number and so many sound bytes lacks, as far as the note tells.
pub(super) fn missing(directory: &Path, number: u64, sound: u64) -> Option<String> {
    let noted = Reach::read(&directory.join(FILE))?;
    if number < noted.number {
        Some(format!("MANIFEST-{:06} had replaced it", noted.number))
    } else if number == noted.number && sound < noted.bytes {
        Some(format!("{sound} bytes are sound, and {} or more were on disk", noted.bytes))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::fs;

    use super::*;
    use crate::records::append;

    #[test]
    fn a_change_that_is_being_written_is_not_noted() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let mut manifest = Vec::new();
        let mut noted = Reach::default();
        fs::write(directory.join("CURRENT"), "MANIFEST-000005\n").unwrap();
        for bytes in [100, 20_000, 50_000, 10] {
            let before = manifest.len();
            append(&mut manifest, &vec![7; bytes]);
            for (written, whole) in [(manifest.len() - 1, before), (manifest.len(), manifest.len())] {
                fs::write(directory.join("MANIFEST-000005"), &manifest[..written]).unwrap();
                noted = renew(directory, noted).unwrap();
                assert_eq!(Reach::read(&directory.join(FILE)), Some(Reach { number: 5, bytes: whole as u64 }));
            }
        }
        assert!(missing(directory, 5, noted.bytes - 1).is_some() && missing(directory, 4, u64::MAX).is_some());
        assert_eq!((missing(directory, 5, noted.bytes), missing(directory, 6, 0)), (None, None));
    }
}
