//! A fair distributed lock for programs, with a fencing token (F2 to F4). It is not the lock of a transaction on a key.
//!
//! Each contender grants a lease of its own, and puts one key with that lease into the lock's queue. This key is its
//! *place*. The contender with the first place holds the lock. The lease's id is also the fencing token. A *keeper* is
//! the background task that sends the lease's keep-alives.

use std::fmt;
use std::time::Duration;

use futures::FutureExt;
use layer::{BoxFuture, Pauses, Retry, unless};
use parking_lot::Mutex;
use types::range::copied;

use super::keeper::{Keeper, LeaseLoss};
use super::lease::Lease;
use super::queue::{Queue, Token};
use super::registry::{Leases, options};
use crate::error::Error;
use crate::lease_records::LeaseId;
use crate::pending::{Pending, TxnOperation};
use crate::transaction::Transaction;

/// The backoff between the tries to release a dropped lock.
const RELEASE_PAUSES: Pauses = Pauses::growing_ms(50, 1000);

/// A lock that this process has got, or its leadership in an election. It has a lease of its own, which is renewed in
/// the background. Dropping the lock releases it in the background.
///
/// A holder can lose the lock at any moment, for example while its process is paused. So [guard](Transaction::guard)
/// each transaction that needs the lock: a guarded transaction commits its writes only while the lock's lease lives.
#[must_use = "the lock is released when it is dropped"]
pub struct Lock {
    queue: Queue,
    /// This field stands before `place`, so that it is dropped first: the keep-alives end before the release begins.
    keeper: Keeper,
    place: Place,
}

/// A contender's place in the queue, which exists or whose commit may still arrive. Dropping this value revokes the
/// place's lease in the background, so that a contender that has given up blocks nobody (F4).
struct Place {
    leases: Leases,
    ttl: Duration,
    /// The id of the lease to revoke; `None` if there is nothing to revoke.
    token: Mutex<Option<Token>>,
}

impl Leases {
    /// Waits until the lock with this name is free, and takes it. Contenders get it in the order in which they have
    /// joined its queue. A holder or a waiter whose process has died loses its place after `ttl`.
    ///
    /// The wait has no timeout, and lasts through outages. To give up, drop the future.
    ///
    /// # Errors
    /// The errors of a transaction, if the queue cannot be joined. After any error the caller has no place in the
    /// queue.
    pub async fn lock(&self, name: &[u8], ttl: Duration) -> Result<Lock, Error> {
        Lock::take(&Queue::new(self, name)?, &[], ttl).await
    }

    /// Like [`lock`](Self::lock), but returns `None` at once if the lock has a holder.
    ///
    /// # Errors
    /// The errors of `lock`.
    pub async fn try_lock(&self, name: &[u8], ttl: Duration) -> Result<Option<Lock>, Error> {
        Lock::join(&Queue::new(self, name)?, &[], ttl, true).await
    }
}

