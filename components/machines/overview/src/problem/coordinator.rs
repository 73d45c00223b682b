//! A coordinator that does not answer, and the voters of a hosted coordinator.

use std::collections::{BTreeMap, BTreeSet};

use types::{Remedy, StoreId};

use super::steps::{self, Places};
use super::{Kind, Problem, agree, count, name, silence};
use crate::answers::{Region, Store};
use crate::hosting::{Clock, Mode};
use crate::isolation::{Locations, voters};
use crate::poll::Poll;

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    if let Some(error) = &poll.pd_error {
        return vec![outage(poll, error)];
    }
    if poll.hosting.mode != Mode::Hosted {
        return Vec::new();
    }
    let Some(serving) = &poll.hosting.serving else {
        let text = "The store that leads the coordinator did not report its voters: `raftyard ctl coordinator` names the store.";
        return vec![Problem::new(Kind::NotChecked, text.to_owned(), [])];
    };
    let copies = (!serving.is_ready).then(|| awaits_copies(poll));
    let clocks = serving.clocks.iter().map(clock);
    copies.into_iter().chain(too_few_voters(poll, serving.wanted_voters)).chain(clocks).collect()
}

/// Why the coordinator does not answer, as far as a server tells it.
fn outage(poll: &Poll, error: &str) -> Problem {
    if poll.is_denied {
        return Problem::new(
            Kind::NotChecked,
            format!("The caller may not examine the cluster: {error}. It needs the role raftyard:monitor."),
            [],
        );
    }
    let hosting = &poll.hosting;
    if hosting.mode == Mode::Empty {
        let text = "This server has joined no cluster. For a new cluster, start all seeds of --join and run `raftyard ctl init` \
                    once. If the cluster exists, start its other stores, and check --join.";
        return Problem::new(Kind::NotFounded, text.to_owned(), []);
    }
    if let Some(addresses) = poll.coordinator.moved_to.as_ref().filter(|_| hosting.mode == Mode::Single) {
        let text = format!("This coordinator has moved into the stores: ask them with --pd {}.", addresses.join(","));
        return Problem::new(Kind::PdSilent, text, []);
    }
    if hosting.mode == Mode::Single || hosting.serving.is_some() {
        // Without an answer of a store, the cluster may be down, or the caller may have made a mistake.
        let text = if poll.probes.answers.is_empty() {
            format!("The cluster cannot be examined: {error}{}", if error.ends_with('?') { "" } else { "." })
        } else {
            format!(
                "The coordinator does not answer ({error}). Transactions and new clients wait, and no region is moved."
            )
        };
        // No store's id may be known, so this start is for whatever should run at the caller's addresses.
        let start = poll.is_unreachable.then_some(Remedy::Start { store: None });
        return Problem::new(Kind::PdSilent, text, start.into_iter().chain([Remedy::inspect(Kind::PdSilent.page())]));
    }
    let voters: BTreeSet<u64> = hosting.voters.iter().copied().collect();
    let mut steps = steps::reach(poll, |store| voters.contains(&store.0));
    let mut text = format!(
        "The coordinator has no leader. It needs most of its voters, on {}. Transactions and new clients wait, and no \
         region is moved.",
        name("store", &voters)
    );
    silence::offer_recovery(poll, &mut text, &mut steps);
    Problem::new(Kind::CoordinatorLeaderless, text, steps).of_stores(&voters)
}

fn awaits_copies(poll: &Poll) -> Problem {
    let joined = poll.stores.iter().filter(|store| !poll.probes.silent.contains(&store.id())).count();
    let mut steps = steps::reach_all(poll);
    let why = match poll.settings.replicas.filter(|replicas| joined < *replicas) {
        Some(replicas) => {
            steps.push(Remedy::add_server(BTreeMap::new(), &poll.settings.isolation_level));
            let more = count((replicas - joined) as u64, "more store");
            format!("{joined} of {replicas} stores run. It needs {more}, or a lower replication.max-replicas")
        }
        None => {
            let lacking = |region: &Region| poll.settings.replicas.unwrap_or(0).saturating_sub(voters(region).count());
            steps.push(Remedy::wait_for_copies(poll.regions.iter().map(lacking).sum::<usize>().max(1) as u64));
            "`raftyard ctl operator` shows the copies under way".to_owned()
        }
    };
    let text = format!("The new cluster serves no client until each region has all of its replicas: {why}.");
    Problem::new(Kind::AwaitsCopies, text, steps)
}

/// A voter does not work when its store is silent or given up, or when the voter has lost touch with the leader.
fn too_few_voters(poll: &Poll, wanted: usize) -> Option<Problem> {
    let (hosting, probes) = (&poll.hosting, &poll.probes);
    let works = |id: StoreId| {
        let lags = probes.vitals(id).zip(hosting.region_id);
        let lags =
            lags.is_some_and(|(vitals, region)| vitals.leaderless.contains(&region) || vitals.behind.contains(&region));
        !lags && !probes.silent.contains(&id) && poll.stores.iter().any(|store| store.id() == id)
    };
    let missing: BTreeSet<u64> = hosting.voters.iter().copied().filter(|id| !works(StoreId(*id))).collect();
    let working = hosting.voters.len().saturating_sub(missing.len());
    let why = if missing.is_empty() {
        "`raftyard ctl operator` shows whether another store is getting one".to_owned()
    } else {
        format!("{} {} out of reach", name("store", &missing), agree(&missing, "is", "are"))
    };
    let text = format!("The coordinator has {working} of {wanted} voters: {why}.");
    (working < wanted).then(|| {
        let mut steps = steps::reach(poll, |store| missing.contains(&store.0));
        steps.extend(new_voter(poll, &missing, wanted - working));
        Problem::new(Kind::CoordinatorVotersMissing, text, steps).of_stores(&missing)
    })
}

/// The step that gives the coordinator its lacking voters: the wait for them, or a new server. A voter whose store
/// runs needs no new server.
fn new_voter(poll: &Poll, missing: &BTreeSet<u64>, lacking: usize) -> Option<Remedy> {
    let locations = Locations::of(poll);
    let working = Vec::from_iter(poll.hosting.voters.iter().copied().filter(|store| !missing.contains(store)));
    let is_apart = |store: &Store| working.iter().all(|voter| locations.keeps_level(store.store.id, *voter));
    let runs = |store: &u64| poll.probes.answers.contains_key(&StoreId(*store));
    if Places::of(poll).coordinator_spares().into_iter().any(is_apart) || missing.iter().any(runs) {
        let wait = Remedy::wait("the coordinator's voters", lacking as u64, Remedy::COPY_TIME);
        return steps::cuts(poll).next().is_none().then_some(wait);
    }
    let zone = poll.settings.location_labels.first().cloned().zip(locations.zone_for(&working, |_| true));
    Some(Remedy::add_server(zone.into_iter().collect(), &poll.settings.isolation_level))
}

fn clock(&Clock { store_id, ahead_ms }: &Clock) -> Problem {
    let seconds = ahead_ms.unsigned_abs() / 1000;
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    let text = format!(
        "The clock of store {store_id} is {seconds} s {side} the cluster's clock: set the time on its machine."
    );
    Problem::of_store(Kind::ClockDiffers, StoreId(store_id), text, [])
}
