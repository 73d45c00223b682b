//! The profile `static`: embedded members. They begin without a coordinator, and in some runs ask for `replicas`.
//!
//! Each process opens a [`node::StaticNode`], as `raftyard::Store::open` does. So production's code decides about first
//! starts and introductions (D14), takes ids from the counter in the first region, and retries and forwards the
//! clients' requests.
//!
//! Reading order: `admin` (the person who splits regions and replaces members), `growth` (his work with `replicas`).
//! The members themselves are in `node::member`, `world::static_cluster` and `process::members`.

pub(crate) mod admin;
pub(crate) mod growth;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::chance::Dice;
use crate::node::member::programs::Members;
use crate::node::member::{Executors, Processes};
use crate::world::World;
use crate::world::growth::Growth;
use crate::world::happening::Happening;
use crate::world::static_cluster::{self, StaticCluster};

/// Makes the stores members of a static cluster, before anything has happened. The coordinator's machine stays off.
pub(crate) fn make_static(world: &mut World, mut dice: Dice, growth: Option<Growth>, members: Option<Members>) {
    let home = world.home();
    let processes = Processes::default();
    world.nodes[home].is_in_service = false;
    world.moves_are_over = false;
    let (timeout, programs) = members.map(|members| (members.timeout, members.programs)).unzip();
    world.guests = Box::new(Executors::new(processes.clone(), programs.clone()));
    world.admit_guests();
    world.static_cluster = Some(StaticCluster {
        processes,
        timeout: timeout.unwrap_or_else(|| dice.millis(300, 1900)),
        members: static_cluster::first_members(world).collect(),
        begun: BTreeSet::new(),
        replacement: None,
        splits_by_hand: dice.one_in(2) && programs.is_none(),
        growth,
        programs,
        dice,
    });
}

/// Starts the first members, in any order.
pub(crate) fn found_static(world: &mut World) {
    for at in 0..world.shape.stores {
        let after = world.dice.millis(0, 500);
        world.plan_start(after, at);
    }
    world.plan(Duration::ZERO, Happening::Administer);
    if world.cluster().growth.is_some() {
        world.plan(Duration::ZERO, Happening::Oversee);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::phases;
    use crate::run::prepare;
    use crate::setup::Settings;
    use crate::setup::profile::Profile;
    use types::StoreId;

    #[test]
    fn members_split_merge_restart_and_are_replaced() {
        let _guard = runtime::clock::simulate();
        let mut seen = [false; 4];
        for seed in 0..20 {
            let settings = Settings { regions: 6, steps: 40_000, ..Settings::new(seed, Profile::Static) };
            let mut simulation = prepare(&settings);
            // Then each split is one by size.
            simulation.world.cluster().splits_by_hand = false;
            phases::run_all(&mut simulation, &settings).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));

            assert_eq!(
                simulation.world.nodes[simulation.world.home()].cell.begin_life().number,
                1,
                "a coordinator has run"
            );
            let ledger = simulation.world.stores_watch.ledger();
            let has_split = ledger.regions().count() > settings.regions;
            let has_merged = ledger.regions().any(|(_, region)| region.has_ended);
            let has_restarted =
                simulation.world.nodes.iter().filter_map(|node| node.life()).any(|life| life.number > 1);
            let first: Vec<StoreId> = static_cluster::first_members(&simulation.world).collect();
            let regions = simulation.world.led_regions();
            let has_replaced =
                regions.iter().all(|region| region.peers.iter().any(|peer| !first.contains(&peer.store_id)));
            let now = [has_split, has_merged, has_restarted, has_replaced];
            seen = std::array::from_fn(|kind| seen[kind] || now[kind]);
            if seen == [true; 4] {
                return;
            }
        }
        panic!("split, merged, restarted, replaced: {seen:?}");
    }
}
