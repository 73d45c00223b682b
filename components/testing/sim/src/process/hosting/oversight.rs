//! The looks at a hosted coordinator between its events, and what a settled cluster owes to C4 and C7.

use metadata::View;
use placement::{Step, TICK};
use types::{PeerRole, StoreId};

use super::WayIn;
use crate::node::Node;
use crate::observation::Event;
use crate::simulation::{Happening, Simulation, Wrong};

/// The default of `replication.coordinator-replicas`.
const VOTERS: usize = 3;

impl Simulation {
    /// A store is removed as lost, with its voters.
    pub(crate) fn excuse_burial(&mut self, store: StoreId) {
        self.hosting.buried.insert(store);
    }

    /// Comes as often as the single coordinator's tick. A hosted coordinator ticks by itself.
    pub(crate) fn oversee(&mut self) -> Result<(), Wrong> {
        self.plan(TICK, Happening::Oversee);
        self.hosting.outsiders.check()?;
        if self.hosting.way == WayIn::MoveIn {
            self.move_in()?;
        }
        let at = self.coordinator_node();
        if at == self.home() || self.nodes[at].is_paused(self.now) || self.nodes[at].running().is_none() {
            return Ok(());
        }

        let own = self.nodes[at].store;
        let look = move |view: View<'_>| {
            let removed = view.stores(false).filter(|store| !store.record.is_live());
            (removed.map(|store| store.record.description.id).collect::<Vec<_>>(), moves_peer(view, own))
        };
        let (removed, moves_own_peer) = self.ask_coordinator(look).unwrap_or_default();
        if moves_own_peer {
            return Err(format!("system: the coordinator on store {own} has an operator that removes its own peer"));
        }
        for store in removed.into_iter().filter(|store| self.hosting.buried.insert(*store)) {
            self.recorder.tell(store.0, "buried", String::new());
            self.recorder.observe(store, Event::Buried);
        }
        self.look_at_coordinator()
    }

    /// Says so if the stores should host the coordinator, and none of them leads it. All repairs wait for that.
    pub(crate) fn missing_coordinator(&self) -> Option<String> {
        let mut running = self.nodes.iter().filter_map(Node::running);
        let is_led = self.hosting.region.is_some_and(|region| running.any(|running| running.leads(region)));
        (self.hosting.is_on() && !is_led).then(|| "no store leads the coordinator".to_owned())
    }

    /// What is not as it should be with a hosted coordinator, in words.
    pub(crate) fn open_hosting(&self) -> Option<String> {
        if !self.hosting.is_on() && self.hosting.region.is_none() {
            return None;
        }
        let Some(system) = self.system_region() else { return Some("there is no system region".to_owned()) };
        let homes = self.homes();
        let voters = VOTERS.max(self.shape.replicas).min(homes.len());
        let is_sound = |peer: &types::Peer| peer.role == PeerRole::Voter && homes.contains(&peer.store_id);
        if system.peers.len() != voters || !system.peers.iter().all(is_sound) {
            return Some(format!("the system region has members {:?}", system.peers));
        }

        let (leader, evicted) = (self.nodes[self.coordinator_node()].store, &self.directives.evicted);
        let may_lead = |store: StoreId| !evicted.contains(&store) && !self.scheduling.distrusted.contains(&store);
        if evicted.contains(&leader) && system.peers.iter().any(|peer| may_lead(peer.store_id)) {
            return Some(format!("store {leader} is evicted, and leads the system region"));
        }

        // Embedded members have no addresses here.
        homes.into_iter().filter(|_| self.hosting.is_on()).find_map(|store| {
            let node = &self.nodes[store.0 as usize - 1];
            let known = node.hosted().and_then(|hosted| hosted.leader()).map(|leader| leader.store);
            if known != Some(leader) {
                return Some(format!("store {store} takes {known:?} for the coordinator's store, which is {leader}"));
            }
            let heard = self.ask_coordinator(move |view| {
                let known = view.store(store).ok().filter(|known| known.stats.is_some() && view.is_ready())?;
                Some(known.record.description.address.clone())
            });
            let is_heard = heard.flatten().is_some_and(|address| address == node.address);
            (!is_heard).then(|| format!("no ready coordinator has heard of store {store} at {}", node.address))
        })
    }
}

/// Whether the operator of the system region takes the peer of a store away.
fn moves_peer(view: View<'_>, store: StoreId) -> bool {
    let operator = view.system_region().and_then(|system| view.placement().operator(system.descriptor().id));
    operator.is_some_and(|operator| {
        operator.steps().any(|step| matches!(step, Step::RemovePeer { peer } if peer.store_id == store))
    })
}
