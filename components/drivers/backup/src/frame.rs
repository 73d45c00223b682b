//! What all manifests share: a first line with the format, lines of JSON, and a last line with the hash of the others
//! (K5).

use std::fmt::Write;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::hex;

use crate::chunk::{self, Chunk, Hash, QuickHash, sha256};
use crate::error::{BackupError, Result};
use crate::folder::{Folder, path, unreadable};

/// Enough for about 200,000 chunks.
pub(crate) const MAX_BYTES: usize = 48 << 20;
/// Short lines take more memory as entries than as text.
pub(crate) const MAX_ENTRIES: usize = 1 << 18;
const MAX_LINE_BYTES: usize = 128 << 10;
pub(crate) const FORMAT: &str = "raftyard-backup";
/// The start of each encrypted file (K16). A release without encryption reads it as a later format.
pub const ENCRYPTED_FILE: &[u8] = b"{\"format\":\"raftyard-backup\",\"version\":2,\"needs\":[\"encryption\"]}\n";

/// What a reader must know beyond format 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Need {
    /// The backup goes on in segments.
    Segments,
    /// Some keys have an end (X8).
    Ends,
    /// Some values of the etcd port have their mod revision (M3).
    Revisions,
}

/// A backup without needs stays in format 1, which all releases read.
pub(crate) fn version(needs: &[Need]) -> u64 {
    if needs.is_empty() { 1 } else { 2 }
}

/// Why a manifest is refused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Damaged(String),
    Newer(u64),
    Encrypted,
}

impl Fault {
    pub(crate) fn at(self, folder: &dyn Folder, file: &str) -> BackupError {
        let file = path(folder, file);
        match self {
            Self::Damaged(cause) => BackupError::Damaged { file, cause },
            Self::Newer(version) => BackupError::Newer { file, version },
            Self::Encrypted => BackupError::Key { file, cause: "it is encrypted: give its key".to_owned() },
        }
    }
}

/// The fields of the first line that all formats have.
#[derive(Deserialize)]
struct FormatLine {
    format: String,
    version: u64,
    #[serde(default)]
    needs: serde_json::Value,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChunkField {
    number: u64,
    pairs: u64,
    plain: u64,
    packed: u64,
    sha256: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    revisions: bool,
}

/// A line and its number.
pub(crate) struct Line<'a>(&'a [u8], u64);

/// The text of a manifest; `None` if there is no such file.
pub(crate) async fn read(folder: &dyn Folder, file: &str) -> Result<Option<Bytes>> {
    let size = match folder.size(file).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        size => size.map_err(|error| unreadable(folder, file, &error))?,
    };
    if !(1..=MAX_BYTES as u64).contains(&size) {
        return Err(
            Fault::Damaged(format!("it has {size} bytes, and a manifest has 1 to {MAX_BYTES}")).at(folder, file)
        );
    }
    folder.get(file, size as usize).await.map(Some).map_err(|error| unreadable(folder, file, &error))
}

pub(crate) fn encode(first: &impl Serialize, others: impl Iterator<Item = String>) -> String {
    let mut text = line(first);
    text.extend(others);
    let last = last_line(text.as_bytes());
    text + &last
}

