//! Makes a backup (K1 to K4).

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::TryStreamExt;
use layer::in_parallel;
use parking_lot::Mutex;
use proto::backup::Export;
use types::limits::MAX_KEY_BYTES;
use types::{ColumnFamily, KeyRange, successor};

use crate::chunk::{self, Chunk, ChunkWriter, WORKERS};
use crate::cluster::{ClusterAccess, Pair, behind_key, behind_part, is_whole, retry, senseless, with_ends};
use crate::error::{BackupError, Result};
use crate::folder::{Folder, failed};
use crate::frame::{self, Need};
use crate::manifest::{self, Entry, Header, Manifest};
use crate::meter::{Meter, OnProgress, Pace, Stage};
use crate::reader::Backup;
use crate::source::{Scanned, Source};

/// The bytes of keys and values that a backup reads in a second, unless its options say otherwise.
pub const DEFAULT_RATE: u64 = 32 << 20;

/// How often the export of one region may begin.
const MAX_BEGINNINGS: usize = 10;
/// The room for the first and the last line of a manifest.
const MANIFEST_FRAME_BYTES: usize = 128 << 10;

/// The choices of a backup. Write `..Default::default()` behind the fields that you set.
#[derive(Clone)]
pub struct BackupOptions {
    /// The keys; all by default.
    pub range: KeyRange,
    /// The most bytes of keys and values in a second, from 1 MiB; `None` for no limit. 32 MiB by default.
    pub rate: Option<u64>,
    /// Whether a transactional backup goes on after a client's range delete. It may then have parts of transactions.
    pub allow_range_deletes: bool,
    /// Gets the progress.
    pub progress: Option<OnProgress>,
}

impl Default for BackupOptions {
    fn default() -> Self {
        Self { range: KeyRange::all(), rate: Some(DEFAULT_RATE), allow_range_deletes: false, progress: None }
    }
}

impl BackupOptions {
    pub(crate) fn check(&self, cluster: &ClusterAccess) -> Result<()> {
        if self.range.is_empty() || self.range.start.len().max(self.range.end.len()) > MAX_KEY_BYTES {
            let problem = format!("the range must start below its end, and its keys may have {MAX_KEY_BYTES} bytes");
            return Err(BackupError::Usage(problem));
        }
        Pace::new(&*cluster.regions, self.rate).map(drop)
    }
}

/// What only the caller can know of one run.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// A random number.
    pub id: u64,
    /// The time of day, in milliseconds since the Unix epoch.
    pub began_ms: u64,
}

/// Copies a cluster's pairs into an empty folder, and reads them back.
///
/// # Errors
/// After any error the folder has no manifest, and so no backup; only an `Io` error of the manifest itself leaves that
/// open.
pub async fn create<'a>(
    cluster: &ClusterAccess,
    folder: &'a dyn Folder,
    options: &BackupOptions,
    run: Run,
) -> Result<Backup<'a>> {
    create_with(cluster, folder, options, run, chunk::FULL_BYTES).await
}

/// The same with chunks that are full at `chunk_bytes`.
pub(crate) async fn create_with<'a>(
    cluster: &ClusterAccess,
    folder: &'a dyn Folder,
    options: &BackupOptions,
    run: Run,
    chunk_bytes: usize,
) -> Result<Backup<'a>> {
    options.check(cluster)?;
    if !folder.is_empty().await.map_err(|error| failed(folder, "", &error))? {
        return Err(BackupError::NotEmpty(folder.name()));
    }
    write_base(cluster, folder, options, run, chunk_bytes, Vec::new()).await
}

/// Writes the chunks and the manifest, also beside other files.
pub(crate) async fn write_base<'a>(
    cluster: &ClusterAccess,
    folder: &'a dyn Folder,
    options: &BackupOptions,
    Run { id, began_ms }: Run,
    chunk_bytes: usize,
    mut needs: Vec<Need>,
) -> Result<Backup<'a>> {
    let range = options.range.clone();
    let pace = Pace::new(&*cluster.regions, options.rate)?;
    let parts = parts(cluster, &range).await?;
    let source = Source::begin(cluster, &range, options.allow_range_deletes).await?;
    let header = Header { id, kind: cluster.kind(), range, began_ms, timestamp: source.timestamp() };
    let meter = Meter::begin(Stage::Reading, parts.len() as u64, options.progress.as_ref());
    let (chunks, entries, locked) = Default::default();
    let copy = Copying { cluster, source, folder, header, pace, meter, chunk_bytes, chunks, entries, locked };
    let copied = copy.all(parts).await;
    copy.source.end().await;
    copied?;

    let entries = ordered(copy.entries.into_inner().0);
    needs.extend(entries.iter().any(|entry| entry.ends.is_some()).then_some(Need::Ends));
    let text = Bytes::from(Manifest { header: copy.header, needs, entries }.encode());
    let backup = Backup::of(folder, Manifest::decode(&text).map_err(|fault| fault.at(folder, manifest::FILE))?);
    backup.verify(options.progress.as_ref()).await?;
    // Last: a backup exists when its manifest does (K4).
    folder.put(manifest::FILE, text).await.map_err(|error| failed(folder, manifest::FILE, &error))?;
    Ok(backup)
}

