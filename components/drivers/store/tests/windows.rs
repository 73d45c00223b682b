//! A returning store gets its backlog once, within one window for all regions (H8).

use std::collections::BTreeMap;

use region::RegionMessage;
use store::StoreConfig;
use types::StoreId;

use crate::support::Cluster;

const REGIONS: usize = 40;
const WRITES: usize = 5;
const VALUE_BYTES: usize = 20_000;
const MISSED_BYTES: usize = REGIONS * WRITES * VALUE_BYTES;
/// The bound of the returning store. The other stores have the default, so they must be told.
const BOUND: usize = 1 << 20;
const RETURNING: StoreId = StoreId(3);

fn key(region: usize, write: usize) -> String {
    format!("key{:04}/{write}", region * 10_000 / REGIONS)
}

/// The third store has just come back, and has missed four times its bound.
fn after_an_absence(entry_cache_bytes: u64) -> Cluster {
    let mut config = StoreConfig::default();
    (config.region.entry_cache_bytes, config.region.max_message_bytes) = (entry_cache_bytes, 64 << 10);
    let mut cluster = Cluster::with_config(3, REGIONS, config);
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    cluster.kill(2);
    for write in 0..WRITES {
        let value = "v".repeat(VALUE_BYTES);
        cluster.put_all(&(0..REGIONS).map(|region| (key(region, write), value.clone())).collect::<BTreeMap<_, _>>());
    }
    cluster.config.max_unwritten_bytes = BOUND as u64;
    cluster.open(2).unwrap();
    // Liveness heartbeats pass, and no message of a region.
    for _ in 0..cluster.config.region.election_ticks / 2 {
        cluster.begin_tick();
        cluster.work();
        cluster.network.take();
    }
    cluster
}

fn bytes_for_returning(message: &RegionMessage) -> usize {
    let bytes = message.raft.entries.iter().map(|entry| entry.data.len()).sum();
    if message.to.store_id == RETURNING { bytes } else { 0 }
}

/// Lets all stores work, and then delivers all messages that pass, until the condition holds. A tick follows when no
/// message is left. Returns the bytes of entries that were sent to the third store at each step.
fn exchange(
    cluster: &mut Cluster,
    mut passes: impl FnMut(&RegionMessage) -> bool,
    is_done: impl Fn(&Cluster) -> bool,
) -> Vec<usize> {
    let mut sent = Vec::new();
    while !is_done(cluster) {
        assert!(sent.len() < 2000, "the catch-up stands still after {} bytes", sent.iter().sum::<usize>());
        cluster.work();
        let messages = cluster.network.take();
        sent.push(messages.iter().map(bytes_for_returning).sum());
        if messages.is_empty() {
            cluster.begin_tick();
        }
        for message in messages {
            if passes(&message) {
                cluster.handle(message.to.store_id.0 as usize - 1).receive(message);
            }
        }
    }
    sent
}

fn has_caught_up(cluster: &Cluster) -> bool {
    cluster.content(2).len() == REGIONS * WRITES
}

#[test]
fn a_returning_store_gets_its_backlog_once_from_the_cache_and_from_the_log() {
    for entry_cache_bytes in [u64::MAX, 0] {
        let mut cluster = after_an_absence(entry_cache_bytes);
        let sent = exchange(&mut cluster, |_| true, has_caught_up);
        let (total, most) = (sent.iter().sum::<usize>(), *sent.iter().max().unwrap());
        assert!((MISSED_BYTES..MISSED_BYTES + MISSED_BYTES / 100).contains(&total), "{total} for {MISSED_BYTES}");
        assert!((BOUND / 8..BOUND * 3 / 4).contains(&most), "{most} bytes were on their way at once");
        assert_eq!(cluster.nodes[2].metrics.as_ref().unwrap().unwritten_refused.get(), 0);
    }
}

#[test]
fn lost_pieces_do_not_keep_the_window_shut() {
    let mut cluster = after_an_absence(0);
    let mut lost = 0;
    let passes = |message: &RegionMessage| {
        let is_lost = lost < BOUND && bytes_for_returning(message) >= VALUE_BYTES;
        lost += if is_lost { bytes_for_returning(message) } else { 0 };
        !is_lost
    };
    exchange(&mut cluster, passes, has_caught_up);
    assert!(lost >= BOUND);
}

#[test]
fn a_region_that_needs_the_returning_store_for_its_quorum_goes_first() {
    let mut cluster = after_an_absence(0);
    let key = key(REGIONS - 1, WRITES);
    let region = cluster.region_of(&key).id;
    let leader = cluster.leader(region).unwrap();
    let other = cluster.nodes[1 - leader].id;
    let answer = cluster.put(leader, &key, "needs the third store");
    let passes = |message: &RegionMessage| (message.region, message.to.store_id) != (region, other);
    let sent: usize = exchange(&mut cluster, passes, |_| answer.lock().unwrap().is_some()).iter().sum();
    assert!(matches!(*answer.lock().unwrap(), Some(Ok(_))));
    assert!(sent < MISSED_BYTES / 2, "the write has waited for {sent} of {MISSED_BYTES} bytes");
}
