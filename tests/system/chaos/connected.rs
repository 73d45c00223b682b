//! The load of a connected [`Database`]: a bank in a table, and rows that expire together with their index.
//!
//! Each customer has two accounts, and may overdraw one as far as the other covers it. Only serializable transfers keep
//! that rule.

use std::cell::Cell;
use std::time::Duration;

use raftyard::{Database, ErrorKind, Table, Transaction, TxnError};
use tokio::time::sleep;
use types::range::HexKey;
use types::seed::Rng;

use crate::support::Cluster;
use crate::support::wait::until;

/// In the order of their keys. One border in the ledger thus parts each row from its index too.
const INDEX: Table<String, u64> = Table::json("index");
const LEDGER: Table<u64, i64> = Table::json("ledger");
const ROWS: Table<u64, String> = Table::json("rows");
const CUSTOMERS: u64 = 3;
const ACCOUNTS: u64 = 2 * CUSTOMERS;
const FIRST_BALANCE: i64 = 100;
const TTL: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);

pub struct Connected {
    db: Database,
    transfers: Cell<u64>,
    pairs: Cell<u64>,
    /// Only those that have seen a pair.
    audits: Cell<u64>,
}

impl Connected {
    pub async fn open(cluster: &Cluster) -> Self {
        let border = HexKey(&LEDGER.key(CUSTOMERS)).to_string();
        until("the region splits", async || cluster.ctl(&["--hex", "split", &border])).await;
        let db = raftyard::connect(cluster.endpoints()).await.unwrap();
        let fill = |txn: Transaction| async move {
            (0..ACCOUNTS).for_each(|account| LEDGER.insert(&txn, account, FIRST_BALANCE));
            Ok(())
        };
        db.transact(fill).await.unwrap();
        Self { db, transfers: Cell::new(0), pairs: Cell::new(0), audits: Cell::new(0) }
    }

    /// Never ends.
    pub async fn work(&self, seed: u64) {
        let mut rng = Rng::new(seed);
        let transfers = repeat(&self.transfers, async |_| {
            // From both accounts of a customer at once, which invites a write skew.
            let customer = rng.below(CUSTOMERS);
            let [one, other] = [customer, customer + CUSTOMERS].map(|from| {
                let to = (from + 1 + rng.below(CUSTOMERS - 1)) % ACCOUNTS;
                self.db.transact(move |txn| transfer(txn, from, to))
            });
            let (one, other) = tokio::join!(one, other);
            one.and(other).map(|()| true)
        });
        let pairs = repeat(&self.pairs, async |id| self.db.transact(|txn| put_pair(txn, id)).await.map(|()| true));
        let audits = repeat(&self.audits, async |_| self.db.transact(audit).await.map(|pairs| pairs > 0));
        tokio::join!(transfers, pairs, audits);
    }

    /// Waits until each kind of work has begun anew, and has succeeded.
    pub async fn progress(&self) {
        let before = self.counts();
        until("the connected client is served", async || {
            let now = self.counts();
            let is_served = now.into_iter().zip(before).all(|(now, before)| now >= before + 2);
            if is_served { Ok(()) } else { Err(format!("transfers, pairs and audits: {before:?}, and now {now:?}")) }
        })
        .await;
    }

    /// Audits until all pairs are gone.
    pub async fn finish(self) {
        until("all pairs expire", async || match self.db.transact(audit).await {
            Ok(0) => Ok(()),
            left => Err(format!("{left:?} are left")),
        })
        .await;
        let [transfers, pairs, audits] = self.counts();
        println!("the connected client: {transfers} double transfers, {pairs} expired pairs, {audits} audits");
    }

    fn counts(&self) -> [u64; 3] {
        [&self.transfers, &self.pairs, &self.audits].map(Cell::get)
    }
}

/// Counts the steps that give `true`. Fails for an error that no fault explains.
async fn repeat(count: &Cell<u64>, mut step: impl AsyncFnMut(u64) -> Result<bool, TxnError>) {
    for number in 0.. {
        match step(number).await {
            Ok(counts) => count.set(count.get() + u64::from(counts)),
            Err(TxnError::Aborted { reason }) if reason.contains("safe point") => {}
            Err(error) => assert!(error.kind() != ErrorKind::Invalid, "{error:?}"),
        }
        sleep(PAUSE).await;
    }
}

/// Moves two thirds of a customer's money.
async fn transfer(txn: Transaction, from: u64, to: u64) -> Result<(), TxnError> {
    let found = LEDGER.get_many(&txn, [from, (from + CUSTOMERS) % ACCOUNTS, to]).await?;
    let [Some(own), Some(cover), Some(theirs)] = found[..] else { panic!("an account is lost: {found:?}") };
    assert!(own + cover >= 0, "account {from} has {own}, and a cover of {cover}");
    let amount = (own + cover) * 2 / 3;
    LEDGER.put(&txn, from, own - amount);
    LEDGER.put(&txn, to, theirs + amount);
    Ok(())
}

async fn put_pair(txn: Transaction, id: u64) -> Result<(), TxnError> {
    let name = format!("row {id:08}");
    ROWS.put_for(&txn, id, name.as_str(), TTL).await?;
    INDEX.put_for(&txn, name, id, TTL).await
}

/// Checks one snapshot, and gives the number of its pairs.
async fn audit(txn: Transaction) -> Result<usize, TxnError> {
    let balances = Vec::from_iter(txn.range(LEDGER).all().await?.into_iter().map(|(_, balance)| balance));
    let total: i64 = balances.iter().sum();
    assert_eq!((balances.len() as u64, total), (ACCOUNTS, FIRST_BALANCE * ACCOUNTS as i64), "{balances:?}");
    let (first, second) = balances.split_at(CUSTOMERS as usize);
    assert!(first.iter().zip(second).all(|(one, other)| one + other >= 0), "a customer has debts: {balances:?}");
    let rows = txn.range(ROWS).all().await?;
    let index = Vec::from_iter(txn.range(INDEX).all().await?.into_iter().map(|(name, id)| (id, name)));
    assert_eq!(rows, index, "the rows and their index differ");
    Ok(rows.len())
}
