//! The check of one blob file (D20). RocksDB has no call for that.
//!
//! A file has a header, records and a footer. Numbers are little-endian, and checksums are masked CRC-32C.
//!
//! | part | bytes |
//! |---|---|
//! | header | magic: 4, version: 4, column family: 4, flags: 1, compression: 1, zeros: 16 |
//! | record | length of the key: 8, of the value: 8, unused: 8, checksum of these: 4, of the rest: 4, key, value |
//! | footer | magic: 4, count of records: 8, unused: 16, checksum of these: 4 |

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use engine::Result;
use rocksdb::{DB, DEFAULT_COLUMN_FAMILY_NAME, properties};

use super::damaged;
use crate::error::Engine;
use crate::records::checksum;

pub(super) const SUFFIX: &str = ".blob";

/// The header has no checksum. These are its bytes before the compression, in a file of the family `default`.
const HEADER_START: [u8; 13] = *b"\x37\x8f\x24\0\x01\0\0\0\0\0\0\0\0";
const HEADER_BYTES: u64 = 30;

/// The size of a record's head, and of the footer.
const HEAD_BYTES: u64 = 32;

/// The finished blob files that are in use.
pub(super) fn names(db: &DB) -> std::result::Result<Vec<String>, rocksdb::Error> {
    let Some(family) = db.cf_handle(DEFAULT_COLUMN_FAMILY_NAME) else { return Ok(Vec::new()) };
    let text = db.property_value_cf(family, properties::SSTABLES)?.unwrap_or_default();
    let numbers = text.lines().filter_map(|line| line.strip_prefix("blob_file_number: ")?.split(' ').next());
    Ok(numbers.map(|number| format!("{number:0>6}{SUFFIX}")).collect())
}

pub(super) fn verify(file: File, path: &Path) -> Result<()> {
    let failed = |error| Engine::State.file_error("read", path, error);
    let bytes = file.metadata().map_err(failed)?.len();
    match first_damage(BufReader::new(file), bytes).map_err(failed)? {
        None => Ok(()),
        Some(at) => Err(damaged(Engine::State, format!("checksum mismatch in {} offset {at}", path.display()))),
    }
}

/// The place of the first part of a file that is not as it was written.
fn first_damage(mut file: impl Read, bytes: u64) -> std::io::Result<Option<u64>> {
    let mut take = |count: u64| {
        let mut part = vec![0; count as usize];
        file.read_exact(&mut part).map(|()| part)
    };
    let matches = |part: &[u8], sum: &[u8]| checksum(part).to_le_bytes() == sum;
    let Some(footer_at) = bytes.checked_sub(HEAD_BYTES).filter(|at| *at >= HEADER_BYTES) else { return Ok(Some(0)) };
    let header = take(HEADER_BYTES)?;
    if !header.starts_with(&HEADER_START) || !header.ends_with(&[0; 16]) {
        return Ok(Some(0));
    }
    let mut at = HEADER_BYTES;
    while at < footer_at {
        let head = take(HEAD_BYTES)?;
        let lengths = head.as_chunks::<8>().0[..2].iter().map(|length| u64::from_le_bytes(*length));
        let body = lengths.fold(0, u64::saturating_add);
        let end = body.saturating_add(at + HEAD_BYTES);
        // The head first: a damaged length must not ask for memory.
        if !matches(&head[..24], &head[24..28]) || end > footer_at || !matches(&take(body)?, &head[28..]) {
            return Ok(Some(at));
        }
        at = end;
    }
    let footer = take(HEAD_BYTES)?;
    Ok((!matches(&footer[..28], &footer[28..])).then_some(footer_at))
}
