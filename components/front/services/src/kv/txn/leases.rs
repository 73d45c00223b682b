//! Starts and stops the *reapers*, which end the expired key leases of our Rust clients (X15). A key lease is like a
//! lease of etcd: its keys are deleted when it expires. The records of leases lie below a prefix, which is called a
//! *space*. Each application may have its own space, and each space has its own reaper (J14).
//!
//! A reaper watches the records of its space, which costs a little work all the time, and most spaces have no lease. So
//! a reaper starts only when a client asks for the number of leases in its space, or when this store has the record of
//! a lease there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use engine::IterRange;
use observe::{LeaseMetrics, Registry};
use parking_lot::Mutex;
use rights::{DEFAULT_SPACE, Policy};
use slog::{Logger, o};
use store::StoreHandle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use txn::{Client, Leases, Reaper};
use types::range::ReadableKey;
use types::{ColumnFamily, KeyRange};

use crate::access::Authorizer;

const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// The reapers of all spaces at one store.
pub struct ClientLeases {
    store: StoreHandle,
    client: Client,
    authorizer: Authorizer,
    prefix: Bytes,
    /// The reapers by the prefixes of their spaces. `None` stands for a reaper that a client has asked for, and that
    /// has not started yet.
    reapers: Mutex<BTreeMap<Bytes, Option<(Leases, Reaper)>>>,
    /// An earlier value of `txn.lease-prefix` below which leases are still alive.
    left_behind: Mutex<Option<String>>,
}

impl ClientLeases {
    pub(super) fn new(store: &StoreHandle, client: &Client, authorizer: Authorizer, prefix: &str) -> Self {
        let prefix = prefix.to_owned().into();
        Self {
            store: store.clone(),
            client: client.clone(),
            authorizer,
            prefix,
            reapers: Mutex::default(),
            left_behind: Mutex::default(),
        }
    }

    /// Starts and stops the reapers, and never returns. `former` has the earlier values of `txn.lease-prefix`. Only the
    /// reaper of the default space reports to `metrics`. Call this when the cluster is known to be transactional.
    pub async fn reap(&self, former: &[String], metrics: LeaseMetrics, logger: &Logger) {
        let mut policies = self.authorizer.subscribe();
        let mut metrics = Some(metrics);
        loop {
            let wanted = reaped(self.authorizer.rules().policy(), &self.prefix, former);
            self.reapers.lock().retain(|prefix, _| wanted.contains(prefix));
            let mut maybe_used = former.to_vec();
            for prefix in wanted {
                let leases = Leases::new(&self.client, self.store.ident().cluster, prefix.clone());
                let is_awaited = self.reapers.lock().get(&prefix).map(Option::is_none);
                if is_awaited == Some(true) || is_awaited.is_none() && self.may_have_records(&leases).await {
                    let is_default = self.prefix_of(DEFAULT_SPACE).as_ref() == Some(&prefix);
                    let shown = if is_default { metrics.take() } else { None };
                    let metrics =
                        shown.unwrap_or_else(|| LeaseMetrics::new(&Registry::new(), self.store.ident().store));
                    let logger = logger.new(o!("prefix" => String::from_utf8_lossy(&prefix).into_owned()));
                    let reaper = leases.start_reaper(metrics, &logger);
                    self.reapers.lock().insert(prefix, Some((leases, reaper)));
                } else if is_awaited.is_none() {
                    maybe_used.retain(|other| prefix != *other);
                }
            }
            if let Ok(found) = timeout(LOOK_PERIOD, self.first_in_use(&maybe_used)).await {
                *self.left_behind.lock() = found;
            }
            let _ = timeout(LOOK_PERIOD, policies.changed()).await;
        }
    }

    async fn first_in_use(&self, former: &[String]) -> Option<String> {
        for prefix in former {
            let leases = Leases::new(&self.client, self.store.ident().cluster, prefix.clone().into());
            if self.prefix_of(DEFAULT_SPACE).is_none_or(|present| present != *prefix)
                && self.may_have_records(&leases).await
                && leases.list(None, 1).await.is_ok_and(|living| !living.is_empty())
            {
                return Some(prefix.clone());
            }
        }
        None
    }

