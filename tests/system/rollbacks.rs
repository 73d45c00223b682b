//! A store whose disk has lost synced writes stops, says why, and stays out (H3).

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::Duration;

use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

const WRITES: usize = 100;
const LOST_BYTES: u64 = 32 << 10;

/// The newest file of a store's raft log.
fn newest_log(cluster: &Cluster, store: usize) -> PathBuf {
    let files = fs::read_dir(cluster.stores[store].data_dir.join("log")).unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap()
}

#[test]
fn a_store_that_has_lost_the_end_of_its_log_stops_and_stays_out() {
    run(async {
        // A flush of the state engine would show the loss at the start already (D8).
        let shape = ClusterShape::default().setting("RAFTSTORE__MAX_UNFLUSHED_AGE_MS", 3_600_000);
        let mut cluster = Cluster::start(shape).await;
        let client = cluster.raw_client().await;
        let value = "v".repeat(1000);
        // A sound disk passes, however its process has ended.
        cluster.stores[2].kill();
        cluster.restart(2).await;
        for number in 0..WRITES {
            client.put(format!("a{number}"), value.clone()).await.unwrap();
        }
        cluster.caught_up().await;
        // The other stores learn of the position by the next liveness heartbeat.
        tokio::time::sleep(Duration::from_secs(2)).await;

        cluster.stores[2].kill();
        let path = newest_log(&cluster, 2);
        let written = fs::read(&path).unwrap().iter().rposition(|byte| *byte != 0).unwrap() as u64;
        File::options().write(true).open(path).unwrap().set_len(written - LOST_BYTES).unwrap();
        // The start also knows how far the log was synced a moment ago. A disk that drops writes loses that note too.
        for file in fs::read_dir(cluster.stores[2].data_dir.join("log")).unwrap().map(Result::unwrap) {
            if file.file_name().to_string_lossy().starts_with("REACH") {
                fs::remove_file(file.path()).unwrap();
            }
        }
        cluster.stores[2].start();
        let ended = cluster.stores[2].end().await;
        assert!(!ended.status.success() && ended.log.contains("RY-STORE-009"), "{}:\n{}", ended.status, ended.log);
        let mark = fs::read_to_string(cluster.stores[2].data_dir.join("DAMAGED")).unwrap();
        assert!(mark.starts_with("went-back\nstore ") && mark.contains("has heard"), "{mark}");

        for number in 0..WRITES {
            let key = format!("a{number}");
            let found = until("the key is read", async || client.get(key.clone()).await.map_err(|it| it.to_string()));
            assert_eq!(found.await.as_deref(), Some(value.as_bytes()));
        }
        client.put("a", "served").await.unwrap();
        cluster.assert_no_panic();
    });
}
