//! Power cuts of a whole cluster: a coordinator and three stores write to one disk, of which copies are taken all the
//! while, as the power's end at that moment would leave it. On each copy the cluster must start, and have every write
//! that was acknowledged by then.
//!
//! POWER_CUTS is not set. It needs root, for mounts, and a file system that copies files at once (XFS,
//! `mkfs.xfs`).

mod disk;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use client::{RawClient, ScanOptions};
use disk::Disk;
use tokio::task::JoinSet;
use types::KeyRange;
use types::seed::Rng;

use crate::support::process::Process;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run_within};

/// A few keys in one page of the log; one value over several pages; one over several of the log's blocks.
const VALUE_BYTES: [usize; 3] = [100, 20_000, 200_000];
const FILE_SYSTEMS: [&str; 2] = ["ext4", "xfs"];
const SYNCS: &str = "raftyard_append_log_duration_seconds_count";
const WRITERS: u64 = 8;
/// Keys begin with one of these, so that they lie in all regions of the default shape.
const REGIONS: [&str; 6] = ["b", "f", "j", "o", "t", "y"];
/// Of each writer, so many of the newest values are compared byte by byte, and all keys are looked for.
const COMPARED: u64 = 50;
/// Only a round that hangs takes longer for each cut.
const BOUND: Duration = Duration::from_secs(120);

#[test]
#[ignore = "make power-cuts runs it"]
fn a_power_cut_takes_nothing_that_was_acknowledged() {
    let Ok(cuts) = std::env::var("POWER_CUTS") else { return println!("skipped: `make power-cuts` runs this") };
    let cuts: usize = cuts.parse().unwrap_or_else(|error| panic!("POWER_CUTS is {cuts:?}: {error}"));
    let rounds = FILE_SYSTEMS.into_iter().flat_map(|file_system| VALUE_BYTES.map(|bytes| (file_system, bytes)));
    for (place, (file_system, value_bytes)) in rounds.enumerate() {
        let cuts = (cuts + place) / (FILE_SYSTEMS.len() * VALUE_BYTES.len());
        run_within(BOUND * (cuts as u32 + 2), round(cuts, file_system, value_bytes));
    }
}

/// Without the zeros ahead of the log, the file system's journal takes a second flush (D21).
#[test]
#[ignore = "make power-cuts runs it"]
fn a_small_sync_flushes_the_disk_once() {
    if std::env::var("POWER_CUTS").is_err() {
        return println!("skipped: `make power-cuts` runs this");
    }
    for file_system in FILE_SYSTEMS {
        run_within(BOUND, async {
            let disk = Disk::new(file_system).unwrap_or_else(|error| panic!("{error}"));
            let first_on_disk = |mut process: Process, store: Option<usize>| {
                if store == Some(0) {
                    process.data_dir = disk.path().join(&process.name);
                }
                process
            };
            let cluster = Cluster::start_placed(ClusterShape::default(), first_on_disk).await;
            let client = cluster.raw_client().await;
            let mut counts = Vec::new();
            for _ in 0..2 {
                for number in 0..1000 {
                    client.put(key(0, number), value(0, number, 256)).await.unwrap();
                }
                counts.push((disk.flushes() as f64, cluster.metric(0, SYNCS).await));
            }
            let (flushes, syncs) = (counts[1].0 - counts[0].0, counts[1].1 - counts[0].1);
            println!("{file_system}: {:.2} flushes for each of {syncs} syncs", flushes / syncs);
            assert!(syncs > 100.0 && (0.9..1.1).contains(&(flushes / syncs)));
        });
    }
}

async fn round(cuts: usize, file_system: &str, value_bytes: usize) {
    let mut disk = Disk::new(file_system).unwrap_or_else(|error| panic!("{error}"));
    let directory = disk.path().to_owned();
    let on_disk = |mut process: Process, _| {
        process.data_dir = directory.join(&process.name);
        process
    };
    // Small memtables that grow, so that cuts meet the flushes of both engines. The larger values go into blob files.
    let shape = ClusterShape::default()
        .setting("LOG_ENGINE__MEMTABLE_BYTES", 1 << 20)
        .setting("LOG_ENGINE__MAX_MEMTABLE_BYTES", 8 << 20)
        .setting("STATE_ENGINE__MEMTABLE_BYTES", 1 << 20)
        .setting("STATE_ENGINE__MAX_MEMTABLE_BYTES", 2 << 20)
        .setting("STATE_ENGINE__FORMAT_VERSION", 2);
    let mut cluster = Cluster::start_placed(shape, on_disk).await;
    let load = Load::start(&cluster.raw_client().await, value_bytes);
    let mut rng = Rng::new(value_bytes as u64);
    let mut taken = Vec::new();
    for _ in 0..cuts {
        load.progress(1 + rng.below(400)).await;
        tokio::time::sleep(Duration::from_micros(rng.below(50_000))).await;
        let acknowledged = load.acknowledged();
        taken.push((disk.cut(), acknowledged));
    }
    load.finish().await;
    processes(&mut cluster).for_each(Process::kill);
    disk.take_away();

    let mut repaired = 0;
    for (number, (cut, acknowledged)) in taken.into_iter().enumerate() {
        let after = disk.after(&cut);
        start_on(&mut cluster, after.path()).await;
        check(&cluster.raw_client().await, value_bytes, &acknowledged, number).await;
        processes(&mut cluster).for_each(Process::kill);
        repaired +=
            processes(&mut cluster).filter(|process| process.log_of_this_start().contains("was cut off")).count();
        drop(after);
        std::fs::remove_file(cut).unwrap();
    }
    cluster.assert_no_panic();
    println!(
        "{file_system}, {value_bytes} bytes: {cuts} power cuts, {repaired} processes cut an unfinished write off, nothing is lost"
    );
}

