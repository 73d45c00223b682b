//! What a status port asks of its process.

use futures::future::BoxFuture;
use overview::answers::{Snapshot, StoreRegion, Vitals};
use serde_json::Value;
use types::RegionId;

/// A region, once it has answered; `None` when it is not here.
pub type RegionAnswer = BoxFuture<'static, Option<Value>>;

/// A process that tells its status. Nothing here may block.
pub trait StatusSource: Send + Sync + 'static {
    /// Every metric, in Prometheus' text format.
    fn metrics(&self) -> String;

    /// Brings the metrics up to date that need answers of other processes.
    fn refresh_metrics(&self) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Its evidence for the health of the cluster; `None` when it is not a store at work.
    fn vitals(&self) -> Option<Vitals> {
        None
    }

    /// The identity and the state of the process.
    fn status(&self) -> Value;

    /// Why it is not ready, in words; `None` while it serves.
    fn obstacle(&self) -> Option<String>;

    /// The cause of its damage, if a whole store can replace it. It serves all the same.
    fn replaceable_damage(&self) -> Option<String> {
        None
    }

    /// Whether its disk is full. It serves all the same.
    fn is_disk_full(&self) -> bool {
        false
    }

    /// Regions that have had no leader for long. The process serves the others.
    fn leaderless(&self) -> Vec<RegionId> {
        Vec::new()
    }

    /// Its configuration, with every default filled in.
    fn config(&self) -> Value;

    /// Its regions, ordered by start key; `None` when it is not a store.
    fn regions(&self) -> Option<Vec<StoreRegion>> {
        None
    }

    /// Its snapshots in flight, in the order in which they began; `None` when it is not a store.
    fn snapshots(&self) -> Option<Vec<Snapshot>> {
        None
    }

    /// Asks one region.
    fn region(&self, id: RegionId) -> RegionAnswer {
        let _ = id;
        Box::pin(async { None })
    }
}
