//! A snapshot that leaves the due keys out, and lists them (X3).
//!
//! The result of a read counts only if the list stays empty. Otherwise the store has the listed keys deleted, and reads
//! again. A key that was only hidden could come back under a leader with a slower clock.

use std::sync::Arc;

use bytes::Bytes;
use engine::{Family, IterRange, Result, StateIterator, StateRead, ends};
use parking_lot::Mutex;
use types::ColumnFamily;

use crate::expiry::DueKeys;

const VALUES: Family = Family::User(ColumnFamily::Default);

/// A snapshot, without the keys that are due at the time of `due`.
pub(super) struct Unexpired {
    data: Arc<dyn StateRead>,
    now_ms: u64,
    pub(super) due: Mutex<DueKeys>,
}

impl Unexpired {
    pub(super) fn new(data: Arc<dyn StateRead>, due: DueKeys) -> Self {
        Self { data, now_ms: due.now_ms, due: Mutex::new(due) }
    }
}

impl StateRead for Unexpired {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>> {
        if family == VALUES && ends::is_due(&*self.data, key, self.now_ms)? {
            // A key that does not fit comes up again in the next read.
            let _ = self.due.lock().add(key);
            return Ok(None);
        }
        self.data.get(family, key)
    }

    fn iter(&self, family: Family, range: IterRange) -> Result<Box<dyn StateIterator + '_>> {
        let inner = self.data.iter(family, range)?;
        Ok(if family == VALUES { Box::new(Skipping { inner, snapshot: self }) } else { inner })
    }
}

/// Passes the due keys, and ends when their list is full.
struct Skipping<'a> {
    inner: Box<dyn StateIterator + 'a>,
    snapshot: &'a Unexpired,
}

impl Skipping<'_> {
    fn skip(&mut self, mut is_valid: bool, is_forward: bool) -> Result<bool> {
        while is_valid && ends::is_due(&*self.snapshot.data, self.inner.key(), self.snapshot.now_ms)? {
            let fits = self.snapshot.due.lock().add(self.inner.key());
            is_valid = fits && if is_forward { self.inner.next()? } else { self.inner.prev()? };
        }
        Ok(is_valid)
    }
}

impl StateIterator for Skipping<'_> {
    fn seek_to_first(&mut self) -> Result<bool> {
        self.inner.seek_to_first().and_then(|is_valid| self.skip(is_valid, true))
    }

    fn seek_to_last(&mut self) -> Result<bool> {
        self.inner.seek_to_last().and_then(|is_valid| self.skip(is_valid, false))
    }

    fn seek(&mut self, key: &[u8]) -> Result<bool> {
        self.inner.seek(key).and_then(|is_valid| self.skip(is_valid, true))
    }

    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool> {
        self.inner.seek_for_prev(key).and_then(|is_valid| self.skip(is_valid, false))
    }

    fn next(&mut self) -> Result<bool> {
        self.inner.next().and_then(|is_valid| self.skip(is_valid, true))
    }

    fn prev(&mut self) -> Result<bool> {
        self.inner.prev().and_then(|is_valid| self.skip(is_valid, false))
    }

    fn key(&self) -> &[u8] {
        self.inner.key()
    }

    fn value(&self) -> &[u8] {
        self.inner.value()
    }
}
