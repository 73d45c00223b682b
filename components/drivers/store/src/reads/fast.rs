//! The fast read of an embedded store: one key under a lease, on the calling thread, without a header or a responder.

use std::borrow::Borrow;
use std::sync::Arc;

use bytes::Bytes;
use engine::ends;
use region::ReadLease;
use types::{ColumnFamily, KeyRange, successor};

use super::unchecked::{self, Unchecked, Value};
use super::{Reads, read_leases};
use crate::regions::{Leased, RequestKind};

/// [`StoreHandle::get_leased`](crate::StoreHandle::get_leased) after the first of its three steps (V1). A thread may
/// stand still between any two steps, so the simulator takes them one at a time. All steps must get the same store.
///
/// `K` is the key or a reference to it.
pub struct FastRead<K> {
    leased: Arc<Leased>,
    family: ColumnFamily,
    key: K,
}

/// A [`FastRead`] that has read the engine, and has not checked the range guard yet.
pub struct UncheckedRead<K> {
    value: Unchecked<Arc<Leased>, Value>,
    key: K,
}

impl<K> FastRead<K> {
    /// The lease that held when the read began.
    pub fn lease(&self) -> &ReadLease {
        &self.leased.read_lease
    }
}

impl Reads {
    #[inline]
    pub(crate) fn begin_fast<K: Borrow<Bytes>>(&self, family: ColumnFamily, key: K) -> Option<FastRead<K>> {
        if !self.may_read_here(1) || self.env.kind.has_layer() {
            return None;
        }
        let leased = read_leases::of_key(&self.regions, key.borrow()).filter(|leased| self.holds(leased))?;
        // The end before the value: a value that is written in between is not due yet. A due key needs an entry (X3).
        let is_due = |now_ms| ends::is_due(&*self.env.engines.state, key.borrow(), now_ms).unwrap_or(true);
        if self.due_time(&leased).is_some_and(is_due) {
            return None;
        }
        Some(FastRead { leased, family, key })
    }

    #[inline]
    pub(crate) fn read_fast<K: Borrow<Bytes>>(&self, read: FastRead<K>) -> UncheckedRead<K> {
        let FastRead { leased, family, key } = read;
        UncheckedRead { value: unchecked::get(leased, &*self.env.engines.state, family, key.borrow()), key }
    }

    #[inline]
    pub(crate) fn finish_fast<K: Borrow<Bytes>>(&self, read: UncheckedRead<K>) -> Option<Option<Bytes>> {
        let (leased, value) = read.value.check()?;
        let key: &Bytes = read.key.borrow();
        let value = value.ok()?;
        self.env.metrics.lease_reads.inc();
        let bytes = value.as_ref().map_or(0, |value| (key.len() + value.len()) as u64);
        let range = || KeyRange { start: key.clone(), end: successor(key) };
        leased.counters.note_read(Some(RequestKind::Get), range, value.is_some().into(), bytes);
        Some(value)
    }
}
