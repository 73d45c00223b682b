//! Tests of garbage collection: the resolution of old locks, *barriers* (service GC safe points), and the deletion of
//! old versions (T18 to T20).

use mvcc::Request;

use super::world::{Fate, SECOND, World};
use crate::{Error, GcConfig, Protocol};

fn world() -> World {
    World::with(&["b"], GcConfig { life_time: SECOND, walks: true, ..Default::default() })
}

fn gc_requests(world: &World) -> usize {
    world.count(|request| matches!(request, Request::Gc(_)))
}

#[test]
fn old_versions_go_also_across_a_split_and_then_gc_ends() {
    let mut world = world();
    for _ in 0..700 {
        world.put(&["c", "d"], "1");
    }
    world.shared.split("d");
    world.pass(3 * SECOND);
    assert_eq!(world.mvcc.metrics().swept_keys.get(), 2 * 699);
    let before = gc_requests(&world);
    let status = world.tasks.gc_status();
    assert!(
        status.age.is_some_and(|age| age >= SECOND && age < 3 * SECOND) && status.last_walk.is_some(),
        "{status:?}"
    );
    world.pass(20 * SECOND);
    assert_eq!((gc_requests(&world), world.data().as_str()), (before, "c=1 d=1"));
}

#[test]
fn old_locks_are_resolved_before_their_primary_is_collected() {
    let mut world = world();
    world.rule(|request| match request {
        Request::Commit(request) if request.keys[0] == "b" => Fate::Refuse,
        _ => Fate::Serve,
    });
    let txn = world.begin(Protocol::TwoPhase);
    txn.put("a", "1");
    txn.put("b", "1");
    world.run(txn.commit()).unwrap();
    world.put(&["a"], "2");
    world.pass(4 * SECOND);
    assert_eq!((world.mvcc.metrics().swept_keys.get(), world.data().as_str()), (1, "a=2 b=1"));
}

#[test]
fn a_transaction_holds_the_safe_point_while_it_reads() {
    let mut world = world();
    world.put(&["a"], "1");
    let txn = world.begin(Protocol::OnePhase);
    let idle = world.begin(Protocol::OnePhase);
    world.put(&["a"], "2");
    for _ in 0..12 {
        assert_eq!(world.run(txn.get("a")), Ok(Some("1".into())));
        world.pass(SECOND * 3 / 4);
    }
    assert!(world.tasks.gc_status().trouble.unwrap().contains("a barrier holds the safe point"));
    world.pass(4 * SECOND);
    assert!(matches!(world.run(idle.get("a")), Err(Error::Aborted { .. })));
    assert_eq!(world.tasks.gc_status().trouble, None);
}

#[test]
fn a_region_that_stops_the_resolution_of_locks_shows_in_the_status() {
    let mut world = world();
    world.pass(SECOND);
    world.rule(|_| Fate::Refuse);
    world.pass(25 * SECOND);
    let error = world.tasks.gc_status().trouble.unwrap();
    assert!(
        error.starts_with("the resolve-locks pass that advances the safe point has stopped")
            && error.contains("no quorum")
    );
    assert!(world.mvcc.metrics().safe_point_age.get() >= 25);
    world.rule(|_| Fate::Serve);
    world.pass(2 * SECOND);
    assert_eq!(world.tasks.gc_status().trouble, None);
}

#[test]
fn a_restart_ends_no_reader_that_reads_once_in_each_life_time() {
    let life_time = 20 * SECOND;
    let config = || GcConfig { life_time, walks: true, ..Default::default() };
    // The cases vary when the reader first reads, and when the store restarts: right after a read, or after its
    // periodic poll of the safe points has noticed that read.
    for (first, restart_after, pause) in [(0, 1, 0), (0, 3, 0), (0, 3, 9), (5, 0, 3)] {
        let mut world = World::with(&[], config());
        world.put(&["a"], "1");
        let reader = world.begin(Protocol::OnePhase).start_ts().unwrap();
        world.put(&["a"], "2");
        world.pass(first * SECOND);
        for read in 0..6 {
            let snapshot = world.client.snapshot(reader);
            assert_eq!(world.run(snapshot.get("a")), Ok(Some("1".into())), "read {read} of {first}, {restart_after}");
            world.pass(pause * SECOND);
            if read == restart_after {
                world.restart(config());
            }
            // A short transaction makes the store set a barrier. Then an application advances the safe points as far as
            // the life time allows.
            world.data();
            world.pass((19 - pause) * SECOND);
            let client = world.client.clone();
            world.run(async { client.collect(client.timestamp().await?.minus(life_time)).await }).unwrap();
        }
        world.pass(4 * life_time);
        assert_eq!(world.mvcc.metrics().swept_keys.get(), 1, "no barrier stays");
    }
}

#[test]
fn gc_passes_that_fail_again_and_again_show_while_the_safe_point_moves() {
    let mut world = world();
    world.put(&["a"], "1");
    world.put(&["a"], "2");
    world.rule(|request| match request {
        Request::Gc(gc) if gc.start_row.is_empty() => Fate::TooLarge,
        _ => Fate::Serve,
    });
    world.put(&["c"], "1");
    world.put(&["c"], "2");
    world.pass(5 * SECOND);
    assert!(world.tasks.last_gc_error().unwrap().contains("GC passes of region 1 have failed"));
    assert_eq!(world.mvcc.metrics().swept_keys.get(), 1, "the other region is collected");
    world.rule(|_| Fate::Serve);
    world.pass(SECOND);
    assert_eq!((world.tasks.last_gc_error(), world.mvcc.metrics().swept_keys.get()), (None, 2));
}
