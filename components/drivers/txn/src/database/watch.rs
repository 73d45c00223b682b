//! The methods of `Database` for watches (change feeds), for the holds that keep their history from GC, and for job
//! queues.

use types::Timestamp;

use super::Database;
use crate::consumer::Consumer;
use crate::error::Error;
use crate::pending::{Pending, WatchOperation};
use crate::typed::IntoRange;
use crate::watch::{Hold, Start, Watch, WatchOptions};

impl Database {
    /// Opens a watch of a [range](IntoRange) or a table. The watch gives each put and delete exactly once, in the order
    /// of the commits of all processes. It waits while a region or the coordinator is unavailable.
    ///
    /// ```no_run
    /// # use {std::time::Duration, txn::api::{watch::*, *}};
    /// # async fn example(db: &Database, save: fn(&[u8])) -> Result<(), TxnError> {
    /// let mut watch = db.watch(KeyRange::prefix("jobs/"), Start::Now, WatchOptions::default()).await?;
    /// while let Some(batch) = watch.next().await {
    ///     let batch = batch?;
    ///     for change in &batch.changes {
    ///         println!("{:?} is now {:?}", change.key, change.value);
    ///     }
    ///     save(&batch.cursor.to_bytes()); // for Start::Resume, at any process
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Blocking code writes `for batch in db.watch(…).wait()?.wait()`. If this `Database` belongs to a store that is
    /// embedded in your program, the watch fails when your program closes that store. The watch does not keep it open.
    ///
    /// # Errors
    /// [`HistoryGone`](crate::watch::WatchError::HistoryGone) for a start that is older than `gc.life-time`, unless a
    /// [`Hold`] has kept its versions from GC; `OtherCluster` and `Invalid` for a wrong cursor or range. `Failed` when
    /// the cluster is not transactional, or the coordinator does not answer within the timeout.
    pub fn watch<R: IntoRange>(
        &self,
        range: R,
        start: Start,
        options: WatchOptions,
    ) -> WatchOperation<Watch<R::Key, R::Value>> {
        let source = self.parts().map(|parts| (parts.client.clone(), parts.cluster));
        let range = range.into_range();
        Pending(Box::pin(async move {
            let (client, cluster) = source?;
            Ok(Watch::new(client.watch(cluster, range.bytes().clone(), start, options).await?, &range))
        }))
    }

    /// Returns the receiving end of a job queue, whose jobs are the keys of a [range](IntoRange) or of a table. The
    /// call sends no request.
    ///
    /// # Errors
    /// `Request`, when the cluster is not transactional.
    pub fn consumer<R: IntoRange>(&self, range: R) -> Result<Consumer<R::Key, R::Value>, Error> {
        Ok(self.writer()?.consumer(self.parts()?.cluster, range))
    }

    /// Sets a hold at `at`, or moves it there. A hold keeps old versions from GC, so a cursor with this
    /// [timestamp](crate::watch::Cursor::timestamp) or a later one can resume until the hold ends.
    /// [`WatchOptions::hold`](field@WatchOptions::hold) does this for you.
    ///
    /// # Errors
    /// `HistoryGone` if GC has already passed `at`; `Invalid` for a bad name or TTL; `Failed` as for
    /// [`watch`](Self::watch).
    pub fn set_hold(&self, hold: Hold, at: Timestamp) -> WatchOperation<()> {
        let client = self.client();
        Pending::new(Box::pin(async move { client?.set_hold(&hold, at).await }))
    }

    /// Ends a hold, if it exists. Drop a watch with this hold first: it would end with `HoldRemoved`, or in an
    /// embedded store set the hold again.
    ///
    /// # Errors
    /// `Invalid` for a bad name; `Failed` as for [`watch`](Self::watch).
    pub fn remove_hold(&self, name: &str) -> WatchOperation<()> {
        let client = self.client();
        let name = name.to_owned();
        Pending::new(Box::pin(async move { client?.remove_hold(&name).await }))
    }
}
