//! Keys that go away by themselves, locks and elections: see [`Store::lease`], [`Store::lock`] and [`Store::election`].

use std::time::Duration;

use futures::FutureExt;
pub use txn::{Election, Keeper, Leader, Lease, LeaseId, Lock, Loss, Observer, TimeToLive, Token};
use txn::{Error as TxnError, Leases, Pending, TxnOperation};
use types::RequestError;
use types::range::copied;

use crate::config::Config;
use crate::store::Store;

impl Config {
    /// Lets the [transactions](Self::transactions) of this member use [leases](Store::lease), [locks](Store::lock) and
    /// [`put_for`](crate::Transaction::put_for). Their records are ordinary keys below `prefix`, so write nothing else
    /// there.
    ///
    /// Give all members the same prefix, of 1 to 256 bytes, at each start. Leases expire only while a member with their
    /// prefix runs.
    #[must_use]
    pub fn leases(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.lease_prefix = Some(copied(prefix));
        self
    }
}

impl Store {
    /// Grants a lease. Keys that are [put with it](crate::Transaction::put_leased) are deleted when the lease is
    /// revoked, or when it was not renewed for `ttl`. That time is at least one second. An outage of the cluster does
    /// not count.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(store: &embed::Store) -> Result<(), embed::TxnError> {
    /// let lease = store.lease(Duration::from_secs(10)).await?;
    /// let keeper = lease.keep().await?;
    /// store.transact(async |txn| txn.put_leased("services/7", "10.0.0.7:80", &lease).await).await?;
    /// let why = keeper.ended().await; // the key is gone: register again
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `Request` without [`Config::leases`], or if `ttl` is out of bounds; and those of a transaction.
    pub fn lease(&self, ttl: Duration) -> TxnOperation<'static, Lease> {
        let leases = self.key_leases();
        Pending::new(async move { leases?.grant(ttl).await }.boxed())
    }

    /// The handle of a lease that any member has granted. Sends nothing, so the lease may have ended.
    ///
    /// # Errors
    /// `Request` without [`Config::leases`].
    pub fn lease_by_id(&self, id: impl Into<LeaseId>) -> Result<Lease, TxnError> {
        Ok(self.key_leases()?.lease(id.into()))
    }

    /// The first `limit` living leases whose ids lie above `after`, in the order of their ids.
    ///
    /// # Errors
    /// `Request` without [`Config::leases`], and those of a read.
    pub fn list_leases(&self, after: Option<LeaseId>, limit: usize) -> TxnOperation<'static, Vec<LeaseId>> {
        let leases = self.key_leases();
        Pending::new(async move { leases?.list(after, limit).await }.boxed())
    }

    /// Waits until the lock with this name is free, and takes it. Contenders get it in the order of their arrival. A
    /// holder or a waiter whose process has died loses its place after `ttl`.
    ///
    /// The wait has no timeout, and lasts through outages. To give up, drop the future.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(store: &embed::Store) -> Result<(), embed::TxnError> {
    /// let lock = store.lock("report", Duration::from_secs(10)).await?;
    /// let token = lock.token();
    /// store.transact(async |txn| {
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

    /// [`lock`](Self::lock), but gives `None` if the lock has a holder.
    ///
    /// # Errors
    /// The same.
    pub fn try_lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> TxnOperation<'static, Option<Lock>> {
        let leases = self.key_leases();
        let name = copied(name);
        Pending::new(async move { leases?.try_lock(&name, ttl).await }.boxed())
    }

    /// The election with this name, for candidates and for observers. Sends nothing.
    ///
    /// # Errors
    /// `Request` without [`Config::leases`], or for a name that is empty or longer than 1 KiB.
    pub fn election(&self, name: impl AsRef<[u8]>) -> Result<Election, TxnError> {
        self.key_leases()?.election(name.as_ref())
    }

    /// A sentence that says why leases do not expire, if this member has been behind with them for ten seconds.
    pub fn lease_trouble(&self) -> Option<String> {
        self.0.transactions.as_ref()?.leases.as_ref()?.1.trouble()
    }

    fn key_leases(&self) -> Result<Leases, TxnError> {
        let leases = self.0.transactions.as_ref().and_then(|transactions| transactions.leases.as_ref());
        leases.map(|(leases, _)| leases.clone()).ok_or_else(|| {
            let reason = "the store has no leases: open it with Config::transactions and Config::leases".to_owned();
            RequestError::Invalid { reason }.into()
        })
    }
}
