//! Stale reads: snapshots at a slightly old timestamp, which a local follower can serve without contacting its leader.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use types::Timestamp;
use types::range::copied;

use super::Database;
use crate::error::Error;
use crate::pending::{Pending, TxnOperation};
use crate::scan::{Readable, Scan};
use crate::snapshot::Snapshot;
use crate::transaction::Transaction;
use crate::typed::IntoRange;

/// The data of a transactional cluster at one recent timestamp, from [`Database::stale_snapshot`].
///
/// A read goes to the replica in this process, and to the leader only if there is no such replica, or if it cannot
/// serve. Each result is a future, with [`wait`](Pending::wait) for blocking callers. The errors are those of a
/// [`Transaction`]'s reads.
#[derive(Clone)]
pub struct StaleSnapshot(Snapshot);

impl Database {
    /// Returns a snapshot that may lack the commits of the last `max_age`, but no older commit. It never shows a part
    /// of a transaction.
    ///
    /// Snapshots share their timestamp for `max_age`, but at most for half of `gc.life-time`. In that time the store
    /// contacts the coordinator once, and the leader of each region that is read once. All other reads send no message,
    /// unless they meet a lock. With [`Duration::ZERO`] the snapshot has all commits that have returned.
    ///
    /// ```no_run
    /// # use {std::time::Duration, txn::api::{watch::*, *}};
    /// # async fn example(db: &Database) -> Result<(), TxnError> {
    /// let snapshot = db.stale_snapshot(std::time::Duration::from_secs(5)).wait()?;
    /// let price = snapshot.get("price/7").wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `Request`, when the store has no transactions, or the coordinator gives no timestamp within the timeout.
    pub fn stale_snapshot(&self, max_age: Duration) -> TxnOperation<'static, StaleSnapshot> {
        let client = self.client();
        let max_age = self.parts().map_or(max_age, |parts| max_age.min(parts.life_time / 2));
        Pending::new(async move { client?.stale_snapshot(max_age).await.map(StaleSnapshot) }.boxed())
    }
}

impl StaleSnapshot {
    /// Returns the snapshot's timestamp. The snapshot includes the transactions that committed at or before it.
    pub fn timestamp(&self) -> Timestamp {
        self.0.timestamp()
    }

    /// Returns the value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> TxnOperation<'_, Option<Bytes>> {
        Pending::new(self.0.get(copied(key)).boxed())
    }

    /// Returns the values of several keys, in the order in which the keys are given.
    pub fn get_many(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> TxnOperation<'_, Vec<Option<Bytes>>> {
        let keys: Vec<Bytes> = keys.into_iter().map(copied).collect();
        Pending::new(self.0.batch_get(keys).boxed())
    }

    #[doc(hidden)]
    pub fn batch_get(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> TxnOperation<'_, Vec<Option<Bytes>>> {
        self.get_many(keys)
    }

    /// Returns a scan of a [range](IntoRange) of bytes, or of a table.
    pub fn range<R: IntoRange>(&self, range: R) -> Scan<R::Key, R::Value> {
        Scan::new(self, range)
    }
}

impl Readable for StaleSnapshot {
    fn reader(&self) -> Result<Transaction, Error> {
        self.0.reader()
    }
}
