//! Barriers (service GC safe points), which keep old versions for those that still read them, and the answers about
//! safe points (T18, T19).
//!
//! PD's protocol has two forms of a barrier: a GC barrier, and the older safe point of a service. Both are one record
//! here.

use std::time::Duration;

use bytes::Bytes;
use types::Timestamp;

/// Most barriers at a time. Each store may have one.
pub const MAX_BARRIERS: usize = 16 << 10;

/// Longest name of a barrier, in bytes.
pub const MAX_BARRIER_NAME_BYTES: usize = 256;

/// The service that collects. Answers name it if no other service needs old versions.
pub const COLLECTOR: &[u8] = b"gc_worker";

/// An expired barrier with this name has the cluster's birth (W21). An earlier release stops at a record of a new kind,
/// and only forgets such a barrier.
pub const BIRTH: &[u8] = b"raftyard-birth";

/// Whether a barrier is the hold of a log backup. It stays after its time, as the record of that backup (K17).
pub fn is_log_backup(name: &[u8]) -> bool {
    name.starts_with(b"raftyard-hold-backup/") || name.starts_with(b"raftyard-hold-backup-once/")
}

/// Whether a barrier is the hold of a standby's replicator. It stays after its time too (M15).
pub fn is_standby(name: &[u8]) -> bool {
    name.starts_with(b"raftyard-hold-standby/")
}

/// Whether a barrier stays after its time.
pub fn outlasts_its_time(name: &[u8]) -> bool {
    name == BIRTH || is_log_backup(name) || is_standby(name)
}

/// A timestamp that the safe points do not pass, for some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Barrier {
    /// The timestamp.
    pub at: Timestamp,
    /// When the barrier expires, in milliseconds since the Unix epoch; `u64::MAX` for never.
    pub expires_unix_ms: u64,
}

impl Barrier {
    pub(crate) fn new(at: Timestamp, unix_ms: u64, ttl: Duration) -> Self {
        Self { at, expires_unix_ms: unix_ms.saturating_add(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)) }
    }

    /// Whether the barrier has expired at this time of day.
    pub fn is_expired(&self, unix_ms: u64) -> bool {
        self.expires_unix_ms != u64::MAX && self.expires_unix_ms <= unix_ms
    }

    /// Seconds left, as an answer gives them; `i64::MAX` for ever.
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
    /// Before.
    pub old: Timestamp,
    /// After; below the target when a barrier holds it back.
    pub new: Timestamp,
    /// The name of that barrier.
    pub blocker: Option<Bytes>,
}

/// The service that needs the oldest versions, after an update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAnswer {
    /// The service.
    pub service: Bytes,
    /// For how many more seconds; `i64::MAX` for ever.
    pub ttl_seconds: i64,
    /// From which timestamp on.
    pub min_safe_point: Timestamp,
}
