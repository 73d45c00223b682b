//! BACKUP: `raftyard ctl backup create` and `restore`, beside a plain copy of the backup's files and beside batch puts
//! of a client.
//!
//! The values have 1 KiB and do not compress. There are 256 MiB of them, or 2 GB with `--large`.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::runtime::Runtime;
use types::seed::Rng;

use super::snapshots::copy;
use super::turns::directory;
use crate::harness::clients;
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::service::{Service, this_build};

const VALUE_BYTES: usize = 1024;
const BATCH_PAIRS: usize = 512;
const BATCH_CLIENTS: usize = 16;
/// The writers whose latency is measured. Their keys lie in front of the backup's range.
const LOAD: Load = Load { writers: 2, regions: 1, value_bytes: 256, rate: None };
const FIRST_KEY: &str = "~";

/// Megabytes a second, but for the last two fields.
#[derive(Debug)]
struct Turn {
    puts: f64,
    backup: f64,
    encrypted: f64,
    copy: f64,
    restore: f64,
    p99_ratio: f64,
    peak_mib: f64,
}

pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let mut turns = Vec::new();
    for round in 1..=options.rounds {
        let turn = take_turn(options)?;
        println!("  round {round} {turn:.2?}");
        turns.push(turn);
    }
    let mut add =
        |id, what, figure: fn(&Turn) -> f64, goal| report.add(id, what, Spread::of(turns.iter().map(figure)), goal);
    add("BACKUP", "backup without a limit, with its verification, MB/s", |turn| turn.backup, Goal::None);
    add("", "encrypted ÷ plain backup", |turn| turn.encrypted / turn.backup, Goal::AtLeast(0.9));
    add("", "backup ÷ plain copy, synced", |turn| turn.backup / turn.copy, Goal::None);
    add("", "restore, with its comparison, MB/s", |turn| turn.restore, Goal::None);
    add("", "restore ÷ batch puts", |turn| turn.restore / turn.puts, Goal::AtLeast(1.0));
    add("", "p99 of writes, beside a backup at its default rate ÷ alone", |turn| turn.p99_ratio, Goal::AtMost(1.5));
    add("", "peak memory of the program, MiB", |turn| turn.peak_mib, Goal::AtMost(256.0));
    Ok(())
}

fn take_turn(options: &Options) -> Result<Turn, String> {
    let (runtime, folders) = (clients::runtime()?, directory(options)?);
    let batches = if options.large { 2_000_000_000 } else { 256 << 20 } / (VALUE_BYTES * BATCH_PAIRS);
    let speed = |began: Instant| (batches * BATCH_PAIRS * VALUE_BYTES) as f64 / 1e6 / began.elapsed().as_secs_f64();
    let (whole, unfinished) = (folders.path().join("whole"), folders.path().join("unfinished"));

    let data = directory(options)?;
    let source = Service::start(this_build(), data.path(), 1, &runtime)?;
    let began = Instant::now();
    fill(&source, batches, &runtime)?;
    let (puts, began) = (speed(began), Instant::now());
    let backup_peak = finish(ctl(&source, &["backup", "create", "--rate", "0"], &whole)?)?;
    let (backup, began) = (speed(began), Instant::now());
    copy(&whole, &folders.path().join("copy"))?;
    let copy = speed(began);
    let key = folders.path().join("key");
    std::fs::write(&key, [0x80; 32]).map_err(words)?;
    let began = Instant::now();
    let command = ["backup", "create", "--rate", "0", "--key-file", &key.to_string_lossy()];
    finish(ctl(&source, &command, &folders.path().join("encrypted"))?)?;
    let encrypted = speed(began);

    // Alone before and after, because the compactions of the fill become fewer with time.
    let writer = [source.connect(1, &runtime)?];
    let p99 =
        || clients::run(&runtime, &writer, source.processes(), LOAD, options).map(|sample| sample.latency_ms(99.0));
    let before = p99()?;
    let mut running = ctl(&source, &["backup", "create"], &unfinished)?;
    let beside = p99();
    let has_ended = running.try_wait().map_err(words)?.is_some();
    running.kill().and_then(|()| running.wait()).map_err(words)?;
    if has_ended {
        return Err(
            "the backup has ended before the writers: shorten RAFTYARD_BENCH_SECONDS, or say --large".to_owned()
        );
    }
    let p99_ratio = 2.0 * beside? / (before + p99()?);
    drop((source, data));

    let data = directory(options)?;
    let target = Service::start(this_build(), data.path(), 1, &runtime)?;
    let began = Instant::now();
    let restore_peak = finish(ctl(&target, &["restore"], &whole)?)?;
    Ok(Turn {
        puts,
        backup,
        encrypted,
        copy,
        restore: speed(began),
        p99_ratio,
        peak_mib: backup_peak.max(restore_peak),
    })
}

/// Writes the pairs in the order of their keys, as a restore does.
fn fill(service: &Service, batches: usize, runtime: &Runtime) -> Result<(), String> {
    let client = &service.connect(2, runtime)?.client;
    let put = |batch: usize| {
        let mut rng = Rng::new(batch as u64);
        let mut values = vec![0; BATCH_PAIRS * VALUE_BYTES];
        values.as_chunks_mut().0.iter_mut().for_each(|word| *word = rng.next_u64().to_le_bytes());
        let mut values = Bytes::from(values);
        client.batch_put(
            (0..BATCH_PAIRS).map(move |pair| (format!("{FIRST_KEY}{batch:07}{pair:03}"), values.split_to(VALUE_BYTES))),
        )
    };
    runtime.block_on(stream::iter(0..batches).map(put).buffer_unordered(BATCH_CLIENTS).try_collect()).map_err(words)
}

fn ctl(service: &Service, command: &[&str], folder: &Path) -> Result<Child, String> {
    let mut ctl = Command::new(this_build());
    ctl.args(["ctl", "--pd", &service.endpoints().join(",")]).args(command).arg(folder).args(["--from", FIRST_KEY]);
    ctl.stdin(Stdio::null()).stdout(Stdio::null()).spawn().map_err(words)
}

/// Waits for the program, and gives its peak memory in MiB.
fn finish(program: Child) -> Result<f64, String> {
    // SAFETY: `rusage` consists of integers.
    let (mut status, mut usage): (_, libc::rusage) = (0, unsafe { std::mem::zeroed() });
    // SAFETY: both pointers are valid during the call, and no one else waits for this child.
    if unsafe { libc::wait4(program.id() as libc::pid_t, &mut status, 0, &mut usage) } < 0 || status != 0 {
        return Err(format!("`raftyard ctl` has failed with wait status {status}"));
    }
    Ok(usage.ru_maxrss as f64 / 1024.0)
}

fn words(error: impl std::fmt::Display) -> String {
    error.to_string()
}
