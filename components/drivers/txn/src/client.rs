//! `Client`, the entry point for servers and tools: transactions, snapshots, range deletes, lock listings and GC.
//! Programs use it through `Database`. The *oracle* is the timestamp oracle (TSO), which also keeps the GC safe points.
//!
//! A *lock* here is a transaction's lock, as in Percolator. A *stored procedure* is a function that a region's leader
//! runs as a whole transaction.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use layer::{BoxFuture, Host};
use mvcc::{Answer, Mvcc};
use proto::kvrpcpb::{DeleteRangeRequest, DeleteRangeResponse, GetResponse, LockInfo};
use proto::txn::WaitsRequest;
use types::recovery_fence::RECOVERY_FENCE_STEP;
use types::{KeyRange, SafePoints, StoreId, Timestamp};

use crate::batches::BatchSize;
use crate::closed::Closed;
use crate::cluster::{ClusterSession, UndeterminedFlag};
use crate::error::Error;
use crate::lease_records::Records;
use crate::oracle::{MissingMembers, Oracle, fits};
use crate::resolve_locks::{OldLocks, resolve_locks};
use crate::snapshot::{Snapshot, Versioned};
use crate::transaction::{Isolation, Runs, Transaction, TxnOptions};

/// The most keys that one transaction of `delete_range` deletes. This many fit one request (T22).
const DELETES_AT_ONCE: usize = 512;

/// How often `finish` checks whether the background work that removes locks has ended.
const FINISH_PAUSE: Duration = Duration::from_millis(1);

/// Runs transactions on a cluster. A client is cheap to clone. Clones batch their requests to the TSO together, and
/// share the region cache.
///
/// All keys and ranges are the user's plain keys, without the MVCC encoding. An empty end of a range means "no end".
#[derive(Clone)]
pub struct Client {
    cluster: ClusterSession,
}

/// A lock, and the transactions that wait for it.
#[derive(Clone, Debug, PartialEq)]
pub struct HeldLock {
    /// The lock.
    pub lock: LockInfo,
    /// The time since the start of its transaction.
    pub age: Duration,
    /// The start timestamps of the waiting transactions, the oldest first.
    pub waiters: Vec<Timestamp>,
}

impl Client {
    /// Returns a client with a timeout of 10 s.
    pub fn new(host: Host<Mvcc>, oracle: Arc<dyn Oracle>) -> Self {
        Self::of_member(host, oracle, Box::new(|| None))
    }

    /// Like `new`, for a client in an embedded store. While a new cluster still waits for members, the client's errors
    /// say so.
    pub fn of_member(host: Host<Mvcc>, oracle: Arc<dyn Oracle>, missing_members: MissingMembers) -> Self {
        Self { cluster: ClusterSession::new(host, oracle, missing_members) }
    }

