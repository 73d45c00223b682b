//! An iterator that reads no blob. The crate cannot ask RocksDB for one, so this file calls the C interface.

use std::ffi::{CStr, c_char};
use std::marker::PhantomData;

use engine::{EngineError, Result};
use librocksdb_sys as ffi;
use rocksdb::{AsColumnFamilyRef, AsRawPtr, DB};
use types::KeyRange;

use super::super::family;
use super::FAMILY;
use crate::error::Engine;

/// The keys of [`FAMILY`] in a range. Blocks stay out of the cache.
pub(super) struct Pointers<'a> {
    /// Made by `new`, and destroyed by `drop` alone. It borrows from `options`, which borrow the range's keys, and from
    /// the database.
    iter: *mut ffi::rocksdb_iterator_t,
    options: *mut ffi::rocksdb_readoptions_t,
    borrowed: PhantomData<(&'a DB, &'a KeyRange)>,
}

impl<'a> Pointers<'a> {
    pub(super) fn new(db: &'a DB, range: &'a KeyRange) -> Self {
        // SAFETY: the options are new. The database, its family and the range's keys live for `'a`, and so longer than
        // the iterator.
        unsafe {
            let options = ffi::rocksdb_readoptions_create();
            ffi::rocksdb_readoptions_set_allow_unprepared_value(options, 1);
            ffi::rocksdb_readoptions_set_fill_cache(options, 0);
            ffi::rocksdb_readoptions_set_iterate_lower_bound(options, range.start.as_ptr().cast(), range.start.len());
            if let Some(end) = range.end_bound() {
                ffi::rocksdb_readoptions_set_iterate_upper_bound(options, end.as_ptr().cast(), end.len());
            }
            let iter = ffi::rocksdb_create_iterator_cf(db.as_raw_ptr(), options, family(db, FAMILY).inner());
            Self { iter, options, borrowed: PhantomData }
        }
    }

    /// Moves to the first key that is not below `key`, and gives that key.
    pub(super) fn seek(&mut self, key: &[u8]) -> Result<Option<&[u8]>> {
        // SAFETY: the iterator lives, and copies the key.
        unsafe { ffi::rocksdb_iter_seek(self.iter, key.as_ptr().cast(), key.len()) };
        self.key()
    }

    pub(super) fn seek_to_last(&mut self) -> Result<Option<&[u8]>> {
        // SAFETY: the iterator lives.
        unsafe { ffi::rocksdb_iter_seek_to_last(self.iter) };
        self.key()
    }

    /// Only on a key.
    pub(super) fn next(&mut self) {
        assert!(self.is_on_key());
        // SAFETY: the iterator stands on a key.
        unsafe { ffi::rocksdb_iter_next(self.iter) };
    }

    /// Only on a key.
    pub(super) fn prev(&mut self) {
        assert!(self.is_on_key());
        // SAFETY: the iterator stands on a key.
        unsafe { ffi::rocksdb_iter_prev(self.iter) };
    }

    /// `None` beyond the range's keys.
    pub(super) fn key(&self) -> Result<Option<&[u8]>> {
        if !self.is_on_key() {
            return self.status().map(|()| None);
        }
        let mut length = 0;
        // SAFETY: the iterator stands on a key, whose bytes stay until the next move. A move needs `&mut self`.
        Ok(Some(unsafe {
            let key = ffi::rocksdb_iter_key(self.iter, &raw mut length);
            std::slice::from_raw_parts(key.cast(), length)
        }))
    }

    /// Whether the key's value is a blob, or is empty. Only on a key.
    pub(super) fn may_be_blob(&self) -> bool {
        assert!(self.is_on_key());
        let mut length = 0;
        // SAFETY: the iterator stands on a key.
        unsafe { ffi::rocksdb_iter_value(self.iter, &raw mut length) };
        length == 0
    }

    fn is_on_key(&self) -> bool {
        // SAFETY: the iterator lives.
        unsafe { ffi::rocksdb_iter_valid(self.iter) != 0 }
    }

    fn status(&self) -> Result<()> {
        let mut error: *mut c_char = std::ptr::null_mut();
        // SAFETY: the iterator lives. RocksDB gives no text, or one that ends in a zero and that the caller frees.
        let cause = unsafe {
            ffi::rocksdb_iter_get_error(self.iter, &raw mut error);
            if error.is_null() {
                return Ok(());
            }
            let cause = CStr::from_ptr(error).to_string_lossy().into_owned();
            ffi::rocksdb_free(error.cast());
            cause
        };
        let engine = Engine::State.name();
        if cause.starts_with("Corruption") {
            return Err(EngineError::Corruption { engine, cause });
        }
        Err(EngineError::Io { engine, operation: "read", cause })
    }
}

impl Drop for Pointers<'_> {
    fn drop(&mut self) {
        // SAFETY: both were made by `new`, and the iterator goes before the options that it borrows from.
        unsafe {
            ffi::rocksdb_iter_destroy(self.iter);
            ffi::rocksdb_readoptions_destroy(self.options);
        }
    }
}
