//! The position of a watch, and its encoding as a cursor. `docs/internals/format.md` describes the bytes.
//!
//! A watch normally delivers changes in the order of (commit timestamp, key). A *point* is a place in this order. A
//! *mark* is a point after all keys of its timestamp: a resolved ts. A watch can also scan its range in key order,
//! either for the initial snapshot or for a *window*, which is all changes between a point and a later mark.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use crc32fast::hash as checksum;
use types::codec::{DecodeError, Reader, Writer};
use types::range::{HexKey, copied};
use types::{ClusterId, KeyRange, Timestamp};

use crate::error::WatchError;

const VERSION: u8 = 1;
/// The format version of a cursor that includes the cluster's birth timestamp.
const BIRTH_VERSION: u8 = 2;
/// The longest bound of a watched range. A bound may be the successor of the longest key, which has one more byte.
pub(super) const MAX_BOUND_BYTES: usize = mvcc::MAX_KEY_BYTES + 1;
/// The longest encoded cursor. It has at most four keys: the two bounds, the key of its point, and that of its scan.
const MAX_CURSOR_BYTES: usize = 4 * MAX_BOUND_BYTES + 72;

/// The position of a watch. [`Start::Resume`](super::Start::Resume) continues from there, at any store of the cluster.
///
/// Save it as [bytes](Self::to_bytes), or as the text of `to_string`, which `parse` reads. Later releases read both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub(super) cluster: ClusterId,
    /// The cluster's *birth*: a timestamp just below its first one, which tells two clusters with the same id apart
    /// (W21). Zero unless a program has chosen the cluster's id.
    pub(super) birth: Timestamp,
    pub(super) range: KeyRange,
    pub(super) position: Position,
}

/// A place in the order of (commit timestamp, key). All changes up to and including this place have been delivered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Point {
    pub(super) commit: Timestamp,
    pub(super) keys: Keys,
}

/// Which changes of one commit timestamp have been delivered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Keys {
    UpTo(Bytes),
    All,
}

/// How much a watch has delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The watch has delivered all changes up to this point.
    At(Point),
    /// The watch has delivered all changes up to the scan's `after`, and the first part of the scan.
    Scanning(Scan),
}

/// The progress of a scan in key order, which reads a window (W15) or the initial snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scan {
    /// A window has the changes after this point, up to `until`. For a snapshot, this point is the mark at `until`.
    pub(super) after: Point,
    pub(super) until: Timestamp,
    pub(super) is_snapshot: bool,
    /// The key at which the scan continues. All smaller keys have been delivered.
    pub(super) next_key: Bytes,
    /// The versions of `next_key` have been delivered up to this timestamp.
    pub(super) next_key_done: Timestamp,
}

impl Point {
    pub(super) const fn mark(commit: Timestamp) -> Self {
        Self { commit, keys: Keys::All }
    }

    pub(super) fn of(change: &proto::txn::Change) -> Self {
        Self { commit: Timestamp(change.commit_ts), keys: Keys::UpTo(change.key.clone()) }
    }

    pub(super) fn key(&self) -> Option<Bytes> {
        if let Keys::UpTo(key) = &self.keys { Some(key.clone()) } else { None }
    }

    /// Returns the largest timestamp whose changes have all been delivered at this point.
    pub(super) fn whole(&self) -> Timestamp {
        Timestamp(self.commit.0.saturating_sub((self.keys != Keys::All).into()))
    }
}

impl Scan {
    pub(super) fn window(range: &KeyRange, after: Point, until: Timestamp) -> Self {
        Self { after, until, is_snapshot: false, next_key: range.start.clone(), next_key_done: Timestamp::ZERO }
    }

    pub(super) fn snapshot(range: &KeyRange, at: Timestamp) -> Self {
        Self { is_snapshot: true, ..Self::window(range, Point::mark(at), at) }
    }
}

impl Position {
    /// Returns the resolved ts, if this position lies exactly after all changes of a timestamp.
    pub(super) fn mark(&self) -> Option<Timestamp> {
        if let Self::At(Point { commit, keys: Keys::All }) = self { Some(*commit) } else { None }
    }

    /// Returns the largest timestamp that the position contains.
    pub(super) fn newest(&self) -> Timestamp {
        match self {
            Self::At(point) => point.commit,
            Self::Scanning(scan) => scan.until,
        }
    }

