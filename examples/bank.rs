//! A bank on embedded stores, with a bug, and the test that finds it.
//!
//! Each customer has two accounts. One of them may be overdrawn, as long as the other one covers it. So a payment reads
//! both accounts of the payer, and changes only one of them. The careless bank runs payments under snapshot isolation.
//! Two payments at the same time, one from each account, then both see the cover, and together take too much: a *write
//! skew*. The careful bank uses the default, serializable transactions. The test at the end finds the difference in
//! `raftyard::testing`.
//!
//! Each process is one member of the bank's cluster:
//!
//! ```sh
//! bank 1 new data 1=10.0.0.1:7400 2=10.0.0.2:7400 3=10.0.0.3:7400   # the three founders
//! bank 4 join data 4=10.0.0.4:7400 1=10.0.0.1:7400                  # later members name themselves and any member
//! ```
//!
//! Later starts say `open`. With `careless` in front, the member has the bug. Each line of input is a request, behind a
//! number with which its answer comes: `1 open`, `2 pay RECEIPT savings 7 12 50`, `3 audit`, `4 regions`,
//! `5 remove ID`, `6 set NAME VALUE`.

use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;

use raftyard::{
    Bytes, Config, Isolation, KeyRange, Store, StoreId, TcpNetwork, TcpOptions, Transaction, TxnError, TxnOptions,
};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

const USAGE: &str = "usage: bank [careless] ID new|join|open DATA ID=HOST:PORT ...";

const CUSTOMERS: u64 = 18;
const ACCOUNTS: [&str; 2] = ["checking", "savings"];

/// What each account has when the bank opens.
const FIRST_BALANCE: i64 = 50;

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

fn key(customer: u64, account: &str) -> String {
    format!("account/{customer:02}/{account}")
}

/// The keys of all accounts. Each of them begins a region, so a growing cluster has regions to spread.
fn keys() -> impl Iterator<Item = String> {
    (0..CUSTOMERS).flat_map(|customer| ACCOUNTS.map(|account| key(customer, account)))
}

fn number(value: &Bytes) -> Fallible<i64> {
    Ok(std::str::from_utf8(value)?.parse()?)
}

async fn balance(txn: &Transaction, key: &str) -> Fallible<i64> {
    number(&txn.get(key).await?.ok_or_else(|| format!("there is no {key}"))?)
}

async fn add(txn: &Transaction, key: String, amount: i64) -> Fallible<()> {
    let sum = balance(txn, &key).await?.checked_add(amount).ok_or("the amount is too large")?;
    txn.put(key, sum.to_string());
    Ok(())
}

/// Opens the accounts. A second call changes nothing.
async fn open_accounts(store: &Store) -> Result<(), TxnError> {
    let open = |txn: Transaction| async move {
        if txn.get(key(0, ACCOUNTS[0])).await?.is_none() {
            keys().for_each(|key| txn.insert(key, FIRST_BALANCE.to_string()));
        }
        Ok(())
    };
    store.database().transact(open).await
}

/// An order to move money from an account of one customer to the same kind of account of another one.
struct Payment<'a> {
    /// Names the payment. After an unknown outcome the payer sends the same order again, and pays only once.
    receipt: &'a str,
    account: &'a str,
    payer: u64,
    payee: u64,
    amount: u32,
}

impl Payment<'_> {
    /// Returns the answer for the payer.
    async fn make(&self, store: &Store, isolation: Isolation) -> Fallible<&'static str> {
        let pay = |txn: Transaction| async move {
            let (receipt, amount) = (format!("receipt/{}", self.receipt), i64::from(self.amount));
            if txn.get(receipt.clone()).await?.is_some() {
                return Ok("paid before");
            }
            let [checking, savings] = ACCOUNTS.map(|account| key(self.payer, account));
            if balance(&txn, &checking).await? + balance(&txn, &savings).await? < amount {
                return Ok("not covered");
            }
            add(&txn, key(self.payer, self.account), -amount).await?;
            add(&txn, key(self.payee, self.account), amount).await?;
            txn.put(receipt, amount.to_string());
            Ok("paid")
        };
        store.database().transact_with(TxnOptions { isolation, ..Default::default() }, pay).await
    }
}

