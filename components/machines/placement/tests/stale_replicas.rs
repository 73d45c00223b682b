//! A full store that has missed deletes drops its replicas, and gets them again (B5).

use placement::{PlacementConfig, StoreLoad};

use crate::common::{Bench, GIB, region};

/// Three stores. The third one is full with 90 GiB of files, and its replicas of two regions are behind. Each region
/// has so many GiB at its leader.
fn bench(region_gib: u64) -> Bench {
    let mut bench = Bench::new(PlacementConfig::default(), 3);
    let full = StoreLoad { capacity_bytes: 100 * GIB, data_bytes: 90 * GIB, ..StoreLoad::default() };
    bench.stores.insert(3.into(), full);
    for id in [1, 2] {
        let mut region = region(id, &[1, 2, 3]);
        region.approximate_bytes = region_gib * GIB;
        region.pending_peers = Vec::from_iter(region.peer_on(3.into())).into();
        bench.regions.insert(id.into(), region);
        bench.hear(id);
    }
    bench
}

/// Lets so many reports of the stores pass, ten seconds apart. Returns the number of replicas at the third store.
fn replicas_after(bench: &mut Bench, reports: usize) -> usize {
    for _ in 0..reports {
        for (store, load) in bench.stores.clone() {
            bench.hear_store(store, load);
        }
        bench.pushed.clear();
        [1, 2].into_iter().for_each(|id| _ = bench.obey_all(id));
        bench.pass(std::time::Duration::from_secs(10));
    }
    bench.regions.values().filter(|region| region.peer_on(3.into()).is_some()).count()
}

#[test]
fn stale_replicas_go_one_at_a_time_and_come_back() {
    let mut bench = bench(20);
    assert_eq!(replicas_after(&mut bench, 6), 2, "the store may still be compacting");
    assert_eq!(replicas_after(&mut bench, 1), 1);
    assert_eq!(bench.last_ending().0, "drop-stale-replica");
    let load = bench.stores.get_mut(&3.into()).unwrap();
    (load.available_bytes, load.data_bytes) = (45 * GIB, 45 * GIB);
    assert_eq!(replicas_after(&mut bench, 10), 2, "the other replica has space for its snapshot now");
}

#[test]
fn a_replica_without_space_for_its_snapshot_moves_to_a_new_store() {
    for (region_gib, left) in [(20, 0), (10, 2)] {
        let mut bench = bench(region_gib);
        bench.stores.get_mut(&3.into()).unwrap().available_bytes = 30 * GIB;
        bench.add_store(4, &[]);
        assert_eq!(replicas_after(&mut bench, 6), left, "regions of {region_gib} GiB");
    }
}

#[test]
fn a_replica_stays_if_it_would_not_fit_again() {
    // With the reserve, the store would use 80 and 82 % of its disk. `low-space-ratio` is 0.8.
    assert_eq!(replicas_after(&mut bench(35), 7), 1);
    assert_eq!(replicas_after(&mut bench(36), 20), 2);
}

#[test]
fn a_replica_stays_unless_the_others_are_a_whole_quorum() {
    let mut beside_a_lost_one = bench(20);
    [1, 2].into_iter().for_each(|id| beside_a_lost_one.down(id, 2, 30));
    assert_eq!(replicas_after(&mut beside_a_lost_one, 20), 2);

    let mut beside_a_damaged_one = bench(20);
    beside_a_damaged_one.placement.set_damaged(beside_a_damaged_one.now, 2.into(), true);
    assert_eq!(replicas_after(&mut beside_a_damaged_one, 20), 2);
}
