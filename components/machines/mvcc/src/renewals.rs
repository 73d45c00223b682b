//! The renewals of leases that have arrived at a store, and are not written (X12).

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use types::Instant;

/// One for each lease that a prefix may have.
const MAX_ARRIVALS: usize = 1 << 20;

/// The last arrival, by the [hash](crate::key::hash) of the lease's record.
#[derive(Default)]
pub(crate) struct Renewals(Mutex<BTreeMap<u64, Instant>>);

impl Renewals {
    pub(crate) fn note(&self, record: u64, now: Instant) {
        let mut arrivals = self.0.lock();
        if arrivals.len() >= MAX_ARRIVALS {
            arrivals.pop_first();
        }
        arrivals.insert(record, now);
    }

    /// Forgets an arrival, unless a later one has come.
    pub(crate) fn forget(&self, record: u64, arrival: Instant) {
        let mut arrivals = self.0.lock();
        if arrivals.get(&record) == Some(&arrival) {
            arrivals.remove(&record);
        }
    }

    /// How long the last arrival still keeps its lease.
    pub(crate) fn left(&self, record: u64, ttl: Duration, now: Instant) -> Duration {
        let Some(arrival) = self.0.lock().get(&record).copied() else { return Duration::ZERO };
        let left = ttl.saturating_sub(now.since(arrival));
        if left.is_zero() {
            self.forget(record, arrival);
        }
        left
    }
}
