//! Tables: keys and values with types.
//!
//! The cluster stores and sorts plain bytes. A program that builds its keys by hand easily gets their order wrong: the
//! text `order/10` sorts before `order/9`. A table encodes keys so that their bytes sort like their values. For
//! example, `Table::<(String, u64), Order>::json("orders")` keeps the orders of each customer together and in numeric
//! order, and `prefix(("ann",))` selects those of one customer.
//!
//! A stored key is a [tuple of FoundationDB](https://github.com/apple/foundationdb/blob/main/design/tuple.md): the
//! table's name, and then the parts of the key. A stored value is JSON, or is in
//! [postcard's format](https://postcard.jamesmunns.com/wire-format). None of these formats will change.

mod finite;
mod key;
mod value;

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use bytes::Bytes;
pub use foundationdb_tuple::{PackError, PackResult, TupleDepth, TuplePack, TupleUnpack, VersionstampOffset};
use futures::FutureExt;
use futures::future::ready;

pub use self::key::{AsKey, Key, Leading};
use self::value::Format;
pub use self::value::{AsValue, Value};
use crate::error::Error;
use crate::lease_records::LeaseId;
use crate::pending::{Pending, TxnOperation};
use crate::scan::Readable;
use crate::transaction::Transaction;
use crate::typed::{Codec, IntoRange, TypedRange};

/// The name of a table, with the types of its [keys](Key) and [values](Value). A table need not be created in the
/// cluster, so declare it as a constant.
///
/// Tables with different names or formats share no key. Their stored keys begin with the byte 1 or 2, so keep plain
/// keys away from these bytes.
///
/// Each method does what the method of [`Transaction`] with the same name does. A read fails with
/// [`Error::Undecodable`] if the stored bytes are not of the table's types. A put of a value that could not be decoded
/// again ends the transaction.
///
/// To scan or watch a table, pass it, its [`prefix`](Self::prefix) or its [`range`](Self::range) to
/// [`Transaction::range`], or to the database's `range` or `watch`.
pub struct Table<K, V> {
    name: &'static str,
    format: Format,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Key, V: Value> Table<K, V> {
    /// Returns the table with this name whose values are JSON. Their structs can [get new fields](Value), and any tool
    /// can read them.
    pub const fn json(name: &'static str) -> Self {
        Self { name, format: Format::Json, types: PhantomData }
    }

    /// Returns the table with this name whose values are in postcard's format. They are smaller than JSON, but their
    /// types cannot change.
    pub const fn new(name: &'static str) -> Self {
        Self { name, format: Format::Postcard, types: PhantomData }
    }

    /// Returns the stored form of a key, for calls that take bytes, such as the split of a region.
    pub fn key(&self, key: impl AsKey<K>) -> Bytes {
        key::encode(self.name, self.format, &key).into()
    }

    /// The keys that begin with these parts: `ORDERS.prefix(("ann",))`. A string matches only as a whole.
    pub fn prefix(&self, parts: impl Leading<K>) -> TypedRange<K, V> {
        self.between(Bound::Included(&parts), Bound::Included(&parts))
    }

    /// The keys between two bounds: `JOBS.range(10..20)`, `ORDERS.range(("ann", 10)..=("ann", 20))`,
    /// `ORDERS.range(("ann",)..)`.
    pub fn range<P: Leading<K>>(&self, range: impl RangeBounds<P>) -> TypedRange<K, V> {
        self.between(range.start_bound(), range.end_bound())
    }

    /// Returns the value of a key.
    pub fn get(&self, from: &impl Readable, key: impl AsKey<K>) -> TxnOperation<'static, Option<V>> {
        self.read(from.reader(), self.key(key), |txn, key| txn.get(key))
    }

