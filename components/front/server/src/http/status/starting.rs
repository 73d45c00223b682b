//! The status of a process that is still starting.

use std::sync::Arc;

use observe::Registry;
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
}

impl Starting {
    /// A process that runs with `config` since `started` (Unix seconds).
    pub fn new(registry: Registry, config: Value, started: u64) -> Arc<Self> {
        Arc::new(Self { registry, config, started, waits_for: Mutex::new("the process begins".to_owned()) })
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
        json!({
            "version": env!("CARGO_PKG_VERSION"),
            "state": "starting",
            "start_timestamp": self.started,
            "waits_for": *self.waits_for.lock(),
        })
    }

    fn obstacle(&self) -> Option<String> {
        Some(self.waits_for.lock().clone())
    }

    fn config(&self) -> Value {
        self.config.clone()
    }
}
