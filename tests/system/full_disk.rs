//! Disks that users fill up, and that others fill up to the last byte: stores stay up, start again, take deletes, and
//! then writes.
//!
//! The disks are small file systems in memory. They are mounted in a namespace of the test's own, so that the kernel
//! removes them with its processes. That needs root; without it the test says so and skips.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use client::ClientError;
use types::KeyRange;

use crate::support::disks::{enter_namespace, mount_small};
use crate::support::noise::noise;
use crate::support::process::{Process, start_spawner};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http, run};

const DISK_BYTES: u64 = 128 << 20;
const VALUE_BYTES: usize = 64 << 10;

/// A disk is also full while its compactions are behind. They have caught up when the refusal has lasted for so long.
const LASTING_REFUSAL: Duration = Duration::from_secs(3);

/// Fills a disk up to its last byte, as other programs do.
fn fill_up(disk: &Path) {
    let mut file = File::create(disk.join("others")).unwrap();
    for bytes in [1 << 20, 4 << 10, 1] {
        while file.write_all(&vec![1; bytes]).is_ok() {}
    }
}

fn value(number: u64) -> Vec<u8> {
    noise(number, VALUE_BYTES)
}

fn key(number: u64) -> String {
    format!("key{number:06}")
}

async fn says_full(store: &Process) -> Result<bool, String> {
    let status = http::json(&store.status_address, "/status").await?;
    status["disk_full"].as_bool().ok_or_else(|| format!("/status says {status}"))
}

async fn fill_and_make_room(stores: usize, root: &Path) {
    let disks: Vec<PathBuf> = (0..stores).map(|number| root.join(format!("{stores}-{number}"))).collect();
    disks.iter().for_each(|disk| mount_small(disk, DISK_BYTES));
    let shape = ClusterShape { stores, split_keys: Vec::new(), ..ClusterShape::default() };
    let place = |mut process: Process, store: Option<usize>| {
        if let Some(store) = store {
            process.data_dir = disks[store].join("data");
        }
        process
    };
    let mut cluster = Cluster::start_placed(shape, place).await;
    let client = cluster.raw_client().await;

    let (mut written, mut last_write) = (0, Instant::now());
    until("writes stay refused, and a store says that its disk is full", async || {
        let refused = loop {
            match client.put(key(written), value(written)).await {
                Ok(()) => (written, last_write) = (written + 1, Instant::now()),
                Err(error) => break error,
            }
        };
        assert!(matches!(refused, ClientError::DiskFull { .. }), "after {written} values: {refused}");
        if last_write.elapsed() < LASTING_REFUSAL {
            return Err(format!("value {written} was refused only for a moment"));
        }
        // One full store is enough to refuse writes while another store waits for a snapshot.
        for store in &cluster.stores {
            if says_full(store).await? {
                return Ok(());
            }
        }
        Err(refused.to_string())
    })
    .await;
    println!("{stores} stores took {written} values of {VALUE_BYTES} bytes");
    assert!(written * VALUE_BYTES as u64 > DISK_BYTES / 4, "the disks were not full after {written} values");
    assert_eq!(client.get(key(0)).await.unwrap().unwrap(), value(0));

    // Nothing is left, and every process ends without warning.
    cluster.stores.iter_mut().for_each(Process::kill);
    disks.iter().for_each(|disk| fill_up(disk));
    cluster.stores.iter_mut().for_each(Process::start);
    cluster.ready().await;
    assert_eq!(client.get(key(written - 1)).await.unwrap().unwrap(), value(written - 1));

    client.delete(key(0)).await.unwrap();
    client.batch_delete([key(1), key(2)]).await.unwrap();
    client.delete_range(KeyRange::new("", "")).await.unwrap();
    // A small value: a full member that has missed the deletes takes a snapshot only of a nearly empty region.
    until("writes are taken again", async || client.put(key(0), "small").await.map_err(|error| error.to_string()))
        .await;
    until("no disk is full", async || {
        for store in &cluster.stores {
            if says_full(store).await? {
                return Err(format!("{} says that its disk is", store.name));
            }
        }
        Ok(())
    })
    .await;
    client.put(key(0), value(0)).await.unwrap();
    for store in &mut cluster.stores {
        assert!(store.ended().is_none(), "{} has ended", store.name);
    }
    cluster.assert_no_panic();
}

#[test]
fn full_disks_take_deletes_and_then_writes() {
    if let Err(error) = enter_namespace() {
        println!("skipped: small disks cannot be mounted here: {error}");
        return;
    }
    // Processes are started by a thread that sees the disks.
    start_spawner();
    run(async {
        let root = tempfile::tempdir().unwrap();
        fill_and_make_room(1, root.path()).await;
        fill_and_make_room(3, root.path()).await;
    });
}
