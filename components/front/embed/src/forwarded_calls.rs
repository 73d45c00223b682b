//! The calls of [`Database`] that versions 0.2 and 0.3 have at the store. Released programs use them, so they stay.

use std::time::Duration;

use txn::watch::{Hold, Start, Watch, WatchOperation, WatchOptions};
use txn::{
    Consumer, Database, Election, Error as TxnError, IntoRange, Lease, LeaseId, LeaseRegistry, Lock, Pending,
    StaleSnapshot, Transaction, TxnOperation, TxnOptions,
};
use types::Timestamp;

use crate::store::Store;

#[doc(hidden)]
impl Store {
    pub fn kv(&self) -> Database {
        self.database()
    }

    pub fn transact<T, F, B>(&self, body: B) -> Pending<impl Future<Output = Result<T, TxnError>> + use<T, F, B>>
    where
        B: FnMut(Transaction) -> F,
        F: Future<Output = Result<T, TxnError>>,
    {
        self.database().transact(body)
    }

    pub fn transact_with<T, E, F, B>(
        &self,
        options: TxnOptions,
        body: B,
    ) -> Pending<impl Future<Output = Result<T, E>> + use<T, E, F, B>>
    where
        B: FnMut(Transaction) -> F,
        F: Future<Output = Result<T, E>>,
        E: From<TxnError>,
    {
        self.database().transact_with(options, body)
    }

    pub fn begin(&self, options: TxnOptions) -> TxnOperation<'static, Transaction> {
        self.database().begin(options)
    }

    pub fn stale_snapshot(&self, max_age: Duration) -> TxnOperation<'static, StaleSnapshot> {
        self.database().stale_snapshot(max_age)
    }

    pub fn consumer<R: IntoRange>(&self, range: R) -> Result<Consumer<R::Key, R::Value>, TxnError> {
        self.database().consumer(range)
    }

    pub fn watch<R: IntoRange>(
        &self,
        range: R,
        start: Start,
        options: WatchOptions,
    ) -> WatchOperation<Watch<R::Key, R::Value>> {
        self.database().watch(range, start, options)
    }

    pub fn watch_table<R: IntoRange>(
        &self,
        range: R,
        start: Start,
        options: WatchOptions,
    ) -> WatchOperation<Watch<R::Key, R::Value>> {
        self.database().watch(range, start, options)
    }

    pub fn set_hold(&self, hold: Hold, at: Timestamp) -> WatchOperation<()> {
        self.database().set_hold(hold, at)
    }

    pub fn remove_hold(&self, name: &str) -> WatchOperation<()> {
        self.database().remove_hold(name)
    }

    pub fn lease(&self, ttl: Duration) -> TxnOperation<'static, Lease> {
        self.database().lease(ttl)
    }

    pub fn leases(&self) -> LeaseRegistry {
        self.database().leases()
    }

    pub fn lease_by_id(&self, id: impl Into<LeaseId>) -> Result<Lease, TxnError> {
        self.database().leases().get(id)
    }

    pub fn list_leases(&self, after: Option<LeaseId>, limit: usize) -> TxnOperation<'static, Vec<LeaseId>> {
        self.database().leases().list(after, limit)
    }

    pub fn lease_trouble(&self) -> Option<String> {
        self.database().leases().last_error()
    }

    pub fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> TxnOperation<'static, Lock> {
        self.database().lock(name, ttl)
    }

    pub fn try_lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> TxnOperation<'static, Option<Lock>> {
        self.database().try_lock(name, ttl)
    }

    pub fn election(&self, name: impl AsRef<[u8]>) -> Result<Election, TxnError> {
        self.database().election(name)
    }
}
