//! When everything is healed, everything that moves must come to its end.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use metadata::{Change, Reply};
use parking_lot::Mutex;
use region::{Inspector, RegionStatus, Role};
use snapshot::MemoryFiles;
use types::{KeyRange, PeerId, PeerRole, RegionId, Responder, StoreId};

use crate::node::{Part, Running};
use crate::oversight::{scheduling, system};
use crate::profiles::static_mode::admin;
use crate::setup::rules::Wanted;
use crate::simulation::Simulation;
use crate::world::{World, Wrong};

/// How long it may take until regions are as they should be. Generous: an operator may run into its timeout, and its
/// region may have to wait until a new peer that no message reaches is given up.
pub(crate) const SETTLE_BOUND: Duration = Duration::from_secs(600);

/// How often it is looked.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// How often people look after what no checker of the coordinator sees.
const NUDGE_INTERVAL: Duration = Duration::from_secs(10);

/// What one store says of its peers.
type Peers = BTreeMap<RegionId, RegionStatus>;

/// Steps until every region has a leader, the right number of voters and no other member, rules and evictions hold, and
/// nothing is under way.
pub(crate) fn settle(simulation: &mut Simulation) -> Result<(), Wrong> {
    repair_placement(&mut simulation.world)?;
    let deadline = simulation.world.now + SETTLE_BOUND;
    let mut nudge_at = simulation.world.now + NUDGE_INTERVAL;
    loop {
        simulation.directives.repair(&simulation.world);
        let open = what_is_open(simulation)?
            .or_else(|| clock_ahead(&simulation.world))
            .or_else(|| resting_apply(&simulation.world))
            .or_else(|| suspicion(&simulation.world));
        let Some(open) = open else { return Ok(()) };
        if simulation.world.now > deadline {
            return Err(format!("settling: after {} simulated seconds of peace {open}", SETTLE_BOUND.as_secs()));
        }
        if simulation.world.now >= nudge_at {
            nudge_at = simulation.world.now + NUDGE_INTERVAL;
            repair_placement(&mut simulation.world)?;
            evict_leaders(&mut simulation.world)?;
        }
        simulation.pass(LOOK_INTERVAL)?;
    }
}

/// The later phases have bounds of time, which a process cannot keep while its timers stand still.
fn clock_ahead(world: &World) -> Option<String> {
    let node = world.nodes.iter().find(|node| node.running().is_some() && node.cell.clock.lead() > LOOK_INTERVAL)?;
    Some(format!("the clock of store {} is ahead", node.store))
}

/// A fault may let a store apply nothing for many seconds. The heal does not wake an apply poller whose next round is
/// planned for the end of that time. Until then the store falls behind, and the reads at its replicas may time out.
fn resting_apply(world: &World) -> Option<String> {
    let rests = |running: &Running| running.apply.iter().any(|turn| turn.free_at > world.now + LOOK_INTERVAL);
    let node = world.nodes.iter().find(|node| node.running().is_some_and(rests))?;
    Some(format!("an apply poller of store {} still rests", node.store))
}

/// A store suspects damage after errors of its disk, until it has read the file again. It gets no leader before the
/// coordinator has heard of that (H2).
fn suspicion(world: &World) -> Option<String> {
    let is_suspected = |store: StoreId| {
        let repair = world.ask_coordinator(move |view| view.repair(store)).flatten();
        repair.is_some_and(|repair| repair.state == "suspected")
    };
    let suspects = |running: &Running| running.stepper.handle().soundness().suspicion.is_some();
    let node =
        world.nodes.iter().find(|node| node.running().is_some_and(|it| suspects(it) || is_suspected(node.store)))?;
    Some(format!("store {} still suspects damage", node.store))
}

/// People let the coordinator repair the regions.
fn repair_placement(world: &mut World) -> Result<(), Wrong> {
    // A recovery may lose the coordinator's settings.
    if world.shape.has_disaster {
        configure(world, &[("replication.max-replicas", &world.shape.replicas.to_string())])?;
    }
    configure(
        world,
        &[
            ("schedule.halt-scheduling", "false"),
            ("schedule.replica-schedule-limit", "64"),
            ("schedule.max-store-down-time", "3s"),
            // The data grow no more, and a small disk that is nearly full may be the only place for a peer.
            ("schedule.low-space-ratio", "1"),
        ],
    )
}

/// People change settings of placement, and do not wait for the answer.
pub(crate) fn configure(world: &mut World, settings: &[(&str, &str)]) -> Result<(), Wrong> {
    let settings = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    world.tell_operator(|coordinator| {
        coordinator.request(Change::Configure { settings, reply: Reply::new(|_| {}) });
    })
}

