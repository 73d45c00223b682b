//! A store dies while it leads thousands of sleeping regions. The regions in use must not wait for the other elections.

use std::time::{Duration, Instant};

use super::turns::directory;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::wait;
use crate::sides::first_key;
use crate::sides::probed::Probed;

/// Regions in use, spread over all ids. The stores wake the other regions in the order of their ids.
const IN_USE: usize = 8;
/// How long the regions are in use before the store dies.
const BEFORE: Duration = Duration::from_millis(300);

/// Measures 10,000 regions, or 100,000 where what takes long is wanted.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let regions = if options.large { 100_000 } else { 10_000 };
    let directory = directory(options)?;
    let mut probed = Probed::open(directory.path().to_owned(), (1..regions).map(first_key).collect())?;
    let keys: Vec<_> = (1..=IN_USE).map(|part| first_key(part * regions / IN_USE - 1)).collect();
    let (mut gaps, mut storms) = (Vec::new(), Vec::new());
    for round in 1..=options.rounds {
        probed.wait_for_sleep()?;
        let (victim, _) = probed.leader(&keys[0])?;
        let probes = keys.iter().map(|key| probed.probe(key.clone())).collect::<Result<Vec<_>, _>>()?;
        wait::pause(BEFORE);
        let since = Instant::now();
        probed.kill(victim);
        probed.wait_for_leaders()?;
        let storm = since.elapsed().as_secs_f64();
        // The last leaders may be those of the regions in use.
        wait::pause(BEFORE);
        let mut gap = 0.0_f64;
        for probe in probes {
            gap = gap.max(probe.longest_gap(since)?.as_secs_f64() * 1e3);
        }
        println!("  round {round}: longest gap {gap:.0} ms, all regions led after {storm:.1} s");
        gaps.push(gap);
        storms.push(storm);
        probed.start(victim)?;
    }
    let what = format!("longest gap in the writes of {IN_USE} among {regions} regions, store killed, ms");
    report.add("STORM", what, Spread::of(gaps), Goal::AtMost(1000.0));
    report.add("", "until all regions have leaders, s", Spread::of(storms), Goal::None);
    Ok(())
}
