//! The steps that restore an etcd snapshot into the keys of the etcd port (M2).
//!
//! The caller runs `begin`, `clear`, `load`, `compare` and `finish`, in this order. After `begin` the caller checks
//! that no server runs an etcd gateway, and calls `abandon` if one does: a running gateway would not notice the
//! restore.
//!
//! A restore takes many transactions. While it is unfinished, the key `etcd/restoring`, called the *marker*, names the
//! run. No gateway starts to serve while the marker exists. Each transaction of the run checks the marker, so a newer
//! run fences an older one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use layer::in_parallel;
use proto::etcdserverpb::KeyValue;
use txn::{BatchSize, Client, LeaseId, LeaseRecords, Transaction, VersionScan};
use types::range::ReadableKey;
use types::{ClusterId, Timestamp};

use super::file::SnapshotFile;
use super::reader::FileError;
use crate::records::{self, LEASES, RESTORING};
use crate::{adoption, revision};

/// How far the file's revision may be ahead of the TSO. This cluster derives its revisions from timestamps, and clients
/// must not see them go back. So a restore waits until the TSO has passed the file's revision.
const MAX_LEAD: Duration = Duration::from_secs(60);
/// The most pairs and bytes in one transaction. A larger pair gets a transaction of its own.
const BATCH: BatchSize = BatchSize { pairs: 512, bytes: 512 << 10 };
/// The most transactions that run at a time.
const BATCHES: usize = 8;
/// How often a transaction is repeated after an unknown outcome.
const MAX_UNKNOWN: usize = 8;

/// Why a restore has not begun, or has stopped.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum RestoreError {
    #[error("the etcd port of this cluster has keys or leases: give --replace to delete them")]
    HasData,
    #[error(
        "its revision is {:.2} hours ahead of this cluster's, and revisions must not go back: set the servers' clocks, or wait",
        .0.as_secs_f64() / 3600.0
    )]
    Ahead(Duration),
    #[error("another restore has begun meanwhile: let that one finish")]
    Overtaken,
    #[error("the cluster differs from the file in {0}: stop all other writers below 'etcd/', and repeat the command")]
    Differs(String),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Txn(#[from] txn::Error),
}

/// The stored pairs for one transaction. `bytes` counts only the keys and values of the file, without lease records.
#[derive(Default)]
struct Batch {
    pairs: Vec<(Bytes, Bytes)>,
    bytes: u64,
}

impl Batch {
    /// Returns the size of a part of a batch. An error counts as a full batch, so it comes alone.
    fn size(part: &Result<Self, FileError>) -> BatchSize {
        part.as_ref().map_or(BATCH, |part| BatchSize { pairs: part.pairs.len(), bytes: part.bytes as usize })
    }

    fn join(parts: Vec<Result<Self, FileError>>) -> Result<Self, FileError> {
        let mut batch = Self::default();
        for part in parts {
            let Self { pairs, bytes } = part?;
            batch.pairs.extend(pairs);
            batch.bytes += bytes;
        }
        Ok(batch)
    }
}

/// A callback that gets the bytes of keys and values of each finished batch.
type Progress<'a> = &'a (dyn Fn(u64) + Sync);

/// One run of a restore.
pub struct Restore<'a> {
    client: &'a Client,
    file: &'a SnapshotFile<'a>,
    /// The start timestamp of this run, which is its id in the marker.
    began: Timestamp,
    /// The marker that an earlier, unfinished run has left.
    earlier: Option<Bytes>,
}

impl<'a> Restore<'a> {
    /// Returns how long the TSO needs to pass the file's revision, or `None` if it has passed it.
    ///
    /// # Errors
    /// `Ahead`, or `Txn`.
    pub async fn lead(client: &Client, file: &SnapshotFile<'_>) -> Result<Option<Duration>, RestoreError> {
        let present = revision::of(client.timestamp().await?);
        match revision::time_between(present, file.revision) {
            lead if lead > MAX_LEAD => Err(RestoreError::Ahead(lead)),
            lead => Ok((file.revision >= present).then_some(lead)),
        }
    }

    /// Makes the check of [`begin`](Self::begin), and writes nothing. Returns whether the etcd port has keys or leases.
    ///
    /// # Errors
    /// `HasData`, or `Txn`.
    pub async fn check(client: &Client, replace: bool) -> Result<bool, RestoreError> {
        client.transact(|txn: Transaction| async move { Ok(survey(&txn, replace).await?.1) }).await
    }

