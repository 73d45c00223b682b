//! A store's copy of the policy, and its way between the stores (J6). `changes` and `quotas` have the leader's
//! work.
//!
//! Invariants:
//! - Only the coordinator's record makes a new policy. Of two copies, the one with the higher stamp wins.
//! - A store authorizes requests by a newer copy at once, and confirms it only when it is on disk.
//! - A store without a copy asks for one too: it may have lost its file, or been removed before the first user came.

mod changes;
mod quotas;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use client::PdClient;
use coordinator::discovery::Hosted;
use engine_rocks::Compression;
use futures::future::join_all;
use metadata::{PolicyRecord, PolicyStamp};
use mvcc::Mvcc;
use node::quotas::Meter;
use parking_lot::Mutex;
use proto::cluster::PolicyCopy;
use rights::Policy;
use services::access::Authorizer;
use slog::{Logger, info, warn};
use store::StoreHandle;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};
use types::{StoreId, level};

pub(super) use self::changes::Changes;
use self::quotas::Measured;
use super::hosting::Parts;
use super::wire::GrpcWire;
use crate::data_dir::policy as file;
use crate::data_dir::role::{demand_level, demanded_level};
use crate::error::NodeError;

/// A store compares its copy with that of one other store in this time.
const INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for such a comparison, and for those at a start.
const TIMEOUT: Duration = Duration::from_secs(2);
/// An answer names at most so many certificates without a user.
const MAX_STRANGERS: usize = 8;

/// Keeps the store's copy. Clones are the same.
#[derive(Clone)]
pub(crate) struct PolicyKeeper {
    hosted: Hosted,
    authorizer: Authorizer,
    /// The store, from its opening on.
    measured: Arc<OnceLock<Arc<Measured>>>,
    /// Whether the state engine compresses its data.
    compresses: bool,
    wire: GrpcWire,
    data_dir: PathBuf,
    store_names: Vec<String>,
    /// Whether a port without TLS listens beyond loopback.
    is_exposed: bool,
    /// Whether a policy would restrict any caller here, and other stores would share it with this one.
    wants_policy: bool,
    /// The authorizer has the same policy whenever this lock is free.
    copy: Arc<Mutex<PolicyRecord>>,
    /// The stamp of the file. The lock is held during a write.
    written: Arc<tokio::sync::Mutex<PolicyStamp>>,
    logger: Logger,
}

impl PolicyKeeper {
    /// The authorizer has the file's policy already. `is_empty` says that the store neither is in a cluster nor joins.
    pub(super) fn open(parts: &Parts<'_>, hosted: &Hosted, is_empty: bool) -> Result<Self, NodeError> {
        let data_dir = parts.config.server.data_dir.clone();
        let mut copy = parts.policy.clone();
        // The file has outlived its engines, and must not replace the policy of the next cluster.
        if is_empty && copy.is_some() {
            file::remove(&data_dir)?;
            parts.authorizer.install(Policy::default());
            copy = None;
        }
        match &copy {
            Some(_) if parts.authorizer.rules().policy().is_lost() => {
                warn!(parts.logger, "the file POLICY is lost: the store refuses clients until it has a new copy");
            }
            // Release 0.4 has made no mark. A full disk must not keep the store from starting.
            Some(_) => drop(file::mark(&data_dir)),
            None => {}
        }
        let copy = copy.unwrap_or_default();
        Ok(Self {
            hosted: hosted.clone(),
            authorizer: parts.authorizer.clone(),
            measured: Arc::default(),
            compresses: parts.config.state_engine.compression != Compression::None,
            wire: GrpcWire::new(parts.security.clone()),
            data_dir,
            store_names: parts.config.security.cert_server_cn.clone(),
            is_exposed: !parts.security.is_encrypted() && !parts.is_loopback,
            wants_policy: (parts.security.is_encrypted() || parts.config.etcd.is_on())
                && parts.security.check_store_name().is_ok(),
            written: Arc::new(tokio::sync::Mutex::new(copy.stamp)),
            copy: Arc::new(Mutex::new(copy)),
            logger: parts.logger.clone(),
        })
    }

    pub(crate) fn attach(&self, store: &StoreHandle, layer: Option<Mvcc>) {
        self.measured
            .get_or_init(|| Arc::new(Measured { store: store.clone(), layer, meter: Meter::new(self.compresses) }));
    }

