//! Leases, locks and elections of embedded stores: on real disks and threads, and in `raftyard::testing`.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raftyard::leases::{Loss, Token};
use raftyard::testing::{Node, Profile, Scenario};
use raftyard::watch::{Start, WatchOptions};
use raftyard::{Config, KeyRange, LocalNetwork, Registry, RequestError, Store, StoreId, TxnError};
use runtime::spawn::{Spawner, ThreadSpawner};
use testkit::wait::until;

use crate::leader::{ELECTION, TTL, journal, write};

const SECOND: Duration = Duration::from_secs(1);
const LONG: Duration = Duration::from_secs(600);

fn lone(data: &tempfile::TempDir) -> Config {
    Config::new(StoreId(1), data.path().join("store"), Arc::new(LocalNetwork::new())).timeout(LONG).first_start(true)
}

#[test]
fn a_watch_sees_keys_expire_and_a_lease_survives_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let metrics = Registry::new();
    let open = || Store::open(lone(&data).transactions().leases("leases/").metrics(metrics.clone())).unwrap();
    let store = open();
    let watch = store.watch(KeyRange::prefix("k/"), Start::Now, WatchOptions::default()).wait().unwrap();
    let lease = &store.lease(LONG).wait().unwrap();
    let put = store.transact(|txn| async move {
        txn.put_leased("k/leased", "1", lease).await?;
        txn.put_for("k/timed", "1", SECOND / 10).await
    });
    put.wait().unwrap();
    let mut deletes = watch.wait().flat_map(|batch| batch.unwrap().changes).filter(|change| change.value.is_none());
    assert_eq!(deletes.next().unwrap().key, "k/timed");
    until("the expiry is counted", || {
        metrics.gather_text().contains("raftyard_txn_key_leases_expired_total{store=\"1\"} 1")
    });

    drop(store);
    let store = open();
    assert_eq!(store.list_leases(None, 9).wait().unwrap(), [lease.id()]);
    let lease = store.lease_by_id(lease).unwrap();
    assert_eq!(lease.keys(9).wait().unwrap(), ["k/leased"]);
    assert_eq!((lease.revoke().wait(), store.lease_trouble()), (Ok(true), None));
    assert_eq!(store.transact(|txn| async move { txn.scan(KeyRange::all(), 9).await }).wait(), Ok(vec![]));
}

#[test]
fn waits_end_when_their_store_is_closed() {
    let data = tempfile::tempdir().unwrap();
    let store = Store::open(lone(&data).transactions().leases("leases/")).unwrap();
    let holder = store.lock("x", LONG).wait().unwrap();
    let mut observer = store.election("x").unwrap().observe();
    assert_eq!(observer.changed().wait().unwrap().unwrap().token, holder.token());
    let is_closed =
        |error: TxnError| assert!(matches!(error, TxnError::Request(RequestError::Invalid { .. })), "{error}");
    let waiter = store.lock("x", LONG);
    let waiter = ThreadSpawner.spawn("waiter", Box::new(move || is_closed(waiter.wait().unwrap_err()))).unwrap();
    until("the waiter has its place", || store.list_leases(None, 9).wait().unwrap().len() == 2);
    drop(store);
    assert!(waiter.join().is_ok());
    assert_eq!(holder.lost().wait(), Loss::Unconfirmed);
    is_closed(observer.changed().wait().unwrap_err());
}

#[test]
fn mistakes_are_named() {
    let data = tempfile::tempdir().unwrap();
    let refusal = |config: Config| Store::open(config).expect_err("the store is refused").to_string();
    assert!(refusal(lone(&data).leases("leases/")).contains("Config::transactions"));
    assert!(refusal(lone(&data).transactions().leases("")).contains("give 1 to 256"));
    let store = Store::open(lone(&data).transactions()).unwrap();
    assert!(store.lock("x", SECOND).wait().unwrap_err().to_string().contains("Config::leases"));
    assert!(Scenario::new(1).leases("leases/").run(|_| Ok(())).unwrap_err().what.contains("Scenario::transactions"));
}

/// Leads again and again. It never asks whether it still leads, so only the guard stops it.
async fn contend(node: Node, refused: Rc<RefCell<Vec<Token>>>) {
    let election = node.store().election(ELECTION).unwrap();
    loop {
        let Ok(lock) = election.campaign(node.id().to_string(), TTL).await else { continue };
        for _ in 0..4 {
            if let Err(TxnError::LeaseEnded { .. }) = write(node.store(), lock.token(), &node.id().to_string()).await {
                refused.borrow_mut().push(lock.token());
            }
            node.sleep(SECOND / 2).await;
        }
    }
}

#[test]
fn simulated_leaders_write_with_rising_tokens_and_a_paused_one_is_refused() {
    let played = Scenario::new(1).transactions().leases("leases/").run(|cluster| {
        let refused = Rc::<RefCell<Vec<Token>>>::default();
        let shared = Rc::clone(&refused);
        cluster.everywhere(move |node| contend(node, Rc::clone(&shared)));
        let leader = cluster.on(StoreId(1), |node| async move {
            let mut observer = node.store().election(ELECTION)?.observe();
            loop {
                if let Some(leader) = observer.changed().await? {
                    return Ok::<_, TxnError>(leader);
                }
            }
        })?;
        cluster.run_for(SECOND / 2)?;
        cluster.pause(StoreId(String::from_utf8_lossy(&leader.value).parse().unwrap()), 4 * TTL)?;
        cluster.run_until("the paused leader is refused", 20 * TTL, || refused.borrow().contains(&leader.token))?;
        cluster.disturb(Profile::Everything, 10_000)?;
        cluster.heal();
        cluster.serve()?;
        let lines = cluster.on(cluster.living()[0], |node| async move { journal(node.store()).await })?;
        let mut tokens: Vec<u64> = lines.iter().map(|line| line.split(':').next().unwrap().parse().unwrap()).collect();
        tokens.dedup();
        assert!(tokens.len() > 2 && tokens.is_sorted(), "{lines:?}");
        Ok(())
    });
    played.unwrap_or_else(|failure| panic!("{failure}"));
}
