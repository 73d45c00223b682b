//! The servers' part in rebuilds, as `server` drives it, and the checker of each permit (H5).
//!
//! Only scenes turn this on. Otherwise a damaged store only reports, as an embedded one does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator::api::convert;
use engine::{Damage, Disk, MAX_HEALINGS, StoreIdent};
use metadata::{Reply, Request, StoreAnswer};
use node::agent::{Answer, Call, Outcome};
use parking_lot::Mutex;
use proto::coordinator::{Repair, Server};
use store::Soundness;
use types::{Instant, StoreId};

use super::{World, Wrong};
use crate::ledger::region::keeps_majority;
use crate::node::Loss;

const NAME: &str = "rebuilds";

/// A store that has failed within this time may still count for a permit. It could as well fail a moment later.
const UNNOTICED: Duration = Duration::from_secs(6);

/// The pause between two questions of a store with shut engines.
const PAUSE: Duration = Duration::from_secs(1);

/// What the servers keep beside their stores, and what the checker has seen.
#[derive(Default)]
pub(crate) struct Rebuilds {
    pub(crate) is_on: bool,
    /// Whether a person has let damaged stores count for the quorums.
    pub(crate) is_ordered: bool,
    /// By the present store of a server: the former ones whose data it keeps.
    pub(crate) set_aside: BTreeMap<StoreId, Vec<u64>>,
    damaged_at: BTreeMap<StoreId, Instant>,
    /// When each store has last reported, and the age of its scrub then.
    reported: BTreeMap<StoreId, (Instant, Option<Duration>)>,
}

/// A store finds damage, and has done so too often for a scrub to remove the mark (H2).
pub(crate) fn mark(world: &mut World, at: usize, damage: &Damage) {
    let disk = &world.nodes[at].disk;
    let healed = (0..MAX_HEALINGS).try_for_each(|_| disk.mark_damaged(damage).and_then(|()| disk.heal()));
    healed.and_then(|()| disk.mark_damaged(damage)).expect("a disk in memory takes the mark");
    note_damage(world, at);
}

/// A store's damage begins now. Only later scrubs count for its permit.
pub(crate) fn note_damage(world: &mut World, at: usize) {
    world.rebuilds.damaged_at.insert(world.nodes[at].store, world.now);
}

fn server(world: &World, at: usize) -> Server {
    let set_aside = world.rebuilds.set_aside.get(&world.nodes[at].store).cloned().unwrap_or_default();
    Server { address: world.nodes[at].address.clone(), set_aside, ..Server::default() }
}

/// Adds the server's part to a heartbeat.
pub(super) fn add_server(world: &mut World, at: usize, call: &mut Call) {
    let (true, Call::StoreHeartbeat { stats, .. }) = (world.rebuilds.is_on, call) else { return };
    stats.soundness.get_or_insert_default().server = Some(server(world, at));
    let scrubbed_ago = world.nodes[at].running().and_then(|running| running.stepper.handle().soundness().scrubbed_ago);
    world.rebuilds.reported.insert(world.nodes[at].store, (world.now, scrubbed_ago));
}

/// Carries out the answer to a heartbeat. The process may end.
pub(crate) fn hear(world: &mut World, at: usize, outcome: &Outcome) -> Result<(), Wrong> {
    let Ok(Answer::StoreHeartbeat(answer)) = outcome else { return Ok(()) };
    answer.repair.as_ref().map_or(Ok(()), |repair| follow(world, at, repair))
}

/// A store with shut engines asks for the permit, until it has it.
pub(crate) fn request_rebuild(world: &mut World, at: usize, ident: StoreIdent) -> Result<(), Wrong> {
    let damage = world.nodes[at].disk.damage().expect("only a damaged store stays shut");
    let found = Soundness { damage: Some(damage), ..Soundness::default() };
    let stats = Box::new(convert::store_stats(&node::agent::rebuild_request(ident, found, server(world, at))));
    let answer: Arc<Mutex<Option<StoreAnswer>>> = Arc::default();
    let slot = Arc::clone(&answer);
    let reply = Reply::new(move |told| *slot.lock() = told.ok());
    world.tell_operator(|coordinator| coordinator.request(Request::StoreHeartbeat { stats, reply }))?;
    world.plan_action(PAUSE / 10, move |world| {
        let repair = answer.lock().take().map(|answer| answer.repair).unwrap_or_default();
        if !repair.may_rebuild {
            world.plan_action(PAUSE, move |world| request_rebuild(world, at, ident));
        }
        follow(world, at, &repair)
    });
    Ok(())
}

fn follow(world: &mut World, at: usize, repair: &Repair) -> Result<(), Wrong> {
    let store = world.nodes[at].store;
    for old in &repair.replaced {
        if is_voter(world, StoreId(*old)) {
            return Err(format!("{NAME}: the data of store {old} are deleted, and a region still counts on it"));
        }
        world.rebuilds.set_aside.entry(store).or_default().retain(|kept| kept != old);
    }
    if !repair.may_rebuild {
        return Ok(());
    }
    check_permit(world, store)?;
    world.recorder.tell(at as u64 + 1, "set aside", String::new());
    world.kill(at, false);
    world.nodes[at].loss = Some(Loss::Scrapped);
    // The new store has a new id, so a spare machine stands for it.
    let spare = world.spares().next().ok_or("scene: no machine is left for the new store")?;
    let mut set_aside = world.rebuilds.set_aside.remove(&store).unwrap_or_default();
    set_aside.push(store.0);
    world.rebuilds.set_aside.insert(world.nodes[spare].store, set_aside);
    (world.nodes[spare].address, world.nodes[spare].is_in_service) = (world.nodes[at].address.clone(), true);
    world.plan_start(Duration::from_millis(50), spare);
    Ok(())
}

fn is_voter(world: &World, store: StoreId) -> bool {
    let mut regions = world.stores_watch.ledger().living_regions();
    regions.any(|(_, truth)| truth.replay().descriptor.peer_on(store).is_some_and(|peer| peer.role.voted_before()))
}

/// A rebuild comes alone, takes no quorum away, and leaves a quorum that has read its data since the damage.
fn check_permit(world: &World, store: StoreId) -> Result<(), Wrong> {
    let Rebuilds { is_ordered, set_aside, damaged_at, reported, .. } = &world.rebuilds;
    let others = set_aside.iter().filter(|(server, _)| **server != store).flat_map(|(_, kept)| kept);
    if let Some(other) = others.copied().find(|other| is_voter(world, StoreId(*other))) {
        return Err(format!("{NAME}: store {store} is set aside during the rebuild of store {other}"));
    }
    let is_gone =
        |other| other == store || reported.get(&other).is_none_or(|(last, _)| world.now.since(*last) > UNNOTICED);
    let is_doubtful = |other| match reported.get(&other) {
        _ if is_gone(other) => true,
        _ if damaged_at.contains_key(&other) => !is_ordered,
        Some((last, Some(scrubbed_ago))) => *scrubbed_ago > last.since(damaged_at[&store]),
        _ => true,
    };
    for (region, truth) in world.stores_watch.ledger().living_regions() {
        let members = &truth.replay().descriptor;
        if !keeps_majority(members, &is_gone) {
            return Err(format!("{NAME}: the rebuild of store {store} takes the quorum of region {region}"));
        }
        if !keeps_majority(members, &is_doubtful) {
            return Err(format!("{NAME}: store {store} is set aside, and region {region} has no scrubbed quorum"));
        }
    }
    Ok(())
}
