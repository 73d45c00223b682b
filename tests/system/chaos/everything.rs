//! All features at once: a bank, etcd's Go client with its locks and watches, a connected `Database`, a watcher, a
//! follower, blob files and a short life of old versions. One mild fault after the other lasts until all of them have
//! been served.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use client::admin::AdminClient;
use txn::{Client, Transaction};
use types::seed::Rng;

use super::connected::Connected;
use super::network::Network;
use super::plan::Party;
use super::{STORES, backups};
use crate::client_go::program::Program;
use crate::etcd::calls::{Endpoint, Wire};
use crate::support::disks::{SlowDisks, mount_small};
use crate::support::noise::noise;
use crate::support::placement::Placement;
use crate::support::process::{DIFFERS, Process};
use crate::support::wait::until;
use crate::support::watcher::Watcher;
use crate::support::{Cluster, ClusterShape, foreign};

const BORDERS: [&str; 6] = ["account/08", "account/16", "b", "etcd/k/key/4", "etcd/k/lock/", "etcd/l"];
/// With etcd's keys, these reach each region.
const LARGE_KEYS: [&str; 5] = ["a", "account/08/photo", "account/16/photo", "b", "z"];
const DISK_BYTES: u64 = 512 << 20;
/// A full disk has so much left, which is less than a store keeps in reserve.
const LAST_BYTES: u64 = 16 << 20;
/// A fault lasts so long before service is demanded.
const ONSET: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
enum Mild {
    /// Between this store, which leads the coordinator, and the next one.
    BrokenLink(usize),
    /// On all stores.
    SlowSyncs(Duration),
    HangingDisk(usize),
    FullDisk(usize),
}

/// What the faults act on.
struct Machines {
    stores: usize,
    network: Box<dyn Network>,
    syncs: SlowDisks,
    /// Empty without the right to mount.
    disks: Vec<PathBuf>,
}

impl Machines {
    fn set(&mut self, fault: Mild, is_on: bool) {
        match fault {
            Mild::BrokenLink(store) => {
                let [one, other] = [store, (store + 1) % self.stores].map(Party::Store);
                self.network.set_cut(one, other, is_on);
                self.network.set_cut(other, one, is_on);
            }
            Mild::SlowSyncs(by) => (0..self.stores).for_each(|store| self.syncs.delay(store, by * is_on.into())),
            Mild::HangingDisk(store) => self.syncs.delay(store, super::ROUND_BOUND * is_on.into()),
            Mild::FullDisk(store) if is_on => {
                let free = rustix::fs::statvfs(&self.disks[store]).map(|disk| disk.f_bavail * disk.f_frsize).unwrap();
                let mut file = File::create(self.disks[store].join("others")).unwrap();
                (0..(free - LAST_BYTES) >> 20).for_each(|_| file.write_all(&vec![1; 1 << 20]).unwrap());
            }
            Mild::FullDisk(store) => fs::remove_file(self.disks[store].join("others")).unwrap(),
        }
    }
}

