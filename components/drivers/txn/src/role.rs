//! The cluster's role, as clients use it: the replicator's epoch (M8, M9), and the check of a primary's readers (M10).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::TryStreamExt;
use layer::in_parallel;
use types::{ClusterRole, KeyRange, RoleChange, Timestamp, planted};

use crate::client::Client;
use crate::cluster::{ClusterSession, MAX_PARALLEL, RoleLease};
use crate::error::Error;
use crate::resolve_locks::{OldLocks, resolve_all};

/// An answer "primary" holds for the timestamps of so long, and a new epoch waits that long.
const ROLE_LEASE: Duration = Duration::from_secs(2);
/// The shortest pause of that wait.
const PAUSE: Duration = Duration::from_millis(10);

impl ClusterSession {
    /// Fails if the cluster may have been fenced before a timestamp that the oracle has given.
    pub async fn check_role(&self, lease: &RoleLease, at: Timestamp) -> Result<(), Error> {
        if at.0 <= lease.until.load(Ordering::Relaxed) { Ok(()) } else { Box::pin(self.ask_role(lease, at)).await }
    }

    async fn ask_role(&self, lease: &RoleLease, given: Timestamp) -> Result<(), Error> {
        let is_standby = self.safe_points().await?.role.is_standby();
        lease.is_standby.store(is_standby, Ordering::Relaxed);
        if is_standby {
            return Err(Error::Standby);
        }
        lease.until.fetch_max(given.plus(ROLE_LEASE).0, Ordering::Relaxed);
        Ok(())
    }
}

impl Client {
    /// The same client with unique commits, which gets no timestamp in a standby. So it shows nothing that is older
    /// than a write at the new primary.
    #[must_use]
    pub fn only_in_primary(&self) -> Self {
        self.with_unique_commits().changed(|cluster| cluster.role_lease = Some(Arc::default()))
    }

    /// Renews the answer of such a client, so that its requests need not ask.
    ///
    /// # Errors
    /// `Standby`, or when the oracle does not answer.
    pub async fn renew_role(&self) -> Result<(), Error> {
        let cluster = self.cluster();
        let Some(lease) = &cluster.role_lease else { return Ok(()) };
        cluster.ask_role(lease, cluster.oracle().last().unwrap_or_default()).await
    }

    /// Whether the last answer of such a client was "standby".
    pub fn is_standby(&self) -> bool {
        self.cluster().role_lease.as_ref().is_some_and(|lease| lease.is_standby.load(Ordering::Relaxed))
    }

    /// The same client, whose commits count only in a standby with this epoch.
    #[must_use]
    pub fn under_epoch(&self, epoch: Timestamp) -> Self {
        self.clone().changed(|cluster| cluster.epoch = epoch.0)
    }

    /// Asks the coordinator for a change, and gives the role afterwards.
    ///
    /// # Errors
    /// When the oracle refuses, or does not answer within the timeout. The change may still take effect then.
    pub async fn change_role(&self, change: RoleChange) -> Result<ClusterRole, Error> {
        Ok(self.cluster().oracle().change_role(change, self.cluster().deadline()).await?)
    }

    /// Has the leader of each region learn the coordinator's new epoch.
    ///
    /// # Errors
    /// When a region or the oracle does not answer within the timeout.
    pub async fn spread_epoch(&self, epoch: Timestamp) -> Result<(), Error> {
        self.visit_regions(epoch, false).await
    }

    /// The same, and ends all running transactions. Gives a timestamp that the oracle has reached: no writer of an
    /// earlier epoch commits above it, and no etcd port serves a later one.
    ///
    /// # Errors
    /// The same.
    pub async fn enforce_epoch(&self, epoch: Timestamp) -> Result<Timestamp, Error> {
        self.visit_regions(epoch, !planted!("fence-leaves-locks")).await?;
        let mut now = self.timestamp().await?;
        let end = now.plus(ROLE_LEASE);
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
            // No transaction has the start 0.
            let started_by = if ends_locks { Timestamp::MAX } else { Timestamp::ZERO };
            resolve_all(cluster, OldLocks::new(cluster, part, started_by).under_epoch(epoch), Duration::ZERO)
        };
        let visits = Vec::from_iter(cluster.parts(KeyRange::all()).await?.into_iter().map(visit));
        in_parallel(MAX_PARALLEL, visits.into_iter()).try_collect().await
    }
}
