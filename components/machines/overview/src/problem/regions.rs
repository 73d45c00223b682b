//! Regions that do not serve, or lack a replica.

use std::collections::{BTreeMap, BTreeSet};

use types::range::HexKey;
use types::{Remedy, StoreId};

use super::steps::{self, Places};
use super::{Kind, Problem, agree, capital, copies, damage, name, silence};
use crate::answers::{Peer, Region, Store};
use crate::condition::RegionCondition;
use crate::isolation::voters;
use crate::owners::{self, Claim};
use crate::poll::{PendingFinding, Poll};
use crate::quorum::Loss;
use crate::summary::{RegionSummary, is_missing};

pub(super) fn find(poll: &Poll, summary: &RegionSummary) -> Vec<Problem> {
    let mut problems = without_quorum(poll, summary);
    let (frozen, stalled) = (&summary.frozen, &summary.stalled);
    problems.extend(of_regions(Kind::RegionsFrozen, frozen, steps::reach_all(poll), || {
        let is = agree(frozen, "is", "are");
        format!("{is} frozen for a merge that does not end. The keys can be neither read nor written.")
    }));
    problems.extend(of_regions(Kind::RegionsStalled, stalled, steps::reach_all(poll), || {
        format!("{} no write: the leader's entries are not committed or not applied.", agree(stalled, "takes", "take"))
    }));
    problems.extend(with_two_owners(poll));
    problems.extend(without_region(poll));
    problems.extend(short_of_replicas(poll, summary));
    problems.extend(members(poll, summary));
    problems
}

/// A sentence that begins with the regions, if there are any.
fn of_regions(
    kind: Kind,
    regions: &BTreeSet<u64>,
    steps: Vec<Remedy>,
    rest: impl FnOnce() -> String,
) -> Option<Problem> {
    let text = || format!("{} {}", capital(&name("region", regions)), rest());
    (!regions.is_empty()).then(|| Problem::new(kind, text(), steps).of_regions(regions))
}

/// One problem for all regions that lack a quorum for the same reason.
fn without_quorum(poll: &Poll, summary: &RegionSummary) -> Vec<Problem> {
    let mut lost: BTreeMap<&Loss, BTreeSet<u64>> = BTreeMap::new();
    for (region, loss) in &summary.lost {
        lost.entry(loss).or_default().insert(*region);
    }
    let problem = |(loss, regions): (&Loss, BTreeSet<u64>)| {
        let (why, stores) = match loss {
            Loss::Silent(stores) => {
                let stores: BTreeSet<u64> = stores.iter().map(|store| store.0).collect();
                (format!("{} {} not answer", name("store", &stores), agree(&stores, "does", "do")), stores)
            }
            Loss::NoLeader => ("the members elect no leader".to_owned(), BTreeSet::new()),
        };
        let have = agree(&regions, "has", "have");
        let mut rest = format!("{have} no quorum: {why}. The keys can be neither read nor written.");
        let mut steps = steps::reach(poll, |store| stores.is_empty() || stores.contains(&store.0));
        silence::offer_recovery(poll, &mut rest, &mut steps);
        Some(of_regions(Kind::NoQuorum, &regions, steps, || rest)?.of_stores(&stores))
    };
    lost.into_iter().filter_map(problem).collect()
}

fn with_two_owners(poll: &Poll) -> Option<Problem> {
    let claims = owners::overlapping(poll);
    let stores: BTreeSet<u64> = claims.iter().map(|(store, _)| store.0).collect();
    let regions: BTreeSet<u64> = claims.iter().map(|(_, region)| *region).collect();
    let mut unknown: BTreeSet<Claim> = claims.clone();
    for region in &poll.regions {
        if let Some(leader) = region.leader_store() {
            unknown.remove(&(leader, region.id));
        }
    }
    let unknown: BTreeSet<u64> = unknown.iter().map(|(store, _)| store.0).collect();
    let text = format!(
        "{} lead the same keys, in {}: a client with an old route may write what other clients never read. The coordinator does \
         not route to the leaders on {}.",
        capital(&name("store", &stores)),
        name("region", &regions),
        name("store", &unknown)
    );
    let stops = unknown.iter().map(|store| Remedy::Stop { store: Some(StoreId(*store)) });
    (!claims.is_empty())
        .then(|| Problem::new(Kind::RegionsOverlap, text, stops).of_stores(&stores).of_regions(&regions))
}