    /// Returns the point up to which all changes have been delivered.
    pub(super) fn point(&self) -> &Point {
        let (Self::At(point) | Self::Scanning(Scan { after: point, .. })) = self;
        point
    }
}

impl Cursor {
    /// The cluster of the watch.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The range of the watch.
    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    /// Returns the timestamp from which the cursor needs the old versions. A [hold](super::Hold), which is a named
    /// service GC safe point, keeps the cursor valid if it is set at this timestamp.
    pub fn timestamp(&self) -> Timestamp {
        self.position.point().whole()
    }

    /// Returns whether the watch has delivered all changes up to the cursor's [timestamp](Self::timestamp), and no
    /// others.
    pub fn is_mark(&self) -> bool {
        self.position.mark().is_some()
    }

    /// Encodes the cursor. The bytes have a checksum. They are not encrypted, so they reveal the watched range and up
    /// to two keys.
    pub fn to_bytes(&self) -> Bytes {
        let Point { commit, keys } = self.position.point();
        let writer = match self.birth {
            Timestamp::ZERO => Writer::record(VERSION),
            birth => Writer::record(BIRTH_VERSION).u64(birth.0),
        };
        let writer = writer.u64(self.cluster.0).bytes(&self.range.start).bytes(&self.range.end);
        let writer = match keys {
            Keys::All => writer.u64(commit.0).u8(0),
            Keys::UpTo(key) => writer.u64(commit.0).u8(1).bytes(key),
        };
        let writer = match &self.position {
            Position::At(_) => writer.u8(0),
            Position::Scanning(scan) => {
                let writer = writer.u8(1 + u8::from(scan.is_snapshot)).u64(scan.until.0);
                writer.bytes(&scan.next_key).u64(scan.next_key_done.0)
            }
        };
        writer.seal(checksum).into()
    }

    /// Reads the result of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// `Invalid`, when the bytes are damaged, or come from a later release.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WatchError> {
        if bytes.len() > MAX_CURSOR_BYTES {
            return Err(damaged(format_args!("it has more than {MAX_CURSOR_BYTES} bytes")));
        }
        let cursor = Self::decode(bytes).map_err(damaged)?;
        if cursor.makes_sense() { Ok(cursor) } else { Err(damaged("its fields contradict each other")) }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (version, mut reader) = Reader::open("cursor", BIRTH_VERSION, bytes, checksum)?;
        let birth = if version == BIRTH_VERSION { Timestamp(reader.u64()?) } else { Timestamp::ZERO };
        if version == BIRTH_VERSION && birth == Timestamp::ZERO {
            return Err(reader.impossible("birth", 0));
        }
        let cluster = ClusterId(reader.u64()?);
        let range = KeyRange::new(copied(reader.bytes()?), copied(reader.bytes()?));
        let commit = Timestamp(reader.u64()?);
        let keys = match reader.u8()? {
            0 => Keys::All,
            1 => Keys::UpTo(copied(reader.bytes()?)),
            other => return Err(reader.impossible("kind of point", other.into())),
        };
        let after = Point { commit, keys };
        let position = match reader.u8()? {
            0 => Position::At(after),
            kind @ (1 | 2) => Position::Scanning(Scan {
                after,
                is_snapshot: kind == 2,
                until: Timestamp(reader.u64()?),
                next_key: copied(reader.bytes()?),
                next_key_done: Timestamp(reader.u64()?),
            }),
            other => return Err(reader.impossible("kind of position", other.into())),
        };
        reader.finish()?;
        Ok(Self { cluster, birth, range, position })
    }

    fn makes_sense(&self) -> bool {
        let point = self.position.point();
        let has_sound_scan = match &self.position {
            Position::At(_) => true,
            Position::Scanning(scan) => {
                let end = Point::mark(scan.until);
                let is_ordered = if scan.is_snapshot { *point == end } else { *point < end };
                is_ordered && scan.next_key_done <= scan.until && self.range.contains(&scan.next_key)
            }
        };
        let has_sound_point = point.key().is_none_or(|key| self.range.contains(&key));
        !self.range.is_empty() && self.position.newest().is_finite() && has_sound_point && has_sound_scan
    }
}

/// Writes the cursor's bytes as hex digits.
impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HexKey(&self.to_bytes()).fmt(f)
    }
}

impl FromStr for Cursor {
    type Err = WatchError;

