//! One bound holds for the bytes that a store has received and not written.

use std::collections::BTreeMap;

use observe::StoreMetrics;
use observe::metrics::store::MessageType;
use store::StoreConfig;
use types::{RegionId, RequestError, Responder};

use crate::support::{Cluster, pairs};

const BOUND: i64 = 32 << 10;
const VALUE_BYTES: usize = 4 << 10;
/// The last append may go beyond the bound.
const MOST: i64 = BOUND + 2 * VALUE_BYTES as i64;
const REGIONS: usize = 4;
/// The store with the slow disk. It leads no region.
const SLOW: usize = 2;

fn start(log_writer_thread: bool) -> Cluster {
    let mut config = StoreConfig { max_unwritten_bytes: BOUND as u64, log_writer_thread, ..StoreConfig::default() };
    config.region.max_inflight_messages = 1024;
    let mut cluster = Cluster::with_config(3, REGIONS, config);
    cluster.isolate(SLOW);
    cluster.elect_all();
    cluster.heal();
    cluster.put_all(&pairs(REGIONS, "first"));
    recover(&mut cluster);
    cluster
}

fn metrics(cluster: &Cluster, at: usize) -> &StoreMetrics {
    cluster.nodes[at].metrics.as_ref().unwrap()
}

fn unwritten(cluster: &Cluster, at: usize) -> i64 {
    metrics(cluster, at).unwritten_bytes.get()
}

/// Writes ten times the bound, one value at a time and to all regions.
fn flood(cluster: &mut Cluster, mut after_each: impl FnMut(&mut Cluster)) {
    for round in 0..20 {
        for pair in pairs(REGIONS, &format!("{round:0VALUE_BYTES$}")) {
            cluster.put_all(&BTreeMap::from([pair]));
            after_each(cluster);
        }
    }
}

fn assert_at_bound(cluster: &Cluster) {
    let held = unwritten(cluster, SLOW);
    assert!((BOUND..=MOST).contains(&held), "{held} bytes wait, the bound is {BOUND}");
    assert!(metrics(cluster, SLOW).unwritten_refused.get() > 50);
}

/// The slow disk works again: the store catches up, and no byte stays counted.
fn recover(cluster: &mut Cluster) {
    cluster.stalled.clear();
    cluster.slow.clear();
    cluster.tick_until("the store to catch up", |cluster| cluster.content(SLOW) == cluster.content(0));
    assert_eq!([0, 1, 2].map(|at| unwritten(cluster, at)), [0; 3]);
}

#[test]
fn appends_in_mailboxes_are_bounded_and_heartbeats_pass() {
    let mut cluster = start(false);
    cluster.stalled.insert(SLOW);
    flood(&mut cluster, |_| {});
    assert_at_bound(&cluster);
    let received = metrics(&cluster, SLOW).messages_received[MessageType::Heartbeat].get();
    (0..4).for_each(|_| cluster.tick());
    assert!(metrics(&cluster, SLOW).messages_received[MessageType::Heartbeat].get() > received);
    assert_eq!(metrics(&cluster, SLOW).messages_dropped[MessageType::Heartbeat].get(), 0);
    recover(&mut cluster);
}

#[test]
fn the_entries_for_an_absent_member_share_one_bound() {
    let config = StoreConfig { max_cached_entry_bytes: BOUND as u64, ..StoreConfig::default() };
    let mut cluster = Cluster::with_config(3, REGIONS, config);
    cluster.isolate(SLOW);
    cluster.elect_all();
    flood(&mut cluster, |cluster| {
        let cached = [0, 1].map(|at| metrics(cluster, at).entry_cache_bytes.get());
        assert!(cached.iter().all(|bytes| *bytes < 2 * BOUND), "{cached:?}");
    });
    cluster.heal();
    recover(&mut cluster);
}

#[test]
fn rounds_that_wait_for_the_log_writer_count() {
    let mut cluster = start(true);
    cluster.stalled.insert(SLOW);
    flood(&mut cluster, |cluster| {
        let stepper = cluster.nodes[SLOW].stepper.as_mut().unwrap();
        stepper.step_raft(0, |_| Some(0));
        // The writer has the round, and its fsync hangs.
        stepper.take_rounds(0);
    });
    assert_at_bound(&cluster);
    assert!(metrics(&cluster, SLOW).entry_cache_bytes.get() < 2 * BOUND);
    recover(&mut cluster);
}

#[test]
fn entries_that_raft_keeps_behind_its_last_ready_count() {
    let mut cluster = start(true);
    cluster.stalled.insert(SLOW);
    let step = |cluster: &mut Cluster| {
        let stepper = cluster.nodes[SLOW].stepper.as_mut().unwrap();
        stepper.step_raft(0, |_| Some(0));
        stepper.take_rounds(0);
    };
    // A region has one write on its way. Further entries stay with raft.
    for _ in 0..3 {
        cluster.put_all(&BTreeMap::from([("a".to_owned(), String::new())]));
        step(&mut cluster);
    }
    let before = unwritten(&cluster, SLOW);
    assert!(before < BOUND);
    cluster.put_all(&BTreeMap::from([("a".to_owned(), "v".repeat(VALUE_BYTES))]));
    step(&mut cluster);
    assert!(unwritten(&cluster, SLOW) > before + VALUE_BYTES as i64);
    recover(&mut cluster);
}

