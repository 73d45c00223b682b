//! A bit flips in a random file of one server, while a bank works (H1 to H6). No client gets a wrong value, and the
//! cluster returns to three whole copies. `make test-long` plays twenty rounds, each with its own seed and cluster.

use std::cell::{Cell, RefCell};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::{join, join_all};
use raftyard::{Database, Table, connect};
use serde_json::Value;
use types::seed::Rng;

use crate::support::hosted::health;
use crate::support::noise::noise;
use crate::support::process::line_with;
use crate::support::settings::{number, seed, short_or_long};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

const ACCOUNTS: Table<u64, i64> = Table::json("accounts");
const RECEIPTS: Table<u64, u64> = Table::json("receipts");
const CUSTOMERS: u64 = 20;
const CLIENTS: u64 = 2;

/// Values that no one changes, in all regions.
const STATEMENTS: u64 = 520;

const MAX_FLIPS: usize = 12;

const PAUSE: Duration = Duration::from_millis(30);

/// The folders and the endings of the files that may be hit.
const FILES: [(&str, &str); 4] = [("state", "sst"), ("state", "sst"), ("log", "sst"), ("log", "log")];

fn statement(number: u64) -> (String, Vec<u8>) {
    (format!("{}-statement-{number}", char::from(b'a' + (number % 26) as u8)), noise(number, 2000))
}

struct Bank {
    db: Database,
    /// The receipts of the acknowledged payments.
    paid: RefCell<Vec<u64>>,
    failures: Cell<u64>,
    is_over: Cell<bool>,
}

impl Bank {
    async fn open(cluster: &Cluster) -> Self {
        let db = connect(cluster.endpoints()).await.unwrap();
        let fill = db.transact(async |txn| {
            (0..CUSTOMERS).for_each(|customer| ACCOUNTS.put(&txn, customer, 100));
            (0..STATEMENTS).map(statement).for_each(|(key, value)| txn.put(key, value));
            Ok(())
        });
        fill.await.unwrap();
        Self { db, paid: RefCell::default(), failures: Cell::new(0), is_over: Cell::new(false) }
    }

    async fn pay(&self, receipt: u64, payer: u64, payee: u64) -> Result<(), raftyard::TxnError> {
        let payment = self.db.transact(|txn| async move {
            for (customer, change) in [(payer, -1), (payee, 1)] {
                let balance = ACCOUNTS.get(&txn, customer).await?.expect("each customer has an account");
                ACCOUNTS.put(&txn, customer, balance + change);
            }
            RECEIPTS.put(&txn, receipt, payer);
            Ok(())
        });
        payment.await.map(|()| self.paid.borrow_mut().push(receipt))
    }

    /// A read may fail. It must not give a wrong value.
    async fn audit(&self, statement_number: u64) -> Result<(), raftyard::TxnError> {
        let sum = self.db.transact(async |txn| {
            let mut sum = 0;
            for customer in 0..CUSTOMERS {
                sum += ACCOUNTS.get(&txn, customer).await?.expect("each customer has an account");
            }
            Ok(sum)
        });
        assert_eq!(sum.await?, 100 * CUSTOMERS as i64);
        self.read_statement(statement_number).await
    }

    async fn read_statement(&self, number: u64) -> Result<(), raftyard::TxnError> {
        let (key, value) = statement(number);
        assert!(self.db.get(key).await?.is_some_and(|found| found == value), "statement {number} is wrong");
        Ok(())
    }

    async fn use_it(&self, client: u64, mut rng: Rng) {
        for turn in (0_u64..).take_while(|_| !self.is_over.get()) {
            let result = match turn % 4 {
                0 => self.audit(rng.below(STATEMENTS)).await,
                _ => self.pay(turn * CLIENTS + client, rng.below(CUSTOMERS), rng.below(CUSTOMERS)).await,
            };
            self.failures.update(|failures| failures + u64::from(result.is_err()));
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn check_all(&self) {
        self.audit(0).await.unwrap();
        for number in 0..STATEMENTS {
            self.read_statement(number).await.unwrap();
        }
        for receipt in self.paid.take() {
            assert!(RECEIPTS.get(&self.db, receipt).await.unwrap().is_some(), "payment {receipt} is lost");
        }
    }
}

/// Flips a bit in the written part of a random file. Gives the file, the bit's byte, and the bytes up to there.
fn flip(folder: &Path, ending: &str, rng: &mut Rng) -> Option<(PathBuf, Vec<u8>)> {
    let files = folder.read_dir().ok()?.flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|found| found == ending)).collect();
    files.sort();
    let path = files.get(rng.below(files.len().max(1) as u64) as usize)?.clone();
    let mut bytes = fs::read(&path).ok()?;
    let at = rng.below(bytes.iter().rposition(|byte| *byte != 0)? as u64 + 1) as usize;
    bytes[at] ^= 1 << rng.below(8);
    fs::File::options().write(true).open(&path).ok()?.write_all_at(&bytes[at..=at], at as u64).ok()?;
    Some((path, bytes))
}

/// What a flipped bit has taken.
#[derive(Debug, Default)]
struct Flip {
    hit: String,
    is_rebuilt: bool,
    /// Starts by the service manager, after the server has ended by itself.
    restarts: u64,
    /// Why a rebuild had to be ordered.
    operator: Vec<String>,
}

