//! [`Leases`], the entry point for the key leases below one prefix. This file has keep-alives, and the requests that
//! read a lease's remaining time, its keys, and the list of leases.
//!
//! Each lease has a *TTL record* (`countdown` in the code, the key `r/id`), which a keep-alive rewrites. With *TTL
//! slack*, that write stores a minute more than the time to live (TTL), and the region leader answers the
//! next keep-alives from memory. The *reaper* is the task that revokes expired leases. In a long lease's TTL record it
//! writes *checkpoints* of the remaining time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use layer::BoxFuture;
use proto::txn::{RenewalRequest, RenewalResponse};
use types::range::ReadableKey;
use types::{ClusterId, KeyRange, Timestamp, planted, successor};

use super::procedure::{Footprint, RENEW, RENEW_WITH_TTL_SLACK, decode, encode};
use super::reaper_slot::Counter;
use crate::claims::{Attachment, claims};
use crate::client::Client;
use crate::error::Error;
use crate::lease_records::{Countdown, LeaseId, Records, id_in};
use crate::snapshot::Snapshot;
use crate::transaction::{Transaction, TxnOptions};

/// The key leases whose records lie below one prefix. Cheap to clone.
#[derive(Clone)]
pub struct Leases {
    pub(super) client: Client,
    pub(super) cluster: ClusterId,
    pub(super) records: Arc<Records>,
    /// Whether keep-alives store TTL slack.
    has_ttl_slack: bool,
    /// If set, the reaper also removes outdated entries from the leases' key lists, and rests for this time between two
    /// passes (X19).
    pub(super) sweep_period: Option<Duration>,
}

/// How long a lease lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeToLive {
    /// The time that each keep-alive gives.
    pub granted: Duration,
    /// An estimate of the remaining time, from the cluster's timestamps. After an outage the lease lives longer than
    /// this.
    pub left: Duration,
}

/// What the region leader knows of a lease beyond its TTL record.
pub(super) struct Unwritten {
    /// How long the lease still lives by the last keep-alive that has arrived at this leader, and is not written (X12).
    pub(super) left: Duration,
    /// How long the lease may still live by a keep-alive that this leader does not know, because an earlier leader
    /// answered it from memory (X13).
    pub(super) unknown: Duration,
    /// For how long another reaper still has the exclusive right to revoke the lease (X21).
    pub(super) taken: Duration,
}

impl Leases {
    /// Returns a handle for the leases below `prefix`. Starts no task: leases expire only while some process runs a
    /// reaper for the prefix.
    pub fn new(client: &Client, cluster: ClusterId, prefix: Bytes) -> Self {
        let records = Arc::new(Records::new(prefix));
        let client = client.with_lease_records(Arc::clone(&records));
        Self { client, cluster, records, has_ttl_slack: false, sweep_period: None }
    }

    /// Returns a handle for the same leases, whose keep-alives store TTL slack. The region leader then answers most
    /// keep-alives without a write (X13). After an election or an outage, such a lease may live up to a minute longer.
    #[must_use]
    pub fn with_ttl_slack(self) -> Self {
        Self { has_ttl_slack: true, ..self }
    }

    /// Returns the client whose transactions can use these leases.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the builder of the keys under which the leases are stored.
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Gives a lease its whole time to live again, counted from this call. Returns that time.
    ///
    /// # Errors
    /// `LeaseEnded`, and the errors of a transaction. After any error but `LeaseEnded` the call may simply be repeated.
    pub fn keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<Duration, Error>> {
        Box::pin(async move {
            let footprint = Footprint { keys: vec![self.records.countdown(id)], ranges: Vec::new() };
            let procedure = if self.has_ttl_slack { RENEW_WITH_TTL_SLACK } else { RENEW };
            if let Some(done) = self.submit(procedure, encode([id.0]), &footprint).await? {
                return decode(&done.answer).map(|[ttl_ms]| Duration::from_millis(ttl_ms));
            }
            let renew = |txn: Transaction| async move { self.renew_in(&txn, id, Duration::ZERO).await };
            self.client.adding_no_data().transact_with(options(), renew).await
        })
    }

