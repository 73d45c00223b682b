//! The single reads and writes of a `Database`. Each is a transaction of its own.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use layer::slow::logged;
use types::Ttl;
use types::range::copied;

use super::Database;
use crate::claims::leased;
use crate::pending::{Pending, TxnOperation};
use crate::scan::{Readable, Scan};
use crate::transaction::Transaction;
use crate::typed::IntoRange;

impl Database {
    /// Returns the value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> TxnOperation<'static, Option<Bytes>> {
        let txn = self.reader();
        let key = copied(key);
        let log = self.slow_log();
        Pending::new(async move { logged(log.as_deref(), "get", &key, txn?.get(&key)).await }.boxed())
    }

    /// Returns the values of several keys from one snapshot, in the order in which the keys are given.
    pub fn get_many(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> TxnOperation<'static, Vec<Option<Bytes>>> {
        let txn = self.reader();
        let keys: Vec<Bytes> = keys.into_iter().map(copied).collect();
        Pending(Box::pin(async move { txn?.get_many(keys).await }))
    }

    /// Returns about how long a key still lives, unless its lease is renewed. For a key of a table, pass
    /// `TABLE.key(…)`. An outage of the cluster does not count as time, so the key may live longer than this.
    pub fn ttl(&self, key: impl AsRef<[u8]>) -> TxnOperation<'static, Ttl> {
        let (client, leases) = (self.client(), self.key_leases());
        let key = copied(key);
        Pending(Box::pin(async move {
            let client = client?;
            let snapshot = client.snapshot(client.timestamp().await?);
            if let Ok(leases) = leases
                && let Some((_, lease)) = leased(&snapshot, vec![key.clone()]).await?.pop()
            {
                let left = leases.time_to_live(lease).await?.map_or(Duration::ZERO, |time| time.left);
                return Ok(Ttl::Left(left.max(Duration::from_millis(1))));
            }
            Ok(if snapshot.get(key).await?.is_some() { Ttl::Forever } else { Ttl::Absent })
        }))
    }

    /// Returns a scan of a [range](IntoRange) of bytes, or of a table. The whole scan reads one snapshot, which is
    /// taken at its first read.
    pub fn range<R: IntoRange>(&self, range: R) -> Scan<R::Key, R::Value> {
        Scan::new(self, range)
    }

    /// Sets the value of a key.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> TxnOperation<'static, ()> {
        let key = copied(key);
        let value = copied(value);
        self.write(move |txn| txn.put(&key, &value))
    }

    /// Sets the value of a key, and has the key [deleted after `ttl`](Transaction::put_for).
    pub fn put_for(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> TxnOperation<'static, ()> {
        let pair = (copied(key), copied(value));
        let body = move |txn: Transaction| {
            let (key, value) = pair.clone();
            async move { txn.put_for(key, value, ttl).await }
        };
        Pending(self.transact(body).boxed())
    }

    /// Deletes the keys of a range or a table of any size, in transactions of 512 keys. After an error a part may be
    /// gone, so call again. A key that is written meanwhile may stay. [`Transaction::delete_range`] is atomic.
    ///
    /// In a cluster of servers, the servers' own records are not deleted: those of leases and distributed locks, and
    /// the keys of the etcd gateway. In an embedded store the records of leases are deleted too, if they lie in the
    /// range, so its distributed locks end.
    pub fn delete_range(&self, range: impl IntoRange) -> TxnOperation<'static, ()> {
        let client = self.writer();
        let range = range.into_range().range;
        Pending(Box::pin(async move { client?.delete_range(range).await }))
    }

    /// Deletes a key.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> TxnOperation<'static, ()> {
        let key = copied(key);
        self.write(move |txn| txn.delete(&key))
    }

    /// [Adds](Transaction::add) to a counter.
    pub fn add(&self, key: impl AsRef<[u8]>, delta: i64) -> TxnOperation<'static, ()> {
        let key = copied(key);
        self.write(move |txn| txn.add(&key, delta))
    }

    fn write(&self, write: impl Fn(&Transaction) + Send + 'static) -> TxnOperation<'static, ()> {
        let body = move |txn: Transaction| {
            write(&txn);
            std::future::ready(Ok(()))
        };
        Pending::new(self.transact(body).boxed())
    }
}
