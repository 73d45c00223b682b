//! Writes a backup into a cluster, and compares the result (K6 to K8, K15).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, Bytes};
use futures::TryStreamExt;
use futures::future::OptionFuture;
use futures::lock::Mutex;
use layer::in_parallel;
use txn::{LeaseRecords, LongRead};
use types::range::copied;
use types::{ClusterKind, ColumnFamily, KeyRange, KeySet, Timestamp, successor};

use crate::chunk::{Limits, Pairs, WORKERS, workers};
use crate::cluster::{ClusterAccess, EndingPair, behind_part, is_alive, retry, with_ends};
use crate::error::{BackupError, Result};
use crate::leased::{self, IsLeased};
use crate::loader::{Loader, size};
use crate::manifest::{Contents, Entry};
use crate::meter::{Meter, OnProgress, Pace, Stage};
use crate::reader::{Backup, user_bytes};
use crate::replay::{ChangeSet, Replay, SET_BYTES, pairs_in};
use crate::sort::{Scratch, Sorter};

/// A new region is made for about so many bytes. That is below the size at which stores split by default.
const REGION_BYTES: u64 = 48 << 20;

/// A key that ends within so many milliseconds may be missing at the comparison: the leader that has expired it may be
/// another one (X8).
const EXPIRES_SOON_MS: u64 = 60_000;

/// The choices of a restore. Write `..Default::default()` behind the fields that you set.
#[derive(Clone, Default)]
pub struct RestoreOptions {
    /// The keys; all of the backup by default. An empty bound stands for the backup's bound, also one that was empty by
    /// mistake. Any other bound must lie within the backup's range.
    pub range: KeyRange,
    /// Whether the cluster may have data in the range. They are deleted, unless they equal the backup.
    pub replace: bool,
    /// The most bytes of keys and values that are written in a second, from 1 MiB; no limit by default.
    pub rate: Option<u64>,
    /// How many chunks are in work at a time, from 1 to 64; three by default. Each takes about 40 MiB.
    pub workers: Option<usize>,
    /// Gets the progress.
    pub progress: Option<OnProgress>,
    /// The timestamp whose state is restored; the newest one of the backup by default.
    pub at: Option<Timestamp>,
    /// The prefix of the records of leases in the backup; by default that of this store's `Config::leases`. If the
    /// range lacks these records, a key that had a lease returns only if the cluster still has that lease.
    pub leases: Option<Bytes>,
    /// The same for values that name their lease themselves.
    #[doc(hidden)]
    pub is_leased: Option<IsLeased>,
    /// The size at which a set of changes is full. For tests.
    #[doc(hidden)]
    pub set_bytes: Option<usize>,
}

/// Gives a range of a cluster the pairs of a backup, and returns their amount. Not atomic: clients must stay away until
/// the end.
///
/// # Errors
/// `WrongKind`, `NotCovered`, `AfterRecovery` and `HasData` change nothing. `Damaged` and `Key` change nothing either,
/// unless the files change during the restore. After any other error, a restore with `replace` goes on.
pub async fn restore(
    cluster: &ClusterAccess,
    backup: &Backup<'_>,
    scratch: &dyn Scratch,
    options: &RestoreOptions,
) -> Result<Contents> {
    restore_after(cluster, backup, scratch, options, Box::pin(async {})).await
}

