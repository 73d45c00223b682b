//! The data of a store that is replaced move once (B15).

use placement::{DownPeer, Obstacle, PlacementConfig, Scheduler, Unfit};
use types::{Remedy, StoreId};

use crate::common::{Bench, labels, region};

const OLD: u64 = 6;
const NEW: u64 = 7;

/// Six stores have 48 replicas each, and a seventh is empty. A store gets 12 of these regions in a minute.
fn bench() -> Bench {
    let mut bench = Bench::new(PlacementConfig { store_limit: 3, ..PlacementConfig::default() }, NEW);
    for id in 1..=96 {
        bench.set(region(id, &[0, 1, 2].map(|next| (id + next) % 6 + 1)));
    }
    bench
}

/// Ten seconds pass, in which the regions do all that they are told.
fn work(bench: &mut Bench) {
    bench.hear_stores();
    while let Some(region) = bench.placement.operators().map(|operator| operator.region()).min() {
        bench.obey_all(region.0);
    }
}

fn replicas(bench: &Bench, store: u64) -> u64 {
    bench.placement.cluster().counts(StoreId(store)).regions
}

#[test]
fn a_drain_waits_for_the_new_store() {
    let mut bench = bench();
    bench.leave(OLD, &[]);
    work(&mut bench);
    let drain = bench.placement.drain(bench.now, StoreId(OLD));
    assert!(drain.waiting.keys().all(|obstacle| !obstacle.needs_people()), "{drain:?}");
    assert_eq!(replicas(&bench, OLD) + replicas(&bench, NEW), 48);
    (0..20).for_each(|_| work(&mut bench));
    assert_eq!(replicas(&bench, OLD), 0);
    assert!(replicas(&bench, NEW) >= 44, "{}", replicas(&bench, NEW));
}

#[test]
fn a_drain_waits_for_a_new_store_that_still_starts() {
    let mut bench = bench();
    bench.stores.get_mut(&StoreId(NEW)).unwrap().is_busy = true;
    bench.hear_stores();
    bench.leave(OLD, &[]);
    work(&mut bench);
    assert_eq!(replicas(&bench, OLD), 48);
}

#[test]
fn a_replica_in_danger_goes_to_any_store() {
    let dangers: [fn(&mut Bench); 3] = [
        |bench| bench.placement.set_damaged(bench.now, StoreId(OLD), true),
        |bench| bench.stores.get_mut(&StoreId(OLD)).unwrap().available_bytes = 0,
        |bench| {
            for id in 1..=96 {
                let region = bench.region_mut(id);
                let old = region.peer_on(StoreId(OLD)).filter(|peer| peer.id != region.leader.id);
                region.down_peers = old.map(|peer| DownPeer { peer, down_seconds: 60 }).into_iter().collect();
                bench.hear(id);
            }
        },
    ];
    for (at, danger) in dangers.into_iter().enumerate() {
        let mut bench = bench();
        danger(&mut bench);
        bench.leave(OLD, &[]);
        (0..2).for_each(|_| work(&mut bench));
        let elsewhere = 48 - replicas(&bench, OLD) - replicas(&bench, NEW);
        assert!(elsewhere >= 15, "danger {at}: {elsewhere}");
    }
}

#[test]
fn a_damaged_store_keeps_its_zone_while_its_spare_is_at_a_limit() {
    let location_labels = vec!["zone".to_owned()];
    let mut bench = Bench::new(PlacementConfig { store_limit: 3, location_labels, ..PlacementConfig::default() }, 0);
    (1..).zip(["b", "c", "a", "a", "c"]).for_each(|(store, zone)| bench.add_store(store, &[("zone", zone)]));
    bench.hear_stores();
    for id in 1..=48 {
        bench.set(region(id, &[1, 2, 3]));
    }
    bench.placement.set_paused(Scheduler::ALL.into());
    bench.placement.set_damaged(bench.now, StoreId(3), true);
    bench.leave(3, &[("zone", "a")]);
    for _ in 0..30 {
        work(&mut bench);
        assert_eq!(replicas(&bench, 3) + replicas(&bench, 4), 48);
    }
    assert_eq!(replicas(&bench, 3), 0);
}

#[test]
fn a_damaged_store_keeps_its_zone_after_the_loss_of_its_spare_until_it_dies() {
    let mut bench = Bench::new(PlacementConfig { location_labels: vec!["zone".to_owned()], ..Default::default() }, 0);
    (1..).zip(["b", "c", "a", "a", "c"]).for_each(|(store, zone)| bench.add_store(store, &[("zone", zone)]));
    bench.hear_stores();
    bench.set(region(1, &[1, 2, 3]));
    bench.placement.set_paused(Scheduler::ALL.into());
    [3, 4].into_iter().for_each(|store| bench.placement.set_damaged(bench.now, StoreId(store), true));
    bench.placement.set_in_repair([StoreId(3)].into());
    bench.leave(3, &[("zone", "a")]);
    (0..5).for_each(|_| work(&mut bench));
    assert_eq!(replicas(&bench, 3), 1);
    let server_in_a = Remedy::add_server(labels(&[("zone", "a")]), "");
    assert_eq!(bench.placement.drain_remedies(bench.now, StoreId(3)), [server_in_a]);
    bench.stores.remove(&StoreId(3));
    (0..3).for_each(|_| work(&mut bench));
    bench.hear(1);
    work(&mut bench);
    assert_eq!(replicas(&bench, 5), 1, "a third copy matters more than its zone");
}

#[test]
fn a_drain_does_not_wait_long_for_a_store_that_never_reports() {
    let mut bench = Bench::new(PlacementConfig::default(), OLD);
    for id in 1..=12 {
        bench.set(region(id, &[0, 1, 2].map(|next| (id + next) % 6 + 1)));
    }
    (0..3).for_each(|_| work(&mut bench));
    bench.placement.set_store(bench.now, StoreId(NEW), &Default::default(), false);
    bench.leave(OLD, &[]);
    work(&mut bench);
    assert_eq!(replicas(&bench, OLD), 6);
    (0..5).for_each(|_| work(&mut bench));
    assert_eq!(replicas(&bench, OLD), 0);
}

#[test]
fn a_drain_does_not_wait_for_ever() {
    let mut bench = bench();
    bench.leave(OLD, &[]);
    work(&mut bench);
    bench.stores.get_mut(&StoreId(NEW)).unwrap().receiving_snapshots = 64;
    (0..3).for_each(|_| work(&mut bench));
    let waits = bench.placement.drain(bench.now, StoreId(OLD));
    assert_eq!(waits.main_obstacle(), Some(Obstacle::NoStore(Unfit::Detour)));
    (0..62).for_each(|_| work(&mut bench));
    assert_eq!(replicas(&bench, OLD), 0);
}
