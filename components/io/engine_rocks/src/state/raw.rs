//! Snapshots, iterators and suggested compactions by RocksDB's C interface. The crate `rocksdb` cannot ask for an
//! iterator that reads no blob, and suggests no compaction.

use std::ffi::{CStr, c_char};
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use engine::{EngineError, IterRange, Result};
use librocksdb_sys as ffi;
use rocksdb::{AsColumnFamilyRef, AsRawPtr, ColumnFamily, DB};
use types::KeyRange;

use crate::database::Database;
use crate::error::Engine;

/// A snapshot that keeps its database open.
pub(super) struct RawSnapshot {
    /// Both are made by `new`, and released by `drop` alone.
    snapshot: *const ffi::rocksdb_snapshot_t,
    get_options: *mut ffi::rocksdb_readoptions_t,
    db: Arc<Database>,
}

// SAFETY: RocksDB only reads the snapshot and the options, and any thread may release them.
unsafe impl Send for RawSnapshot {}
// SAFETY: the same.
unsafe impl Sync for RawSnapshot {}

impl RawSnapshot {
    pub(super) fn new(db: &Arc<Database>) -> Self {
        // SAFETY: the database is open, and the options are new.
        unsafe {
            let snapshot = ffi::rocksdb_create_snapshot(DB::as_raw_ptr(db));
            let get_options = ffi::rocksdb_readoptions_create();
            ffi::rocksdb_readoptions_set_snapshot(get_options, snapshot);
            Self { snapshot, get_options, db: Arc::clone(db) }
        }
    }

    pub(super) fn db(&self) -> &DB {
        &self.db
    }

    pub(super) fn sequence_number(&self) -> u64 {
        // SAFETY: the snapshot lives.
        unsafe { ffi::rocksdb_snapshot_get_sequence_number(self.snapshot) }
    }

    pub(super) fn get(&self, family: &ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let mut error = std::ptr::null_mut();
        let mut length = 0;
        // SAFETY: the database and the options live. RocksDB gives an error, a value that the caller destroys, or
        // neither.
        unsafe {
            let db = self.db().as_raw_ptr();
            let pinned = ffi::rocksdb_get_pinned_cf(
                db,
                self.get_options,
                family.inner(),
                key.as_ptr().cast(),
                key.len(),
                &raw mut error,
            );
            if pinned.is_null() {
                return checked(error).map(|()| None);
            }
            let value = ffi::rocksdb_pinnableslice_value(pinned, &raw mut length);
            let value = Bytes::copy_from_slice(slice(value, length));
            ffi::rocksdb_pinnableslice_destroy(pinned);
            Ok(Some(value))
        }
    }

    pub(super) fn iter(&self, family: &ColumnFamily, range: IterRange) -> RawIterator<'_> {
        RawIterator::at(self.db(), Some(self), family, range)
    }
}

impl Drop for RawSnapshot {
    fn drop(&mut self) {
        // SAFETY: both were made by `new`, and the database closes only after this function.
        unsafe {
            ffi::rocksdb_readoptions_destroy(self.get_options);
            ffi::rocksdb_release_snapshot(self.db().as_raw_ptr(), self.snapshot);
        }
    }
}

/// The keys of one column family in a range. RocksDB keeps the iterator within its bounds.
pub(super) struct RawIterator<'a> {
    /// Destroyed by `drop` alone. It borrows from the database, and from `options`, which borrow the keys of `range`.
    iter: *mut ffi::rocksdb_iterator_t,
    options: *mut ffi::rocksdb_readoptions_t,
    /// The key on which `iter` stands, because each question to RocksDB costs two calls. Valid only until `iter` moves.
    key: Option<*const [u8]>,
    range: KeyRange,
    /// RocksDB lets an iterator change its upper bound alone. So that of one row has no lower bound, and `go` keeps it.
    is_one_row: bool,
    has_failed: bool,
    _db: PhantomData<&'a DB>,
}

