//! The scans that programs use. A scan reads plain bytes or a table, from a transaction, a snapshot or the newest data.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt, TryFutureExt, TryStreamExt};

use crate::client::Client;
use crate::cluster::Direction;
use crate::error::Error;
use crate::pending::{Pending, TxnOperation};
use crate::snapshot::Snapshot;
use crate::transaction::{Cursor, Isolation, Plan, Transaction, TxnOptions};
use crate::typed::{Codec, IntoRange, TypedRange};

/// Where a [table](crate::table::Table) can be read: in a transaction, in a snapshot, or in a database, which gives the
/// newest data.
pub trait Readable {
    #[doc(hidden)]
    const CAN_LOCK: bool = false;

    /// Returns the transaction through which to read. A snapshot or a database returns a new one that never writes.
    #[doc(hidden)]
    fn reader(&self) -> Result<Transaction, Error>;
}

impl<R: Readable> Readable for &R {
    const CAN_LOCK: bool = R::CAN_LOCK;

    fn reader(&self) -> Result<Transaction, Error> {
        R::reader(self)
    }
}

impl Readable for Transaction {
    const CAN_LOCK: bool = true;

    fn reader(&self) -> Result<Transaction, Error> {
        Ok(self.clone())
    }
}

impl Readable for Snapshot {
    fn reader(&self) -> Result<Transaction, Error> {
        let options = TxnOptions { replica_reads: self.is_at_replica, ..only_reads() };
        Ok(Transaction::new(self.cluster.clone(), options, Some(self.timestamp())))
    }
}

impl Readable for Client {
    fn reader(&self) -> Result<Transaction, Error> {
        Ok(Transaction::new(self.cluster().clone(), only_reads(), None))
    }
}

/// Returns the options of a read-only transaction. With snapshot isolation, it needs no memory for a read set.
fn only_reads() -> TxnOptions {
    TxnOptions { isolation: Isolation::Snapshot, ..TxnOptions::default() }
}

impl Transaction {
    /// Returns a scan of a [range](IntoRange) of bytes, or of a table. The scan sees the transaction's own writes, also
    /// those that are made during the scan. The commit checks for conflicts only in the part of the range that the scan
    /// has returned.
    pub fn range<R: IntoRange>(&self, range: R) -> Scan<R::Key, R::Value> {
        Scan::new(self, range)
    }

    /// Deletes the keys of a range or a table, as part of this transaction. It reads the keys first, so the range
    /// counts as read. The servers' own records, such as those of leases, are not deleted.
    ///
    /// # Errors
    /// Those of a read. No key is deleted then.
    pub fn delete_range(&self, range: impl IntoRange) -> TxnOperation<'_, ()> {
        let keys = self.range(range.into_range().range).key_only().all();
        let delete = |keys: Vec<(Bytes, ())>| {
            keys.into_iter().filter(|(key, ())| !self.is_closed(key)).for_each(|(key, ())| self.delete(key));
        };
        Pending(keys.map_ok(delete).boxed())
    }
}

/// The keys and values of a range, in the order of the keys. A scan reads page by page, for as long as its caller does.
///
/// Its errors are those of a read, and [`Error::Undecodable`] in a table.
#[must_use = "a scan does nothing without `stream`, `iter`, `first`, `all` or `count`"]
pub struct Scan<K = Bytes, V = Bytes> {
    txn: Result<Transaction, Error>,
    can_lock: bool,
    plan: Plan,
    codec: Codec<K, V>,
}

impl<K: Send + 'static, V: Send + 'static> Scan<K, V> {
    #[doc(hidden)]
    pub fn new<S: Readable>(source: &S, range: impl IntoRange<Key = K, Value = V>) -> Self {
        let TypedRange { range, codec } = range.into_range();
        Self { txn: source.reader(), can_lock: S::CAN_LOCK, plan: Plan::new(range), codec }
    }

    /// Makes the scan go from the last key to the first.
    pub fn reverse(mut self) -> Self {
        self.plan.direction = Direction::Backward;
        self
    }

    /// Ends the scan after at most `limit` keys.
    pub fn limit(mut self, limit: usize) -> Self {
        self.plan.limit = limit;
        self
    }

    /// Leaves the values out.
    pub fn key_only(self) -> Scan<K, ()> {
        let codec = Codec { table: self.codec.table, is_plain: false, key: self.codec.key, value: |_, _, _| Ok(()) };
        Scan { txn: self.txn, can_lock: self.can_lock, plan: Plan { keys_only: true, ..self.plan }, codec }
    }

