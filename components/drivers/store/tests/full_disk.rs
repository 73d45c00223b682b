//! Disks that fill up: stores stop growing in time, and go on with all else.

use engine::{Disk, Reserve};
use store::{Stepper, StoreConfig, StoreState};
use types::{ColumnFamily, CommandOutput, Instant, KeyRange, RequestError, StoreId, WriteResult};

use crate::support::{Answer, Cluster, SECOND};

/// A disk that some hundred values fill.
const CAPACITY: u64 = 1 << 20;

fn config() -> StoreConfig {
    let mut config = StoreConfig {
        reserve: Reserve { percent: 25, ..Reserve::default() },
        // What waits in memory must fit into what is kept back.
        max_unflushed_log_bytes: 32 << 10,
        ..StoreConfig::default()
    };
    config.region.compact_entries = 32;
    config.region.newcomer_ticks = 60;
    config
}

/// Three stores whose region the first of them leads, and the disks of some are small.
fn cluster(stores: u64, small: &[usize]) -> Cluster {
    cluster_with(config(), stores, small)
}

fn cluster_with(config: StoreConfig, stores: u64, small: &[usize]) -> Cluster {
    let mut cluster = Cluster::with_config(stores, 1, config);
    for at in small {
        cluster.nodes[*at].disk.set_capacity(CAPACITY);
    }
    cluster.elect_all();
    let (region, leader) = (cluster.regions[0].id, cluster.leader(cluster.regions[0].id).unwrap());
    if leader != 0 {
        cluster.handle(leader).transfer_leader(region, StoreId(1), types::Responder::new(|_| {}));
    }
    cluster.tick_until("the first store to lead", |cluster| cluster.leader(region) == Some(0));
    pass(&mut cluster, 1);
    cluster
}

/// Lets so many seconds pass, with the upkeep of each store.
fn pass(cluster: &mut Cluster, seconds: u32) {
    for _ in 0..seconds {
        (0..(SECOND.as_millis() / cluster.config.tick.as_millis())).for_each(|_| cluster.tick());
        run_upkeep(cluster);
    }
}

fn run_upkeep(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().filter_map(|node| node.stepper.as_mut()).for_each(Stepper::run_upkeep);
    cluster.settle();
}

fn put(cluster: &mut Cluster, number: usize) -> WriteResult {
    let answer = cluster.put(0, &format!("key{number:05}"), &"v".repeat(4 << 10));
    cluster.settle();
    run_upkeep(cluster);
    let answer = answer.lock().unwrap().take();
    answer.expect("a settled cluster answers")
}

/// Writes until the region takes no more; how many values it took, and why not the next.
fn fill(cluster: &mut Cluster) -> (usize, RequestError) {
    for number in 0..1000 {
        if let Err(error) = put(cluster, number) {
            return (number, error);
        }
    }
    panic!("the disk is endless")
}

fn delete_all(cluster: &mut Cluster) -> WriteResult {
    let all = apply::build::delete_range(ColumnFamily::Default, KeyRange::new("key", "kez"));
    let answer = cluster.write(0, "key00000", apply::build::batch(vec![all]));
    cluster.settle();
    let answer = answer.lock().unwrap().take();
    answer.expect("a settled cluster answers")
}

fn all_run(cluster: &Cluster) {
    let failures = cluster.failures.lock().unwrap();
    assert!(failures.is_empty(), "{failures:?}");
    assert!((0..cluster.nodes.len()).all(|at| cluster.handle(at).state() == StoreState::Serving));
}

#[test]
fn a_full_store_refuses_what_grows_and_takes_deletes() {
    let mut cluster = cluster(1, &[0]);
    let (taken, error) = fill(&mut cluster);
    assert!(matches!(&error, RequestError::DiskFull { stores, .. } if stores[..] == [StoreId(1)]), "{error}");
    assert!(taken > 20, "only {taken} values were taken");
    assert!(cluster.handle(0).disk().is_full);
    let delete = apply::build::delete(ColumnFamily::Default, "key00000");
    let answer = cluster.write(0, "key00000", apply::build::batch(vec![delete]));
    cluster.settle();
    assert_eq!(answer.lock().unwrap().take().unwrap(), Ok(CommandOutput::Written));
    assert_eq!(delete_all(&mut cluster), Ok(CommandOutput::Written));
    // What was deleted gives its space back by itself.
    pass(&mut cluster, 30);
    assert_eq!(put(&mut cluster, 0), Ok(CommandOutput::Written));
    all_run(&cluster);
}

