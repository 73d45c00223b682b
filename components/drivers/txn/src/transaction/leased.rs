//! The methods of a transaction that use key leases: they attach keys to a lease, reserve keys, and make the commit
//! depend on a lease being alive (X9, F2). A *key lease* is like a lease of etcd: it ends unless it is renewed, and its
//! attached keys are then deleted.
//!
//! A lease is stored as ordinary keys, called *records*, which the transaction reads and writes along with the user's
//! keys. The `living` record exists while the lease is alive. A `listed` record is an entry in the lease's list of
//! keys. An `ownership` record maps a key to its lease, with a hash of the key's value.
//!
//! A `planted!` hook switches on a deliberate bug for mutation tests. All hooks are off in production.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::try_join;
use types::range::{HexKey, copied};
use types::{Timestamp, planted};

use super::Transaction;
use super::buffer::{LeaseAttachment, Write};
use crate::error::Error;
use crate::lease_records::{
    Countdown, LeaseId, MAX_LEASE_TTL, MIN_LEASE_TTL, Ownership, Records, Reserved, SharedLease,
};
use crate::pending::{Pending, TxnOperation};

/// The longest value of a [reserved](Transaction::reserve) key. The revoke of a lease restores thousands of such values
/// in one transaction, which must fit the size limit.
const MAX_RESERVED_BYTES: usize = 64 << 10;

