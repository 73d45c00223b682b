//! Encodes and decodes the stored values: locks, versions and rollbacks. `docs/internals/format.md` shows them byte by
//! byte.
//!
//! Each value begins with a byte for the version of its format. It has no checksum, because the engines have their own.
//!
//! A rollback, and a version of the kind `Lock`, change no value. Each may have a *last change*: a timestamp below its
//! own, such that no put or delete lies between the two. A reader seeks to that timestamp, so it passes any number of
//! such records at once.

use bytes::Bytes;
use types::Timestamp;
use types::codec::{DecodeError, Reader, Writer};

/// The version of the format that this module writes.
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
    /// Returns whether this kind changes the key's value.
    pub fn is_data(self) -> bool {
        matches!(self, Self::Put | Self::Delete)
    }
}

/// A transaction's lock on a key, as it is stored in the column family `lock`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// What a commit will do.
    pub kind: Kind,
    /// The transaction's primary key, not encoded. Its lock or version decides the transaction.
    pub primary: Bytes,
    /// The start timestamp of the transaction.
    pub start_ts: Timestamp,
    /// How long after `start_ts` others must leave the lock alone. Only the TTL of the primary lock counts.
    pub ttl_ms: u64,
    /// The timestamp at which a pessimistic transaction has read the key. It is zero for an optimistic transaction.
    pub for_update_ts: Timestamp,
    /// The lowest timestamp at which the lock may commit. A reader may raise (*push*) it above its own timestamp, and
    /// then need not wait. Zero means that readers cannot push it.
    pub min_commit_ts: Timestamp,
    /// How many keys the transaction writes in this region, as its client says.
    pub txn_size: u64,
    /// Whether the transaction uses async commit, and so is committed as soon as all its locks exist.
    pub is_async: bool,
    /// The transaction's other keys, not encoded. Only the primary lock of an async commit has them.
    pub secondaries: Vec<Bytes>,
    /// The new value, if it is short. A `Put` with `None` has its value in the column family `default`.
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
    /// Returns a lock with the fields of this head. Its other fields are empty.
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
    /// The start timestamp of the transaction.
    pub start_ts: Timestamp,
    /// The value, if it is short. A `Put` with `None` has its value in the column family `default`. A version of the
    /// kind `Lock` may keep its last change here.
    pub value: Option<Bytes>,
}

/// A decoded value of the column family `write`.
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
    /// Returns the bytes that are stored for this lock.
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

    /// Decodes only the head of a stored lock. That saves the copies of its secondaries and its value.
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

    /// Returns the memory that the lock's keys and value take.
    pub(crate) fn bytes(&self) -> usize {
        let secondaries: usize = self.secondaries.iter().map(|key| size_of::<Bytes>() + key.len()).sum();
        self.primary.len() + secondaries + self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Returns whether encoded bytes are a pessimistic lock.
    pub(crate) fn is_pessimistic(bytes: &[u8]) -> bool {
        matches!(open("lock", bytes), Ok((_, Kind::Pessimistic)))
    }

    /// Returns whether the lock's TTL has passed at a timestamp.
    pub fn is_expired(&self, at: Timestamp) -> bool {
        !at.is_finite() || self.start_ts.physical_ms().saturating_add(self.ttl_ms) < at.physical_ms()
    }

    /// Returns the version that a commit makes of this lock.
    pub fn to_record(&self) -> Record {
        Record { kind: self.kind, start_ts: self.start_ts, value: self.value.clone() }
    }
}

impl Record {
    /// Returns the bytes that are stored for this version.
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

    /// Decodes only the kind of a stored version. That saves the copy of its value.
    pub(crate) fn kind_of(bytes: &[u8]) -> Result<Kind, DecodeError> {
        open("version", bytes).map(|(_, kind)| kind)
    }

    /// Returns whether the version has its value in the column family `default`.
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