/// Cuts a range at the present borders of the regions.
async fn parts(cluster: &ClusterAccess, range: &KeyRange) -> Result<Vec<KeyRange>> {
    let mut parts = Vec::new();
    let mut rest = Some(range.clone());
    while let Some(range) = rest {
        let part = range.intersect(&cluster.range_at(&range.start).await?);
        rest = behind_part(&range, &part);
        parts.push(part);
    }
    Ok(parts)
}

/// Sorts the entries, and joins neighbours without pairs.
fn ordered(mut entries: Vec<Entry>) -> Vec<Entry> {
    entries.sort_by(|one, other| (one.family, &one.range.start).cmp(&(other.family, &other.range.start)));
    entries.dedup_by(|next, last| {
        let joins = next.chunk.is_none()
            && last.chunk.is_none()
            && (last.family, &last.range.end) == (next.family, &next.range.start);
        if joins {
            last.range.end = next.range.end.clone();
        }
        joins
    });
    entries
}

/// What the workers of one backup share.
struct Copying<'a> {
    cluster: &'a ClusterAccess,
    source: Source<'a>,
    folder: &'a dyn Folder,
    header: Header,
    pace: Pace<'a>,
    meter: Meter,
    chunk_bytes: usize,
    /// The number of chunks so far.
    chunks: AtomicU64,
    /// The finished entries, and the bytes of their lines.
    entries: Mutex<(Vec<Entry>, usize)>,
    /// The rests of the parts that a running transaction holds up.
    locked: Mutex<Vec<KeyRange>>,
}

/// The chunks of one column family in one range.
struct Series {
    family: ColumnFamily,
    /// The keys behind the finished entries; `None` when they cover all.
    rest: Option<KeyRange>,
    open: ChunkWriter,
    open_ends: ChunkWriter,
    entries: Vec<Entry>,
}

impl Series {
    fn new(family: ColumnFamily, range: KeyRange) -> Self {
        Self {
            family,
            rest: Some(range),
            open: ChunkWriter::default(),
            open_ends: ChunkWriter::default(),
            entries: Vec::new(),
        }
    }

    /// Leaves the keys from `end` on to another series. All pairs so far lie below `end`.
    fn end_at(&mut self, end: &Bytes) {
        self.rest = self.rest.take().filter(|rest| rest.start < end).map(|rest| KeyRange::new(rest.start, end.clone()));
    }
}

