//! What the sending and the receiving half share.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::RwLock;
use proto::transport::Position;
use slog::Logger;
use types::backoff::Backoff;
use types::{ClusterKind, InstanceId, StoreId};

use crate::collaborators::{Collaborators, InstanceError, StoreIdentity};
use crate::config::{Protocols, TransportConfig};
use crate::metrics::TransportMetrics;
use crate::{signals, wire};

pub(crate) struct TransportContext {
    pub(crate) config: TransportConfig,
    pub(crate) identity: StoreIdentity,
    pub(crate) collaborators: Collaborators,
    pub(crate) metrics: TransportMetrics,
    pub(crate) logger: Logger,
    /// Stores that an administrator cut off.
    pub(crate) blocked: RwLock<BTreeSet<StoreId>>,
    /// What other stores understand, as each of them said last.
    pub(crate) features: RwLock<BTreeMap<StoreId, u64>>,
}

/// Two stores are of different kinds.
#[derive(Debug, thiserror::Error)]
#[error(
    "store {store} is of kind {kind}, store {own_store} of kind {own}: a cluster has one kind, so replace the wrong store by \
     an empty one with the right storage.api"
)]
pub(crate) struct OtherKind {
    store: StoreId,
    kind: String,
    own_store: StoreId,
    own: ClusterKind,
}

impl TransportContext {
    pub(crate) fn is_blocked(&self, store: StoreId) -> bool {
        self.blocked.read().contains(&store)
    }

    /// A store said what it understands. It may be an older build than the last time.
    pub(crate) fn learn_features(&self, store: StoreId, features: u64) {
        if self.features.read().get(&store) != Some(&features) {
            self.features.write().insert(store, features);
        }
    }

    /// Pauses between attempts to reach a store.
    pub(crate) fn backoff(&self, store: StoreId) -> Backoff {
        Backoff::new(self.config.backoff_min, self.config.backoff_max, self.identity.instance.0 ^ store.0)
    }

    /// What this store says that it understands beyond the first release.
    pub(crate) fn own_features(&self) -> u64 {
        let with_frames = wire::FRAMES | wire::LIVENESS | wire::URGENT | wire::PACKED;
        wire::MERGES | if self.config.protocols == Protocols::Grpc { 0 } else { with_frames }
    }

    /// The kind in this store's Hello and Welcome.
    pub(crate) fn own_kind(&self) -> String {
        match self.collaborators.receiver.kind() {
            ClusterKind::Raw => String::new(),
            kind => kind.to_string(),
        }
    }

    /// Checks the kind in the Hello or Welcome of another store (T21).
    pub(crate) fn check_kind(&self, store: StoreId, field: &str) -> Result<(), OtherKind> {
        let own = self.collaborators.receiver.kind();
        match ClusterKind::from_field(field) {
            Some(kind) if kind.fits(own) => Ok(()),
            kind => {
                let kind = kind.map_or_else(|| "unknown".to_owned(), |kind| kind.to_string());
                Err(OtherKind { store, kind, own_store: self.identity.store, own })
            }
        }
    }

    /// Whether a store is to be spoken to by frames, as far as this process has heard of it.
    pub(crate) fn speaks_frames(&self, store: StoreId) -> bool {
        match self.config.protocols {
            Protocols::Grpc => false,
            Protocols::Learned => self.understands(store, wire::FRAMES),
            Protocols::Frames => true,
        }
    }

    /// A store took no frames: an older build may have come back in its place. It is asked again by gRPC.
    pub(crate) fn forget_frames(&self, store: StoreId) {
        if let Some(features) = self.features.write().get_mut(&store) {
            *features &= !wire::FRAMES;
        }
    }

    /// Whether a store has a feature, such as [`wire::MERGES`], as far as this process has heard of it.
    pub(crate) fn understands(&self, store: StoreId, feature: u64) -> bool {
        self.features.read().get(&store).is_some_and(|features| features & feature != 0)
    }

    /// Whether liveness heartbeats may go to a store. True before the store has said anything, so that the first one
    /// opens a connection.
    pub(crate) fn may_take_liveness(&self, store: StoreId) -> bool {
        self.own_features() & self.features.read().get(&store).unwrap_or(&wire::LIVENESS) & wire::LIVENESS != 0
    }

    /// What a Hello or a Welcome tells a store about its own log (H3).
    pub(crate) fn heard_of(&self, store: StoreId) -> Option<Position> {
        self.collaborators.receiver.position_of(store).map(signals::encode_position)
    }

    /// Has both disks checked, on a thread that may block: the other store's by its instance (D14), and this store's by
    /// what the other has heard of it (H3).
    pub(crate) async fn check_disks(
        &self,
        store: StoreId,
        instance: InstanceId,
        heard: Option<Position>,
    ) -> Result<(), InstanceError> {
        let Collaborators { instances, receiver, .. } = self.collaborators.clone();
        let unavailable = move |cause: String| InstanceError::Unavailable { store, cause };
        let check = move || {
            // First: the word of a refused disk counts for nothing.
            instances.check(store, instance)?;
            let is_sound = heard.is_none_or(|heard| receiver.check_position(store, &signals::decode_position(heard)));
            if is_sound { Ok(()) } else { Err(unavailable("the store that checks it has stopped".to_owned())) }
        };
        tokio::task::spawn_blocking(check).await.unwrap_or_else(|error| Err(unavailable(error.to_string())))
    }
}
