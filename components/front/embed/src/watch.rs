//! Watches of transactional keys: see [`Store::watch`].

pub use txn::watch::{
    Batch, Change, Cursor, Hold, Limits, Order, Previous, Stall, Start, TypedWatch, Watch, WatchError, WatchHandle,
    WatchOperation, WatchOptions, WatchStatus,
};
use txn::{IntoRange, Pending};
use types::{KeyRange, Timestamp};

use crate::store::Store;

impl Store {
    /// Opens a watch of a range of [transactional](crate::Config::transactions) keys. The watch gives each put and
    /// delete exactly once, in the order of the commits, whichever member has made them. It waits while a region or the
    /// coordinator is unavailable.
    ///
    /// ```no_run
    /// use embed::watch::{Start, WatchError, WatchOptions};
    /// # use types::KeyRange;
    ///
    /// # async fn example(store: &embed::Store, save: fn(&[u8])) -> Result<(), WatchError> {
    /// let mut watch = store.watch(KeyRange::prefix("jobs/"), Start::Now, WatchOptions::default()).await?;
    /// while let Some(batch) = watch.next().await {
    ///     let batch = batch?;
    ///     for change in &batch.changes {
    ///         println!("{:?} is now {:?}", change.key, change.value);
    ///     }
    ///     save(&batch.cursor.to_bytes()); // for Start::Resume, at any member
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A thread writes `for batch in store.watch(…).wait()?.wait()`. A watch does not keep its store open, and fails
    /// when it closes.
    ///
    /// # Errors
    /// [`HistoryGone`](WatchError::HistoryGone) for a start that is older than the [life
    /// time](crate::Config::life_time) and has no [`Hold`]; `OtherCluster` and `Invalid` for a wrong cursor or range.
    /// `Failed` when the store has no transactions, or the coordinator does not answer within the
    /// [timeout](crate::Config::timeout).
    pub fn watch(&self, range: impl Into<KeyRange>, start: Start, options: WatchOptions) -> WatchOperation<Watch> {
        let client = self.client();
        let cluster = self.handle().ident().cluster;
        let range = range.into();
        Pending::new(futures::FutureExt::boxed(async move { client?.watch(cluster, range, start, options).await }))
    }

    /// [`watch`](Self::watch) for a [table](crate::Table), or for a prefix or range of it. The changes have the table's
    /// types.
    ///
    /// # Errors
    /// The same.
    pub fn watch_table<R: IntoRange>(
        &self,
        range: R,
        start: Start,
        options: WatchOptions,
    ) -> WatchOperation<TypedWatch<R::Key, R::Value>> {
        let range = range.into_range();
        let watch = self.watch(range.bytes().clone(), start, options);
        Pending::new(futures::FutureExt::boxed(async move { Ok(TypedWatch::new(watch.await?, &range)) }))
    }

    /// Sets or moves a hold. A cursor with this [timestamp](Cursor::timestamp) or a later one then resumes until the
    /// hold ends. [`WatchOptions::hold`](field@WatchOptions::hold) does this for you.
    ///
    /// # Errors
    /// `HistoryGone` if the hold comes too late; `Invalid`; `Failed` as for [`watch`](Self::watch).
    pub fn set_hold(&self, hold: Hold, at: Timestamp) -> WatchOperation<()> {
        let client = self.client();
        Pending::new(futures::FutureExt::boxed(async move { client?.set_hold(&hold, at).await }))
    }

    /// Ends a hold, if it exists. A watch with this hold sets it again, so drop the watch first.
    ///
    /// # Errors
    /// `Invalid`; `Failed` as for [`watch`](Self::watch).
    pub fn remove_hold(&self, name: &str) -> WatchOperation<()> {
        let client = self.client();
        let name = name.to_owned();
        Pending::new(futures::FutureExt::boxed(async move { client?.remove_hold(&name).await }))
    }
}
