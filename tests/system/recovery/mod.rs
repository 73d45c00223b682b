//! `raftyard ctl recover` against real stores that have lost their quorum.
//!
//! `make test` runs two of the tests. Each test waits ten seconds for the silence of the failed stores, so
//! `make test-long` runs the others.
//!
//! Reading order: this file, [`disaster`], then [`two_of_three`], [`three_of_five`], [`interrupted`], [`late_disk`],
//! [`manual`] and [`released`].

mod disaster;
mod interrupted;
mod late_disk;
mod manual;
mod released;
mod three_of_five;
mod two_of_three;

use crate::support::settings::first_release;
use crate::support::{ClusterShape, run};

#[test]
fn two_of_three_stores_are_lost_with_the_coordinator() {
    run(two_of_three::raw(ClusterShape::default().hosted()));
}

#[test]
#[ignore = "make test-long runs it"]
fn two_of_three_stores_are_lost_under_a_single_coordinator() {
    run(two_of_three::raw(ClusterShape::default()));
}

#[test]
#[ignore = "make test-long runs it"]
fn two_of_three_stores_of_a_bank_are_lost() {
    run(two_of_three::transactional());
}

#[test]
#[ignore = "make test-long runs it"]
fn a_recovery_ends_cursors_and_holds() {
    run(two_of_three::watched());
}

#[test]
fn health_offers_a_recovery_when_a_store_fails_after_another_was_given_up() {
    run(two_of_three::one_after_the_other());
}

#[test]
#[ignore = "make test-long runs it"]
fn three_of_five_hosting_stores_are_lost() {
    run(three_of_five::stores(ClusterShape::default().hosted()));
}

#[test]
#[ignore = "make test-long runs it"]
fn three_of_five_stores_are_lost_under_a_single_coordinator() {
    run(three_of_five::stores(ClusterShape::default()));
}

#[test]
#[ignore = "make test-long runs it"]
fn a_recovery_goes_on_after_its_command_was_killed() {
    run(interrupted::at_each_step(interrupted::Victim::Command));
}

#[test]
#[ignore = "make test-long runs it"]
fn a_recovery_goes_on_after_its_survivor_was_killed() {
    run(interrupted::at_each_step(interrupted::Victim::Survivor));
}

#[test]
#[ignore = "make test-long runs it"]
fn a_banned_disk_is_recovered_alone_and_backed_up() {
    run(late_disk::gives_its_writes_back());
}

#[test]
#[ignore = "make upgrade FROM=e2c77ee runs it"]
fn a_released_version_stops_a_recovery_and_refuses_its_traces() {
    let Some(program) = first_release() else { return };
    run(released::is_upgraded_first(&program));
}
