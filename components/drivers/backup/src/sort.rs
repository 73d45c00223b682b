//! An external merge sort: the changes of a log backup in the order of their keys, with one read of the segments (K22).
//!
//! Each full set of changes becomes a sorted *run* in a temporary file. A run is a chain of blocks, and each block
//! names the place of the next one. So the merge holds one block of each run, and no index.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;

use bytes::{Buf, BufMut, Bytes};
use types::KeyRange;
use types::range::copied;

use crate::chunk::{ChunkWriter, Pairs};
use crate::cluster::Pair;
use crate::error::{BackupError, Result};
use crate::folder::Stored;
use crate::replay::ChangeSet;

/// The blocks of all runs share so much memory. With more than 8,192 runs they take more.
const MERGE_BYTES: u64 = 32 << 20;
const BLOCK_BYTES: std::ops::RangeInclusive<u64> = 4 << 10..=1 << 20;

/// The first byte of a value in a block.
const DELETE: u8 = 0;
const INLINE: u8 = 1;
/// A large value is a block of its own. It is read only if no later run replaces it.
const APART: u8 = 2;

/// A temporary file that only grows. It must be gone when it is dropped, and when its process dies.
pub trait Scratch: Send + Sync {
    /// The file's name in messages.
    fn name(&self) -> String;

    /// Adds a block, and gives its place.
    fn append(&self, block: Bytes) -> Stored<'_, u64>;

    /// Gives a block exactly as it was added, or fails.
    fn read(&self, place: u64, bytes: usize) -> Stored<'_, Bytes>;
}

/// Where a block lies. No block is empty, so the default stands for none.
#[derive(Clone, Copy, Default)]
struct Place {
    at: u64,
    bytes: u32,
}

impl Place {
    fn tagged(self) -> Vec<u8> {
        let mut value = vec![APART];
        value.put_u64(self.at);
        value.put_u32(self.bytes);
        value
    }

    fn of(mut tagged: Bytes) -> Self {
        tagged.advance(1);
        Self { at: tagged.get_u64(), bytes: tagged.get_u32() }
    }
}

/// The unread part of a run.
struct Run {
    block: Box<dyn Iterator<Item = Pair> + Send + Sync>,
    next: Place,
}

/// Takes sets of changes in the order of their time, and gives them back in the order of their keys.
pub(crate) struct Sorter<'a> {
    scratch: &'a dyn Scratch,
    set_bytes: usize,
    block_bytes: usize,
    runs: Vec<Run>,
    /// The next key of each run, with its tagged value. Among equal keys the latest run comes first.
    heads: BinaryHeap<Reverse<(Bytes, Reverse<usize>, Bytes)>>,
}

impl<'a> Sorter<'a> {
    /// For about `all_bytes` of changes, in sets that are full at `set_bytes`.
    pub(crate) fn new(scratch: &'a dyn Scratch, all_bytes: u64, set_bytes: usize) -> Self {
        let runs = 1 + all_bytes / set_bytes.max(1) as u64;
        let block_bytes = (MERGE_BYTES / runs).clamp(*BLOCK_BYTES.start(), *BLOCK_BYTES.end()) as usize;
        Self { scratch, set_bytes, block_bytes, runs: Vec::new(), heads: BinaryHeap::new() }
    }

    /// Writes a set as a run. Its changes replace those of all earlier sets.
    pub(crate) async fn add(&mut self, set: ChangeSet) -> Result<()> {
        let mut next = Place::default();
        // From the end, because a block must know the place of the next one.
        let mut changes = set.into_changes().rev().peekable();
        while changes.peek().is_some() {
            let mut pairs = Vec::new();
            let mut bytes = 0;
            while let Some((key, value)) = changes.next_if(|_| bytes < self.block_bytes) {
                let tagged = match value {
                    None => vec![DELETE],
                    Some(value) if value.len() <= self.block_bytes / 4 => [&[INLINE], &value[..]].concat(),
                    Some(value) => self.append(value).await?.tagged(),
                };
                bytes += key.len() + tagged.len();
                pairs.push((key, tagged));
            }
            let mut block = ChunkWriter::default();
            block.add(&[], &next.tagged());
            pairs.iter().rev().for_each(|(key, tagged)| block.add(key, tagged));
            next = self.append(block.into_pairs().into_bytes()).await?;
        }
        self.runs.push(Run { block: Box::new(std::iter::empty()), next });
        self.advance(self.runs.len() - 1).await
    }

    /// The first part of a range whose changes fit one set, with the last value of each key. The range begins where
    /// the last part has ended.
    pub(crate) async fn next_part(&mut self, mut range: KeyRange) -> Result<(KeyRange, ChangeSet)> {
        let mut set = ChangeSet::default();
        while let Some(Reverse((key, ..))) = self.heads.peek() {
            if !set.has(key) && set.bytes() >= self.set_bytes.max(1) {
                range.end = copied(key);
                break;
            }
            let Reverse((key, Reverse(run), tagged)) = self.heads.pop().expect("the heap has shown a key");
            if !set.has(&key) {
                let value = match tagged[0] {
                    DELETE => None,
                    INLINE => Some(tagged.slice(1..)),
                    _ => Some(self.read(Place::of(tagged)).await?),
                };
                set.insert(&key, value);
            }
            self.advance(run).await?;
        }
        Ok((range, set))
    }

    /// Puts the next key of a run among the heads.
    async fn advance(&mut self, at: usize) -> Result<()> {
        let mut head = self.runs[at].block.next();
        if head.is_none() && self.runs[at].next.bytes > 0 {
            let mut block = Pairs::of_own(self.read(self.runs[at].next).await?).iter();
            let (_, next) = block.next().expect("a block begins with the place of the next one");
            head = block.next();
            self.runs[at] = Run { block: Box::new(block), next: Place::of(next) };
        }
        self.heads.extend(head.map(|(key, tagged)| Reverse((key, Reverse(at), tagged))));
        Ok(())
    }

    async fn append(&self, block: Bytes) -> Result<Place> {
        let bytes = block.len() as u32;
        Ok(Place { at: self.scratch.append(block).await.map_err(|error| self.failed(&error))?, bytes })
    }

    async fn read(&self, Place { at, bytes }: Place) -> Result<Bytes> {
        self.scratch.read(at, bytes as usize).await.map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> BackupError {
        BackupError::Io { file: self.scratch.name(), cause: error.to_string() }
    }
}