fn without_region(poll: &Poll) -> Option<Problem> {
    let mut gaps = poll.gaps();
    gaps.retain(|gap| poll.lasting.contains(&PendingFinding::Gap(gap.start.clone())));
    let first = gaps.first()?;
    let key = |key: &[u8], end: &str| {
        if key.is_empty() { format!("the {end} key") } else { format!("{} (hex)", HexKey(key)) }
    };
    let from = key(&first.start, "first");
    let to = key(&first.end, "last");
    let more = if gaps.len() > 1 { format!(", and for {} more ranges", gaps.len() - 1) } else { String::new() };
    let mut text = format!(
        "The coordinator knows no region for the keys from {from} to {to}{more}. Clients cannot find these keys."
    );
    let mut steps = steps::reach_all(poll);
    silence::offer_recovery(poll, &mut text, &mut steps);
    Some(Problem::new(Kind::NoRegion, text, steps))
}

fn short_of_replicas(poll: &Poll, summary: &RegionSummary) -> Option<Problem> {
    let short = poll.regions.iter().filter(|region| summary.short.contains(&region.id));
    let has_rule = |region: &Region| poll.rule_of(region).is_some();
    let asks = match (short.clone().any(has_rule), short.clone().all(has_rule)) {
        (false, _) => "replication.max-replicas",
        (true, false) => "a rule or replication.max-replicas",
        (true, true) => "a rule",
    };
    let missing =
        short.clone().flat_map(|region| region.peers.iter().filter(move |peer| is_missing(poll, region, peer)));
    let stores: BTreeSet<u64> = missing.map(|peer| peer.store_id).collect();
    let why = if stores.is_empty() {
        format!("there are fewer voters than {asks} asks for")
    } else if stores.iter().all(|store| poll.is_given_up(*store)) {
        let was = agree(&stores, "was", "were");
        format!("{} {was} given up, and no other store has taken over yet", name("store", &stores))
    } else {
        format!("the members on {} are out of reach", name("store", &stores))
    };
    let level = match poll.settings.isolation_level.as_str() {
        "" => String::new(),
        level => {
            format!(" A new replica needs a store whose label {level:?} differs from those of the other replicas.")
        }
    };
    let copies = copies::sentences(poll);
    let rest = || format!("{} a replica: {why}.{level}{copies}", agree(&summary.short, "lacks", "lack"));
    let mut steps = steps::reach(poll, |store| stores.contains(&store.0));
    steps.extend(new_replicas(poll, short.filter(|region| !damage::has_no_whole_replica(poll, region))));
    Some(of_regions(Kind::ReplicasMissing, &summary.short, steps, rest)?.of_stores(&stores))
}

/// The step that gives regions their missing replicas: a new server, or the wait for the copies.
fn new_replicas<'a>(poll: &Poll, short: impl Iterator<Item = &'a Region>) -> Option<Remedy> {
    if poll.pd_error.is_some() {
        return None;
    }
    let lacks = |region: &Region, store: u64| {
        region.peers.iter().any(|peer| peer.store_id == store && is_missing(poll, region, peer))
    };
    // Placement keeps the replicas of a store that may still return.
    let is_awaited = |region: &Region| {
        let may_return = |store: &&Store| store.draining.is_none() && store.replacing.is_none();
        poll.stores.iter().filter(may_return).any(|store| lacks(region, store.store.id))
    };
    let places = Places::of(poll);
    let mut left_mib = 0;
    for region in short {
        if !copies::is_under_way(poll, region) && !places.has_store_for(region, lacks) {
            // A broken link needs no new server.
            let is_cut = |peer: &Peer| poll.probes.answers.contains_key(&StoreId(peer.store_id));
            if !region.peers.iter().any(|peer| lacks(region, peer.store_id) && is_cut(peer)) {
                return places.server_for(region, lacks);
            }
        } else if !is_awaited(region) {
            let working = voters(region).filter(|store| !lacks(region, *store)).count();
            let wanted = poll.rule_of(region).map(|rule| rule.replicas).or(poll.settings.replicas);
            left_mib += copies::left_mib(poll, region, wanted.unwrap_or(0).saturating_sub(working).max(1));
        }
    }
    (left_mib > 0 && poll.settings.halted_by.is_none()).then(|| Remedy::wait_for_copied_mib(left_mib))
}

