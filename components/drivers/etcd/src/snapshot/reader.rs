//! Reads the buckets (B+ trees) in a file of bbolt, etcd's storage engine.
//!
//! The file is untrusted input. The reader refuses a file in which a page is linked twice, or a byte belongs to two
//! elements. So its work is proportional to the file's size.

use std::io;

use bytes::{Buf, Bytes};
use ring::digest::{Context, SHA256};

use super::layout::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HASH_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META_BYTES, VERSION,
    checksum,
};

/// The size limit of a tree's node. A large node of etcd has only a few values.
const MAX_NODE_BYTES: u64 = 64 << 20;
/// The most levels of a tree. Each branch has at least two children, so no real tree is deeper.
const MAX_DEPTH: usize = 64;
const HASHED_AT_A_TIME: u64 = 1 << 20;

/// The signatures of archives that people mistake for a snapshot: the offset, the magic bytes, and the advice.
const PACKED: &[(usize, &[u8], &str)] = &[
    (0, b"\x1f\x8b", "gzip: unpack it with `gunzip`"),
    (0, b"\x28\xb5\x2f\xfd", "Zstandard: unpack it with `zstd -d`"),
    (0, b"\xfd7zXZ\0", "xz: unpack it with `xz -d`"),
    (0, b"BZh", "bzip2: unpack it with `bunzip2`"),
    (0, b"\x04\x22\x4d\x18", "LZ4: unpack it with `lz4 -d`"),
    (0, b"PK\x03\x04", "zip: unpack it with `unzip`"),
    (257, b"ustar", "tar: unpack it with `tar xf`"),
];

/// Random access to the bytes of a file.
pub trait Source: Sync {
    /// Returns the size of the file in bytes.
    fn size(&self) -> u64;

    /// Fills `buffer` with the bytes at the offset `place`.
    ///
    /// # Errors
    /// Fails with the errors of the disk, and if the bytes reach beyond the end of the file.
    fn read(&self, place: u64, buffer: &mut [u8]) -> io::Result<()>;
}

