//! Protects a long read at one timestamp, such as a backup or an export.
//!
//! A *barrier*, which is a service GC safe point at the oracle (TSO), keeps GC from removing the versions that the read
//! needs (K9). Range deletes destroy keys in spite of a barrier, so the read also checks that none has happened (K10).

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

/// The usual TTL of the barrier. If the process dies, its barrier expires after this time.
const BARRIER_TTL: Duration = Duration::from_secs(60);
/// The longest TTL of the barrier of a resumable read. Its TTL grows with the time that the read has taken, so that
/// much work is not lost by a short interruption (K21).
const LONGEST_TTL: Duration = Duration::from_secs(3600);
const RENEWAL_PERIOD: Duration = Duration::from_secs(5);
/// The barrier is removed if the read makes no progress for this long. Otherwise one forgotten reader would stop GC,
/// and fill the disks.
const MAX_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// The timeout of a search for blocking locks. It is short, because the search follows reads that have already timed
/// out.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);

/// A read timestamp that is protected from GC by a barrier of its own. A background task renews the barrier, also while
/// the reader waits, until this value is ended or dropped.
pub struct LongRead {
    cluster: ClusterSession,
    timestamp: Timestamp,
    denial: Option<Error>,
    has_progress: Arc<AtomicBool>,
    /// Stops the task that renews the barrier. A message means that the read is complete, and a drop that it is not.
    stop: oneshot::Sender<()>,
    has_ended: oneshot::Receiver<()>,
}

impl LongRead {
    /// Takes a new timestamp, and sets its barrier. If the oracle refuses the barrier, the reads are protected only by
    /// the barriers that each store keeps for its recent reads (T19).
    ///
    /// # Errors
    /// When the oracle gives no timestamp within the timeout.
    pub async fn begin(client: &Client) -> Result<Self, Error> {
        Self::open(client, None, BARRIER_TTL).await
    }

    /// Like `begin`, for a read at an earlier timestamp. Returns `None` if the safe point has passed that timestamp.
    ///
    /// # Errors
    /// When the oracle does not answer within the timeout.
    pub async fn at(client: &Client, earlier: Timestamp) -> Result<Option<Self>, Error> {
        Self::open(client, Some(earlier), BARRIER_TTL).await?.unless_too_old().await
    }

    /// Like `begin`, for a read that may be interrupted and resumed. It takes a new timestamp, or continues at the
    /// timestamp of an `earlier` run. Returns `None` if the safe point has passed that earlier timestamp.
    ///
    /// # Errors
    /// When the oracle does not answer within the timeout.
    pub async fn resumable(client: &Client, earlier: Option<Timestamp>) -> Result<Option<Self>, Error> {
        let read = Self::open(client, earlier, LONGEST_TTL).await?;
        if earlier.is_some() { read.unless_too_old().await } else { Ok(Some(read)) }
    }

    /// This check comes after the barrier is set. Otherwise the safe point could pass the timestamp between the check
    /// and the barrier.
    async fn unless_too_old(self) -> Result<Option<Self>, Error> {
        if self.cluster.safe_points().await?.txn > self.timestamp {
            self.end().await;
            return Ok(None);
        }
        Ok(Some(self))
    }

    async fn open(client: &Client, earlier: Option<Timestamp>, longest_ttl: Duration) -> Result<Self, Error> {
        let cluster = client.cluster().clone();
        let first = cluster.timestamp().await?;
        let at = earlier.unwrap_or(first);
        // Only a resumed read takes over the barrier of another run.
        let is_resumable = longest_ttl > BARRIER_TTL;
        let name = name_of(if is_resumable { at } else { first });
        let mut barrier = Barrier { name, at, age: first.since(at), longest_ttl };
        let set = cluster.oracle().barrier(&barrier.name, at, barrier.ttl(Duration::ZERO)).await;
        let denial = set.err().map(Error::from).filter(Error::is_denied);
        let is_denied = denial.is_some();
        if earlier.is_none() {
            // Take the read's timestamp after the barrier is set. An application may have advanced the safe point past
            // the first timestamp before that.
            barrier.at = cluster.timestamp().await?;
        }
        let timestamp = barrier.at;
        // The timestamp has changed, so give the barrier of a resumable read a name that contains the final timestamp.
        // A resumed run knows only that timestamp, and must find the barrier to remove it.
        if is_resumable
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

    /// Records that the read has made progress, so that its barrier may stay for another day.
    pub fn note_progress(&self) {
        self.has_progress.store(true, Ordering::Relaxed);
    }

    /// Returns the timestamp at which to read.
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// Fails if the barrier was refused because the user lacks the permission.
    ///
    /// # Errors
    /// The coordinator's refusal.
    pub fn check_may_hold(&self) -> Result<(), Error> {
        self.denial.clone().map_or(Ok(()), Err)
    }

    /// Asks the leaders of a range whether a range delete has removed keys since the read's timestamp. A leader is only
    /// sure to notice the deletes that come after such a call. So call it for the whole range at the start, and for
    /// each page after reading it.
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

    /// Returns the start timestamp of the first lock in a range that may block the read. This explains a timeout: for a
    /// user who may not resolve locks, a blocked read only times out, and does not report the lock (J10).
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
            // This only tests whether the primary key's region answers. A permission error is fine, because the user
            // may lack access to that key.
            looked.err().filter(|error| !error.is_denied()).map_or(Ok(()), Err)?;
            cluster.timestamp().await?;
            return Ok(Some(Timestamp(lock.lock_version)));
        }
        Ok(None)
    }

    /// Pushes the transaction that has locked `key`, so that it commits above the read's timestamp and no longer blocks
    /// the read. The store allows that once the read has waited for long (K2).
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

    /// Ends a read that is not complete. The barrier of a [resumable](Self::resumable) read stays until it expires, if
    /// the read has lasted for more than a minute. Any other barrier is removed.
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
                // A long resumable read was interrupted. Leave its barrier, so that a later run can continue the work.
                Some(Err(oneshot::Canceled)) if ttl > BARRIER_TTL => return,
                Some(_) => break,
                None => {}
            }
            if has_progress.swap(false, Ordering::Relaxed) {
                last = host.now() + MAX_PAUSE;
            }
            ttl = self.ttl(host.now().since(began));
            // Ignore a failure, because a later renewal may succeed. If the safe point passes meanwhile, the reads fail
            // with an error (T18).
            drop(cluster.oracle().barrier(&self.name, self.at, ttl).await);
        }
        drop(cluster.oracle().barrier(&self.name, self.at, Duration::ZERO).await);
    }
}
