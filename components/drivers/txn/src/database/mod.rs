//! `Database`, the API that programs use for transactional keys.
//!
//! A program may embed a store, run a server in its process, or connect to remote servers. It gets the same type in
//! each case, so `db.put("a", "1").await` and all other calls work unchanged when the program moves from one form to
//! another. Without this type, the crate for each of these forms would need its own copy of the API.
//!
//! The methods are thin wrappers around `Client`. They keep the store open, report slow operations, and keep a
//! program's writes out of the servers' own records. `transact` has transactions, `keys` single reads and writes,
//! `stale` stale reads, `watch` watches and queues, and `leases` leases, distributed locks and elections.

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

/// The longest time for which `close` waits for the background work that removes the locks of transactions, and
/// releases dropped distributed locks.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A cluster's transactional keys: from `connect`, `Store::database` or `Server::database`.
///
/// [`transact`](Self::transact) runs a transaction. Each other read or write is a transaction of its own, with the same
/// errors, and sees all commits that have returned. Await a result on any executor, or [`wait`](Pending::wait) for it.
///
/// Make one for each process, and clone it: clones share their connections, and batch their requests for timestamps.
/// While a clone exists, a store or a server in this process stays open.
#[derive(Clone)]
pub struct Database {
    /// `None` if the store has no transactions. All operations then fail.
    parts: Option<Arc<DatabaseParts>>,
    closed: Option<Closed>,
    _owner: Arc<dyn Send + Sync>,
}

/// The components that a [`Database`] is made of.
pub struct DatabaseParts {
    /// The client. If there are leases, it must be the client that they use.
    pub client: Client,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// How long GC leaves old versions (`gc.life-time`).
    pub life_time: Duration,
    /// The key leases, if the store has them.
    pub leases: Option<Leases>,
    /// The task that revokes expired leases. Only an embedded store has it here.
    pub reaper: Option<Reaper>,
    /// The log to which the program's slow operations are reported.
    pub slow_log: Option<Arc<SlowLog>>,
}

impl Database {
    /// Creates a database. `owner` keeps the store or the connection open, and is dropped with the last clone.
    #[doc(hidden)]
    pub fn new(parts: Option<Arc<DatabaseParts>>, owner: Arc<dyn Send + Sync>) -> Self {
        Self { parts, closed: None, _owner: owner }
    }

    /// Returns the same database for a program that uses servers. It refuses writes to the prefixes under which the
    /// servers keep their own records (T39).
    #[doc(hidden)]
    #[must_use]
    pub fn sparing_records(self) -> Self {
        let closed = self.parts.as_ref().map(|parts| Closed::new(parts.client.lease_prefix()));
        Self { closed, ..self }
    }

    /// Waits until the cluster gives timestamps and serves a read, for at most `timeout`. Call this in a process that
    /// may start before the other members of its cluster.
    ///
    /// # Errors
    /// `Unreachable` if a new embedded cluster still lacks members; the error names them. Otherwise the error of the
    /// last try.
    pub fn ready(&self, timeout: Duration) -> TxnOperation<'static, ()> {
        let client = self.client();
        let parts = self.parts.clone();
        let read = async move {
            let client = client?;
            let began = client.host().now();
            let timestamp = client.with_timeout(timeout).timestamp().await?;
            let left = timeout.saturating_sub(client.host().now().since(began));
            // The batch get has no keys, so it needs no permission on any key.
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

    /// Waits up to a second until the finished transactions of this process have unlocked their keys, and its dropped
    /// distributed locks are released. If a process exits without this, other processes may have to wait some seconds
    /// for those keys and locks.
    ///
    /// Dropping the last clone of a connection does the same, and blocks meanwhile. The database stays usable after
    /// this call.
    pub fn close(&self) -> Pending<dyn Future<Output = ()> + Send> {
        let client = self.client();
        Pending(Box::pin(async move {
            let Ok(client) = client else { return };
            client.with_timeout(CLOSE_TIMEOUT).finish().await;
        }))
    }

    /// Sleeps, on any executor. In the simulator it takes simulated time, so a program needs no timer of its own.
    ///
    /// # Errors
    /// `Request` if the store has no transactions, or is closed before the end.
    pub fn sleep(&self, time: Duration) -> TxnOperation<'static, ()> {
        let client = self.client();
        Pending(Box::pin(async move {
            let executor = Arc::clone(client?.host().executor());
            let end = executor.now() + time;
            executor.sleep_until(end).await;
            // The timers of a closed store fire at once. Report that as an error, or a loop with this sleep would spin.
            if executor.now() < end { Err(Error::closed()) } else { Ok(()) }
        }))
    }

    #[doc(hidden)]
    pub fn client(&self) -> Result<Client, Error> {
        Ok(self.parts()?.client.clone())
    }

    /// Returns the client for the program's own writes, which refuses to write the servers' records.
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