/// Reads all accounts at one moment, and returns the breach of the bank's rules that it finds.
async fn audit(store: &Store) -> Fallible<Option<String>> {
    let all = KeyRange::new("account/", "account0");
    let pairs = store.database().range(all).all().await?;
    let balances = pairs.iter().map(|(_, value)| number(value)).collect::<Fallible<Vec<i64>>>()?;
    let (sum, expected) = (balances.iter().sum::<i64>(), FIRST_BALANCE * keys().count() as i64);
    if sum != expected {
        return Ok(Some(format!("the bank has {sum} in place of {expected}")));
    }
    let mut customers = balances.chunks(ACCOUNTS.len()).enumerate();
    let overdrawn = customers.find(|(_, accounts)| accounts.iter().sum::<i64>() < 0);
    Ok(overdrawn.map(|(customer, accounts)| format!("customer {customer} is overdrawn: {accounts:?}")))
}

fn open(words: &[String]) -> Fallible<Store> {
    let [me, start, data, others @ ..] = words else { return Err(USAGE.into()) };
    let (me, mut members) = (StoreId(me.parse()?), Vec::new());
    for other in others {
        let (id, address) = other.split_once('=').ok_or(USAGE)?;
        members.push((StoreId(id.parse()?), address.to_owned()));
    }
    let listen = members.iter().find(|(id, _)| *id == me).ok_or("name this member too")?.1.clone();
    let network = TcpNetwork::start(members.clone(), TcpOptions { listen, ..Default::default() })?;
    let config = Config::new(me, data, network).members(members.into_iter().map(|(id, _)| id));
    let config = config.transactions().split_keys(keys().skip(1));
    Ok(Store::open(config.first_start(start == "new").joins(start == "join"))?)
}

async fn serve(store: &Store, isolation: Isolation, request: &str) -> Fallible<String> {
    match request.split(' ').collect::<Vec<_>>()[..] {
        ["open"] => open_accounts(store).await?,
        ["pay", receipt, account, payer, payee, amount] => {
            let (payer, payee, amount) = (payer.parse()?, payee.parse()?, amount.parse()?);
            return Ok(Payment { receipt, account, payer, payee, amount }.make(store, isolation).await?.to_owned());
        }
        ["audit"] => return Ok(audit(store).await?.unwrap_or_else(|| "in order".to_owned())),
        ["regions"] => return Ok(store.regions().len().to_string()),
        ["remove", member] => store.cluster().remove(StoreId(member.parse()?)).await?,
        ["set", name, value] => store.cluster().set(name, value).await?,
        _ => {
            return Err(
                "say open, pay RECEIPT ACCOUNT PAYER PAYEE AMOUNT, audit, regions, remove ID or set NAME VALUE".into(),
            );
        }
    }
    Ok("done".to_owned())
}