/// The same. `first` runs after all checks, and before the first write.
///
/// # Errors
/// See [`restore`].
pub async fn restore_after(
    cluster: &ClusterAccess,
    backup: &Backup<'_>,
    scratch: &dyn Scratch,
    options: &RestoreOptions,
    first: futures::future::BoxFuture<'_, ()>,
) -> Result<Contents> {
    let header = backup.header();
    let progress = options.progress.as_ref();
    if header.kind != cluster.kind() {
        return Err(BackupError::WrongKind { backup: header.kind, cluster: cluster.kind() });
    }
    let Some(range) = header.part(&options.range) else {
        return Err(BackupError::Usage(format!(
            "the backup has only the range {}, and not all of {}: give a range within the backup's",
            header.range, options.range
        )));
    };
    let entries = backup.entries(&range);
    let pace = Pace::new(&*cluster.regions, options.rate)?;
    let workers = workers(options.workers)?;
    let at = backup.restored_time(options.at)?;
    // Before the first split, which would make an open cluster raw: a transactional read makes it transactional (T21).
    let present = first_key(cluster, header.families(), &range).await?;
    if let Some((family, key)) = present.clone().filter(|_| !options.replace) {
        return Err(BackupError::HasData { family, key });
    }
    if entries.iter().any(|entry| entry.ends.is_some()) {
        cluster.check_ttl().await?;
    }
    let own = options.leases.as_ref().or(cluster.lease_prefix()).cloned().map(LeaseRecords::new);
    // Before the first write: a damaged backup must not cost the last copy of any data, nor leave a part of itself.
    let changed = backup.check(&entries, own.as_ref(), workers, progress).await?;
    let spaces = &changed | &spaces(cluster, backup, own.as_ref(), &range).await?;
    first.await;
    let is_leased = Vec::from_iter(options.is_leased.clone());
    let mut restore =
        Restore { replace: options.replace, is_leased, workers, ..Restore::new(cluster, backup, scratch, pace) };
    let set_bytes = options.set_bytes.unwrap_or(SET_BYTES);
    let has_data = present.is_some();
    let mut held = Vec::new();
    for space in spaces {
        let records_at = if changed.contains(&space) { at } else { header.timestamp };
        if let Some(is_leased) = leased::by_records(backup, &space, &range, records_at, at).await? {
            restore.is_leased.push(is_leased);
            restore.spaces.push(space);
        } else if cluster.transactions.is_some() && range.encloses(&KeyRange::prefix(&space)) {
            let records = LeaseRecords::new(space);
            let countdowns = records.all_countdowns();
            let pairs = pairs_in(backup, &countdowns, records_at, set_bytes).await?;
            if !pairs.is_empty() || first_key(cluster, header.families(), &countdowns).await?.is_some() {
                let freed = leased::freed(backup, &records, &range, at).await?;
                held.push((records, pairs, freed));
            }
        }
    }
    let mut parts = KeySet::default();
    parts.insert(&range);
    for (records, ..) in &held {
        // No lease may end before its keys are back, so the reapers get its countdown last (X15).
        parts.remove(&records.all_countdowns());
        leased::set_unfinished(&restore.loader, records, true).await?;
        if has_data {
            let client = cluster.client()?;
            let running = KeyRange::new(successor(&records.unfinished()), records.all_countdowns().end);
            // Records that stayed would take the restore's put of their key for one that frees it (K19).
            for old in [running, records.all_listed(), records.ownerships(&KeyRange::all())] {
                retry(|| client.delete_range(old.clone())).await?;
            }
        }
    }
    let parts = Vec::from_iter(parts.ranges());
    let mut all = Contents::default();
    for part in parts {
        all = all + restore.range(part, has_data, at, set_bytes, progress).await?;
    }
    restore.loader.meter = Meter::begin(Stage::Writing, 0, None);
    for (records, pairs, freed) in held {
        all.pairs += pairs.len() as u64;
        all.bytes += pairs.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();
        let mut freed = freed.into_iter().map(|name| (name, Bytes::new()));
        restore.loader.write(ColumnFamily::Default, &mut freed, true).await?;
        leased::resume(&restore.loader, &records, pairs).await?;
    }
    Ok(all)
}

/// The prefixes of leases: the own one, and the spaces with a record in the base or in the cluster's range. A backup
/// has no policy that would list them (J14).
async fn spaces(
    cluster: &ClusterAccess,
    backup: &Backup<'_>,
    own: Option<&LeaseRecords>,
    range: &KeyRange,
) -> Result<BTreeSet<Bytes>> {
    let Some(own) = own else { return Ok(BTreeSet::new()) };
    let mut spaces = BTreeSet::from([own.prefix().clone()]);
    for entry in backup.entries(&LeaseRecords::all_spaces()) {
        let pairs = backup.read(entry).await?;
        spaces.extend(pairs.iter().filter_map(|(key, _)| own.space_of(&key).map(copied)));
    }
    let mut rest = range.intersect(&LeaseRecords::all_spaces());
    while !rest.is_empty()
        && let Some((_, key)) = first_key(cluster, &[ColumnFamily::Default], &rest).await?
    {
        let space = own.space_of(&key);
        rest.start = space.map_or_else(|| successor(&key), |space| KeyRange::prefix(space).end);
        spaces.extend(space.map(copied));
    }
    Ok(spaces)
}

