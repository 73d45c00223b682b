//! Replicas that the failure of one location takes together.

use std::collections::BTreeSet;

use types::Remedy;

use super::steps::Places;
use super::{Kind, Problem, agree, capital, copies, count, name};
use crate::answers::Region;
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
        let step = apart(&locations, &places, zone, &Vec::from_iter(voters(first)), left_mib);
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
        let step = apart(&locations, &places, zone, &poll.hosting.voters, 1);
        problems
            .push(Problem::new(Kind::NotIsolated, format!("The coordinator has {danger}"), step).of_stores(&voters));
    }
    problems
}

/// The step that takes a voter into an emptier zone: the wait for copies of `left_mib`, or a new server there.
/// `None` if no such zone is known. `key` is the label of zones.
fn apart(locations: &Locations<'_>, places: &Places<'_>, key: &str, voters: &[u64], left_mib: u64) -> Option<Remedy> {
    let mut zones = locations.zones_by_voters(voters);
    let most = zones.last()?.0;
    zones.retain(|(voters, _)| voters + 1 < most);
    let is_emptier = |zone: &String| zones.iter().any(|(_, emptier)| emptier == zone);
    if places.spares(voters).any(|store| locations.zone(store.store.id).is_some_and(is_emptier)) {
        return Some(Remedy::wait_for_copied_mib(left_mib));
    }
    zones.into_iter().next().map(|(_, zone)| Remedy::AddServer { labels: [(key.to_owned(), zone)].into() })
}
