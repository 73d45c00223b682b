//! A store's cache of the newest versions of the keys that group commits overwrite (N8).
//!
//! A group reads the newest version of each key that it writes. A key that is written often has a version in each of
//! the engine's tables, and that read seeks in all of them. So a group leaves its own puts here for the next group.
//!
//! A *row* is an encoded key. A *record* is a version or a rollback. A *tenure* is one peer's leadership of one range
//! in one raft term. An entry is always the newest record of its row, because of three rules:
//!
//! - Each batch removes the entries of the rows whose records it changes, before it is proposed.
//! - Only an applied group adds entries, and it still has the latches of their rows.
//! - An entry belongs to a *generation*, which ends with its tenure, and at each range delete.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use layer::{Mutation, WriteBatch};
use parking_lot::Mutex;
use types::{ColumnFamily, planted};

use crate::key;
use crate::versions::Version;

/// The memory of the cache, unless the store sets another bound.
const DEFAULT_BYTES: usize = 16 << 20;
/// The estimated memory of an entry beyond the bytes of its row and its value.
const ENTRY_BYTES: usize = 256;
/// Each shard has a mutex of its own, and grows and evicts by itself. So no single step takes long.
const MAX_SHARDS: usize = 64;
/// A small cache has fewer shards, because each shard keeps its newest entry even beyond its part of the memory.
const MIN_SHARD_BYTES: usize = 16 << 10;

#[expect(clippy::disallowed_types, reason = "nothing iterates over the map, and a tree is too slow for each write")]
type Entries = std::collections::HashMap<Bytes, Entry>;

struct Entry {
    generation: u64,
    version: Version,
}

/// New entries go into `young`. When that has half of the shard's memory, it replaces `old`. So a row stays as long as
/// it is written again before two such turns.
#[derive(Default)]
struct Shard {
    young: Entries,
    young_bytes: usize,
    old: Entries,
}

impl Shard {
    fn remove(&mut self, row: &[u8]) {
        match self.young.remove(row) {
            Some(entry) => self.young_bytes -= bytes_of(row, &entry),
            None => drop(self.old.remove(row)),
        }
    }

    /// Returns the entries that have had to go, so that the caller frees them without the mutex.
    fn insert(&mut self, row: Bytes, entry: Entry, max_bytes: usize) -> Option<Entries> {
        self.remove(&row);
        self.young_bytes += bytes_of(&row, &entry);
        self.young.insert(row, entry);
        (self.young_bytes > max_bytes / 2).then(|| {
            self.young_bytes = 0;
            std::mem::replace(&mut self.old, std::mem::take(&mut self.young))
        })
    }
}

fn bytes_of(row: &[u8], entry: &Entry) -> usize {
    ENTRY_BYTES + row.len() + entry.version.record.value.as_ref().map_or(0, Bytes::len)
}

/// A tenure's part in the cache. The default has no entries.
#[derive(Default)]
pub(crate) struct CacheTenant {
    /// The generation of the valid entries, or zero if there are none.
    generation: AtomicU64,
}

impl CacheTenant {
    fn generation(&self) -> Option<u64> {
        Some(self.generation.load(Ordering::SeqCst)).filter(|generation| *generation != 0)
    }
}

pub(crate) struct VersionCache {
    /// The first group fixes their number, so that a row never moves to another shard.
    shards: OnceLock<Box<[Mutex<Shard>]>>,
    max_bytes: AtomicUsize,
    last_generation: AtomicU64,
}

impl VersionCache {
    pub(crate) fn new() -> Self {
        Self { shards: OnceLock::new(), max_bytes: DEFAULT_BYTES.into(), last_generation: AtomicU64::new(0) }
    }

    pub(crate) fn set_max_bytes(&self, max_bytes: usize) {
        self.max_bytes.store(max_bytes, Ordering::Relaxed);
    }

    /// Returns the newest record of a row, which is a put. The caller must have had the row's latch since before its
    /// snapshot. Otherwise the entry could be newer than the snapshot, which would lack the entry's long value.
    pub(crate) fn get(&self, tenant: &CacheTenant, row: &[u8]) -> Option<Version> {
        let generation = tenant.generation()?;
        let shard = self.shard(row).lock();
        let entry = shard.young.get(row).or_else(|| shard.old.get(row))?;
        (entry.generation == generation || planted!("cached-version-outlives-tenure")).then(|| entry.version.clone())
    }

