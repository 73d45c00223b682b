//! A fair lock with a fencing token (F2 to F4).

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

const RELEASE_PAUSES: Pauses = Pauses::growing_ms(50, 1000);

/// A lock that this process has got, or its leadership in an election. It has a lease of its own, which is renewed in
/// the background. Dropping the lock releases it in the background.
///
/// A holder can lose the lock at any moment, for example while its process is paused. So [guard](Transaction::guard)
/// each transaction that needs the lock.
#[must_use = "the lock is released when it is dropped"]
pub struct Lock {
    queue: Queue,
    /// Before `place`: the renewals end before the release begins.
    keeper: Keeper,
    place: Place,
}

/// A place in a queue that exists, or may come to exist. Dropping it revokes its lease in the background (F4).
struct Place {
    leases: Leases,
    ttl: Duration,
    token: Mutex<Option<Token>>,
}

impl Leases {
    /// Waits until the lock with this name is free, and takes it. Contenders get it in the order in which they have
    /// joined its queue. A holder or a waiter whose process has died loses its place after `ttl`.
    ///
    /// The wait has no timeout, and lasts through outages. To give up, drop the future.
    ///
    /// # Errors
    /// Those of a transaction, if the queue cannot be joined. After each error the caller has no place in the queue.
    pub async fn lock(&self, name: &[u8], ttl: Duration) -> Result<Lock, Error> {
        Lock::take(&Queue::new(self, name)?, &[], ttl).await
    }

    /// [`lock`](Self::lock), but gives `None` if the lock has a holder.
    ///
    /// # Errors
    /// The same.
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
                // The waiter was paused or cut off for longer than its lease. It joins again, at the end.
                waiter = queue.patiently(Self::join(queue, value, ttl, false)).await?.flatten();
            }
        })
    }

    /// Takes the last place. With `if_free`, only if that is the first place too.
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
                // An earlier run has certainly failed.
                *noted.lock() = None;
                let called = leases.client.host().now();
                let start_ts = txn.start().await?;
                // This read needs no validation: a later join conflicts with this one.
                if if_free && queue.first(&leases.client.snapshot(start_ts)).await?.is_some() {
                    return Ok(None);
                }
                let token = Token(start_ts.get());
                queue.join(&txn, token, value, ttl).await?;
                // Before the commit, which goes on if this future is dropped, and whose outcome may be unknown.
                *noted.lock() = Some(token);
                Ok::<_, Error>(Some((token, called)))
            };
            let Some((token, called)) = leases.client.transact_with(options(), join).await? else { return Ok(None) };
            let keeper = Keeper::start(leases.lease(token.into()), ttl, called);
            Ok(Some(Self { queue: queue.clone(), keeper, place }))
        })
    }

    async fn await_turn(&self) -> Result<(), Error> {
        let turn = async {
            self.queue.await_turn(self.token()).await?;
            // After an outage the lease may be unconfirmed. A lock must not begin as a lost one.
            while self.loss().is_some() {
                self.queue.patiently(self.keeper.confirm()).await?;
            }
            Ok(())
        };
        let result = unless(self.keeper.ended(), turn).await;
        match result {
            Some(result) => result,
            None => Err(self.keeper.ended().await),
        }
    }

    /// The fencing token.
    pub fn token(&self) -> Token {
        Token(self.keeper.lease.id.0)
    }

    /// The lock's lease. Keys that are put with it go away with the lock.
    pub fn lease(&self) -> &Lease {
        self.keeper.lease()
    }

    /// What [`lost`](Self::lost) would give now, if anything.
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
    /// `LeaseEnded` if the lock is lost, and those of a transaction.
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
    /// Those of a transaction. The release then goes on in the background.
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