/// Sends deletes that together have more bytes than a full disk has left.
fn send_deletes(cluster: &mut Cluster, deadline: Option<Instant>) -> Vec<Answer<WriteResult>> {
    let send = |number| {
        let key = format!("key{number:05}{}", "k".repeat(4_000));
        let delete = apply::build::delete(ColumnFamily::Default, key.clone());
        let answer = cluster.write_by(0, &key, apply::build::batch(vec![delete]), deadline);
        cluster.settle();
        answer
    };
    (0..40).map(send).collect()
}

fn answered(answers: &[Answer<WriteResult>]) -> Vec<WriteResult> {
    answers.iter().filter_map(|answer| answer.lock().unwrap().clone()).collect()
}

#[test]
fn deletes_in_a_row_wait_for_the_flushes_of_a_full_disk() {
    // The leader's own disk, and that of a follower which the quorum needs.
    for small in [0, 1] {
        let mut cluster = cluster(2, &[small]);
        cluster.network.carry_liveness(None);
        fill(&mut cluster);
        pass(&mut cluster, 2);
        let answers = send_deletes(&mut cluster, None);
        assert!((1..10).contains(&answered(&answers).len()), "{:?}", answered(&answers));
        pass(&mut cluster, 6);
        let (done, refused): (Vec<_>, Vec<_>) = answered(&answers).into_iter().partition(Result::is_ok);
        assert!(done.len() > 5 && done.len() + refused.len() == answers.len(), "{done:?}, {refused:?}");
        assert!(refused.iter().all(|error| matches!(error, Err(RequestError::ServerIsBusy { .. }))), "{refused:?}");
        all_run(&cluster);
    }
}

#[test]
fn a_write_that_waits_for_room_is_answered_before_its_deadline() {
    let mut cluster = cluster(1, &[0]);
    fill(&mut cluster);
    let deadline = cluster.handle(0).now() + SECOND;
    let answers = send_deletes(&mut cluster, Some(deadline));
    cluster.tick_until("all answers", |_| answered(&answers).len() == answers.len());
    assert!(cluster.handle(0).now() < deadline);
    assert!(matches!(answered(&answers).last(), Some(Err(RequestError::ServerIsBusy { .. }))));
}

#[test]
fn a_compaction_on_request_leaves_the_last_bytes_of_a_disk() {
    let mut cluster = cluster(1, &[0]);
    assert_eq!(cluster.handle(0).compact(&KeyRange::all()), Ok(()));
    fill(&mut cluster);
    let mut compact_with = |free: u64| {
        let disk = &cluster.nodes[0].disk;
        disk.set_capacity(disk.used_bytes() + disk.reserved() + free);
        run_upkeep(&mut cluster);
        cluster.handle(0).compact(&KeyRange::all())
    };
    assert_eq!(compact_with(40 << 10), Ok(()), "it goes by pieces");
    assert!(compact_with(2 << 10).unwrap_err().contains("too full"));
    cluster.nodes[0].disk.set_capacity(8 * CAPACITY);
    run_upkeep(&mut cluster);
    assert_eq!(cluster.handle(0).compact(&KeyRange::all()), Ok(()));
}

#[test]
fn a_store_starts_on_a_disk_without_a_free_byte() {
    let mut cluster = cluster(1, &[0]);
    fill(&mut cluster);
    // Others take the rest.
    let disk = cluster.nodes[0].disk.clone();
    assert!(disk.reserved() > 0);
    disk.set_capacity(disk.used_bytes() + disk.reserved());
    assert_eq!(disk.space().unwrap().available, 0);
    cluster.kill(0);
    disk.crash_at(engine::memory::CrashPoint::OLDEST);
    cluster.open(0).unwrap();
    cluster.elect_all();
    assert!(matches!(put(&mut cluster, 0), Err(RequestError::DiskFull { .. })));
    assert_eq!(delete_all(&mut cluster), Ok(CommandOutput::Written));
    pass(&mut cluster, 30);
    assert_eq!(put(&mut cluster, 0), Ok(CommandOutput::Written));
    assert!(disk.reserved() > 0, "the next start has nothing to begin with");
    all_run(&cluster);
}

#[test]
fn a_full_follower_holds_nobody_up_and_comes_back() {
    let mut cluster = cluster(3, &[2]);
    for number in 0..500 {
        assert_eq!(put(&mut cluster, number), Ok(CommandOutput::Written), "{number}");
        if number % 50 == 0 {
            pass(&mut cluster, 1);
        }
    }
    all_run(&cluster);
    let disk = cluster.handle(2).disk();
    assert!(disk.is_full && cluster.content(2).len() < 500, "{disk:?}");
    cluster.nodes[2].disk.set_capacity(1 << 30);
    pass(&mut cluster, 30);
    assert!(cluster.content(2) == cluster.content(0), "the store stays behind although it has free space");
}

