//! Merges beside splits, snapshots, changes of members, cut wires and full disks.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::memory::{Fault, FaultPoint, MemDisk};
use engine::{Family, Reserve, StateBatch, meta};
use store::{Stepper, StoreConfig};
use testkit::wait::until;
use types::{ColumnFamily, MemberChange, PeerId, RegionId, Responder, StoreId};

use crate::support::moves::{ask_merge, ask_split, change, check_values, config, inspect, lead, merge, split, taken};
use crate::support::{Cluster, pairs};

const LEFT: &str = "key0000";
const RIGHT: &str = "key9999";
const CHILD: RegionId = RegionId(7);

/// Three stores with liveness heartbeats, regions that the first store leads, and 40 acknowledged keys.
fn cluster(regions: usize, spare: u64, config: StoreConfig) -> Cluster {
    let mut cluster = Cluster::with_spare(3, spare, regions, config);
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    for region in cluster.regions.clone() {
        lead(&mut cluster, region.id, 0);
    }
    cluster.put_all(&pairs(40, "before"));
    wait(&mut cluster, 40);
    cluster.follow();
    cluster
}

fn wait(cluster: &mut Cluster, ticks: usize) {
    (0..ticks).for_each(|_| cluster.tick());
}

fn short_logs() -> StoreConfig {
    let mut config = config();
    config.region.max_log_bytes = 500;
    config
}

/// Writes to one key until its region's log is compacted behind a store that is away.
fn compact(cluster: &mut Cluster, key: &str) {
    for round in 0..30 {
        cluster.put_all(&BTreeMap::from([(key.to_owned(), format!("round {round}"))]));
        cluster.tick();
    }
}

fn ids(cluster: &Cluster, at: usize) -> Vec<u64> {
    cluster.handle(at).regions().iter().map(|view| view.descriptor.id.0).collect()
}

/// Replaces the member of a key's region on one store by a new peer on another store.
fn replace(cluster: &mut Cluster, key: &str, from: u64, to: u64, new: u64) {
    cluster.follow();
    let (region, from) = (cluster.region_of(key).clone(), StoreId(from));
    let changes =
        [MemberChange::vote(PeerId(new), StoreId(to)), MemberChange::remove(region.peer_on(from).unwrap().id, from)];
    change(cluster, region.id, &changes);
    wait(cluster, 40);
}

/// The left region splits a child off, and then ends in the right one. The third store has the split in its log, and is
/// cut off before it hears of the commit. The right region goes on until that store needs a snapshot.
fn split_and_merge_behind_the_third_store(config: StoreConfig) -> Cluster {
    let mut cluster = cluster(2, 0, config);
    let parent = cluster.region_of(LEFT).clone();
    let _parts = ask_split(&cluster, 0, &parent, &[("key2500", CHILD.0)]);
    // The entry, and its acknowledgements.
    cluster.pass(2);
    cluster.isolate(2);
    cluster.settle();
    cluster.follow();
    let order = ask_merge(&cluster, "key4999", RIGHT);
    wait(&mut cluster, 5);
    taken(&order).unwrap();
    cluster.follow();
    assert_eq!(cluster.regions.len(), 2, "the child, and the merged region");
    compact(&mut cluster, RIGHT);
    cluster
}

/// The third store leads the child, and a client reads a key that was acknowledged long ago.
fn read_the_child_at_the_third_store(cluster: &mut Cluster) {
    wait(cluster, 60);
    assert!(cluster.network.arrived() > 0, "no snapshot was needed");
    assert_eq!(ids(cluster, 2), ids(cluster, 0));
    lead(cluster, CHILD, 2);
    wait(cluster, 2);
    assert_eq!(*cluster.failures.lock().unwrap(), []);
    let (read, keys) = (cluster.get(LEFT).unwrap(), [0, 1, 2].map(|at| cluster.content(at).len()));
    assert_eq!(read, Some("before-0".into()), "an acknowledged write is lost; keys of the stores: {keys:?}");
}