    /// Waits until the TSO has passed the file's revision, and sets the marker. From then on, no gateway begins to
    /// serve.
    ///
    /// # Errors
    /// `Ahead`, `HasData`, or `Txn`.
    pub async fn begin(client: &'a Client, file: &'a SnapshotFile<'a>, replace: bool) -> Result<Self, RestoreError> {
        while let Some(lead) = Self::lead(client, file).await? {
            client.host().sleep(lead + Duration::from_millis(10)).await;
        }
        let mark = |txn: Transaction| async move {
            let (earlier, _) = survey(&txn, replace).await?;
            let began = txn.start().await?;
            txn.put(RESTORING, began.get().to_be_bytes());
            Ok(Self { client, file, began, earlier })
        };
        client.transact(mark).await
    }

    /// Undoes [`begin`](Self::begin), for a run that has taken no other step.
    ///
    /// # Errors
    /// `Overtaken`, or `Txn`. All later steps can fail with these errors too.
    pub async fn abandon(self) -> Result<(), RestoreError> {
        self.write(|txn| {
            self.earlier.as_ref().map_or_else(|| txn.delete(RESTORING), |earlier| txn.put(RESTORING, earlier))
        })
        .await
    }

    /// Deletes the keys and leases of the etcd port.
    pub async fn clear(&self) -> Result<(), RestoreError> {
        let mut rest = Some(records::keys_and_leases());
        while let Some(range) = rest {
            let scan = VersionScan { limit: BATCHES * BATCH.pairs, is_backward: false, keys_only: true };
            let (page, beyond) =
                self.client.snapshot(self.client.timestamp().await?).scan_versioned(range, scan).await?;
            let deletes = Vec::from_iter(
                page.chunks(BATCH.pairs)
                    .map(|part| self.write(move |txn| part.iter().for_each(|pair| txn.delete(&pair.key)))),
            );
            in_parallel(BATCHES, deletes.into_iter()).try_collect::<()>().await?;
            rest = beyond;
        }
        Ok(())
    }

    /// Writes the leases and the keys.
    pub async fn load(&self, progress: Progress<'_>) -> Result<(), RestoreError> {
        let load = |batch: Result<Batch, FileError>| async move {
            let Batch { pairs, bytes } = batch?;
            self.write(|txn| pairs.iter().for_each(|(key, value)| txn.put(key, value))).await?;
            progress(bytes);
            Ok(())
        };
        in_parallel(BATCHES, self.batches().map(load)).try_collect().await
    }

