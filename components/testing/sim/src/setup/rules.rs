//! The labels of stores, the rules that people set, and what a settled cluster owes to rules and evictions (B7, B8).
//!
//! The checks share no code with `placement`.

use std::collections::BTreeSet;

use bytes::Bytes;
use placement::{LabelConstraint, LabelOp, Rule};
use types::{KeyRange, RegionDescriptor, StoreId};

use crate::chance::Dice;
use crate::setup::shape::{Shape, border};

/// The ids of all rules. They are few, so that a rule often replaces another one.
pub(crate) const RULE_IDS: [&str; 3] = ["first", "second", "third"];

const ZONES: [&str; 3] = ["a", "b", "c"];

/// Every store is in one of three zones, and every other store has a fast disk.
pub(crate) fn labels(store: StoreId) -> Vec<(&'static str, &'static str)> {
    let disk = (store.0 % 2 == 1).then_some(("disk", "ssd"));
    [("zone", ZONES[store.0 as usize % ZONES.len()])].into_iter().chain(disk).collect()
}

/// A rule for a cluster of so many stores. The coordinator refuses some: they overlap, or too few stores fit.
pub(crate) fn draw_rule(stores: usize, shape: &Shape, dice: &mut Dice) -> Rule {
    let borders = &shape.split_keys;
    let mut draw_border = || match dice.below(8) {
        0 => Bytes::new(),
        1..=3 if !borders.is_empty() => dice.pick(borders).clone(),
        _ => border(shape.kind, format!("key{:04}", dice.below(10_000)).into()),
    };
    let mut start = draw_border();
    let mut end = draw_border();
    if !end.is_empty() && start > end {
        std::mem::swap(&mut start, &mut end);
    }
    if start == end {
        end = Bytes::new();
    }
    let constraints: Vec<_> = dice.one_in(2).then(|| draw_constraint(dice)).into_iter().collect();
    let leader_constraints = dice.one_in(2).then(|| draw_constraint(dice)).into_iter().collect();
    let most = if constraints.is_empty() { stores } else { stores.saturating_sub(1) };
    let replicas = dice.within(1, most.clamp(1, 5) as u64) as usize;
    let id = (*dice.pick(&RULE_IDS)).to_owned();
    Rule { id, range: KeyRange::new(start, end), replicas, constraints, leader_constraints }
}

fn draw_constraint(dice: &mut Dice) -> LabelConstraint {
    let zone = dice.place(ZONES.len());
    let zones = |count: usize| (zone..zone + count).map(|at| ZONES[at % ZONES.len()].to_owned()).collect();
    let (key, op, values) = match dice.below(5) {
        0 => ("zone", LabelOp::In, zones(1)),
        1 => ("zone", LabelOp::In, zones(2)),
        2 => ("zone", LabelOp::NotIn, zones(1)),
        3 => ("disk", LabelOp::Exists, Vec::new()),
        _ => ("disk", LabelOp::NotExists, Vec::new()),
    };
    LabelConstraint { key: key.to_owned(), op, values }
}

/// Whether a store's labels pass all constraints.
pub(crate) fn fits(store: StoreId, constraints: &[LabelConstraint]) -> bool {
    constraints.iter().all(|constraint| {
        let value = labels(store).into_iter().find(|(key, _)| *key == constraint.key).map(|(_, value)| value);
        let is_listed = constraint.values.iter().any(|listed| Some(listed.as_str()) == value);
        match constraint.op {
            LabelOp::In => is_listed,
            LabelOp::NotIn => !is_listed,
            LabelOp::Exists => value.is_some(),
            LabelOp::NotExists => value.is_none(),
        }
    })
}

/// Whether enough of these stores fit a rule, and one of them may lead.
pub(crate) fn can_be_kept(rule: &Rule, stores: &[StoreId]) -> bool {
    let mut fitting = stores.iter().filter(|store| fits(**store, &rule.constraints));
    fitting.clone().count() >= rule.replicas && fitting.any(|store| fits(*store, &rule.leader_constraints))
}

/// Where regions belong in a settled cluster.
pub(crate) struct Wanted<'a> {
    pub(crate) rules: Vec<&'a Rule>,
    /// The replicas of a region without a rule.
    pub(crate) replicas: usize,
    pub(crate) evicted: &'a BTreeSet<StoreId>,
    /// Stores that get no leaders for a while.
    pub(crate) distrusted: &'a BTreeSet<StoreId>,
}

