//! When regions merge, and how operators end that merge them.

use std::time::Duration;

use placement::{AdminRequest, Ending, PlacementConfig, RegionLoad, RegionReport, StoreMerges};
use types::{Peer, PeerRole};

use crate::common::{Bench, line, region};

const MIB: u64 = 1 << 20;
const MERGES: StoreMerges = StoreMerges {
    are_understood: true,
    max_region_bytes: 384 * MIB,
    max_region_keys: 3_840_000,
    busy: RegionLoad { requests_per_second: 3_000, bytes_per_second: 30 * MIB },
};

fn sized(id: u64, stores: &[u64], mib: u64) -> RegionReport {
    RegionReport { approximate_bytes: mib * MIB, ..region(id, stores) }
}

/// Five stores. Region 1 is small, its only neighbour 2 is not, and both are older than an hour.
fn bench() -> Bench {
    let mut bench = young();
    age(&mut bench);
    bench
}

/// The same, with loads from the first report on: a later report without a load leaves the last one in the table.
fn bench_with_loads(own: Option<RegionLoad>, neighbours: Option<RegionLoad>) -> Bench {
    let mut bench = Bench::new(PlacementConfig::default(), 5);
    bench.placement.set_merges(bench.now, MERGES);
    bench.set(RegionReport { load: own, ..sized(1, &[1, 2, 3], 10) });
    bench.set(RegionReport { load: neighbours, ..sized(2, &[1, 2, 3], 100) });
    age(&mut bench);
    bench
}

fn young() -> Bench {
    let mut bench = Bench::new(PlacementConfig::default(), 5);
    bench.placement.set_merges(bench.now, MERGES);
    bench.set(sized(1, &[1, 2, 3], 10));
    bench.set(sized(2, &[1, 2, 3], 100));
    bench
}

fn age(bench: &mut Bench) {
    bench.pass(Duration::from_secs(3600));
    // Looks at no region: none waits.
    bench.hear_stores();
}

fn configure(bench: &mut Bench, name: &str, value: &str) {
    let mut config = bench.placement.config().clone();
    config.set(name, value).unwrap();
    bench.placement.set_config(config);
}

#[test]
fn a_small_region_merges_into_its_neighbour() {
    let mut bench = bench();
    assert_eq!(bench.hear(2), None, "it is too large itself");
    assert_eq!(bench.obey_all(1), ["merge into 2"]);
    assert_eq!(bench.placement.operators().len(), 1, "the neighbour has not reported yet");
    assert_eq!(bench.hear(2), None);
    assert_eq!(bench.last_ending(), ("merge-region", Ending::Finished));
    assert_eq!((bench.placement.operators().len(), bench.placement.waiting()), (0, 0));
}

/// Each of these alone keeps a region from merging.
#[test]
fn a_region_stays_when() {
    type Spoil = fn(&mut Bench);
    let spoils: [(&str, Spoil); 23] = [
        ("not every store understands merges", |bench| {
            bench.placement.set_merges(bench.now, StoreMerges { are_understood: false, ..MERGES });
        }),
        ("nothing was said of merges", |bench| bench.placement.set_merges(bench.now, StoreMerges::default())),
        ("the size is set to zero", |bench| {
            bench.region_mut(1).approximate_bytes = 0;
            configure(bench, "schedule.max-merge-region-size", "0");
        }),
        ("the limit is set to zero", |bench| configure(bench, "schedule.merge-schedule-limit", "0")),
        ("checkers are halted", |bench| configure(bench, "schedule.halt-scheduling", "true")),
        ("it is too large", |bench| bench.region_mut(1).approximate_bytes = 54 * MIB + 1),
        ("it has too many keys", |bench| bench.region_mut(1).approximate_keys = 540_001),
        ("both together would be split for their size", |bench| bench.region_mut(2).approximate_bytes = 374 * MIB),
        ("both together would be split for their keys", |bench| bench.region_mut(2).approximate_keys = 3_839_000),
        ("a member is pending", |bench| pend(bench, 1)),
        ("a member of the neighbour is pending", |bench| pend(bench, 2)),
        ("a member is down", |bench| bench.down(1, 3, 1)),
        ("a member of the neighbour is down", |bench| bench.down(2, 3, 1)),
        ("a store is silent", |bench| {
            bench.stores.remove(&3.into());
            (0..3).for_each(|_| bench.hear_stores());
        }),
        ("the neighbour has a learner too many", |bench| change(bench, 2, |peers| peers.push(learner(4)))),
        ("the neighbour lacks a voter", |bench| change(bench, 2, |peers| peers.truncate(2))),
        ("the neighbour has a voter too many", |bench| {
            change(bench, 2, |peers| peers.push(Peer { role: PeerRole::Voter, ..learner(4) }));
        }),
        ("the neighbour is in a joint configuration", |bench| {
            change(bench, 2, |peers| peers[2].role = PeerRole::DemotingVoter);
        }),
        ("the neighbour has an operator", |bench| {
            bench.admin_request(2, &AdminRequest::TransferLeader { to: 2.into() }).unwrap();
        }),
        ("the neighbour is unknown", |bench| bench.placement.forget_region(2.into())),
        ("the next region is no neighbour", |bench| bench.descriptor_mut(2).range.start = vec![2, 1].into()),
        ("it was split lately", |bench| {
            bench.descriptor_mut(1).range.start = vec![1, 1].into();
            bench.descriptor_mut(1).epoch.version += 1;
        }),
        ("the neighbour was split lately", |bench| {
            bench.descriptor_mut(2).range.end = vec![2, 1].into();
            bench.descriptor_mut(2).epoch.version += 1;
        }),
    ];
    for (why, spoil) in spoils {
        let mut bench = bench();
        spoil(&mut bench);
        if bench.placement.cluster().region(2.into()).is_some() && bench.placement.operator(2.into()).is_none() {
            // Operators for the neighbour do not matter here.
            let neighbour = bench.report(2);
            bench.hear_without_ids(neighbour);
        }
        bench.placement.drain_totals();
        assert_eq!(bench.hear(1), None, "{why}");
        assert!(bench.placement.operator(1.into()).is_none(), "{why}");
        assert_eq!(bench.placement.drain_totals().limited, 0, "{why}: there is nothing to wait for");
    }
}

