//! Scenes of the system region and its coordinator (C1, C4 to C6, C9, C11, C13).

use std::time::Duration;

use engine::Reserve;
use types::StoreId;

use super::hosts::SILENCE;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::chance::Dice;
use crate::clients::at_members;
use crate::faults::directives::Directive;
use crate::faults::{self, Fault, hosted};
use crate::phases::{LIVENESS_BOUND, founding, settle};
use crate::profiles::static_mode;
use crate::world::growth::Growth;

/// A coordinator leads for so long before it hands over by itself (C6).
const FIRST_LEAD: Duration = Duration::from_secs(10);

/// The leader hears no other store, and hands over. Clients ask its successor, and then the old leader.
pub(super) fn a_deposed_coordinator_is_asked(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    stage.advance_at(0)?;
    // The other voters must have the whole log, because the leader hears no later acknowledgement.
    stage.pass(MOMENT)?;
    let lasts = Duration::from_secs(5);
    faults::carry_out(
        &mut stage.simulation.world,
        Fault::CutOff { node: 0, from_all: false, incoming: true, outgoing: false, lasts },
    )?;
    stage.host_at(1)?;
    stage.advance_at(1)?;
    // Both questions must arrive before the old leader misses its quorum.
    stage.simulation.world.hosting.entrance = Some(0);
    let _points = stage.spawn(stage.parts.oracle.safe_points())?;
    stage.timestamp_at(0).map(drop)
}

/// A store loses the leadership and gets it back, while the tasks of its coordinator have no turn.
pub(super) fn a_coordinator_misses_a_term(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    stage.advance_at(0)?;
    hosted::rest_tasks(&mut stage.simulation.world, 0, Duration::from_secs(3));
    stage.host_at(1)?;
    stage.advance_at(1)?;
    hosted::transfer_coordinator(&mut stage.simulation.world, 0)?;
    stage.until("the first store has a lease again", |simulation| {
        let store = simulation.world.nodes[0].running().map(|running| running.stepper.handle());
        store.zip(simulation.world.hosting.region).is_some_and(|(store, region)| store.lease(region).is_some())
    })?;
    stage.timestamp_at(0).map(drop)
}

/// The programs of two embedded members take timestamps in turn.
pub(super) fn members_take_timestamps(stage: &mut StagedCluster<'_>) -> Played {
    static_mode::make_static(&mut stage.simulation.world, Dice::fork(0, "static", 0), Some(Growth::by_hand(3)), None);
    static_mode::found_static(&mut stage.simulation.world);
    founding::await_coordinator(stage.simulation, LIVENESS_BOUND)?;
    let oracles =
        [1, 2].map(|node| (node, at_members::oracle_of(&mut stage.simulation.world, node).expect("the member runs")));
    for (node, oracle) in oracles.iter().cycle().take(3) {
        let mut answer = at_members::ask_oracle(&mut stage.simulation.world, *node, &**oracle)?;
        stage.until("a member gets a timestamp", |_| matches!(answer.try_recv(), Ok(Some(_))))?;
        stage.pass(MOMENT)?;
    }
    Ok(())
}

/// A store whose clock is a year ahead becomes the leader.
pub(super) fn a_wrong_clock_is_elected(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    hosted::set_clock_off(&mut stage.simulation.world, 1, true);
    stage.host_at(1)?;
    stage.timestamp().map(drop)
}

/// The leader's store applies nothing, so its coordinator cannot raise the bound of timestamps.
pub(super) fn apply_stalls_under_the_coordinator(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    stage.pass(FIRST_LEAD)?;
    faults::rest_apply(&mut stage.simulation.world, 0, FIRST_LEAD);
    // Longer than the bound lasts, and shorter than the store needs to call itself slow (B7).
    let end = stage.simulation.world.now + Duration::from_millis(3200);
    while stage.simulation.world.now < end {
        _ = stage.timestamp_at(0)?;
        stage.pass(MOMENT)?;
    }
    let timestamp = stage.timestamp_at(1)?;
    require(timestamp.is_ok(), "another store must give timestamps", timestamp)
}

/// All disks are full, and a new store comes to help.
pub(super) fn a_store_joins_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    const KEPT_BACK: u64 = 256 << 10;
    stage.simulation.world.shape.store.reserve = Reserve { percent: 100, max_bytes: KEPT_BACK };
    stage.open_hosted()?;

    stage.leave_free(KEPT_BACK * 3 / 4)?;
    stage.simulation.world.nodes[3].disk.set_capacity(u64::MAX);
    stage.join()
}

/// A voter's store looks for the region of a key right above the range of the system region.
pub(super) fn a_key_lies_behind_the_system_region(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    let found = stage.simulation.world.nodes[0].running().and_then(|running| running.stepper.handle().region_at(&[2]));
    let range = found.map(|view| view.descriptor.range.clone());
    require(range.as_ref().is_some_and(|range| range.contains(&[2])), "the store must find the key's region", range)
}

/// Three stores for the coordinator alone join, so every voter must move.
pub(super) fn the_coordinator_gets_its_own_stores(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    stage.simulation.world.hosting.exclusive.extend([4, 5, 6].map(StoreId));
    (0..3).try_for_each(|_| stage.join())?;
    stage.until("all voters have moved", |simulation| {
        simulation.world.system_region().is_some_and(|system| system.peers.iter().all(|peer| peer.store_id.0 > 3))
    })
}

/// A store with no peer but a voter of the system region dies, and is told to leave while the coordinator moves
/// nothing.
pub(super) fn a_silent_voter_is_removed(stage: &mut StagedCluster<'_>) -> Played {
    let store = StoreId(4);
    stage.open_hosted()?;
    stage.simulation.world.hosting.exclusive.insert(store);
    stage.join()?;
    stage.until("the new store has a voter", |simulation| {
        simulation
            .world
            .system_region()
            .is_some_and(|system| system.peers.len() == 3 && system.peer_on(store).is_some())
    })?;
    settle::configure(&mut stage.simulation.world, &[("schedule.halt-scheduling", "true")])?;
    stage.pass(MOMENT)?;
    stage.turn_off(3);
    stage.simulation.directives.order(Directive::RemoveStore(store));
    stage.pass(SILENCE + Duration::from_secs(2))
}
