//! A program's handle for one key lease: grant, keep-alive, revoke, and the lease's remaining time and keys.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use layer::BoxFuture;
use types::Timestamp;

use super::procedure::{Footprint, GRANT, encode};
use super::registry::{Leases, TimeToLive, options};
use crate::error::Error;
use crate::lease_records::LeaseId;
use crate::pending::{Pending, TxnOperation};
use crate::transaction::{Transaction, check_grant};

/// A time to live that keys can share, by [`Transaction::put_leased`]. When the lease ends, its keys are deleted.
///
/// A lease belongs to the cluster, and not to a process: dropping this handle does nothing, and any member can use the
/// [id](Self::id).
#[derive(Clone)]
pub struct Lease {
    pub(super) leases: Leases,
    pub(super) id: LeaseId,
}

impl Leases {
    /// Grants a new lease. The lease lives for at least `ttl`, counted from this call.
    ///
    /// # Errors
    /// `Request` if `ttl` is out of bounds, and the errors of a transaction. A lease whose grant is `Undetermined`
    /// expires unused.
    pub fn grant(&self, ttl: Duration) -> BoxFuture<'_, Result<Lease, Error>> {
        Box::pin(async move {
            let grant = |txn: Transaction| async move {
                let id = LeaseId(txn.start().await?.get());
                txn.grant(id, ttl).await.map(|()| self.lease(id))
            };
            self.client.transact_with(options(), grant).await
        })
    }

    /// Like [`grant`](Self::grant), but the caller chooses the id. The id of an ended lease may be used again.
    ///
    /// # Errors
    /// The errors of `grant`, and `AlreadyExists` if the id is in use.
    pub fn grant_as(&self, id: LeaseId, ttl: Duration) -> BoxFuture<'_, Result<Lease, Error>> {
        Box::pin(async move { self.grant_to(id, ttl, &[]).await.map(|_| self.lease(id)) })
    }

    /// Like `grant_as`, but also stores the name of the user who owns the lease, for the authorizer (J15). Returns the
    /// commit timestamp.
    #[doc(hidden)]
    pub fn grant_to<'a>(
        &'a self,
        id: LeaseId,
        ttl: Duration,
        owner: &'a [u8],
    ) -> BoxFuture<'a, Result<Timestamp, Error>> {
        Box::pin(async move {
            // Check the limit on the number of leases here, at the caller. `submit` below has the region leader run the
            // grant as a stored procedure, and that procedure does not know how many leases exist.
            check_grant(&self.records, ttl)?;
            let footprint =
                Footprint { keys: vec![self.records.living(id), self.records.countdown(id)], ranges: Vec::new() };
            let numbers = encode([id.0, ttl.as_nanos().div_ceil(1_000_000) as u64]);
            if let Some(done) = self.submit(GRANT, [&numbers[..], owner].concat().into(), &footprint).await? {
                return Ok(done.at);
            }
            let grant = |txn: Transaction| async move { txn.grant_to(id, ttl, owner).await.map(|()| txn) };
            let txn = self.client.transact_with(options(), grant).await?;
            Ok(txn.commit_ts().expect("the transaction is committed"))
        })
    }

    /// Returns the handle for an id, without a request. The lease may have ended.
    pub fn lease(&self, id: LeaseId) -> Lease {
        Lease { leases: self.clone(), id }
    }
}

impl Lease {
    /// Returns the id that names the lease in the whole cluster.
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// Renews the lease once: it lives for its whole time to live again, counted from this call. Returns that time.
    ///
    /// # Errors
    /// `LeaseEnded`, and the errors of a transaction. After any error but `LeaseEnded` the call may simply be repeated.
    pub fn keep_alive(&self) -> TxnOperation<'_, Duration> {
        Pending(self.leases.keep_alive(self.id))
    }

    /// Ends the lease now, and deletes its keys. Returns false if the lease had ended before. The work goes on if the
    /// future is dropped after its first poll.
    ///
    /// # Errors
    /// The errors of a transaction. The call may simply be repeated.
    pub fn revoke(&self) -> TxnOperation<'_, bool> {
        let revoke = async move {
            let (sender, result) = oneshot::channel();
            let Self { leases, id } = self.clone();
            // The revoke runs as a task of its own. It may hold a range lock, which keeps other writers out of its
            // keys. If the revoke ran inside this future, a caller that stopped polling would block those writers
            // (T38).
            self.leases.client.cluster().clean_up(async move { drop(sender.send(leases.revoke(id).await)) });
            Ok(result.await.map_err(|_| Error::closed())??.is_some())
        };
        Pending(revoke.boxed())
    }

    /// Returns how long the lease still lives, or `None` if it has ended.
    ///
    /// # Errors
    /// The errors of a read.
    pub fn time_to_live(&self) -> TxnOperation<'_, Option<TimeToLive>> {
        Pending(self.leases.time_to_live(self.id).boxed())
    }

    /// Returns the first `limit` keys of the lease, in key order.
    ///
    /// # Errors
    /// The errors of a read.
    pub fn keys(&self, limit: usize) -> TxnOperation<'_, Vec<Bytes>> {
        Pending(self.leases.keys(self.id, limit).boxed())
    }
}

impl From<&Lease> for LeaseId {
    fn from(lease: &Lease) -> Self {
        lease.id
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lease({})", self.id)
    }
}
