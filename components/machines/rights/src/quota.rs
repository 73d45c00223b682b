//! Quotas of space by prefix (J21). They hold for all clients, also while rights are off.

use std::fmt;

use serde::{Deserialize, Serialize};
pub use types::error::QUOTA_EXCEEDED;
use types::remedy::Remedy;
use types::units::Size;

use crate::need::Shown;
use crate::policy::{ETCD_KEYS, Key, Policy, Quota};

/// The most quotas of a cluster.
pub const MAX_QUOTAS: usize = 1024;
/// The smallest quota. A smaller number probably lacks its unit.
pub const MIN_QUOTA_BYTES: u64 = 1 << 10;

/// A full prefix takes puts again below so many hundredths of its quota. Estimates swing a little.
const REOPEN_PERCENT: u64 = 95;
/// From so many hundredths on, health warns, and the stores count the keys and reclaim their garbage.
const NEAR_PERCENT: u64 = 80;
/// A refusal has a placeholder for a longer prefix, because gRPC carries the refusal in a header.
const MAX_QUOTED_BYTES: usize = 256;

impl Quota {
    /// Whether the prefix is full after a measurement.
    pub fn is_full_at(self, used_bytes: u64) -> bool {
        self.percent(used_bytes) >= if self.is_full { REOPEN_PERCENT } else { 100 }
    }

    /// Whether so many bytes are 80 % of the quota.
    pub fn is_near_at(self, bytes: u64) -> bool {
        self.percent(bytes) >= NEAR_PERCENT
    }

    /// So many bytes in hundredths of the quota.
    pub fn percent(self, used_bytes: u64) -> u64 {
        u64::try_from(u128::from(used_bytes) * 100 / u128::from(self.bytes.max(1))).unwrap_or(u64::MAX)
    }
}

/// What a quota charges for its prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Used {
    /// For one replica.
    pub bytes: u64,
    /// The part of these bytes that a later GC safe point will free. It is known only near the quota.
    pub waiting_bytes: u64,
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
    /// See [`Used::waiting_bytes`].
    pub waiting_bytes: u64,
}

impl QuotaUsage {
    /// `used` is `None` before the first measurement.
    pub fn new(prefix: Key, quota: Quota, used: Option<Used>) -> Self {
        let waiting_bytes = used.map_or(0, |used| used.waiting_bytes);
        Self { prefix, quota, used_bytes: used.map(|used| used.bytes), waiting_bytes }
    }

    /// Whether the prefix is full, or has used 80 % of its quota.
    pub fn is_near(&self) -> bool {
        self.quota.is_full || self.used_bytes.is_some_and(|used| self.quota.is_near_at(used))
    }
}

/// A stored prefix in a sentence, or in a remedy.
pub struct NamedPrefix<'a>(pub &'a [u8]);

impl NamedPrefix<'_> {
    /// The command that gives the prefix a quota of this size, such as `8MiB`.
    pub fn set_quota(&self, size: &str) -> Remedy {
        Remedy::Run { args: [self.command("set"), vec![size.to_owned()]].concat(), only_if: None }
    }

    /// The command that removes the prefix's quota.
    pub fn remove_quota(&self) -> Remedy {
        Remedy::Run { args: self.command("remove"), only_if: None }
    }

    /// The delete of keys with this prefix. A prefix that is not text has none, because the remedy could not name it.
    pub fn delete_keys(&self) -> Option<Remedy> {
        let (is_etcd, prefix) = self.for_clients();
        Some(Remedy::DeleteKeys { prefix: String::from_utf8(prefix.to_vec()).ok()?, is_etcd })
    }

    /// Whether the prefix belongs to the etcd port, and the prefix as its clients write it.
    fn for_clients(&self) -> (bool, &[u8]) {
        self.0.strip_prefix(ETCD_KEYS).map_or((false, self.0), |prefix| (true, prefix))
    }

    fn command(&self, verb: &str) -> Vec<String> {
        let (is_etcd, prefix) = self.for_clients();
        // `ctl quota` takes escapes. It would take an argument that begins with a dash for a flag.
        let escaped = |(at, &byte): (usize, &u8)| match byte {
            b'-' if at == 0 => format!("\\x{byte:02x}"),
            b' '..=b'~' if byte != b'\\' => char::from(byte).to_string(),
            _ => format!("\\x{byte:02x}"),
        };
        let words = ["quota", verb].into_iter().chain(is_etcd.then_some("--etcd")).chain(["--prefix"]);
        words.map(str::to_owned).chain([prefix.iter().enumerate().map(escaped).collect()]).collect()
    }
}

impl fmt::Display for NamedPrefix<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.strip_prefix(ETCD_KEYS) {
            Some([]) => f.write_str("the etcd port"),
            Some(prefix) => write!(f, "the prefix {} of the etcd port", Shown(prefix)),
            None => write!(f, "the prefix {}", Shown(self.0)),
        }
    }
}

/// The prefixes that take no puts.
#[derive(Default)]
pub struct FullPrefixes {
    /// Sorted. Each group has one prefix, and then those that begin with it.
    groups: Vec<Vec<(Key, Quota)>>,
    /// Whether the keys have versions, so that a delete frees nothing at once.
    has_versions: bool,
}

impl FullPrefixes {
    pub(crate) fn of(policy: &Policy) -> Self {
        let mut groups = Vec::<Vec<(Key, Quota)>>::new();
        for (prefix, quota) in policy.quotas.iter().filter(|(_, quota)| quota.is_full) {
            match groups.last_mut().filter(|group| prefix.0.starts_with(&group[0].0.0)) {
                Some(group) => group.push((prefix.clone(), *quota)),
                None => groups.push(vec![(prefix.clone(), *quota)]),
            }
        }
        // Only a raw cluster has no leases.
        Self { groups, has_versions: policy.lease_prefix.is_some() }
    }

    /// Whether all prefixes take puts.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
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
        let behind = self.groups.partition_point(|group| group[0].0.0 <= key);
        let Some(group) = self.groups[..behind].last().filter(|group| key.starts_with(&group[0].0.0)) else {
            return Ok(());
        };
        let refuses = |(prefix, quota): &&(Key, Quota)| key.starts_with(&prefix.0) && start_ts >= quota.since;
        group.iter().find(refuses).map_or(Ok(()), |(prefix, quota)| Err(self.refusal(&prefix.0, *quota)))
    }

    /// The first step needs no more rights than the refused put did.
    fn refusal(&self, prefix: &[u8], quota: Quota) -> String {
        let keys = NamedPrefix(prefix);
        let wait = if self.has_versions {
            "after 2.5 times gc.life-time (25 minutes by default), because deleted and overwritten values count until \
             GC, which also waits for backups, standbys and watches that hold old versions"
        } else {
            "in a few seconds"
        };
        let placeholder = [if keys.for_clients().0 { ETCD_KEYS } else { &[] }, b"PREFIX"].concat();
        // Only root knows how much space the disks can spare.
        let raise = NamedPrefix(if prefix.len() > MAX_QUOTED_BYTES { &placeholder } else { prefix }).set_quota("SIZE");
        format!(
            "{QUOTA_EXCEEDED}{keys} has used its quota of {}: delete keys there, and try again {wait}; or ask root to \
             {raise} with a larger size",
            Size(quota.bytes)
        )
    }
}
