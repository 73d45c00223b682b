//! BYTES: the bytes that a store writes to its disk for each byte of keys and values, when all compactions have ended.
//!
//! Each build takes one turn with the same inserts. Memtables must not flatter the figure. So the stores are then
//! stopped, which flushes their state engines, and started again. That flush counts, and so do the compactions after
//! the start. The log engine's memtable does not count: a store that goes on deletes its entries there.
//!
//! The data are small beside those of a real store, where further levels rewrite each byte. `sustained` has more.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::{RawClient, ScanOptions};
use futures::future::try_join_all;
use tokio::runtime::Runtime;
use types::KeyRange;

use super::fill::{self, Fill, Scanner};
use super::turns::directory;
use crate::harness::clients;
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Figure, Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::sample::REPLICAS;
use crate::sides::batched::Batched;
use crate::sides::service::{Launch, Service, this_build};
use crate::sides::written::{self, Written};
use crate::sides::{first_key, region_and_number};

type Settings = &'static [(&'static str, &'static str)];

/// For both builds. A slow machine gets the same regions as a quick one, and a stopping store has no other store for
/// its leaders.
const SETTINGS: Settings = &[
    ("RAFTSTORE__SPLIT_QPS_THRESHOLD", "0"),
    ("RAFTSTORE__SPLIT_BYTE_THRESHOLD", "0"),
    ("RAFTSTORE__STOP_TIMEOUT_MS", "100"),
];
/// For this build: the end of an upgrade, which allows blob files.
const NEWEST_FORMAT: (&str, &str) = ("STATE_ENGINE__FORMAT_VERSION", "2");
const SCANNERS: usize = 64;
/// The keys of a scan that fills the caches.
const PAGE_KEYS: usize = 1000;
const MIB: f64 = (1 << 20) as f64;

struct Part {
    name: &'static str,
    what: &'static str,
    fill: Fill,
    is_transactional: bool,
    has_scans: bool,
    goal: Goal,
    /// Further turns of this build, each with its settings.
    variants: &'static [(&'static str, Settings)],
}

const fn part(name: &'static str, what: &'static str, fill: Fill, goal: Goal) -> Part {
    Part { name, what, fill, is_transactional: false, has_scans: false, goal, variants: &[] }
}

const PARTS: [Part; 4] = [
    Part {
        is_transactional: true,
        ..part("txn", "values of 200 B in two-phase commits", Fill::in_batches(1_500_000, 200, 16), Goal::AtMost(4.5))
    },
    part("4096", "raw values of 4 KiB", Fill::in_batches(250_000, 4096, 16), Goal::AtMost(2.5)),
    Part {
        has_scans: true,
        variants: &[("in blob files", &[("STATE_ENGINE__MIN_BLOB_BYTES", "1024")])],
        ..part("1024", "raw values of 1 KiB", Fill::in_batches(1_000_000, 1024, 16), Goal::None)
    },
    part(
        "many",
        "single puts of 1 KiB on 1,024 regions",
        Fill { keys: 500_000, value_bytes: 1024, regions: 1024, batch_keys: 1, writers: 256 },
        Goal::None,
    ),
];

/// Measures all parts. A part that fails does not end the others.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    for part in PARTS.iter().filter(|part| options.wants_part(&format!("bytes-{}", part.name))) {
        println!(" bytes-{}: {}", part.name, part.what);
        if let Err(cause) = compare(part, options, report) {
            println!("  failed: {cause}");
            report.failed("BYTES", &format!("{}: {cause}", part.name));
        }
    }
    Ok(())
}

fn compare(part: &Part, options: &Options, report: &mut Report) -> Result<(), String> {
    let fill = Fill { keys: options.size.unwrap_or(part.fill.keys), ..part.fill };
    let before = options.before.as_deref().map(|program| turn(program, SETTINGS, part, fill, options)).transpose()?;
    for (variant, own) in [("with default sizes", &[][..])].iter().chain(part.variants) {
        let settings = [SETTINGS, &[NEWEST_FORMAT], own].concat();
        let after = turn(this_build(), &settings, part, fill, options)?;
        report.add("BYTES", format!("{}, {variant}", part.what), Spread::of([fill.keys as f64]), Goal::None);
        report.compare(&after, before.as_deref());
    }
    Ok(())
}

