//! The record of a rebuild, and how the repair of a damaged store stands (H5).

use std::time::Duration;

use proto::coordinator::Damage;
use types::StoreId;

/// Most characters of a cause that the coordinator keeps.
const MAX_CAUSE_CHARS: usize = 512;

/// What is durable of a rebuild or a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildRecord {
    /// The damaged store.
    pub store: StoreId,
    /// How far the rebuild is.
    pub stage: RebuildStage,
    /// When it came so far, in milliseconds since the Unix epoch.
    pub since_unix_ms: u64,
    /// Whether a person has ordered it.
    pub is_ordered: bool,
    /// The new store of the same server, once that store has reported.
    pub successor: Option<StoreId>,
    /// What was wrong.
    pub damage: Damage,
}

impl RebuildRecord {
    pub(crate) fn age(&self, unix_ms: u64) -> Duration {
        Duration::from_millis(unix_ms.saturating_sub(self.since_unix_ms))
    }
}

/// How far a rebuild is. The numbers are those on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildStage {
    /// It has no permit: the store is drained, or a person's order waits.
    Waiting = 0,
    /// It has the cluster's one permit.
    Permitted = 1,
    /// The store is gone, or it has given the permit back.
    Ended = 2,
}

/// A change that the coordinator makes by itself, after a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairChange {
    /// The damaged store leaves, because other stores can take its replicas.
    Drain(Damage),
    /// It gets the permit, if no other store has it.
    Permit(Damage),
    /// Its server has joined as this new store, so it leaves.
    Succeed(StoreId),
    /// It is gone or sound again, so its order and its permit end.
    End,
}

/// How the repair of a store stands, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairStatus {
    /// What is or was wrong.
    pub damage: Damage,
    /// `draining`, `scrubbing`, `rebuilding`, `waiting`, `needs-operator`, `rebuilt` or `drained`.
    pub state: &'static str,
    /// One sentence, with the next step.
    pub detail: String,
}

/// The damage with texts of a bounded length.
pub(crate) fn bounded(Damage { kind, cause }: &Damage) -> Damage {
    let cut = |text: &str| text.chars().take(MAX_CAUSE_CHARS).collect();
    Damage { kind: cut(kind), cause: cut(cause) }
}