/// The lifecycle gets a turn between a round of raft and the write of that round.
#[test]
fn a_snapshot_spares_the_child_of_a_source() {
    let mut cluster = split_and_merge_behind_the_third_store(StoreConfig { log_writer_thread: true, ..short_logs() });
    cluster.heal();
    for _ in 0..40 {
        cluster.begin_tick();
        for _ in 0..8 {
            let third = cluster.nodes[2].stepper.as_mut().unwrap();
            for _ in 0..20 {
                third.step_raft(0, |_| Some(0));
                third.step_lifecycle();
                third.step_log_writer();
                third.step_apply(0, |_| Some(0));
            }
            cluster.pass(1);
        }
    }
    read_the_child_at_the_third_store(&mut cluster);
}

/// The same with a poller that writes the log itself, as by default.
#[test]
fn a_snapshot_spares_the_child_of_a_source_within_a_round() {
    let mut cluster = split_and_merge_behind_the_third_store(short_logs());
    cluster.heal();
    for _ in 0..40 {
        cluster.begin_tick();
        for _ in 0..8 {
            let third = cluster.nodes[2].stepper.as_mut().unwrap();
            for _ in 0..20 {
                third.step_raft_with_pause(0, |_| Some(0), |others| _ = others.step_lifecycle());
                third.step_lifecycle();
                third.step_apply(0, |_| Some(0));
            }
            cluster.pass(1);
        }
    }
    read_the_child_at_the_third_store(&mut cluster);
}

fn pause(time: Duration) {
    let _ = crossbeam_channel::never::<()>().recv_timeout(time);
}

/// Each write to an engine takes 25 ms from now on.
fn slow_down(disk: &MemDisk, point: FaultPoint) {
    let again = disk.clone();
    let stall = move || {
        slow_down(&again, point);
        pause(Duration::from_millis(25));
    };
    disk.inject(point, 1, Fault::Stall(Box::new(stall)));
}

/// The same with one poller that writes the log itself, as by default. The third store returns on real threads.
#[test]
fn a_snapshot_spares_the_child_of_a_source_on_threads() {
    let mut cluster = split_and_merge_behind_the_third_store(short_logs());
    cluster.kill(2);
    cluster.heal();
    [FaultPoint::LogWrite, FaultPoint::StateWrite]
        .into_iter()
        .for_each(|point| slow_down(&cluster.nodes[2].disk, point));
    cluster.start(2).unwrap();
    until("the third store's regions", || {
        // The stepped stores must not tick faster than the one on threads.
        pause(cluster.config.tick);
        cluster.tick();
        ids(&cluster, 2) == ids(&cluster, 0) && cluster.handle(2).counts().peers == 2
    });
    cluster.nodes[2].running.take().unwrap().stop(&mut |_| {}).unwrap();
    cluster.nodes[2].disk.clear_faults();
    cluster.open(2).unwrap();
    read_the_child_at_the_third_store(&mut cluster);
}

fn is_writable(cluster: &mut Cluster, key: &str) -> bool {
    cluster.follow();
    let Some(leader) = cluster.leader(cluster.region_of(key).id) else { return false };
    let written = cluster.put(leader, key, "after");
    wait(cluster, 20);
    matches!(*written.lock().unwrap(), Some(Ok(_)))
}

/// The first keys of the frozen regions.
fn frozen(cluster: &mut Cluster) -> Vec<String> {
    let regions = cluster.handle(0).regions();
    let mut starts = Vec::new();
    for view in &regions {
        if inspect(cluster, 0, view.descriptor.id).unwrap().freeze.is_some() {
            starts.push(view.descriptor.range.start.escape_ascii().to_string());
        }
    }
    starts
}

