//! The durable record and the status of the repair of a damaged store (H5).
//!
//! A damaged store is either *drained* (its replicas move to other stores) or *rebuilt* (its server sets the data
//! aside, and joins as a new store). A rebuild needs the *permit*, which only one server of the cluster has at a time.

use std::time::Duration;

use proto::coordinator::Damage;
use types::StoreId;

/// The most characters that the coordinator keeps of each text in a report of damage.
const MAX_CAUSE_CHARS: usize = 512;

/// The durable record of a rebuild or a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildRecord {
    /// The damaged store.
    pub store: StoreId,
    /// The stage that the rebuild has reached.
    pub stage: RebuildStage,
    /// When the rebuild reached this stage, in milliseconds since the Unix epoch.
    pub since_unix_ms: u64,
    /// Whether a person has ordered the rebuild with `raftyard ctl store rebuild`.
    pub is_ordered: bool,
    /// The new store of the same server, once that store has reported.
    pub successor: Option<StoreId>,
    /// The damage that the store has reported.
    pub damage: Damage,
}

impl RebuildRecord {
    pub(crate) fn age(&self, unix_ms: u64) -> Duration {
        Duration::from_millis(unix_ms.saturating_sub(self.since_unix_ms))
    }
}

/// The stages of a rebuild. The numbers are stored on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildStage {
    /// The store has no permit: it is being drained, or a person's order still waits.
    Waiting = 0,
    /// The store has the cluster's only permit.
    Permitted = 1,
    /// The damaged store is gone, or has given the permit back.
    Ended = 2,
}

/// A change that the coordinator makes by itself, after a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairChange {
    /// The damaged store leaves, because other stores can take its replicas.
    Drain(Damage),
    /// The damaged store gets the permit, if no other store has it.
    Permit(Damage),
    /// The damaged store's server has joined as the named new store, so the damaged store leaves.
    Succeed(StoreId),
    /// The damaged store is gone, or reports no damage any more. So its permit ends, and so does a person's order to
    /// rebuild it.
    End,
}

/// The state of a store's repair, as `raftyard ctl` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairStatus {
    /// The damage that the store has or had.
    pub damage: Damage,
    /// The state: `suspected`, `draining`, `scrubbing`, `rebuilding`, `waiting`, `needs-operator`, `rebuilt` or
    /// `drained`.
    pub state: &'static str,
    /// The finding, followed by the remedies in words.
    pub detail: String,
    /// The words that explain the state.
    pub finding: String,
    /// What people can do, the best step first. A repair that has ended may have none.
    pub remedies: Vec<types::Remedy>,
}

/// Returns a copy of the damage whose texts are cut to `MAX_CAUSE_CHARS`.
pub(crate) fn bounded(Damage { kind, cause }: &Damage) -> Damage {
    let cut = |text: &str| text.chars().take(MAX_CAUSE_CHARS).collect();
    Damage { kind: cut(kind), cause: cut(cause) }
}
