//! CORES: how many cores a store can use for writes on 1,024 regions, with the settings of 32 cores.
//!
//! The busiest thread is the first to fill a core. So the work of all threads ÷ the work of that thread is the number
//! of cores that the store can use, and a small machine can count it. The figure does not show waits for locks or for
//! the disk.
//!
//! - `cores-instructions` counts in one of three servers, with gRPC and RocksDB. That store leads a third of the
//!   regions.
//! - `cores-memory` takes the CPU time of one of three stores in this process, on engines in memory and without a
//!   network.

pub mod callgrind;
mod counted;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use store::StoreConfig;

use crate::harness::load::{self, Load};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::Side;
use crate::sides::cluster::Cluster;

const CORES: usize = 32;

/// A large machine needs more clients than a small one to be busy.
const LOAD: Load = Load { writers: 512, regions: 1024, value_bytes: 256, rate: None };

/// The name of a thread, and its work in any unit.
type Work = (String, u64);

/// Measures both parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    if options.wants_part("cores-memory") {
        let threads = in_memory(options)?;
        println!(" ms of CPU on engines in memory");
        let cores = show(&threads, 1e6)?;
        report.add("CORES", "CPU of all threads ÷ the busiest, on engines in memory", Spread::of([cores]), Goal::None);
    }
    if !options.wants_part("cores-instructions") {
        return Ok(());
    }
    let what = "instructions of all threads ÷ the busiest";
    if !callgrind::is_installed() {
        report.skipped("CORES", what, "valgrind is not installed");
        return Ok(());
    }
    let (threads, writes) = counted::count(options)?;
    println!(" instructions for each of {writes} writes");
    let cores = show(&threads, writes as f64)?;
    report.add("CORES", what, Spread::of([cores]), Goal::AtLeast(8.0));
    let all = total(&threads);
    report.add("", "  instructions of the store for a write", Spread::of([all / writes as f64]), Goal::None);
    // The log writers take turns when they have no backlog. This figure counts them as one thread.
    let log = total(threads.iter().filter(|(name, _)| pool_of(name) == "log"));
    report.add("", "  ÷ those of all log writers together", Spread::of([all / log]), Goal::None);
    Ok(())
}

/// Prints the work of each thread, divided by `unit`, with a line for each pool. Returns the work of all ÷ that of the
/// busiest.
fn show(threads: &[Work], unit: f64) -> Result<f64, String> {
    let busiest = threads.iter().map(|(_, work)| *work).max().filter(|work| *work > 0).ok_or("no thread has worked")?;
    let all = total(threads);
    let mut pools: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (name, work) in threads.iter().filter(|(_, work)| *work as f64 >= unit / 2.0) {
        pools.entry(pool_of(name)).or_default().push(*work);
    }
    for (pool, mut works) in pools {
        works.sort_by_key(|work| Reverse(*work));
        let share = works.iter().sum::<u64>() as f64 * 100.0 / all;
        let each: Vec<String> = works.iter().map(|work| format!("{:.0}", *work as f64 / unit)).collect();
        println!("  {pool:<14}{share:5.1} %: {}", each.join(" "));
    }
    Ok(all / busiest as f64)
}

fn total<'a>(threads: impl IntoIterator<Item = &'a Work>) -> f64 {
    threads.into_iter().map(|(_, work)| *work as f64).sum()
}

/// A thread's name without the numbers of its store and of itself.
fn pool_of(name: &str) -> &str {
    name.trim_end_matches(|last: char| last.is_ascii_digit() || last == '-')
}

/// The nanoseconds of CPU that each thread of the first store takes under the load.
fn in_memory(options: &Options) -> Result<Vec<Work>, String> {
    let side: Arc<dyn Side> = Cluster::in_memory(LOAD.regions, &StoreConfig::default().with_cores(CORES))?;
    let before = first_stores_times();
    println!("  {}", load::run(&side, LOAD, options)?);
    let since = |(name, time): Work| {
        let earlier = before.get(&name).copied().unwrap_or(0);
        (name, time.saturating_sub(earlier))
    };
    Ok(first_stores_times().into_iter().map(since).collect())
}

/// The CPU time so far of each thread of store 1, such as `raft-1-0` and `tick-1`.
fn first_stores_times() -> BTreeMap<String, u64> {
    let time = |task: fs::DirEntry| {
        let name = fs::read_to_string(task.path().join("comm")).ok()?.trim().to_owned();
        let nanos = fs::read_to_string(task.path().join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
        (name.split('-').nth(1) == Some("1") && pool_of(&name) != "writers").then_some((name, nanos))
    };
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(time).collect()
}
