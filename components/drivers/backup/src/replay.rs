//! Folds the changes of segments into sets with the last value of each key, and writes such sets (K15).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use futures::future::try_join_all;
use types::range::copied;
use types::{ColumnFamily, KeyRange, Timestamp, planted};

use crate::chunk::{Chunk, ChunkWriter, Pairs};
use crate::cluster::{ClusterAccess, retry};
use crate::error::{BackupError, Result};
use crate::folder::REQUESTS;
use crate::loader::Loader;
use crate::manifest::Contents;
use crate::reader::Backup;
use crate::segment::{self, Change, Segment};

/// The size at which a set is full.
pub(crate) const SET_BYTES: usize = 64 << 20;
/// The memory of a key in a set, beside its bytes.
const KEY_OVERHEAD: usize = 128;
/// The keys of one read.
const PAGE_KEYS: usize = 256;

/// The last value of each changed key; `None` after a delete.
#[derive(Default)]
pub(crate) struct ChangeSet {
    values: BTreeMap<Bytes, Option<Bytes>>,
    bytes: usize,
}

/// The changes of a range between the base and a timestamp.
pub(crate) struct Replay<'a> {
    backup: &'a Backup<'a>,
    range: KeyRange,
    at: Option<Timestamp>,
    chunks: VecDeque<(&'a Segment, &'a Chunk)>,
    set_bytes: usize,
}

impl<'a> Replay<'a> {
    /// Without a timestamp, up to the end of the backup.
    pub(crate) fn new(backup: &'a Backup<'a>, range: KeyRange, at: Option<Timestamp>, set_bytes: usize) -> Self {
        let is_behind_base = at.is_none() || at > backup.header().timestamp;
        Self { backup, range, at, chunks: backup.segment_chunks().filter(|_| is_behind_base).collect(), set_bytes }
    }

    pub(crate) fn has_more(&self) -> bool {
        !self.chunks.is_empty()
    }

    /// The next changes of the whole range. Later sets may change the same keys again.
    pub(crate) async fn next(&mut self) -> Result<ChangeSet> {
        let mut set = ChangeSet::default();
        while set.bytes <= self.set_bytes && self.has_more() {
            self.read(&mut |change| set.insert(&change.key, change.value)).await?;
        }
        Ok(set)
    }

    /// At most the memory that the unread changes would take in sets.
    pub(crate) fn unread_bytes(&self) -> u64 {
        self.chunks.iter().map(|(_, chunk)| chunk.user_bytes() + chunk.pairs * KEY_OVERHEAD as u64).sum()
    }

    /// Shows all changes. Only those of one key are sure to come in the order of their commits (K13).
    pub(crate) async fn for_each(mut self, see: &mut (dyn FnMut(Change) + Send)) -> Result<()> {
        while self.has_more() {
            self.read(see).await?;
        }
        Ok(())
    }

    /// Reads the next chunk, or several small ones side by side.
    async fn read(&mut self, see: &mut (dyn FnMut(Change) + Send)) -> Result<()> {
        let is_small = |chunk: &Chunk| chunk.user_bytes() <= (self.set_bytes / 4 / REQUESTS) as u64;
        let count = self.chunks.iter().take(REQUESTS).take_while(|(_, chunk)| is_small(chunk)).count().max(1);
        let backup = self.backup;
        let reads: Vec<_> =
            self.chunks.drain(..count).map(|(segment, chunk)| backup.read_changes(segment, chunk)).collect();
        for change in try_join_all(reads).await?.iter().flat_map(segment::changes) {
            let is_in_time =
                Some(change.commit) > backup.header().timestamp && self.at.is_none_or(|at| change.commit <= at);
            planted!("restore-ignores-time", is_in_time = true);
            if is_in_time && self.range.contains(&change.key) {
                see(change);
            }
        }
        Ok(())
    }
}

fn weight(key: &[u8], value: Option<&Bytes>) -> usize {
    KEY_OVERHEAD + key.len() + value.map_or(0, Bytes::len)
}

/// All pairs that a restore writes, in memory. For the simulator, which has no second cluster.
#[doc(hidden)]
pub async fn pairs_at(backup: &Backup<'_>, at: Timestamp, set_bytes: usize) -> Result<BTreeMap<Bytes, Bytes>> {
    pairs_in(backup, &backup.header().range, Some(at), set_bytes).await
}

