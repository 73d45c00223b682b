//! Regions that end in their neighbours: on every store, under faults of every kind.

use engine::memory::CrashPoint;
use engine::{StateBatch, meta};
use store::{Engines, StoreState};
use types::{ColumnFamily, KeyRange, MemberChange, PeerId, RegionId, RequestError, StoreId};

use crate::support::moves::{
    ask_merge, ask_split, change, check_values, cluster_of_neighbours, config, inspect, lead, leave_behind, merge,
    split, taken, wait_for_merge,
};
use crate::support::{Cluster, pairs};

const LEFT: &str = "key0000";
const RIGHT: &str = "key9999";

/// What every store must look like once all merges have come to their end.
fn check_merged(cluster: &mut Cluster, gone: &[RegionId]) {
    for _ in 0..3 {
        cluster.tick();
    }
    for at in 0..3 {
        let engines = cluster.handle(at).engines().clone();
        assert_eq!(meta::read_gone(&*engines.state).unwrap(), [], "store {at} has yet to remove something");
        for region in gone {
            let log = engines.log.region(*region).unwrap().unwrap();
            assert_eq!((log.state, log.bounds), (None, None), "store {at} has a log of region {region}");
            let lifecycle = log.lifecycle.unwrap();
            assert!(lifecycle.peer.is_none() && lifecycle.next_peer > PeerId(0), "{lifecycle:?}");
        }
        assert_eq!(cluster.handle(at).counts().peers, cluster.regions.len(), "store {at}");
    }
}

#[test]
fn a_region_ends_in_its_neighbour_on_either_side() {
    for (source, target) in [(LEFT, RIGHT), (RIGHT, LEFT)] {
        let mut cluster = cluster_of_neighbours(2, 0);
        let gone = cluster.region_of(source).id;
        merge(&mut cluster, source, target);
        assert_eq!(cluster.regions.len(), 1);
        assert_eq!((cluster.regions[0].range.clone(), cluster.regions[0].epoch.version), (KeyRange::all(), 3));
        check_values(&mut cluster, "before");
        cluster.put_all(&pairs(40, "after"));
        check_values(&mut cluster, "after");
        check_merged(&mut cluster, &[gone]);
        // What a store that starts again finds.
        for at in 0..3 {
            cluster.kill(at);
            cluster.open(at).unwrap();
        }
        cluster.elect_all();
        check_values(&mut cluster, "after");
        check_merged(&mut cluster, &[gone]);
    }
}

#[test]
fn requests_that_wait_for_the_merge_are_sent_to_the_neighbour() {
    let mut cluster = cluster_of_neighbours(2, 0);
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
    let leader = cluster.leader(source).unwrap();
    let order = ask_merge(&cluster, RIGHT, LEFT);
    let (write, read) = (cluster.put(leader, RIGHT, "late"), cluster.read(leader, RIGHT));
    cluster.settle();
    taken(&order).unwrap();
    wait_for_merge(&mut cluster, source, target);
    for error in [taken(&write).unwrap_err(), taken(&read).unwrap_err()] {
        let RequestError::EpochNotMatch { current, .. } = &error else { panic!("{error}") };
        assert_eq!(current[..], cluster.regions[..]);
    }
}

#[test]
fn a_neighbour_that_has_changed_declines() {
    let mut cluster = cluster_of_neighbours(2, 0);
    let source = cluster.region_of(RIGHT).clone();
    let order = ask_merge(&cluster, RIGHT, LEFT);
    // Behind the order, which names the neighbour's epoch.
    split(&mut cluster, LEFT, &[("key1", 7)]);
    taken(&order).unwrap();
    cluster.tick_until("the thaw", |cluster| {
        let view = cluster.leader(source.id).map(|at| cluster.handle(at).region(source.id).unwrap());
        view.is_some_and(|view| view.descriptor.epoch.version == source.epoch.version + 2)
    });
    cluster.follow();
    assert_eq!(cluster.regions.len(), 3);
    cluster.put_all(&pairs(40, "after"));
    check_values(&mut cluster, "after");
    merge(&mut cluster, RIGHT, "key4999");
    check_values(&mut cluster, "after");
    check_merged(&mut cluster, &[source.id]);
}

