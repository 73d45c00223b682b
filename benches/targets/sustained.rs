//! SUSTAINED: three stores are filled with gigabytes of scattered keys, and then take single puts for minutes. Only with `--large`.
//!
//! `sustained-1024` has 2.5 million values of 1 KiB, or `--size=N`; `sustained-100` has ten times as many of 100 B. The values do
//! not compress. Each build takes one turn. Bytes and CPU depend little on other work on the machine; rates and latencies do.
//! A store takes up to 6 GB of disk. `--single` measures one store without replication.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::{RawClient, ScanOptions};
use futures::future::join_all;
use tokio::runtime::Runtime;
use types::KeyRange;
use types::seed::Rng;

use super::requests::SCAN_KEYS;
use super::turns::directory;
use crate::harness::clients::{self, Client};
use crate::harness::cpu::CpuTime;
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::sample::REPLICAS;
use crate::harness::wait::pause;
use crate::sides::children::Process;
use crate::sides::key;
use crate::sides::service::Service;

const KEYS: u64 = 2_500_000;
const REGIONS: usize = 16;
const FILLERS: u64 = 16;
const BATCH_KEYS: u64 = 256;
/// A batch that fails so often ends the turn.
const BATCH_TRIES: usize = 10;
const WRITERS: usize = 256;
const SCANNERS: usize = 64;
/// The puts last as long as so many usual turns: two minutes by default.
const PUT_TURNS: u32 = 40;
/// The scans last as long as so many usual turns. The caches get twice that time to fill.
const SCAN_TURNS: u32 = 3;
/// How often the rate is printed.
const STEP: Duration = Duration::from_secs(10);
/// Most steps until the compactions have ended.
const COMPACTION_STEPS: u32 = 60;
/// Values are pieces of so many random bytes. Two of a block hardly ever overlap.
const NOISE_BYTES: usize = 16 << 20;

/// A name, a figure, its goal, and the goal for its ratio to the other build.
type Figure = (&'static str, f64, Goal, Goal);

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
        let turn = |program: PathBuf| turn(&program, keys, value_bytes, options);
        let before = options.before.clone().map(turn).transpose()?;
        let after = turn(env!("CARGO_BIN_EXE_raftyard").into())?;
        report.add("SUSTAINED", format!("keys with values of {value_bytes} B"), Spread::of([keys as f64]), Goal::None);
        let if_large = |goal| if value_bytes == 1024 { goal } else { Goal::None };
        for (at, (what, figure, goal, ratio_goal)) in after.into_iter().enumerate() {
            report.add("", what, Spread::of([figure]), if_large(goal));
            if let Some(before) = before.as_ref().map(|figures| figures[at].1).filter(|before| *before > 0.0) {
                report.add(
                    "",
                    format!("  ÷ before ({before:.2})"),
                    Spread::of([figure / before]),
                    if_large(ratio_goal),
                );
            }
        }
    }
    Ok(())
}

