//! Writes to a standby, and changes its role, under a fencing token (M8, M9).
//!
//! The token is called the *epoch*, and has nothing to do with the epoch of a region. The standby's coordinator (PD)
//! stores it as a part of the cluster's *role*. A replicator or a command becomes the *owner* by a compare-and-swap of
//! the epoch, and the stores then refuse all other writers.
//!
//! The owner's *reports* to the coordinator are its heartbeats. They also say how recent the *checkpoint* is (the
//! primary's timestamp up to which the standby has all changes), and whether the standby is *torn*, which means that it
//! may have only a part of a transaction.
//!
//! Each `planted!` switches on a deliberate bug for mutation tests, and is always false in production.

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use layer::in_parallel;
use parking_lot::Mutex;
use txn::watch::Hold;
use txn::{BatchSize, Isolation, Transaction, TxnOptions};
use types::{Band, ClusterRole, ErrorKind, Growth, RoleChange, StandbyFault, Timestamp, planted};

use crate::error::{Error, Result, retry, retry_until_full};
use crate::record::{KEY, Record, Torn};
use crate::site::Site;

/// The lifetime of the hold (a service GC safe point) on a torn standby's last consistent state. The hold lasts that
/// long only if no replicator runs or the disks are full, and then little is written. Health names it on a full disk.
const FALLBACK_TIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// The most transactions that run at a time in a full sync, which copies all keys that differ.
const BATCHES: usize = 8;
/// The most tries of a command to take an epoch. A replicator and its spare may each win one race.
const CLAIMS: usize = 3;

/// A key with its new value, or with `None` for a delete.
pub(crate) type Write = (Bytes, Option<Bytes>);

/// The right to write to a standby. It lasts until somebody else takes a new epoch.
pub(crate) struct Owner<'a> {
    pub(crate) site: &'a Site,
    /// The role as the next report will send it.
    role: Mutex<ClusterRole>,
    /// No writer of an earlier epoch commits above this timestamp.
    pub(crate) fenced_at: Timestamp,
}

fn options() -> TxnOptions {
    TxnOptions { isolation: Isolation::Snapshot, ..TxnOptions::default() }
}

fn batch_size((key, value): &Write) -> BatchSize {
    BatchSize::of_pair(key.len() + value.as_ref().map_or(0, Bytes::len))
}

fn taken_over(site: &Site) -> Error {
    Error::Failed(format!("another replicator or command has taken cluster {} over", site.id.0))
}

/// Changes the role by compare-and-swap. Returns `None` if somebody else has taken a new epoch.
async fn try_swap(site: &Site, change: RoleChange) -> Result<Option<ClusterRole>> {
    let role = site.client.change_role(change).await?;
    Ok((role.epoch == change.role.epoch).then_some(role))
}

/// Like [`try_swap`], but fails if somebody else has taken a new epoch.
async fn swap(site: &Site, change: RoleChange) -> Result<()> {
    try_swap(site, change).await?.map(drop).ok_or_else(|| taken_over(site))
}

/// A request that makes a primary a standby.
#[derive(Clone, Copy)]
pub(crate) struct Fence {
    /// The epoch that the cluster had as a primary.
    pub(crate) expected: Timestamp,
    pub(crate) epoch: Timestamp,
}

impl Fence {
    /// Makes the cluster a primary again, unless somebody else has taken an epoch there. The request for the fence may
    /// still be on its way. So the epoch that it expects is replaced too, and it then has no effect.
    pub(crate) async fn undo(self, site: &Site) -> Result<()> {
        for expected in [self.expected, self.epoch] {
            let role = site.role().await?.promoted(site.client.timestamp().await?);
            if site.client.change_role(RoleChange { expected, role, above: None }).await?.epoch == role.epoch {
                return Ok(site.client.spread_epoch(role.epoch).await?);
            }
        }
        Ok(())
    }
}

impl<'a> Owner<'a> {
    /// Takes a new epoch for an operator's command. If the cluster is a primary, that makes it a standby.
    ///
    /// `seen` is the role that the command has checked. The claim fails if the cluster has changed between primary and
    /// standby since then. A replicator or command that has only taken a new epoch is displaced, also if it does that
    /// during the claim.
    pub(crate) async fn claim(site: &'a Site, seen: ClusterRole) -> Result<Self> {
        let claims = if planted!("command-claims-once") { 1 } else { CLAIMS };
        for _ in 0..claims {
            let present = site.role().await?;
            let is_same = seen.is_standby() && present.since == seen.since && !planted!("replicator-stops-command");
            // After a change between primary and standby, each try expects an old epoch, and has no effect.
            let expected = if is_same { present } else { seen };
            if let Some(owner) = Self::try_claim(site, expected, site.client.timestamp().await?).await? {
                return Ok(owner);
            }
        }
        Err(taken_over(site))
    }

