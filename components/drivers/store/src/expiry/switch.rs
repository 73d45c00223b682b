//! Turns TTL on when all stores of the cluster are ready for it (X7).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use engine::{Family, StateBatch, meta};
use parking_lot::Mutex;
use slog::{error, info};
use types::ttl::TTL_SETTING;
use types::{ClusterKind, Instant, RequestError, StoreId, planted};

use crate::env::Env;
use crate::error::StoreError;

/// For so long a TTL gets "busy" because of one missing store, and only then the store's name. The store may just have
/// started.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Gives the stores of the cluster that were not removed; `None` while they are not known. Must not block.
pub type Census = Box<dyn Fn() -> Option<BTreeSet<StoreId>> + Send + Sync>;

/// Whether a store takes keys with a time to live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TtlState {
    /// The store never had the setting, or its cluster has a layer.
    Off,
    /// The store never had the setting, but its cluster has TTL on. The store gets no replica.
    LeftOut,
    /// The store is ready, and waits for this one. `None` while the stores of the cluster are not known.
    Waits(Option<StoreId>),
    /// All stores are ready.
    On,
}

/// Whether TTL is on. It never goes off again.
pub(crate) struct Switch {
    env: Arc<Env>,
    pub(super) has_family: bool,
    /// Whether this store knows that TTL is on in its cluster.
    is_on: AtomicBool,
    is_noted: AtomicBool,
    census: OnceLock<Census>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    ready: BTreeSet<StoreId>,
    missing: BTreeSet<StoreId>,
    /// No store is missing. TTL is not on for good yet if the cluster is still open.
    is_complete: bool,
    /// The first missing store at the last refusal, and the time of the first refusal for it.
    refused: Option<(Option<StoreId>, Instant)>,
}

impl Switch {
    pub(super) fn open(env: &Arc<Env>) -> Result<Self, StoreError> {
        let has_family = env.engines.state.keeps_ends();
        let is_noted = has_family && env.engines.state.get(Family::Meta, &meta::ttl_on_key())?.is_some();
        env.metrics.ttl_on.set(is_noted.into());
        Ok(Self {
            env: Arc::clone(env),
            has_family,
            is_on: is_noted.into(),
            is_noted: is_noted.into(),
            census: OnceLock::new(),
            waiting: Mutex::default(),
        })
    }

    pub(crate) fn attach(&self, census: Census) {
        assert!(self.census.set(census).is_ok(), "a store has one census");
    }

    /// Whether the store has the family `expiry`, and may get raw keys.
    pub(crate) fn is_ready(&self) -> bool {
        self.has_family && !self.env.kind.has_layer()
    }

    /// An end on disk proves it too: only a store with TTL on proposes one.
    pub(crate) fn is_on(&self) -> bool {
        self.has_family && (self.is_on.load(Ordering::Acquire) || self.env.engines.state.has_ends())
    }

    pub(crate) fn state(&self) -> TtlState {
        match self.is_ready() {
            true if self.is_on() => TtlState::On,
            true => {
                let waiting = self.waiting.lock();
                if waiting.is_complete { TtlState::On } else { TtlState::Waits(waiting.missing.first().copied()) }
            }
            false if self.is_on.load(Ordering::Acquire) => TtlState::LeftOut,
            false => TtlState::Off,
        }
    }

    /// Refuses a request with a TTL, unless TTL is on.
    pub(crate) fn check(&self) -> Result<(), RequestError> {
        let cause = match self.state() {
            TtlState::On => return Ok(()),
            TtlState::Off | TtlState::LeftOut => format!("store {} runs without the setting", self.env.ident.store),
            TtlState::Waits(missing) if self.refused_for(missing) < REFUSAL_TIMEOUT => {
                return Err(RequestError::ServerIsBusy { reason: "the store waits for the others to turn TTL on" });
            }
            TtlState::Waits(Some(store)) => format!("store {store} is down, or runs without the setting"),
            TtlState::Waits(None) => "the stores of the cluster are not known without the coordinator".to_owned(),
        };
        Err(RequestError::Invalid {
            reason: format!("ttl is not enabled: {cause}; start all stores with {TTL_SETTING}"),
        })
    }

    fn refused_for(&self, missing: Option<StoreId>) -> Duration {
        let now = self.env.clock.now();
        let refused = &mut self.waiting.lock().refused;
        refused.take_if(|(store, _)| *store != missing);
        now.since(refused.get_or_insert((missing, now)).1)
    }

    /// The stores that have yet to say that they are ready. They get liveness heartbeats, also without a shared region.
    pub(crate) fn missing(&self) -> BTreeSet<StoreId> {
        if self.is_ready() && !self.is_on() { self.waiting.lock().missing.clone() } else { BTreeSet::new() }
    }

    /// Another store has said that it is ready.
    pub(super) fn hear(&self, from: StoreId, is_on_there: bool) {
        if is_on_there {
            self.turn_on();
        } else if self.has_family {
            self.waiting.lock().ready.insert(from);
        }
    }

    /// Turns TTL on if no store is missing. `hosts` have the members of this store's regions.
    pub(super) fn decide(&self, mut hosts: BTreeSet<StoreId>) {
        if self.is_on() {
            return self.turn_on();
        }
        let listed = self.census.get().map_or(Some(BTreeSet::new()), |census| census());
        planted!("ready-asks-members", listed = Some(BTreeSet::new()));
        let Some(listed) = listed else { return };
        hosts.extend(listed);
        // A member that has just joined a static cluster knows no store, not even itself.
        let knows_stores = !hosts.is_empty();
        let mut waiting = self.waiting.lock();
        hosts.retain(|store| *store != self.env.ident.store && !waiting.ready.contains(store));
        waiting.is_complete = knows_stores && hosts.is_empty();
        // An open cluster may still become one of transactions, whose stores need not be ready.
        if waiting.is_complete && self.env.kind.get() == ClusterKind::Raw {
            self.turn_on();
        }
        waiting.missing = hosts;
    }

    fn turn_on(&self) {
        let was_on = self.is_on.swap(true, Ordering::AcqRel);
        if !was_on && self.has_family {
            self.env.metrics.ttl_on.set(1);
            info!(self.env.logger, "TTL is on: all stores are ready for keys that expire");
        } else if !was_on {
            error!(
                self.env.logger,
                "the cluster has TTL on, so this store gets no replica: start it with {TTL_SETTING}"
            );
        }
    }

    /// True once, when TTL is on and the disk does not say so yet.
    pub(crate) fn take_news(&self) -> bool {
        self.is_on() && !self.is_noted.swap(true, Ordering::AcqRel)
    }

    /// Writes down that TTL is on, so that a restart waits for no store. Blocks.
    pub(crate) fn note(&self) -> engine::Result<()> {
        // The batch needs no round (D3): after a crash that undoes it, the store only asks the others again.
        let mut batch = StateBatch::default();
        batch.put(Family::Meta, meta::ttl_on_key(), "");
        self.env.engines.state.write(&batch)?;
        self.env.engines.state.flush()
    }
}