fn learner(store: u64) -> Peer {
    Peer { role: PeerRole::Learner, ..Peer::voter((900 + store).into(), store.into()) }
}

fn pend(bench: &mut Bench, id: u64) {
    let region = bench.region_mut(id);
    region.pending_peers = region.peer_on(3.into()).into_iter().collect();
}

fn change(bench: &mut Bench, id: u64, change: fn(&mut Vec<Peer>)) {
    let descriptor = bench.descriptor_mut(id);
    change(&mut descriptor.peers);
    descriptor.epoch.conf_ver += 1;
}

#[test]
fn no_merge_makes_a_busy_region() {
    let load = |requests_per_second, mib| Some(RegionLoad { requests_per_second, bytes_per_second: mib * MIB });
    let cases = [
        (load(700, 7), load(799, 7), true),
        (load(700, 0), load(800, 0), false),
        (load(0, 8), load(0, 7), false),
        (load(0, 0), load(u64::MAX, 0), false),
        (None, load(0, 0), false),
        (load(0, 0), None, false),
    ];
    for (own, neighbours, merges) in cases {
        let mut bench = bench_with_loads(own, neighbours);
        bench.hear(2);
        assert_eq!(bench.hear(1).is_some(), merges, "{own:?} and {neighbours:?}");
    }
}

#[test]
fn stores_that_do_not_split_set_no_limit() {
    let mut bench = bench();
    bench.region_mut(2).approximate_bytes = 1 << 40;
    bench.hear(2);
    assert_eq!(bench.hear(1), None);
    bench.placement.set_merges(bench.now, StoreMerges { are_understood: true, ..StoreMerges::default() });
    assert_eq!(line(&bench.hear(1).unwrap()), "merge into 2");
}

#[test]
fn nothing_merges_for_a_while_after_a_start_or_a_split() {
    let mut bench = young();
    for _ in 0..360 {
        assert_eq!(bench.hear(1), None);
        bench.hear_stores();
    }
    bench.pass(Duration::from_secs(1));
    assert_eq!(line(&bench.hear(1).unwrap()), "merge into 2");
    // The right half of region 2 is new, and what is left of 2 is as young.
    bench.placement.cancel(bench.now, 1.into()).unwrap();
    bench.descriptor_mut(2).range.end = vec![2, 9].into();
    bench.hear(2);
    assert_eq!(bench.hear(1), None);
    configure(&mut bench, "schedule.split-merge-interval", "1m");
    bench.pass(Duration::from_secs(61));
    bench.hear_stores();
    assert!(bench.hear(1).is_some());
}

