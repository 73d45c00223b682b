//! Scenes of a damaged store that is replaced (H5). The checker of each permit is in `world::rebuilds`.

use std::time::Duration;

use engine::memory::TableFault;
use engine::{Damage, DamageKind, Disk};
use metadata::{Change, Reply};
use mvcc::key;
use placement::Scheduler;
use types::{KeyRange, PeerRole, StoreId};

use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::directives::Directive;
use crate::simulation::Simulation;
use crate::world::{World, rebuilds};

/// The longest wait for a step of a repair.
const BOUND: Duration = Duration::from_secs(120);

/// After so long no proof counts any more.
const STALE: Duration = Duration::from_secs(7);

/// The damaged node in most scenes, and the node that stands for its new store.
const DAMAGED: usize = 2;
const SUCCESSOR: usize = 3;

/// The steps of that node's rebuild, each with the node that its server is then.
type Step = (&'static str, usize, fn(&World) -> bool);
const STEPS: [Step; 6] = [
    ("the coordinator knows of the damage", DAMAGED, |world| state(world, DAMAGED).is_some()),
    ("the permit is given", DAMAGED, |world| state(world, DAMAGED) == Some("rebuilding")),
    ("the new store starts", SUCCESSOR, |world| !world.nodes[SUCCESSOR].is_down()),
    ("the new store runs", SUCCESSOR, |world| world.nodes[SUCCESSOR].running().is_some()),
    ("a copy begins", SUCCESSOR, |world| peers(world, SUCCESSOR) > 0),
    ("the old store has no peer", SUCCESSOR, |world| peers(world, DAMAGED) == 0),
];

fn state(world: &World, node: usize) -> Option<&'static str> {
    let store = world.nodes[node].store;
    world.ask_coordinator(move |view| Some(view.repair(store)?.state))?
}

/// The committed members on a node.
fn peers(world: &World, node: usize) -> usize {
    let regions = world.stores_watch.ledger().living_regions();
    regions.filter(|(_, truth)| truth.replay().descriptor.peer_on(world.nodes[node].store).is_some()).count()
}

/// Whether each region has three voters on running stores without damage, and no server keeps old data.
fn is_whole(simulation: &Simulation) -> bool {
    let world = &simulation.world;
    let is_sound = |store: StoreId| {
        let node = &world.nodes[store.0 as usize - 1];
        node.running().is_some() && node.disk.damage().is_none()
    };
    let has_copies = world.stores_watch.ledger().living_regions().all(|(_, truth)| {
        let peers = &truth.replay().descriptor.peers;
        peers.len() == 3 && peers.iter().all(|peer| peer.role == PeerRole::Voter && is_sound(peer.store_id))
    });
    has_copies && world.rebuilds.set_aside.values().all(Vec::is_empty)
}

impl StagedCluster<'_> {
    /// Starts three servers that can rebuild, and writes to both regions.
    fn open_rebuilding(&mut self) -> Played {
        self.simulation.world.rebuilds.is_on = true;
        self.open_hosted()?;
        self.write_both()
    }

    fn write_both(&mut self) -> Played {
        self.put("first").and_then(|()| self.put("second"))
    }

    /// A store gets the mark of unreadable files, and runs on.
    fn spoil(&mut self, node: usize) -> Played {
        let damage = Damage { kind: DamageKind::Unreadable, cause: "a checksum".to_owned() };
        rebuilds::mark(&mut self.simulation.world, node, &damage);
        self.restart(node)
    }

    fn await_world(&mut self, what: &str, is_so: impl Fn(&World) -> bool) -> Played {
        self.simulation.until(BOUND, what, |simulation| is_so(&simulation.world))
    }

    fn end_whole(&mut self) -> Played {
        self.simulation.until(BOUND, "three whole copies", |simulation| is_whole(simulation))?;
        self.write_both()
    }
}

