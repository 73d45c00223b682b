//! etcd's Go client at the etcd ports of all stores, under the faults of a plan, while regions split, merge and move.
//! The program in `tests/client_go/etcd` judges its history, its mutex and its watches.

use super::disturber::Disturber;
use super::mover::{self, Mover, STORES};
use super::network::Network;
use super::plan;
use crate::client_go::program::Program;
use crate::support::foreign;
use crate::support::process::DIFFERS;

/// The program's keys are `key/0` and so on.
const KEYS: u64 = 8;

/// `None` if the rounds are skipped.
pub fn program() -> Option<Program> {
    Program::build_and_test("./etcd", "client_go_etcd")
}

pub async fn round(program: &Program, seed: u64, network: Box<dyn Network>) {
    let shape = mover::shape(seed, &["etcd/k/key/2", "etcd/k/key/4", "etcd/k/key/6", "etcd/k/lock/"]);
    let steps = plan::draw(seed, super::LENGTH, STORES, shape.is_hosted, network.abilities());
    println!("hosted: {}; settings: {:?}", shape.is_hosted, shape.settings);
    steps.iter().for_each(|step| println!("{step}"));
    let mut endpoints = Vec::new();
    let mut disturber = Disturber::start_with(shape, network, |process, party, network| {
        let [inside, outside] = network.further_port(party, &process);
        let process = process.flag("--etcd-addr", &inside).setting("ETCD__ADVERTISE_ADDR", &outside);
        endpoints.push(outside);
        process
    })
    .await;
    let mut borders: Vec<String> = (0..KEYS).map(|number| format!("etcd/k/key/{number}")).collect();
    borders.extend(["etcd/k/lock/", "etcd/k/tally", "etcd/l"].map(String::from));
    let mut mover = Mover::new(&disturber.cluster, seed, borders).await;

    let mut command = program.bare_command();
    command.args(["-endpoints", &endpoints.join(","), "-seed", &seed.to_string()]);
    foreign::under_load(command, async {
        tokio::select! {
            () = disturber.disturb(&steps) => {}
            () = mover.work() => {}
        }
        mover.complete().await;
    })
    .await;

    mover.settled().await;
    disturber.assert_nobody_gave_up();
    disturber.cluster.assert_no_panic();
    disturber.cluster.stores.iter().for_each(|store| store.assert_never_told(DIFFERS));
}
