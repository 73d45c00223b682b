//! The renewals of leases that have arrived at a store, and are not written (X12).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use types::Instant;

use crate::key;

/// One for each lease that a prefix may have.
const MAX_ARRIVALS: usize = 1 << 20;
/// A name has so many bytes of its key: more than the prefix of any space.
const NAME_BYTES: usize = 288;

/// The hash and the start of a record's key. A user of another prefix could choose a key with the same hash (J13).
pub(crate) type Name = (u64, Box<[u8]>);

pub(crate) fn name(record: &[u8]) -> Name {
    (key::hash(record), record[..record.len().min(NAME_BYTES)].into())
}

/// The last arrival, by the name of the lease's record.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<BTreeMap<Name, Instant>>);

impl Renewals {
    pub(crate) fn note(&self, record: Name, now: Instant) {
        let mut arrivals = self.0.lock();
        if arrivals.len() >= MAX_ARRIVALS {
            arrivals.pop_first();
        }
        arrivals.insert(record, now);
    }

    /// Forgets an arrival, unless a later one has come.
    pub(crate) fn forget(&self, record: Name, arrival: Instant) {
        let mut arrivals = self.0.lock();
        if arrivals.get(&record) == Some(&arrival) {
            arrivals.remove(&record);
        }
    }

    /// How long the last arrival still keeps its lease.
    pub(crate) fn left(&self, record: Name, ttl: Duration, now: Instant) -> Duration {
        let Some(arrival) = self.0.lock().get(&record).copied() else { return Duration::ZERO };
        let left = ttl.saturating_sub(now.since(arrival));
        if left.is_zero() {
            self.forget(record, arrival);
        }
        left
    }
}
