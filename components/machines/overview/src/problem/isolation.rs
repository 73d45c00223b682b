//! Replicas that the failure of one location takes together.

use std::collections::{BTreeMap, BTreeSet};

use types::Remedy;

use super::steps::Places;
use super::{Kind, Problem, agree, capital, copies, count, name};
use crate::answers::{Region, Store};
use crate::isolation::{Locations, voters};
use crate::poll::Poll;
use crate::summary::RegionSummary;

pub(super) fn find(poll: &Poll, summary: &RegionSummary) -> Vec<Problem> {
    let Some(zone) = poll.settings.location_labels.first() else { return Vec::new() };
    let locations = Locations::of(poll);
    let mut problems = Vec::new();
    let regions = |has_it: &dyn Fn(&Region) -> bool| -> BTreeSet<u64> {
        let found = poll.regions.iter().filter(|region| summary.not_isolated.contains(&region.id) && has_it(region));
        found.map(|region| region.id).collect()
    };
    let places = Places::of(poll);
    let mut add = |regions: BTreeSet<u64>, what: String| {
        let Some(first) = poll.regions.iter().find(|region| regions.contains(&region.id)) else { return };
        let text = format!(
            "{} {} {what} Replicas move apart only as far as stores with other labels can take them.",
            capital(&name("region", &regions)),
            agree(&regions, "has", "have")
        );
        let moving = poll.regions.iter().filter(|region| regions.contains(&region.id));
        let left_mib = moving.map(|region| copies::left_mib(poll, region, 1)).sum();
        let emptier = emptier_zones(&locations, &Vec::from_iter(voters(first)));
        let step = wait(&locations, &emptier, &places.spares(first), left_mib)
            .or_else(|| server(poll, &emptier, places.rule_labels(first)));
        problems.push(Problem::new(Kind::NotIsolated, text, step).of_regions(&regions));
    };
    let level = &poll.settings.isolation_level;
    add(
        regions(&|region| locations.breaks_level(region)),
        format!("replicas that do not differ in {level:?}, against replication.isolation-level."),
    );
    let danger = format!(
        "most voters under one value of {zone:?}, so the failure of that location is an outage. The stores have {}.",
        count(locations.zones as u64, "value")
    );
    add(regions(&|region| locations.has_majority_in_zone(region)), danger.clone());
    if locations.are_mostly_in_zone(&poll.hosting.voters) {
        let voters = poll.hosting.voters.iter().copied().collect();
        let emptier = emptier_zones(&locations, &poll.hosting.voters);
        let step = wait(&locations, &emptier, &places.coordinator_spares(), 1)
            .or_else(|| server(poll, &emptier, BTreeMap::new()));
        problems
            .push(Problem::new(Kind::NotIsolated, format!("The coordinator has {danger}"), step).of_stores(&voters));
    }
    problems
}

/// The zones into which one of these voters should move, the emptiest first.
fn emptier_zones(locations: &Locations<'_>, voters: &[u64]) -> Vec<String> {
    let zones = locations.zones_by_voters(voters);
    let most = zones.last().map_or(0, |(voters, _)| *voters);
    zones.into_iter().filter(|(voters, _)| voters + 1 < most).map(|(_, zone)| zone).collect()
}

/// The wait for copies of `left_mib`, if a spare store stands in one of these zones.
fn wait(locations: &Locations<'_>, zones: &[String], spares: &[&Store], left_mib: u64) -> Option<Remedy> {
    let has_spare = spares.iter().any(|store| locations.zone(store.store.id).is_some_and(|zone| zones.contains(zone)));
    has_spare.then(|| Remedy::wait_for_copied_mib(left_mib))
}

/// A new server with these labels, in the first of these zones.
fn server(poll: &Poll, zones: &[String], mut labels: BTreeMap<String, String>) -> Option<Remedy> {
    labels.insert(poll.settings.location_labels.first()?.clone(), zones.first()?.clone());
    Some(Remedy::add_server(labels, &poll.settings.isolation_level))
}
