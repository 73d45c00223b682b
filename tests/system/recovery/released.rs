//! A cluster of the released version loses two of three stores. Its processes are upgraded one by one, as the command
//! asks.

use std::path::Path;

use serde_json::json;

use super::disaster::{Failed, format_of, traces, write};
use crate::support::process::{Process, this_version};
use crate::support::{Cluster, ClusterShape};

pub async fn is_upgraded_first(released: &Path) {
    let mut cluster = Cluster::start_placed(ClusterShape::default(), |process, _| process.of_version(released)).await;
    let failed = Failed::at(&cluster, &[1, 2]).await;
    cluster.stores[2].kill();
    write(&cluster, "released").await;
    cluster.stores[1].kill();

    restart(&mut cluster.stores[0], &this_version());
    cluster.store_id(0).await;
    assert!(failed.run(&cluster, &["--accept", "all"], 3).contains("upgrade it first"));
    assert_eq!(traces(&cluster.stores[0]).await, (json!([]), json!(0)));

    restart(&mut cluster.coordinator, &this_version());
    cluster.coordinator.ready().await;
    restart(&mut cluster.stores[0], released);
    cluster.store_id(0).await;
    let said = failed.run(&cluster, &["--accept", "all"], 3);
    assert!(said.contains("RY-RECOVERY-008") && said.contains("earlier release"), "{said}");
    assert_eq!(format_of(&cluster.stores[0]), 1);

    restart(&mut cluster.stores[0], &this_version());
    cluster.store_id(0).await;
    failed.recover(&cluster, "newest").await;
    assert_eq!(cluster.raw_client().await.get("e").await.unwrap().unwrap(), "released");

    restart(&mut cluster.stores[0], released);
    let ended = cluster.stores[0].end().await;
    println!("{}", ended.log.lines().last().unwrap());
    assert!(!ended.status.success() && ended.log.contains("newer"), "{}", ended.log);
}

fn restart(process: &mut Process, program: &Path) {
    process.kill();
    program.clone_into(&mut process.program);
    process.start();
}
