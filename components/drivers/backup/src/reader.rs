//! The one reader of backups, which trusts nothing (K5).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::join_all;
use layer::in_parallel;
use txn::LeaseRecords;
use types::range::copied;
use types::{KeyRange, Timestamp};

use crate::buffers::Buffers;
use crate::chunk::{Chunk, Pairs, WORKERS};
use crate::error::{BackupError, Result};
use crate::folder::{Folder, REQUESTS, child, damaged, path, unreadable};
use crate::generation::{self, segment_numbers};
use crate::manifest::{self, Contents, Entry, Header, Manifest};
use crate::meter::{Meter, OnProgress, Stage};
use crate::segment::{self, Segment};

/// A backup with checked manifests: a base, and the segments that follow it.
pub struct Backup<'a> {
    root: &'a dyn Folder,
    /// The generation's folder within the root.
    child: Option<Box<dyn Folder>>,
    manifest: Manifest,
    segments: Vec<Segment>,
    /// The end of the generation before a recent recovery.
    before_recovery: Option<Timestamp>,
    buffers: Buffers,
}

impl<'a> Backup<'a> {
    /// Reads and checks the manifests, and no other file. Of a follower's folder this is the newest generation.
    ///
    /// # Errors
    /// `NoBackup`, `Damaged`, `Key`, `Newer`, or `Io`.
    pub async fn open(folder: &'a dyn Folder) -> Result<Self> {
        Self::open_at(folder, None).await
    }

    /// The same for the generation that has a timestamp. The segments behind the timestamp are not read, and may be
    /// damaged.
    ///
    /// # Errors
    /// Also `NotCovered`.
    pub async fn open_at(root: &'a dyn Folder, at: Option<Timestamp>) -> Result<Self> {
        let mut backup = match Manifest::read(root).await? {
            Some(manifest) => Self::of(root, manifest),
            None => {
                let generations = generation::list(root).await?;
                let before_recovery = generation::before_recovery(&generations);
                let folder = child(root, &generation::choose(root, &generations, at)?)?;
                let no_backup = || BackupError::NoBackup(path(&*folder, manifest::FILE));
                let manifest = Manifest::read(&*folder).await?.ok_or_else(no_backup)?;
                Self { child: Some(folder), before_recovery, ..Self::of(root, manifest) }
            }
        };
        if backup.manifest.has_segments() {
            backup.read_segments(at).await?;
        }
        backup.check_time(at)?;
        Ok(backup)
    }

    pub(crate) fn of(root: &'a dyn Folder, manifest: Manifest) -> Self {
        // The sets of changes need the memory (K15).
        let buffers = if manifest.has_segments() { Buffers::default() } else { Buffers::keeping() };
        Self { root, child: None, manifest, segments: Vec::new(), before_recovery: None, buffers }
    }

    /// What the backup says about the users and roles at its start; `None` if it says nothing.
    ///
    /// # Errors
    /// `Damaged`, `Key`, or `Io`.
    #[doc(hidden)]
    pub async fn users(&self) -> Result<Option<String>> {
        crate::users::read(self.folder(), self.header().id).await
    }

