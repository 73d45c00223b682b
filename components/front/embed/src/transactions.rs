//! Transactions at an embedded store: the layer `mvcc`, and a client of `txn` with the hosted coordinator as its oracle.
//!
//! Invariants: a program gives plain keys, and borders are encoded here (T7). A transaction does not keep its store open.

use std::time::Duration;

use bytes::Bytes;
use coordinator::member::ClusterHandle;
use mvcc::{LockBounds, Mvcc, TaskQueue};
use node::layers::AnyLayer;
use node::{Error, StaticNode};
use observe::{Registry, TxnMetrics};
use placement::config::MAX_REPLICAS;
use slog::Logger;
use txn::{Client, GcConfig};
use types::StoreId;

use crate::config::Config;

/// The transactions of one store. They begin to work when the store is open.
pub struct Unstarted {
    store: StoreId,
    mvcc: Mvcc,
    queue: TaskQueue,
    gc: GcConfig,
}

/// The transactions of a store that is open.
pub struct Transactions {
    pub(crate) client: Client,
    pub(crate) tasks: txn::Tasks,
}

/// The border of a region that begins at a plain key.
pub fn border(key: Bytes) -> Bytes {
    // The empty key is no border, and must stay the mistake that it is.
    if key.is_empty() { key } else { mvcc::key::encode(&key) }
}

impl Unstarted {
    /// Old versions stay for `life_time`, and all locks go through the log.
    pub fn new(store: StoreId, life_time: Duration, metrics: &Registry) -> Self {
        Self::with_bounds(store, life_time, metrics, LockBounds::default().in_log())
    }

    fn with_bounds(store: StoreId, life_time: Duration, metrics: &Registry, bounds: LockBounds) -> Self {
        let (mvcc, queue) = Mvcc::with_bounds(TxnMetrics::new(metrics, store), bounds);
        Self { store, mvcc, queue, gc: GcConfig { life_time, walks: true } }
    }

    /// Gives a configuration with transactions its layer, its borders and its replicas.
    pub(crate) fn configure(config: &mut Config) -> Result<Option<Self>, Error> {
        let Config { member, life_time, .. } = config;
        if !config.transactions {
            return Ok(None);
        } else if member.layer.is_some() {
            return Err(Error::Config(
                "transactions are a layer: say Config::transactions or Config::layer".to_owned(),
            ));
        } else if *life_time < GcConfig::MIN_LIFE_TIME {
            return Err(Error::Config(format!("Config::life_time is {life_time:?}: give at least 1s")));
        }
        let bounds = LockBounds::new(config.has_locks_in_memory);
        let unstarted = Self::with_bounds(member.store, *life_time, &config.metrics, bounds);
        member.layer = Some(unstarted.layer());
        member.split_keys = std::mem::take(&mut member.split_keys).into_iter().map(border).collect();
        config.replicas.get_or_insert(member.members.len().min(MAX_REPLICAS));
        Ok(Some(unstarted))
    }

    /// The layer for the member's configuration.
    pub fn layer(&self) -> AnyLayer {
        let mvcc = self.mvcc.clone();
        AnyLayer::new(move || mvcc.clone())
    }

    /// Starts the tasks that resolve locks and collect old versions.
    pub fn start(self, node: &StaticNode, cluster: &ClusterHandle, timeout: Duration, logger: &Logger) -> Transactions {
        // The tasks keep the default timeout: the program's may be too short for the requests that resolve old locks.
        let client = Client::new(node.host().expect("the member was opened with this layer"), cluster.oracle());
        let tasks = txn::start(&client, self.store, self.mvcc, self.queue, self.gc, logger);
        Transactions { client: client.with_timeout(timeout), tasks }
    }
}
