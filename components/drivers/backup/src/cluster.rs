//! The cluster, raw or transactional. Keys and ranges are plain, except in [`Regions`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use layer::Target;
use proto::backup::{Export, Page};
use txn::{Isolation, Transaction, TxnOptions};
use types::{ClusterKind, ColumnFamily, Instant, KeyRange, RequestError, Timestamp, successor};

use crate::error::{BackupError, Result};

/// The tries of one request. Each try has the whole timeout of the client.
const TRIES: usize = 3;
const LOCATE_TIMEOUT: Duration = Duration::from_secs(10);

/// A key and its value.
pub type Pair = (Bytes, Bytes);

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

    /// Writes the first pair and those that share its region, and gives the range of that region. A write with an unknown outcome is
    /// never sent again.
    fn write<'a>(&'a self, batch: Batch<'a>) -> Served<'a, KeyRange>;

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
    pub(crate) fn client(&self) -> Result<&txn::Client> {
        let problem = "a raw cluster has no versions, and so no points in time: make full backups";
        self.transactions.as_ref().ok_or_else(|| BackupError::Usage(problem.to_owned()))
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

    /// The first pairs of a range, and the rest of the range. A transactional cluster is read at `at`.
    pub(crate) async fn scan(
        &self,
        family: ColumnFamily,
        range: &KeyRange,
        at: Option<Timestamp>,
    ) -> Result<(Vec<Pair>, Option<KeyRange>)> {
        Ok(match self.transactions.as_ref().zip(at).map(|(client, at)| client.snapshot(at)) {
            Some(snapshot) => retry(|| snapshot.scan_page(range.clone())).await?,
            None => retry(|| self.regions.scan(family, range.clone())).await?,
        })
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
}

/// The keys of a range behind a key; `None` if there are none.
pub(crate) fn behind_key(range: &KeyRange, key: &[u8]) -> Option<KeyRange> {
    Some(KeyRange::new(successor(key), range.end.clone())).filter(|rest| !rest.is_empty())
}

/// The keys of a range behind one of its parts; `None` if there are none.
pub(crate) fn behind_part(range: &KeyRange, part: &KeyRange) -> Option<KeyRange> {
    Some(KeyRange::new(part.end.clone(), range.end.clone())).filter(|rest| !part.end.is_empty() && !rest.is_empty())
}
