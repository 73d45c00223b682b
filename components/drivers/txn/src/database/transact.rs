//! The methods of `Database` that run or begin a transaction.

use std::pin::pin;

use layer::slow::logged;

use super::Database;
use crate::error::Error;
use crate::pending::{Pending, TxnOperation};
use crate::transaction::{Transaction, TxnOptions};

impl Database {
    /// Runs `body` in a serializable transaction, and commits if `body` succeeds. The keys may lie in any regions.
    ///
    /// After a conflict or a deadlock `body` runs again in a new transaction, until the timeout. So `body` should have
    /// no other effect. Inside `body`, use `.await` for the reads, even if the caller blocks on the result with
    /// [`wait`](Pending::wait).
    ///
    /// The transactions of one process queue for a hot key. While that queue moves, the wait may last up to twelve
    /// times the timeout.
    ///
    /// Write `async |txn|`, without `move`. The closure then borrows the variables around it, and the future is `Send`
    /// if they are `Sync`. It cannot change these variables: return a result instead.
    ///
    /// ```no_run
    /// # use {std::time::Duration, txn::api::{watch::*, *}};
    /// # async fn example(db: &Database, key: String) -> Result<(), TxnError> {
    /// let is_moved = db.transact(async |txn| {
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
    /// The error of `body`, or of the commit. After [`Undetermined`](Error::Undetermined) the transaction may be
    /// committed, now or later; after any other error it has no effect. A commit continues if its future is dropped. So
    /// if you put a timeout of your own around this call, treat its expiry as an unknown outcome too.
    pub fn transact<T, F, B>(&self, body: B) -> Pending<impl Future<Output = Result<T, Error>> + use<T, F, B>>
    where
        B: FnMut(Transaction) -> F,
        F: Future<Output = Result<T, Error>>,
    {
        self.transact_with(TxnOptions::default(), body)
    }

    /// [`transact`](Self::transact) with options, and with errors of the program's own type.
    ///
    /// # Errors
    /// The errors of `transact`.
    pub fn transact_with<T, E, F, B>(
        &self,
        options: TxnOptions,
        body: B,
    ) -> Pending<impl Future<Output = Result<T, E>> + use<T, E, F, B>>
    where
        B: FnMut(Transaction) -> F,
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let client = self.writer();
        let log = self.slow_log();
        Pending::new(Box::pin(async move {
            let client = client?;
            logged(log.as_deref(), "transact", &[], pin!(client.transact_with(options, body))).await
        }))
    }

    /// Begins a transaction, whose snapshot has all commits that have returned before. The caller commits it, and runs
    /// it again after a conflict. A dropped transaction is rolled back.
    ///
    /// # Errors
    /// `Request`, when the store has no transactions, or the coordinator gives no timestamp within the timeout.
    pub fn begin(&self, options: TxnOptions) -> TxnOperation<'static, Transaction> {
        let client = self.writer();
        Pending::new(Box::pin(async move { client?.begin(options).await }))
    }
}
