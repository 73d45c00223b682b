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
        Writer::record(VERSION).u64(self.number).u64(self.bytes).seal(crc32fast::hash)
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (_, mut reader) = Reader::open("reach", VERSION, bytes, crc32fast::hash)?;
        let reach = Self { number: reader.u64()?, bytes: reader.u64()? };
        reader.finish()?;
        Ok(reach)
    }

    /// Reads a note. A note that a power cut left unreadable tells nothing.
    pub(crate) fn read(note: &Path) -> Option<Self> {
        Self::decode(&fs::read(note).ok()?).ok()
    }

    /// Overwrites a note in place, which needs no space. The note may reach the disk at any moment from here on, so the
    /// bytes that it counts must be there before.
    pub(crate) fn write(self, note: &Path) -> io::Result<()> {
        File::options().create(true).truncate(false).write(true).open(note)?.write_all_at(&self.encode(), 0)
    }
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
