//! Protects the timestamp of a backup or an export: from the collection (K9), and from range deletes that pass unseen
//! (K10).

use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use proto::kvrpcpb::{CheckTxnStatusRequest, Context, ScanRequest};
use types::{KeyRange, Timestamp, successor};

use crate::client::Client;
use crate::cluster::ClusterSession;
use crate::error::Error;
use crate::resolve_locks::OldLocks;

/// The barrier of a dead process goes after this time.
const BARRIER_TTL: Duration = Duration::from_secs(60);
const RENEWAL_PERIOD: Duration = Duration::from_secs(5);
/// The barrier is renewed no longer, or one forgotten reader would fill the disks.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// The timeout of a look for locks. It follows reads that have used up their own timeouts.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);

/// A timestamp with a barrier of its own. A task renews the barrier, also while the reader waits, until this value ends
/// or is dropped.
pub struct LongRead {
    cluster: ClusterSession,
    timestamp: Timestamp,
    denial: Option<Error>,
    /// The task ends when this is dropped.
    stop: oneshot::Sender<()>,
    has_ended: oneshot::Receiver<()>,
}

impl LongRead {
    /// Takes a new timestamp. If the oracle takes no barrier, only the stores' barriers protect the reads (T19).
    ///
    /// # Errors
    /// When the oracle gives no timestamp within the timeout.
    pub async fn begin(client: &Client) -> Result<Self, Error> {
        let cluster = client.cluster().clone();
        let first = cluster.timestamp().await?;
        let name = Bytes::from(format!("raftyard-backup-{first}"));
        let barrier = cluster.oracle().barrier(&name, first, BARRIER_TTL).await;
        let denial = barrier.err().map(Error::from).filter(Error::is_denied);
        let is_denied = denial.is_some();
        // After the barrier: an application may have advanced the safe point past the first timestamp.
        let timestamp = cluster.timestamp().await?;
        let (stop, is_stopped) = oneshot::channel();
        let (end, has_ended) = oneshot::channel::<()>();
        let held = hold(cluster.clone(), name, timestamp, is_stopped);
        cluster.host().spawn(async move {
            if !is_denied {
                held.await;
            }
            drop(end);
        });
        Ok(Self { cluster, timestamp, denial, stop, has_ended })
    }

    /// The timestamp for the reads.
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// Fails if the caller may not set a barrier.
    ///
    /// # Errors
    /// The coordinator's refusal.
    pub fn check_may_hold(&self) -> Result<(), Error> {
        self.denial.clone().map_or(Ok(()), Err)
    }

    /// Asks the leaders of a range whether a range delete has removed keys since the timestamp. They are sure to notice
    /// the deletes that follow this call. So call it for the whole range at the start, and for each page after its
    /// read.
    ///
    /// # Errors
    /// `Aborted` after such a delete; `Request` when a region does not answer within the timeout.
    pub async fn check_range_deletes(&self, range: KeyRange) -> Result<(), Error> {
        let request = |part: KeyRange| ScanRequest {
            context: Some(backup_context()),
            start_key: part.start,
            end_key: part.end,
            version: self.timestamp.get(),
            limit: 0,
            ..Default::default()
        };
        self.cluster.call_each_region::<ScanRequest>(range, &request, |response| Error::check(response.error)).await
    }

    /// The transaction of the first lock in a range that may block the reads. A store shows no lock to the reads of a
    /// caller that may not resolve it (J10): they only time out.
    ///
    /// # Errors
    /// `Request` when the lock could not be resolved anyway, because a needed region or the oracle does not answer.
    pub async fn first_holder(&self, range: KeyRange) -> Result<Option<Timestamp>, Error> {
        let cluster = self.cluster.with_timeout(LOOK_TIMEOUT);
        let mut old_locks = OldLocks::new(&cluster, range, self.timestamp);
        while let Some(locks) = old_locks.next(1).await? {
            let Some(lock) = locks.into_iter().next() else { continue };
            let primary = KeyRange::new(lock.primary_lock.clone(), successor(&lock.primary_lock));
            let looked = OldLocks::new(&cluster, primary, self.timestamp).next(1).await;
            // The primary key may lie beyond the reader's rights.
            looked.err().filter(|error| !error.is_denied()).map_or(Ok(()), Err)?;
            cluster.timestamp().await?;
            return Ok(Some(Timestamp(lock.lock_version)));
        }
        Ok(None)
    }

    /// Asks the transaction that has locked a key to commit above the timestamp. Its store agrees when the read has
    /// waited long (K2).
    ///
    /// # Errors
    /// `Request` when a region or the oracle does not answer.
    pub async fn push(&self, key: &Bytes) -> Result<(), Error> {
        let cluster = self.cluster.with_timeout(LOOK_TIMEOUT);
        let mut old_locks = OldLocks::new(&cluster, KeyRange::new(key.clone(), successor(key)), self.timestamp);
        let Some(lock) = old_locks.next(1).await?.and_then(|locks| locks.into_iter().next()) else { return Ok(()) };
        let question = CheckTxnStatusRequest {
            context: Some(backup_context()),
            primary_key: lock.primary_lock.clone(),
            lock_ts: lock.lock_version,
            caller_start_ts: self.timestamp.get(),
            current_ts: cluster.timestamp().await?.get(),
            verify_is_primary: true,
            ..Default::default()
        };
        cluster.call(&lock.primary_lock, question).await.map(drop)
    }

    /// Removes the barrier. If the oracle does not answer within seconds, the barrier expires by itself.
    pub async fn end(self) {
        drop(self.stop);
        let _ = self.has_ended.await;
    }
}

fn backup_context() -> Context {
    Context { request_source: mvcc::BACKUP_SOURCE.to_owned(), ..Default::default() }
}

async fn hold(cluster: ClusterSession, name: Bytes, at: Timestamp, mut is_stopped: oneshot::Receiver<()>) {
    let host = cluster.host();
    let last = host.now() + MAX_AGE;
    while host.now() < last {
        let stopped = host.before(host.now() + RENEWAL_PERIOD, &mut is_stopped).await;
        if stopped.is_some() {
            break;
        }
        // A later renewal may succeed. If the safe point passes in between, the reads fail (T18).
        drop(cluster.oracle().barrier(&name, at, BARRIER_TTL).await);
    }
    drop(cluster.oracle().barrier(&name, at, Duration::ZERO).await);
}
