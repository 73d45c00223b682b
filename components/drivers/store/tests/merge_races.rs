//! What may come between a merge and its end, each thing at every moment: in the end every key is served once, and no
//! region waits for ever.

use std::collections::BTreeSet;

use region::Role;
use types::{CommandOutput, KeyRange, MemberChange, PeerId, RegionId, Responder, StoreId};

use crate::support::moves::{
    MergeAnswer, ask_merge, ask_split, check_values, cluster_of_neighbours, inspect, lead, leave_behind, split, taken,
};
use crate::support::{Cluster, pairs};

const LEFT: &str = "key0000";
const MIDDLE: &str = "key4999";
const RIGHT: &str = "key9999";
const MOMENTS: usize = 14;

/// Waits until all stores agree on the regions, none of which is frozen.
fn settle(cluster: &mut Cluster, what: &str) {
    cluster.tick_until(&format!("an end of all merges, {what}"), |cluster| {
        cluster.follow();
        let regions = cluster.regions.clone();
        let mut covered = KeyRange::default().start;
        let is_whole = regions.iter().all(|region| {
            region.peers.iter().all(|peer| {
                let at = (peer.store_id.0 - 1) as usize;
                inspect(cluster, at, region.id)
                    .is_some_and(|status| status.freeze.is_none() && status.descriptor == *region)
            })
        });
        let mut ranges: Vec<_> = regions.iter().map(|region| region.range.clone()).collect();
        ranges.sort_by(|left, right| left.start.cmp(&right.start));
        let is_covered = ranges.iter().all(|range| range.start == std::mem::replace(&mut covered, range.end.clone()));
        let known: BTreeSet<RegionId> = regions.iter().map(|region| region.id).collect();
        let strangers = (0..cluster.nodes.len()).flat_map(|at| cluster.handle(at).regions());
        is_whole
            && is_covered
            && covered.is_empty()
            && strangers.into_iter().all(|view| known.contains(&view.descriptor.id))
    });
    check_values(cluster, "before");
    cluster.put_all(&pairs(40, "after"));
    (0..3).for_each(|_| cluster.tick());
    check_values(cluster, "after");
}

fn same_on(cluster: &Cluster, stores: [usize; 3], what: &str) {
    stores.into_iter().for_each(|at| assert_eq!(cluster.content(at), cluster.content(stores[0]), "{what}"));
}

/// Lets something happen at every moment of a merge, without which there would be so many regions in the end.
fn at_every_moment(regions: usize, unmerged: usize, mut happens: impl FnMut(&mut Cluster, usize) -> Vec<MergeAnswer>) {
    let mut left = BTreeSet::new();
    for moment in 0..MOMENTS {
        let mut cluster = cluster_of_neighbours(regions, 0);
        let _orders = happens(&mut cluster, moment);
        settle(&mut cluster, &format!("disturbed at {moment}"));
        same_on(&cluster, [0, 1, 2], &format!("disturbed at {moment}"));
        left.insert(cluster.regions.len());
    }
    assert!(left.iter().any(|left| *left < unmerged), "no merge came to its end: {left:?}");
}

/// A store that leads neither of the outer regions.
fn follower(cluster: &Cluster) -> usize {
    let leaders = [LEFT, RIGHT].map(|key| cluster.leader(cluster.region_of(key).id).unwrap());
    (0..3).find(|at| !leaders.contains(at)).unwrap()
}

/// Lets a merge begin while one store applies nothing. Gives that store.
fn merge_beside_a_slow_store(cluster: &mut Cluster, moment: usize) -> (usize, MergeAnswer) {
    let slow = follower(cluster);
    cluster.slow = [slow].into();
    let order = ask_merge(cluster, RIGHT, LEFT);
    cluster.pass(moment);
    (0..10).for_each(|_| cluster.tick());
    (slow, order)
}

#[test]
fn the_leader_of_either_region_dies() {
    for key in [LEFT, RIGHT] {
        at_every_moment(2, 2, |cluster, moment| {
            let order = ask_merge(cluster, RIGHT, LEFT);
            cluster.pass(moment);
            if let Some(victim) = cluster.leader(cluster.region_of(key).id) {
                cluster.kill(victim);
                (0..60).for_each(|_| cluster.tick());
                cluster.open(victim).unwrap();
            }
            vec![order]
        });
    }
}

/// The one cut off has the region's whole log, and asks for votes in a region that the others have forgotten.
#[test]
fn a_peer_without_the_freeze_leads_nothing() {
    at_every_moment(2, 2, |cluster, moment| {
        let source = cluster.region_of(RIGHT).id;
        let target = cluster.leader(cluster.region_of(LEFT).id).unwrap();
        let away = follower(cluster);
        let order = ask_merge(cluster, RIGHT, LEFT);
        cluster.pass(moment);
        cluster.isolate(away);
        (0..40).for_each(|_| cluster.tick());
        let has_ended = cluster.handle(target).region(source).is_none();
        cluster.heal();
        for _ in 0..60 {
            cluster.tick();
            let view = cluster.handle(away).region(source);
            assert!(!has_ended || view.is_none_or(|view| view.role != Role::Leader), "cut off at {moment}");
        }
        vec![order]
    });
}

