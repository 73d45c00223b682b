//! PLACEMENT: the real `placement` against a model of a large cluster, in virtual time.
//!
//! A cluster in three zones starts and settles. A tenth more stores join (`placement-join`). One zone is lost
//! (`placement-zone`): at first the isolation level forbids every repair, and then it is lifted. A second, small
//! cluster grows from 3 to 30 stores (`placement-grow`). All settings have their defaults, except for the labels and
//! for the large cluster's `replica-schedule-limit`.
//!
//! Times are CPU time of the thread, inside the calls of placement. Memory is the most by which the resident size of
//! the process exceeds its size with the model alone. So it includes the waste of the allocator, and the model's short
//! queues. Memory that an earlier target has freed is used again without showing: run this target alone for that
//! figure.

mod meter;
mod model;
mod region;

use std::time::Duration;

use placement::{Origin, PlacementConfig};

use self::model::{Model, Store, Work, index_of};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;

const ID: &str = "PLACEMENT";
const REGIONS_FOR_STORE: u64 = 1000;

/// A cluster that has not settled after this virtual time never will.
const LONGEST: Duration = Duration::from_secs(24 * 3600);

/// Measures 100 stores, or 1,000 where what takes long is wanted.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let (joins, loses) = (options.wants_part("placement-join"), options.wants_part("placement-zone"));
    if joins || loses {
        let stores = options.stores.unwrap_or(if options.large { 1000 } else { 100 });
        let regions = stores * REGIONS_FOR_STORE;
        let mut model = Model::new(PlacementConfig { replica_schedule_limit: 2048, ..in_zones() }, stores, regions)?;
        model.full_minute()?;
        costs(&format!("{stores} stores report {regions} regions"), &mut model, report);
        settle(&mut model)?;
        model.work = Work::default();
        model.full_minute()?;
        costs("steady", &mut model, report);
        if joins {
            balance(&format!("{} stores join", stores / 10), &mut model, report, |model| model.join(stores / 10))?;
        }
        if loses {
            lose_zone(&mut model, report)?;
        }
        // Operators and stores take some MB in a cluster of any size.
        let goal = if regions >= 1_000_000 { Goal::AtMost(regions as f64 * 600e-6) } else { Goal::None };
        report.add(ID, "MB of memory at the peak", Spread::of([model.peak_bytes as f64 / 1e6]), goal);
    }
    if options.wants_part("placement-grow") {
        let mut model = Model::new(in_zones(), 3, 3000)?;
        settle(&mut model)?;
        model.work = Work::default();
        balance("3 stores become 30", &mut model, report, |model| model.join(27))?;
    }
    Ok(())
}

fn in_zones() -> PlacementConfig {
    let location_labels = ["zone", "rack", "host"].map(str::to_owned).to_vec();
    PlacementConfig { location_labels, isolation_level: "zone".to_owned(), ..PlacementConfig::default() }
}

fn lose_zone(model: &mut Model, report: &mut Report) -> Result<(), String> {
    let config = model.placement.config().clone();
    model.lose_zone();
    model.full_minute()?;
    model.run(config.max_store_down_time)?;
    // The first minute finds the regions that need a repair. The second one finds them waiting.
    model.full_minute()?;
    model.full_minute()?;
    let unplaced: u64 = model.placement.unplaced().values().sum();
    if unplaced != model.regions.len() as u64 {
        return Err(format!("each region should wait for a store in a third zone, and {unplaced} do"));
    }
    costs("a zone is lost, and no store fits", model, report);
    let config = PlacementConfig { isolation_level: String::new(), ..config };
    balance("two zones take its replicas", model, report, |model| model.placement.set_config(config))
}

