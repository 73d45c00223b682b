//! Regions whose data are deleted end in their neighbours, and clients see nothing of it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use types::ColumnFamily;

use super::bulk::{self, Bulk, PAIRS_PER_WRITE};
use super::ending::{Clients, check_logs, check_same, stop};
use super::restless;
use crate::support::placement::{Placement, check_cover};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape};

/// How many regions there are before anything is deleted.
const REGIONS: usize = 100;
/// How many may be left.
const LEFT: usize = 5;
const LOAD_BYTES: u64 = 40 << 20;
const WRITERS: u64 = 8;
/// A region with more keys is none to merge. Each has three times as many before its data are deleted.
const SMALL_KEYS: u64 = 33;
/// About the size of the regions that a queue makes. The coordinator is told of whole MiB, at least one: two empty
/// regions fit into one.
const REGION_BYTES: u64 = 1_600 << 10;
/// Pairs that go through the queue: forty-five regions' worth.
const QUEUED_PAIRS: u64 = 600 * PAIRS_PER_WRITE;
/// Pairs that are in the queue at a time.
const QUEUE_LENGTH: u64 = 30 * PAIRS_PER_WRITE;
/// The most regions with which the queue goes on.
const QUEUE_REGIONS: usize = 8;

const NO_ERROR: &str = "a client that repeats its writes sees no error";

/// The clients are as fast as the machine allows, and busy regions do not merge.
fn never_busy() -> ClusterShape {
    restless().setting("RAFTSTORE__SPLIT_QPS_THRESHOLD", 0).setting("RAFTSTORE__SPLIT_BYTE_THRESHOLD", 0)
}

/// Merges as soon as a region is small enough.
async fn merge_at_once(placement: &Placement, limit: usize) {
    let settings = json!({
        "split-merge-interval": "1s", "max-merge-region-keys": SMALL_KEYS, "merge-schedule-limit": limit
    });
    placement.configure(settings).await;
}

async fn few_regions(placement: &Placement) -> usize {
    until("a few regions are left", async || {
        let routes = placement.routes().await?;
        check_cover(&routes)?;
        let left = routes.len();
        if left <= LEFT { Ok(left) } else { Err(format!("{left} are; operators:{}", placement.records().await)) }
    })
    .await
}

/// Deletes the data of a hundred regions.
pub async fn of_deleted_regions() {
    let split_keys = (1..REGIONS).map(|at| format!("{:04x}", at * 0x10000 / REGIONS)).collect();
    let cluster = Cluster::start(ClusterShape { split_keys, ..never_busy() }).await;
    let placement = Placement::of(&cluster).await;
    merge_at_once(&placement, 0).await;
    let clients = Clients::start(&cluster).await;
    let client = cluster.raw_client().await;
    let mut bulk = Bulk::start(&client, WRITERS, LOAD_BYTES);
    bulk.written().await;

    merge_at_once(&placement, 16).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let full = placement.routes().await.unwrap().len();
    assert!(full > REGIONS * 3 / 4, "{full} regions are left, and their data are there");
    bulk.delete().await;
    let left = few_regions(&placement).await;
    println!("{full} regions with data became {left} without");

    let page = clients.judge(&cluster).await;
    assert_eq!(page.counts()[1], 0, "{NO_ERROR}");
    bulk.check_deleted().await;
    cluster.caught_up().await;
    check_logs(&cluster);
    let mut cluster = cluster;
    check_same(&stop(&mut cluster.stores).await, &page);
}

/// Appends at one end and deletes at the other, as a queue does: regions come and go.
pub async fn of_a_queue() {
    let shape = ClusterShape { split_keys: Vec::new(), ..never_busy() }
        .setting("RAFTSTORE__REGION_MAX_SIZE", REGION_BYTES * 3 / 2)
        .setting("RAFTSTORE__REGION_SPLIT_SIZE", REGION_BYTES)
        .setting("RAFTSTORE__REGION_SPLIT_CHECK_DIFF", REGION_BYTES / 8)
        .setting("RAFTSTORE__SPLIT_REGION_CHECK_TICK_INTERVAL_MS", 100);
    let cluster = Cluster::start(shape).await;
    let placement = Placement::of(&cluster).await;
    merge_at_once(&placement, 16).await;
    let clients = Clients::start(&cluster).await;
    let queue = cluster.raw_client().await.with_column_family(ColumnFamily::Lock);

    let (mut most, mut ends) = (0, BTreeSet::new());
    for first in (0..QUEUED_PAIRS + QUEUE_LENGTH).step_by(PAIRS_PER_WRITE as usize) {
        let batch = |first| (first..first + PAIRS_PER_WRITE).map(bulk::ordered_pair);
        if first < QUEUED_PAIRS {
            queue.batch_put(batch(first).collect::<Vec<_>>()).await.expect(NO_ERROR);
        }
        let Some(oldest) = first.checked_sub(QUEUE_LENGTH) else { continue };
        queue.batch_delete(batch(oldest).map(|pair| pair.0).collect::<Vec<_>>()).await.expect(NO_ERROR);
        // A new region may merge only after a second, and a quick machine makes many regions in that time. So the queue
        // waits for the merges. Without them it would wait in vain.
        let routes = until("merges keep the queue's regions few", async || {
            let routes = placement.routes().await?;
            if routes.len() <= QUEUE_REGIONS { Ok(routes) } else { Err(format!("{} regions are there", routes.len())) }
        })
        .await;
        most = most.max(routes.len());
        ends.extend(routes.into_iter().map(|route| route.descriptor.range.end));
    }
    let (left, made) = (few_regions(&placement).await, ends.len());
    println!("{made} regions came, {most} were there at once, and {left} are left");
    assert!(most * 2 < made, "{most} of {made} regions were there at once");

    let page = clients.judge(&cluster).await;
    assert_eq!(page.counts()[1], 0, "{NO_ERROR}");
    cluster.caught_up().await;
    check_logs(&cluster);
}
