//! A follower under plain writes takes few rounds, and is up to date as soon as that matters (Q6).
use store::StoreConfig;
use types::Responder;

use crate::support::Cluster;

struct Writes {
    cluster: Cluster,
    leader: usize,
    follower: usize,
}

impl Writes {
    /// A sleeping region gets so many writes, one after the other. No time passes meanwhile.
    fn new(count: usize, value: &str) -> Self {
        let mut cluster = Cluster::with_config(3, 1, StoreConfig::default());
        cluster.network.carry_liveness(None);
        cluster.elect_all();
        (0..100).for_each(|_| cluster.tick());
        let leader = cluster.leader(cluster.regions[0].id).unwrap();
        for number in 0..count {
            cluster.put(leader, &format!("key {number}"), value);
            cluster.settle();
            assert_eq!(cluster.content(leader).len(), number + 1, "a leader defers nothing");
        }
        Self { cluster, leader, follower: (leader + 1) % 3 }
    }

    fn applied(&self) -> usize {
        self.cluster.content(self.follower).len()
    }
}

#[test]
fn a_follower_applies_full_batches() {
    assert_eq!(Writes::new(40, "small").applied(), 32);
    assert_eq!(Writes::new(8, &"large".repeat(3400)).applied(), 4);
}

#[test]
fn a_follower_applies_the_rest_within_two_election_timeouts() {
    let mut writes = Writes::new(5, "value");
    assert_eq!(writes.applied(), 0);
    (0..10).for_each(|_| writes.cluster.tick());
    assert_eq!(writes.applied(), 4, "the follower does not know the last commit yet");
    (0..11).for_each(|_| writes.cluster.tick());
    assert_eq!(writes.applied(), 5);
}

#[test]
fn a_follower_that_shall_lead_waits_for_no_tick() {
    let Writes { mut cluster, leader, follower } = Writes::new(5, "value");
    let region = cluster.regions[0].id;
    cluster.handle(leader).transfer_leader(region, cluster.nodes[follower].id, Responder::new(drop));
    cluster.settle();
    assert!(cluster.handle(follower).lease(region).is_some());
    assert_eq!(cluster.content(follower).len(), 5);
}

#[test]
fn entries_that_all_members_have_leave_the_memory() {
    let writes = Writes::new(500, &"x".repeat(1000));
    let cached = |at: usize| writes.cluster.nodes[at].metrics.as_ref().unwrap().entry_cache_bytes.get();
    assert!((1000..2500).contains(&cached(writes.leader)), "{}", cached(writes.leader));
    assert!(cached(writes.follower) < 40_000, "{}", cached(writes.follower));
}

#[test]
fn starting_peers_wait_without_ticks_and_then_elect_at_once() {
    let mut cluster = Cluster::with_config(3, 1500, StoreConfig::default());
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    (0..3).for_each(|at| cluster.kill(at));
    (0..3).for_each(|at| cluster.open(at).unwrap());
    cluster.settle();
    let mut leaders_after = |ticks| {
        (0..ticks).for_each(|_| cluster.tick());
        (0..3).map(|at| cluster.handle(at).counts().leaders).sum::<usize>()
    };
    assert_eq!(leaders_after(12), 0, "a promise of the last process may still hold");
    assert_eq!(leaders_after(6), 1500);
}
