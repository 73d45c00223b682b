//! Servers of a released version that host their coordinator are upgraded one by one, under a load. Each version leads
//! the coordinator and the regions of a mixed cluster, and the first server goes back once. Then the upgrade is ended,
//! store by store. A raw cluster turns TTL on in the same way.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use raftyard::{Database, Table, Transaction, TxnError};
use types::KeyRange;
use types::seed::Rng;

use super::ending::{Clients, check_logs};
use super::restless;
use super::upgrade::replace;
use crate::client_go::program::Program;
use crate::etcd::Fronts;
use crate::expiry;
use crate::support::placement::Placement;
use crate::support::process::{Process, this_version};
use crate::support::settings::is_of_version;
use crate::support::wait::until;
use crate::support::watcher::Watcher;
use crate::support::{Cluster, ClusterShape, foreign};

/// Leaderships that are handed over, and peers that are moved, at each step.
const MOVES: usize = 4;
/// Counters that expire.
const VISITS: Table<u64, u64> = Table::json("visits");

pub async fn raw(seed: u64, released: &Path) {
    let mut cluster = start(restless(), released).await;
    let clients = Clients::start(&cluster).await;
    clients.progress().await;
    upgrade(&mut cluster, seed, released, async |_, _| {}).await;
    until("a store has blob files", async || {
        for store in 0..cluster.stores.len() {
            if cluster.metric(store, "raftyard_engine_state_blob_bytes").await > 0.0 {
                return Ok(());
            }
        }
        Err("no store has any".to_owned())
    })
    .await;
    turn_ttl_on(&mut cluster, seed).await;
    let page = clients.judge(&cluster).await;
    assert_eq!(page.counts()[1], 0, "a client that repeats its writes sees no error");
    check_logs(&cluster);

    if is_of_version(released, "0.2") {
        check_refusal(&mut cluster, released).await;
    } else {
        replace(&mut cluster.stores[0], released).await;
        cluster.healthy().await;
    }
}

/// Version 0.2 knows no blob files and no TTL, and must not open their data.
async fn check_refusal(cluster: &mut Cluster, released: &Path) {
    cluster.stores[0].stop().await;
    released.clone_into(&mut cluster.stores[0].program);
    // Before the start: that version refuses these settings, and would not look at the data.
    for setting in [expiry::SETTING, "STATE_ENGINE__FORMAT_VERSION", "STATE_ENGINE__MIN_BLOB_BYTES"] {
        cluster.stores[0].unset(setting);
    }
    cluster.stores[0].start();
    let ended = cluster.stores[0].end().await;
    assert!(!ended.status.success() && ended.log.contains("use a newer build"), "{}", ended.log);
}

/// Gives the setting to one store after the other. Then a key keeps its end while replicas move.
async fn turn_ttl_on(cluster: &mut Cluster, seed: u64) {
    expiry::turn_on(cluster).await;
    cluster.ctl(&["put", "~lasting", "value", "--ttl", "1d"]).unwrap();
    expiry::see_a_key_expire(cluster).await;
    let placement = Placement::of(cluster).await;
    cluster.leaders_known().await;
    placement.shuffle(&mut Rng::new(seed), &placement.ids(&cluster.stores).await, MOVES).await;
    cluster.healthy().await;
    assert!(cluster.ctl(&["ttl", "~lasting"]).unwrap().contains("expires in"));
    cluster.ctl(&["delete", "~lasting"]).unwrap();
    println!("TTL is on, and the cluster is healthy");
}

