//! The status of a process that is still starting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use observe::Registry;
use overview::answers::Damage;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::source::StatusSource;

/// Tells how far the start of a process is.
pub struct Starting {
    registry: Registry,
    config: Value,
    /// In seconds since the Unix epoch.
    started: u64,
    waits_for: Mutex<String>,
    damage: Mutex<Option<Damage>>,
    is_empty: AtomicBool,
}

impl Starting {
    /// A process that runs with `config` since `started` (Unix seconds).
    pub fn new(registry: Registry, config: Value, started: u64) -> Arc<Self> {
        let waits_for = Mutex::new("the process begins".to_owned());
        Arc::new(Self { registry, config, started, waits_for, damage: Mutex::default(), is_empty: false.into() })
    }

    /// Says which damage keeps the engines shut, or that none does any more. Without a quorum no coordinator tells it.
    /// `found` has the cause, and whether the damage is confirmed.
    pub(crate) fn show_damage(&self, found: Option<(&str, bool)>) {
        *self.damage.lock() = found.map(|(cause, is_lasting)| Damage {
            cause: cause.to_owned(),
            is_lasting,
            is_shut: true,
            ..Damage::default()
        });
    }

    /// Says that the data directory holds no store. So this server is not the store that had its address before.
    pub(crate) fn show_empty(&self) {
        self.is_empty.store(true, Ordering::Relaxed);
    }

    /// Says what the start waits for from here on.
    pub fn wait_for(&self, what: impl Into<String>) {
        *self.waits_for.lock() = what.into();
    }
}

impl StatusSource for Starting {
    fn metrics(&self) -> String {
        self.registry.gather_text()
    }

    fn status(&self) -> Value {
        let mut status = json!({
            "version": env!("CARGO_PKG_VERSION"),
            "state": "starting",
            "start_timestamp": self.started,
            "waits_for": *self.waits_for.lock(),
        });
        if let Some(damage) = &*self.damage.lock() {
            status["damage"] = json!(damage);
        }
        if self.is_empty.load(Ordering::Relaxed) {
            status["is_empty"] = true.into();
        }
        status
    }

    fn obstacle(&self) -> Option<String> {
        Some(self.waits_for.lock().clone())
    }

    fn config(&self) -> Value {
        self.config.clone()
    }
}
