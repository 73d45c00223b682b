//! Remembers the lease keep-alives that have arrived at a store, but are not written yet (X12).
//!
//! A slow or full disk can delay a keep-alive beyond its lease's time to live. So the task that revokes expired leases
//! first asks the leader when the last keep-alive arrived. An entry here only delays a revoke, so it may be lost. A
//! lease is identified by the key of its *TTL record*, which stores its time to live. An application's leases all lie
//! under one key prefix.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use types::Instant;

use crate::key;

/// The most arrivals that are remembered: about as many as one key prefix may have leases.
const MAX_ARRIVALS: usize = 1 << 20;
/// The most bytes of a key that a `Name` keeps. This is more than the longest prefix that an application's leases can
/// have.
const NAME_BYTES: usize = 288;

/// A short form of the key of a TTL record: its hash and its first bytes. The hash alone is not enough: a user with
/// another prefix could choose a key with the same hash, and so keep a foreign lease alive (J13).
pub(crate) type Name = (u64, Box<[u8]>);

pub(crate) fn name(record: &[u8]) -> Name {
    (key::hash(record), record[..record.len().min(NAME_BYTES)].into())
}

/// When the last unwritten keep-alive of each lease arrived.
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

    /// Forgets the keep-alive that arrived at `arrival`, unless a later one has come.
    pub(crate) fn forget(&self, record: Name, arrival: Instant) {
        let mut arrivals = self.0.lock();
        if arrivals.get(&record) == Some(&arrival) {
            arrivals.remove(&record);
        }
    }

    /// Returns how long a lease still lives, counted from its last unwritten keep-alive, or zero if there is none.
    pub(crate) fn left(&self, record: Name, ttl: Duration, now: Instant) -> Duration {
        let Some(arrival) = self.0.lock().get(&record).copied() else { return Duration::ZERO };
        let left = ttl.saturating_sub(now.since(arrival));
        if left.is_zero() {
            self.forget(record, arrival);
        }
        left
    }
}
