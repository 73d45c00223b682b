//! About how many bytes the live blobs of a range take.
//!
//! RocksDB's own estimate spreads all blobs evenly over the bytes of all tables. It would hide a region of large values
//! among regions of small ones, and one block of a table may point to more bytes than a region may have. So the
//! pointers are counted. The range is cut into pieces with about equal bytes of tables. A small piece is counted
//! completely, and a large one by its beginning. Values may differ by a factor of a thousand, so the
//! sizes come from thousands of pointers. Only a few blobs are read, to see how well they compress.

use bytes::Bytes;
use engine::split::middle;
use engine::{IterRange, Result};
use rocksdb::{DB, ReadOptions};
use types::KeyRange;
use types::range::copied;
use types::seed::Seed;

use super::super::compression::packed_bytes;
use super::super::files::table_bytes;
use super::super::raw::{Move, RawIterator};
use super::super::{family, read_error};
use super::{BlobFiles, FAMILY};
use crate::config::{Compression, StateEngineConfig};
use crate::perf::{self, Counter};

/// A large range has at least so many pieces.
const PIECES: u64 = 32;

/// Most halvings between a piece and the range.
const MAX_DEPTH: u32 = 64;

/// The count of a piece ends behind so many blocks of the tables. An estimate of the tables is exact only to a block.
const COUNTED_BLOCKS: u64 = 8;

/// About so many pointers of all pieces give their sizes.
const WEIGHED: usize = 8192;
/// The most blobs that are read.
const SAMPLES: u64 = 8;
/// The most blocks of each that are compressed.
const PACKED_BLOCKS: usize = 16;

/// A blob, which may stand for others too.
struct Weighed {
    key: Bytes,
    /// Its size in its file.
    own_bytes: u64,
    all_bytes: u64,
}

/// A blob counts with the size that it would have in the last level. A replica from a snapshot has its values there,
/// and so about the same size.
pub(in crate::state) fn approximate_bytes(db: &DB, range: &KeyRange, config: &StateEngineConfig) -> Result<u64> {
    if range.is_empty() || BlobFiles::of(db).count == 0 {
        return Ok(0);
    }
    let counted_bytes = COUNTED_BLOCKS * config.block_bytes;
    // The blocks of the pointers go into the cache, where `stored_bytes` needs them.
    let keys = IterRange { skip_blobs: true, ..IterRange::new(range.clone()) };
    let mut pointers = RawIterator::new(db, family(db, FAMILY), keys);
    let pieces = pieces(db, &mut pointers, range, counted_bytes)?;
    let mut blobs = Vec::new();
    for piece in &pieces {
        let (keys, factor) = count(db, &mut pointers, piece, counted_bytes)?;
        let group_size = (keys.len() * pieces.len()).div_ceil(WEIGHED).max(1);
        for (number, group) in (0..).zip(keys.chunks(group_size)) {
            // By chance, because large and small values may take turns.
            let key = group[Seed(0).below(group.len() as u64, &[number]) as usize].clone();
            let own_bytes = stored_bytes(db, &key)?;
            blobs.push(Weighed {
                key,
                own_bytes,
                all_bytes: ((own_bytes * group.len() as u64) as f64 * factor) as u64,
            });
        }
    }
    in_last_level(db, &blobs, config)
}

/// Halves the range between its keys until no piece has more than its share of the tables, or more than `least_bytes`.
fn pieces(db: &DB, pointers: &mut RawIterator<'_>, range: &KeyRange, least_bytes: u64) -> Result<Vec<KeyRange>> {
    let mut key_at = |to: Move<'_>| pointers.go(to).map(|is_on_key| is_on_key.then(|| copied(pointers.key())));
    let Some((start, last)) = key_at(Move::First)?.zip(key_at(Move::Last)?) else { return Ok(Vec::new()) };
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
        let behind = key_at(Move::AtOrAfter(&middle(&piece.start, &last)))?.expect("the last key stays");
        let before = key_at(Move::Previous)?.expect("the first key stays");
        waiting.push((KeyRange { start: behind.clone(), end: piece.end }, last, depth - 1));
        waiting.push((KeyRange { start: piece.start, end: behind }, before, depth - 1));
    }
    Ok(pieces)
}

