//! The events on the schedule.

use types::{RegionId, StoreId};

use super::wire::Packet;
use super::{World, Wrong};
use crate::call::ClientId;
use crate::node::due::Due;

pub(crate) type Action = Box<dyn FnOnce(&mut World) -> Result<(), Wrong>>;

/// Something that will happen. A timer of a part carries only ids: the part keeps its own state.
pub(crate) enum Happening {
    Node {
        node: usize,
        life: u64,
        due: Due,
    },
    Arrive(Box<Packet>),
    /// A packet that was held back leaves.
    Leave(Box<Packet>),
    /// The operator starts a node.
    Start(usize),
    Fault,
    /// A person moves, splits or merges a region.
    Move,
    /// A person gives the coordinator a directive.
    Direct,
    /// One more store wants to join.
    Newcomer,
    /// A store is to leave, because the newcomer has come.
    Retire,
    /// The administrator of a static cluster takes a step.
    Administer,
    /// The administrator and the checkers look at a hosted coordinator.
    Oversee,
    /// The person who recovers the cluster takes a step.
    Recover,
    /// The request of `raftyard ctl recover` with this number arrives.
    Deliver(u64),
    /// A later step of a fault, such as its end.
    Action(Action),
    /// A store comes back whose region was told to do without it.
    EndAbsence(RegionId, StoreId),
    /// A store that was told to leave is told to stay.
    EndDrain(StoreId),
    WakeClient(ClientId),
    /// A timer of the transactional clients, of a script, or of the driver of a recovery.
    WakeClients,
    /// How far are a region and the snapshot that waits for its children?
    LookAtHeld(RegionId, StoreId),
    /// What has become of the peer of a machine that is off?
    LookAtFallen,
    /// How far is the region of a member that applies nothing?
    LookAtOvertaken,
    /// How far is the region whose merges a member misses?
    LookAtLaggard,
    /// Has the newcomer its unreported voter?
    LookAtBurial,
}