/// The same for a range.
pub(crate) async fn pairs_in(
    backup: &Backup<'_>,
    range: &KeyRange,
    at: Option<Timestamp>,
    set_bytes: usize,
) -> Result<BTreeMap<Bytes, Bytes>> {
    let mut replay = Replay::new(backup, range.clone(), at, set_bytes);
    let first = replay.next().await?;
    let mut pairs = BTreeMap::new();
    for entry in backup.entries(range) {
        let part = entry.range.intersect(range);
        pairs.extend(first.over(backup.read(entry).await?.within(&part), &part).iter());
    }
    while replay.has_more() {
        let set = replay.next().await?.values;
        pairs.retain(|key, _| !set.contains_key(key));
        pairs.extend(set.into_iter().filter_map(|(key, value)| Some((key, value?))));
    }
    Ok(pairs)
}

impl ChangeSet {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.values.contains_key(key)
    }

    /// In the order of the keys.
    pub(crate) fn into_changes(self) -> impl DoubleEndedIterator<Item = (Bytes, Option<Bytes>)> + Send {
        self.values.into_iter()
    }

    pub(crate) fn insert(&mut self, key: &[u8], value: Option<Bytes>) {
        self.bytes += weight(key, value.as_ref());
        // Copies, because a slice would keep its whole chunk in memory.
        let old = self.values.insert(copied(key), value.map(copied));
        self.bytes -= old.map_or(0, |old| weight(key, old.as_ref()));
    }

    /// The pairs of a range after these changes.
    pub(crate) fn over(&self, pairs: Pairs, range: &KeyRange) -> Pairs {
        let mut changes =
            self.values.range(range.start.clone()..).take_while(|(key, _)| range.is_below_end(key)).peekable();
        if changes.peek().is_none() {
            return pairs;
        }
        let mut merged = ChunkWriter::default();
        let mut kept = pairs.iter().filter(|(key, _)| !self.values.contains_key(key)).peekable();
        for (key, value) in changes {
            std::iter::from_fn(|| kept.next_if(|pair| pair.0 < *key)).for_each(|(key, value)| merged.add(&key, &value));
            value.iter().for_each(|value| merged.add(key, value));
        }
        kept.for_each(|(key, value)| merged.add(&key, &value));
        merged.into_pairs()
    }

    /// Writes the changes, and reads them back. Gives the contents of the restored range afterwards.
    pub(crate) async fn write(&self, loader: &Loader<'_>, before: Contents) -> Result<Contents> {
        let family = ColumnFamily::Default;
        let (old, _) = self.look(loader.cluster).await?;
        for is_delete in [true, false] {
            let changes = self.values.iter().filter(|(_, value)| value.is_none() == is_delete);
            let pairs: Vec<_> = changes.map(|(key, value)| (key.clone(), value.clone().unwrap_or_default())).collect();
            loader.write(family, &mut pairs.into_iter(), is_delete).await?;
        }
        match self.look(loader.cluster).await? {
            (_, Some(key)) => Err(BackupError::Differs { family, key }),
            // A client that writes in spite of the restore could make the differences negative.
            (new, None) => Ok(Contents {
                pairs: (before.pairs + new.pairs).saturating_sub(old.pairs),
                bytes: (before.bytes + new.bytes).saturating_sub(old.bytes),
            }),
        }
    }

    /// The amount that the cluster has under these keys, and the first key with another value.
    async fn look(&self, cluster: &ClusterAccess) -> Result<(Contents, Option<Bytes>)> {
        let client = cluster.client()?;
        let mut contents = Contents::default();
        let mut different = None;
        for keys in self.values.keys().cloned().collect::<Vec<_>>().chunks(PAGE_KEYS) {
            let snapshot = client.snapshot(retry(|| client.timestamp()).await?);
            for (key, found) in keys.iter().zip(retry(|| snapshot.batch_get(keys.to_vec())).await?) {
                if let Some(value) = &found {
                    contents.pairs += 1;
                    contents.bytes += (key.len() + value.len()) as u64;
                }
                if found != self.values[key] {
                    different.get_or_insert_with(|| key.clone());
                }
            }
        }
        Ok((contents, different))
    }
}
