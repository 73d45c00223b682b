//! Clusters of real processes that balance themselves, without a command, under the load of client-go. In every test,
//!
//! - no request of the client fails, every read finds the last write, and another client finds all writes in the end;
//! - the verdict comes from outside: from the routes, the count of operators, and the metrics of the stores.
//!
//! `make test` runs the short form, with short intervals and low thresholds. `make balance` sets `BALANCE_IN_FULL` and
//! runs the same tests with the default settings and the times that the documentation promises.
//!
//! Reading order: this file, [`watch`], then the tests: [`stores`], [`hot_range`], [`slow_disk`].

mod hot_range;
mod slow_disk;
mod stores;
mod watch;

use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::client_go::program::Program;
use crate::support::placement::Placement;
use crate::support::{Cluster, ClusterShape, run_within};

#[test]
fn a_store_joins_one_restarts_and_one_is_lost() {
    run(stores::come_and_go);
}

#[test]
fn a_hot_range_spreads_over_five_stores() {
    run(hot_range::spreads);
}

#[test]
fn a_slow_disk_loses_its_leaders() {
    run(slow_disk::loses_its_leaders);
}

fn run(test: impl AsyncFnOnce(Form, Program)) {
    let Some(program) = Program::build() else { return };
    let form = if std::env::var_os("BALANCE_IN_FULL").is_some() { Form::Full } else { Form::Short };
    // Only a test that hangs takes longer.
    let bound = Duration::from_secs(60 * form.choose(10, 40));
    run_within(bound, test(form, program));
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Short,
    Full,
}

impl Form {
    fn choose<T>(self, short: T, full: T) -> T {
        if self == Self::Short { short } else { full }
    }

    /// Three stores, with regions that are cut at these keys.
    fn shape(self, split_keys: Vec<String>) -> ClusterShape {
        let shape = ClusterShape { split_keys, ..ClusterShape::default() };
        if self == Self::Full {
            return shape;
        }
        shape
            .setting("RAFTSTORE__PD_HEARTBEAT_INTERVAL_MS", 1000)
            .setting("RAFTSTORE__PD_STORE_HEARTBEAT_INTERVAL_MS", 300)
    }

    async fn placement(self, cluster: &Cluster) -> Placement {
        if self == Self::Full {
            return Placement::unchanged(cluster).await;
        }
        let placement = Placement::of(cluster).await;
        placement.configure(json!({ "replica-rest-time": "1s", "leader-rest-time": "1s" })).await;
        // On a busy machine any store may be slow for a moment, and would then get no leader for minutes.
        placement.ctl(&["scheduler", "pause", "slow"], "");
        placement
    }
}

/// A load on keys all over the alphabet.
struct Mix {
    writers: u32,
    /// How many reads follow each write.
    reads: u32,
    /// Most requests in a second; 0 for no limit.
    rate: u32,
}

impl Mix {
    fn command(&self, program: &Program, cluster: &Cluster) -> Command {
        let mut command = program.command(&cluster.endpoints(), "steady");
        for (flag, value) in [("-writers", self.writers), ("-reads", self.reads), ("-rate", self.rate)] {
            command.arg(flag).arg(value.to_string());
        }
        command
    }
}

/// Keys that give each of so many regions the same share of a [`Mix`].
fn even_cuts(regions: u32) -> Vec<String> {
    let letter = |number: u32| char::from(b'a' + number as u8);
    let heads = (1..regions).map(|region| region * 26 * 26 / regions);
    heads.map(|head| format!("{}{}", letter(head / 26), letter(head % 26))).collect()
}
