//! The file of a backup that tells of the cluster's users and roles (J23). Its text is the caller's own.
//!
//! No manifest names the file, so each release reads such a backup.

use std::io::ErrorKind;

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::folder::{Folder, failed};
use crate::frame::{self, Fault};

const FILE: &str = "users.jsonl";
/// A line has so many characters of the text. JSON may need six bytes for one.
const LINE_CHARS: usize = 16 << 10;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct FirstLine {
    format: String,
    version: u64,
    /// The id of the backup.
    users_of: String,
}

/// A backup that goes on after an interruption keeps the file of its earlier run.
pub(crate) async fn write(folder: &dyn Folder, id: u64, text: &str) -> Result<()> {
    let first = FirstLine { format: frame::FORMAT.to_owned(), version: 1, users_of: frame::id_text(id) };
    let letters = Vec::from_iter(text.chars());
    let lines = letters.chunks(LINE_CHARS).map(|part| frame::line(&String::from_iter(part)));
    match folder.put(FILE, frame::encode(&first, lines).into()).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(failed(folder, FILE, &error)),
        _ => read(folder, id).await.map(drop),
    }
}

pub(crate) async fn read(folder: &dyn Folder, id: u64) -> Result<Option<String>> {
    let Some(bytes) = frame::read(folder, FILE).await? else { return Ok(None) };
    decode(&bytes, id).map(Some).map_err(|fault| fault.at(folder, FILE))
}

fn decode(bytes: &[u8], id: u64) -> std::result::Result<String, Fault> {
    let (first, others) = frame::decode(bytes)?;
    first.parse(|first: FirstLine| match first.users_of == frame::id_text(id) {
        true => Ok(()),
        false => Err("it is of another backup".to_owned()),
    })?;
    others.map(|line| line.parse(Ok::<String, String>)).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::executor::block_on;

    use super::*;
    use crate::{BackupError, MemoryFolder};

    #[test]
    fn a_text_comes_back_whole_or_is_refused() {
        let folder = MemoryFolder::default();
        assert_eq!(block_on(read(&folder, 7)).unwrap(), None);
        let text = "\"\u{1}é\n".repeat(3 * LINE_CHARS);
        block_on(write(&folder, 7, &text)).unwrap();
        block_on(write(&folder, 7, "of a later run")).unwrap();
        assert_eq!(block_on(read(&folder, 7)).unwrap(), Some(text));
        assert!(matches!(block_on(read(&folder, 8)), Err(BackupError::Damaged { .. })));
        let bytes = folder.files()[FILE].to_vec();
        for at in (0..bytes.len()).step_by(9973) {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(decode(&changed, 7).is_err() && decode(&bytes[..at], 7).is_err(), "{at}");
        }
    }
}