    pub(crate) fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads the chain up to the segment that has a timestamp, or to its end (K13).
    async fn read_segments(&mut self, at: Option<Timestamp>) -> Result<()> {
        let last = segment_numbers(self.folder()).await?.pop_last().unwrap_or(0);
        for first in (0..=last).step_by(REQUESTS) {
            let reads = (first..=last).take(REQUESTS).map(|number| Segment::read(self.folder(), number));
            for segment in join_all(reads).await {
                let segment = segment?;
                let fits = match self.segments.last() {
                    Some(previous) => segment.follows(previous),
                    None => segment.origin.base == self.header().id && Some(segment.after) <= self.header().timestamp,
                };
                if !fits {
                    let cause = "it does not continue the file before it, so one of the two is of another backup";
                    return Err(damaged(self.folder(), &segment::file_of(segment.number), cause.to_owned()));
                }
                self.segments.push(segment);
                if self.span().zip(at).is_some_and(|(span, at)| span.contains(&at)) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    pub(crate) fn check_time(&self, at: Option<Timestamp>) -> Result<()> {
        match (at, self.span()) {
            (Some(_), None) => Err(BackupError::Usage("a raw backup has no points in time: give no time".to_owned())),
            (Some(at), Some(span)) if !span.contains(&at) => Err(BackupError::NotCovered { at, spans: vec![span] }),
            _ => Ok(()),
        }
    }

    /// The timestamp that a restore takes: the wanted one, or else the newest one. `None` for a raw backup.
    ///
    /// # Errors
    /// `NotCovered`; `AfterRecovery` if the newest one may not be meant.
    pub fn restored_time(&self, wanted: Option<Timestamp>) -> Result<Option<Timestamp>> {
        self.check_time(wanted)?;
        let newest = self.span().map(|span| *span.end());
        match self.before_recovery.zip(newest).filter(|_| wanted.is_none()) {
            Some((before, newest)) => Err(BackupError::AfterRecovery { before, newest }),
            None => Ok(wanted.or(newest)),
        }
    }

    /// The folder with the backup's files.
    pub fn folder(&self) -> &dyn Folder {
        self.child.as_deref().unwrap_or(self.root)
    }

    /// What the base is a copy of.
    pub fn header(&self) -> &Header {
        &self.manifest.header
    }

    /// The timestamps that can be restored; `None` for a raw backup.
    pub fn span(&self) -> Option<RangeInclusive<Timestamp>> {
        generation::span(self.header(), self.segments.last())
    }

    /// The pairs of the base, by the manifest.
    pub fn contents(&self) -> Contents {
        let chunks = || self.manifest.entries.iter().filter_map(|entry| entry.chunk.as_ref());
        Contents { pairs: chunks().map(|chunk| chunk.pairs).sum(), bytes: chunks().map(Chunk::user_bytes).sum() }
    }

    /// The number of puts and deletes in the segments.
    pub fn changes(&self) -> u64 {
        self.segment_chunks().map(|(_, chunk)| chunk.pairs).sum()
    }

    /// The bytes of keys and values that a restore of a range reads, with all changes.
    pub fn bytes_for(&self, range: &KeyRange) -> u64 {
        self.files(&self.entries(range)).iter().map(|(_, chunk)| chunk.user_bytes()).sum()
    }

    /// Whether a restore of a range may write values that release 0.4 cannot read (M3).
    #[doc(hidden)]
    pub fn has_revisions(&self, range: &KeyRange) -> bool {
        self.files(&self.entries(range)).iter().any(|(_, chunk)| chunk.has_revisions)
    }

    /// The bytes of its chunks in the folder.
    pub fn stored_bytes(&self) -> u64 {
        self.files(&self.entries(&self.header().range)).iter().map(|(_, chunk)| chunk.packed_bytes).sum()
    }

    /// Reads and checks every chunk.
    ///
    /// # Errors
    /// `Damaged` with the first bad file, `Key`, or `Io`.
    pub async fn verify(&self, progress: Option<&OnProgress>) -> Result<()> {
        self.verify_with(WORKERS, progress).await
    }

    pub(crate) async fn verify_with(&self, workers: usize, progress: Option<&OnProgress>) -> Result<()> {
        let checked = self.check(&self.entries(&self.header().range), None, workers, progress).await;
        self.buffers.free();
        checked.map(drop)
    }

    /// The entries with keys of a range.
    pub(crate) fn entries(&self, range: &KeyRange) -> Vec<&Entry> {
        self.manifest.entries.iter().filter(|entry| entry.range.overlaps(range)).collect()
    }

    /// The chunks of the segments, the oldest first.
    pub(crate) fn segment_chunks(&self) -> impl Iterator<Item = (&Segment, &Chunk)> + Send {
        self.segments.iter().flat_map(|segment| segment.chunks.iter().map(move |chunk| (segment, chunk)))
    }

    /// The chunks of these entries and of all segments, each with the id in its name.
    fn files<'b>(&'b self, entries: &[&'b Entry]) -> Vec<(u64, &'b Chunk)> {
        let base = entries.iter().flat_map(|entry| entry.chunk.iter().chain(&entry.ends));
        let base = base.map(|chunk| (self.header().id, chunk));
        base.chain(self.segment_chunks().map(|(segment, chunk)| (segment.id, chunk))).collect()
    }

    /// Reads and checks the chunks of these entries, and those of all segments. Returns the prefixes of leases whose
    /// records a segment changes.
    pub(crate) async fn check(
        &self,
        entries: &[&Entry],
        leases: Option<&LeaseRecords>,
        workers: usize,
        progress: Option<&OnProgress>,
    ) -> Result<BTreeSet<Bytes>> {
        // First the sizes: they show a missing or cut file without the time that all bytes would take.
        let meter = &Meter::begin(Stage::Verifying, self.check_sizes(entries).await?, progress);
        let base = entries.iter().map(|entry| async move {
            self.read(entry).await?;
            self.read_ends(entry).await?;
            let bytes = entry.user_bytes() + entry.ends.as_ref().map_or(0, Chunk::user_bytes);
            meter.add(bytes, bytes);
            Ok::<_, BackupError>(())
        });
        in_parallel(workers, base).try_collect::<()>().await?;
        let segments = self.segment_chunks().map(|(segment, chunk)| async move {
            let changes = self.read_changes(segment, chunk).await?;
            meter.add(chunk.user_bytes(), chunk.user_bytes());
            let spaces = BTreeSet::from_iter(changes.iter().filter_map(|(key, _)| leases?.space_of(&key).map(copied)));
            Ok::<_, BackupError>(spaces)
        });
        in_parallel(workers, segments).try_concat().await
    }

    /// Finds a missing or cut file among those of these entries and of all segments. Gives the bytes of their keys
    /// and values.
    pub(crate) async fn check_sizes(&self, entries: &[&Entry]) -> Result<u64> {
        let files = self.files(entries);
        let bytes = files.iter().map(|(_, chunk)| chunk.user_bytes()).sum();
        in_parallel(REQUESTS, files.into_iter().map(|(id, chunk)| self.check_size(id, chunk)))
            .try_collect::<()>()
            .await?;
        Ok(bytes)
    }

    async fn check_size(&self, id: u64, chunk: &Chunk) -> Result<()> {
        let folder = self.folder();
        let file = chunk.file(id);
        match folder.size(&file).await.map_err(|error| unreadable(folder, &file, &error))? {
            size if size == chunk.packed_bytes => Ok(()),
            size => Err(damaged(
                folder,
                &file,
                format!("it has {size} bytes, and the manifest says {}", chunk.packed_bytes),
            )),
        }
    }

    /// The checked pairs of an entry.
    pub(crate) async fn read(&self, entry: &Entry) -> Result<Pairs> {
        entry.read(self.folder(), self.header(), &self.buffers).await
    }

    /// The checked ends of an entry.
    pub(crate) async fn read_ends(&self, entry: &Entry) -> Result<Pairs> {
        entry.read_ends(self.folder(), self.header()).await
    }

    /// The checked changes in a chunk of a segment.
    pub(crate) async fn read_changes(&self, segment: &Segment, chunk: &Chunk) -> Result<Pairs> {
        segment.read_chunk(self.folder(), chunk, &self.header().range).await
    }
}

pub(crate) fn user_bytes(entries: &[&Entry]) -> u64 {
    entries.iter().map(|entry| entry.user_bytes()).sum()
}