    /// Takes the given epoch, and ends the transactions of earlier writers. Fails if the epoch has changed since
    /// `seen`.
    pub(crate) async fn claim_with(site: &'a Site, seen: ClusterRole, epoch: Timestamp) -> Result<Self> {
        Self::try_claim(site, seen, epoch).await?.ok_or_else(|| taken_over(site))
    }

    /// Like [`claim_with`](Self::claim_with), but returns `None` if the epoch has changed since `seen`.
    async fn try_claim(site: &'a Site, seen: ClusterRole, epoch: Timestamp) -> Result<Option<Self>> {
        let since = if seen.is_standby() { seen.since } else { epoch };
        let role = ClusterRole { since, epoch, heard: epoch, ..seen };
        let Some(role) = try_swap(site, RoleChange { expected: seen.epoch, role, above: None }).await? else {
            return Ok(None);
        };
        let end = site.client.end_writers(epoch).await?;
        // The clients of a primary wait from now on, so its TSO skips the time until `end`. A standby waits for that
        // time, because replicators that restart again and again would drive its TSO far ahead of the clock.
        if !seen.is_standby() {
            swap(site, RoleChange { expected: epoch, role: ClusterRole { heard: end, ..role }, above: None }).await?;
        }
        Ok(Some(Self { site, role: Mutex::new(role), fenced_at: site.client.timestamp_above(end).await? }))
    }

    pub(crate) fn role(&self) -> ClusterRole {
        *self.role.lock()
    }

    /// Reads the newest replication record, and notes its state for the next report.
    pub(crate) async fn record(&self) -> Result<Option<Record>> {
        let record = Record::newest(self.site, self.role()).await?;
        record.iter().for_each(|record| self.note(record, self.fenced_at));
        Ok(record)
    }

    /// Copies the checkpoint and the consistency of a record into the role, for the next report. `at` is a timestamp of
    /// the standby at which the record is already committed.
    fn note(&self, record: &Record, at: Timestamp) {
        let mut role = self.role.lock();
        role.caught_up = record.caught_up().unwrap_or_default();
        role.consistent_from = if record.torn.is_some() { Timestamp::MAX } else { role.consistent_from.min(at) };
    }

    /// Notes for the next report why the standby is not fit to take over, or that it is fit (M20).
    pub(crate) fn set_fault(&self, fault: Option<StandbyFault>) {
        self.role.lock().fault = fault;
    }

    /// Sends the coordinator a heartbeat with the state of the standby (M15).
    pub(crate) async fn report(&self) -> Result<()> {
        // Take the timestamp before reading the state. The coordinator keeps the report with the latest timestamp, so
        // that report must not have an older state.
        let heard = self.site.client.timestamp().await?;
        let role = ClusterRole { heard, ..self.role() };
        swap(self.site, RoleChange { expected: role.epoch, role, above: None }).await
    }

    /// Marks `record` as torn, protects the last consistent state by a hold, and tells the coordinator.
    ///
    /// Call this before a write that leaves the standby inconsistent. The caller must commit the record with that
    /// write, or earlier.
    pub(crate) async fn tear(&self, record: &mut Record) -> Result<()> {
        if record.torn.is_some() {
            return Ok(());
        }
        let mut whole_at = None;
        if record.checkpoint.is_some() {
            // A new timestamp shows our last commit. A one-phase commit may compute a timestamp that is ahead of the
            // TSO, but the TSO has passed it when the commit returns (T11).
            let now = self.site.client.timestamp().await?;
            self.site.client.set_hold(&Hold::new(ClusterRole::FALLBACK_HOLD).lasting(FALLBACK_TIME), now).await?;
            whole_at = Some(now.get());
        }
        record.torn = Some(Torn { until: 0, whole_at });
        self.note(record, Timestamp::MAX);
        // Report before the write, so that no backup begins on inconsistent data (M10).
        self.report().await
    }

    /// Undoes `tear` after a write that was refused. `record` is the committed one, which is not torn.
    pub(crate) async fn mend(&self, record: &Record) -> Result<()> {
        self.note(record, self.site.client.timestamp().await?);
        self.report().await?;
        self.drop_fallback().await
    }

    /// Removes the hold on the last consistent state. The committed record must not be torn.
    pub(crate) async fn drop_fallback(&self) -> Result<()> {
        assert!(self.role().is_consistent(), "M13: a torn standby keeps the hold on its last consistent state");
        Ok(self.site.client.remove_hold(ClusterRole::FALLBACK_HOLD).await?)
    }

    /// Writes the record alone. Full disks take it, because it only replaces the last one.
    pub(crate) async fn save(&self, record: &Record) -> Result<()> {
        self.commit(&[], record, Growth::Frees).await
    }

