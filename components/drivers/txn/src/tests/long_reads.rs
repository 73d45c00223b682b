//! Tests that the timestamp of a backup is protected from GC by a *barrier* (a service GC safe point), and that a
//! backup notices range deletes (K9, K10).

use types::{KeyRange, Timestamp};

use super::world::{SECOND, World};
use crate::{Error, GcConfig, LongRead};

fn begin() -> (World, LongRead) {
    let mut world = World::with(&["b", "m"], GcConfig { life_time: 4 * SECOND, walks: true, ..Default::default() });
    world.put(&["a", "c", "x"], "1");
    let client = world.client.clone();
    let read = world.run(LongRead::begin(&client)).unwrap();
    (world, read)
}

fn safe_point(world: &World) -> Timestamp {
    world.shared.safe_points.lock().txn
}

#[test]
fn the_barrier_stays_without_reads_and_goes_at_the_end() {
    for is_dropped in [false, true] {
        let (mut world, read) = begin();
        let at = read.timestamp();
        world.pass(90 * SECOND);
        assert!(safe_point(&world) <= at);
        if is_dropped {
            drop(read)
        } else {
            world.run(read.end())
        }
        world.pass(2 * SECOND);
        assert!(safe_point(&world) > at);
    }
}

#[test]
fn the_barrier_of_a_dead_process_expires() {
    let mut world = World::with(&[], GcConfig { life_time: 4 * SECOND, walks: true, ..Default::default() });
    let client = world.client.clone();
    let read = world.run(LongRead::begin(&client)).unwrap();
    // The task that renews the barrier has not run yet, and never does.
    world.shared.forget_new_tasks();
    world.pass(55 * SECOND);
    assert!(safe_point(&world) <= read.timestamp());
    world.pass(10 * SECOND);
    assert!(safe_point(&world) > read.timestamp());
}

#[test]
fn a_read_at_an_old_timestamp_has_a_short_barrier_of_its_own() {
    let mut world = World::with(&[], GcConfig { life_time: 4 * SECOND, walks: true, ..Default::default() });
    let client = world.client.clone();
    let backup = world.run(LongRead::resumable(&client, None)).unwrap().unwrap();
    let at = backup.timestamp();
    world.pass(200 * SECOND);
    world.run(backup.leave());
    let read = world.run(LongRead::at(&client, at)).unwrap().unwrap();
    world.run(read.end());
    world.pass(170 * SECOND);
    assert!(safe_point(&world) <= at, "the barrier of the interrupted backup stays");

    let read = world.run(LongRead::at(&client, at)).unwrap().unwrap();
    world.pass(60 * SECOND);
    assert!(safe_point(&world) <= at, "the read keeps its versions after the backup's barrier has expired");
    world.run(read.leave());
    world.pass(2 * SECOND);
    assert!(world.run(LongRead::at(&client, at)).unwrap().is_none());
}

#[test]
fn only_a_later_range_delete_that_removes_keys_of_the_range_is_noticed() {
    let (mut world, read) = begin();
    let client = world.client.clone();
    world.run(read.check_range_deletes(KeyRange::all())).unwrap();
    world.run(client.destroy_range(KeyRange::new("d", "e"))).unwrap();
    world.run(read.check_range_deletes(KeyRange::all())).unwrap();

    // The split begins a new tenure (a new leadership of the range), so the delete is the first request that this
    // tenure sees.
    world.shared.split("w");
    world.run(client.destroy_range(KeyRange::new("x", "y"))).unwrap();
    world.run(read.check_range_deletes(KeyRange::new("", "x"))).unwrap();
    let noticed = world.run(read.check_range_deletes(KeyRange::all()));
    assert!(matches!(&noticed, Err(Error::Aborted { reason }) if reason.contains("range delete")), "{noticed:?}");
    assert_eq!(world.run(client.snapshot(read.timestamp()).scan(KeyRange::all(), 9)).unwrap().len(), 2);

    let later = world.run(LongRead::begin(&client)).unwrap();
    world.run(later.check_range_deletes(KeyRange::all())).unwrap();
}

#[test]
fn an_interrupted_read_keeps_its_timestamp_for_as_long_as_it_has_lasted() {
    for (pause, may_go_on) in [(150 * SECOND, true), (250 * SECOND, false)] {
        let mut world = World::with(&[], GcConfig { life_time: 4 * SECOND, walks: true, ..Default::default() });
        let client = world.client.clone();
        let read = world.run(LongRead::resumable(&client, None)).unwrap().unwrap();
        let at = read.timestamp();
        world.pass(200 * SECOND);
        world.run(read.leave());
        world.pass(pause);
        let resumed = world.run(LongRead::resumable(&client, Some(at))).unwrap();
        assert_eq!(resumed.as_ref().map(LongRead::timestamp), may_go_on.then_some(at));
        world.pass(10 * SECOND);
        assert_eq!(safe_point(&world) <= at, may_go_on);
        // Ending the resumed read also removes the barrier that the first run has set.
        resumed.into_iter().for_each(|read| world.run(read.end()));
        world.pass(2 * SECOND);
        assert!(safe_point(&world) > at);
    }
}
