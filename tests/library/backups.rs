//! Backups of embedded members: in the simulator under faults, and on real disks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join;
use mvcc::{Answer, Mvcc, Request};
use proto::kvrpcpb::{CommitRequest, DeleteRangeRequest, Mutation, PrewriteRequest, TxnHeartBeatRequest};
use raftyard::backup::{
    BackupError, BackupOptions, Directory, Folder, MemoryFolder, OnProgress, Progress, Record, RestoreOptions, Stage,
    Stored,
};
use raftyard::layer::{Host, Target};
use raftyard::testing::{Cluster, Node, Profile, Scenario};
use raftyard::{
    Bytes, ColumnFamily, Config, KeyRange, LocalNetwork, ScanOptions, Store, StoreId, Transaction, TxnError, WriteBatch,
};
use serde_json::Value;

const ACCOUNTS: [&str; 6] = ["b", "f", "j", "o", "t", "y"];

/// The pairs of a backup by column family, read as `docs/internals/format.md` says and by no code of the product.
fn pairs(folder: &MemoryFolder) -> BTreeMap<String, BTreeMap<Bytes, Bytes>> {
    let (files, mut families) = (folder.files(), BTreeMap::<_, BTreeMap<_, _>>::new());
    let lines: Vec<Value> =
        str::from_utf8(&files["manifest.jsonl"]).unwrap().lines().map(|line| line.parse().unwrap()).collect();
    for line in &lines[1..lines.len() - 1] {
        let family = families.entry(line["cf"].as_str().unwrap().to_owned()).or_default();
        let Some(number) = line["chunk"]["number"].as_u64() else { continue };
        let (file, mut plain) = (&files[&format!("{}-{number:06}.zst", lines[0]["id"].as_str().unwrap())], Vec::new());
        ruzstd::decoding::StreamingDecoder::new(&file[..]).unwrap().read_to_end(&mut plain).unwrap();
        let mut plain = Bytes::from(plain);
        while !plain.is_empty() {
            let (key, value) = (bytes::Buf::get_u16(&mut plain), bytes::Buf::get_u32(&mut plain));
            family.insert(plain.split_to(key.into()), plain.split_to(value as usize));
        }
    }
    families
}

/// The keys whose writes were acknowledged.
type Acknowledged = Rc<RefCell<BTreeSet<Bytes>>>;

/// Every store writes and makes backups under faults. Each backup must have the keys that were acknowledged before it
/// began.
fn backups_under_faults<F: Future<Output = bool> + 'static>(
    scenario: &Scenario,
    write: fn(Node, Bytes) -> F,
) -> Vec<MemoryFolder> {
    let (acknowledged, made) = (Acknowledged::default(), Rc::new(RefCell::new(Vec::new())));
    let play = |cluster: &mut Cluster<'_, '_>| {
        let written = Rc::clone(&acknowledged);
        cluster.everywhere(move |node| {
            let written = Rc::clone(&written);
            async move {
                loop {
                    let key = Bytes::from(format!("{}/{:x}", ACCOUNTS[node.random() as usize % 6], node.random()));
                    if write(node.clone(), key.clone()).await {
                        written.borrow_mut().insert(key);
                    }
                    node.sleep(Duration::from_millis(node.random() % 100)).await;
                }
            }
        });
        let (written, made) = (Rc::clone(&acknowledged), Rc::clone(&made));
        cluster.everywhere(move |node| {
            let (written, made) = (Rc::clone(&written), Rc::clone(&made));
            async move {
                loop {
                    node.sleep(Duration::from_millis(node.random() % 2000)).await;
                    let (before, folder) = (written.borrow().clone(), MemoryFolder::default());
                    match node.store().backup(&folder, BackupOptions::default()).await.map(drop) {
                        Ok(()) => made.borrow_mut().push((before, folder)),
                        Err(error) => {
                            assert!(matches!(error, BackupError::NotServed(_) | BackupError::Refused(_)), "{error}")
                        }
                    }
                }
            }
        });
        cluster.let_regions_move();
        cluster.run_for(Duration::from_secs(5))?;
        cluster.disturb(Profile::Everything, 15_000)
    };
    scenario.run(play).unwrap();
    let check = |(before, folder): (BTreeSet<Bytes>, MemoryFolder)| {
        let pairs = pairs(&folder);
        assert_eq!(
            before.iter().find(|key| !pairs["default"].contains_key(*key)),
            None,
            "an acknowledged key is missing"
        );
        folder
    };
    let made: Vec<_> = made.take().into_iter().map(check).collect();
    assert!(made.len() >= 5 && acknowledged.borrow().len() >= 50, "{} backups", made.len());
    made
}