impl Transaction {
    /// Sets the value of a key, and attaches the key to a lease: when the lease ends, the key is deleted. The key
    /// leaves its earlier lease. Any later put or delete detaches the key, also a put of the same value. An
    /// [`add`](Self::add) keeps the lease.
    ///
    /// # Errors
    /// `LeaseEnded` if the transaction's snapshot has no such lease, and those of a read. Each error ends the
    /// transaction.
    pub fn put_leased(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: impl Into<LeaseId>,
    ) -> TxnOperation<'_, ()> {
        let key = copied(key);
        let value = copied(value);
        let lease = lease.into();
        self.or_fail(async move {
            self.check_leased_key(&key)?;
            self.write_attachment(key, &value, lease).await
        })
    }

    /// Like [`put_leased`](Self::put_leased), but all lease records are final when this returns, and the commit does
    /// not update them. So a stored procedure can use it: that is a transaction which runs at a region's leader, and
    /// whose buffered writes are applied without a commit.
    ///
    /// Because of this, a later put or delete of the key leaves the lease records as they are. The caller must call
    /// `unlease` with such a write, or the key stays in the lease's list.
    #[doc(hidden)]
    pub async fn put_listed(&self, key: &Bytes, value: &[u8], lease: LeaseId) -> Result<(), Error> {
        self.or_fail(async move {
            self.check_leased_key(key)?;
            self.attach(key, value, lease).await
        })
        .await
    }

    /// Sets the value of a key, and has the key deleted after `ttl`, counted from this call. Keys that expire at
    /// similar times share a lease, so the key may stay longer: by 1 % of `ttl`, or by one second if that is more.
    ///
    /// The keys that one transaction puts with the same `ttl` are deleted in one commit. Their time counts from the
    /// first such call.
    ///
    /// # Errors
    /// `Request` if `ttl` is zero or too long, and those of a read. Each error ends the transaction.
    pub fn put_for(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> TxnOperation<'_, ()> {
        let key = copied(key);
        let value = copied(value);
        self.or_fail(async move {
            self.check_leased_key(&key)?;
            check_ttl(ttl, Duration::from_millis(1))?;
            let lease = self.lease_for(ttl).await?;
            self.write_attachment(key, &value, lease).await
        })
    }

    /// Detaches a key from its lease, or removes the expiry that [`put_for`](Self::put_for) has set. The key keeps its
    /// value.
    ///
    /// # Errors
    /// Those of a read. Each error ends the transaction.
    pub fn unlease(&self, key: impl AsRef<[u8]>) -> TxnOperation<'_, ()> {
        self.unlease_all(vec![copied(key)])
    }

    /// [`unlease`](Self::unlease) for many keys, with few requests.
    #[doc(hidden)]
    pub fn unlease_all(&self, keys: Vec<Bytes>) -> TxnOperation<'_, ()> {
        self.or_fail(async move { self.detach(&keys).await })
    }

    /// Deletes a key until a lease ends. The key then comes back with its value, unless it was
    /// [acknowledged](Self::acknowledge), or has a new value at that moment. So a job returns to its queue when its
    /// worker dies. A leased key leaves its own lease.
    ///
    /// Give each job a key of its own. If two leases have reserved values of one key, and both end, the second value is
    /// dropped.
    ///
    /// # Errors
    /// `LeaseEnded`; `Request` if the key has no value, or one of more than 64 KiB; and those of a read. Each error
    /// ends the transaction. The commit fails with `AlreadyExists` if the lease has reserved an earlier value of this
    /// key.
    pub fn reserve(&self, key: impl AsRef<[u8]>, lease: impl Into<LeaseId>) -> TxnOperation<'_, ()> {
        let key = copied(key);
        let lease = lease.into();
        self.or_fail(async move {
            self.check_leased_key(&key)?;
            let ((), value) = try_join(self.require(lease), self.get(&key)).await?;
            let refusal = |cause| Error::invalid(format!("cannot reserve key \"{}\": {cause}", key.escape_ascii()));
            let value = value.ok_or_else(|| refusal("it has no value; read it first"))?;
            if value.len() > MAX_RESERVED_BYTES {
                return Err(refusal("its value has more than 64 KiB; keep large data under another key"));
            }
            self.detach(std::slice::from_ref(&key)).await?;
            self.0.write(self.records()?.listed(lease, &key), Write::Insert(copied(Reserved(value).encode())));
            self.delete(&key);
            Ok(())
        })
    }

    /// Ends a [reservation](Self::reserve): the key does not come back. The transaction commits only while the lease
    /// lives.
    ///
    /// # Errors
    /// `LeaseEnded`; `Request` if the lease has not reserved the key; and those of a read. Each error ends the
    /// transaction, and so does a dropped future.
    pub fn acknowledge(&self, key: impl AsRef<[u8]>, lease: impl Into<LeaseId>) -> TxnOperation<'_, ()> {
        let key = copied(key);
        let lease = lease.into();
        self.as_guard(async move {
            let entry = self.records()?.listed(lease, &key);
            let ((), found) = try_join(self.require(lease), self.get(&entry)).await?;
            if found.as_ref().and_then(Reserved::decode).is_none() {
                let key = key.escape_ascii();
                return Err(Error::invalid(format!(
                    "lease {lease} has not reserved key \"{key}\": acknowledge a key once, with the lease that reserved it"
                )));
            }
            self.0.write(entry, Write::Delete);
            Ok(())
        })
    }

    /// Lets the transaction commit only while a lease is alive, or while a distributed lock (`Lock`) is held. Each
    /// holder of such a lock has a lease of its own, and the id of that lease is the holder's fencing token (`Token`).
    /// So pass the lease, the lock or the token.
    ///
    /// If the lease ends between this call and the commit, the commit fails with a conflict, and the next run gets
    /// `LeaseEnded`. That holds for each [`Isolation`](crate::Isolation). A transaction without writes and pessimistic
    /// locks only learns that the lease was alive at its snapshot.
    ///
    /// # Errors
    /// `LeaseEnded` if the transaction's snapshot has no such lease, and those of a read. Each error ends the
    /// transaction, and so does a dropped future.
    pub fn guard(&self, lease: impl Into<LeaseId>) -> TxnOperation<'_, ()> {
        self.as_guard(self.require(lease.into()))
    }

    /// Runs `check`, and lets the transaction commit only if `check` has run to its end and succeeded.
    fn as_guard<'a>(&'a self, check: impl Future<Output = Result<(), Error>> + Send + 'a) -> TxnOperation<'a, ()> {
        let check = self.or_fail(check);
        let unfinished = UnfinishedGuard(Some(self));
        let guard = async move {
            let result = check.await;
            unfinished.finish();
            result
        };
        Pending(guard.boxed())
    }

    /// Runs `work`, and ends the transaction if it fails. A caller that ignores the error then cannot commit its other
    /// writes.
    fn or_fail<'a>(&'a self, work: impl Future<Output = Result<(), Error>> + Send + 'a) -> TxnOperation<'a, ()> {
        Pending(work.map(|result| result.inspect_err(|error| self.0.fail(error.clone()))).boxed())
    }

    fn records(&self) -> Result<&Arc<Records>, Error> {
        self.0.cluster.lease_records()
    }

    fn check_leased_key(&self, key: &[u8]) -> Result<(), Error> {
        let records = self.records()?;
        let longest = records.longest_key();
        if key.len() > longest {
            let bytes = key.len();
            return Err(Error::invalid(format!(
                "a leased key has at most {longest} bytes, and not {bytes}: shorten it"
            )));
        } else if records.is_record(key) {
            return Err(Error::invalid(format!("key {} has the prefix of the leases: use another key", HexKey(key))));
        }
        self.check_open(key)
    }

    async fn require(&self, lease: LeaseId) -> Result<(), Error> {
        let living = self.records()?.living(lease);
        self.get(&living).await?.ok_or(Error::LeaseEnded { lease })?;
        if planted!("guard-unvalidated") {
            return Ok(());
        }
        // Add the key to the read set directly, so that the commit validates it also under snapshot isolation (T24).
        self.0.with_open(|open| open.buffer.note_key(living))
    }

    async fn lease_of(&self, key: &[u8]) -> Result<Option<LeaseId>, Error> {
        let value = self.get(self.records()?.ownership(key)).await?;
        Ok(value.and_then(|value| Ownership::decode(&value)).map(|ownership| ownership.lease))
    }

    async fn detach(&self, keys: &[Bytes]) -> Result<(), Error> {
        let records = self.records()?;
        let found = self.0.batch_get(keys.iter().map(|key| records.ownership(key)).collect()).await?;
        for (key, record) in keys.iter().zip(found) {
            if let Some(ownership) = record.as_deref().and_then(Ownership::decode) {
                self.0.write(records.listed(ownership.lease, key), Write::Delete);
                self.0.write(records.ownership(key), Write::Delete);
            }
        }
        Ok(())
    }

    async fn write_attachment(&self, key: Bytes, value: &[u8], lease: LeaseId) -> Result<(), Error> {
        // The hash of an empty value is a placeholder. The commit replaces it by the hash of the key's last value.
        self.put_owned(&key, value, Ownership::new(lease, &[])).await?;
        self.0.with_open(|open| _ = open.buffer.attachments.insert(key, LeaseAttachment::Given))
    }

    pub(crate) async fn attach(&self, key: &Bytes, value: &[u8], lease: LeaseId) -> Result<(), Error> {
        self.put_owned(key, value, Ownership::new(lease, value)).await
    }

    /// Puts a key with its lease records. All writes come after the last read, so a dropped future leaves no partial
    /// records in the buffer.
    async fn put_owned(&self, key: &Bytes, value: &[u8], ownership: Ownership) -> Result<(), Error> {
        let lease = ownership.lease;
        let records = self.records()?;
        let ((), earlier) = try_join(self.require(lease), self.lease_of(key)).await?;
        if let Some(earlier) = earlier {
            self.0.write(records.listed(earlier, key), Write::Delete);
        }
        self.0.write(records.listed(lease, key), Write::Put(Bytes::new()));
        self.0.write(records.ownership(key), Write::Put(copied(ownership.encode())));
        self.put(key, value);
        Ok(())
    }

    /// Returns the start timestamp. A transaction that has none takes it now.
    #[doc(hidden)]
    pub async fn start(&self) -> Result<Timestamp, Error> {
        self.0.start().await
    }

    /// Writes a new lease. If the id is in use, the commit fails with `AlreadyExists`.
    pub(crate) async fn grant(&self, id: LeaseId, ttl: Duration) -> Result<(), Error> {
        self.grant_to(id, ttl, &[]).await
    }

    pub(crate) async fn grant_to(&self, id: LeaseId, ttl: Duration, owner: &[u8]) -> Result<(), Error> {
        let records = self.records()?;
        check_grant(records, ttl)?;
        let start_ts = self.start().await?;
        self.0.write(records.living(id), Write::Insert(copied(owner)));
        self.0.write(records.countdown(id), Write::Insert(copied(Countdown::full(ttl, start_ts).encode())));
        Ok(())
    }

    async fn lease_for(&self, ttl: Duration) -> Result<LeaseId, Error> {
        let Some(id) = self.0.with_open(|open| open.lease_by_ttl.get(&ttl).copied())? else {
            let id = self.shared_lease(ttl).await?;
            // A concurrent call on this transaction may have chosen a lease for the same TTL first. Then use that
            // lease.
            return self.0.with_open(|open| *open.lease_by_ttl.entry(ttl).or_insert(id));
        };
        self.records()?.count_shared(id);
        self.0.with_open(|open| SharedLease::count(open.shared_leases.iter_mut(), id))?;
        Ok(id)
    }

    /// Returns a lease that ends soon after `ttl` from now, and grants one if no known lease fits. The grant is a write
    /// of this transaction, because the transaction's snapshot would not show a separate grant.
    async fn shared_lease(&self, ttl: Duration) -> Result<LeaseId, Error> {
        let records = self.records()?;
        let cluster = &self.0.cluster;
        let longest = (ttl + (ttl / 100).max(MIN_LEASE_TTL)).min(MAX_LEASE_TTL);
        let now = cluster.host().now();
        let ends = (now + ttl, now + longest);
        let join_own = || self.0.with_open(|open| SharedLease::join(open.shared_leases.iter_mut(), ends));
        let own = join_own()?;
        if let Some(id) = own {
            return Ok(id);
        }
        let start_ts = self.start().await?;
        let shared = records.join_shared(ends, start_ts);
        if let Some(id) = shared {
            if self.get(records.living(id)).await?.is_some() {
                return Ok(id);
            }
            records.forget_shared(id);
        }
        let id = LeaseId(cluster.timestamp().await?.get());
        // Look again after the last request, because a concurrent call on this transaction may have granted a lease
        // meanwhile.
        let own = join_own()?;
        if let Some(id) = own {
            return Ok(id);
        }
        self.grant(id, longest).await?;
        self.0.with_open(|open| open.shared_leases.push(SharedLease::new(id, ends.1)))?;
        Ok(id)
    }
}