/// Compares the pairs that a restore would give with those that the backup's own cluster had at that timestamp, which
/// is the newest one by default. Writes nothing, and returns the amount of the pairs.
///
/// # Errors
/// `Mismatch` names a key that differs. `Usage` if the cluster is raw, or no longer has that time.
pub async fn compare(
    cluster: &ClusterAccess,
    backup: &Backup<'_>,
    scratch: &dyn Scratch,
    at: Option<Timestamp>,
    progress: Option<&OnProgress>,
) -> Result<Contents> {
    let client = cluster.client()?;
    backup.check_time(at)?;
    let wrong_kind = BackupError::WrongKind { backup: backup.header().kind, cluster: cluster.kind() };
    let at = at.or(backup.span().map(|span| *span.end())).ok_or(wrong_kind)?;
    let oldest = retry(|| client.safe_points()).await?.txn.max(retry(|| client.birth()).await?);
    let missing = || {
        BackupError::Usage(format!(
            "this cluster does not have the timestamp {at}: its history begins at {oldest}; compare the newest time \
             of a log backup, or a full backup right after it is made"
        ))
    };
    if !(oldest..=retry(|| client.timestamp()).await?).contains(&at) {
        return Err(missing());
    }
    let pace = Pace::new(&*cluster.regions, None)?;
    // Reading a long log can take more than the life time of old versions.
    let barrier = retry(|| LongRead::at(client, at)).await?.ok_or_else(missing)?;
    let mut comparison = Restore { compared_at: Some(&barrier), ..Restore::new(cluster, backup, scratch, pace) };
    let compared = comparison.by_parts(backup.header().range.clone(), Some(at), SET_BYTES, progress).await;
    drop(comparison);
    barrier.end().await;
    compared
}

/// A key that the cluster has in a range.
async fn first_key(
    cluster: &ClusterAccess,
    families: &[ColumnFamily],
    range: &KeyRange,
) -> Result<Option<(ColumnFamily, Bytes)>> {
    let at = cluster.timestamp().await?;
    for family in families {
        let mut rest = Some(range.clone());
        while let Some(range) = rest {
            let found = cluster.scan(*family, &range, at).await?;
            if let Some((key, _)) = found.pairs.into_iter().next() {
                return Ok(Some((*family, key)));
            }
            rest = found.rest;
        }
    }
    Ok(None)
}

/// For each entry that begins a region, the end of this region (K6).
fn borders<'a>(entries: &[&'a Entry]) -> Vec<Option<&'a Bytes>> {
    let mut borders = vec![None; entries.len()];
    let mut first = 0;
    let mut bytes = 0;
    for (at, entry) in entries.iter().enumerate() {
        bytes += entry.user_bytes();
        if bytes >= REGION_BYTES {
            borders[first] = Some(&entry.range.end);
            (first, bytes) = (at + 1, 0);
        }
    }
    borders
}

/// The entries with their borders, in an order in which the workers write to different regions, and so to different
/// stores.
fn interleaved<'a>(entries: &[&'a Entry], workers: usize) -> Vec<(&'a Entry, Option<&'a Bytes>)> {
    let mut regions = 0_usize;
    let mut first = 0;
    let mut turns =
        Vec::from_iter(entries.iter().copied().zip(borders(entries)).enumerate().map(|(at, (entry, border))| {
            if border.is_some() {
                (regions, first) = (regions + 1, at);
            }
            ((regions.max(1) - 1) / workers, at - first, entry, border)
        }));
    turns.sort_by_key(|(round, turn, ..)| (*round, *turn));
    turns.into_iter().map(|(.., entry, border)| (entry, border)).collect()
}

