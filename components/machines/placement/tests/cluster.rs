//! A model cluster that obeys with delays, failures, stale heartbeats and a coordinator that restarts: in every case,
//! each region ends fully replicated, never loses its quorum on the way, and is then left alone.

use std::time::Duration;

use placement::PlacementConfig;
use types::seed::Rng;

use crate::model::{Model, Weather};

const FAIR: Weather = Weather { loses_one_in: 0, delay_s: 1, auto_leave: false, stuck_learners: false, splits: false };
const ROUGH: Weather = Weather { loses_one_in: 5, delay_s: 8, auto_leave: true, stuck_learners: true, splits: true };

fn config() -> PlacementConfig {
    PlacementConfig {
        max_store_down_time: Duration::from_secs(120),
        store_limit: 15,
        replica_schedule_limit: 8,
        ..PlacementConfig::default()
    }
}

/// Nothing is moved to and fro: for a long time after all is healthy and known to be, nothing at all is done.
fn stays_quiet(model: &mut Model) {
    // What a store missed before it came back is still on its way.
    model.run(200);
    model.run_until_whole(3600);
    let before = model.created;
    model.run(1800);
    assert_eq!(model.created, before, "operators without a reason");
    assert!(model.is_whole());
}

#[test]
fn a_dead_store_is_replaced() {
    for seed in 0..20 {
        let mut model = Model::new(seed, config(), FAIR, 4, 12);
        model.run(200);
        assert_eq!(model.created, 0, "all was healthy");
        let lost = model.peers_on(2) as u64;
        model.kill(2);
        model.run_until_whole(1800);
        assert_eq!(model.created, lost, "one operator for each lost peer");
        assert_eq!(model.peers_on(2), 0);
        stays_quiet(&mut model);
    }
}

#[test]
fn a_store_that_comes_back_in_time_is_left_alone() {
    for seed in 0..20 {
        let mut model = Model::new(seed, config(), FAIR, 4, 12);
        model.run(200);
        model.kill(2);
        model.run(100);
        model.revive(2);
        model.run(600);
        assert_eq!(model.created, 0);
    }
}

#[test]
fn a_store_that_leaves_is_emptied() {
    for seed in 0..20 {
        let mut model = Model::new(seed, config(), FAIR, 4, 12);
        model.run(200);
        let held = model.peers_on(3);
        model.leave(3);
        model.run_until_whole(1800);
        assert_eq!(model.peers_on(3), 0);
        assert!(model.placement.is_vacant(3.into()));
        assert!(model.created <= 2 * held as u64, "a leader to move and a peer to replace, at the most");
        stays_quiet(&mut model);
    }
}

/// The model holds each store against its limit in every minute.
#[test]
fn a_store_is_not_flooded() {
    for seed in 0..5 {
        let config = PlacementConfig { store_limit: 1, replica_schedule_limit: 64, ..config() };
        let mut model = Model::new(seed, config, FAIR, 4, 60);
        model.run(200);
        model.kill(1);
        let lasted = model.run_until_whole(3600);
        // Each of the others gets 15 peers, four of them at once: each counts as a quarter.
        assert!(lasted > 120 + (15 - 4) * 60 / 4, "the limit makes it slow: {lasted} s");
    }
}

/// Three become five and then three again, the first three removed one after the other.
#[test]
fn a_cluster_moves_to_other_stores() {
    for seed in 0..10 {
        let mut model = Model::new(seed, config(), ROUGH, 3, 8);
        model.run(400);
        for store in 4..=6 {
            model.join(store, &[]);
        }
        for store in 1..=3 {
            model.leave(store);
            model.run_until_whole(20_000);
            assert_eq!(model.peers_on(store), 0);
        }
    }
}

/// Deaths, farewells, arrivals, people and restarts of the coordinator, all in bad weather. One store is dead at a
/// time.
fn chaos(seed: u64) -> (u64, u64) {
    let mut rng = Rng::new(seed);
    let weather = Weather { auto_leave: seed.is_multiple_of(2), ..ROUGH };
    let mut model = Model::new(seed, config(), weather, 5, 10);
    for round in 0..6 {
        model.run(100 + rng.below(300));
        if round < 2 && rng.one_in(2) {
            let store = model.random_store();
            model.leave(store);
            model.join(10 + round, &[]);
            model.run(rng.below(100));
        }
        if rng.one_in(3) {
            for _ in 0..5 {
                model.random_command();
                model.run(rng.below(60));
            }
        }
        if rng.one_in(2) {
            let store = model.random_store();
            model.kill(store);
            model.run(rng.below(400));
            if rng.one_in(3) {
                model.restart_driver();
            }
            model.run(rng.below(200));
            model.revive(store);
        }
        if rng.one_in(3) {
            model.restart_driver();
        }
        model.run_until_whole(30_000);
    }
    stays_quiet(&mut model);
    (model.trace, model.created)
}

#[test]
fn whatever_happens_the_cluster_becomes_whole() {
    let created: u64 = (0..24).map(|seed| chaos(seed).1).sum();
    assert!(created > 200, "it had something to do: {created}");
}

#[test]
fn one_seed_gives_one_result() {
    let results: Vec<_> = (0..4).map(|seed| (chaos(seed), chaos(seed))).collect();
    assert!(results.iter().all(|(first, second)| first == second));
    assert!(results.windows(2).all(|pair| pair[0] != pair[1]));
}

/// Regions that users have emptied merge until few are left, and then nothing is done any more.
#[test]
fn emptied_regions_merge_and_then_rest() {
    for seed in 0..3 {
        let config = PlacementConfig { split_merge_interval: Duration::from_secs(600), ..config() };
        let mut model = Model::new(seed, config, FAIR, 5, 100);
        model.allow_merges();
        model.run(1200);
        assert_eq!((model.regions(), model.created), (100, 0), "they are too large");
        model.empty_all();
        let mut lasted = 0;
        while model.regions() > 5 {
            model.run(60);
            lasted += 60;
            assert!(lasted < 7200, "{} regions are left after {lasted} s", model.regions());
        }
        stays_quiet(&mut model);
    }
}

/// Until every store is known to understand merges, nothing changes.
#[test]
fn emptied_regions_stay_where_a_store_does_not_understand_merges() {
    let config = PlacementConfig { split_merge_interval: Duration::from_secs(600), ..config() };
    let mut model = Model::new(1, config, FAIR, 5, 100);
    model.empty_all();
    model.run(3600);
    assert_eq!((model.regions(), model.created), (100, 0));
}

/// Replicas move apart and small regions together, in bad weather, while a store dies and the coordinator restarts.
#[test]
fn merges_and_moves_do_not_work_against_each_other() {
    for seed in 0..5 {
        let mut config = PlacementConfig { split_merge_interval: Duration::from_secs(600), ..config() };
        config.set("replication.location-labels", "zone").unwrap();
        let weather = Weather { splits: false, ..ROUGH };
        let mut model = Model::new(seed, config, weather, 6, 40);
        for store in 1..=6 {
            model.join(store, &[("zone", ["a", "b", "c"][store as usize % 3])]);
        }
        model.allow_merges();
        model.empty_all();
        model.run(900);
        model.kill(2);
        model.run(600);
        model.restart_driver();
        model.leave(3);
        model.revive(2);
        model.run(7200);
        assert!(model.regions() <= 5, "{} regions are left", model.regions());
        stays_quiet(&mut model);
    }
}
