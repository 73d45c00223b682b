//! SUSTAINED: three stores are filled with gigabytes of scattered keys, and then take single puts for minutes. Only
//! with `--large`.
//!
//! `sustained-1024` has 2.5 million values of 1 KiB, or `--size=N`; `sustained-100` has ten times as many of 100 B. The
//! values do not compress. Each build takes one turn. Bytes and CPU depend little on other work on the machine; rates
//! and latencies do. A store takes up to 6 GB of disk. `--single` measures one store without replication.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::RawClient;

use super::fill::{self, Fill, Scanner};
use super::turns::directory;
use crate::harness::clients::{self, Client};
use crate::harness::cpu::CpuTime;
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Figure, Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::sample::REPLICAS;
use crate::sides::children::Process;
use crate::sides::service::{Launch, Service, this_build};
use crate::sides::written::{self, Written};

const KEYS: u64 = 2_500_000;
const REGIONS: usize = 16;
const WRITERS: usize = 256;
const SCANNERS: usize = 64;
/// The puts last as long as so many usual turns: two minutes by default.
const PUT_TURNS: u32 = 40;
/// The scans last as long as so many usual turns. The caches get twice that time to fill.
const SCAN_TURNS: u32 = 3;
/// How often the rate is printed.
const STEP: Duration = Duration::from_secs(10);

/// Measures this build, and the one of `RAFTYARD_BENCH_BEFORE`.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    if !options.large {
        report.skipped("SUSTAINED", "writes to gigabytes", "needs --large");
        return Ok(());
    }
    let keys = options.size.unwrap_or(KEYS);
    for (keys, value_bytes) in [(keys, 1024), (keys.saturating_mul(10), 100)] {
        if !options.wants_part(&format!("sustained-{value_bytes}")) {
            continue;
        }
        let turn = |program| turn(program, keys, value_bytes, options);
        let before = options.before.as_deref().map(turn).transpose()?;
        let after = turn(this_build())?;
        report.add("SUSTAINED", format!("keys with values of {value_bytes} B"), Spread::of([keys as f64]), Goal::None);
        report.compare(&after, before.as_deref());
    }
    Ok(())
}

fn turn(program: &Path, keys: u64, value_bytes: usize, options: &Options) -> Result<Vec<Figure>, String> {
    println!("  {}: {keys} keys with values of {value_bytes} B", program.display());
    let (runtime, directory) = (clients::runtime()?, directory(options)?);
    let replicas = if options.single { 1 } else { REPLICAS };
    let launch = Launch { stores: replicas, ..Launch::raw(program, REGIONS) };
    let service = Service::launch_with(&launch, directory.path(), &runtime)?;
    let client = service.connect(1, &runtime)?.client;
    let stores = service.stores();
    let writer = Writer { client: client.clone(), written: Arc::default() };
    let progress = runtime.spawn(writer.clone().print_rates());

    let began = Instant::now();
    let fill = Fill::in_batches(keys, value_bytes, REGIONS);
    fill.run(&runtime, async |pairs| writer.put_all(pairs).await)?;
    let fill_rate = keys as f64 / began.elapsed().as_secs_f64();
    println!("    filled");
    let load = Load { writers: WRITERS, regions: REGIONS, value_bytes, rate: None };
    let mut long = options.clone();
    (long.measured, long.warm_up) = (options.measured * PUT_TURNS, Duration::ZERO);
    let puts = clients::run(&runtime, std::slice::from_ref(&writer), stores, load, &long)?;
    progress.abort();
    println!("    puts: {puts}");

    let user_bytes = Fill { keys: writer.written.load(Ordering::Relaxed), ..fill }.user_bytes(replicas);
    let written = Written::of(&service, &runtime)?;
    let metric = |name: &str| service.metric(&format!("raftyard_engine_{name}"), &runtime);
    let pending = metric("state_pending_compaction_bytes")?;
    let space = metric("state_disk_bytes")? + metric("log_disk_bytes")?;
    let stalls = metric("state_stall_seconds_total")?;
    let cpu = CpuTime::with_others(stores.iter().map(Process::for_what));
    let cpu_per_gb = |group: &str| cpu.groups.get(group).map_or(0.0, Duration::as_secs_f64) * 1e9 / user_bytes;
    (long.measured, long.warm_up) = (options.measured * SCAN_TURNS, options.measured * 2 * SCAN_TURNS);
    let scanners = [Scanner(client)];
    let scan = || {
        clients::run(&runtime, &scanners, stores, Load { writers: SCANNERS, ..load }, &long)
            .inspect(|scans| println!("    scans: {scans}"))
    };
    let early_scans = scan()?;
    // Each compaction replaces files, so the caches fill only after the last one.
    written::wait_for_compactions(stores)?;
    let scans = scan()?;
    let memory = stores.iter().filter_map(written::most_memory_kib);

    let plain = Figure::plain;
    Ok(vec![
        plain("fill, keys/s", fill_rate),
        plain("puts/s after it", puts.rate()),
        plain("p99 of the puts, ms", puts.latency_ms(99.0)),
        Figure { goal: Goal::AtMost(4.0), ..plain("p99 ÷ median", puts.latency_ms(99.0) / puts.latency_ms(50.0)) },
        plain("µs of CPU for a put", puts.cpu_per_write()),
        Figure { goal: Goal::AtMost(3.0), ..plain("bytes written ÷ user bytes", written.total() / user_bytes) },
        plain("of that the log", written.log / user_bytes),
        plain("of that the log engine's tables, and unfinished compactions", written.log_tables / user_bytes),
        plain("of that the state engine's flushes", written.flushed / user_bytes),
        plain("of that its compactions", written.compacted / user_bytes),
        plain("compactions still due ÷ user bytes", pending / user_bytes),
        plain("s of CPU in flushes for a GB", cpu_per_gb("store/rocksdb:high")),
        plain("s of CPU in compactions for a GB", cpu_per_gb("store/rocksdb:low")),
        plain("s that a store's writes were held up", stalls / replicas as f64),
        plain("disk space ÷ user bytes", space / user_bytes),
        plain("most memory of a store, MiB", memory.fold(0.0, f64::max) / 1024.0),
        plain("µs of the stores' CPU for a scan of 50 keys", early_scans.serving_cpu()),
        plain("the same when compactions have ended", scans.serving_cpu()),
    ])
}

/// A client that counts the keys that it has written.
#[derive(Clone)]
struct Writer {
    client: RawClient,
    written: Arc<AtomicU64>,
}

impl Writer {
    async fn put_all(&self, pairs: Vec<(Bytes, Bytes)>) -> Result<(), String> {
        let keys = pairs.len() as u64;
        fill::put_raw(&self.client, pairs).await?;
        self.written.fetch_add(keys, Ordering::Relaxed);
        Ok(())
    }

    async fn print_rates(self) {
        loop {
            let (began, before) = (Instant::now(), self.written.load(Ordering::Relaxed));
            tokio::time::sleep(STEP).await;
            let keys = self.written.load(Ordering::Relaxed);
            println!("    {keys:>9} keys, {:>7.0} a second", (keys - before) as f64 / began.elapsed().as_secs_f64());
        }
    }
}

impl Client for Writer {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        self.client.put(key, value).await.inspect(|()| _ = self.written.fetch_add(1, Ordering::Relaxed)).is_ok()
    }
}