impl Wanted<'_> {
    fn rule(&self, region: &RegionDescriptor) -> Option<&Rule> {
        self.rules.iter().copied().find(|rule| rule.range.contains(&region.range.start))
    }

    /// How many voters a region must have.
    pub(crate) fn replicas(&self, region: &RegionDescriptor) -> usize {
        self.rule(region).map_or(self.replicas, |rule| rule.replicas)
    }

    /// How a region of voters and its leader break a rule or an eviction, in words.
    pub(crate) fn breach(&self, region: &RegionDescriptor, leader: StoreId) -> Option<String> {
        let id = region.id;
        let is_inside = |border: &Bytes| *border > region.range.start && region.range.contains(border);
        if let Some(rule) = self.rules.iter().find(|rule| is_inside(&rule.range.start) || is_inside(&rule.range.end)) {
            return Some(format!("region {id} with {} lies across a border of {rule:?}", region.range));
        }
        let rule = self.rule(region);
        let mut stores = region.peers.iter().map(|peer| peer.store_id);
        if let Some(store) = stores.clone().find(|store| rule.is_some_and(|rule| !fits(*store, &rule.constraints))) {
            return Some(format!("region {id} has a peer on store {store}, against {rule:?}"));
        }
        let fits_leader = |store: StoreId| rule.is_none_or(|rule| fits(store, &rule.leader_constraints));
        if !stores.clone().any(fits_leader) {
            return Some(format!("region {id} has no voter that may lead by {rule:?}"));
        }
        // An eviction goes before a rule.
        let is_evicted = self.evicted.contains(&leader);
        let is_better = |store: &StoreId| {
            is_evicted || !fits_leader(leader) && fits_leader(*store) && !self.distrusted.contains(store)
        };
        let heir = stores.find(|store| !self.evicted.contains(store) && is_better(store))?;
        let cause = if is_evicted { "is evicted".to_owned() } else { format!("does not fit {rule:?}") };
        Some(format!("store {leader} {cause}, and leads region {id}, which store {heir} could lead"))
    }
}

#[cfg(test)]
mod tests {
    use types::{Peer, PeerId, RegionId};

    use super::*;

    fn ssd() -> Vec<LabelConstraint> {
        vec![LabelConstraint { key: "disk".to_owned(), op: LabelOp::Exists, values: Vec::new() }]
    }

    fn rule(constraints: Vec<LabelConstraint>, leader_constraints: Vec<LabelConstraint>) -> Rule {
        Rule { id: "first".to_owned(), range: KeyRange::new("c", "f"), replicas: 2, constraints, leader_constraints }
    }

    /// The breach of a region that its first store leads.
    fn breach(rule: &Rule, evicted: &[u64], range: (&'static str, &'static str), stores: &[u64]) -> String {
        let peers = stores.iter().map(|store| Peer::voter(PeerId(*store), StoreId(*store))).collect();
        let range = KeyRange::new(range.0, range.1);
        let region = RegionDescriptor { range, peers, ..crate::check::testing::descriptor(RegionId(1)) };
        let evicted = evicted.iter().copied().map(StoreId).collect();
        let wanted = Wanted { rules: vec![rule], replicas: 3, evicted: &evicted, distrusted: &BTreeSet::new() };
        wanted.breach(&region, StoreId(stores[0])).unwrap_or_default()
    }

    #[test]
    fn regions_end_at_the_borders_of_rules() {
        let rule = rule(Vec::new(), Vec::new());
        for range in [("", "c"), ("c", "f"), ("d", "e"), ("f", "")] {
            assert_eq!(breach(&rule, &[], range, &[1, 2]), "");
        }
        for range in [("", "d"), ("d", ""), ("", "")] {
            assert!(breach(&rule, &[], range, &[1, 2]).contains("lies across a border"), "{range:?}");
        }
    }

    #[test]
    fn replicas_and_leaders_are_on_stores_that_fit() {
        let inside = ("c", "f");
        let outside = ("f", "");
        assert_eq!(breach(&rule(ssd(), Vec::new()), &[], inside, &[1, 3]), "");
        assert_eq!(breach(&rule(ssd(), Vec::new()), &[], outside, &[1, 2]), "");
        assert!(breach(&rule(ssd(), Vec::new()), &[], inside, &[1, 2]).contains("a peer on store 2"));
        assert!(breach(&rule(Vec::new(), ssd()), &[], inside, &[2, 1]).contains("store 2 does not fit"));
        assert!(breach(&rule(Vec::new(), ssd()), &[], inside, &[2, 4]).contains("no voter that may lead"));
    }

    #[test]
    fn an_evicted_store_leads_only_without_an_heir() {
        let rule = rule(Vec::new(), ssd());
        assert!(breach(&rule, &[1], ("f", ""), &[1, 2]).contains("store 1 is evicted"));
        assert_eq!(breach(&rule, &[1, 2], ("f", ""), &[1, 2]), "");
        assert!(breach(&rule, &[1], ("c", "f"), &[1, 2]).contains("store 1 is evicted"));
        assert_eq!(breach(&rule, &[1], ("c", "f"), &[2, 1]), "");
    }
}