    /// Returns the same client with another timeout. The timeout bounds each request with its retries, each wait for a
    /// lock, and the time in which [`transact`](Self::transact) begins new attempts. An operation that makes progress,
    /// such as a large commit, may take longer. A wait for a hot key lasts up to twelve timeouts, as long as other
    /// transactions keep getting that key.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { cluster: self.cluster.with_timeout(timeout) }
    }

    /// Returns the same client with smaller requests. For tests with small disks.
    #[doc(hidden)]
    #[must_use]
    pub fn with_request_bytes(&self, bytes: usize) -> Self {
        self.clone().changed(|cluster| cluster.batch_bytes = bytes)
    }

    /// Returns the size of a transaction that fits one request of this client.
    #[doc(hidden)]
    pub fn one_request(&self) -> BatchSize {
        BatchSize { bytes: BatchSize::ONE_REQUEST.bytes.min(self.cluster.batch_bytes), ..BatchSize::ONE_REQUEST }
    }

    /// Returns the same client with *unique commits*: no two of its commits share a timestamp, so each can serve as an
    /// etcd revision (E1).
    ///
    /// Such a client never uses async commit. Its one-phase commit becomes a two-phase commit if a read with a newer
    /// timestamp has reached the region first. The logical part of its timestamps is below
    /// [`LOGICAL_BOUND`](crate::LOGICAL_BOUND).
    #[must_use]
    pub fn with_unique_commits(&self) -> Self {
        let mut cluster = self.cluster.clone();
        cluster.has_unique_commits = true;
        cluster.newest = Arc::default();
        Self { cluster }
    }

    /// Returns the same client with a promise: its transactions do not make the live data grow. For example, they
    /// rewrite a small record, or they delete more than they put. A full disk then takes their puts like deletes (T8).
    ///
    /// A broken promise spends the space that a full disk needs for its cure. So a store believes only root and other
    /// stores, and ignores the promise of any other user.
    #[doc(hidden)]
    #[must_use]
    pub fn adding_no_data(&self) -> Self {
        self.clone().changed(|cluster| cluster.adds_no_data = true)
    }

    /// Returns the newest timestamp at which a client with unique commits has read or written.
    pub fn newest_timestamp(&self) -> Timestamp {
        Timestamp(self.cluster.newest.load(Ordering::Relaxed))
    }

    pub(crate) fn changed(mut self, change: impl FnOnce(&mut ClusterSession)) -> Self {
        change(&mut self.cluster);
        self
    }

    pub(crate) fn with_lease_records(&self, records: Arc<Records>) -> Self {
        Self { cluster: self.cluster.with_lease_records(records) }
    }

    pub(crate) fn with_closed(mut self, closed: Option<Closed>) -> Self {
        self.cluster.closed = closed;
        self
    }

    /// Returns the key prefix under which the leases of keys (as in etcd) are stored, if this client supports them.
    pub fn lease_prefix(&self) -> Option<&Bytes> {
        self.cluster.lease_records().ok().map(|records| records.prefix())
    }

    /// Returns whether a store of release 0.3 has refused a stored procedure or a range lock within the last ten
    /// seconds.
    pub fn has_met_old_store(&self) -> bool {
        self.cluster.has_met_old_store()
    }

    /// Waits until the ended transactions of this client and its clones hold no lock, for at most the timeout. A commit
    /// returns before its secondary keys are committed, so a tool calls this before its exit.
    pub async fn finish(&self) {
        let deadline = self.cluster.deadline();
        while self.cluster.has_unfinished_work() && self.host().now() < deadline {
            self.host().sleep(FINISH_PAUSE).await;
        }
    }

    /// Returns the client's host, which provides the time, spawns tasks and routes requests.
    pub fn host(&self) -> &Host<Mvcc> {
        self.cluster.host()
    }

    pub(crate) fn cluster(&self) -> &ClusterSession {
        &self.cluster
    }

    /// Returns a new timestamp. A snapshot at it includes every transaction whose commit has returned before this call.
    ///
    /// # Errors
    /// When the oracle gives none within the timeout.
    pub async fn timestamp(&self) -> Result<Timestamp, Error> {
        self.cluster.timestamp().await
    }

    /// Prefetches start timestamps, so that the calls of stored procedures in the next second need no request to the
    /// TSO (N7).
    ///
    /// # Errors
    /// When the oracle gives none within the timeout.
    #[doc(hidden)]
    pub async fn prepare_commands(&self) -> Result<(), Error> {
        self.cluster.oracle().restock(self.cluster.deadline()).await?;
        Ok(())
    }

    /// Estimates the time since a timestamp, without a request to the TSO.
    pub fn age_of(&self, timestamp: Timestamp) -> Duration {
        self.cluster.oracle().estimate().map_or(Duration::ZERO, |now| now.since(timestamp))
    }

    /// Returns the cluster's safe points.
    ///
    /// # Errors
    /// When the oracle does not answer within the timeout.
    pub async fn safe_points(&self) -> Result<SafePoints, Error> {
        self.cluster.safe_points().await
    }

    /// Sets or raises the *history point*: the GC safe point for the keys of the etcd gateway, whose old revisions are
    /// kept until they are compacted (E15).
    ///
    /// # Errors
    /// When the oracle does not answer.
    pub async fn advance_history(&self, to: Timestamp) -> Result<(), Error> {
        Ok(self.cluster.oracle().advance_history(to).await?)
    }

    /// Returns the cluster's *birth*: a timestamp just below its first one, which tells it from other clusters with the
    /// same id (W21). The birth is zero in a cluster that release 0.3 or an earlier one has created, and under
    /// pd-server.
    ///
    /// # Errors
    /// When the oracle does not answer within the timeout.
    pub async fn birth(&self) -> Result<Timestamp, Error> {
        Ok(self.cluster.oracle().birth(self.cluster.deadline()).await?)
    }

    /// Splits a range at the borders of regions, according to the region cache.
    ///
    /// # Errors
    /// When a region is not found within the timeout.
    pub async fn parts(&self, range: KeyRange) -> Result<Vec<KeyRange>, Error> {
        self.cluster.parts(range).await
    }

    /// Returns a number that rises whenever a region of the range is recovered after the loss of its quorum. Such a
    /// recovery may lose writes. It raises the region's version by a large step, which this call counts (U4).
    ///
    /// # Errors
    /// When a region does not answer within the timeout.
    pub async fn recoveries(&self, range: &KeyRange) -> Result<u64, Error> {
        let cluster = self.cluster.in_background();
        let mut rest = mvcc::key::encode_range(&range.start, &range.end);
        let mut version = 0;
        loop {
            // The request itself does not matter. Any answer confirms that the cached version of the region is current.
            let (region, _) = cluster.call_stored(rest.start, &UndeterminedFlag::default(), WaitsRequest {}).await?;
            version = version.max(region.epoch.version);
            rest.start = region.range.end.clone();
            if rest.start.is_empty() || rest.is_empty() {
                return Ok(version / RECOVERY_FENCE_STEP);
            }
        }
    }

    /// Returns the snapshot at a timestamp. The TSO must have given that timestamp, because a read in the future would
    /// move the region's later commits into the future too (T11). At [`Timestamp::MAX`] each key shows its newest
    /// value. That saves the request to the TSO, but reads of several keys may then show a part of a transaction.
    pub fn snapshot(&self, timestamp: Timestamp) -> Snapshot {
        Snapshot::new(self.cluster.clone(), timestamp)
    }

    /// Returns a snapshot that reads at the nearest replica, and includes each commit that has returned more than
    /// `max_age` before this call. Calls share a timestamp while it is young enough, so most of them contact neither
    /// the TSO nor a leader.
    ///
    /// # Errors
    /// When a new timestamp is needed, and the oracle gives none within the timeout.
    pub async fn stale_snapshot(&self, max_age: Duration) -> Result<Snapshot, Error> {
        let timestamp = self.cluster.oracle().stale(max_age, self.cluster.deadline()).await?;
        Ok(self.snapshot(timestamp).at_replica(true))
    }

    /// Like `stale_snapshot`, for a client with unique commits. The snapshot is never older than the client's
    /// [newest timestamp](Self::newest_timestamp).
    ///
    /// # Errors
    /// When a new timestamp is needed, and the oracle gives none within the timeout.
    pub async fn recent_snapshot(&self, max_age: Duration) -> Result<Snapshot, Error> {
        let shared = self.cluster.oracle().stale(max_age, self.cluster.deadline()).await?;
        let recent = if fits(shared, 1) { shared } else { self.timestamp().await? };
        self.cluster.newest.fetch_max(recent.0, Ordering::Relaxed);
        Ok(self.snapshot(self.newest_timestamp()).at_replica(true))
    }

    /// Returns the newest value of a key that one store has locally. This needs no quorum, so the value may have any
    /// age. Returns `None` if the store knows no value or does not answer, or if the key is locked.
    pub async fn last_known(&self, store: StoreId, key: Bytes) -> Option<Versioned> {
        let request = mvcc::last_known_request(key.clone());
        match self.host().call_store(store, request, self.cluster.deadline()).await {
            Ok(Answer::Get(GetResponse { value, commit_ts, not_found: false, .. })) => {
                Some(Versioned { key, value, commit: Timestamp(commit_ts) })
            }
            _ => None,
        }
    }

    /// Begins a transaction, whose snapshot is the data at this moment.
    ///
    /// # Errors
    /// When the oracle gives no timestamp within the timeout.
    pub async fn begin(&self, options: TxnOptions) -> Result<Transaction, Error> {
        let start_ts = self.timestamp().await?;
        Ok(Transaction::new(self.cluster.clone(), options, Some(start_ts)))
    }

    /// Runs `body` in a serializable transaction, and commits the transaction if `body` succeeds. After a conflict or a
    /// deadlock `body` runs again in a new transaction, so it should have no other effect.
    ///
    /// # Errors
    /// The error of `body` or of the commit; a conflict only after the timeout. Only [`Error::Undetermined`] may have
    /// had an effect.
    pub async fn transact<T, E, F>(&self, body: impl FnMut(Transaction) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.transact_with(TxnOptions::default(), body).await
    }

    /// [`transact`](Self::transact) with options.
    ///
    /// # Errors
    /// The errors of `transact`.
    pub async fn transact_with<T, E, F>(
        &self,
        options: TxnOptions,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let mut runs = self.runs(options);
        loop {
            let txn = runs.begin().await?;
            let result = body(txn.clone()).await;
            if result.is_ok() && runs.may_meet_key_queue(&txn) {
                Box::pin(runs.give_way(&txn)).await;
            }
            match txn.clone().conclude(result).await {
                ControlFlow::Break(result) => {
                    if result.is_ok() {
                        runs.win();
                    }
                    return result;
                }
                ControlFlow::Continue(conflict) => runs.lose(&txn, conflict).await?,
            }
        }
    }

    /// Returns the retry state of one transaction, for a caller that writes the loop of
    /// [`transact_with`](Self::transact_with) itself.
    pub fn runs(&self, options: TxnOptions) -> Runs<'_> {
        Runs::new(&self.cluster, options)
    }

    /// Deletes the keys of a range in transactions of at most 512 deletes. So older snapshots still have the keys, and
    /// watches show the deletes (W16). A key that is written meanwhile may stay. The transactions get smaller if a full
    /// disk refuses them.
    ///
    /// # Errors
    /// When a transaction does not commit within the timeout. A part of the range may be gone then; call again.
    pub fn delete_range(&self, range: KeyRange) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let Some(closed) = &self.cluster.closed else { return self.delete_keys(range).await };
            for part in closed.open_parts(range) {
                self.delete_keys(part).await?;
            }
            Ok(())
        })
    }

    async fn delete_keys(&self, range: KeyRange) -> Result<(), Error> {
        let options = TxnOptions { isolation: Isolation::Snapshot, ..TxnOptions::default() };
        let mut rest = Some(range);
        let mut retry = self.cluster.retry();
        let mut most_keys = DELETES_AT_ONCE;
        while let Some(range) = rest.clone() {
            // Scan at the transaction's start timestamp. If two callers delete the same key, one of them then gets a
            // conflict, so the key is deleted only once.
            let start_ts = self.timestamp().await?;
            let (pairs, behind) = self.snapshot(start_ts).scan_keys(range, most_keys).await?;
            let txn = Transaction::new(self.cluster.clone(), options.clone(), Some(start_ts));
            pairs.iter().for_each(|(key, _)| txn.delete(key));
            match txn.commit().await {
                Ok(_) => {
                    rest = behind;
                    retry = self.cluster.retry();
                }
                Err(error) if error.is_conflict() => retry.pause_or(error).await?,
                Err(error) if error.is_disk_full() && pairs.len() > 1 => most_keys = pairs.len() / 2,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Deletes all versions and locks of a range, in several regions at a time (T15). This is no
    /// transaction: snapshots lose the keys too, and a transaction whose primary key is destroyed loses its unresolved
    /// writes elsewhere.
    ///
    /// # Errors
    /// When a region does not answer within the timeout. A part of the range may be gone then; call again.
    pub async fn destroy_range(&self, range: KeyRange) -> Result<(), Error> {
        let request =
            |part: KeyRange| DeleteRangeRequest { start_key: part.start, end_key: part.end, ..Default::default() };
        let check =
            |DeleteRangeResponse { error, .. }| if error.is_empty() { Ok(()) } else { Err(Error::aborted(error)) };
        self.cluster.call_each_region::<DeleteRangeRequest>(range, &request, check).await
    }

    /// Returns the first `limit` locks of a range whose transactions are at least `min_age` old, in the order of their
    /// keys. The call wakes no hibernating region.
    ///
    /// # Errors
    /// When a region or the oracle does not answer within the timeout.
    pub async fn locks(&self, range: KeyRange, min_age: Duration, limit: usize) -> Result<Vec<HeldLock>, Error> {
        let cluster = self.cluster.in_background();
        let now = cluster.timestamp().await?;
        let mut locks = Vec::<LockInfo>::new();
        let mut old_locks = OldLocks::new(&cluster, range, now.minus(min_age));
        while let Some(page) = old_locks.next(limit - locks.len()).await? {
            locks.extend(page);
        }
        let keys: Vec<Bytes> = locks.iter().map(|lock| lock.key.clone()).collect();
        let responses = cluster.call_all::<WaitsRequest>(&keys, &|_| WaitsRequest {}).await?;
        let waits: BTreeSet<(Bytes, u64)> =
            responses.into_iter().flat_map(|response| response.waits).map(|wait| (wait.key, wait.txn)).collect();
        let held = |lock: LockInfo| {
            let waiters = waits.range((lock.key.clone(), 0)..=(lock.key.clone(), u64::MAX));
            let waiters = waiters.map(|(_, waiter)| Timestamp(*waiter)).collect();
            HeldLock { age: now.since(Timestamp(lock.lock_version)), waiters, lock }
        };
        Ok(locks.into_iter().map(held).collect())
    }

    /// Advances the GC safe point to `safe_point`, as far as the barriers (service GC safe points) allow. First ends
    /// all transactions that began at or before it (T19). Returns the safe points afterwards. The stores delete the
    /// overwritten versions later.
    ///
    /// # Errors
    /// When a region or the oracle does not answer within the timeout, or the oracle refuses a timestamp in the future.
    pub async fn collect(&self, safe_point: Timestamp) -> Result<SafePoints, Error> {
        resolve_locks(&self.cluster, safe_point, Duration::ZERO).await
    }
}
