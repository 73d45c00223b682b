//! Single reads and writes of a transactional store, each a transaction of its own.

use bytes::Bytes;
use futures::FutureExt;
use txn::{Consumer, Error as TxnError, IntoRange, Pending, Readable, Scan, Transaction, TxnOperation};
use types::range::copied;

use crate::store::Store;

impl Store {
    /// Single reads and writes of a cluster with [transactions](crate::Config::transactions).
    ///
    /// ```no_run
    /// # fn example(store: &embed::Store) -> Result<(), embed::TxnError> {
    /// store.kv().put("fruit", "apple").wait()?;
    /// for pair in store.kv().range("a".."g").iter() {
    ///     let (key, value) = pair?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn kv(&self) -> Kv {
        Kv(self.clone())
    }

    /// The receiving end of a queue, whose jobs are the keys of a [range](IntoRange) or of a [table](crate::Table).
    /// Sends nothing.
    ///
    /// # Errors
    /// `Request`, when the store has no [transactions](crate::Config::transactions).
    pub fn consumer<R: IntoRange>(&self, range: R) -> Result<Consumer<R::Key, R::Value>, TxnError> {
        Ok(self.client()?.consumer(self.handle().ident().cluster, range))
    }
}

/// The keys of a transactional store. Each call is a transaction of its own, with the errors of [`Store::transact`],
/// and sees all commits that have returned. Keys and values are any bytes, and are copied. Like a clone of the
/// [`Store`], this keeps the member open.
#[derive(Clone, Debug)]
pub struct Kv(Store);

impl Kv {
    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> TxnOperation<'static, Option<Bytes>> {
        let txn = self.reader();
        let key = copied(key);
        Pending::new(async move { txn?.get(key).await }.boxed())
    }

    /// A scan of a [range](IntoRange) of bytes, or of a table. It shows one moment: that of its first read.
    pub fn range<R: IntoRange>(&self, range: R) -> Scan<R::Key, R::Value> {
        Scan::new(self, range)
    }

    /// Sets the value of a key.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> TxnOperation<'static, ()> {
        let key = copied(key);
        let value = copied(value);
        self.write(move |txn| txn.put(&key, &value))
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
        Pending::new(self.0.transact(body).boxed())
    }
}

impl Readable for Kv {
    fn reader(&self) -> Result<Transaction, TxnError> {
        self.0.reader()
    }
}

impl Readable for Store {
    fn reader(&self) -> Result<Transaction, TxnError> {
        self.client()?.reader()
    }
}
