//! Import and export: pairs that come from another system, or leave for one (K6).

use std::collections::BTreeMap;
use std::io::Write;

use bytes::Bytes;
use txn::LeaseRecords;
use types::range::copied;
use types::{ColumnFamily, KeyRange};

use crate::cluster::{ClusterAccess, Pair, with_ends};
use crate::error::{BackupError, Result};
use crate::leased;
use crate::loader::Loader;
use crate::manifest::{Contents, families};
use crate::meter::{Meter, OnProgress, Pace, Stage};
use crate::record::{Record, Row};
use crate::source::{Scanned, Source};
use crate::text::{self, Notation};

/// An import sorts so much memory at a time.
const RUN_BYTES: usize = 32 << 20;
/// The memory of a record beside its key and value.
const RECORD_BYTES: usize = 192;

/// Writes records in any order into a cluster, over the values that it has. The last record of a key wins. `total` is
/// the bytes of all keys and values for the progress, or zero.
///
/// # Errors
/// The first error of `records`, a record past the limits, or the cluster's error. Some earlier records may be written
/// then. The same import may be repeated.
pub async fn import(
    cluster: &ClusterAccess,
    records: &mut (dyn Iterator<Item = Result<Row>> + Send),
    total: u64,
    progress: Option<&OnProgress>,
) -> Result<Contents> {
    import_with(cluster, records, Meter::begin(Stage::Writing, total, progress), RUN_BYTES).await
}

/// The same with runs of `run_bytes`.
pub(crate) async fn import_with(
    cluster: &ClusterAccess,
    records: &mut (dyn Iterator<Item = Result<Row>> + Send),
    meter: Meter,
    run_bytes: usize,
) -> Result<Contents> {
    let loader = Loader { cluster, pace: Pace::new(&*cluster.regions, None)?, meter };
    let mut records = records.fuse();
    let mut contents = Contents::default();
    let leases = cluster.lease_prefix().cloned().map(LeaseRecords::new);
    let mut held = BTreeMap::<Bytes, BTreeMap<Bytes, Bytes>>::new();
    loop {
        let mut run: Vec<Row> = Vec::new();
        let mut bytes = 0;
        while bytes + run.len() * RECORD_BYTES < run_bytes
            && let Some(row) = records.next().transpose()?
        {
            contents.pairs += 1;
            row.check(cluster.kind()).map_err(|cause| BackupError::Line { number: contents.pairs, cause })?;
            bytes += row.record.size();
            run.push(row);
        }
        if run.is_empty() {
            for (space, countdowns) in held {
                leased::resume(&loader, &LeaseRecords::new(space), countdowns).await?;
            }
            return Ok(contents);
        }
        // No lease may end before its keys are there, so the reapers get its countdown last (X15).
        let mut new_spaces = Vec::new();
        run.retain(|Row { record, .. }| {
            let Some(space) = leases.as_ref().and_then(|own| own.space_of_countdown(&record.key)) else { return true };
            let countdowns = held.entry(copied(space)).or_default();
            new_spaces.extend(countdowns.is_empty().then(|| LeaseRecords::new(copied(space))));
            countdowns.insert(record.key.clone(), record.value.clone());
            false
        });
        for records in new_spaces {
            leased::set_unfinished(&loader, &records, true).await?;
        }
        if run.iter().any(|row| row.end_ms > 0) {
            cluster.check_ttl().await?;
        }
        // The sort is stable, so the last record of a key comes first, and stays.
        run.reverse();
        run.sort_by(|one, other| (one.record.family, &one.record.key).cmp(&(other.record.family, &other.record.key)));
        run.dedup_by(|one, other| (one.record.family, &one.record.key) == (other.record.family, &other.record.key));
        // A run ends before the next one begins, which may have later values of the same keys.
        for &family in families(cluster.kind()) {
            let of_family = run.partition_point(|row| row.record.family == family);
            let mut pairs = run.drain(..of_family).map(|Row { record, end_ms }| ((record.key, record.value), end_ms));
            loader.write_ending(family, &mut pairs, false).await?;
        }
        contents.bytes += bytes as u64;
        loader.meter.add(0, bytes as u64);
    }
}

/// The choices of an export.
#[derive(Clone, Default)]
pub struct ExportOptions {
    /// The keys; all by default.
    pub range: KeyRange,
    /// How keys and values are written.
    pub notation: Notation,
    /// Makes the written pair of a stored one.
    pub shown: Option<fn(Pair) -> Pair>,
    /// Whether a transactional export goes on after a client's range delete.
    pub allow_range_deletes: bool,
    /// Gets the progress.
    pub progress: Option<OnProgress>,
}

/// Writes the pairs of a range as JSON lines, by column family and key. A transactional cluster is read at one
/// timestamp. In a raw cluster each page has its own moment. If `out` blocks, the cluster's tasks need another thread,
/// because one renews the barrier.
///
/// # Errors
/// The cluster's error, or `Io` for `out`.
pub async fn export(
    cluster: &ClusterAccess,
    options: &ExportOptions,
    out: &mut (dyn Write + Send),
) -> Result<Contents> {
    let source = Source::begin(cluster, &options.range, options.allow_range_deletes).await?;
    let exported = write_lines(&source, families(cluster.kind()), options, out).await;
    source.end().await;
    exported
}

async fn write_lines(
    source: &Source<'_>,
    families: &[ColumnFamily],
    options: &ExportOptions,
    out: &mut (dyn Write + Send),
) -> Result<Contents> {
    let meter = Meter::begin(Stage::Reading, 0, options.progress.as_ref());
    let failed = |error: std::io::Error| BackupError::Io { file: "the output".to_owned(), cause: error.to_string() };
    let mut contents = Contents::default();
    for &family in families {
        let mut rest = Some(options.range.clone());
        while let Some(range) = &rest {
            let found = match source.scan(family, range).await? {
                Scanned::Page(found) => found,
                Scanned::Locked(transaction) => {
                    meter.wait_for(transaction);
                    continue;
                }
            };
            let before = contents.bytes;
            for (pair, end_ms) in with_ends(found.pairs, &found.ends_ms) {
                let (key, value) = options.shown.unwrap_or(std::convert::identity)(pair);
                let record = Record { family, key, value };
                out.write_all(&text::json_line(&record, end_ms, options.notation)).map_err(failed)?;
                contents = contents + Contents { pairs: 1, bytes: record.size() as u64 };
            }
            meter.add(contents.bytes - before, 0);
            rest = found.rest;
        }
    }
    out.flush().map_err(failed)?;
    Ok(contents)
}
