//! The manifest: a header, a line for each range of keys, and the hash of these lines (K3, K5).

use std::fmt::Write;

use serde::{Deserialize, Serialize};
use types::limits::MAX_KEY_BYTES;
use types::range::HexKey;
use types::{ClusterKind, ColumnFamily, KeyRange, Timestamp, hex};

use crate::chunk::{self, Chunk, sha256};

pub(crate) const FILE: &str = "manifest.jsonl";
/// Enough for about 200,000 chunks.
pub(crate) const MAX_BYTES: usize = 48 << 20;
/// Short lines take more memory as entries than as text.
pub(crate) const MAX_ENTRIES: usize = 1 << 18;
const MAX_LINE_BYTES: usize = 128 << 10;
const FORMAT: &str = "raftyard-backup";
const VERSION: u64 = 1;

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

/// A range of one column family, and its pairs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) family: ColumnFamily,
    pub(crate) range: KeyRange,
    /// `None` for a range without pairs.
    pub(crate) chunk: Option<Chunk>,
}

/// The entries are ordered by family and key, and those of each family cover the header's range exactly once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) header: Header,
    pub(crate) entries: Vec<Entry>,
}

/// Why a manifest is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Damaged(String),
    Newer(u64),
}

/// The fields of the first line that all formats have.
#[derive(Deserialize)]
struct FormatLine {
    format: String,
    version: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct HeaderLine {
    format: String,
    version: u64,
    id: String,
    kind: String,
    from: String,
    to: String,
    began_ms: u64,
    timestamp: Option<u64>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct EntryLine {
    cf: String,
    from: String,
    to: String,
    chunk: Option<ChunkField>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct ChunkField {
    number: u64,
    pairs: u64,
    plain: u64,
    packed: u64,
    sha256: String,
}

impl Header {
    /// The keys that a restore of `wanted` writes. An empty bound stands for the backup's bound. `None` if another bound lies outside of
    /// the backup's range.
    pub fn part(&self, wanted: &KeyRange) -> Option<KeyRange> {
        let start = if wanted.start.is_empty() { &self.range.start } else { &wanted.start };
        let end = if wanted.end.is_empty() { &self.range.end } else { &wanted.end };
        Some(KeyRange::new(start.clone(), end.clone())).filter(|part| !part.is_empty() && self.range.encloses(part))
    }

    /// A transactional backup has plain keys and their values, so it needs only one family.
    pub(crate) fn families(&self) -> &'static [ColumnFamily] {
        families(self.kind)
    }

    pub(crate) fn file_of(&self, chunk: &Chunk) -> String {
        format!("{:016x}-{:06}.zst", self.id, chunk.number)
    }
}

pub(crate) fn families(kind: ClusterKind) -> &'static [ColumnFamily] {
    if kind == ClusterKind::Raw { &ColumnFamily::ALL } else { &[ColumnFamily::Default] }
}

impl Entry {
    pub(crate) fn line(&self) -> String {
        let chunk = self.chunk.as_ref().map(|chunk| ChunkField {
            number: chunk.number,
            pairs: chunk.pairs,
            plain: chunk.plain_bytes,
            packed: chunk.packed_bytes,
            sha256: hash_text(&chunk.sha256),
        });
        let (from, to) = borders(&self.range);
        line(&EntryLine { cf: self.family.name().to_owned(), from, to, chunk })
    }

    pub(crate) fn user_bytes(&self) -> u64 {
        self.chunk.as_ref().map_or(0, Chunk::user_bytes)
    }
}

impl Manifest {
    pub(crate) fn encode(&self) -> String {
        let Header { id, kind, range, began_ms, timestamp } = &self.header;
        let (from, to) = borders(range);
        let mut text = line(&HeaderLine {
            format: FORMAT.to_owned(),
            version: VERSION,
            id: format!("{id:016x}"),
            kind: kind.to_string(),
            from,
            to,
            began_ms: *began_ms,
            timestamp: timestamp.map(Timestamp::get),
        });
        text.extend(self.entries.iter().map(Entry::line));
        let last = last_line(text.as_bytes());
        text + &last
    }

