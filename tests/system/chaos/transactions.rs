//! A bank and lists by client-go's transactions under the faults of a plan, while regions split, merge and move. The
//! program in `tests/client_go` judges the history. Old versions live for seconds, so resolve-locks and GC passes run
//! too. Two watchers copy all keys meanwhile, and one of them is killed again and again.

use std::time::Duration;

use types::seed::Rng;

use super::disturber::Disturber;
use super::mover::{self, Mover, STORES};
use super::network::Network;
use super::plan;
use crate::client_go::program::Program;
use crate::support::foreign;
use crate::support::process::DIFFERS;
use crate::support::settings::minutes;
use crate::support::watcher::Watcher;

/// How long the single round of `make test` is disturbed.
const SHORT_LENGTH: Duration = Duration::from_secs(10);
/// A watcher is killed after at most this time, and a scan for a comparison is given up after the other one.
const LONGEST_RUN_MS: u64 = 3000;
const SCAN_TIMEOUT: Duration = Duration::from_secs(2);
/// The numbers in the program's keys are below these.
const ACCOUNTS: u64 = 24;
const LISTS: u64 = 12;

pub async fn round(program: &Program, seed: u64, network: Box<dyn Network>) {
    let length = if minutes() == 0 { SHORT_LENGTH } else { super::LENGTH };
    let split_keys = ["account/06", "account/12", "account/18", "list/", "list/04", "list/08"];
    let shape = mover::shape(seed, &split_keys).setting("GC__LIFE_TIME", "3s");
    let steps = plan::draw(seed, length, STORES, shape.is_hosted, network.abilities());
    println!("hosted: {}; settings: {:?}", shape.is_hosted, shape.settings);
    steps.iter().for_each(|step| println!("{step}"));
    let mut disturber = Disturber::start(shape, network).await;
    let keys = |name: &'static str, count: u64| (0..count).map(move |number| format!("{name}/{number:02}"));
    let borders = keys("account", ACCOUNTS).chain(keys("list", LISTS)).collect();
    let mut mover = Mover::new(&disturber.cluster, seed, borders).await;

    let client = client::layer::transactions(disturber.cluster.pd().await).with_timeout(SCAN_TIMEOUT);
    let mut watchers = ["steady", "killed"].map(|name| Watcher::start(name, &disturber.cluster.endpoints()));
    for watcher in &mut watchers {
        watcher.catch_up(&client).await;
    }

    foreign::under_load(program.command(&disturber.cluster.endpoints(), "disturbed"), async {
        tokio::select! {
            () = disturber.disturb(&steps) => {}
            () = mover.work() => {}
            () = kill_and_compare(&mut watchers, &client, Rng::new(!seed)) => {}
        }
        mover.complete().await;
    })
    .await;

    for watcher in watchers {
        watcher.finish(&client).await;
    }
    mover.settled().await;
    disturber.assert_nobody_gave_up();
    disturber.cluster.assert_no_panic();
    disturber.cluster.stores.iter().for_each(|store| store.assert_never_told(DIFFERS));
}

/// Never ends. A scan may fail under the faults, or because the hold has passed its mark meanwhile.
async fn kill_and_compare([steady, killed]: &mut [Watcher; 2], client: &txn::Client, mut rng: Rng) {
    loop {
        tokio::time::sleep(Duration::from_millis(rng.below(LONGEST_RUN_MS))).await;
        killed.kill();
        drop(killed.compare(client).await);
        drop(steady.compare(client).await);
    }
}