/// Restores under faults, again and again, over stray keys. Then a new backup of this cluster must equal the first one.
fn restore_under_faults(scenario: &Scenario, folder: MemoryFolder) {
    let (folder, is_over) = (Rc::new(folder), Rc::new(RefCell::new(false)));
    let replacing = || RestoreOptions { replace: true, ..RestoreOptions::default() };
    let play = |cluster: &mut Cluster<'_, '_>| {
        let (backup, over) = (Rc::clone(&folder), Rc::clone(&is_over));
        cluster.everywhere(move |node| {
            let (backup, over) = (Rc::clone(&backup), Rc::clone(&over));
            async move {
                while node.id() == StoreId(1) && !*over.borrow() {
                    let strays =
                        ACCOUNTS.map(|account| Record::new(format!("{account}{}", node.random() % 2), "stray"));
                    // Both fail often; that is what the faults are for.
                    drop(node.store().import(strays).await);
                    drop(node.store().restore(&*backup, replacing()).await);
                    node.sleep(Duration::from_millis(500)).await;
                }
            }
        });
        cluster.disturb(Profile::Network, 6_000)?;
        is_over.replace(true);
        cluster.heal();
        // The last restore must end first: it would delete the keys that `serve` writes.
        cluster.run_for(Duration::from_secs(30))?;
        cluster.serve()?;
        let backup = Rc::clone(&folder);
        let again = cluster.on(StoreId(1), |node| async move {
            node.store().restore(&*backup, replacing()).await?;
            let again = MemoryFolder::default();
            node.store().backup(&again, BackupOptions::default()).await?;
            Ok::<_, BackupError>(again)
        })?;
        assert!(pairs(&again) == pairs(&folder));
        Ok(())
    };
    scenario.run(play).unwrap();
}

/// The cluster for a restore: five members for an odd seed, and one for an even seed.
fn five_or_one(seed: u64) -> Scenario {
    if seed.is_multiple_of(2) { Scenario::new(seed).stores(1) } else { Scenario::new(seed).stores(5).replicas(3) }
}

/// `make test-long` names a fresh first seed, and then there are more of them.
fn seeds() -> std::ops::Range<u64> {
    std::env::var("CHAOS_SEED").map_or(1..2, |first| first.parse().map(|first: u64| first..first + 30).unwrap())
}

#[test]
fn a_raw_backup_has_each_region_at_one_moment() {
    // The families of a region are read by different requests.
    let write = |node: Node, key: Bytes| async move {
        let batch =
            ColumnFamily::ALL.iter().fold(WriteBatch::new(), |batch, family| batch.put(*family, key.clone(), "value"));
        node.store().batch(batch).await.is_ok()
    };
    for seed in seeds() {
        let mut made = backups_under_faults(&Scenario::new(seed).split_keys(["h", "p"]), write);
        for pairs in made.iter().map(pairs) {
            assert!(pairs["default"] == pairs["lock"] && pairs["default"] == pairs["write"], "seed {seed}");
        }
        restore_under_faults(&five_or_one(seed), made.pop().unwrap());
    }
}

/// Moves money from one account to the next, and leaves a receipt.
async fn transfer(txn: Transaction, from: usize, receipt: Bytes) -> Result<(), TxnError> {
    for (account, amount) in [(ACCOUNTS[from], -1), (ACCOUNTS[(from + 1) % 6], 1)] {
        let balance = txn.get(account).await?.map_or(0, |balance| number(&balance));
        txn.put(account, (balance + amount).to_string());
    }
    txn.put(receipt, "0");
    Ok(())
}

fn number(text: &Bytes) -> i64 {
    str::from_utf8(text).unwrap().parse().unwrap()
}

#[test]
fn the_sum_of_a_bank_holds_in_a_transactional_backup() {
    let write = |node: Node, receipt: Bytes| async move {
        let from = node.random() as usize % 6;
        node.store().transact(|txn| transfer(txn, from, receipt.clone())).await.is_ok()
    };
    for seed in seeds() {
        let mut made =
            backups_under_faults(&Scenario::new(seed).transactions().split_keys(["d", "h", "m", "r"]), write);
        for pairs in made.iter().map(pairs) {
            assert_eq!(pairs["default"].values().map(number).sum::<i64>(), 0, "seed {seed}");
        }
        restore_under_faults(&five_or_one(seed + 1).transactions().split_keys(["k"]), made.pop().unwrap());
    }
}

