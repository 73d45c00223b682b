//! The cluster, raw or transactional. Keys and ranges are plain, except in [`Regions`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use layer::Target;
use proto::backup::{Export, Moment, Page};
use txn::{Isolation, Transaction, TxnOptions};
use types::error::DENIED;
use types::{ClusterKind, ColumnFamily, Instant, KeyRange, RequestError, Timestamp, successor};

use crate::error::{BackupError, Result};

/// The tries of one request. Each try has the whole timeout of the client.
const TRIES: usize = 3;
const LOCATE_TIMEOUT: Duration = Duration::from_secs(10);

/// A key and its value.
pub type Pair = (Bytes, Bytes);

/// A pair and its end, in Unix milliseconds; 0 for none (X8).
pub(crate) type EndingPair = (Pair, u64);

/// The first pairs of a range, as they are in the cluster.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) pairs: Vec<Pair>,
    /// Empty, or the end of each pair.
    pub(crate) ends_ms: Vec<u64>,
    /// The time by which keys expire; 0 if the store has none.
    pub(crate) now_ms: u64,
    pub(crate) rest: Option<KeyRange>,
}

impl From<(Vec<Pair>, Option<KeyRange>)> for Found {
    fn from((pairs, rest): (Vec<Pair>, Option<KeyRange>)) -> Self {
        Self { pairs, rest, ..Self::default() }
    }
}

/// The outcome of a request to [`Regions`].
pub type Served<'a, T> = BoxFuture<'a, std::result::Result<T, Failure>>;

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request had no effect. Another try may succeed.
    NotServed(String),
    /// The request had no effect, and would fail again.
    Refused(String),
    /// The write had no effect, and may be larger than the stores take. Their bound is a setting.
    TooLarge(String),
    /// The write may have taken effect, or may still take effect.
    Unknown {
        /// The range of the region that was asked, under the version that the write carries.
        region: KeyRange,
        /// Why the outcome is unknown.
        cause: String,
    },
}

/// Sorted pairs of one column family; never empty.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// Their family.
    pub family: ColumnFamily,
    /// The pairs.
    pub pairs: &'a [Pair],
    /// The end of each pair in Unix milliseconds, and 0 for none. Empty if no pair has an end.
    pub ends_ms: &'a [u64],
    /// Whether their keys are to be deleted.
    pub is_delete: bool,
}

/// The way to the regions of a cluster, by stored keys. A transactional cluster needs only the splits and the clock.
pub trait Regions: Send + Sync {
    /// The range of the region that holds a key, as the region's leader confirms it.
    fn range_at(&self, key: Bytes) -> Served<'_, KeyRange>;

    /// A page from the region that holds `key`, and the range of that region (K1).
    fn export(&self, key: Bytes, export: Export) -> Served<'_, (KeyRange, Page)>;

    /// The first pairs of a range, a few megabytes of them, and the rest of the range.
    fn scan(&self, family: ColumnFamily, range: KeyRange) -> Served<'_, (Vec<Pair>, Option<KeyRange>)>;

    /// Writes the first pair and those that share its region, and gives the range of that region. A write with an
    /// unknown outcome is never sent again.
    fn write<'a>(&'a self, batch: Batch<'a>) -> Served<'a, KeyRange>;

    /// Fails unless the leader of a key takes keys that expire (X7).
    fn check_ttl(&self, key: Bytes) -> Served<'_, ()>;

    /// Has a region begin at a key. May be repeated.
    fn split(&self, border: Bytes) -> Served<'_, ()>;

    /// The groups of keys that no split may part.
    fn groups(&self) -> types::KeyGroups {
        types::KeyGroups::NONE
    }

    /// Lets the new region in front of a border move to other stores. A failure costs only speed.
    fn scatter(&self, _border: Bytes) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// What a backup of a range keeps about the cluster's users and roles (J23).
    fn users<'a>(&'a self, _range: &'a KeyRange) -> Served<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    /// This moment, by a monotonic clock.
    fn now(&self) -> Instant;

    /// Completes after this time.
    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()>;
}

/// The cluster that is read or written.
#[derive(Clone)]
pub struct ClusterAccess {
    pub(crate) regions: Arc<dyn Regions>,
    pub(crate) transactions: Option<txn::Client>,
}

impl From<Failure> for BackupError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(cause) | Failure::TooLarge(cause) => Self::Refused(cause),
            Failure::NotServed(cause) | Failure::Unknown { cause, .. } => Self::NotServed(cause),
        }
    }
}