    fn copy(&self) -> PolicyRecord {
        self.copy.lock().clone()
    }

    fn has_policy(&self) -> bool {
        self.copy().stamp.revision > 0
    }

    fn id(&self) -> Option<StoreId> {
        self.hosted.ident().map(|ident| ident.store)
    }

    /// Authorizes requests by a record from now on, if it is newer.
    fn take(&self, record: PolicyRecord) -> Result<(), Status> {
        let mut copy = self.copy.lock();
        if record.stamp > copy.stamp {
            // The parser's error could show a secret.
            let unreadable = |_| Status::invalid_argument("the policy cannot be read: run one release at all stores");
            self.authorizer.install(Policy::decode(&record.bytes).map_err(unreadable)?);
            info!(self.logger, "the store has a new policy"; "revision" => record.stamp.revision);
            *copy = record;
        }
        Ok(())
    }

    /// Brings the file up to date. The write goes on if the future is dropped.
    async fn persist(&self) -> Result<(), Status> {
        let mut written = Arc::clone(&self.written).lock_owned().await;
        let copy = self.copy();
        let stamp = copy.stamp;
        if stamp == *written {
            return Ok(());
        }
        let data_dir = self.data_dir.clone();
        let write = spawn_blocking(move || file::write(&data_dir, copy).map(|()| *written = stamp));
        write.await.unwrap_or_else(|ended| Err(ended.into())).map_err(unwritten)
    }

    /// This store's side of a comparison. The policy goes along if the other side is known to have an older one.
    fn tell(&self, other: Option<&PolicyCopy>) -> PolicyCopy {
        let PolicyRecord { stamp, bytes } = self.copy();
        PolicyCopy {
            cluster_id: self.hosted.ident().map_or(0, |ident| ident.cluster.0),
            store_id: self.id().unwrap_or_default().0,
            system_version: stamp.system_version,
            revision: stamp.revision,
            policy: other.filter(|other| stamp_of(other) < stamp).map(|_| bytes),
            ..PolicyCopy::default()
        }
    }

    /// A store that a recovery has banned may have a policy that the survivors have given up.
    fn hear(&self, other: &PolicyCopy) -> Result<(), Status> {
        let is_removed = self.hosted.membership_list().is_some_and(|list| list.has_removed(StoreId(other.store_id)));
        let policy = other.policy.clone().filter(|_| !is_removed);
        policy.map_or(Ok(()), |bytes| self.take(PolicyRecord { stamp: stamp_of(other), bytes }))
    }

    async fn answer(&self, other: PolicyCopy) -> Result<PolicyCopy, Status> {
        if self.hosted.ident().is_none_or(|ident| ident.cluster.0 != other.cluster_id) {
            return Err(Status::unavailable("the server at its address is no member of this cluster"));
        }
        self.hear(&other)?;
        let own = self.tell(Some(&other));
        // An answer confirms only the caller's stamp. A full disk must not keep a newer policy from a store that joins.
        if let Err(status) = self.persist().await
            && *self.written.lock().await < stamp_of(&other)
        {
            return Err(status);
        }
        let rules = self.authorizer.rules();
        let strangers = self.authorizer.connected().into_iter().filter(|name| !rules.policy().users.contains_key(name));
        Ok(PolicyCopy {
            name: self.authorizer.security().name().map(|name| name.to_string()),
            store_names: self.store_names.clone(),
            strangers: strangers.take(MAX_STRANGERS).collect(),
            is_exposed: self.is_exposed,
            ..own
        })
    }

    /// Gives the newer copy to both sides. With `Ok`, the other store has this store's copy on disk, or a newer one.
    async fn compare_with(&self, store: StoreId, address: &str) -> Result<PolicyCopy, Status> {
        let own = self.tell(None);
        let stamp = stamp_of(&own);
        if Some(store) == self.id() {
            return self.answer(own).await;
        }
        let mut theirs = self.wire.compare(address, own).await?;
        if theirs.store_id == store.0 && stamp_of(&theirs) < stamp {
            theirs = self.wire.compare(address, self.tell(Some(&theirs))).await?;
        }
        if theirs.store_id != store.0 || stamp_of(&theirs) < stamp {
            return Err(Status::unavailable(format!("store {} at {address} has not taken it", theirs.store_id)));
        }
        self.hear(&theirs).map(|()| theirs)
    }