fn turn(program: &Path, keys: u64, value_bytes: usize, options: &Options) -> Result<Vec<Figure>, String> {
    println!("  {}: {keys} keys with values of {value_bytes} B", program.display());
    let (runtime, directory) = (clients::runtime()?, directory(options)?);
    let replicas = if options.single { 1 } else { REPLICAS };
    let service = Service::with_stores(replicas, program, directory.path(), REGIONS, &runtime)?;
    let (client, stores) = (service.connect(1, &runtime)?.client, &service.processes()[1..]);
    let writer = Writer { client: client.clone(), written: Arc::default() };
    let progress = runtime.spawn(writer.clone().print_rates());

    let began = Instant::now();
    writer.fill(keys, value_bytes, &runtime)?;
    let fill_rate = keys as f64 / began.elapsed().as_secs_f64();
    println!("    filled");
    let load = Load { writers: WRITERS, regions: REGIONS, value_bytes, rate: None };
    let mut long = options.clone();
    (long.measured, long.warm_up) = (options.measured * PUT_TURNS, Duration::ZERO);
    let puts = clients::run(&runtime, std::slice::from_ref(&writer), stores, load, &long)?;
    progress.abort();
    println!("    puts: {puts}");

    let user_bytes =
        (writer.written.load(Ordering::Relaxed) * (key(0, 0).len() + value_bytes) as u64 * replicas as u64) as f64;
    let metric = |name: &str| service.metric(&format!("raftyard_engine_{name}"), &runtime);
    let (log, flushed) = (metric("log_written_bytes_total")?, metric("state_flushed_bytes_total")?);
    let (compacted, pending) = (metric("state_compacted_bytes_total")?, metric("state_pending_compaction_bytes")?);
    let (space, stalls) =
        (metric("state_disk_bytes")? + metric("log_disk_bytes")?, metric("state_stall_seconds_total")?);
    // Both engines share RocksDB's threads: one group flushes, the other one compacts.
    let [flushes, compactions] = ["rocksdb:high", "rocksdb:low"].map(|group| written_by(stores, group));
    let cpu = CpuTime::with_others(stores.iter().map(Process::for_what));
    let cpu_per_gb = |group: &str| cpu.groups.get(group).map_or(0.0, Duration::as_secs_f64) * 1e9 / user_bytes;
    (long.measured, long.warm_up) = (options.measured * SCAN_TURNS, options.measured * 2 * SCAN_TURNS);
    let scanners = [Scanner(client)];
    let scan = || {
        clients::run(&runtime, &scanners, stores, Load { writers: SCANNERS, ..load }, &long)
            .inspect(|scans| println!("    scans: {scans}"))
    };
    let early_scans = scan()?;
    wait_for_compactions(stores)?;
    let scans = scan()?;
    let memory = stores.iter().filter_map(|store| number_in(&process_directory(store).join("status"), "VmHWM:"));

    let plain = |what, figure| (what, figure, Goal::None, Goal::None);
    Ok(vec![
        ("fill, keys/s", fill_rate, Goal::None, Goal::AtLeast(2.5)),
        ("puts/s after it", puts.rate(), Goal::None, Goal::AtLeast(4.0)),
        plain("p99 of the puts, ms", puts.latency_ms(99.0)),
        ("p99 ÷ median", puts.latency_ms(99.0) / puts.latency_ms(50.0), Goal::AtMost(4.0), Goal::None),
        plain("µs of CPU for a put", puts.cpu_per_write()),
        ("bytes written ÷ user bytes", (log + flushes? + compactions?) / user_bytes, Goal::AtMost(3.0), Goal::None),
        plain("of that the log", log / user_bytes),
        plain("of that the log engine's flushes", (flushes? - flushed) / user_bytes),
        plain("of that the state engine's flushes", flushed / user_bytes),
        plain("of that its compactions", compacted / user_bytes),
        plain("of that the log engine's, and unfinished ones", (compactions? - compacted) / user_bytes),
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

/// Each compaction replaces files, so the caches fill only after the last one.
fn wait_for_compactions(stores: &[Process]) -> Result<(), &'static str> {
    for _ in 0..COMPACTION_STEPS {
        let before = written_by(stores, "rocksdb:")?;
        pause(STEP);
        if written_by(stores, "rocksdb:")? == before {
            return Ok(());
        }
    }
    Err("the compactions do not end")
}

/// The bytes that the threads with a name have written.
fn written_by(stores: &[Process], name: &str) -> Result<f64, &'static str> {
    let threads = stores.iter().flat_map(|store| process_directory(store).join("task").read_dir()).flatten().flatten();
    let named = threads
        .filter(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|found| found.starts_with(name)));
    let bytes = named.filter_map(|thread| number_in(&thread.path().join("io"), "wchar:"));
    bytes.reduce(|sum, bytes| sum + bytes).ok_or("the system does not count the writes of RocksDB's threads")
}

fn process_directory(process: &Process) -> PathBuf {
    format!("/proc/{}", process.for_what().1).into()
}

fn number_in(file: &Path, label: &str) -> Option<f64> {
    fs::read_to_string(file)
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix(label)?.split_whitespace().next()?.parse().ok())
}

/// A client that counts the keys that it has written.
#[derive(Clone)]
struct Writer {
    client: RawClient,
    written: Arc<AtomicU64>,
}

impl Writer {
    fn fill(&self, keys: u64, value_bytes: usize, runtime: &Runtime) -> Result<(), String> {
        let noise = Bytes::from(engine::conformance::sample::noise(0, NOISE_BYTES + value_bytes));
        let filler = async |number: u64| {
            // Other seeds than those of the puts.
            let mut rng = Rng::new(!number);
            for first in (number * BATCH_KEYS..keys).step_by((FILLERS * BATCH_KEYS) as usize) {
                let pair = |_| {
                    let (region, at) = (rng.below(REGIONS as u64) as usize, rng.below(NOISE_BYTES as u64) as usize);
                    (key(region, rng.next_u64()), noise.slice(at..at + value_bytes))
                };
                self.put_all((first..keys.min(first + BATCH_KEYS)).map(pair).collect()).await?;
            }
            Ok(())
        };
        runtime.block_on(join_all((0..FILLERS).map(&filler))).into_iter().collect()
    }

    async fn put_all(&self, pairs: Vec<(Bytes, Bytes)>) -> Result<(), String> {
        for _ in 0..BATCH_TRIES {
            let Err(error) = self.client.batch_put(pairs.clone()).await else {
                self.written.fetch_add(pairs.len() as u64, Ordering::Relaxed);
                return Ok(());
            };
            println!("    a batch FAILED: {error}");
        }
        Err(format!("a batch failed {BATCH_TRIES} times"))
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

/// Scans from the drawn key on.
#[derive(Clone)]
struct Scanner(RawClient);

impl Client for Scanner {
    async fn request(&self, key: Bytes, _: Bytes) -> bool {
        self.0.scan(KeyRange::new(key, ""), SCAN_KEYS as usize, ScanOptions::default()).await.is_ok()
    }
}
