//! The calls of version 0.1, for owned keys. Released programs use them, so they stay; the documentation teaches
//! `raw()` and `database()`. At a transactional store, `get`, `put`, `delete` and `scan` are transactions.

use bytes::Bytes;
use node::Error;
use node::route::{Operation, ScanOptions, Swap, WriteBatch};
use node::serve::request::Pair;
use txn::{Error as TxnError, TxnOperation};
use types::{ColumnFamily, KeyRange, RequestError};

use crate::store::Store;

impl Store {
    /// Sets a key's value in column family `default`.
    #[doc(hidden)]
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Operation<()> {
        if self.has_transactions() {
            return as_operation(self.kv().put(key.into(), value.into()));
        }
        self.0.node.writer().put(key, value)
    }

    /// Removes a key from column family `default`.
    #[doc(hidden)]
    pub fn delete(&self, key: impl Into<Bytes>) -> Operation<()> {
        if self.has_transactions() {
            return as_operation(self.kv().delete(key.into()));
        }
        self.0.node.writer().delete(key)
    }

    /// The value of a key of column family `default`. For a borrowed key, use [`raw`](Self::raw).
    #[doc(hidden)]
    pub fn get(&self, key: impl Into<Bytes>) -> Operation<Option<Bytes>> {
        if self.has_transactions() {
            return as_operation(self.kv().get(key.into()));
        }
        self.get_from(ColumnFamily::Default, key)
    }

    /// The value of a key.
    #[doc(hidden)]
    pub fn get_from(&self, family: ColumnFamily, key: impl Into<Bytes>) -> Operation<Option<Bytes>> {
        self.0.node.reader().get_from(family, key)
    }

    /// Applies a batch atomically. All of its keys must lie in one region: see [`Config::keep_together`].
    #[doc(hidden)]
    pub fn batch(&self, batch: WriteBatch) -> Operation<()> {
        self.0.node.writer().batch(batch)
    }

    /// Sets a key to `value` (`None`: removes it) if its value is `expected` (`None`: if there is none).
    #[doc(hidden)]
    pub fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: Option<Bytes>,
    ) -> Operation<Swap> {
        self.0.node.writer().compare_and_swap(key, expected, value)
    }

    /// The first pairs of a range in order, region by region: each region's part is linearizable by itself. The result
    /// ends at the limit of the options; [`RawKv::scan`](crate::RawKv::scan) goes on, or says that more follows.
    #[doc(hidden)]
    pub fn scan(&self, range: KeyRange, options: ScanOptions) -> Operation<Vec<Pair>> {
        if self.has_transactions() && options.family == ColumnFamily::Default {
            let scan = self.kv().range(range).limit(options.limit);
            let pairs = as_operation(if options.reverse { scan.reverse() } else { scan }.all());
            let shown = move |(key, value)| (key, if options.key_only { Bytes::new() } else { value });
            return Operation::new(async move { Ok(pairs.await?.into_iter().map(shown).collect()) });
        }
        self.0.node.reader().scan(range, options)
    }

    /// Removes the keys of a range, region by region: each region's part is atomic by itself.
    #[doc(hidden)]
    pub fn delete_range(&self, family: ColumnFamily, range: KeyRange) -> Operation<()> {
        self.0.node.writer().delete_range(family, range)
    }

    fn has_transactions(&self) -> bool {
        self.0.transactions.is_some()
    }
}

/// A transaction as one of these calls, which have the errors of raw operations.
fn as_operation<T: 'static>(work: TxnOperation<'static, T>) -> Operation<T> {
    let convert = |error| match error {
        TxnError::Undetermined { reason } => Error::Undetermined(reason),
        TxnError::Request(RequestError::DiskFull { stores, .. }) => Error::DiskFull { stores },
        TxnError::Request(error) if !error.is_retryable() => Error::Refused(error),
        TxnError::Aborted { reason } => Error::Refused(RequestError::Invalid { reason }),
        last => Error::TimedOut { last: last.to_string() },
    };
    Operation::new(async move { work.await.map_err(convert) })
}
