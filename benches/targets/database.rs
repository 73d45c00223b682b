//! DATABASE: a connected [`Database`] beside client-go, at the same three servers.
//!
//! Each caller has its own keys, so nothing conflicts. Each turn has a new connection, and each get a fresh timestamp.
//! client-go has 1PC and async commit: see `tests/client_go/rate.go`.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use raftyard::{Database, Transaction, TxnError};

use super::turns::{directory, figures};
use crate::harness::clients::{self, Client};
use crate::harness::cpu::CpuTime;
use crate::harness::load::{Keys, Load, new_histogram};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;
use crate::harness::wait;
use crate::sides::children::Process;
use crate::sides::service::Service;

const LOAD: Load = Load { writers: 64, regions: 1, value_bytes: 256, rate: None };
const KEYS_OF_CALLER: usize = 64;
const GO_SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/client_go");
const GO_PROGRAM: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/client_go_rate");

#[derive(Clone, Copy)]
enum Work {
    Get,
    Put,
    Update,
}

/// Measures the parts from `database-get-1` to `database-update-64`.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let build = ["build", "-mod=readonly", "-buildvcs=false", "-o", GO_PROGRAM, "."];
    let Ok(built) = Command::new("go").args(build).current_dir(GO_SOURCES).output() else {
        report.skipped("DATABASE", "Database ÷ client-go", "Go is not installed");
        return Ok(());
    };
    if !built.status.success() {
        return Err(format!("go build: {}", String::from_utf8_lossy(&built.stderr)));
    }
    // There are twelve turns for each round, so they are short.
    let mut short = options.clone();
    (short.measured, short.warm_up) = (options.measured / 3, options.warm_up / 4);
    let (directory, runtime) = (directory(options)?, clients::runtime()?);
    let service = Service::hosted(directory.path(), &runtime)?;
    let log = directory.path().join("client-go.log");
    fill(&service).map_err(|error| error.to_string())?;
    for (name, work) in [("get", Work::Get), ("put", Work::Put), ("update", Work::Update)] {
        for writers in [1, LOAD.writers] {
            let part = format!("{name}-{writers}");
            if !options.wants_part(&format!("DATABASE-{part}")) {
                continue;
            }
            let theirs = Contender::new(format!("{part}, client-go"), || {
                go_turn(&service, name, writers, &log, &short).map_err(|error| {
                    let said = fs::read_to_string(&log).unwrap_or_default();
                    format!("client-go: {error}: {}", said.lines().next_back().unwrap_or_default())
                })
            });
            let ours = Contender::new(format!("{part}, Database"), || {
                let db = raftyard::connect(service.endpoints()).wait().map_err(|error| error.to_string())?;
                let caller = |number| Caller { db: db.clone(), work, keys: keys(number), requests: Arc::default() };
                let callers = Vec::from_iter((0..writers).map(caller));
                clients::run(&runtime, &callers, service.processes(), Load { writers, ..LOAD }, &short)
            });
            let samples = take_turns(options, &mut [theirs, ours])?;
            let ratio = Spread::of_ratio(&samples[1], &samples[0], Sample::rate);
            report.add("DATABASE", format!("{name}s ÷ client-go's, {writers} at a time"), ratio, Goal::AtLeast(1.0));
            report.add("", format!("{name}s/s"), Spread::of(figures(&samples[1], Sample::rate)), Goal::None);
        }
    }
    Ok(())
}

fn keys(caller: usize) -> Vec<String> {
    (0..KEYS_OF_CALLER).map(|number| format!("rate/{caller:02}/{number:02}")).collect()
}

fn fill(service: &Service) -> Result<(), TxnError> {
    let db = raftyard::connect(service.endpoints()).wait()?;
    (0..LOAD.writers).try_for_each(|caller| {
        let put = move |txn: Transaction| async move {
            let mut writes = Keys::new(LOAD, caller);
            keys(caller).into_iter().for_each(|key| txn.put(key, writes.next().value));
            Ok(())
        };
        db.transact(put).wait()
    })
}

#[derive(Clone)]
struct Caller {
    db: Database,
    work: Work,
    keys: Vec<String>,
    requests: Arc<AtomicUsize>,
}

impl Client for Caller {
    async fn request(&self, _: Bytes, value: Bytes) -> bool {
        let key = self.keys[self.requests.fetch_add(1, Ordering::Relaxed) % KEYS_OF_CALLER].as_str();
        match self.work {
            Work::Get => matches!(self.db.get(key).await, Ok(Some(_))),
            Work::Put => self.db.put(key, value).await.is_ok(),
            Work::Update => self.db.transact(|txn| update(txn, key, &value)).await.unwrap_or(false),
        }
    }
}

async fn update(txn: Transaction, key: &str, value: &[u8]) -> Result<bool, TxnError> {
    let old = txn.get(key).await?;
    txn.put(key, value);
    Ok(old.is_some())
}

/// The program begins each phase with a line, and ends it at the answer. It exits when its input closes.
fn go_turn(service: &Service, work: &str, callers: usize, log: &Path, options: &Options) -> io::Result<Sample> {
    let mut command = Command::new(GO_PROGRAM);
    command.args(["-pd", &service.endpoints().join(","), "-mode", work, "-writers", &callers.to_string()]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(log)?).spawn()?;
    let mut input = child.stdin.take().expect("it is piped");
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let program = ("client-go", child.id());
    let cpu_time = || CpuTime::with_others(service.processes().iter().map(Process::for_what).chain([program]));

    lines.next().transpose()?;
    wait::pause(options.warm_up);
    let (before, began) = (cpu_time(), Instant::now());
    input.write_all(b"done\n")?;
    wait::pause(options.measured);
    let (cpu, time) = (cpu_time() - before, began.elapsed());
    input.write_all(b"done\n")?;

    let (mut latency, mut failures) = (new_histogram(), 0);
    for line in lines {
        let line = line?;
        match line.parse::<u64>() {
            Ok(micros) => latency.saturating_record(micros.max(1)),
            Err(_) => failures += u64::from(line == "failed"),
        }
    }
    let status = child.wait()?;
    if !status.success() || latency.is_empty() {
        return Err(io::Error::other(format!("{status}, and {failures} requests have failed")));
    }
    Ok(Sample { writes: latency.len(), failures, time, latency, cpu, engines: Default::default() })
}
