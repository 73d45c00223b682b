//! The mark before the operations of each write. A start needs it if the log has a broken write.
//!
//! RocksDB keeps a mark only in its write-ahead log. The bytes are a record of a RocksDB batch:
//! `03 | 0c | database: u32 | synced: u64`.

/// A write's note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// Tells the database's own log from another log that lies in the database as a value.
    pub database: u32,
    /// Up to which sequence number, included, everything was on disk before the write began.
    pub synced: u64,
}

const TAG: u8 = 0x3;
const FIELDS_BYTES: u8 = 12;

impl Mark {
    /// How long the bytes are.
    pub(crate) const BYTES: usize = 2 + FIELDS_BYTES as usize;

    /// The record's bytes.
    pub(crate) fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [TAG; Self::BYTES];
        bytes[1] = FIELDS_BYTES;
        bytes[2..6].copy_from_slice(&self.database.to_be_bytes());
        bytes[6..].copy_from_slice(&self.synced.to_be_bytes());
        bytes
    }

    /// Reads the note that bytes begin with; `None` where there is none, as in what older builds wrote.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let [TAG, FIELDS_BYTES, d0, d1, d2, d3, synced @ ..] = *bytes.first_chunk::<{ Self::BYTES }>()? else {
            return None;
        };
        Some(Self { database: u32::from_be_bytes([d0, d1, d2, d3]), synced: u64::from_be_bytes(synced) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_keeps_its_bytes() {
        let mark = Mark { database: 0x0a0b, synced: 0x0102 };
        assert_eq!(mark.encode(), *b"\x03\x0c\0\0\x0a\x0b\0\0\0\0\0\0\x01\x02");
        assert_eq!(Mark::decode(&[&mark.encode()[..], b"more"].concat()), Some(mark));
        for other in [&b""[..], &mark.encode()[..13], &[1; 14], &[3; 14]] {
            assert_eq!(Mark::decode(other), None, "{other:?}");
        }
    }
}
