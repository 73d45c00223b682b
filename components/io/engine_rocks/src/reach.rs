//! A note beside a file that only grows: up to where the file is on disk.
//!
//! Without such a lower bound, a start cannot tell a file that has lost its end from a file that was never longer.
//! The name of a note must not begin with `LOG`: RocksDB takes such files for its own.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use types::codec::{DecodeError, Reader, Writer};

const VERSION: u8 = 1;

/// Up to where one of RocksDB's numbered files is on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reach {
    pub number: u64,
    pub bytes: u64,
}

impl Reach {
    pub(crate) fn encode(self) -> Vec<u8> {
        encode([self.number, self.bytes])
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes).map(|[number, bytes]| Self { number, bytes })
    }

    /// Reads a note. A note that a power cut left unreadable tells nothing.
    pub(crate) fn read(note: &Path) -> Option<Self> {
        Self::decode(&fs::read(note).ok()?).ok()
    }

    /// Overwrites a note in place, which needs no space. The note may reach the disk at any moment from here on, so the
    /// bytes that it counts must be there before.
    pub(crate) fn write(self, note: &Path) -> io::Result<()> {
        overwrite(note, &self.encode())
    }
}

/// Up to which of RocksDB's sequence numbers the writes are on disk. Its note has the form of a [`Reach`] of file 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SyncedWrites {
    pub sequence: u64,
}

impl SyncedWrites {
    /// As [`Reach::read`].
    pub(crate) fn read(note: &Path) -> Option<Self> {
        let [_, sequence] = decode(&fs::read(note).ok()?).ok()?;
        Some(Self { sequence })
    }

    /// As [`Reach::write`].
    pub(crate) fn write(self, note: &Path) -> io::Result<()> {
        overwrite(note, &encode([0, self.sequence]))
    }
}

fn encode([first, second]: [u64; 2]) -> Vec<u8> {
    Writer::record(VERSION).u64(first).u64(second).seal(crc32fast::hash)
}

fn decode(bytes: &[u8]) -> Result<[u64; 2], DecodeError> {
    let (_, mut reader) = Reader::open("reach", VERSION, bytes, crc32fast::hash)?;
    let numbers = [reader.u64()?, reader.u64()?];
    reader.finish()?;
    Ok(numbers)
}

fn overwrite(note: &Path, bytes: &[u8]) -> io::Result<()> {
    File::options().create(true).truncate(false).write(true).open(note)?.write_all_at(bytes, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_keeps_its_bytes() {
        let reach = Reach { number: 0x0102, bytes: 0x0304 };
        let bytes = reach.encode();
        assert_eq!(bytes[..17], *b"\x01\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\x03\x04");
        assert_eq!(Reach::decode(&bytes), Ok(reach));
    }
}