    /// Rewrites a lease's TTL record in `txn`, with the whole TTL plus the TTL slack `ttl_slack`. Returns the TTL.
    pub(super) async fn renew_in(
        &self,
        txn: &Transaction,
        id: LeaseId,
        ttl_slack: Duration,
    ) -> Result<Duration, Error> {
        // Read the record first: a blind put would bring a revoked lease back (X9). The `planted!` line below is that
        // bug, for tests, and does nothing in production.
        let found = self.countdown(txn, id).await?.filter(|countdown| !countdown.has_ended());
        let start_ts = txn.start().await?;
        planted!("renewal-blind", found = found.or(Some(Countdown::full(crate::MIN_LEASE_TTL, start_ts))));
        let ttl = found.ok_or(Error::LeaseEnded { lease: id })?.ttl;
        txn.put(
            self.records.countdown(id),
            Countdown { left: ttl + ttl_slack, ..Countdown::full(ttl, start_ts) }.encode(),
        );
        Ok(ttl)
    }

    /// Asks the region leader about the keep-alives that a lease's TTL record does not show. A leader of release 0.3
    /// does not know the request, which counts as an empty answer. If `counter` names a reaper, the request also asks
    /// for the exclusive right to revoke the lease.
    pub(super) async fn unwritten(&self, id: LeaseId, ttl: Duration, counter: Counter) -> Result<Unwritten, Error> {
        let key = self.records.countdown(id);
        let Counter { reaper, epoch } = counter;
        let request = RenewalRequest { key: key.clone(), ttl_ms: ttl.as_millis() as u64, reaper, epoch };
        let RenewalResponse { left_ms, known_ms, taken_ms } = match self.client.cluster().call(&key, request).await {
            Err(error) if error.is_unknown_request() => RenewalResponse::default(),
            result => result?,
        };
        planted!("credit-ignores-tenure", known_ms = u64::MAX);
        Ok(Unwritten {
            left: Duration::from_millis(left_ms),
            unknown: ttl.saturating_sub(Duration::from_millis(known_ms)),
            taken: Duration::from_millis(taken_ms),
        })
    }

    /// Returns how long a lease still lives, or `None` if it has ended.
    ///
    /// # Errors
    /// The errors of a read. The other methods that only read have the same errors.
    pub async fn time_to_live(&self, id: LeaseId) -> Result<Option<TimeToLive>, Error> {
        self.time_to_live_at(id, self.client.timestamp().await?).await
    }

    /// Like `time_to_live`, but reads at `now`, which must be a fresh timestamp of the TSO.
    pub async fn time_to_live_at(&self, id: LeaseId, now: Timestamp) -> Result<Option<TimeToLive>, Error> {
        let txn = Transaction::new(self.client.cluster().clone(), options(), Some(now));
        let living = self.countdown(&txn, id).await?.filter(|countdown| !countdown.has_ended());
        let Some(countdown) = living else { return Ok(None) };
        // A reaper rewrites the record in each checkpoint period. So a greater age comes from a jump of the timestamps
        // or from an outage, and neither counts against the lease.
        let age = now.since(countdown.written).min(countdown.checkpoint_period());
        let mut left = countdown.left.saturating_sub(age);
        let has_ttl_slack = countdown.left > countdown.ttl;
        // After a checkpoint, the record no longer shows whether its keep-alive stored TTL slack. So ask the leader in
        // that case too.
        if has_ttl_slack || self.has_ttl_slack && countdown.written != countdown.renewal {
            let unwritten = self.unwritten(id, countdown.ttl, Counter::default()).await?;
            if has_ttl_slack || !unwritten.left.is_zero() {
                let heard = if unwritten.left.is_zero() { unwritten.unknown } else { unwritten.left };
                left = heard.clamp(left.saturating_sub(mvcc::TTL_SLACK), left);
            }
        }
        Ok(Some(TimeToLive { granted: countdown.ttl, left }))
    }

