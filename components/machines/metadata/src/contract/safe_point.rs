//! Barriers (service GC safe points), which keep old versions for those that still read them, and the answers about
//! safe points (T18, T19).
//!
//! PD's protocol has two forms of a barrier: a GC barrier, and the older safe point of a service. Both are one record
//! here. A *hold* is a barrier with a name that a consumer, such as a backup, has chosen.

use std::time::Duration;

use bytes::Bytes;
use types::{StandbyFault, Timestamp};

/// The most barriers at a time. The bound is large because each store may have one.
pub const MAX_BARRIERS: usize = 16 << 10;

/// The longest name of a barrier, in bytes.
pub const MAX_BARRIER_NAME_BYTES: usize = 256;

/// The name of the service that runs GC. Answers name it if no other service needs old versions.
pub const COLLECTOR: &[u8] = b"gc_worker";

/// The name of an expired barrier that stores the cluster's *birth*: a timestamp just below the cluster's first one,
/// which tells clusters with the same id apart (W21). The birth has no record type of its own, because an earlier
/// release stops at an unknown type. Such a release only deletes the expired barrier.
pub const BIRTH: &[u8] = b"raftyard-birth";

/// Returns whether a barrier is the hold of a log backup. Such a barrier stays after it expires, as the record of that
/// backup (K17).
pub fn is_log_backup(name: &[u8]) -> bool {
    name.starts_with(b"raftyard-hold-backup/") || name.starts_with(b"raftyard-hold-backup-once/")
}

/// Returns whether a barrier is the hold of a replicator, which copies this cluster's changes to a standby cluster.
/// Such a barrier also stays after it expires, so that the primary still knows the standby's lag (M15).
pub fn is_standby(name: &[u8]) -> bool {
    name.starts_with(b"raftyard-hold-standby/")
}

/// Returns whether a barrier's record stays after the barrier has expired.
pub fn outlasts_its_time(name: &[u8]) -> bool {
    name == BIRTH || is_log_backup(name) || is_standby(name)
}

/// A timestamp that the safe points do not pass until the barrier expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Barrier {
    /// The timestamp.
    pub at: Timestamp,
    /// When the barrier expires, in milliseconds since the Unix epoch; `u64::MAX` for never.
    pub expires_unix_ms: u64,
    /// In the hold of a standby, why that standby is not fit to take over (M20).
    pub fault: Option<StandbyFault>,
}

impl Barrier {
    pub(crate) fn new(at: Timestamp, unix_ms: u64, ttl: Duration) -> Self {
        let expires_unix_ms = unix_ms.saturating_add(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        Self { at, expires_unix_ms, fault: None }
    }

    pub(crate) fn expired(at: Timestamp) -> Self {
        Self { at, expires_unix_ms: 0, fault: None }
    }

    /// Returns whether the barrier has expired at the time `unix_ms`.
    pub fn is_expired(&self, unix_ms: u64) -> bool {
        self.expires_unix_ms != u64::MAX && self.expires_unix_ms <= unix_ms
    }

    /// Returns the seconds until the barrier expires, rounded up, or `i64::MAX` if it never does.
    pub fn ttl_seconds(&self, unix_ms: u64) -> i64 {
        match self.expires_unix_ms {
            u64::MAX => i64::MAX,
            expires => i64::try_from(expires.saturating_sub(unix_ms).div_ceil(1000)).unwrap_or(i64::MAX),
        }
    }
}

/// How the transaction safe point moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnAdvance {
    /// The safe point before the request.
    pub old: Timestamp,
    /// The safe point after the request. It lies below the target if a barrier holds it back.
    pub new: Timestamp,
    /// The name of the barrier that holds the safe point back.
    pub blocker: Option<Bytes>,
}

/// The answer to the update of a service's safe point. It names the service that needs the oldest versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAnswer {
    /// The name of that service.
    pub service: Bytes,
    /// The seconds until that service's safe point expires, or `i64::MAX` if it never does.
    pub ttl_seconds: i64,
    /// That service's safe point.
    pub min_safe_point: Timestamp,
}