    /// Locks each key that the scan gives, and skips the keys that other transactions hold: SQL's
    /// `FOR UPDATE SKIP LOCKED`.
    ///
    /// Each key comes with its *newest* value, as from [`get_for_update`](Transaction::get_for_update), and has the
    /// same guarantees. The range does not count as read: keys that were skipped, or that are put later, cause no
    /// conflict. So an empty result does not prove an empty range. A [`Consumer`](crate::Consumer) waits until it can
    /// lock a key.
    ///
    /// Outside of a transaction the scan fails. A failed lock ends the transaction, and so does a scan that is dropped
    /// during a lock.
    pub fn skip_locked(mut self) -> Self {
        self.plan.skips_locked = true;
        if !self.can_lock {
            self.txn = Err(Error::invalid("only a transaction can hold locks: call skip_locked inside of transact"));
        }
        self
    }

    /// Returns all keys and values as a stream, for asynchronous code. Any error but [`Error::Undecodable`] ends the
    /// stream.
    pub fn stream(self) -> ScanStream<K, V> {
        let pairs = stream::try_unfold(self.txn.map(|txn| Cursor::new(txn, self.plan)), next_pair);
        ScanStream { pairs: Some(pairs.boxed()), codec: self.codec }
    }

    /// Returns all keys and values as an iterator that blocks its thread. Any error but [`Error::Undecodable`] ends the
    /// iterator.
    ///
    /// # Panics
    /// The iterator panics where [`wait`](Pending::wait) does, such as in the closure of `transact`.
    pub fn iter(self) -> impl Iterator<Item = Result<(K, V), Error>> + Send {
        futures::executor::block_on_stream(self.stream())
    }

    /// Returns the first key and its value.
    pub fn first(self) -> TxnOperation<'static, Option<(K, V)>> {
        let limit = self.plan.limit.min(1);
        let mut stream = self.limit(limit).stream();
        Pending(async move { stream.next().await.transpose() }.boxed())
    }

    /// Returns the number of keys. Outside of a transaction and without a limit, the stores do the counting, and send
    /// no keys.
    pub fn count(self) -> TxnOperation<'static, u64> {
        Pending(Box::pin(async move {
            if !self.can_lock && self.plan.limit == usize::MAX {
                return self.txn?.snapshot().await?.count(self.plan.range).await;
            }
            let mut cursor = Cursor::new(self.txn?, Plan { keys_only: true, ..self.plan });
            let mut count = 0;
            while cursor.next().await?.is_some() {
                count += 1;
            }
            Ok(count)
        }))
    }

    /// Returns all keys and values at once.
    pub fn all(self) -> TxnOperation<'static, Vec<(K, V)>> {
        Pending(self.stream().try_collect::<Vec<_>>().boxed())
    }
}

type Unfolded = Result<Cursor, Error>;

async fn next_pair(cursor: Unfolded) -> Result<Option<((Bytes, Bytes), Unfolded)>, Error> {
    let mut cursor = cursor?;
    let pair = cursor.next().await?;
    Ok(pair.map(|pair| (pair, Ok(cursor))))
}

/// The items of a [`Scan`]. It is a `Stream` of the crate `futures`, on any runtime.
#[must_use = "a stream does nothing until it is read"]
pub struct ScanStream<K = Bytes, V = Bytes> {
    /// The stored pairs. `None` after the scan has ended.
    pairs: Option<BoxStream<'static, Result<(Bytes, Bytes), Error>>>,
    codec: Codec<K, V>,
}

impl<K, V> ScanStream<K, V> {
    /// Returns the next key and its value, or `None` after the last one and after a failed read. The scan continues
    /// after a pair that does not decode. Dropping the future loses no item.
    pub async fn next(&mut self) -> Option<Result<(K, V), Error>> {
        StreamExt::next(self).await
    }
}

impl<K, V> Stream for ScanStream<K, V> {
    type Item = Result<(K, V), Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(pairs) = &mut self.pairs else { return Poll::Ready(None) };
        let pair = ready!(pairs.poll_next_unpin(context));
        if !matches!(pair, Some(Ok(_))) {
            self.pairs = None;
        }
        Poll::Ready(pair.map(|pair| self.codec.pair(pair?)))
    }
}
