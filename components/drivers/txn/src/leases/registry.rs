//! The leases below one prefix, by their ids: renewals and questions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use layer::BoxFuture;
use proto::txn::{RenewalRequest, RenewalResponse};
use types::range::ReadableKey;
use types::{ClusterId, KeyRange, Timestamp, planted, successor};

use super::procedure::{Footprint, RENEW, RENEW_ON_CREDIT, decode, encode};
use super::seat::Counter;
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
    has_credit: bool,
    /// With this, the reaper sweeps the lists (X19).
    pub(super) sweep_period: Option<Duration>,
}

/// How long a lease lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeToLive {
    /// The time that each renewal gives.
    pub granted: Duration,
    /// An estimate of the rest, by the cluster's timestamps. After an outage the lease lives longer than this.
    pub left: Duration,
}

/// How long a lease lives by renewals that are not written.
pub(super) struct Unwritten {
    /// By the last one that has arrived at the leader (X12).
    pub(super) left: Duration,
    /// By one that an earlier leader may have answered on credit (X13).
    pub(super) unknown: Duration,
    /// For how long another reaper has the turn to revoke the lease (X21).
    pub(super) taken: Duration,
}

impl Leases {
    /// Starts nothing: leases expire only while some process runs a reaper for the prefix.
    pub fn new(client: &Client, cluster: ClusterId, prefix: Bytes) -> Self {
        let records = Arc::new(Records::new(prefix));
        let client = client.with_lease_records(Arc::clone(&records));
        Self { client, cluster, records, has_credit: false, sweep_period: None }
    }

    /// The same leases, whose leader answers most renewals without a write (X13). After an election or an outage, such
    /// a lease may live up to a minute longer.
    #[must_use]
    pub fn with_credit(self) -> Self {
        Self { has_credit: true, ..self }
    }

    /// The client whose transactions can use these leases.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The keys of the records.
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Gives a lease its whole time to live again, counted from this call. Returns that time.
    ///
    /// # Errors
    /// `LeaseEnded`, and those of a transaction. After any other error the call may simply be repeated.
    pub fn keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<Duration, Error>> {
        Box::pin(async move {
            let footprint = Footprint { keys: vec![self.records.countdown(id)], ranges: Vec::new() };
            let procedure = if self.has_credit { RENEW_ON_CREDIT } else { RENEW };
            if let Some(done) = self.submit(procedure, encode([id.0]), &footprint).await? {
                return decode(&done.answer).map(|[ttl_ms]| Duration::from_millis(ttl_ms));
            }
            self.client
                .transact_with(options(), |txn| async move { self.renew_in(&txn, id, Duration::ZERO).await })
                .await
        })
    }

    pub(super) async fn renew_in(&self, txn: &Transaction, id: LeaseId, credit: Duration) -> Result<Duration, Error> {
        // The read is the rule: a blind put would bring a revoked lease back (X9).
        let found = self.countdown(txn, id).await?.filter(|countdown| !countdown.has_ended());
        let start_ts = txn.start().await?;
        planted!("renewal-blind", found = found.or(Some(Countdown::full(crate::MIN_LEASE_TTL, start_ts))));
        let ttl = found.ok_or(Error::LeaseEnded { lease: id })?.ttl;
        txn.put(
            self.records.countdown(id),
            Countdown { left: ttl + credit, ..Countdown::full(ttl, start_ts) }.encode(),
        );
        Ok(ttl)
    }

    /// Asks the leader for the renewals that a lease's record does not show. A leader of release 0.3 knows none. A
    /// reaper names itself, and so asks for the turn.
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

    /// `None` if the lease has ended.
    ///
    /// # Errors
    /// Those of a read. The same holds for the other questions.
    pub async fn time_to_live(&self, id: LeaseId) -> Result<Option<TimeToLive>, Error> {
        self.time_to_live_at(id, self.client.timestamp().await?).await
    }

    /// The same at a timestamp that the oracle has just given.
    pub async fn time_to_live_at(&self, id: LeaseId, now: Timestamp) -> Result<Option<TimeToLive>, Error> {
        let txn = Transaction::new(self.client.cluster().clone(), options(), Some(now));
        let living = self.countdown(&txn, id).await?.filter(|countdown| !countdown.has_ended());
        let Some(countdown) = living else { return Ok(None) };
        // A greater age is a jump of the timestamps or an outage, or a reaper would have written a checkpoint.
        let age = now.since(countdown.written).min(countdown.checkpoint_period());
        let mut left = countdown.left.saturating_sub(age);
        let has_credit = countdown.left > countdown.ttl;
        // A checkpoint hides whether its renewal had a credit.
        if has_credit || self.has_credit && countdown.written != countdown.renewal {
            let unwritten = self.unwritten(id, countdown.ttl, Counter::default()).await?;
            if has_credit || !unwritten.left.is_zero() {
                let heard = if unwritten.left.is_zero() { unwritten.unknown } else { unwritten.left };
                left = heard.clamp(left.saturating_sub(mvcc::CREDIT), left);
            }
        }
        Ok(Some(TimeToLive { granted: countdown.ttl, left }))
    }

    /// The first `limit` keys that the end of a lease would delete now, in their order.
    pub async fn keys(&self, id: LeaseId, limit: usize) -> Result<Vec<Bytes>, Error> {
        self.keys_at(id, limit, self.client.timestamp().await?).await
    }

    /// The same at a timestamp.
    pub async fn keys_at(&self, id: LeaseId, limit: usize, at: Timestamp) -> Result<Vec<Bytes>, Error> {
        let mut keys = BTreeSet::new();
        self.visit_keys(id, at, |key| {
            keys.insert(key);
            keys.len() < limit
        })
        .await?;
        Ok(keys.into_iter().take(limit).collect())
    }

    /// Shows the keys of a lease to `visit`, until it says no. Returns whether it has always said yes. At the etcd port
    /// the keys with tickets come last, and a key may come twice.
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

    /// The first `limit` living leases whose ids lie above `after`, in the order of their ids.
    pub async fn list(&self, after: Option<LeaseId>, limit: usize) -> Result<Vec<LeaseId>, Error> {
        let all = self.records.all_living();
        let start = after.map_or(all.start, |after| successor(&self.records.living(after)));
        let living = self.snapshot().await?.scan(KeyRange::new(start, all.end), limit).await?;
        Ok(living.iter().filter_map(|(key, _)| id_in(key)).collect())
    }

    /// The same leases, with another [timeout](Client::with_timeout).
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

/// For the transactions on leases. The locks of a dead process stop the reapers' watches, so those locks are short.
pub(super) fn options() -> TxnOptions {
    TxnOptions { lock_ttl: Some(Duration::from_secs(1)), ..TxnOptions::default() }
}

pub(super) fn foreign(key: &[u8]) -> Error {
    Error::aborted(format!(
        "key {} is no record of a lease: delete it, and write nothing below that prefix",
        ReadableKey(key)
    ))
}
