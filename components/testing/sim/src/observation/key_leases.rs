//! What the checker of key leases sees, and the keys of its clients.

use std::time::Duration;

use bytes::Bytes;
use types::Instant;

/// The prefix of the records.
pub(crate) const RECORDS: &str = "lease/records/";
/// Keys with the values `leased ID`, `timed` or `plain`. No client deletes them.
pub(crate) const DATA: &str = "lease/data/";
/// The key of each lock, with the token of its last writer.
pub(crate) const FENCED: &str = "lease/fenced/";

/// A step of a client of key leases. Moments are those of the simulation's own clock.
#[derive(Clone, Debug)]
pub enum LeaseEvent {
    /// A client may rely on a key for a time: on `l/id` after a grant or a renewal, or on a key of `put_for`.
    Promised {
        /// The key.
        key: Bytes,
        /// When the call began.
        called: Instant,
        /// Zero if a keeper says that the lease lives now.
        ttl: Duration,
    },
    /// A client begins to revoke a lease.
    Revokes(u64),
    /// A client renews a lease with TTL slack.
    UsesTtlSlack(u64),
    /// A client has got a lock.
    Holds {
        /// The lock.
        name: &'static str,
        /// The token.
        token: u64,
    },
    /// The monotonic clock of a store has jumped ahead.
    Jumped(Duration),
    /// A store's simulated clock is so far ahead, because the waits of all its threads add up. A slow disk does that,
    /// and so do many syncs at once.
    RunsAhead(Duration),
}

/// Nearly each turn of a process has a lead up to this one. The checker allows for it without an event.
pub(crate) const UNTOLD_LEAD: Duration = Duration::from_millis(5);

/// The key of a record. It is built without the product's code.
pub(crate) fn record(kind: &str, rest: &[u8]) -> Bytes {
    [RECORDS.as_bytes(), kind.as_bytes(), rest].concat().into()
}

/// The key that exists while a lease lives.
pub(crate) fn living(id: u64) -> Bytes {
    record("l/", &id.to_be_bytes())
}
