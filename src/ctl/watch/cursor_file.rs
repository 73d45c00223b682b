//! The file of `--cursor-file`: one line with a cursor in hex. It is replaced whole, so a crash leaves the old cursor
//! or the new one.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use txn::watch::Cursor;
use types::range::HexKey;
use types::utf16;

use crate::ctl::CtlError;

/// More than the longest cursor in hex and in UTF-16. A larger file is not read to its end.
const MAX_BYTES: u64 = 256 << 10;

pub struct CursorFile {
    path: PathBuf,
    /// The file under that name. Its lock keeps a second command away, which would overwrite the cursor of the first.
    locked: Option<File>,
}

impl CursorFile {
    /// Gives the saved cursor too. A missing file has none.
    pub fn open(given: &Path) -> Result<(Self, Option<Cursor>), CtlError> {
        let refusal = |cause: String| CtlError::Usage(format!("the cursor file {} {cause}", given.display()));
        let unusable = |error: io::Error| refusal(format!("cannot be used: {error}"));
        // A symbolic link stays, and its target is replaced.
        let path = match fs::canonicalize(given) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let path = std::path::absolute(given).map_err(unusable)?;
                fs::metadata(path.parent().unwrap_or(&path)).map_err(unusable)?;
                return Ok((Self { path, locked: None }, None));
            }
            path => path.map_err(unusable)?,
        };
        if !path.is_file() {
            return Err(refusal("is no regular file: give a name in a directory".to_owned()));
        }
        let file = File::open(&path).map_err(unusable)?;
        // A file system without locks gives another error, and can be used.
        let locked = flock(&file, FlockOperation::NonBlockingLockExclusive);
        if locked == Err(Errno::WOULDBLOCK) {
            return Err(refusal("is in use by another watch: give each watch a file of its own".to_owned()));
        }
        let mut bytes = Vec::new();
        (&file).take(MAX_BYTES).read_to_end(&mut bytes).map_err(unusable)?;
        // An empty file is refused too: a failed copy leaves one, and a new watch would skip changes.
        let no_cursor = "has no whole cursor: restore the file, or remove it to begin a new watch";
        let cursor = parse(&bytes).ok_or_else(|| refusal(no_cursor.to_owned()))?;
        Ok((Self { path, locked: Some(file) }, Some(cursor)))
    }

    pub fn save(&mut self, cursor: &[u8]) -> io::Result<()> {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", self.path.display()));
        let line = format!("{}\n", HexKey(cursor));
        self.locked = Some(replace(&self.path, line.as_bytes(), self.locked.is_none()).map_err(named)?);
        Ok(())
    }
}

/// A missing file has no lock. So of two commands that have found none, the first save decides.
fn replace(path: &Path, bytes: &[u8], was_missing: bool) -> io::Result<File> {
    let check_owner = || {
        if was_missing && path.exists() {
            return Err(io::Error::other("another watch has made this file: give each watch a file of its own"));
        }
        Ok(())
    };
    // First: the partial file may be the other command's.
    check_owner()?;
    // One name for all runs, so that killed commands leave no pile of files.
    let mut partial = path.as_os_str().to_owned();
    partial.push(".partial");
    drop(fs::remove_file(&partial));
    let mut file = File::create_new(&partial)?;
    let _ = flock(&file, FlockOperation::NonBlockingLockExclusive);
    file.write_all(bytes)?;
    // Before the new name: after a power cut, the name must not lead to an empty file.
    file.sync_all()?;
    // Again: the other command may have renamed its partial file just before this one was made.
    check_owner()?;
    fs::rename(&partial, path)?;
    // Before the hold moves: after a power cut, the older cursor must not return.
    File::open(path.parent().unwrap_or(path))?.sync_all()?;
    Ok(file)
}

/// Editors and shells add line ends and byte order marks, and some write UTF-16.
fn parse(bytes: &[u8]) -> Option<Cursor> {
    let text = match utf16::byte_order(bytes) {
        Some(unit) => String::from_utf16(&Vec::from_iter(bytes.as_chunks().0.iter().copied().map(unit))).ok()?,
        None => String::from_utf8(bytes.to_vec()).ok()?,
    };
    text.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}').parse().ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_one_of_two_commands_gets_a_missing_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cursor");
        let [mut first, mut second] = [(); 2].map(|()| CursorFile::open(&path).unwrap().0);
        first.save(&[1]).unwrap();
        assert!(second.save(&[2]).unwrap_err().to_string().contains("another watch"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "01\n");
        first.save(&[3]).unwrap();
    }
}
