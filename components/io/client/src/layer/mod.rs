//! A layer's view of a cluster, over gRPC: for tools, and for the tasks of a store.
//!
//! [`Host`] has the retries and the cache of regions. This module gives it time and tasks ([`TokioExecutor`]), and the
//! way to the stores ([`GrpcLinks`]). `wire` is the form of a call's outcome, for both ends.
//!
//! Invariant: a failure after a call may have left is `Undetermined`. Every other error promises that the call had no
//! effect.

mod executor;
mod links;
pub mod wire;

use std::sync::Arc;

use layer::{Host, Layer};
use runtime::clock::{Clock, MonotonicClock};
use tokio::runtime::Handle;

pub use executor::TokioExecutor;
pub use links::GrpcLinks;

use crate::pd::PdClient;

/// A host for a program outside of the cluster. Its tasks run on the present tokio runtime.
///
/// # Panics
/// Outside of a tokio runtime.
pub fn host<L: Layer>(pd: PdClient) -> Host<L> {
    let clock: Arc<dyn Clock> = Arc::new(MonotonicClock::new());
    let executor = TokioExecutor::new(Handle::current(), Arc::clone(&clock));
    Host::new(Arc::new(executor), Arc::new(GrpcLinks::new(pd, clock).of_client()))
}

/// A client of transactions. Its first call to a store decides an open cluster for `txn` (T21).
///
/// ```no_run
/// # async fn example(pd: client::PdClient) -> Result<(), txn::Error> {
/// let client = client::layer::transactions(pd);
/// client
///     .transact(|txn| async move {
///         txn.put("key", "value");
///         Ok(())
///     })
///     .await
/// # }
/// ```
///
/// # Panics
/// Outside of a tokio runtime.
pub fn transactions(pd: PdClient) -> txn::Client {
    txn::Client::new(host(pd.clone()), Arc::new(pd))
}