/// The keys of a piece that have a blob or an empty value. The list ends behind `counted_bytes` of the tables, and the
/// factor says how much larger the whole piece is.
fn count(db: &DB, pointers: &mut RawIterator<'_>, piece: &KeyRange, counted_bytes: u64) -> Result<(Vec<Bytes>, f64)> {
    let mut keys = Vec::new();
    let mut passed = 0_u64;
    let mut is_on_key = pointers.go(Move::AtOrAfter(&piece.start))?;
    while is_on_key && piece.contains(pointers.key()) {
        // An estimate costs as much as many steps.
        if passed.is_power_of_two() && passed >= 16 {
            let bytes = table_bytes(db, FAMILY, &KeyRange { start: piece.start.clone(), end: copied(pointers.key()) });
            if bytes > counted_bytes {
                return Ok((keys, (table_bytes(db, FAMILY, piece) as f64 / bytes as f64).max(1.0)));
            }
        }
        keys.extend(pointers.value().is_empty().then(|| copied(pointers.key())));
        passed += 1;
        is_on_key = pointers.go(Move::Next)?;
    }
    Ok((keys, 1.0))
}

/// The size of a key's blob, as a rule without a read of the blob.
///
/// The C interface shows no pointer. But RocksDB counts a blob's bytes before it reads them, and begins no read after a
/// deadline.
fn stored_bytes(db: &DB, key: &[u8]) -> Result<u64> {
    let mut too_late = ReadOptions::default();
    too_late.set_deadline(1);
    let ask = |options| perf::count(Counter::BlobBytes, || db.get_pinned_cf_opt(family(db, FAMILY), key, options));
    let mut usual = ReadOptions::default();
    usual.fill_cache(false);
    let (value, counted) = match ask(&too_late) {
        // The pointer's block is not in the cache, or a file is not open.
        (Err(_), 0) => ask(&usual),
        asked => asked,
    };
    if counted > 0 { Ok(counted) } else { Ok(value.map_err(read_error)?.map_or(0, |value| value.len() as u64)) }
}

/// The bytes of some blobs with the compression of the last level. Each sample stands for an equal part of the bytes.
fn in_last_level(db: &DB, blobs: &[Weighed], config: &StateEngineConfig) -> Result<u64> {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    let part = blobs.iter().map(|blob| blob.all_bytes).sum::<u64>() / SAMPLES;
    let samples_within = |bytes: u64| (bytes + part / 2).checked_div(part).unwrap_or(0);
    let mut passed = 0;
    let mut sum = 0.0;
    for blob in blobs {
        let samples = samples_within(passed + blob.all_bytes) - samples_within(passed);
        passed += blob.all_bytes;
        if samples > 0 {
            let value = db.get_pinned_cf_opt(family(db, FAMILY), &blob.key, &options).map_err(read_error)?;
            let value = value.as_deref().unwrap_or_default();
            let packed = packed_value_bytes(value, config);
            sum += (samples * part) as f64 * packed as f64 / blob.own_bytes as f64;
        }
    }
    Ok(sum as u64)
}

/// The blocks are spread over the value, because its header may compress in another way than its body.
fn packed_value_bytes(value: &[u8], config: &StateEngineConfig) -> usize {
    if config.bottommost_compression == Compression::None {
        return value.len();
    }
    let blocks = value.chunks(config.block_bytes as usize);
    let step = blocks.len().div_ceil(PACKED_BLOCKS).max(1);
    let taken = blocks.skip(step / 2).step_by(step);
    let bytes: usize = taken.clone().map(<[u8]>::len).sum();
    value.len() * taken.map(packed_bytes).sum::<usize>() / bytes.max(1)
}