    fn prefix_of(&self, space: &str) -> Option<Bytes> {
        let rules = self.authorizer.rules();
        let is_setting = space == DEFAULT_SPACE && !rules.policy().enabled;
        if is_setting { Some(self.prefix.clone()) } else { rules.policy().space_prefix(space).map(Bytes::from) }
    }

    /// Returns whether this store may have a TTL record of these leases; each lease has one. It reads the engine
    /// directly, and so wakes no hibernating region. Percolator locks count too: if a client has died during its
    /// commit, a committed record may exist only as a lock.
    async fn may_have_records(&self, leases: &Leases) -> bool {
        let KeyRange { start, end } = leases.records().all_countdowns();
        let store = self.store.clone();
        let has_any = move |family: ColumnFamily| {
            let keys = store.engines().state.iter(family.into(), IterRange::new(mvcc::key::encode_range(&start, &end)));
            keys.and_then(|mut keys| keys.seek_to_first()).unwrap_or(true)
        };
        spawn_blocking(move || has_any(ColumnFamily::Lock) || has_any(ColumnFamily::Write)).await.unwrap_or(true)
    }

    /// Returns the value of `txn.lease-prefix`.
    pub fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    /// Returns the prefix of a space and the number of its leases, which is zero until its reaper has counted them.
    /// Makes that reaper start, even if this store has no record. Returns `None` for an unknown space.
    pub(super) fn ask(&self, space: &str) -> Option<(Bytes, u64)> {
        let prefix = self.prefix_of(space)?;
        let mut reapers = self.reapers.lock();
        let running = reapers.entry(prefix.clone()).or_default().as_ref();
        Some((prefix, running.map_or(0, |(leases, _)| leases.records().counted.load(Ordering::Relaxed) as u64)))
    }

    /// Returns a text for the health report if some leases do not end when they expire.
    pub fn trouble(&self) -> Option<String> {
        if let Some(prefix) = &*self.left_behind.lock() {
            return Some(format!(
                "leases live below the former txn.lease-prefix {prefix:?}: they do not end with rights on, and after a \
                 restore they may delete freed keys; run with that prefix and rights off until they have ended"
            ));
        }
        self.reapers.lock().iter().find_map(|(prefix, running)| {
            let trouble = running.as_ref()?.1.trouble()?;
            Some(if *prefix == self.prefix { trouble } else { format!("below {}, {trouble}", ReadableKey(prefix)) })
        })
    }
}

/// Returns the prefixes that get a reaper. With authentication on, these are only the spaces that the policy (the users
/// and their rights) lists. A reaper acts as root, and below any other prefix a user could forge records that make the
/// reaper write or delete any key.
fn reaped(policy: &Policy, setting: &Bytes, former: &[String]) -> BTreeSet<Bytes> {
    let spaces = policy.spaces.iter().filter_map(|name| policy.space_prefix(name));
    let mut prefixes: BTreeSet<Bytes> = spaces.chain(policy.lease_prefix.clone()).map(Bytes::from).collect();
    if !policy.enabled {
        prefixes.extend(former.iter().cloned().map(Bytes::from).chain([setting.clone()]));
    }
    prefixes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_rights_on_only_the_spaces_of_the_policy_are_reaped() {
        let prefixes = |enabled| {
            let spaces = ["shop".to_owned()].into();
            let policy = Policy { enabled, spaces, lease_prefix: Some("noted/".to_owned()), ..Policy::default() };
            Vec::from_iter(reaped(&policy, &Bytes::from("set/"), &["former/".to_owned()]))
        };
        assert_eq!(prefixes(false), ["former/", "noted/", "raftyard/spaces/shop/", "set/"]);
        assert_eq!(prefixes(true), ["noted/", "raftyard/spaces/shop/"]);
    }
}
