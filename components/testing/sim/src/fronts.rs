//! Starts the etcd gateway (the *front*) for simulated clients and for scenes.

use etcd::{Budget, Config, Front};
use observe::metrics::etcd::EtcdMetrics;
use observe::{LeaseMetrics, Registry};
use txn::Client;

/// A memory budget that refuses no request.
pub(crate) const ANY_MEMORY: Budget<'static> = &|_| Ok(());

/// Starts a front whose metrics and log nobody reads.
pub(crate) fn start_front(client: &Client, config: Config) -> Front {
    let registry = Registry::new();
    let metrics = (EtcdMetrics::new(&registry, config.store), LeaseMetrics::new(&registry, config.store));
    Front::start(client, config, metrics, observe::discard_logger())
}
