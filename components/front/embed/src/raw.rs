//! Raw operations with borrowed keys: reads of many keys, scans of any length, and guarded batches.
//!
//! The older methods of [`Store`] take `impl Into<Bytes>`, and released programs rely on that bound. One parameter
//! cannot take all such types and a borrowed `&str` too, so the methods for `impl AsRef<[u8]>` have a type of their
//! own.

use std::time::Duration;

use apply::build;
use bytes::Bytes;
use futures::TryStreamExt;
use node::Error;
use node::notices::Notice;
use node::route::{Feed, Operation, Reader, ScanOptions, ScanPage};
use node::serve::request::Pair;
use proto::log::{Guard, Operation as KeyOperation, operation};
use types::range::copied;
use types::ttl::ttl_ms;
use types::{ColumnFamily, KeyRange, RequestError, Ttl};

use crate::store::Store;

impl Store {
    /// The raw keys of column family `default`.
    pub fn raw(&self) -> RawKv {
        RawKv { store: self.clone(), family: ColumnFamily::Default, reads_replica: false }
    }
}

/// The raw keys of one column family. Keys and values are any bytes: `&str`, `&[u8]`, `b"key"`, `n.to_be_bytes()`,
/// `String`. Each call copies them, so its operation borrows nothing. Like a clone of the [`Store`], this keeps the
/// member open.
#[derive(Clone, Debug)]
pub struct RawKv {
    store: Store,
    family: ColumnFamily,
    reads_replica: bool,
}

impl RawKv {
    /// The keys of another column family.
    #[must_use]
    pub fn family(&self, family: ColumnFamily) -> Self {
        Self { family, ..self.clone() }
    }

    /// The same keys, read from this member's [own replicas](Store::replica).
    #[must_use]
    pub fn replica(&self) -> Self {
        Self { reads_replica: true, ..self.clone() }
    }

    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Operation<Option<Bytes>> {
        self.reader().get_from(self.family, copied(key))
    }

    /// The values of up to 10,240 keys, in the order of the keys. Each region gets one request, and reads its keys at
    /// one moment.
    ///
    /// # Errors
    /// [`Error::NeedsUpgrade`] beside a member of an earlier release. `Refused` for too many keys, or a very large
    /// answer.
    pub fn get_many(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Operation<Vec<Option<Bytes>>> {
        self.reader().get_many(self.family, keys.into_iter().map(copied))
    }

    /// A scan of `"a".."b"`, `"a"..`, `..` or a [`KeyRange`], such as [`KeyRange::prefix`].
    pub fn range(&self, range: impl Into<KeyRange>) -> RawScan {
        RawScan {
            kv: self.clone(),
            range: range.into(),
            options: ScanOptions { family: self.family, ..ScanOptions::default() },
        }
    }

    #[doc(hidden)]
    pub fn scan(&self, range: impl Into<KeyRange>) -> RawScan {
        self.range(range)
    }

    /// Sets a key's value. The key has no end afterwards.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Operation<()> {
        self.batch().put(key, value).commit()
    }

    /// Sets a key's value, and has the key deleted after a time. The time is rounded up to milliseconds, and to one at
    /// least.
    ///
    /// # Errors
    /// `Refused` unless all members run with [`Config::expiry`](crate::Config::expiry), and in another family than
    /// `default`.
    pub fn put_for(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Operation<()> {
        self.batch().put_for(key, value, ttl).commit()
    }

    /// How long a key still lives.
    ///
    /// # Errors
    /// As [`put_for`](Self::put_for).
    pub fn ttl(&self, key: impl AsRef<[u8]>) -> Operation<Ttl> {
        if self.family != ColumnFamily::Default {
            let reason = format!("keys of column family {} cannot have a TTL: use default", self.family);
            return Operation::new(std::future::ready(Err(Error::Refused(RequestError::Invalid { reason }))));
        }
        self.reader().ttl(copied(key))
    }

    /// Removes a key.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Operation<()> {
        self.batch().delete(key).commit()
    }

    /// Removes the keys of a range, region by region: each region's part is atomic by itself.
    pub fn delete_range(&self, range: impl Into<KeyRange>) -> Operation<()> {
        self.store.delete_range(self.family, range.into())
    }

    /// Tells which keys of a range change, from any member. The first notice is a [`Rescan`](Notice::Rescan) of the
    /// whole range.
    ///
    /// That is enough to keep a copy right: the last write of each key shows, and no value goes back. Values in between
    /// may be missing, and keys come in any order. The watch runs only while it is read. It holds the store's files
    /// open, so drop it before the store opens again.
    ///
    /// ```no_run
    /// # fn example(store: &embed::Store) -> Result<(), embed::Error> {
    /// for notice in store.raw().watch("jobs/".."jobs0").wait() {
    ///     println!("{:?}", notice?);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// An error is the last item: `TimedOut` when a part of the range has had no leader for the
    /// [timeout](crate::Config::timeout), and `Refused` for an empty range or a closed store. The copy may be stale
    /// from then on, until the rescan of a new watch.
    pub fn watch(&self, range: impl Into<KeyRange>) -> Feed<Result<Notice, Error>> {
        self.store.0.node.notices(self.family, range.into())
    }

