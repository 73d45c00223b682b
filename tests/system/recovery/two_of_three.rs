//! Two of three stores are lost under load. The second one dies after the first, so the survivor has each acknowledged
//! write.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use tokio::task::JoinSet;
use txn::Transaction;

use super::disaster::{Failed, ONE_OF_EACH_REGION, format_of, heal, is_refused, row, traces, until_gone, write};
use crate::support::ledger::Ledger;
use crate::support::placement::Placement;
use crate::support::settings::pause;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http};

/// The survivor has no replica of the keys from `z` on.
pub async fn raw(mut shape: ClusterShape) {
    shape.split_keys.push("z".to_owned());
    let mut cluster = Cluster::start(shape).await;
    let (failed, survivor) = (Failed::at(&cluster, &[1, 2]).await, cluster.store_id(0).await);
    let placement = Placement::of(&cluster).await;
    placement.configure(json!({ "halt-scheduling": true })).await;
    cluster.ctl(&["put", "z", "lost"]).unwrap();
    placement.put_on("z", &placement.ids(&cluster.stores[1..]).await).await;
    until_gone(&cluster, 0, "z").await;
    assert!(failed.run(&cluster, &["--accept", "all"], 4).contains("is named as failed or banned, but it runs"));

    let ledger = Ledger::start(&cluster.tikv_client().await, 2, pause());
    ledger.begun().await;
    cluster.stores[2].kill();
    write(&cluster, "before").await;
    cluster.stores[1].kill();
    let page = tokio::spawn(ledger.finish());
    let command = format!("`raftyard ctl recover --failed {}`", failed.0);
    let health = until("health names the command", async || match cluster.ctl(&["health"]) {
        Err(said) if said.contains(&command) => Ok(said),
        Ok(said) | Err(said) => Err(said),
    });
    println!("{}\n", health.await);

    let format = format_of(&cluster.stores[0]);
    let plan = failed.run(&cluster, &[], 0);
    assert!(row(&plan, "[(first), z)").starts_with(&format!("store {survivor} newest")));
    assert_eq!(row(&plan, "[z, (last))"), "nowhere ALL");
    assert!(plan.contains("add: --accept all") && plan.contains("\ncoordinator") == cluster.shape.is_hosted);
    assert!(failed.run(&cluster, &["--accept", "old"], 4).contains("RY-RECOVERY-009"));
    let status = if cluster.shape.is_hosted { 0 } else { 2 };
    assert!(Failed(format!("{},777777", failed.0)).run(&cluster, &[], status).contains("no store 777777"));
    let by_address = Failed([1, 2].map(|place| cluster.stores[place].address.as_str()).join(","));
    let said = by_address.run(&cluster, &[], 0);
    assert!(said.contains("add: --accept all") && said.contains(&format!("give --failed {}:", failed.0)));
    let (one, _) = failed.0.split_once(',').unwrap();
    assert!(Failed(one.to_owned()).run(&cluster, &["--accept", "all"], 3).contains("RY-RECOVERY-008"));
    assert_eq!((traces(&cluster.stores[0]).await, format_of(&cluster.stores[0])), ((json!([]), json!(0)), format));

    assert!(failed.recover(&cluster, "all").await.contains("with empty directories: 2"));
    let banned = format!("[{}]", failed.0).parse().unwrap();
    assert_eq!((traces(&cluster.stores[0]).await, format_of(&cluster.stores[0])), ((banned, json!(0)), 2));
    let (page, client) = (page.await.unwrap(), cluster.raw_client().await);
    assert!(page.counts()[0] > 0);
    page.check(&page.read(&client).await).unwrap();
    assert_eq!(client.get("z").await.unwrap(), None);

    let regions =
        async |cluster: &Cluster| Vec::from_iter(cluster.routes().await.iter().map(|route| route.descriptor.id));
    let before = regions(&cluster).await;
    failed.run(&cluster, &["--accept", "all"], 0);
    assert_eq!(regions(&cluster).await, before, "a repeated command has nothing to do");

    is_refused(&mut cluster, 1).await;
    if !cluster.shape.is_hosted {
        // Without the coordinator, the failed store comes as far as the survivor.
        cluster.coordinator.kill();
        cluster.stores[2].start();
        assert!(cluster.stores[2].end().await.log.contains("RY-STORE-008"));
        assert!(cluster.stores[2].data_dir.join("BANNED").exists());
        cluster.coordinator.start();
        cluster.coordinator.ready().await;
    }
    heal(&mut cluster, 2).await;
    // The new stores have all data, and they are a quorum.
    cluster.stores[0].kill();
    cluster.stores.drain(..3);
    let client = cluster.raw_client().await;
    page.check(&page.read(&client).await).unwrap();
}

