//! What a program sees of transactions: their configuration, and how they begin.

use std::time::Duration;

use txn::{Client, Error as TxnError, GcStatus, Pending, Transaction, TxnOperation, TxnOptions};
use types::RequestError;

use crate::config::Config;
use crate::store::Store;

impl Config {
    /// Has the cluster serve [transactions](Store::transact) in place of raw operations, for its whole life. All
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
}

impl Store {
    /// Runs `body` in a serializable transaction, and commits if `body` succeeds. The keys may lie in any regions.
    ///
    /// After a conflict or a deadlock `body` runs again in a new transaction, until the [timeout](Config::timeout). So
    /// `body` should have no other effect. It awaits its reads, also when the caller [waits](Pending::wait).
    ///
    /// Write `async |txn|`, without `move`. The closure then borrows the variables around it, and the future is `Send`
    /// if they are `Sync`. It cannot change these variables: return a result instead.
    ///
    /// ```no_run
    /// # fn example(store: &embed::Store, key: String) -> Result<(), embed::TxnError> {
    /// let is_moved = store.transact(async |txn| {
    ///     let Some(letter) = txn.get(&key).await? else { return Ok(false) };
    ///     txn.delete(&key);
    ///     txn.put("archive/7", letter);
    ///     Ok(true)
    /// }).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `body`, or of the commit. After [`Undetermined`](TxnError::Undetermined) the transaction may be
    /// committed, now or later; after any other error it has no effect.
    pub fn transact<T, F, B>(&self, body: B) -> Pending<impl Future<Output = Result<T, TxnError>> + use<T, F, B>>
    where
        B: FnMut(Transaction) -> F,
        F: Future<Output = Result<T, TxnError>>,
    {
        self.transact_with(TxnOptions::default(), body)
    }

    /// [`transact`](Self::transact) with options, and with errors of the program's own type.
    ///
    /// # Errors
    /// The same.
    pub fn transact_with<T, E, F, B>(
        &self,
        options: TxnOptions,
        body: B,
    ) -> Pending<impl Future<Output = Result<T, E>> + use<T, E, F, B>>
    where
        B: FnMut(Transaction) -> F,
        F: Future<Output = Result<T, E>>,
        E: From<TxnError>,
    {
        let client = self.client();
        Pending::new(Box::pin(async move { client?.transact_with(options, body).await }))
    }

    /// Begins a transaction, whose snapshot has all commits that have returned before. The caller commits it, and runs
    /// it again after a conflict. A dropped transaction is rolled back.
    ///
    /// # Errors
    /// `Request`, when the store has no [transactions](Config::transactions), or the coordinator gives no timestamp
    /// within the timeout.
    pub fn begin(&self, options: TxnOptions) -> TxnOperation<'static, Transaction> {
        let client = self.client();
        Pending::new(futures::FutureExt::boxed(async move { client?.begin(options).await }))
    }

    /// How far the collection of old versions has come, and why it is stuck, if it is. `None` without transactions.
    pub fn gc_status(&self) -> Option<GcStatus> {
        self.0.transactions.as_ref().map(|transactions| transactions.tasks.gc_status())
    }

    pub(crate) fn client(&self) -> Result<Client, TxnError> {
        let client = self.0.transactions.as_ref().map(|transactions| transactions.client.clone());
        client.ok_or_else(|| {
            let reason = "the store has no transactions: create its cluster with Config::transactions".to_owned();
            RequestError::Invalid { reason }.into()
        })
    }
}