/// Why a file is refused. The texts speak of the file as "it".
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum FileError {
    #[error("it is packed with {0}")]
    Packed(&'static str),
    #[error("it is no snapshot of etcd, because {0}: make one with `etcdctl snapshot save`")]
    Foreign(&'static str),
    #[error("it is cut, and has {size} of {whole} bytes: copy or save it again")]
    Cut { size: u64, whole: u64 },
    #[error("it is damaged, because {0}: copy or save it again")]
    Damaged(String),
    #[error("{0}")]
    Limit(String),
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
}

pub fn damaged(cause: impl ToString) -> FileError {
    FileError::Damaged(cause.to_string())
}

pub fn read(source: &dyn Source, place: u64, bytes: u64) -> Result<Bytes, FileError> {
    let mut buffer = vec![0; bytes as usize];
    source.read(place, &mut buffer)?;
    Ok(buffer.into())
}

/// Some bytes of the file, with their offset (`place`).
#[derive(Clone)]
pub struct Piece {
    pub bytes: Bytes,
    pub place: u64,
}

impl Piece {
    fn part(&self, start: usize, length: usize) -> Option<Self> {
        let end = start.checked_add(length).filter(|end| *end <= self.bytes.len())?;
        Some(Self { bytes: self.bytes.slice(start..end), place: self.place + start as u64 })
    }
}

/// A key-value pair of a bucket.
pub struct Pair {
    pub key: Bytes,
    pub value: Piece,
    is_bucket: bool,
}

/// Where a node lies: on a page of its own, or in the value of a small bucket.
pub enum Link {
    Page(u64),
    Inline(Piece),
}

impl Pair {
    /// Returns the root node of the bucket that this pair describes. Fails if the pair is no bucket.
    pub fn bucket(&self) -> Result<Link, FileError> {
        let mut value = &self.value.bytes[..];
        let inline = self.value.part(BUCKET_BYTES, value.len().saturating_sub(BUCKET_BYTES));
        let (Some(inline), true) = (inline, self.is_bucket) else {
            return Err(damaged("its list of buckets has something else"));
        };
        Ok(match value.get_u64_le() {
            0 => Link::Inline(inline),
            page => Link::Page(page),
        })
    }
}

#[derive(Clone, Copy)]
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

impl Meta {
    /// Decodes a meta page. Returns `None` unless the bytes begin with a valid one.
    fn decode(page: &[u8]) -> Option<Self> {
        let (mut fields, mut sum) = page.get(HEADER_BYTES..HEADER_BYTES + META_BYTES + 8)?.split_at(META_BYTES);
        let is_whole = checksum(fields) == sum.get_u64_le();
        let [magic, version, page_bytes, _] = [(); 4].map(|()| fields.get_u32_le());
        let [root, _, _, pages, transaction] = [(); 5].map(|()| fields.get_u64_le());
        let is_known = (magic, version) == (MAGIC, VERSION) && (512..=1 << 20).contains(&page_bytes);
        (is_whole && is_known && pages > 2).then_some(Self { page_bytes: page_bytes.into(), root, pages, transaction })
    }
}

/// The reader of a file whose size and SHA-256 are correct.
pub struct Reader<'a> {
    source: &'a dyn Source,
    meta: Meta,
    /// A bit for each page, which is set when the page is read.
    visited: Vec<u8>,
}

impl<'a> Reader<'a> {
    /// Checks the meta page and the size, which is quick, and then the hash. `progress` gets the number of bytes in
    /// each hashed block.
    pub fn open(source: &'a dyn Source, progress: &mut dyn FnMut(u64)) -> Result<Self, FileError> {
        let size = source.size();
        let meta = Self::newest_meta(source)?;
        let body = meta.pages.saturating_mul(meta.page_bytes);
        let whole = body.saturating_add(HASH_BYTES);
        if size >= body && size.is_multiple_of(meta.page_bytes) {
            return Err(FileError::Foreign("it has no hash at its end, like a copy of member/snap/db"));
        } else if size < whole {
            return Err(FileError::Cut { size, whole });
        } else if size > whole {
            return Err(damaged(format!("it has {size} bytes, and not {whole}")));
        }
        let mut hash = Context::new(&SHA256);
        for place in (0..body).step_by(HASHED_AT_A_TIME as usize) {
            let bytes = HASHED_AT_A_TIME.min(body - place);
            hash.update(&read(source, place, bytes)?);
            progress(bytes);
        }
        if hash.finish().as_ref() != read(source, body, HASH_BYTES)? {
            return Err(damaged("its SHA-256 is wrong"));
        }
        Ok(Self { source, meta, visited: vec![0; meta.pages.div_ceil(8) as usize] })
    }

    fn newest_meta(source: &dyn Source) -> Result<Meta, FileError> {
        let at = |place: u64| read(source, place.min(source.size()), source.size().saturating_sub(place).min(512));
        let start = at(0)?;
        let has = |place: usize, bytes: &[u8]| start.get(place..).is_some_and(|rest| rest.starts_with(bytes));
        let Some(first) = Meta::decode(&start) else {
            return Err(match PACKED.iter().find(|(place, bytes, _)| has(*place, bytes)) {
                _ if start.is_empty() => FileError::Foreign("it is empty"),
                _ if has(HEADER_BYTES, &MAGIC.to_le_bytes()) => damaged("its first page is wrong"),
                Some((_, _, packer)) => FileError::Packed(packer),
                None => FileError::Foreign("it does not begin like one"),
            });
        };
        let second = Meta::decode(&at(first.page_bytes)?).filter(|second| second.page_bytes == first.page_bytes);
        Ok(second.filter(|second| second.transaction > first.transaction).unwrap_or(first))
    }

    /// Returns the root bucket, which lists all other buckets.
    pub fn root(&self) -> Link {
        Link::Page(self.meta.root)
    }

    /// Calls `visit` for each pair of a bucket, in the order of their keys.
    pub fn walk(&mut self, root: Link, visit: &mut dyn FnMut(Pair) -> Result<(), FileError>) -> Result<(), FileError> {
        let mut last_key: Option<Bytes> = None;
        // The children that are still to visit, for each branch on the way down.
        let mut path = vec![vec![root].into_iter()];
        while let Some(links) = path.last_mut() {
            let Some(link) = links.next() else {
                path.pop();
                continue;
            };
            let node = match link {
                Link::Page(page) => self.node(page)?,
                Link::Inline(node) => node,
            };
            let wrong = || damaged(format!("the page at byte {} makes no sense", node.place));
            match Node::decode(&node).ok_or_else(wrong)? {
                Node::Branch(children) if path.len() < MAX_DEPTH => path.push(children.into_iter()),
                Node::Branch(_) => return Err(wrong()),
                Node::Leaf(pairs) => {
                    for pair in pairs {
                        if last_key.replace(pair.key.clone()).is_some_and(|last| last >= pair.key) {
                            return Err(wrong());
                        }
                        visit(pair)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads the node that begins at a page, with its overflow pages.
    fn node(&mut self, page: u64) -> Result<Piece, FileError> {
        let Meta { page_bytes, pages, .. } = self.meta;
        let wrong = || damaged(format!("the link to page {page} makes no sense"));
        if !(2..pages).contains(&page) {
            return Err(wrong());
        }
        let place = page * page_bytes;
        let first = read(self.source, place, page_bytes)?;
        let count = 1 + u64::from((&first[HEADER_BYTES - 4..]).get_u32_le());
        if (&first[..]).get_u64_le() != page || count > pages - page {
            return Err(wrong());
        } else if count * page_bytes > MAX_NODE_BYTES {
            let most = MAX_NODE_BYTES >> 20;
            return Err(FileError::Limit(format!("it has a page above {most} MiB: delete the largest values in etcd")));
        }
        for page in page..page + count {
            let (byte, bit) = (&mut self.visited[(page / 8) as usize], 1 << (page % 8));
            if *byte & bit != 0 {
                return Err(wrong());
            }
            *byte |= bit;
        }
        Ok(Piece { bytes: if count == 1 { first } else { read(self.source, place, count * page_bytes)? }, place })
    }
}

enum Node {
    Branch(Vec<Link>),
    Leaf(Vec<Pair>),
}

impl Node {
    fn decode(node: &Piece) -> Option<Self> {
        let mut header = node.bytes.get(8..HEADER_BYTES)?;
        let (kind, count) = (header.get_u16_le(), usize::from(header.get_u16_le()));
        let mut end = HEADER_BYTES + count * ELEMENT_BYTES;
        let elements = node.bytes.get(HEADER_BYTES..end)?.chunks(ELEMENT_BYTES);
        if kind == BRANCH {
            return Some(Self::Branch(elements.map(|element| Link::Page((&element[8..]).get_u64_le())).collect()));
        }
        let pair = |(at, mut element): (usize, &[u8])| {
            let is_bucket = element.get_u32_le() & IS_BUCKET != 0;
            let [offset, key_bytes, value_bytes] = [(); 3].map(|()| element.get_u32_le() as usize);
            let start = (HEADER_BYTES + at * ELEMENT_BYTES).checked_add(offset).filter(|start| *start >= end)?;
            let key = node.part(start, key_bytes)?.bytes;
            let value = node.part(start + key_bytes, value_bytes)?;
            end = start + key_bytes + value_bytes;
            Some(Pair { key, value, is_bucket })
        };
        let pairs = elements.enumerate().map(pair).collect::<Option<_>>()?;
        (kind == LEAF).then_some(Self::Leaf(pairs))
    }
}