/// Moves money from one account to the next. Gives the sum of all accounts, and the number of transfers before this
/// one.
async fn transfer(txn: Transaction, from: usize) -> Result<(i64, i64), txn::Error> {
    let number = async |key: &'static str| {
        let value = txn.get(key).await?;
        Ok::<i64, txn::Error>(value.map_or(0, |value| str::from_utf8(&value).unwrap().parse().unwrap()))
    };
    let mut balances = Vec::new();
    for account in ONE_OF_EACH_REGION {
        balances.push(number(account).await?);
    }
    for (account, amount) in [(from % balances.len(), -1), ((from + 1) % balances.len(), 1)] {
        txn.put(ONE_OF_EACH_REGION[account], (balances[account] + amount).to_string());
    }
    let transfers = number("transfers").await?;
    txn.put("transfers", (transfers + 1).to_string());
    Ok((balances.iter().sum(), transfers))
}

/// The interrupted transactions leave locks behind. The coordinator's leader only stands still, and goes on after the
/// recovery.
pub async fn transactional() {
    let mut cluster = Cluster::start(ClusterShape::default().hosted().transactional()).await;
    let (failed, client) = (Failed::at(&cluster, &[1, 2]).await, client::layer::transactions(cluster.pd().await));
    cluster.lead_coordinator(1).await;
    let (mut tellers, is_over) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
    for teller in 0..2 {
        let (client, is_over) = (client.clone(), Arc::clone(&is_over));
        tellers.spawn(async move {
            let mut commits = 0;
            while !is_over.load(Ordering::Relaxed) {
                commits += i64::from(client.transact(|txn| transfer(txn, teller + commits as usize)).await.is_ok());
            }
            commits
        });
    }
    cluster.stores[2].kill();
    // Writes to each region, so the survivor has the region's earlier writes too.
    for from in 0..ONE_OF_EACH_REGION.len() {
        until("a transfer", async || {
            client.transact(|txn| transfer(txn, from)).await.map_err(|error| error.to_string())
        })
        .await;
    }
    let (_, before) = cluster.timestamps().await;
    cluster.stores[1].pause();
    is_over.store(true, Ordering::Relaxed);

    failed.recover(&cluster, "newest").await;
    cluster.stores[1].resume();
    is_refused(&mut cluster, 1).await;
    let acknowledged = tellers.join_all().await.iter().sum::<i64>() + ONE_OF_EACH_REGION.len() as i64;
    assert!(cluster.timestamps().await.0 > before);
    let (sum, transfers) = client.transact(|txn| transfer(txn, 0)).await.unwrap();
    assert!(sum == 0 && transfers >= acknowledged, "the sum is {sum}, after {transfers} of {acknowledged} transfers");
    heal(&mut cluster, 2).await;
    assert_eq!(client.transact(|txn| transfer(txn, 0)).await.unwrap(), (0, transfers + 1));
}

/// The coordinator outlives the two stores, and still no cursor passes the recovery (U12).
pub async fn watched() {
    let mut cluster = Cluster::start(ClusterShape::default().transactional()).await;
    let failed = Failed::at(&cluster, &[1, 2]).await;
    let dir = tempfile::tempdir().unwrap();
    let watch = |cluster: &Cluster, file: &str| {
        let path = dir.path().join(file);
        cluster.ctl(&["watch", "--once", "--hold", file, "--cursor-file", path.to_str().unwrap()])
    };
    watch(&cluster, "old").unwrap();
    cluster.stores[1..].iter_mut().for_each(|store| store.kill());

    assert!(!failed.recover(&cluster, "all").await.contains("warning"));
    assert_eq!(cluster.ctl(&["hold"]).unwrap(), "there is no hold");
    assert!(watch(&cluster, "old").unwrap_err().contains("RY-TXN-007"));
    watch(&cluster, "new").unwrap();
    failed.run(&cluster, &["--accept", "all"], 0);
    cluster.ctl(&["put", "after", "v"]).unwrap();
    assert!(watch(&cluster, "new").unwrap().contains(r#"{"key":"after""#), "a repeated command ends no cursor");
}

/// The first store is given up, but stays a voter, because no store can take its place. Then the second one fails.
pub async fn one_after_the_other() {
    let mut cluster = Cluster::start(ClusterShape::default().hosted()).await;
    let (first, both) = (Failed::at(&cluster, &[2]).await, Failed::at(&cluster, &[1, 2]).await);
    cluster.stores[2].kill();
    until("the store is given up", async || cluster.ctl(&["store", "remove", &first.0, "--lost"])).await;
    let survivor = &cluster.stores[0];
    until("the survivor knows that", async || {
        let status = http::json(&survivor.address, "/raftyard/coordinator").await?;
        if status["stores"].as_array().unwrap().len() == 2 { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    write(&cluster, "before").await;
    cluster.stores[1].kill();
    let command = format!("`raftyard ctl recover --failed {} --accept newest`", both.0);
    until("health names the command", async || match cluster.ctl(&["health"]) {
        Err(said) if said.contains(&command) => Ok(()),
        Ok(said) | Err(said) => Err(said),
    })
    .await;
    both.recover(&cluster, "newest").await;
    assert_eq!(cluster.raw_client().await.get("e").await.unwrap().unwrap(), "before");
}
