//! Which replicas can fail together, by the labels of their stores.

use std::collections::{BTreeMap, BTreeSet};

use crate::answers::{Region, Store};
use crate::poll::Poll;

/// A store's value of each location label, the widest first.
type Location = Vec<Option<String>>;

/// The locations of all stores. A *zone* is a value of the widest label.
pub(crate) struct Locations<'a> {
    poll: &'a Poll,
    of_store: BTreeMap<u64, Location>,
    /// How many zones have a store.
    pub(crate) zones: usize,
}

impl<'a> Locations<'a> {
    pub(crate) fn of(poll: &'a Poll) -> Self {
        let location = |store: &Store| -> Location {
            let value = |level: &String| store.store.labels.iter().find(|label| label.key == *level);
            let values = poll.settings.location_labels.iter().map(value);
            values.map(|label| Some(label?.value.to_ascii_lowercase())).collect()
        };
        let of_store: BTreeMap<u64, Location> =
            poll.stores.iter().map(|store| (store.store.id, location(store))).collect();
        let zones = of_store.values().filter_map(|location| location.first()?.as_ref()).collect::<BTreeSet<_>>().len();
        Self { poll, of_store, zones }
    }

    /// Whether two voters share a location at the isolation level.
    pub(crate) fn breaks_level(&self, region: &Region) -> bool {
        if self.poll.settings.isolation_level.is_empty() {
            return false;
        }
        let voters = Vec::from_iter(voters(region));
        let is_near = |(place, one): (usize, &u64)| voters[..place].iter().any(|other| !self.keeps_level(*one, *other));
        voters.iter().enumerate().any(is_near)
    }

    /// Whether the isolation level lets two stores have voters of one region. As for placement, a store without a label
    /// may be anywhere.
    pub(crate) fn keeps_level(&self, one: u64, other: u64) -> bool {
        let settings = &self.poll.settings;
        let level = settings.location_labels.iter().position(|label| *label == settings.isolation_level);
        let (Some(level), Some(one), Some(other)) = (level, self.of_store.get(&one), self.of_store.get(&other)) else {
            return true;
        };
        one[..=level].iter().zip(other).any(|(one, other)| one.is_some() && other.is_some() && one != other)
    }

    /// The zone of a store.
    pub(crate) fn zone(&self, store: u64) -> Option<&String> {
        self.of_store.get(&store)?.first()?.as_ref()
    }

    /// All zones that have or had a store, each with how many of these voters it has. The emptiest zone comes first.
    pub(crate) fn zones_by_voters(&self, voters: &[u64]) -> Vec<(usize, String)> {
        let Some(key) = self.poll.settings.location_labels.first() else { return Vec::new() };
        let stores = self.poll.stores.iter().chain(&self.poll.removed);
        let zones = stores.filter_map(|store| store.store.label(key)).map(str::to_ascii_lowercase);
        let count = |zone: String| (voters.iter().filter(|voter| self.zone(**voter) == Some(&zone)).count(), zone);
        Vec::from_iter(BTreeSet::from_iter(zones.map(count)))
    }

    /// The allowed zone for a further voter beside these. `None` if no known zone is emptier than the others. A new
    /// zone is better then, and only a person can name it.
    pub(crate) fn zone_for(&self, voters: &[u64], is_allowed: impl Fn(&str) -> bool) -> Option<String> {
        let zones = self.zones_by_voters(voters);
        let most = zones.last()?.0;
        zones
            .into_iter()
            .find(|(voters, zone)| (*voters == 0 || *voters < most) && is_allowed(zone))
            .map(|(_, zone)| zone)
    }

    /// Whether a region has its majority in one zone. A rule that chooses zones is a decision, and no problem.
    pub(crate) fn has_majority_in_zone(&self, region: &Region) -> bool {
        let mut constraints = self.poll.rule_of(region).into_iter().flat_map(|rule| &rule.label_constraints);
        let is_chosen =
            constraints.any(|constraint| Some(&constraint.key) == self.poll.settings.location_labels.first());
        self.zones > 1 && !is_chosen && self.are_mostly_in_zone(&voters(region).collect::<Vec<_>>())
    }

    /// Whether most of several voters are in one zone. A cluster that has only one zone cannot do better.
    pub(crate) fn are_mostly_in_zone(&self, voters: &[u64]) -> bool {
        let zones = || voters.iter().filter_map(|store| self.zone(*store));
        let has_majority = |zone: &String| 2 * zones().filter(|other| *other == zone).count() > voters.len();
        self.zones > 1 && voters.len() > 1 && zones().any(has_majority)
    }
}

/// The stores of the voters that stay. A move within a zone has two voters there for a moment.
pub(crate) fn voters(region: &Region) -> impl Iterator<Item = u64> {
    region.peers.iter().filter(|peer| !peer.is("learner") && !peer.is("demotingvoter")).map(|peer| peer.store_id)
}
