//! Several raft pollers share the threads that write the log (D19).

use std::time::Duration;

use store::{Stepper, StoreConfig};
use types::{Responder, WriteResult};

use crate::support::moves::ask_split;
use crate::support::{Answer, Cluster, pairs};

fn start(stores: u64, regions: usize, config: StoreConfig) -> Cluster {
    let mut cluster = Cluster::with_config(stores, regions, config);
    cluster.elect_all();
    cluster.put_all(&pairs(regions, "first"));
    cluster
}

fn many_cores() -> StoreConfig {
    StoreConfig::default().with_cores(32)
}

fn stepper(cluster: &mut Cluster, at: usize) -> &mut Stepper {
    cluster.nodes[at].stepper.as_mut().unwrap()
}

/// Gives each write a round of its own, at the pollers in turn. The log writers get no turn.
fn put_in_rounds(cluster: &mut Cluster, at: usize, pairs: &[(String, String)]) -> Vec<Answer<WriteResult>> {
    let put = |(number, (key, value)): (usize, &(String, String))| {
        let answer = cluster.put(at, key, value);
        let stepper = stepper(cluster, at);
        stepper.step_raft(number % stepper.raft_pollers(), |_| Some(0));
        answer
    };
    pairs.iter().enumerate().map(put).collect()
}

fn all_succeeded(answers: &[Answer<WriteResult>]) -> bool {
    answers.iter().all(|answer| matches!(*answer.lock().unwrap(), Some(Ok(_))))
}

fn last_index(cluster: &Cluster) -> u64 {
    cluster.nodes[0].disk.peek_log()[0].0.bounds.unwrap().1.0
}

fn syncs(cluster: &Cluster) -> u64 {
    cluster.handle(0).engines().log.statistics().syncs
}

#[test]
fn writes_behind_an_unfinished_write_share_an_entry() {
    let mut cluster = start(1, 1, many_cores());
    let before = last_index(&cluster);
    let answers = put_in_rounds(&mut cluster, 0, &Vec::from_iter(pairs(10, &"v".repeat(1000))));
    let unwritten = cluster.nodes[0].metrics.as_ref().unwrap().unwritten_bytes.clone();
    assert!(unwritten.get() >= 10_000, "held writes count too");
    cluster.settle();
    assert!(all_succeeded(&answers));
    assert_eq!((last_index(&cluster) - before, unwritten.get()), (2, 0));
}

#[test]
fn a_commit_does_not_wait_for_the_next_write() {
    let mut cluster = start(3, 1, many_cores());
    let leader = cluster.leader(cluster.regions[0].id).unwrap();
    let first = cluster.put(leader, "a", "first");
    stepper(&mut cluster, leader).run_until_idle();
    let second = put_in_rounds(&mut cluster, leader, &[("b".into(), "second".into())]);
    cluster.stalled.insert(leader);
    cluster.settle();
    let stepper = stepper(&mut cluster, leader);
    while stepper.step_raft(0, |_| Some(0)) || stepper.step_apply(0, |_| Some(0)) {}
    assert!(all_succeeded(&[first]) && second[0].lock().unwrap().is_none());
}

#[test]
fn a_poller_that_writes_the_log_itself_holds_no_write_for_a_second_fsync() {
    let mut cluster = start(1, 1, StoreConfig::default());
    stepper(&mut cluster, 0).halve_raft_inboxes();
    let before = syncs(&cluster);
    let answers = ["a", "b", "c", "d"].map(|key| cluster.put(0, key, "value"));
    cluster.settle();
    assert!(all_succeeded(&answers));
    assert_eq!(syncs(&cluster) - before, 1);
}

#[test]
fn held_writes_are_proposed_before_a_transfer() {
    let mut cluster = start(3, 1, many_cores());
    let region = cluster.regions[0].id;
    let leader = cluster.leader(region).unwrap();
    let next = (leader + 1) % 3;
    let answers = put_in_rounds(&mut cluster, leader, &Vec::from_iter(pairs(3, "held")));
    cluster.handle(leader).transfer_leader(region, cluster.nodes[next].id, Responder::new(|_| {}));
    cluster.tick_until("the transfer", |cluster| cluster.leader(region) == Some(next));
    assert!(all_succeeded(&answers));
}