async fn run() -> Fallible<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let (isolation, words) = match words.split_first() {
        Some((first, rest)) if first == "careless" => (Isolation::Snapshot, rest),
        _ => (Isolation::Serializable, &words[..]),
    };
    let store = Arc::new(open(words)?);
    println!("open");
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let store = Arc::clone(&store);
        tokio::spawn(async move {
            let (number, request) = line.split_once(' ').unwrap_or(("?", &line));
            match serve(&store, isolation, request).await {
                Ok(answer) => println!("{number} {answer}"),
                Err(error) => println!("{number} failed: {error}"),
            }
        });
    }
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    run().await.map_or_else(
        |error| {
            eprintln!("{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::time::Duration;

    use raftyard::testing::{Cluster, Node, Profile, Scenario};

    use super::*;

    /// What the customers have seen. It outlasts the processes.
    #[derive(Default)]
    struct Seen {
        receipts: Vec<String>,
        breaches: Vec<String>,
    }

    /// Three customers pay each other, for as long as the process lives. Each pause is shorter than `pause_ms`.
    async fn customers(node: Node, isolation: Isolation, pause_ms: u64, seen: Rc<RefCell<Seen>>) {
        loop {
            let (receipt, account) = (node.random().to_string(), ACCOUNTS[node.random() as usize % 2]);
            let (payer, payee, amount) = (node.random() % 3, node.random() % 3, 60 + node.random() as u32 % 40);
            let payment = Payment { receipt: &receipt, account, payer, payee, amount };
            // Requests fail while the cluster is disturbed. Only wrong answers count.
            if payment.make(node.store(), isolation).await.is_ok_and(|answer| answer == "paid") {
                seen.borrow_mut().receipts.push(receipt);
                let breach = audit(node.store()).await.unwrap_or_default();
                seen.borrow_mut().breaches.extend(breach);
            }
            node.sleep(Duration::from_millis(node.random() % pause_ms)).await;
        }
    }

    fn open_bank(
        cluster: &mut Cluster<'_, '_>,
        isolation: Isolation,
        pause_ms: u64,
    ) -> Result<Rc<RefCell<Seen>>, String> {
        cluster.on(StoreId(1), |node| async move { open_accounts(node.store()).await })?;
        let seen = Rc::<RefCell<Seen>>::default();
        let shared = Rc::clone(&seen);
        cluster.everywhere(move |node| customers(node, isolation, pause_ms, Rc::clone(&shared)));
        Ok(seen)
    }

    /// Ends the faults. No audit may have found a breach, and each acknowledged payment must have its receipt.
    fn judge(cluster: &mut Cluster<'_, '_>, seen: &RefCell<Seen>) -> Result<(), String> {
        cluster.heal();
        cluster.serve()?;
        let receipts: Vec<String> = seen.borrow().receipts.iter().map(|receipt| format!("receipt/{receipt}")).collect();
        let (found, breach) = cluster.on(cluster.living()[0], |node| async move {
            let found = node.store().database().get_many(receipts).await?;
            Fallible::Ok((found, audit(node.store()).await?))
        })?;
        match breach.or(seen.borrow().breaches.first().cloned()) {
            Some(breach) => Err(breach),
            None if found.is_empty() => Err("no payment was made".to_owned()),
            None if found.contains(&None) => Err("an acknowledged payment is lost".to_owned()),
            None => Ok(()),
        }
    }

    #[test]
    fn the_write_skew_is_found_and_nothing_else() {
        let play = |isolation, seeds| {
            Scenario::new(0).transactions().split_keys(keys().skip(1).take(5)).run_seeds(seeds, |cluster| {
                let seen = open_bank(cluster, isolation, 50)?;
                cluster.disturb(Profile::Everything, 20_000)?;
                judge(cluster, &seen)
            })
        };
        let failure = play(Isolation::Snapshot, 0..50).expect_err("the careless bank lets a customer overdraw");
        assert!(failure.what.contains("is overdrawn"), "{failure}");
        let passed = play(Isolation::Serializable, failure.seed..failure.seed + 2);
        passed.unwrap_or_else(|failure| panic!("{failure}"));
    }

    /// Members join until the cluster has each of these sizes, and leave again. The faults last `events` at each size.
    fn grow_and_shrink(sizes: &[usize], events: u64) {
        let most = sizes[sizes.len() - 1];
        let played = Scenario::new(1).transactions().split_keys(keys().skip(1)).spares(most - 3).run(|cluster| {
            let seen = open_bank(cluster, Isolation::Serializable, 3000)?;
            for &size in &sizes[1..] {
                while cluster.stores().len() < size {
                    cluster.join()?;
                }
                cluster.disturb(Profile::Everything, events)?;
            }
            judge(cluster, &seen)?;
            cluster.run_for(Duration::from_secs(10))?;
            let share = keys().count() * 3 / most;
            for member in cluster.stores() {
                let regions = cluster.on(member, |node| async move { Fallible::Ok(node.store().regions().len()) })?;
                assert!(
                    regions.abs_diff(share) <= 1 + share / 10,
                    "member {member} has {regions} regions, not {share}"
                );
            }
            // The founders leave first, so the coordinator must move.
            for &size in sizes.iter().rev().skip(1) {
                while cluster.stores().len() > size {
                    cluster.remove(cluster.stores()[0])?;
                }
                cluster.disturb(Profile::Everything, events)?;
            }
            judge(cluster, &seen)
        });
        played.unwrap_or_else(|failure| panic!("{failure}"));
    }

    #[test]
    fn the_bank_grows_to_six_members_and_back() {
        grow_and_shrink(&[3, 6], 20_000);
    }

    #[test]
    #[ignore = "takes half a minute; `make test-long` runs it"]
    fn the_bank_grows_to_thirty_members_and_back() {
        grow_and_shrink(&[3, 12, 21, 30], 50_000);
    }
}
