//! The metrics of a port's connections.

use prometheus::{IntCounter, IntGauge};
use types::StoreId;

use super::store;
use crate::metric_set;
use crate::registry::Registry;

metric_set! {
    /// The metrics of a port's connections. The default is in no registry.
    #[derive(Clone, Debug)]
    pub struct ConnectionMetrics {
        pub open: IntGauge = gauge("grpc_connections", "Connections of clients and other stores that stand.");
        pub refused: IntCounter = counter("grpc_connection_refused_total",
            "Connections that were closed at once, because as many stood as the process may have.");
        pub strangers: IntCounter = counter("grpc_connection_strangers_total",
            "Connections that were closed because of how they began: without the right certificate, or with nothing.");
        pub received_bytes: IntCounter =
            counter("port_received_bytes_total", "Bytes that clients and other stores have sent to this port.");
        pub sent_bytes: IntCounter = counter("port_sent_bytes_total",
            "Bytes of this port's answers. Raft messages and snapshots count at the port that receives them.");
    }
}

impl Default for ConnectionMetrics {
    fn default() -> Self {
        Self::new(&Registry::new(), None)
    }
}

impl ConnectionMetrics {
    /// Registers the metrics of the port for gRPC of a store, or of the coordinator, and replaces those of an earlier
    /// incarnation.
    pub fn new(registry: &Registry, store: Option<StoreId>) -> Self {
        let labels = store.map(store::labels).into_iter().flatten().collect::<Vec<_>>();
        Self::register(&registry.scope("connections", &labels))
    }
}

/// Registers the end of the certificate of an embedded store, or of the process. `end` gives `None` without a
/// certificate.
pub fn certificate_expiry(
    registry: &Registry,
    store: Option<StoreId>,
    end: impl Fn() -> Option<u64> + Send + Sync + 'static,
) {
    let labels = store.map(store::labels).into_iter().flatten().collect::<Vec<_>>();
    registry.scope("certificate", &labels).pulled_gauge(
        "certificate_expiry_timestamp_seconds",
        "When the certificate in use or its authority ends, since the Unix epoch. Infinite without a certificate.",
        move || end().map_or(f64::INFINITY, |end| end as f64),
    );
}
