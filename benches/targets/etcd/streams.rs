//! RangeStream: the time of a whole list beside etcd's, and the memory of a very long one.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::time::sleep;

use super::objects::{self, BATCH};
use super::{Cluster, Layout, Servers, split, words};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::children::Process;
use crate::sides::etcd_client::EtcdClient;
use crate::sides::written::anonymous_memory_kib;

const OBJECTS: u64 = 100_000;
const VALUE_BYTES: usize = 2000;
/// With [`LARGE_VALUE_BYTES`], the values have 1 GB.
const LARGE_OBJECTS: u64 = 100_000;
const LARGE_VALUE_BYTES: usize = 10_000;
const REGIONS: u64 = 10;
/// The flushes and compactions of the puts get this time before a measurement.
const SETTLE: Duration = Duration::from_secs(15);
const SAMPLE_PERIOD: Duration = Duration::from_millis(20);

/// Both sides run at the same time. They take turns, and each turn has one list at each server.
pub fn times(options: &Options, report: &mut Report) -> Result<(), String> {
    let objects = options.size.unwrap_or(OBJECTS);
    let sides = [Cluster::ours(Layout::Default, options)?, Cluster::etcd(options)?];
    sides.iter().try_for_each(|side| fill(side, objects, VALUE_BYTES))?;
    sides[0].runtime.block_on(async { sleep(SETTLE).await });
    let mut turns = Vec::new();
    for round in 1..=options.rounds {
        let [ours, etcd] = sides.each_ref().map(|side| mean_seconds(side, objects, objects::stream));
        let (ours, etcd) = (ours?, etcd?);
        let paged = mean_seconds(&sides[0], objects, async |client| objects::list(client, |_| {}).await)?;
        println!("  round {round}: a stream takes {ours:.3} s, at etcd {etcd:.3} s; our pages take {paged:.3} s");
        turns.push([ours, ours / etcd, ours / paged]);
    }
    let figure = |at: usize| Spread::of(turns.iter().map(|turn| turn[at]));
    report.add("ETCD", "time of a stream ÷ etcd", figure(1), Goal::AtMost(1.0));
    report.add("", "time of a stream ÷ our list in pages", figure(2), Goal::AtMost(1.0));
    report.add("", format!("seconds of a stream of {objects} keys"), figure(0), Goal::None);
    Ok(())
}

/// One list at each server of a side.
fn mean_seconds(
    side: &Cluster,
    objects: u64,
    list: impl AsyncFn(&EtcdClient) -> Result<u64, String>,
) -> Result<f64, String> {
    let servers = side.processes().len();
    let began = Instant::now();
    for client in side.spread().take(servers) {
        check(side.runtime.block_on(list(&client))?, objects)?;
    }
    Ok(began.elapsed().as_secs_f64() / servers as f64)
}

/// Samples the memory of all servers during one stream. The block cache is small, and counts too.
pub fn memory(options: &Options, report: &mut Report) -> Result<(), String> {
    let objects = options.size.unwrap_or(LARGE_OBJECTS);
    let ours = Cluster::ours(Layout::SmallCache, options)?;
    if let Servers::Ours(service) = &ours.servers {
        split(service, (1..REGIONS).map(|region| objects::key(region * objects / REGIONS)))?;
    }
    fill(&ours, objects, LARGE_VALUE_BYTES)?;
    ours.runtime.block_on(async { sleep(4 * SETTLE).await });
    let heaps = || Vec::from_iter(ours.processes().iter().map(anonymous_mib));
    let before = heaps();
    let mut growth = 0.0_f64;
    let sample = async {
        loop {
            sleep(SAMPLE_PERIOD).await;
            growth = heaps().iter().zip(&before).map(|(now, before)| now - before).fold(growth, f64::max);
        }
    };
    let began = Instant::now();
    let listed = ours.runtime.block_on(async {
        tokio::select! {
            listed = objects::stream(&ours.clients[0]) => listed,
            never = sample => never,
        }
    });
    check(listed?, objects)?;
    let megabytes = (objects * LARGE_VALUE_BYTES as u64) as f64 / 1e6;
    report.add("ETCD", "MiB that a stream adds to a server", Spread::of([growth]), Goal::AtMost(64.0));
    report.add("", "MB/s of that stream", Spread::of([megabytes / began.elapsed().as_secs_f64()]), Goal::None);
    Ok(())
}

pub(super) fn anonymous_mib(process: &Process) -> f64 {
    anonymous_memory_kib(process).expect("Linux tells the memory of a running process") / 1024.0
}

fn check(listed: u64, objects: u64) -> Result<(), String> {
    if listed == objects { Ok(()) } else { Err(format!("a list has {listed} of {objects} keys")) }
}

fn fill(side: &Cluster, objects: u64, value_bytes: usize) -> Result<(), String> {
    let writers = side.clients.len() as u64;
    let write = async |(writer, client): (u64, &EtcdClient)| {
        for first in (writer * BATCH..objects).step_by((writers * BATCH) as usize) {
            objects::put(client, first..objects.min(first + BATCH), value_bytes).await?;
        }
        Ok(())
    };
    side.runtime.block_on(try_join_all((0..).zip(&side.clients).map(&write))).map(drop).map_err(words)
}
