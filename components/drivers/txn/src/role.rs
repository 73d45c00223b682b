//! The client's part in a switchover between a primary cluster and its standby.
//!
//! A cluster's *role* is primary or standby. Its *epoch* is a fencing token, and has nothing to do with a region's
//! epoch. A *replicator* copies the primary's changes to the standby. A standby accepts only the writes of the
//! replicator that has the present epoch (M8). This file installs a new epoch at all regions (M9). It also stops the
//! etcd gateway of an old primary from serving stale reads (M10).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::TryStreamExt;
use layer::in_parallel;
use types::{Band, ClusterRole, KeyRange, RoleChange, Timestamp, planted};

use crate::client::Client;
use crate::cluster::{ClusterSession, MAX_PARALLEL, RoleLease};
use crate::error::Error;
use crate::resolve_locks::{OldLocks, resolve_all};

/// The shortest sleep of a wait for the TSO.
const PAUSE: Duration = Duration::from_millis(10);

impl ClusterSession {
    /// Fails if the cluster may have become a standby before `at`, which is a timestamp from the TSO. `lease` caches
    /// the coordinator's last answer about the role. Asks the coordinator only if that answer is too old.
    pub async fn check_role(&self, lease: &RoleLease, at: Timestamp) -> Result<(), Error> {
        if at.0 <= lease.until.load(Ordering::Relaxed) { Ok(()) } else { Box::pin(self.ask_role(lease, at)).await }
    }

    async fn ask_role(&self, lease: &RoleLease, given: Timestamp) -> Result<(), Error> {
        let role = self.safe_points().await?.role;
        // Store the epoch and the band first, so that a caller who sees the new primary also sees them.
        lease.epoch.store(role.epoch.0, Ordering::Relaxed);
        lease.band.store(Band::number(role.band), Ordering::Relaxed);
        lease.is_standby.store(role.is_standby(), Ordering::Release);
        if role.is_standby() {
            return Err(Error::Standby);
        }
        lease.until.fetch_max(given.plus(ClusterRole::LEASE).0, Ordering::Relaxed);
        Ok(())
    }
}

impl Client {
    /// Returns a copy of this client that refuses to take timestamps while the cluster is a standby. So after a
    /// switchover, it never shows data that a write at the new primary has already replaced. No two commits of the copy
    /// share a commit timestamp.
    #[must_use]
    pub fn only_in_primary(&self) -> Self {
        self.with_unique_commits().changed(|cluster| cluster.role_lease = Some(Arc::default()))
    }

    /// Refreshes the cached role of a client from `only_in_primary`, so that its requests need not wait for the
    /// coordinator.
    ///
    /// # Errors
    /// `Standby`, or when the oracle does not answer.
    pub async fn renew_role(&self) -> Result<(), Error> {
        let cluster = self.cluster();
        let Some(lease) = &cluster.role_lease else { return Ok(()) };
        cluster.ask_role(lease, cluster.oracle().last().unwrap_or_default()).await
    }

    /// Returns whether the coordinator's last answer to a client from `only_in_primary` was "standby".
    pub fn is_standby(&self) -> bool {
        self.cluster().role_lease.as_ref().is_some_and(|lease| lease.is_standby.load(Ordering::Acquire))
    }

    /// Returns the epoch in the coordinator's last answer to a client from `only_in_primary`, and otherwise zero.
    pub fn known_epoch(&self) -> Timestamp {
        Timestamp(self.cluster().role_lease.as_ref().map_or(0, |lease| lease.epoch.load(Ordering::Relaxed)))
    }

    /// Returns the band of timestamps in the coordinator's last answer to a client from `only_in_primary` (M19).
    pub fn known_band(&self) -> Option<Band> {
        Band::of_number(self.cluster().role_lease.as_ref()?.band.load(Ordering::Relaxed))
    }

    /// Returns the same client for the replicator. Its commits succeed only in a standby with exactly this epoch.
    #[must_use]
    pub fn under_epoch(&self, epoch: Timestamp) -> Self {
        self.clone().changed(|cluster| cluster.epoch = epoch.0)
    }

    /// Asks the coordinator to change the cluster's role or epoch, and returns the role afterwards.
    ///
    /// # Errors
    /// When the oracle refuses, or does not answer within the timeout. The change may still take effect then.
    pub async fn change_role(&self, change: RoleChange) -> Result<ClusterRole, Error> {
        Ok(self.cluster().oracle().change_role(change, self.cluster().deadline()).await?)
    }

    /// Tells the leader of each region the coordinator's new epoch.
    ///
    /// # Errors
    /// When a region or the oracle does not answer within the timeout.
    pub async fn spread_epoch(&self, epoch: Timestamp) -> Result<(), Error> {
        self.visit_regions(epoch, false).await
    }

    /// Like `spread_epoch`, but also ends all running transactions, and waits until the cached roles of all clients
    /// have expired. Returns a timestamp from the TSO. No writer of an earlier epoch commits above it, and no etcd
    /// gateway serves a later one.
    ///
    /// # Errors
    /// When a region or the oracle does not answer within the timeout.
    pub async fn enforce_epoch(&self, epoch: Timestamp) -> Result<Timestamp, Error> {
        self.timestamp_above(self.end_writers(epoch).await?).await
    }

    /// The first half of `enforce_epoch`. Returns the timestamp that the TSO must still pass.
    ///
    /// # Errors
    /// When a region or the oracle does not answer within the timeout.
    pub async fn end_writers(&self, epoch: Timestamp) -> Result<Timestamp, Error> {
        self.visit_regions(epoch, !planted!("fence-leaves-locks")).await?;
        Ok(self.timestamp().await?.plus(ClusterRole::LEASE))
    }

    /// Waits until the TSO gives a timestamp above `end`, and returns it.
    ///
    /// # Errors
    /// When the oracle does not answer within the timeout.
    pub async fn timestamp_above(&self, end: Timestamp) -> Result<Timestamp, Error> {
        let mut now = self.timestamp().await?;
        while now <= end {
            self.host().sleep(end.since(now).max(PAUSE)).await;
            now = self.timestamp().await?;
        }
        Ok(now)
    }

    async fn visit_regions(&self, epoch: Timestamp, ends_locks: bool) -> Result<(), Error> {
        let cluster = &self.cluster().in_background();
        planted!("role-spreads-by-itself", epoch = Timestamp::ZERO);
        let visit = |part: KeyRange| {
            // No transaction has the start timestamp zero, so a listing up to zero only delivers the epoch.
            let started_by = if ends_locks { Timestamp::MAX } else { Timestamp::ZERO };
            resolve_all(cluster, OldLocks::new(cluster, part, started_by).under_epoch(epoch), Duration::ZERO)
        };
        let visits = Vec::from_iter(cluster.parts(KeyRange::all()).await?.into_iter().map(visit));
        in_parallel(MAX_PARALLEL, visits.into_iter()).try_collect().await
    }
}