fn turn(
    program: &Path,
    settings: &[(&'static str, &str)],
    part: &Part,
    fill: Fill,
    options: &Options,
) -> Result<Vec<Figure>, String> {
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let launch = Launch { is_transactional: part.is_transactional, settings, ..Launch::raw(program, fill.regions) };
    let mut service = Service::launch_with(&launch, directory.path(), &runtime)?;
    let began = Instant::now();
    if part.is_transactional {
        let client = service.batched(&runtime)?;
        fill.run(&runtime, async |pairs| commit(&client, pairs).await)?;
    } else {
        let client = service.connect(1, &runtime)?.client;
        fill.run(&runtime, async |pairs| fill::put_raw(&client, pairs).await)?;
    }
    let rate = Figure::plain("keys/s", fill.keys as f64 / began.elapsed().as_secs_f64());
    let mut figures = count_bytes(&mut service, fill.user_bytes(REPLICAS), part.goal, &runtime)?;
    figures.push(rate);
    if part.has_scans {
        figures.extend(scan(&service, fill, options, &runtime)?);
    }
    println!("  {}, {:.0?}", program.display(), began.elapsed());
    figures.iter().for_each(|figure| println!("    {:>10.2} {}", figure.value, figure.what));
    Ok(figures)
}

async fn commit(client: &Batched, pairs: Vec<(Bytes, Bytes)>) -> Result<(), String> {
    let mut groups = BTreeMap::<usize, Vec<_>>::new();
    for pair in pairs {
        groups.entry(region_and_number(&pair.0).0).or_default().push(pair);
    }
    client.put_in_two_phases(groups.into_values().collect()).await.ok_or_else(|| "a transaction failed".to_owned())
}

fn count_bytes(service: &mut Service, user_bytes: f64, goal: Goal, runtime: &Runtime) -> Result<Vec<Figure>, String> {
    written::wait_for_compactions(service.stores())?;
    let written = Written::of(service, runtime)?;
    let flushes = service.metric("raftyard_engine_state_flush_total", runtime)?;
    let flushed_at_stop = restart(service, runtime)?;
    written::wait_for_compactions(service.stores())?;
    let later = Written::of(service, runtime)?;
    let total = written.total() + flushed_at_stop + later.flushed + later.compacted;
    let files = state_files(service);
    let blobs = files.iter().filter(|(path, _)| path.extension().is_some_and(|end| end == "blob"));

    let share = |what, bytes: f64| Figure::plain(what, bytes / user_bytes);
    Ok(vec![
        Figure { goal, ..share("bytes written ÷ user bytes", total) },
        share("of that the log", written.log),
        share("of that the log engine's tables", written.log_tables),
        share("of that the state engine's flushes", written.flushed),
        share("of that its compactions", written.compacted),
        share("of that its flush at the stop", flushed_at_stop + later.flushed),
        share("of that its compactions after the start", later.compacted),
        Figure::plain("flushed MiB ÷ flushes, as the build counts them", written.flushed / MIB / flushes.max(1.0)),
        share("tables and blob files ÷ user bytes", files.values().sum::<u64>() as f64),
        share("of that blob files", blobs.map(|(_, bytes)| bytes).sum::<u64>() as f64),
    ])
}

/// Returns the bytes that the state engines have flushed at the stop.
fn restart(service: &mut Service, runtime: &Runtime) -> Result<f64, String> {
    let old = state_files(service);
    let mut flushed = 0;
    service.change_stores(runtime, |directory| {
        let new = written::state_files(&directory).into_iter().filter(|(path, _)| !old.contains_key(path));
        flushed += new.map(|(_, bytes)| bytes).sum::<u64>();
        Ok(())
    })?;
    Ok(flushed as f64)
}

fn state_files(service: &Service) -> BTreeMap<PathBuf, u64> {
    service.data_directories().flat_map(|directory| written::state_files(&directory)).collect()
}

/// Scans stores that have just started, and again when they have read each key once.
fn scan(service: &Service, fill: Fill, options: &Options, runtime: &Runtime) -> Result<[Figure; 2], String> {
    let client = service.connect(1, runtime)?.client;
    let load = Load { writers: SCANNERS, regions: fill.regions, value_bytes: 0, rate: None };
    let mut at_once = options.clone();
    at_once.warm_up = Duration::ZERO;
    let cpu = || {
        let scans = clients::run(runtime, &[Scanner(client.clone())], service.stores(), load, &at_once);
        scans.map(|scans| scans.serving_cpu())
    };
    let cold = cpu()?;
    runtime.block_on(try_join_all((0..fill.regions).map(|region| read_all(&client, region))))?;
    Ok([
        Figure::plain("µs of the stores' CPU for a scan of 50 keys, with a cold cache", cold),
        Figure::plain("the same with a warm cache", cpu()?),
    ])
}

async fn read_all(client: &RawClient, region: usize) -> Result<(), String> {
    let mut start = first_key(region);
    loop {
        let page = client.scan(KeyRange::new(start, first_key(region + 1)), PAGE_KEYS, ScanOptions::default()).await;
        let Some((last, _)) = page.map_err(|error| error.to_string())?.pop() else { return Ok(()) };
        start = [&last[..], b"\0"].concat().into();
    }
}
