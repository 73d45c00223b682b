//! HOT: the stores' CPU for a request over the protocol, beside the build that `RAFTYARD_BENCH_BEFORE` names.
//!
//! Each turn has a fresh cluster of processes. The CPU of the clients and of the coordinator does not count.

use super::requests::{self, Work};
use super::turns::figures;
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;

/// The goal for the CPU of each request ÷ before.
const CPU_GOAL: Goal = Goal::AtMost(1.05);

struct Part {
    name: &'static str,
    request: &'static str,
    work: Work,
    clients: usize,
    regions: usize,
}

/// A part on 16 regions.
const fn part(name: &'static str, request: &'static str, work: Work, clients: usize) -> Part {
    Part { name, request, work, clients, regions: 16 }
}

const PARTS: [Part; 10] = [
    part("few", "a raw put on 16 regions", Work::RawPut, 256),
    Part { regions: 1024, ..part("many", "a raw put on 1,024 regions", Work::RawPut, 256) },
    part("batch", "a batch put of 60 keys", Work::RawBatchPut, 32),
    part("get", "a raw get", Work::RawGet, 256),
    part("scan", "a raw scan of 50 keys", Work::RawScan, 64),
    part("txn-get", "a transactional get", Work::GetFresh, 256),
    part("txn-2pc", "a two-phase commit of one key", Work::TwoPhases, 256),
    part("txn-1pc", "a one-phase commit of one key", Work::OnePhase, 256),
    part("locks-near", "a pessimistic transaction of five keys in one region", Work::LocksInOneRegion, 16),
    part("locks-apart", "a pessimistic transaction in five regions", Work::LocksInManyRegions, 16),
];

/// Measures all parts. A part that fails does not end the others.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    for part in PARTS.iter().filter(|part| options.wants_part(&format!("hot-{}", part.name))) {
        let clients = options.size.map_or(part.clients, |size| size as usize);
        println!(" hot-{}: {}, {clients} clients", part.name, part.request);
        if let Err(cause) = compare(part, clients, options, report) {
            println!("  failed: {cause}");
            report.failed("HOT", &format!("{}: {cause}", part.name));
        }
    }
    Ok(())
}

fn compare(part: &Part, clients: usize, options: &Options, report: &mut Report) -> Result<(), String> {
    let load = Load { writers: clients, regions: part.regions, value_bytes: part.work.value_bytes(), rate: None };
    let contender = |(name, program)| Contender::new(name, move || requests::turn(program, part.work, load, options));
    let samples = take_turns(options, &mut options.builds().into_iter().map(contender).collect::<Vec<_>>())?;
    let mut add = |id, what: String, figure: fn(&Sample) -> f64, goal| {
        report.add(id, what, Spread::of(figures(&samples[0], figure)), Goal::None);
        if let Some(before) = samples.get(1) {
            let what = format!("  ÷ before ({:.1})", Spread::of(figures(before, figure)).median);
            report.add("", what, Spread::of_ratio(&samples[0], before, figure), goal);
        }
    };
    add("HOT", format!("µs of the stores' CPU for {}", part.request), Sample::stores_cpu, CPU_GOAL);
    add("", format!("such requests/s, {clients} clients"), Sample::rate, Goal::None);
    match samples.iter().flatten().map(|sample| sample.failures).sum::<u64>() {
        0 => Ok(()),
        failures => Err(format!("{failures} requests failed")),
    }
}
