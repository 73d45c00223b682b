//! What a snapshot consists of.

use bytes::Bytes;
use engine::Family;
use types::codec::{DecodeError, Reader, Writer};
use types::range::HexKey;
use types::{ErrorCode, KeyRange, LogIndex, Records, RegionDescriptor, Term};

/// The version of the manifest's record, unless it holds records or needs the family `expiry`.
pub const MANIFEST_FORMAT_VERSION: u8 = 1;

/// The version of a manifest with records.
const RECORDS_VERSION: u8 = 2;

/// The version of a manifest that needs the family `expiry`, and the newest that this build reads.
const EXPIRY_VERSION: u8 = 3;

/// Largest manifest, in bytes: what one message between stores carries easily. [`MAX_INLINE_BYTES`] and the
/// number of files of any sane region lie far below.
pub const MAX_MANIFEST_BYTES: usize = 4 << 20;

/// Most bytes of keys and values that travel inside a manifest.
pub const MAX_INLINE_BYTES: usize = 1 << 20;

const RECORD: &str = "snapshot manifest";
const INLINE: u8 = 1;
const FILES: u8 = 2;
const RECORDS: u8 = 3;

/// A key and its value inside a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InlinePair {
    /// Where it belongs.
    pub family: Family,
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
}

/// One sorted file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntry {
    /// Where its keys belong.
    pub family: Family,
    /// Its size in bytes. Never zero.
    pub bytes: u64,
    /// XXH3 (64 bits, no seed) of all its bytes.
    pub checksum: u64,
    /// Its first key.
    pub first: Bytes,
    /// Its last key.
    pub last: Bytes,
    /// How many keys it holds. Never zero.
    pub keys: u64,
}

/// Where a snapshot's data is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// In the manifest: an empty or tiny region. Ascending by column family and key.
    Inline(Vec<InlinePair>),
    /// In files. Ascending by column family and key, without overlaps.
    Files(Vec<FileEntry>),
    /// In the manifest: the records of a system region, which has no other content (C1). Ascending by key.
    Records(Records),
}

impl Content {
    /// Whether a key has an end.
    pub(crate) fn has_ends(&self) -> bool {
        match self {
            Self::Inline(pairs) => pairs.iter().any(|pair| pair.family == Family::Expiry),
            Self::Files(files) => files.iter().any(|file| file.family == Family::Expiry),
            Self::Records(_) => false,
        }
    }
}

/// What a snapshot consists of: `docs/internals/format.md` shows the record byte by byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The region as it was.
    pub region: RegionDescriptor,
    /// The newest applied index that the snapshot holds. The receiver's log begins behind it.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The data.
    pub content: Content,
    /// Whether only a store with the family `expiry` may take the snapshot (X7). Earlier releases cannot read such a
    /// manifest.
    pub needs_expiry: bool,
}

/// A manifest says what cannot be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// It is too long.
    #[error("manifest has {bytes} bytes, at most {MAX_MANIFEST_BYTES} are taken: build it with larger files")]
    TooLong {
        /// How long it is.
        bytes: usize,
    },
    /// It does not read.
    #[error(transparent)]
    Record(#[from] DecodeError),
    /// An id, index, term or range that no region has.
    #[error("manifest has an impossible {field}")]
    Impossible {
        /// Which field.
        field: &'static str,
    },
    /// A file's fields contradict each other.
    #[error("manifest: file {place} has an impossible {field}")]
    File {
        /// The file's index.
        place: usize,
        /// Which field.
        field: &'static str,
    },
    /// A key or file is not above the one before it.
    #[error("manifest: key {key} of {family} is not above the one before it")]
    Order {
        /// Its column family.
        family: Family,
        /// The key, in hex.
        key: String,
    },
    /// A key is not the region's.
    #[error("manifest: key {key} of {family} is outside of the region's range {range}")]
    Outside {
        /// Its column family.
        family: Family,
        /// The key, in hex.
        key: String,
        /// The region's range.
        range: KeyRange,
    },
}

impl ManifestError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::TooLong { .. } => "RY-SNAPSHOT-011",
            Self::Record(_) => "RY-SNAPSHOT-012",
            Self::Impossible { .. } => "RY-SNAPSHOT-013",
            Self::File { .. } => "RY-SNAPSHOT-014",
            Self::Order { .. } => "RY-SNAPSHOT-015",
            Self::Outside { .. } => "RY-SNAPSHOT-016",
        })
    }
}