/// The store that leads the coordinator and a region is damaged. The other stores have been scrubbed before.
pub(super) fn a_damaged_leader_is_rebuilt(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    for node in [1, 2] {
        stage.simulation.world.run(node, true, |running, _| running.stepper.handle().scrub_within(Duration::ZERO))?;
        stage.await_world("a scrub ends", |world| {
            world.nodes[node]
                .running()
                .is_some_and(|running| running.stepper.handle().soundness().scrubbed_ago.is_some())
        })?;
    }
    stage.lead("a", 0)?;
    stage.spoil(0)?;
    stage.end_whole()?;
    stage.await_world("the new store has its notice", |world| state(world, SUCCESSOR) == Some("rebuilt"))
}

/// The store that leads the coordinator is damaged while all schedulers are paused.
pub(super) fn a_rebuild_goes_on_during_a_pause(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    for scheduler in Scheduler::ALL {
        stage.simulation.directives.order(Directive::Pause(scheduler, None));
    }
    stage
        .until("all schedulers are paused", |simulation| simulation.directives.paused.len() == Scheduler::ALL.len())?;
    stage.spoil(DAMAGED)?;
    stage.host_at(DAMAGED)?;
    stage.end_whole()
}

/// A fourth store is there, so no server sets data aside.
pub(super) fn a_damaged_store_has_a_spare(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    stage.join()?;
    stage.settle()?;
    stage.spoil(DAMAGED)?;
    stage.end_whole()?;
    let loss = stage.simulation.world.nodes[DAMAGED].loss;
    require(loss.is_none(), "the store must only be drained", loss)
}

/// A store has a bad sector, and a fourth store is there. Nothing moves in the first minutes, but an order is taken.
pub(super) fn a_bad_sector_beside_a_spare_waits_for_an_order(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    let world = &mut stage.simulation.world;
    let keys = KeyRange::new(key::encode(b"w"), key::encode(b"y"));
    world.nodes[DAMAGED].disk.set_bad_table(Some((keys, TableFault::BadSector)));
    rebuilds::note_damage(world, DAMAGED);
    world.run(DAMAGED, true, |running, _| running.stepper.handle().scrub_within(Duration::ZERO))?;
    stage.join()?;
    stage.pass(3 * STALE)?;
    let found = state(&stage.simulation.world, DAMAGED);
    require(found == Some("suspected"), "a suspicion must begin no repair", found)?;
    let order = Change::RebuildStore { store: stage.simulation.world.nodes[DAMAGED].store, reply: Reply::new(drop) };
    stage.simulation.world.tell_operator(|coordinator| coordinator.request(order))?;
    stage.await_world("the store is set aside", |world| world.nodes[DAMAGED].loss.is_some())?;
    stage.end_whole()
}

/// A store starts with the file `DAMAGED`, but all its files are whole. A fourth store is there.
pub(super) fn a_mark_without_damage_begins_no_repair(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    stage.join()?;
    stage.settle()?;
    let damage = Damage { kind: DamageKind::Unreadable, cause: "a missing file".to_owned() };
    stage.simulation.world.nodes[DAMAGED].disk.mark_damaged(&damage).map_err(|error| error.to_string())?;
    stage.restart(DAMAGED)?;
    stage.pass(3 * STALE)?;
    let world = &stage.simulation.world;
    let found = (state(world, DAMAGED), world.nodes[DAMAGED].disk.damage(), peers(world, DAMAGED) > 0);
    require(found == (None, None, true), "the store must heal, and keep its replicas", found)
}

/// A store whose disk has gone back never opens again, and only asks for the permit.
pub(super) fn a_shut_store_is_rebuilt(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    let world = &stage.simulation.world;
    let ident = world.nodes[DAMAGED].running().ok_or("scene: the store does not run")?.stepper.handle().ident();
    stage.turn_off(DAMAGED);
    let damage = Damage { kind: DamageKind::WentBack, cause: "a lost tail".to_owned() };
    rebuilds::mark(&mut stage.simulation.world, DAMAGED, &damage);
    rebuilds::request_rebuild(&mut stage.simulation.world, DAMAGED, ident)?;
    stage.end_whole()
}

/// The server and the coordinator are killed at each step.
pub(super) fn a_rebuild_is_killed_at_each_step(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    stage.spoil(DAMAGED)?;
    for (what, server, is_reached) in STEPS {
        stage.await_world(what, is_reached)?;
        // The write of the step is durable by then, or under way.
        stage.pass(MOMENT / 8)?;
        let coordinator = stage.simulation.world.coordinator_node();
        stage.restart(server)?;
        stage.restart(coordinator)?;
    }
    stage.end_whole()
}

