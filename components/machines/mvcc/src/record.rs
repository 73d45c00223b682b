//! Stored values: locks and versions. `docs/internals/format.md` shows them byte by byte.
//!
//! Each begins with a version byte. The engines' own checksums protect them.
//!
//! A rollback, and a version of the kind `Lock`, change no value. Each may have a *last change*: a timestamp below its
//! own, such that no put or delete lies between the two. A reader seeks there, so it passes any number of such records
//! at once.

use bytes::Bytes;
use types::Timestamp;
use types::codec::{DecodeError, Reader, Writer};

/// The version of the records in this module.
const VERSION: u8 = 1;

/// What a transaction does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Sets the value.
    Put = 0,
    /// Removes the value.
    Delete = 1,
    /// Keeps the value, and conflicts with other writers all the same.
    Lock = 2,
    /// Holds the key before the prewrite. No version has this kind.
    Pessimistic = 3,
}

impl Kind {
    /// Whether the value changes.
    pub fn is_data(self) -> bool {
        matches!(self, Self::Put | Self::Delete)
    }
}

/// A transaction's claim to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// What a commit will do.
    pub kind: Kind,
    /// The plain key that decides the transaction.
    pub primary: Bytes,
    /// The transaction.
    pub start_ts: Timestamp,
    /// How long after `start_ts` others must leave the lock alone. Only the primary's counts.
    pub ttl_ms: u64,
    /// Zero for an optimistic transaction.
    pub for_update_ts: Timestamp,
    /// The lowest timestamp at which the lock may commit. With zero, no reader can push it.
    pub min_commit_ts: Timestamp,
    /// The client's count of its keys in the region.
    pub txn_size: u64,
    /// Whether the presence of all locks decides the transaction.
    pub is_async: bool,
    /// The other plain keys, in the primary's lock of an async commit.
    pub secondaries: Vec<Bytes>,
    /// A short value. A `Put` without one has its value in `default`.
    pub value: Option<Bytes>,
}

/// The part of a lock that says at which timestamps it can commit.
#[derive(Clone, Debug)]
pub(crate) struct LockHead {
    kind: Kind,
    pub(crate) primary: Bytes,
    pub(crate) start_ts: Timestamp,
    min_commit_ts: Timestamp,
}

impl LockHead {
    /// A lock with nothing but this head.
    pub(crate) fn to_lock(&self) -> Lock {
        Lock {
            kind: self.kind,
            primary: self.primary.clone(),
            start_ts: self.start_ts,
            ttl_ms: 0,
            for_update_ts: Timestamp::ZERO,
            min_commit_ts: self.min_commit_ts,
            txn_size: 0,
            is_async: false,
            secondaries: Vec::new(),
            value: None,
        }
    }
}

/// A committed version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// What the transaction did.
    pub kind: Kind,
    /// The transaction.
    pub start_ts: Timestamp,
    /// A short value. A `Put` without one has its value in `default`. A `Lock` may have its last change here.
    pub value: Option<Bytes>,
}

/// The value of a key in `write`.
pub(crate) enum Entry {
    /// A put or a delete.
    Data(Record),
    /// A version of the kind `Lock`.
    Lock {
        start_ts: Timestamp,
        last_change: Option<Timestamp>,
    },
    Rollback {
        last_change: Option<Timestamp>,
    },
}

impl Entry {
    pub(crate) fn encode(&self) -> Bytes {
        let bytes = |timestamp: Timestamp| Bytes::copy_from_slice(&timestamp.0.to_be_bytes());
        match *self {
            Self::Data(ref record) => record.encode(),
            Self::Lock { start_ts, last_change } => {
                Record { kind: Kind::Lock, start_ts, value: last_change.map(bytes) }.encode()
            }
            Self::Rollback { last_change } => {
                [&[VERSION], &*last_change.map(bytes).unwrap_or_default()].concat().into()
            }
        }
    }

    pub(crate) fn decode(bytes: &[u8], is_rollback: bool) -> Result<Self, DecodeError> {
        let timestamp = |bytes: &[u8]| Some(Timestamp(u64::from_be_bytes(bytes.try_into().ok()?)));
        if is_rollback {
            return Ok(Self::Rollback { last_change: bytes.strip_prefix(&[VERSION]).and_then(timestamp) });
        }
        Ok(match Record::decode(bytes)? {
            Record { kind: Kind::Lock, start_ts, value } => {
                Self::Lock { start_ts, last_change: value.as_deref().and_then(timestamp) }
            }
            record => Self::Data(record),
        })
    }

    pub(crate) fn last_change(&self) -> Option<Timestamp> {
        match *self {
            Self::Data(_) => None,
            Self::Lock { last_change, .. } | Self::Rollback { last_change } => last_change,
        }
    }

    pub(crate) fn with_last_change(mut self, timestamp: Timestamp) -> Self {
        if let Self::Lock { last_change, .. } | Self::Rollback { last_change } = &mut self {
            *last_change = Some(timestamp);
        }
        self
    }
}