    /// Returns the first `limit` keys that the end of a lease would delete now, in key order.
    pub async fn keys(&self, id: LeaseId, limit: usize) -> Result<Vec<Bytes>, Error> {
        self.keys_at(id, limit, self.client.timestamp().await?).await
    }

    /// Like `keys`, but reads at the timestamp `at`.
    pub async fn keys_at(&self, id: LeaseId, limit: usize, at: Timestamp) -> Result<Vec<Bytes>, Error> {
        let mut keys = BTreeSet::new();
        self.visit_keys(id, at, |key| {
            keys.insert(key);
            keys.len() < limit
        })
        .await?;
        Ok(keys.into_iter().take(limit).collect())
    }

    /// Calls `visit` with each key of a lease, until it returns false. Returns true if `visit` has accepted all keys.
    ///
    /// The keys come from the lease's list of keys. At the etcd port they are not always sorted. If a key was put in
    /// another region than its lease's records, its entry in the list is of a second kind, a *ticket* (X16), and those
    /// keys come last. A key that has both a plain entry and a ticket comes twice.
    pub async fn visit_keys(
        &self,
        id: LeaseId,
        at: Timestamp,
        mut visit: impl FnMut(Bytes) -> bool,
    ) -> Result<bool, Error> {
        let snapshot = self.client.snapshot(at);
        let mut rest = Some(KeyRange::prefix(self.records.listed(id, &[])));
        while let Some(range) = rest {
            let (listed, beyond) = snapshot.scan_page(range).await?;
            let found = claims(&snapshot, &listed).await?;
            let mut held = found.into_iter().filter(|(_, attachment)| *attachment == Attachment::Holds);
            if !held.all(|(entry, _)| visit(entry.key)) {
                return Ok(false);
            }
            rest = beyond;
        }
        Ok(true)
    }

    /// Returns the first `limit` living leases whose ids lie above `after`, in the order of their ids.
    pub async fn list(&self, after: Option<LeaseId>, limit: usize) -> Result<Vec<LeaseId>, Error> {
        let all = self.records.all_living();
        let start = after.map_or(all.start, |after| successor(&self.records.living(after)));
        let living = self.snapshot().await?.scan(KeyRange::new(start, all.end), limit).await?;
        Ok(living.iter().filter_map(|(key, _)| id_in(key)).collect())
    }

    /// Returns a handle for the same leases, with another [timeout](Client::with_timeout).
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { client: self.client.with_timeout(timeout), ..self.clone() }
    }

    pub(super) async fn snapshot(&self) -> Result<Snapshot, Error> {
        Ok(self.client.snapshot(self.client.timestamp().await?))
    }

    pub(super) async fn countdown(&self, txn: &Transaction, id: LeaseId) -> Result<Option<Countdown>, Error> {
        let key = self.records.countdown(id);
        let Some(value) = txn.get(&key).await? else { return Ok(None) };
        Countdown::decode(&value).map(Some).ok_or_else(|| foreign(&key))
    }
}

/// Returns the options of the transactions on leases. Their locks expire after a second, because the locks of a dead
/// process hold back the resolved ts of the reapers' watches, and so stop all expiry.
pub(super) fn options() -> TxnOptions {
    TxnOptions { lock_ttl: Some(Duration::from_secs(1)), ..TxnOptions::default() }
}

/// Returns the error for a key below the prefix of the leases that is not one of their records.
pub(super) fn foreign(key: &[u8]) -> Error {
    Error::aborted(format!(
        "key {} is no record of a lease: delete it, and write nothing below that prefix",
        ReadableKey(key)
    ))
}