    /// An empty batch.
    pub fn batch(&self) -> RawBatch {
        RawBatch {
            store: self.store.clone(),
            family: self.family,
            guards: Vec::new(),
            operations: Vec::new(),
            ttls_ms: Vec::new(),
        }
    }

    fn reader(&self) -> &Reader {
        if self.reads_replica { self.store.replica() } else { self.store.0.node.reader() }
    }
}

/// A scan across regions. It reads piece by piece, and each piece is linearizable by itself. A key that exists during
/// the whole scan comes exactly once, also while regions split and merge.
#[derive(Clone, Debug)]
#[must_use = "a scan does nothing without `iter`, `stream`, `first`, `all`, `count` or `page`"]
pub struct RawScan {
    kv: RawKv,
    range: KeyRange,
    options: ScanOptions,
}

impl RawScan {
    /// From the last key to the first.
    pub fn reverse(mut self) -> Self {
        self.options.reverse = true;
        self
    }

    /// Leaves the values empty.
    pub fn key_only(mut self) -> Self {
        self.options.key_only = true;
        self
    }

    /// All pairs, for a thread that may block. An error is the last item.
    pub fn iter(&self) -> impl Iterator<Item = Result<Pair, Error>> + Send + use<> {
        self.stream().wait()
    }

    /// All pairs, for an asynchronous task. An error is the last item. Each piece has the whole
    /// [timeout](crate::Config::timeout).
    pub fn stream(&self) -> Feed<Result<Pair, Error>> {
        self.kv.reader().stream(self.range.clone(), self.options)
    }

    /// The first pair.
    pub fn first(&self) -> Operation<Option<Pair>> {
        let mut pairs = self.stream();
        Operation::new(async move { pairs.try_next().await })
    }

    /// All pairs at once.
    pub fn all(&self) -> Operation<Vec<Pair>> {
        Operation::new(self.stream().try_collect())
    }

    /// The number of the keys. It reads them all.
    pub fn count(&self) -> Operation<u64> {
        Operation::new(self.clone().key_only().stream().try_fold(0, |count, _| std::future::ready(Ok(count + 1))))
    }

    /// The first `limit` pairs, and the rest of the range if it has more. A limit of 0 is refused.
    pub fn page(&self, limit: usize) -> Operation<ScanPage> {
        self.kv.reader().page(self.range.clone(), ScanOptions { limit, ..self.options })
    }
}

/// Writes that happen together, and only if all guards hold. Guards see the values before the batch.
///
/// All keys, those of guards too, must lie in one region. Regions split when they grow, so give the keys a prefix that
/// [`Config::keep_together`](crate::Config::keep_together) names.
#[derive(Clone, Debug)]
#[must_use = "a batch does nothing until it is committed"]
pub struct RawBatch {
    store: Store,
    family: ColumnFamily,
    guards: Vec<Guard>,
    operations: Vec<KeyOperation>,
    /// One for each put from the first `put_for` on; empty before.
    ttls_ms: Vec<u64>,
}

impl RawBatch {
    /// A guard: the key must have this value.
    pub fn if_equal(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.if_still(key, Some(value))
    }

    /// A guard: the key must not exist.
    pub fn if_absent(self, key: impl AsRef<[u8]>) -> Self {
        self.if_still(key, None::<Bytes>)
    }

    /// A guard: the key must be as [`get`](RawKv::get) has found it, with this value or absent.
    pub fn if_still(mut self, key: impl AsRef<[u8]>, found: Option<impl AsRef<[u8]>>) -> Self {
        self.guards.push(build::guard(self.family, copied(key), found.map(copied)));
        self
    }

    /// Sets a key's value.
    pub fn put(mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.operations.push(build::put(self.family, copied(key), copied(value)));
        if !self.ttls_ms.is_empty() {
            self.ttls_ms.push(0);
        }
        self
    }

    /// Sets a key's value for a time, as [`RawKv::put_for`] does. Guards take an expired key as absent.
    pub fn put_for(mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, ttl: Duration) -> Self {
        if self.ttls_ms.is_empty() {
            let puts = self.operations.iter().filter(|one| matches!(one.kind, Some(operation::Kind::Put(_))));
            self.ttls_ms = vec![0; puts.count()];
        }
        self.operations.push(build::put(self.family, copied(key), copied(value)));
        self.ttls_ms.push(ttl_ms(ttl));
        self
    }

    /// Removes a key.
    pub fn delete(mut self, key: impl AsRef<[u8]>) -> Self {
        self.operations.push(build::delete(self.family, copied(key)));
        self
    }

    /// Removes the keys of a range.
    pub fn delete_range(mut self, range: impl Into<KeyRange>) -> Self {
        self.operations.push(build::delete_range(self.family, range.into()));
        self
    }

    /// Chooses the column family of the guards and writes that follow.
    pub fn family(self, family: ColumnFamily) -> Self {
        Self { family, ..self }
    }

    /// Applies the batch atomically.
    ///
    /// # Errors
    /// [`Error::GuardFailed`], [`Error::AcrossRegions`], and `Refused` for a batch without a write or beyond a limit.
    /// With a guard, [`Error::NeedsUpgrade`] beside a member of an earlier release. Only [`Error::Undetermined`] leaves
    /// the outcome open.
    pub fn commit(self) -> Operation<()> {
        self.store.0.node.writer().guarded(self.guards, self.operations, self.ttls_ms)
    }
}
