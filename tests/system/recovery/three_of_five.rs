//! Three of five stores are lost at once. One region keeps its quorum, one has no replica left, and the others have
//! one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use client::RawClient;
use serde_json::json;

use super::disaster::{Failed, ONE_OF_EACH_REGION, add_stores, is_refused, row, until_gone, write};
use crate::support::placement::Placement;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape};

/// The places of each region's stores. The first two stores survive.
const PLACES: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 3], [2, 3, 4], [1, 3, 4], [1, 2, 4], [0, 3, 4]];

/// Half of the time that the command waits for silence.
const LONGEST_GAP: Duration = Duration::from_secs(5);

pub async fn stores(shape: ClusterShape) {
    let mut cluster = Cluster::start(ClusterShape { spare_stores: 2, ..shape }).await;
    let (failed, placement) = (Failed::at(&cluster, &[2, 3, 4]).await, Placement::of(&cluster).await);
    placement.configure(json!({ "halt-scheduling": true })).await;
    for (key, places) in ONE_OF_EACH_REGION.into_iter().zip(PLACES) {
        placement.put_on(key, &placement.ids(places.map(|place| &cluster.stores[place])).await).await;
        for place in (0..2).filter(|place| !places.contains(place)) {
            until_gone(&cluster, place, key).await;
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().to_str().unwrap();
    write(&cluster, "in the backup").await;
    cluster.ctl(&["backup", "create", folder]).unwrap();
    write(&cluster, "newer").await;
    for (key, places) in ONE_OF_EACH_REGION.into_iter().zip(PLACES).filter(|(_, places)| places[0] < 2) {
        // A leader has all acknowledged writes. And the region with a quorum needs no election.
        let (region, survivor) =
            (cluster.route(key.as_bytes()).await.0.descriptor.id, cluster.store_id(places[0]).await);
        until("a survivor leads", async || cluster.ctl(&["transfer", &region.to_string(), &survivor.to_string()]))
            .await;
    }
    let (healthy, client) = (cluster.route(b"a").await.0.descriptor, cluster.raw_client().await);
    client.put("b", "the client knows the route").await.unwrap();

    let is_over = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(longest_gap(client, Arc::clone(&is_over)));
    cluster.stores[2..].iter_mut().for_each(|store| store.kill());
    let plan = failed.run(&cluster, &["--accept", "newest"], 4);
    assert_eq!(row(&plan, "[h, m)"), "nowhere ALL");
    assert!(row(&plan, "[m, w)").starts_with(&format!("store {} newest", cluster.store_id(1).await)));
    assert!(!plan.contains("[(first)"), "{plan}");
    let said = failed.recover(&cluster, "all").await;
    is_over.store(true, Ordering::Relaxed);
    let (writes, gap) = writer.await.unwrap();
    println!("the region with a quorum took {writes} writes; the longest gap was {gap:.1?}");
    assert!(gap < LONGEST_GAP);
    assert_eq!(cluster.route(b"a").await.0.descriptor.id, healthy.id);

    let client = cluster.raw_client().await;
    assert_eq!(client.get("i").await.unwrap(), None);
    // A restore splits regions.
    placement.configure(json!({ "halt-scheduling": false })).await;
    let command = said.lines().find_map(|line| line.trim().strip_prefix("raftyard ctl restore ")).unwrap();
    assert_eq!(command, "FOLDER --replace --from 'h' --to 'm'");
    let words = command.split(' ').map(|word| if word == "FOLDER" { folder } else { word.trim_matches('\'') });
    println!("{}", cluster.ctl(&Vec::from_iter(["restore"].into_iter().chain(words))).unwrap());
    for key in ONE_OF_EACH_REGION {
        let expected = if key == "i" { "in the backup" } else { "newer" };
        assert_eq!(client.get(key).await.unwrap().unwrap(), expected, "{key}");
    }
    is_refused(&mut cluster, 2).await;
    // By chance, both survivors may be voters of a hosted coordinator.
    add_stores(&mut cluster, 1, said.lines().any(|line| line.starts_with("coordinator "))).await;
}

/// Writes to the first region until the end. Gives the number of writes, and the longest time between two of them.
async fn longest_gap(client: RawClient, is_over: Arc<AtomicBool>) -> (u64, Duration) {
    let (mut writes, mut gap, mut pace) = (0_u64, Duration::ZERO, tokio::time::interval(Duration::from_millis(20)));
    let mut last = Instant::now();
    while !is_over.load(Ordering::Relaxed) {
        pace.tick().await;
        client.put("b", writes.to_string()).await.unwrap();
        (writes, gap, last) = (writes + 1, gap.max(last.elapsed()), Instant::now());
    }
    (writes, gap)
}