impl Manifest {
    /// The sorted files; none when the data is in the manifest itself.
    pub fn files(&self) -> &[FileEntry] {
        match &self.content {
            Content::Inline(_) | Content::Records(_) => &[],
            Content::Files(files) => files,
        }
    }

    /// The user data that the manifest itself holds; none when it is in files.
    pub fn inline(&self) -> &[InlinePair] {
        match &self.content {
            Content::Inline(pairs) => pairs,
            Content::Files(_) | Content::Records(_) => &[],
        }
    }

    /// Bytes of all files.
    pub fn file_bytes(&self) -> u64 {
        self.files().iter().map(|file| file.bytes).sum()
    }

    /// The record: version, descriptor, index, term, kind of content, number of files or pairs, these, checksum.
    pub fn encode(&self) -> Bytes {
        let version = match self.content {
            Content::Records(_) => RECORDS_VERSION,
            _ if self.needs_expiry => EXPIRY_VERSION,
            _ => MANIFEST_FORMAT_VERSION,
        };
        let head = Writer::record(version).descriptor(&self.region).u64(self.index.0).u64(self.term.0);
        let whole = match &self.content {
            Content::Inline(pairs) => pairs.iter().fold(head.u8(INLINE).u32(pairs.len() as u32), write_pair),
            Content::Files(files) => files.iter().fold(head.u8(FILES).u32(files.len() as u32), write_file),
            Content::Records(records) => records.iter().fold(head.u8(RECORDS).u32(records.len() as u32), write_record),
        };
        whole.seal(crc32fast::hash).into()
    }

    /// Reads what [`encode`](Self::encode) wrote, and checks that it makes sense: nothing that a stranger puts into a
    /// manifest gets past this without being a region's ordered, own keys.
    pub fn decode(bytes: &[u8]) -> Result<Self, ManifestError> {
        if bytes.len() > MAX_MANIFEST_BYTES {
            return Err(ManifestError::TooLong { bytes: bytes.len() });
        }
        let (version, mut reader) = Reader::open(RECORD, EXPIRY_VERSION, bytes, crc32fast::hash)?;
        let region = reader.descriptor()?;
        let index = reader.u64()?.into();
        let term = reader.u64()?.into();
        let kind = reader.u8()?;
        let count = reader.u32()?;
        let content = match (version, kind) {
            (MANIFEST_FORMAT_VERSION | EXPIRY_VERSION, INLINE) => {
                Content::Inline(read_many(count, || read_pair(&mut reader))?)
            }
            (MANIFEST_FORMAT_VERSION | EXPIRY_VERSION, FILES) => {
                Content::Files(read_many(count, || read_file(&mut reader))?)
            }
            (RECORDS_VERSION, RECORDS) => Content::Records(read_many(count, || read_record(&mut reader))?),
            _ => return Err(reader.impossible("content", kind.into()).into()),
        };
        reader.finish()?;
        let manifest = Self { region, index, term, content, needs_expiry: version == EXPIRY_VERSION };
        manifest.check()?;
        Ok(manifest)
    }

    fn check(&self) -> Result<(), ManifestError> {
        let fields = [
            ("region", self.region.id.0 == 0),
            ("range", !self.region.range.fits_a_region()),
            ("content", self.region.is_system() != matches!(self.content, Content::Records(_))),
            ("column family", self.content.has_ends() && !self.needs_expiry),
            ("list of members", !self.region.has_sound_members()),
            ("index", self.index.0 == 0),
            ("term", self.term.0 == 0),
        ];
        if let Some((field, _)) = fields.into_iter().find(|(_, wrong)| *wrong) {
            return Err(ManifestError::Impossible { field });
        }
        match &self.content {
            Content::Inline(pairs) => self.check_pairs(pairs),
            Content::Files(files) => self.check_files(files),
            Content::Records(records) if records.is_sorted_by(|left, right| left.0 < right.0) => Ok(()),
            Content::Records(_) => Err(ManifestError::Impossible { field: "order of records" }),
        }
    }

