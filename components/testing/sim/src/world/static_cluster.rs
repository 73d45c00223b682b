//! The embedded members of a cluster, as its administrator has set them up. A member reads its configuration from here.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures::channel::oneshot;
use types::{InstanceId, StoreId};

use super::World;
use super::growth::Growth;
use crate::chance::Dice;
use crate::node::member::Processes;
use crate::node::member::programs::Programs;

/// A member whose regions move to a new member.
pub(crate) struct Replacement {
    pub(crate) from: StoreId,
    pub(crate) to: StoreId,
    /// Whether the last call has succeeded. It is cancelled when its process ends.
    pub(crate) outcome: Option<oneshot::Receiver<bool>>,
}

/// What the simulation knows of a static cluster.
pub(crate) struct StaticCluster {
    pub(crate) processes: Processes,
    pub(crate) dice: Dice,
    /// The timeout of the members' operations.
    pub(crate) timeout: Duration,
    /// The administrator's list of members.
    pub(crate) members: BTreeSet<StoreId>,
    /// The stores that were seen to take part in the cluster.
    pub(crate) begun: BTreeSet<StoreId>,
    pub(crate) replacement: Option<Replacement>,
    /// Whether the administrator splits regions too.
    pub(crate) splits_by_hand: bool,
    /// Only if the members ask for `replicas`, at once or later.
    pub(crate) growth: Option<Growth>,
    pub(crate) programs: Option<Rc<dyn Programs>>,
}

impl StaticCluster {
    /// Whether no member asks for `replicas` yet.
    pub(crate) fn is_static(&self) -> bool {
        self.growth.as_ref().is_none_or(Growth::is_static)
    }

    /// Whether the members have a coordinator.
    pub(crate) fn is_hosted(&self) -> bool {
        self.growth.as_ref().is_some_and(Growth::is_hosted)
    }

    /// Whether the member `at` takes raft messages and snapshots from a disk. Unlike a server, it has met the disk
    /// before.
    pub(crate) fn admits(&self, at: StoreId, store: StoreId, instance: InstanceId) -> bool {
        let member = self.processes.get(at).and_then(|process| process.network.member());
        member.is_some_and(|member| member.takes_part() && member.store().instance_of(store) == Some(instance))
    }
}

impl World {
    pub(crate) fn cluster(&mut self) -> &mut StaticCluster {
        self.static_cluster.as_mut().expect("the profile is `static`")
    }
}

/// Whether a static cluster can replace the member `at`: all members have begun, and no other member is being lost or
/// replaced.
pub(crate) fn can_replace(world: &World, at: usize) -> bool {
    let Some(cluster) = &world.static_cluster else { return true };
    // While only some members ask for `replicas`, a new member could join in neither way.
    (cluster.is_static() || cluster.is_hosted()) && cluster.members.len() > 1 && are_members_sound(world, Some(at))
}

/// Whether all members have begun, and none is being lost or replaced. The member `away` may be away.
pub(crate) fn are_members_sound(world: &World, away: Option<usize>) -> bool {
    let Some(cluster) = &world.static_cluster else { return true };
    let is_sound = |store: &StoreId| {
        let at = store.0 as usize - 1;
        cluster.begun.contains(store)
            && world.nodes[at].loss.is_none()
            && (!world.nodes[at].is_away || away == Some(at))
    };
    cluster.replacement.is_none() && cluster.members.iter().all(is_sound)
}

pub(crate) fn first_members(world: &World) -> impl Iterator<Item = StoreId> {
    world.nodes[..world.shape.stores].iter().map(|node| node.store)
}

/// The stores that run when all faults are healed.
pub(crate) fn sound_members(world: &World) -> Vec<StoreId> {
    world.nodes.iter().filter(|node| node.is_expected()).map(|node| node.store).collect()
}