/// client-go runs a bank and lists, and judges their history. Old versions live for seconds, so both versions collect
/// them. A connected client works from the first upgraded server on.
pub async fn transactional(seed: u64, released: &Path, client: &Program) {
    let split_keys = ["account/08", "account/16", "list/", "list/06"].map(String::from).to_vec();
    let shape = ClusterShape { split_keys, ..restless().transactional() }.setting("GC__LIFE_TIME", "3s");
    let mut cluster = start(shape, released).await;
    let load = client.command(&cluster.endpoints(), "disturbed");
    // A store that is down must not hide the release of the others.
    cluster.stores[0].stop_in_order().await;
    check_connect(&cluster, released).await;
    cluster.stores[0].start_as(released).await;
    let mut db = None;
    let after_step = async |cluster: &Cluster, step: u64| {
        let old = cluster.stores.iter().filter(|store| store.program.as_path() == released).count();
        if old > 0 && is_of_version(released, "0.2") {
            // Leases need watches, which that version lacks.
            return;
        }
        if db.is_none() {
            db = Some(raftyard::connect(cluster.endpoints()).await.unwrap());
        }
        let db = db.as_ref().unwrap();
        until("a counter is raised before its end", async || match count_under_lock(db, step).await {
            Ok(true) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        if old == cluster.stores.len() && is_of_level_0(released) {
            // No server reaps now, so this counter expires in the next step.
            return check_connect(cluster, released).await;
        }
        until("the counters expire", async || match db.range(VISITS).all().await {
            Ok(left) if left.is_empty() => Ok(()),
            left => Err(format!("{left:?}")),
        })
        .await;
        println!("step {step}: the keys of a connected client expire beside {old} released servers");
    };
    foreign::under_load(load, upgrade(&mut cluster, seed, released, after_step)).await;
    check_logs(&cluster);
}

fn is_of_level_0(released: &Path) -> bool {
    is_of_version(released, "0.2") || is_of_version(released, "0.3")
}

/// The cluster's level. A release without levels lacks the path.
async fn level(cluster: &Cluster) -> u64 {
    let url = &cluster.stores[0].address;
    until("the coordinator tells its level", async || {
        match crate::support::http::get(url, "/pd/api/v1/upgrade").await.map_err(|error| error.to_string())? {
            (404, _) => Ok(0),
            (_, body) => serde_json::from_str::<serde_json::Value>(&body)
                .ok()
                .and_then(|told| told["level"].as_u64())
                .ok_or(body),
        }
    })
    .await
}

/// All servers run the release. A program can connect only from level 1 on.
async fn check_connect(cluster: &Cluster, released: &Path) {
    match raftyard::connect(cluster.endpoints()).await {
        Ok(_) => assert!(!is_of_level_0(released)),
        Err(error) => assert!(is_of_level_0(released) && error.to_string().contains("earlier release"), "{error}"),
    }
}

/// Puts a counter for a time, and adds to it in another transaction. False if it has expired in between.
async fn count_under_lock(db: &Database, key: u64) -> Result<bool, TxnError> {
    let lock = db.lock("visits", Duration::from_secs(10)).await?;
    let rival = db.try_lock("visits", Duration::from_secs(10)).await?;
    let token = lock.token();
    let put = |txn: Transaction| async move { VISITS.put_for(&txn, key, 1_u64, Duration::from_secs(1)).await };
    db.transact(put).await?;
    let add = |txn: Transaction| async move {
        txn.guard(token).await?;
        if VISITS.get_for_update(&txn, key).await?.is_some() {
            VISITS.add(&txn, key, 2);
        }
        Ok(())
    };
    db.transact(add).await?;
    assert!(rival.is_none(), "the lock had two holders");
    let sum = VISITS.get(db, key).await?;
    assert!(matches!(sum, None | Some(3)), "1 + 2 is {sum:?}");
    lock.release().await?;
    Ok(sum.is_some())
}

/// A watch begins when only the first server knows watches. It waits for the others, and then has all changes since its
/// start.
pub async fn watched(released: &Path, program: &Program) {
    let split_keys = ["account/08", "account/16", "list/", "list/06"].map(String::from).to_vec();
    let mut cluster = start(ClusterShape { split_keys, ..ClusterShape::default().transactional() }, released).await;
    let client = client::layer::transactions(cluster.pd().await);
    let mut watcher = None;
    foreign::under_load(program.command(&cluster.endpoints(), "disturbed"), async {
        replace(&mut cluster.stores[0], &this_version()).await;
        let watcher = watcher.insert(Watcher::start("upgrade", &cluster.endpoints()));
        // A released version may have watches itself.
        let state = until("the watch waits or runs", async || match watcher.compare(&client).await {
            Ok(mark) => Ok(format!("it is at {mark}")),
            Err(said) if said.contains("waiting: ") => Ok(said),
            Err(said) => Err(said),
        });
        println!("the watch beside two released servers: {}", state.await.trim());
        for store in 1..cluster.stores.len() {
            replace(&mut cluster.stores[store], &this_version()).await;
            cluster.leaders_known().await;
        }
        watcher.catch_up(&client).await;
        watcher.kill();
    })
    .await;
    watcher.unwrap().finish(&client).await;
    check_logs(&cluster);
}

/// The release's own clients work through each step, and after the end of the upgrade. One watch outlasts all servers.
pub async fn released_clients(released: &Path) {
    let mut cluster = start(ClusterShape::default().transactional(), released).await;
    let client = client::layer::transactions(cluster.pd().await);
    let mut watcher = Watcher::start_as(released, "released", &cluster.endpoints());
    watcher.catch_up(&client).await;
    for step in 0..=cluster.stores.len() {
        let mut bench = Command::new(released);
        bench.args(["bench", "batch", "mixed", "--clients", "2", "--keys", "100", "--seconds", "3", "--timeout", "60"]);
        bench.args(["--pd", &cluster.endpoints().join(",")]);
        let bench = tokio::task::spawn_blocking(move || bench.output().unwrap());
        until("the load has begun", async || {
            let now = client.timestamp().await.map_err(|error| error.to_string())?;
            match client.snapshot(now).scan(KeyRange::all(), 1).await {
                Ok(pairs) if !pairs.is_empty() || bench.is_finished() => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        match cluster.stores.get_mut(step) {
            Some(store) => replace(store, &this_version()).await,
            None => println!("{}", cluster.ctl(&["upgrade", "finish"]).unwrap()),
        }
        // A request that fails makes the command fail.
        let output = bench.await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        println!("step {step}:\n{}", String::from_utf8_lossy(&output.stdout));
        cluster.leaders_known().await;
        watcher.catch_up(&client).await;
    }
    watcher.finish(&client).await;
    check_logs(&cluster);
}

/// etcd's Go client writes, locks, watches and uses leases at old and new fronts, under old and new leaders, and after
/// the end of the upgrade. A border parts all its keys from the records of the leases.
pub async fn etcd(seed: u64, released: &Path, client: &Program) {
    let fit = |process: Process, _| process.of_version(released);
    let Fronts { mut cluster, addresses } =
        Fronts::start_placed(ClusterShape::default(), &["key/3", "key/6"], fit).await;
    until("the region splits", async || cluster.ctl(&["split", "etcd/l"])).await;
    let released_level = level(&cluster).await;
    let raises_level = released_level < types::level::NEWEST.into();
    let mut load = client.bare_command();
    load.args(["-endpoints", &addresses.join(","), "-seed", &seed.to_string()]);
    foreign::under_load(load, async {
        let new = this_version();
        let placement = Placement::of(&cluster).await;
        let mut rng = Rng::new(seed);
        // Longer than a front avoids commands after an old leader's refusal.
        let mut change_leaders = async |cluster: &Cluster| {
            for _ in 0..4 {
                cluster.leaders_known().await;
                placement.hand_over(&mut rng, MOVES).await;
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
        };
        for (store, program) in [(0, &*new), (0, released), (0, &new), (1, &new), (2, &new)] {
            let finished = cluster.ctl(&["upgrade", "finish"]);
            // A coordinator of a release with levels finds nothing to do.
            assert!(finished.is_err() || released_level > 0, "a store runs the release: {finished:?}");
            if raises_level && cluster.stores[0].program == new {
                cluster.lead_coordinator(0).await;
                cluster.ctl(&["upgrade", "finish"]).expect_err("a new coordinator must wait for the released stores");
            }
            assert_eq!(level(&cluster).await, released_level);
            replace(&mut cluster.stores[store], program).await;
            change_leaders(&cluster).await;
        }
        let reminds = || cluster.ctl(&["health"]).unwrap_or_else(|said| said).contains("ctl upgrade finish");
        assert_eq!(reminds(), raises_level);
        println!("{}", cluster.ctl(&["upgrade", "finish"]).unwrap());
        assert!(!reminds());
        // The leases and locks from before meet the features of the new level.
        change_leaders(&cluster).await;
        replace(&mut cluster.stores[1], &new).await;
        change_leaders(&cluster).await;
    })
    .await;
    check_logs(&cluster);
    if !raises_level {
        replace(&mut cluster.stores[2], released).await;
        cluster.healthy().await;
        return;
    }
    let mut last = cluster.stores.pop().unwrap().of_version(released);
    last.kill();
    last.start();
    assert!(last.end().await.log.contains("use a newer build"));
}

async fn start(shape: ClusterShape, released: &Path) -> Cluster {
    Cluster::start_placed(shape.hosted(), |process, _| process.of_version(released)).await
}

async fn upgrade(cluster: &mut Cluster, seed: u64, released: &Path, mut after_step: impl AsyncFnMut(&Cluster, u64)) {
    let mut rng = Rng::new(seed);
    let placement = Placement::of(cluster).await;
    let new = this_version();
    for (step, (store, program)) in [(0, &*new), (0, released), (0, &new), (1, &new), (2, &new)].into_iter().enumerate()
    {
        replace(&mut cluster.stores[store], program).await;
        if step == 2 {
            // A server of this version joins the mixed cluster.
            cluster.add_store().await;
        }
        let ids = placement.ids(&cluster.stores).await;
        for leader in [2, 0] {
            cluster.lead_coordinator(leader).await;
            cluster.leaders_known().await;
            placement.hand_over(&mut rng, MOVES).await;
            if ids.len() > cluster.shape.stores {
                placement.shuffle(&mut rng, &ids, MOVES).await;
            }
            cluster.healthy().await;
        }
        placement.merge_and_cut(&mut rng, 1).await;
        cluster.ctl(&["backup", "create", tempfile::tempdir().unwrap().path().to_str().unwrap()]).unwrap();
        println!("step {step}: store {store} runs {}, and the cluster is healthy", program.display());
        after_step(cluster, step as u64).await;
    }
    end_upgrade(cluster, &placement, &mut rng).await;
}

/// Raises each store's format, and moves replicas between stores of both formats. All values go into blob files.
async fn end_upgrade(cluster: &mut Cluster, placement: &Placement, rng: &mut Rng) {
    for store in 0..cluster.stores.len() {
        cluster.stores[store].set("STATE_ENGINE__FORMAT_VERSION", "2");
        cluster.stores[store].set("STATE_ENGINE__MIN_BLOB_BYTES", "1");
        replace(&mut cluster.stores[store], &this_version()).await;
        assert_eq!(cluster.metric(store, "raftyard_engine_state_format_version").await, 2.0);
        cluster.leaders_known().await;
        let ids = placement.ids(&cluster.stores).await;
        placement.shuffle(rng, &ids, MOVES).await;
        cluster.healthy().await;
        println!("store {store} has format 2, and the cluster is healthy");
    }
}
