//! A chunk: sorted pairs of one column family, or the changes of a segment, packed with Zstandard (K3, K5).

use std::sync::{Arc, OnceLock};

use bytes::{Buf, BufMut, Bytes};
use ring::digest::{SHA256, digest};
use types::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use types::range::HexKey;
use types::{ClusterKind, KeyRange};
use xxhash_rust::xxh3::xxh3_64;

use crate::buffers::{BUFFER_BYTES, Buffers};
use crate::cluster::Pair;
use crate::error::BackupError;
use crate::folder::{Folder, compute, damaged, failed, unreadable};

/// A chunk ends with the pair that reaches this size.
pub(crate) const FULL_BYTES: usize = 16 << 20;
const _: () = assert!(FULL_BYTES + FULL_BYTES / 8 <= BUFFER_BYTES);
/// No chunk is larger, packed or plain.
pub(crate) const MAX_BYTES: u64 = 32 << 20;
/// The chunks that are in work at a time, unless the options say otherwise. Each takes about 40 MiB.
pub const WORKERS: usize = 3;
/// The lengths of a key and of its value.
pub(crate) const LENGTH_BYTES: usize = 6;
/// Higher levels would make the program slower than the network.
const LEVEL: i32 = 1;

/// The workers that some options ask for.
pub(crate) fn workers(wanted: Option<usize>) -> Result<usize, BackupError> {
    match wanted.unwrap_or(WORKERS) {
        workers @ 1..=64 => Ok(workers),
        workers => Err(BackupError::Usage(format!("{workers} workers are no choice: give 1 to 64"))),
    }
}

/// The longest key and the largest value that a cluster takes.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) key: usize,
    pub(crate) value: usize,
}

impl Limits {
    pub(crate) fn of(kind: ClusterKind) -> Self {
        match kind {
            ClusterKind::Raw => Self { key: MAX_KEY_BYTES, value: MAX_VALUE_BYTES },
            _ => Self { key: mvcc::MAX_KEY_BYTES, value: mvcc::MAX_VALUE_BYTES },
        }
    }
}

pub(crate) type Hash = [u8; 32];

pub(crate) fn sha256(bytes: &[u8]) -> Hash {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// What the manifest says of a chunk's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) number: u64,
    pub(crate) pairs: u64,
    pub(crate) plain_bytes: u64,
    pub(crate) packed_bytes: u64,
    /// Of the file.
    pub(crate) sha256: Hash,
    /// Whether it has a value that release 0.4 cannot read (M3).
    pub(crate) has_revisions: bool,
    pub(crate) quick_hash: QuickHash,
}

/// The XXH3 of a file whose SHA-256 this process has seen to be right. Later reads compare that, in a small part of the
/// time. Clones share it, and it is no part of a chunk's identity.
#[derive(Clone, Debug, Default, Eq)]
pub(crate) struct QuickHash(Arc<OnceLock<u64>>);

impl PartialEq for QuickHash {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// A chunk that grows.
#[derive(Default)]
pub(crate) struct ChunkWriter {
    plain: Vec<u8>,
    pairs: u64,
    has_revisions: bool,
    buffers: Buffers,
}

impl ChunkWriter {
    /// A chunk that will have about so many bytes.
    pub(crate) fn new(buffers: &Buffers, bytes: usize) -> Self {
        Self { plain: buffers.take(bytes), pairs: 0, has_revisions: false, buffers: buffers.clone() }
    }

    /// Notes what the reader of a transactional pair must know.
    pub(crate) fn note_format(&mut self, key: &[u8], value: &[u8]) {
        self.has_revisions |= mvcc::seals::has_revision(key, value);
    }

    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) {
        let used = self.plain.len();
        let needed = LENGTH_BYTES + key.len() + value.len();
        // The last pair must not double a full buffer. Only a restore goes on beyond that size, and must not copy for
        // each pair.
        if used < FULL_BYTES && used + needed > self.plain.capacity() {
            self.plain.reserve_exact(needed.max(used.min(FULL_BYTES - used)));
        }
        // A length past the limits would be cut here, and the chunk would then fail its verification.
        self.plain.put_u16(key.len() as u16);
        self.plain.put_u32(value.len() as u32);
        self.plain.extend_from_slice(key);
        self.plain.extend_from_slice(value);
        self.pairs += 1;
    }

    pub(crate) fn len(&self) -> usize {
        self.plain.len()
    }

    /// The pairs, which were added in the order of their keys.
    pub(crate) fn into_pairs(self) -> Pairs {
        Pairs(self.plain.into())
    }

    /// Writes the file, whose name begins with `id`.
    pub(crate) async fn write(self, folder: &dyn Folder, id: u64, number: u64) -> Result<Chunk, BackupError> {
        let file = file_of(id, number);
        let (chunk, content) = compute(folder, &file, move || self.pack(number)).await?;
        folder.put(&file, content).await.map_err(|error| failed(folder, &file, &error))?;
        Ok(chunk)
    }

    /// The chunk and its file.
    pub(crate) fn pack(self, number: u64) -> (Chunk, Bytes) {
        let mut packed = self.buffers.take(zstd_safe::compress_bound(self.plain.len()));
        zstd_safe::compress(&mut packed, &self.plain, LEVEL).expect("the buffer is large enough for any input");
        let plain_bytes = self.plain.len() as u64;
        drop(self.buffers.share(self.plain));
        let packed_bytes = packed.len() as u64;
        let quick_hash = QuickHash(Arc::new(xxh3_64(&packed).into()));
        let Self { pairs, has_revisions, .. } = self;
        (
            Chunk { number, pairs, plain_bytes, packed_bytes, sha256: sha256(&packed), has_revisions, quick_hash },
            self.buffers.share(packed),
        )
    }
}

