//! The cluster as a backup or an export reads it: a transactional one at one timestamp (K2, K9, K10).

use std::time::Duration;

use txn::{Client, LongRead};
use types::{ColumnFamily, KeyRange, Timestamp};

use crate::cluster::{ClusterAccess, Failure, Found, Served, retry};
use crate::error::{BackupError, Result};

/// The timeout of the first try of a page. After this time the reader learns of a lock, and can turn to other ranges.
const FIRST_TRY: Duration = Duration::from_secs(2);

pub(crate) struct Source<'a> {
    cluster: &'a ClusterAccess,
    /// `None` in a raw cluster.
    moment: Option<(&'a Client, LongRead)>,
    allow_range_deletes: bool,
}

pub(crate) enum Scanned {
    /// The first pairs of the range.
    Page(Found),
    /// A running transaction with this start timestamp has a lock in the way. The read has waited for seconds, and may
    /// be repeated.
    Locked(Timestamp),
}

/// How a read gets its timestamp, and whether its barrier outlives an interruption (K21).
#[derive(Clone, Copy)]
pub(crate) enum Beginning {
    /// A new timestamp, which no later run needs.
    Once,
    /// A new timestamp, at which a later run may go on.
    Resumable,
    /// The timestamp of an earlier run.
    Resumed(Timestamp),
}

impl<'a> Source<'a> {
    /// Takes the timestamp, for the reads of a range.
    pub(crate) async fn begin(cluster: &'a ClusterAccess, range: &KeyRange, allow_range_deletes: bool) -> Result<Self> {
        let source = Self::begin_at(cluster, range, allow_range_deletes, Beginning::Once).await?;
        Ok(source.expect("a new timestamp is not too old"))
    }

    /// `None` if the cluster no longer has the timestamp of the earlier run.
    pub(crate) async fn begin_at(
        cluster: &'a ClusterAccess,
        range: &KeyRange,
        allow_range_deletes: bool,
        beginning: Beginning,
    ) -> Result<Option<Self>> {
        let mut source = Self { cluster, moment: None, allow_range_deletes };
        if let Some(client) = &cluster.transactions {
            let read = match beginning {
                Beginning::Once => Some(retry(|| LongRead::begin(client)).await?),
                Beginning::Resumable => retry(|| LongRead::resumable(client, None)).await?,
                Beginning::Resumed(at) => retry(|| LongRead::resumable(client, Some(at))).await?,
            };
            let Some(read) = read else { return Ok(None) };
            // After the timestamp: a replicator reports a part before it writes one (M10).
            let role = retry(|| client.safe_points()).await?.role;
            if read.timestamp() < role.consistent_from {
                read.end().await;
                let advice =
                    "this standby may have a part of a transaction: wait until `raftyard ctl standby` says consistent";
                return if matches!(beginning, Beginning::Resumed(_)) {
                    Ok(None)
                } else {
                    Err(BackupError::Refused(advice.to_owned()))
                };
            }
            source.moment = Some((client, read));
        }
        if let Err(error) = source.check_range_deletes(range).await {
            source.leave().await;
            return Err(error);
        }
        Ok(Some(source))
    }

    /// `None` in a raw cluster.
    pub(crate) fn timestamp(&self) -> Option<Timestamp> {
        self.moment.as_ref().map(|(_, read)| read.timestamp())
    }

    pub(crate) async fn scan(&self, family: ColumnFamily, range: &KeyRange) -> Result<Scanned> {
        let Some((client, read)) = &self.moment else {
            return self.cluster.scan(family, range, None).await.map(Scanned::Page);
        };
        let quick = client.with_timeout(FIRST_TRY);
        let mut outcome = scan_at(&quick, read, range).await;
        if matches!(outcome, Err(Failure::NotServed(_))) {
            outcome = retry(|| scan_at(client, read, range)).await;
        }
        // Without the right to resolve it, a lock looks like a store that does not answer (J10).
        if matches!(outcome, Err(Failure::NotServed(_))) {
            outcome = match read.first_holder(range.clone()).await {
                Ok(Some(holder)) => Ok(Scanned::Locked(holder)),
                // The lock may have gone just now.
                Ok(None) => scan_at(&quick, read, range).await,
                Err(_) => outcome,
            };
        }
        let scanned = outcome?;
        // After the read: a store notes a range delete before the keys go.
        if let Scanned::Page(Found { rest, .. }) = &scanned {
            read.note_progress();
            let end = rest.as_ref().map_or(&range.end, |rest| &rest.start);
            self.check_range_deletes(&KeyRange::new(range.start.clone(), end.clone())).await?;
        }
        Ok(scanned)
    }

    /// Lets the collection go on.
    pub(crate) async fn end(self) {
        if let Some((_, read)) = self.moment {
            read.end().await;
        }
    }

    /// The same after a failure, unless a later run may go on.
    pub(crate) async fn leave(self) {
        if let Some((_, read)) = self.moment {
            read.leave().await;
        }
    }

    async fn check_range_deletes(&self, range: &KeyRange) -> Result<()> {
        let Some((_, read)) = self.moment.as_ref().filter(|_| !self.allow_range_deletes) else { return Ok(()) };
        Ok(retry(|| read.check_range_deletes(range.clone())).await?)
    }
}

fn scan_at<'a>(client: &'a Client, read: &'a LongRead, range: &'a KeyRange) -> Served<'a, Scanned> {
    Box::pin(async move {
        let snapshot = client.snapshot(read.timestamp());
        let page = async {
            let (pairs, rest) = snapshot.scan_page(range.clone()).await?;
            txn::without_freed(&snapshot, pairs).await.map(|pairs| (pairs, rest))
        };
        match page.await {
            Ok(page) => Ok(Scanned::Page(page.into())),
            Err(txn::Error::Locked { key, holder }) => {
                // After a failed push the next try waits again, and pushes again.
                drop(read.push(&key).await);
                Ok(Scanned::Locked(holder))
            }
            Err(error) => Err(error.into()),
        }
    })
}