/// Ends a transaction if the future of its lease check is dropped unfinished. Otherwise the writes could commit
/// although the lease has ended (F2).
struct UnfinishedGuard<'a>(Option<&'a Transaction>);

impl UnfinishedGuard<'_> {
    fn finish(mut self) {
        self.0.take();
    }
}

impl Drop for UnfinishedGuard<'_> {
    fn drop(&mut self) {
        if let Some(txn) = self.0 {
            txn.0.fail(Error::aborted("a guard was not awaited to its end: begin a new transaction"));
        }
    }
}

pub(crate) fn check_grant(records: &Records, ttl: Duration) -> Result<(), Error> {
    check_ttl(ttl, MIN_LEASE_TTL)?;
    let limit = records.limit.load(Ordering::Relaxed);
    if records.counted.load(Ordering::Relaxed) >= limit {
        return Err(Error::invalid(format!("there are {limit} leases: revoke some, or let keys share a lease")));
    }
    Ok(())
}

fn check_ttl(ttl: Duration, shortest: Duration) -> Result<(), Error> {
    if !(shortest..=MAX_LEASE_TTL).contains(&ttl) {
        return Err(Error::invalid(format!("the time to live is {ttl:?}: give {shortest:?} to {MAX_LEASE_TTL:?}")));
    }
    Ok(())
}
