//! The options of a transaction: its isolation level, its commit protocol, and how it treats locks.

use std::time::Duration;

use crate::resolver::DEFAULT_LOCK_TTL;

const MIN_LOCK_TTL: Duration = Duration::from_millis(100);

/// The options of a transaction. Write `..Default::default()` after the fields that you set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnOptions {
    /// The isolation level, which decides what counts as a conflict.
    pub isolation: Isolation,
    /// The fastest protocol that the commit may use. This is for tests and measurements, because all protocols give the
    /// same guarantees.
    pub commit: Protocol,
    /// How long the locks of a dead client block other transactions; 3 s by default, and at least 100 ms. A running
    /// transaction renews its locks after a third of this time. A commit of 1,000 keys or more raises the time to 1 s
    /// plus 1 ms for each key, up to 6 s.
    pub lock_ttl: Option<Duration>,
    /// Whether reads try the replica in this store before the leader. They give the same results. A transaction's first
    /// read of a region then takes two round trips to the leader, and its further reads take none.
    pub replica_reads: bool,
    /// Whether `transact`, which runs a closure again after each conflict, gets priority after a conflict, so that hot
    /// keys cannot starve it. Its next run keeps other writers away from all keys and ranges that the earlier runs have
    /// read or written.
    ///
    /// Those writers get conflicts meanwhile, also in `get_for_update`. So the closure should be quick, and must not
    /// wait for another transaction. A future that is kept but not polled blocks its keys for up to a minute.
    pub range_locks: bool,
}

impl TxnOptions {
    pub(super) fn ttl(&self) -> Duration {
        self.lock_ttl.unwrap_or(DEFAULT_LOCK_TTL).max(MIN_LOCK_TTL)
    }
}

/// The isolation level: which concurrent transactions make a transaction fail with a conflict. A transaction that
/// neither writes nor locks never has a conflict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// The transaction fails if a concurrent one has written a key that this one has read or written. Serializable
    /// transactions behave as if they ran one after the other (T24).
    #[default]
    Serializable,
    /// The transaction fails only if a concurrent one has written a key that this one has written too. This allows
    /// write skew: two transactions may each overwrite a key that the other one has read.
    Snapshot,
}

/// How a transaction commits (T22). A commit takes a later protocol of this list when it does not fit an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// One request writes all keys. They must share a region.
    #[default]
    OnePhase,
    /// The transaction is committed when all keys are locked. It may have at most 256 keys, with at most 4 KiB of keys
    /// in total.
    Async,
    /// All keys are locked, and then the primary key is committed.
    TwoPhase,
}
