//! Stores that are lost for good, and the spare stores that replace them.
//!
//! A disk is damaged or emptied while its store is down. The other stores repair its regions: the coordinator replaces
//! the lost store's peers after a while, and a spare store has space for them.
//!
//! Every region must keep a majority, also during changes of its members. So the store is first down for a while, until
//! every leader knows that it cannot count on this store. Then the simulator checks each region's members, the
//! changes of members that no quorum has committed yet, and the earlier members by which the other stores may still
//! count.

use std::time::Duration;

use engine::EntryType;
use engine::memory::MemDisk;
use types::{LogIndex, PeerRole, RegionDescriptor, StoreId};

use super::hosted;
use crate::ledger::Ledger;
use crate::ledger::region::keeps_majority;
use crate::node::{Loss, Node, Part, Process};
use crate::observation::Event;
use crate::world::{World, static_cluster};

/// How long a store is away before it is lost: longer than leaders take a silent member for healthy.
const AWAY: Duration = Duration::from_secs(6);

/// A store goes away, and is lost if that is bearable when the others have noticed.
pub(crate) fn begin_loss(world: &mut World, at: usize, loss: Loss) {
    let node = &world.nodes[at];
    let is_sound = node.part == Part::Store && node.loss.is_none() && node.is_in_service && !node.is_starting;
    let is_met = loss == Loss::Damaged || is_met_by_all(world, at);
    if !is_sound || node.running().is_none() || !is_met || !may_be_lost(world, at, loss) {
        return;
    }
    world.kill(at, true);
    // The store stays off meanwhile, even if its start is planned.
    world.nodes[at].is_away = true;
    world.plan_action(AWAY, move |world| {
        lose(world, at, loss);
        Ok(())
    });
}

/// Only the stores that have met a disk can refuse its emptied successor (D14).
fn is_met_by_all(world: &World, at: usize) -> bool {
    let members = (0..world.shape.machines).filter(|other| *other != at && world.nodes[*other].is_in_service);
    members.into_iter().all(|other| world.met.contains(&(at.min(other), at.max(other))))
}

/// A disk that is emptied comes back with its first regions, and another such disk has never met the one before:
/// whether all of them together make no leader of any region. Clients that are as old would listen to it.
fn elects_nobody(world: &World, at: usize) -> bool {
    let own = world.nodes[at].store;
    let was_emptied = |node: &Node| node.store == own || node.loss == Some(Loss::Wiped);
    let emptied = |store: StoreId| world.nodes.iter().any(|node| node.store == store && was_emptied(node));
    world.nodes[at].birth_regions.iter().all(|region| keeps_majority(region, &emptied))
}

/// Whether every region keeps a majority without a store, by whichever of its configurations may hold in the end; and
/// another store can take the store's place; and what may come back of it does no harm.
fn may_be_lost(world: &World, at: usize, loss: Loss) -> bool {
    let lost = lost_with(world, at);
    // Each emptied disk is thrown away in the end, and takes a spare store then.
    let waiting = world.nodes.iter().filter(|node| node.loss == Some(Loss::Wiped)).count();
    let has_spare = world.shape.machines == world.shape.stores || world.spares().count() > waiting;
    let is_harmless = loss == Loss::Damaged || elects_nobody(world, at);
    // A move-in needs all stores.
    let has_moved_in = !world.hosting.is_on() || world.system_region().is_some();
    has_spare
        && is_harmless
        && has_moved_in
        && static_cluster::can_replace(world, at)
        && possible_configurations(world).iter().all(|region| keeps_majority(region, &lost))
}

/// Which stores are lost if this one is lost too.
fn lost_with(world: &World, at: usize) -> impl Fn(StoreId) -> bool {
    move |store| {
        let node = world.nodes.iter().find(|node| node.store == store);
        store == world.nodes[at].store || node.is_none_or(|node| node.loss.is_some())
    }
}

/// Whether every region also keeps a majority by the configurations to which a crash may bring it back.
///
/// A store may apply a change of members, and crash before the commit is on its disk. The earlier members then elect
/// the next leader, unless a remaining voter has the commit on disk.
fn keeps_earlier_majorities(ledger: &Ledger, lost: &impl Fn(StoreId) -> bool) -> bool {
    ledger.living_regions().all(|(region, truth)| {
        let peers = truth.replay().descriptor.peers.iter();
        let voters = peers.filter(|peer| peer.role != PeerRole::Learner && !lost(peer.store_id));
        let commits = voters.filter_map(|peer| Some(ledger.store(peer.store_id)?.known_commit(region, peer.id)));
        let known = commits.fold(truth.oldest(), Ord::max);
        let mut entries = (known.0..truth.frontier().0).filter_map(|index| truth.committed(LogIndex(index)));
        entries.all(|entry| keeps_majority(&entry.descriptor, lost))
    })
}