    /// Checks the whole text before it gives any part of it.
    pub(crate) fn decode(text: &[u8]) -> Result<Self, Fault> {
        let damaged = |cause: &str| Fault::Damaged(cause.to_owned());
        let first = text.split(|byte| *byte == b'\n').next().filter(|first| first.len() <= MAX_LINE_BYTES);
        let format = first.and_then(|first| serde_json::from_slice::<FormatLine>(first).ok());
        match format.filter(|line| line.format == FORMAT).map(|line| line.version) {
            None | Some(0) => return Err(damaged("its first line is not that of a Raftyard backup")),
            Some(VERSION) => {}
            Some(version) => return Err(Fault::Newer(version)),
        }
        let (body, last) = text.split_at(text.len().saturating_sub(last_line(b"").len()));
        let is_whole = last == last_line(body).as_bytes();
        if !is_whole || !body.ends_with(b"\n") {
            return Err(damaged("its last line is not the SHA-256 of the other lines, so it is cut or changed"));
        }
        if body.iter().filter(|byte| **byte == b'\n').count() > 1 + MAX_ENTRIES {
            return Err(Fault::Damaged(format!("it has more than {MAX_ENTRIES} ranges")));
        }
        let mut lines = body.split_inclusive(|byte| *byte == b'\n').zip(1..);
        let at = |number: u64| move |cause: String| Fault::Damaged(format!("line {number}: {cause}"));
        let header = header(lines.next().map_or(b"", |(line, _)| line)).map_err(at(1))?;
        let entries = lines.map(|(line, number)| entry(line).map_err(at(number))).collect::<Result<_, _>>()?;
        let manifest = Self { header, entries };
        manifest.check_cover().map_err(Fault::Damaged)?;
        Ok(manifest)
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

fn line(fields: &impl Serialize) -> String {
    serde_json::to_string(fields).expect("the fields are numbers and texts") + "\n"
}

fn last_line(body: &[u8]) -> String {
    format!("{{\"sha256\":\"{}\"}}\n", hash_text(&sha256(body)))
}

/// In lower case, as `sha256sum` prints it.
fn hash_text(hash: &[u8]) -> String {
    hash.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a text takes all");
        text
    })
}

fn borders(range: &KeyRange) -> (String, String) {
    (HexKey(&range.start).to_string(), HexKey(&range.end).to_string())
}

fn fields<'a, T: Deserialize<'a>>(line: &'a [u8]) -> Result<T, String> {
    if line.len() > MAX_LINE_BYTES {
        return Err(format!("it is longer than {MAX_LINE_BYTES} bytes"));
    }
    // Not the parser's own words: they repeat text of the file.
    serde_json::from_slice(line).map_err(|error| format!("it has wrong fields at column {}", error.column()))
}

fn range(from: &str, to: &str) -> Result<KeyRange, String> {
    // A border may be the successor of the longest key.
    let key = |text| hex::decode(text).filter(|key| key.len() <= MAX_KEY_BYTES + 1);
    let range = key(from).zip(key(to)).map(|(from, to)| KeyRange::new(from, to));
    range.filter(|range| !range.is_empty()).ok_or_else(|| "`from` and `to` are no range of keys in hex".to_owned())
}

fn header(line: &[u8]) -> Result<Header, String> {
    let HeaderLine { id, kind, from, to, began_ms, timestamp, .. } = fields(line)?;
    let id = hex::decode(&id).and_then(|id| id.try_into().ok()).ok_or("`id` is not 16 digits of hex")?;
    let kind = match (kind.as_str(), timestamp) {
        ("raw", None) => ClusterKind::Raw,
        ("txn", Some(_)) => ClusterKind::TXN,
        _ => return Err("`kind` is neither raw without a timestamp, nor txn with one".to_owned()),
    };
    let id = u64::from_be_bytes(id);
    let timestamp = timestamp.map(Timestamp);
    Ok(Header { id, kind, range: range(&from, &to)?, began_ms, timestamp })
}

fn entry(line: &[u8]) -> Result<Entry, String> {
    let EntryLine { cf, from, to, chunk } = fields(line)?;
    let family = ColumnFamily::ALL.into_iter().find(|family| family.name() == cf).ok_or("`cf` is no column family")?;
    Ok(Entry { family, range: range(&from, &to)?, chunk: chunk.map(checked_chunk).transpose()? })
}

fn checked_chunk(ChunkField { number, pairs, plain, packed, sha256 }: ChunkField) -> Result<Chunk, String> {
    if plain.max(packed) > chunk::MAX_BYTES {
        return Err(format!("its chunk is larger than {} bytes", chunk::MAX_BYTES));
    } else if pairs == 0 || packed == 0 || pairs > plain / chunk::LENGTH_BYTES as u64 {
        return Err("the sizes of its chunk contradict each other".to_owned());
    }
    let sha256 =
        hex::decode(&sha256).and_then(|hash| hash.try_into().ok()).ok_or("`sha256` is not 64 digits of hex")?;
    Ok(Chunk { number, pairs, plain_bytes: plain, packed_bytes: packed, sha256 })
}
