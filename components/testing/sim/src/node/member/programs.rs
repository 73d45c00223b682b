//! Users' code at members with `replicas`.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinator::member::ClusterHandle;
use futures::executor::LocalSpawner;
use node::StaticNode;
use node::layers::AnyLayer;
use node::route::Timers;
use runtime::clock::Clock;
use types::{ClusterKind, StoreId};

/// A cluster of embedded members that is founded with `replicas`.
pub struct Members {
    /// The replicas of each region.
    pub replicas: usize,
    /// How many machines can join.
    pub spares: usize,
    /// The kind of the programs' layer.
    pub kind: ClusterKind,
    /// The timeout of the members' operations.
    pub timeout: Duration,
    /// What runs at the members.
    pub programs: Rc<dyn Programs>,
}

/// The programs of all members.
pub trait Programs {
    /// The layer for a store that is opened now.
    fn layer(&self, store: StoreId) -> Option<AnyLayer>;

    /// A member is open in a new process.
    fn started(&self, member: OpenMember);

    /// A member's process has ended, with all its tasks. Nothing may hold its store from now on.
    fn ended(&self, store: StoreId);
}

/// A member in its process.
pub struct OpenMember {
    /// Its operations.
    pub node: Arc<StaticNode>,
    /// Its way to the coordinator.
    pub cluster: ClusterHandle,
    /// The timers of its process.
    pub timers: Timers,
    /// The clock of its process.
    pub clock: Arc<dyn Clock>,
    /// Starts tasks in its process.
    pub spawner: LocalSpawner,
}