// SAFETY: an iterator belongs to no thread, and all pointers lead to memory that this value keeps.
unsafe impl Send for RawIterator<'_> {}

/// A move of an iterator. `Next` and `Previous` need an iterator that stands on a key.
#[derive(Clone, Copy)]
pub(super) enum Move<'k> {
    First,
    Last,
    AtOrAfter(&'k [u8]),
    AtOrBefore(&'k [u8]),
    Next,
    Previous,
}

const ON_KEY: &str = "the iterator stands on a key";

impl<'a> RawIterator<'a> {
    /// It sees the data of this moment.
    pub(super) fn new(db: &'a DB, family: &ColumnFamily, range: IterRange) -> Self {
        Self::at(db, None, family, range)
    }

    fn at(db: &'a DB, snapshot: Option<&'a RawSnapshot>, family: &ColumnFamily, wanted: IterRange) -> Self {
        let IterRange { range, key_only, skip_blobs, skip_cache, max_dead, is_one_row } = wanted;
        // SAFETY: the options are new. The database and the snapshot live for `'a`. The range's keys do not move with
        // the range, which lives as long as the iterator.
        unsafe {
            let options = ffi::rocksdb_readoptions_create();
            ffi::rocksdb_readoptions_set_total_order_seek(options, (!is_one_row).into());
            ffi::rocksdb_readoptions_set_allow_unprepared_value(options, (key_only || skip_blobs).into());
            ffi::rocksdb_readoptions_set_fill_cache(options, (!skip_cache).into());
            ffi::rocksdb_readoptions_set_max_skippable_internal_keys(options, max_dead);
            if !range.start.is_empty() && !is_one_row {
                ffi::rocksdb_readoptions_set_iterate_lower_bound(
                    options,
                    range.start.as_ptr().cast(),
                    range.start.len(),
                );
            }
            set_upper_bound(options, &range);
            if let Some(snapshot) = snapshot {
                ffi::rocksdb_readoptions_set_snapshot(options, snapshot.snapshot);
            }
            let iter = ffi::rocksdb_create_iterator_cf(db.as_raw_ptr(), options, family.inner());
            Self { iter, options, key: None, range, is_one_row, has_failed: false, _db: PhantomData }
        }
    }

    /// The iterator of one row, for another row. Both ranges have an end.
    pub(super) fn for_row(mut self, range: KeyRange) -> Self {
        assert!(self.is_one_row && !self.range.end.is_empty() && !range.end.is_empty(), "only a bound can change");
        // SAFETY: the options live, and so do the range's keys. The iterator reads the bound at its next move, which
        // must be a seek.
        unsafe { set_upper_bound(self.options, &range) };
        (self.range, self.key) = (range, None);
        self
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns whether the iterator stands on a key afterwards.
    #[inline]
    pub(super) fn go(&mut self, to: Move<'_>) -> Result<bool> {
        let was_on_key = self.key.take().is_some();
        assert!(was_on_key || !matches!(to, Move::Next | Move::Previous), "{ON_KEY}");
        let to = match to {
            Move::First if self.is_one_row => Move::AtOrAfter(&self.range.start),
            Move::AtOrAfter(key) if self.is_one_row => Move::AtOrAfter(key.max(&self.range.start)),
            to => to,
        };
        // SAFETY: the iterator lives, copies a sought key, and takes a step only from a key.
        unsafe {
            match to {
                Move::First => ffi::rocksdb_iter_seek_to_first(self.iter),
                Move::Last => ffi::rocksdb_iter_seek_to_last(self.iter),
                Move::AtOrAfter(key) => ffi::rocksdb_iter_seek(self.iter, key.as_ptr().cast(), key.len()),
                Move::AtOrBefore(key) => ffi::rocksdb_iter_seek_for_prev(self.iter, key.as_ptr().cast(), key.len()),
                Move::Next => ffi::rocksdb_iter_next(self.iter),
                Move::Previous => ffi::rocksdb_iter_prev(self.iter),
            }
            if ffi::rocksdb_iter_valid(self.iter) == 0 {
                // RocksDB stops both at an end and at an error; only its status tells which.
                let mut error = std::ptr::null_mut();
                ffi::rocksdb_iter_get_error(self.iter, &raw mut error);
                self.has_failed |= !error.is_null();
                return checked(error).map(|()| false);
            }
            let mut length = 0;
            let key = ffi::rocksdb_iter_key(self.iter, &raw mut length);
            self.key = Some(slice(key, length));
        }
        Ok(true)
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        // SAFETY: RocksDB keeps the key until the iterator moves. A move needs `&mut self`, and replaces the pointer.
        unsafe { &*self.key.expect(ON_KEY) }
    }

    /// Empty for a blob that is skipped.
    #[inline]
    pub(super) fn value(&self) -> &[u8] {
        assert!(self.key.is_some(), "{ON_KEY}");
        let mut length = 0;
        // SAFETY: the iterator stands on a key, whose value stays until the next move.
        unsafe {
            let value = ffi::rocksdb_iter_value(self.iter, &raw mut length);
            slice(value, length)
        }
    }
}

impl Drop for RawIterator<'_> {
    fn drop(&mut self) {
        // SAFETY: both were made by `at`, and the iterator goes before the options that it borrows from.
        unsafe {
            ffi::rocksdb_iter_destroy(self.iter);
            ffi::rocksdb_readoptions_destroy(self.options);
        }
    }
}

/// # Safety
/// The options live, and the range's keys stay for as long as an iterator with these options moves.
unsafe fn set_upper_bound(options: *mut ffi::rocksdb_readoptions_t, range: &KeyRange) {
    // RocksDB does not say what reversed bounds mean: an empty range begins and ends at one key.
    if let Some(end) = range.end_bound().map(|end| end.max(&range.start[..])) {
        // SAFETY: the caller's promise.
        unsafe { ffi::rocksdb_readoptions_set_iterate_upper_bound(options, end.as_ptr().cast(), end.len()) };
    }
}

/// # Safety
/// `bytes` points to `length` bytes that stay for `'a`. It may be null if there are none.
unsafe fn slice<'a>(bytes: *const c_char, length: usize) -> &'a [u8] {
    // SAFETY: the caller's promise.
    if length == 0 { &[] } else { unsafe { std::slice::from_raw_parts(bytes.cast(), length) } }
}

/// Has RocksDB compact, in the background, each file above the last level whose range has a key.
pub(super) fn suggest_compaction(db: &DB, family: &ColumnFamily, key: &[u8]) -> Result<()> {
    let (mut error, start, length) = (std::ptr::null_mut(), key.as_ptr().cast(), key.len());
    // SAFETY: the database, the family and the key live during the call, which keeps no pointer.
    unsafe {
        let (db, family) = (db.as_raw_ptr(), family.inner());
        ffi::rocksdb_suggest_compact_range_cf(db, family, start, length, start, length, &raw mut error);
        checked(error)
    }
}

/// # Safety
/// `error` is null, or a text of RocksDB that no one else frees.
unsafe fn checked(error: *mut c_char) -> Result<()> {
    if error.is_null() {
        return Ok(());
    }
    // SAFETY: such a text ends in a zero.
    let cause = unsafe {
        let cause = CStr::from_ptr(error).to_string_lossy().into_owned();
        ffi::rocksdb_free(error.cast());
        cause
    };
    let engine = Engine::State.name();
    Err(match cause.split(':').next() {
        // Only `max_dead` can leave a read incomplete.
        Some("Result incomplete") => EngineError::Unfinished,
        Some("Corruption") => EngineError::Corruption { engine, cause },
        _ => EngineError::Io { engine, operation: "read", cause },
    })
}
