//! A job queue over a key range: workers wait for the keys of the range, and take them one by one (T36).
//!
//! For example, a producer puts `jobs/17`, and sixteen workers in three processes wait in `take`. One of them locks the
//! key, runs its closure, and deletes the key in the same transaction. Without this code, idle workers would have to
//! poll the range, and each new job would wake all of them.
//!
//! A *look* is a new transaction that scans the range, skips the locked keys, and locks the first free one, like SQL's
//! `SELECT … FOR UPDATE SKIP LOCKED`. In each process, one task at a time looks for the waiting workers. `lookout`
//! decides when to look, with the help of a watch. `failures` remembers the keys whose jobs have failed, so that a bad
//! job does not block the later ones.

mod failures;
mod lookout;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::lock::Mutex;
use layer::unless;
use types::ClusterId;

use self::lookout::{Found, Lookout, Source};
use crate::client::Client;
use crate::error::Error;
use crate::pending::Pending;
use crate::transaction::Transaction;
use crate::typed::{Codec, IntoRange, TypedRange};

/// How long a key that was found for a caller stays locked until that caller polls its future. After this time the key
/// is released.
const PICKUP: Duration = Duration::from_millis(500);

/// Hands the keys of a range to workers: the receiving end of a queue. Consumers of one range may run in any number of
/// processes.
///
/// Give a clone to each worker of a process. Clones share one watch, and a new key wakes only one of them.
pub struct Consumer<K = Bytes, V = Bytes> {
    shared: Arc<Shared>,
    codec: Codec<K, V>,
}

struct Shared {
    source: Source,
    /// Each waiting caller has a task. The task that holds this mutex looks for a key, and the others wait.
    lookout: Mutex<Lookout>,
}

/// A key that a worker is processing. Unless `has_failed` is cleared, the drop notes a failure of the key. So a panic
/// or a timeout counts as a failure too.
struct Attempt<'a> {
    source: &'a Source,
    key: Bytes,
    has_failed: bool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if self.has_failed {
            self.source.failures.lock().note(&self.key, self.source.client.host().now());
        }
    }
}

impl Shared {
    /// Waits until a look finds a key. Returns `None` if the caller has polled too late, and the key was released
    /// again.
    ///
    /// A spawned task does the waiting, and releases a key that the caller does not pick up. So a caller whose future
    /// is not polled holds neither the mutex `lookout` nor a key (T38).
    async fn wait(self: &Arc<Self>) -> Result<Option<Found>, Error> {
        let (_waiting, mut left) = oneshot::channel::<()>();
        let (tell, told) = oneshot::channel();
        let shared = Arc::clone(self);
        self.source.client.host().spawn(async move {
            let wait = async { shared.lookout.lock().await.wait(&shared.source).await };
            let Some(result) = unless(&mut left, wait).await else { return };
            let offer = result.map(|found| Arc::new(parking_lot::Mutex::new(Some(found))));
            let _ = tell.send(offer.as_ref().map(Arc::downgrade).map_err(Error::clone));
            let host = shared.source.client.host();
            host.before(host.now() + PICKUP, left).await;
        });
        let offer = told.await.map_err(|_| Error::closed())??;
        Ok(offer.upgrade().and_then(|offer| offer.lock().take()))
    }
}

impl Client {
    /// Returns a consumer of a range. `cluster` is the id of the client's cluster. Sends no request.
    pub fn consumer<R: IntoRange>(&self, cluster: ClusterId, range: R) -> Consumer<R::Key, R::Value> {
        let TypedRange { range, codec } = range.into_range();
        let source = Source::new(self.clone(), cluster, range);
        Consumer { shared: Arc::new(Shared { source, lookout: Mutex::default() }), codec }
    }
}

impl<K, V> Consumer<K, V> {
    /// Waits until the range has a key that no transaction holds, and [locks](crate::Scan::skip_locked) the first such
    /// key. Then runs `body` in that transaction, and commits as `transact` does. `body` should delete or
    /// [reserve](Transaction::reserve) the key.
    ///
    /// A key that stays in the range is handed out again, as a rule within a second: also after a rollback, and after
    /// the lock of a dead process has expired. The wait has no timeout, and lasts through outages. To give up, drop the
    /// future.
    ///
    /// A commit goes on if the future is dropped during it. The key may then be gone without a result, as after
    /// [`Error::Undetermined`]. To lose no job, let `body` reserve the key under a lease instead of deleting it, and
    /// revoke that lease in these two cases. The end of the lease puts the key back.
    ///
    /// # Errors
    /// The errors of `transact`, and [`Error::Undecodable`]. The key then stays in the range. This consumer skips it
    /// for half a second, and after each further failure twice as long, up to a minute. So later keys go first. A panic
    /// of `body`, and a future that is dropped during `body`, count as failures too.
    pub fn take<T, F, B>(&self, body: B) -> Pending<impl Future<Output = Result<T, Error>> + use<K, V, T, F, B>>
    where
        B: FnMut(Transaction, K, V) -> F,
        F: Future<Output = Result<T, Error>>,
    {
        self.take_with(body)
    }

    /// Like [`take`](Self::take), with errors of the program's own type.
    ///
    /// # Errors
    /// The errors of `take`, and those of `body`.
    pub fn take_with<T, E, F, B>(
        &self,
        mut body: B,
    ) -> Pending<impl Future<Output = Result<T, E>> + use<K, V, T, E, F, B>>
    where
        B: FnMut(Transaction, K, V) -> F,
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let Self { shared, codec } = self.clone();
        Pending(Box::pin(async move {
            loop {
                let look = || async { shared.source.look().await.ok().and_then(ControlFlow::break_value) };
                // If the caller came too late for the task's key, it looks by itself. Otherwise a caller that is always
                // polled late would never get a key.
                let mut found = match shared.wait().await? {
                    None => look().await,
                    found => found,
                };
                // The timeout for conflicts begins after the wait.
                let mut retry = shared.source.client.cluster().retry();
                while let Some((txn, pair)) = found {
                    let mut attempt = Attempt { source: &shared.source, key: pair.0.clone(), has_failed: true };
                    let result = match codec.pair(pair) {
                        Ok((key, value)) => body(txn.clone(), key, value).await,
                        Err(error) => Err(E::from(error)),
                    };
                    match txn.conclude(result).await {
                        ControlFlow::Break(Ok(done)) => {
                            attempt.has_failed = false;
                            shared.source.failures.lock().forget(&attempt.key);
                            return Ok(done);
                        }
                        ControlFlow::Break(failure) => return failure,
                        ControlFlow::Continue(conflict) => retry.pause_or(conflict).await?,
                    }
                    attempt.has_failed = false;
                    // After a conflict, look again at once, and do not wait for the watch. The rollback has freed the
                    // key, but no watch shows a rollback.
                    found = look().await;
                }
            }
        }))
    }

    /// Returns how many transactions this consumer and its clones have begun, including those that have found no key.
    pub fn runs(&self) -> u64 {
        self.shared.source.looks()
    }
}

impl<K, V> Clone for Consumer<K, V> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), codec: self.codec }
    }
}
