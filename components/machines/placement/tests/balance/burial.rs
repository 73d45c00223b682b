//! When a leaving store counts as empty (C11).

use placement::{AdminRequest, PlacementConfig, Scheduler};
use types::KeyRange;

use super::World;

/// One region with all keys on stores 1 to 3, and an empty store 4.
fn world() -> World {
    let mut world = World::new(PlacementConfig::default(), 4, 1);
    world.bench.descriptor_mut(1).range = KeyRange::all();
    world.pause(&Scheduler::ALL);
    world.run(1);
    world
}

fn is_empty(world: &World, store: u64) -> bool {
    world.bench.placement.is_empty(world.bench.now, store.into())
}

#[test]
fn a_store_is_empty_when_it_counts_no_peer_and_no_report_names_it() {
    let mut world = world();
    assert!(is_empty(&world, 4) && !is_empty(&world, 3));
    world.store_mut(4).region_count = 1;
    world.bench.leave(4, &[]);
    world.run(60);
    assert!(!is_empty(&world, 4), "it is connected, and has a peer to delete");
}

#[test]
fn a_silent_store_that_was_to_get_a_peer_waits_for_new_reports() {
    let mut world = world();
    world.bench.admin_request(1, &AdminRequest::MovePeer { from: 1.into(), to: 4.into() }).unwrap();
    world.silent.insert(4);
    world.bench.pass(std::time::Duration::from_secs(30));
    world.bench.leave(4, &[]);
    assert!(world.bench.placement.is_vacant(4.into()), "the operator has ended, but its command may have arrived");
    assert!(!is_empty(&world, 4));
    world.report(1.into());
    assert!(is_empty(&world, 4));
}