/// Checks the format and the hash. Gives the first line, and the lines between the first and the last one.
pub(crate) fn decode(text: &[u8]) -> std::result::Result<(Line<'_>, impl Iterator<Item = Line<'_>>), Fault> {
    let damaged = |cause: &str| Fault::Damaged(cause.to_owned());
    if text.starts_with(ENCRYPTED_FILE) {
        return Err(Fault::Encrypted);
    }
    let first = text.split(|byte| *byte == b'\n').next().filter(|first| first.len() <= MAX_LINE_BYTES);
    let format = first.and_then(|first| serde_json::from_slice::<FormatLine>(first).ok());
    match format.filter(|line| line.format == FORMAT).map(|line| (line.version, Vec::<Need>::deserialize(line.needs))) {
        None | Some((0, _)) => return Err(damaged("its first line is not that of a Raftyard backup")),
        Some((1, _) | (2, Ok(_))) => {}
        Some((version, _)) => return Err(Fault::Newer(version)),
    }
    let (body, last) = text.split_at(text.len().saturating_sub(last_line(b"").len()));
    let is_whole = last == last_line(body).as_bytes();
    if !is_whole || !body.ends_with(b"\n") {
        return Err(damaged("its last line is not the SHA-256 of the other lines, so it is cut or changed"));
    }
    if body.iter().filter(|byte| **byte == b'\n').count() > 1 + MAX_ENTRIES {
        return Err(Fault::Damaged(format!("it has more than {MAX_ENTRIES} ranges")));
    }
    let mut lines = body.split_inclusive(|byte| *byte == b'\n').zip(1..).map(|(line, number)| Line(line, number));
    Ok((lines.next().expect("the body ends with a line feed"), lines))
}

impl<'a> Line<'a> {
    /// Reads the fields, and has them checked.
    pub(crate) fn parse<F: Deserialize<'a>, T>(
        self,
        check: impl FnOnce(F) -> std::result::Result<T, String>,
    ) -> std::result::Result<T, Fault> {
        let Self(line, number) = self;
        let fields = if line.len() > MAX_LINE_BYTES {
            Err(format!("it is longer than {MAX_LINE_BYTES} bytes"))
        } else {
            // Not the parser's own words: they repeat text of the file.
            serde_json::from_slice(line).map_err(|error| format!("it has wrong fields at column {}", error.column()))
        };
        fields.and_then(check).map_err(|cause| Fault::Damaged(format!("line {number}: {cause}")))
    }
}

impl ChunkField {
    pub(crate) fn of(chunk: &Chunk) -> Self {
        Self {
            number: chunk.number,
            pairs: chunk.pairs,
            plain: chunk.plain_bytes,
            packed: chunk.packed_bytes,
            sha256: hash_text(&chunk.sha256),
            revisions: chunk.has_revisions,
        }
    }

    pub(crate) fn checked(self) -> std::result::Result<Chunk, String> {
        let Self { number, pairs, plain, packed, sha256, revisions: has_revisions } = self;
        if plain.max(packed) > chunk::MAX_BYTES {
            return Err(format!("its chunk is larger than {} bytes", chunk::MAX_BYTES));
        } else if pairs == 0 || packed == 0 || pairs > plain / chunk::LENGTH_BYTES as u64 {
            return Err("the sizes of its chunk contradict each other".to_owned());
        }
        let sha256 = hash("sha256", &sha256)?;
        Ok(Chunk {
            number,
            pairs,
            plain_bytes: plain,
            packed_bytes: packed,
            sha256,
            has_revisions,
            quick_hash: QuickHash::default(),
        })
    }
}

pub(crate) fn line(fields: &impl Serialize) -> String {
    serde_json::to_string(fields).expect("the fields are numbers and texts") + "\n"
}

fn last_line(body: &[u8]) -> String {
    format!("{{\"sha256\":\"{}\"}}\n", hash_text(&sha256(body)))
}

/// In lower case, as `sha256sum` prints it.
pub(crate) fn hash_text(hash: &[u8]) -> String {
    hash.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a text takes all");
        text
    })
}

pub(crate) fn hash(field: &str, text: &str) -> std::result::Result<Hash, String> {
    hex::decode(text).and_then(|hash| hash.try_into().ok()).ok_or_else(|| format!("`{field}` is not 64 digits of hex"))
}

pub(crate) fn id_text(id: u64) -> String {
    format!("{id:016x}")
}

pub(crate) fn id(field: &str, text: &str) -> std::result::Result<u64, String> {
    let id = hex::decode(text).and_then(|id| id.try_into().ok());
    id.map(u64::from_be_bytes).ok_or_else(|| format!("`{field}` is not 16 digits of hex"))
}
