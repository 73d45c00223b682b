//! Protects the timestamp of a backup or an export: from the collection (K9), and from range deletes that pass unseen
//! (K10).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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
/// That of a read that can be resumed stays for as long as the read has lasted, up to this time (K21).
const LONGEST_TTL: Duration = Duration::from_secs(3600);
const RENEWAL_PERIOD: Duration = Duration::from_secs(5);
/// The barrier is renewed no longer without progress, or one forgotten reader would fill the disks.
const MAX_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// The timeout of a look for locks. It follows reads that have used up their own timeouts.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);

/// A timestamp with a barrier of its own. A task renews the barrier, also while the reader waits, until this value ends
/// or is dropped.
pub struct LongRead {
    cluster: ClusterSession,
    timestamp: Timestamp,
    denial: Option<Error>,
    has_progress: Arc<AtomicBool>,
    /// The task ends when this is dropped. A message says that the read is complete.
    stop: oneshot::Sender<()>,
    has_ended: oneshot::Receiver<()>,
}

impl LongRead {
    /// Takes a new timestamp. If the oracle takes no barrier, only the stores' barriers protect the reads (T19).
    ///
    /// # Errors
    /// When the oracle gives no timestamp within the timeout.
    pub async fn begin(client: &Client) -> Result<Self, Error> {
        Self::open(client, None, BARRIER_TTL).await
    }

    /// The same for a read that may be interrupted: it takes a new timestamp, or goes on at its `earlier` one. `None`
    /// if the safe point has passed that.
    ///
    /// # Errors
    /// When the oracle does not answer within the timeout.
    pub async fn resumable(client: &Client, earlier: Option<Timestamp>) -> Result<Option<Self>, Error> {
        let read = Self::open(client, earlier, LONGEST_TTL).await?;
        // After the barrier, or the safe point could pass in between.
        if earlier.is_some() && read.cluster.safe_points().await?.txn > read.timestamp {
            read.end().await;
            return Ok(None);
        }
        Ok(Some(read))
    }

    async fn open(client: &Client, earlier: Option<Timestamp>, longest_ttl: Duration) -> Result<Self, Error> {
        let cluster = client.cluster().clone();
        let first = cluster.timestamp().await?;
        let at = earlier.unwrap_or(first);
        let mut barrier = Barrier { name: name_of(at), at, age: first.since(at), longest_ttl };
        let set = cluster.oracle().barrier(&barrier.name, at, barrier.ttl(Duration::ZERO)).await;
        let denial = set.err().map(Error::from).filter(Error::is_denied);
        let is_denied = denial.is_some();
        if earlier.is_none() {
            // After the barrier: an application may have advanced the safe point past the first timestamp.
            barrier.at = cluster.timestamp().await?;
        }
        let timestamp = barrier.at;
        // A later run knows only the timestamp, and must find this barrier to remove it.
        if longest_ttl > BARRIER_TTL
            && timestamp != at
            && !is_denied
            && cluster.oracle().barrier(&name_of(timestamp), timestamp, BARRIER_TTL).await.is_ok()
        {
            drop(cluster.oracle().barrier(&barrier.name, at, Duration::ZERO).await);
            barrier.name = name_of(timestamp);
        }
        let (stop, is_stopped) = oneshot::channel();
        let (end, has_ended) = oneshot::channel::<()>();
        let has_progress = Arc::<AtomicBool>::default();
        let held = barrier.hold(cluster.clone(), Arc::clone(&has_progress), is_stopped);
        cluster.host().spawn(async move {
            if !is_denied {
                held.await;
            }
            drop(end);
        });
        Ok(Self { cluster, timestamp, denial, has_progress, stop, has_ended })
    }

    /// The read has got further, so its barrier may stay for another day.
    pub fn note_progress(&self) {
        self.has_progress.store(true, Ordering::Relaxed);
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
        let _ = self.stop.send(());
        let _ = self.has_ended.await;
    }

    /// Ends a read that is not complete. The barrier of a [resumable](Self::resumable) one stays, if that has lasted
    /// for more than a minute.
    pub async fn leave(self) {
        drop(self.stop);
        let _ = self.has_ended.await;
    }
}

fn backup_context() -> Context {
    Context { request_source: mvcc::BACKUP_SOURCE.to_owned(), ..Default::default() }
}

struct Barrier {
    name: Bytes,
    at: Timestamp,
    /// How old the timestamp was when this barrier was set.
    age: Duration,
    longest_ttl: Duration,
}

fn name_of(at: Timestamp) -> Bytes {
    format!("raftyard-backup-{at}").into()
}

impl Barrier {
    fn ttl(&self, held_for: Duration) -> Duration {
        (self.age + held_for).clamp(BARRIER_TTL, self.longest_ttl)
    }

    async fn hold(self, cluster: ClusterSession, has_progress: Arc<AtomicBool>, mut stop: oneshot::Receiver<()>) {
        let host = cluster.host();
        let began = host.now();
        let mut last = began + MAX_PAUSE;
        let mut ttl = self.ttl(Duration::ZERO);
        while host.now() < last {
            match host.before(host.now() + RENEWAL_PERIOD, &mut stop).await {
                // Much work is at stake, and a later run may go on.
                Some(Err(oneshot::Canceled)) if ttl > BARRIER_TTL => return,
                Some(_) => break,
                None => {}
            }
            if has_progress.swap(false, Ordering::Relaxed) {
                last = host.now() + MAX_PAUSE;
            }
            ttl = self.ttl(host.now().since(began));
            // A later renewal may succeed. If the safe point passes in between, the reads fail (T18).
            drop(cluster.oracle().barrier(&self.name, self.at, ttl).await);
        }
        drop(cluster.oracle().barrier(&self.name, self.at, Duration::ZERO).await);
    }
}