impl Lock {
    pub(super) fn take<'a>(queue: &'a Queue, value: &'a [u8], ttl: Duration) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let mut waiter = Self::join(queue, value, ttl, false).await?;
            loop {
                if let Some(lock) = waiter {
                    match lock.await_turn().await {
                        Err(Error::LeaseEnded { .. }) => {}
                        result => return result.map(|()| lock),
                    }
                }
                // The waiter was paused or cut off for longer than its lease, and has lost its place. It joins the
                // queue again, at the end.
                waiter = queue.try_or_back_off(Self::join(queue, value, ttl, false)).await?.flatten();
            }
        })
    }

    /// Adds a place at the end of the queue. With `if_free`, returns `None` instead if the queue is not empty.
    fn join<'a>(
        queue: &'a Queue,
        value: &'a [u8],
        ttl: Duration,
        if_free: bool,
    ) -> BoxFuture<'a, Result<Option<Self>, Error>> {
        Box::pin(async move {
            let leases = &queue.leases;
            let place = Place { leases: leases.clone(), ttl, token: Mutex::new(None) };
            let noted = &place.token;
            let join = |txn: Transaction| async move {
                // If this closure runs again, its earlier run has certainly not committed, and needs no revoke.
                *noted.lock() = None;
                let called = leases.client.host().now();
                let start_ts = txn.start().await?;
                // The commit need not validate this read. All joins write one common key, so a concurrent join
                // conflicts with this one.
                if if_free && queue.first(&leases.client.snapshot(start_ts)).await?.is_some() {
                    return Ok(None);
                }
                let token = Token(start_ts.get());
                queue.join(&txn, token, value, ttl).await?;
                // Note the token before the commit. The commit goes on if this future is dropped, and its outcome may
                // be unknown. In both cases the drop of `place` must revoke the lease.
                *noted.lock() = Some(token);
                Ok::<_, Error>(Some((token, called)))
            };
            let Some((token, called)) = leases.client.transact_with(options(), join).await? else { return Ok(None) };
            let keeper = Keeper::start(leases.lease(token.into()), ttl, called);
            Ok(Some(Self { queue: queue.clone(), keeper, place }))
        })
    }

    /// Waits until this contender has the first place, and its lease is known to live.
    async fn await_turn(&self) -> Result<(), Error> {
        let turn = async {
            self.queue.await_turn(self.token()).await?;
            // After an outage, the last confirmed keep-alive may be too old. Confirm the lease first, or the caller
            // would get a lock that already reports its loss.
            while self.loss().is_some() {
                self.queue.try_or_back_off(self.keeper.confirm()).await?;
            }
            Ok(())
        };
        let result = unless(self.keeper.ended(), turn).await;
        match result {
            Some(result) => result,
            None => Err(self.keeper.ended().await),
        }
    }

    /// Returns the fencing token.
    pub fn token(&self) -> Token {
        Token(self.keeper.lease.id.0)
    }

    /// Returns the lock's lease. Keys that are put with this lease go away with the lock.
    pub fn lease(&self) -> &Lease {
        self.keeper.lease()
    }

    /// Returns the result of [`lost`](Self::lost) without a wait, or `None` while the lock is safe.
    pub fn loss(&self) -> Option<LeaseLoss> {
        self.keeper.loss()
    }

    /// Completes when another contender may get the lock: see [`Keeper::lost`]. Then stop the work, and drop the lock.
    pub fn lost(&self) -> Pending<dyn Future<Output = LeaseLoss> + Send + '_> {
        self.keeper.lost()
    }

    /// Replaces the value that the observers of the election see.
    ///
    /// # Errors
    /// `LeaseEnded` if the lock is lost, and the errors of a transaction.
    pub fn proclaim(&self, value: impl AsRef<[u8]>) -> TxnOperation<'_, ()> {
        let value = copied(value);
        let proclaim = async move {
            let place = &self.queue.place(self.token());
            let value = &value;
            let attach = |txn: Transaction| async move { txn.attach(place, value, self.into()).await };
            self.queue.leases.client.transact_with(options(), attach).await
        };
        Pending(proclaim.boxed())
    }

    /// Gives the lock to the next contender. Returns false if the lock was lost before.
    ///
    /// # Errors
    /// The errors of a transaction. The release then goes on in the background.
    pub fn release(self) -> TxnOperation<'static, bool> {
        let Self { keeper, place, .. } = self;
        let lease = keeper.lease.clone();
        drop(keeper);
        let release = async move {
            let was_held = lease.revoke().await?;
            place.forget();
            Ok(was_held)
        };
        Pending(release.boxed())
    }
}

impl From<&Lock> for LeaseId {
    fn from(lock: &Lock) -> Self {
        lock.token().into()
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Lock({})", self.token())
    }
}

impl Place {
    fn forget(mut self) {
        *self.token.get_mut() = None;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let Some(token) = self.token.get_mut().take() else { return };
        let leases = self.leases.clone();
        let deadline = leases.client.host().now() + self.ttl;
        self.leases.client.cluster().clean_up(async move {
            // If all tries fail, the lease expires.
            let mut retry = Retry::until(&**leases.client.host().executor(), RELEASE_PAUSES, deadline);
            loop {
                let Err(error) = leases.revoke(token.into()).await else { return };
                if error.is_final() || retry.left().is_zero() {
                    return;
                }
                retry.pause().await;
            }
        });
    }
}