const SECOND: Duration = Duration::from_secs(1);

/// Runs a program at a transactional store that has a region for each account, and a value in it. Old versions stay for
/// 30 s.
fn with_accounts<F: Future<Output = ()> + 'static>(program: fn(Node) -> F) {
    let play = |cluster: &mut Cluster<'_, '_>| {
        cluster.serve()?;
        cluster.on(StoreId(1), |node| async move {
            node.store().import(ACCOUNTS.map(|account| Record::new(account, "old"))).await?;
            program(node).await;
            Ok::<_, BackupError>(())
        })
    };
    Scenario::new(1).stores(1).transactions().split_keys(["d", "h", "m", "r", "w"]).run(play).unwrap();
}

/// Sends a request as a foreign client would.
async fn send(node: &Node, key: &str, request: impl Into<Request>) -> Answer {
    let (host, request) = (node.store().host::<Mvcc>().unwrap(), request.into());
    let target = Target::at(mvcc::key::encode(key.as_bytes()), host.now() + 10 * SECOND);
    host.call(target, &|_| Some(request.clone())).await.unwrap().1.unwrap()
}

async fn timestamp(node: &Node) -> u64 {
    node.store().begin(Default::default()).await.unwrap().start_ts().unwrap().get()
}

/// The values of the accounts in a backup.
fn values(folder: &MemoryFolder) -> String {
    let pairs = &pairs(folder)["default"];
    ACCOUNTS.map(|account| pairs.get(account.as_bytes()).map_or("-", |value| str::from_utf8(value).unwrap())).join(" ")
}

#[test]
fn a_backup_copies_the_other_ranges_and_waits_for_a_running_transaction() {
    with_accounts(|node| async move {
        // More regions than a backup copies at a time. The locks of an async commit cannot be pushed.
        let (locked, start_version) = (&ACCOUNTS[..4], timestamp(&node).await);
        node.store().import([Record::new("a", "before the first lock")]).await.unwrap();
        for key in locked {
            let mutations = vec![Mutation { key: (*key).into(), value: "new".into(), ..Default::default() }];
            let primary_lock = locked[0].into();
            send(
                &node,
                key,
                PrewriteRequest {
                    mutations,
                    primary_lock,
                    start_version,
                    lock_ttl: 600_000,
                    use_async_commit: true,
                    ..Default::default()
                },
            )
            .await;
        }
        let (commit_version, told) = (timestamp(&node).await, Arc::new(Mutex::new(None)));
        let listener = Arc::clone(&told);
        let progress: OnProgress = Arc::new(move |progress| *listener.lock().unwrap() = Some(progress));
        let (folder, options) =
            (MemoryFolder::default(), BackupOptions { progress: Some(progress), ..Default::default() });
        let commit = async {
            // Longer than three timeouts. The heartbeats keep the resolve-locks passes away from the transaction.
            for _ in 0..10 {
                node.sleep(5 * SECOND).await;
                send(&node, "b", TxnHeartBeatRequest { primary_lock: "b".into(), start_version, ..Default::default() })
                    .await;
            }
            let Progress { stage, done, total, .. } = told.lock().unwrap().unwrap();
            assert!(matches!(stage, Stage::Waiting(transaction) if transaction.get() == start_version), "{stage:?}");
            assert_eq!(total - done, 4);
            send(
                &node,
                "b",
                CommitRequest { keys: vec!["b".into()], start_version, commit_version, ..Default::default() },
            )
            .await;
        };
        join(node.store().backup(&folder, options), commit).await.0.unwrap();
        assert_eq!(values(&folder), "new new new new old old");
        assert!(pairs(&folder)["default"].contains_key(&b"a"[..]));
    });
}

/// Takes no file before a moment, and gives only the manifest.
struct Late(MemoryFolder, Host<Mvcc>, raftyard::layer::Instant);

impl Late {
    fn new(node: &Node, time: Duration) -> Self {
        let host = node.store().host::<Mvcc>().unwrap();
        Self(MemoryFolder::default(), host.clone(), host.now() + time)
    }
}

impl Folder for Late {
    fn name(&self) -> String {
        self.0.name()
    }

    fn is_empty(&self) -> Stored<'_, bool> {
        self.0.is_empty()
    }

    fn size<'a>(&'a self, file: &'a str) -> Stored<'a, u64> {
        self.0.size(file)
    }

    fn get<'a>(&'a self, file: &'a str, bytes: usize) -> Stored<'a, Bytes> {
        Box::pin(async move {
            if file != "manifest.jsonl" {
                self.1.executor().sleep_until(self.2).await;
            }
            self.0.get(file, bytes).await
        })
    }

    fn put<'a>(&'a self, file: &'a str, content: Bytes) -> Stored<'a, ()> {
        Box::pin(async move {
            self.1.executor().sleep_until(self.2).await;
            self.0.put(file, content).await
        })
    }
}

