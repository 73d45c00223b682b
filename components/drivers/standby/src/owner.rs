//! The owner of a standby's epoch, who alone may write there (M8, M9).

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use layer::in_parallel;
use parking_lot::Mutex;
use txn::watch::Hold;
use txn::{Isolation, Transaction, TxnOptions};
use types::{ClusterRole, RoleChange, Timestamp, planted};

use crate::record::{KEY, Record, Torn};
use crate::site::{Error, Result, Site, retry};

/// Of the hold on the last consistent state. Nothing is written while no replicator runs, so it costs no space.
const FALLBACK_TIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// Such a transaction fits one request, so as a rule it commits in one phase.
const BATCH_KEYS: usize = 512;
const BATCH_BYTES: usize = 192 << 10;
const BATCHES: usize = 8;

/// A key, and its new value or none.
pub(crate) type Write = (Bytes, Option<Bytes>);

pub(crate) struct Owner<'a> {
    pub(crate) site: &'a Site,
    /// With all that the next report tells.
    role: Mutex<ClusterRole>,
    /// No writer of an earlier epoch commits above it.
    pub(crate) fenced_at: Timestamp,
}

fn options() -> TxnOptions {
    TxnOptions { isolation: Isolation::Snapshot, ..TxnOptions::default() }
}

async fn swap(site: &Site, change: RoleChange) -> Result<ClusterRole> {
    let role = site.client.change_role(change).await?;
    if role.epoch == change.role.epoch {
        return Ok(role);
    }
    Err(Error::Failed(format!("another replicator or command has taken cluster {} over", site.id.0)))
}

impl<'a> Owner<'a> {
    /// Takes a new epoch for a command, unless the cluster's role has changed since `seen`. That makes a primary a
    /// standby. A replicator may have begun during the command's checks, and gives way.
    pub(crate) async fn claim(site: &'a Site, seen: ClusterRole) -> Result<Self> {
        let present = site.role().await?;
        let is_same = seen.is_standby() && present.since == seen.since && !planted!("replicator-stops-command");
        Self::claim_with(site, if is_same { present } else { seen }, site.client.timestamp().await?).await
    }

    /// Takes this epoch, unless the cluster has got another one since `seen`.
    pub(crate) async fn claim_with(site: &'a Site, seen: ClusterRole, epoch: Timestamp) -> Result<Self> {
        let since = if seen.is_standby() { seen.since } else { epoch };
        let role = ClusterRole { since, epoch, heard: epoch, ..seen };
        let role = swap(site, RoleChange { expected: seen.epoch, role, above: None }).await?;
        Ok(Self { site, role: Mutex::new(role), fenced_at: site.client.enforce_epoch(epoch).await? })
    }

    pub(crate) fn role(&self) -> ClusterRole {
        *self.role.lock()
    }

    pub(crate) async fn record(&self) -> Result<Option<Record>> {
        let record = Record::newest(self.site, self.role()).await?;
        record.iter().for_each(|record| self.note(record, self.fenced_at));
        Ok(record)
    }

    /// Takes a record for the next report. It is committed by `at`.
    fn note(&self, record: &Record, at: Timestamp) {
        let mut role = self.role.lock();
        role.caught_up = record.caught_up().unwrap_or_default();
        role.consistent_from = if record.torn.is_some() { Timestamp::MAX } else { role.consistent_from.min(at) };
    }

    /// Tells the coordinator the state of the standby, and that its owner lives (M15).
    pub(crate) async fn report(&self) -> Result<()> {
        // Before the state is read: the coordinator keeps the report with the latest timestamp.
        let heard = self.site.client.timestamp().await?;
        let role = ClusterRole { heard, ..self.role() };
        swap(self.site, RoleChange { expected: role.epoch, role, above: None }).await.map(drop)
    }

