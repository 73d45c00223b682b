//! From the store's threads to the agent, the coordinator, the log and the process.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use region::Inconsistency;
use slog::{Logger, error};
use store::{RegionView, StoreError, StoreObserver};
use tokio::sync::watch;
use types::RegionId;

use crate::error::{NodeError, is_store_damage};
use crate::setback::Setback;

/// The kinds of failure that change what the process does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Copy,
    Removed,
    Damage,
    FailedRead,
    Other,
}

/// Passes the events of a store on.
pub(super) struct NodeObserver {
    observers: Vec<Arc<dyn StoreObserver>>,
    failure: watch::Sender<Option<String>>,
    cause: OnceLock<Cause>,
    setback: OnceLock<Option<Setback>>,
    logger: Logger,
}

impl NodeObserver {
    /// An observer that tells `observers` in their order, and the failure of the store.
    pub(super) fn new(
        observers: Vec<Arc<dyn StoreObserver>>,
        logger: Logger,
    ) -> (Arc<Self>, watch::Receiver<Option<String>>) {
        let (failure, failed) = watch::channel(None);
        (Arc::new(Self { observers, failure, cause: OnceLock::new(), setback: OnceLock::new(), logger }), failed)
    }

    /// The kind of the first failure.
    pub(super) fn cause(&self) -> Option<Cause> {
        self.cause.get().copied()
    }

    /// What the first failure means for an operator.
    pub(super) fn setback(&self) -> Option<Setback> {
        self.setback.get()?.clone()
    }

    /// Waits for an error, and has the process end with it.
    pub(super) async fn fail_with(self: Arc<Self>, error: impl Future<Output = NodeError>) {
        self.fail(&error.await);
    }

    /// Has the process end with an error.
    pub(super) fn fail(&self, error: &NodeError) {
        self.setback.get_or_init(|| Setback::of(error));
        self.cause.get_or_init(|| match error {
            NodeError::Copy { .. } => Cause::Copy,
            NodeError::Removed { .. } => Cause::Removed,
            _ => Cause::Other,
        });
        self.failure.send_replace(Some(format!("{error} ({})", error.code())));
    }

    /// Runs one of the store's tasks. A panic there is a failure of the store, which would otherwise serve on without
    /// that work.
    pub(super) async fn supervise(self: Arc<Self>, name: &'static str, task: impl Future<Output = ()>) {
        if AssertUnwindSafe(task).catch_unwind().await.is_err() {
            let cause = format!("{name} has failed, with the message that stands above");
            self.store_failed(&StoreError::Panic { region: RegionId(0), cause });
        }
    }
}

impl StoreObserver for NodeObserver {
    fn region_changed(&self, view: &RegionView) {
        self.observers.iter().for_each(|observer| observer.region_changed(view));
    }

    fn region_gone(&self, region: RegionId) {
        self.observers.iter().for_each(|observer| observer.region_gone(region));
    }

    fn leader_missing(&self, region: RegionId) {
        self.observers.iter().for_each(|observer| observer.leader_missing(region));
    }

    fn replicas_differ(&self, found: &Inconsistency) {
        let region = &found.descriptor;
        error!(self.logger, "this store's replica differs from its leader's";
            "region_id" => region.id.0, "range" => %region.range, "peer_id" => found.peer.0, "index" => found.index.0,
            "hash" => format!("{:016x}", found.ours), "leaders_hash" => format!("{:016x}", found.leaders),
            "stores" => ?region.peers.iter().map(|peer| peer.store_id.0).collect::<Vec<_>>());
        self.observers.iter().for_each(|observer| observer.replicas_differ(found));
    }

    fn store_failed(&self, error: &StoreError) {
        self.observers.iter().for_each(|observer| observer.store_failed(error));
        self.setback.get_or_init(|| Setback::of_stop(error));
        self.cause.get_or_init(|| match error.of_engine() {
            _ if is_store_damage(error) => Cause::Damage,
            Some(error) if error.is_failed_read() => Cause::FailedRead,
            _ => Cause::Other,
        });
        self.failure.send_replace(Some(format!("{} ({})", error, error.code())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_of_the_agent_fails_the_store() {
        let (observer, failed) = NodeObserver::new(Vec::new(), observe::discard_logger());
        observer.supervise("the agent", async { panic!("a bug") }).await;
        assert!(failed.borrow().as_ref().is_some_and(|failure| failure.contains("RY-STORE-005")));
    }
}