fn file_of(id: u64, number: u64) -> String {
    format!("{id:016x}-{number:06}.zst")
}

impl Chunk {
    /// The bytes of the keys and values.
    pub(crate) fn user_bytes(&self) -> u64 {
        self.plain_bytes - self.pairs * LENGTH_BYTES as u64
    }

    pub(crate) fn file(&self, id: u64) -> String {
        file_of(id, self.number)
    }

    pub(crate) async fn read(
        &self,
        folder: &dyn Folder,
        id: u64,
        buffers: &Buffers,
        unpack: impl FnOnce(&Self, &[u8], &Buffers) -> Result<Pairs, String> + Send + 'static,
    ) -> Result<Pairs, BackupError> {
        let file = self.file(id);
        let packed = folder.get_into(&file, self.packed_bytes as usize, buffers).await;
        let packed = packed.map_err(|error| unreadable(folder, &file, &error))?;
        let chunk = self.clone();
        let buffers = buffers.clone();
        let pairs = compute(folder, &file, move || unpack(&chunk, &packed, &buffers)).await?;
        pairs.map_err(|cause| damaged(folder, &file, cause))
    }

    /// The pairs of a file, which must ascend and lie in `range`. The error names the check that has failed.
    pub(crate) fn unpack(
        &self,
        file: &[u8],
        buffers: &Buffers,
        range: &KeyRange,
        limits: Limits,
    ) -> Result<Pairs, String> {
        let mut last: Option<Vec<u8>> = None;
        self.unpack_with(file, buffers, |key, value| {
            if key.len() > limits.key || value.len() > limits.value {
                return Err("a pair has a key or a value past the limits".to_owned());
            } else if !range.contains(key) {
                return Err(format!("key {} lies outside of its range {range}", HexKey(key)));
            } else if last.as_deref() >= Some(key) {
                return Err(format!("key {} is out of order", HexKey(key)));
            }
            key.clone_into(last.get_or_insert_default());
            Ok(())
        })
    }

    /// The pairs of a file, each of which has passed the check.
    pub(crate) fn unpack_with(
        &self,
        file: &[u8],
        buffers: &Buffers,
        mut check: impl FnMut(&[u8], &[u8]) -> Result<(), String>,
    ) -> Result<Pairs, String> {
        let quick_hash = xxh3_64(file);
        if self.quick_hash.0.get() != Some(&quick_hash) && sha256(file) != self.sha256 {
            return Err("its SHA-256 differs from the one in the manifest".to_owned());
        }
        self.quick_hash.0.get_or_init(|| quick_hash);
        // The buffer never grows, whatever the file says.
        let mut plain = buffers.take(self.plain_bytes as usize);
        let unpacked = zstd_safe::decompress(&mut plain, file);
        unpacked.map_err(|code| format!("it cannot be unpacked ({})", zstd_safe::get_error_name(code)))?;
        if plain.len() as u64 != self.plain_bytes {
            return Err(format!("it unpacks to {} bytes, and the manifest says {}", plain.len(), self.plain_bytes));
        }
        let mut pairs = 0;
        let mut rest = &plain[..];
        while !rest.is_empty() {
            let (key, value) = first(rest).ok_or("it ends in the middle of a pair")?;
            check(key, value)?;
            pairs += 1;
            rest = &rest[LENGTH_BYTES + key.len() + value.len()..];
        }
        if pairs != self.pairs {
            return Err(format!("it has {pairs} pairs, and the manifest says {}", self.pairs));
        }
        Ok(Pairs(buffers.share(plain)))
    }
}

/// The first pair, if it is whole.
fn first(mut plain: &[u8]) -> Option<(&[u8], &[u8])> {
    let key = plain.try_get_u16().ok()?;
    let value = plain.try_get_u32().ok()?;
    let (key, rest) = plain.split_at_checked(key.into())?;
    Some((key, rest.get(..value as usize)?))
}

/// Checked pairs. Those of a base are in the order of their keys. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pairs(Bytes);

impl Pairs {
    /// The pairs whose bytes this process has kept elsewhere.
    pub(crate) fn of_own(bytes: Bytes) -> Self {
        Self(bytes)
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        self.0
    }

    /// Takes the pairs whose keys lie below the end of a range.
    pub(crate) fn take_below_end(&mut self, range: &KeyRange) -> Self {
        self.take_while(|key| range.is_below_end(key))
    }

    /// The pairs in a range.
    pub(crate) fn within(mut self, range: &KeyRange) -> Self {
        self.take_while(|key| key < &range.start[..]);
        self.take_below_end(range)
    }

    fn take_while(&mut self, is_taken: impl Fn(&[u8]) -> bool) -> Self {
        let mut at = 0;
        while let Some((key, value)) = first(&self.0[at..]).filter(|(key, _)| is_taken(key)) {
            at += LENGTH_BYTES + key.len() + value.len();
        }
        Self(self.0.split_to(at))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Pair> + Send + Sync + use<> {
        let mut rest = self.0.clone();
        std::iter::from_fn(move || {
            let (key, value) = first(&rest).map(|(key, value)| (key.len(), value.len()))?;
            rest.advance(LENGTH_BYTES);
            Some((rest.split_to(key), rest.split_to(value)))
        })
    }
}
