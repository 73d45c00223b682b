//! One interface: in an embedded store, in the simulator, at servers, and at a server inside the program.

mod connections;
mod servers;
mod suite;

use std::path::Path;
use std::sync::Arc;

use futures::executor::block_on;
use raftyard::testing::Scenario;
use raftyard::{Config, Error, ErrorKind, LocalNetwork, Store, StoreId, TxnError};

use self::suite::BORDER;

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

#[test]
fn an_unknown_outcome_stays_unknown() {
    let error = Error::from(TxnError::Undetermined { reason: String::new() });
    assert!(matches!(error, Error::Undetermined(_)) && error.is_undetermined() && !error.is_retryable());
}
