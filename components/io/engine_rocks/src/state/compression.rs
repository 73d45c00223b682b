//! A column family whose data do not compress gets LZ4 in its last level, in place of Zstandard.
//!
//! RocksDB stores a block as it is when the block does not shrink by an eighth. Zstandard needs half of a compaction's
//! CPU to find that out, and LZ4 a tenth of that time. The samples come from all tables, because a compaction rewrites
//! old data too.

use engine::Family;
use rocksdb::{DB, LiveFile};
use slog::{Logger, info, warn};

use super::family;
use super::options::total_order;
use crate::config::{Compression, StateEngineConfig};

/// Samples are taken again when flushes and compactions have written so many small memtables.
const MEMTABLES_BETWEEN_SAMPLES: u64 = 16;

/// Most samples of a family. One that shrinks keeps Zstandard.
const SAMPLES: usize = 32;

/// A sample gives up behind so many deleted keys.
const MAX_DEAD: u64 = 1024;

/// RocksDB's level.
const ZSTD_LEVEL: i32 = 3;

/// What the last level holds behind each key, with a sequence number of zero.
const KEY_TRAILER: [u8; 8] = [1, 0, 0, 0, 0, 0, 0, 0];

/// Which families go without Zstandard.
#[derive(Debug, Default)]
pub(super) struct Compressions {
    skips: [bool; super::FAMILIES.len()],
    /// The bytes of all flushes and compactions at the last samples.
    sampled_at: u64,
}

impl Compressions {
    /// Takes samples if they are due, and changes the compression of the families whose data have changed.
    pub(super) fn adapt(&mut self, db: &DB, written_bytes: u64, config: &StateEngineConfig, logger: &Logger) {
        let is_due = written_bytes >= self.sampled_at + MEMTABLES_BETWEEN_SAMPLES * config.memtable_bytes;
        if !is_due || config.bottommost_compression != Compression::Zstd {
            return;
        }
        self.sampled_at = written_bytes;
        let files = db.live_files().unwrap_or_default();
        for (of, skips) in super::present(db, super::FAMILIES).zip(&mut self.skips) {
            let files: Vec<&LiveFile> = files.iter().filter(|file| file.column_family_name == of.name()).collect();
            let starts =
                files.iter().step_by(files.len().div_ceil(SAMPLES).max(1)).filter_map(|file| file.start_key.as_ref());
            let mut samples = starts.filter_map(|start| sample(db, of, start, config.block_bytes as usize)).peekable();
            let wanted = samples.peek().is_some() && !samples.any(|block| shrinks(&block));
            if wanted == *skips {
                continue;
            }
            let compression = if wanted { "kLZ4Compression" } else { "kZSTD" };
            match db.set_options_cf(family(db, of), &[("bottommost_compression", compression)]) {
                Ok(()) => {
                    *skips = wanted;
                    info!(logger, "the last level's compression follows the data"; "family" => of.name(), "compressible" => !wanted);
                }
                Err(error) => warn!(logger, "the last level keeps its compression"; "cause" => %error),
            }
        }
    }
}

/// About the bytes of a block that begins at a key. `None` where no key is found.
fn sample(db: &DB, of: Family, start: &[u8], block_bytes: usize) -> Option<Vec<u8>> {
    let mut options = total_order();
    options.fill_cache(false);
    options.set_max_skippable_internal_keys(MAX_DEAD);
    let mut iter = db.raw_iterator_cf_opt(family(db, of), options);
    let mut block = Vec::new();
    let mut last_key = Vec::new();
    iter.seek(start);
    while let Some((key, value)) = iter.item().filter(|_| block.len() < block_bytes) {
        // A block leaves out the bytes that a key shares with the key before it.
        let shared = key.iter().zip(&last_key).take_while(|(one, other)| one == other).count();
        block.extend_from_slice(&[&key[shared..], &KEY_TRAILER, &value[..value.len().min(block_bytes)]].concat());
        last_key = key.to_vec();
        iter.next();
    }
    (!block.is_empty()).then_some(block)
}

fn shrinks(block: &[u8]) -> bool {
    packed_bytes(block) < block.len()
}

/// The size of a block in a level with Zstandard.
pub(super) fn packed_bytes(block: &[u8]) -> usize {
    let mut packed = vec![0; zstd_safe::compress_bound(block.len())];
    let bytes = zstd_safe::compress(&mut packed[..], block, ZSTD_LEVEL).ok();
    bytes.filter(|bytes| *bytes <= block.len() / 8 * 7).unwrap_or(block.len())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::StateEngine;
    use engine::conformance::sample::{batch, noise};
    use slog::{Discard, o};
    use types::{ColumnFamily, KeyRange};

    use super::super::RocksStateEngine;
    use super::*;

    const MEMTABLE: u64 = 256 << 10;
    const KEYS: u64 = MEMTABLES_BETWEEN_SAMPLES * MEMTABLE / 1024;

    #[test]
    fn only_a_family_without_compressible_data_skips_zstandard() {
        let directory = tempfile::tempdir().unwrap();
        let config = StateEngineConfig { memtable_bytes: MEMTABLE, ..StateEngineConfig::default() };
        let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
        // With four bits in each byte, Zstandard halves a value, and LZ4 finds nothing.
        let fill = |prefix: &str, mask: u8| {
            for number in 0..KEYS {
                let value: Vec<u8> = noise(number, 1024).iter().map(|byte| byte & mask).collect();
                batch(&engine, |batch| batch.put(ColumnFamily::Default, format!("{prefix}{number:06}"), value));
            }
            engine.flush().unwrap();
            engine.adapt();
            engine.compressions.lock().skips[0]
        };
        let compacted_bytes = || {
            engine.compact(&KeyRange::all());
            engine.db.live_files().unwrap().iter().map(|file| file.size as u64).sum::<u64>()
        };
        assert!(fill("a", 0xff));
        assert!(!fill("b", 0x0f));
        assert!(!fill("c", 0xff), "old data still compress");
        let share = compacted_bytes() as f64 / (KEYS * 1024) as f64;
        assert!((2.5..2.7).contains(&share), "two parts whole, and one halved: {share}");
    }
}
