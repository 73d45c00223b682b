//! Workers that wait for the keys of a range, and take them one by one (T36).

mod lookout;

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use futures::lock::Mutex;
use types::ClusterId;

use self::lookout::{Lookout, Source};
use crate::client::Client;
use crate::error::Error;
use crate::pending::Pending;
use crate::transaction::Transaction;
use crate::typed::{Codec, IntoRange, TypedRange};

/// Hands the keys of a range to workers: the receiving end of a queue. Consumers of one range may run at all members.
///
/// Give a clone to each worker of a process. Clones share one watch, and a new key wakes only one of them.
pub struct Consumer<K = Bytes, V = Bytes> {
    shared: Arc<Shared>,
    codec: Codec<K, V>,
}

struct Shared {
    source: Source,
    /// One caller looks for a key, and the other ones wait for this mutex.
    lookout: Mutex<Lookout>,
}

impl Client {
    /// A consumer of a range of the cluster with this id. Sends nothing.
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
    /// [`Error::Undetermined`]. So reserve the key, and revoke the lease in these two cases: the key then comes back.
    ///
    /// # Errors
    /// Those of `transact`. [`Error::Undecodable`] names a key that stays in the range. The next calls pass that key,
    /// and try it again when no such key has come for ten seconds.
    pub fn take<T, F, B>(&self, body: B) -> Pending<impl Future<Output = Result<T, Error>> + use<K, V, T, F, B>>
    where
        B: FnMut(Transaction, K, V) -> F,
        F: Future<Output = Result<T, Error>>,
    {
        self.take_with(body)
    }

    /// [`take`](Self::take) with errors of the program's own type.
    ///
    /// # Errors
    /// The same.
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
                let mut found = Some(shared.lookout.lock().await.wait(&shared.source).await?);
                // The timeout for conflicts begins after the wait.
                let mut retry = shared.source.client.cluster().retry();
                while let Some((txn, pair)) = found {
                    let result = match codec.pair(pair.clone()).inspect_err(|_| shared.source.note_undecodable(&pair.0))
                    {
                        Ok((key, value)) => body(txn.clone(), key, value).await,
                        Err(error) => Err(E::from(error)),
                    };
                    match txn.conclude(result).await {
                        ControlFlow::Break(result) => return result,
                        ControlFlow::Continue(conflict) => retry.pause_or(conflict).await?,
                    }
                    // Beside the lookout: a rollback shows in no watch.
                    found = shared.source.look().await.ok().and_then(ControlFlow::break_value);
                }
            }
        }))
    }

    /// How many transactions this consumer and its clones have begun, also those that have found no key.
    pub fn runs(&self) -> u64 {
        self.shared.source.looks()
    }
}

impl<K, V> Clone for Consumer<K, V> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), codec: self.codec }
    }
}
