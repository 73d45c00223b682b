//! A cache of a prefix that stays right through crashes, and the simulator that tests it.
//!
//! The cache begins with a snapshot of `stock/`, and then follows the changes. At each mark it stores its pairs
//! *together with* the cursor. So it always shows a state that the cluster had, and after a crash it goes on where it
//! was. When it was away for so long that the history is gone, it begins again.
//!
//! The careless cache keeps its pairs, and watches from "now" after a crash. It misses the changes in between.
//! `cargo run --example cache` finds a seed in which that shows, and then tries the careful cache.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use raftyard::testing::{Cluster, Failure, Node, Profile, Scenario};
use raftyard::watch::{Cursor, Start, WatchError, WatchOptions};
use raftyard::{Bytes, KeyRange, Store, StoreId, Transaction, TxnError};

const PREFIX: &str = "stock/";
const PAUSE: Duration = Duration::from_millis(100);

type Pairs = BTreeMap<Bytes, Bytes>;

/// What the cache has stored. A real program writes both in one atomic step, such as the rename of a file.
#[derive(Clone, Default)]
struct Stored {
    pairs: Pairs,
    cursor: Option<Bytes>,
}

#[derive(Default)]
struct Cache {
    is_careless: bool,
    stored: RefCell<Stored>,
    /// How often the history was gone.
    rebuilds: Cell<u64>,
}

impl Cache {
    /// Keeps the cache right for as long as the process lives.
    async fn run(&self, node: &Node) {
        loop {
            let Err(error) = self.follow(node.store()).await;
            if let WatchError::HistoryGone { .. } = error {
                // The old pairs stay in use until the new snapshot is whole.
                self.stored.borrow_mut().cursor = None;
                self.rebuilds.set(self.rebuilds.get() + 1);
            }
            node.sleep(PAUSE).await;
        }
    }

    async fn follow(&self, store: &Store) -> Result<Infallible, WatchError> {
        let Stored { pairs, cursor } = self.stored.borrow().clone();
        let (start, mut pairs) = match cursor {
            None => (Start::Snapshot, Pairs::new()),
            Some(_) if self.is_careless => (Start::Now, pairs),
            Some(cursor) => (Start::Resume(Cursor::from_bytes(&cursor)?), pairs),
        };
        let mut watch = store.database().watch(KeyRange::prefix(PREFIX), start, WatchOptions::default()).await?;
        loop {
            let batch = watch.next().await.expect("a watch ends only after an error")?;
            for change in batch.changes {
                match change.value {
                    Some(value) => pairs.insert(change.key, value),
                    None => pairs.remove(&change.key),
                };
            }
            // Only a mark says that no transaction is half applied.
            if batch.resolved.is_some() {
                *self.stored.borrow_mut() = Stored { pairs: pairs.clone(), cursor: Some(batch.cursor.to_bytes()) };
            }
        }
    }
}

// The rest is the test. Workers move boxes between shelves, and each state of the cluster has each box once.

const BOXES: u64 = 4;
const SHELVES: u64 = 9;

/// Short, so that a cache can lose its history.
const LIFE_TIME: Duration = Duration::from_secs(4);

fn shelf(number: u64) -> String {
    format!("{PREFIX}{}", number % SHELVES)
}

async fn fill(txn: Transaction) -> Result<(), TxnError> {
    (0..BOXES).for_each(|number| txn.put(shelf(number), format!("box {number}")));
    Ok(())
}

async fn move_box(txn: Transaction, from: u64, to: u64) -> Result<(), TxnError> {
    if let (Some(content), None) = (txn.get(shelf(from)).await?, txn.get(shelf(to)).await?) {
        txn.delete(shelf(from));
        txn.put(shelf(to), content);
    }
    Ok(())
}

/// The caches of all stores, and what the workers have noticed. It outlasts the processes.
struct Warehouse {
    caches: BTreeMap<StoreId, Cache>,
    is_open: Cell<bool>,
    wrong: RefCell<Option<String>>,
}