#[test]
fn the_smaller_neighbour_is_preferred_and_then_the_nearer_one() {
    let merges_into = |left: RegionReport, right: RegionReport| {
        let mut bench = young();
        bench.set(left);
        bench.set(sized(2, &[1, 2, 3], 10));
        bench.set(right);
        age(&mut bench);
        bench.hear(2);
        let operator = bench.placement.operator(2.into()).unwrap();
        let into = |step: &placement::Step| match step {
            placement::Step::Merge { target, .. } => Some(target.id.0),
            _ => None,
        };
        operator.steps().find_map(into).unwrap()
    };
    assert_eq!(merges_into(sized(1, &[1, 2, 3], 70), sized(3, &[1, 2, 3], 60)), 3);
    assert_eq!(merges_into(sized(1, &[1, 2, 3], 60), sized(3, &[1, 2, 3], 70)), 1);
    assert_eq!(merges_into(sized(1, &[1, 2, 4], 60), sized(3, &[1, 2, 3], 60)), 3);
    assert_eq!(merges_into(sized(1, &[1, 2, 3], 60), sized(3, &[1, 2, 4], 60)), 1);
    assert_eq!(merges_into(sized(1, &[1, 2, 3], 380), sized(3, &[3, 4, 5], 300)), 3, "the other one is full");
}

#[test]
fn members_move_to_the_neighbours_stores_first() {
    let mut bench = bench();
    bench.set(sized(2, &[3, 4, 5], 100));
    let commands = bench.obey_all(1);
    let expected = [
        "learner 4",
        "learner 5",
        "transfer to 3",
        "voter 4, voter 5, learner 1, learner 2",
        "leave joint",
        "remove 1",
        "remove 2",
        "merge into 2",
    ];
    assert_eq!(commands, expected);
    bench.hear(2);
    assert_eq!(bench.last_ending(), ("merge-region", Ending::Finished));
}

#[test]
fn members_move_within_the_limits() {
    type Fill = fn(&mut Bench);
    let fills: [(&str, Fill); 5] = [
        ("the store is busy", |bench| bench.stores.get_mut(&4.into()).unwrap().is_busy = true),
        ("the store receives many snapshots", |bench| {
            bench.stores.get_mut(&4.into()).unwrap().receiving_snapshots = 64;
        }),
        ("the leader's store sends many snapshots", |bench| {
            bench.stores.get_mut(&1.into()).unwrap().sending_snapshots = 64;
        }),
        ("no peers may move", |bench| configure(bench, "schedule.replica-schedule-limit", "0")),
        ("the store loses many peers", |bench| {
            configure(bench, "schedule.store-limit", "1");
            for id in 10..15 {
                bench.set(sized(id, &[3, 1, 2, 5], 256));
                bench.admin_request(id, &AdminRequest::RemovePeer { from: 3.into() }).ok();
            }
        }),
    ];
    for (why, fill) in fills {
        let mut bench = bench();
        bench.set(sized(2, &[1, 2, 4], 100));
        fill(&mut bench);
        bench.hear_stores();
        assert_eq!(bench.hear(1), None, "{why}");
        assert!(bench.placement.waiting() > 0, "{why}: it is looked at again");
        bench.set(sized(2, &[1, 2, 3], 100));
        assert!(bench.hear(1).is_some(), "{why}: where no peer has to move, that is no reason");
    }
}

#[test]
fn only_so_many_regions_merge_at_a_time() {
    let mut bench = Bench::new(PlacementConfig::default(), 3);
    bench.placement.set_merges(bench.now, MERGES);
    (1..=100).for_each(|id| drop(bench.set(sized(id, &[1, 2, 3], 1))));
    age(&mut bench);
    (1..=100).for_each(|id| drop(bench.hear(id)));
    assert_eq!(bench.placement.operators().len(), 8);
    assert!(bench.placement.waiting() > 0);
    let mut taken: Vec<u64> = Vec::new();
    for operator in bench.placement.operators() {
        let Some(placement::Step::Merge { source, target }) = operator.steps().last() else { panic!("{operator:?}") };
        taken.extend([source.id.0, target.id.0]);
    }
    taken.sort_unstable();
    taken.dedup();
    assert_eq!(taken.len(), 16, "each region takes part in one merge");
}

#[test]
fn a_busy_region_is_asked_again_until_its_time_is_over() {
    let mut bench = bench();
    let first = bench.hear(1).unwrap();
    let operator = bench.placement.operator(1.into()).unwrap().id();
    for _ in 0..59 {
        bench.pushed.clear();
        bench.hear_stores();
        assert_eq!(bench.hear(1), Some(first.clone()));
        assert_eq!(bench.placement.operator(1.into()).unwrap().id(), operator);
    }
    bench.pass(Duration::from_secs(20));
    bench.hear_store(1.into(), bench.stores[&1.into()]);
    assert_eq!(bench.last_ending(), ("merge-region", Ending::TimedOut("merge")));
}