    /// Reads all pairs back (K7). Fails with `Differs` unless the cluster has exactly the pairs of the file.
    pub async fn compare(&self, progress: Progress<'_>) -> Result<(), RestoreError> {
        let count = &AtomicU64::new(0);
        let compare = |batch: Result<Batch, FileError>| async move {
            let Batch { pairs, bytes } = batch?;
            let present = self.client.snapshot(self.client.timestamp().await?);
            check_marker(present.get(RESTORING).await?, self.began)?;
            let found = present.batch_get_versioned(pairs.iter().map(|(key, _)| key.clone()).collect()).await?;
            if let Some((key, _)) =
                pairs.iter().find(|(key, value)| found.get(key).map(|pair| &pair.value) != Some(value))
            {
                return Err(RestoreError::Differs(format!("the key {}", ReadableKey(key))));
            }
            count.fetch_add(pairs.len() as u64, Ordering::Relaxed);
            progress(bytes);
            Ok(())
        };
        in_parallel(BATCHES, self.batches().map(compare)).try_collect::<()>().await?;
        let present = self.client.snapshot(self.client.timestamp().await?);
        let found = present.count(records::keys_and_leases()).await?;
        check_marker(present.get(RESTORING).await?, self.began)?;
        if found == count.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err(RestoreError::Differs("the number of keys".to_owned()))
        }
    }

    /// Marks the keys and their leases as this cluster's own, compacts to the present, and removes the marker.
    pub async fn finish(self, cluster: ClusterId) -> Result<(), RestoreError> {
        let finish = |txn: Transaction| async move {
            check_marker(txn.get(RESTORING).await?, self.began)?;
            adoption::adopt_copy(&txn, cluster).await?;
            txn.delete(RESTORING);
            Ok(())
        };
        self.client.transact(finish).await
    }

    /// Commits writes only while the marker names this run: the transaction reads the marker, and validates it (T24).
    /// So a delayed try cannot take effect after the run's end, and a try with an unknown outcome may be repeated.
    async fn write(&self, writes: impl Fn(&Transaction) + Sync) -> Result<(), RestoreError> {
        let writes = &writes;
        let body = |txn: Transaction| async move {
            check_marker(txn.get(RESTORING).await?, self.began)?;
            writes(&txn);
            Ok(())
        };
        let mut unknown = 0;
        loop {
            match self.client.transact(body).await {
                Err(RestoreError::Txn(txn::Error::Undetermined { .. })) if unknown < MAX_UNKNOWN => unknown += 1,
                outcome => return outcome,
            }
        }
    }

    /// Returns the file's leases and keys in their stored form, in batches of one transaction each (M3, M4).
    fn batches(&self) -> impl Iterator<Item = Result<Batch, FileError>> + Send {
        let [of_leases, of_keys] = [LEASES; 2].map(LeaseRecords::new);
        let grant = move |(id, (ttl, left)): (&LeaseId, &(Duration, Duration))| {
            Ok(Batch { pairs: of_leases.of_grant(*id, *ttl, *left, self.began).into(), bytes: 0 })
        };
        let put = move |pair: KeyValue| {
            let (key, value) = (records::stored_key(&pair.key), Bytes::from(records::encode_with_revision(&pair)));
            let attachment = (pair.lease != 0).then(|| of_keys.of_attachment(LeaseId(pair.lease as u64), &key, &value));
            let pairs = attachment.into_iter().flatten().chain([(key, value)]).collect();
            Batch { pairs, bytes: (pair.key.len() + pair.value.len()) as u64 }
        };
        let parts = self.file.leases.iter().map(grant).chain(self.file.pairs().map(move |pair| pair.map(&put)));
        BATCH.cut(parts, Batch::size).map(Batch::join)
    }
}

/// Ends an unfinished restore without its file. The leased keys are deleted, and the other keys stay as they are. The
/// next gateway that starts treats them as copied from another cluster, so it revokes all leases, and compacts to the
/// present (E9).
///
/// Returns false if no restore is unfinished. No gateway may run during this call, because the keys of its living
/// leases would be deleted too. `cluster_level` is the cluster version, which gates new features.
///
/// # Errors
/// `Overtaken`, or `Txn`. The call may be repeated.
pub async fn give_up(client: &Client, cluster_level: u32) -> Result<bool, RestoreError> {
    let take_over = |txn: Transaction| async move {
        let marker = txn.get(RESTORING).await?;
        let began = txn.start().await?;
        if marker.is_none() {
            return Ok(None);
        }
        txn.put(RESTORING, began.get().to_be_bytes());
        Ok::<_, txn::Error>(Some(began))
    };
    // Take the marker over first, so that a restore that is still running writes no more leased keys.
    let Some(began) = client.transact(take_over).await? else { return Ok(false) };
    adoption::reset(client, cluster_level).await?;
    adoption::delete_leased_keys(client).await?;
    let end = |txn: Transaction| async move {
        check_marker(txn.get(RESTORING).await?, began)?;
        txn.delete(RESTORING);
        Ok(true)
    };
    client.transact(end).await
}

fn check_marker(marker: Option<Bytes>, began: Timestamp) -> Result<(), RestoreError> {
    let is_own = marker.is_some_and(|marker| marker[..] == began.get().to_be_bytes());
    if is_own { Ok(()) } else { Err(RestoreError::Overtaken) }
}

/// Returns the marker of an earlier run, and whether the etcd port has data. Fails if it has data, unless `replace` is
/// set or an unfinished restore has left them.
async fn survey(txn: &Transaction, replace: bool) -> Result<(Option<Bytes>, bool), RestoreError> {
    let earlier = txn.get(RESTORING).await?;
    let has_data = !txn.scan(records::keys_and_leases(), 1).await?.is_empty();
    if has_data && earlier.is_none() && !replace { Err(RestoreError::HasData) } else { Ok((earlier, has_data)) }
}