/// A store that has left for good no longer reports, so its leaders are moved by hand.
fn evict_leaders(world: &mut World) -> Result<(), Wrong> {
    for at in 0..world.shape.machines {
        if !world.nodes[at].has_left {
            continue;
        }
        world.run(at, true, |running, _| {
            let handle = running.stepper.handle();
            for view in handle.regions().iter().filter(|view| view.role == Role::Leader) {
                let own = running.ident.store;
                let voter =
                    view.descriptor.peers.iter().find(|peer| peer.store_id != own && peer.role == PeerRole::Voter);
                if let Some(heir) = voter {
                    handle.transfer_leader(view.descriptor.id, heir.store_id, Responder::new(|_| {}));
                }
            }
        })?;
    }
    Ok(())
}

/// What is not as it should be in the end, in words; nothing where all is.
pub(super) fn what_is_open(simulation: &mut Simulation) -> Result<Option<String>, Wrong> {
    let mut peers = BTreeMap::new();
    for at in 0..simulation.world.shape.machines {
        let node = &simulation.world.nodes[at];
        if node.loss == Some(crate::node::Loss::Wiped) {
            return Ok(Some(format!("store {}, whose disk was emptied, still runs", node.store)));
        }
        if node.loss.is_some() || !node.is_in_service {
            continue;
        }
        if node.is_paused(simulation.world.now) || node.running().is_none() {
            return Ok(Some(format!("store {} does not run", node.store)));
        }
        if let Some(busy) = what_is_under_way(&simulation.world, at) {
            return Ok(Some(busy));
        }
        let store = simulation.world.nodes[at].store;
        let found = ask_peers(&mut simulation.world, at)?;
        let Some(found) = found else {
            return Ok(Some(format!("a region of store {store} is too busy to answer")));
        };
        peers.insert(store, found);
    }
    let open =
        simulation.disaster.open_recovery(&simulation.world).or_else(|| system::missing_coordinator(&simulation.world));
    let open = open
        .or_else(|| admin::open_replacement(&simulation.world))
        .or_else(|| simulation.directives.open_directive(&simulation.world));
    let open = open.or_else(|| what_is_amiss(simulation, &peers));
    Ok(open
        .or_else(|| system::open_hosting(&simulation.world, &simulation.directives, &simulation.scheduling))
        .or_else(|| strangers(&simulation.world))
        .or_else(|| scheduling::open_operator(&simulation.world)))
}

/// Snapshots, streams and tasks of one store that have not come to their end.
fn what_is_under_way(world: &World, at: usize) -> Option<String> {
    let node = &world.nodes[at];
    let running = node.running()?;
    if running.is_stopping {
        return Some(format!("store {} is about to stop", node.store));
    }
    let handle = running.stepper.handle();
    if let Some(flight) = handle.snapshots().first() {
        return Some(format!("store {}: a snapshot is in flight: {flight:?}", node.store));
    }
    if !running.streams.is_idle() {
        return Some(format!("store {}: a stream of a snapshot is open", node.store));
    }
    if running.stepper.has_lifecycle_work() || running.stepper.has_snapshot_work() {
        return Some(format!("store {}: tasks of its lifecycle or of its snapshots wait", node.store));
    }
    let folder = node.disk.open_folder(Path::new(MemoryFiles::FOLDER));
    match folder.list() {
        Ok(files) => files.first().map(|(name, _)| format!("store {}: snapshot file {name} is left over", node.store)),
        Err(error) => Some(format!("store {}: {error}", node.store)),
    }
}

/// Every peer that a store shows; nothing when one of them does not answer.
fn ask_peers(world: &mut World, at: usize) -> Result<Option<Peers>, Wrong> {
    let found = Arc::new(Mutex::new(Some(BTreeMap::new())));
    world.run(at, true, |running, _| {
        let handle = running.stepper.handle();
        for view in handle.all_regions() {
            let found = Arc::clone(&found);
            let region = view.descriptor.id;
            let tell = move |status: Option<RegionStatus>| {
                let mut found = found.lock();
                match status.zip(found.as_mut()) {
                    Some((status, peers)) => _ = peers.insert(region, status),
                    None => *found = None,
                }
            };
            handle.inspect(region, Inspector::new(tell));
        }
        running.stepper.run_until_idle();
    })?;
    Ok(found.lock().take())
}

