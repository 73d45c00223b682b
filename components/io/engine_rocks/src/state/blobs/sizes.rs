//! About how many bytes the live blobs of a range take.
//!
//! RocksDB's own estimate spreads all blobs evenly over the bytes of all tables. It would hide a region of large values
//! among regions of small ones, and one block of a table may point to more bytes than a region may have. So the
//! pointers are counted. The range is cut into pieces with about equal bytes of tables. A small piece is counted
//! completely, and a large one by its beginning. A few blobs of each piece give their size.

use bytes::Bytes;
use engine::Result;
use engine::split::middle;
use rocksdb::{DB, ReadOptions};
use types::KeyRange;

use super::super::compression::packed_bytes;
use super::super::files::table_bytes;
use super::super::{family, read_error};
use super::pointers::Pointers;
use super::{BlobFiles, FAMILY};
use crate::config::{Compression, StateEngineConfig};

/// A large range has at least so many pieces.
const PIECES: u64 = 32;

/// Most halvings between a piece and the range.
const MAX_DEPTH: u32 = 64;

/// The count of a piece ends behind so many blocks of the tables. An estimate of the tables is exact only to a block.
const COUNTED_BLOCKS: u64 = 8;

/// Blobs that all pieces together read, if each piece reads one at least.
const SAMPLES: usize = 32;

/// A piece reads no further blob behind so many bytes.
const SAMPLE_BYTES: usize = 4 << 20;

/// The blobs of a piece.
struct Count {
    blobs: u64,
    /// Some of their keys, evenly spaced.
    keys: Vec<Bytes>,
}

/// A blob counts with the size that it would have in the last level. A replica from a snapshot has its values there,
/// and so about the same size.
pub(in crate::state) fn approximate_bytes(db: &DB, range: &KeyRange, config: &StateEngineConfig) -> Result<u64> {
    if range.is_empty() || BlobFiles::of(db).count == 0 {
        return Ok(0);
    }
    let counted_bytes = COUNTED_BLOCKS * config.block_bytes;
    let mut pointers = Pointers::new(db, range);
    let pieces = pieces(db, &mut pointers, range, counted_bytes)?;
    let counts = pieces.iter().map(|piece| count(db, &mut pointers, piece, counted_bytes));
    let mut counts = counts.collect::<Result<Vec<Count>>>()?;
    counts.retain(|count| count.blobs > 0);
    let samples = SAMPLES.div_ceil(counts.len().max(1));
    counts.iter().map(|count| Ok(count.blobs * mean_bytes(db, spaced(&count.keys, samples), config)?)).sum()
}

/// Halves the range between its keys until no piece has more than its share of the tables, or more than `least_bytes`.
fn pieces(db: &DB, pointers: &mut Pointers<'_>, range: &KeyRange, least_bytes: u64) -> Result<Vec<KeyRange>> {
    let first = pointers.seek(&range.start)?.map(Bytes::copy_from_slice);
    let last = pointers.seek_to_last()?.map(Bytes::copy_from_slice);
    let Some((start, last)) = first.zip(last) else { return Ok(Vec::new()) };
    let most_bytes = (table_bytes(db, FAMILY, range) / PIECES).max(least_bytes);
    let mut pieces = Vec::new();
    // Each has its range from its first key on, its last key, and how often it may be halved.
    let mut waiting = vec![(KeyRange { start, end: range.end.clone() }, last, MAX_DEPTH)];
    while let Some((piece, last, depth)) = waiting.pop() {
        if depth == 0 || piece.start == last || table_bytes(db, FAMILY, &piece) <= most_bytes {
            pieces.push(piece);
            continue;
        }
        // The iterator sees one moment, and the middle lies above the first key and not above the last.
        let behind = Bytes::copy_from_slice(pointers.seek(&middle(&piece.start, &last))?.expect("the last key stays"));
        pointers.prev();
        let before = Bytes::copy_from_slice(pointers.key()?.expect("the first key stays"));
        waiting.push((KeyRange { start: behind.clone(), end: piece.end }, last, depth - 1));
        waiting.push((KeyRange { start: piece.start, end: behind }, before, depth - 1));
    }
    Ok(pieces)
}

/// Counts the blobs of a piece. Behind `counted_bytes` of the tables, the rest is taken to be like the beginning.
fn count(db: &DB, pointers: &mut Pointers<'_>, piece: &KeyRange, counted_bytes: u64) -> Result<Count> {
    let mut keys = Vec::new();
    let mut passed = 0_u64;
    let mut factor = 1.0;
    pointers.seek(&piece.start)?;
    while let Some(key) = pointers.key()?.filter(|key| piece.contains(key)) {
        // An estimate costs as much as many steps.
        if passed.is_power_of_two() && passed >= 16 {
            let beginning = KeyRange { start: piece.start.clone(), end: Bytes::copy_from_slice(key) };
            let bytes = table_bytes(db, FAMILY, &beginning);
            if bytes > counted_bytes {
                factor = (table_bytes(db, FAMILY, piece) as f64 / bytes as f64).max(1.0);
                break;
            }
        }
        if pointers.may_be_blob() {
            keys.push(Bytes::copy_from_slice(key));
        }
        passed += 1;
        pointers.next();
    }
    Ok(Count { blobs: (keys.len() as f64 * factor) as u64, keys: spaced(&keys, SAMPLES).cloned().collect() })
}

/// At most so many of the keys, evenly spaced.
fn spaced(keys: &[Bytes], most: usize) -> impl Iterator<Item = &Bytes> {
    keys.iter().step_by(keys.len().div_ceil(most).max(1))
}

/// The mean size of some keys' values.
fn mean_bytes<'a>(db: &DB, keys: impl Iterator<Item = &'a Bytes>, config: &StateEngineConfig) -> Result<u64> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    let mut values = 0;
    let mut read = 0;
    let mut stored = 0;
    for key in keys {
        let value = db.get_pinned_cf_opt(family(db, FAMILY), key, &options).map_err(read_error)?;
        let value = value.as_deref().unwrap_or_default();
        let block = &value[..value.len().min(config.block_bytes as usize)];
        let packed = if config.bottommost_compression == Compression::None { block.len() } else { packed_bytes(block) };
        values += 1;
        read += value.len();
        stored += value.len() as u64 * packed as u64 / block.len().max(1) as u64;
        if read >= SAMPLE_BYTES {
            break;
        }
    }
    Ok(stored / values.max(1))
}