#[test]
fn committed_entries_that_wait_for_apply_count() {
    let mut cluster = start(false);
    cluster.slow.insert(SLOW);
    flood(&mut cluster, |_| {});
    // Each region may still hand out the entry that it had taken before.
    assert!((BOUND..2 * BOUND).contains(&unwritten(&cluster, SLOW)), "{}", unwritten(&cluster, SLOW));
    assert!(metrics(&cluster, SLOW).entry_cache_bytes.get() < 3 * BOUND);
    recover(&mut cluster);
}

#[test]
fn writes_are_refused_at_the_bound_and_one_above_the_bound_passes_alone() {
    let mut cluster = start(false);
    let leader = cluster.leader(cluster.regions[0].id).unwrap();
    let large = "v".repeat(3 * BOUND as usize);
    let (first, second) = (cluster.put(leader, "a", &large), cluster.put(leader, "b", "v"));
    let refusal = second.lock().unwrap().take();
    assert!(matches!(refusal, Some(Err(RequestError::ServerIsBusy { reason })) if reason.contains("disk")));
    cluster.settle();
    assert!(matches!(*first.lock().unwrap(), Some(Ok(_))));
    recover(&mut cluster);
}

/// P11
#[test]
fn a_follower_at_the_bound_names_the_leader() {
    let mut cluster = start(false);
    cluster.stalled.insert(SLOW);
    flood(&mut cluster, |_| {});
    let refusal = cluster.put(SLOW, "a", "v").lock().unwrap().take();
    assert!(matches!(refusal, Some(Err(RequestError::NotLeader { leader: Some(_), .. }))), "{refusal:?}");
}

/// P11
#[test]
fn a_leader_whose_log_hangs_sends_its_clients_away_unless_it_is_needed() {
    for stores in [1, 2, 3] {
        let mut cluster = Cluster::new(stores, 1);
        cluster.elect_all();
        let region = cluster.regions[0].id;
        let leader = cluster.leader(region).unwrap();
        cluster.stalled.insert(leader);
        cluster.nodes[leader].stepper.as_ref().unwrap().set_raft_busy(0, true);
        (0..40).for_each(|_| cluster.tick());
        assert!(cluster.put(leader, "a", "v").lock().unwrap().is_none(), "a sync of 2 s is only slow");
        (0..25).for_each(|_| cluster.tick());
        let away = (stores == 3).then_some(RequestError::NotLeader { region, leader: None });
        assert_eq!(cluster.put(leader, "a", "v").lock().unwrap().take().map(Result::unwrap_err), away);
        let busy = RequestError::ServerIsBusy { reason: "a bound" };
        assert_eq!(cluster.handle(leader).redirect(region, busy.clone()), away.unwrap_or(busy));

        cluster.nodes[leader].stepper.as_ref().unwrap().set_raft_busy(0, false);
        cluster.tick();
        assert!(cluster.put(leader, "a", "v").lock().unwrap().is_none(), "the mailbox takes the write");
    }
}

#[test]
fn bytes_that_are_never_written_do_not_stay_counted() {
    let mut cluster = start(false);
    let (region, value) = (cluster.regions[0].id, "v".repeat(VALUE_BYTES));
    cluster.put(cluster.leader(region).unwrap(), "a", &value);
    cluster.work();
    let to_slow = |message: &region::RegionMessage| message.to.store_id == cluster.nodes[SLOW].id;
    let append = cluster.network.take().into_iter().find(to_slow).unwrap();
    let store = cluster.handle(SLOW);
    let counts_for_a_while = |cluster: &mut Cluster, what: &str| {
        assert!(unwritten(cluster, SLOW) >= VALUE_BYTES as i64, "{what}");
        cluster.work();
        assert_eq!(unwritten(cluster, SLOW), 0, "{what}");
    };

    store.receive(region::RegionMessage { region: RegionId(999), ..append.clone() });
    assert_eq!(unwritten(&cluster, SLOW), 0, "an append without a peer");
    cluster.put(SLOW, "a", &value);
    counts_for_a_while(&mut cluster, "a write at a follower");
    store.rebuild(region, Responder::new(|_| {}));
    store.receive(append.clone());
    counts_for_a_while(&mut cluster, "an append for a peer whose machine has ended");
    for what in ["an append", "the same append again"] {
        store.receive(append.clone());
        counts_for_a_while(&mut cluster, what);
    }
    store.receive(append);
    drop(store);
    cluster.kill(SLOW);
    assert_eq!(unwritten(&cluster, SLOW), 0, "an append in a mailbox that is dropped");
}