/// Every transaction of this crate may be repeated: a late copy conflicts with its repetition.
impl From<txn::Error> for Failure {
    fn from(error: txn::Error) -> Self {
        match &error {
            txn::Error::Request(RequestError::EntryTooLarge { .. }) => Self::TooLarge(error.to_string()),
            txn::Error::Aborted { .. } | txn::Error::Request(RequestError::DiskFull { .. }) => {
                Self::Refused(error.to_string())
            }
            txn::Error::Request(request) if !request.is_retryable() => Self::Refused(error.to_string()),
            _ => Self::NotServed(error.to_string()),
        }
    }
}

/// Repeats a request that was not served. It needs no pause, because each try has waited within its client.
pub(crate) async fn retry<T, E, F>(request: impl Fn() -> F) -> std::result::Result<T, Failure>
where
    F: Future<Output = std::result::Result<T, E>>,
    E: Into<Failure>,
{
    for _ in 1..TRIES {
        match Box::pin(request()).await.map_err(E::into) {
            Err(Failure::NotServed(_)) => {}
            outcome => return outcome,
        }
    }
    Box::pin(request()).await.map_err(E::into)
}

impl ClusterAccess {
    /// A transactional cluster with a client, and a raw one without.
    pub fn new(regions: Arc<dyn Regions>, transactions: Option<txn::Client>) -> Self {
        Self { regions, transactions }
    }

    /// Raw, or transactional.
    pub fn kind(&self) -> ClusterKind {
        if self.transactions.is_some() { ClusterKind::TXN } else { ClusterKind::Raw }
    }

    /// The client of a transactional cluster.
    ///
    /// # Errors
    /// `Usage` in a raw cluster.
    pub fn client(&self) -> Result<&txn::Client> {
        let problem = "a raw cluster has no versions, and so no points in time: make full backups";
        self.transactions.as_ref().ok_or_else(|| BackupError::Usage(problem.to_owned()))
    }

    /// The prefix of the records of leases, if the client knows one.
    pub(crate) fn lease_prefix(&self) -> Option<&Bytes> {
        self.transactions.as_ref()?.lease_prefix()
    }

    /// A new timestamp; `None` in a raw cluster.
    ///
    /// # Errors
    /// When the coordinator gives none.
    pub async fn timestamp(&self) -> Result<Option<Timestamp>> {
        let Some(client) = &self.transactions else { return Ok(None) };
        Ok(Some(retry(|| client.timestamp()).await?))
    }

    /// The range of the region that holds a key. Only in a raw cluster is the range confirmed.
    pub(crate) async fn range_at(&self, key: &Bytes) -> Result<KeyRange> {
        let Some(client) = &self.transactions else {
            return Ok(retry(|| self.regions.range_at(key.clone())).await?);
        };
        let locate = || async {
            let target = Target::at(mvcc::key::encode(key), client.host().now() + LOCATE_TIMEOUT);
            client.host().locate(&target).await.map_err(txn::Error::from)
        };
        let stored = retry(locate).await?.range.clone();
        let plain = |border: Bytes| mvcc::key::decode(&border).unwrap_or_default();
        Ok(KeyRange::new(plain(stored.start), plain(stored.end)))
    }

    /// The first pairs of a range. A transactional cluster is read at `at`.
    pub(crate) async fn scan(&self, family: ColumnFamily, range: &KeyRange, at: Option<Timestamp>) -> Result<Found> {
        if let Some((client, at)) = self.transactions.as_ref().zip(at) {
            let snapshot = client.snapshot(at);
            return Ok(retry(|| snapshot.scan_page(range.clone())).await?.into());
        }
        let found = if family == ColumnFamily::Default { self.scan_with_ends(range).await? } else { None };
        match found {
            Some(found) => Ok(found),
            None => Ok(retry(|| self.regions.scan(family, range.clone())).await?.into()),
        }
    }

