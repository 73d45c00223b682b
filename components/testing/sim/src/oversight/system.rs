//! The looks at a hosted coordinator between its events, and what a settled cluster owes to C4 and C7.

use metadata::View;
use placement::{Step, TICK};
use types::{PeerRole, StoreId};

use super::move_in;
use super::scheduling::Scheduling;
use crate::faults::directives::Directives;
use crate::faults::drains::Drains;
use crate::node::Node;
use crate::observation::Event;
use crate::profiles::balance::Balance;
use crate::setup::way_in::WayIn;
use crate::world::happening::Happening;
use crate::world::{World, Wrong};

/// The default of `replication.coordinator-replicas`.
const VOTERS: usize = 3;

/// Comes as often as the single coordinator's tick. A hosted coordinator ticks by itself.
pub(crate) fn oversee(
    world: &mut World,
    drains: &mut Drains,
    directives: &mut Directives,
    balance: &Balance,
    scheduling: &mut Scheduling,
) -> Result<(), Wrong> {
    world.plan(TICK, Happening::Oversee);
    world.hosting.outsiders.check()?;
    if world.hosting.way == WayIn::MoveIn {
        move_in::move_in(world)?;
    }
    let at = world.coordinator_node();
    if at == world.home() || world.nodes[at].is_paused(world.now) || world.nodes[at].running().is_none() {
        return Ok(());
    }

    let own = world.nodes[at].store;
    let look = move |view: View<'_>| {
        let removed = view.stores(false).filter(|store| !store.record.is_live());
        (removed.map(|store| store.record.description.id).collect::<Vec<_>>(), moves_peer(view, own))
    };
    let (removed, moves_own_peer) = world.ask_coordinator(look).unwrap_or_default();
    if moves_own_peer {
        return Err(format!("system: the coordinator on store {own} has an operator that removes its own peer"));
    }
    for store in removed {
        let is_news = world.hosting.buried.insert(store);
        if !is_news {
            continue;
        }
        world.recorder.tell(store.0, "buried", String::new());
        world.recorder.observe(store, Event::Buried);
    }
    scheduling.look_at_coordinator(world, drains, directives, balance)
}

/// Says so if the stores should host the coordinator, and none of them leads it. All repairs wait for that.
pub(crate) fn missing_coordinator(world: &World) -> Option<String> {
    let mut running = world.nodes.iter().filter_map(Node::running);
    let is_led = world.hosting.region.is_some_and(|region| running.any(|running| running.leads(region)));
    (world.hosting.is_on() && !is_led).then(|| "no store leads the coordinator".to_owned())
}

/// What is not as it should be with a hosted coordinator, in words.
pub(crate) fn open_hosting(world: &World, directives: &Directives, scheduling: &Scheduling) -> Option<String> {
    if !world.hosting.is_on() && world.hosting.region.is_none() {
        return None;
    }
    let Some(system) = world.system_region() else { return Some("there is no system region".to_owned()) };
    let homes = world.homes();
    let voters = VOTERS.max(world.shape.replicas).min(homes.len());
    let is_sound = |peer: &types::Peer| peer.role == PeerRole::Voter && homes.contains(&peer.store_id);
    if system.peers.len() != voters || !system.peers.iter().all(is_sound) {
        return Some(format!("the system region has members {:?}", system.peers));
    }

    let leader = world.nodes[world.coordinator_node()].store;
    let evicted = &directives.evicted;
    let may_lead = |store: StoreId| !evicted.contains(&store) && !scheduling.distrusted.contains(&store);
    if evicted.contains(&leader) && system.peers.iter().any(|peer| may_lead(peer.store_id)) {
        return Some(format!("store {leader} is evicted, and leads the system region"));
    }

    // Embedded members have no addresses here.
    homes.into_iter().filter(|_| world.hosting.is_on()).find_map(|store| {
        let node = &world.nodes[store.0 as usize - 1];
        let known = node.hosted().and_then(|hosted| hosted.leader()).map(|leader| leader.store);
        if known != Some(leader) {
            return Some(format!("store {store} takes {known:?} for the coordinator's store, which is {leader}"));
        }
        let heard = world.ask_coordinator(move |view| {
            let known = view.store(store).ok().filter(|known| known.stats.is_some() && view.is_ready())?;
            Some(known.record.description.address.clone())
        });
        let is_heard = heard.flatten().is_some_and(|address| address == node.address);
        (!is_heard).then(|| format!("no ready coordinator has heard of store {store} at {}", node.address))
    })
}

/// Whether the operator of the system region takes the peer of a store away.
fn moves_peer(view: View<'_>, store: StoreId) -> bool {
    let operator = view.system_region().and_then(|system| view.placement().operator(system.descriptor().id));
    operator.is_some_and(|operator| {
        operator.steps().any(|step| matches!(step, Step::RemovePeer { peer } if peer.store_id == store))
    })
}
