//! Remedies that several kinds of problems share: for stores that are out of reach, for space, and for new replicas.

use std::collections::{BTreeMap, BTreeSet};

use types::remedy::Condition;
use types::{Remedy, StoreId};

use super::stores::is_nearly_full;
use super::{NAMED, damage};
use crate::answers::{Region, Store};
use crate::balance::{Constraint, Op};
use crate::isolation::Locations;
use crate::poll::{PendingFinding, Poll};
use crate::watches::HoldRow;

/// The default of `schedule.low-space-ratio`.
const LOW_SPACE_RATIO: f64 = 0.8;

/// New space brings the used part of a disk so far below that ratio.
const SPACE_MARGIN: f64 = 0.05;

/// A hold that is older than the life time of old versions by more than this keeps garbage.
const HOLD_SLACK_SECONDS: u64 = 5;

/// The steps that bring these stores back, as far as they are silent or cut off. A store that was given up cannot
/// return, and neither can one whose server runs as another store.
pub(super) fn reach(poll: &Poll, is_meant: impl Fn(StoreId) -> bool) -> Vec<Remedy> {
    let silent = poll.stores.iter().filter(|store| is_meant(store.id()) && poll.probes.silent.contains(&store.id()));
    let silent = silent.filter(|store| !store.is_set_aside() && poll.successor(store).is_none());
    let silent = Vec::from_iter(silent.map(Store::id).take(NAMED));
    let starts = silent.iter().copied().map(Remedy::start);
    let links = silent.iter().map(|store| Remedy::RepairLink { stores: vec![*store] });
    let cuts = cuts(poll).filter(|pair| pair.iter().any(|store| is_meant(*store))).take(NAMED);
    starts.chain(links).chain(cuts.map(|pair| Remedy::RepairLink { stores: pair.to_vec() })).collect()
}

/// The same for all stores.
pub(super) fn reach_all(poll: &Poll) -> Vec<Remedy> {
    reach(poll, |_| true)
}

/// The pairs of stores that run, and do not hear each other.
pub(super) fn cuts(poll: &Poll) -> impl Iterator<Item = [StoreId; 2]> {
    poll.lasting.iter().filter_map(|finding| match finding {
        PendingFinding::Cut(one, other) => Some([*one, *other]),
        _ => None,
    })
}

/// The steps for stores that lack space: more space, other stores for their replicas, fewer holds, or fewer keys.
pub(super) fn space(poll: &Poll, stores: &BTreeSet<u64>) -> Vec<Remedy> {
    let lacking = poll.stores.iter().filter(|store| stores.contains(&store.store.id));
    let mut remedies = Vec::from_iter(lacking.clone().take(NAMED).map(|store| free_space(poll, store)));
    let is_lacking = |store: u64| stores.contains(&store);
    let regions = poll.regions.iter().filter(|region| region.peers.iter().any(|peer| is_lacking(peer.store_id)));
    // Replicas that have a place may still stay, so a wait would promise too much.
    remedies.extend(new_server(poll, regions, |_, store| is_lacking(store)));
    // Without compactions, a delete only takes more space. A nearly full store that awaits its verdict would soon
    // refuse the deletes of all its regions, so they wait for that verdict too.
    let is_held = |store: &Store| damage::holds_compactions(poll, store);
    let stops_deletes = |store: &Store| is_held(store) && damage::is_suspected(store) && is_nearly_full(store);
    if lacking.clone().all(is_held) || poll.stores.iter().any(stops_deletes) {
        return remedies;
    }
    remedies.extend(remove_holds(poll));
    // A standby takes no deletes.
    remedies.extend(poll.standby.is_none().then(Remedy::delete_any_keys));
    remedies
}

/// The removals of the holds that keep old versions beyond their life time. Under such a hold a delete frees nothing,
/// so these steps come before the deletes.
pub(super) fn remove_holds(poll: &Poll) -> Vec<Remedy> {
    let life_time = poll.collections().map(|(_, collection)| collection.life_time_seconds).max().unwrap_or_default();
    let keeps_garbage = |hold: &&HoldRow| hold.left_seconds > 0 && hold.age_seconds > life_time + HOLD_SLACK_SECONDS;
    let holds = poll.holds.iter().filter(keeps_garbage);
    holds.filter_map(|hold| remove_hold(&hold.name, Condition::NotWanted)).take(NAMED).collect()
}

/// The removal of a hold, whose owner stops after that.
pub(super) fn remove_hold(hold: &str, only_if: Condition) -> Option<Remedy> {
    // Users choose the name. Words cannot show a command with such a character, so that it can be pasted.
    if hold.contains(|letter: char| letter.is_control() || letter == '`') {
        return None;
    }
    let end_of_flags = hold.starts_with('-').then_some("--");
    let args = ["hold", "remove"].into_iter().chain(end_of_flags).chain([hold]).map(str::to_owned).collect();
    Some(Remedy::RunIrreversible { args, only_if })
}

/// So much more space that the store is no longer low on space.
pub(super) fn free_space(poll: &Poll, store: &Store) -> Remedy {
    let capacity = store.status.capacity() as f64;
    let taken = capacity - store.status.available() as f64;
    let ratio = (poll.settings.low_space_ratio.unwrap_or(LOW_SPACE_RATIO) - SPACE_MARGIN).max(SPACE_MARGIN);
    let bytes = (taken / ratio - capacity).max(capacity * SPACE_MARGIN) as u64;
    Remedy::FreeSpace { store: Some(store.id()), bytes: if bytes == 0 { Remedy::SOME_SPACE_BYTES } else { bytes } }
}