struct Restore<'a> {
    backup: &'a Backup<'a>,
    scratch: &'a dyn Scratch,
    workers: usize,
    /// The part that is at work, and its changes behind the base.
    range: KeyRange,
    changes: ChangeSet,
    replace: bool,
    is_leased: Vec<IsLeased>,
    /// The prefixes of leases that have keys in the range, and their records outside of it.
    spaces: Vec<Bytes>,
    /// With it, nothing is written, and the cluster is read at its timestamp.
    compared_at: Option<&'a LongRead>,
    loader: Loader<'a>,
    /// The ranges of the regions that take no write of an earlier run, by their starts.
    fenced: Mutex<BTreeMap<Bytes, KeyRange>>,
    /// Held by the worker that makes the next region.
    next_region: Mutex<()>,
    /// The latest time by which a store has expired keys.
    now_ms: AtomicU64,
    /// The pages whose differences have been written.
    writes: AtomicU64,
}

/// The search for the differences of one entry.
struct Reading<'a> {
    entry: &'a Entry,
    /// The finished writes at its start. If no write has followed, the entry was equal.
    writes_before: u64,
    /// The pairs of its equal pages.
    found: Contents,
}

/// The pairs of one range, in the cluster and in the backup.
struct Sides {
    range: KeyRange,
    found: Vec<EndingPair>,
    wanted: Pairs,
    wanted_ends: Pairs,
    /// Keys that end by this time are on neither side.
    now_ms: u64,
    is_leased: Vec<IsLeased>,
}

/// Reads the range of an entry in the cluster, page by page.
struct EntryScan {
    family: ColumnFamily,
    rest: Option<KeyRange>,
    wanted: Pairs,
    wanted_ends: Pairs,
}

impl<'a> Restore<'a> {
    fn new(cluster: &'a ClusterAccess, backup: &'a Backup<'a>, scratch: &'a dyn Scratch, pace: Pace<'a>) -> Self {
        let loader = Loader { cluster, pace, meter: Meter::begin(Stage::Writing, 0, None) };
        let (range, changes, fenced, next_region, now_ms, writes) = Default::default();
        Self {
            backup,
            scratch,
            workers: WORKERS,
            range,
            changes,
            replace: false,
            is_leased: Vec::new(),
            spaces: Vec::new(),
            compared_at: None,
            loader,
            fenced,
            next_region,
            now_ms,
            writes,
        }
    }

    async fn range(
        &mut self,
        range: KeyRange,
        has_data: bool,
        at: Option<Timestamp>,
        set_bytes: usize,
        progress: Option<&OnProgress>,
    ) -> Result<Contents> {
        if has_data || !self.is_leased.is_empty() {
            return self.by_parts(range, at, set_bytes, progress).await;
        }
        // No client needs an empty range, so it may pass through earlier states. That reads the segments once (K15).
        let mut replay = Replay::new(self.backup, range.clone(), at, set_bytes);
        let mut contents = self.part(range, replay.next().await?, progress).await?;
        self.loader.meter = Meter::begin(Stage::Writing, 0, progress.filter(|_| replay.has_more()));
        while replay.has_more() {
            contents = replay.next().await?.write(&self.loader, contents).await?;
        }
        Ok(contents)
    }

    /// Takes each key straight to its last value. The parts are cut by keys (K15).
    async fn by_parts(
        &mut self,
        range: KeyRange,
        at: Option<Timestamp>,
        set_bytes: usize,
        progress: Option<&OnProgress>,
    ) -> Result<Contents> {
        let mut replay = Replay::new(self.backup, range.clone(), at, set_bytes);
        let first = replay.next().await?;
        if !replay.has_more() && first.bytes() <= set_bytes {
            return self.part(range, first, progress).await;
        }
        let mut sorter = Sorter::new(self.scratch, replay.unread_bytes(), set_bytes);
        sorter.add(first).await?;
        while replay.has_more() {
            sorter.add(replay.next().await?).await?;
        }
        let mut all = Contents::default();
        let mut rest = Some(range);
        while let Some(range) = rest {
            let (part, changes) = sorter.next_part(range.clone()).await?;
            rest = behind_part(&range, &part);
            all = all + self.part(part, changes, progress).await?;
        }
        Ok(all)
    }

