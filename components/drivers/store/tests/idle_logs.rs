//! A region compacts its log before it falls asleep, and costs nothing afterwards. Busy regions share the space for
//! logs.

use store::{Stepper, StoreConfig};

use crate::support::Cluster;

const VALUE_BYTES: usize = 40 << 10;

fn cluster(stores: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::with_config(stores, 1, StoreConfig::default());
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    rest(&mut cluster);
    let leader = cluster.leader(cluster.regions[0].id).unwrap();
    (cluster, leader)
}

fn rest(cluster: &mut Cluster) {
    (0..100).for_each(|_| cluster.tick());
    cluster.nodes.iter_mut().filter_map(|node| node.stepper.as_mut()).for_each(Stepper::flush);
}

/// Writes so many values, lets the cluster rest, and gives the number of values in the leader's log.
fn logged_after(cluster: &mut Cluster, leader: usize, values: usize) -> usize {
    for number in 0..values {
        cluster.put(leader, &format!("key {number}"), &"v".repeat(VALUE_BYTES));
        cluster.settle();
    }
    rest(cluster);
    logged(cluster, leader)
}

fn logged(cluster: &Cluster, at: usize) -> usize {
    let logs = cluster.nodes[at].disk.peek_log();
    logs.iter().flat_map(|(_, entries)| entries).filter(|entry| entry.data.len() >= VALUE_BYTES).count()
}

#[test]
fn an_idle_region_compacts_its_log_on_every_store_and_sleeps() {
    for stores in [1, 3] {
        let (mut cluster, leader) = cluster(stores);
        assert_eq!(logged_after(&mut cluster, leader, 1), 1, "a short log is not worth an entry");
        assert_eq!(logged_after(&mut cluster, leader, 3), 0);
        assert!((0..stores as usize).all(|at| logged(&cluster, at) == 0));
        let (trace, log) = (cluster.trace.digest(), cluster.nodes[leader].disk.peek_log());
        rest(&mut cluster);
        assert_eq!((cluster.trace.digest(), cluster.nodes[leader].disk.peek_log()), (trace, log));
    }
}

#[test]
fn many_busy_regions_keep_shorter_logs_than_one() {
    let kept_beside = |busy: usize| {
        let config = StoreConfig { max_unflushed_log_bytes: 8 * 25 * VALUE_BYTES as u64, ..StoreConfig::default() };
        let mut cluster = Cluster::with_config(1, 8, config);
        cluster.elect_all();
        rest(&mut cluster);
        let others: Vec<_> = cluster.regions[1..busy].iter().map(|region| region.range.start.clone()).collect();
        for _ in 0..20 {
            cluster.put(0, "key0000", &"v".repeat(VALUE_BYTES));
            others.iter().for_each(|key| _ = cluster.put(0, str::from_utf8(key).unwrap(), "small"));
            cluster.tick();
            cluster.nodes[0].stepper.as_mut().unwrap().run_upkeep();
        }
        cluster.nodes[0].stepper.as_mut().unwrap().flush();
        logged(&cluster, 0)
    };
    assert_eq!(kept_beside(1), 20);
    assert!(kept_beside(8) <= 5);
}

#[test]
fn an_idle_region_keeps_its_log_for_a_member_that_is_away() {
    let (mut cluster, leader) = cluster(3);
    cluster.isolate((leader + 1) % 3);
    assert_eq!(logged_after(&mut cluster, leader, 4), 4);
    cluster.heal();
    rest(&mut cluster);
    assert!((0..3).all(|at| logged(&cluster, at) == 0));
    assert_eq!(cluster.network.shipped(), 0);
}
