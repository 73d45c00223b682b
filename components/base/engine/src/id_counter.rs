//! The counter of ids of a cluster without a coordinator.

use bytes::Bytes;
use types::RegionDescriptor;
use types::codec::{DecodeError, Reader, Writer};

use crate::meta::META_FORMAT_VERSION;

/// The smallest unused id: all smaller ids of regions and peers are used or lost. The counter is stored under the
/// [reserved key](types::reserved).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdCounter(pub u64);

impl IdCounter {
    /// The record's bytes: version, the next id, checksum.
    pub fn encode(&self) -> Bytes {
        Writer::record(META_FORMAT_VERSION).u64(self.0).seal(crc32fast::hash).into()
    }

    /// Reads what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    /// When the record is damaged, or of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (_, mut reader) = Reader::open("id counter", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
        let next = reader.u64()?;
        reader.finish()?;
        Ok(Self(next))
    }
}

/// What stands in the counter's place once the members have asked for a hosted coordinator: the system region at its
/// birth (C3). It is version 2 of the counter's record, so no release takes ids from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedCounter {
    /// The system region with its first voters.
    pub system: RegionDescriptor,
    /// The coordinator's first records.
    pub records: Vec<(Bytes, Bytes)>,
}

impl ClosedCounter {
    const VERSION: u8 = 2;

    /// The record's bytes: version, descriptor, the number of records, their keys and values, checksum.
    pub fn encode(&self) -> Bytes {
        let head = Writer::record(Self::VERSION).descriptor(&self.system).u64(self.records.len() as u64);
        self.records
            .iter()
            .fold(head, |writer, (key, value)| writer.bytes(key).bytes(value))
            .seal(crc32fast::hash)
            .into()
    }

    /// Reads what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    /// When the record is damaged, of a newer version, or an open counter.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (version, mut reader) = Reader::open("id counter", Self::VERSION, bytes, crc32fast::hash)?;
        if version != Self::VERSION {
            return Err(reader.impossible("version", version.into()));
        }
        let system = reader.descriptor()?;
        let mut records = Vec::new();
        for _ in 0..reader.u64()? {
            records.push((Bytes::copy_from_slice(reader.bytes()?), Bytes::copy_from_slice(reader.bytes()?)));
        }
        reader.finish()?;
        Ok(Self { system, records })
    }
}