impl Warehouse {
    async fn work(&self, node: &Node) {
        while self.is_open.get() {
            let from = node.random();
            let to = node.random();
            // Requests fail while the cluster is disturbed. Only wrong states count.
            _ = node.store().database().transact(|txn| move_box(txn, from, to)).await;
            let pairs = self.caches[&node.id()].stored.borrow().pairs.clone();
            if ![0, BOXES].contains(&(pairs.len() as u64)) {
                self.wrong.replace(Some(format!("the cache of store {} has {pairs:?}", node.id())));
            }
            node.sleep(PAUSE).await;
        }
    }

    fn open(cluster: &mut Cluster<'_, '_>, is_careless: bool) -> Result<Rc<Self>, String> {
        cluster.on(StoreId(1), |node| async move { node.store().database().transact(fill).await })?;
        let caches = cluster.stores().into_iter().map(|store| (store, Cache { is_careless, ..Cache::default() }));
        let warehouse = Rc::new(Self { caches: caches.collect(), is_open: Cell::new(true), wrong: RefCell::default() });
        let shared = Rc::clone(&warehouse);
        cluster.everywhere(move |node| {
            let warehouse = Rc::clone(&shared);
            async move {
                futures::join!(warehouse.caches[&node.id()].run(&node), warehouse.work(&node));
            }
        });
        Ok(warehouse)
    }

    /// Ends the faults and the work. Each cache must then come to equal a scan.
    fn judge(&self, cluster: &mut Cluster<'_, '_>) -> Result<(), String> {
        self.is_open.set(false);
        cluster.heal();
        cluster.serve()?;
        // The last moves end within the timeout of the stores.
        cluster.run_for(Duration::from_secs(15))?;
        let scanned = cluster.on(cluster.living()[0], |node| async move {
            node.store().database().range(KeyRange::prefix(PREFIX)).all().await
        })?;
        if let Some(wrong) = self.wrong.take() {
            return Err(wrong);
        }
        let scanned = Pairs::from_iter(scanned);
        let is_right = || self.caches.values().all(|cache| cache.stored.borrow().pairs == scanned);
        cluster.run_until("the cache of each store equals a scan", Duration::from_secs(30), is_right)
    }
}

fn scenario() -> Scenario {
    Scenario::new(0).transactions().life_time(LIFE_TIME).split_keys([shelf(3), shelf(6)])
}

fn play(is_careless: bool, seeds: Range<u64>) -> Result<(), Box<Failure>> {
    scenario().run_seeds(seeds, |cluster| {
        let warehouse = Warehouse::open(cluster, is_careless)?;
        cluster.disturb(Profile::Crash, 20_000)?;
        warehouse.judge(cluster)
    })
}

fn main() -> ExitCode {
    let Err(failure) = play(true, 0..50) else {
        println!("the careless cache passed seeds 0..50: the simulator has missed its bug");
        return ExitCode::FAILURE;
    };
    println!("careless cache: {failure}");
    if let Err(failure) = play(false, 0..20) {
        println!("careful cache: {failure}\n{}", failure.trace);
        return ExitCode::FAILURE;
    }
    println!("careful cache: seeds 0..20 passed");
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_missed_changes_are_found_and_nothing_else() {
        let failure = play(true, 0..50).expect_err("the careless cache misses a change");
        assert!(failure.what.contains("the cache of"), "{failure}");
        play(false, failure.seed..failure.seed + 2).unwrap_or_else(|failure| panic!("{failure}"));
    }

    #[test]
    fn a_cache_that_was_away_for_long_begins_again() {
        let played = scenario().run(|cluster| {
            let warehouse = Warehouse::open(cluster, false)?;
            cluster.run_for(LIFE_TIME / 2)?;
            cluster.pause(StoreId(3), LIFE_TIME * 6)?;
            let has_rebuilt = || warehouse.caches[&StoreId(3)].rebuilds.get() > 0;
            cluster.run_until("the history is gone", LIFE_TIME * 12, has_rebuilt)?;
            warehouse.judge(cluster)
        });
        played.unwrap_or_else(|failure| panic!("{failure}"));
    }
}
