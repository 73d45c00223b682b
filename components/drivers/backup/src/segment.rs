//! A segment: the changes between two timestamps, as chunks and a manifest that names its predecessor (K13).

use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};
use types::range::HexKey;
use types::{ClusterId, ClusterKind, KeyRange, Timestamp};

use crate::buffers::Buffers;
use crate::chunk::{Chunk, ChunkWriter, Hash, Limits, Pairs, sha256};
use crate::error::Result;
use crate::folder::{Folder, damaged, missing};
use crate::frame::{self, ChunkField, Fault, Need};

/// The commit timestamp, and the byte that tells a put from a delete.
const CHANGE_BYTES: usize = 9;
const DELETE: u8 = 0;
const PUT: u8 = 1;

/// What all segments of one generation have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) cluster: ClusterId,
    /// The id of the base.
    pub(crate) base: u64,
    /// A random number in the name of the hold. A new generation inherits it.
    pub(crate) hold: u64,
}

/// The name of a hold. Health expects that only the hold of a follower that stays is seconds old.
pub(crate) fn hold_name(id: u64, once: bool) -> String {
    format!("{}{id:016x}", if once { "backup-once/" } else { "backup/" })
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) origin: Origin,
    /// From 0. The first segment has no changes.
    pub(crate) number: u64,
    /// Of the manifest before this one.
    pub(crate) previous: Option<Hash>,
    /// A random number. The names of the chunks begin with it.
    pub(crate) id: u64,
    pub(crate) after: Timestamp,
    pub(crate) resolved: Timestamp,
    /// Whether the base was whole before this segment. This tells a lost base from an unfinished one.
    pub(crate) has_base: bool,
    pub(crate) chunks: Vec<Chunk>,
}

pub(crate) struct Change {
    pub(crate) key: Bytes,
    pub(crate) commit: Timestamp,
    /// `None` for a delete.
    pub(crate) value: Option<Bytes>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct FirstLine {
    format: String,
    version: u64,
    needs: Vec<Need>,
    cluster: String,
    base: String,
    hold: String,
    number: u64,
    previous: Option<String>,
    id: String,
    after: u64,
    resolved: u64,
    has_base: bool,
}

pub(crate) fn file_of(number: u64) -> String {
    format!("segment-{number:06}.jsonl")
}

/// The number in the name of a segment's manifest.
pub(crate) fn number_of(file: &str) -> Option<u64> {
    let number: u32 = file.strip_prefix("segment-")?.strip_suffix(".jsonl")?.parse().ok()?;
    Some(number.into()).filter(|number| file_of(*number) == file)
}

pub(crate) fn add(chunk: &mut ChunkWriter, key: &[u8], commit: Timestamp, value: Option<&[u8]>) {
    chunk.note_format(key, value.unwrap_or_default());
    let kind = if value.is_some() { PUT } else { DELETE };
    chunk.add(key, &[&commit.get().to_be_bytes()[..], &[kind], value.unwrap_or_default()].concat());
}

/// The changes in a checked chunk.
pub(crate) fn changes(pairs: &Pairs) -> impl Iterator<Item = Change> + Send + use<> {
    pairs.iter().map(|(key, mut value)| {
        let commit = Timestamp(value.get_u64());
        let kind = value.get_u8();
        Change { key, commit, value: Some(value).filter(|_| kind == PUT) }
    })
}

impl Segment {
    pub(crate) async fn read(folder: &dyn Folder, number: u64) -> Result<Self> {
        let file = file_of(number);
        let text = frame::read(folder, &file).await?.ok_or_else(|| missing(folder, &file))?;
        let segment = Self::decode(&text).map_err(|fault| fault.at(folder, &file))?;
        if segment.number != number {
            return Err(damaged(folder, &file, format!("it is the manifest of segment {}", segment.number)));
        }
        Ok(segment)
    }

    /// The segment that begins a generation.
    pub(crate) fn first(origin: Origin, at: Timestamp) -> Self {
        Self { origin, number: 0, previous: None, id: 0, after: at, resolved: at, has_base: false, chunks: Vec::new() }
    }

    /// The empty segment behind this one.
    pub(crate) fn next(&self, id: u64) -> Self {
        let previous = Some(sha256(self.encode().as_bytes()));
        Self { number: self.number + 1, previous, id, after: self.resolved, chunks: Vec::new(), ..*self }
    }

    pub(crate) fn follows(&self, other: &Self) -> bool {
        let next = other.next(self.id);
        (self.origin, self.number, self.previous, self.after) == (next.origin, next.number, next.previous, next.after)
    }

    /// Reads and checks a chunk. All keys must lie in `range`.
    pub(crate) async fn read_chunk(&self, folder: &dyn Folder, chunk: &Chunk, range: &KeyRange) -> Result<Pairs> {
        let limits = Limits::of(ClusterKind::TXN);
        let (range, after, resolved) = (range.clone(), self.after, self.resolved);
        let check = move |key: &[u8], mut value: &[u8]| {
            if key.len() > limits.key || !(CHANGE_BYTES..=CHANGE_BYTES + limits.value).contains(&value.len()) {
                return Err("a change has a key or a value past the limits".to_owned());
            }
            let commit = Timestamp(value.get_u64());
            if !range.contains(key) || commit <= after || commit > resolved {
                Err(format!("the change of key {} at {commit} lies outside of the segment", HexKey(key)))
            } else if !matches!(value, [DELETE] | [PUT, ..]) {
                Err(format!("the change of key {} is neither a put nor a delete", HexKey(key)))
            } else {
                Ok(())
            }
        };
        chunk
            .read(folder, self.id, &Buffers::default(), |chunk, file, buffers| chunk.unpack_with(file, buffers, check))
            .await
    }

    pub(crate) fn encode(&self) -> String {
        let mut needs = vec![Need::Segments];
        needs.extend(self.chunks.iter().any(|chunk| chunk.has_revisions).then_some(Need::Revisions));
        let first = FirstLine {
            format: frame::FORMAT.to_owned(),
            version: frame::version(&needs),
            needs,
            cluster: frame::id_text(self.origin.cluster.0),
            base: frame::id_text(self.origin.base),
            hold: frame::id_text(self.origin.hold),
            number: self.number,
            previous: self.previous.map(|hash| frame::hash_text(&hash)),
            id: frame::id_text(self.id),
            after: self.after.get(),
            resolved: self.resolved.get(),
            has_base: self.has_base,
        };
        frame::encode(&first, self.chunks.iter().map(|chunk| frame::line(&ChunkField::of(chunk))))
    }

    pub(crate) fn decode(text: &[u8]) -> std::result::Result<Self, Fault> {
        let (first, others) = frame::decode(text)?;
        let segment = first.parse(Self::of)?;
        let chunks = others.map(|line| line.parse(ChunkField::checked)).collect::<std::result::Result<_, _>>()?;
        Ok(Self { chunks, ..segment })
    }

    fn of(line: FirstLine) -> std::result::Result<Self, String> {
        if line.after > line.resolved {
            return Err("`after` lies above `resolved`".to_owned());
        }
        Ok(Self {
            origin: Origin {
                cluster: ClusterId(frame::id("cluster", &line.cluster)?),
                base: frame::id("base", &line.base)?,
                hold: frame::id("hold", &line.hold)?,
            },
            number: line.number,
            previous: line.previous.map(|hash| frame::hash("previous", &hash)).transpose()?,
            id: frame::id("id", &line.id)?,
            after: Timestamp(line.after),
            resolved: Timestamp(line.resolved),
            has_base: line.has_base,
            chunks: Vec::new(),
        })
    }
}
