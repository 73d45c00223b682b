//! GARBAGE: one key with a million versions, and a million deleted keys. Reads must stay fast, and the space must come
//! back without a command.
//!
//! `garbage-deletes-scan` has only the scans over the deleted keys, with default settings and in both builds. It waits
//! for no GC.
//!
//! Three waits of ten minutes are shortened: `gc.life-time`, the time between a delete and the check that compacts its
//! region, and the age at which memtables are flushed. The last deletions slow a scan down until that flush.
//!
//! One key takes one commit for each write of the log, so a million commits take many minutes; `--large` makes them
//! all. Otherwise the key is rewritten for one turn, and the other versions are written into the engines of the stopped
//! stores. That is the harder case for reads and GC passes, because all versions exist at once.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use engine::{StateBatch, StateEngine};
use engine_rocks::{Keys, RocksStateEngine, StateEngineConfig};
use futures::{StreamExt, TryStreamExt, stream};
use mvcc::record::{Kind, Record};
use tokio::runtime::Runtime;
use types::seed::Rng;
use types::{ColumnFamily, KeyRange, Timestamp};

use super::turns::directory;
use crate::harness::options::Options;
use crate::harness::report::{Figure, Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::{clients, wait};
use crate::sides::service::{Launch, Service, this_build};
use crate::sides::{key, written};

const KEYS: u64 = 1_000_000;
const VALUE_BYTES: usize = 64;
/// Keys of one transaction or batch, and transactions at once.
const BATCH_KEYS: u64 = 1000;
const WRITERS: usize = 8;
const SETTINGS: [(&str, &str); 3] = [
    ("GC__LIFE_TIME", "5s"),
    ("RAFTSTORE__SPLIT_REGION_CHECK_TICK_INTERVAL_MS", "200"),
    ("RAFTSTORE__MAX_UNFLUSHED_AGE_MS", "12s"),
];
/// The space is back when the state engines hold less than this share of their largest size.
const LEFT_SHARE: f64 = 0.1;
/// After this time the bench reports the space as it is.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The time for the last flush, and for the compaction after it.
const LAST_FLUSH: Duration = Duration::from_secs(15);
/// The time for the commits that a client sends after a transaction's end.
const LAST_COMMITS: Duration = Duration::from_secs(1);
/// The most reads, and the longest time, for one median.
const READS: (usize, Duration) = (200, Duration::from_secs(1));

/// A cluster with one key that stays, behind all garbage.
struct Site<'a> {
    service: Service,
    client: txn::Client,
    runtime: &'a Runtime,
    /// The key that gets read; it is the first key of scans too.
    read: Bytes,
}

/// Median latencies in milliseconds, and the size of all state engines in MiB.
#[derive(Clone, Copy, Debug)]
struct Look {
    get_ms: f64,
    scan_ms: f64,
    mib: f64,
}

/// Measures the parts `garbage-deletes-scan`, `garbage-rewrites` and `garbage-deletes-space`.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let count = options.size.unwrap_or(KEYS);
    if options.wants_part("GARBAGE-deletes-scan") {
        let turn = |program| scan_deleted(program, count, options);
        let before = options.before.as_deref().map(turn).transpose()?;
        let after = turn(this_build())?;
        report.add("GARBAGE", "deleted keys", Spread::of([count as f64]), Goal::None);
        report.compare(&after, before.as_deref());
    }
    collect(count, options, report)
}

fn scan_deleted(program: &Path, count: u64, options: &Options) -> Result<Vec<Figure>, String> {
    println!("  {}", program.display());
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let mut site = Site::open(program, &[], directory.path(), &runtime)?;
    delete(&mut site, count, options)?;
    wait::pause(LAST_COMMITS);
    let first = site.time(async |snapshot| site.scan(snapshot).await)?;
    let repeated = site.median(async |snapshot| site.scan(snapshot).await)?;
    println!("  the first scan took {first:.1} ms, the next ones {repeated:.1} ms");
    Ok(vec![
        Figure { what: "ms of the first scan over them", value: first, goal: Goal::AtMost(1200.0) },
        Figure { what: "ms of this scan, repeated at new timestamps", value: repeated, goal: Goal::AtMost(10.0) },
    ])
}

