//! The one reader of backups, which trusts nothing (K5).

use std::io;

use futures::TryStreamExt;
use layer::in_parallel;
use types::KeyRange;

use crate::chunk::{Chunk, Limits, Pairs, WORKERS};
use crate::error::{BackupError, Result};
use crate::folder::{Folder, failed, path};
use crate::manifest::{self, Contents, Entry, Fault, Header, Manifest};
use crate::meter::{Meter, OnProgress, Stage};

/// The questions for the sizes of files that are under way at a time.
const SIZE_CHECKS: usize = 16;

/// A backup with a checked manifest.
pub struct Backup<'a> {
    folder: &'a dyn Folder,
    manifest: Manifest,
}

impl<'a> Backup<'a> {
    /// Reads and checks the manifest, and no other file.
    ///
    /// # Errors
    /// `NoBackup`, `Damaged`, `Newer`, or `Io`.
    pub async fn open(folder: &'a dyn Folder) -> Result<Self> {
        let io_error = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => BackupError::NoBackup(path(folder, manifest::FILE)),
            _ => failed(folder, manifest::FILE, &error),
        };
        let size = folder.size(manifest::FILE).await.map_err(io_error)?;
        if !(1..=manifest::MAX_BYTES as u64).contains(&size) {
            let cause = format!("it has {size} bytes, and a manifest has 1 to {}", manifest::MAX_BYTES);
            return Err(BackupError::Damaged { file: path(folder, manifest::FILE), cause });
        }
        Self::of(folder, &folder.get(manifest::FILE, size as usize).await.map_err(io_error)?)
    }

    pub(crate) fn of(folder: &'a dyn Folder, manifest: &[u8]) -> Result<Self> {
        let file = path(folder, manifest::FILE);
        match Manifest::decode(manifest) {
            Ok(manifest) => Ok(Self { folder, manifest }),
            Err(Fault::Damaged(cause)) => Err(BackupError::Damaged { file, cause }),
            Err(Fault::Newer(version)) => Err(BackupError::Newer { file, version }),
        }
    }

    /// What the backup is a copy of.
    pub fn header(&self) -> &Header {
        &self.manifest.header
    }

    /// Its pairs, by the manifest.
    pub fn contents(&self) -> Contents {
        let sum = |count: fn(&Chunk) -> u64| self.chunks().map(count).sum();
        Contents { pairs: sum(|chunk| chunk.pairs), bytes: sum(Chunk::user_bytes) }
    }

    /// The bytes of its chunks in the folder.
    pub fn stored_bytes(&self) -> u64 {
        self.chunks().map(|chunk| chunk.packed_bytes).sum()
    }

    /// Reads and checks every chunk.
    ///
    /// # Errors
    /// `Damaged` with the first bad file, or `Io`.
    pub async fn verify(&self, progress: Option<&OnProgress>) -> Result<()> {
        let entries = self.entries(&self.header().range);
        self.check_sizes(&entries).await?;
        self.check_chunks(&entries, progress).await
    }

    /// The entries with keys of a range.
    pub(crate) fn entries(&self, range: &KeyRange) -> Vec<&Entry> {
        self.manifest.entries.iter().filter(|entry| entry.range.overlaps(range)).collect()
    }

    /// Finds a missing or cut file without the time that all bytes would take.
    pub(crate) async fn check_sizes(&self, entries: &[&Entry]) -> Result<()> {
        let chunks = entries.iter().filter_map(|entry| entry.chunk.as_ref());
        in_parallel(SIZE_CHECKS, chunks.map(|chunk| self.check_size(chunk))).try_collect().await
    }

    async fn check_size(&self, chunk: &Chunk) -> Result<()> {
        let file = self.header().file_of(chunk);
        match self.folder.size(&file).await.map_err(|error| self.unreadable(&file, &error))? {
            size if size == chunk.packed_bytes => Ok(()),
            size => {
                Err(self.damaged(&file, format!("it has {size} bytes, and the manifest says {}", chunk.packed_bytes)))
            }
        }
    }

    pub(crate) async fn check_chunks(&self, entries: &[&Entry], progress: Option<&OnProgress>) -> Result<()> {
        let meter = &Meter::begin(Stage::Verifying, user_bytes(entries), progress);
        let checks = entries.iter().map(|entry| async move {
            self.read(entry).await?;
            meter.add(entry.user_bytes(), entry.user_bytes());
            Ok(())
        });
        in_parallel(WORKERS, checks).try_collect().await
    }

    /// The checked pairs of an entry.
    pub(crate) async fn read(&self, entry: &Entry) -> Result<Pairs> {
        let Some(chunk) = &entry.chunk else { return Ok(Pairs::default()) };
        let file = self.header().file_of(chunk);
        let packed = self.folder.get(&file, chunk.packed_bytes as usize).await;
        let packed = packed.map_err(|error| self.unreadable(&file, &error))?;
        chunk
            .unpack(&packed, &entry.range.for_users(entry.family), Limits::of(self.header().kind))
            .map_err(|cause| self.damaged(&file, cause))
    }

    fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.manifest.entries.iter().filter_map(|entry| entry.chunk.as_ref())
    }

    fn unreadable(&self, file: &str, error: &io::Error) -> BackupError {
        match error.kind() {
            io::ErrorKind::NotFound => self.damaged(file, "it is missing".to_owned()),
            _ => failed(self.folder, file, error),
        }
    }

    fn damaged(&self, file: &str, cause: String) -> BackupError {
        BackupError::Damaged { file: path(self.folder, file), cause }
    }
}

pub(crate) fn user_bytes(entries: &[&Entry]) -> u64 {
    entries.iter().map(|entry| entry.user_bytes()).sum()
}