    /// Writes the base of a range with some changes over it, and compares the result.
    async fn part(&mut self, range: KeyRange, changes: ChangeSet, progress: Option<&OnProgress>) -> Result<Contents> {
        let mut entries = self.backup.entries(&range);
        self.range = range;
        self.changes = changes;
        let mut equal = Contents::default();
        if self.compared_at.is_none() {
            self.loader.meter = Meter::begin(Stage::Writing, user_bytes(&entries), progress);
            let readings = self.write(&entries).await?;
            // An entry that was equal after the last write has had its comparison (K7).
            let writes = *self.writes.get_mut();
            let (last, earlier): (Vec<_>, _) =
                readings.into_iter().partition(|reading| reading.writes_before == writes);
            equal = last.iter().map(|reading| reading.found).sum();
            entries = earlier.iter().map(|reading| reading.entry).collect();
            entries.sort_by_key(|entry| (entry.family, &entry.range.start));
        }
        let contents = self.compare(&entries, progress).await;
        // Before the next set takes its memory.
        self.changes = ChangeSet::default();
        Ok(equal + contents?)
    }

    /// The entries that seem written come last. After an interruption they are then read only once (K21).
    async fn write(&self, entries: &[&'a Entry]) -> Result<Vec<Reading<'a>>> {
        let turns = interleaved(entries, self.workers);
        let looks = turns.iter().enumerate().map(|(at, (entry, _))| async move {
            Ok::<_, BackupError>((self.replace && self.seems_written(entry).await?).then_some(at))
        });
        let written: BTreeSet<Option<usize>> = in_parallel(self.workers, looks).try_collect().await?;
        let mut readings = Vec::new();
        for is_written in [false, true] {
            let turns = turns.iter().enumerate().filter(|(at, _)| written.contains(&Some(*at)) == is_written);
            // A range with data gets no new region.
            let writes = turns.map(|(_, (entry, border))| self.write_entry(entry, border.filter(|_| !is_written)));
            readings.extend(in_parallel(self.workers, writes).try_collect::<Vec<_>>().await?);
        }
        Ok(readings)
    }

    /// Whether the cluster has the entry's last key. A wrong answer costs only time.
    async fn seems_written(&self, entry: &Entry) -> Result<bool> {
        let (cluster, family) = (self.loader.cluster, [entry.family]);
        // The range of a full chunk ends right behind its last key. Another chunk must be read.
        let last = match entry.range.end.strip_suffix(&[0]) {
            Some(last) => Some(copied(last)),
            None if first_key(cluster, &family, &entry.range.intersect(&self.range)).await?.is_none() => None,
            None => self.backup.read(entry).await?.iter().last().map(|(key, _)| copied(&key)),
        };
        let Some(last) = last.filter(|last| self.range.contains(last)) else { return Ok(false) };
        let key = KeyRange::new(last.clone(), successor(&last));
        Ok(first_key(cluster, &family, &key).await?.is_some())
    }

    /// Writes the differences. First it makes a region that ends at `border`, unless the cluster has data there.
    async fn write_entry(&self, entry: &'a Entry, border: Option<&Bytes>) -> Result<Reading<'a>> {
        let mut reading =
            Reading { entry, writes_before: self.writes.load(Ordering::SeqCst), found: Contents::default() };
        let cluster = self.loader.cluster;
        // Regions are made in the order of their keys: a later split would end the scatter of its right half.
        let mut turn = OptionFuture::from(border.map(|_| self.next_region.lock())).await;
        let mut scan = self.scan(entry).await?;
        let lengths = 1..=Limits::of(cluster.kind()).key;
        let groups = cluster.regions.groups();
        let border = border.map(|border| groups.parted_by(border).map_or_else(|| border.clone(), |group| group.end));
        let mut border = border.filter(|border| self.range.contains(border) && lengths.contains(&border.len()));
        while let Some(sides) = scan.next(self).await? {
            let border = border.take().filter(|_| sides.found.is_empty());
            let turn = turn.take().filter(|_| border.is_some());
            let leased = Vec::from_iter(sides.wanted.iter().filter(|pair| sides.lacks_leased(pair)));
            if sides.first_difference(0).is_none() && leased.is_empty() {
                reading.found = reading.found + sides.contents();
                continue;
            }
            // Before the new region is made: both parts of a fenced region need no further split.
            self.fence(&sides.range).await?;
            if let Some(border) = border {
                cluster.regions.scatter(cluster.split(&border).await?).await;
            }
            drop(turn);
            if self.replace {
                self.loader.write(entry.family, &mut sides.extra().map(|key| (key, Bytes::new())), true).await?;
            }
            self.loader.write_ending(entry.family, &mut sides.missing(), false).await?;
            if let Some(client) = &cluster.transactions {
                for space in &self.spaces {
                    leased::put_living(client, space, &leased).await?;
                }
            }
            // After the write: a read that began during it does not count as a comparison.
            self.writes.fetch_add(1, Ordering::SeqCst);
        }
        self.loader.meter.add(0, entry.user_bytes());
        Ok(reading)
    }

    /// Makes sure that no write of an interrupted restore still takes effect in a range (K8).
    async fn fence(&self, range: &KeyRange) -> Result<()> {
        let cluster = self.loader.cluster;
        let mut fenced = self.fenced.lock().await;
        let mut rest = Some(range.clone()).filter(|_| cluster.kind() == ClusterKind::Raw);
        while let Some(range) = rest {
            let known = fenced.range(..=range.start.clone()).next_back().map(|(_, region)| region.clone());
            let region = match known.filter(|region| region.contains(&range.start)) {
                Some(region) => region,
                None => {
                    let region = cluster.range_at(&range.start).await?;
                    // A region of one key or group stays as it is. To refuse it would bar every restore until it has
                    // merged.
                    self.loader.fence(&region, &[]).await?;
                    // The region may have merged with fenced ones, which must not hide it.
                    fenced.retain(|start, _| !region.contains(start));
                    fenced.insert(region.start.clone(), region.clone());
                    region
                }
            };
            rest = behind_part(&range, &region);
        }
        Ok(())
    }

    /// Reads the range back (K7).
    async fn compare(&self, entries: &[&Entry], progress: Option<&OnProgress>) -> Result<Contents> {
        let meter = Meter::begin(Stage::Comparing, user_bytes(entries), progress);
        let compared = in_parallel(self.workers, entries.iter().map(|entry| self.compare_entry(entry, &meter)));
        let all: Vec<Contents> = compared.try_collect().await?;
        Ok(all.into_iter().sum())
    }

    async fn compare_entry(&self, entry: &Entry, meter: &Meter) -> Result<Contents> {
        let mut scan = self.scan(entry).await?;
        let mut contents = Contents::default();
        while let Some(sides) = scan.next(self).await? {
            if let Some(key) = sides.first_difference(EXPIRES_SOON_MS) {
                return Err(match self.compared_at {
                    Some(read) => BackupError::Mismatch { key, at: read.timestamp() },
                    None => BackupError::Differs { family: entry.family, key },
                });
            }
            let found = sides.contents();
            meter.add(found.bytes, 0);
            contents = contents + found;
        }
        meter.add(0, entry.user_bytes());
        Ok(contents)
    }

    async fn scan(&self, entry: &Entry) -> Result<EntryScan> {
        let range = entry.range.intersect(&self.range);
        let wanted = self.changes.over(self.backup.read(entry).await?.within(&range), &range);
        let wanted_ends = self.backup.read_ends(entry).await?.within(&range);
        Ok(EntryScan { family: entry.family, wanted, wanted_ends, rest: Some(range) })
    }
}

impl EntryScan {
    async fn next(&mut self, restore: &Restore<'_>) -> Result<Option<Sides>> {
        let Some(mut range) = self.rest.take() else { return Ok(None) };
        let cluster = restore.loader.cluster;
        let at = match restore.compared_at {
            Some(read) => {
                read.note_progress();
                Some(read.timestamp())
            }
            None => cluster.timestamp().await?,
        };
        let page = cluster.scan(self.family, &range, at).await?;
        if let Some(rest) = &page.rest {
            range.end = rest.start.clone();
        }
        self.rest = page.rest;
        let now_ms = restore.now_ms.fetch_max(page.now_ms, Ordering::Relaxed).max(page.now_ms);
        let mut found: Vec<EndingPair> =
            with_ends(page.pairs, &page.ends_ms).filter(|(_, end)| is_alive(*end, now_ms)).collect();
        let wanted = self.wanted.take_below_end(&range);
        if let Some(prefix) = cluster.lease_prefix().filter(|_| restore.compared_at.is_some()) {
            // A backup lacks the records `o/key` of freed keys (K20).
            let own = LeaseRecords::new(prefix.clone());
            let is_ownership = |key: &Bytes| own.space_of_ownership(key).is_some();
            let saved = Vec::from_iter(wanted.iter().map(|(key, _)| key).filter(is_ownership));
            found.retain(|((key, _), _)| !is_ownership(key) || saved.binary_search(key).is_ok());
        }
        Ok(Some(Sides {
            wanted,
            wanted_ends: self.wanted_ends.take_below_end(&range),
            range,
            found,
            now_ms,
            is_leased: restore.is_leased.clone(),
        }))
    }
}

impl Sides {
    /// What the cluster has.
    fn contents(&self) -> Contents {
        let bytes = self.found.iter().map(|(pair, _)| size(pair)).sum::<usize>();
        Contents { pairs: self.found.len() as u64, bytes: bytes as u64 }
    }

    /// The pairs of the backup that have not expired. A leased pair counts only while the cluster has it (K19).
    fn wanted(&self) -> impl Iterator<Item = EndingPair> + Send {
        let mut ends = self.wanted_ends.iter().peekable();
        let with_end = move |(key, value): (Bytes, Bytes)| {
            while ends.next_if(|end| end.0 < key).is_some() {}
            let end_ms = ends.next_if(|end| end.0 == key).map_or(0, |(_, mut end)| end.get_u64());
            ((key, value), end_ms)
        };
        self.wanted.iter().map(with_end).filter(|pair| is_alive(pair.1, self.now_ms) && !self.lacks_leased(&pair.0))
    }

    /// Whether a pair of the backup had a lease, and the cluster lacks that pair.
    fn lacks_leased(&self, pair: &(Bytes, Bytes)) -> bool {
        self.is_leased.iter().any(|is_leased| is_leased(&pair.0, &pair.1))
            && self.found.binary_search_by(|(found, _)| found.cmp(pair)).is_err()
    }

    /// The keys that only the cluster has.
    fn extra(&self) -> impl Iterator<Item = Bytes> + Send {
        let mut wanted = self.wanted().map(|((key, _), _)| key).peekable();
        let mut found = self.found.iter();
        std::iter::from_fn(move || {
            for ((key, _), _) in found.by_ref() {
                while wanted.next_if(|wanted| wanted < key).is_some() {}
                if wanted.peek() != Some(key) {
                    return Some(key.clone());
                }
            }
            None
        })
    }

    /// The pairs that only the backup has.
    fn missing(&self) -> impl Iterator<Item = EndingPair> + Send {
        let mut found = self.found.iter().peekable();
        let mut wanted = self.wanted();
        std::iter::from_fn(move || {
            for pair in wanted.by_ref() {
                while found.next_if(|((key, _), _)| *key < pair.0.0).is_some() {}
                if found.peek().copied() != Some(&pair) {
                    return Some(pair);
                }
            }
            None
        })
    }

    /// A missing key does not count if it ends within `soon_ms`.
    fn first_difference(&self, soon_ms: u64) -> Option<Bytes> {
        let missing = self.missing().find(|(_, end_ms)| is_alive(*end_ms, self.now_ms.saturating_add(soon_ms)));
        missing.map(|((key, _), _)| key).or_else(|| self.extra().next())
    }
}
