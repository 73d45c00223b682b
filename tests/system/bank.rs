//! The members of `examples/bank.rs`, each a process, grow from three to five under payments, and shrink to three
//! again; in `make test-long` they grow to nine. Each member gets about its share of the regions. The founders leave,
//! and one member is killed. No audit finds a breach, no acknowledged payment is lost, and write skew is refused.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures::future::join_all;
use tempfile::TempDir;
use testkit::ports::free_address;
use types::seed::Rng;

use crate::embedding::{Member, example};
use crate::support::run;
use crate::support::settings::{number, pause, seed};
use crate::support::wait::until;

const FOUNDERS: [u64; 3] = [1, 2, 3];
const CLIENTS: u64 = 4;

/// The replicas of all regions.
const REPLICAS: u64 = 36 * 3;

/// Clients pay among the customers below these two, whose payments race.
const RACER: u64 = 16;
const PAYEE: u64 = 17;

/// Regions move as fast as they can, also on a machine whose disk is nearly full.
const SETTINGS: [&str; 4] = [
    "schedule.store-limit 6000",
    "schedule.replica-rest-time 1s",
    "schedule.leader-rest-time 1s",
    "schedule.low-space-ratio 1",
];

struct Bank {
    /// Before the directory, so that the processes end first.
    members: Mutex<BTreeMap<u64, Arc<Member>>>,
    dir: TempDir,
    addresses: BTreeMap<u64, String>,
    /// The requests that were answered with "paid".
    paid: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

impl Bank {
    async fn start(&self, id: u64, how: &str, named: &[u64]) {
        let mut command = example("bank");
        command.args([&id.to_string(), how]).arg(self.dir.path().join(id.to_string()));
        command.args(named.iter().map(|member| format!("{member}={}", self.addresses[member])));
        let member = Member::spawn(command).await.unwrap_or_else(|said| panic!("member {id} does not open: {said}"));
        self.members.lock().unwrap().insert(id, Arc::new(member));
    }

    /// Ends a member's process, and waits until its port and its directory are free.
    async fn kill(&self, id: u64) {
        let member = self.members.lock().unwrap().remove(&id).unwrap();
        member.kill();
        let is_last = async || (Arc::strong_count(&member) == 1).then_some(()).ok_or("a client holds it".to_owned());
        until("the clients leave a dead member", is_last).await;
    }

    fn running(&self) -> Vec<Arc<Member>> {
        self.members.lock().unwrap().values().cloned().collect()
    }

    /// Repeats a request at one member after the other, until it has an answer.
    async fn ask(&self, mut turn: usize, request: &str) -> String {
        until(request, async || {
            let member = {
                let running = self.running();
                Arc::clone(&running[turn % running.len()])
            };
            turn += 1;
            member.ask(request).await
        })
        .await
    }

    /// Pays and audits at any member, until the test is over.
    async fn use_it(&self, client: u64) {
        let mut rng = Rng::new(seed() + client);
        for number in (0_u64..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let (turn, account) = (rng.below(1000) as usize, ["checking", "savings"][rng.below(2) as usize]);
            let (payer, payee, amount) = (rng.below(RACER), rng.below(RACER), rng.below(100));
            let request = format!("pay {client}.{number} {account} {payer} {payee} {amount}");
            if self.ask(turn, &request).await.starts_with("paid") {
                self.paid.lock().unwrap().push(request);
            }
            if number.is_multiple_of(16) {
                assert_eq!(self.ask(turn, "audit").await, "in order");
            }
            tokio::time::sleep(pause()).await;
        }
    }

    /// Two members take all of a customer's money at once, each from another account. The winner's payment is then paid
    /// back.
    async fn race(&self, name: &str) {
        for round in 0..10 {
            let take = async |turn, account: &str| {
                let answer =
                    self.ask(turn, &format!("pay {name}.{round}.{account} {account} {RACER} {PAYEE} 100")).await;
                answer.starts_with("paid")
            };
            let (checking, savings) = tokio::join!(take(round, "checking"), take(round + 1, "savings"));
            assert_ne!(checking, savings, "exactly one of two payments is covered");
            let account = if checking { "checking" } else { "savings" };
            let back = self.ask(round, &format!("pay {name}.{round} {account} {PAYEE} {RACER} 100")).await;
            assert!(back.starts_with("paid"), "{back}");
        }
    }

    /// Waits until each member has about its share of the replicas, and clients have paid since.
    async fn balances(&self) {
        let members = self.running();
        let share = REPLICAS / members.len() as u64;
        let held = until("each member has about its share", async || {
            let mut held = Vec::new();
            for member in &members {
                held.push(member.ask("regions").await?.parse::<u64>().unwrap());
            }
            let is_even = held.iter().all(|held| held.abs_diff(share) <= 2 + share / 10);
            if is_even && held.iter().sum::<u64>() == REPLICAS { Ok(held) } else { Err(format!("{held:?}")) }
        })
        .await;
        let paid = || self.paid.lock().unwrap().len();
        let before = paid();
        until("clients pay", async || (paid() > before + 10).then_some(()).ok_or("too few".to_owned())).await;
        println!("after {before} payments the members have {held:?} regions");
    }

    async fn grow_and_shrink(&self, most: u64) {
        // Each new member knows only the member before it.
        for id in 4..=most {
            self.start(id, "join", &[id, id - 1]).await;
        }
        self.balances().await;
        self.race("grown").await;

        // A member is away while the first founder begins to leave.
        self.kill(most).await;
        let named = [most, most - 1];
        tokio::join!(self.remove(1), self.start(most, "open", &named));
        for id in 2..=most - 3 {
            self.remove(id).await;
        }
        self.balances().await;
        self.race("shrunk").await;
        self.is_over.store(true, Ordering::Relaxed);
    }

    async fn remove(&self, id: u64) {
        self.ask(1, &format!("remove {id}")).await;
        self.kill(id).await;
    }
}

#[test]
fn members_join_and_leave_under_payments() {
    run(async {
        let most = if number("CHAOS_SEED").is_some() { 9 } else { 5 };
        let bank = Bank {
            members: Mutex::default(),
            dir: TempDir::new().unwrap(),
            addresses: (1..=most).map(|id| (id, free_address())).collect(),
            paid: Mutex::default(),
            is_over: AtomicBool::new(false),
        };
        join_all(FOUNDERS.map(|id| bank.start(id, "new", &FOUNDERS))).await;
        bank.ask(0, "open").await;
        for setting in SETTINGS {
            bank.ask(0, &format!("set {setting}")).await;
        }
        tokio::join!(bank.grow_and_shrink(most), join_all((0..CLIENTS).map(|client| bank.use_it(client))));

        let paid = std::mem::take(&mut *bank.paid.lock().unwrap());
        for (turn, request) in paid.iter().enumerate() {
            assert_eq!(bank.ask(turn, request).await, "paid before", "{request}");
        }
        assert_eq!(bank.ask(0, "audit").await, "in order");
    });
}
