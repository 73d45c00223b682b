//! A cluster's settings and stores, and replies that a test can look at.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use metadata::{CoordinatorConfig, CoordinatorError, Reply, StoreDescription};
use types::{ClusterId, StoreId};

pub type Outcomes<T> = Arc<Mutex<Vec<Result<T, CoordinatorError>>>>;

pub fn config() -> CoordinatorConfig {
    let split_keys = vec![Bytes::from_static(b"h"), Bytes::from_static(b"q")];
    CoordinatorConfig { split_keys, ..CoordinatorConfig::new(ClusterId(7)) }
}

pub fn description(store: u64) -> StoreDescription {
    StoreDescription {
        id: StoreId(store),
        address: format!("127.0.0.1:{}", 20160 + store),
        version: "8.5.6".to_owned(),
        ..StoreDescription::default()
    }
}

pub fn reply<T: Send + 'static>(outcomes: &Outcomes<T>) -> Reply<T> {
    let outcomes = Arc::clone(outcomes);
    Reply::new(move |outcome| outcomes.lock().unwrap().push(outcome))
}
