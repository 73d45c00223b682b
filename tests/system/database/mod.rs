//! One interface: in an embedded store, in the simulator, at servers, and at a server inside the program.

mod connections;
mod lifetime;
mod parked;
mod servers;
pub mod suite;

use std::path::Path;
use std::sync::Arc;

use futures::executor::block_on;
use raftyard::testing::Scenario;
use raftyard::{Config, Database, Error, ErrorKind, LocalNetwork, Store, StoreId, TxnError};

use self::suite::{BORDER, SECOND};

fn embedded(dir: &Path) -> Store {
    let config = Config::new(StoreId(1), dir, Arc::new(LocalNetwork::new())).split_keys([BORDER]).first_start(true);
    Store::open(config.transactions().leases("p/")).unwrap()
}

#[test]
fn the_suite_passes_embedded() {
    let dir = tempfile::tempdir().unwrap();
    let store = embedded(dir.path());
    let db = store.database();
    block_on(suite::run(db.clone())).unwrap();
    store.shutdown().wait().unwrap();
    assert_eq!(db.get("a").wait().unwrap_err().kind(), ErrorKind::Stopped);
}

#[test]
fn the_suite_passes_in_the_simulator() {
    let scenario = Scenario::new(1).transactions().leases("p/").split_keys([BORDER]);
    let outcome = scenario.run(|cluster| cluster.on(StoreId(2), |node| suite::run(node.store().database())));
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}

/// In the simulator, because `close` gives up after a second.
#[test]
fn close_awaits_a_lock_that_is_dropped_later() {
    async fn program(db: Database) -> Result<(), Error> {
        db.ready(60 * SECOND).await?;
        let lock = db.lock("report", 60 * SECOND).await?;
        db.close().await;
        assert_eq!(db.leases().list(None, 9).await?.len(), 1);
        let close = db.close();
        drop(lock);
        close.await;
        assert!(db.leases().list(None, 9).await?.is_empty());
        Ok(())
    }
    let scenario = Scenario::new(1).transactions().leases("p/");
    let outcome = scenario.run(|cluster| cluster.on(StoreId(2), |node| program(node.store().database())));
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn first_calls_say_that_members_are_missing() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new(StoreId(1), dir.path(), Arc::new(LocalNetwork::new())).members([1, 2, 3].map(StoreId));
    let db = Store::open(config.first_start(true).transactions().timeout(SECOND / 5)).unwrap().database();
    let error = db.ready(SECOND / 20).wait().unwrap_err();
    assert!(error.kind().is_retryable() && error.to_string().ends_with("missing: 2, 3"), "{error}");
    for error in [db.put("a", "b").wait().unwrap_err(), db.get("a").wait().unwrap_err()] {
        assert!(matches!(error, raftyard::TxnError::Request(_)), "{error:?}");
        assert!(error.kind().is_retryable() && error.to_string().contains("waits for members"), "{error}");
    }
}

#[test]
fn an_unknown_outcome_stays_unknown() {
    let error = Error::from(TxnError::Undetermined { reason: String::new() });
    assert!(matches!(error, Error::Undetermined(_)) && error.is_undetermined() && !error.is_retryable());
}
