//! Makes a backup (K1 to K4, K21).

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::TryStreamExt;
use futures::future::OptionFuture;
use layer::in_parallel;
use parking_lot::Mutex;
use proto::backup::Export;
use types::limits::MAX_KEY_BYTES;
use types::{ClusterId, ColumnFamily, KeyRange, KeySet, successor};

use crate::buffers::Buffers;
use crate::chunk::{self, Chunk, ChunkWriter};
use crate::cluster::{ClusterAccess, Pair, behind_key, behind_part, is_whole, retry, senseless, with_ends};
use crate::error::{BackupError, Result};
use crate::folder::{Folder, failed};
use crate::frame::{self, Need};
use crate::manifest::{self, Entry, Header, Manifest};
use crate::meter::{Meter, OnProgress, Pace, Stage};
use crate::notes::{Notes, cannot_go_on, is_unfinished, of_earlier_run};
use crate::reader::Backup;
use crate::source::{Beginning, Scanned, Source};
use crate::users;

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
    /// How many chunks are in work at a time, from 1 to 64; three by default. Each takes about 40 MiB.
    pub workers: Option<usize>,
    /// Whether the backup notes its progress, and finishes an interrupted one that has done so in this folder. The
    /// result then has the time of the first call. A follower ignores this.
    pub resumes: bool,
    /// Gets the progress.
    pub progress: Option<OnProgress>,
}

impl Default for BackupOptions {
    fn default() -> Self {
        Self {
            range: KeyRange::all(),
            rate: Some(DEFAULT_RATE),
            allow_range_deletes: false,
            workers: None,
            resumes: false,
            progress: None,
        }
    }
}

impl BackupOptions {
    pub(crate) fn check(&self, cluster: &ClusterAccess) -> Result<()> {
        if self.range.is_empty() || self.range.start.len().max(self.range.end.len()) > MAX_KEY_BYTES {
            let problem = format!("the range must start below its end, and its keys may have {MAX_KEY_BYTES} bytes");
            return Err(BackupError::Usage(problem));
        }
        chunk::workers(self.workers)?;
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
    id: ClusterId,
    folder: &'a dyn Folder,
    options: &BackupOptions,
    run: Run,
) -> Result<Backup<'a>> {
    create_with(cluster, id, folder, options, run, chunk::FULL_BYTES).await
}

/// The same with chunks that are full at `chunk_bytes`.
pub(crate) async fn create_with<'a>(
    cluster: &ClusterAccess,
    id: ClusterId,
    folder: &'a dyn Folder,
    options: &BackupOptions,
    run: Run,
    chunk_bytes: usize,
) -> Result<Backup<'a>> {
    options.check(cluster)?;
    let is_empty = folder.is_empty().await.map_err(|error| failed(folder, "", &error))?;
    let may_write = is_empty || options.resumes && is_unfinished(folder).await?;
    if !may_write {
        return Err(BackupError::NotEmpty(folder.name()));
    }
    let notes = options.resumes.then(|| Notes::open(cluster, folder, id, &options.range, run.began_ms));
    let notes = OptionFuture::from(notes).await.transpose().map_err(|error| of_earlier_run(folder, error))?;
    write_base(cluster, folder, options, run, chunk_bytes, Vec::new(), notes).await
}

/// Writes the chunks and the manifest, also beside other files. With notes, it goes on behind their earlier work.
pub(crate) async fn write_base<'a>(
    cluster: &ClusterAccess,
    folder: &'a dyn Folder,
    options: &BackupOptions,
    Run { id, began_ms }: Run,
    chunk_bytes: usize,
    mut needs: Vec<Need>,
    mut notes: Option<Notes<'_>>,
) -> Result<Backup<'a>> {
    let earlier = notes.as_mut().and_then(|notes| notes.work.take());
    let range = options.range.clone();
    let pace = Pace::new(&*cluster.regions, options.rate)?;
    let workers = chunk::workers(options.workers)?;
    let progress = options.progress.as_ref();
    // First: a failure here must not cost the whole copy.
    let saved_users = cluster.regions.users(&options.range).await?;
    let mut rest = KeySet::default();
    rest.insert(&range);
    earlier.iter().flat_map(|work| &work.entries).for_each(|entry| rest.remove(&entry.range));
    let parts = parts(cluster, Vec::from_iter(rest.ranges())).await?;
    let beginning = match earlier.as_ref().and_then(|work| work.header.timestamp) {
        Some(at) => Beginning::Resumed(at),
        None if notes.is_some() => Beginning::Resumable,
        None => Beginning::Once,
    };
    let Some(source) = Source::begin_at(cluster, &range, options.allow_range_deletes, beginning).await? else {
        return Err(cannot_go_on(folder, "is older than the history of the cluster"));
    };
    let (header, done) = match earlier.map(|work| Backup::of(folder, work)) {
        Some(earlier) => {
            Meter::begin(Stage::Resuming { began_ms: earlier.header().began_ms }, 0, progress);
            // This run answers for the earlier chunks too (K4). The barrier comes first, because this may take hours.
            if let Err(error) = earlier.verify_with(workers, progress).await {
                source.leave().await;
                return Err(of_earlier_run(folder, error));
            }
            (earlier.header().clone(), earlier.manifest().entries.clone())
        }
        None => (Header { id, kind: cluster.kind(), range, began_ms, timestamp: source.timestamp() }, Vec::new()),
    };
    let copy = Copying {
        cluster,
        source,
        folder,
        header,
        pace,
        meter: Meter::begin(Stage::Reading, parts.len() as u64, progress),
        chunk_bytes,
        buffers: Buffers::keeping(),
        chunks: notes.as_ref().map_or(0, Notes::first_chunk).into(),
        entries: Mutex::default(),
        locked: Mutex::default(),
        notes,
    };
    let copied = copy.all(done, parts, workers).await;
    drop(copy.buffers);
    match copied {
        Ok(()) | Err(BackupError::Refused(_) | BackupError::Usage(_)) => copy.source.end().await,
        Err(_) => copy.source.leave().await,
    }
    copied?;

    let entries = ordered(copy.entries.into_inner().0);
    needs.extend(entries.iter().any(|entry| entry.ends.is_some()).then_some(Need::Ends));
    let has_revisions = entries.iter().flat_map(|entry| &entry.chunk).any(|chunk| chunk.has_revisions);
    needs.extend(has_revisions.then_some(Need::Revisions));
    let text = Bytes::from(Manifest { header: copy.header, needs, entries }.encode());
    let backup = Backup::of(folder, Manifest::decode(&text).map_err(|fault| fault.at(folder, manifest::FILE))?);
    // Each chunk was read back, but some of them hours ago.
    backup.check_sizes(&backup.entries(&backup.header().range)).await?;
    if let Some(text) = &saved_users {
        users::write(folder, backup.header().id, text).await?;
    }
    // Last: a backup exists when its manifest does (K4).
    folder.put(manifest::FILE, text).await.map_err(|error| failed(folder, manifest::FILE, &error))?;
    if let Some(notes) = copy.notes {
        notes.remove(backup.manifest()).await;
    }
    Ok(backup)
}