/// Waits until GC has brought the space back.
fn collect(count: u64, options: &Options, report: &mut Report) -> Result<(), String> {
    type Make = fn(&mut Site<'_>, u64, &Options) -> Result<(), String>;
    for (id, part, make) in [("rewrites", "rewrites", rewrite as Make), ("deletes-space", "deletes", delete)] {
        if !options.wants_part(&format!("GARBAGE-{id}")) {
            continue;
        }
        let directory = directory(options)?;
        let runtime = clients::runtime()?;
        let mut site = Site::open(this_build(), &SETTINGS, directory.path(), &runtime)?;
        let first = site.look()?;
        make(&mut site, count, options)?;
        let (began, worst) = (Instant::now(), site.look()?);
        println!("  at first {first:.2?}\n  after the {part} {worst:.2?}");
        let swept = || site.service.metric("raftyard_txn_swept_keys_total", &runtime);
        // A small amount of garbage may never reach a file.
        let mut largest = worst.mib.max(1.0);
        while (site.mib() >= LEFT_SHARE * largest || swept()? < count as f64 / 2.0) && began.elapsed() < TIMEOUT {
            largest = largest.max(site.mib());
            wait::pause(Duration::from_millis(200));
        }
        let seconds = began.elapsed().as_secs_f64();
        wait::pause(LAST_FLUSH);
        let last = site.look()?;
        println!("  at the end {last:.2?}; {} keys were collected", swept()?);
        let mut add = |id, what: &str, figure: f64, goal| {
            report.add(id, format!("{count} {part}: {what}"), Spread::of([figure]), goal);
        };
        add("GARBAGE", "space at the end ÷ largest", last.mib / largest, Goal::AtMost(LEFT_SHARE));
        add("", "largest MiB of three state engines", largest, Goal::None);
        add("", "seconds until the space is back", seconds, Goal::None);
        add("", "get before GC ÷ at first", worst.get_ms / first.get_ms, Goal::AtMost(3.0));
        add("", "get at the end ÷ at first", last.get_ms / first.get_ms, Goal::AtMost(3.0));
        add("", "ms of a scan over the garbage before GC", worst.scan_ms, Goal::None);
        add("", "this scan at the end ÷ at first", last.scan_ms / first.scan_ms, Goal::AtMost(3.0));
    }
    Ok(())
}

/// A value that does not compress.
fn value(seed: u64) -> Bytes {
    let mut rng = Rng::new(seed);
    (0..VALUE_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect()
}

/// Puts or deletes the keys with these numbers, in one transaction.
async fn write(client: &txn::Client, numbers: std::ops::RangeInclusive<u64>, is_put: bool) -> Result<(), String> {
    let change = |txn: txn::Transaction| {
        for number in numbers.clone() {
            if is_put { txn.put(key(0, number), value(number)) } else { txn.delete(key(0, number)) }
        }
        std::future::ready(Ok::<(), txn::Error>(()))
    };
    client.transact(change).await.map_err(|error| error.to_string())
}

fn delete(site: &mut Site<'_>, count: u64, _: &Options) -> Result<(), String> {
    for is_put in [true, false] {
        let (began, firsts) = (Instant::now(), (1..=count).step_by(BATCH_KEYS as usize));
        let writes = firsts.map(|first| write(&site.client, first..=count.min(first + BATCH_KEYS - 1), is_put));
        site.runtime.block_on(stream::iter(writes).buffer_unordered(WRITERS).try_collect::<()>())?;
        println!("  {count} {} took {:.0?}", if is_put { "puts" } else { "deletes" }, began.elapsed());
    }
    Ok(())
}

fn rewrite(site: &mut Site<'_>, count: u64, options: &Options) -> Result<(), String> {
    let (client, began, mut done) = (site.service.batched(site.runtime)?, Instant::now(), 0);
    while done < count && (options.large || began.elapsed() < options.measured) {
        if !site.runtime.block_on(client.put(site.read.clone(), value(done))) {
            return Err(format!("rewrite {done} failed"));
        }
        done += 1;
    }
    println!("  {done} commits took {:.0?}", began.elapsed());
    if done == count {
        return Ok(());
    }
    let row = mvcc::key::encode(&site.read);
    // Above all commits so far. The oracle passes these timestamps before the stores have started again.
    let first = site.runtime.block_on(site.client.timestamp()).map_err(|error| error.to_string())?.next();
    site.service.change_stores(site.runtime, |directory| {
        add_versions(&directory, &row, first, count - done).map_err(|error| error.to_string())
    })
}

/// Writes versions of a row into a stopped store, as one-phase commits would.
fn add_versions(directory: &Path, row: &[u8], first: Timestamp, count: u64) -> engine::Result<()> {
    let (path, config) = (directory.join("state"), StateEngineConfig::default());
    let state = RocksStateEngine::open_for(Keys::Rows, &path, &config, observe::discard_logger())?;
    for from in (0..count).step_by(BATCH_KEYS as usize) {
        let mut batch = StateBatch::default();
        for number in from..count.min(from + BATCH_KEYS) {
            let start_ts = Timestamp(first.0 + 2 * number);
            let record = Record { kind: Kind::Put, start_ts, value: Some(value(start_ts.0)) };
            batch.put(ColumnFamily::Write, mvcc::key::commit(row, start_ts.next()), record.encode());
        }
        state.write(&batch)?;
    }
    state.flush()
}

impl<'a> Site<'a> {
    fn open(
        program: &Path,
        settings: &[(&'static str, &str)],
        directory: &Path,
        runtime: &'a Runtime,
    ) -> Result<Self, String> {
        let launch = Launch { is_transactional: true, settings, ..Launch::raw(program, 2) };
        let service = Service::launch_with(&launch, directory, runtime)?;
        let client = service.transactions(runtime)?.with_timeout(TIMEOUT);
        for number in [0, u64::MAX] {
            runtime.block_on(write(&client, number..=number, true))?;
        }
        Ok(Self { service, client, runtime, read: key(0, 0) })
    }

    fn look(&self) -> Result<Look, String> {
        let get_ms = self.median(async |snapshot| Ok(snapshot.get(self.read.clone()).await?.is_some()))?;
        let scan_ms = self.median(async |snapshot| self.scan(snapshot).await)?;
        Ok(Look { get_ms, scan_ms, mib: self.mib() })
    }

    /// Scans from the first key over all garbage to the key that stays.
    async fn scan(&self, snapshot: txn::Snapshot) -> Result<bool, txn::Error> {
        Ok(snapshot.scan(KeyRange::new(self.read.clone(), key(1, 0)), 10).await?.len() == 2)
    }

    fn median(&self, read: impl AsyncFn(txn::Snapshot) -> Result<bool, txn::Error>) -> Result<f64, String> {
        let began = Instant::now();
        let mut times = Vec::new();
        while times.len() < READS.0 && began.elapsed() < READS.1 {
            times.push(self.time(&read)?);
        }
        Ok(Spread::of(times).median)
    }

    /// The milliseconds of a read. It has a timestamp of its own, which is not timed. `read` says whether its result is
    /// right.
    fn time(&self, read: impl AsyncFn(txn::Snapshot) -> Result<bool, txn::Error>) -> Result<f64, String> {
        let now = self.runtime.block_on(self.client.timestamp()).map_err(|error| error.to_string())?;
        let asked = Instant::now();
        let is_right = self.runtime.block_on(read(self.client.snapshot(now))).map_err(|error| error.to_string())?;
        if is_right { Ok(asked.elapsed().as_secs_f64() * 1e3) } else { Err("a read has a wrong result".to_owned()) }
    }

    /// The size of the files of all state engines.
    fn mib(&self) -> f64 {
        let files =
            self.service.data_directories().flat_map(|directory| written::state_files(&directory).into_values());
        files.sum::<u64>() as f64 / f64::from(1 << 20)
    }
}
