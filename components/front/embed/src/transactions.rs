//! Transactions at an embedded store: the layer `mvcc`, and a client of `txn` with the hosted coordinator as its
//! timestamp oracle (TSO).
//!
//! Invariants: a program gives plain keys, and borders are encoded here (T7). A transaction does not keep its store
//! open.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator::member::ClusterHandle;
use mvcc::{LockBounds, Mvcc, TaskQueue};
use node::layers::AnyLayer;
use node::{Error, StaticNode};
use observe::{LeaseMetrics, Registry, TxnMetrics};
use placement::config::MAX_REPLICAS;
use slog::Logger;
use txn::{Client, DatabaseParts, GcConfig, Leases};
use types::StoreId;

use crate::config::Config;

/// The longest prefix for the records of leases.
const MAX_LEASE_PREFIX_BYTES: usize = 256;

/// The transactions of one store. They begin to work when the store is open.
pub struct Unstarted {
    store: StoreId,
    mvcc: Mvcc,
    queue: TaskQueue,
    gc: GcConfig,
    leases: Option<(Bytes, LeaseMetrics)>,
}

/// The transactions of a store that is open.
pub struct Transactions {
    pub(crate) parts: Arc<DatabaseParts>,
    pub(crate) tasks: txn::Tasks,
}

/// Refuses a prefix for the records of leases that is empty or too long.
pub fn check_lease_prefix(prefix: &[u8]) -> Result<(), String> {
    if !(1..=MAX_LEASE_PREFIX_BYTES).contains(&prefix.len()) {
        return Err(format!("the prefix of `leases` has {} bytes: give 1 to {MAX_LEASE_PREFIX_BYTES}", prefix.len()));
    }
    Ok(())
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
        Self { store, mvcc, queue, gc: GcConfig { life_time, walks: true, ..Default::default() }, leases: None }
    }

    /// With a prefix, the store has leases and a reaper.
    #[must_use]
    pub fn with_leases(self, prefix: Option<Bytes>, metrics: &Registry) -> Self {
        Self { leases: prefix.map(|prefix| (prefix, LeaseMetrics::new(metrics, self.store))), ..self }
    }

    /// Gives a configuration with transactions its layer, its borders and its replicas.
    pub(crate) fn configure(config: &mut Config) -> Result<Option<Self>, Error> {
        let Config { member, life_time, .. } = config;
        if !config.transactions && config.lease_prefix.is_some() {
            return Err(Error::Config("Config::leases needs Config::transactions: say both".to_owned()));
        } else if !config.transactions {
            return Ok(None);
        } else if member.layer.is_some() {
            return Err(Error::Config(
                "transactions are a layer: say Config::transactions or Config::layer".to_owned(),
            ));
        } else if *life_time < GcConfig::MIN_LIFE_TIME {
            return Err(Error::Config(format!("Config::life_time is {life_time:?}: give at least 1s")));
        }
        config.lease_prefix.as_deref().map_or(Ok(()), check_lease_prefix).map_err(Error::Config)?;
        let bounds = LockBounds::new(config.has_locks_in_memory);
        let unstarted = Self::with_bounds(member.store, *life_time, &config.metrics, bounds)
            .with_leases(config.lease_prefix.clone(), &config.metrics);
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

    /// Starts the tasks that resolve locks and collect old versions, and the reaper of leases.
    pub fn start(self, node: &StaticNode, cluster: &ClusterHandle, timeout: Duration, logger: &Logger) -> Transactions {
        // The tasks keep the default timeout: the program's may be too short for the requests that resolve old locks.
        let host = node.host().expect("the member was opened with this layer");
        let client = Client::of_member(host, cluster.oracle(), Box::new(node.missing_members()));
        let life_time = self.gc.life_time;
        let tasks = txn::start(&client, self.store, self.mvcc, self.queue, self.gc, &[], logger);
        let cluster = node.store().ident().cluster;
        let start_leases = |(prefix, metrics)| {
            let leases = Leases::new(&client, cluster, prefix);
            (leases.with_timeout(timeout), leases.start_reaper(metrics, logger))
        };
        let (leases, reaper) = self.leases.map(start_leases).unzip();
        let client = leases.as_ref().map_or(&client, Leases::client).with_timeout(timeout);
        let slow_log = node.store().slow_log().cloned();
        let parts = DatabaseParts { client, cluster, life_time, leases, reaper, slow_log };
        Transactions { parts: Arc::new(parts), tasks }
    }
}
