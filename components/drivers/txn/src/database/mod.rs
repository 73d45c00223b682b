//! The one interface of programs, over an embedded store or over a connection to servers.

mod keys;
mod leases;
mod stale;
mod transact;
mod watch;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use layer::slow::SlowLog;
use proto::kvrpcpb::BatchGetRequest;
use types::ClusterId;

pub use self::leases::LeaseRegistry;
pub use self::stale::StaleSnapshot;
use crate::client::Client;
use crate::closed::Closed;
use crate::error::Error;
use crate::leases::{Leases, Reaper};
use crate::pending::{Pending, TxnOperation};
use crate::scan::Readable;
use crate::transaction::Transaction;

/// The longest wait for the work that ends locks.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A cluster's transactional keys: from `connect`, `Store::database` or `Server::database`.
///
/// [`transact`](Self::transact) runs a transaction. Each other read or write is a transaction of its own, with the same
/// errors, and sees all commits that have returned. Await a result on any executor, or [`wait`](Pending::wait) for it.
///
/// Make one for each process, and clone it: clones share their connections, and their questions for timestamps. They
/// keep a store or a server in this process open.
#[derive(Clone)]
pub struct Database {
    /// `None` at a store without transactions.
    parts: Option<Arc<DatabaseParts>>,
    closed: Option<Closed>,
    _owner: Arc<dyn Send + Sync>,
}

/// What a [`Database`] stands on.
pub struct DatabaseParts {
    /// With leases, it is their client.
    pub client: Client,
    /// The cluster.
    pub cluster: ClusterId,
    /// How long old versions stay.
    pub life_time: Duration,
    /// The leases of keys.
    pub leases: Option<Leases>,
    /// Their reaper, in an embedded store.
    pub reaper: Option<Reaper>,
    /// Takes the program's slow operations.
    pub slow_log: Option<Arc<SlowLog>>,
}

impl Database {
    /// `owner` is dropped with the last clone.
    #[doc(hidden)]
    pub fn new(parts: Option<Arc<DatabaseParts>>, owner: Arc<dyn Send + Sync>) -> Self {
        Self { parts, closed: None, _owner: owner }
    }

    /// The same database for a program at servers. Its writes stay out of their records (T39).
    #[doc(hidden)]
    #[must_use]
    pub fn sparing_records(self) -> Self {
        let closed = self.parts.as_ref().map(|parts| Closed::new(parts.client.lease_prefix()));
        Self { closed, ..self }
    }

    /// Waits until the cluster gives timestamps and serves a read, for at most `timeout`. For a process that may start
    /// before the others.
    ///
    /// # Errors
    /// `Unreachable` names the members that a new embedded cluster lacks. Otherwise the error of the last try.
    pub fn ready(&self, timeout: Duration) -> TxnOperation<'static, ()> {
        let client = self.client();
        let parts = self.parts.clone();
        let read = async move {
            let client = client?;
            let began = client.host().now();
            let timestamp = client.with_timeout(timeout).timestamp().await?;
            let left = timeout.saturating_sub(client.host().now().since(began));
            // A read of no key needs no right on any.
            let request = BatchGetRequest { version: timestamp.get(), ..Default::default() };
            Error::check(client.with_timeout(left).cluster().call(&[0], request).await?.error)
        };
        let missing = move || (parts?.client.cluster().oracle().missing_members)();
        Pending(Box::pin(async move {
            read.await.map_err(|error: Error| match missing() {
                Some(reason) if error.is_retryable() => Error::Unreachable { reason },
                _ => error,
            })
        }))
    }

    /// Waits up to a second until the ended transactions and the dropped locks of this process hold no key. After an
    /// exit without that, other processes may wait some seconds. The last clone of a connection does it when it is
    /// dropped, and blocks meanwhile. The database stays usable.
    pub fn close(&self) -> Pending<dyn Future<Output = ()> + Send> {
        let client = self.client();
        Pending(Box::pin(async move {
            let Ok(client) = client else { return };
            client.with_timeout(CLOSE_TIMEOUT).finish().await;
        }))
    }

    /// A pause on any executor. In the simulator it takes simulated time, so a program needs no timer of its own.
    ///
    /// # Errors
    /// `Request` if the store has no transactions, or is closed before the end.
    pub fn sleep(&self, time: Duration) -> TxnOperation<'static, ()> {
        let client = self.client();
        Pending(Box::pin(async move {
            let executor = Arc::clone(client?.host().executor());
            let end = executor.now() + time;
            executor.sleep_until(end).await;
            // The timers of a closed store end at once, and a loop with this pause would spin.
            if executor.now() < end { Err(Error::closed()) } else { Ok(()) }
        }))
    }

    #[doc(hidden)]
    pub fn client(&self) -> Result<Client, Error> {
        Ok(self.parts()?.client.clone())
    }

    /// The client for the program's own writes.
    fn writer(&self) -> Result<Client, Error> {
        Ok(self.client()?.with_closed(self.closed.clone()))
    }

    fn slow_log(&self) -> Option<Arc<SlowLog>> {
        self.parts.as_ref()?.slow_log.clone()
    }

    fn parts(&self) -> Result<&DatabaseParts, Error> {
        let missing = || Error::invalid("the store has no transactions: create its cluster with Config::transactions");
        self.parts.as_deref().ok_or_else(missing)
    }
}

impl Readable for Database {
    fn reader(&self) -> Result<Transaction, Error> {
        self.parts()?.client.reader()
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("cluster", &self.parts.as_ref().map(|parts| parts.cluster.0)).finish()
    }
}
