//! Replicas that the failure of one location takes together.

use std::collections::BTreeSet;

use super::{Kind, Problem, agree, capital, count, name};
use crate::answers::Region;
use crate::isolation::Locations;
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
    let remedy = "Replicas move apart only as far as stores with other labels can take them: `raftyard ctl store ID` shows the labels.";
    let mut add = |regions: BTreeSet<u64>, what: String| {
        let text = format!("{} {} {what} {remedy}", capital(&name("region", &regions)), agree(&regions, "has", "have"));
        problems.extend((!regions.is_empty()).then(|| Problem::new(Kind::NotIsolated, text).of_regions(&regions)));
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
        problems.push(Problem::new(Kind::NotIsolated, format!("The coordinator has {danger}")).of_stores(&voters));
    }
    problems
}