/// No fault. Both neighbours of a region freeze for it, and the one that has absorbed many regions before wins.
#[test]
fn the_loser_of_two_merges_thaws() {
    for absorbed in [62, 63] {
        let mut cluster = cluster(3 + absorbed, 0, StoreConfig::default());
        let keys: Vec<String> =
            Cluster::split_keys(3 + absorbed).iter().map(|key| key.escape_ascii().to_string()).collect();
        keys[..absorbed].iter().for_each(|key| merge(&mut cluster, key, LEFT));
        let middle = &keys[absorbed];
        let orders = [ask_merge(&cluster, LEFT, middle), ask_merge(&cluster, RIGHT, middle)];
        wait(&mut cluster, 12_000);
        assert!(orders.iter().all(|order| taken(order).is_ok()));
        assert!(is_writable(&mut cluster, LEFT));
        assert!(
            is_writable(&mut cluster, RIGHT),
            "frozen after ten minutes; the winner had absorbed {absorbed} regions"
        );
    }
}

/// No fault, and no order. The members of a static cluster merge their quiet regions by themselves.
#[test]
fn quiet_regions_leave_none_frozen() {
    let mut config = StoreConfig::default();
    config.split.merge_quiet_after = Duration::from_secs(1);
    let mut cluster = Cluster::with_config(3, 200, config);
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    for _ in 0..300 {
        cluster.nodes.iter_mut().filter_map(|node| node.stepper.as_mut()).for_each(Stepper::run_split_check);
        wait(&mut cluster, 20);
    }
    assert_eq!(frozen(&mut cluster), [""; 0], "of {} regions", ids(&cluster, 0).len());
}

/// The first store leads the source, and the third one the target. The wire between the two breaks, and a merge is
/// ordered a moment later. The second store reaches both, so both regions have their leaders and their majorities.
fn merge_across_a_cut_wire() -> (Cluster, RegionId) {
    let mut cluster = cluster(2, 1, StoreConfig::default());
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
    lead(&mut cluster, target, 2);
    wait(&mut cluster, 40);
    cluster.cut(0, 2);
    wait(&mut cluster, 8);
    let order = ask_merge(&cluster, RIGHT, LEFT);
    cluster.settle();
    taken(&order).unwrap();
    (cluster, source)
}

#[test]
fn a_merge_ends_although_one_wire_is_cut() {
    let (mut cluster, _) = merge_across_a_cut_wire();
    wait(&mut cluster, 12_000);
    assert!(is_writable(&mut cluster, LEFT));
    assert!(is_writable(&mut cluster, RIGHT), "the source is frozen after ten minutes");
}

/// The target replaces its member on the first store, which seems dead. Then the wire is repaired.
#[test]
fn a_source_thaws_although_the_target_has_left_its_leaders_store() {
    let (mut cluster, source) = merge_across_a_cut_wire();
    wait(&mut cluster, 40);
    replace(&mut cluster, LEFT, 1, 4, 2000);
    cluster.heal();
    wait(&mut cluster, 12_000);
    assert_eq!((ids(&cluster, 0), ids(&cluster, 1).len(), ids(&cluster, 2).len()), (vec![source.0], 2, 2));
    assert!(is_writable(&mut cluster, RIGHT), "the source is frozen ten minutes after the last fault");
}

/// The third store dies, and the right region ends in the middle one a moment later. The middle region replaces the
/// dead member, and ends in the left region, which has no member on the third store. The third store returns.
#[test]
fn a_store_that_was_replaced_forgets_the_regions_that_have_ended() {
    let mut cluster = cluster(3, 1, config());
    replace(&mut cluster, LEFT, 3, 4, 2000);
    cluster.kill(2);
    wait(&mut cluster, 8);
    merge(&mut cluster, RIGHT, "key4999");
    replace(&mut cluster, RIGHT, 3, 4, 2001);
    merge(&mut cluster, RIGHT, LEFT);
    cluster.open(2).unwrap();
    wait(&mut cluster, 12_000);
    assert_eq!(ids(&cluster, 2), [0_u64; 0], "ten minutes later the store has {} keys", cluster.content(2).len());
}

