//! What the transport needs of others.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use lease::{Position, Signal};
use region::RegionMessage;
use runtime::clock::Clock;
use snapshot::{Received, Reception, Refusal, RefusalKind, Transfer};
use types::frozen_words::IS_BANNED;
use types::{ClusterId, ClusterKind, InstanceId, StoreId};

use crate::calls::Answer;

/// The identity of the local store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreIdentity {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its id.
    pub store: StoreId,
    /// This life of its disk (D14).
    pub instance: InstanceId,
}

/// Takes what comes from other stores. Called on the runtime's threads, so only the methods for snapshots may block.
pub trait Receiver: Send + Sync + 'static {
    /// A message for this store arrived. It is a raft message from the store that it names; whether it makes sense for
    /// its region is the receiver's to judge.
    fn receive(&self, message: RegionMessage);

    /// The kind of the cluster, as far as this store knows it. Streams with a store of another kind are refused; open
    /// fits every kind (T21).
    fn kind(&self) -> ClusterKind {
        ClusterKind::Open
    }

    /// A liveness heartbeat or response for this store arrived.
    fn signal(&self, _: Signal) {}

    /// A request from a store whose disk was not compared. The receiver must check `from`. A receiver that cannot
    /// answer drops the responder.
    fn call(&self, _from: StoreIdentity, _question: Bytes, _answer: Answer) {}

    /// A store offers a snapshot: raft's message from that store to this one, and the manifest. The receiver judges
    /// both.
    ///
    /// # Errors
    /// The answer for the sender, when the snapshot is not wanted, or not now.
    fn offer_snapshot(&self, _from: StoreId, _: &RegionMessage, _manifest: Bytes) -> Result<Reception, Refusal> {
        Err(Refusal { kind: RefusalKind::Unwanted, reason: "this store takes no snapshots".to_owned() })
    }

    /// An offered snapshot is complete, verified and durable. The receiver hands it to its region.
    ///
    /// # Errors
    /// The answer for the sender, when the store has stopped meanwhile.
    fn snapshot_received(&self, _: RegionMessage, _: Received, _: Transfer) -> Result<(), Refusal> {
        Ok(())
    }

    /// A connection to or from a store was refused, because that store belongs to another cluster.
    fn other_cluster(&self, _: StoreId, _: ClusterId) {}

    /// Whether a recovery has banned a store. Its streams end then (U3).
    fn is_banned(&self, _: StoreId) -> bool {
        false
    }

    /// A store has refused a stream, because it has banned this store. May block.
    fn banned_by(&self, _: StoreId) {}

    /// What this store has last heard of another store's log (H3).
    fn position_of(&self, _: StoreId) -> Option<Position> {
        None
    }

    /// Takes what another store has last heard of this store's log, before any message passes between the two. False if
    /// this store's disk has gone back (H3). May block.
    fn check_position(&self, _by: StoreId, _: &Position) -> bool {
        true
    }

    /// Messages to a store get lost just now. Reported at most once in each
    /// [`unreachable_interval`](crate::TransportConfig::unreachable_interval).
    fn unreachable(&self, store: StoreId);
}

/// Where a store can be reached is not known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// The store is unknown.
    #[error("store {0} is not known: it has not registered yet, or was removed")]
    Unknown(StoreId),
    /// The source of addresses cannot be reached now.
    #[error("address of store {store} cannot be looked up now: {cause}")]
    Unavailable {
        /// The store.
        store: StoreId,
        /// Why.
        cause: String,
    },
}

/// Knows where stores can be reached.
pub trait AddressResolver: Send + Sync + 'static {
    /// The address of a store as `host:port`. Asked before each attempt to connect, so that a store may move.
    fn resolve(&self, store: StoreId) -> BoxFuture<'static, Result<String, ResolveError>>;
}

/// A store's instance was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstanceError {
    /// The store is known with another instance: its disk was wiped or copied (D14).
    #[error(
        "store {store} comes with instance {came}, but is known with {known}: its disk is not the one that voted; \
         replace its peers and give it a new store id"
    )]
    Changed {
        /// The store.
        store: StoreId,
        /// The instance remembered from its first contact.
        known: InstanceId,
        /// The instance that it came with.
        came: InstanceId,
    },
    /// A recovery has given the store up (U3).
    #[error("store {0} {IS_BANNED}")]
    Banned(StoreId),
    /// What is remembered could not be read or written.
    #[error("instance of store {store} cannot be checked: {cause}")]
    Unavailable {
        /// The store.
        store: StoreId,
        /// Why.
        cause: String,
    },
}

impl InstanceError {
    /// Compares the instance with which a store comes to the remembered one.
    pub(crate) fn compare(store: StoreId, known: InstanceId, came: InstanceId) -> Result<(), Self> {
        match known {
            InstanceId::BANNED => Err(Self::Banned(store)),
            _ if known == came => Ok(()),
            _ => Err(Self::Changed { store, known, came }),
        }
    }
}

/// Remembers the instance of each store from its first contact on (D14).
pub trait InstanceCheck: Send + Sync + 'static {
    /// Accepts the instance of a store that is not known yet, and remembers it durably; later accepts that one only.
    /// Called on a thread that may block.
    fn check(&self, store: StoreId, instance: InstanceId) -> Result<(), InstanceError>;
}

/// All of them.
#[derive(Clone)]
pub struct Collaborators {
    /// Takes what comes in.
    pub receiver: Arc<dyn Receiver>,
    /// Knows addresses.
    pub resolver: Arc<dyn AddressResolver>,
    /// Remembers instances.
    pub instances: Arc<dyn InstanceCheck>,
    /// The store's clock, by which snapshots have their deadlines and their bandwidth.
    pub clock: Arc<dyn Clock>,
}