/// Each region has three replicas among the stores.
pub async fn round(program: &Program, seed: u64, network: Box<dyn Network>, stores: usize, can_mount: bool) {
    let mut rng = Rng::new(seed);
    let directory = tempfile::tempdir().unwrap();
    let mut machines = Machines { stores, network, syncs: SlowDisks::new(), disks: Vec::new() };
    let split_keys = BORDERS.map(String::from).to_vec();
    let shape = ClusterShape { split_keys, spare_stores: stores - STORES, ..ClusterShape::default() }
        .transactional()
        .hosted()
        .setting("SERVER__CORES", if seed.is_multiple_of(2) { 2 } else { 32 })
        .setting("STATE_ENGINE__FORMAT_VERSION", 2)
        .setting("RAFTSTORE__MAX_UNFLUSHED_AGE_MS", 5000)
        .setting("RAFTSTORE__CONSISTENCY_CHECK_INTERVAL_MS", 2000)
        .setting("GC__LIFE_TIME", "30s");
    let mut ports = Vec::new();
    let place = |mut process: Process, store: Option<usize>| {
        let store = store.expect("the stores host the coordinator");
        if can_mount {
            machines.disks.push(directory.path().join(&process.name));
            mount_small(&machines.disks[store], DISK_BYTES);
            process.data_dir = machines.disks[store].join("data");
        }
        let process = machines.network.place(Party::Store(store), machines.syncs.fit(store, process));
        let [inside, outside] = machines.network.further_port(Party::Store(store), &process);
        ports.push(outside);
        process.flag("--etcd-addr", &inside).setting("ETCD__ADVERTISE_ADDR", &ports[store])
    };
    let mut cluster = Cluster::start_placed(shape, place).await;
    if stores > STORES {
        let placement = Placement::of(&cluster).await;
        placement.spread_over(&placement.ids(&cluster.stores).await).await;
    }
    let client = client::layer::transactions(cluster.pd().await);
    let [folder, key] = ["backup", "key"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&key, "5a".repeat(32)).unwrap();
    let follow = ["backup", "follow", &folder, "--key-file", &key, "--every", "1s"];
    let mut follower = cluster.start_ctl(&cluster.endpoints(), &follow);
    follower.wait_for("saved up to");
    let mut watcher = Watcher::start("steady", &cluster.endpoints());
    watcher.catch_up(&client).await;
    let connected = Connected::open(&cluster).await;

    let [linked, hanging, full] = [(); 3].map(|()| rng.below(stores as u64) as usize);
    let slow = Duration::from_millis(200 + rng.below(200));
    let mut faults = vec![Mild::BrokenLink(linked), Mild::SlowSyncs(slow), Mild::HangingDisk(hanging)];
    faults.extend(can_mount.then_some(Mild::FullDisk(full)));
    let disturb = async {
        while !faults.is_empty() {
            let mut fault = faults.swap_remove(rng.below(faults.len() as u64) as usize);
            if let Mild::BrokenLink(store) = &mut fault {
                *store = voter_from(&cluster, *store).await;
                cluster.lead_coordinator(*store).await;
            }
            println!("{fault:?}");
            let began = Instant::now();
            machines.set(fault, true);
            tokio::time::sleep(ONSET).await;
            tokio::join!(write_everywhere(&client, &ports, fault, rng.next_u64()), connected.progress());
            watcher.catch_up(&client).await;
            println!("all are served after {:.1?}", began.elapsed());
            machines.set(fault, false);
            cluster.caught_up().await;
        }
    };
    let snapshots = Mutex::new(Vec::new());
    let mut command = program.bare_command();
    command.args(["-endpoints", &ports.join(","), "-seed", &seed.to_string(), "-short-history"]);
    tokio::select! {
        _ = async { tokio::join!(backups::teller(&client, seed), backups::sample(&client, &snapshots)) } => {}
        () = connected.work(seed) => {}
        () = foreign::under_load(command, disturb) => {}
    }

    connected.finish().await;
    watcher.finish(&client).await;
    follower.terminate();
    let (status, said) = follower.end();
    assert!(status.code().is_none() && !said.contains("generation-000002"), "{status}: {said}");
    cluster.ctl(&[&follow[..], &["--once"]].concat()).unwrap();
    println!("{}", cluster.ctl(&["backup", "verify", &folder, "--key-file", &key, "--against-cluster"]).unwrap());
    cluster.assert_no_panic();
    cluster.stores.iter().for_each(|store| store.assert_never_told(DIFFERS));
    // Fails for a store that has ended by itself.
    cluster.stores.iter_mut().for_each(Process::kill);
    machines.disks.iter().for_each(|disk| assert!(Command::new("umount").arg(disk).status().unwrap().success()));
    backups::check_restores(&folder, &key, snapshots.into_inner().unwrap(), rng).await;
}

/// The first store from this place on that has a voter of the coordinator.
async fn voter_from(cluster: &Cluster, first: usize) -> usize {
    let admin = AdminClient::new(cluster.endpoints(), ONSET);
    let voters = until("the voters", async || admin.hosting().await.map_err(|error| error.to_string())).await.voters;
    for store in (first..cluster.stores.len()).chain(0..first) {
        if voters.contains(&cluster.store_id(store).await) {
            return store;
        }
    }
    panic!("no store is among the voters {voters:?}");
}

/// Each region takes a commit, and each port with a working disk takes a put.
async fn write_everywhere(client: &Client, ports: &[String], fault: Mild, number: u64) {
    for key in LARGE_KEYS {
        let put = |txn: Transaction| async move {
            txn.put(key, noise(number, 5000));
            Ok::<_, txn::Error>(())
        };
        until("a commit", async || client.transact(put).await.map_err(|error| format!("{key}: {error}"))).await;
    }
    for (store, port) in ports.iter().enumerate() {
        if !matches!(fault, Mild::HangingDisk(hanging) if hanging == store) {
            // The Go client follows the keys below this one.
            Endpoint::new(port, Wire::Json).insist("~", "served").await;
        }
    }
}