    fn check_pairs(&self, pairs: &[InlinePair]) -> Result<(), ManifestError> {
        let bytes: usize = pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
        if bytes > MAX_INLINE_BYTES {
            return Err(ManifestError::Impossible { field: "amount of inline data" });
        }
        let mut before: Option<&InlinePair> = None;
        for pair in pairs {
            self.check_key(pair.family, &pair.key)?;
            if before.is_some_and(|before| (before.family, &before.key) >= (pair.family, &pair.key)) {
                return Err(unordered(pair.family, &pair.key));
            }
            before = Some(pair);
        }
        Ok(())
    }

    fn check_files(&self, files: &[FileEntry]) -> Result<(), ManifestError> {
        if files.is_empty() {
            return Err(ManifestError::Impossible { field: "number of files" });
        }
        let mut total = 0_u64;
        let mut before: Option<&FileEntry> = None;
        for (place, file) in files.iter().enumerate() {
            let wrong = |field| Err(ManifestError::File { place, field });
            let Some(sum) = total.checked_add(file.bytes).filter(|_| file.bytes > 0) else { return wrong("size") };
            total = sum;
            if file.keys == 0 || (file.keys == 1) != (file.first == file.last) {
                return wrong("number of keys");
            }
            if file.first > file.last {
                return wrong("key range");
            }
            self.check_key(file.family, &file.first)?;
            self.check_key(file.family, &file.last)?;
            if before.is_some_and(|before| (before.family, &before.last) >= (file.family, &file.first)) {
                return Err(unordered(file.family, &file.first));
            }
            before = Some(file);
        }
        Ok(())
    }

    fn check_key(&self, family: Family, key: &[u8]) -> Result<(), ManifestError> {
        if self.region.range.contains(key) {
            return Ok(());
        }
        Err(ManifestError::Outside { family, key: HexKey(key).to_string(), range: self.region.range.clone() })
    }
}

/// Whether an encoded manifest [needs the family `expiry`](Manifest::needs_expiry). Checks nothing else.
pub fn needs_expiry(manifest: &[u8]) -> bool {
    manifest.first() == Some(&EXPIRY_VERSION)
}

fn unordered(family: Family, key: &[u8]) -> ManifestError {
    ManifestError::Order { family, key: HexKey(key).to_string() }
}

fn write_pair(record: Writer, pair: &InlinePair) -> Writer {
    record.u8(pair.family.number()).bytes(&pair.key).bytes(&pair.value)
}

fn write_record(record: Writer, (key, value): &(Bytes, Bytes)) -> Writer {
    record.bytes(key).bytes(value)
}

fn write_file(record: Writer, file: &FileEntry) -> Writer {
    let record = record.u8(file.family.number()).u64(file.bytes).u64(file.checksum);
    record.bytes(&file.first).bytes(&file.last).u64(file.keys)
}

/// Reads as many as there are said to be, and takes memory for those that are really there only.
fn read_many<T>(count: u32, mut read: impl FnMut() -> Result<T, DecodeError>) -> Result<Vec<T>, DecodeError> {
    let mut all = Vec::new();
    for _ in 0..count {
        all.push(read()?);
    }
    Ok(all)
}

fn read_family(reader: &mut Reader<'_>) -> Result<Family, DecodeError> {
    let number = reader.u8()?.into();
    Family::from_number(number).ok_or_else(|| reader.impossible("column family", number.into()))
}

fn read_pair(reader: &mut Reader<'_>) -> Result<InlinePair, DecodeError> {
    Ok(InlinePair { family: read_family(reader)?, key: read_bytes(reader)?, value: read_bytes(reader)? })
}

fn read_record(reader: &mut Reader<'_>) -> Result<(Bytes, Bytes), DecodeError> {
    Ok((read_bytes(reader)?, read_bytes(reader)?))
}

fn read_file(reader: &mut Reader<'_>) -> Result<FileEntry, DecodeError> {
    Ok(FileEntry {
        family: read_family(reader)?,
        bytes: reader.u64()?,
        checksum: reader.u64()?,
        first: read_bytes(reader)?,
        last: read_bytes(reader)?,
        keys: reader.u64()?,
    })
}

fn read_bytes(reader: &mut Reader<'_>) -> Result<Bytes, DecodeError> {
    reader.bytes().map(Bytes::copy_from_slice)
}