#[test]
fn a_backup_keeps_its_versions_while_it_waits_for_its_folder() {
    with_accounts(|node| async move {
        let folder = Late::new(&node, 120 * SECOND);
        let overwrite = async {
            node.sleep(SECOND).await;
            node.store().import(ACCOUNTS.map(|account| Record::new(account, "new"))).await.unwrap();
        };
        join(node.store().backup(&folder, BackupOptions::default()), overwrite).await.0.unwrap();
        assert_eq!(values(&folder.0), "old old old old old old");
    });
}

#[test]
fn a_comparison_keeps_its_versions_while_it_waits_for_its_folder() {
    with_accounts(|node| async move {
        let folder = Late::new(&node, 120 * SECOND);
        node.store().backup(&folder.0, BackupOptions::default()).await.unwrap();
        node.store().import(ACCOUNTS.map(|account| Record::new(account, "new"))).await.unwrap();
        assert_eq!(node.store().compare_backup(&folder, None).await.unwrap().pairs, ACCOUNTS.len() as u64);
    });
}

#[test]
fn a_range_delete_of_keys_that_are_not_copied_yet_ends_a_backup() {
    with_accounts(|node| async move {
        for (key, allow_range_deletes, wanted) in
            [("b", false, Some("old old old old old old")), ("y", false, None), ("t", true, Some("- old old old - -"))]
        {
            let folder = Late::new(&node, 2 * SECOND);
            let delete = async {
                node.sleep(SECOND).await;
                let end_key = format!("{key}0").into();
                send(&node, key, DeleteRangeRequest { start_key: key.into(), end_key, ..Default::default() }).await;
            };
            let options = BackupOptions { allow_range_deletes, ..Default::default() };
            match join(node.store().backup(&folder, options), delete).await.0 {
                Ok(_) => assert_eq!(Some(&*values(&folder.0)), wanted),
                Err(error) => assert!(wanted.is_none() && error.to_string().contains("range delete"), "{error}"),
            }
        }
    });
}

fn members(data: &Path, count: u64) -> Vec<Store> {
    let (network, members) = (Arc::new(LocalNetwork::new()), (1..=count).map(StoreId));
    let config =
        |id: StoreId| Config::new(id, data.join(format!("{count}-{id}")), network.clone()).members(members.clone());
    members
        .clone()
        .map(|id| Store::open(config(id).split_keys(["5"]).timeout(Duration::from_secs(60)).first_start(true)).unwrap())
        .collect()
}

#[test]
fn three_members_are_restored_into_one_through_a_directory() {
    let data = tempfile::tempdir().unwrap();
    let (three, folder) = (members(data.path(), 3), Directory::new(data.path().join("backup")));
    let imported = three[0]
        .import((0..20_000).map(|number| Record::new(number.to_string(), vec![number as u8; 200])))
        .wait()
        .unwrap();
    assert_eq!(three[1].backup(&folder, BackupOptions::default()).wait().unwrap().contents(), imported);
    let one = members(data.path(), 1).remove(0);
    assert_eq!(one.restore(&folder, RestoreOptions::default()).wait(), Ok(imported));
    let all = |store: &Store| {
        store.scan(KeyRange::all(), ScanOptions { limit: usize::MAX, ..Default::default() }).wait().unwrap()
    };
    assert!(all(&one).len() == 20_000 && all(&one) == all(&three[2]));
    assert!(matches!(one.restore(&folder, RestoreOptions::default()).wait(), Err(BackupError::HasData { .. })));
}

#[test]
fn a_small_restore_keeps_the_keys_of_a_batch_in_one_region() {
    let (data, folder) = (tempfile::tempdir().unwrap(), MemoryFolder::default());
    let batch = || {
        [1, 0x7F, 0xFF]
            .iter()
            .fold(WriteBatch::new(), |batch, key| batch.put(ColumnFamily::Default, vec![b'5', *key], ""))
    };
    let [old, new] = ["old", "new"].map(|name| members(&data.path().join(name), 1).remove(0));
    old.batch(batch()).wait().unwrap();
    old.backup(&folder, BackupOptions::default()).wait().unwrap();
    new.restore(&folder, RestoreOptions::default()).wait().unwrap();
    new.batch(batch()).wait().unwrap();
}
