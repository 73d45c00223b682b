//! The interfaces through which a store reaches the world outside.

use std::sync::Arc;

use lease::Signal;
use observe::StoreMetrics;
use region::{Inconsistency, RegionMessage, Role};
use runtime::clock::Clock;
use slog::Logger;
use types::{Peer, RegionDescriptor, RegionId, StoreId, Term};

use super::carrier::SnapshotCarrier;
use crate::error::StoreError;

/// What a store needs from outside.
#[derive(Clone)]
pub struct StoreEnv {
    /// Carries messages to other stores.
    pub outbox: Arc<dyn Outbox>,
    /// Told of what happens.
    pub observer: Arc<dyn StoreObserver>,
    /// Carries snapshots to other stores.
    pub carrier: Arc<dyn SnapshotCarrier>,
    /// Tells the time, for metrics and for the age of what is not flushed.
    pub clock: Arc<dyn Clock>,
    /// Where the store counts.
    pub metrics: Arc<StoreMetrics>,
    /// Where it logs.
    pub logger: Logger,
}

/// Carries messages to other stores. Must not block: a full queue drops the message (raft sends again).
pub trait Outbox: Send + Sync + 'static {
    /// Queues a message for the store that `message.to` names. False when it was dropped.
    fn send(&self, message: RegionMessage) -> bool;
    /// Sends the queued messages. Called once a round.
    fn flush(&self);
    /// Sends a liveness heartbeat or its response at once, ahead of the queued messages. The signal may get lost.
    /// Returns false if signals never reach this store, for example because the store runs an earlier release: regions
    /// then keep their heartbeats.
    fn signal(&self, _: Signal) -> bool {
        false
    }
    /// Whether another store understands the log entries and messages of merges. An older build stops when it meets
    /// such an entry.
    fn understands_merges(&self, _store: StoreId) -> bool {
        true
    }
}

/// Gets the events of a store, on the thread of the event. Implementations must return at once.
pub trait StoreObserver: Send + Sync + 'static {
    /// A region's role, leader, term or descriptor changed, or it is new on this store. The report of a split may come
    /// from a log writer's thread, and then after a newer report of the same region: the store's table has the present
    /// view.
    fn region_changed(&self, view: &RegionView);
    /// This store no longer serves a region, because its peer was removed.
    fn region_gone(&self, _: RegionId) {}
    /// A peer of this region has had no leader for long. A coordinator may know the members, and
    /// [`StoreHandle::tell_members`](crate::StoreHandle::tell_members) tells them to the peer.
    fn leader_missing(&self, _: RegionId) {}
    /// A region's replicas differ.
    fn replicas_differ(&self, _: &Inconsistency) {}
    /// The store has failed, and answers no more requests.
    fn store_failed(&self, error: &StoreError);
}

/// A region of this store, as of its last change.
#[derive(Clone, Debug)]
pub struct RegionView {
    /// Its descriptor.
    pub descriptor: Arc<RegionDescriptor>,
    /// This store's peer.
    pub peer: Peer,
    /// The peer's role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader of that term, if it is certain.
    pub leader: Option<Peer>,
}