    /// Writes changes and the record in one transaction. Full disks refuse it if `growth` is `Grows`.
    pub(crate) async fn commit(&self, writes: &[Write], record: &Record, growth: Growth) -> Result<()> {
        if planted!("checkpoint-apart-from-data") {
            for write in writes.chunks(1) {
                self.write(write, None, growth).await?;
            }
        }
        let at = self.write(writes, Some(record), growth).await?;
        self.note(record, at);
        Ok(())
    }

    /// Writes changes in several small transactions, without the record. The committed record must be torn.
    pub(crate) async fn load(&self, writes: &[Write], growth: Growth) -> Result<()> {
        assert!(!self.role().is_consistent(), "M13: only a torn standby takes writes without a checkpoint");
        let batches = Vec::from_iter(self.site.client.one_request().cut(writes.iter().cloned(), batch_size));
        let commits = Vec::from_iter(batches.iter().map(|batch| self.write(batch, None, growth)));
        in_parallel(BATCHES, commits.into_iter()).try_collect::<Vec<_>>().await.map(drop)
    }

    /// Like [`load`](Self::load), for deletes. Many transactions at a time would share the little room, and all be
    /// rolled back. So they run one after the other, and get smaller when the disks refuse one.
    pub(crate) async fn delete_on_full_disks(&self, keys: impl Iterator<Item = Bytes> + Send) -> Result<()> {
        assert!(!self.role().is_consistent(), "M13: only a torn standby takes writes without a checkpoint");
        let deletes = Vec::from_iter(keys.map(|key| (key, None)));
        let mut rest = &deletes[..];
        let mut limit = self.site.client.one_request();
        while let Some(batch) = limit.cut(rest.iter().cloned(), batch_size).next() {
            match self.write(&batch, None, Growth::Frees).await {
                Ok(_) => rest = &rest[batch.len()..],
                Err(Error::Full(_)) if batch.len() > 1 => limit.pairs = batch.len() / 2,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Commits one transaction under this owner's epoch, and returns its commit timestamp.
    async fn write(&self, writes: &[Write], record: Option<&Record>, growth: Growth) -> Result<Timestamp> {
        let client = self.site.client.under_epoch(self.role().epoch);
        let client = &if growth == Growth::Grows { client } else { client.adding_no_data() };
        // Full disks take changes that free space only slowly. If one try's time is too short for them, a second try
        // would be no faster, and each try leaves garbage.
        let is_backlog = growth == Growth::Frees && record.is_some() && !writes.is_empty();
        let is_too_slow = |error: &txn::Error| {
            is_backlog && error.kind() == ErrorKind::Unavailable && !planted!("slow-backlog-is-repeated")
        };
        let commit = || async move {
            let txn = client.begin(options()).await?;
            for (key, value) in writes.iter().cloned() {
                match value {
                    Some(value) => txn.put(key, value),
                    None => txn.delete(key),
                }
            }
            record.into_iter().for_each(|record| txn.put(KEY, record.encode()));
            txn.commit().await
        };
        retry_until_full(commit, |error| error.is_disk_full() || is_too_slow(error)).await
    }

    /// Changes the role, and takes a new epoch for this owner. With `above`, the TSO also jumps above that timestamp,
    /// and the cluster's history ends: the coordinator removes all holds, and moves the safe point to the present.
    async fn renew(&self, change: impl FnOnce(ClusterRole) -> ClusterRole, above: Option<Timestamp>) -> Result<()> {
        let (old, epoch) = (self.role(), self.site.client.timestamp().await?);
        let mut role = ClusterRole { epoch, ..change(old) };
        // Advance the heartbeat time with the TSO. Otherwise a replicator sees a missed heartbeat, and takes over.
        role.heard = above.map_or(role.heard, |above| above.max(epoch));
        swap(self.site, RoleChange { expected: old.epoch, role, above }).await?;
        *self.role.lock() = role;
        Ok(())
    }

    /// Gives up the ownership, so that a replicator can begin without waiting for a missed heartbeat.
    pub(crate) async fn release(self) -> Result<()> {
        self.renew(|role| ClusterRole { heard: Timestamp::ZERO, ..role }, None).await
    }

    /// Moves the TSO above a timestamp of the old primary, so that timestamps and fencing tokens keep rising. Also ends
    /// the history, so that each watch cursor and etcd revision of the old primary is refused here (M16). All later
    /// timestamps lie in `band`, so that the old primary's later revisions are refused too (M19).
    pub(crate) async fn begin_history(&self, above: Timestamp, band: Band) -> Result<()> {
        self.renew(|role| ClusterRole { band: Some(band), ..role }, Some(above)).await?;
        let client = self.site.client.under_epoch(self.role().epoch).adding_no_data();
        let adopt = |txn: Transaction| async move { etcd::adopt_standby(&txn, self.site.id).await };
        retry(|| client.transact_with(options(), adopt)).await
    }

    /// Makes the cluster a primary, if the epoch is still this owner's.
    pub(crate) async fn promote(self) -> Result<()> {
        self.renew(|role| role.promoted(role.epoch), None).await
    }
}