/// A new server for the first of these regions for which no store can take a replica. `leaves` tells the members that
/// a region has to replace. `None` if each region has a store, or if the cluster admits no server.
pub(super) fn new_server<'a>(
    poll: &Poll,
    regions: impl Iterator<Item = &'a Region>,
    leaves: impl Fn(&Region, u64) -> bool,
) -> Option<Remedy> {
    let places = Places::of(poll);
    let mut homeless = regions.filter(|region| !places.has_store_for(region, &leaves));
    places.server_for(homeless.next()?, &leaves)
}

/// The steps for replicas on stores that their rule does not want: the return of a silent store that it wants, or a new
/// server with its labels.
pub(super) fn for_unmet_rule(poll: &Poll) -> Vec<Remedy> {
    let breaks_rule = |region: &Region, id: u64| {
        let store = poll.stores.iter().find(|store| store.store.id == id);
        let mut constraints = poll.rule_of(region).into_iter().flat_map(|rule| &rule.label_constraints);
        store.is_some_and(|store| constraints.any(|constraint| !constraint.is_met_by(store)))
    };
    let is_unfit = |region: &&Region| crate::isolation::voters(region).any(|store| breaks_rule(region, store));
    let unfit = || poll.regions.iter().filter(is_unfit);
    let mut remedies = reach(poll, |store| unfit().any(|region| !breaks_rule(region, store.0)));
    remedies.extend(new_server(poll, unfit(), breaks_rule));
    remedies
}

/// Where new replicas can go. This follows the lasting reasons of placement, which a coordinator tells only for drains.
pub(super) struct Places<'a> {
    poll: &'a Poll,
    locations: Locations<'a>,
    /// The stores that take replicas.
    open: Vec<&'a Store>,
}

impl<'a> Places<'a> {
    pub(super) fn of(poll: &'a Poll) -> Self {
        let is_open = |store: &&Store| {
            let is_damaged = poll.probes.answers.get(&store.id()).is_some_and(|now| now.damage.is_some());
            let is_silent = poll.probes.silent.contains(&store.id());
            !is_damaged && !is_silent && !store.status.is_low_on_space && store.draining.is_none()
        };
        Self { poll, locations: Locations::of(poll), open: poll.stores.iter().filter(is_open).collect() }
    }

    /// The stores that have no voter of a region, and whose labels let them take one.
    pub(super) fn spares(&self, region: &Region) -> Vec<&'a Store> {
        let constraints = self.constraints(region);
        let is_named = |key: &str| constraints.iter().any(|constraint| constraint.key == key);
        let fits = |store: &&Store| {
            crate::isolation::voters(region).all(|voter| voter != store.store.id)
                && constraints.iter().all(|constraint| constraint.is_met_by(store))
                && store.store.exclusive_labels().all(is_named)
        };
        self.open.iter().copied().filter(fits).collect()
    }

    /// The same for the coordinator.
    pub(super) fn coordinator_spares(&self) -> Vec<&'a Store> {
        let fits = |Store { store, .. }: &&Store| {
            !self.poll.hosting.voters.contains(&store.id)
                && (store.label("exclusive") == Some("coordinator") || store.exclusive_labels().next().is_none())
        };
        self.open.iter().copied().filter(fits).collect()
    }

    /// Whether a store can take a further voter of a region.
    pub(super) fn has_store_for(&self, region: &Region, leaves: impl Fn(&Region, u64) -> bool) -> bool {
        let staying = Vec::from_iter(crate::isolation::voters(region).filter(|store| !leaves(region, *store)));
        let is_apart = |store: &Store| staying.iter().all(|voter| self.locations.keeps_level(store.store.id, *voter));
        self.spares(region).into_iter().any(is_apart)
    }

    /// A new server with the labels of the region's rule, in the zone where the region has the fewest voters.
    pub(super) fn server_for(&self, region: &Region, leaves: impl Fn(&Region, u64) -> bool) -> Option<Remedy> {
        if self.poll.is_single() {
            return None;
        }
        let staying = Vec::from_iter(crate::isolation::voters(region).filter(|store| !leaves(region, *store)));
        let constraints = self.constraints(region);
        let mut labels = self.rule_labels(region);
        if let Some(key) = self.poll.settings.location_labels.first() {
            let of_zone = || constraints.iter().filter(|constraint| constraint.key == *key);
            let is_allowed = |zone: &str| of_zone().all(|constraint| constraint.allows(Some(zone)));
            labels.extend(self.locations.zone_for(&staying, is_allowed).map(|zone| (key.clone(), zone)));
        }
        Some(Remedy::add_server(labels, &self.poll.settings.isolation_level))
    }

    /// The labels that a region's rule demands of a server. Where any value will do, another store gives the example.
    pub(super) fn rule_labels(&self, region: &Region) -> BTreeMap<String, String> {
        let value = |wanted: &Constraint| match wanted.op {
            Op::In => wanted.values.first().cloned(),
            // A new server must not copy the location of another.
            Op::Exists if !self.poll.settings.location_labels.contains(&wanted.key) => {
                self.poll.stores.iter().find_map(|store| store.store.label(&wanted.key)).map(str::to_owned)
            }
            _ => None,
        };
        self.constraints(region).iter().filter_map(|wanted| Some((wanted.key.clone(), value(wanted)?))).collect()
    }

    fn constraints(&self, region: &Region) -> &'a [Constraint] {
        self.poll.rule_of(region).map_or(&[], |rule| &rule.label_constraints)
    }
}
