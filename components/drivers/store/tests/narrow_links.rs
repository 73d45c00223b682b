//! Large entries take many election timeouts to arrive, and liveness heartbeats and urgent messages overtake them.

use region::RegionMessage;
use store::StoreConfig;
use types::RegionId;

use crate::support::{Cluster, pairs};

const LARGE: usize = 64 << 10;

fn start(sleep: bool) -> (Cluster, RegionId) {
    let mut config = StoreConfig::default();
    config.region.sleep = sleep;
    let mut cluster = Cluster::with_config(3, 1, config);
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    cluster.put_all(&pairs(1, "first"));
    let region = cluster.regions[0].id;
    (cluster, region)
}

fn deliver(cluster: &Cluster, message: RegionMessage) {
    let at = message.to.store_id.0 as usize - 1;
    if cluster.nodes[at].stepper.is_some() {
        cluster.handle(at).receive(message);
    }
}

/// Lets ten election timeouts pass in which only liveness heartbeats and urgent messages arrive. Returns the other
/// messages, in order.
fn congest(cluster: &mut Cluster) -> Vec<RegionMessage> {
    let mut queued = Vec::new();
    for _ in 0..10 * cluster.config.region.election_ticks {
        cluster.begin_tick();
        cluster.work();
        while cluster.network.waiting() > 0 {
            for message in cluster.network.take() {
                if message.is_urgent() { deliver(cluster, message) } else { queued.push(message) }
            }
            cluster.work();
        }
    }
    queued
}

fn large_entries(messages: &[RegionMessage]) -> usize {
    messages.iter().flat_map(|message| message.raft.entries.iter()).filter(|entry| entry.data.len() >= LARGE).count()
}

#[test]
fn a_leader_stays_while_its_entry_is_on_the_way() {
    for sleep in [true, false] {
        let (mut cluster, region) = start(sleep);
        let leader = cluster.leader(region).unwrap();
        let answer = cluster.put(leader, "a", &"v".repeat(LARGE));
        let term = cluster.handle(leader).region(region).unwrap().term;
        let queued = congest(&mut cluster);
        assert_eq!(large_entries(&queued), 2, "one for each follower");
        queued.into_iter().for_each(|message| deliver(&cluster, message));
        cluster.settle();
        assert!(matches!(*answer.lock().unwrap(), Some(Ok(_))));
        assert_eq!([0, 1, 2].map(|at| cluster.handle(at).region(region).unwrap().term), [term; 3]);
    }
}

#[test]
fn one_election_replaces_a_dead_leader_although_no_append_arrives() {
    let (mut cluster, region) = start(true);
    let dead = cluster.leader(region).unwrap();
    let term = cluster.handle(dead).region(region).unwrap().term;
    cluster.kill(dead);
    congest(&mut cluster);
    let leader = cluster.leader(region).expect("a leader was elected");
    assert_eq!(cluster.handle(leader).region(region).unwrap().term.0, term.0 + 1);
}

#[test]
fn heartbeats_do_not_multiply_the_large_entry_that_a_follower_lacks() {
    let (mut cluster, region) = start(true);
    let leader = cluster.leader(region).unwrap();
    let follower = (leader + 1) % 3;
    cluster.cut(leader, follower);
    cluster.put(leader, "a", &"v".repeat(LARGE));
    cluster.tick();
    cluster.handle(leader).unreachable(cluster.nodes[follower].id);
    cluster.settle();
    cluster.heal();
    let probes = congest(&mut cluster);
    assert!(probes.len() > 10, "raft repeats its probe");
    assert_eq!(large_entries(&probes), 0);
    probes.into_iter().for_each(|message| deliver(&cluster, message));
    cluster.work();
    cluster.network.take().into_iter().for_each(|answer| deliver(&cluster, answer));
    let queued = congest(&mut cluster);
    assert_eq!(large_entries(&queued), 1, "the answers to all probes cause one append");
    queued.into_iter().for_each(|message| deliver(&cluster, message));
    cluster.tick_until("the follower to catch up", |cluster| cluster.content(follower) == cluster.content(leader));
}
