//! The authorizer: checks requests against a server's copy of the RBAC policy.
//!
//! The *policy* has the users, the roles and the quotas. "Rights are on" means that it has authentication enabled. A
//! key prefix is *full* when it has used up its quota of space.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use axum::http::{Method, Uri};
use net::Security;
use overview::answers::OpenPorts;
use parking_lot::{Mutex, RwLock};
use rights::{Caller, Holding, Key, Need, Policy, Port, QuotaUsage, Refusal, Rights, Rules, Shares, Used};
use slog::Logger;
use tokio::sync::watch;
use types::StoreId;

use super::audit::Audit;
use super::{Access, Admitted, table};

/// Authorizes the requests of one process. Clones share their state.
#[derive(Clone)]
pub struct Authorizer(Arc<Parts>);

struct Parts {
    rules: watch::Sender<Arc<Rules>>,
    /// Rises with each new policy and each change of `is_member`. A request compares it to notice a change without
    /// locking `rules`.
    generation: AtomicU64,
    /// Whether this process has joined its cluster and is not removed. Only then do changes of the policy reach it
    /// (J18).
    is_member: AtomicBool,
    /// Whether only this machine reaches the main port and the status port.
    is_loopback: AtomicBool,
    /// Whether any prefix has used up its quota. While none has, a put need not lock `rules` to check the quotas.
    has_full_prefix: AtomicBool,
    /// The measured size of each prefix that has a quota. Only the coordinator's leader has these sizes.
    used: Mutex<BTreeMap<Key, Used>>,
    removed_stores: RwLock<BTreeSet<StoreId>>,
    installed: Mutex<Instant>,
    security: Security,
    audit: Arc<Audit>,
    /// The names of the client certificates that are connected to the main port. Each connection holds a strong
    /// reference to its name's entry.
    connected: Mutex<BTreeMap<Arc<str>, Weak<Connected>>>,
    /// The server's limits that are divided among the users, such as those of connections and of watches. The key is
    /// the limit's name.
    shares: Mutex<BTreeMap<&'static str, Shares>>,
}

struct Connected;

impl Authorizer {
    /// Creates an authorizer. Rights are off until a policy is installed. Clients get no keys until
    /// [`set_member`](Self::set_member) says that the process is in its cluster.
    pub fn new(security: Security, logger: Logger) -> Self {
        Self(Arc::new(Parts {
            rules: watch::Sender::default(),
            generation: AtomicU64::new(0),
            is_member: AtomicBool::new(false),
            is_loopback: AtomicBool::new(false),
            has_full_prefix: AtomicBool::new(false),
            used: Mutex::default(),
            removed_stores: RwLock::default(),
            installed: Mutex::new(Instant::now()),
            security,
            audit: Audit::new(logger),
            connected: Mutex::default(),
            shares: Mutex::default(),
        }))
    }

    /// Makes this policy the one by which all later requests and messages are checked.
    pub fn install(&self, policy: Policy) {
        self.0.security.demand_store_name(policy.enabled);
        *self.0.installed.lock() = Instant::now();
        // The rules and the generation change under the channel's lock, so that `access` reads a pair that belongs
        // together.
        self.0.rules.send_modify(|rules| {
            *rules = Arc::new(Rules::new(policy));
            self.0.has_full_prefix.store(!rules.full_prefixes().is_empty(), Ordering::Release);
            self.0.generation.fetch_add(1, Ordering::Release);
        });
    }

    /// Sets whether this process is in its cluster. Outside of it, the copy of the policy may be missing or outdated
    /// (J18). Returns whether the value has changed.
    pub fn set_member(&self, is_member: bool) -> bool {
        self.0.rules.send_if_modified(|_| {
            let is_new = self.0.is_member.swap(is_member, Ordering::Relaxed) != is_member;
            // A new generation makes open streams check their rights again.
            self.0.generation.fetch_add(is_new.into(), Ordering::Release);
            is_new
        })
    }

    /// Sets whether only this machine reaches the main port and the status port.
    pub fn set_loopback(&self, is_loopback: bool) {
        self.0.is_loopback.store(is_loopback, Ordering::Relaxed);
    }

    /// Returns how exposed the main port and the status port are, if rights are on although these ports have no TLS.
    /// All their callers are root then (J22). Returns `None` in all other cases.
    pub fn open_ports(&self) -> Option<OpenPorts> {
        let Policy { enabled, allows_open_ports, .. } = *self.rules().policy();
        (enabled && !self.0.security.is_encrypted()).then(|| match allows_open_ports {
            _ if self.0.is_loopback.load(Ordering::Relaxed) => OpenPorts::Loopback,
            Some(true) => OpenPorts::Forced,
            _ => OpenPorts::Exposed,
        })
    }

    /// Sets the stores that were removed from the cluster. Their calls are refused, although they still have a store's
    /// certificate, which otherwise has all rights (J18).
    pub fn set_removed(&self, stores: BTreeSet<StoreId>) {
        *self.0.removed_stores.write() = stores;
    }

    pub(crate) fn is_removed(&self, store: StoreId) -> bool {
        store != StoreId(0) && self.0.removed_stores.read().contains(&store)
    }

    /// Returns the present policy.
    pub fn rules(&self) -> Arc<Rules> {
        self.0.rules.borrow().clone()
    }