/// Each is frozen for the other one, and neither absorbs: each freeze changes the epoch that the other names.
#[test]
fn crossed_merges_end_in_one_region_or_none() {
    let mut cluster = cluster_of_neighbours(2, 0);
    let orders = [ask_merge(&cluster, RIGHT, LEFT), ask_merge(&cluster, LEFT, RIGHT)];
    cluster.settle();
    assert!(orders.iter().any(|order| taken(order).is_ok()));
    for _ in 0..30 {
        cluster.tick();
    }
    cluster.follow();
    cluster.put_all(&pairs(40, "after"));
    check_values(&mut cluster, "after");
    assert!(matches!(cluster.regions.len(), 1 | 2));
}

/// One replica of the region that ends has other data than the two others. Its store serves nothing from them
/// afterwards.
#[test]
fn wrong_data_are_not_trusted_after_a_merge() {
    let mut cluster = cluster_of_neighbours(2, 0);
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
    let leader = cluster.leader(source).unwrap();
    let wrong = (leader + 1) % 3;
    let mut batch = StateBatch::default();
    batch.put(ColumnFamily::Default, RIGHT, "no client wrote this");
    cluster.handle(wrong).engines().state.write(&batch).unwrap();
    cluster.handle(leader).check_consistency(source);
    cluster.tick_until("the verdict", |cluster| inspect(cluster, wrong, source).unwrap().quarantined);
    merge(&mut cluster, RIGHT, LEFT);
    let trusted = [0, 1, 2].map(|at| !inspect(&mut cluster, at, target).unwrap().quarantined);
    assert_eq!(trusted, [0, 1, 2].map(|at| at != wrong));
}

#[test]
fn a_store_merges_when_its_own_disk_is_ready() {
    let mut cluster = cluster_of_neighbours(3, 0);
    let [first, second, third] = [0, 1, 2].map(|at| cluster.regions[at].id);
    let at = cluster.region_of(LEFT).clone();
    let slow = (0..3).find(|at| [first, second, third].iter().all(|id| cluster.leader(*id) != Some(*at)));
    let slow = slow.unwrap_or_else(|| (0..3).find(|at| cluster.leader(first) != Some(*at)).unwrap());
    for region in [first, second, third] {
        if cluster.leader(region) == Some(slow) {
            lead(&mut cluster, region, (slow + 1) % 3);
        }
    }
    cluster.slow = [slow].into();
    for source in ["key4999", "key9999"] {
        cluster.follow();
        let order = ask_merge(&cluster, source, LEFT);
        cluster.settle();
        taken(&order).unwrap();
        for _ in 0..5 {
            cluster.tick();
        }
    }
    cluster.follow();
    cluster.put_all(&pairs(40, "while one is slow"));
    assert!(cluster.handle(slow).regions().len() > cluster.regions.len(), "the slow store is behind");
    cluster.slow.clear();
    cluster.tick_until("the slow store", |cluster| cluster.handle(slow).regions().len() == cluster.regions.len());
    check_values(&mut cluster, "while one is slow");
    assert!(cluster.region_of(LEFT).epoch.version > at.epoch.version);
}

/// The power of all stores fails at every moment of a merge, and the state engines fall back to what was flushed.
#[test]
fn a_merge_survives_a_power_cut_at_any_moment() {
    for moment in 0..24 {
        let mut cluster = cluster_of_neighbours(2, 0);
        let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
        let _order = ask_merge(&cluster, RIGHT, LEFT);
        cluster.pass(moment);
        for at in 0..3 {
            cluster.kill(at);
            cluster.nodes[at].disk.crash_at(CrashPoint::OLDEST);
        }
        for at in 0..3 {
            cluster.open(at).unwrap();
        }
        cluster.tick_until("a leader of every key", |cluster| {
            let all_serve = (0..3).all(|at| cluster.handle(at).state() == StoreState::Serving);
            let frozen = |cluster: &Cluster| cluster.leader(source).is_some() && cluster.leader(target).is_some();
            all_serve
                && (frozen(cluster) || cluster.handle(0).region(source).is_none() && cluster.leader(target).is_some())
        });
        for _ in 0..20 {
            cluster.tick();
        }
        cluster.follow();
        check_values(&mut cluster, "before");
        if cluster.regions.len() == 2 {
            merge(&mut cluster, RIGHT, LEFT);
        }
        assert_eq!(cluster.regions.len(), 1, "cut at {moment}");
        check_values(&mut cluster, "before");
        check_merged(&mut cluster, &[source]);
    }
}