impl Copying<'_> {
    /// A part with a lock comes again after all other parts, for as long as the lock's transaction runs (K2).
    async fn all(&self, mut parts: Vec<KeyRange>) -> Result<()> {
        while !parts.is_empty() {
            in_parallel(WORKERS, parts.into_iter().map(|part| self.part(part))).try_collect::<()>().await?;
            parts = std::mem::take(&mut *self.locked.lock());
        }
        Ok(())
    }

    async fn part(&self, part: KeyRange) -> Result<()> {
        match self.header.timestamp {
            Some(_) => self.at_timestamp(part).await,
            None => self.by_regions(part).await,
        }
    }

    /// Reads as a transaction does, so it resolves the locks in its way (K2).
    async fn at_timestamp(&self, part: KeyRange) -> Result<()> {
        let mut series = Series::new(ColumnFamily::Default, part.clone());
        let mut rest = Some(part);
        while let Some(range) = rest {
            match self.source.scan(series.family, &range).await? {
                Scanned::Page(found) => {
                    self.add(&mut series, found.pairs, &[]).await?;
                    rest = found.rest;
                }
                Scanned::Locked(transaction) => {
                    self.meter.wait_for(transaction);
                    series.end_at(&range.start);
                    self.locked.lock().push(range);
                    return self.keep(self.finish(series).await?);
                }
            }
        }
        self.keep(self.finish(series).await?)?;
        self.meter.add(0, 1);
        Ok(())
    }

    async fn by_regions(&self, part: KeyRange) -> Result<()> {
        let mut rest = Some(part);
        while let Some(range) = rest {
            let (copied, entries) = self.first_region(&range).await?;
            self.keep(entries)?;
            rest = behind_part(&range, &copied);
        }
        self.meter.add(0, 1);
        Ok(())
    }

    /// Copies the keys that the first region of a range has, and gives their range.
    async fn first_region(&self, range: &KeyRange) -> Result<(KeyRange, Vec<Entry>)> {
        for _ in 0..MAX_BEGINNINGS {
            if let Some(copied) = self.at_one_moment(range).await? {
                return Ok(copied);
            }
        }
        Err(BackupError::NotServed(format!(
            "the first region of {range} has lost its snapshot {MAX_BEGINNINGS} times: its leader changes too often, or the folder \
             takes more than a minute for a file"
        )))
    }

    /// `None` when the store has lost the moment. The files so far then stay outside of the manifest (K1).
    async fn at_one_moment(&self, wanted: &KeyRange) -> Result<Option<(KeyRange, Vec<Entry>)>> {
        let mut range = None;
        let mut at = None;
        let mut entries = Vec::new();
        for family in ColumnFamily::ALL {
            let mut series = None;
            let mut rest = Some(range.clone().unwrap_or_else(|| wanted.clone()));
            while let Some(KeyRange { start, end }) = rest {
                let export = Export { column_family: family as u32, start, end, at, with_ends: true };
                let ask = || self.cluster.regions.export(wanted.start.clone(), export.clone());
                let (region, page) = retry(ask).await?;
                if page.is_lost {
                    return Ok(None);
                }
                // Only the first answer tells the range of the moment: the region may split or merge later.
                let range = range.get_or_insert_with(|| wanted.intersect(&region));
                let last = page.pairs.last();
                if page.at.is_none() || page.at != at.or(page.at) || !is_whole(&page, &export) {
                    return Err(senseless(range));
                }
                (at, rest) = (page.at, last.filter(|_| page.has_more).and_then(|last| behind_key(range, &last.key)));
                let pairs = page.pairs.into_iter().map(|pair| (pair.key, pair.value)).collect();
                self.add(series.get_or_insert_with(|| Series::new(family, range.clone())), pairs, &page.ends_ms)
                    .await?;
            }
            entries.extend(self.finish(series.expect("each family has a page")).await?);
        }
        Ok(range.zip(Some(entries)))
    }

    /// `ends_ms` is empty, or has the end of each pair.
    async fn add(&self, series: &mut Series, pairs: Vec<Pair>, ends_ms: &[u64]) -> Result<()> {
        let bytes = pairs.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        for ((key, value), end_ms) in with_ends(pairs, ends_ms) {
            series.open.add(&key, &value);
            if end_ms > 0 {
                series.open_ends.add(&key, &end_ms.to_be_bytes());
            }
            if series.open.len().max(series.open_ends.len()) >= self.chunk_bytes {
                self.close(series, Some(&key)).await?;
            }
        }
        self.meter.add(bytes, 0);
        self.pace.pass(bytes).await;
        Ok(())
    }

    async fn finish(&self, mut series: Series) -> Result<Vec<Entry>> {
        self.close(&mut series, None).await?;
        Ok(series.entries)
    }

    /// Writes the open chunk. Its range ends behind the key `last`, or else with the series.
    async fn close(&self, series: &mut Series, last: Option<&Bytes>) -> Result<()> {
        let Some(mut range) = series.rest.take() else { return Ok(()) };
        if let Some(last) = last {
            series.rest = behind_key(&range, last);
            range.end = successor(last);
        }
        let chunk = self.write(std::mem::take(&mut series.open)).await?;
        let ends = self.write(std::mem::take(&mut series.open_ends)).await?;
        series.entries.push(Entry { family: series.family, range, chunk, ends });
        Ok(())
    }

    async fn write(&self, open: ChunkWriter) -> Result<Option<Chunk>> {
        if open.len() == 0 {
            return Ok(None);
        }
        open.write(self.folder, self.header.id, self.chunks.fetch_add(1, Ordering::Relaxed)).await.map(Some)
    }

    fn keep(&self, new: Vec<Entry>) -> Result<()> {
        let (entries, bytes) = &mut *self.entries.lock();
        *bytes += new.iter().map(|entry| entry.line().len()).sum::<usize>();
        entries.extend(new);
        let fits = |entries: &[Entry], bytes| {
            entries.len() <= frame::MAX_ENTRIES && bytes + MANIFEST_FRAME_BYTES <= frame::MAX_BYTES
        };
        if !fits(entries, *bytes) {
            *entries = ordered(std::mem::take(entries));
            *bytes = entries.iter().map(|entry| entry.line().len()).sum();
        }
        if !fits(entries, *bytes) {
            let problem = "the range has too many chunks and regions for one manifest: back it up in several ranges";
            return Err(BackupError::Usage(problem.to_owned()));
        }
        Ok(())
    }
}