#[test]
fn pollers_share_a_burst_and_its_fsync() {
    let mut cluster = start(1, 16, StoreConfig { regions_per_round: 16, ..many_cores() });
    let before = syncs(&cluster);
    let answers = Vec::from_iter(pairs(16, "burst").iter().map(|(key, value)| cluster.put(0, key, value)));
    let stepper = stepper(&mut cluster, 0);
    assert!((0..8).all(|poller| stepper.step_raft(poller, |_| Some(0))), "each poller gets a share");
    stepper.run_until_idle();
    assert!(all_succeeded(&answers));
    assert_eq!(syncs(&cluster) - before, 1);
}

/// P12. Without larger rounds, the last write of this burst would wait for 16 fsyncs.
#[test]
fn without_a_log_writer_a_slow_fsync_makes_the_next_round_larger() {
    let mut cluster = start(1, 16, StoreConfig { regions_per_round: 2, messages_per_round: 1, ..Default::default() });
    let mut syncs_of_a_burst_after = |millis| {
        cluster.stall_next_sync(0, Duration::from_millis(millis));
        cluster.put_all(&pairs(1, "before"));
        let before = syncs(&cluster);
        let pairs = pairs(16, "burst");
        let answers = Vec::from_iter(pairs.iter().chain(&pairs).map(|(key, value)| cluster.put(0, key, value)));
        stepper(&mut cluster, 0).run_until_idle();
        assert!(all_succeeded(&answers));
        syncs(&cluster) - before
    };
    assert_eq!([100, 5].map(&mut syncs_of_a_burst_after), [1, 16]);
}

/// One store with four log writers. A further one begins for two writes.
fn with_small_backlog(regions: usize) -> Cluster {
    let mut config = many_cores();
    config.region.capacities.writer_backlog = 2;
    start(1, regions, config)
}

#[test]
fn further_writers_share_a_backlog_and_may_end_in_any_order() {
    let mut cluster = with_small_backlog(8);
    let writes = Vec::from_iter(pairs(8, "shared"));
    let mut answers = put_in_rounds(&mut cluster, 0, &writes[..1]);
    assert!(stepper(&mut cluster, 0).take_rounds(0));
    // The second write of the first region is in no round yet.
    answers.extend(put_in_rounds(&mut cluster, 0, &writes[..2]));
    assert!(!stepper(&mut cluster, 0).take_rounds(1), "one write is no backlog");
    answers.extend(put_in_rounds(&mut cluster, 0, &writes[2..7]));
    let stepper = stepper(&mut cluster, 0);
    assert_eq!([1, 2, 3].map(|writer| stepper.take_rounds(writer)), [true; 3]);
    (0..4).rev().for_each(|writer| stepper.write_rounds(writer));
    assert!(!stepper.has_log_work());
    stepper.run_until_idle();
    assert!(all_succeeded(&answers));
}

#[test]
fn a_batch_with_a_split_is_written_alone() {
    let mut cluster = with_small_backlog(6);
    let writes = Vec::from_iter(pairs(6, "beside"));
    ask_split(&cluster, 0, &cluster.regions[0], &[("key0500", 100)]);
    let first = stepper(&mut cluster, 0);
    while first.step_raft(0, |_| Some(0)) || first.step_log_writer() {}
    let mut answers = put_in_rounds(&mut cluster, 0, &writes[1..2]);
    let first = stepper(&mut cluster, 0);
    assert!(first.take_rounds(0));
    assert!(first.step_apply(0, |_| Some(0)) && first.step_raft(0, |_| Some(0)));
    answers.extend(put_in_rounds(&mut cluster, 0, &writes[2..4]));
    let first = stepper(&mut cluster, 0);
    assert!(!first.take_rounds(1), "the split waits for the batch before it");
    first.write_rounds(0);
    assert!(first.take_rounds(1));
    answers.extend(put_in_rounds(&mut cluster, 0, &writes[4..]));
    let first = stepper(&mut cluster, 0);
    assert!(!first.take_rounds(0), "a backlog waits for the split");
    first.run_until_idle();
    assert!(all_succeeded(&answers));
    assert_eq!(cluster.handle(0).regions().len(), 7);
}