fn what_is_amiss(simulation: &Simulation, peers: &BTreeMap<StoreId, Peers>) -> Option<String> {
    let regions = simulation.world.led_regions();
    if let Some(gap) = gap_of(regions.iter().map(|region| &region.range)) {
        return Some(format!("the regions that are led leave a gap or overlap: {gap}"));
    }
    let wanted = Wanted {
        rules: simulation.directives.rules.values().collect(),
        replicas: simulation.world.shape.replicas,
        evicted: &simulation.directives.evicted,
        distrusted: &simulation.scheduling.distrusted,
    };
    for region in &regions {
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
        if voters != wanted.replicas(region) || voters != region.peers.len() {
            return Some(format!("region {} has members {:?}", region.id, region.peers));
        }
        if let Some(peer) = region.peers.iter().find(|peer| !peers.contains_key(&peer.store_id)) {
            return Some(format!(
                "region {} has peer {} on store {}, which is lost",
                region.id, peer.id, peer.store_id
            ));
        }
        let leads = |peers: &Peers| peers.get(&region.id).is_some_and(|status| status.role == Role::Leader);
        let mut leaders = peers.iter().filter(|(_, peers)| leads(peers));
        if let Some(breach) = leaders.find_map(|(store, _)| wanted.breach(region, *store)) {
            return Some(breach);
        }
    }
    let frozen = peers.values().flat_map(BTreeMap::values).find(|status| status.freeze.is_some());
    if let Some(status) = frozen {
        return Some(format!("region {} is frozen: {:?}", status.descriptor.id, status.freeze));
    }
    let members: BTreeSet<(StoreId, RegionId, PeerId)> = regions
        .iter()
        .chain(simulation.world.system_region())
        .flat_map(|region| region.peers.iter().map(move |peer| (peer.store_id, region.id, peer.id)))
        .collect();
    let here = peers
        .iter()
        .flat_map(|(store, peers)| peers.values().map(move |status| (*store, status.descriptor.id, status.peer.id)));
    let here: BTreeSet<(StoreId, RegionId, PeerId)> = here.collect();
    let missing = members.difference(&here).next();
    let extra = here.difference(&members).next();
    missing.or(extra).map(|(store, region, peer)| {
        let kind = if missing.is_some() { "is not there" } else { "is no member" };
        format!("peer {peer} of region {region} on store {store} {kind}")
    })
}

/// Peers of which only the log engines know: those that were never initialised, or are dormant.
fn strangers(world: &World) -> Option<String> {
    let ledger = world.stores_watch.ledger();
    let regions = world.led_regions();
    for node in world.nodes.iter().filter(|node| node.part == Part::Store && node.loss.is_none()) {
        let Some(account) = ledger.store(node.store) else { continue };
        for (region, log) in &account.log.durable().regions {
            let Some(peer) = log.lifecycle.and_then(|lifecycle| lifecycle.peer) else { continue };
            let known = regions.iter().chain(world.system_region()).find(|known| known.id == *region);
            if known.is_none_or(|known| known.peer(peer).is_none()) {
                return Some(format!("store {} still has peer {peer} of region {region}", node.store));
            }
        }
    }
    None
}

/// Where ranges, ordered by their starts, do not cover every key once.
fn gap_of<'a>(ranges: impl Iterator<Item = &'a KeyRange>) -> Option<String> {
    let mut end = Some(bytes::Bytes::new());
    for range in ranges {
        if end.as_ref() != Some(&range.start) {
            return Some(format!("at {range}"));
        }
        end = (!range.end.is_empty()).then(|| range.end.clone());
    }
    end.map(|end| format!("behind {}", end.escape_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::hosted_tasks;
    use crate::{WayIn, calm};

    #[test]
    fn a_cluster_has_not_settled_while_a_store_is_about_to_stop() {
        let _guard = runtime::clock::simulate();
        let mut simulation = calm::settled(calm::shape(1), WayIn::Init);
        let store = simulation.world.nodes[0].store;
        assert_eq!(hosted_tasks::stop_in_order(&mut simulation.world, 0), Ok(()));
        assert_eq!(what_is_open(&mut simulation), Ok(Some(format!("store {store} is about to stop"))));
    }

    #[test]
    fn gaps_and_overlaps_are_seen() {
        let gap = |ranges: &[(&'static str, &'static str)]| {
            let ranges: Vec<KeyRange> = ranges.iter().map(|(start, end)| KeyRange::new(*start, *end)).collect();
            gap_of(ranges.iter())
        };
        assert_eq!(gap(&[("", "")]), None);
        assert_eq!(gap(&[("", "k"), ("k", "")]), None);
        for wrong in [&[("", "k")][..], &[("a", "")], &[("", "k"), ("l", "")], &[("", "l"), ("k", "")], &[]] {
            assert!(gap(wrong).is_some(), "{wrong:?}");
        }
    }

    #[test]
    fn a_cluster_has_not_settled_while_an_apply_poller_rests_beyond_the_heal() -> Result<(), Wrong> {
        let _guard = runtime::clock::simulate();
        let mut simulation = calm::settled(calm::shape(1), WayIn::Init);
        let rest = Duration::from_secs(30);
        let end = simulation.world.now + rest;
        crate::faults::rest_apply(&mut simulation.world, 0, rest);
        // The coordinator writes every few seconds, so the store gets work, and plans it for the end of its rest.
        simulation.pass(rest / 3)?;
        simulation.heal();
        settle(&mut simulation)?;
        assert!(simulation.world.now + LOOK_INTERVAL >= end);
        Ok(())
    }

    #[test]
    fn a_cluster_has_not_settled_while_a_clock_is_ahead() -> Result<(), Wrong> {
        let _guard = runtime::clock::simulate();
        let mut simulation = calm::settled(calm::shape(1), WayIn::Init);
        let began = simulation.world.now;
        simulation.world.nodes[0].cell.clock.pass(Duration::from_secs(8));
        settle(&mut simulation)?;
        assert!(simulation.world.now.since(began) > Duration::from_secs(7));
        Ok(())
    }
}
