//! Drills: faults that last, on real processes, and a scripted operator who follows the product's own advice.
//!
//! For example, a machine dies. The drill never brings it back. `ctl health` names remedies as values: add a server,
//! and remove the old store. The operator does just that. A probe that shares no code with health then judges whether
//! the cluster is whole again.
//!
//! A drill may have a second site with a standby. The operator then reads health at both sites.
//!
//! Each machine has a network namespace and a small disk in memory, so the drills need root. Their clocks run five
//! times as fast as the real ones.
//!
//! Reading order: [`plan`] with its [`words`], [`drill`], [`judge`], then [`operator`], [`probe`], [`faults`] and
//! [`tenant`]. For two sites: [`world`], [`survey`], [`outages`] and [`tasks`].

mod acts;
mod advice;
mod audit;
mod authority;
mod clients;
mod clock;
mod disk;
mod draw;
mod drill;
mod equipment;
mod facts;
mod faults;
mod features;
mod http;
mod job;
mod judge;
mod machine;
mod markers;
mod network;
mod operator;
mod outages;
mod plan;
mod probe;
mod series;
mod service;
mod site;
mod supervisor;
mod survey;
mod tasks;
mod tenant;
mod words;
mod world;

use std::env;
use std::path::Path;
use std::time::{Duration, Instant};

use self::drill::Outcome;
use self::network::Network;
use self::plan::Plan;
use self::words::{Fault, Feature};
use crate::support::disks::enter_namespace;
use crate::support::run_within;
use crate::support::settings::{number, seed};

/// Only a drill that hangs takes longer, also at the machine's own speed.
const REAL_BOUND: Duration = Duration::from_secs(3600);

/// How much faster the clocks run. With more, the servers miss their deadlines on a busy machine.
const SPEED: u64 = 5;

/// The same where the CPU is short, as in `make test`, whose other tests take most of the machine.
const LOW_SPEED: u64 = 2;

/// The clocks make no CPU quicker. Two sites with full disks have more work than two slow cores can do at full speed.
fn speed_of(plan: &Plan) -> u64 {
    if plan.has_fault(Fault::FilledByClients) && plan.has(Feature::Standby) { LOW_SPEED } else { SPEED }
}

fn parse(line: &str) -> Plan {
    line.parse().unwrap_or_else(|error| panic!("{error}"))
}

/// Plays a plan in this process. Returns `None` if this machine cannot make the namespaces.
fn play(plan: &Plan, speed: u64) -> Option<Outcome> {
    // The mounts come first: the thread that starts the servers must see the disks.
    let mounts = enter_namespace().map_err(|error| format!("small disks cannot be mounted: {error}"));
    let network = mounts.and_then(|()| Network::enter());
    let network = network.map_err(|why| println!("skipped: {why}")).ok()?;
    let mut outcome = None;
    run_within(REAL_BOUND, async { outcome = Some(drill::play(plan, network, speed as u32).await) });
    outcome
}

fn must_pass(line: &str) {
    assert_eq!(play(&parse(line), LOW_SPEED).and_then(|outcome| outcome.failure), None);
}

#[test]
fn a_dead_machine_is_replaced_in_its_zone() {
    must_pass("seed=1 servers=abcc isolation dead@lone");
}

#[test]
fn a_flipped_bit_is_repaired_while_the_schedulers_are_paused() {
    must_pass("seed=2 servers=--- paused flipped-bit@coordinator");
}

#[test]
fn a_missing_log_and_a_cut_link_are_named() {
    must_pass("seed=3 servers=--- young missing-log@follower cut-link@coordinator");
}

#[test]
fn a_dead_machine_and_an_emptied_disk_lead_to_a_recovery() {
    must_pass("seed=5 servers=--- late dead@follower emptied-disk@coordinator");
}

#[test]
fn a_tenant_gets_out_of_its_full_quota_while_a_server_is_stopped() {
    must_pass("seed=6 servers=--- young tidy-tenant stopped@coordinator");
}

#[test]
fn a_standby_gets_its_late_rights_and_takes_over_from_a_dead_site() {
    must_pass("seed=7 servers=- west=- young standby rights dead@east");
}

#[test]
fn a_refused_remedy_names_the_cut_link_to_the_primary() {
    must_pass("seed=1799425672 servers=- west=- young standby removed-hold@east cut-link@west");
}

/// Plays the plan in `DRILL_PLAN`, or else a series of fresh seeds.
#[test]
#[ignore = "make drills runs it"]
fn on_request() {
    let Ok(line) = env::var("DRILL_PLAN") else { return play_series() };
    let line = line.parse().map_or(line, |seed| plans_of(seed)[0].to_string());
    let plan = parse(&line);
    let speed = number("DRILL_SPEED").unwrap_or(speed_of(&plan));
    let outcome = play(&plan, speed).expect("the drills need root, `ip` and `mount`");
    println!("{}{}", series::OUTCOME, serde_json::to_string(&outcome).unwrap());
    assert_eq!(outcome.failure, None);
}

/// What a series plays for a seed. Without `DRILL_SITES` a third of the plans has two sites, and the seeds of each kind
/// are still successive.
fn plans_of(seed: u64) -> Vec<Plan> {
    match number("DRILL_SITES") {
        None if seed.is_multiple_of(2) => vec![draw::one_site(seed), draw::two_sites(seed / 2)],
        None | Some(1) => vec![draw::one_site(seed)],
        Some(2) => vec![draw::two_sites(seed)],
        Some(other) => panic!("a drill has 1 or 2 sites, and not {other}"),
    }
}

fn play_series() {
    let (began, minutes) = (Instant::now(), number("DRILL_MINUTES").unwrap_or(u64::MAX));
    let runs = number("DRILL_RUNS").or(number("DRILL_MINUTES").map(|_| u64::MAX)).unwrap_or(1);
    let plans = (seed()..).flat_map(plans_of).take(runs as usize);
    let plans = plans.take_while(|_| began.elapsed().as_secs() / 60 < minutes);
    let jobs = number("DRILL_JOBS").unwrap_or(1) as usize;
    let stories = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("drills");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    assert!(runtime.block_on(series::play(plans, jobs, &stories)), "some drills have failed");
}