async fn damage_and_repair(cluster: &mut Cluster, rng: &mut Rng) -> Flip {
    let (_, leader) = cluster.route(&mvcc::key::encode(b"accounts")).await;
    let victim = (leader + rng.below(2) as usize) % 3;
    let id = cluster.store_id(victim).await;
    let data = cluster.stores[victim].data_dir.clone();
    let (folder, ending) = FILES[rng.below(FILES.len() as u64) as usize];
    let has_tables = async || {
        fs::read_dir(data.join(folder))
            .unwrap()
            .flatten()
            .any(|file| file.path().extension().is_some_and(|found| found == ending))
    };
    until("the store has such a file", async || has_tables().await.then_some(()).ok_or_else(String::new)).await;
    // Only a start reads the log's newest file.
    let is_off = ending == "log" || rng.one_in(4);
    if is_off {
        cluster.stores[victim].kill();
    }
    let (path, spoiled) =
        until("a bit flips", async || flip(&data.join(folder), ending, rng).ok_or_else(String::new)).await;
    if is_off {
        cluster.stores[victim].start();
    }
    let role = if victim == leader { "leader" } else { "follower" };
    let state = if is_off { "stopped" } else { "running" };
    let mut story = Flip { hit: format!("{folder}/*.{ending} of a {state} {role}"), ..Flip::default() };
    until("the cluster has three whole copies", async || {
        if cluster.stores[victim].ended().is_some() {
            story.restarts += 1;
            cluster.stores[victim].start();
        }
        let stores: Value =
            serde_json::from_str(&cluster.ctl(&["--json", "store"])?).map_err(|error| error.to_string())?;
        let mut repairs = stores["stores"].as_array().into_iter().flatten().map(|store| &store["repair"]);
        if let Some(repair) = repairs.find(|repair| repair["state"] == "needs-operator") {
            cluster.ctl(&["store", "rebuild", &id.to_string()])?;
            story.operator.push(repair["detail"].to_string());
        }
        let is_there = fs::read(&path).is_ok_and(|bytes| bytes.starts_with(&spoiled));
        if is_there || data.join("DAMAGED").exists() || data.join("damaged").exists() {
            tokio::time::sleep(Duration::from_millis(500)).await;
            return Err(format!("{story:?}: {}", cluster.ctl(&["health"]).unwrap_or_else(|said| said)));
        }
        health(|words| cluster.ctl(words))
    })
    .await;
    Flip { is_rebuilt: cluster.store_id(victim).await != id, ..story }
}

async fn compare_replicas(cluster: &Cluster) {
    until("each replica has its leader's hash", async || {
        let logs: Vec<String> = cluster.stores.iter().map(|store| store.log_of_this_start()).collect();
        let mut open: Vec<String> =
            cluster.routes().await.iter().map(|route| route.descriptor.id.to_string()).collect();
        open.retain(|id| {
            logs.iter().any(|log| line_with(log, &["consistency check passed", &format!("[region_id={id}]")]).is_err())
        });
        for id in &open {
            cluster.ctl(&["consistency-check", id])?;
        }
        if open.is_empty() { Ok(()) } else { Err(format!("{open:?}")) }
    })
    .await;
}

#[test]
fn a_flipped_bit_ends_in_three_whole_copies() {
    let rounds = number("FLIPPED_BITS").unwrap_or(short_or_long(1, 20));
    for seed in seed()..seed() + rounds {
        run(async {
            let shape = ClusterShape::default().transactional().hosted();
            let shape =
                shape.setting("RAFTSTORE__SCRUB_INTERVAL_MS", 5000).setting("RAFTSTORE__MAX_UNFLUSHED_AGE_MS", 5000);
            let mut cluster = Cluster::start(shape.setting("LOG_ENGINE__MEMTABLE_BYTES", 1 << 20)).await;
            cluster.healthy().await;
            let (bank, mut rng) = (Bank::open(&cluster).await, Rng::new(seed));
            let clients = join_all((0..CLIENTS).map(|client| bank.use_it(client, Rng::new(rng.next_u64()))));
            let (_, mut flips) = join(clients, async {
                // A compaction may replace a file without a look at the bad byte. Then another bit flips.
                let mut flips = Vec::new();
                while flips.last().is_none_or(|flip: &Flip| !flip.is_rebuilt) {
                    assert!(flips.len() < MAX_FLIPS, "no flip was noticed: {flips:?}");
                    flips.push(damage_and_repair(&mut cluster, &mut rng).await);
                }
                bank.is_over.set(true);
                flips
            })
            .await;
            let paid = bank.paid.borrow().len();
            let (Flip { hit, restarts, operator, .. }, failures) = (flips.pop().unwrap(), bank.failures.get());
            println!(
                "seed {seed}: {hit}; {restarts} restarts; operator: {operator:?}; \
                 {paid} payments, {failures} failed calls; {} flips were gone before a read",
                flips.len()
            );
            assert!(paid > 0 && operator.is_empty(), "one bad bit needs no operator");
            bank.check_all().await;
            assert!(cluster.routes().await.iter().all(|route| route.descriptor.peers.len() == 3));
            compare_replicas(&cluster).await;
            cluster.assert_no_panic();
        });
    }
}
