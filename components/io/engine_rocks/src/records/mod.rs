//! The records that RocksDB's logs are made of: write-ahead logs and manifests.
//!
//! The file is a row of blocks of 32 KiB. A block holds records, each behind a header of `checksum: u32 | length: u16 |
//! type: u8`, little-endian; less than a header's space at its end is left empty. The checksum is a masked CRC-32C of
//! the type and what follows. A write that does not fit into its block goes on in the next one, as the first thing
//! there.

mod crc32c;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::error::failed_read;

use self::crc32c::{bits_behind, crc32c};

pub(crate) const BLOCK_BYTES: usize = 32 << 10;
pub(crate) const HEADER_BYTES: usize = 7;
/// Where the length stands in a header, and the type, with which the checksummed bytes begin.
const LENGTH_AT: usize = 4;
const TYPE_AT: usize = 6;
/// What a disk writes whole or not at all.
const SECTOR_BYTES: usize = 512;

/// Which part of a write a record holds. The kinds that only recycled files have are none of them (D15).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Whole,
    First,
    Middle,
    Last,
}

impl Part {
    pub(crate) const fn is_beginning(self) -> bool {
        matches!(self, Self::Whole | Self::First)
    }

    pub(crate) const fn is_end(self) -> bool {
        matches!(self, Self::Whole | Self::Last)
    }

    const fn of(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Whole),
            2 => Some(Self::First),
            3 => Some(Self::Middle),
            4 => Some(Self::Last),
            _ => None,
        }
    }
}

/// Reads a file block by block. All but the last one are full.
pub(crate) fn for_each_block(path: &Path, mut take: impl FnMut(&[u8])) -> io::Result<()> {
    let failed = |error| failed_read(path, error);
    let mut file = File::open(path).map_err(failed)?;
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    loop {
        block.clear();
        file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block).map_err(failed)?;
        take(&block);
        if block.len() < BLOCK_BYTES {
            return Ok(());
        }
    }
}

/// The record at a place of a block; `None` where there is none that fits its checksum.
pub(crate) fn sound_record(block: &[u8], at: usize) -> Option<(Part, &[u8])> {
    let (part, body) = likely_record(block, at)?;
    let header = Header::at(block, at)?;
    (header.checksum == checksum(&block[at + TYPE_AT..][..=body.len()])).then_some((part, body))
}

/// The same, of which only the header was looked at.
fn likely_record(block: &[u8], at: usize) -> Option<(Part, &[u8])> {
    let header = Header::at(block, at)?;
    let body = block.get(at + HEADER_BYTES..)?.get(..header.length)?;
    Some((Part::of(header.number)?, body))
}

/// The first place, from one on, where a write begins whose operations `is_likely` takes for some. Data can look like
/// it.
pub(crate) fn next_beginning(block: &[u8], from: usize, is_likely: impl Fn(&[u8]) -> bool) -> Option<usize> {
    (from..block.len()).find(|at| {
        let is_first_of_several = |body: &[u8]| at + HEADER_BYTES + body.len() == BLOCK_BYTES;
        let looks_so = match likely_record(block, *at) {
            Some((Part::Whole, body)) => is_likely(body),
            Some((Part::First, body)) => is_first_of_several(body) && is_likely(body),
            _ => false,
        };
        looks_so && sound_record(block, *at).is_some()
    })
}

/// Whether a single bit is wrong with the record at a place, in its header or in its data. Of a write that a power cut
/// left unfinished, whole sectors are missing, or what came last in one: they read as zeros to their ends.
pub(crate) fn has_flipped_bit(block: &[u8], at: usize) -> bool {
    let rest_of_sector = |byte: usize| &block[byte..block.len().min((byte / SECTOR_BYTES + 1) * SECTOR_BYTES)];
    flipped_bit(block, at).is_some_and(|byte| rest_of_sector(byte).iter().any(|byte| *byte != 0))
}

/// Whether a power cut explains the broken record at a place: the file ends within the record, or one of its sectors
/// ends in zeros.
pub(crate) fn is_torn(block: &[u8], at: usize) -> bool {
    let Some(header) = Header::at(block, at) else { return true };
    let claimed = at + HEADER_BYTES + header.length;
    // A header that is neither a record's nor partly missing says nothing about the record's length.
    let is_header = Part::of(header.number).is_some() && claimed <= BLOCK_BYTES;
    let end = if is_header { claimed } else { at + HEADER_BYTES };
    let ends_in_zeros = |sector: usize| {
        let behind = block.len().min((sector + 1) * SECTOR_BYTES);
        block[end.min(behind) - 1..behind].iter().all(|byte| *byte == 0)
    };
    end > block.len() || (at / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES)).any(ends_in_zeros)
}

