//! Quotas of space by prefix (J21). They hold for all clients, also while rights are off.

use std::fmt;

use serde::{Deserialize, Serialize};
pub use types::error::QUOTA_EXCEEDED;
use types::units::Size;

use crate::need::Shown;
use crate::policy::{ETCD_KEYS, Key, Policy, Quota};

/// The most quotas of a cluster.
pub const MAX_QUOTAS: usize = 1024;
/// The smallest quota. A smaller number probably lacks its unit.
pub const MIN_QUOTA_BYTES: u64 = 1 << 10;

/// A full prefix takes puts again below so many hundredths of its quota. Estimates swing a little.
const REOPEN_PERCENT: u64 = 95;
/// Health warns from so many hundredths on.
const NEAR_PERCENT: u64 = 80;

impl Quota {
    /// Whether the prefix is full after a measurement.
    pub fn is_full_at(self, used_bytes: u64) -> bool {
        self.percent(used_bytes) >= if self.is_full { REOPEN_PERCENT } else { 100 }
    }

    /// So many bytes in hundredths of the quota.
    pub fn percent(self, used_bytes: u64) -> u64 {
        u64::try_from(u128::from(used_bytes) * 100 / u128::from(self.bytes.max(1))).unwrap_or(u64::MAX)
    }
}

/// A quota with its last measurement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuotaUsage {
    /// The stored prefix.
    pub prefix: Key,
    /// In JSON, its fields stand beside the prefix.
    #[serde(flatten)]
    pub quota: Quota,
    /// `None` before the first measurement.
    pub used_bytes: Option<u64>,
}

impl QuotaUsage {
    /// Whether the prefix is full, or has used 80 % of its quota.
    pub fn is_near(&self) -> bool {
        self.quota.is_full || self.used_bytes.is_some_and(|used| self.quota.percent(used) >= NEAR_PERCENT)
    }
}

/// A stored prefix in a sentence.
pub struct NamedPrefix<'a>(pub &'a [u8]);

impl fmt::Display for NamedPrefix<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.strip_prefix(ETCD_KEYS) {
            Some([]) => f.write_str("the etcd port"),
            Some(prefix) => write!(f, "the prefix {} of the etcd port", Shown(prefix)),
            None => write!(f, "the prefix {}", Shown(self.0)),
        }
    }
}

/// The prefixes that take no puts, sorted. Each group has one prefix, and then those that begin with it.
#[derive(Default)]
pub struct FullPrefixes(Vec<Vec<(Key, Quota)>>);

impl FullPrefixes {
    pub(crate) fn of(policy: &Policy) -> Self {
        let mut groups = Vec::<Vec<(Key, Quota)>>::new();
        for (prefix, quota) in policy.quotas.iter().filter(|(_, quota)| quota.is_full) {
            match groups.last_mut().filter(|group| prefix.0.starts_with(&group[0].0.0)) {
                Some(group) => group.push((prefix.clone(), *quota)),
                None => groups.push(vec![(prefix.clone(), *quota)]),
            }
        }
        Self(groups)
    }

    /// Whether all prefixes take puts.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// # Errors
    /// The sentence that refuses a put of this stored key.
    pub fn check(&self, key: &[u8]) -> Result<(), String> {
        self.check_begun(key, u64::MAX)
    }

    /// The same for a transaction with this start. One that has begun before the prefix was full passes.
    ///
    /// # Errors
    /// See [`check`](Self::check).
    pub fn check_begun(&self, key: &[u8], start_ts: u64) -> Result<(), String> {
        let behind = self.0.partition_point(|group| group[0].0.0 <= key);
        let Some(group) = self.0[..behind].last().filter(|group| key.starts_with(&group[0].0.0)) else { return Ok(()) };
        let refuses = |(prefix, quota): &&(Key, Quota)| key.starts_with(&prefix.0) && start_ts >= quota.since;
        let Some((prefix, quota)) = group.iter().find(refuses) else { return Ok(()) };
        let history = if prefix.0.starts_with(ETCD_KEYS) { ", compact the history," } else { "" };
        Err(format!(
            "{QUOTA_EXCEEDED}{} has used its quota of {}: delete keys there{history} and wait for GC, or ask for more with \
             `raftyard ctl quota set --prefix PREFIX SIZE`",
            NamedPrefix(&prefix.0),
            Size(quota.bytes)
        ))
    }
}
