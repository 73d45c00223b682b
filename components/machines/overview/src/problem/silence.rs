//! Stores that do not answer: whether they can return, and the steps that give them up.
//!
//! Health cannot tell a dead machine from a broken link. So each step that gives a store up has the condition that the
//! store is lost for good. Such a step is named only when the coordinator would accept it.

use std::collections::BTreeSet;
use std::time::Duration;

use types::Remedy;
use types::remedy::Condition;

use super::{Kind, Problem, agree, steps};
use crate::answers::{Damage, Region, Store};
use crate::hosting::Mode;
use crate::isolation::voters;
use crate::poll::Poll;
use crate::quorum::Loss;
use crate::summary::RegionSummary;

/// The coordinator gives up no store that has reported within this time.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(20);

pub(super) fn find(poll: &Poll, summary: &RegionSummary) -> Vec<Problem> {
    // The coordinator misses a store that is shut or set aside. But its server runs, and its damage is the problem.
    let damage = |store: &Store| poll.probes.answers.get(&store.id())?.damage.as_ref();
    let is_shut = |store: &Store| damage(store).is_some_and(|damage| damage.is_shut);
    let stores = poll.stores.iter().filter(|store| !store.is_set_aside() && !is_shut(store));
    stores.filter_map(|store| of_store(poll, summary, store)).collect()
}

fn of_store(poll: &Poll, summary: &RegionSummary, store: &Store) -> Option<Problem> {
    let id = store.id();
    let address = &store.store.address;
    let Some(cause) = poll.probes.unanswered.get(&id) else {
        let state = &store.store.state_name;
        let text = format!("Store {id} ({address}) is {state}: the coordinator does not hear from it.");
        let repair = Remedy::RepairLink { stores: vec![id] };
        return is_disconnected(store).then(|| Problem::of_store(Kind::StoreSilent, id, text, [repair]));
    };
    if !poll.probes.silent.contains(&id) {
        let text = format!(
            "The status port of store {id} does not answer ({cause}). The coordinator heard from the store a moment ago."
        );
        return Some(Problem::of_store(Kind::StatusSilent, id, text, []));
    }
    let mut text = format!("Store {id} ({address}) does not answer: {cause}.");
    let successor = poll.successor(store);
    if let Some(successor) = successor {
        text += &format!(
            " Its server has joined as store {successor}, with an empty data directory. If the old directory still \
             exists, for example on a disk that is not mounted, restart that server with it."
        );
    }
    let is_dispensable = knows_all_regions(poll) && summary.lost.is_empty();
    let is_vacant = is_dispensable && is_vacant(poll, store);
    if is_vacant {
        text += " It has no replica, so no data depend on it.";
    }
    let mut steps = steps::reach(poll, |other| other == id);
    if is_dispensable && is_unheard(poll, store) {
        steps.push(Remedy::run_irreversible(&format!("store remove {id} --lost"), Condition::LostForGood));
        // A separate coordinator refuses a new store at this address until the old one is removed.
        let can_rejoin = poll.hosting.mode == Mode::Hosted && successor.is_none() && !is_vacant;
        steps.extend(
            can_rejoin.then_some(Remedy::ReplaceDisk { store: Some(id), only_if: Some(Condition::LostForGood) }),
        );
    }
    Some(Problem::of_store(if is_vacant { Kind::StoreVacant } else { Kind::StoreSilent }, id, text, steps))
}

/// A region that has not reported to the coordinator may have any members.
fn knows_all_regions(poll: &Poll) -> bool {
    poll.pd_error.is_none() && poll.regions.len() >= poll.region_count && poll.gaps().is_empty()
}

/// Whether it is known that no region has a replica on a store.
pub(super) fn is_vacant(poll: &Poll, store: &Store) -> bool {
    let id = store.store.id;
    let has_peer = |region: &Region| region.peers.iter().any(|peer| peer.store_id == id);
    let has_replica =
        store.replacing.is_some() || poll.hosting.voters.contains(&id) || poll.regions.iter().any(has_peer);
    knows_all_regions(poll) && !has_replica
}

fn is_disconnected(store: &Store) -> bool {
    ["Disconnected", "Down"].contains(&store.store.state_name.as_str())
}

/// Whether the coordinator misses a store. The state of a store that is being drained does not tell that.
fn is_unheard(poll: &Poll, store: &Store) -> bool {
    let newest = poll.stores.iter().map(|other| other.store.last_heartbeat).max().unwrap_or(0);
    let silence = Duration::from_nanos(newest.saturating_sub(store.store.last_heartbeat));
    is_disconnected(store) || store.draining.is_some() && silence > DISCONNECTED_AFTER
}

/// Adds the last resort to a problem about a lost quorum: a recovery without the stores that have failed. It names all
/// of them, because a recovery needs all other stores.
pub(super) fn offer_recovery(poll: &Poll, text: &mut String, steps: &mut Vec<Remedy>) {
    // A store that confirmed damage keeps shut answers, but never votes again. One that waits for its disk may (H5).
    let is_final = |damage: &Damage| damage.is_shut && damage.is_lasting;
    let shut = poll.probes.answers.iter().filter(|(_, now)| now.damage.as_ref().is_some_and(is_final));
    let failed: BTreeSet<u64> =
        poll.probes.silent.iter().chain(shut.map(|(store, _)| store)).map(|store| store.0).collect();
    let has_survivor = poll.probes.answers.keys().any(|store| !failed.contains(&store.0));
    if !has_survivor || !take_a_quorum(poll, &failed) {
        return;
    }
    let ids = list(&failed);
    let them = agree(&failed, "the store", "the stores");
    *text += &format!(
        " Before a recovery, read its plan with `raftyard ctl recover --failed {ids}`, and switch {them} off for good."
    );
    // If the plan has a worse loss, the command changes nothing, and names that loss.
    let is_gone = |region: &Region| region.peers.iter().all(|peer| failed.contains(&peer.store_id));
    steps.push(recovery(&failed, if poll.regions.iter().any(is_gone) { "all" } else { "newest" }));
}

/// The command that bans these stores, and accepts a loss.
pub(super) fn recovery(failed: &BTreeSet<u64>, loss: &str) -> Remedy {
    Remedy::run_irreversible(&format!("recover --failed {} --accept {loss}", list(failed)), Condition::LostForGood)
}

/// Whether these stores are the cause of a lost quorum. A recovery would also give up regions that only lack a link.
fn take_a_quorum(poll: &Poll, failed: &BTreeSet<u64>) -> bool {
    let is_taken = |voters: &[u64]| {
        let lost = voters.iter().filter(|voter| failed.contains(voter)).count();
        lost > 0 && 2 * lost >= voters.len()
    };
    let is_lost = |region: &Region| {
        matches!(poll.probes.loss(region), Some(Loss::Silent(_))) || is_taken(&Vec::from_iter(voters(region)))
    };
    // The members of a region that has not reported are not known.
    let may_be_taken = !poll.gaps().is_empty() && 2 * failed.len() >= poll.settings.replicas.unwrap_or(3).max(1);
    is_taken(&poll.hosting.voters) || poll.regions.iter().any(is_lost) || may_be_taken
}

fn list(stores: &BTreeSet<u64>) -> String {
    Vec::from_iter(stores.iter().map(u64::to_string)).join(",")
}