    fn from_str(text: &str) -> Result<Self, WatchError> {
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let (pairs, rest) = text.trim().as_bytes().as_chunks::<2>();
        let bytes: Option<Vec<u8>> =
            pairs.iter().map(|[high, low]| Some((digit(*high)? << 4 | digit(*low)?) as u8)).collect();
        match bytes {
            Some(bytes) if rest.is_empty() => Self::from_bytes(&bytes),
            _ => Err(damaged("it is not pairs of hex digits")),
        }
    }
}

fn damaged(cause: impl fmt::Display) -> WatchError {
    WatchError::invalid(format!(
        "this is no cursor: {cause}; use the cursor of a batch, or begin again with a snapshot"
    ))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests {
    use types::seed::Rng;

    use super::*;

    fn random_cursor(rng: &mut Rng) -> Cursor {
        let mut key =
            |first: u8| Bytes::from_iter([first].into_iter().chain((0..rng.below(5)).map(|_| rng.next_u64() as u8)));
        let [start, inside, next_key, end] = [1, 2, 3, 4].map(&mut key);
        let range = if rng.one_in(3) { KeyRange::all() } else { KeyRange::new(start, end) };
        let commit = Timestamp(rng.next_u64() >> (2 + rng.below(62)));
        let after = Point { commit, keys: if rng.one_in(2) { Keys::All } else { Keys::UpTo(inside) } };
        let until = Timestamp(commit.0 + 1 + rng.below(1000));
        let position = match rng.below(3) {
            0 => Position::At(after),
            1 => Position::Scanning(Scan { next_key, next_key_done: commit, ..Scan::window(&range, after, until) }),
            _ => Position::Scanning(Scan { next_key, ..Scan::snapshot(&range, until) }),
        };
        Cursor { cluster: ClusterId(rng.next_u64()), birth: Timestamp(rng.below(2) * rng.next_u64()), range, position }
    }

    #[test]
    fn cursors_survive_their_bytes_and_damage_is_refused() {
        for seed in 0..2000 {
            let rng = &mut Rng::new(seed);
            let cursor = random_cursor(rng);
            let bytes = cursor.to_bytes().to_vec();
            assert_eq!(Cursor::from_bytes(&bytes).as_ref(), Ok(&cursor), "seed {seed}");
            assert_eq!(format!("{cursor}\n").to_lowercase().parse().as_ref(), Ok(&cursor), "seed {seed}");

            let at = rng.below(bytes.len() as u64 - 4) as usize;
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << rng.below(8);
            for damaged in [&flipped, &bytes[..at], &[&bytes[..], &[0]].concat()] {
                assert!(matches!(Cursor::from_bytes(damaged), Err(WatchError::Invalid { .. })), "seed {seed}");
            }
            // With a correct checksum, the damage reaches the parser of the fields. That parser must accept only bytes
            // that the encoder would write.
            let body = &flipped[..flipped.len() - 4 - rng.below(2) as usize];
            let sealed = [body, &checksum(body).to_be_bytes()].concat();
            if let Ok(other) = Cursor::from_bytes(&sealed) {
                assert_eq!(other.to_bytes(), sealed, "seed {seed}");
                assert!(other.timestamp() <= other.position.newest() && !other.range.is_empty(), "seed {seed}");
            }
        }
        for text in ["", "0", "zz", "+1", "é", &"00".repeat(MAX_CURSOR_BYTES + 1)] {
            assert!(text.parse::<Cursor>().is_err());
        }
    }

    /// Programs save cursors, so each later release must still decode these bytes.
    #[test]
    fn the_first_format_stays() {
        let range = KeyRange::new("a", "z");
        let after = Point { commit: Timestamp(5), keys: Keys::UpTo("b".into()) };
        let scan =
            Scan { next_key: "c".into(), next_key_done: Timestamp(7), ..Scan::window(&range, after, Timestamp(9)) };
        let cursor =
            Cursor { cluster: ClusterId(3), birth: Timestamp::ZERO, range, position: Position::Scanning(scan) };
        let text = "0100000000000000030000000161000000017A00000000000000050100000001\
            62010000000000000009000000016300000000000000078921BDEC";
        assert_eq!(cursor.to_string(), text);
        assert_eq!(text.parse::<Cursor>().unwrap().timestamp(), Timestamp(4));
    }
}
