//! HOT: the stores' CPU for a request over the protocol, beside the build that `RAFTYARD_BENCH_BEFORE` names.
//!
//! Each turn has a fresh cluster of processes. The clients' CPU does not count.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use client::{RawClient, ScanOptions};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::runtime::Runtime;
use types::KeyRange;
use types::seed::Rng;

use super::turns::{directory, figures};
use crate::harness::clients::{self, Client};
use crate::harness::load::{Keys, Load};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;
use crate::sides::batched::Batched;
use crate::sides::key;
use crate::sides::service::Service;

const VALUE_BYTES: usize = 256;
/// The keys of the stores that are scanned, and of one scan.
const KEYS: usize = 100_000;
const SCAN_KEYS: usize = 50;
const BATCH_KEYS: usize = 250;

#[derive(Clone, Copy)]
enum Work {
    Scan,
    Put,
    Transaction,
}

/// The name of a part, its request in words, its work, its clients and regions, and the goal for its CPU ÷ before.
const PARTS: [(&str, &str, Work, usize, usize, f64); 5] = [
    ("scan", "a scan of 50 keys", Work::Scan, 64, 16, 0.5),
    ("many", "a put on 1,024 regions", Work::Put, 256, 1024, 0.65),
    ("few", "a put on 16 regions", Work::Put, 256, 16, 1.0),
    ("lone", "a put of a lone client", Work::Put, 1, 16, 0.6),
    ("txn", "a transaction of one key", Work::Transaction, 64, 16, 1.0),
];

/// Measures all parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    for (name, request, work, writers, regions, goal) in PARTS {
        if !options.wants_part(&format!("hot-{name}")) {
            continue;
        }
        println!(" {request}");
        let load = Load { writers, regions, value_bytes: VALUE_BYTES, rate: None };
        let mut builds = vec![("after", PathBuf::from(env!("CARGO_BIN_EXE_raftyard")))];
        builds.extend(std::env::var_os("RAFTYARD_BENCH_BEFORE").map(|program| ("before", program.into())));
        let contender =
            |(name, program): (_, PathBuf)| Contender::new(name, move || turn(&program, work, load, options));
        let samples = take_turns(options, &mut builds.into_iter().map(contender).collect::<Vec<_>>())?;
        let mut add = |id, what: String, figure: fn(&Sample) -> f64, goal| {
            report.add(id, what, Spread::of(figures(&samples[0], figure)), Goal::None);
            if let Some(before) = samples.get(1) {
                report.add("", "  ÷ before", Spread::of_ratio(&samples[0], before, figure), goal);
            }
        };
        add("HOT", format!("µs of the stores' CPU for {request}"), Sample::stores_cpu, Goal::AtMost(goal));
        add("", "such requests/s".to_owned(), Sample::rate, Goal::None);
        if writers == 1 {
            add("", "wake-ups of the stores' threads for it".to_owned(), Sample::wake_ups, Goal::AtMost(0.5));
        }
    }
    Ok(())
}

fn turn(program: &Path, work: Work, load: Load, options: &Options) -> Result<Sample, String> {
    let (directory, runtime) = (directory(options)?, clients::runtime()?);
    let service = match work {
        Work::Scan | Work::Put => Service::start(program, directory.path(), load.regions, &runtime)?,
        Work::Transaction => Service::transactional_of(program, directory.path(), load.regions, &[], &runtime)?,
    };
    let processes = service.processes();
    match work {
        Work::Scan => {
            let client = service.connect(1, &runtime)?.client;
            fill(&client, load, &runtime)?;
            clients::run(&runtime, &[Scanner(client)], processes, load, options)
        }
        Work::Put => clients::run(&runtime, &[service.connect(1, &runtime)?], processes, load, options),
        Work::Transaction => clients::run(&runtime, &[Committer(service.batched(&runtime)?)], processes, load, options),
    }
}

fn fill(client: &RawClient, load: Load, runtime: &Runtime) -> Result<(), String> {
    let (mut values, mut rng) = (Keys::new(load, 0), Rng::new(0));
    let mut batch = |number| {
        (0..BATCH_KEYS).map(|_| (key(number % load.regions, rng.next_u64()), values.next().value)).collect::<Vec<_>>()
    };
    let puts = stream::iter(0..KEYS / BATCH_KEYS).map(|number| client.batch_put(batch(number)));
    runtime.block_on(puts.buffer_unordered(load.regions).try_collect()).map_err(|error| error.to_string())
}

/// Scans 50 keys from the drawn one on.
#[derive(Clone)]
pub(super) struct Scanner(pub(super) RawClient);

impl Client for Scanner {
    async fn request(&self, key: Bytes, _: Bytes) -> bool {
        self.0.scan(KeyRange::new(key, ""), SCAN_KEYS, ScanOptions::default()).await.is_ok()
    }
}

#[derive(Clone)]
struct Committer(Batched);

impl Client for Committer {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        self.0.put(key, value).await
    }
}