/// The leader of the source is cut off, and another store takes writes for the source's keys.
#[test]
fn an_old_leader_reads_nothing_beside_the_neighbour() {
    let key = "key9998";
    let mut tried = 0;
    at_every_moment(2, 2, |cluster, moment| {
        for (region, at) in [(RIGHT, 0), (LEFT, 1)] {
            lead(cluster, cluster.region_of(region).id, at);
        }
        let old = cluster.regions.clone();
        let order = ask_merge(cluster, RIGHT, LEFT);
        cluster.pass(moment);
        cluster.isolate(0);
        (0..40).for_each(|_| cluster.tick());
        cluster.follow();
        let leader = cluster.leader(cluster.region_of(key).id).filter(|at| *at != 0);
        if let Some(leader) = leader {
            let written = cluster.put(leader, key, "newer");
            cluster.settle();
            assert_eq!(taken(&written), Ok(CommandOutput::Written), "cut off at {moment}");
            let known = std::mem::replace(&mut cluster.regions, old);
            let read = cluster.read(0, key);
            (0..40).for_each(|_| cluster.tick());
            let is_served = matches!(*read.lock().unwrap(), Some(Ok(_)));
            assert!(!is_served, "cut off at {moment}");
            (cluster.regions, tried) = (known, tried + 1);
        }
        cluster.heal();
        vec![order]
    });
    assert!(tried > MOMENTS / 2, "only {tried} times was there a newer leader");
}

/// The neighbour is about to end in a third region itself.
#[test]
fn a_chain_of_merges_has_an_end() {
    for first in [true, false] {
        at_every_moment(3, 3, |cluster, moment| {
            let orders = [(RIGHT, MIDDLE), (MIDDLE, LEFT)];
            let (one, other) = if first { (orders[0], orders[1]) } else { (orders[1], orders[0]) };
            let one = ask_merge(cluster, one.0, one.1);
            cluster.pass(moment);
            let is_there = cluster.leader(cluster.region_of(other.0).id).is_some();
            let other = is_there.then(|| ask_merge(cluster, other.0, other.1));
            [one].into_iter().chain(other).collect()
        });
    }
}

/// One store applies nothing for a while: neither the split by which the neighbour came to be, nor the merge.
#[test]
fn a_slow_store_has_yet_to_make_the_neighbour() {
    for key in [LEFT, RIGHT] {
        at_every_moment(2, 3, |cluster, moment| {
            let region = cluster.region_of(key).clone();
            let leader = cluster.leader(region.id).unwrap();
            cluster.slow = [follower(cluster)].into();
            // The neighbour is the parent in the one case, and the child in the other.
            let (cut, source, target) =
                if key == LEFT { ("key2500", RIGHT, MIDDLE) } else { ("key7500", RIGHT, "key5000") };
            let _parts = ask_split(cluster, leader, &region, &[(cut, 7)]);
            cluster.settle();
            cluster.follow();
            let order = ask_merge(cluster, source, target);
            cluster.pass(moment);
            (0..10).for_each(|_| cluster.tick());
            cluster.slow.clear();
            vec![order]
        });
    }
}

/// The slow store knows of the merge, and is then so far behind that it needs a snapshot.
#[test]
fn a_snapshot_comes_while_a_store_waits_for_the_source() {
    at_every_moment(2, 2, |cluster, moment| {
        let (slow, order) = merge_beside_a_slow_store(cluster, moment);
        cluster.isolate(slow);
        leave_behind(cluster, "before");
        cluster.heal();
        (0..10).for_each(|_| cluster.tick());
        cluster.slow.clear();
        vec![order]
    });
}

/// The merged region is cut where the two met before one store has merged them. The region that holds the old one's
/// keys now waits there for its place.
#[test]
fn the_keys_of_a_merged_region_are_split_off_at_once() {
    let mut early = 0;
    at_every_moment(2, 3, |cluster, moment| {
        let source = cluster.region_of(RIGHT).id;
        let (slow, order) = merge_beside_a_slow_store(cluster, moment);
        cluster.follow();
        if cluster.regions.len() == 1 {
            split(cluster, LEFT, &[("key5000", 7)]);
            (0..10).for_each(|_| cluster.tick());
            early += usize::from(cluster.handle(slow).region(source).is_some());
            assert!(cluster.handle(slow).region(RegionId(7)).is_none(), "two regions have the same keys");
        }
        cluster.slow.clear();
        vec![order]
    });
    assert!(early > 0, "the slow store merged in time");
}

/// The neighbour gets other members while the region waits for it.
#[test]
fn the_neighbour_moves_away() {
    for moment in 0..MOMENTS {
        let mut cluster = cluster_of_neighbours(2, 1);
        let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).clone());
        let _order = ask_merge(&cluster, RIGHT, LEFT);
        cluster.pass(moment);
        // Nothing is decided in the region: its leader is as good as dead.
        cluster.lost = [source].into();
        let leader = cluster.leader(target.id).unwrap();
        let from = target.peers.iter().find(|peer| peer.store_id != StoreId(leader as u64 + 1)).unwrap();
        let changes = vec![MemberChange::vote(PeerId(99), StoreId(4)), MemberChange::remove(from.id, from.store_id)];
        // Refused where the neighbour has decided already.
        cluster.handle(leader).change_members(target.id, target.epoch, changes, Responder::new(|_| {}));
        (0..20).for_each(|_| cluster.tick());
        cluster.lost.clear();
        settle(&mut cluster, &format!("moved at {moment}"));
    }
}