    /// Call it before a write that is no whole state of the primary, and commit the record with that write or earlier.
    pub(crate) async fn tear(&self, record: &mut Record) -> Result<()> {
        if record.torn.is_some() {
            return Ok(());
        }
        let mut whole_at = None;
        if record.checkpoint.is_some() {
            // A computed commit timestamp may lie ahead of the oracle, but not when its answer has come (T11).
            let now = self.site.client.timestamp().await?;
            self.site.client.set_hold(&Hold::new(ClusterRole::FALLBACK_HOLD).lasting(FALLBACK_TIME), now).await?;
            whole_at = Some(now.get());
        }
        record.torn = Some(Torn { until: 0, whole_at });
        self.note(record, Timestamp::MAX);
        // Before the write, so that no backup begins on a part (M10).
        self.report().await
    }

    /// Call it when the record is consistent.
    pub(crate) async fn drop_fallback(&self) -> Result<()> {
        assert!(self.role().is_consistent(), "M13: a torn standby keeps the hold on its last consistent state");
        Ok(self.site.client.remove_hold(ClusterRole::FALLBACK_HOLD).await?)
    }

    /// Writes changes and the record in one transaction.
    pub(crate) async fn commit(&self, writes: &[Write], record: &Record) -> Result<()> {
        if planted!("checkpoint-apart-from-data") {
            for write in writes.chunks(1) {
                self.write(write, None).await?;
            }
        }
        let at = self.write(writes, Some(record)).await?;
        self.note(record, at);
        Ok(())
    }

    /// Writes changes in small transactions. The committed record must be torn.
    pub(crate) async fn load(&self, mut writes: &[Write]) -> Result<()> {
        assert!(!self.role().is_consistent(), "M13: only a torn standby takes writes without a checkpoint");
        let mut batches = Vec::new();
        while !writes.is_empty() {
            let (mut count, mut bytes) = (0, 0);
            for (key, value) in writes.iter().take(BATCH_KEYS) {
                bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
                if bytes > BATCH_BYTES {
                    break;
                }
                count += 1;
            }
            let batch;
            (batch, writes) = writes.split_at(usize::max(count, 1));
            batches.push(self.write(batch, None));
        }
        in_parallel(BATCHES, batches.into_iter()).try_collect::<Vec<_>>().await.map(drop)
    }

    async fn write(&self, writes: &[Write], record: Option<&Record>) -> Result<Timestamp> {
        let client = &self.site.client.under_epoch(self.role().epoch);
        retry(|| async move {
            let txn = client.begin(options()).await?;
            for (key, value) in writes.iter().cloned() {
                match value {
                    Some(value) => txn.put(key, value),
                    None => txn.delete(key),
                }
            }
            record.into_iter().for_each(|record| txn.put(KEY, record.encode()));
            txn.commit().await
        })
        .await
    }

    /// Goes on under a new epoch, with a changed role.
    async fn renew(&self, change: fn(ClusterRole) -> ClusterRole, above: Option<Timestamp>) -> Result<()> {
        let (old, epoch) = (self.role(), self.site.client.timestamp().await?);
        let mut role = ClusterRole { epoch, ..change(old) };
        // Or the jump of the oracle would look like a silence, and a replicator would take over.
        role.heard = above.map_or(role.heard, |above| above.max(epoch));
        swap(self.site, RoleChange { expected: old.epoch, role, above }).await?;
        *self.role.lock() = role;
        Ok(())
    }

    /// Lets a replicator begin at once.
    pub(crate) async fn release(self) -> Result<()> {
        self.renew(|role| ClusterRole { heard: Timestamp::ZERO, ..role }, None).await
    }

    /// Moves the oracle above a timestamp of the old primary, and ends each cursor and revision of that cluster (M16).
    pub(crate) async fn begin_history(&self, above: Timestamp) -> Result<()> {
        self.renew(|role| role, Some(above)).await?;
        let client = self.site.client.under_epoch(self.role().epoch);
        let adopt = |txn: Transaction| async move { etcd::adopt_standby(&txn, self.site.id).await };
        retry(|| client.transact_with(options(), adopt)).await
    }

    /// Makes the cluster a primary, if the epoch is still this owner's.
    pub(crate) async fn promote(self) -> Result<()> {
        self.renew(|_| ClusterRole::default(), None).await
    }
}