fn processes(cluster: &mut Cluster) -> impl Iterator<Item = &mut Process> {
    std::iter::once(&mut cluster.coordinator).chain(&mut cluster.stores)
}

async fn start_on(cluster: &mut Cluster, directory: &Path) {
    for process in processes(cluster) {
        process.data_dir = directory.join(&process.name);
        process.start();
    }
    cluster.ready().await;
}

fn key(writer: u64, number: u64) -> String {
    format!("{}/{writer}/{number:08}", REGIONS[(number % REGIONS.len() as u64) as usize])
}

fn value(writer: u64, number: u64, bytes: usize) -> Bytes {
    let name = format!("{writer}.{number},");
    name.repeat(bytes / name.len() + 1).into()
}

/// Writers at work, each on keys of its own, one after the other.
struct Load {
    writers: JoinSet<()>,
    acknowledged: Arc<Vec<AtomicU64>>,
    is_over: Arc<AtomicBool>,
}

impl Load {
    fn start(client: &RawClient, value_bytes: usize) -> Self {
        let acknowledged: Arc<Vec<_>> = Arc::new((0..WRITERS).map(|_| AtomicU64::new(0)).collect());
        let is_over = Arc::new(AtomicBool::new(false));
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            let (client, acknowledged, is_over) = (client.clone(), Arc::clone(&acknowledged), Arc::clone(&is_over));
            writers.spawn(async move {
                let mut number = 0;
                while !is_over.load(Ordering::Relaxed) {
                    // An error leaves the outcome open, and the same write may be made again.
                    if client.put(key(writer, number), value(writer, number, value_bytes)).await.is_ok() {
                        number += 1;
                        acknowledged[writer as usize].store(number, Ordering::Release);
                    }
                }
            });
        }
        Self { writers, acknowledged, is_over }
    }

    /// Of each writer, how many writes were acknowledged.
    fn acknowledged(&self) -> Vec<u64> {
        self.acknowledged.iter().map(|count| count.load(Ordering::Acquire)).collect()
    }

    /// Waits for some writes.
    async fn progress(&self, writes: u64) {
        let wanted = self.acknowledged().iter().sum::<u64>() + writes;
        until("clients write", async || {
            let count = self.acknowledged().iter().sum::<u64>();
            if count >= wanted { Ok(()) } else { Err(format!("{count} of {wanted} writes")) }
        })
        .await;
    }

    async fn finish(mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        while let Some(writer) = self.writers.join_next().await {
            writer.expect("a writer does not panic");
        }
    }
}

/// # Panics
/// When an acknowledged write is missing.
async fn check(client: &RawClient, value_bytes: usize, acknowledged: &[u64], cut: usize) {
    let options = ScanOptions { key_only: true, ..ScanOptions::default() };
    let pairs = client.scan(KeyRange::new("", ""), usize::MAX, options).await.unwrap();
    let keys: std::collections::BTreeSet<Bytes> = pairs.into_iter().map(|(key, _)| key).collect();
    for (writer, count) in (0..).zip(acknowledged) {
        let lost: Vec<_> =
            (0..*count).map(|number| key(writer, number)).filter(|key| !keys.contains(key.as_bytes())).collect();
        assert!(lost.is_empty(), "cut {cut}: {} of {count} acknowledged writes are lost: {lost:?}", lost.len());
        let newest: BTreeMap<Bytes, Bytes> = (count.saturating_sub(COMPARED)..*count)
            .map(|number| (key(writer, number).into(), value(writer, number, value_bytes)))
            .collect();
        let found: BTreeMap<Bytes, Bytes> =
            client.batch_get(newest.keys().cloned()).await.unwrap().into_iter().collect();
        assert!(found == newest, "cut {cut}: values of writer {writer} are not those that it wrote");
    }
}
