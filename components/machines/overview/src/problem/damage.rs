//! Stores with damaged disks, and the keys that have no whole replica left (H1 to H6).

use std::collections::BTreeSet;
use std::time::Duration;

use types::range::HexKey;
use types::{Remedy, StoreId};

use super::{Kind, Problem, agree, capital, name, silence, steps};
use crate::answers::{Region, Repair, Store};
use crate::poll::Poll;

/// The state of a store that has taken the place of a damaged one.
const REBUILT: &str = "rebuilt";

/// The state of a store that has no verdict on its failure yet.
const SUSPECTED: &str = "suspected";

/// The coordinator hears of a confirmed damage within this time.
const REPORT_TIME: Duration = Duration::from_secs(60);

/// Within this time a store finds out whether a failed read is damage.
const VERDICT_TIME: Duration = Duration::from_secs(900);

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    let lost_keys = without_whole_replica(poll);
    let has_lost_keys = lost_keys.is_some();
    let stores =
        poll.stores.iter().flat_map(|store| [damaged(poll, store, has_lost_keys), unscrubbed(poll, store.id())]);
    stores.chain([lost_keys, diverged(poll)]).flatten().collect()
}

pub(super) fn notices(poll: &Poll) -> impl Iterator<Item = String> {
    poll.stores.iter().chain(poll.removed.iter().filter(|store| store.is_drained())).filter_map(|store| {
        let (id, Repair { state, cause, detail, .. }) = (store.id(), store.repair.as_ref()?);
        if store.is_drained() {
            return Some(format!("Store {id} was damaged: {}. {}.", cause.trim_end_matches('.'), capital(detail)));
        }
        (state == REBUILT).then(|| format!("Store {id} is new: {detail}."))
    })
}

fn unreadable(poll: &Poll, store: StoreId) -> Option<&BTreeSet<u64>> {
    Some(&poll.probes.answers.get(&store)?.damage.as_ref()?.regions)
}

/// The store knows of the damage first. The coordinator knows of it also while the store is down. `has_lost_keys`
/// says that some region of the cluster has no whole replica.
fn damaged(poll: &Poll, store: &Store, has_lost_keys: bool) -> Option<Problem> {
    let id = store.id();
    let own = poll.probes.answers.get(&id).and_then(|now| now.damage.as_ref());
    let repair = store.repair.as_ref().filter(|repair| repair.state != REBUILT);
    let cause = repair.map(|repair| &repair.cause).or(own.map(|own| &own.cause))?;
    // No data depend on such a store. Its problem is its silence, whose remedies remove it.
    if poll.probes.silent.contains(&id) && !store.is_set_aside() && silence::is_vacant(poll, store) {
        return None;
    }
    let regions = unreadable(poll, id).cloned().unwrap_or_default();
    let of = if regions.is_empty() { String::new() } else { format!(" in {}", name("region", &regions)) };
    let wait = |what, time| vec![Remedy::wait(what, 1, time), Remedy::inspect(Kind::StoreDamaged.page())];
    let is_wait = |remedy: &Remedy| matches!(remedy, Remedy::Wait { .. });
    let is_replacement = |remedy: &Remedy| matches!(remedy, Remedy::ReplaceDisk { .. });
    let reports_no_damage = own.is_none() && poll.probes.answers.contains_key(&id);
    let (is, next, steps) = match repair {
        // No replica can send such a region. So a drain never ends, and neither do the repairs that wait for it.
        Some(repair) if has_lost_keys && repair.state != SUSPECTED && repair.remedies.iter().all(is_wait) => (
            "is damaged",
            "its repair may never end, because some keys of the cluster have no whole replica",
            vec![Remedy::inspect(Kind::NoWholeReplica.page())],
        ),
        // After a replacement of the disk, the coordinator repeats its advice until it misses the old store.
        Some(repair) if reports_no_damage && repair.remedies.iter().any(is_replacement) => (
            "was damaged",
            "its server reports no damage any more",
            wait("the coordinator to notice that", REPORT_TIME),
        ),
        Some(repair) => {
            let is = if repair.state == SUSPECTED { "may be damaged" } else { "is damaged" };
            (is, repair.finding.as_deref().unwrap_or(&repair.detail), repair.remedies.clone())
        }
        None if own.is_some_and(|own| own.is_shut && own.is_lasting) => {
            ("is damaged", "it stays shut, and its rebuild needs a quorum without it", steps::reach_all(poll))
        }
        None if own.is_some_and(|own| own.is_lasting) => (
            "is damaged",
            "keep its data, and replace it if no repair begins within a minute",
            wait("the repair", REPORT_TIME),
        ),
        None => (
            "cannot read its data",
            "it tries again. Look at its disk, and at its limit of open files",
            wait("its next tries", VERDICT_TIME),
        ),
    };
    let cost = if holds_compactions(poll, store) { " It does not compact meanwhile, so its disk fills." } else { "" };
    let text = format!("Store {id} {is}{of}: {}.{cost} {}.", cause.trim_end_matches('.'), capital(next));
    Some(Problem::of_store(Kind::StoreDamaged, id, text, steps).of_regions(&regions))
}

