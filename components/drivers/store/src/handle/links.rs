//! A store with a broken link gives its leaders to the stores that have all links (B11).

use std::collections::BTreeSet;

use bytes::Bytes;
use lease::{MAX_NAMED_STORES, Reach};
use region::Role;
use types::{PeerRole, Responder, StoreId};

use super::StoreHandle;

/// The most leaders that one call hands over.
const MAX_TRANSFERS: usize = 1024;

/// How the coordinator answers a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// It has just answered.
    Fresh,
    /// It has answered the last call, some time ago.
    Old,
    /// The last call has failed, or takes long.
    Lost,
}

/// What the neighbours tell about the links of a store.
#[derive(Clone, Debug, Default)]
pub struct LinkSurvey {
    /// Whether a neighbour finds the store partly cut off.
    pub is_cut_off: bool,
    /// Whether a neighbour lacks the coordinator. Only a store with a fresh contact can judge it.
    pub needs_contact: bool,
    /// The neighbours that may take leaders.
    pub successors: BTreeSet<StoreId>,
}

impl StoreHandle {
    /// Makes these stores neighbours, whatever regions they have. More than [`MAX_NAMED_STORES`] count as none: the
    /// heartbeats grow with the square of their number.
    pub fn watch_links(&self, mut stores: BTreeSet<StoreId>) {
        if stores.len() > MAX_NAMED_STORES {
            stores.clear();
        }
        *self.parts.liveness.watched.lock() = stores;
    }

    /// Renews what the store tells its neighbours about all links, and reads what they tell. Call it each second.
    pub fn survey_links(&self, contact: Contact) -> LinkSurvey {
        let neighbours = self.parts.liveness.neighbours();
        let heard = neighbours.heard();
        let own = Reach {
            silent: neighbours.silent().into_iter().take(MAX_NAMED_STORES).collect(),
            lacks_coordinator: contact == Contact::Lost,
            cut_off: Reach::judge(&heard, contact == Contact::Fresh),
        };
        let cut_off: BTreeSet<StoreId> = heard.values().chain([&own]).flat_map(|reach| reach.cut_off.clone()).collect();
        neighbours.set_reach(own);
        LinkSurvey {
            is_cut_off: cut_off.contains(&self.ident().store),
            needs_contact: heard.values().any(|reach| reach.lacks_coordinator),
            successors: heard.into_keys().filter(|store| !cut_off.contains(store)).collect(),
        }
    }

    /// Whether the coordinator does not answer this store, while a neighbour finds the fault here.
    pub fn is_cut_from_coordinator(&self) -> bool {
        let neighbours = self.parts.liveness.neighbours();
        let blames_this_store = |reach: &Reach| !reach.lacks_coordinator && reach.cut_off.contains(&self.ident().store);
        neighbours.reach().lacks_coordinator && neighbours.heard().values().any(blames_this_store)
    }

    /// Begins the transfers of the system region, and of some regions from a key on. Returns the key for the next call.
    pub fn hand_leaders_to(&self, successors: &BTreeSet<StoreId>, from: &[u8]) -> Bytes {
        let led = self.parts.regions.table().led_from(from, MAX_TRANSFERS);
        let next = led.get(MAX_TRANSFERS - 1).map(|last| last.descriptor.range.end.clone()).unwrap_or_default();
        let system = self.system_region().filter(|view| view.role == Role::Leader);
        for (number, view) in system.into_iter().chain(led).enumerate() {
            let voters = view.descriptor.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
            let able: Vec<StoreId> =
                voters.map(|peer| peer.store_id).filter(|store| successors.contains(store)).collect();
            if let Some(turn) = number.checked_rem(able.len()) {
                // A transfer that fails comes again with a later call.
                self.transfer_leader_when_caught_up(view.descriptor.id, able[turn], Responder::new(drop));
            }
        }
        next
    }
}
