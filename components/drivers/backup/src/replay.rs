//! Folds the changes of segments into sets with the last value of each key, and writes such sets (K15).

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{ColumnFamily, KeyRange, Timestamp, planted};

use crate::chunk::{Chunk, ChunkWriter, Pairs};
use crate::cluster::{ClusterAccess, retry};
use crate::error::{BackupError, Result};
use crate::loader::Loader;
use crate::manifest::Contents;
use crate::reader::Backup;
use crate::segment::{self, Segment};

/// A set ends with the chunk that reaches this size.
pub(crate) const SET_BYTES: usize = 64 << 20;
/// The memory of a key in a set, beside its bytes.
const KEY_OVERHEAD: usize = 128;
/// The keys of one read.
const PAGE_KEYS: usize = 256;

/// The last value of each changed key; `None` after a delete.
pub(crate) struct ChangeSet(BTreeMap<Bytes, Option<Bytes>>);

/// The changes of a range between the base and a timestamp.
pub(crate) struct Replay<'a> {
    backup: &'a Backup<'a>,
    range: KeyRange,
    at: Option<Timestamp>,
    chunks: std::vec::IntoIter<(&'a Segment, &'a Chunk)>,
    set_bytes: usize,
}

impl<'a> Replay<'a> {
    /// Without a timestamp, up to the end of the backup.
    pub(crate) fn new(backup: &'a Backup<'a>, range: KeyRange, at: Option<Timestamp>, set_bytes: usize) -> Self {
        Self { backup, range, at, chunks: backup.segment_chunks().collect::<Vec<_>>().into_iter(), set_bytes }
    }

    pub(crate) fn has_more(&self) -> bool {
        self.chunks.len() > 0
    }

    pub(crate) async fn next(&mut self) -> Result<ChangeSet> {
        let mut set = BTreeMap::new();
        let mut bytes = 0;
        while bytes <= self.set_bytes {
            let Some((segment, chunk)) = self.chunks.next() else { break };
            for change in segment::changes(&self.backup.read_changes(segment, chunk).await?) {
                let is_in_time = Some(change.commit) > self.backup.header().timestamp
                    && self.at.is_none_or(|at| change.commit <= at);
                planted!("restore-ignores-time", is_in_time = true);
                if !is_in_time || !self.range.contains(&change.key) {
                    continue;
                }
                let size =
                    |value: &Option<Bytes>| KEY_OVERHEAD + change.key.len() + value.as_ref().map_or(0, Bytes::len);
                bytes += size(&change.value);
                // Copies, because a slice would keep its whole chunk in memory.
                let value = change.value.as_deref().map(Bytes::copy_from_slice);
                bytes -= set.insert(Bytes::copy_from_slice(&change.key), value).as_ref().map_or(0, size);
            }
        }
        Ok(ChangeSet(set))
    }
}

/// All pairs that a restore writes, in memory. For the simulator, which has no second cluster.
#[doc(hidden)]
pub async fn pairs_at(backup: &Backup<'_>, at: Timestamp, set_bytes: usize) -> Result<BTreeMap<Bytes, Bytes>> {
    let range = &backup.header().range;
    let mut replay = Replay::new(backup, range.clone(), Some(at), set_bytes);
    let first = replay.next().await?;
    let mut pairs = BTreeMap::new();
    for entry in backup.entries(range) {
        pairs.extend(first.over(backup.read(entry).await?, &entry.range).iter());
    }
    while replay.has_more() {
        let ChangeSet(set) = replay.next().await?;
        pairs.retain(|key, _| !set.contains_key(key));
        pairs.extend(set.into_iter().filter_map(|(key, value)| Some((key, value?))));
    }
    Ok(pairs)
}

impl ChangeSet {
    /// The pairs of a range after these changes.
    pub(crate) fn over(&self, pairs: Pairs, range: &KeyRange) -> Pairs {
        let mut changes = self.0.range(range.start.clone()..).take_while(|(key, _)| range.is_below_end(key)).peekable();
        if changes.peek().is_none() {
            return pairs;
        }
        let mut merged = ChunkWriter::default();
        let mut kept = pairs.iter().filter(|(key, _)| !self.0.contains_key(key)).peekable();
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
            let changes = self.0.iter().filter(|(_, value)| value.is_none() == is_delete);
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
        for keys in self.0.keys().cloned().collect::<Vec<_>>().chunks(PAGE_KEYS) {
            let snapshot = client.snapshot(retry(|| client.timestamp()).await?);
            for (key, found) in keys.iter().zip(retry(|| snapshot.batch_get(keys.to_vec())).await?) {
                if let Some(value) = &found {
                    contents.pairs += 1;
                    contents.bytes += (key.len() + value.len()) as u64;
                }
                if found != self.0[key] {
                    different.get_or_insert_with(|| key.clone());
                }
            }
        }
        Ok((contents, different))
    }
}
