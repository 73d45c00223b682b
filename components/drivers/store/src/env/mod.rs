//! The environment of a store: its identity, settings and engines, and the interfaces to the world outside.
//!
//! Every other part holds the [`Env`]. It knows no region and no queue, and its open fields never change.

pub mod carrier;
mod engines;
pub mod ids;
mod kind;
pub(crate) mod metrics;
mod outside;
mod panic;
mod status;
mod taps;
mod watchers;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use engine::StoreIdent;
use observe::StoreMetrics;
use parking_lot::RwLock;
use region::{Answer, RegionMessage};
use runtime::clock::Clock;
use slog::{Logger, o};
use types::{KeyGroups, LogIndex, RegionId, planted};

use self::carrier::SnapshotCarrier;
use self::ids::SplitIds;
use self::kind::Kind;
use self::status::Status;
use self::taps::Taps;
use crate::config::StoreConfig;

pub use self::engines::Engines;
pub use self::outside::{Outbox, RegionView, StoreEnv, StoreObserver};
pub(crate) use self::panic::catch;
pub use self::status::StoreState;
pub(crate) use self::watchers::{Watcher, Watchers};

/// What all parts of a store use.
pub(crate) struct Env {
    pub(crate) ident: StoreIdent,
    pub(crate) config: StoreConfig,
    pub(crate) engines: Engines,
    pub(crate) outbox: Arc<dyn Outbox>,
    pub(crate) observer: Arc<dyn StoreObserver>,
    pub(crate) carrier: Arc<dyn SnapshotCarrier>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<StoreMetrics>,
    pub(crate) logger: Logger,
    pub(crate) status: Status,
    pub(crate) kind: Kind,
    pub(crate) groups: OnceLock<KeyGroups>,
    pub(crate) watchers: Watchers,
    pub(crate) taps: Taps,
    pub(crate) sweeps: Arc<apply::Sweeps>,
    /// A batch of GC or expiry ends at so many bytes of keys, so that it fits a disk that is spent (D18).
    max_gc_bytes: AtomicU64,
    split_ids: RwLock<Option<Arc<dyn SplitIds>>>,
}

impl Env {
    /// The environment of a store that serves as soon as each region of `replaying` has applied up to its index.
    pub(crate) fn new(
        ident: StoreIdent,
        config: StoreConfig,
        engines: Engines,
        outside: StoreEnv,
        replaying: BTreeMap<RegionId, LogIndex>,
    ) -> Self {
        let StoreEnv { outbox, observer, carrier, clock, metrics, logger } = outside;
        let logger = logger.new(o!("store_id" => ident.store.0));
        let status = Status::new(replaying, Arc::clone(&metrics), logger.clone());
        let split_ids = RwLock::new(None);
        Self {
            ident,
            config,
            engines,
            outbox,
            observer,
            carrier,
            clock,
            metrics,
            logger,
            status,
            kind: Kind::new(ident.kind),
            groups: OnceLock::new(),
            watchers: Watchers::new(),
            taps: Taps::default(),
            sweeps: Arc::default(),
            max_gc_bytes: AtomicU64::new(u64::MAX),
            split_ids,
        }
    }

    /// Queues a message for another store, and counts the message.
    pub(crate) fn send(&self, message: Box<RegionMessage>) {
        let kind = metrics::message_type(&message);
        if self.outbox.send(*message) {
            self.metrics.messages_sent[kind].inc();
        } else {
            self.metrics.messages_dropped[kind].inc();
        }
    }

    /// Gives a caller the answer of a region, and counts a refusal.
    pub(crate) fn answer(&self, answer: Answer) {
        if let Some(error) = metrics::counted_refusal(&answer) {
            metrics::refused(&self.metrics, error);
        }
        answer.deliver();
    }

    pub(crate) fn max_gc_bytes(&self) -> u64 {
        if planted!("deletes-in-large-batches") { u64::MAX } else { self.max_gc_bytes.load(Ordering::Relaxed) }
    }

    pub(crate) fn set_max_gc_bytes(&self, bytes: u64) {
        self.max_gc_bytes.store(bytes.max(1), Ordering::Relaxed);
    }

    /// The source of ids for new regions and peers, if the store has one.
    pub(crate) fn split_ids(&self) -> Option<Arc<dyn SplitIds>> {
        self.split_ids.read().clone()
    }

    pub(crate) fn attach_split_ids(&self, ids: Arc<dyn SplitIds>) {
        *self.split_ids.write() = Some(ids);
    }
}