    /// Drops the entries that a batch would outdate. Call this for each batch of a tenure, before it is proposed.
    pub(crate) fn forget(&self, tenant: &CacheTenant, batch: &WriteBatch) {
        if tenant.generation().is_none() {
            return;
        }
        for mutation in &batch.mutations {
            let stored = match mutation {
                Mutation::Put(ColumnFamily::Write, stored, _) if !planted!("cached-version-outlives-put") => stored,
                Mutation::Delete(ColumnFamily::Write, stored) if !planted!("cached-version-outlives-delete") => stored,
                Mutation::DeleteRange(..) => return tenant.generation.store(0, Ordering::SeqCst),
                Mutation::Put(..) | Mutation::Delete(..) => continue,
            };
            if let Some(row) = key::row(stored) {
                self.shard(row).lock().remove(row);
            }
        }
    }

    /// Keeps the puts of a group whose batch is applied, and which still has its latches.
    pub(crate) fn fill(&self, tenant: &CacheTenant, puts: impl Iterator<Item = (Bytes, Version)>) {
        let max_bytes = self.max_bytes.load(Ordering::Relaxed) / self.shards().len();
        for (row, version) in puts.filter(|_| max_bytes > 0) {
            let generation = tenant.generation().unwrap_or_else(|| self.begin_generation(tenant));
            let evicted = self.shard(&row).lock().insert(row, Entry { generation, version }, max_bytes);
            drop(evicted);
        }
    }

    fn begin_generation(&self, tenant: &CacheTenant) -> u64 {
        let generation = self.last_generation.fetch_add(1, Ordering::SeqCst) + 1;
        tenant.generation.store(generation, Ordering::SeqCst);
        generation
    }

    /// The choice depends on nothing but the row, so that a simulated run evicts the same entries each time.
    fn shard(&self, row: &[u8]) -> &Mutex<Shard> {
        let shards = self.shards();
        &shards[farmhash::fingerprint64(row) as usize % shards.len()]
    }

    fn shards(&self) -> &[Mutex<Shard>] {
        self.shards.get_or_init(|| {
            let count = (self.max_bytes.load(Ordering::Relaxed) / MIN_SHARD_BYTES).clamp(1, MAX_SHARDS);
            (0..count).map(|_| Mutex::default()).collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use types::{KeyRange, Timestamp};

    use super::*;
    use crate::record::{Kind, Record};

    fn row(number: u64) -> Bytes {
        key::encode(number.to_string().as_bytes())
    }

    fn fill(cache: &VersionCache, tenant: &CacheTenant, number: u64) {
        let record = Record { kind: Kind::Put, start_ts: Timestamp(1), value: Some(vec![7; 700].into()) };
        cache.fill(tenant, [(row(number), Version { commit_ts: Timestamp(2), record })].into_iter());
    }

    #[test]
    fn the_cache_keeps_its_bound_and_the_rows_that_are_written_often() {
        let (cache, tenant) = (VersionCache::new(), CacheTenant::default());
        cache.set_max_bytes(1 << 20);
        for number in 0..20_000 {
            assert!(number == 0 || cache.get(&tenant, &row(0)).is_some(), "after {number} rows");
            [number, 0].into_iter().for_each(|number| fill(&cache, &tenant, number));
        }
        let kept = (0..20_000).filter(|number| cache.get(&tenant, &row(*number)).is_some()).count();
        assert!((500..=1100).contains(&kept), "{kept}");
    }

    #[test]
    fn a_tiny_cache_keeps_only_its_last_rows() {
        let (cache, tenant) = (VersionCache::new(), CacheTenant::default());
        cache.set_max_bytes(2 << 10);
        (0..20).for_each(|number| fill(&cache, &tenant, number));
        let kept = (0..20).filter(|number| cache.get(&tenant, &row(*number)).is_some());
        assert_eq!(Vec::from_iter(kept), [18, 19]);
    }

    #[test]
    fn an_entry_ends_with_its_tenure_and_at_a_range_delete() {
        let (cache, tenant, successor) = (VersionCache::new(), CacheTenant::default(), CacheTenant::default());
        fill(&cache, &tenant, 1);
        fill(&cache, &successor, 2);
        assert!(cache.get(&tenant, &row(1)).is_some() && cache.get(&successor, &row(1)).is_none());
        let mut batch = WriteBatch::default();
        batch.delete_range(ColumnFamily::Write, KeyRange::all());
        cache.forget(&tenant, &batch);
        fill(&cache, &tenant, 3);
        assert!(cache.get(&tenant, &row(1)).is_none() && cache.get(&tenant, &row(3)).is_some());
    }

    #[test]
    fn a_cache_without_memory_keeps_nothing() {
        let (cache, tenant) = (VersionCache::new(), CacheTenant::default());
        cache.set_max_bytes(0);
        fill(&cache, &tenant, 1);
        assert!(cache.get(&tenant, &row(1)).is_none());
    }
}