/// Cuts ranges at the present borders of the regions.
async fn parts(cluster: &ClusterAccess, ranges: Vec<KeyRange>) -> Result<Vec<KeyRange>> {
    let mut parts = Vec::new();
    for mut rest in ranges.into_iter().map(Some) {
        while let Some(range) = rest {
            let part = range.intersect(&cluster.range_at(&range.start).await?);
            rest = behind_part(&range, &part);
            parts.push(part);
        }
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
    buffers: Buffers,
    /// The number of the next chunk.
    chunks: AtomicU64,
    /// The finished entries, and the bytes of their lines.
    entries: Mutex<(Vec<Entry>, usize)>,
    /// The rests of the parts that a running transaction holds up.
    locked: Mutex<Vec<KeyRange>>,
    notes: Option<Notes<'a>>,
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
    async fn all(&self, done: Vec<Entry>, mut parts: Vec<KeyRange>, workers: usize) -> Result<()> {
        self.list(done)?;
        if let Some(notes) = &self.notes {
            notes.begin(&self.header).await?;
        }
        while !parts.is_empty() {
            in_parallel(workers, parts.into_iter().map(|part| self.part(part))).try_collect::<()>().await?;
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
                    self.keep(std::mem::take(&mut series.entries)).await?;
                    rest = found.rest;
                }
                Scanned::Locked(transaction) => {
                    self.meter.wait_for(transaction);
                    series.end_at(&range.start);
                    self.locked.lock().push(range);
                    return self.keep(self.finish(series).await?).await;
                }
            }
        }
        self.keep(self.finish(series).await?).await?;
        self.meter.add(0, 1);
        Ok(())
    }

    async fn by_regions(&self, part: KeyRange) -> Result<()> {
        let mut rest = Some(part);
        while let Some(range) = rest {
            let (copied, entries) = self.first_region(&range).await?;
            self.keep(entries).await?;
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
            if series.open.len() == 0 {
                series.open = ChunkWriter::new(&self.buffers, self.chunk_bytes);
            }
            series.open.add(&key, &value);
            if self.header.timestamp.is_some() {
                series.open.note_format(&key, &value);
            }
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

    /// Writes the open chunk, and reads it back (K4). Its range ends behind the key `last`, or else with the series.
    async fn close(&self, series: &mut Series, last: Option<&Bytes>) -> Result<()> {
        let Some(mut range) = series.rest.take() else { return Ok(()) };
        if let Some(last) = last {
            series.rest = behind_key(&range, last);
            range.end = successor(last);
        }
        let chunk = self.write(std::mem::take(&mut series.open)).await?;
        let ends = self.write(std::mem::take(&mut series.open_ends)).await?;
        let entry = Entry { family: series.family, range, chunk, ends };
        entry.read(self.folder, &self.header, &self.buffers).await?;
        entry.read_ends(self.folder, &self.header).await?;
        series.entries.push(entry);
        Ok(())
    }

    async fn write(&self, open: ChunkWriter) -> Result<Option<Chunk>> {
        if open.len() == 0 {
            return Ok(None);
        }
        open.write(self.folder, self.header.id, self.chunks.fetch_add(1, Ordering::Relaxed)).await.map(Some)
    }

    async fn keep(&self, new: Vec<Entry>) -> Result<()> {
        if let Some(notes) = &self.notes {
            notes.add(&self.header, &new).await?;
        }
        self.list(new)
    }

    fn list(&self, new: Vec<Entry>) -> Result<()> {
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