/// A cluster in which one store, which leads nothing, is cut off at some moment of a merge, while the others go on.
fn cut_off_in_a_merge(moment: usize) -> (Cluster, RegionId, RegionId) {
    let mut cluster = cluster_of_neighbours(2, 0);
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
    for region in [source, target] {
        lead(&mut cluster, region, 0);
    }
    let _order = ask_merge(&cluster, RIGHT, LEFT);
    cluster.pass(moment);
    cluster.isolate(2);
    (0..30).for_each(|_| cluster.tick());
    cluster.follow();
    (cluster, source, target)
}

/// Runs a test on clusters whose third store was cut off in a merge that the others have finished.
fn having_missed_a_merge(test: impl Fn(Cluster, RegionId, RegionId, usize)) {
    let mut missed = 0;
    for moment in 4..12 {
        let (cluster, source, target) = cut_off_in_a_merge(moment);
        if cluster.regions.len() == 2 {
            continue;
        }
        missed += usize::from(cluster.handle(2).region(source).is_some());
        test(cluster, source, target, moment);
    }
    assert!(missed > 0, "the store never missed the merge alone");
}

/// A store that missed the merge gets a snapshot from behind it, in the place of both regions' peers.
#[test]
fn a_snapshot_ends_the_peers_of_regions_that_are_merged() {
    let mut missed = 0;
    for moment in 0..16 {
        let (mut cluster, source, _) = cut_off_in_a_merge(moment);
        let is_merged = cluster.regions.len() == 1;
        leave_behind(&mut cluster, "after");
        missed += usize::from(is_merged && cluster.handle(2).region(source).is_some());
        cluster.heal();
        let regions = cluster.regions.len();
        cluster.tick_until("the third store", |cluster| cluster.handle(2).regions().len() == regions);
        (0..30).for_each(|_| cluster.tick());
        assert!(cluster.network.arrived() > 0, "the log was enough");
        cluster.follow();
        check_values(&mut cluster, "after");
        if cluster.regions.len() == 1 {
            check_merged(&mut cluster, &[source]);
        }
        assert_eq!(cluster.content(2), cluster.content(0), "cut off at {moment}");
    }
    assert!(missed > 0, "the store never missed the merge alone");
}

/// The merged region is split again where the two met, so that its snapshot is of other keys than those that the old
/// peer keeps.
#[test]
fn a_snapshot_of_less_ends_them_as_well() {
    having_missed_a_merge(|mut cluster, source, target, moment| {
        split(&mut cluster, LEFT, &[("key5000", 7)]);
        leave_behind(&mut cluster, "after");
        cluster.heal();
        cluster.tick_until("the third store", |cluster| {
            let regions = cluster.handle(2).regions();
            regions.len() == 2 && regions.iter().all(|view| view.descriptor.id != source)
        });
        cluster.follow();
        check_values(&mut cluster, "after");
        check_merged(&mut cluster, &[source]);
        assert!(cluster.handle(2).region(target).is_some());
        assert_eq!(cluster.content(2), cluster.content(0), "cut off at {moment}");
    });
}

/// The store that missed the merge is no member of the merged region any more when it is back.
#[test]
fn the_peers_of_merged_regions_go_with_their_heirs() {
    having_missed_a_merge(|mut cluster, source, target, moment| {
        let peer = cluster.regions[0].peer_on(StoreId(3)).unwrap().id;
        change(&mut cluster, target, &[MemberChange::remove(peer, StoreId(3))]);
        leave_behind(&mut cluster, "after");
        cluster.heal();
        cluster.tick_until("an empty store", |cluster| cluster.handle(2).counts().peers == 0);
        assert_eq!(cluster.content(2), [], "cut off at {moment}");
        let log = cluster.handle(2).engines().log.region(source).unwrap().unwrap();
        assert_eq!((log.state, log.bounds), (None, None));
        check_values(&mut cluster, "after");
    });
}

