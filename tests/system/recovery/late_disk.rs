//! A failed store's disk turns up after the recovery, with writes that the survivor has missed. The steps are those of
//! the manual.

use std::fs;

use super::disaster::{Failed, is_refused, write};
use crate::support::{Cluster, ClusterShape};

pub async fn gives_its_writes_back() {
    let mut cluster = Cluster::start(ClusterShape { is_encrypted: true, ..ClusterShape::default() }.hosted()).await;
    let (failed, others) = (Failed::at(&cluster, &[1, 2]).await, Failed::at(&cluster, &[0, 2]).await);
    cluster.stores[2].kill();
    write(&cluster, "early").await;
    cluster.restart(2).await;
    cluster.stores[0].kill();
    write(&cluster, "late").await;
    cluster.stores[1..].iter_mut().for_each(|store| store.kill());
    cluster.stores[0].start();
    cluster.store_id(0).await;
    failed.recover(&cluster, "newest").await;
    assert_eq!(cluster.raw_client().await.get("e").await.unwrap().unwrap(), "early");
    is_refused(&mut cluster, 1).await;

    // In place of a closed network.
    cluster.stores[0].kill();
    fs::remove_file(cluster.stores[1].data_dir.join("BANNED")).unwrap();
    cluster.stores[1].start();
    cluster.store_id(1).await;
    others.recover(&cluster, "newest").await;
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().to_str().unwrap();
    cluster.ctl(&["backup", "create", folder]).unwrap();
    cluster.stores[1].kill();

    cluster.restart(0).await;
    cluster.ctl(&["restore", folder, "--replace", "--from", "d", "--to", "h"]).unwrap();
    let client = cluster.raw_client().await;
    assert_eq!(client.get("e").await.unwrap().unwrap(), "late");
    assert_eq!(client.get("i").await.unwrap().unwrap(), "early");
    cluster.assert_no_panic();
}
