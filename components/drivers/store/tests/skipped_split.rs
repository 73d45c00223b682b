//! A peer must not lose a committed split that stands in its own log: the child's data would go with the split.

use engine::meta;
use types::{MemberChange, PeerId, RegionId, StoreId};

use crate::support::moves::{ask_split, change, config, lead, split, taken};
use crate::support::{Cluster, pairs};

const CHILD: RegionId = RegionId(2);

/// How many keys of the child each of the stores' disks holds. There are 20.
fn copies<const N: usize>(cluster: &Cluster, stores: [usize; N]) -> [usize; N] {
    stores.map(|at| cluster.content(at).iter().filter(|(key, _)| key.as_ref() < b"key5".as_slice()).count())
}

/// Whether at least two disks hold all keys of the child.
fn is_safe(copies: &[usize]) -> bool {
    copies.iter().filter(|keys| **keys == 20).count() >= 2
}

/// Three stores with one region and 40 acknowledged keys. The first store leads.
fn cluster(spare: u64, max_apply_bytes: u64) -> Cluster {
    let mut small = config();
    small.region.max_log_bytes = 500;
    small.region.max_apply_bytes = max_apply_bytes;
    let mut cluster = Cluster::with_spare(3, spare, 1, small);
    cluster.elect_all();
    let region = cluster.regions[0].id;
    lead(&mut cluster, region, 0);
    cluster.put_all(&pairs(40, "acknowledged"));
    (0..6).for_each(|_| cluster.tick());
    assert_eq!(copies(&cluster, [0, 1, 2]), [20; 3]);
    cluster
}

/// Stores 2 and 3 have acknowledged a split and apply slowly: neither has applied the split. The child's own messages
/// get lost, as if its snapshots had to wait.
fn with_slow_apply(spare: u64) -> Cluster {
    // One entry at a time is on its way through apply. With the defaults it is 4 MiB of them.
    let mut cluster = cluster(spare, 1);
    cluster.slow = [1, 2].into();
    cluster.lost = [CHILD].into();
    let before = cluster.put(0, "key9999", "on its way through apply when the split comes");
    cluster.settle();
    assert!(before.lock().unwrap().is_some());
    let answer = ask_split(&cluster, 0, cluster.region_of("key0000"), &[("key5", 2)]);
    cluster.settle();
    taken(&answer).unwrap();
    cluster.follow();
    assert!([1, 2].iter().all(|at| cluster.handle(*at).region(CHILD).is_none()));
    cluster
}

/// Writes to the parent until its log is compacted behind the member that is away.
fn compact(cluster: &mut Cluster) {
    for round in ["one", "two", "three", "four"] {
        let mut served = pairs(40, round);
        served.retain(|key, _| cluster.regions.iter().any(|region| region.range.contains(key.as_bytes())));
        cluster.put_all(&served);
        (0..4).for_each(|_| cluster.tick());
    }
}

/// Stores 2 and 3 are away, one after the other, for so long that the log cannot help them.
fn send_snapshots(cluster: &mut Cluster) {
    for away in [1, 2] {
        cluster.isolate(away);
        compact(cluster);
        cluster.heal();
        // The snapshot comes while apply is still slow.
        (0..6).for_each(|_| cluster.tick());
        cluster.slow.remove(&away);
        (0..6).for_each(|_| cluster.tick());
    }
    assert!(cluster.failures.lock().unwrap().is_empty(), "{:?}", cluster.failures.lock().unwrap());
}

#[test]
fn a_snapshot_does_not_replace_a_split_that_is_not_applied() {
    let mut cluster = with_slow_apply(0);
    send_snapshots(&mut cluster);
    let copies = copies(&cluster, [0, 1, 2]);
    assert!(is_safe(&copies), "acknowledged keys on the disks: {copies:?}");
    assert_eq!(cluster.network.arrived(), 2, "a snapshot that has to wait leaves its data where it is");
}

#[test]
fn one_lost_disk_of_three_loses_no_acknowledged_write() {
    let mut cluster = with_slow_apply(0);
    send_snapshots(&mut cluster);
    cluster.kill(0);
    cluster.lost.clear();
    (0..200).for_each(|_| cluster.tick());
    assert!(cluster.leader(CHILD).is_some(), "keys on the disks that are left: {:?}", copies(&cluster, [1, 2]));
    cluster.follow();
    assert_eq!(cluster.get("key0000").unwrap().unwrap(), b"acknowledged-0".as_slice());
}

#[test]
fn a_peer_does_not_go_before_it_has_applied_a_split() {
    let mut cluster = with_slow_apply(2);
    let parent = cluster.region_of("key9").clone();
    let changes = [
        MemberChange::vote(PeerId(1004), StoreId(4)),
        MemberChange::vote(PeerId(1005), StoreId(5)),
        MemberChange::remove(parent.peers[1].id, StoreId(2)),
        MemberChange::remove(parent.peers[2].id, StoreId(3)),
    ];
    change(&mut cluster, parent.id, &changes);
    (0..20).for_each(|_| cluster.tick());
    cluster.slow.clear();
    (0..20).for_each(|_| cluster.tick());
    let copies = copies(&cluster, [0, 1, 2, 3, 4]);
    assert!(is_safe(&copies), "acknowledged keys on the disks: {copies:?}");
}

/// Store 3 lacked the split. Store 2 acknowledged the split and never heard of its commit, and the leader that knew has
/// changed. The commit index cannot tell store 2 that the split must not be skipped; the snapshot's message does.
#[test]
fn a_peer_that_never_heard_of_the_commit_applies_the_split_all_the_same() {
    let mut cluster = cluster(0, 4 << 20);
    let region = cluster.regions[0].id;
    cluster.lost = [CHILD].into();
    cluster.isolate(2);
    compact(&mut cluster);
    let answer = ask_split(&cluster, 0, cluster.region_of("key0000"), &[("key5", 2)]);
    cluster.pass(2);
    // The acknowledgement is on its way. The news of the commit gets lost.
    cluster.cut(0, 1);
    cluster.settle();
    taken(&answer).unwrap();
    cluster.follow();
    cluster.heal();
    cluster.isolate(1);
    compact(&mut cluster);
    lead(&mut cluster, region, 2);
    cluster.heal();
    cluster.cut(0, 1);
    (0..12).for_each(|_| cluster.tick());
    let copies = copies(&cluster, [0, 1, 2]);
    assert!(is_safe(&copies), "acknowledged keys on the disks: {copies:?}");
}

/// A crash anywhere in the installation of a snapshot: a later leader on that disk knows what the others must apply.
#[test]
fn the_last_changes_of_range_come_with_a_snapshot() {
    for steps in 0.. {
        let mut cluster = Cluster::with_spare(3, 1, 1, config());
        cluster.elect_all();
        split(&mut cluster, "key0000", &[("key5", 2)]);
        let parent = cluster.region_of("key9").id;
        cluster.doomed = Some((3, steps));
        change(&mut cluster, parent, &[MemberChange::vote(PeerId(1004), StoreId(4))]);
        (0..40).for_each(|_| cluster.tick());
        let changes = [0, 3].map(|at| meta::read_range_changes(&*cluster.handle(at).engines().state, parent).unwrap());
        assert_eq!((changes[0].len(), &changes[1]), (1, &changes[0]), "a crash after {steps} steps");
        if cluster.doomed.is_some() {
            assert!(steps > 6, "{steps} crashes: made, reserved, fenced, marked, installed, fenced, unmarked");
            return;
        }
    }
}