/// What each region's members are, and what they may become by changes that are in some log.
pub(super) fn possible_configurations(world: &World) -> Vec<RegionDescriptor> {
    let ledger = world.stores_watch.ledger();
    let mut possible = Vec::new();
    for (region, truth) in ledger.regions() {
        let settled = &truth.replay().descriptor;
        possible.push((**settled).clone());
        for (_, account) in ledger.stores() {
            let Some(log) = account.region_log(region) else { continue };
            let open = truth.frontier().0 + 1..=log.last_index().0;
            let changes = open.filter_map(|index| log.slot(types::LogIndex(index)));
            for slot in changes.filter(|slot| slot.kind == EntryType::EntryConfChangeV2) {
                possible.extend(crate::ledger::replay::changed(settled, slot));
            }
        }
    }
    possible
}

/// The store that was away is lost, or comes back.
fn lose(world: &mut World, at: usize, loss: Loss) {
    world.nodes[at].end_absence();
    let is_bearable = !world.faults_are_over
        && world.nodes[at].is_down()
        && may_be_lost(world, at, loss)
        && keeps_earlier_majorities(world.stores_watch.ledger(), &lost_with(world, at));
    if is_bearable {
        match loss {
            Loss::Damaged => damage(world, at),
            Loss::Failed => unreachable!("a disaster asks no one whether it is bearable"),
            Loss::Wiped | Loss::Scrapped if world.hosting.is_on() => hosted::replace_disk(world, at),
            Loss::Wiped | Loss::Scrapped => empty(world, at),
        }
    }
    world.plan_start(Duration::from_millis(50), at);
}

/// A bit of the log rots while the machine is off.
fn damage(world: &mut World, at: usize) {
    let node = &mut world.nodes[at];
    if node.disk.damage_log() {
        node.loss = Some(Loss::Damaged);
        buy(world, Duration::ZERO);
    }
}

/// A disk is emptied, and the store is told that this is its first start. Once it is thrown away another one comes: a
/// store that has never met the old disk could not tell that this is another one.
fn empty(world: &mut World, at: usize) {
    let disk = MemDisk::new(world.shape.disk);
    let node = &mut world.nodes[at];
    node.disk = disk;
    node.loss = Some(Loss::Wiped);
    node.intent = None;
    debug_assert!(matches!(node.process, Process::Down));
    world.recorder.observe(node.store, Event::Wiped);
    let lasts = world.dice.millis(2000, 15_000);
    world.plan_action(lasts, move |world| {
        scrap(world, at);
        Ok(())
    });
}

/// A disk that the other stores refuse is thrown away, and a spare store takes its place.
fn scrap(world: &mut World, at: usize) {
    if world.spares().next().is_none() {
        return;
    }
    world.kill(at, false);
    world.nodes[at].loss = Some(Loss::Scrapped);
    buy(world, Duration::from_millis(10));
}

pub(crate) fn buy(world: &mut World, after: Duration) {
    let spare = world.spares().next();
    if let Some(spare) = spare {
        world.nodes[spare].is_in_service = true;
        world.plan_start(after, spare);
    }
}

#[cfg(test)]
mod tests {
    use types::{MemberChange, PeerId};

    use super::*;
    use crate::check::testing::*;

    #[test]
    fn a_promotion_counts_when_a_remaining_voter_has_its_commit_on_disk() {
        let bears_loss = |script: &mut Script, lost| {
            keeps_earlier_majorities(script.watch().ledger(), &|store| store == StoreId(lost))
        };
        let demotion = MemberChange::learn(PeerId(103), StoreId(3));
        let promotion = MemberChange::vote(PeerId(103), StoreId(3));
        let mut script = Script::with(Vec::new()).led();
        for store in [1, 2] {
            let entries = vec![members(7, 6, 1, demotion), members(8, 6, 2, promotion)];
            script.append(store, entries, hard_state(6, 101, 7)).fine();
        }
        script.adopt(1, 7, &[demotion]).fine();
        script.adopt(1, 8, &[demotion, promotion]).fine();
        assert_eq!([1, 2, 3].map(|lost| bears_loss(&mut script, lost)), [false, false, true]);

        script.append(1, Vec::new(), hard_state(6, 101, 8)).fine();
        assert_eq!([1, 2, 3].map(|lost| bears_loss(&mut script, lost)), [false, true, true]);
    }
}
