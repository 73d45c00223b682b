//! What watches cost the stores: commits, the sleep of regions, and memory.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::StreamExt;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use types::KeyRange;

use super::{Events, LOAD, open};
use crate::harness::cpu::CpuTime;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::{REPLICAS, Sample};
use crate::harness::{clients, wait};
use crate::sides::children::Process;
use crate::sides::service::{Launch, Service, this_build};
use crate::targets::requests::{Work, Worker};
use crate::targets::turns::directory;
use crate::targets::walks::{REGIONS, await_sleep};

const IDLE_WATCHES: usize = 1000;
/// For how long a reader stops, unless what takes long is wanted.
const STOPPED: (Duration, Duration) = (Duration::from_secs(8), Duration::from_secs(60));
/// The stores have this memory in the part `stopped`. Their journals may take 1/32 of it (W10).
const MEMORY_MIB: f64 = 2048.0;

#[derive(Clone, Copy, PartialEq)]
enum Watches {
    None,
    /// One watch of all keys.
    All,
    /// Many watches of keys that are never written.
    Idle,
    /// One watch of all keys, whose client reads nothing.
    Stopped,
}

/// Reads a watch. The task ends only if the watch fails.
fn drain(events: Events, runtime: &Runtime) -> JoinHandle<()> {
    runtime.spawn(events.for_each(async |_| {}))
}

/// One-key transactions beside some watches. Gives the resident bytes of all stores at the end too.
fn turn(launch: Launch<'_>, watches: Watches, options: &Options) -> Result<(Sample, f64), String> {
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let service = Service::launch_with(&launch, directory.path(), &runtime)?;
    let mut streams = Vec::<Events>::new();
    for store in 0..REPLICAS {
        let idle = |number| KeyRange::prefix(format!("{:05}idle{number:04}", number % LOAD.regions).as_bytes());
        let ranges = match watches {
            Watches::All | Watches::Stopped if store == 0 => vec![KeyRange::all()],
            Watches::Idle => (store..IDLE_WATCHES).step_by(REPLICAS).map(idle).collect(),
            _ => continue,
        };
        streams.extend(open(service.address(store), ranges, &runtime)?);
    }
    let read = streams.extract_if(.., |_| watches != Watches::Stopped);
    let readers = Vec::from_iter(read.map(|events| drain(events, &runtime)));
    let client = Worker { client: service.batched(&runtime)?, work: Work::OnePhase, regions: LOAD.regions };
    let sample = clients::run(&runtime, &[client], service.processes(), LOAD, options)?;
    if readers.iter().any(JoinHandle::is_finished) {
        return Err("a watch has ended".to_owned());
    }
    Ok((sample, service.metric("process_resident_memory_bytes", &runtime)?))
}

fn launch(program: &Path) -> Launch<'_> {
    Launch { is_transactional: true, ..Launch::raw(program, LOAD.regions) }
}

/// The rows with watches are held against the row without one, and that row against the other build.
pub fn commits(options: &Options, report: &mut Report) -> Result<(), String> {
    let rows = [
        ("no watch", Watches::None, 0.99),
        ("a watch of all keys", Watches::All, 0.8),
        ("1,000 idle watches", Watches::Idle, 0.85),
    ];
    let contender =
        |name, program, watches| Contender::new(name, move || Ok(turn(launch(program), watches, options)?.0));
    let mut contenders = Vec::from(rows.map(|(name, watches, _)| contender(name, this_build(), watches)));
    contenders.extend(options.before.as_deref().map(|before| contender("before", before, Watches::None)));
    let samples = take_turns(options, &mut contenders)?;
    for ((name, watches, goal), own) in rows.into_iter().zip(&samples) {
        let (base, base_name) = if watches == Watches::None { (rows.len(), "before") } else { (0, "no watch") };
        let Some(base) = samples.get(base) else { continue };
        let ratio = Spread::of_ratio(own, base, Sample::rate);
        report.add("WATCH", format!("commits with {name} ÷ {base_name}"), ratio, Goal::AtLeast(goal));
    }
    Ok(())
}

/// A region that wakes sends raft messages.
pub fn sleep(options: &Options, report: &mut Report) -> Result<(), String> {
    let regions = options.size.unwrap_or(if options.large { REGIONS.1 } else { REGIONS.0 }).min(REGIONS.1);
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let service = Service::transactional(directory.path(), regions as usize, &[], &runtime)?;
    // Before the count: the schedulers even out the leaders of a new cluster, and that wakes regions.
    let mut pause = std::process::Command::new(this_build());
    let paused = pause.args(["ctl", "--pd", &service.endpoints().join(","), "scheduler", "pause", "all"]).output();
    paused.ok().filter(|output| output.status.success()).ok_or("the schedulers were not paused")?;
    let messages = await_sleep(&service, &runtime)?;
    let percent = || {
        let used = || CpuTime::with_others(service.stores().iter().map(Process::for_what));
        let before = used();
        let began = Instant::now();
        wait::pause(options.measured);
        let stores = (used() - before).groups.into_iter().filter(|(group, _)| group.starts_with("store/"));
        stores.map(|(_, time)| time).sum::<Duration>().div_duration_f64(began.elapsed()) * 100.0 / REPLICAS as f64
    };
    let unwatched = percent();
    let reader = drain(open(service.address(0), [KeyRange::all()], &runtime)?.remove(0), &runtime);
    wait::pause(options.warm_up);
    let added = Spread::of((0..options.rounds).map(|_| percent() - unwatched));
    if reader.is_finished() {
        return Err("the watch has ended".to_owned());
    }
    let sent = service.metric("raftyard_raft_sent_message_total", &runtime)? - messages;
    let what = format!("raft messages of {regions} sleeping regions under a watch");
    report.add("WATCH", what, Spread::of([sent]), Goal::AtMost(0.0));
    report.add("", "% of a core that the watch adds to a store", added, Goal::AtMost(1.0));
    Ok(())
}

/// Memory also grows with the load, so a turn without a watch is taken off.
pub fn stopped(options: &Options, report: &mut Report) -> Result<(), String> {
    let mut long = options.clone();
    long.measured = options.measured.max(if options.large { STOPPED.1 } else { STOPPED.0 });
    let limit = format!("{MEMORY_MIB}MiB");
    let launch = Launch { settings: &[("SERVER__MEMORY_USAGE_LIMIT", limit.as_str())], ..launch(this_build()) };
    let more = turn(launch, Watches::Stopped, &long)?.1 - turn(launch, Watches::None, &long)?.1;
    let what = format!("MiB that a reader adds to a store when it stops for {:?} under load", long.measured);
    report.add("WATCH", what, Spread::of([more / REPLICAS as f64 / 1024.0 / 1024.0]), Goal::AtMost(MEMORY_MIB / 32.0));
    Ok(())
}
