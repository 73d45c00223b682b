//! R10: linearizable reads at the leader against plain reads of the same RocksDB; and reads over the protocol.
//!
//! All keys exist and are in the cache. So the engine is as fast as it can be, and the store's own work weighs most.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Instant;

use bytes::Bytes;
use client::RawClient;
use futures::{StreamExt, TryStreamExt, stream};
use runtime::spawn::{Spawner, ThreadSpawner};
use types::ColumnFamily;
use types::seed::Rng;

use super::turns::{directory, figures};
use crate::harness::clients::{self, Client};
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;
use crate::sides::cluster::Cluster;
use crate::sides::key;
use crate::sides::service::Service;

const LOAD: Load = Load { writers: 64, regions: 16, value_bytes: 256, rate: None };
/// Keys of each region in one process, and threads that read them.
const LOCAL_KEYS: u64 = 8192;
const THREADS: u64 = 2;
/// Keys of each region over the protocol: all that differ in their last two digits.
const REMOTE_KEYS: u64 = 256;

/// Measures both parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    if options.wants_part("R10-local") {
        local(options, report)?;
    }
    if options.wants_part("R10-protocol") {
        protocol(options, report)?;
    }
    Ok(())
}

fn all_keys(each: u64) -> impl Iterator<Item = (usize, Bytes)> {
    (0..each).flat_map(|number| (0..LOAD.regions).map(move |region| (region, key(region, number))))
}

fn value() -> Bytes {
    Bytes::from(vec![b'v'; LOAD.value_bytes])
}

fn local(options: &Options, report: &mut Report) -> Result<(), String> {
    let directory = directory(options)?;
    let cluster = Cluster::open(directory.path(), LOAD.regions)?;
    let puts = stream::iter(all_keys(LOCAL_KEYS)).map(|(region, key)| cluster.leader(region).put(key, value()));
    futures::executor::block_on(puts.buffer_unordered(256).try_collect::<()>()).map_err(|error| error.to_string())?;
    cluster.flush()?;
    let (mut ratios, mut rates) = (Vec::new(), Vec::new());
    for round in 1..=options.rounds {
        let ours = rate(&cluster, options, |store, key| store.get(key).wait().ok()?)?;
        let raw = rate(&cluster, options, |store, key| {
            store.handle().engines().state.get(ColumnFamily::Default.into(), &key).ok()?
        })?;
        println!("  round {round}: {ours:.0} reads/s, raw {raw:.0}");
        ratios.push(ours / raw);
        rates.push(ours);
    }
    report.add("R10", "linearizable reads/s ÷ raw, 2 threads", Spread::of(ratios), Goal::AtLeast(0.7));
    report.add("", "our reads/s", Spread::of(rates), Goal::None);
    Ok(())
}

/// Reads a second, of keys drawn at random, each at the store that leads its region.
fn rate(
    cluster: &Arc<Cluster>,
    options: &Options,
    get: fn(&embed::Store, Bytes) -> Option<Bytes>,
) -> Result<f64, String> {
    const BETWEEN_LOOKS: u64 = 256;
    let (sender, rates) = channel();
    for thread in 0..THREADS {
        let (cluster, sender, times) = (Arc::clone(cluster), sender.clone(), [options.warm_up, options.measured]);
        let work = move || {
            let mut rng = Rng::new(thread);
            let [_, measured] = times.map(|time| {
                let (began, mut reads) = (Instant::now(), 0);
                while began.elapsed() < time {
                    for _ in 0..BETWEEN_LOOKS {
                        let region = rng.below(LOAD.regions as u64) as usize;
                        get(cluster.leader(region), key(region, rng.below(LOCAL_KEYS)))?;
                    }
                    reads += BETWEEN_LOOKS;
                }
                Some(reads as f64 / began.elapsed().as_secs_f64())
            });
            drop(cluster);
            // The receiver is gone only after another thread has failed.
            let _ = sender.send(measured);
        };
        drop(ThreadSpawner.spawn(&format!("readers-{thread}"), Box::new(work)).map_err(|error| error.to_string())?);
    }
    drop(sender);
    rates.iter().sum::<Option<f64>>().ok_or_else(|| "a read failed, or found no value".to_owned())
}

fn protocol(options: &Options, report: &mut Report) -> Result<(), String> {
    let mut builds = vec![("after", PathBuf::from(env!("CARGO_BIN_EXE_raftyard")))];
    builds.extend(std::env::var_os("RAFTYARD_BENCH_BEFORE").map(|program| ("before", program.into())));
    let contender = |(name, program): (&str, PathBuf)| Contender::new(name, move || served(&program, options));
    let samples = take_turns(options, &mut builds.into_iter().map(contender).collect::<Vec<_>>())?;
    report.add("", "reads/s over the protocol, 64 clients", Spread::of(figures(&samples[0], Sample::rate)), Goal::None);
    report.add(
        "",
        "µs of the stores' CPU for such a read",
        Spread::of(figures(&samples[0], Sample::stores_cpu)),
        Goal::None,
    );
    match samples.get(1) {
        Some(before) => report.add(
            "",
            "this CPU ÷ before",
            Spread::of_ratio(&samples[0], before, Sample::stores_cpu),
            Goal::AtMost(0.5),
        ),
        None => report.skipped("", "this CPU ÷ before", "no RAFTYARD_BENCH_BEFORE"),
    }
    Ok(())
}

fn served(program: &Path, options: &Options) -> Result<Sample, String> {
    let (directory, runtime) = (directory(options)?, clients::runtime()?);
    let service = Service::start(program, directory.path(), LOAD.regions, &runtime)?;
    let client = service.connect(4, &runtime)?.client;
    let puts = stream::iter(all_keys(REMOTE_KEYS)).map(|(_, key)| client.put(key, value()));
    runtime.block_on(puts.buffer_unordered(64).try_collect::<()>()).map_err(|error| error.to_string())?;
    clients::run(&runtime, &[Reader(client)], service.processes(), LOAD, options)
}

/// Reads the existing key that has the region and the last two digits of the drawn key.
#[derive(Clone)]
struct Reader(RawClient);

impl Client for Reader {
    async fn request(&self, drawn: Bytes, _: Bytes) -> bool {
        let mut key = drawn.to_vec();
        key[5..drawn.len() - 2].fill(b'0');
        matches!(self.0.get(key).await, Ok(Some(_)))
    }
}
