//! The loads of TiKV's three clients while each server is killed or paused in turn. `make test` runs the raw load of
//! tikv-client; `chaos` has client-go's transactions on such a cluster. `make test-long` runs all loads, with and
//! without TLS.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tikv_client::{CheckLevel, Transaction, TransactionClient, TransactionOptions};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use types::seed::Rng;

use super::turns::{Fault, in_turn};
use crate::support::load::Load;
use crate::support::settings::seed;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, foreign, history, run};
use crate::{client_go, client_java};

/// An account in each region of the default shape. All balances begin at 0, and may be negative.
const ACCOUNTS: [&str; 6] = ["b", "f", "j", "o", "t", "y"];
/// After this time a teller takes a new client.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a load on two clusters, one for each fault. The seed says which of them is encrypted.
fn under_both_faults(shape: &ClusterShape, load: impl AsyncFn(&mut Cluster, Fault)) {
    for (fault, parity) in [(Fault::Kill, 0), (Fault::Pause, 1)] {
        let shape = ClusterShape { is_encrypted: seed() % 2 == parity, ..shape.clone().hosted() };
        println!("CHAOS_SEED={}: {fault:?}; api: {:?}; TLS: {}", seed(), shape.api, shape.is_encrypted);
        run(async {
            let mut cluster = Cluster::start(shape).await;
            load(&mut cluster, fault).await;
            cluster.healthy().await;
            cluster.assert_no_panic();
        });
    }
}

#[test]
#[ignore = "make test-long runs it"]
fn raw_requests_of_tikv_client() {
    under_both_faults(&ClusterShape::default(), async |cluster, fault| {
        let ours = cluster.raw_client_that_writes_once().await;
        let load = Load::start_on_moving_regions(&[cluster.tikv_client().await], 4, &ours);
        load.progress(100).await;
        in_turn(cluster, fault).await;
        load.progress(100).await;
        let finished = load.finish(&cluster.tikv_client().await).await;
        println!("{}; errors: {}", finished.counts, finished.errors);
        history::check(&finished.operations).unwrap_or_else(|found| panic!("{found}"));
    });
}

#[test]
#[ignore = "make test-long runs it"]
fn transactions_of_tikv_client() {
    under_both_faults(&ClusterShape::default().transactional(), async |cluster, fault| {
        let (mut tellers, is_over) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
        for number in 0..3 {
            tellers.spawn(teller(number, cluster.endpoints(), cluster.tikv_config(), Arc::clone(&is_over)));
        }
        in_turn(cluster, fault).await;
        is_over.store(true, Ordering::Relaxed);
        let transfers: u64 = tellers.join_all().await.into_iter().sum();
        let client = TransactionClient::new_with_config(cluster.endpoints(), cluster.tikv_config()).await.unwrap();
        // This client cannot resolve a lock whose primary was never written, but for this call. The same holds against
        // TiKV.
        until("the tellers' locks are gone", async || {
            let clean =
                async { client.cleanup_locks(.., &client.current_timestamp().await?, Default::default()).await };
            clean.await.map(drop).map_err(|error| error.to_string())
        })
        .await;
        let rng = &mut Rng::new(0);
        until("a last transfer", async || transfer(&client, rng).await.map_err(|error| error.to_string())).await;
        println!("{transfers} transfers");
        assert!(transfers > 0);
    });
}

/// Returns the number of its commits.
async fn teller(number: u64, endpoints: Vec<String>, config: tikv_client::Config, is_over: Arc<AtomicBool>) -> u64 {
    let (mut rng, mut known, mut commits) = (Rng::new(number), None, 0);
    while !is_over.load(Ordering::Relaxed) {
        let attempt = async {
            let client = match known.take() {
                Some(client) => client,
                None => TransactionClient::new_with_config(endpoints.clone(), config.clone()).await.ok()?,
            };
            commits += u64::from(transfer(&client, &mut rng).await.is_ok());
            Some(client)
        };
        known = timeout(TRANSFER_TIMEOUT, attempt).await.ok().flatten();
        sleep(Duration::from_millis(10 + rng.below(20))).await;
    }
    commits
}

/// Checks the sum of all accounts, and moves money from one to the next.
async fn transfer(client: &TransactionClient, rng: &mut Rng) -> tikv_client::Result<()> {
    let options = TransactionOptions::new_optimistic().drop_check(CheckLevel::None);
    let mut txn: Transaction = client.begin_with_options(options).await?;
    let mut balances = Vec::new();
    for account in ACCOUNTS {
        let balance = txn.get(account.to_owned()).await?;
        balances.push(balance.map_or(0, |bytes| i64::from_be_bytes(bytes.try_into().unwrap())));
    }
    assert_eq!(balances.iter().sum::<i64>(), 0, "the balances at {:?} are {balances:?}", txn.start_timestamp());
    let from = rng.below(ACCOUNTS.len() as u64) as usize;
    for (account, amount) in [(from, -1), ((from + 1) % ACCOUNTS.len(), 1)] {
        txn.put(ACCOUNTS[account].to_owned(), (balances[account] + amount).to_be_bytes().to_vec()).await?;
    }
    if let Err(error) = txn.commit().await {
        // Its locks would stop the other tellers for seconds. A rollback after an unknown outcome would be wrong.
        if format!("{error:?}").contains("WriteConflict") {
            txn.rollback().await?;
        }
        return Err(error);
    }
    Ok(())
}

/// Runs both loads of a program, which judges its own history. `command` takes the endpoints and the mode.
fn loads_of_a_program(command: impl Fn(&[String], &str) -> Command) {
    let raw = ClusterShape::default();
    for (shape, mode) in [(raw.clone(), "raw-disturbed"), (raw.transactional(), "disturbed")] {
        under_both_faults(&shape, async |cluster, fault| {
            let mut command = command(&cluster.endpoints(), mode);
            if let Some(files) = &cluster.certificates {
                command.arg("-ca").arg(&files.ca).arg("-cert").arg(&files.cert).arg("-key").arg(&files.key);
            }
            foreign::under_load(command, in_turn(cluster, fault)).await;
        });
    }
}

#[test]
#[ignore = "make test-long runs it"]
fn both_loads_of_client_go() {
    if let Some(program) = client_go::program::Program::build() {
        loads_of_a_program(|endpoints, mode| program.command(endpoints, mode));
    }
}

#[test]
#[ignore = "make test-long runs it"]
fn both_loads_of_client_java() {
    if let Some(program) = client_java::program::Program::build() {
        loads_of_a_program(|endpoints, mode| program.command(endpoints, mode));
    }
}
