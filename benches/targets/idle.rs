//! R7: what regions cost while no request comes for them.
//!
//! One cluster has the idle regions for all rounds, because it takes long to start. Its rival stays open as well, so
//! that both have the same amount of data. The idle cluster's background work is therefore in both turns; the row for
//! CPU shows that work by itself.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::turns::directory;
use crate::harness::cpu::CpuTime;
use crate::harness::load::{self, Load};
use crate::harness::memory::resident_bytes;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::{REPLICAS, Sample};
use crate::harness::wait;
use crate::sides::Side;
use crate::sides::cluster::Cluster;

const LOAD: Load = Load { writers: 64, regions: 16, value_bytes: 256, rate: None };

/// The time that regions get to fall asleep after their elections.
const SETTLE: Duration = Duration::from_secs(15);

/// Measures 10,000 regions, or 100,000 where what takes long is wanted. Run R7 alone for the figure of memory.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let regions = if options.large { 100_000 } else { 10_000 };
    let peers = (regions * REPLICAS) as f64;
    let directories = [directory(options)?, directory(options)?];
    let few = Cluster::open(directories[0].path(), LOAD.regions)?;
    let (before, began) = (resident_bytes()?, Instant::now());
    let many = Cluster::with_idle(directories[1].path(), LOAD.regions, regions - LOAD.regions)?;
    println!(" {regions} regions have leaders after {:.1} s", began.elapsed().as_secs_f64());
    wait::pause(SETTLE);
    let memory = resident_bytes()?.saturating_sub(before) as f64 / 1024.0 / peers;

    let (mut cpu, mut messages) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        let (used, sent, began) = (CpuTime::now(), many.messages_sent(), Instant::now());
        wait::pause(options.measured);
        let seconds = began.elapsed().as_secs_f64();
        cpu.push((CpuTime::now() - used).total.as_secs_f64() * 1e6 / seconds / peers);
        messages.push((many.messages_sent() - sent) / seconds);
    }

    let sides: [(&str, Arc<dyn Side>); 2] = [("with idle regions", many), ("without", few)];
    let mut contenders = sides.map(|(name, side)| Contender::new(name, move || load::run(&side, LOAD, options)));
    let samples = take_turns(options, &mut contenders)?;
    let ratio = Spread::of_ratio(&samples[0], &samples[1], Sample::rate);
    report.add("R7", format!("writes/s with {regions} regions, 16 in use ÷ 16 regions"), ratio, Goal::AtLeast(0.95));
    report.add("", "resident KiB for each idle region and store", Spread::of([memory]), Goal::AtMost(8.0));
    report.add("", "µs of CPU a second for each idle region and store", Spread::of(cpu), Goal::AtMost(2.0));
    report.add("", "messages a second of all idle regions", Spread::of(messages), Goal::AtMost(0.0));
    Ok(())
}