/// Changes the cluster, lets it settle, and says what that took.
fn balance(what: &str, model: &mut Model, report: &mut Report, change: impl FnOnce(&mut Model)) -> Result<(), String> {
    let (began, before): (_, Vec<u64>) = (model.now, model.stores.iter().map(|store| store.replicas).collect());
    change(model);
    model.run(Duration::from_secs(60))?;
    settle(model)?;
    let is_left = |store: &Store| store.lost.is_some() && store.replicas > 0;
    if model.stores.iter().any(is_left) || model.regions.iter().any(|region| region.peers.len() != 3) {
        return Err(format!("{what}: placement rests, but not every region has three replicas on living stores"));
    }
    // No plan that ends with these numbers of replicas can do with fewer copies.
    let gain = |(index, store): (usize, &Store)| store.replicas.saturating_sub(before.get(index).copied().unwrap_or(0));
    let least: u64 = model.stores.iter().enumerate().map(gain).sum();
    let (copies, transfers) = (model.work.copies, model.work.transfers);
    let minutes = model.last_operator.since(began).as_secs_f64() / 60.0;
    let mut leaders = vec![0; model.stores.len()];
    model.regions.iter().for_each(|region| leaders[index_of(region.leader)] += 1);
    let fill = deviation(model, |index| model.stores[index].bytes);
    let leaders = deviation(model, |index| leaders[index]);
    costs(what, model, report);
    println!("  {copies} replicas moved, at least {least} had to; {transfers} transfers; {minutes:.0} minutes");
    println!("  the farthest store is {fill:.1} % from the mean in bytes, and {leaders:.1} % in leaders");
    for (figure, value, goal) in [
        ("replicas moved", copies as f64, Goal::None),
        ("replicas moved ÷ the least possible", copies as f64 / least as f64, Goal::AtMost(1.5)),
        ("virtual minutes until the last operator", minutes, Goal::None),
        ("% from the mean, bytes of the farthest store", fill, Goal::AtMost(10.0)),
        ("% from the mean, leaders of the farthest store", leaders, Goal::AtMost(10.0)),
    ] {
        report.add(ID, format!("{what}: {figure}"), Spread::of([value]), goal);
    }
    Ok(())
}

/// Runs until no operator has come for longer than a region rests (B3), and the checkers have seen each region as it
/// ends.
fn settle(model: &mut Model) -> Result<(), String> {
    let (began, pause) = (model.now, Duration::from_secs(10));
    let rest = model.placement.config().replica_rest_time + Duration::from_secs(60);
    let mut checked = None;
    loop {
        if model.now.since(began) > LONGEST {
            let running: Vec<_> = model.placement.operators().map(|operator| operator.name()).take(3).collect();
            return Err(format!("placement has not come to rest in {LONGEST:?}; it runs {running:?}"));
        }
        let quiet = model.now.since(model.last_operator);
        let repairs = model.placement.records().rev().find(|record| record.operator.origin() == Origin::Checker);
        let is_checked = checked.is_some_and(|checked| repairs.is_none_or(|last| last.ended < checked));
        if checked.is_none() || (!is_checked && quiet >= pause) {
            checked = Some(model.now);
            model.full_minute()?;
        } else if quiet >= rest {
            return Ok(());
        } else {
            model.run(pause)?;
        }
    }
}

/// By how many percent the farthest living store differs from the mean.
fn deviation(model: &Model, of: impl Fn(usize) -> u64) -> f64 {
    let living = (0..model.stores.len()).filter(|index| model.stores[*index].lost.is_none());
    let figures: Vec<f64> = living.map(|index| of(index) as f64).collect();
    let mean = figures.iter().sum::<f64>() / figures.len() as f64;
    figures.iter().map(|figure| (figure / mean - 1.0).abs() * 100.0).fold(0.0, f64::max)
}

/// Says what the calls have cost since the last time. A timestamp waits for one tick or store heartbeat.
fn costs(what: &str, model: &mut Model, report: &mut Report) {
    let meters = std::mem::take(&mut model.work).meters;
    println!(" {what}; {:.0} MB at the peak so far", model.peak_bytes as f64 / 1e6);
    meters.named().for_each(|(name, meter)| println!("  {name:22} {meter}"));
    let longest = meters.ticks.millis(100.0).max(meters.store_heartbeats.millis(100.0));
    let p99 = meters.ticks.millis(99.0).max(meters.store_heartbeats.millis(99.0));
    for (figure, value, goal) in [
        ("µs for a report", meters.all_reports.mean_micros(), Goal::AtMost(20.0)),
        ("ms for a tick or store heartbeat, p99", p99, Goal::AtMost(2.0)),
        ("ms for the longest one", longest, Goal::None),
    ] {
        report.add(ID, format!("{what}: {figure}"), Spread::of([value]), goal);
    }
}