impl Lock {
    /// The stored bytes.
    pub fn encode(&self) -> Bytes {
        let writer =
            Writer::record(VERSION).u8(self.kind as u8).u8(self.is_async.into()).u64(self.start_ts.0).u64(self.ttl_ms);
        let writer = writer.u64(self.for_update_ts.0).u64(self.min_commit_ts.0).u64(self.txn_size).bytes(&self.primary);
        let writer =
            self.secondaries.iter().fold(writer.u32(self.secondaries.len() as u32), |writer, key| writer.bytes(key));
        with_value(writer, self.value.as_deref())
    }

    /// Reads what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    /// When the bytes are no lock of a known version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (mut reader, kind) = open("lock", bytes)?;
        let is_async = flag(&mut reader, "async")?;
        let start_ts = Timestamp(reader.u64()?);
        let ttl_ms = reader.u64()?;
        let for_update_ts = Timestamp(reader.u64()?);
        let min_commit_ts = Timestamp(reader.u64()?);
        let txn_size = reader.u64()?;
        let primary = Bytes::copy_from_slice(reader.bytes()?);
        let secondaries =
            (0..reader.u32()?).map(|_| reader.bytes().map(Bytes::copy_from_slice)).collect::<Result<_, _>>()?;
        Ok(Self {
            kind,
            primary,
            start_ts,
            ttl_ms,
            for_update_ts,
            min_commit_ts,
            txn_size,
            is_async,
            secondaries,
            value: value(reader)?,
        })
    }

    /// The head of a stored lock, without a copy of its secondaries and its value.
    pub(crate) fn head(bytes: &[u8]) -> Result<LockHead, DecodeError> {
        let (mut reader, kind) = open("lock", bytes)?;
        let _is_async = reader.u8()?;
        let start_ts = Timestamp(reader.u64()?);
        let _ttl_ms = reader.u64()?;
        let _for_update_ts = reader.u64()?;
        let min_commit_ts = Timestamp(reader.u64()?);
        let _txn_size = reader.u64()?;
        Ok(LockHead { kind, primary: Bytes::copy_from_slice(reader.bytes()?), start_ts, min_commit_ts })
    }

    /// The bytes of the lock's keys and value in memory.
    pub(crate) fn bytes(&self) -> usize {
        let secondaries: usize = self.secondaries.iter().map(|key| size_of::<Bytes>() + key.len()).sum();
        self.primary.len() + secondaries + self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Whether encoded bytes are a pessimistic lock.
    pub(crate) fn is_pessimistic(bytes: &[u8]) -> bool {
        matches!(open("lock", bytes), Ok((_, Kind::Pessimistic)))
    }

    /// Whether the lock's time was over at a timestamp.
    pub fn is_expired(&self, at: Timestamp) -> bool {
        !at.is_finite() || self.start_ts.physical_ms().saturating_add(self.ttl_ms) < at.physical_ms()
    }

    /// The version that a commit makes of this lock.
    pub fn to_record(&self) -> Record {
        Record { kind: self.kind, start_ts: self.start_ts, value: self.value.clone() }
    }
}

impl Record {
    /// The stored bytes.
    pub fn encode(&self) -> Bytes {
        with_value(Writer::record(VERSION).u8(self.kind as u8).u64(self.start_ts.0), self.value.as_deref())
    }

    /// Reads what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    /// When the bytes are no version of a key.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        match open("version", bytes)? {
            (reader, Kind::Pessimistic) => Err(reader.impossible("kind", Kind::Pessimistic as u64)),
            (mut reader, kind) => Ok(Self { kind, start_ts: Timestamp(reader.u64()?), value: value(reader)? }),
        }
    }

    /// The kind of a stored version, without a copy of its value.
    pub(crate) fn kind_of(bytes: &[u8]) -> Result<Kind, DecodeError> {
        open("version", bytes).map(|(_, kind)| kind)
    }

    /// Whether the version has a value in `default`.
    pub fn has_long_value(&self) -> bool {
        self.kind == Kind::Put && self.value.is_none()
    }
}

fn with_value(writer: Writer, value: Option<&[u8]>) -> Bytes {
    let mut bytes = writer.u8(value.is_some().into()).into_bytes();
    bytes.extend_from_slice(value.unwrap_or_default());
    bytes.into()
}

fn open<'a>(record: &'static str, bytes: &'a [u8]) -> Result<(Reader<'a>, Kind), DecodeError> {
    let mut reader = Reader::raw(record, bytes);
    let version = reader.u8()?;
    if version != VERSION {
        return Err(DecodeError::Version { record, version, supported: VERSION });
    }
    let number = reader.u8()?;
    match [Kind::Put, Kind::Delete, Kind::Lock, Kind::Pessimistic].get(usize::from(number)) {
        Some(kind) => Ok((reader, *kind)),
        None => Err(reader.impossible("kind", number.into())),
    }
}

fn flag(reader: &mut Reader<'_>, field: &'static str) -> Result<bool, DecodeError> {
    match reader.u8()? {
        number @ (0 | 1) => Ok(number == 1),
        number => Err(reader.impossible(field, number.into())),
    }
}

fn value(mut reader: Reader<'_>) -> Result<Option<Bytes>, DecodeError> {
    let value = flag(&mut reader, "has value")?.then(|| Bytes::copy_from_slice(reader.rest()));
    reader.finish().map(|()| value)
}