/// The place of the byte in which a single bit makes the record at a place unsound.
fn flipped_bit(block: &[u8], at: usize) -> Option<usize> {
    let header = Header::at(block, at)?;
    let checksum_of = |length: usize| Some(crc32c(block.get(at + TYPE_AT..)?.get(..=length)?));
    let has_length = |length: usize| checksum_of(length).map(masked) == Some(header.checksum);
    if let Some(bit) = (0..16).find(|bit| has_length(header.length ^ 1 << bit)) {
        return Some(at + LENGTH_AT + bit / 8);
    }
    let found = checksum_of(header.length)?;
    let of_checksum = masked(found) ^ header.checksum;
    if of_checksum.is_power_of_two() {
        return Some(at + of_checksum.trailing_zeros() as usize / 8);
    }
    let behind = bits_behind(found ^ unmasked(header.checksum), 1 + header.length)?;
    Some(at + TYPE_AT + header.length - behind / 8)
}

struct Header {
    checksum: u32,
    length: usize,
    number: u8,
}

impl Header {
    fn at(block: &[u8], at: usize) -> Option<Self> {
        let [c0, c1, c2, c3, l0, l1, number] = *block.get(at..)?.first_chunk::<HEADER_BYTES>()?;
        let length = usize::from(u16::from_le_bytes([l0, l1]));
        Some(Self { checksum: u32::from_le_bytes([c0, c1, c2, c3]), length, number })
    }
}

const MASK: u32 = 0xa282_ead8;

/// The checksum of some bytes, as RocksDB stores it.
pub(crate) fn checksum(bytes: &[u8]) -> u32 {
    masked(crc32c(bytes))
}

/// The checksum of data that itself holds checksums is kept in another form than they are.
const fn masked(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(MASK)
}

const fn unmasked(checksum: u32) -> u32 {
    checksum.wrapping_sub(MASK).rotate_left(15)
}

/// Appends a write to a log as RocksDB does.
#[cfg(test)]
pub(crate) fn append(log: &mut Vec<u8>, mut write: &[u8]) {
    let mut number_of = [1, 2];
    loop {
        let left = BLOCK_BYTES - log.len() % BLOCK_BYTES;
        if left < HEADER_BYTES {
            log.resize(log.len() + left, 0);
            continue;
        }
        let (body, rest) = write.split_at(write.len().min(left - HEADER_BYTES));
        let typed = [&[number_of[usize::from(!rest.is_empty())]], body].concat();
        log.extend_from_slice(&masked(crc32c(&typed)).to_le_bytes());
        log.extend_from_slice(&(body.len() as u16).to_le_bytes());
        log.extend_from_slice(&typed);
        (write, number_of) = (rest, [4, 3]);
        if rest.is_empty() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(writes: &[&[u8]]) -> Vec<u8> {
        let mut log = Vec::new();
        writes.iter().for_each(|write| append(&mut log, write));
        log
    }

    #[test]
    fn records_are_read_back() {
        let long = vec![7; BLOCK_BYTES];
        let log = log(&[b"one", b"", &long]);
        assert_eq!(sound_record(&log, 0), Some((Part::Whole, &b"one"[..])));
        assert_eq!(sound_record(&log, 10), Some((Part::Whole, &b""[..])));
        let (part, first) = sound_record(&log[..BLOCK_BYTES], 17).expect("the long one begins there");
        assert_eq!((part, first.len()), (Part::First, BLOCK_BYTES - 24));
        let (part, last) = sound_record(&log[BLOCK_BYTES..], 0).expect("and ends in the next block");
        assert_eq!((part, last.len()), (Part::Last, 24));
        assert_eq!(sound_record(&log, 1), None);
        assert_eq!(next_beginning(&log[..BLOCK_BYTES], 1, |body| !body.is_empty()), Some(17));
    }

    #[test]
    fn every_flipped_bit_is_told_from_what_is_missing() {
        let sound = log(&[b"the first write", b"another"]);
        for bit in 0..8 * 22 {
            let mut log = sound.clone();
            log[bit / 8] ^= 1 << (bit % 8);
            assert!(sound_record(&log, 0).is_none() && has_flipped_bit(&log, 0), "bit {bit}");
        }
        for missing in 1..22 {
            let mut log = sound.clone();
            log[22 - missing..].fill(0);
            assert!(sound_record(&log, 0).is_none() && !has_flipped_bit(&log, 0), "{missing} zeros");
            assert!(!has_flipped_bit(&log[..22 - missing], 0), "{missing} bytes less");
        }
        let mut log = log(&[b"with one bit behind it: \x01"]);
        log.truncate(log.len() - 1);
        log.push(0);
        assert!(!has_flipped_bit(&log, 0));
        assert!(!has_flipped_bit(&[0; BLOCK_BYTES], 0));
    }
}
