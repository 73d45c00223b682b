//! What a program sees of transactions: their configuration, and the store's [`Database`].

use std::sync::Arc;
use std::time::Duration;

use txn::{Database, Error as TxnError, GcStatus, Readable, Transaction};
use types::range::copied;

use crate::config::Config;
use crate::store::Store;

impl Config {
    /// Has the cluster serve [transactions](Store::database) in place of raw operations, for its whole life. All
    /// members must say it.
    ///
    /// The timestamps come from the cluster's coordinator, so this implies [`replicas`](Self::replicas): as many as the
    /// cluster has founders, up to 7, unless you give a number. [Split keys](Self::split_keys) are the plain keys of
    /// transactions.
    #[must_use]
    pub fn transactions(mut self) -> Self {
        self.transactions = true;
        self
    }

    /// How long the old versions of [transactions](Self::transactions) stay: from a second, ten minutes by default. A
    /// transaction that does not read for longer may fail. All members should have the same.
    #[must_use]
    pub fn life_time(mut self, life_time: Duration) -> Self {
        self.life_time = life_time;
        self
    }

    /// Lets this member keep the locks of `get_for_update` in its memory, for the regions that it leads. A lock then
    /// costs no write. But a crash or an election loses the lock, and its transaction may fail with a conflict. By
    /// default all locks are replicated.
    #[must_use]
    pub fn in_memory_locks(mut self, is_on: bool) -> Self {
        self.has_locks_in_memory = is_on;
        self
    }

    /// Lets the [transactions](Self::transactions) of this member use [leases](Database::lease),
    /// [locks](Database::lock) and [`put_for`](crate::Transaction::put_for). Their records are ordinary keys below
    /// `prefix`, so write nothing else there.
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
    /// Transactions, tables, watches, leases and queues. Without [`Config::transactions`], each call of the result
    /// fails. Like a clone of the store, it keeps the member open.
    pub fn database(&self) -> Database {
        Database::new(self.0.transactions.as_ref().map(|transactions| Arc::clone(&transactions.parts)), self.0.clone())
    }

    /// How far the collection of old versions has come, and why it is stuck, if it is. `None` without transactions.
    pub fn gc_status(&self) -> Option<GcStatus> {
        self.0.transactions.as_ref().map(|transactions| transactions.tasks.gc_status())
    }
}

impl Readable for Store {
    fn reader(&self) -> Result<Transaction, TxnError> {
        self.database().reader()
    }
}