    /// The other stores with their addresses, from behind this one on and round again.
    fn partners(&self) -> Vec<(StoreId, String)> {
        let own = self.id();
        let takes_part = self.has_policy() || self.wants_policy && own.is_some();
        let Some(membership) = self.hosted.membership_list().filter(|_| takes_part) else { return Vec::new() };
        let others = membership.live().filter(|(store, _)| Some(*store) != own);
        let mut others = Vec::from_iter(others.map(|(store, entry)| (store, entry.address.clone())));
        others.sort_by_key(|(store, _)| Some(*store) < own);
        others
    }

    /// Compares with the other stores in turn, so a policy finds its way around a broken link. Never ends.
    pub(super) async fn gossip(self) {
        for turn in (0..usize::MAX).cycle() {
            sleep(INTERVAL).await;
            let partners = self.partners();
            if let Some((store, address)) = partners.get(turn % partners.len().max(1)) {
                let _the_next_turn_repeats_it = timeout(TIMEOUT, self.compare_with(*store, address)).await;
            }
            let _the_next_turn_repeats_it = timeout(TIMEOUT, self.persist()).await;
        }
    }

    /// Tells the authorizer which stores are removed (J18). Returns whether this one has just been removed.
    pub(crate) fn note_membership(&self, store: &StoreHandle) -> bool {
        let list = self.hosted.membership_list();
        let stores = list.iter().flat_map(|list| &list.stores);
        self.authorizer.set_removed(stores.filter(|(_, entry)| entry.is_removed).map(|(store, _)| *store).collect());
        // The list comes first, because a lost coordinator may still answer heartbeats (U11).
        let is_removed = list.map_or_else(|| store.is_removed(), |list| list.has_removed(store.ident().store));
        let has_changed = self.authorizer.set_member(!is_removed);
        has_changed && is_removed
    }

    /// Repeats [`note_membership`](Self::note_membership), because a recovery may take a store back. Never ends.
    pub(crate) async fn follow_membership(self, store: StoreHandle, on_removal: impl Fn()) {
        loop {
            sleep(INTERVAL).await;
            // The leader sends its list to no store that was removed right after it joined.
            if self.hosted.awaits_membership_list() {
                self.hosted.search();
            }
            if self.note_membership(&store) {
                on_removal();
            }
        }
    }

    /// Asks all stores for the changes that this one has missed. The first answer may come from another late store.
    pub(crate) async fn catch_up(&self) {
        let partners = self.partners();
        let mut comparisons = Vec::new();
        for (store, address) in &partners {
            comparisons.push(self.compare_with(*store, address));
        }
        let _the_old_copy_serves = timeout(TIMEOUT, join_all(comparisons)).await;
    }

    /// Writes the policy of the coordinator's leader to the disk of a store that joins.
    pub(super) async fn fetch(&self, pd: &PdClient) -> Result<(), Status> {
        let members = pd.get_members().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let address = members.leader.unwrap_or_default().client_urls.into_iter().next().unwrap_or_default();
        let own = PolicyCopy { cluster_id: pd.cluster_id().0, ..self.tell(None) };
        let answer = timeout(TIMEOUT, self.wire.compare(&address, own)).await;
        match answer.map_err(|_| Status::unavailable("the coordinator's leader does not answer"))? {
            // Rights are off: the coordinator knows none, or says so to a certificate without a store's name.
            Err(status) if matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition) => {}
            answer => self.hear(&answer?)?,
        }
        // A program without rights must not start here, also before the first heartbeat (C17).
        if self.has_policy() && demanded_level(&self.data_dir) < level::RIGHTS {
            demand_level(&self.data_dir, level::RIGHTS).map_err(unwritten)?;
        }
        self.persist().await
    }
}

fn stamp_of(copy: &PolicyCopy) -> PolicyStamp {
    PolicyStamp { system_version: copy.system_version, revision: copy.revision }
}

fn unwritten(error: std::io::Error) -> Status {
    Status::unavailable(format!("its data directory cannot be written: {error}"))
}
