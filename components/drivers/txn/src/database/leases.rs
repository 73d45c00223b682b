//! The methods of `Database` for key leases, and for the distributed locks and elections that are built on them.

use std::time::Duration;

use futures::FutureExt;
use types::range::copied;

use super::Database;
use crate::error::Error;
use crate::lease_records::LeaseId;
use crate::leases::{Election, Lease, Leases, Lock};
use crate::pending::{Pending, TxnOperation};

impl Database {
    /// Grants a lease. Keys that are [put with it](crate::Transaction::put_leased) are deleted when the lease is
    /// revoked, or when it was not renewed for `ttl`. `ttl` must be at least one second. The time of an outage of the
    /// cluster does not count towards it.
    ///
    /// ```no_run
    /// # use {std::time::Duration, txn::api::{watch::*, *}};
    /// # async fn example(db: &Database) -> Result<(), TxnError> {
    /// let lease = db.lease(Duration::from_secs(10)).await?;
    /// let keeper = lease.keep().await?;
    /// db.transact(async |txn| txn.put_leased("services/7", "10.0.0.7:80", &lease).await).await?;
    /// let why = keeper.ended().await; // the key is gone: register again
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `Request` if the store has no leases, or if `ttl` is out of bounds; and the errors of a transaction.
    pub fn lease(&self, ttl: Duration) -> TxnOperation<'static, Lease> {
        let leases = self.key_leases();
        Pending::new(async move { leases?.grant(ttl).await }.boxed())
    }

    /// Waits until the lock with this name is free, and takes it. Contenders get it in the order of their arrival. A
    /// holder or a waiter whose process has died loses its place after `ttl`.
    ///
    /// The wait has no timeout, and lasts through outages. To give up, drop the future.
    ///
    /// ```no_run
    /// # use {std::time::Duration, txn::api::{watch::*, *}};
    /// # async fn example(db: &Database) -> Result<(), TxnError> {
    /// let lock = db.lock("report", Duration::from_secs(10)).await?;
    /// let token = lock.token();
    /// db.transact(async |txn| {
    ///     txn.guard(token).await?; // LeaseEnded, if this process has lost the lock
    ///     txn.put("report", "all is well");
    ///     Ok(())
    /// }).await?;
    /// lock.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`lease`](Self::lease), and `Request` for a name that is empty or longer than 1 KiB. After each error,
    /// also `Undetermined`, the caller neither has the lock nor waits for it.
    pub fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> TxnOperation<'static, Lock> {
        let leases = self.key_leases();
        let name = copied(name);
        Pending::new(async move { leases?.lock(&name, ttl).await }.boxed())
    }

    /// Like [`lock`](Self::lock), but returns `None` instead of waiting if the lock has a holder.
    ///
    /// # Errors
    /// The errors of `lock`.
    pub fn try_lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> TxnOperation<'static, Option<Lock>> {
        let leases = self.key_leases();
        let name = copied(name);
        Pending::new(async move { leases?.try_lock(&name, ttl).await }.boxed())
    }

    /// Returns the election with this name, for candidates and for observers. The call sends no request.
    ///
    /// # Errors
    /// `Request` if the store has no leases, or for a name that is empty or longer than 1 KiB.
    pub fn election(&self, name: impl AsRef<[u8]>) -> Result<Election, Error> {
        self.key_leases()?.election(name.as_ref())
    }

    /// Returns the registry, which finds and lists the leases of all processes.
    pub fn leases(&self) -> LeaseRegistry {
        LeaseRegistry(self.clone())
    }

    pub(super) fn key_leases(&self) -> Result<Leases, Error> {
        let leases = self.parts().ok().and_then(|parts| parts.leases.clone());
        leases.ok_or_else(|| {
            Error::invalid("the store has no leases: open it with Config::transactions and Config::leases")
        })
    }
}

/// The leases of all processes, from [`Database::leases`].
#[derive(Clone, Debug)]
pub struct LeaseRegistry(Database);

impl LeaseRegistry {
    /// Returns the handle of a lease that any process has granted. The call sends no request, so the lease may have
    /// ended.
    ///
    /// # Errors
    /// `Request` if the store has no leases.
    pub fn get(&self, id: impl Into<LeaseId>) -> Result<Lease, Error> {
        Ok(self.0.key_leases()?.lease(id.into()))
    }

    /// Returns the first `limit` living leases whose ids lie above `after`, in the order of their ids.
    ///
    /// # Errors
    /// `Request` if the store has no leases, and the errors of a read.
    pub fn list(&self, after: Option<LeaseId>, limit: usize) -> TxnOperation<'static, Vec<LeaseId>> {
        let leases = self.0.key_leases();
        Pending::new(async move { leases?.list(after, limit).await }.boxed())
    }

    /// Returns the reason why leases do not expire, if this embedded store has been late in revoking them for ten
    /// seconds. Servers report that in `raftyard ctl health` instead.
    pub fn last_error(&self) -> Option<String> {
        self.0.parts().ok()?.reaper.as_ref()?.trouble()
    }
}