    /// Returns the values of several keys from one snapshot, in the order in which the keys are given.
    pub fn get_many(
        &self,
        from: &impl Readable,
        keys: impl IntoIterator<Item = impl AsKey<K>>,
    ) -> TxnOperation<'static, Vec<Option<V>>> {
        let (txn, codec) = (from.reader(), self.codec());
        let keys: Vec<Bytes> = keys.into_iter().map(|key| self.key(key)).collect();
        Pending(Box::pin(async move {
            let values = txn?.get_many(&keys).await?;
            keys.iter().zip(values).map(|(key, value)| value.map(|value| codec.value(key, value)).transpose()).collect()
        }))
    }

    /// Locks a key until the transaction ends, and reads its newest value.
    pub fn get_for_update(&self, txn: &Transaction, key: impl AsKey<K>) -> TxnOperation<'static, Option<V>> {
        self.read(Ok(txn.clone()), self.key(key), |txn, key| txn.get_for_update(key))
    }

    /// Sets the value of a key.
    pub fn put(&self, txn: &Transaction, key: impl AsKey<K>, value: impl AsValue<V>) {
        if let Ok(value) = self.encode(txn, &value) {
            txn.put(self.key(key), value);
        }
    }

    /// Sets the value of a key that has none. If the key has a value, the commit fails with [`Error::AlreadyExists`].
    pub fn insert(&self, txn: &Transaction, key: impl AsKey<K>, value: impl AsValue<V>) {
        if let Ok(value) = self.encode(txn, &value) {
            txn.insert(self.key(key), value);
        }
    }

    /// Deletes a key.
    pub fn delete(&self, txn: &Transaction, key: impl AsKey<K>) {
        txn.delete(self.key(key));
    }

    /// Adds to an integer, without a conflict with other transactions that add to it. A sum that does not fit `V` ends
    /// the transaction.
    pub fn add(&self, txn: &Transaction, key: impl AsKey<K>, delta: i64)
    where
        V: Into<i128> + TryFrom<i128>,
    {
        let table = *self;
        let key = self.key(key);
        txn.add_with(key.clone(), Box::new(move |old| table.sum(&key, old, delta)));
    }

    /// Sets the value of a key, and has the key deleted when a lease ends.
    pub fn put_leased<'a>(
        &self,
        txn: &'a Transaction,
        key: impl AsKey<K>,
        value: impl AsValue<V>,
        lease: impl Into<LeaseId>,
    ) -> TxnOperation<'a, ()> {
        self.encode(txn, &value).map_or_else(failed, |value| txn.put_leased(self.key(key), value, lease))
    }

    /// Sets the value of a key, and has the key deleted after `ttl`.
    pub fn put_for<'a>(
        &self,
        txn: &'a Transaction,
        key: impl AsKey<K>,
        value: impl AsValue<V>,
        ttl: Duration,
    ) -> TxnOperation<'a, ()> {
        self.encode(txn, &value).map_or_else(failed, |value| txn.put_for(self.key(key), value, ttl))
    }

    /// Detaches a key from its lease. The key keeps its value.
    pub fn unlease<'a>(&self, txn: &'a Transaction, key: impl AsKey<K>) -> TxnOperation<'a, ()> {
        txn.unlease(self.key(key))
    }

    /// Reserves a key, as a worker does with a job: deletes the key until a lease ends. The key then comes back with
    /// its value, unless it was [acknowledged](Self::acknowledge).
    pub fn reserve<'a>(
        &self,
        txn: &'a Transaction,
        key: impl AsKey<K>,
        lease: impl Into<LeaseId>,
    ) -> TxnOperation<'a, ()> {
        txn.reserve(self.key(key), lease)
    }

    /// Ends a [reservation](Self::reserve): the key does not come back. The transaction commits only while the lease
    /// lives.
    pub fn acknowledge<'a>(
        &self,
        txn: &'a Transaction,
        key: impl AsKey<K>,
        lease: impl Into<LeaseId>,
    ) -> TxnOperation<'a, ()> {
        txn.acknowledge(self.key(key), lease)
    }

    fn codec(&self) -> Codec<K, V> {
        Codec {
            table: self.name,
            is_plain: false,
            key: key::decode::<K>,
            value: match self.format {
                Format::Json => |table, key, value| value::decode::<K, V>(table, Format::Json, key, &value),
                Format::Postcard => |table, key, value| value::decode::<K, V>(table, Format::Postcard, key, &value),
            },
        }
    }

    fn between<P: TuplePack>(&self, start: Bound<&P>, end: Bound<&P>) -> TypedRange<K, V> {
        TypedRange { range: key::range(self.name, self.format, start, end), codec: self.codec() }
    }

    fn read(
        &self,
        txn: Result<Transaction, Error>,
        key: Bytes,
        read: for<'a> fn(&'a Transaction, &Bytes) -> TxnOperation<'a, Option<Bytes>>,
    ) -> TxnOperation<'static, Option<V>> {
        let codec = self.codec();
        let decoded = async move {
            let value = read(&txn?, &key).await?;
            value.map(|value| codec.value(&key, value)).transpose()
        };
        Pending(decoded.boxed())
    }

    fn encode(&self, txn: &Transaction, value: &impl AsValue<V>) -> Result<Vec<u8>, Error> {
        value::encode::<V>(self.name, self.format, value).inspect_err(|error| txn.fail(error.clone()))
    }

    fn sum(&self, key: &Bytes, old: Option<Bytes>, delta: i64) -> Result<Bytes, Error>
    where
        V: Into<i128> + TryFrom<i128>,
    {
        let old: i128 = old.map(|old| self.codec().value(key, old)).transpose()?.map_or(0, V::into);
        match old.checked_add(delta.into()).and_then(|sum| V::try_from(sum).ok()) {
            Some(sum) => value::encode::<V>(self.name, self.format, &sum).map(Bytes::from),
            None => Err(Error::CannotAdd {
                key: format!("{:?} of table {:?}", self.codec().key(key)?, self.name),
                reason: format!("{old} + {delta} does not fit {}", type_name::<V>()),
            }),
        }
    }
}

/// Returns the key ranges of the JSON table and of the postcard table with this name. Tools use this, because they do
/// not know a table's format.
#[doc(hidden)]
pub fn ranges(name: &str) -> [types::KeyRange; 2] {
    [Format::Json, Format::Postcard].map(|format| key::range::<()>(name, format, Bound::Unbounded, Bound::Unbounded))
}

fn failed<'a>(error: Error) -> TxnOperation<'a, ()> {
    Pending(ready(Err(error)).boxed())
}

impl<K: Key, V: Value> IntoRange for Table<K, V> {
    type Key = K;
    type Value = V;

    fn into_range(self) -> TypedRange<K, V> {
        self.between::<()>(Bound::Unbounded, Bound::Unbounded)
    }
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

impl<K, V> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Table({:?})", self.name)
    }
}