/// The third store's disk is full, so it gets no writes of the first region. Its other regions are idle, and end in the
/// first one.
#[test]
fn a_store_catches_up_after_many_merges() {
    for sources in [64, 65] {
        let mut config = StoreConfig { reserve: Reserve { percent: 100, max_bytes: 4 << 20 }, ..config() };
        config.region.newcomer_ticks = 60;
        let mut cluster = cluster(1 + sources, 0, config);
        let upkeep = |cluster: &mut Cluster, ticks| {
            cluster.nodes.iter_mut().filter_map(|node| node.stepper.as_mut()).for_each(Stepper::run_upkeep);
            wait(cluster, ticks);
        };
        let disk = cluster.nodes[2].disk.clone();
        disk.set_capacity(4 << 20);
        upkeep(&mut cluster, 40);
        assert!(cluster.handle(2).disk().is_full);
        cluster.put_all(&BTreeMap::from([(LEFT.to_owned(), "x".repeat(1 << 20))]));
        for key in Cluster::split_keys(1 + sources) {
            cluster.follow();
            let order = ask_merge(&cluster, std::str::from_utf8(&key).unwrap(), LEFT);
            wait(&mut cluster, 2);
            taken(&order).unwrap();
        }
        cluster.follow();
        assert_eq!(cluster.regions.len(), 1);
        upkeep(&mut cluster, 100);
        disk.set_capacity(1 << 30);
        (0..12).for_each(|_| upkeep(&mut cluster, 100));
        assert!(!cluster.handle(2).disk().is_full);
        assert_eq!(
            ids(&cluster, 2),
            ids(&cluster, 0),
            "{sources} sources, a minute after the disk had free space again"
        );
    }
}

#[test]
fn wrong_data_are_not_trusted_after_a_split() {
    let mut cluster = cluster(1, 0, config());
    let parent = cluster.regions[0].id;
    let mut batch = StateBatch::default();
    batch.put(ColumnFamily::Default, LEFT, "no client wrote this");
    cluster.handle(2).engines().state.write(&batch).unwrap();
    cluster.handle(0).check_consistency(parent);
    cluster.tick_until("the verdict", |cluster| inspect(cluster, 2, parent).unwrap().quarantined);
    split(&mut cluster, LEFT, &[("key5000", CHILD.0)]);
    wait(&mut cluster, 20);
    cluster.handle(0).transfer_leader(CHILD, StoreId(3), Responder::new(drop));
    wait(&mut cluster, 40);
    assert_eq!(cluster.get(LEFT).unwrap(), Some("before-0".into()));
}

#[test]
fn wrong_data_are_not_trusted_by_the_next_machine() {
    let mut cluster = cluster(1, 0, config());
    let region = cluster.regions[0].id;
    let mut batch = StateBatch::default();
    batch.put(ColumnFamily::Default, LEFT, "written by no client");
    cluster.handle(2).engines().state.write(&batch).unwrap();
    cluster.handle(0).check_consistency(region);
    cluster.tick_until("the verdict", |cluster| inspect(cluster, 2, region).unwrap().quarantined);
    cluster.handle(2).rebuild(region, Responder::new(drop));
    wait(&mut cluster, 2);
    assert!(inspect(&mut cluster, 2, region).unwrap().quarantined);
}

/// Regions remember only two regions that have ended in them.
fn short_lists() -> StoreConfig {
    let mut config = short_logs();
    config.region.capacities.ended_regions = 2;
    config
}

fn restart(cluster: &mut Cluster, at: usize) {
    cluster.kill(at);
    cluster.open(at).unwrap();
}

