//! The timestamp oracle (TSO) of a store. It calls a coordinator in the same process without gRPC (B13).

use std::time::Duration;

use bytes::Bytes;
use client::PdClient;
use layer::Reply;
use metadata::{CoordinatorError, Request};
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

    /// Asks the coordinator in this process if it seems to lead, and otherwise the gRPC client. The coordinator
    /// confirms its leadership for each request (C5).
    fn ask<T: Send + 'static, Own>(
        &self,
        own: impl FnOnce(Bridge) -> Own,
        remote: impl FnOnce(&PdClient) -> Reply<T> + Send + 'static,
    ) -> Reply<T>
    where
        Own: Future<Output = Result<T, CoordinatorError>> + Send + 'static,
    {
        if !self.bridge.relay().is_some_and(Relay::leads) {
            return remote(&self.pd);
        }
        let answer = own(self.bridge.clone());
        let pd = self.pd.clone();
        Box::pin(async move {
            match answer.await {
                Ok(answer) => Ok(answer),
                // The gRPC client waits for a leader that does not serve yet, and finds a new leader.
                Err(_) => remote(&pd).await,
            }
        })
    }
}

impl Oracle for StoreOracle {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        let own = |bridge: Bridge| async move {
            let _measure = bridge.measure(CoordinatorRequest::Timestamp);
            bridge.ask(|reply| Request::OwnTimestamps { count, reply }).await
        };
        self.ask(own, move |pd| Oracle::timestamps(pd, count))
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        self.ask(|bridge| async move { bridge.safe_points().await }, Oracle::safe_points)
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
