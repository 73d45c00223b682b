//! The manifest: a header, a line for each range of keys, and the hash of these lines (K3, K5).

use std::iter::Sum;
use std::ops::Add;

use serde::{Deserialize, Serialize};
use types::limits::MAX_KEY_BYTES;
use types::range::HexKey;
use types::{ClusterKind, ColumnFamily, KeyRange, Timestamp, hex};

use crate::buffers::Buffers;
use crate::chunk::{Chunk, FULL_BYTES, Limits, Pairs};
use crate::error::BackupError;
use crate::folder::Folder;
use crate::frame::{self, ChunkField, Fault, Need};

pub(crate) const FILE: &str = "manifest.jsonl";
/// A line without its two keys, which are in hex.
const LINE_BYTES: usize = 192;

/// What a backup is a copy of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// A random number. The names of the chunks begin with it.
    pub id: u64,
    /// Raw, or transactional.
    pub kind: ClusterKind,
    /// The keys.
    pub range: KeyRange,
    /// When the backup began, in milliseconds since the Unix epoch. It has every write that was acknowledged before.
    pub began_ms: u64,
    /// The timestamp of a transactional backup.
    pub timestamp: Option<Timestamp>,
}

/// An amount of data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The number of pairs.
    pub pairs: u64,
    /// The bytes of their keys and values.
    pub bytes: u64,
}

impl Add for Contents {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { pairs: self.pairs + other.pairs, bytes: self.bytes + other.bytes }
    }
}

impl Sum for Contents {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Add::add)
    }
}

/// A range of one column family, and its pairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) family: ColumnFamily,
    pub(crate) range: KeyRange,
    /// `None` for a range without pairs.
    pub(crate) chunk: Option<Chunk>,
    /// The keys of that chunk that expire, each with its end as the value (X8).
    pub(crate) ends: Option<Chunk>,
}

/// The entries are ordered by family and key, and those of each family cover the header's range exactly once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) header: Header,
    pub(crate) needs: Vec<Need>,
    pub(crate) entries: Vec<Entry>,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HeaderLine {
    format: String,
    version: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    needs: Vec<Need>,
    id: String,
    kind: String,
    from: String,
    to: String,
    began_ms: u64,
    timestamp: Option<u64>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EntryLine {
    cf: String,
    from: String,
    to: String,
    chunk: Option<ChunkField>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ends: Option<ChunkField>,
}

impl Header {
    /// The keys that a restore of `wanted` writes. An empty bound stands for the backup's bound. `None` if another
    /// bound lies outside of the backup's range.
    pub fn part(&self, wanted: &KeyRange) -> Option<KeyRange> {
        let start = if wanted.start.is_empty() { &self.range.start } else { &wanted.start };
        let end = if wanted.end.is_empty() { &self.range.end } else { &wanted.end };
        Some(KeyRange::new(start.clone(), end.clone())).filter(|part| !part.is_empty() && self.range.encloses(part))
    }

    pub(crate) fn line(&self, needs: &[Need]) -> HeaderLine {
        let (from, to) = borders(&self.range);
        HeaderLine {
            format: frame::FORMAT.to_owned(),
            version: frame::version(needs),
            needs: needs.to_vec(),
            id: frame::id_text(self.id),
            kind: self.kind.to_string(),
            from,
            to,
            began_ms: self.began_ms,
            timestamp: self.timestamp.map(Timestamp::get),
        }
    }

    /// A transactional backup has plain keys and their values, so it needs only one family.
    pub(crate) fn families(&self) -> &'static [ColumnFamily] {
        families(self.kind)
    }
}

pub(crate) fn families(kind: ClusterKind) -> &'static [ColumnFamily] {
    if kind == ClusterKind::Raw { &ColumnFamily::ALL } else { &[ColumnFamily::Default] }
}

impl Entry {
    pub(crate) fn line(&self) -> String {
        let chunk = self.chunk.as_ref().map(ChunkField::of);
        let ends = self.ends.as_ref().map(ChunkField::of);
        let (from, to) = borders(&self.range);
        frame::line(&EntryLine { cf: self.family.name().to_owned(), from, to, chunk, ends })
    }

    pub(crate) fn user_bytes(&self) -> u64 {
        self.chunk.as_ref().map_or(0, Chunk::user_bytes)
    }

    /// The checked pairs.
    pub(crate) async fn read(
        &self,
        folder: &dyn Folder,
        header: &Header,
        buffers: &Buffers,
    ) -> Result<Pairs, BackupError> {
        let Some(chunk) = &self.chunk else { return Ok(Pairs::default()) };
        let (range, limits) = (self.range.for_users(self.family), Limits::of(header.kind));
        chunk
            .read(folder, header.id, buffers, move |chunk, file, buffers| chunk.unpack(file, buffers, &range, limits))
            .await
    }

