//! The *keeper*: the background task of a lease's owner that sends keep-alives. It also warns the owner when the lease
//! may have ended, before the lease expires (F1).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::Shared;
use layer::{Pauses, Retry, unless};
use parking_lot::Mutex;
use types::Instant;

use super::lease::Lease;
use crate::error::Error;
use crate::pending::{Pending, TxnOperation};

/// The backoff after a failed keep-alive.
const PAUSES: Pauses = Pauses::growing_ms(20, 200);

/// Renews a lease after each third of its time to live, through all errors, until it is dropped. The lease then
/// expires.
#[must_use = "the renewals end when the keeper is dropped"]
pub struct Keeper {
    pub(super) lease: Lease,
    /// The lease does not expire before this moment.
    safe_until: Arc<Mutex<Instant>>,
    /// Receives the error that has ended the task. The channel is cancelled if a closing store has dropped the task.
    stopped: Shared<oneshot::Receiver<Error>>,
    /// Dropping this sender stops the task.
    _running: oneshot::Sender<()>,
}

/// Why the owner of a lease must stop relying on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeaseLoss {
    /// The lease was revoked, or has expired.
    Ended,
    /// No renewal was confirmed in time, so the lease may end at any moment. It survives if the whole cluster had an
    /// outage: the keeper goes on until it knows, or until its store is closed.
    Unconfirmed,
}

impl Lease {
    /// Renews the lease now, and then in the background.
    ///
    /// # Errors
    /// The errors of [`keep_alive`](Self::keep_alive).
    pub fn keep(&self) -> TxnOperation<'_, Keeper> {
        let keep = async move {
            let called = self.leases.client.host().now();
            let ttl = self.keep_alive().await?;
            Ok(Keeper::start(self.clone(), ttl, called))
        };
        Pending(keep.boxed())
    }
}

impl Keeper {
    /// Starts the task for a lease that has got `ttl` from a grant or keep-alive whose call began at `called`.
    pub(super) fn start(lease: Lease, ttl: Duration, called: Instant) -> Self {
        let safe_until = Arc::new(Mutex::new(safe_end(called, ttl)));
        let (running, dropped) = oneshot::channel();
        let (stop, stopped) = oneshot::channel();
        let renewals = renew(lease.clone(), ttl, called, Arc::clone(&safe_until));
        lease.leases.client.host().spawn(async move {
            let error = unless(dropped, renewals).await;
            if let Some(error) = error {
                drop(stop.send(error));
            }
        });
        Self { lease, safe_until, stopped: stopped.shared(), _running: running }
    }

    /// Returns the lease that this keeper renews.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Returns the result of [`lost`](Self::lost) without a wait, or `None` while the lease is safe.
    pub fn loss(&self) -> Option<LeaseLoss> {
        match self.stopped.clone().now_or_never() {
            Some(Ok(Error::LeaseEnded { .. })) => Some(LeaseLoss::Ended),
            Some(_) => Some(LeaseLoss::Unconfirmed),
            None => {
                (self.lease.leases.client.host().now() >= *self.safe_until.lock()).then_some(LeaseLoss::Unconfirmed)
            }
        }
    }

    /// Completes when the lease may have ended. That is before it expires, unless this process is paused. A revoke by
    /// another process shows at the next renewal.
    pub fn lost(&self) -> Pending<dyn Future<Output = LeaseLoss> + Send + '_> {
        let lost = async move {
            loop {
                if let Some(loss) = self.loss() {
                    return loss;
                }
                let host = self.lease.leases.client.host();
                // Wait for at most a minute at a time: a timer stays in memory until it fires, even if it is dropped.
                let look_at = (*self.safe_until.lock()).min(host.now() + Duration::from_secs(60));
                host.before(look_at, self.stopped.clone()).await;
            }
        };
        Pending(lost.boxed())
    }

    /// Completes when the keeper stops for good: with `LeaseEnded`, a lack of rights, or the error of a closed store.
    /// An outage does not stop it.
    pub fn ended(&self) -> Pending<dyn Future<Output = Error> + Send> {
        Pending(self.stopped.clone().map(|error| error.unwrap_or_else(|_| Error::closed())).boxed())
    }

    /// Sends one keep-alive now, independently of the background task.
    pub(super) async fn confirm(&self) -> Result<(), Error> {
        renew_once(&self.lease, &self.safe_until).await.map(drop)
    }
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keeper({})", self.lease.id)
    }
}

/// Returns the moment before which the lease cannot expire. The reaper, the task that revokes expired leases, counts
/// the TTL from the moment at which it sees the grant or keep-alive, and that is later than `called`. A tenth of the
/// TTL is subtracted, because the reaper's clock may go faster than the clock of this process.
fn safe_end(called: Instant, ttl: Duration) -> Instant {
    called + (ttl - ttl / 10)
}

async fn renew_once(lease: &Lease, safe_until: &Mutex<Instant>) -> Result<Duration, Error> {
    let called = lease.leases.client.host().now();
    let ttl = lease.keep_alive().await?;
    let mut safe_until = safe_until.lock();
    *safe_until = safe_end(called, ttl).max(*safe_until);
    Ok(ttl)
}

/// Sends keep-alives until one fails with an error that no retry can mend, and returns that error.
async fn renew(lease: Lease, ttl: Duration, mut called: Instant, safe_until: Arc<Mutex<Instant>>) -> Error {
    // The timeout is short, so that a request to a dead region leader leaves time for a retry within the TTL.
    let timeout = (ttl / 6).clamp(Duration::from_secs(1), Duration::from_secs(10));
    let lease = lease.leases.with_timeout(timeout).lease(lease.id);
    let host = lease.leases.client.host();
    let mut retry = Retry::endless(&**host.executor(), PAUSES);
    loop {
        host.executor().sleep_until(called + ttl / 3).await;
        let now = host.now();
        match renew_once(&lease, &safe_until).await {
            Ok(_) => {
                called = now;
                retry.reset();
            }
            Err(error) if error.is_final() => return error,
            Err(_) => retry.pause().await,
        }
    }
}