/// The third store has a whole replica, and the fourth one a learner that still waits for its snapshot.
#[test]
fn a_removed_peer_goes_although_all_members_that_it_knows_have_left_before_the_merge() {
    let mut cluster = cluster_of_neighbours(2, 2);
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
    [source, target].into_iter().for_each(|region| lead(&mut cluster, region, 0));
    let ask_all = |cluster: &mut Cluster| {
        for at in [2, 3] {
            cluster.handle(at).tell_unknown(source, (1..=5).map(StoreId).collect());
        }
        (0..10).for_each(|_| cluster.tick());
    };
    let peers = |cluster: &mut Cluster| [2, 3].map(|at| inspect(cluster, at, source).is_some());
    cluster.network.hold_shipments(true);
    change(&mut cluster, source, &[MemberChange::learn(PeerId(100), StoreId(4))]);
    cluster.tick_until("the learner", |cluster| peers(cluster) == [true; 2]);
    ask_all(&mut cluster);
    assert_eq!(peers(&mut cluster), [true; 2], "the region lives");

    cluster.kill(2);
    cluster.kill(3);
    cluster.network.hold_shipments(false);
    for (key, id) in [(RIGHT, PeerId(101)), (LEFT, PeerId(102))] {
        let before = cluster.region_of(key).clone();
        change(&mut cluster, before.id, &[MemberChange::learn(id, StoreId(5))]);
        change(&mut cluster, before.id, &[MemberChange::vote(id, StoreId(5))]);
        // A peer that has just started takes no part in elections (D8).
        (0..30).for_each(|_| cluster.tick());
        lead(&mut cluster, before.id, 4);
        for peer in before.peers.iter().rev() {
            change(&mut cluster, before.id, &[MemberChange::remove(peer.id, peer.store_id)]);
        }
    }
    merge(&mut cluster, RIGHT, LEFT);
    cluster.open(2).unwrap();
    cluster.open(3).unwrap();
    (0..100).for_each(|_| cluster.tick());
    assert_eq!(peers(&mut cluster), [true; 2], "no store that they know has seen the merge");
    ask_all(&mut cluster);
    assert_eq!(peers(&mut cluster), [false; 2]);
    check_values(&mut cluster, "before");
}

/// Three regions become one while a store is away, the last two through each other.
#[test]
fn a_snapshot_ends_those_that_ended_in_others() {
    for moment in 4..12 {
        let mut cluster = cluster_of_neighbours(3, 0);
        let ids: Vec<RegionId> = cluster.regions.iter().map(|region| region.id).collect();
        for region in &ids {
            lead(&mut cluster, *region, 0);
        }
        // Both are frozen while the third store is there.
        let _last = ask_merge(&cluster, RIGHT, "key4999");
        cluster.pass(moment);
        cluster.follow();
        let _middle = (cluster.regions.len() == 2).then(|| ask_merge(&cluster, RIGHT, LEFT));
        cluster.pass(moment);
        cluster.isolate(2);
        (0..40).for_each(|_| cluster.tick());
        leave_behind(&mut cluster, "after");
        cluster.heal();
        let regions = cluster.regions.len();
        cluster.tick_until("the third store", |cluster| cluster.handle(2).regions().len() == regions);
        (0..30).for_each(|_| cluster.tick());
        assert!(cluster.network.arrived() > 0, "the log was enough");
        cluster.follow();
        check_values(&mut cluster, "after");
        let gone: Vec<RegionId> =
            ids.into_iter().filter(|id| cluster.regions.iter().all(|region| region.id != *id)).collect();
        check_merged(&mut cluster, &gone);
        assert_eq!(cluster.content(2), cluster.content(0), "cut off at {moment}");
    }
}

/// The neighbour is told nothing, so the region stays frozen while all stores start again.
#[test]
fn a_frozen_region_is_frozen_after_a_restart() {
    let mut cluster = cluster_of_neighbours(2, 0);
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
    let order = ask_merge(&cluster, RIGHT, LEFT);
    cluster.lost = [target].into();
    cluster.settle();
    taken(&order).unwrap();
    for at in 0..3 {
        cluster.kill(at);
        cluster.open(at).unwrap();
    }
    cluster.tick_until("a leader of the frozen region", |cluster| cluster.leader(source).is_some());
    let leader = cluster.leader(source).unwrap();
    assert!(inspect(&mut cluster, leader, source).unwrap().freeze.is_some());
    let write = cluster.put(leader, RIGHT, "too late");
    (0..30).for_each(|_| cluster.tick());
    assert!(matches!(taken(&write), Err(RequestError::NotLeader { leader: None, .. })));
    cluster.lost.clear();
    wait_for_merge(&mut cluster, source, target);
    check_values(&mut cluster, "before");
    check_merged(&mut cluster, &[source]);
}

