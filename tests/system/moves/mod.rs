//! Real stores that come, go, split their regions and lose their disks, while clients work on them. In every test,
//!
//! - the history of what the clients saw is linearizable, and everything that was acknowledged is there;
//! - in the end every region has its three voters where they should be, and no other store holds any of it;
//! - no process has panicked, and no replica differed from the others when they were compared, which they are all the
//!   time.
//!
//! `CHAOS_SEED` gives the seed of who is killed when, `CHAOS_MINUTES` lets rounds of ever new seeds follow each other.
//!
//! Reading order: this file, [`placement`], [`killer`], then the tests: [`exchange`], [`growth`], [`shrinking`],
//! [`wiped`], [`move_in`], and those that need a binary of another version: [`upgrade`], [`upgrade_hosted`].

mod bulk;
mod ending;
mod exchange;
mod growth;
mod killer;
mod move_in;
mod shrinking;
mod upgrade;
mod upgrade_hosted;
mod wiped;

use std::time::Duration;

use crate::client_go::program::Program;
use crate::support::settings::{
    first_release, later_release, minutes, release_with_bench, release_with_etcd_port, released, seed, seeds_for,
    short_or_long,
};
use crate::support::{ClusterShape, run_within};

/// Only a test that hangs takes longer.
const BOUND: Duration = Duration::from_secs(480);

#[test]
fn three_stores_become_five_and_then_three_others() {
    let length = Duration::from_secs(minutes() * 60 / 3);
    // With time at hand, all of the first three leave.
    let exchanges = if length.is_zero() { 1 } else { 2 };
    for seed in seeds_for(length) {
        println!("CHAOS_SEED={seed}");
        run_within(BOUND, exchange::stores(seed, exchanges));
    }
}

#[test]
fn one_region_becomes_many() {
    run_within(BOUND, growth::of_one_region());
}

#[test]
#[ignore = "make test-long runs it"]
fn a_hundred_regions_become_a_few() {
    run_within(BOUND, shrinking::of_deleted_regions());
}

#[test]
fn a_queue_has_a_bounded_number_of_regions() {
    run_within(BOUND, shrinking::of_a_queue());
}

#[test]
#[ignore = "make test-long runs it"]
fn a_wiped_store_is_replaced_and_comes_back_as_another() {
    run_within(BOUND, wiped::store());
}

#[test]
fn the_coordinator_moves_into_the_stores() {
    run_within(BOUND, move_in::under_load(None));
}

#[test]
#[ignore = "make upgrade FROM=e2c77ee runs it"]
fn a_released_version_is_upgraded_and_moves_its_coordinator_in() {
    let Some(released) = first_release() else { return };
    run_within(BOUND, move_in::under_load(Some(&released)));
}

/// `RAFTYARD_RELEASED_MERGES` says that the released version merges regions.
#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_is_upgraded_process_by_process() {
    let Some(released) = released() else { return };
    let seed = seed();
    println!("CHAOS_SEED={seed}");
    run_within(BOUND, upgrade::one_by_one(seed, &released));
}

#[test]
#[ignore = "make upgrade FROM=e2c77ee runs it"]
fn a_released_version_is_balanced_by_a_new_coordinator_and_gets_its_own_back() {
    let Some(released) = first_release() else { return };
    run_within(BOUND, upgrade::coordinator_and_back(&released));
}

#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_that_hosts_its_coordinator_is_upgraded() {
    let Some(released) = later_release() else { return };
    run_within(BOUND, upgrade_hosted::raw(seed(), &released));
}

#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_with_transactions_is_upgraded() {
    let Some(released) = later_release() else { return };
    let Some(client) = Program::build() else { return };
    run_within(BOUND, upgrade_hosted::transactional(seed(), &released, &client));
}

#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_is_upgraded_under_a_new_watch() {
    let Some(released) = later_release() else { return };
    let Some(client) = Program::build() else { return };
    run_within(BOUND, upgrade_hosted::watched(&released, &client));
}

#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_is_upgraded_under_etcd_clients() {
    let Some(released) = release_with_etcd_port() else { return };
    let Some(client) = Program::build_and_test("./etcd", "client_go_etcd") else { return };
    run_within(BOUND, upgrade_hosted::etcd(seed(), &released, &client));
}

#[test]
#[ignore = "make upgrade runs it"]
fn a_released_version_is_upgraded_under_its_own_clients() {
    let Some(released) = release_with_bench() else { return };
    run_within(BOUND, upgrade_hosted::released_clients(&released));
}

/// A cluster that reports, compacts its logs, flushes and compares its replicas all the time.
fn restless() -> ClusterShape {
    ClusterShape::default()
        .setting("RAFTSTORE__PD_HEARTBEAT_INTERVAL_MS", 500)
        .setting("RAFTSTORE__PD_STORE_HEARTBEAT_INTERVAL_MS", 300)
        .setting("RAFTSTORE__CONSISTENCY_CHECK_INTERVAL_MS", short_or_long(1000, 300))
        .setting("RAFTSTORE__COMPACT_ENTRIES", 64)
        .setting("RAFTSTORE__MAX_UNFLUSHED_AGE_MS", 2_000)
        .setting("STATE_ENGINE__MEMTABLE_BYTES", 4 << 20)
}