/// A region that has begun to merge changes its epoch, and serves no request for a moment.
#[test]
fn a_merge_under_way_is_not_ordered_again() {
    let mut bench = bench();
    bench.hear(1).unwrap();
    bench.descriptor_mut(1).epoch.version += 1;
    bench.descriptor_mut(1).epoch.conf_ver += 1;
    assert_eq!(bench.hear(1), None);
    assert!(bench.placement.operator(1.into()).is_some());
    bench.descriptor_mut(1).epoch.version += 1;
    bench.hear(1);
    let why = "the region changed otherwise before it could merge";
    assert_eq!(bench.last_ending(), ("merge-region", Ending::Cancelled(why.to_owned())));
}

#[test]
fn another_change_of_either_region_ends_the_operator() {
    let changes: [fn(&mut types::RegionDescriptor); 4] = [
        |region| region.epoch.version += 1,
        |region| region.epoch.conf_ver += 1,
        |region| {
            region.peers[2] = learner(4);
            region.epoch.version += 1;
            region.epoch.conf_ver += 1;
        },
        |region| {
            region.range.start = [&region.range.start[..], &[0]].concat().into();
            region.epoch.version += 1;
            region.epoch.conf_ver += 1;
        },
    ];
    for change in changes {
        for (id, who) in [(1, "the region changed otherwise"), (2, "the region that it merges into")] {
            let mut bench = bench();
            bench.hear(1).unwrap();
            assert_eq!(bench.hear(2), None);
            assert!(bench.placement.operator(1.into()).is_some());
            change(bench.descriptor_mut(id));
            bench.hear(id);
            assert!(matches!(bench.last_ending().1, Ending::Cancelled(why) if why.starts_with(who)));
        }
    }
}

/// A late report of the region does not end its merge. The neighbour's report does, and takes the region out of the
/// table.
#[test]
fn a_merge_is_done_when_the_region_is_gone() {
    let mut bench = bench();
    let command = bench.hear(1).unwrap();
    let source = bench.report(1);
    bench.obey(&command);
    bench.hear_without_ids(source);
    assert_eq!(bench.placement.operators().len(), 1);
    bench.hear(2);
    assert!(bench.placement.cluster().region(1.into()).is_none());
    assert_eq!(bench.last_ending(), ("merge-region", Ending::Finished));
}

#[test]
fn a_neighbour_has_no_other_operator_but_a_more_urgent_one() {
    let mut bench = bench();
    bench.hear(1).unwrap();
    bench.region_mut(2).approximate_bytes = MIB;
    assert_eq!(bench.hear(2), None, "it does not merge the other way");
    bench.down(2, 3, 4000);
    assert_eq!(line(&bench.hear(2).unwrap()), "learner 4");
    let replaced_by = bench.placement.operator(2.into()).unwrap().id();
    assert_eq!(bench.last_ending(), ("merge-region", Ending::Replaced(replaced_by)));
    let mut bench = self::bench();
    bench.hear(1).unwrap();
    let (people, _) = bench.admin_request(2, &AdminRequest::TransferLeader { to: 2.into() }).unwrap();
    assert_eq!(bench.last_ending(), ("merge-region", Ending::Replaced(people)));
}

#[test]
fn a_neighbour_moves_to_a_better_place_after_the_merge() {
    let mut bench = bench();
    let command = bench.hear(1).unwrap();
    for (store, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        bench.add_store(store, &[("zone", zone)]);
    }
    configure(&mut bench, "replication.location-labels", "zone");
    assert_eq!(bench.hear(2), None);
    assert!(bench.placement.operator(1.into()).is_some());
    bench.obey(&command);
    assert_eq!(line(&bench.hear(2).unwrap()), "learner 4");
}

#[test]
fn merges_take_no_room_from_repairs() {
    let mut bench = bench();
    configure(&mut bench, "schedule.replica-schedule-limit", "1");
    bench.hear(1).unwrap();
    assert_eq!(line(&bench.set(region(9, &[1, 2])).unwrap()), "learner 4");
}

#[test]
fn a_store_that_does_not_understand_merges_ends_them() {
    let mut bench = bench();
    bench.hear(1).unwrap();
    bench.placement.set_merges(bench.now, MERGES);
    assert!(bench.placement.operator(1.into()).is_some());
    bench.placement.set_merges(bench.now, StoreMerges { are_understood: false, ..MERGES });
    assert_eq!(bench.hear(1), None);
    assert!(matches!(bench.last_ending(), ("merge-region", Ending::Cancelled(_))));
}