/// The right region is frozen for the middle one, and has no leader. The middle one has absorbed the left one with its
/// full list, or has ended in it. All stores have just started.
fn loser_after_a_restart(has_target_ended: bool, keeps_records: bool) -> Cluster {
    let mut cluster = cluster(6, 0, short_lists());
    ["key2000", "key4000", "key6000"].into_iter().for_each(|key| merge(&mut cluster, key, LEFT));
    let middle = "key7000";
    let [left, target, source] = [LEFT, middle, RIGHT].map(|key| cluster.region_of(key).id);
    // The winner's entry stands first in the middle region's log.
    cluster.lost = [target].into();
    let _winner = if has_target_ended { ask_merge(&cluster, middle, LEFT) } else { ask_merge(&cluster, LEFT, middle) };
    cluster.settle();
    let order = ask_merge(&cluster, RIGHT, middle);
    cluster.settle();
    taken(&order).unwrap();
    cluster.lost.insert(source);
    cluster.handle(0).rebuild(source, Responder::new(drop));
    cluster.settle();
    cluster.lost.remove(&target);
    cluster.tick_until("the other merge", |cluster| (0..3).all(|at| ids(cluster, at).len() == 2));
    for at in 0..3 {
        let mut batch = StateBatch::default();
        for region in [left, target].into_iter().filter(|_| !keeps_records) {
            batch.delete(Family::Meta, meta::gap_key(region));
            batch.delete(Family::Meta, meta::end_key(region));
        }
        cluster.handle(at).engines().state.write(&batch).unwrap();
        wait(&mut cluster, 2);
        cluster.nodes[at].stepper.as_mut().unwrap().flush();
        restart(&mut cluster, at);
    }
    cluster.lost.clear();
    cluster
}

#[test]
fn a_majority_thaws_the_loser_after_a_restart() {
    for has_target_ended in [false, true] {
        let mut cluster = loser_after_a_restart(has_target_ended, true);
        cluster.kill(2);
        wait(&mut cluster, 100);
        assert!(is_writable(&mut cluster, RIGHT), "{has_target_ended}");
    }
}

/// Earlier releases kept no record of the merges that a store may have missed.
#[test]
fn a_loser_from_an_earlier_release_thaws_when_all_voters_agree() {
    for has_target_ended in [false, true] {
        let mut cluster = loser_after_a_restart(has_target_ended, false);
        cluster.kill(2);
        wait(&mut cluster, 100);
        assert_eq!(frozen(&mut cluster).len(), 1, "{has_target_ended}: the third store may have applied the merge");
        cluster.open(2).unwrap();
        wait(&mut cluster, 100);
        assert!(is_writable(&mut cluster, RIGHT), "{has_target_ended}");
    }
}

/// The third store misses five merges into the left region, whose list holds two. The other stores start again.
fn with_unlisted_sources(then: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = cluster(6, 1, short_lists());
    cluster.unheard = Some((cluster.region_of(LEFT).id, StoreId(3)));
    for key in Cluster::split_keys(6) {
        let order = ask_merge(&cluster, std::str::from_utf8(&key).unwrap(), LEFT);
        wait(&mut cluster, 2);
        taken(&order).unwrap();
        cluster.follow();
    }
    cluster.isolate(2);
    then(&mut cluster);
    compact(&mut cluster, LEFT);
    assert_eq!(ids(&cluster, 2).len(), 6);
    for at in [0, 1] {
        cluster.nodes[at].stepper.as_mut().unwrap().flush();
        restart(&mut cluster, at);
    }
    cluster.unheard = None;
    cluster.heal();
    wait(&mut cluster, 400);
    cluster.follow();
    cluster
}

#[test]
fn sources_that_no_list_names_end_with_a_snapshot() {
    let cluster = with_unlisted_sources(|_| {});
    assert_eq!((ids(&cluster, 2), cluster.content(2)), (ids(&cluster, 0), cluster.content(0)));
}

/// The children have the keys of the first sources, and empty lists.
#[test]
fn sources_that_no_list_names_make_way_for_a_child() {
    let mut cluster = with_unlisted_sources(|cluster| split(cluster, LEFT, &[("key2000", 7), ("key6000", 8)]));
    assert_eq!((ids(&cluster, 2), cluster.content(2)), (ids(&cluster, 0), cluster.content(0)));
    cluster.put_all(&pairs(40, "after"));
    check_values(&mut cluster, "after");
}

#[test]
fn sources_that_no_list_names_go_after_their_target() {
    let cluster = with_unlisted_sources(|cluster| replace(cluster, LEFT, 3, 4, 2000));
    assert_eq!((cluster.handle(2).counts().peers, cluster.content(2)), (0, vec![]));
}