    /// The first pairs of `default` that have not expired. `None` from a store that knows no ends, and so has none
    /// (X8).
    async fn scan_with_ends(&self, range: &KeyRange) -> Result<Option<Found>> {
        let KeyRange { start, end } = range.clone();
        let column_family = ColumnFamily::Default as u32;
        let export = Export { column_family, start, end, at: Some(Moment::default()), with_ends: true };
        let (region, page) = match retry(|| self.regions.export(range.start.clone(), export.clone())).await {
            Ok((_, Page { is_lost: true, .. })) => return Ok(None),
            Err(Failure::Refused(cause)) if cause.contains(DENIED) => return Err(BackupError::Refused(cause)),
            // A plain scan after any other refusal would lose the ends.
            Err(refusal @ Failure::Refused(_)) => {
                return match retry(|| self.regions.check_ttl(range.start.clone())).await {
                    Err(Failure::Refused(_)) => Ok(None),
                    _ => Err(refusal.into()),
                };
            }
            outcome => outcome?,
        };
        if !is_whole(&page, &export) {
            return Err(senseless(range));
        }
        let rest = match page.pairs.last().filter(|_| page.has_more) {
            Some(last) => behind_key(range, &last.key),
            None => behind_part(range, &range.intersect(&region)),
        };
        let pairs = page.pairs.into_iter().map(|pair| (pair.key, pair.value));
        let (pairs, ends_ms) = with_ends(pairs, &page.ends_ms).filter(|(_, end)| is_alive(*end, page.now_ms)).unzip();
        Ok(Some(Found { pairs, ends_ms, now_ms: page.now_ms, rest }))
    }

    /// Fails unless the cluster takes keys that expire.
    pub(crate) async fn check_ttl(&self) -> Result<()> {
        Ok(retry(|| self.regions.check_ttl(Bytes::new())).await?)
    }

    /// Writes the first pairs of a batch, and gives their number.
    pub(crate) async fn write(&self, batch: Batch<'_>) -> std::result::Result<usize, Failure> {
        let Some(client) = &self.transactions else {
            let region = retry(|| self.regions.write(batch)).await?;
            return Ok(batch.within(&region).len());
        };
        let body = move |txn: Transaction| {
            for (key, value) in batch.pairs.iter().cloned() {
                if batch.is_delete { txn.delete(key) } else { txn.put(key, value) }
            }
            std::future::ready(Ok::<_, txn::Error>(()))
        };
        let options = || TxnOptions { isolation: Isolation::Snapshot, ..TxnOptions::default() };
        retry(|| client.transact_with(options(), body)).await?;
        Ok(batch.pairs.len())
    }

    /// Has a region begin at a key, and gives the stored border.
    pub(crate) async fn split(&self, key: &Bytes) -> Result<Bytes> {
        let border = if self.transactions.is_some() { mvcc::key::encode(key) } else { key.clone() };
        retry(|| self.regions.split(border.clone())).await?;
        Ok(border)
    }
}

impl<'a> Batch<'a> {
    /// The pairs for the region that holds the first one.
    pub fn within(&self, region: &KeyRange) -> &'a [Pair] {
        &self.pairs[..self.pairs.partition_point(|(key, _)| region.is_below_end(key))]
    }

    /// The pairs at some places.
    pub(crate) fn part(&self, places: std::ops::Range<usize>) -> Self {
        Self { ends_ms: self.ends_ms.get(places.clone()).unwrap_or_default(), pairs: &self.pairs[places], ..*self }
    }
}

/// Gives each pair its end. `ends_ms` may be empty.
pub(crate) fn with_ends(
    pairs: impl IntoIterator<Item = Pair, IntoIter: Send>,
    ends_ms: &[u64],
) -> impl Iterator<Item = EndingPair> + Send {
    pairs.into_iter().zip(ends_ms.iter().copied().chain(std::iter::repeat(0)))
}

/// Whether a key with this end has not expired at a time.
pub(crate) fn is_alive(end_ms: u64, now_ms: u64) -> bool {
    end_ms == 0 || end_ms > now_ms
}

/// Whether a page has an end for each pair or for none, and lets its reader go on.
pub(crate) fn is_whole(page: &Page, export: &Export) -> bool {
    let may_have_ends = export.column_family == ColumnFamily::Default as u32;
    let goes_on = page.pairs.last().is_some_and(|last| last.key >= export.start);
    (page.ends_ms.is_empty() || may_have_ends && page.ends_ms.len() == page.pairs.len()) && (goes_on || !page.has_more)
}

pub(crate) fn senseless(range: &KeyRange) -> BackupError {
    BackupError::Refused(format!("a store has sent a page of {range} that makes no sense"))
}

/// The keys of a range behind a key; `None` if there are none.
pub(crate) fn behind_key(range: &KeyRange, key: &[u8]) -> Option<KeyRange> {
    Some(KeyRange::new(successor(key), range.end.clone())).filter(|rest| !rest.is_empty())
}

/// The keys of a range behind one of its parts; `None` if there are none.
pub(crate) fn behind_part(range: &KeyRange, part: &KeyRange) -> Option<KeyRange> {
    Some(KeyRange::new(part.end.clone(), range.end.clone())).filter(|rest| !part.end.is_empty() && !rest.is_empty())
}