/// At each step the server pauses, and a second store goes off. While the damaged store runs, the cluster needs it.
pub(super) fn a_second_store_is_lost_at_each_step(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    stage.spoil(DAMAGED)?;
    for (what, server, is_reached) in STEPS {
        stage.await_world(what, is_reached)?;
        stage.turn_off(server);
        stage.pass(MOMENT)?;
        stage.turn_off(1);
        stage.pass(STALE)?;
        stage.turn_on(server)?;
        stage.pass(STALE)?;
        if server == DAMAGED {
            stage.write_both()?;
        }
        stage.turn_on(1)?;
    }
    stage.end_whole()
}

/// Two stores are damaged. Nothing happens until a person orders both rebuilds at once.
pub(super) fn two_stores_are_damaged(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    stage.spoil(1)?;
    stage.spoil(2)?;
    stage.pass(STALE)?;
    let states = [1, 2].map(|node| state(&stage.simulation.world, node));
    require(states == [Some("needs-operator"); 2], "both stores must wait for a person", states)?;
    stage.simulation.world.rebuilds.is_ordered = true;
    for store in [2, 3].map(StoreId) {
        let order = Change::RebuildStore { store, reply: Reply::new(drop) };
        stage.simulation.world.tell_operator(|coordinator| coordinator.request(order))?;
    }
    stage.end_whole()
}

/// All three stores are damaged. A new server takes the replicas of one, and a person then orders two rebuilds.
pub(super) fn three_stores_are_damaged(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    let damage = Damage { kind: DamageKind::Unreadable, cause: "a checksum".to_owned() };
    (0..3).for_each(|node| rebuilds::mark(&mut stage.simulation.world, node, &damage));
    (0..3).try_for_each(|node| stage.restart(node))?;
    stage.await_world("all stores wait for a person", |world| {
        (0..3).all(|node| state(world, node) == Some("needs-operator"))
    })?;
    stage.join()?;
    let waiting = |world: &World| -> Vec<StoreId> {
        let nodes = (0..3).filter(|node| state(world, *node) == Some("needs-operator"));
        nodes.map(|node| world.nodes[node].store).collect()
    };
    stage.await_world("one store is drained", |world| {
        (0..3).any(|node| state(world, node) == Some("drained")) && waiting(world).len() == 2
    })?;
    stage.simulation.world.rebuilds.is_ordered = true;
    for store in waiting(&stage.simulation.world) {
        let order = Change::RebuildStore { store, reply: Reply::new(drop) };
        stage.simulation.world.tell_operator(|coordinator| coordinator.request(order))?;
    }
    stage.end_whole()
}

/// A second store has a bad table that no one has read. The scrub for the permit finds it.
pub(super) fn the_scrub_for_a_permit_finds_damage(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    stage.lead("second", 0)?;
    stage.put("x")?;
    let keys = KeyRange::new(key::encode(b"w"), key::encode(b"y"));
    stage.simulation.world.nodes[1].disk.set_bad_table(Some((keys, TableFault::Corruption)));
    stage.spoil(DAMAGED)?;
    stage.await_world("both stores wait for a person", |world| {
        [1, DAMAGED].iter().all(|node| state(world, *node) == Some("needs-operator"))
    })
}

/// A second store runs and is scrubbed, but its replica of one region gets no entries.
pub(super) fn a_replica_lags_beside_a_damaged_store(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_rebuilding()?;
    stage.lead("first", 0)?;
    let region = stage.leader(b"first")?.1.descriptor.id;
    stage.simulation.world.unheard = Some((region, StoreId(2)));
    stage.put("first")?;
    stage.spoil(DAMAGED)?;
    stage.pass(3 * STALE)?;
    let found = state(&stage.simulation.world, DAMAGED);
    require(found == Some("waiting"), "the region needs the damaged store", found)?;
    stage.put("first")?;
    stage.simulation.world.unheard = None;
    stage.end_whole()
}
