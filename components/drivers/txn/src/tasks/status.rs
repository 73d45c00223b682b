//! What a store knows of the collection of old versions.

use std::time::Duration;

use parking_lot::Mutex;
use slog::{Logger, info, warn};
use types::{Instant, SafePoints};

/// What a store knows of the collection of old versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GcStatus {
    /// The safe points that the store has learned.
    pub safe_points: SafePoints,
    /// The age of the GC safe point; `None` before the cluster's first walk.
    pub age: Option<Duration>,
    /// How long ago this store has finished a walk.
    pub last_walk: Option<Duration>,
    /// A sentence that says why old versions stay; `None` if this store sees no reason.
    pub trouble: Option<String>,
}

/// The tasks that can have trouble. The trouble of an earlier one explains that of the later ones.
#[derive(Clone, Copy)]
pub enum Task {
    Poll,
    Walk,
    Sweep,
}

/// Where the tasks report.
pub struct Reports {
    pub logger: Logger,
    pub last_walk: Mutex<Option<Instant>>,
    troubles: Mutex<[Option<String>; 3]>,
}

impl Reports {
    pub fn new(logger: Logger) -> Self {
        Self { logger, last_walk: Mutex::default(), troubles: Mutex::default() }
    }

    /// Notes how a task's last round went. The log gets only the beginning and the end of a trouble.
    pub fn report(&self, task: Task, trouble: Option<String>) {
        let before = std::mem::replace(&mut self.troubles.lock()[task as usize], trouble.clone());
        match (before, trouble) {
            (None, Some(reason)) => warn!(self.logger, "old versions are not collected"; "reason" => reason),
            (Some(reason), None) => info!(self.logger, "the collection of old versions goes on"; "after" => reason),
            _ => {}
        }
    }

    pub fn trouble_of(&self, task: Task) -> Option<String> {
        self.troubles.lock()[task as usize].clone()
    }

    pub fn trouble(&self) -> Option<String> {
        self.troubles.lock().iter().flatten().next().cloned()
    }
}