    /// Returns the present policy if some prefix has used up its quota (J21). Otherwise returns `None`, and takes no
    /// lock.
    #[inline]
    pub(crate) fn rules_with_full_prefix(&self) -> Option<Arc<Rules>> {
        self.0.has_full_prefix.load(Ordering::Acquire).then(|| self.rules())
    }

    /// Stores the last measured sizes of the prefixes with quotas. The map is empty if another store measures them.
    pub fn set_used(&self, used: BTreeMap<Key, Used>) {
        *self.0.used.lock() = used;
    }

    /// Returns all quotas. Only the coordinator's leader knows how much of them is used.
    pub fn quotas(&self) -> Vec<QuotaUsage> {
        let rules = self.rules();
        let used = self.0.used.lock();
        let quotas = rules.policy().quotas.iter();
        quotas.map(|(prefix, &quota)| QuotaUsage::new(prefix.clone(), quota, used.get(prefix).copied())).collect()
    }

    /// Returns a receiver that is notified of each new policy.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Rules>> {
        self.0.rules.subscribe()
    }

    /// Returns the time since the last new policy, or since the start. While that time is short, a refused request may
    /// be the retry of one that the earlier policy has allowed. Its outcome is then unknown (J12).
    pub fn age(&self) -> Duration {
        self.0.installed.lock().elapsed()
    }

    /// Returns the certificates of the process.
    pub fn security(&self) -> &Security {
        &self.0.security
    }

    /// Authorizes a request by its port and path. For a call of etcd's JSON gateway, `call` is the path of the same
    /// call in gRPC.
    ///
    /// # Errors
    /// Why the caller may not use the path.
    pub fn admit(&self, caller: Caller, method: &Method, call: &Uri) -> Result<Access, Refusal> {
        let need = table::need(caller.port, method, call.path());
        let access = self.access(caller, call.clone());
        access.authorize(need)?;
        access.audit_command(method);
        Ok(access)
    }

    /// Computes the caller's rights under the present policy. Refuses nothing yet.
    pub fn access(&self, caller: Caller, call: Uri) -> Access {
        let rules = self.0.rules.borrow();
        // If the file with the policy is lost, the rights are unknown. "Permission denied" would be wrong, and clients
        // would take it as final.
        let is_lost = rules.policy().is_lost();
        let is_served =
            self.0.is_member.load(Ordering::Relaxed) || table::is_served_outside_cluster(caller.port, call.path());
        let can_authorize = is_served && !is_lost || caller.port != Port::Etcd && caller.identity.is_store();
        let rights = if can_authorize { rules.rights_of(&caller) } else { Rights::UNKNOWN };
        let admitted = Admitted { authorizer: self.clone(), caller, call, rights, generation: self.generation() };
        Access(Some(Arc::new(admitted)), None)
    }

    /// Returns the check that ends a connection for raft messages as soon as its certificate is not root any more (J7).
    pub fn raft_gate(&self) -> net::Gate {
        let authorizer = self.clone();
        Arc::new(move |caller| {
            let access = authorizer.access(caller, Uri::from_static("/raft"));
            Box::pin(async { access.revoked(Need::Root).await.to_string() })
        })
    }

    /// Returns the names of the certificates that are connected to the main port, except those of stores. Turning
    /// rights on would lock out each of these names that has no user. So that is refused then, unless it is forced
    /// (J8).
    pub fn connected(&self) -> Vec<String> {
        let connected = self.0.connected.lock();
        connected.iter().filter(|(_, alive)| alive.strong_count() > 0).map(|(name, _)| name.to_string()).collect()
    }

    /// Registers a limit that users share, so that the [holdings](Self::holdings) include it.
    pub(crate) fn report(&self, shares: &Shares) {
        self.0.shares.lock().insert(shares.what(), shares.clone());
    }

    /// Returns, for each shared limit, the users that hold most of it, the largest first (J19).
    pub fn holdings(&self) -> Vec<Holding> {
        self.0.shares.lock().values().flat_map(Shares::holdings).collect()
    }

    /// Records the name of a connection's certificate for `connected`, until the connection ends.
    pub(super) fn note(&self, connection: &net::Caller) {
        let Some(shown) = connection.identity().certificate().filter(|shown| !shown.is_store) else { return };
        connection.notes::<OnceLock<Arc<Connected>>>().get_or_init(|| {
            let mut connected = self.0.connected.lock();
            connected.retain(|_, alive| alive.strong_count() > 0);
            let alive = connected.get(&shown.name).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Connected));
            connected.insert(Arc::clone(&shown.name), Arc::downgrade(&alive));
            alive
        });
    }

    #[inline]
    pub(super) fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    pub(super) fn audit(&self) -> &Arc<Audit> {
        &self.0.audit
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_open_stream_ends_when_the_server_leaves_its_cluster() {
        let authorizer = Authorizer::new(Security::plain(), observe::discard_logger());
        authorizer.set_member(true);
        let caller = Caller { port: Port::Etcd, identity: rights::Identity::Plain, ..Caller::default() };
        let mut end =
            pin!(authorizer.access(caller, Uri::from_static("/etcdserverpb.Watch/Watch")).revoked(Need::User));
        assert_eq!(end.as_mut().now_or_never(), None);
        authorizer.set_member(false);
        assert_eq!(end.now_or_never(), Some(Refusal::UnknownPolicy));
    }
}