    /// The checked ends. Each value has eight bytes.
    pub(crate) async fn read_ends(&self, folder: &dyn Folder, header: &Header) -> Result<Pairs, BackupError> {
        let Some(chunk) = &self.ends else { return Ok(Pairs::default()) };
        let (range, limits) = (self.range.clone(), Limits::of(header.kind));
        let unpack = move |chunk: &Chunk, file: &[u8], buffers: &Buffers| {
            let ends = chunk.unpack(file, buffers, &range, limits)?;
            let are_whole = ends.iter().all(|(_, end)| end.len() == size_of::<u64>());
            are_whole.then_some(ends).ok_or_else(|| "an end does not have eight bytes".to_owned())
        };
        chunk.read(folder, header.id, &Buffers::default(), unpack).await
    }
}

/// About the share of one manifest that a region takes, whose keys have so many bytes.
pub fn manifest_share(region_bytes: u64, key_bytes: usize) -> f64 {
    let lines = region_bytes.div_ceil(FULL_BYTES as u64) as f64;
    lines * (LINE_BYTES + 4 * key_bytes) as f64 / frame::MAX_BYTES as f64
}

impl Manifest {
    /// `None` if the folder has no manifest.
    pub(crate) async fn read(folder: &dyn Folder) -> Result<Option<Self>, BackupError> {
        let text = frame::read(folder, FILE).await?;
        text.map(|text| Self::decode(&text).map_err(|fault| fault.at(folder, FILE))).transpose()
    }

    pub(crate) fn has_segments(&self) -> bool {
        self.needs.contains(&Need::Segments)
    }

    pub(crate) fn encode(&self) -> String {
        frame::encode(&self.header.line(&self.needs), self.entries.iter().map(Entry::line))
    }

    /// Checks the whole text before it gives any part of it.
    pub(crate) fn decode(text: &[u8]) -> Result<Self, Fault> {
        let (first, others) = frame::decode(text)?;
        let (header, needs) = first.parse(header)?;
        let manifest = Self { header, needs, entries: others.map(|line| line.parse(entry)).collect::<Result<_, _>>()? };
        manifest.check_cover().and_then(|()| manifest.check_ends()).map_err(Fault::Damaged)?;
        Ok(manifest)
    }

    fn check_ends(&self) -> Result<(), String> {
        let has_ends = self.needs.contains(&Need::Ends) && self.header.kind == ClusterKind::Raw;
        let may_have = |entry: &Entry| has_ends && entry.family == ColumnFamily::Default && entry.chunk.is_some();
        let wrong = self.entries.iter().find(|entry| entry.ends.is_some() && !may_have(entry));
        wrong.map_or(Ok(()), |entry| Err(format!("range {} has ends, and no keys that can expire", entry.range)))
    }

    fn check_cover(&self) -> Result<(), String> {
        let whole = &self.header.range;
        let mut entries = self.entries.iter();
        for family in self.header.families() {
            let mut from = &whole.start;
            loop {
                let follows = |entry: &&Entry| {
                    entry.family == *family && entry.range.start == *from && whole.encloses(&entry.range)
                };
                let gap = || format!("no line continues column family {family} at key \"{}\"", HexKey(from));
                from = &entries.next().filter(follows).ok_or_else(gap)?.range.end;
                if *from == whole.end {
                    break;
                }
            }
        }
        entries.next().map_or(Ok(()), |entry| Err(format!("range {} stands behind the last one", entry.range)))
    }
}

fn borders(range: &KeyRange) -> (String, String) {
    (HexKey(&range.start).to_string(), HexKey(&range.end).to_string())
}

fn range(from: &str, to: &str) -> Result<KeyRange, String> {
    // A border may be the successor of the longest key.
    let key = |text| hex::decode(text).filter(|key| key.len() <= MAX_KEY_BYTES + 1);
    let range = key(from).zip(key(to)).map(|(from, to)| KeyRange::new(from, to));
    range.filter(|range| !range.is_empty()).ok_or_else(|| "`from` and `to` are no range of keys in hex".to_owned())
}

pub(crate) fn header(line: HeaderLine) -> Result<(Header, Vec<Need>), String> {
    let HeaderLine { needs, id, kind, from, to, began_ms, timestamp, .. } = line;
    let id = frame::id("id", &id)?;
    let kind = match (kind.as_str(), timestamp) {
        ("raw", None) => ClusterKind::Raw,
        ("txn", Some(_)) => ClusterKind::TXN,
        _ => return Err("`kind` is neither raw without a timestamp, nor txn with one".to_owned()),
    };
    let timestamp = timestamp.map(Timestamp);
    Ok((Header { id, kind, range: range(&from, &to)?, began_ms, timestamp }, needs))
}

pub(crate) fn entry(EntryLine { cf, from, to, chunk, ends }: EntryLine) -> Result<Entry, String> {
    let family = ColumnFamily::ALL.into_iter().find(|family| family.name() == cf).ok_or("`cf` is no column family")?;
    let checked = |field: Option<ChunkField>| field.map(ChunkField::checked).transpose();
    Ok(Entry { family, range: range(&from, &to)?, chunk: checked(chunk)?, ends: checked(ends)? })
}