#[test]
fn a_follower_with_a_full_disk_makes_space_scarce_at_its_leader() {
    let mut cluster = cluster(2, &[1]);
    cluster.network.carry_liveness(None);
    let region = cluster.regions[0].id;
    assert_eq!(cluster.handle(0).scarce_part(region), None);
    fill(&mut cluster);
    pass(&mut cluster, 1);
    assert!(cluster.handle(1).disk().is_full, "{:?}", cluster.handle(1).disk());
    assert_eq!(cluster.handle(0).scarce_part(region), Some(KeyRange::all()));
    cluster.nodes[1].disk.set_capacity(1 << 30);
    pass(&mut cluster, 3);
    assert_eq!(cluster.handle(0).scarce_part(region), None);
}

#[test]
fn a_follower_takes_only_what_fits_of_the_entries_that_it_has_missed() {
    for (was_full, backlog) in [(true, 0), (true, CAPACITY / 2), (false, 0)] {
        let mut cluster = cluster(3, &[2]);
        let disk = cluster.nodes[2].disk.clone();
        disk.set_compaction_bytes(backlog);
        // Either the leader withholds the entries, or they are lost.
        if !was_full {
            cluster.isolate(2);
        }
        (0..400).for_each(|number| assert_eq!(put(&mut cluster, number), Ok(CommandOutput::Written)));
        assert_eq!(cluster.handle(2).disk().is_full, was_full);
        let before = cluster.content(2).len();
        if was_full {
            // The members with free space are no majority now, so the leader withholds nothing.
            let second = &cluster.nodes[1].disk;
            second.set_capacity(second.used_bytes() + CAPACITY / 8);
        }
        cluster.heal();
        run_upkeep(&mut cluster);
        for _ in 0..100 {
            cluster.begin_tick();
            cluster.pass(1);
            // An engine in memory does not bound its memtable.
            cluster.handle(2).engines().state.flush().unwrap();
        }
        pass(&mut cluster, 3);
        all_run(&cluster);
        assert!((before + 1..400).contains(&cluster.content(2).len()), "{before}, {}", cluster.content(2).len());
        let available = disk.space().unwrap().available;
        assert!(available > backlog + CAPACITY / 64, "compactions and flushes have {available} bytes");

        assert_eq!(delete_all(&mut cluster), Ok(CommandOutput::Written));
        pass(&mut cluster, 60);
        disk.set_compaction_bytes(0);
        assert_eq!(put(&mut cluster, 0), Ok(CommandOutput::Written));
        pass(&mut cluster, 60);
        all_run(&cluster);
        assert!(cluster.content(2) == cluster.content(0), "the store stays behind");
    }
}

#[test]
fn a_follower_with_free_space_takes_entries_as_fast_as_it_writes_them() {
    let mut cluster = cluster(3, &[2]);
    // The follower is always some entries behind. Between two flushes it may take an eighth of its room.
    for round in 0..20 {
        if round % 4 == 0 {
            run_upkeep(&mut cluster);
        }
        cluster.stalled.insert(2);
        for number in 0..3 {
            cluster.put(0, &format!("key{round:02}{number}"), &"v".repeat(4 << 10));
            cluster.settle();
        }
        cluster.stalled.clear();
        cluster.settle();
    }
    assert!(!cluster.handle(2).disk().is_full);
    assert!(cluster.content(2).len() > 55, "{} values", cluster.content(2).len());
}

#[test]
fn entries_that_a_follower_leaves_use_none_of_its_space() {
    let mut config = config();
    // Each heartbeat makes the leader send another append, and one append is more than the follower takes in a second.
    (config.region.max_message_bytes, config.region.compact_entries) = (32 << 10, 100_000);
    let mut cluster = cluster_with(config, 3, &[2]);
    (0..500).for_each(|number| assert_eq!(put(&mut cluster, number), Ok(CommandOutput::Written)));
    let second = &cluster.nodes[1].disk;
    second.set_capacity(second.used_bytes() + CAPACITY / 8);
    pass(&mut cluster, 2);
    let before = cluster.content(2).len();
    pass(&mut cluster, 2);
    assert!(cluster.content(2).len() > before, "the follower stays at {before} values");
    all_run(&cluster);
}

#[test]
fn a_snapshot_needs_space_for_its_compaction_too() {
    let mut config = config();
    config.region.max_log_bytes = 64 << 10;
    let mut cluster = cluster_with(config, 3, &[2]);
    cluster.isolate(2);
    (0..130).for_each(|number| assert_eq!(put(&mut cluster, number), Ok(CommandOutput::Written)));
    cluster.heal();
    pass(&mut cluster, 3);
    assert!(cluster.handle(2).disk().available > 140 * (4 << 10), "the files alone would fit");
    assert!(cluster.content(2).is_empty());
    cluster.nodes[2].disk.set_capacity(2 * CAPACITY);
    pass(&mut cluster, 3);
    assert!(cluster.content(2) == cluster.content(0), "the store stays behind");
    all_run(&cluster);
}