/// A store whose log ends with the freeze gets a snapshot from behind the thaw. The region is not frozen there.
#[test]
fn a_snapshot_thaws() {
    let mut cluster = cluster_of_neighbours(2, 0);
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).clone());
    let leaders = [source, target.id].map(|region| cluster.leader(region).unwrap());
    let away = (0..3).find(|at| !leaders.contains(at)).unwrap();
    // The split stands before the merge in the neighbour's log, so that the neighbour declines once its log goes on.
    cluster.lost = [target.id].into();
    let _split = ask_split(&cluster, leaders[1], &target, &[("key1", 7)]);
    cluster.settle();
    let order = ask_merge(&cluster, RIGHT, LEFT);
    cluster.settle();
    taken(&order).unwrap();
    let engines = cluster.handle(away).engines().clone();
    let freeze = |engines: &Engines| meta::read_freeze(&*engines.state, source).unwrap();
    assert!(freeze(&engines).is_some());
    cluster.isolate(away);
    cluster.lost.clear();
    let serving = cluster.handle(leaders[0]).engines().clone();
    cluster.tick_until("the thaw", |_| freeze(&serving).is_none());
    leave_behind(&mut cluster, "after");
    cluster.heal();
    cluster.tick_until("the third store", |cluster| cluster.content(away) == cluster.content(leaders[0]));
    assert!(cluster.network.arrived() > 0, "the log was enough");
    assert_eq!(freeze(&engines), None);
    (0..60).for_each(|_| cluster.tick());
    merge(&mut cluster, RIGHT, "key4999");
    check_merged(&mut cluster, &[source]);
}

/// A fourth store whose only peer was removed while the store was away. The peer's region has ended since then.
fn with_a_forgotten_peer(stale_ticks: u32) -> (Cluster, RegionId) {
    let mut config = config();
    config.region.stale_ticks = stale_ticks;
    let mut cluster = Cluster::with_spare(3, 1, 2, config);
    cluster.elect_all();
    cluster.put_all(&pairs(40, "before"));
    cluster.follow();
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
    let peer = PeerId(99);
    change(&mut cluster, source, &[MemberChange::learn(peer, StoreId(4))]);
    cluster.tick_until("a learner's data", |cluster| cluster.content(3).len() == 20);
    cluster.isolate(3);
    change(&mut cluster, source, &[MemberChange::remove(peer, StoreId(4))]);
    cluster.tick();
    let order = ask_merge(&cluster, RIGHT, LEFT);
    cluster.settle();
    taken(&order).unwrap();
    cluster.tick_until("the merge", |cluster| (0..3).all(|at| cluster.handle(at).region(source).is_none()));
    (0..20).for_each(|_| cluster.tick());
    assert_eq!(cluster.handle(3).counts().peers, 1);
    cluster.heal();
    cluster.follow();
    (cluster, target)
}

#[test]
fn a_removed_peer_goes_although_its_region_has_ended() {
    let (mut cluster, target) = with_a_forgotten_peer(40);
    cluster.tick_until("an empty store", |cluster| cluster.handle(3).counts().peers == 0);
    assert_eq!(cluster.content(3), []);
    assert!(cluster.leader(target).is_some());
    check_values(&mut cluster, "before");
}

/// The peer asks as soon as its keys are another region's, however patient it is otherwise.
#[test]
fn a_forgotten_peer_makes_way_for_a_newcomer() {
    let (mut cluster, target) = with_a_forgotten_peer(u32::MAX);
    change(&mut cluster, target, &[MemberChange::learn(PeerId(100), StoreId(4))]);
    cluster.tick_until("the new member's data", |cluster| cluster.content(3).len() == 40);
    assert_eq!(cluster.handle(3).counts().peers, 1);
}
