//! The timestamp oracle (TSO) of a store. It calls a coordinator in the same process without gRPC (B13).

use std::time::Duration;

use bytes::Bytes;
use client::PdClient;
use layer::Reply;
use metadata::Request;
use observe::metrics::coordinator::CoordinatorRequest;
use txn::Oracle;
use types::{SafePoints, Timestamp};

use super::bridge::Bridge;
use super::relay::Relay;

/// Takes timestamps and safe points directly from the coordinator in this process, while that one leads. All other
/// requests use the store's gRPC client of the coordinator.
pub struct StoreOracle {
    bridge: Bridge,
    pd: PdClient,
}

impl StoreOracle {
    /// Creates the TSO of a store. `bridge` and `pd` must belong to that same store.
    pub fn new(bridge: Bridge, pd: PdClient) -> Self {
        Self { bridge, pd }
    }

    /// This is only a hint. The coordinator confirms its leadership for each request (C5).
    fn leads(&self) -> bool {
        self.bridge.relay().is_some_and(Relay::leads)
    }
}

impl Oracle for StoreOracle {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        if !self.leads() {
            return Oracle::timestamps(&self.pd, count);
        }
        let bridge = self.bridge.clone();
        let pd = self.pd.clone();
        Box::pin(async move {
            let measure = bridge.measure(CoordinatorRequest::Timestamp);
            let answer = bridge.ask(|reply| Request::OwnTimestamps { count, reply }).await;
            drop(measure);
            match answer {
                Ok(last) => Ok(last),
                // Fall back to the gRPC client, which waits for a leader that does not serve yet, and finds a new
                // leader.
                Err(_) => Oracle::timestamps(&pd, count).await,
            }
        })
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        if !self.leads() {
            return Oracle::safe_points(&self.pd);
        }
        let bridge = self.bridge.clone();
        let pd = self.pd.clone();
        Box::pin(async move {
            match bridge.safe_points().await {
                Ok(points) => Ok(points),
                Err(_) => Oracle::safe_points(&pd).await,
            }
        })
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        Oracle::advance(&self.pd, to)
    }

    fn advance_history(&self, to: Timestamp) -> Reply<()> {
        Oracle::advance_history(&self.pd, to)
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        Oracle::barrier(&self.pd, name, at, ttl)
    }

    fn renew_barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<Option<bool>> {
        Oracle::renew_barrier(&self.pd, name, at, ttl)
    }

    fn birth(&self) -> Reply<Timestamp> {
        Oracle::birth(&self.pd)
    }
}