#[test]
fn a_member_that_waits_for_a_snapshot_does_not_stand_in_for_a_full_one() {
    let mut config = config();
    config.region.max_log_bytes = 64 << 10;
    let mut cluster = cluster_with(config, 3, &[]);
    cluster.isolate(2);
    (0..100).for_each(|number| assert_eq!(put(&mut cluster, number), Ok(CommandOutput::Written)));
    pass(&mut cluster, 1);
    // The leader has space for writes, and none for a snapshot.
    for (at, free) in [(0, 300 << 10), (1, 100 << 10)] {
        let disk = &cluster.nodes[at].disk;
        disk.set_capacity(disk.used_bytes() + free);
    }
    // Both stores flush soon, and so free their logs. Other files take that space too.
    pass(&mut cluster, 3);
    for (at, free) in [(0, 240 << 10), (1, 40 << 10)] {
        let disk = &cluster.nodes[at].disk;
        disk.set_capacity(disk.used_bytes() + disk.reserved() + free);
    }
    cluster.heal();
    pass(&mut cluster, 3);
    let error = put(&mut cluster, 100).unwrap_err();
    assert!(matches!(&error, RequestError::DiskFull { stores, .. } if stores[..] == [StoreId(2)]), "{error}");
    assert!(cluster.content(2).is_empty());

    assert_eq!(delete_all(&mut cluster), Ok(CommandOutput::Written));
    pass(&mut cluster, 30);
    assert_eq!(put(&mut cluster, 0), Ok(CommandOutput::Written));
    pass(&mut cluster, 1);
    assert!(cluster.content(2) == cluster.content(0), "the store stays behind");
    all_run(&cluster);
}

#[test]
fn what_grows_is_refused_when_most_disks_are_full() {
    let mut cluster = cluster(3, &[1, 2]);
    let (_, error) = fill(&mut cluster);
    let RequestError::DiskFull { stores, .. } = &error else { panic!("{error}") };
    assert!(!stores.is_empty() && !stores.contains(&StoreId(1)), "{error}");
    assert_eq!(delete_all(&mut cluster), Ok(CommandOutput::Written));
    pass(&mut cluster, 60);
    assert_eq!(put(&mut cluster, 0), Ok(CommandOutput::Written));
    pass(&mut cluster, 60);
    for at in 1..3 {
        assert!(cluster.content(at) == cluster.content(0), "store {} differs", at + 1);
    }
    all_run(&cluster);
}

#[test]
fn a_leader_whose_disk_is_full_hands_over() {
    let mut cluster = cluster(3, &[0]);
    let (_, error) = fill(&mut cluster);
    assert!(matches!(error, RequestError::NotLeader { .. }), "{error}");
    let region = cluster.regions[0].id;
    cluster.tick_until("another store to lead", |cluster| cluster.leader(region).is_some_and(|at| at != 0));
    let leader = cluster.leader(region).unwrap();
    let answer = cluster.put(leader, "key", "value");
    cluster.settle();
    assert_eq!(answer.lock().unwrap().take().unwrap(), Ok(CommandOutput::Written));
    all_run(&cluster);
}

#[test]
fn the_reserve_grows_for_the_compactions_after_a_start() {
    let mut cluster = cluster(1, &[0]);
    let (disk, more) = (cluster.nodes[0].disk.clone(), CAPACITY / 4);
    let usual = disk.reserved();
    disk.set_start_compaction_bytes(more);
    fill(&mut cluster);
    assert_eq!(disk.reserved(), usual + more);
    let available = disk.space().unwrap().available;
    assert!(available > 2 * usual, "the running store has {available} bytes left");
    disk.set_start_compaction_bytes(0);
    pass(&mut cluster, 1);
    assert_eq!(disk.reserved(), usual);
    all_run(&cluster);
}

#[test]
fn the_room_that_compactions_need_is_not_given_to_data() {
    let mut cluster = cluster(1, &[0]);
    let backlog = CAPACITY / 2;
    cluster.nodes[0].disk.set_compaction_bytes(backlog);
    let (taken, error) = fill(&mut cluster);
    assert!(matches!(error, RequestError::DiskFull { .. }) && taken > 0, "{taken} values, then {error}");
    let available = cluster.nodes[0].disk.space().unwrap().available;
    assert!(available > backlog, "{available} bytes are free");
    cluster.nodes[0].disk.set_compaction_bytes(0);
    pass(&mut cluster, 1);
    assert_eq!(put(&mut cluster, taken), Ok(CommandOutput::Written), "the compactions have caught up");
    all_run(&cluster);
}