/// Whether a running store does not compact, because it has or suspects damage (H2).
pub(super) fn holds_compactions(poll: &Poll, store: &Store) -> bool {
    let own = poll.probes.answers.get(&store.id()).and_then(|now| now.damage.as_ref());
    own.is_some_and(|own| !own.is_shut && (own.is_lasting || store.is_damaged()))
}

pub(super) fn is_suspected(store: &Store) -> bool {
    store.repair.as_ref().is_some_and(|repair| repair.state == SUSPECTED)
}

fn unscrubbed(poll: &Poll, store: StoreId) -> Option<Problem> {
    let cause = poll.probes.answers.get(&store)?.scrub_error.as_ref()?;
    let text =
        format!("Store {store} cannot check its files for damage: {cause}. Its disk needs some free space for that.");
    Some(Problem::of_store(Kind::NotChecked, store, text, []))
}

/// One problem for some regions. It names their keys, from the first region's to the last one's.
fn of_keys<'a>(
    kind: Kind,
    regions: impl Iterator<Item = &'a Region>,
    rest: impl FnOnce(&BTreeSet<u64>) -> String,
) -> Option<Problem> {
    let regions: Vec<&Region> = regions.collect();
    let ids = regions.iter().map(|region| region.id).collect();
    let key = |key: &[u8], end: &str| {
        if key.is_empty() { format!("the {end} key") } else { format!("{} (hex)", HexKey(key)) }
    };
    let (from, to) = (key(&regions.first()?.start_key.0, "first"), key(&regions.last()?.end_key.0, "last"));
    let text = format!("{}, between {from} and {to}, {}", capital(&name("region", &ids)), rest(&ids));
    Some(Problem::new(kind, text, []).of_regions(&ids))
}

/// Whether each voter that a region has left is damaged in that region. No new replica can then be copied. A store that
/// was given up never returns, so its replica does not count.
pub(super) fn has_no_whole_replica(poll: &Poll, region: &Region) -> bool {
    let is_damaged = |id: u64| unreadable(poll, StoreId(id)).is_some_and(|regions| regions.contains(&region.id));
    let voters = || region.peers.iter().filter(|peer| !peer.is("learner")).map(|peer| peer.store_id);
    voters().any(is_damaged) && voters().all(|id| is_damaged(id) || poll.is_given_up(id))
}

fn without_whole_replica(poll: &Poll) -> Option<Problem> {
    let lost = poll.regions.iter().filter(|region| has_no_whole_replica(poll, region));
    of_keys(Kind::NoWholeReplica, lost, |ids| {
        format!(
            "{} no whole replica: some keys may not be read. Keep all data directories. If the disks do not recover, \
             restore a backup into a new cluster with `raftyard ctl backup restore FOLDER`.",
            agree(ids, "has", "have")
        )
    })
}

fn diverged(poll: &Poll) -> Option<Problem> {
    let silent = poll.probes.all_vitals().filter(|(_, vitals)| !vitals.diverged.is_empty());
    let (mut stores, mut ids) = (BTreeSet::new(), BTreeSet::new());
    for (store, vitals) in silent {
        stores.insert(store.0);
        ids.extend(&vitals.diverged);
    }
    let rest = |ids: &BTreeSet<u64>| {
        format!(
            "{} two histories: {} committed entries that the leader lacks, and {} silent. Disks have gone back, so \
             writes are lost on one side. Keep all data directories, and choose a side or restore a backup.",
            agree(ids, "has", "have"),
            format_args!("{} {}", name("store", &stores), agree(&stores, "holds", "hold")),
            agree(&stores, "is", "are"),
        )
    };
    let known = of_keys(Kind::HistoryDiverged, poll.regions.iter().filter(|region| ids.contains(&region.id)), rest);
    // The coordinator lists neither the system region, nor a region that only the other history has.
    let unknown =
        || Problem::new(Kind::HistoryDiverged, format!("{} {}", capital(&name("region", &ids)), rest(&ids)), []);
    (!ids.is_empty()).then(|| known.unwrap_or_else(unknown).of_regions(&ids).of_stores(&stores))
}