/// One problem for all members on a store that have the same problem.
fn members(poll: &Poll, summary: &RegionSummary) -> Vec<Problem> {
    let mut found: BTreeMap<(Kind, StoreId), BTreeSet<u64>> = BTreeMap::new();
    let mut lagging = BTreeSet::new();
    for region in &poll.regions {
        // Every member of a region that does not serve waits, and the region's problem says why.
        let is_explained =
            summary.conditions(region.id).iter().any(|condition| *condition != RegionCondition::NotIsolated);
        let mut is_named = false;
        for peer in &region.peers {
            let store = StoreId(peer.store_id);
            let is_behind = poll.probes.vitals(store).is_some_and(|vitals| vitals.behind.contains(&region.id));
            let is_pending =
                poll.lasting.contains(&PendingFinding::PendingPeer(region.id, store)) || is_behind && !is_explained;
            let kind = if region.down_peers.iter().any(|down| down.peer.store_id == store.0) {
                Kind::MembersDown
            } else if is_pending && !is_missing(poll, region, peer) {
                Kind::MembersPending
            } else {
                continue;
            };
            found.entry((kind, store)).or_default().insert(region.id);
            is_named = true;
        }
        if !is_named
            && !is_explained
            && poll.probes.claimants(region).any(|(_, vitals)| vitals.lagging.contains(&region.id))
        {
            lagging.insert(region.id);
        }
    }
    let problem = |((kind, store), regions): ((Kind, StoreId), BTreeSet<u64>)| {
        let members = agree(&regions, "member", "members");
        let is = agree(&regions, "is", "are");
        let state = if kind == Kind::MembersDown { "down" } else { "not up to date yet" };
        let text = format!("The {members} of {} on store {store} {is} {state}.", name("region", &regions));
        let mut steps = steps::reach(poll, |other| other == store);
        if !poll.probes.silent.contains(&store) && steps.is_empty() {
            steps = hindrance(poll, store).unwrap_or_else(|| catching_up(&regions));
        }
        Problem::of_store(kind, store, text, steps).of_regions(&regions)
    };
    let lag = || format!("{} a voter that does not catch up with the leader.", agree(&lagging, "has", "have"));
    found
        .into_iter()
        .map(problem)
        .chain(of_regions(Kind::MembersPending, &lagging, catching_up(&lagging), lag))
        .collect()
}

/// The remedies for a store that runs, but takes no entries and no snapshot: it is shut by damage, or full.
fn hindrance(poll: &Poll, store: StoreId) -> Option<Vec<Remedy>> {
    let now = poll.probes.answers.get(&store)?;
    let known = poll.stores.iter().find(|known| known.id() == store)?;
    if now.damage.as_ref().is_some_and(|damage| damage.is_shut) {
        return Some(known.repair.iter().flat_map(|repair| repair.remedies.clone()).collect());
    }
    now.disk_full.then(|| vec![steps::free_space(poll, known)])
}

/// A member that is far behind gets a copy of its region.
fn catching_up(regions: &BTreeSet<u64>) -> Vec<Remedy> {
    let wait = Remedy::wait("the members that catch up", regions.len() as u64, Remedy::COPY_TIME);
    vec![wait, Remedy::inspect(Kind::MembersPending.page())]
}
