//! The choices of a transaction.

use std::time::Duration;

use crate::resolver::DEFAULT_LOCK_TTL;

const MIN_LOCK_TTL: Duration = Duration::from_millis(100);

/// The choices of a transaction. Write `..Default::default()` behind the fields that you set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnOptions {
    /// Which other transactions make this one fail.
    pub isolation: Isolation,
    /// The fastest protocol that the commit may use. For tests and measurements: the guarantees of all protocols are
    /// the same.
    pub commit: Protocol,
    /// How long the locks of a dead client stop other transactions; 3 s by default, and at least 100 ms. A running
    /// transaction renews its locks after a third of this time. A large commit gets at least 1 s and 1 ms for each key,
    /// up to 6 s.
    pub lock_ttl: Option<Duration>,
    /// Whether reads try the replica in this store before the leader. They give the same results. A transaction's first
    /// read of a region then takes two round trips to the leader, and its further reads take none.
    pub replica_reads: bool,
    /// Whether `transact` goes first after a conflict. Its next run keeps other writers away from all keys and ranges
    /// that it has read or written, so busy keys cannot starve it. Those writers get conflicts meanwhile, also in
    /// `get_for_update`. So the closure should be quick, and must not wait for another transaction. A future
    /// that is kept but not polled holds its keys for up to a minute.
    pub range_locks: bool,
}

impl TxnOptions {
    pub(super) fn ttl(&self) -> Duration {
        self.lock_ttl.unwrap_or(DEFAULT_LOCK_TTL).max(MIN_LOCK_TTL)
    }
}

/// Which other transactions make a transaction fail. One that neither writes nor locks never fails by a conflict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Transactions that have written a key that this one has read or written.
    /// Serializable transactions behave as if they ran one after the other (T24).
    #[default]
    Serializable,
    /// Only transactions that have written a key that this one has written.
    /// Two transactions may each overwrite a key that the other one has read.
    Snapshot,
}

/// How a transaction commits (T22). A commit takes a later protocol of this list when it does not fit an earlier one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    /// One request writes all keys. They must share a region.
    #[default]
    OnePhase,
    /// The transaction is committed when all keys are locked. For at most 256 keys of 4 KiB together.
    Async,
    /// All keys are locked, and then the primary key is committed.
    TwoPhase,
}
